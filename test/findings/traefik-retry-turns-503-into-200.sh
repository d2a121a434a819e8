#!/usr/bin/env bash
# The `retry` middleware of Traefik 3.7.1 can repeat a request after a status such as 503. A server refuses every
# request with 503 and sends the body in chunks. The client then gets status 200, with the body of the refusal.
# So it takes a refused POST for a success. Without `retry`, it gets the 503. Needs micromamba. Seen:
#   without retry: 503 refused
#   with retry: 200 refused
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/env" --override-channels --channel conda-forge traefik=3.7.1

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server.address().port
}
const unused = createServer()
const port = await listen(unused)
unused.close()
const server = createServer((request, response) => {
  request.resume()
  if (request.url === '/ready') return response.end()
  response.writeHead(503).flushHeaders()
  setTimeout(() => response.end('refused'), 200)
})
writeFileSync('routes.yml', `
http:
  routers:
    without: { rule: 'PathPrefix("/")', service: server }
    with: { rule: 'PathPrefix("/with-retry")', service: server, middlewares: [retry] }
  middlewares:
    retry: { retry: { attempts: 2, status: ["503"], retryNonIdempotentMethod: true } }
  services:
    server: { loadBalancer: { servers: [{ url: "http://127.0.0.1:${await listen(server)}" }] } }
`)
const flags = [`--entryPoints.web.address=127.0.0.1:${port}`, '--providers.file.filename=routes.yml']
const traefik = spawn('env/bin/traefik', [...flags, '--global.checkNewVersion=false'], { stdio: 'ignore' })
process.on('exit', () => traefik.kill('SIGKILL'))
process.on('SIGTERM', () => process.exit(1))
const url = `http://127.0.0.1:${port}`
while (!(await fetch(`${url}/ready`).catch(() => undefined))?.ok) await wait(100)

for (const kind of ['without', 'with']) {
  const response = await fetch(`${url}/${kind}-retry`, { method: 'POST', body: 'hello' })
  console.log(`${kind} retry: ${response.status} ${await response.text()}`)
}
process.exit()
JS
env/bin/traefik version | sed -n 1p
output=$(timeout 120 node test.mjs)
echo "$output"
[ "$output" = "without retry: 503 refused
with retry: 200 refused" ] || { echo 'this has changed'; exit 1; }
