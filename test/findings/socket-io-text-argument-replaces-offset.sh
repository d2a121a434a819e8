#!/usr/bin/env bash
# With `connectionStateRecovery`, a Socket.IO server adds an offset to each event as its last argument, except to volatile
# ones. The client takes the last argument of every event for its offset, if that is a text. So one volatile event with a
# text makes the next recovery fail. The same event with a number does no harm.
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
const server = new Server(http, { connectionStateRecovery: {} })
await once(http.listen(0, '127.0.0.1'), 'listening')
const next = (client, event) => new Promise((resolve) => client.once(event, resolve))

const recoversAfter = async (value) => {
  const options = { transports: ['websocket'], forceNew: true, reconnectionDelay: 500 }
  const client = io(`http://127.0.0.1:${http.address().port}`, options)
  await next(client, 'connect')
  server.emit('stored')
  await next(client, 'stored')
  await wait(100)
  server.volatile.emit('typing', value)
  await next(client, 'typing')
  client.io.engine.close()
  await next(client, 'connect')
  return client.recovered
}

const seen = { number: await recoversAfter(17), text: await recoversAfter('ann') }
console.log(`Socket.IO 4.8.4 recovers: ${JSON.stringify(seen)}`)
process.exit(seen.number && !seen.text ? 0 : 1)
JS
node test.mjs && echo 'as described' || { echo 'the behaviour has changed'; exit 1; }
