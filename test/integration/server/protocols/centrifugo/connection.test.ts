// The life cycle of a connection in Centrifugo's protocol: framing, deadlines, pings, backpressure and shutdown.
import { test } from 'tap'
import { WebSocket } from 'ws'
import { signToken } from '../../../../../src/index.js'
import { httpDefaults } from '../../../../../src/server/http/limits.js'
import { encodings, PlainClient, Sdk } from '../../../../support/centrifugo.js'
import { advanceClocks } from '../../../../support/clock.js'
import { compare } from '../../../../support/compare.js'
import { NodeClient } from '../../../../support/node-client.js'
import { graceful, startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { passTime } from './pass-time.js'

const connect = '{"id":1,"connect":{}}'
const isPing = (reply: object): boolean => Object.keys(reply).length === 0

test('a malformed frame, or a command out of order, ends the connection permanently', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const malformed = [
    'nonsense',
    '[]',
    '{}',
    '{"connect":{}}',
    '{"id":-1,"connect":{}}',
    '{"id":1,"connect":1}',
    '{"id":1,"subscribe":{"channel":"a"}}',
    `${connect}\n${connect}`,
    `${connect}\n{"id":2,"subscribe":{"channel":1}}`,
    `${connect}\n{"id":2,"subscribe":{"channel":"a","recover":1}}`,
    `${connect}\n{"publish":{"channel":"a","data":{}}}`,
  ]
  for (const text of malformed) {
    const client = new PlainClient(t, server.url)
    await client.send(text)
    t.match(await client.closed, { code: 3501, reason: /./ }, text)
  }
  const binary = new PlainClient(t, server.url, ['centrifuge-protobuf'])
  await binary.send(Buffer.from([5, 8]))
  t.match(await binary.closed, { code: 3501, reason: /Protobuf/ })
  t.equal(await server.count('published'), 0)
})

test('a frame may hold several commands, null fields, and a final line feed', async (t) => {
  const client = new PlainClient(t, new NodeClient(t, await startNode(t)).url, ['centrifuge-json'])
  await client.send('{"id":1,"connect":{"token":null}}\n{}\n{"id":2,"subscribe":{"channel":"a","recover":false}}\n')
  t.match(await client.replies.first(2), [{ connect: { ping: 25, pong: true } }, { subscribe: { recoverable: true } }])
  t.notOk(client.replies.items[1].subscribe.was_recovering)
})

test('a connection that has not authenticated has a deadline and a small size limit', async (t) => {
  const http = { checkMs: 20, maxConnectBytes: 1000 }
  const server = new NodeClient(t, await startNode(t, { maxMessageBytes: 100_000, limits: { http } }))
  const padded = (bytes: number, command: string): string => command.padEnd(bytes)
  const connected = new PlainClient(t, server.url)
  await connected.send(padded(1000, connect))
  const [silent, large, fragmented] = [0, 1, 2].map(() => new PlainClient(t, server.url)) as PlainClient[]
  await large?.send(connect.padStart(1001))
  await until('the socket is open', () => fragmented?.socket.readyState === 1)
  for (let i = 0; i < 3; i++) fragmented?.socket.send(' '.repeat(400), { fin: false })
  t.match(await large?.closed, { code: 1009, reason: /at most 1000 bytes/ })
  t.match(await fragmented?.closed, { code: 1009 })
  await Promise.all([connected.replies.nth(0), until('it is open', () => silent?.socket.readyState === 1)])
  advanceClocks(httpDefaults.headerTimeoutMs)
  t.match(await silent?.closed, { code: 3008 })
  await connected.send(padded(101_000, '{"id":2,"subscribe":{"channel":"a"}}'))
  t.match(await connected.replies.nth(1), { subscribe: Object }, 'neither applies after the connect command')
  await connected.send(padded(101_001, '{}'))
  t.match(await connected.closed, { code: 1009 })
})

test('an SDK reconnects if its connect command has missed the deadline', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { checkMs: 20 } } }))
  let hasWithheld = false
  const websocket = class extends WebSocket {
    override send(data: string): void {
      if (hasWithheld) super.send(data)
      hasWithheld = true
    }
  }
  const { events } = new Sdk(t, server.url, 'json', { websocket })
  await until('the connect command is withheld', () => hasWithheld)
  advanceClocks(httpDefaults.headerTimeoutMs)
  const outcome = await events.find(({ event }) => event === 'connected' || event === 'disconnected')
  t.equal(outcome.event, 'connected')
})

