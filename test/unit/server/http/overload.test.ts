// What each kind of client gets from a port that is overloaded or full. The clock is stopped unless a test moves it.
import { type Test, test } from 'tap'
import { anonymous } from '../../../../src/server/http/access/authenticator.js'
import type { HttpOptions } from '../../../../src/server/http/limits.js'
import { type HttpRequest, maxFreeBodyBytes } from '../../../../src/server/http/request.js'
import { sheddingDefaults } from '../../../../src/server/runtime/work-queue.js'
import { empty } from '../../../support/fake-node.js'
import { frame } from '../../../support/raw-socket.js'
import { get, type MemorySocket, openPort, poll, post, publish, rest } from './in-memory.js'

const { maxDelayMs, maxConnectDelayMs, targetMs } = sheddingDefaults
const eventSource = (query = ''): string => get(`/main/bus/events?channel=a${query}`, 'Accept: text/event-stream')
/** The key and the expected answer are the example of RFC 6455, section 1.3. */
const upgrade = (...headers: readonly string[]): string =>
  get(
    '/main/bus/socket',
    'Connection: Upgrade',
    'Upgrade: websocket',
    'Sec-WebSocket-Version: 13',
    'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
    ...headers,
  )

const openBusyPort = (t: Test, options: Partial<HttpOptions> = {}) => {
  const checked: string[] = []
  const admit = ({ permission }: { permission: string }) => checked.push(permission) && anonymous
  const port = openPort(t, options, { admit, validMs: Number.POSITIVE_INFINITY } as never)
  const { workQueue } = port.server.context
  /** Sends a request, and returns as soon as the port has read it. */
  const deliver = (socket: MemorySocket, text: string | Buffer): MemorySocket => {
    socket.emit('data', Buffer.from(text))
    return socket
  }
  /** Makes all requests that `send` delivers wait for this long in the queue. */
  const delay = async <Result>(ms: number, send: () => Result): Promise<Result> => {
    workQueue.tryNow('someone', () => {
      port.clock.ms += 1
    })
    const result = send()
    const pause = (): void => {
      port.clock.ms += ms
    }
    // A new subscriber enters the queue at the end of this turn.
    if (workQueue.isBusy) pause()
    else setImmediate(pause)
    await rest()
    return result
  }
  const ask = (text: string, ms = maxConnectDelayMs): Promise<MemorySocket> =>
    delay(ms, () => deliver(port.connect(), text))
  return { ...port, checked, deliver, delay, ask }
}

test('requests that have waited too long get 503 with Retry-After, and nothing is stored', async (t) => {
  const { ask, node, counters } = openBusyPort(t)
  const requests = [
    publish(),
    poll(),
    post('/main/bus', { channels: ['a'] }),
    post('/main//bus', { channels: ['a'] }),
    post('/main/bus/events?resumes=1', { subscriptions: [] }),
    get('/main/bus/events?channel=a'),
  ]
  for (const request of requests)
    t.match((await ask(request)).text, /^HTTP.1.1 503 .*Retry-After: 1\r.*"limit":"queue_delay"},"retry_after":1}$/s)
  t.equal(node.inputs.length, 0)
  t.equal(counters.limits.get('queue_delay'), requests.length)
  t.strictSame(node.reports, [], 'no client is logged')
  t.strictSame((await ask(publish(), maxDelayMs - 2)).statuses, [200])
})

test('the token of a new subscriber is not verified before its turn', async (t) => {
  const { ask, checked } = openBusyPort(t)
  for (const request of [poll(), eventSource(), upgrade()]) await ask(request)
  t.strictSame(checked, [])
})

test('a proxy may ask for 429, which it does not repeat at other nodes', async (t) => {
  const { ask } = openBusyPort(t)
  for (const request of [publish, poll])
    t.match((await ask(request('X-Carillon-Shed-Status: 429'))).text, /^HTTP.1.1 429 .*Retry-After: 1\r.*queue_delay/s)
})

