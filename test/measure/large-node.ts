// A program that fills one node with 50,000 users and a million channels, sends an operator's queries, and prints the
// responses with the longest turn of the event loop. The users' sockets are in memory, for lack of file descriptors.
import type { Socket } from 'node:net'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { Duplex } from 'node:stream'
import { signToken } from '../../src/index.js'
import { askAnew, expectStatus } from '../support/request.js'
import { startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const [users, channels, batchSize] = [50_000, 1_000_000, 1000]
const jwtSecret = 'k'.repeat(32)
const capacity = {
  maxStreamingConnections: 2 * users,
  maxConnections: 2 * users,
  maxChannels: 2 * channels,
  retentionSeconds: 3600,
}
const node = await startNode({ teardown: () => {} }, { auth: 'jwt', jwtSecret, ...capacity })
const admin = await signToken({ sub: 'ops', admin: true, publish: '*' }, jwtSecret)

for (let first = 0; first < channels; first += batchSize) {
  const messages = Array.from({ length: batchSize }, (_, i) => ({ channel: `user:${first + i}`, message: {} }))
  await expectStatus(askAnew(node.http.port, '/main/bus/publish', { messages }, admin))
}
for (let user = 0; user < users; user++) {
  const token = await signToken({ sub: `${user}`, subscribe: '*' }, jwtSecret)
  const socket = new Duplex({ read: () => {}, write: (_chunk, _encoding, done) => done() })
  node.http.server.adopt(socket as Socket, `127.0.0.${1 + (user % 200)}`)
  socket.push(`GET /main/bus/events?channel=user:${user} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer ${token}\r\n\r\n`)
  // The node would shed a flood of new connections.
  if ((user + 1) % 100 === 0)
    await until('the users are connected', () => node.http.server.pushRegistry.openCount > user)
}

const measure = async (name: string, ask: () => Promise<unknown>): Promise<void> => {
  const delays = monitorEventLoopDelay({ resolution: 1 })
  const startMs = performance.now()
  delays.enable()
  const response = await ask()
  delays.disable()
  const [ms, longestMs] = [performance.now() - startMs, delays.max / 1e6].map(Math.round)
  process.stdout.write(`${JSON.stringify({ name, ms, longestMs, response })}\n`)
}
await measure('no query', () => new Promise((resolve) => setTimeout(resolve, 5000)))
const headers = { authorization: `Bearer ${admin}` }
for (const path of ['/clients?limit=1', '/top?limit=1', '/top?channel=user:999999'])
  await measure(path, async () => (await expectStatus(fetch(node.url + path, { headers }))).json())
process.exit(0)
