// Blocks are only a way to do less work: nobody may be able to tell whether a batch was handled as a block.
import { deepStrictEqual } from 'node:assert'
import { test } from 'tap'
import { joinNames } from '../../../../src/core/channels/names.js'
import { minDenseChannels } from '../../../../src/core/delivery/unread.js'
import {
  blocksAfter,
  countOf,
  hasOwnBuffer,
  joinMessages,
  maxJoinedBytes,
  sizeOf,
  splitAll,
} from '../../../../src/core/log/block.js'
import { ByteSlice, type NewMessage } from '../../../../src/core/log/record.js'
import { runShare } from '../../../../src/core/memory/accounts.js'
import type { Delivery, From } from '../../../../src/core/step.js'
import { missing } from '../../../../src/shared/missing.js'
import { copiedRecords } from '../../../simulation/world/network.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { fc } from '../../../support/seed.js'
import { type MessageFields, message, SingleNode, textsOf } from '../../../support/single-node.js'
import { toPlain } from '../../../unit/server/cluster/wire/messages.js'

const channels = Array.from({ length: minDenseChannels + 1 }, (_, i) => `c${i}`)
const range = (length: number): number[] => Array.from({ length }, (_, i) => i)
const batch = (length: number, more?: MessageFields) =>
  range(length).map((n) => message(`c${n % channels.length}`, n, more))

/** What can set a message apart from its neighbours. */
const oddities: readonly MessageFields[] = [
  { ttlMs: 30 },
  { ttlMs: 60_000 },
  { attributes: ',"sender":"ann"' },
  { publisher: 'ann' },
  { head: '{"a":1,"message_id":', tail: '}' },
  { tail: `"text":"${'x'.repeat(maxJoinedBytes)}"}` },
  { channel: joinNames(['c0', 'other']) },
  { channel: 'other' },
  { channel: 'value' },
]

const requests = fc.array(
  fc.record({
    at: fc.nat(2),
    count: fc.constantFrom(1, 2, 9, 70, 140),
    /** How many of the producer's previous messages are sent again. Null stands for no producer. */
    repeats: fc.constantFrom(null, 0, 0, 3, 200),
    pauseMs: fc.constantFrom(0, 0, 1, 20),
  }),
  { minLength: 2, maxLength: 6 },
)
const scripts = fc.record({
  requests,
  odd: fc.dictionary(fc.nat(40).map(String), fc.constantFrom(...oddities), { maxKeys: 6 }),
  retentionCount: fc.constantFrom(3, 1000),
})
type Script = typeof scripts extends fc.Arbitrary<infer Value> ? Value : never

const readAll = (node: ScriptedNode, names: readonly string[]) => {
  const pages: Delivery[] = []
  for (let from: From | undefined = 'earliest'; from;) {
    const delivery: Delivery = node.deliveries.get(node.poll(from, names, { limit: 90 })) ?? missing()
    pages.push(delivery)
    from = delivery.more && { cursor: delivery.cursor }
  }
  return pages
}

/** Returns all that publishers and subscribers see at two members, an observer and a node that joins afterwards. */
const play = ({ requests, odd, retentionCount }: Script, maxPeerBatchBytes: number) => {
  const net = new ScriptedNetwork()
  const options = { maxPeerBatchBytes, retentionCount, channelRetention: ['value=newest:1d'] }
  const members = net.start(['a', 'b'], options)
  const nodes = [...members, net.observe('o', members, options)]
  net.pass(200)
  const sent = [0, 0]
  const asked = requests.map(({ at, count, repeats, pauseMs }, i) => {
    const first = Math.max(0, (sent[i % 2] ?? missing()) - (repeats ?? 0))
    const dedupKey = { user: '', key: `producer ${i % 2}`, ackedBelow: 0 }
    const messages = range(count).map((offset) => {
      const number = first + offset
      const more = { ...odd[number >> 1], ...(repeats !== null && { dedupKey, number }) }
      return message(`c${number % channels.length}`, number, more)
    })
    if (repeats !== null) sent[i % 2] = first + count
    const node = nodes[at] ?? missing()
    const publisher = node.publish(messages)
    net.pass(pauseMs)
    return () => node.outcomes.get(publisher)
  })
  net.pass(100)
  const joiner = net.add('c', { ...options, founder: false })
  net.link(nodes[0] ?? missing(), joiner)
  net.until(() => joiner.engine.ready)
  for (const { engine } of [...nodes, joiner]) deepStrictEqual(engine.audit(), [])
  const selections = [channels, [...channels, 'value'], ['c0']]
  const seen = [...nodes, joiner].map((node) => selections.map((names) => readAll(node, names)))
  const counted = nodes.map(({ status }) => [status.counters['committed'], status.gauges['retained_bytes']])
  return { outcomes: asked.map((outcome) => outcome()), seen, counted }
}

