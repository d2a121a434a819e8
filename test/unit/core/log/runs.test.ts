// Runs where they are most likely to go wrong: at limits, after joins and partitions, and when a bug throws in them.
import { type Test, test } from 'tap'
import { Channel } from '../../../../src/core/channels/channel.js'
import { revocationLimits, toMessage } from '../../../../src/core/channels/revocations.js'
import { RingBuffer } from '../../../../src/core/channels/ring-buffer.js'
import { Arena } from '../../../../src/core/log/arena.js'
import { Entry, OriginLog } from '../../../../src/core/log/record-store.js'
import type { From, Outcome } from '../../../../src/core/step.js'
import { missing } from '../../../../src/shared/missing.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { type MessageFields, message, SingleNode, textsOf } from '../../../support/single-node.js'

const range = (from: number, end: number): number[] => Array.from({ length: end - from }, (_, i) => from + i)
const batch = (from: number, end: number, more?: MessageFields) => range(from, end).map((n) => message('a', n, more))

const produce = (from: number, end: number) => {
  const dedupKey = { user: '', key: 'producer', ackedBelow: from }
  return range(from, end).map((number) => message('a', number, { dedupKey, number }))
}

const codeOf = (outcome: Outcome | undefined) => (outcome?.ok ? 'ok' : outcome?.code)
const idsOf = (outcome: Outcome | undefined) => (outcome?.ok ? outcome.ids : missing())
const read = (node: ScriptedNode, from: From = 'earliest', limit = 1000) =>
  node.deliveries.get(node.poll(from, ['a'], { limit })) ?? missing()

/** Lets a node join `member`. A cluster of one first raises its minimum, or it would admit nobody. */
const join = (net: ScriptedNetwork, member: ScriptedNode): ScriptedNode => {
  net.step(member, { type: 'minimum', minimum: 2 })
  const joiner = net.add('joiner', { founder: false })
  net.link(member, joiner)
  net.until(() => joiner.engine.ready)
  return joiner
}

/** Makes the `nth` call of a method throw. */
const plant = <Target extends object>(t: Test, target: Target, name: keyof Target, nth = 1): void => {
  const original = target[name] as (...args: unknown[]) => unknown
  let calls = 0
  const planted = function (this: Target, ...args: unknown[]): unknown {
    if (++calls === nth) throw new Error('planted')
    return original.apply(this, args)
  }
  Object.assign(target, { [name]: planted })
  t.teardown(() => Object.assign(target, { [name]: original }))
}

test('the limits on channels and last values count every message of a block', (t) => {
  const publish = (prefix: string, count: number) => {
    const node = new SingleNode({ maxChannels: 100, channelRetention: ['value*=newest:1d'] })
    return node.publish([message('a', 0), ...range(0, count).map((n) => message(`${prefix}${n}`, n))])?.ok
  }
  t.equal(publish('plain', 70), true)
  t.equal(publish('plain', 200), false)
  t.equal(publish('value', 2), true)
  t.equal(publish('value', 70), false)
  t.end()
})

test('the limit on revocations counts every message of a block', (t) => {
  const node = new SingleNode({ maxMemory: 100 / revocationLimits.perByte })
  const ban = (n: number) => toMessage({ kind: 'ban', tenant: 'main', user: `${n}`, atMs: 1, untilMs: 2 })
  t.equal(codeOf(node.publish(range(0, 101).map(ban))), 'quota_exceeded')
  t.equal(codeOf(node.publish(range(0, 50).map(ban))), 'ok')
  t.end()
})

test('a batch from a node that has not yet received a last value replaces it, and is kept whole', (t) => {
  const net = new ScriptedNetwork()
  const [old = missing()] = net.start(['old'], { channelRetention: ['a=newest:1d'] })
  const withoutRule = join(net, old)
  net.pass(50)
  net.delay = () => 5
  old.publish(message('a', 'value'))
  net.pass(1)
  withoutRule.publish(batch(0, 5))
  net.pass(50)
  t.strictSame(withoutRule.texts(), range(0, 5))
  t.strictSame(withoutRule.engine.audit(), [])
  t.end()
})

test('a retry is recognized in the middle of a block', (t) => {
  const node = new SingleNode()
  const ids = idsOf(node.publish(produce(3, 6)))
  t.strictSame(idsOf(node.publish(produce(0, 9))).slice(3, 6), ids)
  t.strictSame(node.poll('earliest', ['a']).texts, [3, 4, 5, 0, 1, 2, 6, 7, 8])
  t.end()
})

test('a node that has joined answers a retry with the ids of the original run', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing()] = net.start(['a'])
  const ids = idsOf(a.outcomes.get(a.publish(produce(0, 70))))
  const joiner = join(net, a)
  const retry = joiner.publish(produce(0, 70))
  net.pass(50)
  t.strictSame(idsOf(joiner.outcomes.get(retry)), ids)
  t.strictSame(joiner.texts(), range(0, 70))
  t.end()
})

test('a node that has joined recognizes each message of a block that came after higher numbers', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing()] = net.start(['a'])
  a.publish(produce(10, 12))
  a.publish(produce(0, 5))
  const joiner = join(net, a)
  joiner.publish(produce(1, 3))
  net.pass(50)
  t.strictSame(joiner.texts(), [10, 11, ...range(0, 5)])
  t.strictSame(joiner.engine.audit(), [])
  t.end()
})

