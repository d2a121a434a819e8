#!/usr/bin/env bash
# Installs the code generators, and the libraries that their clients need. It needs Maven, and what
# test/interop/install.sh installs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
exec </dev/null

installed=$PWD/installed

../../interop/python/create-venv.sh ../../interop/conda/bin/python requirements.txt installed/python

inputs=$(cat install.sh pom.xml go.mod go.sum)
if [ -e installed/inputs ] && [ "$(cat installed/inputs)" = "$inputs" ]; then exit; fi
echo "installing the generators for Go and Java"
rm -rf installed/{inputs,go,java,generator}

maven=(mvn --batch-mode --quiet)
plugin=org.apache.maven.plugins:maven-dependency-plugin:3.11.0
"${maven[@]}" $plugin:copy-dependencies -DoutputDirectory="$installed/java"
"${maven[@]}" $plugin:copy -Dartifact=org.openapitools:openapi-generator-cli:7.27.0 -Dmdep.stripVersion \
  -DoutputDirectory="$installed/generator"

go=(env CGO_ENABLED=0 GOTOOLCHAIN=local GOBIN="$installed/go" go)
"${go[@]}" install github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@v2.9.0
"${go[@]}" mod download

echo "$inputs" >installed/inputs
