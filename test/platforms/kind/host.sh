#!/bin/bash
# The `host` command for the platforms of start.sh, which ../README.md describes. Each host is a container.
set -euo pipefail
verb=$1 name=$2

start_machine() {
  docker rm --force "$name" 2>/dev/null
  docker run --detach --name "$name" --network machines --ip "$name" --privileged --cgroupns private --tmpfs /run machine
  timeout 300 sh -c "until docker exec $name systemctl is-active multi-user.target; do sleep 1; done"
}

# The link goes first. Otherwise the kernel would close the host's connections, which a host without power does not.
cut_power() {
  if [ "$(docker inspect --format '{{.State.Running}}' "$name")" != true ]; then return; fi
  docker exec "$name" ip link set eth0 down
  docker kill "$name"
}

case $verb:$name in
  run:*) exec docker exec --interactive --env HOME=/root "$name" "${@:3}" ;;
  on:carillon-worker*) docker start "$name" ;;
  on:10.0.0.[1-3]) start_machine ;;
  off:*) cut_power ;;
  *) echo "host: cannot $verb $name" >&2 && exit 2 ;;
esac
