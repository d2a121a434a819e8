// Ephemeral messages at one node: when they are delivered, to whom, and what a flood can take.
import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { tickLimits } from '../../../../src/core/ephemeral/adaptive-tick.js'
import { ephemeralLimits } from '../../../../src/core/ephemeral/limits.js'
import { Sequences } from '../../../../src/core/ephemeral/sequences.js'
import { type Cursor, formatCursor, parseCursor } from '../../../../src/core/log/cursor.js'
import type { EphemeralMessage } from '../../../../src/core/peer-messages.js'
import type { Delivery, Subscriber } from '../../../../src/core/step.js'
import { compare } from '../../../support/compare.js'
import { type MessageFields, message, nodeId, SingleNode, textsOf } from '../../../support/single-node.js'
import { makeBusy } from './busy.js'

const { maxMs: tickMs } = tickLimits
const { maxAgeMs, maxUserBytes, maxDeliveryBytes, minBytes } = ephemeralLimits

class Node extends SingleNode {
  listen(channels: readonly string[] = ['a'], principal?: string): Subscriber {
    return this.poll('now', channels, { isPush: true, subscriber: { principal } }).subscriber
  }

  send(text: unknown, principal?: string, channel = 'a', more: MessageFields = {}) {
    return this.publishEphemeral(message(channel, text, more), principal)
  }

  /** Gives the node its longest tick, which has just begun. */
  warmUp(): void {
    makeBusy((input) => this.step(input))
  }

  writesTo(subscriber: Subscriber): Delivery[] {
    return this.effects.flatMap((each) =>
      each.type === 'ephemeral' && each.subscribers.includes(subscriber) ? each.delivery : [],
    )
  }

  textsTo(subscriber: Subscriber): unknown[] {
    return this.writesTo(subscriber).flatMap(textsOf)
  }

  get dropped(): number {
    return this.engine.status(this.now).counters.ephemeral_dropped ?? Number.NaN
  }
}

const fromPeer = (sequence: number, more: Partial<EphemeralMessage> = {}): EphemeralMessage => ({
  ...{ tenant: 'main', channel: 'a', tail: `"text":${sequence}}`, attributes: '', principal: '' },
  ...{ producer: 'p', origin: 'origin', sequence, serial: sequence, ttlMs: maxAgeMs, ageMs: 0, ...more },
})

test('a quiet node delivers immediately, and a busy one in one write for each tick', (t) => {
  const node = new Node()
  const subscriber = node.listen()
  t.strictSame(node.send(0), { ok: true, ids: [''], replicas: 0, duplicates: [] })
  t.strictSame(node.textsTo(subscriber), [0])
  node.warmUp()
  for (const n of [1, 2, 3]) node.send(n, `user-${n}`)
  t.strictSame(node.textsTo(subscriber), [0])
  node.pass(tickMs)
  node.pass(1000)
  for (const n of [4, 5]) node.send(n)
  t.strictSame(node.writesTo(subscriber).map(textsOf), [[0], [1, 2, 3], [4], [5]])
  t.end()
})

test('a message is not retained, creates no channel, and ends a poll at its cursor', (t) => {
  const node = new Node()
  node.publish(message('a', 'stored'))
  const { cursor } = node.poll('earliest', ['a'])
  const poll = node.poll({ cursor }, ['a'])
  const tryton = node.poll({ cursor }, ['a'], { lenientMs: 1000 })
  node.send('live')
  node.send('unheard', undefined, 'b')
  t.strictSame([poll.texts, poll.cursor], [['live'], cursor])
  t.equal(tryton.delivery, undefined)
  t.strictSame(node.poll('earliest', ['a', 'b']).texts, ['stored'])
  t.equal(node.gauge('channels'), 1)
  t.end()
})

