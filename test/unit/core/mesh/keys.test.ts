import { test } from 'tap'
import type { NewMessage } from '../../../../src/core/log/record.js'
import type { Outcome } from '../../../../src/core/step.js'
import { decode, encode } from '../../../../src/server/cluster/wire/codec.js'
import { missing } from '../../../../src/shared/missing.js'
import { numbered, retried, useKeyAgain } from '../../../scenarios/dedup-keys.js'
import { play } from '../../../scenarios/support/play.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, SingleNode } from '../../../support/single-node.js'

const retentionMs = 15_000

const keyed = (text: unknown, key = 'k'): NewMessage => message('a', text, { key, digest: String(text) })

/** Publishes, waits for the outcome, and says what it was. */
const publish = (net: ScriptedNetwork, node: ScriptedNode, messages: NewMessage | readonly NewMessage[]): Outcome => {
  const publisher = node.publish(messages)
  net.until(() => node.outcomes.has(publisher))
  net.pass(20)
  return node.outcomes.get(publisher) as Outcome
}

const isNew = { ok: true, duplicates: [false] }
const isDuplicate = { ok: true, duplicates: [true] }

test('a key is free after the retention time, though nothing else is published', (t) => {
  const node = new SingleNode({ retentionMs })
  t.match(node.publish(keyed(1)), isNew)
  node.pass(retentionMs - 10)
  t.match(node.publish(keyed(1)), isDuplicate)
  node.pass(20)
  t.match(node.publish(keyed(1)), isNew, 'the same again')
  node.pass(retentionMs + 20)
  t.match(node.publish(keyed('other')), isNew, 'another body is no conflict')
  node.pass(retentionMs + 20)
  t.match(node.publish([keyed(1), keyed(2, 'k2')]), { ok: true, duplicates: [false, false] }, 'in a batch')
  node.pass(retentionMs + 10_500)
  t.equal(node.gauge('keys'), 0, 'and no record of it stays in memory')
  t.strictSame(node.engine.audit(), [])
  t.end()
})

play(useKeyAgain)

test('nodes that differ in their retention time agree on every message', (t) => {
  const net = new ScriptedNetwork()
  const a = net.add('a', { retentionMs, quorum: 2 })
  const b = net.add('b', { retentionMs: 4 * retentionMs, founder: false })
  net.link(a, b)
  net.until(() => a.view === 'ab' && b.view === 'ab' && b.engine.ready)
  const cursor = { cursor: b.deliveries.get(b.poll('now', ['a']))?.cursor ?? '' }
  t.match(publish(net, a, keyed(1)), isNew)
  t.match(publish(net, b, keyed('long', 'k2')), isNew)
  net.pass(retentionMs)
  t.match(publish(net, b, keyed(1)), isNew, 'what counts is the time of the node that took it')
  t.match(publish(net, a, keyed('long', 'k2')), isDuplicate)
  t.equal(b.deliveries.get(b.poll(cursor, ['a']))?.messages.length, 3)
  t.end()
})

/** Starts three members, and cuts `c` off. It has accepted the messages in `unconfirmed`, which no other node gets. */
const split = (...unconfirmed: NewMessage[]) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], { retentionMs }) as [ScriptedNode, ScriptedNode, ScriptedNode]
  for (const node of [a, b]) net.cut(node, c)
  for (const each of unconfirmed) c.publish(each)
  net.until(() => a.view === 'ab' && b.view === 'ab')
  const heal = (): void => {
    for (const node of [a, b]) net.heal(node, c)
    net.until(() => a.view === 'abc' && c.engine.ready)
  }
  return { net, a, b, c, heal }
}

test('after a partition has healed, a key is free for all nodes or for none', (t) => {
  const { net, a, b, c, heal } = split()
  publish(net, a, keyed(1))
  net.pass(5000)
  publish(net, b, keyed('other', 'other'))
  heal()
  net.pass(retentionMs - 4000)
  publish(net, b, keyed('third', 'third'))
  t.match(publish(net, c, keyed(1)), isNew)
  t.strictSame(a.texts().at(-1), 1)
  t.strictSame(a.texts(), c.texts())
  t.end()
})

