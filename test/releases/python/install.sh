#!/usr/bin/env bash
# Installs the frameworks, servers and SDKs of `requirements.txt`, and the packages that conflict with the Python
# client. It needs what test/interop/install.sh installs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
exec </dev/null

interop=../../interop
$interop/python/create-venv.sh $interop/conda/bin/python requirements.txt installed/frameworks
$interop/python/create-venv.sh $interop/conda/bin/python niquests.txt installed/niquests