test('interleaved batches have the ids that their publishers were told, also at a node that joins', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing(), b = missing()] = net.start(['a', 'b'])
  net.delay = () => 5
  const publisher = a.publish(batch(0, 9))
  // The second node learned the cluster's clock a millisecond late, so both batches get the same Lamport times.
  net.pass(1)
  b.publish(batch(0, 4, { channel: 'other' }))
  net.pass(50)
  for (const node of [a, b, join(net, a)]) {
    const ids = read(node).messages.map(({ id }) => id)
    t.strictSame(ids, idsOf(a.outcomes.get(publisher)), node.name)
  }
  t.end()
})

test('the histogram of delivery times counts every message of a run', (t) => {
  const node = new SingleNode()
  node.publish(batch(0, 5))
  t.equal(node.engine.status(node.now).times.delivery.counts[0], 5)
  t.end()
})

test('after a partition, runs give the same messages and ids as single reads', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing(), b = missing(), c = missing()] = net.start(['a', 'b', 'c'])
  const { cursor } = read(c)
  for (const node of [a, b]) net.reject(node, c)
  net.until(() => a.view === 'ab' && b.view === 'ab')
  a.publish(batch(0, 5))
  net.pass(5)
  b.publish(batch(5, 10))
  for (const node of [a, b]) net.heal(node, c)
  net.until(() => a.view === 'abc' && c.engine.ready)
  net.pass(50)
  const missed = read(c, { cursor })
  t.strictSame(textsOf(missed), range(0, 10))
  for (const { messages } of [missed, read(a), read(c)]) {
    const singly = messages.flatMap(({ id }) => read(c, { cursor: id }, 1).messages)
    t.strictSame(singly, messages.slice(1))
  }
  t.end()
})

test('a run stays readable while compaction has moved only a part of it', (t) => {
  const node = new SingleNode({ retentionCount: 600, channelRetention: ['busy=newest'] })
  const texts = range(0, 600)
  node.publish(batch(0, 600))
  const filler = (channel: string) => message(channel, 'x'.repeat(100_000))
  for (const n of range(0, 120)) {
    node.publish(filler(n % 10 === 9 && n > 10 ? 'quiet' : 'busy'))
    if (node.poll('earliest', ['a'], { limit: 600 }).texts.join() !== texts.join()) t.fail(`after ${n} messages`)
  }
  t.strictSame(node.engine.audit(), [])
  t.end()
})

const bugsOnTheWayIn: { readonly [where: string]: (t: Test) => void } = {
  'when it is stored': (t) => plant(t, Arena.prototype, 'store'),
  'half-way into its ring': (t) => plant(t, RingBuffer.prototype, 'push', 2),
}

for (const [where, plantBug] of Object.entries(bugsOnTheWayIn))
  test(`a run that throws ${where} fails its publish, gives a gap, and can be retried`, (t) => {
    const node = new SingleNode()
    const { cursor } = node.poll('now', ['a'], { waitMs: 0 })
    plantBug(t)
    t.equal(codeOf(node.publish(produce(0, 5))), 'internal')
    t.equal(codeOf(node.publish(produce(0, 5))), 'ok')
    const { delivery, texts } = node.poll({ cursor }, ['a'])
    t.equal(delivery?.gap?.reason, 'evicted')
    t.strictSame(texts, range(0, 5))
    t.strictSame(node.engine.audit(), [])
    t.end()
  })

test('a run that throws when it is sent is lost at all members alike', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing(), b = missing()] = net.start(['a', 'b'])
  plant(t, Entry.prototype, 'borrow')
  const publisher = a.publish(batch(0, 5))
  a.publish(batch(5, 8))
  net.pass(50)
  t.equal(codeOf(a.outcomes.get(publisher)), 'internal')
  for (const node of [a, b]) t.strictSame(node.texts(), range(5, 8))
  t.end()
})

test('a run that throws when it is copied gives a gap up to its last record', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing()] = net.start(['a'])
  const ids = idsOf(a.outcomes.get(a.publish(batch(0, 5))))
  a.publish(batch(5, 8))
  plant(t, Entry.prototype, 'copy')
  const delivery = read(join(net, a), { cursor: ids[3] ?? missing() })
  t.equal(delivery.gap?.reason, 'evicted')
  t.strictSame(textsOf(delivery), range(5, 8))
  t.end()
})

const bugsOnTheWayOut: { readonly [where: string]: (t: Test) => void } = {
  'leaves its ring': (t) => plant(t, Channel.prototype, 'raiseFloor', 3),
  'is freed': (t) => plant(t, OriginLog.prototype, 'drop', 3),
}

for (const [where, plantBug] of Object.entries(bugsOnTheWayOut))
  test(`a run that throws while it ${where} gives its memory back exactly once`, (t) => {
    const node = new SingleNode({ retentionMs: 1000 })
    node.publish(batch(0, 5))
    plantBug(t)
    node.pass(2000)
    t.equal(node.gauge('retained_messages'), 0)
    t.equal(node.gauge('retained_bytes'), 0)
    t.strictSame(node.engine.audit(), [])
    t.end()
  })

for (const [where, plantBug] of Object.entries(bugsOnTheWayOut))
  test(`a run that is pushed out and throws while it ${where} takes no later message with it`, (t) => {
    const node = new SingleNode({ retentionCount: 5, retentionMs: 3000 })
    node.publish(batch(0, 5))
    node.pass(2000)
    plantBug(t)
    node.publish(batch(5, 10))
    const { cursor } = node.poll('now', ['a'], { waitMs: 0 })
    node.publish(batch(10, 15))
    node.pass(2000)
    t.strictSame(node.poll({ cursor }, ['a']).texts, range(10, 15))
    t.equal(node.gauge('retained_messages'), 5)
    t.end()
  })
