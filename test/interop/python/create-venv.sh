#!/usr/bin/env bash
# Creates a virtual environment with exactly the packages of a requirements file, unless it exists already.
#
#   create-venv.sh PYTHON REQUIREMENTS FOLDER
set -euo pipefail
python=$1 requirements=$2 folder=$3

# The copy of these inputs tells what is installed.
inputs=$("$python" --version && realpath "$python" && cat "$requirements")
if [ -e "$folder/inputs" ] && [ "$(cat "$folder/inputs")" = "$inputs" ]; then exit; fi

echo "installing the Python packages of $requirements"
rm -rf "$folder"
# Debian's Python has no ensurepip, so the environment is filled by the pip of the Python that it is made from.
"$python" -m venv --without-pip "$folder"
"$python" -m pip --python "$folder/bin/python" install --quiet --no-deps --requirement "$requirements"
echo "$inputs" >"$folder/inputs"
