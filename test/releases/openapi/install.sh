#!/usr/bin/env bash
# Installs the code generators, and the libraries that their clients need. It needs micromamba, and what
# test/interop/install.sh installs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
exec </dev/null

# Debian 12's Go is too old to build oapi-codegen.
conda_packages=(go-nocgo=1.26.3 maven=3.9.9)

installed=$PWD/installed
export JAVA_HOME=/usr/lib/jvm/java-17-openjdk-amd64

../../interop/python/create-venv.sh ../../interop/conda/bin/python requirements.txt installed/python

inputs=$(cat install.sh pom.xml go.mod go.sum)
if [ -e installed/inputs ] && [ "$(cat installed/inputs)" = "$inputs" ]; then exit; fi
echo "installing the generators for Go and Java"
rm -rf installed/{inputs,conda,go,java,generator}

micromamba create --quiet --yes --prefix "$installed/conda" --override-channels --channel conda-forge \
  "${conda_packages[@]}"

maven=("$installed/conda/bin/mvn" --batch-mode --quiet)
plugin=org.apache.maven.plugins:maven-dependency-plugin:2.8
"${maven[@]}" $plugin:copy-dependencies -DoutputDirectory="$installed/java"
"${maven[@]}" $plugin:copy -Dartifact=org.openapitools:openapi-generator-cli:7.27.0 -Dmdep.stripVersion \
  -DoutputDirectory="$installed/generator"

go=(env -u GOROOT CGO_ENABLED=0 GOTOOLCHAIN=local GOBIN="$installed/go" "$installed/conda/bin/go")
"${go[@]}" install github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@v2.9.0
"${go[@]}" mod download

echo "$inputs" >installed/inputs
