#!/bin/bash
# Prints the git revision from which the suite upgrades: $CARILLON_UPGRADE_FROM, or else the last release.
set -euo pipefail
cd "$(dirname "$0")"

# Stands in until a release is tagged. It is the first commit of 1.0.0-rc.3 that ran on a real cluster.
untagged=742e24cd

tag=$(git tag --merged HEAD --no-contains HEAD --sort=-creatordate --list 'v*' | sed -n 1p)
echo "${CARILLON_UPGRADE_FROM:-${tag:-$untagged}}"