test('a cluster gives the same outcomes, ids, messages and gaps whatever the size of its blocks', async (t) => {
  const isSame = (script: Script): void => {
    const singly = play(script, 1)
    for (const maxPeerBatchBytes of [5000, 2 ** 19]) deepStrictEqual(play(script, maxPeerBatchBytes), singly)
  }
  await fc.assert(fc.property(scripts, isSame), { numRuns: 25, endOnFailure: true })
  t.pass()
})

test('only messages that differ in nothing but channel and payload are joined', (t) => {
  const counts = (messages: readonly NewMessage[], maxBytes = 2 ** 19) => joinMessages(messages, maxBytes).map(countOf)
  const dedupKey = { user: '', key: 'p' }
  for (const odd of [
    ...oddities.filter(({ channel }) => !channel),
    { lastValue: { untilMs: 1 } },
    { dedupKey, number: 1 },
  ])
    t.strictSame(counts([...batch(2), message('a', 1, odd), ...batch(3)]), [2, 1, 3], Object.keys(odd).join())
  t.strictSame(counts([0, 1, 3, 4].map((number) => message('a', 1, { dedupKey, number }))), [2, 2])
  t.strictSame(counts(batch(2, { dedupKey: { ...dedupKey, digest: 1 } })), [1, 1])
  t.strictSame(counts(batch(2, { tail: 'x'.repeat(maxJoinedBytes) })), [2])
  t.strictSame(counts(batch(5), 2 * sizeOf(message('c0', 0))), [2, 2, 1])
  t.end()
})

test('a block that overlaps what a node holds gives exactly the missing records', (t) => {
  const dedupKey = { user: '', key: 'p' }
  const records = batch(4).map((each, i) => ({ ...each, dedupKey, number: i, seq: 5 + i, time: 90 + i }))
  const blocks = joinMessages(records, 2 ** 19).map((block) => ({ ...block, seq: 5, time: 90, batchRemaining: 3 }))
  t.strictSame(toPlain(splitAll(blocks)), [{ ...records[0], batchRemaining: 3 }, ...records.slice(1)])
  t.equal(blocksAfter(blocks, 4), blocks)
  for (const held of [1, 2, 3, 4]) t.strictSame(toPlain(blocksAfter(blocks, 4 + held)), records.slice(held))
  t.end()
})

test('a batch is one block on its way from an observer to a member, the others, an observer and a new node', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing()] = net.start(['a', 'b'])
  const observer = net.observe('o', [a])
  net.pass(500)
  const seen = new Set<string>()
  net.lose = (_from, to, frame) => {
    if (frame.type === 'page' && to.name !== 'c') return false
    const own = frame.type === 'batch' ? frame.records : []
    const forwarded = frame.type === 'forward' ? frame.messages : []
    for (const block of [...own, ...forwarded, ...copiedRecords(frame)]) seen.add(`${frame.type} ${countOf(block)}`)
    return false
  }
  observer.publish(batch(30))
  net.pass(500)
  const joiner = net.add('c', { founder: false })
  net.link(a, joiner)
  net.until(() => joiner.engine.ready)
  t.strictSame([...seen], ['forward 30', 'batch 30', 'committed 30', 'page 30'])
  t.end()
})

test('one long-lived message in each batch keeps neither the payloads nor the rows of its block', (t) => {
  const node = new SingleNode({ retentionCount: 1 })
  const text = (n: number) => `${n}`.padEnd(2000)
  const rounds = range(100)
  for (const n of rounds) node.publish(range(200).map((i) => message(i === 77 ? `quiet${n}` : 'busy', text(n))))
  const { records } = node.engine.channels[0]?.orderedLog ?? missing()
  compare(t, records.arena.capacity, '<=', 6 * 2 ** 20, '40 MB were published')
  t.equal(records.size, 1)
  t.strictSame(
    node.poll(
      'earliest',
      rounds.map((n) => `quiet${n}`),
    ).texts,
    rounds.map(text),
  )
  t.end()
})

test('a block that crosses regions of the arena reaches the other members whole', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing(), b = missing()] = net.start(['a', 'b'])
  const texts = range(700).map((n) => `${n}`.padEnd(2000, `.${n}`))
  a.publish(texts.map((text) => message('a', text)))
  net.pass(20)
  t.ok(readAll(b, ['a']).flatMap(textsOf).join() === texts.join())
  t.end()
})

