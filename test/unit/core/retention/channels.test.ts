import t from 'tap'
import {
  joinNames,
  joinPresenceName,
  leaseTenantOf,
  type PresenceKind,
  patternName,
} from '../../../../src/core/channels/names.js'
import { formatId } from '../../../../src/core/log/cursor.js'
import { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import { costs } from '../../../../src/core/memory/usage.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { maintenanceLimits } from '../../../../src/core/retention/channel-registry.js'
import { Channels, sweepCountPerStep } from '../../../../src/core/retention/channels.js'
import { compare } from '../../../support/compare.js'
import { message, nodeId } from '../../../support/single-node.js'
import { blockOn, TestStore, times } from '../channels/test-store.js'

t.test('a message whose channel is deleted before its commit goes to the next channel of that name', (t) => {
  const orderedLog = new LamportOrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const channels = new Channels(orderedLog, coreDefaults)
  const before = channels.getOrCreate('main', 'a')
  const accept = (seq: number) => origin.append(message('a', seq), seq, seq, 0, channels)[0]
  const [first, second] = [accept(1), accept(2)]
  t.equal(first.channelRef, before)
  for (let i = 0; i < 2; i++) channels.sweep(0)
  t.equal(channels.find('main', 'a'), undefined, 'nobody waits on it, and it has nothing')
  channels.retain([first], 0)
  const after = channels.find('main', 'a')
  t.ok(after && after !== before)
  t.equal(first.channelRef, after)
  channels.retain([second], 0)
  t.equal(after?.ring.length, 2)
  t.equal(before.ring.length, 0)
  t.equal(channels.size, 1)
  t.end()
})

t.test('an evicted message keeps its key, but not its channels', (t) => {
  const orderedLog = new LamportOrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const channels = new Channels(orderedLog, { ...coreDefaults, retentionBytes: 0 })
  const names = joinNames(Array.from({ length: 1000 }, (_, i) => `user:${i}`))
  const [entry] = origin.append(message(names, 1, { key: 'k', digest: 'd' }), 1, 1, 0)
  orderedLog.advance(entry)
  channels.retain([entry], 0)
  t.ok(entry.isDedupRecord)
  t.equal(entry.channel.length, 1)
  t.end()
})

t.test('a step evicts beyond its work limit rather than let the retained messages grow without bound', (t) => {
  const orderedLog = new LamportOrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const limits = { retentionBytes: 5000, maxUnacknowledgedBytes: 5000, maxStepWork: 1 }
  const channels = new Channels(orderedLog, { ...coreDefaults, ...limits })
  for (let seq = 1; seq <= 50; seq++) {
    const [entry] = origin.append(message('a', 'x'.repeat(1000)), seq, seq, 0)
    orderedLog.advance(entry)
    channels.retain([entry], 0)
  }
  const { excess } = channels.usage.eviction
  compare(t, excess, '>', 0, 'the step leaves some evictions for later')
  t.ok(excess <= limits.maxUnacknowledgedBytes, `the excess of ${excess} bytes is within its limit`)
  t.end()
})

t.test('a repeat gets its own id although the clock has jumped between two messages with one claim', (t) => {
  const orderedLog = new LamportOrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const channels = new Channels(orderedLog, coreDefaults)
  const dedupKey = { user: '', key: 'producer', ackedBelow: 0 }
  const [id] = [10, 5000].map((time, number) => {
    const [entry] = origin.append(message('a', number, { dedupKey, number }), number + 1, time, 0)
    orderedLog.advance(entry)
    entry.positionSource = orderedLog.positionSourceOf(entry)
    channels.retain([entry], 0)
    return formatId(entry)
  })
  t.equal(channels.dedupKeys.find(message('a', 0, { dedupKey, number: 0 }), 0)?.id, id)
  t.end()
})

t.test('a channel is reserved once, and its first principal pays for as long as it exists', (t) => {
  const store = new TestStore({ maxChannels: 1, publishTimeoutMs: 100 })
  const { memory } = store.usage
  store.reserve(['a'], 'ann')
  store.nowMs += 100
  store.reserve(['a'], 'bo')
  t.strictSame([memory.usedByPrincipal('ann'), memory.usedByPrincipal('bo')], [costs.channel + 1, 0])
  // Other channels would be evicted immediately.
  for (const room of ['presence:b', 'presence:c']) store.add(blockOn([room]))
  t.equal(store.reserve(['a', 'presence:b'], 'bo'), undefined, 'a node beyond its limit still accepts its channels')
  t.equal(store.reserve(['d'], 'bo'), 'channels')
  t.end()
})

t.test('an unused channel is kept until its publish times out, and an unused pattern for a minute', (t) => {
  const store = new TestStore({ publishTimeoutMs: 100 })
  store.reserve(['a', patternName('*')], 'ann')
  store.sweep(100)
  t.strictSame(store.names, [patternName('*')])
  store.sweep(60_000)
  t.strictSame(store.names, [])
  t.strictSame([store.usage.byPrincipal.principals, store.usage.maintenance.principals], [[], []])
  t.end()
})

t.test('the maintenance limits apply to patterns and leases, but not to channels or trusted clients', (t) => {
  const store = new TestStore({ maxChannels: 0 })
  const presence = (kind: PresenceKind, count: number) => times(count, (i) => joinPresenceName(`${i}`, 'ann', '', kind))
  const patterns = (count: number) => times(count, (i) => patternName(`${i}:*`))
  const leases = leaseTenantOf('main')
  t.equal(store.reserve(patterns(maintenanceLimits.count + 1), 'ann'), 'user_quota')
  t.equal(store.reserve(presence('lease', maintenanceLimits.count + 1), 'ann', leases), 'user_quota')
  t.equal(store.reserve(times(maintenanceLimits.withStates + 1, String), 'ann'), 'channels')
  t.equal(store.reserve(patterns(maintenanceLimits.count + 1)), 'channels')
  t.end()
})

t.test('only patterns and leases count as maintenance, and only patterns can be reclaimed', (t) => {
  const store = new TestStore()
  const { maintenance, byPrincipal } = store.usage
  store.reserve(['a'], 'ann')
  store.reserve([joinPresenceName('room', 'ann', '', 'lease')], 'ann', leaseTenantOf('main'))
  store.reserve(['a*', 'b*', 'c*'].map(patternName), 'ann')
  t.strictSame([maintenance.get('ann')?.size, byPrincipal.get('ann')?.size], [4, 3])
  t.end()
})

t.test('new patterns must not overlap too many earlier ones, wherever they sort among them', (t) => {
  const store = new TestStore()
  const overlapping = times(maintenanceLimits.overlappingPatterns, (i) => patternName(`a*${i}`))
  t.equal(store.reserve([...overlapping, patternName('z*')], 'ann'), undefined)
  t.equal(store.reserve([patternName('ab*')], 'ann'), 'user_quota')
  t.end()
})

t.test('channels that subscribers have left are removed as fast as others are opened', (t) => {
  const store = new TestStore()
  for (let i = 0; i < 10; i++) store.wait(`a${i}`, `b${i}`)()
  t.strictSame(store.names, ['a9', 'b9'])
  t.end()
})

t.test('channels that are still in use do not delay the removal of idle ones', (t) => {
  const store = new TestStore()
  const ends = ['idle', ...times(3, () => 'followed'), 'filled', 'again'].map((name) => store.wait(name))
  const followed = ['one', 'two'].map((name) => store.wait(name))
  store.wait('one', 'two')
  store.add(blockOn(['filled']))
  for (const end of [...ends.slice(0, 2), ...ends.slice(4), ...followed]) end()
  store.channels.scheduleRemoval(store.channels.getOrCreate('main', 'again'))
  store.wait('new')
  t.strictSame(store.names, ['followed', 'filled', 'one', 'two', 'new'])
  t.end()
})

t.test('a pattern is reclaimed once its subscribers have left, but a reserved channel is not', (t) => {
  const store = new TestStore({ retentionCount: 1 })
  const { channels, usage } = store
  store.add(blockOn(['a', 'a']))
  store.reserve(['reserved'])
  const before = usage.memory.used
  const pattern = store.match('*')
  const leave = store.wait(pattern.name)
  channels.reclaim(pattern)
  t.ok(store.names.includes(pattern.name))
  leave()
  for (const channel of [pattern, pattern, channels.getOrCreate('main', 'reserved')]) channels.reclaim(channel)
  t.strictSame(store.names, ['a', 'reserved'])
  t.equal(usage.memory.used, before)
  const next = store.match('*')
  channels.reclaim(pattern)
  t.equal(channels.find('main', pattern.name), next, 'its successor is not removed in its place')
  t.end()
})

t.test('a channel whose messages and floors have expired stops counting, but keeps its subscriber', (t) => {
  for (const more of [{}, { ttlMs: 1 }]) {
    const store = new TestStore()
    store.wait('a')
    store.add(message('a', 1, more))
    for (const ms of [1000, 3000]) store.sweep(ms)
    t.strictSame([store.names, store.channels.size], [['a'], 0])
  }
  t.end()
})

t.test('the floors of a pattern expire although it has subscribers', (t) => {
  const store = new TestStore()
  store.wait(store.match('*').name)
  store.add(message('a', 1))
  store.sweep(1000)
  t.equal(store.floorOf(patternName('*')), 1)
  store.sweep(3000)
  t.equal(store.floorOf(patternName('*')), undefined)
  t.end()
})

t.test('a message or a floor from another node wakes the subscribers of its channel and its patterns', (t) => {
  const store = new TestStore()
  const { channels, origin } = store
  const takeWoken = () => channels.drainDirty().map(({ name }) => name)
  const pattern = store.match('b*').name
  store.wait('a', 'b', pattern)
  store.add(blockOn(['a', 'a', 'b1', 'unread']))
  t.strictSame(takeWoken(), ['a', pattern])
  t.strictSame(takeWoken(), [])
  channels.applyFloor(origin, { tenant: 'main', channel: 'b', seq: 3 }, 0)
  t.strictSame(takeWoken(), ['b', pattern])
  channels.applyFloor(origin, { tenant: 'main', channel: 'b1', seq: 4 }, 0)
  channels.applyFloor(origin, { tenant: 'main', channel: 'a', seq: 1 }, 0)
  t.strictSame([store.floorOf(pattern), origin.floors.highestOfChannels, channels.size], [4, 4, 4])
  t.end()
})

t.test('presence learns of each change of a list once, and a replaced list is no eviction', (t) => {
  const store = new TestStore()
  for (const ttlMs of [500, 500]) store.add(message('presence:a', 0, { ttlMs }))
  store.add(message('a', 0))
  store.sweep(1000)
  t.strictSame(
    store.presence.map(([, isRetained]) => isRetained),
    [true, true, false],
  )
  t.equal(store.channels.counters.evicted, 1)
  t.end()
})

t.test('a duplicate leaves no record behind, whether this node or another has recognized it', (t) => {
  const store = new TestStore()
  for (let i = 0; i < 2; i++) store.add(message('a', 1, { key: 'k' }))
  const copied = store.append(message('a', 1, { tail: '' }))
  store.orderedLog.commit(copied)
  store.channels.adopt(copied, 0)
  t.strictSame([store.timesIn('a'), store.orderedLog.records.count], [[1], 1])
  t.end()
})

t.test('a run that arrives after its retention time is evicted immediately, and only once', (t) => {
  const store = new TestStore({ retentionCount: 2 })
  store.nowMs = 5000
  store.add(blockOn(['a', 'a', 'a']), { acceptedAtMs: 0 })
  t.strictSame([store.timesIn('a'), store.floorOf('a'), store.channels.count], [[], 3, 0])
  t.end()
})

t.test('a message expires although a sweep has passed it between its commit and its arrival in a channel', (t) => {
  const store = new TestStore()
  const early = store.append(message('a', 1))
  store.add(message('b', 2), { time: 2 })
  store.sweep()
  store.channels.retain(early, 0)
  store.sweep(1000)
  t.equal(store.channels.count, 0)
  t.end()
})

t.test('an expired run is removed as far as the step allows, without its pinned records', (t) => {
  const store = new TestStore({ maxStepWork: 3 })
  store.add(blockOn(times(5, () => 'a')))
  store.sweep(1000)
  t.strictSame(store.timesIn('a'), [4, 5])
  const mixed = new TestStore({ retentionBytes: 500 })
  mixed.add(blockOn(['a', 'presence:a', 'a']))
  mixed.channels.expire(1000)
  t.strictSame([mixed.timesIn('a'), mixed.timesIn('presence:a')], [[], [2]])
  t.end()
})

t.test('an exception during an eviction is reported, frees the message, and gives every subscriber a gap', (t) => {
  for (const evictedUpTo of [0, 2]) {
    const store = new TestStore()
    const { channels, orderedLog, origin, usage } = store
    const [error, failures] = [new Error('a bug'), [] as unknown[]]
    orderedLog.records.onFailure = (each) => failures.push(each)
    store.wait('elsewhere')
    store.add(message('a', 1, evictedUpTo === 0 ? { key: 'k' } : {}))
    store.add(message('b', 2), { acceptedAtMs: 500 })
    origin.floors.raise('evicted', evictedUpTo)
    channels.floorListener = {
      onFloorRaised: () => {
        throw error
      },
    }
    store.sweep(1000)
    t.strictSame(failures, [error])
    t.equal(origin.floors.evicted, Math.max(1, evictedUpTo))
    t.equal(channels.drainDirty()[0]?.name, 'elsewhere')
    t.strictSame([channels.count, orderedLog.records.count, usage.dedupQuotas.keys.dedupRecords], [1, 1, 0])
    t.equal(usage.eviction.channels.amount, costs.account + costs.channel + 1, 'only the other channel is charged')
  }
  t.end()
})

t.test('a message with a time to live leaves a floor only if it is lost while nothing replaces it', (t) => {
  const store = new TestStore({ retentionCount: 1, channelRetention: ['state:*=newest'] })
  const names = ['plain', 'state:replaced', 'presence:a', 'state:last']
  for (const name of [...names, ...names.slice(0, 3)]) store.add(message(name, 0, { ttlMs: 5000 }))
  const floors = () => names.map((name) => store.floorOf(name))
  t.strictSame(floors(), [1, undefined, undefined, undefined])
  store.sweep(1000)
  t.strictSame(floors(), [5, 6, undefined, 4])
  t.end()
})

t.test('a replaced value leaves a floor, unless cursors that lack it get a gap anyway', (t) => {
  const store = new TestStore()
  const { origin, other } = store
  const untilMs = 9000
  const names = ['marked', 'own', 'copy']
  store.add(message('marked', 0, { lastValue: { untilMs } }))
  origin.floors.raise('evicted', 1)
  store.add(message('own', 0, { lastValue: { untilMs } }))
  store.add(message('copy', 0, { lastValue: { untilMs, original: { origin: other, seq: 1, time: 1 } } }))
  for (const name of names) store.add(message(name, 1, { lastValue: { untilMs } }))
  t.strictSame(
    names.map((name) => store.floorOf(name)),
    [undefined, 2, undefined],
  )
  t.end()
})

t.test('a replaced value that leaves no floor concerns every quiet channel', (t) => {
  const store = new TestStore()
  const lastValue = { untilMs: 9000 }
  store.add(message('a', 0, { lastValue }))
  store.origin.floors.merge('evicted', 1)
  store.add(message('a', 1, { lastValue }))
  t.equal(store.origin.floors.forQuietChannel(0), 1)
  t.end()
})

t.test('a copy that replaces its original never lowers the floor for all channels', (t) => {
  const store = new TestStore()
  const { origin, other } = store
  for (const name of ['a', 'b']) store.add(message(name, 0, { lastValue: { untilMs: 9000 } }))
  for (const [name, seq] of [
    ['b', 2],
    ['a', 1],
  ] as const)
    store.add(message(name, 0, { lastValue: { untilMs: 9000, original: { origin, seq, time: seq } } }), {
      origin: other,
    })
  t.equal(origin.floors.evicted, 2)
  t.end()
})

t.test('a discarded log loses its records and keys over several steps, and leaves no floors', (t) => {
  for (const isBounded of [true, false]) {
    const store = new TestStore({ maxStepWork: 4, channelRetention: ['short=1'] })
    const { channels, orderedLog, origin, usage } = store
    for (let i = 0; i < 10; i++) store.add(message(i < 2 ? 'short' : 'a', i, { key: `${i}` }))
    store.append(message('a', 'not committed'))
    store.beginStep()
    orderedLog.remove(origin.id)
    channels.forget(origin)
    t.equal(orderedLog.records.count, 7)
    if (isBounded) for (let i = 0; i < 4; i++) store.sweep()
    else channels.removeForgotten(false)
    t.strictSame([orderedLog.records.count, channels.count, usage.dedupQuotas.keys.dedupRecords], [0, 0, 0])
    t.strictSame([channels.forgetting.size, store.floorOf('a')], [0, undefined])
    for (let i = 0; i < 2; i++) store.sweep()
    t.strictSame(store.names, [])
  }
  t.end()
})

t.test('a sweep checks a limited number of channels, over several steps', (t) => {
  const store = new TestStore()
  const { channels } = store
  const leave = store.wait('left')
  for (let i = 0; i < 4100; i++) channels.getOrCreate('main', `${i}`)
  channels.sweep(0)
  t.equal(store.names.length, 4102 - sweepCountPerStep)
  t.ok(channels.usage.eviction.isBehind, 'the rest of the sweep is due immediately')
  leave()
  for (let i = 0; i < 4100 / sweepCountPerStep; i++) channels.sweep(0, false)
  t.equal(store.names.length, 102)
  channels.sweep(0)
  t.strictSame(store.names, [], 'the next sweep also removes a channel that was left behind its position')
  t.end()
})
