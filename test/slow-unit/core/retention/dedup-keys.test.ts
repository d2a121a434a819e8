import { test } from 'tap'
import { earlyLimits } from '../../../../src/core/admission.js'
import { formatId } from '../../../../src/core/log/cursor.js'
import type { Owned } from '../../../../src/core/log/record.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import { completeDedupKeys, maxDedupRecords } from '../../../../src/core/retention/dedup-keys.js'
import type { Outcome } from '../../../../src/core/step.js'
import { numbered, retried, retrySettledNumber, retrySkippedNumber } from '../../../scenarios/dedup-keys.js'
import { play } from '../../../scenarios/support/play.js'
import { read, tipOf } from '../../../scenarios/views.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, SingleNode } from '../../../support/single-node.js'
import { blockOn, TestStore, times } from '../../../unit/core/channels/test-store.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const start = (options: Partial<CoreOptions> = {}, names = ['a']) => {
  const net = new ScriptedNetwork()
  const nodes = net.start(names, options) as Three
  /** Returns a function that gives the outcome, once there is one. */
  const send = (messages: readonly Owned[], node = nodes[0]): (() => Outcome | undefined) => {
    const publisher = node.publish(messages)
    return () => node.outcomes.get(publisher)
  }
  const publish = (messages: readonly Owned[], node = nodes[0]): Outcome | undefined => {
    const outcome = send(messages, node)
    net.pass(20)
    return outcome()
  }
  return { net, nodes, send, publish, node: nodes[0] }
}

const keyed = (key: string, user = '') => [message('a', key, { dedupKey: { user, key, digest: 1 } })]

const idsOf = (outcome: Outcome | undefined): readonly string[] => (outcome?.ok ? outcome.ids : [])

const isRepeat = (outcome: Outcome | undefined): boolean => outcome?.ok === true && !outcome.duplicates.includes(false)

