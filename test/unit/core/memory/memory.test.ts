// What the memory gauge counts, that all of it comes back, and what is reclaimed from the heaviest user.
import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { tenantLimits } from '../../../../src/core/jetstream/jetstream-log.js'
import { slabRows } from '../../../../src/core/log/arena.js'
import type { ByteSlice } from '../../../../src/core/log/record.js'
import { costs, includedFloors } from '../../../../src/core/memory/usage.js'
import { maintenanceLimits } from '../../../../src/core/retention/channel-registry.js'
import { missing } from '../../../../src/shared/missing.js'
import { SharedLimit } from '../../../../src/shared/quota.js'
import { leaveOf } from '../../../scenarios/presence.js'
import { ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { LastValueCluster } from '../../../scenarios/support/last-value-cluster.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, nodeId, SingleNode } from '../../../support/single-node.js'

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

const measureGrowth = (node: SingleNode, action: () => unknown): number => {
  const before = node.gauge('memory_bytes')
  action()
  return node.gauge('memory_bytes') - before
}

test('accounts, channels, messages and matches each count once', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const costOf = (channel: string): number => measureGrowth(node, () => node.publish(message(channel, 1)))
  node.poll('now', [patternName('m*')], { isPush: true })
  const idle = node.gauge('memory_bytes')
  const withChannel = costs.message + costs.channel + 1
  t.strictSame(['a', 'a', 'b', 'm'].map(costOf), [
    withChannel + costs.account,
    costs.message,
    withChannel,
    withChannel + costs.match,
  ])
  node.pass(15_000)
  t.equal(node.gauge('memory_bytes'), idle)
  t.equal(node.engine.status(node.now).counters['evicted'], 4)
  t.end()
})

test('the content of a presence record counts as memory, and its replacement is no eviction', (t) => {
  const node = new SingleNode()
  const write = (bytes: number) => node.publish({ ...leaveOf('ann', 'tab'), tail: 'x'.repeat(bytes) })
  write(1)
  t.equal(
    measureGrowth(node, () => write(1001)),
    1000,
  )
  t.equal(node.engine.status(node.now).counters['evicted'], 0)
  t.end()
})

test('nothing is left of a user whose messages, polls and patterns have ended', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const { usage, orderedLog } = node.engine.channels[0] ?? missing()
  const keyed = message('a1', 1, { key: 'k', publisher: 'ann' })
  node.publish([keyed, keyed, message('a2', 2)], { principal: 'ann' })
  for (const principal of ['bo', 'cy', undefined])
    node.poll('now', [patternName('a*'), 'b'], { subscriber: { principal }, waitMs: 1000 })
  node.pass(70_000)
  t.strictSame(
    [...usage.byPrincipal.principals, ...usage.maintenance.principals, ...usage.channels.usageByPrincipal.principals],
    [],
  )
  t.equal(orderedLog.records.count, 0)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})

test('restarts of a busy peer with a few long-lived messages do not add tables of records', (t) => {
  const cluster = new LastValueCluster('ab', { channelRetention: ['user=1000:1h'], retentionCount: 4 * slabRows })
  const tables = range(3).map(() => {
    cluster.publish('b', ...range(2 * slabRows).map((n) => message(n % 500 === 0 ? 'user' : 'busy', n)))
    cluster.restart('b', 'a')
    cluster.net.pass(1500)
    return cluster.node('a').engine.channels[0]?.orderedLog.records.size
  })
  t.equal(cluster.node('a').texts('user').length, 15)
  t.strictSame(tables, [3, 3, 3])
  t.end()
})

test('the floors that restarts add to a channel are charged to its publisher, until they are gone', (t) => {
  const cluster = new LastValueCluster('ab', { channelRetention: ['user=1:5s', 'other=1:5s'] })
  const { usage } = cluster.node('a').engine.channels[0] ?? missing()
  const charges = range(includedFloors + 2).map(() => {
    cluster.publish('b', message('user', 1), message('user', 2))
    cluster.restart('b', 'a')
    cluster.net.pass(300)
    const channel = cluster.node('a').engine.channels[0]?.find('main', 'user')
    return [channel?.floors.size, (channel?.heapBytes ?? 0) - costs.channel - 'user'.length]
  })
  const floors = range(includedFloors + 2).map((n) => n + 1)
  t.strictSame(
    charges,
    floors.map((count) => [count, Math.max(0, count - includedFloors) * costs.floor]),
  )
  t.equal(usage.eviction.channels.amount, usage.memory.used, 'eviction knows whose memory it is')
  cluster.net.pass(20_000)
  t.strictSame([cluster.node('a').gauge('memory_bytes'), usage.eviction.channels.amount], [0, 0])
  t.end()
})

