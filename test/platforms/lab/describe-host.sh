#!/bin/bash
# Prints everything of the host that a daemon would change if it escaped from its box. lab.sh compares the output
# before and after a run.
set -euo pipefail

echo '# sysctls'
# The files that cannot be written are counters, and so is the last process id.
find /proc/sys -type f -perm -u=rw ! -name ns_last_pid -print0 | sort -z | xargs -0 grep -sH '' || true

echo '# modules'
if [ -e /proc/modules ]; then cut -d ' ' -f 1 /proc/modules | sort; fi

echo '# firewall'
nft --stateless list ruleset
grep -sH '' /proc/net/{ip,ip6}_tables_names || true

echo '# routes and links'
for family in -4 -6; do ip $family route show table all | sed 's/ expires [0-9]*sec//'; done
ip -brief link
ip -brief address

echo '# mounts'
findmnt --raw --noheadings --output TARGET,SOURCE,FSTYPE,OPTIONS

echo '# processes and cgroups of the lab'
grep -sl carillon-lab /proc/[0-9]*/cgroup || true
find /sys/fs/cgroup -type d \( -name 'carillon-lab' -o -name 'kubepods*' -o -name docker \) -prune -print 2>/dev/null | sort