test('a poll gets as many of the newest messages as its limit allows', (t) => {
  const node = new Node()
  const polls = [1, 2, 100].map((limit) => node.poll('now', ['a'], { limit }))
  node.warmUp()
  for (const n of [1, 2, 3]) node.send(n)
  node.pass(tickMs)
  t.strictSame(
    polls.map(({ texts }) => texts),
    [[3], [2, 3], [1, 2, 3]],
  )
  t.end()
})

test('a subscriber that catches up gets none, and one that is ahead of the node keeps its place', (t) => {
  const node = new Node()
  node.publish(message('b', 'stored'))
  const tip = parseCursor(node.poll('earliest', ['b']).cursor, 1) as Cursor
  const cursor = formatCursor({ ...tip, time: tip.time + 1, seqs: [2] })
  const behind = node.poll('earliest', ['b'], { isPush: true }).subscriber
  const ahead = node.poll({ cursor }, ['a'], { isPush: true })
  node.send('live', undefined, joinNames(['a', 'b']))
  t.strictSame([node.textsTo(behind), node.textsTo(ahead.subscriber), ahead.delivery], [[], ['live'], undefined])
  t.end()
})

test('a subscription gets a message once, and learns only the channels that it follows', (t) => {
  const node = new Node()
  const wanted = [['a1'], [patternName('a*'), 'a1'], [patternName('*')], ['c']]
  const subscribers = wanted.map((channels) => node.listen(channels))
  node.send('x', undefined, joinNames(['a1', 'a2', 'b']))
  node.send('of another tenant', undefined, 'a1', { tenant: 'other' })
  const seen = subscribers.map((each) =>
    node
      .writesTo(each)
      .flatMap(({ ephemeral = [] }) => ephemeral.map(({ channel, channels }) => `${channels ?? channel}`)),
  )
  t.strictSame(seen, [['a1'], ['a1,a2'], ['a1,a2,b'], []])
  t.end()
})

test('a repeated or overtaken message is dropped, for each sender and channel', (t) => {
  const node = new Node()
  const subscriber = node.listen(['a', 'b'])
  const messages = [5, 5, 4, 6].map((n) => fromPeer(n))
  messages.push(fromPeer(1, { channel: 'b' }), fromPeer(2, { producer: 'q' }))
  node.received(nodeId(9), { type: 'ephemeral', messages })
  node.pass(tickMs)
  t.strictSame(node.textsTo(subscriber), [5, 6, 1, 2])
  t.end()
})

test('a subscriber from now gets nothing that was waiting when it subscribed', (t) => {
  const node = new Node()
  const early = node.listen()
  node.warmUp()
  node.send(1)
  const late = node.listen()
  const poll = node.poll('now', ['a'])
  node.send(2)
  node.pass(tickMs)
  t.strictSame([node.textsTo(early), node.textsTo(late), poll.texts], [[1, 2], [2], [2]])
  t.end()
})

test('a subscriber that the node has asked to subscribe again still gets the waiting messages', (t) => {
  const node = new Node()
  const subscriber = node.listen()
  node.warmUp()
  node.send('waiting')
  node.step({ type: 'cancel', subscriber })
  node.ms++
  node.poll('now', ['a'], { isPush: true, subscriber })
  node.pass(tickMs)
  t.strictSame(node.textsTo(subscriber), ['waiting'])
  t.end()
})

test('a waiting message expires by its time to live, and by the maximum age', (t) => {
  const node = new Node()
  const subscriber = node.listen()
  node.warmUp()
  node.send('brief', undefined, 'a', { ttlMs: 1 })
  node.send('lasting')
  node.pass(tickMs)
  node.warmUp()
  node.send('paused', undefined, 'a', { ttlMs: 60_000 })
  node.ms += maxAgeMs
  node.pass(1)
  t.strictSame(node.textsTo(subscriber), ['lasting'])
  t.end()
})

test('a node that is not ready neither accepts nor delivers', (t) => {
  const node = new Node()
  const subscriber = node.listen()
  node.warmUp()
  node.send('waiting')
  node.step({ type: 'drain', share: 0 })
  t.match(node.send('new'), { ok: false, code: 'draining' })
  node.pass(tickMs)
  t.strictSame(node.textsTo(subscriber), [])
  t.end()
})

