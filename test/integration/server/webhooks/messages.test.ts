// Messages as webhooks, on one node. test/interop/outbox/faults.test.ts kills the sender, and backend-features.ts has
// tenants and JetStream.

import { setImmediate as nextTurn } from 'node:timers/promises'
import tap, { type Test, test } from 'tap'
import { backoffLimits } from '../../../../src/core/occupancy/webhook-backoff.js'
import { webhookLimits } from '../../../../src/core/occupancy/webhook-feed.js'
import type { Effect } from '../../../../src/core/step.js'
import { signToken } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import type { ResultHandler } from '../../../../src/server/http/node-handle.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { senderLimits } from '../../../../src/server/webhooks/message-sender.js'
import type { Report } from '../../../../src/shared/report.js'
import { compare } from '../../../support/compare.js'
import { startMessageEndpoint } from '../../../support/message-webhooks.js'
import { jwtSecret } from '../../../support/occupancy.js'
import {
  agreed,
  embed,
  joinList,
  poll,
  secret,
  startNode,
  startNodes,
  type TestOptions,
} from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'
import { quickOccupancy } from '../../../support/webhooks.js'

Object.assign(backoffLimits, { firstRetryMs: 5, maxRetryMs: 5 })
Object.assign(senderLimits, { checkMs: 20, maxTenants: 3 })
tap.jobs = 4

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1)

const clientOf = (t: Test, { url }: NodeRuntime, options: { token?: string; tenant?: string } = {}) => {
  const bus = connect({ ...unhurried, servers: [url], discover: false, ...options })
  t.teardown(() => bus.close())
  return bus
}

const prepare = async (t: Test, options: TestOptions = {}) => {
  const endpoint = await startMessageEndpoint(t)
  const node = await startNode(t, { ...endpoint.options, ...options })
  const reports: Report[] = []
  node.report = (report) => void reports.push(report)
  return { endpoint, node, reports, bus: clientOf(t, node, options.apiKey ? { token: options.apiKey } : {}) }
}

const warns = (node: NodeRuntime, pattern: RegExp): Promise<boolean> =>
  until(`a warning matches ${pattern}`, () => pattern.test(`${node.status().warnings}`))

test('an event has the channel, the id, the verified sender and the payload', async (t) => {
  const { endpoint, node, bus } = await prepare(t, { auth: 'jwt', jwtSecret, apiKey: 'k'.repeat(32) })
  const userOf = async (claims: object) =>
    clientOf(t, node, { token: await signToken({ publish: '*', ...claims }, jwtSecret) })
  const zoe = await userOf({ sub: 'zoë' })
  await bus.publish('inbox:a', { n: 0 })
  await endpoint.receives(0)

  const { id } = await zoe.publishText('inbox:ä', '{"sender":"admin","big":12345678901234567890,"text":"😀"}')
  await zoe.publish('other', { n: -1 })
  await zoe.publish('inbox:a', { n: -2 }, { ephemeral: true })
  await zoe.publish(['inbox:a', 'inbox:b', 'secret'], {})
  await (await userOf({})).publish('inbox:a', new Uint8Array([0, 255]))
  await bus.publish('inbox:a', { n: 1 })
  await endpoint.receives(1)

  const [gap, first, ...events] = endpoint.events
  t.strictSame(gap, { type: 'gap', tenant: 'main', reason: 'no_position' })
  t.equal(first?.sender, 'api-key')
  t.match(events, [
    { type: 'message', tenant: 'main', channel: 'inbox:ä', id, sender: 'zoë', message: { text: '😀' } },
    { channel: 'inbox:a', channels: { length: 2, 0: 'inbox:a', 1: 'inbox:b' }, sender: 'zoë' },
    { base64: 'AP8=' },
    { message: { n: 1 } },
  ])
  t.strictSame([events.length, events[1]?.message, events[2]?.sender], [4, {}, undefined])
  t.match(endpoint.bodies.join(), '"big":12345678901234567890')
})

