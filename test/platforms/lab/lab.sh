#!/bin/bash
# Runs the suite `platforms` on a machine that has no Docker engine and no cluster for it. Read README.md first.
#
#   CARILLON_LAB=/var/tmp/lab test/platforms/lab/lab.sh              the whole suite
#   CARILLON_LAB=/var/tmp/lab test/platforms/lab/lab.sh COMMAND...   any other command, such as `npm test -- FILE`
#
# It prepares the lab, starts all platforms from scratch, runs the command among them, and ends everything. It fails if
# the command fails, or if the host is not as it was before.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")

fail() {
  printf 'lab.sh: %s\n' "$*" >&2
  exit 2
}

[ "$(id -u)" = 0 ] || fail 'only root can create the boxes'
[ -d /sys/fs/cgroup/memory ] && [ -d /sys/fs/cgroup/unified ] || fail 'the boxes need cgroup v1 in hybrid mode'
for program in mmdebstrap micromamba nft; do command -v $program >/dev/null || fail "install $program"; done
[ -n "${CARILLON_LAB:-}" ] || fail 'set CARILLON_LAB to a folder with 10 GB of space, outside the checkout'

CARILLON_LAB=$(readlink -m "$CARILLON_LAB")
CARILLON_CHECKOUT=$(readlink -f "$here/../../..")
CARILLON_UPGRADE_FROM=$("$here/../earlier-release.sh")
export CARILLON_LAB CARILLON_CHECKOUT CARILLON_UPGRADE_FROM
[[ $CARILLON_LAB/ != "$CARILLON_CHECKOUT"/* ]] || fail 'CARILLON_LAB must be outside the checkout'
[ -d "$CARILLON_CHECKOUT/dist" ] || fail 'run npm ci first'
# The lab deletes what it finds in its folder.
[ -d "$CARILLON_LAB/prepared" ] || [ -z "$(ls -A "$CARILLON_LAB" 2>/dev/null)" ] || fail 'CARILLON_LAB must be empty at first'

mkdir -p "$CARILLON_LAB/prepared"
exec 9>"$CARILLON_LAB/lock"
flock --nonblock 9 || fail 'this lab is already running'
"$here/prepare.sh" "$CARILLON_UPGRADE_FROM" ${CARILLON_PLATFORMS_REVISION:+"$CARILLON_PLATFORMS_REVISION"}

cd "$CARILLON_LAB"
rm -rf run
mkdir -p run/{boxes,logs,dist}
"$here/describe-host.sh" >run/host-before
# Deleting the images of the last run can take minutes, which must not count towards the start of the box.
startSeconds=$SECONDS

# The high weight keeps the nodes responsive while other programs use the host.
CPU_SHARES=4096 "$here/box.sh" lab catatonit -P </dev/null >run/logs/box-lab.log 2>&1 &
box=$!

# Ends the outer box, and with it all others. Then compares the host with its earlier state.
finish() {
  local status=$?
  trap '' INT TERM
  kill $box 2>/dev/null || true
  wait $box || true
  "$here/describe-host.sh" >run/host-after
  if diff run/host-before run/host-after; then
    echo 'the host is as it was: sysctls, modules, firewall, routes, links, mounts, processes and cgroups'
  else
    echo 'FAIL: the host has changed, as shown above'
    status=1
  fi
  echo "the lab ran for $((SECONDS - startSeconds)) s, and its logs are in $CARILLON_LAB/run/logs"
  exit $status
}
trap finish EXIT

until [ -e run/boxes/lab/up ] && [ -s run/boxes/lab/pid ]; do
  kill -0 $box 2>/dev/null || fail "the box has not started: $(cat run/logs/box-lab.log)"
  [ $((SECONDS - startSeconds)) -lt 300 ] || fail "the box is not up after five minutes: $(cat run/logs/box-lab.log)"
  sleep 0.2
done

[ $# -gt 0 ] || set -- npm test -- platforms
settings=()
for name in CARILLON_UPGRADE_FROM CARILLON_PLATFORMS_REVISION TAP_GREP; do
  if [ -n "${!name:-}" ]; then settings+=("$name=${!name}"); fi
done
timeout --foreground --verbose 30m "$here/enter.sh" lab /carillon/test/platforms/lab/start.sh
"$here/enter.sh" lab env --chdir /carillon CARILLON_PLATFORMS=/lab/run/platforms "${settings[@]}" "$@"
