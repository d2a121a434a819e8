#!/usr/bin/env bash
# Traefik 3.7.1 forgets the results of its health checks at each change of the dynamic configuration, even a change of
# another router. A server that has stopped responding then gets requests again, until a new check has timed out.
# If the file is rewritten in place, Traefik may also read it while it is empty. Needs micromamba. Seen:
#   before a change: the unhealthy server gets no request
#   after a rename: the unhealthy server gets requests, no 404
#   after a slow rewrite in place: 404
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/env" --override-channels --channel conda-forge traefik=3.7.1

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { renameSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server.address().port
}
const unused = createServer()
const port = await listen(unused)
unused.close()
const healthy = await listen(createServer((_, response) => response.end('healthy')))
// It never answers a health check. It answers other requests, so that they can be counted.
const unhealthy = await listen(createServer(({ url }, response) => url === '/health' || response.end('unhealthy')))

const routes = (path) => `
http:
  routers:
    all: { rule: 'PathPrefix("/")', service: servers }
    other: { rule: 'Path("${path}")', service: noop@internal }
  services:
    servers:
      loadBalancer:
        servers: [{ url: "http://127.0.0.1:${healthy}" }, { url: "http://127.0.0.1:${unhealthy}" }]
        healthCheck: { path: /health, interval: 1s }
`
writeFileSync('routes.yml', routes('/a'))
const address = `--entryPoints.web.address=127.0.0.1:${port}`
const args = [address, '--providers.file.filename=routes.yml', '--global.checkNewVersion=false']
const traefik = spawn('env/bin/traefik', args, { stdio: 'ignore' })
process.on('exit', () => traefik.kill('SIGKILL'))
process.on('SIGTERM', () => process.exit(1))

const ask = async () => {
  const response = await fetch(`http://127.0.0.1:${port}`).catch(() => undefined)
  await wait(50)
  return response?.ok ? response.text() : response?.status
}
const askOften = async () => {
  const seen = new Set()
  for (let i = 0; i < 60; i++) seen.add(await ask())
  return seen
}
const describe = (seen) => `the unhealthy server gets ${seen.has('unhealthy') ? 'requests' : 'no request'}`

while ((await ask()) !== 'healthy');
await wait(10_000)
console.log(`before a change: ${describe(await askOften())}`)

writeFileSync('routes.new', routes('/b'))
renameSync('routes.new', 'routes.yml')
const seen = await askOften()
console.log(`after a rename: ${describe(seen)}, ${seen.has(404) ? '404' : 'no 404'}`)

await wait(5000)
writeFileSync('routes.yml', '')
await wait(200)
writeFileSync('routes.yml', routes('/c'))
console.log(`after a slow rewrite in place: ${(await askOften()).has(404) ? '404' : 'no 404'}`)
process.exit()
JS
env/bin/traefik version | sed -n 1p
output=$(timeout 120 node test.mjs)
echo "$output"
[ "$output" = "before a change: the unhealthy server gets no request
after a rename: the unhealthy server gets requests, no 404
after a slow rewrite in place: 404" ] || { echo 'this has changed'; exit 1; }
