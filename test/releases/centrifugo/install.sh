#!/usr/bin/env bash
# Installs Centrifugo, Redis and the SDKs for Go, Java and Python, and builds the drivers. It needs micromamba, and what
# test/interop/install.sh installs. The SDK for JavaScript is a development dependency of the repository.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
exec </dev/null

centrifugo=6.9.1
# Debian 12's Go is too old to build Centrifugo.
conda_packages=(redis-server=8.8.0 go-nocgo=1.26.3 maven=3.9.9)

installed=$PWD/installed
export JAVA_HOME=/usr/lib/jvm/java-17-openjdk-amd64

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
  env -u GOROOT CGO_ENABLED=0 GOTOOLCHAIN=local "$installed/conda/bin/go" "$@"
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
  "$installed/conda/bin/mvn" --batch-mode --quiet --file drivers/java/pom.xml \
    org.apache.maven.plugins:maven-dependency-plugin:2.8:copy-dependencies -DoutputDirectory="$installed/java"
  "$JAVA_HOME/bin/javac" -cp "$installed/java/*" -d "$installed/java" drivers/java/Driver.java
}

install_python() {
  /usr/bin/python3 -m pip install --quiet --target "$installed/python" --requirement drivers/python/requirements.txt
}

mkdir -p "$installed"
install_once conda "${conda_packages[*]}"
install_once python "$(cat drivers/python/requirements.txt)"
install_once java "$(cat drivers/java/{pom.xml,Driver.java})"
install_once go "$(cat drivers/go/*)"
install_once centrifugo "$centrifugo"
