# What curl and wget have in common here. They define `post PATH JSON` and `events LAST_ID`.

publish() {
  while read -r body; do
    until post publish "$body" >/dev/null; do sleep 0.2; done
    echo ok
  done
}

poll() {
  cursor=earliest
  while :; do
    if answer=$(post poll "{\"channels\":[\"$channel\"],\"cursor\":\"$cursor\",\"timeout\":20}"); then
      echo "$answer"
      cursor=$(sed 's/.*"cursor":"\([^"]*\)".*/\1/' <<<"$answer")
    else
      sleep 0.2
    fi
  done
}

stream() {
  id=
  while :; do
    while IFS= read -r line; do
      case $line in
      'id: '*) id=${line#id: } ;;
      'data: '*) echo "${line#data: }" ;;
      esac
    done < <(events "$id")
    sleep 0.2
  done
}
