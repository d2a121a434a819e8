// One scenario for each rule of ages in src/core/retention/README.md. The mutants of those rules must fail them.

import type { From } from '../../src/core/step.js'
import { message, SingleNode, textsOf } from '../support/single-node.js'
import { readAll } from './channels.js'
import { AgedCluster, awayForADay, expect } from './support/aged-cluster.js'
import { scenario } from './support/scenario.js'
import { cutOffObserver, reconnect } from './views.js'

export const dayOfRestarts = scenario(
  'a subscriber that is away for a day of rolling restarts resumes a long-lived channel without a gap',
  () => awayForADay(8000, { retentionMs: 500, channelRetention: ['user:*=100:4m'] }),
)

export const quietCursorOutlivesRestart = scenario(
  'a cursor that is older than a forgotten node gets a gap only on channels with the default age',
  () => {
    const cluster = new AgedCluster('ab')
    const cursor = cluster.tip()
    cluster.publish('a', message('other', 1))
    cluster.forget('b', cluster.restart('a', 'b'))
    cluster.net.pass(15_000)
    return expect(`${cluster.resume('ab', cursor, ['user:1'])}, ${cluster.resume('ab', cursor, ['other'])}`, ', gap')
  },
)

export const shortAgeGivesGap = scenario(
  'a message that outlives the age of its rule causes a gap only on its own channel',
  () => {
    const node = new SingleNode({ channelRetention: ['answer:*=100:2s'] })
    const from: From = { cursor: node.poll('now', ['x'], { waitMs: 0 }).cursor }
    node.publish([message('answer:1', 1), message('other', 2), message('answer:1', 3)])
    node.pass(4000)
    return expect(`${readAll(node, from, ['answer:1'])}, ${readAll(node, from, ['other'])}`, 'gap, 2')
  },
)

/** The floor of a long-lived channel must not be merged into the floor that its subscribers ignore. */
export const overrunIsRemembered = scenario(
  'a restarted node reports a gap for a long-lived channel whose ring has overflowed',
  () => {
    const cluster = new AgedCluster('ab', { channelRetention: ['user:*=1:1h'] })
    const cursor = cluster.tip()
    cluster.publish('a', message('user:1', 1), message('user:1', 2), message('user:2', 3))
    cluster.net.pass(6000)
    cluster.restart('a', 'b')
    return expect(`${cluster.resume('a', cursor, ['user:1'])}, ${cluster.resume('a', cursor, ['user:2'])}`, 'gap 2, 3')
  },
)

/** The rule for `user:*` is added by a rolling restart, after such a message has expired. */
export const ruleIsNew = scenario(
  'a new retention rule does not hide the gap of a message that expired before it',
  () => {
    const cluster = new AgedCluster('ab', { channelRetention: ['chat:*=100:1h'] })
    const cursor = cluster.tip()
    cluster.publish('b', message('user:1', 1))
    cluster.net.pass(7000)
    cluster.restart('a', 'b', { channelRetention: ['chat:*=100:1h', 'user:*=100:1h'] })
    return expect(cluster.resume('a', cursor, ['user:1']), 'gap')
  },
)

/** A node is retired while it is only partitioned. */
export const retiredNodeReturns = scenario(
  'the messages of a retired node that returns are read once, from any cursor',
  () => {
    const cluster = new AgedCluster('abc', { deadNodeTimeoutMs: 5000 })
    const [a, b, early] = [cluster.node('a'), cluster.node('b'), cluster.tip()]
    cluster.publish('a', message('user:1', 1))
    cluster.net.lose = (from, to) => from === a || to === a
    cluster.net.until(() => b.view === 'bc')
    cluster.publish('b', message('user:1', 2))
    cluster.forget('b', a)
    const between = cluster.tip('b')
    cluster.net.lose = () => false
    cluster.net.until(() => a.engine.ready && b.view === 'abc')
    cluster.publish('a', message('user:1', 3))
    cluster.net.pass(10)
    const reads = [early, between, cluster.tip()].map((cursor) => cluster.resume('ab', cursor, ['user:1']))
    return expect(reads.join(), '1 2 3,3,')
  },
)

export const absentMemberStaysInCursors = scenario(
  'the log of a member that is only cut off is neither retired nor forgotten',
  () => {
    for (const channelRetention of [[], ['user:*=100:1h']]) {
      const cluster = new AgedCluster('abc', { channelRetention })
      const [{ net }, a] = [cluster, cluster.node('a')]
      cluster.publish('a', message('other', 1))
      net.lose = (from, to) => from === a || to === a
      net.until(() => cluster.node('b').view === 'bc')
      cluster.publish('b', message('other', 2))
      net.pass(25_000)
      if (!cluster.tip('b').includes(a.id)) return 'cursors leave out a node that may return'
    }
    return undefined
  },
)

