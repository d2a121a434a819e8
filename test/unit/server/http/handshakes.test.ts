import { once } from 'node:events'
import type { Socket } from 'node:net'
import { PassThrough } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Server } from 'node:tls'
import { type Test, test } from 'tap'
import { anonymousAccount } from '../../../../src/server/http/connections/charges.js'
import { Handshakes, handshakePace } from '../../../../src/server/http/connections/handshakes.js'
import { ConnectionMemory } from '../../../../src/server/http/connections/memory.js'
import { Counters } from '../../../../src/server/http/counters.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { sheddingDefaults, skipLimits, WorkQueue } from '../../../../src/server/runtime/work-queue.js'
import { stopClock } from '../../../support/clock.js'
import { compare } from '../../../support/compare.js'
import { until } from '../../../support/until.js'

const setUp = (t: Test, timeoutMs = 60_000) => {
  const started: unknown[] = []
  const timedOut: string[] = []
  t.capture(Server.prototype, 'emit', (event, socket) => event === 'connection' && started.push(socket.remoteAddress))
  const options = { ...httpDefaults, headerTimeoutMs: timeoutMs }
  const counters = new Counters(0, ({ detail }) => timedOut.push(String(detail?.address)))
  const workQueue = new WorkQueue(options)
  const handshakes = new Handshakes(
    { cert: '', key: '' },
    { options, counters, workQueue },
    new ConnectionMemory(options),
    { add() {}, remove() {}, setInputPaused() {} },
  )
  let remotePort = 0
  const connect = (address: string): Socket => {
    const ends = { remoteAddress: address, remotePort: ++remotePort }
    const socket = Object.assign(new PassThrough(), ends) as unknown as Socket
    handshakes.add({ socket, address, onSecure: () => {}, onAbandoned: () => {} })
    return socket
  }
  return { started, timedOut, connect, counters, workQueue }
}

test('one handshake begins in each turn, and addresses take turns', async (t) => {
  stopClock(t)
  const { started, connect } = setUp(t)
  const [many, one] = ['127.0.0.2', '127.0.0.3']
  for (const address of [many, many, many, one]) connect(address).write('hello')
  for (let count = 0; count < 4; count = started.length) {
    await nextTurn()
    compare(t, started.length, '<=', count + 1)
  }
  t.strictSame(started, [many, one, many, many])
})

test('after a long turn more handshakes begin, and the newest of an address with a backlog go first', async (t) => {
  const clock = stopClock(t)
  const { connect } = setUp(t)
  const started: number[] = []
  t.capture(Server.prototype, 'emit', (_, socket) => started.push(sockets.indexOf(socket)) > 0)
  const sockets = Array.from({ length: 2 * handshakePace.maxTurn }, () => connect('127.0.0.2'))
  await Promise.all(sockets.map((socket) => socket.write('hello') && once(socket, 'readable')))
  clock.ms += sheddingDefaults.targetMs
  await nextTurn()
  t.strictSame(started, [...sockets.keys()].slice(handshakePace.maxTurn).reverse())
  for (const socket of sockets) socket.destroy()
})

test('no handshake is started for a client that has disconnected, or has waited too long', async (t) => {
  const clock = stopClock(t)
  const { started, connect, counters } = setUp(t)
  const [late, gone] = [connect('127.0.0.2'), connect('127.0.0.3')]
  for (const socket of [late, gone]) socket.write('hello')
  await once(gone, 'readable')
  gone.destroy()
  clock.ms += sheddingDefaults.maxConnectDelayMs
  connect('127.0.0.4').write('hello')
  while (started.length === 0) await nextTurn()
  t.strictSame(started, ['127.0.0.4'])
  t.ok(late.destroyed)
  t.equal(counters.limits.get('queue_delay'), 1)
})

test('handshakes wait while the port is accepting connections, but not for ever', async (t) => {
  stopClock(t)
  const { started, connect, workQueue } = setUp(t)
  const socket = connect('127.0.0.2')
  workQueue.recordAccept()
  socket.write('hello')
  await once(socket, 'readable')
  let turns = 0
  for (; started.length === 0; turns++) {
    workQueue.recordAccept()
    await nextTurn()
  }
  t.ok([1, 2].includes(turns - skipLimits.turns), `${turns} turns`)
})

test('on a slow CPU, handshakes still take only their share of a turn', async (t) => {
  const clock = stopClock(t)
  const { connect } = setUp(t)
  const costMs = 5
  let started = 0
  t.capture(Server.prototype, 'emit', () => {
    process.nextTick(() => Object.assign(clock, { ms: clock.ms + costMs }))
    return ++started > 0
  })
  const sockets = Array.from({ length: 20 }, () => connect('127.0.0.2'))
  for (const socket of sockets) socket.write('hello')
  while (started === 0) await nextTurn()
  const counts: number[] = []
  for (const othersMs of [0, 0, 4 * costMs]) {
    const before = started
    clock.ms += othersMs
    await nextTurn()
    counts.push(started - before)
  }
  t.strictSame(counts, [1, 1, 2])
  for (const socket of sockets) socket.destroy()
})

test('the late handshakes of a throttled address are shed one in each turn', async (t) => {
  const clock = stopClock(t)
  const { connect, workQueue, counters } = setUp(t)
  const sockets = Array.from({ length: 3 }, () => connect('127.0.0.2'))
  await Promise.all(sockets.map((socket) => socket.write('hello') && once(socket, 'readable')))
  clock.ms += sheddingDefaults.maxConnectDelayMs
  workQueue.charge(anonymousAccount('127.0.0.2'), 2 * sheddingDefaults.throttleMs)
  for (const count of [1, 2, 3]) {
    await nextTurn()
    t.equal(sockets.filter(({ destroyed }) => destroyed).length, count)
  }
  t.strictSame([...counters.limits], [['throttled', 3]], 'which is not an overload')
})

test('an address is charged for the handshakes that it abandons, but not for those that the node sheds', async (t) => {
  const clock = stopClock(t)
  const { connect, workQueue } = setUp(t)
  const open = (address: string) => Array.from({ length: 2 * sheddingDefaults.throttleMs }, () => connect(address))
  const shed = open('127.0.0.2')
  await Promise.all(shed.map((socket) => socket.write('hello') && once(socket, 'readable')))
  clock.ms += sheddingDefaults.maxConnectDelayMs
  await Promise.all([...shed, ...open('127.0.0.3').map((socket) => socket.end())].map((each) => once(each, 'close')))
  const isThrottled = (address: string): boolean => workQueue.ledger.isThrottled(anonymousAccount(address))
  t.strictSame([isThrottled('127.0.0.2'), isThrottled('127.0.0.3')], [false, true])
})

test('a silent connection is closed after the time limit', async (t) => {
  const { started, timedOut, connect } = setUp(t, 1)
  const socket = connect('127.0.0.2')
  await until('it is closed', () => socket.destroyed)
  t.strictSame(started, [])
  t.strictSame(timedOut, ['127.0.0.2'])
})

test('a connection that ends without a byte is closed immediately', async (t) => {
  const { started, timedOut, connect } = setUp(t)
  await once(connect('127.0.0.2').end(), 'close')
  t.strictSame(started, [])
  t.strictSame(timedOut, [])
})
