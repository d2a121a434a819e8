// A request that offers an upgrade to an unsupported protocol is served like any other.
import { type Test, test } from 'tap'
import { NodeClient } from '../../../support/node-client.js'
import { RawConnection, type Reply } from '../../../support/raw-connection.js'
import { startNode } from '../../../support/test-nodes.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'
import { message, post } from './compare-paths.js'

/** Headers of clients that offer another protocol on plain HTTP. */
const offers: readonly (readonly string[])[] = [
  // java.net.http.HttpClient and `curl --http2`
  ['Connection: Upgrade, HTTP2-Settings', 'Upgrade: h2c', 'HTTP2-Settings: AAEAAEAAAAIAAAABAAMAAABkAAQBAAAAAAUAAEAA'],
  ['Upgrade: TLS/1.0', 'Connection: Upgrade'],
  ['Connection: keep-alive, upgrade', 'Upgrade: HTTP/2.0, SHTTP/1.3, IRC/6.9'],
  ['Connection: upgrade', 'Upgrade: websocket, h2c'],
  ['Connection: Upgrade', 'Upgrade: h2c', 'Upgrade: websocket'],
  ['Connection: Upgrade', 'Upgrade: websockets'],
  ['Connection: Upgrade', 'Upgrade: '],
]

const get = (target: string, headers: readonly string[], method = 'GET'): string =>
  `${[`${method} ${target} HTTP/1.1`, 'Host: h', ...headers].join('\r\n')}\r\n\r\n`

const chunked = (headers: readonly string[]): string =>
  post(
    '/main/bus/publish',
    `${message.length.toString(16)}\r\n${message}\r\n0\r\n\r\n`,
    'Transfer-Encoding: chunked',
    ...headers,
  )

const requests: readonly ((headers: readonly string[]) => string)[] = [
  ...['/livez', '/readyz', '/openapi.yaml', '/nowhere', '/main/bus', '/main/bus/events', '/main/bus/socket'].map(
    (target) => (headers: readonly string[]) => get(target, headers),
  ),
  (headers) => get('/main/bus/publish', headers, 'OPTIONS'),
  (headers) => post('/main/bus', '{"channels":["a"],"last_message":null}', ...headers),
  (headers) => post('/main/bus/poll', '{"channels":["a"],"timeout":0}', ...headers),
  (headers) => post('/main/bus/publish', message, ...headers),
  (headers) => post('/main/bus/publish', '{', ...headers),
  (headers) => post('/main/bus/publish', message, 'Expect: 100-continue', ...headers),
  (headers) => post('/main/bus/notify', '{"title":"x","user":1}', ...headers),
  chunked,
]

const withoutId = ({ body }: Reply): string => body.replace(/id-\d+/, '')

const startServer = async (t: Test, fastPath: boolean): Promise<TestServer> => {
  const server = await TestServer.set(t, { fastPath })
  server.node.onStep = (input) => {
    if (input.type === 'subscribe') server.node.answer({ messages: [], cursor: '1.b' })
  }
  return server
}

for (const fastPath of [true, false]) {
  test(`an offered protocol changes no response, ${fastPath ? 'with' : 'without'} the fast path`, async (t) => {
    const server = await startServer(t, fastPath)
    for (const request of requests) {
      const plain = await server.open()
      const offering = await server.open()
      for (const headers of offers) {
        const expected = await plain.write(request([])).reply()
        const reply = await offering.write(request(headers)).reply()
        const name = request(headers)
        t.equal(reply.status, expected.status, name)
        t.equal(withoutId(reply), withoutId(expected), name)
        t.equal(reply.headers.get('connection'), expected.headers.get('connection'), name)
      }
    }
  })
}

test('an offered protocol is also ignored in a pipelined or split request', async (t) => {
  const server = await startServer(t, true)
  const [offer = []] = offers
  const connection = await server.open()
  const request = post('/main/bus/publish', message, ...offer)
  connection.write(post('/main/bus/publish', message) + request)
  for (let i = 0; i < 2; i++) t.equal((await connection.reply()).status, 200)
  for (const byte of Buffer.from(request)) connection.write(Buffer.of(byte))
  t.equal((await connection.reply()).status, 200)
})

test('a WebSocket may be one protocol of a list', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  for (const upgrade of ['WebSocket', 'h2c, websocket', 'websocket ,h2c']) {
    const connection = await RawConnection.open(server.port)
    t.teardown(() => connection.close())
    const key = ['Sec-WebSocket-Version: 13', 'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==']
    connection.write(get('/main/bus/socket?channel=a', ['Connection: Upgrade', `Upgrade: ${upgrade}`, ...key]))
    t.equal((await connection.reply()).status, 101, upgrade)
    await until('it is subscribed', () => connection.rest.includes('"subscribed"'))
  }
})

test('a WebSocket of another version is refused with the supported one', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  for (const path of ['/main/bus/socket', '/main/connection/websocket'])
    for (const version of [8, 99]) {
      const connection = await RawConnection.open(server.port)
      t.teardown(() => connection.close())
      const key = [`Sec-WebSocket-Version: ${version}`, 'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==']
      connection.write(get(path, ['Connection: Upgrade', 'Upgrade: websocket', ...key]))
      const { status, headers } = await connection.reply()
      t.strictSame([status, headers.get('sec-websocket-version')], [400, '13'], `${path}, version ${version}`)
    }
})
