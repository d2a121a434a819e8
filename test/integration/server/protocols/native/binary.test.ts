// Binary messages at whole nodes: each way to publish and to receive them, and the binary frames of a WebSocket.
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { WebSocket } from 'ws'
import { signToken } from '../../../../../src/index.js'
import { readBinaryFrames } from '../../../../../src/sdk/client/core/binary-frames.js'
import { type BusEvent, type CarillonError, type ConnectOptions, connect } from '../../../../../src/sdk/client/index.js'
import { binaryRequestType, maxRepeatedBytes } from '../../../../../src/shared/binary-frames.js'
import { Sdk } from '../../../../support/centrifugo.js'
import { compare } from '../../../../support/compare.js'
import { NodeClient, portOf } from '../../../../support/node-client.js'
import { Inbox } from '../../../../support/push-clients.js'
import { ask } from '../../../../support/request.js'
import { scratchFolder } from '../../../../support/scratch-folder.js'
import { embed, poll, startNode, startNodes } from '../../../../support/test-nodes.js'
import { unhurried } from '../../../../support/unhurried.js'

const ephemeral = { ephemeral: true }
const everyByte = Buffer.from(Array.from({ length: 256 }, (_, byte) => 255 - byte))
const base64 = everyByte.toString('base64')

const toHex = (bytes: unknown): string =>
  bytes instanceof Uint8Array ? Buffer.from(bytes).toString('hex') : JSON.stringify(bytes)

const postBytes = async ({ url }: NodeClient, query: string, body: Buffer, type = 'application/octet-stream') => {
  const request = { method: 'POST', headers: { 'content-type': type }, body: new Uint8Array(body) }
  const response = await fetch(`${url}/main/bus/publish${query}`, request)
  return { status: response.status, ...((await response.json()) as { message_id?: string }) }
}

/** Returns a client that has subscribed to these channels. */
const listen = async (t: Test, options: ConnectOptions, channels: readonly string[] = ['a']) => {
  const errors = new Inbox<CarillonError>()
  const events = new Inbox<BusEvent>()
  const bus = connect({ ...unhurried, discover: false, onError: (error) => errors.put(error), ...options })
  t.teardown(() => bus.close())
  await bus.subscribe(channels, (event) => events.put(event)).ready
  return { bus, events, errors }
}

const toBinaryRequest = (json: object, ...payloads: Buffer[]): Buffer =>
  Buffer.concat([Buffer.from(JSON.stringify(json)), ...payloads.flatMap((payload) => [Buffer.of(0), payload])])

test('bytes of any size cross nodes unchanged, and in order with JSON, on each transport', async (t) => {
  const maxMessageBytes = 70_000
  const nodes = await startNodes(t, 3, { maxMessageBytes, retentionCount: 2000 })
  const transports = ['ws', 'sse', 'poll'] as const
  const clients = await Promise.all(
    transports.map((transport, i) => listen(t, { servers: [nodes[i]?.url ?? ''], transport })),
  )
  const sizes = [...Array(130).keys(), 511, 512, 2047, 2048, 10_240, 65_535, 65_536, maxMessageBytes]

  const sent: unknown[] = []
  for (const { bus } of clients) {
    // The small messages alone fit into one frame of a WebSocket.
    for (const some of [sizes.slice(0, 100), sizes.slice(100)]) {
      const messages = some.flatMap((size) => (size % 7 ? [randomBytes(size)] : [randomBytes(size), { size }]))
      sent.push(...messages.map((message) => ('size' in message ? message.size : toHex(message))))
      await Promise.all(messages.map((message) => bus.publish('a', message)))
    }
    await t.rejects(bus.publish('a', randomBytes(maxMessageBytes + 1)), { code: 'too_large' })
  }
  for (const { events } of clients) {
    const received = await events.first(sent.length)
    t.strictSame(
      received.map(({ message }) => message?.['size'] ?? toHex(message)),
      sent,
    )
    t.strictSame(
      received.map(({ id }) => id),
      clients[0]?.events.items.map(({ id }) => id),
    )
  }
})

test('the client copies the bytes of any view, and delivers an array of their own', async (t) => {
  const { bus, events } = await listen(t, { servers: [(await startNode(t)).url] })
  const bytes = new Uint8Array([1, 2, 3, 4])
  const published = [bytes.subarray(1, 3), new DataView(bytes.buffer, 3), bytes.buffer].map((each) =>
    bus.publish('a', each),
  )
  bytes.fill(0)
  await Promise.all(published)
  const buffers = (await events.first(3)).map(({ message }) => toHex(new Uint8Array(message?.['buffer'])))
  t.strictSame(buffers, ['0203', '04', '01020304'])
})

