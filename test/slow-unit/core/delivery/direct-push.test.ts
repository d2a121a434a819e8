// A commit serves the subscribers of small channels directly. They must see exactly what the general way gives them.

import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { maxDirect } from '../../../../src/core/delivery/direct-push.js'
import { formatPosition } from '../../../../src/core/log/cursor.js'
import type { Delivery, Subscriber } from '../../../../src/core/step.js'
import { LastValueCluster } from '../../../scenarios/support/last-value-cluster.js'
import { fc } from '../../../support/seed.js'
import { message, SingleNode, textsOf } from '../../../support/single-node.js'

const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i)

const follow = (node: SingleNode, channels: readonly string[], principal?: string): Subscriber =>
  node.poll('now', channels, { isPush: true, subscriber: { principal } }).subscriber

const answersFor = ({ effects }: SingleNode, subscriber: Subscriber): Delivery[] =>
  effects.flatMap((effect) => ('delivery' in effect && effect.subscribers.includes(subscriber) ? effect.delivery : []))

const countDeferred = ({ effects }: SingleNode): number =>
  effects.flatMap((effect) => (effect.type === 'deferred' ? effect.subscribers : [])).length

test('one batch to a thousand users defers none of them', (t) => {
  const node = new SingleNode()
  for (const user of upTo(1000)) follow(node, [`user:${user}`, 'all'], `${user}`)
  node.publish(upTo(1000).map((user) => message(`user:${user}`, user)))
  t.equal(node.effects.filter(({ type }) => type === 'push').length, 1000)
  t.equal(countDeferred(node), 0)
  t.end()
})

test('one user with a thousand subscriptions is deferred, and the user after her is not', (t) => {
  const node = new SingleNode()
  for (const i of upTo(1000)) follow(node, [`eve:${i}`], 'eve')
  const bob = follow(node, ['bob'], 'bob')
  node.publish([...upTo(1000).map((i) => message(`eve:${i}`, i)), message('bob', 'hello')])
  t.ok(countDeferred(node) >= 900, `${countDeferred(node)} are deferred`)
  t.strictSame(answersFor(node, bob).map(textsOf), [['hello']])
  t.end()
})

test('beyond each limit of the direct push, the work of the step is counted', (t) => {
  const deferredWith = ({ subscribers, channels, messages }: typeof maxDirect): number => {
    const node = new SingleNode({ maxStepWork: 1 })
    for (const user of ['a', 'b'])
      for (const _ of upTo(subscribers))
        follow(
          node,
          upTo(channels).map((i) => `${user}${i}`),
        )
    node.publish(upTo(messages).flatMap((i) => [message('a0', i), message('b0', i)]))
    return countDeferred(node)
  }
  t.equal(deferredWith(maxDirect), 0)
  for (const [name, max] of Object.entries(maxDirect)) t.not(deferredWith({ ...maxDirect, [name]: max + 1 }), 0, name)
  t.end()
})

test('a subscription that is still reading old messages is not pushed a new one', (t) => {
  const node = new SingleNode()
  node.publish([message('a', 1), message('a', 2)])
  const { subscriber } = node.poll('earliest', ['a'], { isPush: true, limit: 1 })
  node.publish(message('a', 3))
  t.strictSame(answersFor(node, subscriber).map(textsOf), [[1]])
  t.end()
})

test('large messages are pushed in several batches', (t) => {
  const node = new SingleNode({ maxDeliveryBytes: 300 })
  const subscriber = follow(node, ['a'])
  node.publish(upTo(2).map(() => message('a', 'x'.repeat(200))))
  t.equal(answersFor(node, subscriber).length, 2)
  t.end()
})

test('a Tryton client receives its saved gap with the next message', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const { cursor } = node.poll('now', ['a'], { waitMs: 0 })
  node.publish(message('a', 1))
  node.pass(1500)
  const waiting = node.poll({ cursor }, ['a'], { lenientMs: 1000 })
  node.publish(message('a', 2))
  t.equal(waiting.delivery?.gap?.reason, 'evicted')
  t.end()
})

test('a poll whose cursor is ahead of the node does not receive a message twice', (t) => {
  const node = new SingleNode()
  const cursor = formatPosition({ time: 1, origins: [node.engine.id], seqs: [1] })
  const waiting = node.poll({ cursor }, ['a'])
  node.publish([message('a', 1), message('a', 2)])
  t.strictSame(waiting.texts, [2])
  t.end()
})

test('the copy of a last value is not pushed to a subscriber that has the original', (t) => {
  const cluster = new LastValueCluster('ab')
  cluster.publish('a', message('v:1', 1))
  const old = cluster.restart('a', 'b')
  const waiting = cluster.node('b').poll('now', ['v:1'], { waitMs: 600_000 })
  cluster.forget('b', old)
  t.equal(cluster.node('b').deliveries.get(waiting), undefined)
  t.end()
})

test('a subscriber gets the same answers as one that has too many channels for the direct push', async (t) => {
  const names = ['a', 'b', 'state', 'value']
  const published = fc.record({
    channel: fc.constantFrom(...names, joinNames(['a', 'b']), 'other'),
    size: fc.constantFrom(1, 1, 200),
    more: fc.constantFrom({}, {}, { ttlMs: 0 }),
  })
  const wanted = fc.record({
    channels: fc.subarray([...names, patternName('b*')], { minLength: 1, maxLength: 2 }),
    kind: fc.constantFrom({}, { isPush: true as const }),
    limit: fc.constantFrom(1, 100),
  })
  const channelRetention = ['state=newest', 'value=newest:30d']
  const batches = fc.array(fc.array(published, { minLength: 1, maxLength: 12 }), { minLength: 1, maxLength: 3 })
  const property = fc.property(wanted, batches, ({ channels, kind, limit }, all) => {
    const [direct, general] = [[], upTo(maxDirect.channels).map(String)].map((unused) => {
      const node = new SingleNode({ retentionCount: 3, maxPushBatch: 2, maxDeliveryBytes: 300, channelRetention })
      const { subscriber } = node.poll('now', [...channels, ...unused], { ...kind, limit })
      for (const batch of all)
        node.publish(batch.map((each) => message(each.channel, 'x'.repeat(each.size), each.more)))
      // The two nodes differ in their ids, and hence in the checksums of their cursors.
      return JSON.stringify(answersFor(node, subscriber))
        .replaceAll(node.engine.id, '')
        .replace(/\.[\w-]{4}(?="|\.\.)/g, '')
    })
    return direct === general
  })
  await t.resolves(fc.assert(property, { numRuns: 500 }))
})
