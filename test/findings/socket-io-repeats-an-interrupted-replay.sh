#!/usr/bin/env bash
# A Socket.IO server sends missed events before it confirms the connection. The client holds them back until then, and does
# not move its offset. If the connection breaks in between, it keeps them, and the next recovery sends them again. The
# application then gets each event twice, with `recovered` true. A slow middleware makes that moment long.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . socket.io@4.8.4 socket.io-client@4.8.4 socket.io-adapter@2.5.9

cat >test.mjs <<'JS'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setTimeout as wait } from 'node:timers/promises'
import { Server } from 'socket.io'
import { io } from 'socket.io-client'

const http = createServer()
const server = new Server(http, { connectionStateRecovery: { skipMiddlewares: false } })
await once(http.listen(0, '127.0.0.1'), 'listening')
const client = io(`http://127.0.0.1:${http.address().port}`, { transports: ['websocket'], reconnectionDelay: 500 })
const next = (event) => new Promise((resolve) => client.once(event, resolve))

// The second connection breaks while its middleware runs.
let connections = 0
server.use(async (_socket, done) => {
  if (++connections === 2) {
    await wait(300)
    client.io.engine.close()
    await wait(100)
  }
  done()
})
const events = []
client.on('number', (n) => events.push(n))
await next('connect')
server.emit('number', 1)
await next('number')
client.io.engine.close()
server.emit('number', 2)
await next('connect')

console.log(`Socket.IO 4.8.4: recovered ${client.recovered}, events ${events}`)
process.exit(client.recovered && events.join() === '1,2,2' ? 0 : 1)
JS
node test.mjs && echo 'as described' || { echo 'the behaviour has changed'; exit 1; }