test('a channel that is removed with all its floors is released only once', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const channels = node.engine.channels[0] ?? missing()
  for (const n of range(includedFloors + 1))
    channels.applyFloor(channels.orderedLog.add(nodeId(n)), { tenant: 'main', channel: 'a', seq: 1 }, node.ms)
  channels.sweep(node.ms)
  t.equal(node.gauge('memory_bytes'), costs.channel + 1 + costs.account + costs.floor)
  channels.sweep(node.ms + 4000)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})

test('the id that comes with the floor of another node counts as memory, until the floor is gone', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const channels = node.engine.channels[0] ?? missing()
  const floor = { tenant: 'main', channel: 'a', seq: 1, id: 'x'.repeat(2000) }
  channels.applyFloor(channels.orderedLog.add(nodeId(0)), floor, node.ms)
  channels.sweep(node.ms)
  t.equal(node.gauge('memory_bytes'), costs.channel + 1 + costs.account + floor.id.length)
  channels.sweep(node.ms + 4000)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})

test('removed channels and patterns match nothing any more', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const staying = node.poll('now', [patternName('c*')], { waitMs: 100_000 })
  node.poll('now', [patternName('a*')], { waitMs: 0 })
  node.publish(message('b', 1))
  node.pass(70_000)
  t.equal(
    measureGrowth(node, () => node.poll('now', [patternName('b*')], { waitMs: 0 })),
    costs.channel + 3,
  )
  node.publish(message('c', 1))
  t.strictSame(staying.texts, [1])
  t.equal(
    measureGrowth(node, () => node.publish(message('a', 1))),
    costs.channel + 1 + costs.message,
  )
  t.end()
})

test('polls of ever new channels take no more memory, even between two sweeps', (t) => {
  const node = new SingleNode()
  for (const i of range(10)) node.step({ type: 'cancel', subscriber: node.poll('now', [`${i}`]).subscriber })
  t.equal(node.gauge('memory_bytes'), costs.channel + 1)
  t.end()
})

test('a channel that a subscriber keeps open stays charged to the user who created it', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  node.publish(message('a', 1), { principal: 'ann' })
  node.poll('now', ['a'], { isPush: true })
  node.pass(15_000)
  t.equal(node.gauge('channels'), 0)
  node.publish(message('a', 2), { principal: 'bo' })
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('a closed tenant leaves all its capacity to the next one', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.start('one', { retentionBytes: 10_000, maxChannels: 100 })
  const fill = (tenant: string) => {
    for (const i of range(100)) {
      node.publish(message(`${i % 50}`, 'x'.repeat(200), { tenant }))
      node.receiveEvents()
    }
    return node.engine.status(node.now).gauges
  }
  const first = fill('one')
  site.pass(tenantLimits.idleMs + 2000, 1000)
  t.equal(node.engine.status(node.now).gauges['memory_bytes'], 0)
  t.strictSame(fill('two'), first)
  t.end()
})

for (const limit of [{ maxSubscribers: 20 }, { maxSubscriptions: 20 }, { maxMemory: 2 ** 17 }])
  test(`the oldest poll of the heaviest user is evicted at ${Object.keys(limit)}`, (t) => {
    const node = new SingleNode(limit)
    const open = (principal: string, i: number) => node.poll('now', [`${principal}${i}`], { subscriber: { principal } })
    const eve = range(40)
      .map((i) => open('eve', i))
      .filter(({ refusal }) => !refusal)
    const others = range(5).map((i) => open('bob', i))
    t.strictSame(
      others.flatMap(({ refusal }) => refusal ?? []),
      [],
    )
    t.equal(eve[0]?.refusal, 'too_many_requests')
    t.equal(eve.at(-1)?.refusal, undefined)
    t.equal(node.engine.waiting, [...eve, ...others].filter(({ refusal }) => !refusal).length)
    t.strictSame(node.engine.audit(), [])
    t.end()
  })

