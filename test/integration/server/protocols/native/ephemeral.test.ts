// Ephemeral messages at whole nodes: their format on each transport, their refusals, and what they leave to others.
import { type Test, test } from 'tap'
import { AdaptiveTick } from '../../../../../src/core/ephemeral/adaptive-tick.js'
import { ephemeralLimits } from '../../../../../src/core/ephemeral/limits.js'
import { signToken } from '../../../../../src/index.js'
import { type BusEvent, type CarillonError, type ConnectOptions, connect } from '../../../../../src/sdk/client/index.js'
import { HttpRequest } from '../../../../../src/server/http/request.js'
import { ephemeralWindowLimits } from '../../../../../src/server/http/websocket/ephemeral-window.js'
import { sheddingDefaults, WorkQueue } from '../../../../../src/server/runtime/work-queue.js'
import { compare } from '../../../../support/compare.js'
import { NodeClient } from '../../../../support/node-client.js'
import { Inbox } from '../../../../support/push-clients.js'
import { embed, poll, startNode } from '../../../../support/test-nodes.js'
import { unhurried } from '../../../../support/unhurried.js'
import { until } from '../../../../support/until.js'

const ephemeral = { ephemeral: true }
const jwtSecret = 'a secret that signs the tokens of these tests'

const send = (server: NodeClient, fields: object): Promise<Response> =>
  server.post('publish', JSON.stringify({ channel: 'a', message: { n: 1 }, ephemeral: true, ...fields }))

const open = (t: Test, options: ConnectOptions) => {
  const errors = new Inbox<CarillonError>()
  const bus = connect({ ...unhurried, onError: (error) => errors.put(error), ...options })
  t.teardown(() => bus.close())
  return { bus, errors }
}

test('a WebSocket, SSE and a waiting poll get the message without an id', async (t) => {
  const node = await startNode(t)
  const server = new NodeClient(t, node)
  const cursor = await server.publish('a', { n: 0 })
  const socket = server.socket('?channel=a')
  const sse = server.events('channel=a')
  const polled = poll(node, { channels: ['a'], cursor })
  await until('all three wait', async () => (await server.count('subscribers')) === 3)

  t.strictSame(await (await send(server, { message: {}, ttl: 1 })).json(), { message_id: '', replicas: 0 })
  const { type, ...frame } = await socket.frames.nth(1)
  t.strictSame(Object.keys(frame), ['channel', 'message', 'ephemeral', 'producer', 'sequence', 'ttl'])
  t.strictSame([type, frame['message'], frame['ephemeral']], ['message', {}, true])
  const event = await sse.events.nth(1)
  t.strictSame([event.id, JSON.parse(event.data)], [undefined, frame])
  const response = await polled
  t.strictSame([response.messages, response.cursor.split('~')[0]], [[frame], cursor])
  t.equal(await server.count('ephemeral_published'), 1)
})

test('a delivery is one WebSocket message only for a client that asks for it', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const subscribe = async (query: string) => {
    const texts = new Inbox<string>()
    const ws = new WebSocket(`${server.url.replace('http', 'ws')}/main/bus/socket${query}`)
    t.teardown(() => ws.close())
    ws.onopen = () => ws.send(JSON.stringify({ type: 'subscribe', subscription: 0, channels: ['a'] }))
    ws.onmessage = ({ data }) => texts.put(data)
    await texts.nth(0)
    return texts
  }
  const [plain, compact, joined] = await Promise.all([subscribe(''), subscribe('?compact=1'), subscribe('?compact=2')])
  const events = new Inbox<BusEvent>()
  await open(t, { servers: [server.url] }).bus.subscribe('a', (event) => events.put(event), { text: true }).ready

  for (const payload of ['{"n":"\x1e"}', `{"n":"${'x'.repeat(5000)}\x1e"}`, '{"\x1e":1}', '{"n":\x1e1}']) {
    const response = await server.post('publish', `{"channel":"a","message":${payload}}`)
    t.equal(response.status, 400, 'no payload can contain the separator')
  }

  const payloads = ['{"n":\n1}', '{"n":"\\u001e é"}', '{}']
  const messages = payloads.map((payload) => `{"channel":"a","message":${payload}}`)
  await server.post('publish', `{"ephemeral":true,"messages":[${messages}]}`)
  await server.post('publish', `{"messages":[${messages}]}`)

  const [, ...frames] = await compact.first(7)
  const deliveries = [frames.slice(0, 3), frames.slice(3)].map((each) => each.join('\x1e'))
  t.strictSame((await joined.first(3)).slice(1), deliveries)
  t.strictSame((await plain.first(4)).slice(1), frames.slice(0, 3))
  t.match(await events.first(6), [
    ...payloads.map((text) => ({ text })),
    ...payloads.map((text) => ({ message: JSON.parse(text) })),
  ])
})

