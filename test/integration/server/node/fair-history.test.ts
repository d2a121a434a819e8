// One user's messages and channels never evict the history of others. All requests go over HTTP with real tokens.
import { test } from 'tap'
import type { GaugeName } from '../../../../src/core/metric-names.js'
import { signToken, type TokenClaims } from '../../../../src/index.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { expectStatus } from '../../../support/request.js'
import { agreed, type Batch, joinList, secret, startNode, type TestOptions } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const jwtSecret = 'k'.repeat(32)
const access = { auth: 'jwt', jwtSecret, secret } as const
const bob = { sub: 'bob', subscribe: '*', publish: '*', tenants: '*', patterns: true }

const post = async ({ url }: NodeRuntime, path: string, claims: TokenClaims, body: object): Promise<Batch> => {
  const headers = { 'content-type': 'application/json', authorization: `Bearer ${await signToken(claims, jwtSecret)}` }
  const response = await expectStatus(fetch(url + path, { method: 'POST', headers, body: JSON.stringify(body) }))
  return (await response.json()) as Batch
}

const read = (node: NodeRuntime, tenant: string, channels: readonly string[], cursor?: string): Promise<Batch> =>
  post(node, `/${tenant}/bus/poll`, bob, { channels, cursor, timeout: 0 })

const gauge = (node: NodeRuntime, name: GaugeName): number => node.status().gauges[name] ?? Number.NaN

test('large messages of one user evict only its own history, also at a new member and an observer', async (t) => {
  const options: TestOptions = { ...access, retentionBytes: 2 ** 23, channelRetention: ['metric:*=newest'] }
  const first = await startNode(t, { ...options, name: 'first' })
  const { cursor } = await read(first, 'main', ['chat'])
  for (const tenant of ['main', 'other'])
    for (const channel of ['chat', 'metric:cpu'])
      await post(first, `/${tenant}/bus/publish`, bob, { channel, message: {} })
  const flood = async (node: NodeRuntime): Promise<void> => {
    const body = { channel: 'typing', message: { text: 'x'.repeat(1_000_000) } }
    for (let i = 0; i < 12; i++) await post(node, '/main/bus/publish', { sub: 'eve', publish: 'typing' }, body)
  }
  await flood(first)
  const second = await startNode(t, { ...options, name: 'second', join: joinList(first) })
  await agreed([first, second])
  const observer = await startNode(t, { ...options, name: 'observer', observe: [first.address] })
  await until('the observer is ready', () => observer.ready)
  await flood(observer)
  for (const node of [first, second, observer]) {
    for (const tenant of ['main', 'other']) {
      const { messages, gap } = await read(node, tenant, ['chat', 'metric:cpu'], cursor)
      t.equal(messages.length, 2, `${tenant} at ${node.name}`)
      t.equal(gap, undefined)
    }
    t.equal((await read(node, 'main', ['typing'], cursor)).gap, true)
  }
})

test('an eviction between two pages of `last` is a gap, at another node too', async (t) => {
  const options: TestOptions = { ...access, retentionCount: 3 }
  const first = await startNode(t, { ...options, name: 'first' })
  const publish = (channel: string, count: number): Promise<Batch> =>
    post(first, '/main/bus/publish', bob, { messages: new Array(count).fill({ channel, message: {} }) })
  await publish('quiet', 3)
  await publish('busy', 4)
  const second = await startNode(t, { ...options, name: 'second', join: joinList(first) })
  await agreed([first, second])
  const channels = ['quiet', 'busy']
  const { cursor } = await post(first, '/main/bus/poll', bob, { channels, cursor: 'last:3', limit: 1 })
  for (const node of [first, second]) t.equal((await read(node, 'main', channels, cursor)).gap, undefined)
  await publish('quiet', 2)
  await until('both have evicted', () => second.status().counters.evicted === 2)
  for (const node of [first, second]) t.equal((await read(node, 'main', channels, cursor)).gap, true)
})

test('messages to 1,000 channels that expire together are all removed, without a gap', async (t) => {
  const node = await startNode(t, access)
  const eve = { sub: 'eve', publish: 'user:eve:*', subscribe: 'user:eve:*', patterns: true }
  const channels = Array.from({ length: 1000 }, (_, i) => `user:eve:${i}`)
  const patterns = Array.from({ length: 30 }, (_, i) => `user:eve:*${i}`)
  const { cursor } = await post(node, '/main/bus/poll', eve, { patterns, timeout: 0 })
  const endMs = performance.now() + 2000
  for (let i = 0; i < 50; i++) {
    const ttl = Math.max(1, endMs - performance.now()) / 1000
    await post(node, '/main/bus/publish', eve, { channels, message: {}, ttl })
  }
  await until('all have gone', () => gauge(node, 'retained_messages') === 0)
  const answer = await read(node, 'main', ['user:eve:999'], cursor)
  t.strictSame(answer.messages, [])
  t.equal(answer.gap, undefined)
})

test('a channel for each job is never refused, and a node that joins knows of the loss', async (t) => {
  const options = { ...access, maxChannels: 2000 }
  const first = await startNode(t, { ...options, name: 'first' })
  const { cursor } = await read(first, 'main', ['chat'])
  await post(first, '/main/bus/publish', bob, { channel: 'chat', message: {} })
  for (let batch = 0; batch < 25; batch++) {
    const messages = Array.from({ length: 100 }, (_, i) => ({ channel: `job:${batch}:${i}`, message: {} }))
    await post(first, '/main/bus/publish', { sub: 'worker', publish: 'job:*' }, { messages })
    await until('there is capacity again', () => gauge(first, 'channels') <= 1500)
  }
  const chat = await read(first, 'main', ['chat'], cursor)
  t.equal(chat.messages.length, 1)
  t.equal(chat.gap, undefined)
  const second = await startNode(t, { ...options, name: 'second', join: joinList(first) })
  await agreed([first, second])
  for (const node of [first, second]) t.equal((await read(node, 'main', ['job:0:0'], cursor)).gap, true)
})
