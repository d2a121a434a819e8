#!/bin/bash
# Prints the git revision from which the suite upgrades: $CARILLON_UPGRADE_FROM, or else the last release.
set -euo pipefail
cd "$(dirname "$0")"

# Stands in until a release is tagged. It is the last commit that changed the frames of the peer protocol.
untagged=$(git log -1 --format=%h --diff-filter=AM --no-renames -- ../unit/server/cluster/wire/frames)

tag=$(git tag --merged HEAD --no-contains HEAD --sort=-creatordate --list 'v*' | sed -n 1p)
echo "${CARILLON_UPGRADE_FROM:-${tag:-$untagged}}"