test('a producer costs the same however much it publishes, and a repeat gets the ids of evicted messages', (t) => {
  const { node, publish } = start({ retentionCount: 3 })
  let last: Outcome | undefined
  for (let from = 0; from < 5000; from += 100) last = publish(numbered(from, 100))
  t.equal(node.status.gauges['producers'], 1)
  const again = publish(numbered(4900, 100))
  t.ok(isRepeat(again))
  t.strictSame(idsOf(again), idsOf(last))
  t.strictSame(idsOf(publish(retried(4917))), [idsOf(last)[17]])
  t.match(publish(numbered(100, 100)), { code: 'key_conflict' }, 'an old attempt is neither stored nor confirmed')
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('the ids of a repeat are exact when the requests of two nodes have mixed', (t) => {
  const { net, nodes, send, publish } = start({ retentionCount: 1 }, ['a', 'b', 'c'])
  // The clocks of the nodes differ by a few milliseconds, so one of these requests has the same Lamport times.
  const sendRivals = (prefix: string): void => {
    for (let ms = 0; ms < 5; ms++, net.pass(1)) send(numbered(0, 50, 0, `${prefix}${ms}`), nodes[1])
  }
  // It must be sent before its node has seen the first request.
  net.delay = () => 2
  sendRivals('before')
  const first = send(numbered(0, 50))
  sendRivals('after')
  net.pass(20)
  const joined = net.add('d', { retentionCount: 1, founder: false })
  net.link(joined, nodes[0])
  net.until(() => joined.engine.ready)
  compare(t, nodes[0].status.gauges['producers'] ?? 0, '>', 50, 'they have mixed')
  for (const node of [nodes[2], joined]) t.strictSame(idsOf(publish(numbered(0, 50), node)), idsOf(first()))
  t.end()
})

play(retrySkippedNumber)
play(retrySettledNumber)

test("a producer's number belongs to one user, and is refused with a different message", (t) => {
  const { publish } = start()
  publish(numbered(0, 2))
  t.match(publish(numbered(0, 2, 0, 'p', 'ann')), { duplicates: [false, false] })
  t.match(publish([{ ...(retried(0)[0] as Owned), tail: '"text":7}' }]), { code: 'key_conflict' })
  t.end()
})

test('a request that overtakes the previous one waits for it at any node, for a limited time', (t) => {
  const { net, nodes, node, send, publish } = start({}, ['a', 'b', 'c'])
  const cursor = tipOf(node)
  const second = send(numbered(2, 2, 0), nodes[1])
  net.pass(100)
  t.equal(second(), undefined)
  publish(numbered(0, 2))
  t.equal(second()?.ok, true)
  t.strictSame(read(node, cursor).texts, [0, 1, 2, 3])
  const orphans = Array.from({ length: earlyLimits.count + 1 }, () => send(numbered(9, 1, 4)))
  t.match(orphans.map((outcome) => outcome()).filter(Boolean), { length: 1, 0: { code: 'overloaded' } })
  net.pass(earlyLimits.waitMs + 10)
  t.ok(orphans.every((outcome) => outcome()?.ok === false))
  t.end()
})

test('a producer that skips numbers keeps a limited number of deduplication records', (t) => {
  const { node, send } = start()
  for (let i = 0; i < maxDedupRecords + 10; i++) send(numbered(2 * i, 1))
  t.equal(node.status.gauges['producers'], maxDedupRecords)
  t.equal(isRepeat(send(retried(0))()), false, 'the lowest numbers are forgotten')
  t.equal(isRepeat(send(retried(0))()), true, 'but not the latest message')
  t.end()
})

test('keys and producers are forgotten after the retention time, with their records', (t) => {
  const { net, node, publish } = start({ retentionMs: 1000 })
  const both = [...keyed('k'), ...numbered(0, 3)]
  publish(both)
  t.ok(isRepeat(publish(both)))
  net.pass(1000)
  t.match(publish(both), { duplicates: [false, false, false, false] })
  net.pass(12_000)
  t.match(node.status.gauges, { keys: 0, producers: 0 })
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('a full budget evicts the oldest keys of the heaviest publisher, and reports it', (t) => {
  const { node, publish, send } = start({ maxKeys: 100 })
  publish(keyed('order-17', 'shop'))
  for (let i = 0; i < 1000; i++) send([...keyed(`k${i}`, 'busy'), ...numbered(0, 1, 0, `p${i}`, 'shop')])
  t.ok(isRepeat(publish(keyed('order-17', 'shop'))), 'neither keys of others nor producers push it out')
  t.ok(isRepeat(publish(keyed('k950', 'busy'))))
  t.notOk(isRepeat(publish(keyed('k0', 'busy'))))
  const { gauges, counters } = node.status
  compare(t, gauges['keys'] ?? 0, '<=', 100)
  compare(t, gauges['producers'] ?? 0, '<=', 100)
  t.equal((counters['keys_evicted'] ?? 0) + (gauges['keys'] ?? 0), 1002)
  t.match(
    node.reports.filter(({ event }) => event === 'keys_evicted'),
    { length: 1, 0: { detail: { tenant: 'main', user: 'busy' } } },
  )
  t.strictSame(node.engine.audit(), [])
  t.end()
})

/** Starts three members, and cuts `c` off. It has accepted `unconfirmed`, which no other node gets. */
const split = (unconfirmed: readonly Owned[]) => {
  const { net, nodes, publish } = start({}, ['a', 'b', 'c'])
  const [a, b, c] = nodes
  for (const node of [a, b]) net.cut(node, c)
  publish(unconfirmed, c)
  net.until(() => a.view === 'ab' && b.view === 'ab')
  const heal = (): void => {
    for (const node of [a, b]) net.heal(node, c)
    net.until(() => a.view === 'abc' && c.engine.ready)
  }
  return { nodes, publish, heal }
}

test('if both sides of a partition accept a key or a number, all nodes then name the same message', (t) => {
  const { nodes, publish, heal } = split([...keyed('k'), ...numbered(0, 4)])
  const [key, , , third] = idsOf(publish([...keyed('k'), ...numbered(0, 4)]))
  heal()
  for (const node of nodes) {
    t.strictSame(idsOf(publish([...keyed('k'), ...retried(2)], node)), [key, third])
    t.ok(isRepeat(publish(retried(3), node)))
  }
  t.end()
})

test('a single node commits a request that has waited for its predecessor', (t) => {
  const { net, send } = start()
  const second = send(numbered(2, 2, 0))
  send(numbered(0, 2))
  net.pass(5)
  t.equal(second()?.ok, true)
  t.end()
})

test('a repeat never gets an id that no message has', (t) => {
  const { publish } = start()
  const [first] = [numbered(0, 1), numbered(1, 1, 0), numbered(2, 1, 1)].map((messages) => publish(messages))
  t.ok(first?.ok)
  t.match(publish(numbered(0, 1)), { code: 'key_conflict', reason: /acked_below/ })
  t.end()
})

test('after a partition, a retry finds its id although the minority has accepted its neighbours', (t) => {
  const { nodes, publish, heal } = split([0, 2, 3].flatMap(retried))
  const ids = idsOf(publish(numbered(0, 4)))
  heal()
  t.equal(ids.length, 4)
  for (const node of nodes) t.strictSame(idsOf(publish(retried(1), node)), [ids[1]])
  t.end()
})

for (const bytes of [1, 1000, 99_700])
  test(`early requests of ${bytes} bytes leave capacity for those of other publishers`, (t) => {
    const { send, publish } = start({ maxUnacknowledgedBytes: 100_000 / earlyLimits.bytesShare })
    const sendEarly = (publisher: string, text: string) =>
      send([message('a', text, { publisher, dedupKey: { user: publisher, key: 'p', ackedBelow: 0 }, number: 1 })])
    for (let i = 0; i < earlyLimits.count; i++) sendEarly('eve', 'x'.repeat(bytes))
    const second = sendEarly('bob', 'x'.repeat(1000))
    publish(numbered(0, 1, 0, 'p', 'bob'))
    t.equal(second()?.ok, true)
    t.end()
  })

test('a number is refused with the same message on another channel', (t) => {
  const { publish } = start()
  publish(numbered(0, 1))
  t.match(publish(retried(0).map((each) => ({ ...each, channel: 'b' }))), { code: 'key_conflict' })
  t.end()
})

test('a request that overtakes the previous one is refused if it is too large to wait', (t) => {
  const { send } = start({ maxUnacknowledgedBytes: 10_000 / earlyLimits.bytesShare })
  t.equal(send(numbered(5, 10, 0))(), undefined, 'a small request waits')
  t.equal(send(numbered(15, 100, 0))()?.ok, false)
  t.end()
})

const withKey = (key: string, text: string) => message('a', text, { key, digest: text })

const errorsOf = (outcome: Outcome | undefined) => outcome?.errors?.map(({ index }) => index)

test('a key is refused with another message, even after the first message was evicted', (t) => {
  const { publish } = start({ retentionCount: 1 })
  publish([withKey('k', 'first'), message('a', 'next')])
  const single = publish([withKey('k', 'other')])
  t.match(single, { code: 'key_conflict' })
  t.equal(errorsOf(single), undefined)
  t.strictSame(errorsOf(publish([withKey('new', 'new'), withKey('k', 'other')])), [1])
  t.equal(isRepeat(publish([withKey('new', 'new')])), false, 'the refused batch has stored nothing')
  t.end()
})

test('a batch that uses one key or number for different messages is refused as a whole', (t) => {
  const { node, publish } = start()
  t.strictSame(errorsOf(publish(['x', 'y', 'x'].map((text) => withKey('k', text)))), [1])
  t.strictSame(errorsOf(publish([...retried(0), ...retried(0).map((each) => ({ ...each, channel: 'b' }))])), [1])
  t.strictSame(node.texts(), [])
  t.end()
})

test('a batch that loses a key to a concurrent request is stored without that message', (t) => {
  const { net, nodes, node, send } = start({}, ['a', 'b'])
  net.delay = () => 50
  send([withKey('k', 'winner')])
  net.pass(20)
  const batch = send([withKey('own', 'own'), withKey('k', 'loser')], nodes[1])
  net.pass(500)
  t.equal(batch()?.ok, true)
  t.strictSame(errorsOf(batch()), [1])
  t.strictSame(node.texts(), ['winner', 'own'])
  t.end()
})

test('a full budget forgets the producer that has been idle for longest', (t) => {
  const { publish } = start({ maxKeys: 2 })
  for (const key of ['busy', 'idle']) publish(numbered(0, 1, 0, key))
  publish(numbered(1, 1, 1, 'busy'))
  publish(numbered(0, 1, 0, 'new'))
  t.equal(isRepeat(publish(numbered(1, 1, 1, 'busy'))), true)
  t.equal(isRepeat(publish(numbered(0, 1, 0, 'idle'))), false)
  t.end()
})

test('each further user takes capacity in the budget, until its keys have expired', (t) => {
  const { net, node, publish } = start({ maxKeys: 10, retentionMs: 1000 })
  for (let i = 0; i < 10; i++) publish(keyed('k', `user ${i}`))
  t.equal(node.gauge('keys'), 5)
  net.pass(12_000)
  t.equal(node.engine.channels[0]?.orderedLog.records.count, 0, 'no record is left')
  for (let i = 0; i < 10; i++) publish(keyed(`k${i}`))
  t.equal(node.gauge('keys'), 10)
  t.end()
})

test('a producer keeps its later numbers when its first ones expire', (t) => {
  const { net, node, publish } = start({ retentionMs: 5000 })
  publish(numbered(0, 1))
  net.pass(14_000)
  publish(numbered(5, 1))
  net.pass(2000)
  t.equal(node.gauge('producers'), 1)
  t.equal(isRepeat(publish(retried(5))), true)
  t.end()
})

test('a number that a request skips can still be stored', (t) => {
  const { node, publish } = start()
  publish(numbered(0, 3).toSpliced(1, 1))
  publish(retried(1))
  t.strictSame(node.texts(), [0, 2, 1])
  t.end()
})

test('a lost number can still be stored after a retry has joined two later ranges', (t) => {
  const { node, publish } = start()
  for (const number of [0, 2, 4, 3, 1, 0, 1, 2, 3, 4]) publish(retried(number))
  t.strictSame(node.texts(), [0, 2, 4, 3, 1])
  t.end()
})

test('an early request continues in the step after its predecessor, and not at the next sweep', (t) => {
  const node = new SingleNode()
  node.pass(10)
  const publisher = {}
  node.publish(numbered(1, 1, 0), { publisher })
  node.publish(numbered(0, 1))
  node.pass(2)
  t.equal(node.outcomeOf(publisher)?.ok, true)
  t.end()
})

test('a key that has long expired makes no duplicate at the commit, even if no sweep has removed it', (t) => {
  const store = new TestStore()
  for (const ms of [0, 10_500, 11_001]) {
    store.nowMs = ms
    store.add(withKey('k', 'same'))
  }
  t.strictSame(store.timesIn('a'), [1, 3])
  t.end()
})

test('a settled number stays refused after a retry that says nothing about settled numbers', (t) => {
  const store = new TestStore()
  for (const each of [...numbered(0, 1), ...numbered(1, 1), ...retried(2)]) store.add(each)
  t.match(store.channels.dedupKeys.find(retried(0)[0] as Owned, 0), { conflict: { reason: /acked_below/ } })
  t.end()
})

test('a request needs one deduplication record, and releases those of the requests that it settles', (t) => {
  const store = new TestStore()
  const dedupRecords = [numbered(0, 3), numbered(3, 3, 0), numbered(6, 3)].map((request) => {
    for (const each of request) store.add(each)
    return store.usage.dedupQuotas.producers.dedupRecords
  })
  t.strictSame(dedupRecords, [1, 2, 1])
  t.end()
})

test("a repeat gets its own id although another node's message was stored in the middle of its request", (t) => {
  const store = new TestStore()
  const [first, second] = numbered(0, 2) as [Owned, Owned]
  const id = formatId(store.add(first)[0])
  store.add(message('a', 0), { origin: store.other, time: 1 })
  store.add(second)
  t.equal(store.channels.dedupKeys.find(first, 0)?.id, id)
  t.end()
})

test('a key expires on time behind more retained messages than one step can pass', (t) => {
  const store = new TestStore({ retentionMs: 300_000, maxStepWork: 10 })
  const { eviction, dedupQuotas } = store.usage
  store.add(blockOn(times(100, () => 'a')))
  store.sweep()
  store.add(blockOn(times(25, () => 'a')))
  store.add(message('a', 0, { dedupKey: { user: '', key: 'k', digest: 1, windowMs: 1000 } }))
  for (let i = 0; i < 3; i++) store.sweep(12_000)
  t.strictSame([dedupQuotas.keys.dedupRecords, eviction.isBehind], [0, false])
  t.end()
})

test('the messages of one request still share their claim after the node has completed it', (t) => {
  const complete = completeDedupKeys(7, 1000)
  const dedupKey = { user: 'ann', key: 'p', digest: undefined, ackedBelow: 3 }
  const completed = complete(dedupKey)
  t.strictSame(completed, { ...dedupKey, keyCheckedUpTo: 7, windowMs: 1000 })
  t.equal(complete(dedupKey), completed)
  t.equal(complete(undefined), undefined)
  t.end()
})
