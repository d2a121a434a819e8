#!/usr/bin/env bash
# With eventsource 5.1.9, a Node.js program that only listens exits with status 0 when its server ends the response, as
# in a restart. The timer for the reconnection does not keep the process alive, although the connection did. With 4.1.1,
# the same program reconnects. Any other timer restores that.
#
# Output seen:
#   4.1.1: 2 events, 5.1.9: 1 events, 5.1.9 with a timer: 2 events
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . old@npm:eventsource@4.1.1 new@npm:eventsource@5.1.9

cat >listener.mjs <<'JS'
const [name, url, hasTimer] = process.argv.slice(2)
const { EventSource } = await import(name)
if (hasTimer) setInterval(() => {}, 60_000)
let count = 0
new EventSource(url).onmessage = () => {
  console.log('event')
  if (++count === 2) process.exit()
}
JS

cat >test.mjs <<'JS'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { promisify } from 'node:util'

const server = createServer((_, response) => {
  response.writeHead(200, { 'Content-Type': 'text/event-stream' }).end('retry: 500\ndata: 1\n\n')
})
await once(server.listen(0, '127.0.0.1'), 'listening')
const url = `http://127.0.0.1:${server.address().port}`
const count = async (name, ...rest) => {
  const { stdout } = await promisify(execFile)(process.execPath, ['listener.mjs', name, url, ...rest], { timeout: 20_000 })
  return stdout.match(/event/g).length
}
const seen = [await count('old'), await count('new'), await count('new', 'timer')]
console.log(`4.1.1: ${seen[0]} events, 5.1.9: ${seen[1]} events, 5.1.9 with a timer: ${seen[2]} events`)
process.exit(seen.join() === '2,1,2' ? 0 : 1)
JS
node test.mjs && echo 'as described' || { echo 'the behaviour has changed'; exit 1; }
