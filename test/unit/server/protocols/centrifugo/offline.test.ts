// A client that was away for almost the age of its channel, at a node that has never had its last message.
import { test } from 'tap'
import { historyLimits } from '../../../../../src/core/jetstream/history/limits.js'
import type { Delivery, From, Subscribe } from '../../../../../src/core/step.js'
import { computeOffset, recover } from '../../../../../src/server/protocols/centrifugo/recovery.js'
import { ScriptedJetStreamCluster } from '../../../../scenarios/support/jetstream-cluster.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../../support/scripted-network.js'
import { message } from '../../../../support/single-node.js'

type Ask = (from: From, more: Partial<Subscribe>) => Delivery | undefined

const options = { retentionMs: 2000, channelRetention: ['a=100:8s'] }

/** Returns the ids of the messages that a client gets whose last message had this id, or undefined for a loss. */
const recoverAfter = (id: string | undefined, ask: Ask): unknown[] | undefined => {
  const reads = recover(
    { epoch: '', offset: computeOffset(`${id}`) },
    { maxRecoveryMessages: 100, maxRecoveryBytes: 10_000 },
  )
  let step = reads.next()
  while (!step.done) step = reads.next(ask(step.value.from, { waitMs: 0, showsEvicted: true }))
  return step.value?.messages.map((each) => each.id)
}

test('a client recovers after all nodes were replaced, unless a message that it missed has been evicted', (t) => {
  const network = new ScriptedNetwork()
  let nodes = network.start(['a', 'b'], options)
  const publish = (node: ScriptedNode): string | undefined => {
    const publisher = node.publish(message('a', 1))
    network.until(() => node.outcomes.has(publisher))
    const outcome = node.outcomes.get(publisher)
    return outcome?.ok ? outcome.ids[0] : undefined
  }
  const [older, last] = nodes.map(publish)
  network.pass(3000)
  const missed = nodes.map(publish)
  network.pass(5500)
  for (const name of ['c', 'd']) {
    const [oldest, other] = nodes as [ScriptedNode, ScriptedNode]
    const node = network.add(name, { ...options, founder: false })
    for (const member of nodes) network.link(node, member)
    network.until(() => node.engine.ready)
    for (const type of ['drain', 'leave'] as const) network.step(oldest, { type })
    network.until(() => oldest.engine.hasLeft)
    network.kill(oldest)
    network.until(() => node.view === other.name + name)
    nodes = [other, node]
  }
  const node = nodes[1] as ScriptedNode
  const ask: Ask = (from, more) => node.deliveries.get(node.poll(from, ['a'], more))
  t.strictSame(recoverAfter(last, ask), missed)
  t.equal(recoverAfter(older, ask), undefined)
  t.end()
})

/** A node loads all that matters for the default age. With the others, the last message is found only in the stream. */
const ages = {
  'the default age': { retentionMs: 300_000 },
  'the default age, with a small cache': { retentionMs: 300_000, retentionCount: 1 },
  'the age of a rule': { retentionMs: 100_000, channelRetention: ['a=100:300s'] },
  'the age of the stream': { retentionMs: 100_000, jetStreamRetentionMs: 300_000 },
}

for (const [age, retention] of Object.entries(ages))
  for (const count of [0, 2])
    test(`on JetStream, a client that was away recovers ${count} messages at any node: ${age}`, (t) => {
      const cluster = new ScriptedJetStreamCluster()
      const first = cluster.start('a', retention)
      const publish = (channel = 'a'): string | undefined => {
        const publisher = first.publish(message(channel, 1))
        cluster.pass(100)
        const outcome = first.outcomes.get(publisher)
        return outcome?.ok ? outcome.ids[0] : undefined
      }
      const [older, last] = [publish(), publish(), publish('other')]
      // The client's last message is already old when it leaves.
      cluster.pass(retention.retentionMs / 2 + 25_000, 500)
      const missed = Array.from({ length: count }, () => publish())
      cluster.pass(297_500, 500)
      publish('other')
      const loaded = cluster.start('b', retention)
      cluster.pass(600)
      for (const node of [first, loaded]) {
        const ask: Ask = (from, more) => node.readPage(from, ['a'], more)
        t.strictSame(recoverAfter(last, ask), missed)
        t.equal(recoverAfter(older, ask), undefined)
      }
      t.end()
    })

test('on JetStream, the search for a position ends at the first message that is too old', (t) => {
  const cluster = new ScriptedJetStreamCluster()
  const node = cluster.start('a', { retentionMs: 2000, retentionCount: 1, channelRetention: ['long=1:1d'] })
  const publish = (count: number): void => {
    for (let n = 0; n < count; n++, node.receiveEvents()) node.publish(message('a', n))
  }
  publish(2 * historyLimits.window.first)
  cluster.pass(3000)
  publish(2)
  cluster.log.pageSize = Number.POSITIVE_INFINITY
  const delivery = node.readPage({ last: 8 }, ['a'], { showsEvicted: true })
  t.match(delivery, { messages: { length: 2 }, evictedId: String })
  t.equal(node.engine.status(node.now).counters['stream_fetches'], 1)
  t.end()
})