test('a client that has not opted in gets the base64 and the id, and a JSON message is never taken for bytes', async (t) => {
  const node = await startNode(t)
  const server = new NodeClient(t, node)
  const { events } = await listen(t, { servers: [node.url], transport: 'sse' })
  const { message_id } = await postBytes(server, '?channel=a', everyByte)
  await server.publish('a', { base64 })

  const frame = { channel: 'a', message: { message_id, base64 }, binary: true }
  t.strictSame((await poll(node, { channels: ['a'], cursor: 'earliest' })).messages[0], frame)
  t.strictSame(await server.socket('?channel=a&from=earliest').frames.nth(1), { type: 'message', ...frame })
  t.strictSame(JSON.parse((await server.events('channel=a&from=earliest').events.nth(1)).data), frame)
  t.match(JSON.parse((await ask(node.url, 'GET', '/history?channel=a')).text).messages[0], {
    text: JSON.stringify(frame.message),
    binary: true,
  })
  const tryton = await ask(node.url, 'POST', '/main/bus', { channels: ['a'], last_message: null })
  t.strictSame(JSON.parse(tryton.text).message, frame.message)
  t.match((await events.nth(1)).message, { base64 })
})

test('a raw body takes the fields of a publish from its URL', async (t) => {
  const node = await startNode(t)
  const server = new NodeClient(t, node)
  const { events } = await listen(t, { servers: [node.url] }, ['a', 'b c'])
  const query = '?channel=a&channel=b%20c&key=7&ttl=60&min_replicas=1'
  const { message_id } = await postBytes(server, query, everyByte)
  t.match(await postBytes(server, query, everyByte, 'Application/Octet-Stream; charset=binary'), {
    message_id,
    duplicate: true,
  })
  t.match(await postBytes(server, query, everyByte.subarray(1)), { status: 409 })
  t.match(await postBytes(server, '?channel=a&ephemeral=true', Buffer.alloc(0)), { status: 200, replicas: 0 })
  const [stored, unstored] = await events.first(2)
  t.match([stored, unstored], [{ id: message_id, channels: ['a', 'b c'] }, ephemeral])
  t.strictSame([toHex(stored?.message), toHex(unstored?.message)], [toHex(everyByte), ''])
})

test('an invalid binary publish is refused, and stores nothing', async (t) => {
  const server = new NodeClient(t, await startNode(t, { maxMessageBytes: 1024 }))
  const refused = (message: RegExp, status = 400) => ({ status, error: { message } })
  const one = Buffer.alloc(1)
  t.match(await postBytes(server, '', one), refused(/needs its channel/))
  t.match(await postBytes(server, '?channel=a&tll=1', one), refused(/unknown field "tll"/))
  t.match(await postBytes(server, '?channel=a&ttl=soon', one), refused(/ttl must be/))
  t.match(await postBytes(server, '?channel=a&ttl=1&ttl=2', one), refused(/twice/))
  t.match(await postBytes(server, '?channel=a', Buffer.alloc(1025)), refused(/at most 1024/, 413))
  t.match(await postBytes(server, '', one, 'text/plain'), refused(/or application\/octet-stream/, 415))
  for (const type of ['application/json', 'application/x-www-form-urlencoded'])
    t.match(await postBytes(server, '?channel=a', Buffer.from('{}'), type), refused(/send .*octet-stream/, 415))
  const request = {
    method: 'POST',
    headers: { 'content-type': 'application/octet-stream' },
    body: '{"channels":["a"]}',
  }
  t.equal((await fetch(`${server.url}/main/bus/poll`, request)).status, 415)

  const post = (body: Buffer) => postBytes(server, '', body, binaryRequestType)
  t.match(await post(Buffer.from('{}')), refused(/zero byte/))
  for (const bytes of [0, 2])
    t.match(await post(toBinaryRequest({ channel: 'a', bytes }, one)), refused(/size of one payload/))
  const unseparated = toBinaryRequest({ messages: [1, 0].map((bytes) => ({ channel: 'a', bytes })) }, Buffer.of(1, 2))
  t.match(await post(unseparated), refused(/size of one payload/))
  const messages = [
    { channel: '', bytes: 1 },
    { channel: 'a', bytes: 1 },
  ]
  t.match(await post(toBinaryRequest({ messages }, one, one)), { error: { errors: { length: 1, 0: { index: 0 } } } })

  const send = async (fields: object) =>
    (await server.post('publish', JSON.stringify({ channel: 'a', ...fields }))).text()
  t.match(await send({ bytes: 0 }), /needs a binary request/)
  t.match(await send({ base64: '_-' }), /standard alphabet/)
  t.match(await send({ base64, message: {} }), /only one of/)
  t.match(await send({ channel: undefined, base64, messages: [{ channel: 'a', base64 }] }), /either messages/)
  t.equal(await server.count('published'), 0)
})

