// Subscribers that cannot share the usual answer: Tryton's clients, those ahead of their node, and changed streams.
import { test } from 'tap'
import { patternName } from '../../../../src/core/channels/names.js'
import { formatPosition, parseCursor } from '../../../../src/core/log/cursor.js'
import { missing } from '../../../../src/shared/missing.js'
import { message, SingleNode } from '../../../support/single-node.js'

const tryton = { lenientMs: 1000 }

const tipOf = (node: SingleNode): string => node.poll('now', ['a'], { waitMs: 0 }).cursor

for (const [retentionCount, gap] of [
  [1000, undefined],
  [50, 'evicted'],
] as const)
  test(`a Tryton client gets one answer after a long search, ${gap ? 'with its' : 'without a'} gap`, (t) => {
    const node = new SingleNode({ maxStepWork: 10, retentionCount })
    const cursor = tipOf(node)
    for (let n = 0; n < 60; n++) node.publish(message('a', n, { ttlMs: 10 }))
    node.publish(message('a', 'last'))
    node.ms += 20
    const { texts, delivery } = node.poll({ cursor }, ['a'], tryton)
    t.strictSame(texts, ['last'])
    t.equal(delivery?.gap?.reason, gap)
    t.end()
  })

test('a waiting Tryton client receives a gap with its next message, or when its poll times out', (t) => {
  for (const texts of [['next'], []]) {
    const node = new SingleNode({ retentionBytes: 5000 })
    const poll = node.poll('now', ['a'], { ...tryton, waitMs: 1000 })
    node.publish(message('a', 'x'.repeat(10_000)))
    t.equal(poll.delivery, undefined)
    for (const text of texts) node.publish(message('a', text))
    node.pass(2000)
    t.strictSame(poll.texts, texts)
    t.equal(poll.delivery?.gap?.reason, 'evicted')
  }
  t.end()
})

test('a deferred poll that was ahead of its node gets nothing twice', (t) => {
  const node = new SingleNode({ maxStepWork: 50 })
  node.publish(message('a', 1))
  const { time, origins } = parseCursor(tipOf(node), 1) ?? missing()
  const cursor = formatPosition({ time, origins, seqs: [2] })
  const polls = [1, 2].map(() => node.poll({ cursor }, ['a'], { subscriber: { principal: 'ann' } }))
  node.publish([2, 3].map((n) => message('a', n)))
  t.equal(polls.filter(({ delivery }) => delivery).length, 1)
  node.resume()
  for (const { texts } of polls) t.strictSame(texts, [3])
  t.end()
})

/** Opens push subscriptions of one user, and publishes a message that takes a tenth of a step's work to build. */
const publishToTabs = (count: number, options = {}) => {
  const node = new SingleNode()
  const cursor = tipOf(node)
  const tabs = Array.from({ length: count }, () => ({ principal: 'ann' }))
  for (const subscriber of tabs) node.poll('now', ['a'], { isPush: true, subscriber })
  node.effects = []
  node.publish(message('a', 'x'.repeat(128_000), options))
  const push = node.effects.find((effect) => effect.type === 'push') ?? missing()
  const resumeLast = () => node.poll({ cursor }, ['a'], { isPush: true, subscriber: tabs.at(-1) ?? missing() })
  return { node, push, resumeLast }
}

test("a user pays once for building a delivery that the user's tabs share, and for each copy", (t) => {
  t.equal(publishToTabs(30).push.subscribers.length, 30)
  t.ok(publishToTabs(60).push.subscribers.length < 60)
  t.end()
})

test('a deferred tab gets the delivery that was built for the others, unless its messages have changed', (t) => {
  const unchanged = publishToTabs(60)
  t.ok(unchanged.resumeLast().delivery === unchanged.push.delivery)

  const expired = publishToTabs(60, { ttlMs: 10 })
  expired.node.ms += 20
  expired.node.publish(message('a', 'next'))
  t.ok(expired.resumeLast().texts[0] === 'next')
  t.end()
})

test('a subscription that adds or replaces a channel gets the messages of its new channels', (t) => {
  for (const channels of [['a', 'b'], ['b']]) {
    const node = new SingleNode()
    const { subscriber } = node.poll('now', ['a'], { isPush: true })
    node.poll('now', channels, { subscriber, isPush: true })
    for (const channel of ['a', 'b']) node.publish(message(channel, 1))
    t.strictSame(
      node.effects.flatMap((each) => (each.type === 'push' ? each.delivery.messages[0]?.channel : [])),
      channels,
    )
  }
  t.end()
})

test('a subscription that asks for the last messages of too many channels is refused, and does not stay', (t) => {
  const node = new SingleNode({ maxLastChannels: 1 })
  node.publish([message('a', 1), message('b', 2)])
  node.effects = []
  t.equal(node.poll({ last: 1 }, [patternName('*')], { isPush: true }).refusal, 'bad_request')
  t.equal(node.effects.length, 1)
  t.equal(node.engine.waiting, 0)
  t.end()
})
