#!/usr/bin/env bash
# Privoxy filters web pages between a browser and the Internet. With the configuration of its Debian package it collects
# every answer whose type is text, until the answer ends. An event stream never ends, so the browser gets not even the
# status line. The same bytes as `application/x-ndjson` pass at once. So clients of event streams need a time limit until
# the first byte, and another transport after it. HTTPS prevents it, because Privoxy can't read that.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT
package=privoxy=3.0.34-1
libraries='libpcre3 libmbedcrypto7 libmbedtls14 libmbedx509-1 libbrotli1'
cd "$folder"
# shellcheck disable=SC2086
apt-get -qq download "$package" $libraries 2>/dev/null || { echo "needs Debian 12 with the package $package"; exit 1; }
for file in *.deb; do dpkg -x "$file" .; done
LD_LIBRARY_PATH=$(echo "$folder"/usr/lib/*-linux-gnu):$(echo "$folder"/lib/*-linux-gnu)
export LD_LIBRARY_PATH

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createServer, request } from 'node:http'
import { createServer as createSocketServer } from 'node:net'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server.address().port
}
// One event at once, and the end of the answer after three seconds.
const server = createServer(({ url }, response) => {
  response.writeHead(200, { 'Content-Type': url === '/events' ? 'text/event-stream' : 'application/x-ndjson' })
  response.write('data: 1\n\n')
  setTimeout(() => response.end(), 3000)
})
const port = await listen(server)
const probe = createSocketServer()
const proxyPort = await listen(probe)
await new Promise((resolve) => probe.close(resolve))

const files = `${process.cwd()}/etc/privoxy`
writeFileSync('config', `confdir ${files}
actionsfile match-all.action
actionsfile default.action
actionsfile user.action
filterfile default.filter
filterfile user.filter
listen-address 127.0.0.1:${proxyPort}
`)
const privoxy = spawn('usr/sbin/privoxy', ['--no-daemon', 'config'], { stdio: 'ignore' })

/** When the first byte comes: at once, or at the end of the answer. */
const first = (path) =>
  new Promise((resolve, reject) => {
    const from = Date.now()
    const url = `http://127.0.0.1:${port}${path}`
    const onAnswer = (response) => response.once('data', () => resolve(Date.now() - from < 2000 ? 'at once' : 'at the end'))
    request({ host: '127.0.0.1', port: proxyPort, path: url }, onAnswer).on('error', reject).end()
  })
const retried = async (path) => {
  for (let i = 0; i < 50; i++) {
    try {
      return await first(path)
    } catch {
      await wait(100)
    }
  }
  throw new Error('Privoxy does not start')
}

const seen = { 'application/x-ndjson': await retried('/lines'), 'text/event-stream': await retried('/events') }
privoxy.kill()
server.close()
console.log(`Privoxy 3.0.34: ${JSON.stringify(seen)}`)
process.exit(seen['application/x-ndjson'] === 'at once' && seen['text/event-stream'] === 'at the end' ? 0 : 1)
JS
node test.mjs && echo 'as described' || { echo 'the behaviour has changed'; exit 1; }