test('the member lists of presence rooms are not posted', async (t) => {
  const { endpoint, bus } = await prepare(t, { webhookChannels: ['*'] })
  const room = bus.presence('room', { member: 'ann' })
  await until('ann is listed', () => room.members.length === 1)
  await bus.publish('a', { n: 1 })
  await endpoint.receives(1)
  t.equal(endpoint.events.length, 2)
})

test('an endpoint that hangs delays no subscriber and no online status, and then catches up', async (t) => {
  const { endpoint, bus } = await prepare(t, quickOccupancy)
  const release = Promise.withResolvers<number>()
  endpoint.respond = (body) => (body.includes('"message"') ? release.promise : 204)
  const received: unknown[] = []
  await bus.subscribe(['inbox:a', 'feed:a'], ({ message }) => void received.push(message?.['n'])).ready
  await Promise.all(numbers(900).map((n) => bus.publish('inbox:a', { n, text: 'x'.repeat(200) })))
  await until('online status arrives', () => endpoint.events.some(({ type }) => type === 'occupied'))
  await until('the subscriber has all', () => received.length === 900)
  t.strictSame(endpoint.seenIn(), [])

  release.resolve(204)
  await endpoint.receives(900)
  t.strictSame(endpoint.seenIn(), ['no_position', ...numbers(900)])
  const largest = Math.max(...endpoint.bodies.map((body) => body.length))
  compare(t, largest, '<=', webhookLimits.batchBytes)
  compare(t, largest, '>', webhookLimits.batchBytes - 1000)
})

test('a retry has no message that has expired or was purged, and a loss is a gap', async (t) => {
  const { endpoint, node, bus, reports } = await prepare(t, { retentionCount: 2 })
  await bus.publish('inbox:a', { n: 1 })
  await endpoint.receives(1)
  const whileDown = async (last: number, change: () => Promise<unknown>): Promise<void> => {
    endpoint.respond = () => 503
    await change()
    await bus.publish('inbox:last', { n: last })
    const attempts = endpoint.bodies.length
    await until('two further attempts', () => endpoint.bodies.length >= attempts + 2)
    endpoint.respond = () => 204
    await endpoint.receives(last)
  }
  await whileDown(2, async () => {
    await bus.publish('inbox:a', { n: -1 }, { ttlMs: 1 })
    await bus.publish('inbox:b', { n: -2 })
    await warns(node, /status 503/)
    await bus.purge({ channels: 'inbox:b' })
  })
  await whileDown(5, () => Promise.all([-3, 3, 4].map((n) => bus.publish('inbox:c', { n }))))
  t.strictSame(endpoint.seenIn(), ['no_position', 1, 'purged', 2, 'evicted', 3, 4, 5])
  t.match(
    reports.filter(({ event }) => event === 'webhook_gap'),
    [{ detail: { tenant: 'main', reason: 'purged' } }, { detail: { reason: 'evicted' } }],
  )
  await until('all is counted', () => node.status().counters.webhook_messages === 5)
  t.equal(node.status().counters.webhook_gaps, 2)
})

test('a message that is always refused is named, and blocks only the later ones of its tenant', async (t) => {
  const { endpoint, node, bus, reports } = await prepare(t)
  endpoint.respond = (body) => (body.includes('poison') ? 500 : 204)
  const published = await Promise.all(
    numbers(20).map((n) => bus.publish('inbox:a', { n, text: n === 12 ? 'poison' : '' })),
  )
  const id = published[11]?.id ?? ''
  await until('the doctor names it', () => `${node.status().warnings}`.includes(`the message ${id} blocks`))
  t.match(reports.at(-1), { event: 'webhook_failed', detail: { id, channel: 'inbox:a', reason: 'status 500' } })
  t.match(node.status().gauges, { webhook_sender: 1, webhook_failing: 1 })
  await clientOf(t, node, { tenant: 'shop' }).publish('inbox:a', { n: 1 })
  await endpoint.receives(1, 'shop')
  t.strictSame(endpoint.seenIn(), ['no_position', ...numbers(11)])

  endpoint.respond = () => 204
  await endpoint.receives(20)
  t.strictSame(endpoint.seenIn(), ['no_position', ...numbers(20)])
  await until('the alert ends', () => node.status().gauges.webhook_failing === 0)
  t.equal(reports.at(-1)?.event, 'webhook_delivered')
})