test('a full node evicts no more of a run than it must, and shares the loss between equal publishers', (t) => {
  const size = sizeOf(message('ann', 1))
  const node = new SingleNode({ retentionBytes: 1000 * size })
  const publish = (publisher: string, count: number) =>
    node.publish(range(count).map(() => message(publisher, 1, { publisher })))
  publish('ann', 500)
  publish('bob', 500)
  publish('cat', 200)
  t.equal(node.gauge('retained_messages'), 1000)
  for (const name of ['ann', 'bob']) {
    const { delivery, texts } = node.poll('earliest', [name], { limit: 1000 })
    compare(t, Math.abs(texts.length - 400), '<=', 500 * runShare)
    t.equal(delivery?.gap?.reason, 'evicted')
  }
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('a run expires in bounded steps, and leaves its last value behind', (t) => {
  const node = new SingleNode({ retentionMs: 1000, maxStepWork: 50, channelRetention: ['value=newest:1d'] })
  node.publish([...batch(300), message('value', 'stays'), ...batch(300)])
  node.pass(2000)
  t.equal(node.gauge('retained_messages'), 0)
  compare(t, node.maxWork, '<=', 50)
  t.strictSame(node.poll({ last: 1 }, ['value']).texts, ['stays'])
  t.end()
})

test('a subscriber of many channels gets only its own messages, in pages within its limits', (t) => {
  const node = new SingleNode()
  const { cursor } = node.poll('now', channels, { waitMs: 0 })
  const unwanted = [message('other', 'x'), message('c0', 'x', { ttlMs: 1 })]
  node.publish([...batch(10), ...unwanted, ...batch(10)])
  node.publish(message('c0', 'x', { tenant: 'other' }))
  node.ms += 5
  t.strictSame(node.poll({ cursor }, channels).texts, [...range(10), ...range(10)])
  t.strictSame(node.poll({ cursor }, channels, { limit: 4 }).texts, range(4))
  t.strictSame(node.poll({ cursor }, channels, { bytes: 3 * message('c0', 0).tail.length }).texts, range(3))
  t.strictSame(node.poll({ cursor }, channels, { bytes: 1 }).texts, range(1))
  t.equal(node.poll({ cursor }, channels, { limit: 19 }).delivery?.more, true)
  t.ok(node.poll({ cursor }, channels, { showsProvenance: true }).delivery?.messages.every((each) => each.provenance))
  node.publish(message(joinNames(['other', 'c1']), 'shared'))
  t.equal(node.poll({ cursor }, channels).texts.at(-1), 'shared')
  t.end()
})

test('a waiting block is copied unless it has a buffer to itself', (t) => {
  const joined = (count: number) => joinMessages(batch(count, { tail: 'x'.repeat(1000) }), 2 ** 19)[0] ?? missing()
  t.ok(hasOwnBuffer(joined(100)))
  t.notOk(hasOwnBuffer(joined(2)), 'it would keep a whole pool in memory')
  t.notOk(hasOwnBuffer({ ...message('a', 1), tail: new ByteSlice(Buffer.alloc(9), 0, 9) }), 'a read buffer is reused')
  t.end()
})

test('an unconfirmed publish does not disturb the ids of the one after it', (t) => {
  const net = new ScriptedNetwork()
  const [a = missing()] = net.start(['a', 'b'])
  a.publish(batch(3))
  const publisher = a.publish([message('a', 1), message('a', 2)])
  net.pass(50)
  const ids = readAll(a, ['a']).flatMap(({ messages }) => messages.map(({ id }) => id))
  t.hasStrict(a.outcomes.get(publisher), { ok: true, ids })
  t.equal(ids.length, 2)
  t.end()
})

test('a few large messages are charged to their publisher, although they are among the newest by number', (t) => {
  const node = new SingleNode({ retentionBytes: 500_000 })
  node.publish(range(500).map((n) => message('small', n, { publisher: 'ann' })))
  for (const n of range(20)) node.publish(message('large', `${n}`.padEnd(30_000), { publisher: 'bob' }))
  t.equal(node.poll('earliest', ['small'], { limit: 1000 }).texts.length, 500)
  t.end()
})

test('the messages of a split block have only the fields that the block had', (t) => {
  const messages = batch(2)
  const split = splitAll(joinMessages(messages, Number.POSITIVE_INFINITY))
  t.strictSame(
    split.map((each) => ({ ...each, tail: each.tail.toString() })),
    messages,
  )
  t.end()
})
