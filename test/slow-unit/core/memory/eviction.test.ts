// What is evicted when retained messages and their channels fill the memory, and how much one step removes.
import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { compare } from '../../../support/compare.js'
import { type MessageFields, message, SingleNode } from '../../../support/single-node.js'
import { blockOn, TestStore, times } from '../../../unit/core/channels/test-store.js'

const eve = { publisher: 'eve' }
const bob = { publisher: 'bob' }
const now = { waitMs: 0 }
const tipOf = (node: SingleNode): string => node.poll('now', ['a'], now).cursor
const flood = (node: SingleNode, channel: string, more: MessageFields = eve): unknown =>
  times(200, () => node.publish(message(channel, 'x'.repeat(1000), more)))

for (const limit of [{ retentionBytes: 50_000 }, { maxMemory: 40_000 }])
  test(`only the largest publisher loses messages to ${Object.keys(limit)}`, (t) => {
    const node = new SingleNode(limit)
    const cursor = tipOf(node)
    node.publish(message('chat', 1, bob))
    node.publish(message('chat', 2, { ...eve, tenant: 'other' }))
    flood(node, 'typing')
    t.strictSame(node.poll({ cursor }, ['chat']).texts, [1])
    t.equal(node.poll({ cursor }, ['chat']).delivery?.gap, undefined)
    t.strictSame(node.poll({ cursor }, ['chat'], { tenant: 'other' }).texts, [2])
    t.equal(node.poll({ cursor }, ['typing']).delivery?.gap?.reason, 'evicted')
    node.pass(1000)
    flood(node, 'typing')
    node.pass(2_000_000)
    const reports = node.effects.flatMap((each) => (each.type === 'report' ? each.report : []))
    const evictions = reports.filter(({ event }) => event === 'messages_evicted').map(({ detail }) => detail)
    t.strictSame(
      evictions,
      times(2, () => ({ tenant: 'main', user: 'eve' })),
    )
    t.equal(node.gauge('memory_bytes'), 0)
    t.end()
  })

test('many publishers of one tenant cannot push out the only publisher of a smaller one', (t) => {
  const node = new SingleNode({ retentionBytes: 100_000 })
  node.publish(times(100, (i) => message('chat', i, bob)))
  for (let i = 0; i < 2000; i++) node.publish(message('chat', i, { tenant: 'other', publisher: `user ${i}` }))
  t.equal(node.poll('earliest', ['chat']).texts.length, 100)
  t.end()
})

test('large messages are not evicted when small ones fill the heap', (t) => {
  const node = new SingleNode({ maxMemory: 100_000 })
  node.publish(message('file', 'x'.repeat(500_000), bob))
  flood(node, 'typing')
  t.equal(node.poll('earliest', ['file'], now).texts.length, 1)
  t.end()
})

test('a message that makes its publisher the largest at a full node is still delivered', (t) => {
  const node = new SingleNode({ retentionBytes: 100_000 })
  const chat = (i: number) => node.publish(message('chat', i, { publisher: `user ${i}` }))
  times(600, chat)
  const cursor = tipOf(node)
  node.publish(message('file', 'x'.repeat(5000), bob))
  times(20, chat)
  t.equal(node.poll({ cursor }, ['file']).texts.length, 1)
  times(100, chat)
  t.equal(node.poll({ cursor }, ['file']).delivery?.gap?.reason, 'evicted', 'later it is the first to go')
  t.end()
})

test('a reader without a cursor receives a gap if a message between those that it gets was evicted', (t) => {
  const node = new SingleNode({ retentionBytes: 50_000 })
  node.publish([message('chat', 1, bob), message('chat', 2, eve), message('chat', 3, bob)])
  node.publish([message('state', 'old', bob), message('state', 'new', eve)])
  flood(node, 'typing')
  t.strictSame(node.poll({ last: 3 }, ['chat']).texts, [1, 3])
  t.equal(node.poll({ last: 3 }, ['chat']).delivery?.gap?.reason, 'evicted')
  t.equal(node.poll({ recentMs: 1000 }, ['chat']).delivery?.gap?.reason, 'evicted')
  t.equal(node.poll({ last: 1 }, ['state']).delivery?.gap?.reason, 'evicted')
  t.equal(node.poll({ last: 1 }, ['chat']).delivery?.gap, undefined)
  t.equal(node.poll({ last: 100 }, ['typing']).delivery?.gap, undefined, 'a lost beginning is no hole')
  t.end()
})

const wide = joinNames(times(1000, (i) => `user:eve:${i}`))

