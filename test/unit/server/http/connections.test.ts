// The life of a connection: its time limits, its back-pressure, its share of memory, and its end.
import { test } from 'tap'
import type { Effect } from '../../../../src/core/step.js'
import type { Connection } from '../../../../src/server/http/connections/connection.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import type { ResultHandler } from '../../../../src/server/http/node-handle.js'
import { itemsPerVisit } from '../../../../src/server/runtime/fair-slices.js'
import { empty } from '../../../support/fake-node.js'
import { get, openPort, poll, post, publish, rest } from './in-memory.js'

const { headerTimeoutMs, bodyTimeoutMs, keepAliveTimeoutMs, writeTimeoutMs } = httpDefaults
const large = { ...empty, cursor: 'c'.repeat(2 ** 16) }
const health = get('/livez')

for (const [what, text, limitMs, statuses, state] of [
  ['an idle connection', '', keepAliveTimeoutMs - 1000, [200], 'closed'],
  ['half a head', 'GET /', headerTimeoutMs, [200, 408], 'ended'],
  ['half a body', publish().slice(0, -1), bodyTimeoutMs, [200, 408], 'ended'],
  ['half the body of a refused request', post('/nowhere', {}).slice(0, -1), bodyTimeoutMs, [200, 404], 'ended'],
] as const)
  test(`${what} has its own time limit`, async (t) => {
    const { connect, pass } = openPort(t)
    const socket = await connect().send(health)
    await pass(1000)
    await socket.send(text)
    await pass(limitMs - 1)
    t.equal(socket.state, 'open')
    await pass(1)
    t.equal(socket.state, state)
    t.strictSame(socket.statuses, statuses)
  })

test('a silent new connection times out, but not one whose request arrives just in time and waits', async (t) => {
  const { server, connect, clock, pass } = openPort(t)
  const [silent, late] = [connect(), connect()]
  await rest()
  clock.ms += headerTimeoutMs
  server.connections.check(clock.ms)
  await late.send(poll())
  await pass(keepAliveTimeoutMs)
  t.strictSame(silent.statuses, [408])
  t.strictSame(late.statuses, [])
})

test('a client that sends much behind a waiting poll is not read until the poll is answered', async (t) => {
  const { node, connect } = openPort(t)
  const socket = await connect().send(poll(), poll())
  t.equal(socket.isPaused(), false)
  await socket.send(get('/livez', `X-Large: ${'x'.repeat(5000)}`))
  for (const _ of [1, 2]) {
    t.equal(socket.isPaused(), true)
    node.answer(empty)
    await rest()
  }
  t.equal(socket.isPaused(), false)
  t.strictSame(socket.statuses, [200, 200, 200])
})

test('a response must be read in a time that grows with its size, and the next request waits for that', async (t) => {
  const { node, server, connect, pass, counters } = openPort(t)
  const [slow, stuck] = [await connect().stopReading().send(poll(), health), await connect().stopReading().send(poll())]
  node.answer(large)
  await rest()
  await pass(writeTimeoutMs + 1000)
  t.equal(counters.requests, 2)
  await slow.readAgain()
  t.strictSame(slow.statuses, [200, 200])
  await pass(100)
  t.equal(slow.state, 'open')
  t.equal(stuck.state, 'closed')
  t.strictSame([...counters.disconnects], [['slow_subscriber', 1]])
  t.equal(server.connections.socketBuffers.usage.total.queuedBytes, 0)
})

test('unread responses beyond the total limit cut their client off, unless they are small', async (t) => {
  const { node, connect } = openPort(t, { maxOutboundTotalBytes: 100 })
  for (const delivery of [empty, large]) {
    const socket = await connect().stopReading().send(poll())
    node.answer(delivery)
    await rest()
    t.equal(socket.state, delivery === large ? 'closed' : 'open')
  }
})

test('a large head holds memory until its request is answered or abandoned', async (t) => {
  const { node, connect } = openPort(t, { maxRequestMemoryBytes: 10_000 })
  const request = poll(`X-Large: ${'x'.repeat(8000)}`)
  await connect().send(request)
  const refused = await connect().send(request)
  t.match(refused.text, /request_memory/)
  t.equal(refused.state, 'ended')
  node.answer(empty)
  await rest()
  for (const _ of [1, 2]) t.strictSame((await connect().send(request, null)).statuses, [])
  t.equal(node.polls.length, 3)
})

test('an unfinished body holds memory until it is handled or abandoned, and the largest one always fits', async (t) => {
  const { connect } = openPort(t, { maxInboundBytes: 28 })
  const start = publish().slice(0, -1)
  const first = await connect().send(start)
  t.match((await connect().send(start)).text, /inbound_bytes/)
  t.strictSame((await first.send('}')).statuses, [200])
  ;(await connect().send(start)).destroy(new Error('reset'))
  await rest()
  t.strictSame((await connect().send(start, '}')).statuses, [200])
})