test('idle patterns of the heaviest user are evicted, and those with subscribers stay', (t) => {
  const maxMemory = 146 * costs.channel
  const node = new SingleNode({ maxMemory })
  const open = (principal: string, i: number) =>
    node.poll('now', [patternName(`${principal}${i}:*`)], { subscriber: { principal }, waitMs: 0 })
  for (const i of range(100)) open('eve', i)
  const shared = node.poll('now', [patternName('eve0:*')])
  t.strictSame(
    range(30).flatMap((i) => open('bob', i).refusal ?? []),
    [],
  )
  compare(t, node.gauge('memory_bytes'), '<', 0.6 * maxMemory)
  node.publish(message('eve0:a', 1))
  t.strictSame(shared.texts, [1])
  t.end()
})

test('ordinary channels do not count towards the limit on patterns, and a trusted client has no such limit', (t) => {
  const node = new SingleNode()
  const { withStates, overlappingPatterns } = maintenanceLimits
  t.equal(
    node.publish(
      range(withStates + 1).map((i) => message(`c${i}`, i)),
      { principal: 'ann' },
    )?.ok,
    true,
  )
  const patterns = [...range(overlappingPatterns + 1).map((i) => `a*${i}`), 'z*'].map(patternName)
  t.equal(node.poll('now', [patternName('b*')], { subscriber: { principal: 'ann' } }).refusal, undefined)
  t.equal(node.poll('now', patterns, { subscriber: { principal: 'ann' } }).refusal, 'too_many_requests')
  t.equal(node.poll('now', patterns).refusal, undefined)
  t.end()
})

test("a publisher's oldest messages are evicted first, whichever node has accepted them", (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { retentionBytes: 5000 }) as [ScriptedNode, ScriptedNode]
  for (const n of range(80)) {
    const node = n % 7 < 4 ? a : b
    node.publish(message('a', n))
    net.pass(10)
    const texts = a.texts()
    if (n % 10 === 9) t.strictSame(texts, range(n + 1).slice(-texts.length))
  }
  compare(t, a.texts().length, '<', 60)
  net.pass(1000)
  t.equal(a.reports.filter(({ event }) => event === 'messages_evicted').length, 1, 'the log says so once a minute')
  t.end()
})

test('the capacity that a node offers is that of its fullest tenant', (t) => {
  const limit = new SharedLimit(100, 0.5)
  limit.add('large', 30)
  limit.add('small', 10)
  t.equal(limit.minCapacity, 15)
  t.equal(new SingleNode({ maxMemory: 2 ** 20 }).gauge('capacity_memory'), 172)
  t.end()
})

test('keys have a share of the memory', (t) => {
  const node = new SingleNode({ maxMemory: 400 * costs.key })
  for (const i of range(200)) node.publish(message('a', i, { key: `${i}` }))
  compare(t, node.gauge('keys'), '<=', 100)
  t.end()
})

test('last values fill their share by their size, and can still be replaced when it is full', (t) => {
  const node = new SingleNode({ retentionBytes: 100_000, channelRetention: ['v*=newest:1d'] })
  const write = (i: number, bytes = 8000) => node.publish(message(`v${i}`, 'x'.repeat(bytes)))?.ok
  t.equal(range(20).filter((i) => write(i)).length, 7)
  t.equal(write(0), true)
  t.equal(write(1, 1), true)
  t.match(node.publish(message(joinNames(['a', 'v0']), 1)), { code: 'bad_request' })
  t.end()
})

test('a lowered retention limit evicts in steps that do not stop publishers, and can rise again', (t) => {
  const node = new SingleNode({ maxUnacknowledgedBytes: 10_000 })
  const large = message('a', 'x'.repeat(790))
  for (let n = 0; n < 100; n++) node.publish(large)
  while (node.engine.retentionLimit > 20_500) {
    node.step({ type: 'retain', bytes: 20_500 })
    t.ok(node.publish(large)?.ok)
  }
  t.equal(node.gauge('retained_messages'), 20)
  node.step({ type: 'retain', bytes: 50_500 })
  for (let n = 0; n < 100; n++) node.publish(large)
  t.equal(node.gauge('retained_messages'), 50)
  t.end()
})

