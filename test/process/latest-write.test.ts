// The latest write wins, with real sockets: in reads at every kind of node, and over requests to a paused process.
// test/unit/core/mesh/latest-write.test.ts has the exact timings.

import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import tap, { test } from 'tap'
import { WebSocket } from 'ws'
import { coreDefaults } from '../../src/core/options.js'
import { signToken } from '../../src/index.js'
import { clientAt, startWays, type Way } from '../support/kinds-of-nodes.js'
import { limitsEnv, production } from '../support/limits.js'
import { startProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { until } from '../support/until.js'

tap.jobs = 2

const rule = 'v:*=newest:1d'
const everything = { publish: '*', subscribe: '*' }

test('a read includes the message that another node has just confirmed', async (t) => {
  const ways = await startWays(t, { channelRetention: [rule] }, ['--channel-retention', rule])
  const writer = clientAt(t, ways[0] as Way, everything)
  let n = 0
  for (const way of ways) {
    const reader = clientAt(t, way, everything)
    const stale: number[] = []
    for (let i = 0; i < 12; i++) {
      await writer.publish('v:1', { n: ++n })
      const { messages } = await reader.history<{ n: number }>('v:1', { from: i % 2 ? 'last' : 'earliest' })
      if (messages.at(-1)?.message.n !== n) stale.push(n)
    }
    t.strictSame(stale, [], way.name)
  }
})

test('a paused process refuses the writes that have waited in its sockets', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const files = t.testdir({ jwtSecret, secret: 's'.repeat(32) })
  const secrets = ['--jwt-secret-file', `${files}/jwtSecret`, '--secret-file', `${files}/secret`]
  const { cli, port } = await startProcess(t, ['--auth', 'jwt', ...secrets], limitsEnv(production.pauseDetection))
  const token = await signToken({ admin: true, ...everything }, jwtSecret)
  const revoke = (ban: string) => askAnew(port, '/main/bus/revoke', { user: 'eve', ban }, token)
  await until('the ban is stored', async () => (await revoke('forever')).status === 200)
  const socket = new WebSocket(`ws://127.0.0.1:${port}/main/bus/socket`, {
    headers: { authorization: `Bearer ${token}` },
  })
  t.teardown(() => socket.terminate())
  const frames: string[] = []
  socket.on('message', (frame) => frames.push(String(frame)))
  await once(socket, 'open')

  cli.process.kill('SIGSTOP')
  await sleep(200)
  const waiting = [revoke('lift'), askAnew(port, '/main/bus/publish', { channel: 'a', message: {} }, token)]
  socket.send(JSON.stringify({ type: 'publish', id: 1, channel: 'a', message: {} }))
  await sleep(coreDefaults.stalePauseMs + 200)
  cli.process.kill('SIGCONT')
  for (const reply of await Promise.all(waiting)) {
    t.match(reply, { status: 503, text: /this node was paused/ })
    t.notMatch(reply.text, '"limit"', 'a pause is not reported as a limit')
  }
  await until('the frame is refused', () => frames.some((frame) => frame.includes('this node was paused')))
  await until('a later write is stored', async () => (await revoke('lift')).status === 200)
})