test('a node measures its load while ephemeral messages arrive', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const adapt = t.capture(AdaptiveTick.prototype, 'adapt', AdaptiveTick.prototype.adapt)
  await until('the tick has been adapted', async () => (await send(server, {})).ok && adapt.calls.length > 0)
  const load = Number(adapt.calls[0]?.args[0])
  compare(t, load, '>', 0)
  compare(t, load, '<=', 1)
})

test('a WebSocket gets a response only if the message is refused', async (t) => {
  const socket = new NodeClient(t, await startNode(t)).socket()
  await socket.send({ type: 'publish', id: 1, channel: 'a', message: {}, ephemeral: true })
  await socket.send({ type: 'publish', id: 2, channel: 'presence:a', message: {}, ephemeral: true })
  t.match(await socket.frames.nth(0), { type: 'error', id: 2, error: { code: 'bad_channel' } })
})

test('what cannot apply to an ephemeral message is refused', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const one = { channel: undefined, message: undefined }
  const cases = [
    [{ key: 'k' }, 400, /leave out the key/],
    [{ ack: 'local' }, 400, /leave out ack/],
    [{ min_replicas: 2 }, 400, /min_replicas/],
    [{ ephemeral: 'yes' }, 400, /true or false/],
    [{ channel: 'presence:a', message: undefined, member: 'ann', state: {} }, 400, /cannot be ephemeral/],
    [{ ...one, messages: [{ channel: 'a', message: {}, ephemeral: true }] }, 400, /whole request/],
    [{ message: { text: 'x'.repeat(ephemeralLimits.maxMessageBytes) } }, 413, /at most 65536 bytes/],
  ] as const
  for (const [fields, status, advice] of cases) {
    const response = await send(server, fields)
    t.match([response.status, await response.text()], [status, advice])
  }
  const { bus } = open(t, { servers: [server.url] })
  await t.rejects(bus.publish('a', {}, { ...ephemeral, key: 'k' }), TypeError)
  await t.rejects(bus.publish('a', {}, { onError: () => {} }), TypeError)
})

test("a user cannot suppress another user's messages with the same producer id", async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret })
  const tokenOf = (sub: string) => signToken({ sub, publish: 'a', subscribe: 'a', sender: true }, jwtSecret)
  const events = new Inbox<BusEvent>()
  const { bus } = open(t, { servers: [node.url], token: await tokenOf('cy') })
  await bus.subscribe('a', (event) => events.put(event)).ready
  for (const [sub, sequence] of [
    ['bo', 100],
    ['bo', 99],
    ['ann', 1],
  ] as const) {
    const headers = { authorization: `Bearer ${await tokenOf(sub)}`, 'content-type': 'application/json' }
    const fields = { channel: 'a', message: { sequence }, ephemeral: true, producer: 'p'.repeat(16), sequence }
    await fetch(`${node.url}/main/bus/publish`, { method: 'POST', headers, body: JSON.stringify(fields) })
  }
  t.match(await events.first(2), [{ sender: 'bo' }, { sender: 'ann' }])
})