test('one user cannot subscribe beyond the memory that is reserved for it, by name or by pattern', (t) => {
  const node = new SingleNode({ maxUserMemory: 20_000, maxMemory: 2 ** 22, maxStepWork: 100 })
  const names = range(1000).map((n) => `a${n}`)
  for (const name of names) node.publish(message(name, 1))
  const isRefused = (principal: string | undefined, channels: string[]): boolean => {
    node.effects = []
    node.poll('now', channels, { subscriber: { principal }, waitMs: 1000 })
    node.resume()
    return node.effects.some(({ type }) => type === 'refuse')
  }
  t.notOk(isRefused('ann', names.slice(0, 16)))
  t.equal(
    node.engine.measureMemory().heavySubscriberBytes,
    costs.subscriber + 16 * (costs.subscription + costs.channel),
  )
  t.ok(isRefused('ann', ['b']), 'by name')
  t.notOk(isRefused(undefined, names.slice(0, 30)))
  t.ok(isRefused('bo', [patternName('a*')]))
  t.end()
})

test('an evicted payload stays readable for the effects of its step, and is freed in the next step', (t) => {
  const node = new SingleNode({ retentionCount: 1 })
  node.publish(message('a', 'x'.repeat(300_000)))
  const tail = node.engine.channels[0]?.orderedLog.origins[0]?.at(1)?.borrow().tail as ByteSlice
  t.ok(node.engine.measureMemory().contentBytes > 300_000)
  node.publish(message('a', 'small'))
  t.equal(tail.bytes.length, tail.length)
  t.ok(node.engine.measureMemory().contentBytes < 1000)
  node.step({ type: 'tick' })
  t.equal(tail.bytes.length, 0)
  t.end()
})

test('the channels that a backend has published to do not count as its subscriptions', (t) => {
  const node = new SingleNode({ maxUserMemory: 20_000, maxMemory: 2 ** 22 })
  for (const n of range(100)) node.publish(message(`a${n}`, 1), { principal: 'backend' })
  t.equal(node.engine.measureMemory().heavySubscriberBytes, 0)
  node.poll('now', ['cancel'], { subscriber: { principal: 'backend' } })
  t.notOk(node.effects.some(({ type }) => type === 'refuse'))
  t.end()
})

test('a node retains at most `maxMessages` messages', (t) => {
  const node = new SingleNode({ maxMessages: 100 })
  for (const n of range(200)) node.publish(message('a', n))
  t.equal(node.gauge('retained_messages'), 100 - Math.ceil(costs.account / costs.message))
  t.end()
})

test('a user who floods several retention rules evicts no message of a light user', (t) => {
  const channelRetention = ['notes:*=100000', 'chat:*=100000', 'typing:*=100000']
  const padding = 'x'.repeat(1000)
  // The backend is the largest publisher in the flooded rules, and must not hide the user there.
  for (const backendCount of [0, 100]) {
    const node = new SingleNode({ retentionBytes: 2 ** 20, channelRetention })
    const send = (channel: string, publisher: string): void =>
      void node.publish(message(channel, padding, { publisher }))
    for (const n of range(500)) send(`notes:${n % 50}`, `user ${n % 50}`)
    for (const n of range(2 * backendCount)) send(n % 2 ? 'chat:all' : 'typing:all', 'api-key')
    for (const n of range(3000)) send(n % 2 ? 'chat:eve' : 'typing:eve', 'eve')

    const retained = range(50).flatMap((user) => node.poll('earliest', [`notes:${user}`]).delivery?.messages ?? [])
    t.equal(retained.length, 500, `beside ${backendCount} messages of a backend`)
  }
  t.end()
})

test("a user who creates channels under several rules evicts no light user's channel", (t) => {
  const node = new SingleNode({ maxChannels: 1000, channelRetention: ['notes:*=10', 'chat:*=10', 'typing:*=10'] })
  for (const n of range(400)) node.publish(message(`notes:${n}`, 1, { publisher: `user ${n}` }))
  for (const n of range(3000)) {
    node.publish(message(`${n % 2 ? 'chat' : 'typing'}:${n}`, 1, { publisher: 'eve' }))
    node.pass(1)
  }
  t.equal(range(400).flatMap((n) => node.poll('earliest', [`notes:${n}`]).delivery?.messages ?? []).length, 400)
  t.end()
})