test('pings come even while the client is busy, and a client that sends no pong is dropped', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { pushCheckMs: 20 } } }))
  const [busy, silent] = [await PlainClient.connect(t, server.url), await PlainClient.connect(t, server.url)]
  for (let i = 0; i < 6; i++) {
    await passTime(server, 0.6 * httpDefaults.heartbeatIntervalMs)
    t.match(await busy.call({ publish: { channel: 'a', data: {} } }), { publish: Object })
  }
  compare(t, busy.replies.items.filter(isPing).length, '>=', 2)
  t.match(await silent.closed, { code: 1006 })
})

test('a stopping node tells its clients to reconnect', async (t) => {
  const server = new NodeClient(t, await startNode(t, graceful))
  const [idle, subscriber] = [await PlainClient.connect(t, server.url), await PlainClient.connect(t, server.url)]
  await subscriber.call({ subscribe: { channel: 'a' } })
  await server.node.close()
  for (const { closed } of [idle, subscriber]) t.match(await closed, { code: 3001 })
})

test('only a client behind a load balancer is moved, and it loses nothing', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const direct = await PlainClient.connect(t, server.url)
  const proxied = await PlainClient.connect(t, server.url, undefined, { headers: { 'x-forwarded-for': '127.0.0.2' } })
  const promising = new PlainClient(t, server.url, [], {}, '?resumes=1')
  await promising.call({ connect: {} })
  server.node.http.server.move({ pushConnections: 10 })
  for (const { closed } of [proxied, promising]) t.match(await closed, { code: 3011 })
  t.match(await direct.call({ subscribe: { channel: 'a' } }), { subscribe: Object })
})

test('a client that does not read its replies makes the node buffer only one of them', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  for (let i = 0; i < 4; i++) await server.publish('a', { text: 'x'.repeat(100_000) })
  const client = await PlainClient.connect(t, server.url)
  client.socket.pause()
  const count = 120
  const commands = [{ unsubscribe: { channel: 'a' } }, { subscribe: { channel: 'a', recover: true } }]
  await client.send(
    Array.from({ length: count }, (_, i) => JSON.stringify({ id: i + 2, ...commands[i % 2] })).join('\n'),
  )
  const [connection] = server.node.http.server.pushRegistry.connections
  await until('the socket is full', () => connection?.socket.writableNeedDrain)
  // Other clients are served meanwhile, which gives the node time to continue if it would.
  await new Sdk(t, server.url).subscribe('a', { since: { epoch: '', offset: 0 } })
  t.ok(Number(connection?.socket.writableLength) < 900_000, `${connection?.socket.writableLength} bytes are buffered`)
  client.socket.resume()
  t.match(await client.replies.find(({ id }) => id === count + 1), { subscribe: { recovered: true } })
})

test('the messages that a recovery collects count towards the memory for requests', async (t) => {
  const http = { maxInboundBytes: 100_000, maxPageBytes: 10_000 }
  const server = new NodeClient(
    t,
    await startNode(t, { maxMessageBytes: 20_000, maxBatchBytes: 20_000, limits: { http } }),
  )
  for (let i = 0; i < 20; i++) await server.publish('a', { text: 'x'.repeat(10_000) })
  const client = await PlainClient.connect(t, server.url)
  for (let i = 0; i < 3; i++) {
    t.match(await client.call({ subscribe: { channel: 'a', recover: true, epoch: 'last:5' } }), { subscribe: Object })
    await client.call({ unsubscribe: { channel: 'a' } })
  }
  await client.send('{"id":9,"subscribe":{"channel":"a","recover":true}}')
  t.match(await client.closed, { code: 3013 })
})

test('a subscriber that reads too slowly is told to reconnect', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { maxSkippedBytes: 1000, pushCheckMs: 20 } } }))
  const client = await PlainClient.connect(t, server.url)
  await client.call({ subscribe: { channel: 'a' } })
  client.socket.pause()
  await until('the node gives up', async () => {
    await server.publish('a', { text: 'x'.repeat(500_000) })
    return (await server.count('streams_slow')) > 0
  })
  client.socket.resume()
  t.match(await client.closed, { code: 3008 })
})

