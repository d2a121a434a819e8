# The command with which box.sh and enter.sh start every process in a box. It drops the capabilities that act on the
# whole machine: modules, the clock, reboot, raw I/O, the kernel's log, security modules and auditing. It also drops the
# caller's environment, which may name a Docker engine or a cluster.
restricted=(
  setpriv --bounding-set=-sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog,-mac_admin,-mac_override,-audit_control,-audit_read
  env -i container=lab HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/lab/conda/bin
  CARILLON_LAB=/lab CARILLON_CHECKOUT=/carillon
)

# Prints the folders of the cgroups that the box NAME has, if this process starts it: one for each hierarchy.
list_cgroups() {
  local controller path
  while IFS=: read -r _ controller path; do
    controller=${controller#name=}
    echo "/sys/fs/cgroup/${controller:-unified}${path%/}/carillon-$1"
  done </proc/self/cgroup
}