test('after a last response, the node keeps reading unless the client is known to send nothing more', async (t) => {
  const { connect } = openPort(t, { clusterIds: ['1'] })
  const cases = [
    [publish('Connection: close'), 200, 'closed'],
    [post('/nowhere', {}, 'Connection: close').slice(0, -1), 404, 'ended'],
    [publish('Connection: close') + health, 200, 'ended'],
    [get('/readyz?cluster=1'), 200, 'ended'],
    [get('/readyz?balance'), 200, 'open'],
    [get('/livez?cluster=2'), 503, 'open'],
    [health.replace('1.1', '1.0'), 200, 'closed'],
    [publish('Connection: keep-alive', 'Expect: more').replace('1.1', '1.0'), 200, 'open'],
    [get('/nowhere', 'Upgrade: websocket'), 404, 'closed'],
    [get('/nowhere', 'Content-Length: 100000'), 404, 'ended'],
    [get('/nowhere', 'Content-Length: 1', 'Expect: 100-continue'), 404, 'ended'],
  ] as const
  for (const [text, status, state] of cases) {
    const socket = await connect().send(text)
    t.strictSame(socket.statuses, [status], text)
    t.equal(socket.state, state, text)
  }
})

test('only a limited number of refused connections linger', async (t) => {
  const { server, connect } = openPort(t, { maxConnections: 0, maxLinger: 1 })
  const [first, second] = [await connect().send(publish()), await connect().send(publish())]
  t.equal(first.state, 'ended')
  t.equal(second.state, 'closed')
  await first.send(null)
  const third = await connect().send(health)
  t.equal(third.state, 'ended')
  await server.close(0)
  t.equal(third.state, 'closed')
})

test('a node that is full or has an auth mismatch closes the connection after a 503', async (t) => {
  const { node, connect } = openPort(t)
  node.outcome = () => ({ ok: false, unknown: false, code: 'overloaded', reason: 'no memory' })
  t.equal((await connect().send(publish())).state, 'open')
  for (const health of [{ isFull: true }, { hasAuthMismatch: true }]) {
    node.health = health
    const socket = await connect().send(get('/nowhere'), publish())
    t.strictSame(socket.statuses, [404, 503])
    t.equal(socket.state, 'ended')
  }
})

test('a node that is not ready ends a connection after any response, or after unreadyKeepAliveMs', async (t) => {
  const { node, connect, pass } = openPort(t, { unreadyKeepAliveMs: 1000 })
  const idle = await connect().send(health)
  node.ready = false
  for (const request of [health, publish()]) t.equal((await connect().send(request)).state, 'ended')
  await pass(900)
  t.equal(idle.state, 'open')
  await pass(200)
  t.not(idle.state, 'open')
})

test('a closing port drops idle connections, finishes the others, and is done when the last has gone', async (t) => {
  const { node, server, connect } = openPort(t)
  const [idle, waiting, slow] = [connect(), await connect().send(poll()), await connect().stopReading().send(health)]
  let isClosed = false
  void server.close(600_000).then(() => {
    isClosed = true
  })
  t.equal(idle.state, 'closed')
  node.answer(empty)
  await slow.readAgain()
  for (const socket of [waiting, slow, await connect().send('\r\n')]) {
    t.equal(socket.state, 'ended')
    t.equal(isClosed, false)
    await socket.send(null)
  }
  t.match(waiting.text, /Connection: close/)
  t.equal(isClosed, true)
})

test('polling clients count as subscribers between their polls, and by their recent peak', async (t) => {
  const { node, server, connect, pass } = openPort(t)
  for (const text of [poll(), poll(), publish()]) await connect().send(text)
  await pass(1000)
  t.equal(server.subscribers, 2)
  server.move({ polls: 1 })
  t.equal(server.subscribers, 1)
  await pass(500)
  node.answer(empty)
  await rest()
  for (const [ms, count] of [
    [499, 1],
    [4499, 1],
    [500, 0],
  ] as const) {
    await pass(ms)
    t.equal(server.subscribers, count)
  }
})

test('many connections are counted and timed out over several turns', async (t) => {
  const { server, connect, clock, pass } = openPort(t, { checkMs: 600_000, maxConnectionsPerAddress: 2000 })
  const count = itemsPerVisit + 1
  await Promise.all(Array.from({ length: count }, () => connect().send(poll())))
  const silent = connect()
  await pass(headerTimeoutMs)
  t.equal(server.subscribers, itemsPerVisit)
  server.connections.check(clock.ms)
  await pass(0)
  t.equal(server.subscribers, count)
  t.strictSame(silent.statuses, [408])
})

test("the oldest client is moved, and a proxy's connection is as old as its request", async (t) => {
  const { server, connect, pass } = openPort(t)
  const [proxy, spare] = [connect(), await connect().send(publish('User-Agent: Mozilla/5'))]
  server.move({ polls: 1 })
  await pass(10)
  t.equal(spare.state, 'open', 'nobody was moved')
  const direct = connect()
  for (const [socket, request] of [
    [proxy, poll('Via: proxy')],
    [direct, poll('User-Agent: Mozilla/5')],
  ] as const) {
    await pass(10)
    await socket.send(health, request)
  }
  server.move({ polls: 1 })
  await rest()
  t.strictSame(
    [proxy, direct, spare].map(({ state }) => state),
    ['open', 'ended', 'ended'],
  )
})

