#!/usr/bin/env bash
# HAProxy's `option abortonclose` ends a request at the server when its client leaves. The manual of 2.6 allows it in
# `backend` sections. There it has no effect, and HAProxy gives no warning: a long poll of a closed page waits on.
# It works if the frontend has the option too. A `frontend` section can't set it, so it must stand in `defaults`.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT
package=haproxy=2.6.12-1+deb12u4
libraries='liblua5.3-0 libopentracing-c-wrapper0 libopentracing1'
cd "$folder"
# shellcheck disable=SC2086
apt-get -qq download "$package" $libraries 2>/dev/null || { echo "needs Debian 12 with the package $package"; exit 1; }
for file in *.deb; do dpkg -x "$file" .; done
LD_LIBRARY_PATH=$(echo "$folder"/usr/lib/*-linux-gnu)
export LD_LIBRARY_PATH

cat >haproxy.cfg <<EOF
defaults without
    mode http
    timeout connect 5s
    timeout client 60s
    timeout server 60s

frontend a from without
    bind unix@$folder/backend.sock
    default_backend a
backend a from without
    option abortonclose
    server server unix@$folder/server.sock

defaults with from without
    option abortonclose

frontend b from with
    bind unix@$folder/defaults.sock
    default_backend b
backend b from with
    server server unix@$folder/server.sock
EOF
cat >test.mjs <<'JS'
import { createServer, request } from 'node:http'
let arrived, client
const server = createServer((_, response) => arrived(response))
server.listen('server.sock')
for (const section of ['backend', 'defaults']) {
  const response = await new Promise((resolve) => {
    arrived = resolve
    client = request({ socketPath: `${section}.sock`, agent: false }).on('error', () => {})
    client.end()
  })
  const left = new Promise((resolve) => response.on('close', () => resolve('ends')))
  client.destroy()
  const waits = new Promise((resolve) => setTimeout(resolve, 3000, 'waits on'))
  console.log(`in ${section}: the request ${await Promise.race([left, waits])}`)
}
process.exit()
JS
usr/sbin/haproxy -v | sed -n 1p
usr/sbin/haproxy -db -f haproxy.cfg &
until [ -S defaults.sock ]; do sleep 0.1; done
output=$(node test.mjs)
echo "$output"
[ "$output" = $'in backend: the request waits on\nin defaults: the request ends' ] || { echo 'this has changed'; exit 1; }