for (const [reason, options, more] of [
  ['time to live', {}, { ttlMs: 1000 }],
  ['age', { retentionMs: 1000 }, {}],
] as const)
  test(`messages that reach their ${reason} together are removed over several steps`, (t) => {
    const node = new SingleNode(options)
    for (let i = 0; i < 100; i++) node.publish(message(wide, i, more))
    node.ms += 1000
    node.step({ type: 'tick' })
    t.equal(node.gauge('retained_messages'), 100 - coreDefaults.maxStepWork / 1000)
    if ('ttlMs' in more) t.strictSame(node.poll('earliest', ['user:eve:1'], now).texts, [])
    node.pass(10)
    t.equal(node.gauge('retained_messages'), 0, 'without waiting for the next sweep')
    t.end()
  })

test('the removal of one long channel continues at that channel, and patterns count as work', (t) => {
  const node = new SingleNode({ maxStepWork: 100 })
  for (let i = 1; i <= 8; i++) node.poll('now', [patternName(`a${'*'.repeat(i)}`)], now)
  node.publish(times(500, (i) => message('a', i, { ttlMs: 1000 })))
  node.ms += 1000
  node.step({ type: 'tick' })
  t.equal(node.gauge('retained_messages'), 450)
  node.pass(10)
  t.equal(node.gauge('retained_messages'), 0)
  t.end()
})

test('keys that expire together are forgotten over several steps', (t) => {
  const node = new SingleNode({ maxStepWork: 100, retentionMs: 1000 })
  node.publish(times(500, (i) => message('a', i, { key: `${i}` })))
  node.pass(10_900)
  node.ms += 300
  node.step({ type: 'tick' })
  t.equal(node.gauge('keys'), 400)
  node.pass(10)
  t.equal(node.gauge('keys'), 0)
  t.end()
})

test('large messages evict small ones over several steps, and must wait if eviction falls behind', (t) => {
  const node = new SingleNode({ maxStepWork: 10, retentionBytes: 210_000, maxUnacknowledgedBytes: 50_000 })
  for (let i = 0; i < 900; i++) node.publish(message('a', 'x'.repeat(22)))
  const large = (): boolean | undefined => node.publish(message('b', 'x'.repeat(30_000)))?.ok
  t.equal(large(), true)
  compare(t, node.gauge('retained_messages'), '>', 890)
  t.equal(large(), false)
  node.pass(20)
  compare(t, node.gauge('retained_bytes'), '<=', 210_000)
  t.equal(large(), true)
  t.end()
})

for (const limit of [{ maxMemory: 1_000_000 }, { maxChannels: 500 }])
  for (const retentionMs of [2000, 300_000])
    test(`a flood of new channels that are retained for ${retentionMs} ms never reaches ${Object.keys(limit)}`, (t) => {
      const node = new SingleNode({ ...limit, retentionMs, maxStepWork: 50 })
      const cursor = tipOf(node)
      node.publish(message('chat', 1, bob))
      const outcomes = times(700, (i) => {
        node.pass(10)
        node.effects = []
        return node.publish(message(`job:${i}`, i, eve), { principal: 'eve' })?.ok
      })
      const gapOf = (channel: string, more = {}) => node.poll({ cursor }, [channel], { ...now, ...more }).delivery?.gap
      t.strictSame(new Set(outcomes), new Set([true]))
      t.strictSame(node.poll('earliest', ['job:510']).texts, [510])
      t.strictSame(node.poll('earliest', ['chat']).texts, retentionMs > 7000 ? [1] : [])
      t.equal(gapOf('job:0')?.reason, 'evicted')
      t.equal(gapOf('job:0', { isPush: true })?.reason, 'evicted')
      t.equal(gapOf(patternName('j*:0'))?.reason, 'evicted')
      t.equal(gapOf('quiet'), undefined, 'other names get no false gap')
      t.equal(gapOf('job:0', { tenant: 'other' }), undefined, 'nor do other tenants')
      const first = node.poll({ cursor }, ['chat', 'job:0', 'job:699'], { limit: 1 })
      t.equal(node.poll(first, ['chat', 'job:0', 'job:699'], now).delivery?.gap, undefined, 'the gap is reported once')
      t.strictSame(node.engine.audit(), [])
      t.end()
    })

test('a burst of new channels does not have to wait for the next sweep', (t) => {
  const node = new SingleNode({ maxChannels: 500 })
  const outcomes = times(100, (batch) => {
    node.pass(1)
    return node.publish(times(20, (i) => message(`job:${batch}:${i}`, i)))?.ok
  })
  t.strictSame(new Set(outcomes), new Set([true]))
  t.end()
})

