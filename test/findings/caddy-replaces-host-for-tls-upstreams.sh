#!/usr/bin/env bash
# Caddy passes on the client's `Host` header. Caddy 2.11.2 replaces it by the address of the upstream as soon as that
# speaks TLS. So turning on TLS between proxy and server breaks a server that compares `Origin` with `Host`.
# `header_up Host {hostport}` restores it. Needs micromamba and openssl. Seen:
#   http: the host of the client
#   https: the address of the upstream
#   restored: the host of the client
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/env" --override-channels --channel conda-forge caddy=2.11.2
openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=server \
  -addext subjectAltName=DNS:server 2>/dev/null

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server.address().port
}
const unused = createServer()
const port = await listen(unused)
unused.close()
const tellHost = ({ headers }, response) => response.end(headers.host)
const plain = await listen(createServer(tellHost))
const secure = await listen(createTlsServer({ key: readFileSync('key.pem'), cert: readFileSync('cert.pem') }, tellHost))
const transport = 'transport http {\ntls_trust_pool file cert.pem\ntls_server_name server\n}'
writeFileSync('Caddyfile', `{
  admin off
}
http://127.0.0.1:${port} {
  bind 127.0.0.1
  reverse_proxy 127.0.0.1:${plain}
  reverse_proxy /https 127.0.0.1:${secure} {
    ${transport}
  }
  reverse_proxy /restored 127.0.0.1:${secure} {
    header_up Host {hostport}
    ${transport}
  }
}
`)
const env = { XDG_CONFIG_HOME: process.cwd(), XDG_DATA_HOME: process.cwd() }
const caddy = spawn('env/bin/caddy', ['run'], { env, stdio: 'ignore' })
process.on('exit', () => caddy.kill('SIGKILL'))
process.on('SIGTERM', () => process.exit(1))
const url = `http://127.0.0.1:${port}`
while (!(await fetch(`${url}/ready`).catch(() => undefined))?.ok) await wait(100)

const names = { [`127.0.0.1:${port}`]: 'the host of the client', [`127.0.0.1:${secure}`]: 'the address of the upstream' }
for (const kind of ['http', 'https', 'restored']) {
  const host = await (await fetch(`${url}/${kind}`)).text()
  console.log(`${kind}: ${names[host] ?? host}`)
}
process.exit()
JS
env/bin/caddy version
output=$(timeout 120 node test.mjs)
echo "$output"
[ "$output" = "http: the host of the client
https: the address of the upstream
restored: the host of the client" ] || { echo 'this has changed'; exit 1; }
