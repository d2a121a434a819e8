// WebSocket compression at a whole node: its option and metric, its memory, and the limits of what clients send.
import { once } from 'node:events'
import { type Test, test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { encodings, PlainClient, Sdk } from '../../../support/centrifugo.js'
import { compare } from '../../../support/compare.js'
import { compressedRsv, deflated } from '../../../support/inflater.js'
import { NodeClient } from '../../../support/node-client.js'
import type { SocketReader } from '../../../support/push-clients.js'
import { closing, frame, RawSocket } from '../../../support/raw-socket.js'
import { startNode, type TestOptions } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const prng = new Prng('compression')
const randomText = (length: number): string => Array.from({ length }, () => prng.below(36).toString(36)).join('')
const text = randomText(4000)
const compressing = { perMessageDeflate: { threshold: 0 } }

const start = async (t: Test, options?: TestOptions): Promise<NodeClient> =>
  new NodeClient(t, await startNode(t, { deltaChannels: ['a'], ...options }))

/** Returns how many bytes a subscriber receives for the second of two equal messages. */
const measure = async (server: NodeClient, options = {}): Promise<{ reader: SocketReader; bytes: number }> => {
  const reader = server.socket('?channel=a', options)
  const [{ socket }] = await once(reader.ws, 'upgrade')
  await reader.frames.first(1)
  await server.publish('a', { text })
  await reader.frames.first(2)
  const before = socket.bytesRead
  await server.publish('a', { text })
  const { message } = await reader.frames.nth(2)
  if ((message as { text: string }).text !== text) throw new Error('another message has arrived')
  return { reader, bytes: socket.bytesRead - before }
}

test('messages are compressed by default, if the client offers it, and a metric counts the saving', async (t) => {
  const server = await start(t)
  const plain = await measure(server)
  compare(t, plain.bytes, '>', text.length)
  t.equal(await server.count('compression_saved_bytes'), 0)

  compare(t, (await measure(server, compressing)).bytes, '<', 200)
  const metrics = await (await fetch(`${server.url}/metrics`)).text()
  compare(t, Number(/^carillon_compression_saved_bytes_total\S* (\d+)/m.exec(metrics)?.[1]), '>', text.length)

  const { bytes } = await measure(server, { perMessageDeflate: { serverNoContextTakeover: true } })
  t.ok(bytes > 200 && bytes < text.length, 'without context takeover, each message stands alone')
})

test('by default, a message refers to the previous one only under a rule for whole states', async (t) => {
  const { bytes } = await measure(await start(t, { deltaChannels: [] }), compressing)
  compare(t, bytes, '>', 200)
  compare(t, bytes, '<', text.length)

  const server = await start(t, { deltaChannels: [], channelRetention: ['a=newest'] })
  compare(t, (await measure(server, compressing)).bytes, '<', 200)
})

test('--compression off declines the offer', async (t) => {
  const { reader, bytes } = await measure(await start(t, { compression: 'off' }), compressing)
  t.equal(reader.ws.extensions, '')
  compare(t, bytes, '>', text.length)
})

test('a compressed frame is a protocol error unless compression was negotiated', async (t) => {
  const reader = (await start(t)).socket()
  const [{ socket }] = await once(reader.ws, 'upgrade')
  socket.write(Buffer.from([0xc1, 0x81, 0, 0, 0, 0, 0]))
  t.match(await reader.closed, { code: 1002 })
})

test('a dictionary counts as memory of the port until its connection closes or is idle', async (t) => {
  // With this limit, the results are too large for their cache.
  const server = await start(t, { limits: { http: { maxOutboundTotalBytes: 20_000 } } })
  const { http } = server.node
  const { reader } = await measure(server, compressing)
  compare(t, http.measureMemory().transitBytes, '>', text.length)
  reader.close()
  await until('the dictionary is freed', () => http.measureMemory().transitBytes < text.length)

  const idle = await measure(server, compressing)
  const [connection] = http.server.pushRegistry.connections
  connection?.transport.checkClient?.()
  compare(t, http.measureMemory().transitBytes, '>', text.length)
  await idle.reader.send({ type: 'unsubscribe', subscription: 1 })
  await idle.reader.frames.nth(3)
  connection?.transport.checkClient?.()
  compare(t, http.measureMemory().transitBytes, '<', text.length)
})

for (const encoding of encodings)
  test(`${encoding}: Centrifugo's SDK sends and receives compressed messages`, async (t) => {
    const server = await start(t)
    const sdk = new Sdk(t, server.url, encoding)
    const subscription = await sdk.subscribe('a')
    for (const n of [0, 1, 2]) await sdk.publish('a', { n, text })
    t.match(
      await subscription.waitFor(subscription.publications, 3),
      [0, 1, 2].map((n) => ({ data: { n, text } })),
    )
    compare(t, await server.count('compression_saved_bytes'), '>', 2 * text.length)
  })

const publishOf = (bytes: number) => ({ type: 'publish', id: 1, channel: 'a', message: { text: 'x'.repeat(bytes) } })

test('nothing is executed behind a message that cannot be inflated', async (t) => {
  const server = await start(t)
  const socket = new RawSocket(server.port)
  const invalid = frame(1, Buffer.of(0xff), { rsv: compressedRsv })
  await socket.write(Buffer.concat([invalid, frame(1, JSON.stringify(publishOf(10))), closing(1000)])).closed
  await server.publish('a', {})
  t.equal(await server.count('published'), 1)
})

test('a compressed message has a lower size limit, which the largest publish still fits', async (t) => {
  const send = async (http: object, bytes: number): Promise<SocketReader> => {
    const reader = (await start(t, { limits: { http } })).socket('', {
      perMessageDeflate: { threshold: 0, zlibDeflateOptions: { level: 0 } },
    })
    await reader.send(JSON.stringify(publishOf(10)).padEnd(bytes))
    return reader
  }
  const outcome = (reader: SocketReader) =>
    Promise.race([reader.closed, reader.frames.nth(0).catch(() => reader.closed)])
  const http = { maxClientFrameBytes: 40_000, maxMessageBytes: 1000 }
  t.match(await outcome(await send(http, 9900)), { type: 'published' })
  t.match(await outcome(await send(http, 10_000)), { code: 1009 })
  t.match(await outcome(await send({ ...http, maxMessageBytes: 30_000 }, 31_000)), { type: 'published' })
})

test('a compressed message that is mostly empty blocks closes the socket', async (t) => {
  const server = await start(t)
  const reader = server.socket('', compressing)
  const [{ socket }] = await once(reader.ws, 'upgrade')
  const padded = (blocks: number): Buffer => {
    const padding = Buffer.alloc(5 * blocks, Buffer.of(0, 0, 0, 0xff, 0xff))
    return frame(1, Buffer.concat([padding, deflated(JSON.stringify(publishOf(10)))]), { rsv: compressedRsv })
  }
  socket.write(padded(200))
  t.match(await reader.frames.nth(0), { type: 'published' })
  socket.write(Buffer.concat([padded(300), closing(1000)]))
  t.match(await reader.closed, { code: 1009 })
  t.equal(await server.count('published'), 1)
})

test('the publish rate counts the inflated bytes', async (t) => {
  const reader = (await start(t, { publishRate: 1, publishBurst: 10 })).socket('', compressing)
  await reader.send(publishOf(1_000_000))
  t.match(await reader.frames.nth(0), { type: 'published' })
  await reader.send(publishOf(10))
  t.match(await reader.frames.nth(1), { error: { code: 'too_many_requests' } })
})

test('the memory quota counts the inflated bytes', async (t) => {
  const server = await start(t, { limits: { http: { maxInboundBytes: 2 ** 23, maxClientFrameBytes: 2 ** 24 } } })
  const reader = server.socket('', compressing)
  await reader.send(JSON.stringify(publishOf(10)).padEnd(2 ** 22))
  t.match(await reader.frames.nth(0), { type: 'published' })
  t.equal(server.node.http.server.context.inbound.bytes, 0)
  await reader.send(JSON.stringify(publishOf(10)).padEnd(2 ** 23 + 1))
  t.match(await reader.closed, { code: 1013 })
  t.equal(await server.count('published'), 1)
})

const jwtSecret = 'k'.repeat(32)
const limits = { http: { maxConnectBytes: 1000, maxReconnectBytes: 50_000, refusedTokenMs: 0 } }
const paddings = { 'when inflated': ' '.repeat(20_000), 'also when compressed': `,"x":"${randomText(20_000)}"` }

for (const [name, padding] of Object.entries(paddings))
  test(`a Centrifugo client's first message that is long ${name} is read only after its connect`, async (t) => {
    const server = await start(t, { auth: 'jwt', jwtSecret, limits })
    const token = await signToken({ sub: 'ann', subscribe: '*' }, jwtSecret)
    const send = async (connect: object, more = ''): Promise<PlainClient> => {
      const client = new PlainClient(t, server.url, [], compressing)
      await client.send(`${JSON.stringify({ id: 1, connect })}\n{"id":2,"subscribe":{"channel":"a"}${padding}}${more}`)
      return client
    }

    const valid = await send({ token })
    await valid.send('{"id":3,"subscribe":{"channel":"b"}}')
    t.match(await valid.replies.first(3), [{ connect: Object }, { id: 2, subscribe: Object }, { id: 3 }])
    const refused = await send({ token: 'nonsense' })
    t.match(await refused.replies.nth(0), { error: { code: 109 } })
    t.match(await (await send({ token }, ' '.repeat(40_000))).closed, { code: 1009 })
    t.match(await (await send({ token, name: 'x'.repeat(1000) })).closed, { code: 1009 })
    t.equal(refused.replies.items.length, 1)
  })