test('ephemeral messages leave half of the burst of the publish rate to ordinary ones', async (t) => {
  const node = await startNode(t, {
    publishRate: 1,
    publishBurst: 10,
    limits: { http: { publishRate: 0.001, publishPauseMs: 0 } },
  })
  const { bus, errors } = open(t, { servers: [node.url] })
  await bus.subscribe('a').ready
  for (let n = 0; n < 8; n++) await bus.publish('a', { n }, ephemeral)
  t.match(await errors.first(3), Array(3).fill({ name: 'RefusedError', code: 'too_many_requests' }))
  for (let n = 0; n < 5; n++) await t.resolves(bus.publish('a', { n }))
})

test('neither a large nor an invalid ephemeral publish uses the half of the burst that is left', async (t) => {
  const node = await startNode(t, {
    publishRate: 1,
    publishBurst: 10,
    limits: { http: { publishRate: 0.001, publishPauseMs: 0 } },
  })
  const server = new NodeClient(t, node)
  const large = await send(server, { message: { text: 'x'.repeat(60_000) } })
  t.match([large.status, await large.text()], [413, /half of the publish burst/])
  for (let n = 0; n < 10; n++) t.equal((await send(server, { channel: 'presence:a' })).status, 400)
  for (let n = 0; n < 5; n++) await t.resolves(server.publish('a', { n }))
})

test("ephemeral messages beyond the publish rate do not hold up their WebSocket's other requests", async (t) => {
  const limits = { http: { publishRate: 0.001, publishPauseMs: 600_000 } }
  const socket = new NodeClient(t, await startNode(t, { publishRate: 1, publishBurst: 2, limits })).socket()
  for (const id of [1, 2]) await socket.send({ type: 'publish', id, channel: 'a', message: {}, ephemeral: true })
  t.match(await socket.frames.nth(0), { id: 2, error: { code: 'too_many_requests' } })
  await socket.send({ type: 'publish', id: 3, channel: 'a', message: {} })
  t.match(await socket.frames.nth(1), { type: 'published', id: 3 })
})

test('a request that has waited in the work queue is refused long before an ordinary one', async (t) => {
  let nowMs = 0
  const queue = new WorkQueue({ turnMs: 1, shedding: sheddingDefaults }, () => nowMs)
  const shedsAfter = (ms: number): Promise<boolean> =>
    new Promise((resolve) => {
      queue.defer(() => resolve(queue.shedsEphemeral), 'ann')
      nowMs += ms
    })
  const { maxEphemeralDelayMs, targetMs } = sheddingDefaults
  t.strictSame([await shedsAfter(maxEphemeralDelayMs - 1), await shedsAfter(maxEphemeralDelayMs)], [false, true])
  t.notOk(queue.shedsEphemeral, 'a request that has not waited is not affected')
  compare(t, maxEphemeralDelayMs, '<', targetMs)
})

test('a client that does not read loses ephemeral messages, but neither its connection nor another one', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { slowMs: 600_000, maxSkippedBytes: 1000 } } }))
  const socket = server.socket('?channel=a')
  await socket.frames.first(1)
  socket.ws.pause()
  const count = 600
  for (let n = 0; n < count; n++) await send(server, { message: { n, text: 'x'.repeat(60_000) } })
  const id = await server.publish('a', {})
  socket.ws.resume()
  t.match((await socket.frames.find((frame) => JSON.stringify(frame['message'] ?? '').includes(id))).type, 'message')
  compare(t, socket.frames.items.length, '<', count / 2)
  t.equal(await server.count('streams_slow'), 0)
})

test('ephemeral messages do not postpone the heartbeat, which keeps the cursor fresh', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, { limits: { http: { heartbeatIntervalMs: 500, pushCheckMs: 50 } } }),
  )
  const socket = server.socket('?channel=a')
  await socket.frames.first(1)
  const id = await server.publish('other', {})
  await until('a heartbeat arrives', async () => {
    await send(server, {})
    return socket.frames.items.some(({ type, cursor }) => type === 'heartbeat' && cursor === id)
  })
  t.ok(socket.frames.items.some((frame) => frame['ephemeral']))
})