test('an EventSource is told to retry, also behind a proxy', async (t) => {
  const { ask } = openBusyPort(t)
  for (const query of ['', '&resumes=1'])
    t.match((await ask(eventSource(query))).text, /^HTTP.1.1 200 .*retry: \d+\nevent: end\ndata: .*queue_delay/s)
})

test('a WebSocket is opened, told the reason, and closed with 1013', async (t) => {
  const { ask, server } = openBusyPort(t)
  const { text } = await ask(upgrade('Sec-WebSocket-Protocol: carillon.token.abc, carillon.v1'))
  t.match(text, /^HTTP.1.1 101 .*Accept: s3pPLMBiTxaQ9kYGzzhZRbK\+xOo=\r\nSec-WebSocket-Protocol: carillon.v1\r\n\r\n/s)
  t.match(text, /{"type":"error","error":{"code":"overloaded".*"retry_after":1}/)
  t.ok(text.endsWith('\x88\x02\x03\xf5'))
  t.notMatch((await ask(upgrade())).text, 'Sec-WebSocket-Protocol')
  t.strictSame((await ask(get('/main/bus/socket'))).statuses, [503], 'a request that is no upgrade')
  t.equal(server.pushRegistry.openCount, 0)
})

test('on an open WebSocket, a late publish gets an error and a late subscribe is served', async (t) => {
  const { connect, deliver, delay, node } = openBusyPort(t)
  const socket = await connect().send(upgrade())
  const send = (request: object) => delay(maxDelayMs, () => deliver(socket, frame(1, JSON.stringify(request))))
  await send({ type: 'publish', id: 7, channel: 'a', message: {} })
  t.match(socket.text, /{"type":"error","id":7,"status":503,"error":{"code":"overloaded".*queue_delay/)
  await send({ type: 'subscribe', subscription: 0, channels: ['a'] })
  t.match(node.inputs, { length: 1, 0: { type: 'subscribe' } })
  t.equal(socket.state, 'open')
})

test('a client of Centrifugo is shed before its token is verified, and so is its publish', async (t) => {
  const { connect, deliver, delay, node, checked } = openBusyPort(t)
  const open = () => connect().send(upgrade().replace('/bus/socket', '/connection/websocket'))
  const send = (socket: MemorySocket, command: object, ms: number) =>
    delay(ms, () => deliver(socket, frame(1, JSON.stringify(command))))
  const late = await send(await open(), { id: 1, connect: {} }, maxDelayMs)
  t.match(late.text, '\x0b\xc5the node is overloaded', 'close code 3013')
  t.strictSame(checked, [])
  const connected = await send(await open(), { id: 1, connect: {} }, 0)
  await send(connected, { id: 2, publish: { channel: 'a', data: {} } }, maxDelayMs)
  t.match(connected.text, /{"id":2,"error":{"code":111,.*"temporary":true/)
  t.strictSame([node.publishes.length, connected.state], [0, 'open'])
})

test('the next poll of a connected subscriber is never shed, but a publish on its connection is', async (t) => {
  const { connect, deliver, delay, node } = openBusyPort(t)
  const socket = await connect().send(poll())
  for (const request of [poll(), publish()]) {
    node.answer(empty)
    await rest()
    await delay(maxDelayMs, () => deliver(socket, request))
  }
  t.strictSame(socket.statuses, [200, 200, 503])
})

test('no work is done for a client that has disconnected', async (t) => {
  const { connect, deliver, delay, node, counters, checked } = openBusyPort(t)
  const leave = (request: string): MemorySocket => {
    const socket = deliver(connect(), request)
    // As on a real socket, the end of a subscriber's input is read after the turn in which its request has arrived.
    if (request === upgrade()) setImmediate(() => socket.emit('end'))
    else socket.emit('end')
    return socket
  }
  const subscriber = await delay(targetMs, () => leave(upgrade()))
  t.match(subscriber, { text: /^$/, state: 'closed' })
  t.strictSame([counters.requests, checked], [0, []], 'its request is not even parsed')
  t.strictSame((await delay(targetMs, () => leave(publish()))).statuses, [503])
  t.strictSame(node.inputs, [])
})

test('during overload, a publish is rejected without keeping its body, and the response is held back', async (t) => {
  const { ask, connect, deliver, delay, clock, node } = openBusyPort(t, { maxInboundBytes: 40 })
  await ask(publish())
  const timers: (() => void)[] = []
  const captured = t.capture(globalThis, 'setTimeout', (ring) => {
    timers.push(ring)
    return { unref() {} }
  })
  const [first, second] = await delay(0, () => {
    const waiting = deliver(connect(), publish())
    clock.ms += targetMs
    return [waiting, deliver(connect(), publish())]
  })
  captured.restore()
  t.strictSame([first?.statuses, second?.statuses, node.publishes.length], [[200], [], 1])
  for (const ring of timers) ring()
  await rest()
  t.match(second?.text, 'queue_delay')
})

test('only a small and complete body waits in the queue without being charged', async (t) => {
  const { ask } = openBusyPort(t, { maxInboundBytes: 0 })
  const sized = (bytes: number): string => {
    const empty = JSON.stringify({ channel: 'a', message: { text: '' } })
    return post('/main/bus/publish', { channel: 'a', message: { text: 'x'.repeat(bytes - empty.length) } })
  }
  t.strictSame((await ask(sized(maxFreeBodyBytes), 0)).statuses, [200])
  t.match((await ask(sized(maxFreeBodyBytes + 1), 0)).text, /inbound_bytes/)
  t.match((await ask(sized(100).slice(0, -1), 0)).text, /inbound_bytes/)
})

test('probes and publishes do not wait behind new subscribers, and probes are never shed', async (t) => {
  const { ask, connect, deliver, node, clock } = openBusyPort(t)
  node.onStep = () => {
    clock.ms += 1
  }
  for (let i = 0; i < 100; i++) deliver(connect('10.0.0.2'), poll())
  const others = [get('/livez'), get('/readyz'), publish()].map((request) => deliver(connect(), request))
  await rest()
  t.strictSame(
    others.flatMap(({ statuses }) => statuses),
    [200, 200, 200],
  )
  t.ok(node.polls.length < 100)
  for (const path of ['/livez', '/readyz', '/readyz?balance'])
    t.strictSame((await ask(get(path))).statuses, [200], path)
})

test('a revocation is never shed', async (t) => {
  const { ask, server } = openBusyPort(t)
  const handle = (request: HttpRequest): void => request.respond(200, [], '')
  server.context.router.add([{ path: '/{tenant}/bus/revoke', methods: ['POST'], permission: 'admin', handle }])
  t.strictSame((await ask(post('/main/bus/revoke', {}))).statuses, [200])
})

test('a full node answers probes, and refuses clients in the form that they retry', async (t) => {
  const { connect, server } = openBusyPort(t, { maxConnections: 1, maxExcess: 2 })
  const served = await connect().send(publish())
  const silent = [connect(), connect()]
  t.match(await connect().send(get('/livez')), { statuses: [200], state: 'ended' })
  t.strictSame(
    silent.map(({ state }) => state),
    ['closed', 'open'],
    'the oldest of the excess has made space',
  )
  t.equal(server.context.counters.limits.get('connections'), 1, 'and counts as refused')
  t.match((await connect().send(publish())).text, /^HTTP.1.1 503 .*"limit":"connections"/s)
  t.match((await connect().send(eventSource())).text, /^HTTP.1.1 200 .*event: end\ndata: .*"limit":"connections"/s)
  t.strictSame((await connect().send(upgrade())).statuses, [503], 'a proxy may try another node')
  t.strictSame((await connect().send(poll())).statuses, [503], 'closed excess connections have freed no place')
  served.destroy()
  await rest()
  t.strictSame((await connect().send(publish())).statuses, [200], 'open ones take none')
  t.equal(server.pushRegistry.openCount, 0)
})
