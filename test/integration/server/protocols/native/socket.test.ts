// Subscriptions and publishes over a WebSocket.
import { once } from 'node:events'
import { test } from 'tap'
import { PushRegistry } from '../../../../../src/server/http/push/registry.js'
import { NodeClient } from '../../../../support/node-client.js'
import { SocketReader } from '../../../../support/push-clients.js'
import { frame, RawSocket } from '../../../../support/raw-socket.js'
import { graceful, startNode } from '../../../../support/test-nodes.js'
import { TestServer } from '../../../../support/test-server.js'
import { until } from '../../../../support/until.js'

test('a response names the number of its subscription, or the id of its publish', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const client = server.socket()
  await client.send({ type: 'subscribe', subscription: 1, channels: ['a'] })
  t.match(await client.frames.nth(0), { type: 'subscribed', subscription: 1, cursor: /^1\./ })
  await client.send({ type: 'publish', id: 'é', channel: 'a', message: { text: 'grüß' } })
  const both = await client.frames.first(3)
  const published = both.find(({ type }) => type === 'published')
  t.match(published, { id: 'é', replicas: 1 })
  const message = { message_id: published?.['message_id'], text: 'grüß' }
  t.strictSame(
    both.find(({ type }) => type === 'message'),
    { type: 'message', subscription: 1, channel: 'a', message },
  )
  await client.send({ type: 'unsubscribe', subscription: 1 })
  t.strictSame(await client.frames.nth(3), { type: 'unsubscribed', subscription: 1 })
  await client.send({ type: 'publish', id: 4, messages: ['a', 'b'].map((channel) => ({ channel, message: {} })) })
  t.match(await client.frames.nth(4), { type: 'published', id: 4, message_ids: [String, String] })
})

test('the channels may be in the URL', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const id = await server.publish('a', { n: 0 })
  const client = server.socket('?channel=a&from=earliest', { protocols: [] })
  t.strictSame(await client.frames.nth(0), { type: 'subscribed', channels: ['a'], cursor: 'earliest' })
  t.match(await client.frames.nth(1), { type: 'message', message: { message_id: id } })
})

test('a refused request changes nothing, and closes nothing', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const client = server.socket()
  const refused: readonly (readonly [request: object, code: string])[] = [
    [{ type: 'subscribe', channels: ['a'], from: 'nonsense' }, 'bad_cursor'],
    [{ type: 'subscribe', channels: [] }, 'bad_request'],
    [{ type: 'subscribe', channels: [''] }, 'bad_channel'],
    [{ type: 'publish', channel: 'a', message: 1 }, 'bad_request'],
    [{ type: 'publish', channel: 'a', message: {}, key: '' }, 'bad_key'],
    [{ type: 'publish', channel: 'a', message: {}, min_replicas: 2 }, 'too_few_replicas'],
  ]
  for (const [index, [request, code]] of refused.entries()) {
    const name = 'channels' in request ? { subscription: index } : { id: index }
    await client.send({ ...name, ...request })
    t.match(await client.frames.nth(index), { type: 'error', ...name, error: { code } }, code)
  }
  await client.send({ type: 'subscribe', subscription: 9, channels: ['a'] })
  t.match(await client.frames.nth(refused.length), { type: 'subscribed', subscription: 9 })
})

test('an invalid request closes the socket', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  for (const frame of [
    '',
    '{',
    '[]',
    '{"id":1}',
    '{"type":"x","id":1}',
    '{"type":"publish"}',
    '{"type":"subscribe","id":1,"channels":["a"]}',
    '{"type":"publish","id":-1}',
  ]) {
    const client = server.socket()
    await client.send(frame)
    t.equal((await client.closed).code, 4400, frame)
    t.match(client.frames.items, [{ type: 'error' }], frame)
  }
  const binary = server.socket()
  await binary.opened
  binary.ws.send(Buffer.from('{}'))
  t.equal((await binary.closed).code, 1003)
})

