#!/usr/bin/env bash
# Installs WebKitGTK with its MiniBrowser, and a virtual display for it. It needs root if one of them is missing.
set -euo pipefail
exec </dev/null

packages=(libwebkit2gtk-4.1-0 xvfb xauth)
if dpkg --status "${packages[@]}" >/dev/null 2>&1; then exit; fi
echo "installing ${packages[*]}"
export DEBIAN_FRONTEND=noninteractive
apt-get -qq update
apt-get -qq install -y --no-install-recommends "${packages[@]}" >/dev/null
