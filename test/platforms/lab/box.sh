#!/bin/bash
# box.sh NAME COMMAND...: runs COMMAND as process 1 of a simulated machine, until it ends or this script is stopped.
#
# The machine has its own mount, PID, network, UTS, IPC and cgroup namespaces, and no link to the host's network. Its
# cgroups are new children of the caller's. Boxes can be nested. README.md lists the restrictions, which all must stay.
#
# With KIND=systemd, the box has only cgroup v2, and no folder of the host. CPU_SHARES sets its weight.
set -euo pipefail
. "$(dirname "$0")/restrictions.sh"
name=$1
box=$CARILLON_LAB/run/boxes/$name
root=$box/root

create_cgroups() {
  local group file
  for group in "${groups[@]}"; do
    mkdir -p "$group"
    case $group in
      /sys/fs/cgroup/cpuset/*) for file in cpus mems; do cat "$group/../cpuset.$file" >"$group/cpuset.$file"; done ;;
      /sys/fs/cgroup/memory/*) echo 8G >"$group/memory.limit_in_bytes" ;;
      /sys/fs/cgroup/pids/*) echo 4000 >"$group/pids.max" ;;
      /sys/fs/cgroup/cpu/* | /sys/fs/cgroup/cpu,*) echo "${CPU_SHARES:-1024}" >"$group/cpu.shares" ;;
    esac
  done
}

# A cgroup can be removed only after the kernel has ended its last process.
remove_cgroups() {
  local group
  for group in "${groups[@]}"; do
    for _ in $(seq 300); do
      [ -d "$group" ] || break
      find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
  done
}

# Runs outside the box: starts this script again in new namespaces, and cleans up after it.
supervise() {
  mkdir -p "$box"/{upper,work,root,docker,containerd,kubelet}
  mapfile -t groups < <(list_cgroups "$name")
  create_cgroups
  printf '%s\n' "${groups[@]}" >"$box/cgroups"
  (
    for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    exec unshare --mount --pid --net --uts --ipc --cgroup --kill-child --propagation private "$0" "$@"
  ) &
  until pgrep --parent $! >"$box/pid" || ! kill -0 $!; do sleep 0.1; done

  # SIGKILL gives no program in the box the chance to run its shutdown code.
  trap 'kill -KILL "$(cat "$box/pid")"' TERM INT HUP
  wait $! || wait $! || true
  remove_cgroups
  rm -f "$box/pid" "$box/up"
}

# bind FOLDER PATH [ro]: makes a folder appear in the box.
bind() {
  mkdir -p "$root$2"
  mount --bind "$1" "$root$2"
  if [ "${3:-}" = ro ]; then mount -o remount,bind,ro "$root$2"; fi
}

# The kernel's settings are read-only, apart from /proc/sys/net, which belongs to the box's network namespace.
mount_kernel_files() {
  local path
  mount -t proc proc "$root/proc"
  mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
  for path in sys irq bus sysrq-trigger; do
    [ -e "$root/proc/$path" ] || continue
    mount --rbind "$root/proc/$path" "$root/proc/$path"
    mount -o remount,bind,ro "$root/proc/$path"
  done
  mount -t sysfs -o ro sysfs "$root/sys"
}

# /dev has no disks.
mount_devices() {
  local device
  mount -t tmpfs -o mode=755 tmpfs "$root/dev"
  for device in null zero full random urandom tty; do cp -a /dev/$device "$root/dev/"; done
  mkdir "$root"/dev/{pts,shm}
  mount -t devpts -o newinstance,ptmxmode=0666 devpts "$root/dev/pts"
  ln -s pts/ptmx "$root/dev/ptmx"
  ln -s /proc/self/fd "$root/dev/fd"
  ln -s fd/0 "$root/dev/stdin"
  ln -s fd/1 "$root/dev/stdout"
  ln -s fd/2 "$root/dev/stderr"
}

# In a cgroup namespace, these mounts show only the box's own cgroups.
mount_cgroups() {
  local controller folder
  mount -t tmpfs -o mode=755 tmpfs "$root/sys/fs/cgroup"
  while IFS=: read -r _ controller _; do
    folder=${controller#name=}
    folder=$root/sys/fs/cgroup/${folder:-unified}
    mkdir "$folder"
    case $controller in
      '') mount -t cgroup2 cgroup2 "$folder" ;;
      name=*) mount -t cgroup -o "none,$controller" cgroup "$folder" ;;
      *) mount -t cgroup -o "$controller" cgroup "$folder" ;;
    esac
  done </proc/self/cgroup
}

# The checkout is read-only, so the tests are built into a folder of the lab. The folders for images are outside the
# root file system, because one overlay cannot lie on another.
mount_folders() {
  local folder
  bind "$CARILLON_LAB" /lab
  bind "$CARILLON_CHECKOUT" /carillon ro
  bind "$CARILLON_LAB/run/dist" /carillon/dist
  for folder in docker containerd kubelet; do bind "$box/$folder" /var/lib/$folder; done
}

# Runs as process 1 of the new namespaces: builds the file system, and becomes COMMAND.
boot() {
  mount -t overlay overlay -o "lowerdir=$CARILLON_LAB/root,upperdir=$box/upper,workdir=$box/work" "$root"
  mount_kernel_files
  mount_devices
  mount -t tmpfs -o mode=755 tmpfs "$root/run"
  mount -t tmpfs -o mode=1777 tmpfs "$root/tmp"
  rm -rf "$root/var/run"
  ln -s /run "$root/var/run"
  if [ "${KIND:-}" = systemd ]; then
    mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
  else
    mount_cgroups
    mount_folders
  fi

  hostname "$name"
  ip link set lo up
  echo "127.0.0.1 localhost $name" >"$root/etc/hosts"
  echo 'nameserver 10.9.0.1' >"$root/etc/resolv.conf"
  tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"

  # The file `up` lets others enter. It is created after the host's file system is gone, and so needs an open folder.
  exec 8<"$box"
  cd "$root"
  mkdir -p old
  pivot_root . old
  cd /
  hash -r
  umount --lazy /old
  mount --make-rshared /
  touch /proc/self/fd/8/up
  exec 8<&- 9<&-
  exec "${restricted[@]}" "${@:2}"
}

if [ $$ = 1 ]; then boot "$@"; else supervise "$@"; fi
