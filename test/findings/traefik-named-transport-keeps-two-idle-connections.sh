#!/usr/bin/env bash
# Traefik 3.7.1 reuses its connections to a server, until the service names a `serversTransport`, even one that only
# sets a timeout. It then keeps two idle connections, unless the transport also sets `maxIdleConnsPerHost`. Long polls
# suffer most: one broadcast ends them all, so nearly every poll needs a new connection. Needs micromamba.
# Seen, for 10 rounds of 50 long polls:
#   unnamed: 50 connections
#   named: 482 connections
#   sized: 50 connections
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
const [polls, sockets] = [[], new Set()]
const server = await listen(
  createServer((request, response) => {
    if (request.url.endsWith('/ready')) return response.end()
    sockets.add(request.socket)
    if (polls.push(response) === 50) for (const poll of polls.splice(0)) poll.end('message')
  }),
)
const unused = createServer()
const port = await listen(unused)
unused.close()
const servers = `servers: [{ url: "http://127.0.0.1:${server}" }]`
writeFileSync('routes.yml', `
http:
  routers:
    unnamed: { rule: 'PathPrefix("/unnamed")', service: unnamed }
    named: { rule: 'PathPrefix("/named")', service: named }
    sized: { rule: 'PathPrefix("/sized")', service: sized }
  services:
    unnamed: { loadBalancer: { ${servers} } }
    named: { loadBalancer: { ${servers}, serversTransport: named } }
    sized: { loadBalancer: { ${servers}, serversTransport: sized } }
  serversTransports:
    named: { forwardingTimeouts: { dialTimeout: 5s } }
    sized: { forwardingTimeouts: { dialTimeout: 5s }, maxIdleConnsPerHost: 200 }
`)
const args = [`--entryPoints.web.address=127.0.0.1:${port}`, '--providers.file.filename=routes.yml', '--global.checkNewVersion=false']
const proxy = spawn('env/bin/traefik', args, { stdio: 'ignore' })
process.on('exit', () => proxy.kill('SIGKILL'))
process.on('SIGTERM', () => process.exit(1))

for (const name of ['unnamed', 'named', 'sized']) {
  const url = `http://127.0.0.1:${port}/${name}`
  while (!(await fetch(`${url}/ready`).catch(() => undefined))?.ok) await wait(100)
  sockets.clear()
  for (let round = 0; round < 10; round++) {
    await Promise.all(Array.from({ length: 50 }, async () => (await fetch(url)).text()))
    await wait(100)
  }
  console.log(`${name}: ${sockets.size} connections`)
}
process.exit()
JS
env/bin/traefik version | sed -n 1p
output=$(timeout 120 node test.mjs)
echo "$output"
[ "$output" = "unnamed: 50 connections
named: 482 connections
sized: 50 connections" ] || { echo 'this has changed'; exit 1; }