test("a flood replaces its own oldest messages, and the flooder's last one arrives", (t) => {
  const node = new Node()
  const subscriber = node.listen()
  node.warmUp()
  node.send('light', 'ann')
  for (let n = 0; n < 1000; n++) node.send(`${n}`.padEnd(1000), 'flooder')
  compare(t, node.engine.measureMemory().clientBytes, '>', maxUserBytes / 2)
  node.pass(tickMs)
  const texts = node.textsTo(subscriber)
  t.strictSame([texts[0], texts.at(-1)], ['light', '999'.padEnd(1000)])
  compare(t, texts.length, '<=', maxUserBytes / 1000)
  t.equal(node.dropped, 1001 - texts.length)
  t.end()
})

test("a delivery that is too large loses replaced messages, and keeps each sender's last one on each channel", (t) => {
  const node = new Node()
  const subscriber = node.listen(['a', 'b'])
  const poll = node.poll('now', ['a', 'b'], { limit: 1000 })
  node.warmUp()
  node.send('of another sender', 'ann')
  node.send('on another channel', undefined, 'b')
  for (let n = 0; n < 100; n++) node.send(`${n}`.padEnd(60_000))
  node.pass(tickMs)
  const newest = [92, 93, 94, 95, 96, 97, 98, 99].map(String)
  for (const texts of [node.textsTo(subscriber), poll.texts]) {
    compare(t, texts.join('').length, '<=', maxDeliveryBytes)
    t.strictSame(
      texts.map((text) => `${text}`.trim()),
      ['on another channel', ...newest, 'of another sender'],
    )
  }
  t.end()
})

test('a delivery that is too large, and in which no message replaces another, loses the oldest', (t) => {
  const node = new Node()
  const subscriber = node.listen()
  node.pass(100)
  node.warmUp()
  const messages = Array.from({ length: 10 }, (_, n) =>
    fromPeer(1, { producer: `p${n}`, ageMs: n, tail: `"text":"${`${n}`.padEnd(60_000)}"}` }),
  )
  node.received(nodeId(9), { type: 'ephemeral', messages })
  node.pass(tickMs)
  t.strictSame(node.textsTo(subscriber).map(Number), [0, 1, 2, 3, 4, 5, 6, 7])
  t.end()
})

test('when the memory for waiting messages is full, a light user still gets in', (t) => {
  const node = new Node({ maxMemory: 2 ** 22 })
  const subscriber = node.listen()
  node.warmUp()
  for (let n = 0; n < 1000; n++) node.send('x'.repeat(1000), `flooder-${n % 4}`)
  node.send('light', 'ann')
  node.pass(tickMs)
  t.equal(node.textsTo(subscriber).at(-1), 'light')
  compare(t, node.textsTo(subscriber).length, '<=', minBytes / 1000)
  t.end()
})

test("a flood to many subscribers slows down its own user, and delays nobody else's messages", (t) => {
  const node = new Node()
  const [crowd] = Array.from({ length: 1000 }, () => node.listen(['large']))
  const subscriber = node.listen()
  const ticks = 40
  for (let n = 0; n < ticks; n++) {
    makeBusy((input) => node.step(input))
    node.send(n, 'flooder', 'large')
    node.send(n, 'ann')
    node.pass(tickMs)
    t.equal(node.textsTo(subscriber).at(-1), n)
  }
  node.pass(1000)
  const minIntervalMs = 75
  compare(t, node.writesTo(crowd ?? {}).length, '<=', (ticks * tickMs) / minIntervalMs)
  t.equal(node.textsTo(crowd ?? {}).at(-1), ticks - 1)
  t.end()
})

