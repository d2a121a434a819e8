#!/bin/bash
action=$1 bus=$2 channel=$3
post() { curl -sf -H 'Content-Type: application/json' -d "$2" "$bus/$1"; }
. ./loops.sh
events() { curl -sfN -H "Last-Event-ID: $1" "$bus/events?channel=$channel&from=earliest"; }
if [ "$action" = events ]; then stream; else "$action"; fi
