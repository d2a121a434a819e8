// The client library publishes on WebSockets to real nodes, with the same results as over HTTP.
import { subscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import tap, { type Test, test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { type Client, type ConnectOptions, connect } from '../../../../src/sdk/client/index.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { NodeClient } from '../../../support/node-client.js'
import { embed, startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

tap.jobs = 4

const jwtSecret = 'k'.repeat(32)
const auth = { auth: 'jwt', jwtSecret } as const

/** The number of publish requests over HTTP, by the node's URL. */
const posts = new Map<string, number>()
subscribe('undici:request:create', (message) => {
  const { origin, path } = (message as { request: { origin: string; path: string } }).request
  if (path.endsWith('/publish')) posts.set(String(origin), (posts.get(String(origin)) ?? 0) + 1)
})

const open = (t: Test, { url }: NodeRuntime, options: Partial<ConnectOptions> = {}): Client => {
  const bus = connect({ ...unhurried, servers: [url], onError: () => {}, ...options })
  t.teardown(() => bus.close())
  return bus
}

/** Returns true if `act` has sent no publish over HTTP. */
const isFramed = async ({ url }: NodeRuntime, act: () => Promise<unknown>): Promise<boolean> => {
  const before = posts.get(url)
  await act()
  return posts.get(url) === before
}

const warmUp = (node: NodeRuntime, bus: Client): Promise<boolean> =>
  until('a publish on a socket', () => isFramed(node, () => bus.publish('a', {})))

test('messages keep their order and their fields, on the socket and across both routes', async (t) => {
  const node = await startNode(t)
  const bus = open(t, node)
  const received: { readonly [name: string]: unknown }[] = []
  await bus.subscribe('a', ({ message, ...event }) => received.push({ ...message, ...event })).ready
  const traceparent = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`
  t.ok(await isFramed(node, () => bus.publish('a', { n: 0, text: 'grüß' }, { traceparent, key: 'k' })))
  t.match(await bus.publish('a', { n: 0, text: 'grüß' }, { key: 'k' }), { duplicate: true })

  // Every third batch is too large for a frame, and a change of options ends a batch, so that requests overlap.
  const numbers = Array.from({ length: 90 }, (_, i) => i + 1)
  const publish = (n: number) =>
    bus.publish('a', { n, pad: n % 3 === 0 ? 'x'.repeat(20_000) : '' }, n % 2 === 0 ? { minReplicas: 1 } : {})
  await Promise.all(numbers.map(publish))
  await until('all messages', () => received.length > numbers.length)
  t.match(received[0], { text: 'grüß', traceparent })
  t.strictSame(
    received.map((event) => event['n']),
    [0, ...numbers],
  )
})

test('every refusal is the same on a socket as over HTTP', async (t) => {
  const node = await startNode(t, { ...auth, maxMessageBytes: 1024, maxBatchBytes: 2048 })
  const token = await signToken({ sub: 'ann', publish: 'a' }, jwtSecret)
  const [framed, plain] = [open(t, node, { token }), open(t, node, { token, transport: 'sse' })]
  await plain.publish('a', { n: 1 }, { key: 'used' })
  const calls: Record<string, (bus: Client) => Promise<unknown>> = {
    bad_channel: (bus) => bus.publish('', {}),
    key_conflict: (bus) => bus.publish('a', { n: 2 }, { key: 'used' }),
    'too_large, a message': (bus) => bus.publish('a', { text: 'x'.repeat(1100) }),
    'too_large, a request': (bus) => bus.publish('a', { text: '€'.repeat(16_000) }),
    forbidden: (bus) => bus.publish('b', {}),
  }
  for (const [name, call] of Object.entries(calls)) {
    await warmUp(node, framed)
    const describe = (error: Error): object => ({ ...error, message: error.message })
    const expected = await call(plain).catch(describe)
    t.match(expected, { code: name.split(',')[0] })
    t.strictSame(await call(framed).catch(describe), expected, name)
    t.ok(await isFramed(node, () => framed.publish('a', {})), 'the socket is still in use')
  }
})

test('a frame may be as large as the body of a request', async (t) => {
  const node = await startNode(t, { maxMessageBytes: 2048, maxBatchBytes: 2048 })
  const client = new NodeClient(t, node).socket()
  await client.opened
  for (const bytes of [2049, 2048]) {
    const body = `${'{"channel":"a","message":{}'.padEnd(bytes - 1)}}`
    client.ws.send(`{"type":"publish","id":12,${body.slice(1)}`)
  }
  t.match(await client.frames.first(2), [{ status: 413, error: { max_bytes: 2048 } }, { type: 'published' }])
})

test('a rate limit delays publishes on a socket, and loses none', async (t) => {
  const node = await startNode(t, { publishRate: 1, publishBurst: 1 })
  const bus = open(t, node)
  await bus.subscribe('other').ready
  let count = 0
  await until('a retry', async () => !(await isFramed(node, () => bus.publish('a', { n: count++ }))))
  t.equal((await bus.history('a')).messages.length, count)
})

test('a socket that only publishes does not put its user online, and ends with a ban', async (t) => {
  const node = await startNode(t, { ...auth, trackUsers: true })
  const sign = (sub: string) =>
    signToken({ sub, publish: 'a', subscribe: 'a', occupancy: true, revoke: true }, jwtSecret)
  const [eve, admin] = [open(t, node, { token: await sign('eve') }), open(t, node, { token: await sign('admin') })]
  await warmUp(node, eve)
  await admin.subscribe('a').ready
  const getUsers = async () => (await admin.occupancy({ users: ['admin', 'eve'] })).users
  await until('the admin is online', async () => (await getUsers())['admin'] === 'online')
  t.not((await getUsers())['eve'], 'online')

  await admin.revoke('eve', { ban: 'forever' })
  await t.rejects(eve.publish('a', { isLate: true }))
  await t.rejects(eve.publish('a', { isLate: true }), { name: 'RefusedError', status: 401, banned: true })
  t.notOk((await admin.history('a')).messages.some(({ message }) => message['isLate']))
})

test('a socket publishes with the permissions and the sender of its latest token', async (t) => {
  const node = await startNode(t, auth)
  let claims: object = { publish: 'a' }
  const bus = open(t, node, { token: () => signToken({ sub: 'ann', subscribe: '*', ...claims }, jwtSecret) })
  const senders: unknown[] = []
  await bus.subscribe('a', (event) => senders.push(event.type === 'message' && event.sender)).ready
  await bus.publish('a', {})
  claims = { publish: ['a', 'b'], sender: true }
  await bus.publish('b', {})
  t.ok(await isFramed(node, () => bus.publish('a', {})))
  await until('both messages', () => senders.length === 2)
  t.strictSame(senders, [undefined, 'ann'])
})

test('a socket that only publishes takes no frame once its session belongs to another user', async (t) => {
  let session = { sub: 'ann', publish: ['a'] }
  const node = await embed(t, { listen: '127.0.0.1:0', authenticate: () => session })
  const socket = new WebSocket(`${node.url.replace('http', 'ws')}/main/bus/socket?publisher=1`)
  t.teardown(() => socket.close())
  await once(socket, 'open')
  session = { sub: 'guest', publish: [] }
  socket.send(JSON.stringify({ type: 'publish', id: 1, channel: 'a', message: {} }))
  const [{ data }] = await once(socket, 'message')
  t.match(JSON.parse(data), { type: 'error', id: 1, status: 401 })
})

test('a socket that only publishes cannot subscribe', async (t) => {
  const node = await startNode(t)
  const url = `${node.url.replace('http', 'ws')}/main/bus/socket?publisher=1`
  const [inUrl, inFrame] = [new WebSocket(`${url}&channel=a`), new WebSocket(url)]
  for (const socket of [inUrl, inFrame]) t.teardown(() => socket.close())
  inFrame.onopen = () => inFrame.send(JSON.stringify({ type: 'subscribe', subscription: 1, channels: ['a'] }))
  for (const [{ data }] of await Promise.all([once(inUrl, 'message'), once(inFrame, 'message')]))
    t.match(JSON.parse(data), { type: 'error', error: { code: 'bad_request', message: /publisher=1/ } })
})

/** Keeps the next publish from the node's core. Resolves with a function that passes it on. */
const holdPublish = ({ http }: NodeRuntime): Promise<() => void> =>
  new Promise((resolve) => {
    const { node } = http.server.context
    const step = node.step.bind(node)
    node.step = (input) => {
      if (input.type !== 'publish') return step(input)
      node.step = step
      resolve(() => step(input))
    }
  })

test('the client learns the outcome of a publish on a socket that the node ends', async (t) => {
  const node = await startNode(t)
  const bus = open(t, node)
  await warmUp(node, bus)
  const held = holdPublish(node)
  const framed = isFramed(node, () => bus.publish('a', {}))
  const resume = await held
  node.http.server.pushRegistry.drain()
  resume()
  t.ok(await framed)
})

test('a socket that waits for a publish before it closes takes no other request', async (t) => {
  const node = await startNode(t)
  const client = new NodeClient(t, node).socket()
  const held = holdPublish(node)
  await client.send({ type: 'publish', id: 1, channel: 'a', message: {} })
  const resume = await held
  node.http.server.pushRegistry.drain()
  await client.send({ type: 'subscribe', subscription: 1, channels: ['a'] })
  await client.send({ type: 'publish', id: 2, channel: 'a', message: {} })
  const draining = { type: 'error', error: { code: 'draining' } }
  t.match(await client.frames.first(2), [draining, { ...draining, id: 2, status: 503 }])
  t.strictSame([...node.http.server.pushRegistry.addedSubscriptions], [])
  resume()
  t.match(await client.frames.nth(2), { type: 'published', id: 1 })
  await client.closed
})

test('a stopping node refuses a frame as it refuses a request', async (t) => {
  const node = await startNode(t)
  const client = new NodeClient(t, node).socket()
  await client.opened
  Object.defineProperty(node.http.server.context.node, 'draining', { value: true, configurable: true, writable: true })
  await client.send({ type: 'publish', id: 1, channel: 'a', message: {} })
  t.match(await client.frames.nth(0), { id: 1, status: 503, error: { code: 'draining' } })
})
