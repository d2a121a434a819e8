// The timeouts of a client port, and its limits on connections and buffered bytes.
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { connect, Server } from 'node:net'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { floodBacklog } from '../../../../src/server/http/server.js'
import { maxDropped } from '../../../../src/server/runtime/accept-queue.js'
import { ownPort } from '../../../../src/server/runtime/listening.js'
import { advanceClocks, stopClock } from '../../../support/clock.js'
import { codeOf, jsonOf, type RawConnection } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

const poll = '{"channels":["a"]}'
const now = '{"channels":["a"],"timeout":0}'

const serves = async (connection: RawConnection): Promise<boolean> =>
  (await connection.send('POST', '/main/bus/poll', now).reply()).status === 200

const waiting = (server: TestServer, count: number): Promise<unknown> =>
  until(`${count} waiting`, () => server.node.waiting.size === count)

const large = (bytes: number): { messages: []; cursor: string } => ({ messages: [], cursor: 'c'.repeat(bytes) })

/** Short timeouts, for requests that never end. */
const impatient = { headerTimeoutMs: 50, bodyTimeoutMs: 100, checkMs: 10, lingerMs: 50 }

test('headers and bodies that never end get 408', async (t) => {
  const server = await TestServer.set(t, impatient)
  const silent = await server.open()
  t.equal(codeOf(await silent.reply()), 'timeout', 'not a byte')
  const slow = (await server.open()).write('GET /livez HTTP/1.1\r\nHost: h\r\nX: ')
  const headers = await slow.reply()
  t.equal(headers.status, 408)
  t.equal(headers.headers.get('connection'), 'close')
  const body = await (await server.open())
    .send('POST', '/main/bus/poll', undefined, ['Content-Type: application/json', 'Content-Length: 10'])
    .write('{')
    .reply()
  t.equal(body.status, 408)
  t.equal(codeOf(body), 'timeout')
  const chunked = await server.open()
  chunked.send('POST', '/main/bus/poll', undefined, ['Content-Type: application/json', 'Transfer-Encoding: chunked'])
  t.equal((await chunked.write('1\r\n{\r\n').reply()).status, 408)
  await chunked.closed
  t.pass('closed, though its other end stays open')
})

test('a request with too many channels is refused with the limit and the remedy', async (t) => {
  const server = await TestServer.set(t)
  const rows = [
    [300, /^the target is longer than 8192 bytes \(--max-url-bytes\).*POST .*\/bus\/poll/],
    [1000, /^the request line and the headers are longer than 16384 bytes \(--max-header-bytes\).*POST .*\/bus\/poll/],
  ] as const
  for (const [count, message] of rows) {
    const channels = Array.from({ length: count }, (_, i) => `channel=a-name-of-24-bytes-${i + 1000}`)
    const reply = await server.ask('GET', `/main/bus/events?${channels.join('&')}`)
    t.equal(reply.status, 431)
    t.match(jsonOf(reply).error, { code: 'headers_too_large', message })
  }
})

test('the request timeout does not apply to a waiting poll', async (t) => {
  const server = await TestServer.set(t, { checkMs: 10 })
  const connection = await server.open()
  connection.send('POST', '/main/bus/poll', poll)
  await waiting(server, 1)
  const silent = await server.open()
  await until('it is accepted', () => server.server.counters().http_connections === 2)
  advanceClocks(httpDefaults.bodyTimeoutMs)
  await silent.closed
  server.node.answer(large(1))
  t.equal((await connection.reply()).status, 200)
})

test('idle connections are closed', async (t) => {
  const server = await TestServer.set(t, { keepAliveTimeoutMs: 1, checkMs: 10 })
  const connection = await server.open()
  t.equal((await connection.send('GET', '/livez').reply()).status, 200)
  await connection.closed
  t.equal(server.server.counters().http_cut, 0)
})

test('limits the number of connections', async (t) => {
  const server = await TestServer.set(t, { maxConnections: 2, checkMs: 10, lingerMs: 60_000 })
  const connections = [await server.open(), await server.open()] as const
  t.ok((await serves(connections[0])) && (await serves(connections[1])))
  const refusal = await server.post('/main/bus/poll', now)
  t.equal(refusal.status, 503)
  t.equal(codeOf(refusal), 'overloaded')
  t.equal(refusal.headers.get('retry-after'), '1')
  t.ok(await serves(connections[0]))
  connections[1].close()
  await until('there is capacity', () => server.server.counters().http_connections === 1)
  t.ok(await serves(await server.open()), 'there is capacity again')
})

test('during a flood, the accept queue shrinks to what the port accepts in a second', async (t) => {
  const listeners = t.capture(Server.prototype, 'listen', Server.prototype.listen)
  const server = await TestServer.set(t)
  const { _handle: handle } = (listeners.calls[0]?.receiver ?? {}) as { _handle: { listen(backlog: number): void } }
  const backlogs = t.capture(handle, 'listen')
  const clock = stopClock(t)
  const flood = t.intercept(server.server.server.context.workQueue, 'isFlooded', { value: true })
  const accept = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      if (i === count - 1) clock.ms += floodBacklog.ms
      t.equal((await (await server.open()).send('GET', '/livez').reply()).status, 200)
    }
  }
  for (const count of [1, floodBacklog.min + 2]) await accept(count)
  flood.restore()
  await accept(1)
  t.strictSame(backlogs.args().flat(), [floodBacklog.min, floodBacklog.min + 2, ownPort.backlog])
})

