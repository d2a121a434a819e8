// One scenario for each rule of ages in src/core/retention/README.md. The mutants of those rules must fail them.

import type { From } from '../../src/core/step.js'
import { message, SingleNode, textsOf } from '../support/single-node.js'
import { readAll } from './channels.js'
import { AgedCluster, awayForADay, expect } from './support/aged-cluster.js'
import { scenario } from './support/scenario.js'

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
    const cluster = new AgedCluster('ab', { deadNodeTimeoutMs: 5000 })
    const [a, b, early] = [cluster.node('a'), cluster.node('b'), cluster.tip()]
    cluster.publish('a', message('user:1', 1))
    cluster.net.cut(a, b)
    cluster.net.until(() => b.view === 'b')
    cluster.publish('b', message('user:1', 2))
    cluster.forget('b', a)
    const between = cluster.tip('b')
    cluster.publish('a', message('user:1', 3))
    cluster.net.heal(a, b)
    cluster.net.until(() => a.view === 'ab' && b.view === 'ab')
    cluster.publish('a', message('user:1', 4))
    cluster.net.pass(10)
    const reads = [early, between, cluster.tip()].map((cursor) => cluster.resume('ab', cursor, ['user:1']))
    return expect(reads.join(), '1 2 3 4,3 4,')
  },
)

/** The other side of a partition still needs the dead node in cursors. */
export const noRetirementInPartition = scenario(
  'a dead node is not retired during a partition, so a subscriber changes sides without a gap',
  () => {
    const cluster = new AgedCluster('abc')
    const [a, b, c] = [cluster.node('a'), cluster.node('b'), cluster.node('c')]
    cluster.publish('a', message('user:1', 1))
    for (const node of [a, b]) cluster.net.cut(node, c)
    cluster.net.kill(a)
    cluster.net.until(() => b.view === 'b' && c.view === 'c')
    cluster.publish('b', message('other', 0))
    cluster.net.pass(30_000)
    return expect(cluster.resume('c', cluster.tip('b'), ['user:1']), '')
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

/**
 * A cursor from one side of a partition is later than a message of the other side, and does not list its origin. That
 * origin dies, and the cluster is quiet for long. The origin is then forgotten, with or without being retired first.
 */
export const forgottenAfterPartition = scenario(
  'a cursor that missed a message during a partition gets a gap after its origin is forgotten',
  () => {
    const reads = [[], ['user:*=100:6s'], ['user:*=100:30s']].map((channelRetention) => {
      const cluster = new AgedCluster('ab', { retentionMs: 5000, channelRetention })
      const [{ net }, a, b] = [cluster, cluster.node('a'), cluster.node('b')]
      net.cut(a, b)
      net.until(() => a.view === 'a' && b.view === 'b')
      cluster.publish('a', message('user:1', 1))
      net.pass(100)
      cluster.publish('b', message('other', 2))
      const cursor = cluster.tip('b')
      net.heal(a, b)
      net.until(() => a.view === 'ab' && b.view === 'ab')
      net.kill(a)
      net.pass(25_000)
      cluster.publish('b', message('other', 3))
      net.until(() => !b.engine.channels[0]?.orderedLog.has(a.id))
      return cluster.resume('b', cursor, ['user:1'])
    })
    return expect(reads.join(), 'gap,gap,gap')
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

/** A subscriber waits on one side of a partition, while the other side removes its channel. */
export const removedChannelWakesSubscriber = scenario(
  'a waiting subscriber gets a gap for a channel that the other side of a partition has removed',
  () => {
    const cluster = new AgedCluster('ab', { maxChannels: 100, retentionMs: 300_000 })
    const [a, b] = [cluster.node('a'), cluster.node('b')]
    cluster.net.cut(a, b)
    cluster.net.until(() => a.view === 'a' && b.view === 'b')
    const subscriber = b.poll({ cursor: cluster.tip('b') }, ['job:0'], { waitMs: 600_000 })
    for (let i = 0; i < 300; i++, cluster.net.pass(20)) cluster.publish('a', message(`job:${i}`, i))
    cluster.net.heal(a, b)
    cluster.net.until(() => a.view === 'ab' && b.view === 'ab')
    return b.deliveries.get(subscriber)?.gap ? undefined : 'the waiting subscriber has no gap'
  },
)

/** Subscribers wait on one side of a partition, while a message of the other side expires. */
export const longPartitionSparesWaitingSubscriber = scenario(
  'after a long partition, only waiting subscribers of channels with expired messages get a gap',
  () => {
    const cluster = new AgedCluster('ab')
    const [{ net }, a, b] = [cluster, cluster.node('a'), cluster.node('b')]
    net.cut(a, b)
    net.until(() => a.view === 'a' && b.view === 'b')
    const from = { cursor: cluster.tip('b') }
    const subscribers = [{ waitMs: 600_000 }, { isPush: true } as const].flatMap((terms) =>
      [['user:1'], ['user:2'], ['user:2', 'other']].map((names) => b.poll(from, names, terms)),
    )
    cluster.publish('a', message('other', 0), message('user:1', 1))
    net.pass(10_000)
    net.heal(a, b)
    net.until(() => a.view === 'ab' && b.view === 'ab')
    const reads = subscribers.map((subscriber) => {
      const delivery = b.deliveries.get(subscriber) ?? b.pushes.get(subscriber)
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
