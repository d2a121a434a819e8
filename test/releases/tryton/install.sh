#!/usr/bin/env bash
# Installs trytond and its desktop client from PyPI, for the given series or for all in the file `versions`. It needs
# the Debian packages that test/interop/install.sh installs.
#
#   test/releases/tryton/install.sh 8.2
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
exec </dev/null

install_series() {
  local folder=$PWD/installed/$1 pins server desktop driver
  if ! pins=$(grep "^$1 " versions); then
    echo "install.sh: there is no series $1: name one from test/releases/tryton/versions" >&2
    exit 2
  fi
  read -r _ server desktop driver <<<"$pins"
  # The copy of the pins tells which versions are installed.
  pins+=$'\n'$(cat constraints.txt)
  if [ -e "$folder/pins" ] && [ "$(cat "$folder/pins")" = "$pins" ]; then return; fi

  echo "installing trytond $server and tryton $desktop"
  rm -rf "$folder"
  /usr/bin/python3 -m venv --without-pip "$folder/server"
  local pip=(/usr/bin/python3 -m pip --python "$folder/server/bin/python" install --quiet)
  # The bus class needs urllib3.
  "${pip[@]}" --constraint constraints.txt "trytond==$server" "$driver" urllib3
  # The client runs on Debian's Python, which has its dependencies.
  "${pip[@]}" --no-deps --target "$folder/desktop" "tryton==$desktop"
  echo "$pins" >"$folder/pins"
}

if [ $# -eq 0 ]; then set -- $(grep -o '^[0-9.]\+' versions); fi
for series; do install_series "$series"; done
