// The fast path and the limits of connections, over TLS.
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { connect as connectTls } from 'node:tls'
import tap, { test } from 'tap'
import { Authority } from '../../../support/certificates.js'
import { codeOf, RawConnection } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'
import { compare, good, pair, publishing, smuggled } from './compare-paths.js'

const authority = new Authority(tap.testdir(), 'ca')
const { cert, key } = authority.issue('node')
// Clients trust all certificates in this chain.
RawConnection.tls = { cert: readFileSync(cert, 'utf8') + authority.pem, key: readFileSync(key, 'utf8') }

const livez = 'GET /livez HTTP/1.1\r\nHost: h\r\n\r\n'

test('the fast path serves TLS, with the same responses as node:http', async (t) => {
  const servers = await pair(t)
  for (const text of good) t.equal((await compare(servers, Buffer.from(text), [])).fastPath, 1)
  t.equal((await compare(servers, Buffer.from(good.join('')), [])).fastPath, good.length)
  const both = Buffer.from(publishing + good[0])
  for (let at = 1; at < both.length; at += 40) await compare(servers, both, [at])
})

test('node:http parses what the fast path does not know', async (t) => {
  const servers = await pair(t)
  for (const [name, text] of [['a health check', livez] as const, ...smuggled]) {
    t.equal(
      (await compare(servers, Buffer.from(publishing + text, 'latin1'), [])).fastPath,
      1,
      `${name}, behind another`,
    )
    await compare(servers, Buffer.from(text + publishing, 'latin1'), [])
  }
})

test('a TLS connection counts before its handshake, and a client beyond the limit is told so', async (t) => {
  const server = await TestServer.set(t, { maxConnections: 2, maxLinger: 1 })
  const silent = [1, 2].map(() => connect(server.port, '127.0.0.1'))
  t.teardown(() => {
    for (const socket of silent) socket.destroy()
  })
  await Promise.all(silent.map((socket) => once(socket, 'connect')))
  const refused = await server.open()
  const reply = await refused.send('POST', '/main/bus/poll', '{}').reply()
  t.equal(reply.status, 503)
  t.equal(codeOf(reply), 'overloaded')
  await refused.closed
  t.equal((await server.ask('GET', '/livez')).status, 200, 'a probe still gets through')
  for (const socket of silent) socket.destroy()
  const isServed = (): Promise<boolean> =>
    server.post('/main/bus/poll', '{"channels":["a"],"timeout":0}').then(
      ({ status }) => status === 200,
      () => false,
    )
  await until('there is capacity again', isServed)
})

test('requests that wait for deferred work are served after the client has closed its side', async (t) => {
  const servers = await pair(t, { turnMs: 0 })
  for (const [text, fastPath] of [
    [good.join(''), good.length],
    [livez, 0],
    [publishing.repeat(100), 100],
    [publishing + publishing + livez, 2],
  ] as const)
    t.equal((await compare(servers, Buffer.from(text), [])).fastPath, fastPath)
})

test('node:http gets pipelined requests in several turns, and responds to all', async (t) => {
  const server = await TestServer.set(t, { turnMs: 0, maxPipeline: 2000 })
  const connection = await server.open()
  const handled = (): number => server.server.counters().http_requests ?? 0
  connection.write(livez.repeat(1000))
  while (handled() === 0) await new Promise(setImmediate)
  t.ok(handled() < 400, 'one TLS record holds 512 of them')
  const statuses = new Set<number>()
  for (let i = 0; i < 1000; i++) statuses.add((await connection.reply()).status)
  t.strictSame([...statuses], [200])
})

test('a server that stops does not wait for handshakes', async (t) => {
  const server = await TestServer.set(t, { headerTimeoutMs: 3_600_000, bodyTimeoutMs: 3_600_000 })
  const [silent, begun] = [connect(server.port, '127.0.0.1'), connect(server.port, '127.0.0.1')]
  const closed = [silent, begun].map((socket) => new Promise((done) => socket.on('error', done).on('close', done)))
  // The first byte of every handshake.
  begun.write(Buffer.from([22]))
  await server.roundTrip()
  await t.resolves(Promise.all([server.server.close(50), ...closed]))
})

test('a connection closes when its client leaves the handshake', async (t) => {
  const server = await TestServer.set(t, { headerTimeoutMs: 3_600_000, bodyTimeoutMs: 3_600_000 })
  const socket = connect(server.port, '127.0.0.1').resume()
  const closed = new Promise((done) => socket.on('error', done).on('close', done))
  socket.write(Buffer.from([22]))
  await server.roundTrip()
  socket.end()
  await t.resolves(closed)
})

test('a TLS error closes the connection: here, one renegotiation too many', async (t) => {
  const server = await TestServer.set(t)
  const socket = connectTls({ port: server.port, host: '127.0.0.1', ca: authority.pem, maxVersion: 'TLSv1.2' })
  t.teardown(() => socket.destroy())
  await once(socket.on('error', () => {}).resume(), 'secureConnect')
  let count = 0
  const renegotiate = (): void => {
    if (++count < 20) socket.renegotiate({}, (error) => error || setImmediate(renegotiate))
  }
  renegotiate()
  await until('it is closed, or never will be', () => socket.destroyed || count === 20)
  t.ok(socket.destroyed)
})
