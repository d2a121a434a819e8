import { test } from 'tap'
import { Engine } from '../../../../src/core/engine.js'
import { JetStreamLog } from '../../../../src/core/jetstream/jetstream-log.js'
import { sizeOf } from '../../../../src/core/log/block.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { message, textsOf, wallMs } from '../../../support/single-node.js'

test('a message published on one node is read on every other, in one order', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.start('one'), site.start('two')]
  const waiting = two.poll('now', ['a'], { waitMs: 60_000 })
  const publisher = one.publish(message('a', 1))
  one.receiveEvents()
  t.match(one.outcomes.get(publisher), { ok: true, replicas: 2, duplicates: [false] })
  site.pass(100)
  const delivery = two.deliveries.get(waiting)
  t.strictSame(delivery && textsOf(delivery), [1])
  two.publish([message('a', 2), message('b', 3), message('a', 4)])
  two.receiveEvents()
  one.receiveEvents()
  t.strictSame(one.texts(['a', 'b']), [1, 2, 3, 4])
  const outcome = one.outcomes.get(publisher)
  const id = outcome?.ok ? outcome.ids[0] : ''
  t.equal(delivery?.cursor, id)
  const next = one.readPage({ cursor: id ?? '' }, ['a'], { limit: 1 })
  t.strictSame(next && textsOf(next), [2])
  t.strictSame(
    textsOf(two.readPage({ cursor: next?.cursor ?? '' }, ['a', 'b']) as never),
    [3, 4],
    'within a batch, on another node',
  )
  t.strictSame(one.engine.audit(), [])
  t.strictSame(two.engine.audit(), [])
  t.end()
})

test('maxUnacknowledgedBytes limits publishes that wait for a JetStream stream, and they time out', (t) => {
  const first = message('a', 1)
  const options = { ...coreDefaults, maxUnacknowledgedBytes: 2 * sizeOf(first) }
  const now = { ms: 1, wall: wallMs }
  const engine = new Engine({ options, random: () => 0.5, now, Log: JetStreamLog })
  engine.step({ type: 'log', event: { type: 'connected' } }, now)
  const publish = () => engine.step({ type: 'publish', publisher: {}, messages: [first], minReplicas: 1 }, now)
  t.match([publish(), publish()], [{ length: 1, 0: { request: { type: 'open' } } }, { length: 0 }])
  t.equal(engine.status(now).gauges.unacknowledged_bytes, 2 * sizeOf(first))
  t.match(publish(), [{ outcome: { ok: false, code: 'overloaded', limit: 'unacknowledged_bytes' } }])
  const ended = engine.step({ type: 'tick' }, { ...now, ms: now.ms + options.publishTimeoutMs })
  t.equal(ended.filter((effect) => effect.type === 'published' && !effect.outcome.ok).length, 2)
  t.equal(engine.status(now).gauges.unacknowledged_bytes, 0)
  t.end()
})

test('the heartbeat of a subscription has a cursor of its own tenant', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.start('one')
  node.publish([message('a', 1, { tenant: 'other' })])
  node.receiveEvents()
  const subscriber = node.poll('now', ['a'], { isPush: true, waitMs: 1000 })
  const other = node.poll('now', ['a'], { isPush: true, waitMs: 1000, tenant: 'other' })
  node.receiveEvents()
  node.step({ type: 'refreshCursors', subscribers: [subscriber, other] })
  t.strictSame(
    node.pushes.get(subscriber)?.map(({ cursor }) => cursor),
    [node.subscribedCursors.get(subscriber)],
  )
  t.strictSame(
    node.pushes.get(other)?.map(({ cursor }) => cursor),
    [node.subscribedCursors.get(other)],
  )
  t.not(node.subscribedCursors.get(subscriber), node.subscribedCursors.get(other))
  t.end()
})

test('a client that leaves before the JetStream stream is open does not cancel its publish', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const client = node.poll('now', ['a'], { waitMs: 1000 })
  node.step({ type: 'publish', publisher: client, messages: [message('a', 1)], minReplicas: 1 })
  node.step({ type: 'cancel', subscriber: client })
  node.receiveEvents()
  t.match(node.outcomes.get(client), { ok: true })
  t.strictSame(node.texts(), [1])
  t.end()
})

/** A node whose first publish and poll wait for the stream of a new tenant. */
const waitForStream = () => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const publisher = node.publish(message('a', 1))
  const subscriber = node.poll('earliest', ['a'], { waitMs: 60_000 })
  const failToOpen = (): void => {
    node.link.events.length = 0
    node.step({ type: 'log', event: { type: 'open_failed', tenant: 'main', reason: 'no capacity' } })
    node.step({ type: 'tick' })
  }
  return { site, node, publisher, subscriber, failToOpen }
}

test('requests for a new JetStream stream outlast its first failure', (t) => {
  const { site, node, publisher, subscriber, failToOpen } = waitForStream()
  failToOpen()
  site.pass(500)
  t.match(node.outcomes.get(publisher), { ok: true })
  t.equal(node.deliveries.get(subscriber)?.messages.length, 1)
  t.end()
})

test('requests for a new JetStream stream are refused with the reason of its second failure', (t) => {
  const { node, publisher, subscriber, failToOpen } = waitForStream()
  failToOpen()
  failToOpen()
  t.match(
    [node.outcomes.get(publisher), node.refusals.get(subscriber)],
    [{ reason: /no capacity/ }, { reason: /no capacity/ }],
  )
  t.end()
})

test('requests for a new JetStream stream go on waiting if its id changes before it is read', (t) => {
  const { site, node, publisher } = waitForStream()
  node.receiveEvents(1)
  site.ms++
  site.log.drop('main', [node.link])
  site.log.stream('main')
  while (node.link.events.length > 0) {
    node.receiveEvents(1)
    node.step({ type: 'tick' })
  }
  site.pass(500)
  t.strictSame(node.reports, ['stream_replaced'])
  t.match(node.outcomes.get(publisher), { ok: true })
  t.end()
})

test('a read from a replica that lacks the last message skips nothing', (t) => {
  const site = new ScriptedJetStreamCluster()
  site.log.stream('main')
  const [one, two] = [site.start('one'), site.start('two')]
  const subscriber = two.poll('now', ['a'], { waitMs: 60_000 })
  two.cut()
  one.publish(message('a', 1))
  two.heal()
  while (two.link.events[0]?.type !== 'reading') two.receiveEvents(1)
  two.link.events[0] = { ...two.link.events[0], pending: 0 }
  two.receiveEvents()
  t.match(two.deliveries.get(subscriber), { messages: [{ channel: 'a' }], gap: undefined })
  t.equal(two.engine.status(two.now).counters.stream_holes, 0)
  t.end()
})
