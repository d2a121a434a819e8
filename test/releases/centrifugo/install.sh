#!/usr/bin/env bash
# Installs Centrifugo, Redis and the SDKs for Go, Java and Python, and builds the drivers. It needs Maven, and what
# test/interop/install.sh installs. The SDK for JavaScript is a development dependency of the repository.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
exec </dev/null

centrifugo=6.9.1
conda_packages=(redis-server=8.8.0)

installed=$PWD/installed

# Runs install_NAME unless it has already run with these inputs.
install_once() {
  local name=$1 inputs=$2
  local stamp=$installed/$name.inputs
  if [ -e "$stamp" ] && [ "$(cat "$stamp")" = "$inputs" ]; then return; fi
  echo "installing $name"
  rm -rf "${installed:?}/$name" "$stamp"
  "install_$name"
  echo "$inputs" >"$stamp"
}

run_go() {
  CGO_ENABLED=0 GOTOOLCHAIN=local go "$@"
}

install_conda() {
  micromamba create --quiet --yes --prefix "$installed/conda" --override-channels --channel conda-forge \
    "${conda_packages[@]}"
}

install_centrifugo() {
  GOBIN=$installed/centrifugo run_go install "github.com/centrifugal/centrifugo/v6@v$centrifugo"
}

install_go() {
  run_go build -C drivers/go -buildvcs=false -o "$installed/go/driver"
}

install_java() {
  mvn --batch-mode --quiet --file drivers/java/pom.xml \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory="$installed/java"
  javac --release 25 -cp "$installed/java/*" -d "$installed/java" drivers/java/Driver.java
}

install_python() {
  ../../interop/conda/bin/python -m pip install --quiet --target "$installed/python" \
    --requirement drivers/python/requirements.txt
}

mkdir -p "$installed"
install_once conda "${conda_packages[*]}"
install_once python "$(cat drivers/python/requirements.txt)"
install_once java "$(cat drivers/java/{pom.xml,Driver.java})"
install_once go "$(cat drivers/go/*)"
install_once centrifugo "$centrifugo"