test('after a protocol error, the server sends nothing but the close', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const client = new RawSocket(server.port)
  t.teardown(() => client.close())
  client.write(frame(1, '{"type":"subscribe","subscription":1,"channels":["a"]}'))
  await client.frame(0)
  await server.publish('a', { n: 1 })
  t.match(String((await client.frame(1))?.data), /"n":1/)
  client.write(frame(1, 'bare', { masked: false }))
  t.equal((await client.frame(2))?.opcode, 8)
  await server.publish('a', { n: 2 })
  await client.closed
  t.equal(client.frames.length, 3)
})

test('a refused client gets an HTTP error before the upgrade', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, { corsOrigin: ['https://example.org'], maxStreamingConnections: 1 }),
  )
  t.equal(await server.socket('', { headers: { origin: 'https://evil.example' } }).refused, 403)
  t.equal(await server.socket('?channel=').refused, 400)
  const allowed = server.socket('', { headers: { origin: 'https://example.org' } })
  await allowed.opened
  t.equal(await server.socket().refused, 503, 'too many push connections')
  allowed.close()
})

test('a page of the node itself may connect', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  await server.socket('', { headers: { origin: server.node.url } }).opened
})

test('the origin of a page is its own however proxies write the host', async (t) => {
  const allowHost = ['*']
  const plain = new NodeClient(t, await startNode(t, { allowHost }))
  const trusting = new NodeClient(t, await startNode(t, { allowHost, trustProxy: ['127.0.0.1'] }))
  const same: readonly (readonly [origin: string, host: string])[] = [
    ['https://name.example', 'name.example:443'],
    ['ws://name.example:7400', 'name.example:7400'],
    ['wss://name.example', 'name.example'],
    ['http://name.example', 'name.example:80'],
    ['https://name.example', 'name.example:80'],
    ['https://name.example', 'NAME.Example'],
    ['https://name.example', 'name.example.'],
    ['https://name.example.', 'name.example.:443'],
    ['https://name.example:8443', 'Name.example:8443'],
    ['http://[::1]:7400', '[0:0:0:0:0:0:0:1]:7400'],
    ['https://[2001:db8::a]', '[2001:DB8::A]:443'],
  ]
  for (const [origin, host] of same) await plain.socket('', { headers: { origin, host } }).opened
  const other: readonly (readonly [origin: string, host: string])[] = [
    ['https://name.example:8443', 'name.example'],
    ['https://name.example', 'name.example:8443'],
    ['https://other.example', 'name.example'],
    ['wss://other.example', 'name.example'],
    ['https://name.example.evil.example', 'name.example'],
    ['null', 'null'],
    ['file://', 'name.example'],
  ]
  for (const [origin, host] of other)
    t.equal(await plain.socket('', { headers: { origin, host } }).refused, 403, origin)
  const forwarded: readonly { readonly [name: string]: string }[] = [
    { 'x-forwarded-host': 'name.example' },
    { 'x-forwarded-host': 'Name.example:443, inner.example', 'x-forwarded-proto': 'https' },
    { forwarded: 'for=192.0.2.1;host="name.example:443";proto=https' },
    { host: 'name.example:7400', 'x-forwarded-port': '443' },
  ]
  for (const headers of forwarded) {
    await trusting.socket('', { headers: { origin: 'https://name.example', host: 'inner', ...headers } }).opened
    t.equal(
      await plain.socket('', { headers: { origin: 'https://name.example', host: 'inner', ...headers } }).refused,
      403,
    )
  }
})

test('a node that stops closes with 1001', async (t) => {
  const server = new NodeClient(t, await startNode(t, graceful))
  const client = server.socket('?channel=a')
  await client.frames.first(1)
  const idle = server.socket()
  await idle.opened
  await Promise.all([server.node.close(), client.closed, idle.closed])
  t.equal((await client.closed).code, 1001)
  t.equal((await idle.closed).code, 1001)
})

