#!/usr/bin/env bash
# `Cache-Control: no-transform` forbids a proxy to change the content (RFC 9111, section 5.2.2.6). The `compress`
# middleware of Traefik 3.7.1 compresses such a response all the same, also an event stream. Caddy 2.11.2 does not.
# So the routes of event streams must not have that middleware. Needs micromamba. Seen:
#   traefik: gzip
#   caddy: not compressed
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/env" --override-channels --channel conda-forge traefik=3.7.1 caddy=2.11.2

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server.address().port
}
const unused = [createServer(), createServer()]
const ports = { traefik: await listen(unused[0]), caddy: await listen(unused[1]) }
for (const each of unused) each.close()
const server = await listen(
  createServer((_, response) => {
    response.writeHead(200, { 'Content-Type': 'text/event-stream', 'Cache-Control': 'no-cache, no-transform' })
    response.write(`data: ${'x'.repeat(2000)}\n\n`)
  }),
)
writeFileSync('routes.yml', `
http:
  routers:
    all: { rule: 'PathPrefix("/")', service: server, middlewares: [compress] }
  middlewares:
    compress: { compress: {} }
  services:
    server: { loadBalancer: { servers: [{ url: "http://127.0.0.1:${server}" }] } }
`)
writeFileSync('Caddyfile', `{
  admin off
}
http://127.0.0.1:${ports.caddy} {
  bind 127.0.0.1
  encode gzip
  reverse_proxy 127.0.0.1:${server}
}
`)
const address = `--entryPoints.web.address=127.0.0.1:${ports.traefik}`
const args = { traefik: [address, '--providers.file.filename=routes.yml', '--global.checkNewVersion=false'], caddy: ['run'] }
const env = { XDG_CONFIG_HOME: process.cwd(), XDG_DATA_HOME: process.cwd() }
process.on('SIGTERM', () => process.exit(1))

for (const [name, port] of Object.entries(ports)) {
  const proxy = spawn(`env/bin/${name}`, args[name], { env, stdio: 'ignore' })
  process.on('exit', () => proxy.kill('SIGKILL'))
  const ask = () => fetch(`http://127.0.0.1:${port}`, { headers: { 'Accept-Encoding': 'gzip' } }).catch(() => undefined)
  let response
  while (!(response = await ask())?.ok) await wait(100)
  console.log(`${name}: ${response.headers.get('content-encoding') ?? 'not compressed'}`)
}
process.exit()
JS
env/bin/traefik version | sed -n 1p
env/bin/caddy version
output=$(timeout 120 node test.mjs)
echo "$output"
[ "$output" = "traefik: gzip
caddy: not compressed" ] || { echo 'this has changed'; exit 1; }