test('if both sides of a partition accepted a key, every node names the message of the majority', (t) => {
  const { net, a, b, c, heal } = split(keyed(1))
  net.pass(5000)
  const later = publish(net, b, keyed(1))
  t.match(later, isNew)
  heal()
  for (const node of [a, b, c]) t.match(publish(net, node, keyed(1)), { ...isDuplicate, ids: later.ok && later.ids })
  net.pass(retentionMs - 5000)
  t.match(publish(net, c, keyed(1)), isDuplicate, 'for the whole time of the later one')
  net.pass(5000)
  t.match(publish(net, c, keyed(1)), isNew)
  t.strictSame(a.texts(), c.texts())
  t.end()
})

test('concurrent publishes of one key store one message, even at nodes whose clocks differ', (t) => {
  for (const aheadMs of [0, 600_000]) {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b'], { retentionMs }) as [ScriptedNode, ScriptedNode]
    publish(net, a, message('a', 0))
    b.aheadMs = aheadMs
    const publishers = [a, b].map((node) => [node, node.publish(keyed(1))] as const)
    net.pass(1000)
    const outcomes = publishers.map(([node, publisher]) => node.outcomes.get(publisher))
    const duplicates = outcomes.map((outcome) => outcome?.ok && outcome.duplicates[0])
    t.strictSame(duplicates.sort(), [false, true], `${aheadMs} ms ahead`)
    for (const node of [a, b]) t.strictSame(node.texts(), [0, 1], node.name)
  }
  t.end()
})

test('a node with a clock ten minutes ahead ends no keys', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], { retentionMs }) as [ScriptedNode, ScriptedNode, ScriptedNode]
  c.aheadMs = 600_000
  t.match(publish(net, a, keyed(1)), isNew)
  t.match(publish(net, c, keyed(2, 'other')), isNew)
  net.pass(1000)
  for (const node of [a, b, c]) t.match(publish(net, node, keyed(1)), isDuplicate, node.name)
  t.strictSame(b.texts(), [1, 2])
  t.end()
})

test('a clock that was ahead for a moment makes no key last longer', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { retentionMs }) as [ScriptedNode, ScriptedNode]
  b.aheadMs = 120_000
  publish(net, b, keyed(0, 'other'))
  b.aheadMs = 0
  t.match(publish(net, a, keyed(1)), isNew)
  net.pass(retentionMs)
  t.match(publish(net, a, keyed(1)), isNew)
  for (const node of [a, b]) t.strictSame(node.texts(), [0, 1, 1], node.name)
  t.end()
})

test('a node that joins near the end of a key decides like the others', (t) => {
  for (const aheadMs of [0, 60_000]) {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b'], { retentionMs }) as [ScriptedNode, ScriptedNode]
    b.aheadMs = aheadMs
    publish(net, a, keyed(1))
    publish(net, b, keyed(2, 'other'))
    net.pass(retentionMs - 1000)
    const c = net.add('c', { retentionMs, founder: false })
    net.link(a, c)
    net.until(() => c.view === 'abc' && c.engine.ready)
    t.match(publish(net, c, keyed(1)), isDuplicate)
    net.pass(1500)
    t.match(publish(net, c, keyed(1)), isNew)
    t.match(publish(net, a, keyed(1)), isDuplicate)
    for (const node of [a, b, c]) t.strictSame(node.texts().at(-1), 1, `${node.name}, ${aheadMs} ms ahead`)
  }
  t.end()
})

test('a retention time with a fraction of a millisecond fits into a frame', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { retentionMs: 1500.5 }) as [ScriptedNode, ScriptedNode]
  net.lose = (_, __, message) => {
    t.notOk(decode(encode(message)) instanceof Error)
    return false
  }
  t.match(publish(net, a, keyed(1)), isNew)
  t.strictSame(b.texts(), [1])
  t.end()
})

test('the retry of a settled number does not search all later records of its producer', (t) => {
  const node = new SingleNode()
  node.publish(numbered(0, 1))
  for (let number = 1; number <= 1000; number++) node.publish(numbered(number, 1, 1))
  const { records } = node.engine.channels[0]?.orderedLog ?? missing()
  const lookups = t.capture(records, 'entry', records.entry)
  t.match(node.publish(retried(0)), { ok: false }, 'its id is no longer known')
  compare(t, lookups().length, '<', 200)
  t.end()
})
