#!/bin/bash
# enter.sh NAME COMMAND...: runs COMMAND in a running box, with all restrictions of that box.
set -euo pipefail
. "$(dirname "$0")/restrictions.sh"
box=$CARILLON_LAB/run/boxes/$1
pid=$(cat "$box/pid")

# Join the box's cgroups, but only if they are below the caller's. Otherwise COMMAND would escape the caller's limits.
groups=$(list_cgroups "$1")
if [ "$groups" != "$(cat "$box/cgroups")" ]; then
  echo "enter.sh: the box $1 is not below the cgroups of this process" >&2
  exit 2
fi
while read -r group; do echo $$ >"$group/cgroup.procs"; done <<<"$groups"

exec nsenter --target "$pid" --mount --pid --net --uts --ipc --cgroup "${restricted[@]}" "${@:2}" 9<&-