test('a binary last value survives a restart, and a purge removes it', async (t) => {
  const options = { stateFile: join(scratchFolder(), 'state'), channelRetention: ['v:*=newest:30d'] }
  const first = await embed(t, options)
  await Promise.all([first.publish('v:1', everyByte), first.publish('v:2', new Uint8Array())])
  await first.close()
  const second = await embed(t, options)
  await second.whenReady()
  const read = async () =>
    (await second.history(['v:1', 'v:2'], { from: 'last' })).messages.map(({ message }) => toHex(message))
  t.strictSame(await read(), [toHex(everyByte), ''])
  await second.purge({ channels: 'v:1' })
  t.strictSame(await read(), [''])

  const events = new Inbox<BusEvent>()
  await second.subscribe('a', (event) => events.put(event)).ready
  await second.publish('a', everyByte, ephemeral)
  t.equal(toHex((await events.nth(0)).message), toHex(everyByte))
})

test("Centrifugo's SDKs send and get raw bytes in Protobuf, and base64 in JSON", async (t) => {
  const node = await startNode(t)
  const { bus, events } = await listen(t, { servers: [node.url] })
  const [json, protobuf] = [new Sdk(t, node.url), new Sdk(t, node.url, 'protobuf')]
  const { publications } = await json.subscribe('a')
  const raw = new Inbox<Uint8Array>()
  const subscription = protobuf.client.newSubscription('a').on('publication', ({ data }) => raw.put(data))
  subscription.subscribe()
  await subscription.ready()

  const payloads = ['', '{} {}', '{"a":', '{"a":"\xff"}', '\xff\xfe'].map((text) => Buffer.from(text, 'latin1'))
  for (const payload of payloads) await protobuf.client.publish('a', payload)
  await json.publish('a', [1])
  await bus.publish('a', Buffer.from('{"n":1}'))
  const expected = [...payloads, Buffer.from('[1]'), Buffer.from('{"n":1}')]
  t.strictSame((await raw.first(7)).map(toHex), expected.map(toHex))
  t.strictSame(
    (await events.first(7)).map(({ message }) => toHex(message)),
    expected.map(toHex),
  )
  const wrapped = { data: { message_id: String, base64: btoa('[1]') }, tags: { binary: 'true' } }
  t.match((await publications.first(7))[5], wrapped)
  const history = await protobuf.client.history('a', { limit: 1, reverse: true })
  t.equal(toHex(history.publications[0]?.data), toHex(Buffer.from('{"n":1}')))
})

test('a long binary message is compressed for a client that offers it', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const ws = new WebSocket(`${server.url.replace('http', 'ws')}/main/bus/socket?binary=1`)
  t.teardown(() => ws.terminate())
  const [[{ socket }]] = await Promise.all([once(ws, 'upgrade'), once(ws, 'open')])
  ws.send(JSON.stringify({ type: 'subscribe', subscription: 300, channels: ['a'] }))
  await once(ws, 'message')

  const payload = Buffer.concat(Array(40).fill(everyByte))
  const { bytesRead } = socket
  const [[data], { message_id }] = await Promise.all([once(ws, 'message'), postBytes(server, '?channel=a', payload)])
  const texts = ['a', message_id, '']
  t.strictSame(readBinaryFrames(new Uint8Array(data)), [
    { subscription: 300, ttlMs: 0, sequence: 0, texts, payload: new Uint8Array(payload) },
  ])
  compare(t, socket.bytesRead - bytesRead, '<', payload.length / 4)
})

for (const [kind, payload] of [
  ['bytes', randomBytes(13)],
  ['JSON', { x: 1, y: 2 }],
] as const)
  test(`an ephemeral message of 13 bytes of ${kind} takes at most 48 each way`, async (t) => {
    const jwtSecret = 'a secret that signs the tokens of these tests'
    const node = await startNode(t, { auth: 'jwt', jwtSecret })
    const channel = 'fleet:north:vehicle:12345:position'
    const token = await signToken({ sub: 'vehicle-12345', publish: '*', subscribe: '*', sender: true }, jwtSecret)
    const write = t.capture(WebSocket.prototype, 'send', WebSocket.prototype.send)
    const { bus, events } = await listen(t, { servers: [node.url], token }, [channel])
    const socket = Reflect.get(write.calls[0]?.receiver as object, '_socket')
    t.equal(socket.remotePort, portOf(node))

    const exchange = async (n: number): Promise<void> => {
      await bus.publish(channel, payload, { ephemeral: true, ttlMs: 30_000 })
      await events.nth(n)
    }
    await exchange(0)
    const { bytesRead, bytesWritten } = socket
    const count = 20
    for (let n = 1; n <= count; n++) await exchange(n)
    t.comment(`${(socket.bytesWritten - bytesWritten) / count} up, ${(socket.bytesRead - bytesRead) / count} down`)
    compare(t, socket.bytesWritten - bytesWritten, '<=', 48 * count)
    compare(t, socket.bytesRead - bytesRead, '<=', 48 * count)
    t.match(events.items[count], { channel, sender: 'vehicle-12345', ephemeral: true })
    t.equal(toHex(events.items[count]?.message), toHex(payload))
  })