test('after much work, the node leaves time for other work, whoever has caused it', (t) => {
  const node = new Node()
  const [subscriber = {}] = Array.from({ length: 5000 }, () => node.listen())
  node.send(1)
  node.send(2)
  node.pass(5000 * ephemeralLimits.nodePauseMs - ephemeralLimits.minNodePauseMs)
  t.strictSame(node.textsTo(subscriber), [1])
  node.pass(tickMs)
  t.strictSame(node.textsTo(subscriber), [1, 2])
  t.end()
})

test('many small deliveries make a node pause too, also if it has no tick', (t) => {
  const { nodePauseMs, minNodePauseMs } = ephemeralLimits
  const node = new Node()
  const subscribers = Array.from({ length: 10 }, () => node.listen())
  const [subscriber = {}] = subscribers
  for (let n = 0; n < 100; n++) node.send(n, `user-${n}`)
  const { length } = node.writesTo(subscriber)
  compare(t, length, '>', 1)
  compare(t, (length - 1) * subscribers.length * nodePauseMs, '<=', minNodePauseMs)
  node.pass(minNodePauseMs)
  t.equal(node.textsTo(subscriber).length, 100)
  t.end()
})

test('a node asks for its load only while it gets messages, and sends what waits when it has time again', (t) => {
  const node = new Node()
  const subscriber = node.listen()
  node.pass(1000)
  t.notOk(node.engine.needsLoad)
  node.send('first')
  t.ok(node.engine.needsLoad)
  node.warmUp()
  t.notOk(node.engine.needsLoad)
  node.send('waiting')
  node.ms++
  node.step({ type: 'load', load: 0 })
  t.strictSame(node.textsTo(subscriber), ['first', 'waiting'])
  t.end()
})

test("one user's subscriptions get a limited number of writes in a round", (t) => {
  const node = new Node()
  const { maxSubscriberWrites } = ephemeralLimits
  const greedy = Array.from({ length: 2 * maxSubscriberWrites }, () => node.listen(['a'], 'greedy'))
  const subscriber = node.listen(['a'], 'ann')
  node.send(1)
  const served = node.effects.flatMap((each) => (each.type === 'ephemeral' ? each.subscribers : []))
  t.ok(served.includes(subscriber) && served.includes(greedy[0] ?? {}))
  compare(t, served.length, '<=', maxSubscriberWrites + 1)
  t.end()
})

test('subscriptions that each need a delivery of their own cause no work beyond the share of their user', (t) => {
  const node = new Node()
  const { maxSubscriberWrites, matchesPerWrite } = ephemeralLimits
  const names = Array.from({ length: 600 }, (_, i) => `${i}`)
  const greedy = names.map((name) =>
    node.listen(
      names.filter((each) => each !== name),
      'greedy',
    ),
  )
  const subscriber = node.listen(['0'], 'ann')
  let reads = 0
  const counted = Object.defineProperty(fromPeer(1, { channel: joinNames(names) }), 'tail', {
    get: () => {
      reads++
      return '"text":1}'
    },
  })
  node.received(nodeId(9), { type: 'ephemeral', messages: [counted] })
  const served = greedy.filter((each) => node.writesTo(each).length > 0).length
  compare(t, (served - 1) * (names.length - 2), '<=', maxSubscriberWrites * matchesPerWrite)
  // Remembering the message reads its size once or twice for each channel.
  compare(t, reads, '<=', 3 * served + 2 * names.length + 10)
  t.strictSame(node.textsTo(subscriber), [1])
  t.end()
})

test('the sequence numbers of senders stay within their memory, and are forgotten in time', (t) => {
  const { minRememberedMs } = ephemeralLimits
  const sequences = new Sequences(10_000)
  for (let n = 0; n < 1000; n++) sequences.tryAdvance(fromPeer(1, { producer: `p${n}` }))
  compare(t, sequences.bytes, '<=', 11_000)
  sequences.tryAdvance(fromPeer(1))
  for (const ms of [0, minRememberedMs - 1]) sequences.expire(ms)
  t.notOk(sequences.tryAdvance(fromPeer(1)))
  sequences.expire(minRememberedMs)
  t.equal(sequences.bytes, 0)
  t.end()
})