for (const [isFlooded, standardSockets, abandoned, accepted, opened] of [
  [true, false, 20, 2, 1],
  [true, false, maxDropped + 2, 3, 1],
  [true, true, 20, 21, 21],
  [false, false, 20, 21, 21],
] as const) {
  const name = `of ${abandoned} clients that have given up, ${opened - 1} are read (flood ${isFlooded}, standard ${standardSockets})`
  test(name, { skip: process.platform !== 'linux' }, async (t) => {
    const server = await TestServer.set(t, { standardSockets })
    const { context, connections } = server.server.server
    t.intercept(context.workQueue, 'isFlooded', { value: isFlooded })
    const accepts = t.capture(context.workQueue, 'recordAccept')
    const opens = t.capture(connections, 'open', connections.open)
    // This process accepts nothing until the other one has closed its connections.
    const giveUp = `for (let i = 0; i < ${abandoned}; i++) net.connect(${server.port}, '127.0.0.1', function () { this.destroy() })`
    execFileSync(process.execPath, ['--eval', giveUp])
    const waiting = connect(server.port, '127.0.0.1')
    t.teardown(() => waiting.destroy())
    waiting.write('GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n')
    t.match(String(await once(waiting, 'data')), 'HTTP/1.1 200', 'the client behind them is served')
    t.strictSame([accepts.calls.length, opens.calls.length], [accepted, opened])
  })
}

test('limits the connections of one address', async (t) => {
  const server = await TestServer.set(t, { maxConnectionsPerAddress: 1 })
  const connection = await server.open()
  t.ok(await serves(connection))
  const refusal = await server.post('/main/bus/poll', now)
  t.equal(refusal.status, 503)
  t.match(jsonOf(refusal), { error: { limit: 'connections_per_address' } }, 'the response names the limit')
  t.match(server.node.reports, [{ detail: { what: 'connections_per_address' } }], 'the log, too')
  t.ok(await serves(connection))
  connection.close()
  await until('there is capacity', () => server.server.counters().http_connections === 0)
  t.ok(await serves(await server.open()))
})

test('limits the total size of incomplete bodies', async (t) => {
  const server = await TestServer.set(t, { maxInboundBytes: 1000 })
  const head = ['Content-Type: application/json', 'Content-Length: 800']
  const other = await server.open()
  /** Sends a part of a body, and returns once the server has it. */
  const begin = async (): Promise<RawConnection> => {
    const connection = (await server.open()).send('POST', '/main/bus/publish', undefined, head).write('x'.repeat(700))
    t.ok(await serves(other))
    return connection
  }
  const first = await begin()
  const refusal = await (await begin()).reply()
  t.equal(refusal.status, 503)
  t.equal(codeOf(refusal), 'overloaded')
  t.equal(
    (await server.post('/main/bus/publish', 'x'.repeat(900))).status,
    400,
    'a body in one piece needs no capacity',
  )
  t.equal((await first.write('x'.repeat(100)).reply()).status, 400)
  const second = await begin()
  second.close()
  await until('there is capacity again', async () => {
    const third = await begin()
    return (await third.write('x'.repeat(100)).reply()).status === 400
  })
})

test('a client that does not read is disconnected', async (t) => {
  const server = await TestServer.set(t, { writeTimeoutMs: 1, minWriteBytesPerSecond: 2 ** 40, checkMs: 10 })
  const other = await server.open()
  const [stalled, reading] = [await server.open(), await server.open()]
  stalled.socket.pause()
  stalled.send('POST', '/main/bus/poll', poll)
  await waiting(server, 1)
  server.node.answer(large(32 * 2 ** 20))
  await until('cut', () => server.server.counters().http_cut === 1)
  t.match(server.node.reports, [{ event: 'http_client_error', detail: { what: 'slow_subscriber' } }])
  t.ok(await serves(other))
  t.ok(await serves(reading))
})

test('a client that reads slowly is not disconnected', async (t) => {
  const server = await TestServer.set(t, { checkMs: 10 })
  const connection = await server.open()
  connection.send('POST', '/main/bus/poll', poll)
  await waiting(server, 1)
  server.node.answer(large(32 * 2 ** 20))
  t.equal(String(jsonOf(await connection.reply()).cursor).length, 32 * 2 ** 20)
  t.ok(await serves(connection))
  t.equal(server.server.counters().http_cut, 0)
})

test('limits the total size of unread responses', async (t) => {
  const server = await TestServer.set(t, { maxOutboundTotalBytes: 50 * 2 ** 20 })
  const connections = await Promise.all([1, 2, 3].map(() => server.open()))
  for (const connection of connections) {
    connection.socket.pause()
    connection.send('POST', '/main/bus/poll', poll)
    await waiting(server, 1)
    server.node.answer(large(16 * 2 ** 20))
  }
  await until('a connection is cut', () => server.server.counters().http_cut === 1)
  t.ok(await serves(await server.open()))
})

test('a refusal arrives though the client is still sending', async (t) => {
  const server = await TestServer.set(t, { maxMessageBytes: 1000, lingerMs: 60_000 })
  const connection = await server.open()
  connection.send('POST', '/main/bus', 'x'.repeat(2 ** 20))
  t.equal((await connection.reply()).status, 413)
  connection.write('x'.repeat(2 ** 20))
  connection.socket.end()
  await connection.closed
  t.equal(connection.rest, '')
  t.equal(connection.error, undefined)
})

test('a refusal is the last response, even if the request’s body arrives late', async (t) => {
  const server = await TestServer.set(t, { lingerMs: 60_000 })
  const ask = async (headers: readonly string[]): Promise<void> => {
    const connection = await server.open()
    const reply = await connection.send('POST', '/nowhere', undefined, ['Content-Length: 10', ...headers]).reply()
    t.equal(reply.status, 404)
    t.equal(reply.headers.get('connection'), 'close')
    connection.write('x'.repeat(10)).socket.end()
    await connection.closed
    t.equal(connection.error, undefined)
  }
  await ask(['Connection: close'])
  server.node.draining = true
  await ask([])
})