test('a device without a subscription sends its positions on a WebSocket, in at most 48 bytes each', async (t) => {
  const node = await startNode(t)
  const { events } = await listen(t, { servers: [node.url] })
  const write = t.capture(WebSocket.prototype, 'send', WebSocket.prototype.send)
  const device = connect({ ...unhurried, discover: false, servers: [node.url] })
  t.teardown(() => device.close())
  const report = async (): Promise<void> => {
    const { length } = events.items
    await device.publish('a', randomBytes(13), ephemeral)
    await events.nth(length)
  }
  while (write.calls.length === 0) await report()

  const socket = Reflect.get(write.calls[0]?.receiver as object, '_socket')
  const { bytesWritten } = socket
  const count = 100
  for (let n = 0; n < count; n++) await report()
  t.equal(write.calls.length, 1 + count)
  compare(t, socket.bytesWritten - bytesWritten, '<=', 48 * count)

  const { length } = events.items
  await device.publish('a', { isLast: true }, ephemeral)
  await device.close()
  t.match(await events.nth(length), { message: { isLast: true } }, 'closing the client loses nothing')
})

test("only a publisher's WebSocket confirms ephemeral messages, and only a batch", async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const one = { channel: 'a', message: {} }
  for (const [query, expected] of [
    ['?publisher=1', 2],
    ['', 3],
  ] as const) {
    const socket = server.socket(query)
    await socket.send({ type: 'publish', id: 1, ...one, ...ephemeral })
    await socket.send({ type: 'publish', id: 2, messages: [one], ...ephemeral })
    await socket.send({ type: 'publish', id: 3, ...one })
    t.match(await socket.frames.nth(0), { type: 'published', id: expected })
  }
})

test('repeats keep their channel when a client alternates, and after a long message', async (t) => {
  const { bus, events } = await listen(t, { servers: [(await startNode(t)).url] }, ['a', 'é'])
  const long = 'é'.repeat(maxRepeatedBytes / 2)
  const sent = [
    ['a', '1'],
    ['a', '€'],
    ['é', '3'],
    ['é', long],
    ['a', long],
    ['a', '6'],
    ['a', '7'],
  ] as const
  for (const [channel, text] of sent) await bus.publish(channel, { text }, ephemeral)
  t.strictSame(
    (await events.first(7)).map(({ channel, message }) => [channel, message?.['text']]),
    sent,
  )
})

test('the refusal of a repeat reaches the listener of its own publish', async (t) => {
  const { bus } = await listen(t, { servers: [(await startNode(t)).url] })
  const refused = new Inbox<number>()
  for (const n of [0, 1, 2])
    await bus.publish('a', n === 2 ? { message_id: 1 } : {}, { ...ephemeral, onError: () => refused.put(n) })
  t.equal(await refused.nth(0), 2)
})

test('a repeat frame counts on from the previous ephemeral publish, and needs one', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const first = { type: 'publish', id: 'x', ephemeral: true, channel: 'a', message: {} }
  const socket = server.socket('?channel=a')
  await socket.send({ ...first, producer: 'p'.repeat(16), sequence: 7 })
  for (const frame of ['\x01[]', '\x01{"n":1}', '\x00\x01']) socket.ws.send(Buffer.from(frame))
  t.match((await socket.frames.first(5)).slice(1), [
    { sequence: 7 },
    { type: 'error', id: 'x+1', status: 400 },
    { sequence: 9, message: { n: 1 } },
    { sequence: 10, message: { base64: 'AQ==' }, binary: true },
  ])
  await socket.send({ type: 'publish', id: 'y', ephemeral: true, messages: [{ channel: 'b', message: {} }] })
  socket.ws.send(Buffer.from([0]))
  t.match(await socket.frames.nth(5), { id: 'y+1', error: { message: /batch/ } })

  await socket.send({ ...first, message: { text: 'x'.repeat(maxRepeatedBytes) } })
  socket.ws.send(Buffer.from([0]))
  t.equal((await socket.closed).code, 1003)

  const other = server.socket()
  await other.opened
  other.ws.send(toBinaryRequest({ type: 'unsubscribe', subscription: 0 }, Buffer.alloc(0)))
  t.equal((await other.closed).code, 4400)
})