test("batches shrink to a firewall's limit without a failure", async (t) => {
  const { endpoint, bus, reports } = await prepare(t)
  endpoint.respond = (body) => (body.length > 8192 ? 403 : 204)
  await Promise.all(numbers(300).map((n) => bus.publish('inbox:a', { n })))
  await endpoint.receives(300)
  t.strictSame(endpoint.seenIn(), ['no_position', ...numbers(300)])
  t.strictSame(reports, [])
})

test('the sender heeds Retry-After', async (t) => {
  const { endpoint, node, bus } = await prepare(t)
  endpoint.respond = (body) => (body.includes('"main"') ? 429 : 204)
  endpoint.headers = { 'retry-after': '60' }
  await bus.publish('inbox:a', { n: 1 })
  await warns(node, /status 429\): check the endpoint/)
  const shop = clientOf(t, node, { tenant: 'shop' })
  for (const n of numbers(10)) await shop.publish('inbox:a', { n }).then(() => endpoint.receives(n, 'shop'))
  t.equal(endpoint.bodies.filter((body) => body.includes('"main"')).length, 1)
})

test('a position outlasts the retention of messages, and a failover after it has no gap', async (t) => {
  const endpoint = await startMessageEndpoint(t)
  const [first, second] = await startNodes(t, 3, { ...endpoint.options, retentionSeconds: 1 })
  const bus = clientOf(t, second as NodeRuntime)
  await bus.publish('inbox:a', { n: 1 })
  await endpoint.receives(1)
  const endMs = performance.now() + 4500
  await until('old floors are merged', () => bus.publish('other', {}).then(() => performance.now() > endMs))
  // A position that is saved at the stop would hide one that has expired.
  const step = (first as NodeRuntime).step.bind(first)
  Object.assign(first as NodeRuntime, {
    step: (input: Parameters<typeof step>[0]) => input.type !== 'publish' && step(input),
  })
  await first?.close()
  await until('the second node sends', () => second?.status().gauges.webhook_sender === 1)
  await bus.publish('inbox:a', { n: 2 })
  await endpoint.receives(2)
  t.strictSame(endpoint.seenIn(), ['no_position', 1, 2])
})

test('a node that copies replaced positions reports no gap', async (t) => {
  const { endpoint, node, bus } = await prepare(t, { secret })
  const { cursor } = await poll(node, { channels: ['quiet'], timeout: 0 })
  for (const n of numbers(2)) {
    await bus.publish('inbox:a', { n })
    await endpoint.receives(n)
    await until('the position is saved', () => Number(node.status().counters.published) >= 2 * n)
  }
  const joiner = await startNode(t, { ...endpoint.options, secret, join: joinList(node) })
  await agreed([node, joiner])
  t.notOk((await poll(joiner, { channels: ['quiet'], cursor, timeout: 0 })).gap)
})

test('too many tenants are a failure', async (t) => {
  const { endpoint, node } = await prepare(t)
  for (const tenant of 'abc') await clientOf(t, node, { tenant }).publish('inbox:a', { n: 1 })
  await warns(node, /only the messages of 3 tenants are posted/)
  await endpoint.receives(1, 'b')
  t.strictSame(endpoint.seenIn('c'), [])
})

test('a tenant without messages makes room for a new one', async (t) => {
  const { endpoint, node } = await prepare(t, { retentionSeconds: 1 })
  for (const tenant of 'ab') {
    await clientOf(t, node, { tenant }).publish('inbox:a', { n: 1 })
    await endpoint.receives(1, tenant)
  }
  const [busy, newest] = [clientOf(t, node, { tenant: 'a' }), clientOf(t, node, { tenant: 'c' })]
  await until('the new tenant is posted', async () => {
    await Promise.all([busy, newest].map((bus) => bus.publish('inbox:a', { n: 2 })))
    return endpoint.seenIn('c').includes(2)
  })
  await busy.publish('inbox:a', { n: 3 })
  await endpoint.receives(3, 'a')
  t.equal(endpoint.seenIn('a').lastIndexOf('no_position'), 0, 'the busy tenant has kept its position')
})