test('a stopping node does not wait for a socket that has not authenticated', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  await PlainClient.connect(t, server.url)
  const silent = new PlainClient(t, server.url)
  await until('the socket is open', () => silent.socket.readyState === 1)
  t.strictSame(
    [...server.node.http.server.connections].map(({ protocol }) => protocol.isIdle),
    [false, true],
  )
})

test('a user with too much unread output gets no further recovery or member list', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const client = await PlainClient.connect(t, server.url)
  await client.call({ subscribe: { channel: 'presence:a' } })
  await server.publish('a', {})
  server.node.http.server.connections.socketBuffers.isBacklogged = () => true
  const refused = { error: { code: 111, temporary: true } }
  t.match(await client.call({ subscribe: { channel: 'a', recover: true } }), refused)
  t.match(await client.call({ presence: { channel: 'presence:a' } }), refused)
})

/** No valid cursor is longer. */
const longestEpoch = 'x'.repeat(6144)

test('the longest subscribe commands of a full connection fit into its first message', (t) => {
  const {
    maxChannelBytes,
    maxSubscriptionTokenBytes,
    maxSubscriptionsPerConnection,
    maxConnectBytes,
    maxReconnectBytes,
  } = httpDefaults
  const subscribe = {
    channel: '"'.repeat(maxChannelBytes),
    token: 'x'.repeat(maxSubscriptionTokenBytes),
    epoch: longestEpoch,
  }
  const flags = { recover: true, offset: 2 ** 52, flag: 3, positioned: true, recoverable: true, join_leave: true }
  const { length } = `${JSON.stringify({ id: 2 ** 31, subscribe: { ...subscribe, ...flags } })}\n`
  compare(t, maxConnectBytes + maxSubscriptionsPerConnection * length, '<=', maxReconnectBytes)
  t.end()
})

for (const encoding of encodings)
  test(`${encoding}: an SDK connects with many long epochs, also if its first token is refused`, async (t) => {
    const jwtSecret = 'k'.repeat(32)
    const options = { auth: 'jwt', jwtSecret, maxMessageBytes: 20_000, maxBatchBytes: 20_000 } as const
    const server = new NodeClient(t, await startNode(t, { ...options, limits: { http: { refusedTokenMs: 0 } } }))
    const getToken = () => signToken({ sub: 'ann', subscribe: '*' }, jwtSecret)
    const sdk = new Sdk(t, server.url, encoding, { token: 'nonsense', getToken })
    const all = Array.from({ length: 50 }, (_, i) => sdk.open(`a${i}`, { since: { epoch: longestEpoch, offset: 0 } }))
    for (const { confirmations } of all) await confirmations.nth(0)
    t.match(sdk.events.items, [{ event: 'connecting' }, { error: { code: 109 } }, { event: 'connected' }])
  })

test('the limit of the first message does not apply to later fragmented ones', async (t) => {
  const http = { maxConnectBytes: 1000, maxReconnectBytes: 2000 }
  const server = new NodeClient(t, await startNode(t, { maxMessageBytes: 10_000, limits: { http } }))
  const client = await PlainClient.connect(t, server.url)
  client.socket.send('{"id":2,"subscribe":{"channel":"a"}}', { fin: false })
  client.socket.send(' '.repeat(9000))
  t.match(await Promise.race([client.replies.nth(1), client.closed]), { subscribe: Object })
})

test('a long first message may be fragmented, and only it may exceed the usual size', async (t) => {
  const http = { maxConnectBytes: 1000, maxReconnectBytes: 50_000 }
  const server = new NodeClient(t, await startNode(t, { maxMessageBytes: 10_000, limits: { http } }))
  const [client, large] = [new PlainClient(t, server.url), new PlainClient(t, server.url)]
  await large.send(`${connect}\n{}`.padEnd(50_001))
  t.match(await large.closed, { code: 1009 })
  await until('the socket is open', () => client.socket.readyState === 1)
  for (const part of [connect.slice(0, 7), `${connect.slice(7)}\n`, ' '.repeat(2000)]) {
    client.socket.send(part, { fin: false })
    client.socket.ping('ping')
  }
  t.match(await client.replies.nth(0), { connect: Object })
  client.socket.send('{"id":2,"subscribe":{"channel":"a"}}'.padEnd(40_000))
  t.match(await client.replies.nth(1), { subscribe: Object })
  await client.send('{}'.padEnd(11_001))
  t.match(await client.closed, { code: 1009 })
})
