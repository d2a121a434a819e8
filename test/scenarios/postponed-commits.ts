// A member postpones a commit only if nothing can notice that.

import type { NewMessage } from '../../src/core/log/record.js'
import { maxPostponedBytes } from '../../src/core/mesh/replication.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { expectAll, now, read, toNames } from './support/purge-cluster.js'
import { scenario } from './support/scenario.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const options = { channelRetention: ['v:*=newest:30d'], heartbeatMs: 500 }

/** Returns three members that have one message on each of these channels. No timer of b is about to fire. */
const start = (channels: readonly string[] = ['a'], prepare: (b: ScriptedNode) => void = () => {}) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], options) as Three
  for (const channel of channels) a.publish(message(channel, 'first'))
  // The transfers by which the nodes have joined must end first.
  net.pass(10_000)
  prepare(b)
  net.lose = (_from, to, { type }) => to === b && type === 'heartbeat'
  net.pass(10)
  net.until(() => b.engine.wakeAt > b.now.ms + 30)
  /** Publishes at a, and returns how many messages b has committed once it has all acknowledgements. */
  const countCommits = (...messages: readonly NewMessage[]): number => {
    const before = b.status.counters.committed ?? 0
    a.publish(messages)
    net.pass(8)
    return (b.status.counters.committed ?? 0) - before
  }
  return { net, a, b, c, countCommits }
}

const wait = (node: ScriptedNode, name: string) => node.poll('now', toNames([name]), { waitMs: 10_000 })

export const readSeesPostponed = scenario('a read sees a message whose commit was postponed', () => {
  const { b, countCommits } = start()
  const samples = b.status.times.delivery.counts.join()
  return expectAll(
    [countCommits(message('a', 'second')), 0],
    [read(b, ['a']), 'first second'],
    [b.status.times.delivery.counts.join(), samples],
  )
})

export const awaitedIsNotPostponed = scenario('a message that something waits for is committed immediately', () => {
  const second = message('a', 'second')
  const reserve = (b: ScriptedNode): void => b.net.step(b, { type: 'cancel', subscriber: wait(b, 'a') })
  const awaitFirst = (b: ScriptedNode): void => {
    wait(b, 'a*')
    reserve(b)
  }
  return expectAll(
    [start(['a'], (b) => wait(b, 'a')).countCommits(second), 1],
    [start(['a'], (b) => wait(b, 'a*')).countCommits(second), 1],
    [start([], awaitFirst).countCommits(second), 1],
    [start(['a'], (b) => b.net.observe('o', [b], options)).countCommits(second), 1],
    [start(['v:1']).countCommits(message('v:1', 2)), 1],
    [start(['a', 'b'], (b) => wait(b, 'b')).countCommits(second, message('b', 2)), 2],
    [start().countCommits(message('a', 'x'.repeat(maxPostponedBytes))), 1],
  )
})

export const lateSubscriberEndsPostponement = scenario(
  'a subscriber that comes between a record and its acknowledgement does not wait for a timer',
  () => {
    const { net, a, b, c } = start()
    const from = now(b)
    net.delay = (sender, to) => (sender === c && to === b ? 10 : 0)
    a.publish(message('a', 'second'))
    net.pass(5)
    const subscriber = b.poll(from, ['a'], { waitMs: 10_000 })
    const isEarly = b.deliveries.has(subscriber)
    net.pass(15)
    return expectAll([isEarly, false], [b.deliveries.has(subscriber), true])
  },
)

export const waitingPublishEndsPostponement = scenario(
  "a publish that waits for its producer's previous message does not wait for a timer",
  () => {
    const { net, a, b } = start()
    const numbered = (number: number) =>
      message('a', number, { dedupKey: { user: '', key: 'p', ackedBelow: 0 }, number })
    const publisher = b.publish(numbered(1))
    a.publish(numbered(0))
    net.pass(15)
    return expectAll([b.outcomes.get(publisher)?.ok, true])
  },
)
