# What the scripts that run in the outer box share. Anywhere else, they refuse to run.
if [ "$(hostname)" != lab ] || [ "${CARILLON_LAB:-/lab}" != /lab ] || [ ! -e /lab/run/boxes/lab/up ]; then
  echo "$0 runs only in the lab: see README.md" >&2
  exit 2
fi
export CARILLON_LAB=/lab CARILLON_CHECKOUT=/carillon
scripts=/carillon/test/platforms/lab
platforms=/lab/run/platforms

# start_daemon NAME COMMAND...
start_daemon() { setsid --fork "${@:2}" </dev/null >>"/lab/run/logs/$1.log" 2>&1; }

# retry COMMAND...: repeats the command until it succeeds, for at most five minutes.
retry() {
  local end=$((SECONDS + 300))
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $end ]; then "$@" && return || exit; fi
    sleep 0.3
  done
}

# add_bridge NAME ADDRESS
add_bridge() {
  ip link add "$1" type bridge
  ip address add "$2" dev "$1"
  ip link set "$1" up
  # Docker drops all forwarded packets that it does not know.
  iptables --insert DOCKER-USER --in-interface "$1" --out-interface "$1" --jump ACCEPT
}

# start_box NAME COMMAND...: starts a nested box. Its weight is high, because each thread of the tests has 1024.
start_box() {
  CPU_SHARES=8192 start_daemon "box-$1" $scripts/box.sh "$@"
  retry test -e "/lab/run/boxes/$1/up"
  # The box may be up before its supervisor has noted its process id.
  retry test -s "/lab/run/boxes/$1/pid"
}

# connect_box NAME BRIDGE ADDRESS
connect_box() {
  ip link add "to-$1" type veth peer name eth0 netns "$(cat "/lab/run/boxes/$1/pid")"
  ip link set "to-$1" master "$2" up
  $scripts/enter.sh "$1" sh -ec "ip address add $3 dev eth0; ip link set eth0 up"
}