test('when subscribers fill the memory, dead channels are evicted, but messages are not', (t) => {
  const node = new SingleNode({ maxMemory: 1_000_000, retentionMs: 2000 })
  node.publish(times(100, (i) => message(`dead:${i}`, i)))
  node.pass(2500)
  node.publish(times(100, (i) => message(`live:${i}`, i)))
  node.pass(500)
  t.equal(node.gauge('channels'), 200)
  times(140, () => node.poll('now', ['a']))
  node.pass(500)
  t.equal(node.gauge('channels'), 100)
  t.equal(node.gauge('retained_messages'), 100)
  t.end()
})

test('a channel is charged to the publisher of its latest message, even if that message is recent', (t) => {
  const node = new SingleNode({ maxChannels: 100 })
  const names = times(80, (i) => `job:${i}`)
  node.publish(times(900, (i) => message('chat', i, bob)))
  node.publish(message(joinNames(names), 0, { ...bob, ttlMs: 1 }))
  node.publish(message(joinNames(names), 1, eve))
  node.pass(300)
  t.equal(node.gauge('retained_messages'), 900)
  t.equal(node.gauge('channels'), 72)
  t.end()
})

test('the dead channels of many small publishers are evicted before the messages of the largest', (t) => {
  const node = new SingleNode({ maxChannels: 500, retentionMs: 2000 })
  times(350, (i) => node.publish(message(`job:${i}`, i, { publisher: `user ${i % 70}` })))
  node.pass(2500)
  node.publish(times(50, (i) => message(`order:${i}`, i, bob)))
  node.pass(500)
  t.equal(node.gauge('retained_messages'), 50)
  t.equal(node.gauge('channels'), 360)
  t.end()
})

test("when subscribers use half of the memory, one publisher's new channels leave capacity for others", (t) => {
  const node = new SingleNode({ maxMemory: 1_000_000 })
  times(125, () => node.poll('now', ['a']))
  for (let i = 0; i < 500; i++) {
    node.publish(message(`job:${i}`, i, eve))
    node.pass(10)
  }
  t.equal(node.publish(times(10, (i) => message(`inbox:${i}`, i, bob)))?.ok, true)
  t.end()
})

/** Gives a publisher this many channels. The messages of dead channels are evicted immediately. */
const fill = (store: TestStore, publisher: string, count: number, state: 'live' | 'dead'): void => {
  const names = times(count, (i) => `${publisher}:${state}:${i}`)
  store.add(blockOn(names, { publisher }), { acceptedAtMs: state === 'dead' ? -5000 : 0 })
  store.beginStep()
}

test('dead channels are removed over several steps', (t) => {
  const store = new TestStore({ maxChannels: 100, maxStepWork: 16 })
  fill(store, 'eve', 90, 'dead')
  store.usage.eviction.evictChannelsToLimit()
  t.strictSame([store.channels.size, store.usage.eviction.isBehind], [88, true])
  t.end()
})

test('the largest publisher loses its dead channels and then its messages, while others keep a few dead ones', (t) => {
  const store = new TestStore({ maxChannels: 100 })
  fill(store, 'bob', 3, 'dead')
  fill(store, 'eve', 1, 'dead')
  fill(store, 'eve', 72, 'live')
  store.usage.eviction.evictChannelsToLimit()
  t.strictSame(
    store.names.filter((name) => name.includes('dead')),
    times(3, (i) => `bob:dead:${i}`),
  )
  t.equal(store.channels.count, 69)
  t.end()
})

test('a publisher with a third of the channels loses some only when almost no capacity is left', (t) => {
  const kept = [45, 55].map((pinned) => {
    const store = new TestStore({ maxChannels: 100, maxTenantShare: 100 })
    fill(store, 'eve', 40, 'live')
    store.add(blockOn(times(pinned, (i) => `presence:${i}`)))
    store.usage.eviction.evictChannelsToLimit()
    return store.channels.count
  })
  t.strictSame(kept, [40, 35])
  t.end()
})

test('new channels trigger an early sweep only near the limit, and only if their number has grown', (t) => {
  const store = new TestStore({ maxChannels: 200, maxTenantShare: 100 })
  const { eviction } = store.usage
  const add = (prefix: string, count: number): boolean => {
    store.beginStep()
    store.add(blockOn(times(count, (i) => `${prefix}${i}`)))
    return eviction.isBehind
  }
  t.equal(add('a', 80), false)
  add('presence:', 90)
  eviction.evictChannelsToLimit()
  t.strictSame([add('b', 1), add('c', 5)], [false, true])
  t.end()
})

test('evictions are reported at most once a minute', (t) => {
  const store = new TestStore({ retentionBytes: 0 })
  const reported: number[] = []
  for (const nowMs of [0, 59_999, 60_000]) {
    store.add(message('a', 0))
    store.usage.eviction.report({ nowMs, report: () => reported.push(nowMs) })
  }
  t.strictSame(reported, [0, 60_000])
  t.end()
})
