// The newest ephemeral message of each sender and channel: who gets it, in which pages, and when it is gone.
import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { toMarkers } from '../../../../src/core/channels/purges.js'
import { tickLimits } from '../../../../src/core/ephemeral/adaptive-tick.js'
import { ephemeralLimits } from '../../../../src/core/ephemeral/limits.js'
import { NewestValues } from '../../../../src/core/ephemeral/newest-values.js'
import { valuesCursorLimits } from '../../../../src/core/ephemeral/values-cursor.js'
import { coreDefaults } from '../../../../src/core/options.js'
import type { EphemeralMessage } from '../../../../src/core/peer-messages.js'
import type { Delivery, From, Subscribe, Subscriber } from '../../../../src/core/step.js'
import { findValuesCursor, parseFrom } from '../../../../src/server/http/start-position.js'
import { ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { compare } from '../../../support/compare.js'
import {
  type MessageFields,
  message,
  nodeId,
  SingleNode,
  textsOf,
  toEphemeralInput,
} from '../../../support/single-node.js'
import { makeBusy } from './busy.js'

const last: From = { last: 1 }

class Node extends SingleNode {
  send(channel: string, text: unknown, sender?: string, more: MessageFields = {}): void {
    this.publishEphemeral(message(channel, text, more), sender)
  }

  receive(text: string, fields: Partial<EphemeralMessage>): void {
    const names = { tenant: 'main', channel: 'a', attributes: '', principal: '', producer: text, origin: 'node_A' }
    const received = { ...names, tail: `"text":"${text}"}`, sequence: 1, serial: 1, ttlMs: 5000, ageMs: 0, ...fields }
    this.received(nodeId(9), { type: 'ephemeral', messages: [received] })
  }

  /** Polls like the client port. The result has the `valuesCursor` for the next poll. */
  read(channels: readonly string[] = ['a'], valuesCursor = '', more: Partial<Subscribe> = {}) {
    const subscriber: Subscriber = { valuesCursor }
    const poll = this.poll(last, channels, { subscriber, waitMs: 0, ...more })
    return {
      poll,
      get next(): string {
        return poll.delivery?.valuesCursor ?? subscriber.valuesCursor ?? ''
      },
    }
  }

  values(channels: readonly string[] = ['a'], valuesCursor = ''): unknown[] {
    return this.read(channels, valuesCursor, { limit: 1000 }).poll.texts
  }

  get clientBytes(): number {
    return this.engine.measureMemory().clientBytes
  }
}

test('a reader gets the newest message of each sender and channel, after the stored ones', (t) => {
  const node = new Node()
  node.send('a', 'ann 1', 'ann')
  node.send('a', 'bob', 'bob')
  node.send('a', 'ann 2', 'ann')
  node.send('ab', 'ann elsewhere', 'ann')
  node.send('b', 'unwanted')
  node.send('a', 'of another tenant', 'eve', { tenant: 'other' })
  node.publish(message('a', 'stored'))
  t.strictSame(node.values(), ['stored', 'bob', 'ann 2'])
  t.strictSame(node.values([patternName('a*'), 'a']), ['stored', 'bob', 'ann 2', 'ann elsewhere'])
  t.strictSame(node.values([patternName('*b')]), ['ann elsewhere', 'unwanted'])
  t.strictSame(node.poll(last, ['a']).texts, ['stored'], 'not without a valuesCursor')
  t.end()
})

test('a message to several channels comes once, and names only those on which it is still the value', (t) => {
  const node = new Node()
  node.receive('p', { channel: joinNames(['a', 'b', 'c', 'secret']), sequence: 2 })
  node.receive('p', { channel: 'a', sequence: 1, serial: 2 })
  node.receive('p', { channel: 'c', sequence: 3, serial: 3 })
  const { ephemeral = [] } = node.read(['a', 'b', 'c']).poll.delivery ?? {}
  t.strictSame(
    ephemeral.map(({ channel, channels, sequence }) => `${channels ?? channel} ${sequence}`),
    ['a,b 2', 'c 3'],
  )
  t.end()
})

test('a value lasts for its time to live, and its memory is freed', (t) => {
  const node = new Node()
  const { clientBytes } = node
  node.send('a', 'brief', 'ann', { ttlMs: 100 })
  node.send('a', 'long', 'bob', { ttlMs: 30_000 })
  node.ms += 100
  t.match(node.read().poll.delivery?.ephemeral, { length: 1, 0: { ttlMs: 29_900 } })
  for (let n = 0; n <= ephemeralLimits.maxSweptValues; n++) node.send(`b${n}`, n)
  node.pass(29_899)
  t.strictSame(node.values(), ['long'])
  node.pass(3 * ephemeralLimits.minRememberedMs)
  t.equal(node.clientBytes, clientBytes)
  t.end()
})

test('pages are limited by count and size, skip no value, and end', (t) => {
  const node = new Node()
  const names = ['z', 'y', 'x', 'w', 'v']
  for (const name of names) node.send(name, name)
  for (const limit of [{ limit: 2 }, { bytes: 100 }]) {
    const pages = [node.read(names.toSorted(), '', limit)]
    while (pages.at(-1)?.poll.delivery?.more) pages.push(node.read(names.toSorted(), pages.at(-1)?.next, limit))
    t.strictSame(
      pages.map(({ poll }) => poll.texts.join('')),
      ['zy', 'xw', 'v'],
    )
    t.strictSame(node.values(names, pages.at(-1)?.next), [])
  }
  node.publish(message('z', 'stored'))
  t.match(node.read(['z'], '', { limit: 1 }).poll.delivery, {
    messages: { length: 1 },
    ephemeral: { length: 0 },
    more: true,
  })
  t.end()
})

/** Returns a node with far more values than one step may visit. Three nodes have accepted them in turn. */
const createCrowded = (): Node => {
  const node = new Node({ maxStepWork: 10 })
  for (let n = 1; n <= 100; n++) {
    const channel = n % 25 === 0 ? 'rare' : `c:${n}`
    node.receive(`${n}`, { channel, origin: `node_${n % 3}`, serial: n })
  }
  return node
}

const readPages = (node: Node, channels: readonly string[], valuesCursor = '') => {
  const pages = [node.read(channels, valuesCursor, { limit: 1000 })]
  while (pages.at(-1)?.poll.delivery?.more) pages.push(node.read(channels, pages.at(-1)?.next, { limit: 1000 }))
  return { texts: pages.flatMap(({ poll }) => poll.texts), count: pages.length, next: pages.at(-1)?.next }
}

test('a read of many values takes as many steps as their work needs, and keeps their order', (t) => {
  const node = createCrowded()
  node.receive('of another tenant', { tenant: 'other', channel: 'rare', serial: 101 })
  node.receive('expired', { channel: 'rare', serial: 102, ageMs: 5000 })
  const all = readPages(node, [patternName('*')])
  t.strictSame(
    all.texts,
    Array.from({ length: 100 }, (_, n) => `${n + 1}`),
  )
  compare(t, all.count, '>=', 10)

  const rare = readPages(node, [patternName('*re')])
  t.strictSame(rare.texts, ['25', '50', '75', '100'])
  compare(t, rare.count, '>=', 10)
  t.match(readPages(node, ['rare']), { texts: rare.texts, count: 1 }, 'a few values are found by their name')
  t.end()
})

test('among many values, the next poll visits only the new ones, and a poll from now none', (t) => {
  const node = createCrowded()
  const channels = [patternName('*re')]
  let { next } = node.read(channels, '', { from: 'now' })
  for (let n = 101; n < 120; n++) {
    node.receive('unwanted', { sequence: n, serial: n })
    const poll = readPages(node, channels, next)
    t.match(poll, { texts: { length: 0 }, count: 1 })
    t.match(poll.next, `~node_A${n.toString(36)}`)
    next = poll.next ?? ''
  }
  node.receive('25', { channel: 'rare', sequence: 2, serial: 120 })
  t.strictSame(readPages(node, channels, next).texts, ['25'])
  t.strictSame(readPages(node, channels).texts, ['50', '75', '100', '25'])
  t.end()
})

test('replaced values leave no work behind, and no page ends within a message', (t) => {
  const node = createCrowded()
  const { count } = readPages(node, [patternName('*')])
  for (let n = 101; n < 1000; n++) node.receive('busy', { sequence: n, serial: n })
  const names = Array.from({ length: 20 }, (_, n) => `n${n}`)
  node.receive('wide', { channel: joinNames(names), serial: 1000 })
  compare(t, readPages(node, [patternName('*')]).count, '<=', count + 2)
  t.equal(
    node.read([patternName('n*')], '~node_Arr~node_0rr~node_1rr~node_2rr').poll.delivery?.ephemeral?.[0]?.channels
      ?.length,
    names.length,
  )
  t.end()
})

test('a poll from now gets no earlier value, and the next poll gets what came in between, once', (t) => {
  const node = new Node()
  node.send('a', 'earlier', 'ann')
  const first = node.read(['a'], '', { from: 'now' })
  node.send('a', 'between', 'bob')
  const second = node.read(['a'], first.next)
  const waiting = node.read(['a'], second.next, { waitMs: 1000 })
  node.send('a', 'live', 'bob')
  t.strictSame(
    [first, second, waiting].map(({ poll }) => poll.texts),
    [[], ['between'], ['live']],
  )
  t.strictSame(node.values(['a'], waiting.next), [])
  t.end()
})

test('what a waiting poll is not sent, the next poll reads', (t) => {
  const expectAll = (why: string, limit: number, send: (node: Node) => void, count: number): void => {
    const node = new Node()
    const waiting = node.read(['a'], '', { waitMs: 1000, limit })
    send(node)
    const texts = [
      ...waiting.poll.texts,
      ...node.values(['a'], waiting.next),
      ...node.values(['a'], node.read(['a'], waiting.next).next),
    ]
    t.equal(new Set(texts).size, count, why)
  }
  const sendTogether =
    (count: number, size: number) =>
    (node: Node): void => {
      makeBusy((input) => node.step(input))
      for (let n = 0; n < count; n++) node.send('a', `${n}`.padEnd(size), `user-${n}`)
      node.pass(tickLimits.maxMs)
    }
  expectAll('beyond its limit', 1, sendTogether(3, 1), 3)
  expectAll('beyond the size of a delivery', 100, sendTogether(10, 60_000), 10)
  const sendWhilePaused = (node: Node): void => {
    for (let n = 0; n < 40; n++) node.poll('now', ['crowd'], { isPush: true })
    node.send('crowd', 0, 'flooder')
    node.send('a', 'paused', 'flooder')
    node.send('a', 'later', 'ann')
  }
  expectAll('of a paused user', 100, sendWhilePaused, 2)
  t.end()
})

test('a push subscription goes live with its last page, and gets no older message afterwards', (t) => {
  const node = new Node()
  makeBusy((input) => node.step(input))
  for (const text of [1, 2]) node.send('a', text)
  const { poll } = node.read(['a'], '', { isPush: true })
  node.send('a', 3)
  node.pass(tickLimits.maxMs)
  const seen = node.effects.flatMap((effect) => {
    if (effect.type === 'subscribed') return 'subscribed'
    return 'delivery' in effect && effect.subscribers.includes(poll.subscriber) ? textsOf(effect.delivery) : []
  })
  t.strictSame(seen, [2, 'subscribed', 3])
  t.end()
})

test('a push subscription stays behind between two pages, and gets no message that a later page has replaced', (t) => {
  const node = new Node()
  makeBusy((input) => node.step(input))
  for (const sender of ['ann', 'bob']) node.send('a', sender, sender)
  const { poll, next } = node.read(['a'], '', { isPush: true, limit: 1 })
  t.notOk(node.effects.some(({ type }) => type === 'subscribed'))
  for (const text of ['ann 2', 'ann 3']) node.send('a', text, 'ann')
  node.poll(last, ['a'], { subscriber: Object.assign(poll.subscriber, { valuesCursor: next }), isPush: true })
  node.pass(tickLimits.maxMs)
  const seen = node.effects.flatMap((effect) => ('delivery' in effect ? textsOf(effect.delivery) : []))
  t.strictSame(seen, ['ann', 'bob', 'ann 3'])
  t.end()
})

test('no value comes before the last stored message', (t) => {
  const node = new Node()
  node.send('a', 'value')
  node.publish([message('a', 1), message('a', 2)])
  t.strictSame(node.read(['a'], '', { from: 'earliest', bytes: 1 }).poll.texts, [1])
  t.end()
})

test('a node whose values have all expired leaves the cursors', (t) => {
  const node = new Node()
  const origins = Array.from({ length: 2 * valuesCursorLimits.maxForeign }, (_, n) => `gone_${n.toString(36)}`)
  for (const origin of origins) node.receive(origin, { origin, ttlMs: 100 })
  const { next } = node.read()
  node.pass(2000)
  node.receive('new', {})
  t.equal(node.read(['a'], next).next.split('~').length - 1, valuesCursorLimits.maxForeign + 1)
  t.end()
})

test('an old purge does not cover a value that is on its way', (t) => {
  const values = new NewestValues(coreDefaults, { nowMs: 60_000, work: 0 })
  values.erase('main', 'a', 0)
  const [published] = toEphemeralInput(message('a', 1)).messages
  const received = { ...published, principal: '', origin: 'node_A', serial: 1, ageMs: 1 } as EphemeralMessage
  values.add({ message: received, from: undefined, acceptedMs: 59_999, order: 1 })
  compare(t, values.bytes, '>', 0)
  t.end()
})

test('a cursor keeps the nodes that have values, and only the latest few others', (t) => {
  const node = new Node()
  const { maxForeign, maxLength } = valuesCursorLimits
  node.receive('old', { origin: 'living' })
  node.receive('new', { origin: 'latest' })
  const foreign = Array.from({ length: maxForeign + 1 }, (_, n) => `~gone_${n}1`)
  t.equal(node.read(['a'], `~living1${foreign.join('')}~?`).next, `~living1${foreign.slice(1).join('')}~latest1`)
  t.equal(findValuesCursor(parseFrom(`1.a${'~'.repeat(2 * maxLength)}`)).length, maxLength)
  t.end()
})

test('a purge erases values, also those that are still on their way', (t) => {
  const node = new Node()
  for (const name of ['a', 'ab', 'p:1', 'q']) node.send(name, name)
  node.publish(toMarkers({ tenant: 'main', channels: ['a', patternName('p:*')] }))
  node.pass(1000)
  for (const channel of ['a', 'p:2', 'ab']) node.receive(`late ${channel}`, { channel, ageMs: 1001 })
  node.receive('after', { ageMs: 500 })
  node.receive('of another tenant', { tenant: 'other', ageMs: 1001 })
  const all = [patternName('*')]
  t.strictSame(node.values(all), ['ab', 'q', 'late ab', 'after'])
  t.strictSame(node.read(['a'], '', { tenant: 'other' }).poll.texts, ['of another tenant'])
  node.step({ type: 'eraseValues', tenant: 'main', channels: [patternName('a*')] })
  t.strictSame(node.values(all), ['q'])
  t.end()
})

test('a node that opens a tenant on JetStream keeps the values that are newer than its purges', (t) => {
  const cluster = new ScriptedJetStreamCluster()
  const [purger, idle] = [cluster.start('purger'), cluster.add('idle')]
  idle.receiveEvents()
  const send = (text: string): void => idle.step(toEphemeralInput(message('a', text, { ttlMs: 60_000 }), text))
  send('before')
  purger.publish(toMarkers({ tenant: 'main', channels: ['a'] }))
  cluster.pass(2 * ephemeralLimits.maxAgeMs)
  send('after')
  t.notOk(idle.tenants.includes('main'))
  t.strictSame(textsOf(idle.readPage(last, ['a'], { subscriber: { valuesCursor: '' } }) as Delivery), ['after'])
  t.end()
})

test('a user or tenant with many values leaves memory for others, and a value that does not fit leaves no stale one', (t) => {
  const maxMemory = 2 ** 23
  const budget = maxMemory * ephemeralLimits.valuesShare
  const node = new Node({ maxMemory, maxTenantShare: 0.5 })
  const fill = (sender: string | undefined, tenant: string): number => {
    for (let n = 0; n < 200; n++) node.send(`${sender}:${n}`, 'x'.repeat(5000), sender, { tenant })
    const { delivery } = node.read([patternName(`${sender}:*`)], '', { tenant, limit: 1000, bytes: budget }).poll
    return 5000 * (delivery?.ephemeral?.length ?? 0)
  }
  const ofUser = fill('flooder', 'main')
  compare(t, ofUser, '<=', budget * ephemeralLimits.userValuesShare)
  const ofBackend = fill(undefined, 'other')
  compare(t, ofBackend, '>', budget * ephemeralLimits.userValuesShare)
  compare(t, ofBackend, '<=', budget / 2)

  node.send('a', 'light', 'ann')
  t.strictSame(node.values(), ['light'])
  node.send('flooder:0', 'x'.repeat(60_000), 'flooder')
  t.strictSame(node.values(['flooder:0']), [])
  t.end()
})
