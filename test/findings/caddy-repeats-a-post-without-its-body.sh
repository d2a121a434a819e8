#!/usr/bin/env bash
# `lb_retry_match` lets Caddy 2.11.2 repeat a POST. A server reads a POST and closes the connection without an answer.
# Caddy repeats the request, but has not kept its body. If the client sent it in chunks, the server gets a complete
# POST with an empty body. With `request_buffers` it gets the body again. Needs micromamba. Seen:
#   plain: 200, the server got ["hello",""]
#   buffered: 200, the server got ["hello","hello"]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/env" --override-channels --channel conda-forge caddy=2.11.2

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createServer, request } from 'node:http'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server.address().port
}
const unused = createServer()
const port = await listen(unused)
unused.close()
let bodies = []
const server = await listen(
  createServer(async (request, response) => {
    if (request.url === '/ready') return response.end()
    const chunks = await request.toArray()
    if (bodies.push(chunks.join('')) === 1) request.socket.destroy()
    else response.end()
  }),
)
const retries = 'lb_retries 1\nlb_retry_match method POST'
writeFileSync('Caddyfile', `{
  admin off
}
http://127.0.0.1:${port} {
  bind 127.0.0.1
  reverse_proxy /buffered 127.0.0.1:${server} {
    ${retries}
    request_buffers 1MiB
  }
  reverse_proxy 127.0.0.1:${server} {
    ${retries}
  }
}
`)
const env = { XDG_CONFIG_HOME: process.cwd(), XDG_DATA_HOME: process.cwd() }
const caddy = spawn('env/bin/caddy', ['run'], { env, stdio: 'ignore' })
process.on('exit', () => caddy.kill('SIGKILL'))
process.on('SIGTERM', () => process.exit(1))
const url = `http://127.0.0.1:${port}`
while (!(await fetch(`${url}/ready`).catch(() => undefined))?.ok) await wait(100)

const headers = { 'Transfer-Encoding': 'chunked' }
for (const kind of ['plain', 'buffered']) {
  bodies = []
  const response = await new Promise((resolve) => request(`${url}/${kind}`, { method: 'POST', headers }, resolve).end('hello'))
  console.log(`${kind}: ${response.statusCode}, the server got ${JSON.stringify(bodies)}`)
}
process.exit()
JS
env/bin/caddy version
output=$(timeout 120 node test.mjs)
echo "$output"
expected='plain: 200, the server got ["hello",""]
buffered: 200, the server got ["hello","hello"]'
[ "$output" = "$expected" ] || { echo 'this has changed'; exit 1; }
