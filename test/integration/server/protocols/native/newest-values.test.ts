// Remembered ephemeral messages at whole nodes, and the retention rule that makes every publish ephemeral.
import { type Test, test } from 'tap'
import { signToken } from '../../../../../src/index.js'
import { type BusEvent, type ConnectOptions, connect, type Message } from '../../../../../src/sdk/client/index.js'
import { Sdk } from '../../../../support/centrifugo.js'
import { compare } from '../../../../support/compare.js'
import { NodeClient } from '../../../../support/node-client.js'
import { Inbox } from '../../../../support/push-clients.js'
import { poll, startNode, startNodes } from '../../../../support/test-nodes.js'
import { unhurried } from '../../../../support/unhurried.js'
import { until } from '../../../../support/until.js'

const channelRetention = ['pos:log=10', 'pos:*=ephemeral:1h']
const transports = ['ws', 'sse', 'poll'] as const
const lasting = { ephemeral: true, ttlMs: 3_600_000 }

const open = (t: Test, options: ConnectOptions) => {
  const bus = connect({ ...unhurried, discover: false, ...options })
  t.teardown(() => bus.close())
  return bus
}

const send = async (server: NodeClient, fields: object) => {
  const response = await server.post('publish', JSON.stringify(fields))
  return { status: response.status, ...((await response.json()) as object) }
}

test('a pattern from last gets the values of 20,000 channels before it has caught up', async (t) => {
  const { url } = await startNode(t, { channelRetention })
  const backend = open(t, { servers: [url] })
  const count = 20_000
  await Promise.all(Array.from({ length: count }, (_, n) => backend.publish(`pos:${n}`, { n })))
  for (const transport of transports) {
    const seen: unknown[] = []
    const caughtUp = Promise.withResolvers<number>()
    const options = { from: 'last', onCaughtUp: () => caughtUp.resolve(seen.length) }
    const subscription = open(t, { servers: [url], transport }).subscribe(
      { patterns: 'pos:*' },
      ({ message }) => seen.push(message?.['n']),
      options,
    )
    t.equal(await caughtUp.promise, count, transport)
    await backend.publish('pos:0', { n: 0 })
    await until('the update arrives', () => seen.length > count)
    t.strictSame([seen.length, new Set(seen).size], [count + 1, count])
    t.notMatch(subscription.cursor, '~')
    await subscription.close()
  }
  t.strictSame((await backend.history('pos:1', { from: 'last' })).messages, [])
})

test('a poll gets what was sent since the previous one, at any node, and then nothing', async (t) => {
  const [first, second] = (await startNodes(t, 2, { channelRetention })).map((node) => new NodeClient(t, node)) as [
    NodeClient,
    NodeClient,
  ]
  const request = { channels: ['pos:1'], timeout: 0 }
  await send(first, { channel: 'pos:1', message: { n: 0 } })
  const start = await poll(first.node, request)
  t.strictSame(start.messages, [])
  for (const n of [1, 2]) await send(first, { channel: 'pos:1', message: { n } })
  const between = await until('the second node has the value', async () => {
    const page = await poll(second.node, { ...request, cursor: start.cursor })
    return page.messages[0]?.message['n'] === 2 && page
  })
  t.equal(between.messages.length, 1)
  for (const { node } of [first, second])
    t.strictSame((await poll(node, { ...request, cursor: between.cursor })).messages, [])
})

test('a reopened SSE connection gets the values from in between, and the client drops the repeats', async (t) => {
  const node = await startNode(t)
  const sender = open(t, { servers: [node.url] })
  const bus = open(t, { servers: [node.url], transport: 'sse' })
  const events = new Inbox<BusEvent>()
  await bus.subscribe(['a', 'b'], (event) => events.put(event)).ready
  await sender.publish('a', { n: 1 }, lasting)
  const { id } = await events.nth(0)
  await bus.subscribe('other', () => {}).ready
  await sender.publish('b', { n: 2 }, lasting)
  t.strictSame(
    (await events.first(2)).map(({ message }) => message?.['n']),
    [1, 2],
  )

  const reopened = new NodeClient(t, node).events('channel=b', [`Last-Event-ID: ${id}`])
  t.match(JSON.parse((await reopened.events.find(({ type }) => type === 'message')).data), { message: { n: 2 } })
})

test('the client tells the application that a value has expired, and not that a replaced one has', async (t) => {
  const { url } = await startNode(t)
  for (const transport of transports) {
    const bus = open(t, { servers: [url], transport })
    const events = new Inbox<BusEvent>()
    const expired = new Inbox<Message>()
    await bus.subscribe({ patterns: `${transport}:*` }, (event) => events.put(event), {
      onExpired: (message) => expired.put(message),
    }).ready
    // A busy machine may let a brief message expire before it is delivered.
    const sendBrief = (channel: string) =>
      until('it arrives', async () => {
        await bus.publish(`${transport}:${channel}`, {}, { ephemeral: true, ttlMs: 300 })
        return events.items.some((event) => event.channel === `${transport}:${channel}`)
      })
    await bus.publish(`${transport}:lasting`, {}, lasting)
    await sendBrief('brief')
    await until('the last one expires', () => expired.items.includes(events.items.at(-1) as Message))
    t.ok(expired.items.every(({ channel }) => channel === `${transport}:brief`))
  }
})

