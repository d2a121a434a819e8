// At a limit, the heaviest user is evicted first. The tests use real nodes and tokens, and one user who takes all it
// can.

import { type Test, test } from 'tap'
import type { GaugeName } from '../../../../src/core/metric-names.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { bearer, type Claims, mint, secret } from '../../../support/auth-server.js'
import { compare } from '../../../support/compare.js'
import { NodeClient } from '../../../support/node-client.js'
import { RawConnection } from '../../../support/raw-connection.js'
import type { TestOptions } from '../../../support/test-nodes.js'
import { startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const apiKey = 'an-api-key-without-a-name'
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i)
const tokenOf = (sub?: string, more?: Claims) => mint({ sub, subscribe: '*', publish: '*', patterns: true, ...more })

const start = async (t: Test, options: TestOptions = {}) => {
  const node = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret, apiKey, ...options }))
  const open = async (): Promise<RawConnection> => {
    const connection = await RawConnection.open(node.port)
    t.teardown(() => connection.close())
    return connection
  }
  const post = async (token: string, action: string, body: object) => {
    const connection = await open()
    const reply = await connection.send('POST', `/main/bus/${action}`, JSON.stringify(body), [bearer(token)]).reply()
    return { status: reply.status, ...JSON.parse(reply.body) }
  }
  const socket = (token: string, query = '') => node.socket(query, { headers: { authorization: `Bearer ${token}` } })
  /** Subscribes on one WebSocket until the node refuses, or `count` times. */
  const hoard = async (token: string, wanted: (i: number) => object, count = 1000) => {
    const reader = socket(token)
    let taken = 0
    for (; taken < count; taken++) {
      await reader.send({ type: 'subscribe', subscription: taken, ...wanted(taken) })
      if ((await reader.frames.find((frame) => frame['subscription'] === taken)).type === 'error') break
    }
    const lost = () => reader.frames.find((frame) => frame.type === 'error' && frame['subscription'] === 0)
    return { taken, lost }
  }
  return { node, open, post, socket, hoard, gauge: (name: GaugeName) => node.node.status().gauges[name] ?? 0 }
}

const smallMemory = { limits: { core: { maxMemory: 2 ** 22 } } }
const names = (prefix: string, count: number) => (i: number) => ({
  channels: range(count).map((n) => `${prefix}:${i}:${n}`),
})
const inboxes = (batch: number) => ({
  messages: range(50).map((i) => ({ channel: `user:${batch}:${i}`, message: {} })),
})
const evicted = { error: { code: 'too_many_requests', limit: 'user_quota', message: /heaviest user/ } }

for (const sub of ['app:backend', undefined])
  test(`a subscriber that has filled the memory is evicted for a publisher with the sub ${sub}`, async (t) => {
    const { post, hoard } = await start(t, smallMemory)
    const eve = await hoard(await tokenOf('eve', { subscribe: 'metric:*' }), names('metric', 100))
    const backend = await tokenOf(sub)
    for (const batch of range(10)) t.equal((await post(backend, 'publish', inboxes(batch))).status, 200)
    t.match(await eve.lost(), evicted)
  })

test('anonymous clients at one address are not refused for what another user holds', async (t) => {
  const { hoard, gauge } = await start(t, smallMemory)
  const eve = await hoard(await tokenOf('eve'), names('metric', 100))
  t.equal((await hoard(await tokenOf(), names('page', 10), 50)).taken, 50)
  t.equal(gauge('subscribers'), 50 + eve.taken - 7, 'the heaviest user loses only the 7 subscriptions that are needed')
})

for (const isFollowed of [true, false])
  test(`patterns that grow with the channels of others are evicted, ${isFollowed ? 'in use' : 'idle'}`, async (t) => {
    const { post, hoard, gauge } = await start(t, smallMemory)
    const eve = await tokenOf('eve')
    const wanted = (i: number) => ({ patterns: range(8).map((n) => `${'user:'.slice(0, i)}*${'*'.repeat(n)}`) })
    if (isFollowed) await hoard(eve, wanted, 6)
    else for (const i of range(6)) t.equal((await post(eve, 'poll', { ...wanted(i), timeout: 0 })).status, 200)
    for (const batch of range(25)) t.equal((await post(apiKey, 'publish', inboxes(batch))).status, 200)
    compare(t, gauge('memory_bytes'), '<', 0.85 * 2 ** 22)
  })

for (const limit of ['maxSubscribers', 'maxSubscriptions'])
  test(`${limit}: the heaviest user is evicted first, and cannot reclaim the capacity`, async (t) => {
    const { hoard, gauge } = await start(t, { limits: { core: { [limit]: 20 } } })
    const eve = await hoard(await tokenOf('eve'), names('a', 1))
    for (const i of range(8)) t.equal((await hoard(await tokenOf(`user${i}`), names('a', 1), 1)).taken, 1)
    t.match(await eve.lost(), evicted)
    t.equal((await hoard(await tokenOf('eve'), names('a', 1))).taken, 0)
    t.equal(gauge('subscribers'), 18)
  })