/** The cursor lies between two messages of the same Lamport time. The origin of the second one is then forgotten. */
export const forgottenAfterTie = scenario(
  'a cursor that has missed only the last message of a forgotten node gets a gap',
  () => {
    const cluster = new AgedCluster('ab', { channelRetention: ['user:*=100:20s'] })
    const [first = '', second = ''] = cluster.node('a').id < cluster.node('b').id ? 'ab' : 'ba'
    // The clock of b is one millisecond behind, and b must not receive a's message before it accepts its own.
    cluster.net.delay = () => 2
    cluster.node('a').publish(message('user:a', 0))
    cluster.net.pass(1)
    cluster.publish('b', message('user:b', 0))
    cluster.net.pass(10)
    const node = cluster.node(first)
    const cursor = node.deliveries.get(node.poll('earliest', [`user:${first}`]))?.messages[0]?.id ?? ''
    const { id } = cluster.restart(second, first)
    cluster.net.until(() => !node.engine.channels[0]?.orderedLog.has(id))
    return expect(cluster.resume(first, cursor, [`user:${second}`]), 'gap')
  },
)

/** After the longest age, a retired node is forgotten, and the cursors that have not passed it get a gap. */
export const retiredNodeIsForgotten = scenario(
  'once a retired node is forgotten, only cursors that have not passed it get a gap',
  () => {
    const cluster = new AgedCluster('ab', { channelRetention: ['user:*=100:40s'] })
    const early = cluster.tip()
    cluster.publish('a', message('user:1', 1))
    const old = cluster.restart('a', 'b')
    cluster.forget('b', old)
    const late = cluster.tip()
    cluster.net.pass(55_000)
    return expect([early, late].map((cursor) => cluster.resume('ab', cursor, ['user:never'])).join(), 'gap,')
  },
)

/** The nodes remove the channels of the flood, and a restarted node learns of that only by their common prefix. */
export const floodOfChannelsSparesOthers = scenario(
  'a flood of channel names causes no gap on channels with another prefix',
  () => {
    const cluster = new AgedCluster('ab', { maxChannels: 100, retentionMs: 300_000 })
    const cursor = cluster.tip()
    cluster.publish('a', message('user:1', 1))
    for (let i = 0; i < 300; i++, cluster.net.pass(20)) cluster.publish('a', message(`job:${i}`, i))
    cluster.restart('a', 'b')
    return expect(['user:1', 'quiet', 'job:0'].map((name) => cluster.resume('a', cursor, [name])).join(), '1,,gap')
  },
)

/** A subscriber waits at an observer that is cut off, while the member removes its channel. */
export const removedChannelWakesSubscriber = scenario(
  'a waiting subscriber gets a gap for a channel that was removed while its observer was cut off',
  () => {
    const cluster = new AgedCluster('a', { maxChannels: 100, retentionMs: 300_000 })
    const observer = cutOffObserver(cluster.node('a'), cluster.options)
    const subscriber = observer.poll({ cursor: cluster.tip('o') }, ['job:0'], { waitMs: 600_000 })
    for (let i = 0; i < 300; i++, cluster.net.pass(20)) cluster.publish('a', message(`job:${i}`, i))
    reconnect(observer, cluster.node('a'))
    return observer.deliveries.get(subscriber)?.gap ? undefined : 'the waiting subscriber has no gap'
  },
)

/** Subscribers wait at an observer that is cut off, while a message expires at the member. */
export const longPartitionSparesWaitingSubscriber = scenario(
  'after a long partition, only waiting subscribers of channels with expired messages get a gap',
  () => {
    const cluster = new AgedCluster('a')
    const [{ net }, a] = [cluster, cluster.node('a')]
    const observer = cutOffObserver(a, cluster.options)
    const from = { cursor: cluster.tip('o') }
    const subscribers = [{ waitMs: 600_000 }, { isPush: true } as const].flatMap((terms) =>
      [['user:1'], ['user:2'], ['user:2', 'other']].map((names) => observer.poll(from, names, terms)),
    )
    cluster.publish('a', message('other', 0), message('user:1', 1))
    net.pass(10_000)
    reconnect(observer, a)
    const reads = subscribers.map((subscriber) => {
      const delivery = observer.deliveries.get(subscriber) ?? observer.pushes.get(subscriber)
      return delivery?.gap ? 'gap' : delivery && textsOf(delivery)
    })
    return expect(reads.join(), '1,,gap,1,,gap')
  },
)

export const floodSparesQuietPattern = scenario(
  'a flood under one retention rule evicts no message of another rule',
  () => {
    const node = new SingleNode({ retentionBytes: 100_000, channelRetention: ['user:*=100:24h', 'answer:*=100000:2m'] })
    const from: From = { cursor: node.poll('now', ['x'], { waitMs: 0 }).cursor }
    node.publish([message('answer:0', 0), message('user:1', 1), message('other', 2)])
    for (let i = 0; i < 3000; i++) node.publish([message(`answer:${i % 10}`, i)])
    return expect(
      `${readAll(node, from, ['user:1', 'other'])}, ${readAll(node, from, ['answer:0']).slice(0, 3)}`,
      '1 2, gap',
    )
  },
)
