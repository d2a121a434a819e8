#!/bin/bash
# The lab's `host` command, which ../README.md describes. Each host is a nested box.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/inside.sh"
verb=$1 name=$2
box=/lab/run/boxes/$name

# These units would act on the kernel, or start what the tests do not need.
masked_units=(
  docker.{service,socket} docker-registry.service containerd.service nats-server.service console-getty.service
  systemd-{sysctl,binfmt,modules-load,pstore,remount-fs}.service {apt-daily,apt-daily-upgrade,fstrim}.timer
  proc-sys-fs-binfmt_misc.automount {sys-kernel-debug,sys-kernel-tracing,sys-fs-fuse-connections,dev-hugepages}.mount
)

start_worker() {
  start_box "$name" catatonit -- $scripts/worker.sh "$1"
  connect_box "$name" workers "10.9.0.1$1/24"
}

start_machine() {
  rm -rf "$box"
  KIND=systemd start_box "$name" sh -ec "systemctl mask ${masked_units[*]}; exec /usr/lib/systemd/systemd"
  connect_box "$name" machines "$name/24"
  retry $scripts/enter.sh "$name" systemctl is-active multi-user.target
}

# The link goes first. Otherwise the kernel would close the box's connections, which a host without power does not.
cut_power() {
  [ -e "$box/pid" ] || return 0
  ip link delete "to-$name"
  kill -KILL "$(cat "$box/pid")"
  retry test ! -e "$box/pid"
}

case $verb:$name in
  run:*) exec $scripts/enter.sh "$name" "${@:3}" ;;
  on:worker-[1-3]) start_worker "${name#worker-}" ;;
  on:10.0.0.[1-3]) start_machine ;;
  off:*) cut_power ;;
  *) echo "host: cannot $verb $name" >&2 && exit 2 ;;
esac