test('equal users of a full node do not evict each other', async (t) => {
  const { hoard } = await start(t, { maxTenantShare: 100, limits: { core: { maxSubscribers: 9 } } })
  const taken: number[] = []
  for (const i of range(5)) taken.push((await hoard(await tokenOf(`user${i}`), names('a', 1), 3)).taken)
  t.strictSame(taken, [3, 3, 3, 0, 0])
})

for (const sub of ['eve', undefined])
  test(`the push connections of a token with the sub ${sub} are evicted for another user`, async (t) => {
    const { socket } = await start(t, { maxStreamingConnections: 5 })
    const eve = await tokenOf(sub)
    const oldest = socket(eve)
    await oldest.opened
    for (const _ of range(4)) await socket(eve).opened
    t.equal((await socket(await tokenOf('bo'), '?channel=a').frames.nth(0)).type, 'subscribed')
    t.match(await oldest.frames.nth(0), evicted)
    t.equal(await socket(eve).refused, 503)
  })

test('unfinished bodies are evicted for the body of another user', async (t) => {
  const { open, post } = await start(t, { limits: { http: { maxInboundBytes: 1_000_000, maxBatchBytes: 300_000 } } })
  const head = ['Content-Type: application/json', 'Content-Length: 20000', bearer(await tokenOf('eve'))]
  const statuses: number[] = []
  for (const _ of range(45)) {
    const connection = (await open()).send('POST', '/main/bus/publish', undefined, head).write(' '.repeat(19_999))
    connection.reply().then(
      ({ status }) => statuses.push(status),
      () => {},
    )
  }
  await until('the last bodies are refused', () => statuses.length >= 5)
  const large = { channel: 'a', message: { text: 'x'.repeat(280_000) } }
  t.equal((await post(await tokenOf('bo'), 'publish', large)).status, 200)
  await until('an older body is evicted', () => statuses.includes(429))
})

test('the library continues a subscription that was evicted, and misses nothing', async (t) => {
  const run = async (transport: 'ws' | 'sse' | 'poll'): Promise<void> => {
    const { node, post, socket, gauge } = await start(t, { limits: { core: { maxSubscriptions: 5 } } })
    const bus = connect({
      ...unhurried,
      servers: [node.url],
      transport,
      token: await tokenOf('eve'),
      onError: () => {},
    })
    t.teardown(() => bus.close())
    const received: unknown[] = []
    await bus.subscribe([...'abcde'], ({ message }) => void received.push(message?.['n'])).ready
    await until('the subscription waits', () => gauge('subscriptions') === 5)
    const other = socket(await tokenOf('bo'), '?channel=z')
    await other.frames.nth(0)
    t.equal(gauge('subscriptions'), 1)
    for (const n of range(3)) t.equal((await post(apiKey, 'publish', { channel: 'a', message: { n } })).status, 200)
    other.close()
    await until('all messages have arrived', () => received.length >= 3)
    t.strictSame(received, [0, 1, 2], transport)
  }
  await Promise.all([run('ws'), run('sse'), run('poll')])
})

test('a token without sub shares no keys with an API key, nor with a token for other channels', async (t) => {
  const { post } = await start(t)
  const publish = (token: string, channel: string) => post(token, 'publish', { channel, key: 'order-17', message: {} })
  t.equal((await publish(await mint({ publish: 'guestbook' }), 'guestbook')).status, 200)
  t.equal((await publish(apiKey, 'orders')).status, 200)
  t.equal((await publish(await tokenOf(), 'invoices')).status, 200)
  t.equal((await publish(await mint({ publish: 'guestbook', jti: 'renewed' }), 'guestbook')).duplicate, true)
  const another = { channel: 'guestbook', key: 'order-17', message: { from: 'another guest' } }
  t.equal((await post(await mint({ publish: 'guestbook' }), 'publish', another)).status, 409)
  for (const sub of ['api-key', 'no-sub:0']) t.equal((await publish(await tokenOf(sub), 'a')).status, 401)
})

test('a producer without sub is recognized after its token was renewed with other permissions', async (t) => {
  const { post } = await start(t)
  const body = { channel: 'a', message: {}, producer: 'p'.repeat(16), sequence: 0 }
  t.equal((await post(await mint({ publish: 'a' }), 'publish', body)).status, 200)
  t.equal((await post(await mint({ publish: ['a', 'b'] }), 'publish', body)).duplicate, true)
})

test('the publish rate counts bytes, also those of refused requests', async (t) => {
  const { post, socket } = await start(t, { publishRate: 1, publishBurst: 10 })
  const message = { text: 'x'.repeat(500_000) }
  const small = { channel: 'typing', message: {} }
  const bodies = { 200: { ...small, message }, 403: { channel: 'b', message }, 400: { messages: [{ message }] } }
  for (const [status, body] of Object.entries(bodies)) {
    const token = await mint({ sub: status, publish: 'typing' })
    t.equal((await post(token, 'publish', body)).status, Number(status))
    t.equal((await post(token, 'publish', small)).error?.limit, 'publish_rate')
  }
  const token = await mint({ sub: 'socket', publish: 'typing' })
  const reader = socket(token)
  await reader.send({ type: 'publish', id: 1, ...bodies[403] })
  await reader.frames.nth(0)
  t.equal((await post(token, 'publish', small)).status, 429)
})