test('an embedded node posts messages', async (t) => {
  const endpoint = await startMessageEndpoint(t)
  const node = await embed(t, endpoint.options)
  await node.publish('inbox:a', { n: 1 })
  await endpoint.receives(1)
  t.strictSame(endpoint.seenIn(), ['no_position', 1])
})

test('the patterns need a URL', (t) => {
  t.throws(() => resolveOptions({ webhookChannels: ['a'] }), /^--webhook-channels has no effect without --webhook-url/)
  t.end()
})

test('a pattern needs a channel that is not ephemeral', (t) => {
  const channelRetention = ['pos:log=10', 'pos:*=ephemeral:5s']
  const resolve = (...webhookChannels: string[]) =>
    resolveOptions({ webhookUrl: 'http://127.0.0.1/', webhookSecretFile: 'secret', webhookChannels, channelRetention })
  for (const pattern of ['pos:1', 'pos:north:*']) t.throws(() => resolve('inbox:*', pattern), /would post nothing/)
  t.doesNotThrow(() => resolve('*', 'pos:*', 'pos:log'))
  t.end()
})

test('a node that is full of subscribers posts messages, and does not count its feed', async (t) => {
  const { endpoint, node, bus, reports } = await prepare(t, { limits: { core: { maxSubscribers: 10 } } })
  await bus.publish('inbox:a', { n: 1 })
  await endpoint.receives(1)
  await until('the feed waits', () => node.status().counters.webhook_messages === 1)
  t.match(node.status().gauges, { subscribers: 0, subscriptions: 0 })

  // The feed does not wait while it posts, so the clients can take all places meanwhile.
  const response = Promise.withResolvers<number>()
  endpoint.respond = () => response.promise
  await bus.publish('inbox:a', { n: 2 })
  await until('the request has arrived', () => endpoint.bodies.length === 2)
  const effects: Effect[] = []
  const subscriber = (): ResultHandler => ({ settle: (effect: Effect) => void effects.push(effect) })
  const request = { tenant: 'main', channels: ['a'], from: 'now', limit: 1, waitMs: 3_600_000 } as const
  for (const _ of numbers(20)) node.step({ type: 'subscribe', subscriber: subscriber(), ...request })
  await until('the node is full', () => effects.some(({ type }) => type === 'refuse'))
  response.resolve(204)
  await until('it is accepted', () => node.status().counters.webhook_messages === 2)
  await nextTurn()
  await bus.publish('inbox:a', { n: 3 })
  await endpoint.receives(3)
  t.notOk(reports.some(({ event }) => event === 'webhook_failed'))
})

test('one loss is one gap, although the older messages of another channel fill several batches', async (t) => {
  const { endpoint, bus } = await prepare(t, { channelRetention: ['inbox:short=1'] })
  await bus.publish('inbox:a', { n: 0 })
  await endpoint.receives(0)
  const response = Promise.withResolvers<number>()
  endpoint.respond = () => response.promise
  await bus.publish('inbox:a', { n: -1 })
  await until('the request has arrived', () => endpoint.bodies.length === 2)
  await Promise.all(numbers(900).map((n) => bus.publish('inbox:a', { n, text: 'x'.repeat(200) })))
  for (const n of [-2, 901]) await bus.publish('inbox:short', { n })
  response.resolve(204)
  await endpoint.receives(901)
  t.strictSame(endpoint.seenIn(), ['no_position', 0, -1, 'evicted', ...numbers(901)])
  compare(t, Math.max(...endpoint.bodies.map(({ length }) => length)), '<=', webhookLimits.batchBytes)
})
