// The accounts of a store must always agree with what its channels hold.

import { test } from 'tap'
import { Pattern, retentionOf } from '../../../../src/core/channels/channel.js'
import { isJoined, joinNames, patternName } from '../../../../src/core/channels/names.js'
import { recentShare } from '../../../../src/core/memory/accounts.js'
import { costs, type Usage } from '../../../../src/core/memory/usage.js'
import { compare } from '../../../support/compare.js'
import { fc } from '../../../support/seed.js'
import { message } from '../../../support/single-node.js'
import { blockOn, TestStore, times } from '../channels/test-store.js'

const sum = <T>(items: readonly T[], amountOf: (item: T) => number): number =>
  items.reduce((total, item) => total + amountOf(item), 0)

const booksOf = ({ memory, channels, eviction }: Usage) => ({
  memory: memory.used,
  channels: channels.used,
  bytes: eviction.total.bytes,
  heap: eviction.total.heap,
  chargedBytes: eviction.bytes.amount,
  chargedChannels: eviction.channels.amount,
  dead: eviction.emptyChannels.amount,
})

const emptyBooks = booksOf(new TestStore().usage)

/** Computes what the books should say from the channels and the records themselves. */
const recount = ({ channels, orderedLog }: TestStore): typeof emptyBooks => {
  const all = [...channels.all()]
  const used = all.filter((channel) => !(channel instanceof Pattern || channel.isEmpty))
  const kept = orderedLog.origins.flatMap((origin) => [...origin.between(0)]).filter(({ isRetained }) => isRetained)
  const messages = kept.filter(({ isPinned }) => !isPinned)
  const charged = messages.filter(({ isRecent }) => !isRecent)
  const owned = used.filter(({ ring }) => !ring.last?.isPinned)
  const owners = new Set(
    owned.map(({ tenant, ring, publisher, retention }) =>
      JSON.stringify([tenant, retention, ring.last?.publisher ?? publisher]),
    ),
  )
  const patterns = all.filter((channel) => channel instanceof Pattern)
  const matches = sum(patterns, ({ tenant, glob }) =>
    sum(used, (channel) => Number(channel.tenant === tenant && glob.matches(channel.name))),
  )
  return {
    memory:
      sum(all, ({ name }) => costs.channel + name.length) +
      sum(kept, ({ isPinned, size }) => (isPinned ? size : 0)) +
      matches * costs.match +
      owners.size * costs.account,
    channels: used.length,
    bytes: sum(messages, ({ size }) => size),
    heap:
      sum(messages, ({ channel }) => costs.message + (isJoined(channel) ? channel.length * costs.nameCharacter : 0)) +
      new Set(charged.map((entry) => JSON.stringify([entry.tenant, retentionOf(entry), entry.publisher]))).size *
        costs.account,
    chargedBytes: sum(charged, ({ size }) => size),
    chargedChannels: sum(owned, ({ name }) => costs.channel + name.length) + owners.size * costs.account,
    dead: sum(owned, ({ ring }) => (ring.length === 0 ? costs.channel : 0)),
  }
}

const moves = fc.record({
  channel: fc.constantFrom('a1', 'a2', 'a3', 'b', 'presence:a', 'value', joinNames(['a1', 'c'])),
  tenant: fc.constantFrom('main', 'other'),
  publisher: fc.constantFrom('ann', 'bo', 'cy'),
  pattern: fc.constantFrom('a*', '*1', '*'),
  ms: fc.constantFrom(0, 0, 0, 100, 300, 2500),
})

