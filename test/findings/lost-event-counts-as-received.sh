#!/usr/bin/env bash
# An event stream breaks off after the id of event 2, in the middle of its data. The HTML standard sets the last event id
# when an event is complete, so a client must come back with id 1. `eventsource` does.
# `@microsoft/fetch-event-source` and `extended-eventsource` come back with id 2. The server goes on with event 3, and
# nobody notices that event 2 is lost. Servers can write `id:` as the last line of each event to prevent it.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
packages='eventsource@4.1.1 @microsoft/fetch-event-source@2.0.1 extended-eventsource@2.1.0'
# shellcheck disable=SC2086
npm install --prefix "$folder" --silent --ignore-scripts --no-audit --no-fund $packages

cat >"$folder/test.mjs" <<'JS'
import { createServer } from 'node:http'
import { fetchEventSource } from '@microsoft/fetch-event-source'
import { EventSource } from 'eventsource'
import { EventSource as ExtendedEventSource } from 'extended-eventsource'

// Parts of a browser that @microsoft/fetch-event-source uses.
Object.assign(globalThis, { window: globalThis, document: { addEventListener() {}, removeEventListener() {} } })
// extended-eventsource reports each reconnection there.
for (const level of ['error', 'warn', 'info', 'debug']) console[level] = () => {}

const clients = {
  eventsource: (url) => new EventSource(url),
  '@microsoft/fetch-event-source': (url) => fetchEventSource(url, {}),
  'extended-eventsource': (url) => new ExtendedEventSource(url),
}
const orders = { 'id before data': 'id: 2\ndata: t', 'id after data': 'data: two\nid: ' }

/** Breaks off the second event. Returns the id that the client comes back with. */
const idAfterBreak = (start, begin) =>
  new Promise((resolve) => {
    let requests = 0
    const server = createServer((request, response) => {
      if (++requests === 2) {
        resolve(request.headers['last-event-id'])
        server.close()
      }
      if (requests > 1) return response.writeHead(204).end()
      response.writeHead(200, { 'Content-Type': 'text/event-stream' })
      response.write(`retry: 100\nid: 1\ndata: one\n\n${begin}`)
      setTimeout(() => response.destroy(), 300)
    })
    server.listen(0, '127.0.0.1', () => start(`http://127.0.0.1:${server.address().port}/`))
  })

for (const [order, begin] of Object.entries(orders))
  for (const [name, start] of Object.entries(clients))
    console.log(`${order}: ${name} comes back with id ${await idAfterBreak(start, begin)}`)
process.exit()
JS

echo "Node.js $(node --version), $packages"
output=$(node "$folder/test.mjs" 2>/dev/null)
echo "$output"
expected='id before data: eventsource comes back with id 1
id before data: @microsoft/fetch-event-source comes back with id 2
id before data: extended-eventsource comes back with id 2
id after data: eventsource comes back with id 1
id after data: @microsoft/fetch-event-source comes back with id 1
id after data: extended-eventsource comes back with id 1'
[ "$output" = "$expected" ] || { echo 'this has changed'; exit 1; }