test('a socket limits the channels of a subscription and the size of an incomplete message', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      limits: {
        http: { maxChannelsPerRequest: 2, maxPipeline: 1, maxInboundBytes: 2 ** 23, maxClientFrameBytes: 2 ** 24 },
      },
    }),
  )
  const client = server.socket('?channel=a')
  await client.frames.first(1)
  await client.send({ type: 'subscribe', subscription: 1, channels: ['a', 'b', 'c'] })
  t.match(await client.frames.nth(1), { type: 'error', subscription: 1, error: { code: 'bad_request' } })
  await client.send({ type: 'subscribe', subscription: 2, channels: ['b', 'a'] })
  t.match(await client.frames.nth(2), { type: 'subscribed', subscription: 2 })
  const large = server.socket()
  await large.opened
  // The frame never completes, so its bytes count until they reach the limit.
  large.ws.send('x'.repeat(2 ** 23 + 1), { fin: false })
  t.equal((await large.closed).code, 1013)
})

test('publishes that wait are counted, and more of them are refused', async (t) => {
  const server = await TestServer.set(t, { maxPipeline: 1 })
  server.node.outcome = () => undefined
  const client = new SocketReader(server.port, '/main/bus/socket')
  t.teardown(() => client.close())
  for (const id of [1, 2]) await client.send({ type: 'publish', id, channel: 'a', message: {} })
  t.match(await client.frames.nth(0), { type: 'error', id: 2, error: { code: 'too_many_requests' } })
})

test('fragments of incomplete messages count by their memory, for all sockets together', async (t) => {
  const server = await TestServer.set(t, { maxRequestMemoryBytes: 10_000 })
  const begin = async (fragments: number): Promise<SocketReader> => {
    const client = new SocketReader(server.port, '/main/bus/socket')
    t.teardown(() => client.close())
    await client.opened
    for (let i = 0; i < fragments; i++) client.ws.send(' ', { fin: false })
    return client
  }
  const first = await begin(20)
  first.ws.ping()
  await once(first.ws, 'pong')
  const second = await begin(20)
  t.match(await second.frames.nth(0), { type: 'error', error: { limit: 'request_memory' } })
  await second.closed
  const publish = { type: 'publish', id: 1, channel: 'a', message: {} }
  await first.send(publish)
  t.match(await first.frames.nth(0), { type: 'published' })
  const third = await begin(20)
  await third.send(publish)
  t.match(await third.frames.nth(0), { type: 'published' }, 'the memory was released')
})

test('a WebSocket without channels has a whole heartbeat for its pong', async (t) => {
  const checks = t.capture(PushRegistry.prototype, 'check', PushRegistry.prototype.check)
  const server = await TestServer.set(t, { heartbeatIntervalMs: 600_000, pushCheckMs: 10 })
  const client = new SocketReader(server.port, '/main/bus/socket')
  t.teardown(() => client.close())
  await client.opened
  const isOwn = (each: unknown): each is PushRegistry =>
    each instanceof PushRegistry && each.options.heartbeatIntervalMs === 600_000
  const pushRegistry = await until('a check', () =>
    checks()
      .map(({ receiver }) => receiver)
      .find(isOwn),
  )
  for (const laterMs of [600_000, 601_000]) {
    pushRegistry.check(performance.now() + laterMs)
    await new Promise(setImmediate)
  }
  const pinged = Promise.race([once(client.ws, 'pong').then(() => true), client.closed.then(() => false)])
  client.ws.ping()
  t.ok(await pinged, 'it is still open')
})

test('the next frame waits until a pong is sent, so pongs never pile up', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { turnMs: 1000 } } }))
  const socket = new RawSocket(server.port)
  t.teardown(() => socket.close())
  socket.write(Buffer.concat(Array.from({ length: 500 }, (_, n) => frame(9, String(n)))))
  t.equal(String((await socket.frame(499))?.data), '499')
})