test('the processes of one host give an unnumbered sender one name and ascending numbers', async (t) => {
  const servers = (await startNodes(t, 2)).map((node) => new NodeClient(t, node))
  const { frames } = (servers[0] as NodeClient).socket('?channel=a')
  await frames.nth(0)
  for (const [n, server] of [...servers, ...servers].entries()) {
    await send(server, { channel: 'a', message: { n }, ephemeral: true })
    await frames.nth(n + 1)
  }
  const received = frames.items.slice(1)
  t.equal(new Set(received.map((frame) => frame['producer'])).size, 1)
  compare(t, Number(received[0]?.['ttl']), '<=', 5)
})

test('a retention rule makes publishes ephemeral, accepts keys and producers, and refuses a mix', async (t) => {
  const node = await startNode(t, { channelRetention: [...channelRetention, 'presence:*=ephemeral:1s'] })
  const server = new NodeClient(t, node)
  const position = { channel: 'pos:1', message: {} }
  const unstored = { status: 200, message_id: '', replicas: 0 }
  t.strictSame(await send(server, { ...position, key: 'k', ack: 'all' }), unstored)
  for (const letter of 'pq')
    t.strictSame(await send(server, { ...position, producer: letter.repeat(16), sequence: 0, ttl: 86_400 }), unstored)
  await send(server, { channel: 'pos:2', message: {}, ttl: 60 })
  const { messages } = await poll(node, { channels: ['pos:1', 'pos:2'], cursor: 'last' })
  const minutes = messages.map((frame) => Math.ceil(Reflect.get(frame, 'ttl') / 60))
  t.strictSame(minutes, [60, 1], 'one value for each channel, which lives no longer than the rule allows')
  t.equal(await server.count('published'), 0)

  const mixed = { status: 400, error: { message: /only some of these channels/ } }
  t.match(await send(server, { channels: ['pos:1', 'pos:log'], message: {} }), mixed)
  t.match(await send(server, { messages: [position, { channel: 'a', message: {} }] }), mixed)
  t.match(await send(server, { ...position, min_replicas: 2 }), { status: 400 })
  t.match(await send(server, { channel: 'presence:1', member: 'ann', state: {} }), { status: 200, version: Number })

  const bus = open(t, { servers: [node.url] })
  const results = await Promise.all(['pos:1', 'a', 'pos:2', 'a'].map((channel) => bus.publish(channel, {})))
  t.strictSame(
    results.map(({ replicas }) => replicas),
    [0, 1, 0, 1],
    'the client splits a mixed batch',
  )
  await t.rejects(startNode(t, { channelRetention: ['pos:*=ephemeral'] }), /pos:\*=ephemeral:30s/)
})

test("Centrifugo's SDK publishes ephemeral messages under a rule, and gets their values if it asks for recovery", async (t) => {
  const node = await startNode(t, { channelRetention })
  const server = new NodeClient(t, node)
  await new Sdk(t, node.url, 'protobuf').publish('pos:1', { n: 1 })
  await send(server, { channel: 'a', message: { n: 1 }, ephemeral: true, ttl: 3600 })
  const sdk = new Sdk(t, node.url)
  const since = { since: { offset: 0, epoch: '' } }
  const [withRule, withoutRule] = [await sdk.subscribe('pos:1', since), await sdk.subscribe('a', since)]
  t.match(await withRule.publications.nth(0), { data: { n: 1 }, tags: { ephemeral: 'true' } })
  await server.publish('a', { n: 2 })
  t.strictSame(await withoutRule.numbers(1), [2])
})

test('a removed user gets no values', async (t) => {
  const jwtSecret = 'a secret that signs the tokens of these tests'
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret, channelRetention })
  const backend = open(t, {
    servers: [url],
    token: await signToken({ sub: 'backend', publish: '*', revoke: true }, jwtSecret),
  })
  const token = await signToken({ sub: 'ann', subscribe: 'pos:*', patterns: true }, jwtSecret)
  await backend.publish('pos:1', {})
  await backend.revoke('ann', { channels: 'pos:1' })
  for (const transport of transports) {
    const bus = open(t, { servers: [url], transport, token, onError: () => {} })
    await t.rejects(bus.subscribe({ patterns: 'pos:*' }, () => t.fail('a value'), { from: 'last' }).ready, {
      code: 'forbidden',
    })
  }
})
