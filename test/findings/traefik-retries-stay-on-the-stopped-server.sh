#!/usr/bin/env bash
# The `retry` middleware of Traefik 3.7.1 does not avoid a server that has just refused the connection. With the
# strategy `p2c`, a stopped server has the fewest open requests, so it gets every attempt while the other server holds a
# long poll. The request fails, although one of the two servers is running. With `wrr`, it succeeds. There is no health
# check here: a health check ends this state when it next runs. Needs micromamba. Seen:
#   wrr: 200 200 200 200 200
#   p2c: 502 502 502 502 502
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/env" --override-channels --channel conda-forge traefik=3.7.1

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return server.address().port
}
const running = createServer((request, response) => {
  if (!request.url.endsWith('/poll')) response.end()
})
const unused = [createServer(), createServer()]
const [runningPort, stoppedPort, port] = await Promise.all([running, ...unused].map(listen))
for (const server of unused) server.close()

const servers = `[{ url: "http://127.0.0.1:${runningPort}" }, { url: "http://127.0.0.1:${stoppedPort}" }]`
writeFileSync('routes.yml', `
http:
  routers:
    wrr: { rule: 'PathPrefix("/wrr")', service: wrr, middlewares: [retry] }
    p2c: { rule: 'PathPrefix("/p2c")', service: p2c, middlewares: [retry] }
  middlewares:
    retry: { retry: { attempts: 30 } }
  services:
    wrr: { loadBalancer: { strategy: wrr, servers: ${servers} } }
    p2c: { loadBalancer: { strategy: p2c, servers: ${servers} } }
`)
const flags = [`--entryPoints.web.address=127.0.0.1:${port}`, '--providers.file.filename=routes.yml']
const traefik = spawn('env/bin/traefik', [...flags, '--global.checkNewVersion=false'], { stdio: 'ignore' })
process.on('exit', () => traefik.kill('SIGKILL'))
process.on('SIGTERM', () => process.exit(1))
const url = `http://127.0.0.1:${port}`
while (!(await fetch(`${url}/wrr`).catch(() => undefined))?.ok) await wait(100)

for (const strategy of ['wrr', 'p2c']) {
  fetch(`${url}/${strategy}/poll`).catch(() => undefined)
  await once(running, 'request')
  const statuses = []
  while (statuses.length < 5) statuses.push((await fetch(`${url}/${strategy}`)).status)
  console.log(`${strategy}: ${statuses.join(' ')}`)
}
process.exit()
JS
env/bin/traefik version | sed -n 1p
output=$(timeout 120 node test.mjs)
echo "$output"
[ "$output" = "wrr: 200 200 200 200 200
p2c: 502 502 502 502 502" ] || { echo 'this has changed'; exit 1; }