test('the accounts agree with a recount after every change, and are empty once everything has expired', async (t) => {
  const store = new TestStore({
    retentionCount: 2,
    retentionBytes: 1500,
    publishTimeoutMs: 0,
    channelRetention: ['b=3:2s'],
  })
  const [books, recounts] = [[emptyBooks], [emptyBooks]]
  for (const { channel, pattern, ms, ...fields } of await fc.sample(moves, { seed: 1, numRuns: 80 })) {
    const lastValue = channel === 'value' && { lastValue: { untilMs: store.nowMs + 2000 } }
    store.reserve([channel], fields.publisher, fields.tenant)
    store.add(message(channel, 0, { ...fields, ...lastValue }))
    if (ms > 0) store.sweep(ms)
    store.match(pattern)
    books.push(booksOf(store.usage))
    recounts.push(recount(store))
  }
  t.equal(JSON.stringify(books), JSON.stringify(recounts))
  for (let i = 0; i < 3; i++) store.sweep(100_000)
  t.strictSame(booksOf(store.usage), emptyBooks)
  t.strictSame(store.usage.memory.usageByPrincipal.principals, [])
  t.equal(store.channels.lastValues.count, 0)
})

test('a closed store gives back all that it held, and leaves the accounts of other stores alone', (t) => {
  for (const retentionBytes of [1000, 1_000_000]) {
    const closed = new TestStore({ retentionBytes })
    const { usage } = closed
    const [open, unused] = times(2, () => new TestStore({}, usage)) as [TestStore, TestStore]
    open.add(message('a', 0, { tenant: 'other' }))
    closed.reserve(['a', 'unused', 'spare', patternName('*')], 'ann')
    for (const channel of [...times(6, () => 'a'), 'presence:a']) closed.add(message(channel, 0))
    const listed = usage.eviction.uncharged.length
    unused.channels.close()
    t.equal(usage.eviction.uncharged.length, listed)
    closed.channels.close()
    t.strictSame(booksOf(usage), recount(open))
    t.strictSame([usage.byPrincipal.principals, usage.maintenance.principals], [[], []])
    t.strictSame(closed.presence.slice(1), [['presence:a', false]])
    t.equal(usage.eviction.uncharged.length, retentionBytes === 1000 ? 0 : 1, 'only the open store is remembered')
  }
  t.end()
})

test('nothing is remembered of a publisher or a tenant that holds nothing', (t) => {
  const store = new TestStore({ retentionBytes: 500 })
  const { eviction } = store.usage
  const publish = () => {
    for (const publisher of ['ann', 'bo']) store.add(message('a', 0, { publisher }))
    return eviction.channels.largest?.tenant
  }
  const before = publish()
  for (let i = 0; i < 4; i++) store.sweep(5000)
  t.not(publish(), before)
  t.end()
})

test('the newest messages are not charged to their publisher, even if they came in one batch with older ones', (t) => {
  const store = new TestStore({ retentionBytes: 20_000 })
  store.add(blockOn(times(80, () => 'a')))
  const { bytes, total } = store.usage.eviction
  t.equal(bytes.amount, total.bytes * (1 - recentShare))
  t.end()
})

test('small messages are charged for their heap, although a large message makes their size negligible', (t) => {
  const store = new TestStore({ maxMemory: 100_000 })
  store.add(message('file', 'x'.repeat(300_000), { publisher: 'bo' }))
  store.add(
    blockOn(
      times(80, () => 'a'),
      { publisher: 'eve' },
    ),
  )
  t.equal(store.usage.eviction.heap.largest?.publisher, 'eve')
  t.end()
})

test('a long batch is charged over several steps', (t) => {
  const store = new TestStore({ retentionBytes: 100_000, maxStepWork: 10 })
  const { eviction } = store.usage
  store.add(blockOn(times(400, () => 'a')))
  compare(t, eviction.work, '<=', 11)
  t.ok(eviction.isBehind)
  t.end()
})

test('a value is charged to its channel and not to its publisher, and other messages count as no values', (t) => {
  const store = new TestStore()
  const { channels, usage } = store
  for (const text of [1, 2]) store.add(message('value', text, { lastValue: { untilMs: 100 } }))
  t.strictSame(booksOf(usage), recount(store))
  store.add(message('a', 0))
  t.strictSame([channels.lastValues.count, usage.revocations.count], [1, 0])
  t.equal(channels.getOrCreate('main', 'value').value?.seq, 2)
  store.wait('value')
  store.sweep(100)
  t.notOk(
    channels.getOrCreate('main', 'value').isLastValue,
    'without a rule, the channel is ordinary after its value has ended',
  )
  t.end()
})
