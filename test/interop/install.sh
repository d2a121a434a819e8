#!/usr/bin/env bash
# Installs what the interop, soak and measure suites need: the Debian packages in the file `packages`, the programs
# in `conda-packages`, NATS, two Python environments, and the npm packages of other people's clients. It needs root if
# a Debian package is missing, and micromamba if one of those programs is missing. It fails if it can't install one.
# Go and a JDK must be in PATH.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
exec </dev/null

fail() {
  printf 'install.sh: %s\n' "$*" >&2
  exit 1
}

[[ $(go env GOVERSION) =~ ^go1\.([0-9]+) && ${BASH_REMATCH[1]} -ge 27 ]] || fail "put Go 1.27 or later in PATH"
[[ $(javac --version) =~ ^javac\ ([0-9]+) && ${BASH_REMATCH[1]} -ge 25 ]] || fail "put JDK 25 or later in PATH"

missing() {
  grep '^[a-z]' packages | while read -r name path; do [ -e "$path" ] || echo "$name"; done
}

apt() {
  DEBIAN_FRONTEND=noninteractive apt-get -qq -o Acquire::Retries=3 -o DPkg::Lock::Timeout=120 "$@" >/dev/null
}

# Packages ask this file whether they may start their services, and 101 means no. The tests start their own.
policy=/usr/sbin/policy-rc.d
forbid_services() {
  if [ -e "$policy" ]; then return; fi
  trap 'rm -f "$policy"' EXIT
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod 755 "$policy"
}

mapfile -t names < <(missing)
if [ ${#names[@]} -gt 0 ]; then
  command -v apt-get >/dev/null || fail "there is no apt-get to install ${names[*]}"
  [ "$(id -u)" -eq 0 ] || fail "only root may install ${names[*]}"
  echo "installing ${names[*]}"
  forbid_services
  apt update
  apt install -y --no-install-recommends "${names[@]}"
  mapfile -t names < <(missing)
  [ ${#names[@]} -eq 0 ] || fail "still missing: ${names[*]}"
fi

# Debian 12 has an old Caddy, no Traefik and only one Python. The copy of the list tells which versions are installed.
install_conda() {
  if cmp -s conda-packages conda/installed; then return; fi
  mapfile -t names < <(grep '^[a-z]' conda-packages)
  command -v micromamba >/dev/null || fail "install micromamba, which fetches ${names[*]} from conda-forge"
  echo "installing ${names[*]}"
  rm -rf conda
  micromamba create --quiet --yes --prefix "$PWD/conda" --override-channels --channel conda-forge "${names[@]}"
  cp conda-packages conda/installed
}
install_conda

# The Python client is tested with the oldest releases that it supports, and with current ones.
python/create-venv.sh /usr/bin/python3 python/oldest.txt python/installed/oldest
python/create-venv.sh conda/bin/python python/current.txt python/installed/current

# Go compiles its standard library on first use, which takes a minute of CPU time. The guides' examples share the result.
GOCACHE=$PWD/docs/installed/go-cache go build crypto/rand encoding/json log net/http

# Debian 12 has NATS 2.9, whose clusters can lose data. This unpacks the server of Debian 13 from the same mirror. It
# uses package lists of its own, so the system's packages and sources stay as they are.
install_nats() {
  if [ -x nats/usr/sbin/nats-server ]; then return; fi
  local release mirror
  release=$(. /etc/os-release && echo "$VERSION_CODENAME")
  mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' "Release: $release" 'Component: main' | sed -n 1p)
  [ -n "$mirror" ] || fail "apt has no mirror of Debian to fetch nats-server from"
  echo "installing nats-server from Debian 13"
  rm -rf nats
  mkdir -p nats/apt/{lists/partial,sources.d}
  cd nats/apt
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >sources.list
  local own=(-o "Dir::Etc::SourceList=$PWD/sources.list" -o "Dir::Etc::SourceParts=$PWD/sources.d"
    -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD" -o APT::Sandbox::User="$(id -un)")
  apt "${own[@]}" update
  apt "${own[@]}" download nats-server/trixie
  dpkg-deb --extract nats-server_*.deb ..
  cd ..
  rm -rf apt
}
(install_nats)

# Debian has the web client of Tryton 6.0. The one of Tryton 8 comes from npm.
for folder in client-programs react-native/app tryton/sao8; do
  if [ "$folder/node_modules/.package-lock.json" -nt "$folder/package-lock.json" ]; then continue; fi
  npm ci --prefix "$folder" --ignore-scripts --no-audit --no-fund --loglevel error
done