test('an embedded node sends and receives them, with and without a subscription', async (t) => {
  const node = await embed(t)
  await t.resolves(node.publish('a', { n: 0 }, ephemeral))
  const events = new Inbox<BusEvent>()
  const errors = new Inbox<CarillonError>()
  const subscription = node.subscribe('a', (event) => events.put(event))
  await subscription.ready
  const { cursor } = subscription
  await node.publish('a', { n: 1 }, ephemeral)
  await node.publish('presence:a', {}, { ...ephemeral, onError: (error) => errors.put(error) })
  t.matchOnlyStrict(await events.nth(0), {
    producer: String,
    sequence: 1,
    ttlMs: Number,
    type: 'message',
    channel: 'a',
    message: { n: 1 },
    id: cursor,
    late: false,
    ...ephemeral,
  })
  t.match(await errors.nth(0), { code: 'bad_channel' })
})

test('a grant permits ephemeral messages on the WebSocket, and a removal ends them in both directions', async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret })
  const claims = { publish: 'doc', subscribe: 'doc', sender: true }
  const editors = new Set(['ann', 'bo'])
  const join = async (sub: string) => {
    const token = async () => ({
      token: await signToken({ sub, subscribe: 'lobby', sender: true }, jwtSecret),
      grants: editors.has(sub) ? [await signToken({ sub, ...claims }, jwtSecret)] : [],
    })
    const { bus, errors } = open(t, { servers: [node.url], token })
    const events = new Inbox<BusEvent>()
    for (const channel of ['lobby', 'doc'])
      await bus.subscribe(channel, (event) => events.put(event), { onError() {} }).ready
    return { bus, errors, events, received: () => events.items.map(({ message }) => message?.['text']) }
  }
  const ann = await join('ann')
  const bo = await join('bo')

  const fetches = t.capture(HttpRequest.prototype, 'begin', HttpRequest.prototype.begin)
  await ann.bus.publish('doc', { text: 'granted' }, ephemeral)
  t.match(await Promise.all([ann.events.nth(0), bo.events.nth(0)]), [{ sender: 'ann' }, { sender: 'ann' }])
  t.equal(fetches().length, 0, 'no HTTP request was needed')

  editors.delete('ann')
  const backend = open(t, { servers: [node.url], token: await signToken({ revoke: true, publish: '*' }, jwtSecret) })
  await backend.bus.revoke('ann', { channels: ['doc'] })
  await ann.bus.publish('doc', { text: 'removed' }, { ...ephemeral, timeoutMs: 60_000 })
  t.match(await ann.errors.nth(0), { code: 'forbidden' })
  await bo.bus.publish('doc', { text: 'secret' }, ephemeral)
  await bo.events.nth(1)
  await backend.bus.publish('lobby', { text: 'last' }, ephemeral)
  await Promise.all([ann.events.nth(1), bo.events.nth(2)])
  t.strictSame(
    [ann.received(), bo.received()],
    [
      ['granted', 'last'],
      ['granted', 'secret', 'last'],
    ],
  )
})

test("an ordinary message waits behind few ephemeral ones in a WebSocket's buffers, and a reader misses none", async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const [paused, reading] = [server.socket('?channel=a'), server.socket('?channel=a')]
  for (const { frames } of [paused, reading]) await frames.nth(0)
  const text = 'x'.repeat(20_000)

  paused.ws.pause()
  // Neither a pong for another ping, nor one for bytes that were never sent, opens the window.
  for (const payload of ['', '1e9']) paused.ws.pong(payload)
  for (let n = 1; n <= 50; n++) {
    await send(server, { message: { n, text } })
    await reading.frames.nth(n)
  }
  await server.publish('a', { n: 'ordinary' })
  paused.ws.resume()
  await paused.frames.find(({ type, ephemeral }) => type === 'message' && !ephemeral)
  const aheadBytes = paused.frames.items.filter(({ ephemeral }) => ephemeral).length * text.length
  compare(t, aheadBytes, '<=', ephemeralWindowLimits.maxUnreadBytes + text.length)

  const { length } = paused.frames.items
  await until('it gets them again', async () => (await send(server, {})).ok && paused.frames.items.length > length)
})