test('a reload applies to a connection that repeats its request', async (t) => {
  const { server, connect } = openPort(t)
  const request = publish('Origin: http://app')
  const socket = await connect().send(request)
  server.applyConfig({ corsOrigins: ['http://app'], maxUrlBytes: 5 }, undefined)
  t.strictSame((await socket.send(request)).statuses, [200, 431])
  t.match(socket.text, /Access-Control-Allow-Origin: http:\/\/app/)
})

test('a poll that the core postpones is asked again from its new cursor, for the rest of its time', async (t) => {
  const { node, connect, clock } = openPort(t)
  await connect().send(poll())
  for (const [ms, cursor, waitMs] of [
    [1000, '1.b', 29_000],
    [30_000, undefined, 0],
  ] as const) {
    clock.ms += ms
    for (const subscriber of node.waiting) (subscriber as ResultHandler).settle({ type: 'deferred', cursor } as Effect)
    await rest()
    t.hasStrict(node.polls.at(-1), { from: { cursor: '1.b' }, waitMs })
  }
})

test('a protocol gets no input while it is paused or its client does not read, and none after its end', async (t) => {
  const { server, connect } = openPort(t)
  const socket = connect()
  const [connection] = [...server.connections] as [Connection]
  const seen: string[] = []
  const read = (bytes: Buffer, at: number): number => {
    seen.push(bytes.toString('latin1', at, at + 1))
    if (seen.at(-1) === '.') connection.destroy()
    return at + 1
  }
  const note = (what: string) => () => seen.push(what)
  connection.protocol = {
    isBusy: false,
    isIdle: false,
    read,
    onDrain: note('drained'),
    onInputEnd: note('ended'),
    onClose: note('closed'),
  }
  const sharedBuffer = Buffer.from('ab')
  connection.pause()
  connection.onData(sharedBuffer, 2)
  sharedBuffer.fill(0)
  t.strictSame(seen, [])
  connection.resume()
  await rest()
  t.strictSame(seen.splice(0), ['a', 'b'])
  for (const [input, expected] of [
    [['c'], ['c', 'drained']],
    [
      ['.d', null],
      ['.', 'closed'],
    ],
  ] as const) {
    socket.stopReading().write(large.cursor)
    await socket.send(...input)
    t.strictSame(seen, [])
    await socket.readAgain()
    t.strictSame(seen.splice(0), expected)
  }
})

test('a closing port still takes the rest of a request, and lets a last response reach its client', async (t) => {
  const { server, connect } = openPort(t)
  const [sending, spare] = [await connect().send('G'), await connect().send(publish('User-Agent: Mozilla/5'))]
  await connect().send(poll())
  server.move({ polls: 1 })
  const closed = server.close(600_000)
  t.strictSame((await sending.send('E', health.slice(2))).statuses, [200])
  t.equal(spare.state, 'ended')
  server.connections.destroy()
  await closed
})

test('a move ends each waiting poll once, and spares browsers that are publishing or between polls', async (t) => {
  const { node, server, connect } = openPort(t)
  const browser = 'User-Agent: Mozilla/5'
  const others = [await connect().send(poll(browser)), await connect().send(publish(browser).slice(0, -1))]
  node.answer(empty)
  await connect().send(poll())
  for (const _ of [1, 2]) server.move({ polls: 5 })
  t.equal(server.moved, 1)
  t.strictSame(
    others.map(({ state }) => state),
    ['open', 'open'],
  )
})

test('a connection that has failed frees its place', async (t) => {
  const { connect } = openPort(t, { maxConnections: 1 })
  connect().emit('error', new Error('a TLS socket stays open after an error'))
  await rest()
  t.strictSame((await connect().send(publish())).statuses, [200])
})

test('a body holds memory for what has arrived, not for what is announced', async (t) => {
  const { connect } = openPort(t, { maxInboundBytes: 1000 })
  t.strictSame((await connect().send(post('/main/bus/publish', { text: large.cursor }).slice(0, 200))).statuses, [])
})

test('a body that nobody needs is skipped, and its request is answered without waiting for it', async (t) => {
  const { connect } = openPort(t, { maxInboundBytes: 0 })
  for (const [request, status] of [
    [`${get('/livez', 'Content-Length: 2')}{}`, 200],
    [publish('Content-Encoding: gzip'), 415],
  ] as const) {
    const socket = await connect().send(request.slice(0, -1))
    t.strictSame(socket.statuses, [status])
    t.strictSame((await socket.send(`}${health}`)).statuses, [status, 200])
  }
})

test('a response has the current date, and no length if it can have no body', async (t) => {
  t.capture(Date, 'now', () => 0)
  const { text } = await openPort(t).connect().send(health.replace('GET', 'OPTIONS'))
  t.match(text, /Date: Thu, 01 Jan 1970 00:00:00 GMT/)
  t.notMatch(text, /Content-Length/)
})
