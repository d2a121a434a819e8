#!/bin/bash
action=$1 bus=$2 channel=$3
post() { wget -qO- --tries=1 --header='Content-Type: application/json' --post-data="$2" "$bus/$1"; }
. ./loops.sh
events() { wget -qO- --tries=1 --header="Last-Event-ID: $1" "$bus/events?channel=$channel&from=earliest"; }
if [ "$action" = events ]; then stream; else "$action"; fi
