// One scenario for each rule of the state file in src/core/retention/README.md that the simulator does not check.

import type { CoreOptions } from '../../src/core/options.js'
import { type journalLimits, StateJournal } from '../../src/server/node/state-journal.js'
import { MemoryDisk } from '../support/memory-disk.js'
import type { ScriptedNode } from '../support/scripted-network.js'
import { message, textsOf } from '../support/single-node.js'
import { LastValueCluster } from './support/last-value-cluster.js'
import { scenario } from './support/scenario.js'

const dayMs = 86_400_000

const expect = (got: unknown, wanted: unknown): string | undefined =>
  got === wanted ? undefined : `got "${got}" instead of "${wanted}"`

export const journalOf = ({ engine }: ScriptedNode, disk: MemoryDisk, limits?: typeof journalLimits) =>
  new StateJournal(engine.durable as NonNullable<typeof engine.durable>, 'test', disk, limits)

/** Returns a state file with the values of this node. */
export const fileOf = (node: ScriptedNode): Buffer => {
  const disk = new MemoryDisk()
  Array.from(journalOf(node, disk).save())
  return disk.content as Buffer
}

/** Returns a cluster whose only node has published `v:0`, `v:1` and so on and has then died, and the node's file. */
export const stoppedCluster = (count: number, options: Partial<CoreOptions> = {}) => {
  const cluster = new LastValueCluster('x', { retentionMs: 300_000, ...options })
  cluster.publish('x', ...Array.from({ length: count }, (_, n) => message(`v:${n}`, n)))
  const file = fileOf(cluster.node('x'))
  cluster.net.kill(cluster.node('x'))
  return { cluster, net: cluster.net, file }
}

/** Starts a node with this file, and links it to all running nodes. */
export const startFrom = (
  { net, options: shared }: LastValueCluster,
  name: string,
  file: Buffer | undefined,
  options: Partial<CoreOptions> = {},
  aheadMs = 0,
): ScriptedNode => {
  const node = net.add(name, { ...shared, founder: false, ...options }, aheadMs)
  try {
    if (file) journalOf(node, new MemoryDisk()).load(file)
  } catch (error) {
    net.kill(node)
    throw error
  }
  for (const other of net.nodes) net.link(node, other)
  return node
}

/** Starts a cluster of two, whose second node has no file and a name in capitals. Returns the first node. */
export const startPairFrom: typeof startFrom = (cluster, name, file, options, aheadMs) => {
  const node = startFrom(cluster, name, file, options, aheadMs)
  cluster.net.pass(1)
  startFrom(cluster, name.toUpperCase(), undefined, options, aheadMs)
  return node
}

export const awaitReady = ({ net }: LastValueCluster): void =>
  net.until(() => net.nodes.every(({ up, engine }) => !up || engine.ready))

export const membersRestoreInTurn = scenario('members with the same state file restore each value only once', () => {
  const { cluster, net, file } = stoppedCluster(1200)
  net.delay = () => 80
  const nodes = [...'abc'].map((name) => startFrom(cluster, name, file, { quorum: 3 }))
  awaitReady(cluster)
  const committed = Math.max(...nodes.map(({ status }) => status.counters['committed'] ?? 0))
  return expect(committed, 1200) ?? expect(cluster.read('c', { last: 1 }, 1000).split(' ').length, 1200)
})

/** The restarted node has begun a history of its own or not. In both cases it appends nothing, and subscribers notice nothing. */
export const restartAppendsNothing = scenario(
  'a member that restarts beside running members appends nothing from its state file',
  () => {
    for (const founder of [false, true]) {
      const { cluster, net, file } = stoppedCluster(5)
      const [a, b] = [startFrom(cluster, 'a', file), startFrom(cluster, 'b', file)]
      awaitReady(cluster)
      const { cursor } = cluster.page('a', 'now')
      net.kill(b)
      const again = net.add('b', { ...cluster.options, founder, quorum: 2 })
      journalOf(again, new MemoryDisk()).load(file)
      net.pass(1000)
      net.link(a, again)
      net.until(() => again.engine.ready && again.view === 'ab')
      net.pass(100)
      const fault = expect(cluster.page('b', 'now').cursor, cursor) ?? expect(cluster.read('a', { cursor }), '')
      if (fault) return fault
    }
    return undefined
  },
)

/** A node without a file serves first. Its subscribers, and those of its observer, are past the values that follow. */
export const lateFileGivesGap = scenario(
  'subscribers get a gap if a state file restores values behind their cursors',
  () => {
    const { cluster, net, file } = stoppedCluster(2)
    net.observe('o', [startPairFrom(cluster, 'a', undefined)], cluster.options)
    awaitReady(cluster)
    cluster.publish('a', message('v:1', 'new'))
    const { cursor } = cluster.page('a', 'now')
    const waiting = cluster.node('a').poll({ cursor }, ['v:0'], { waitMs: 30_000 })
    const b = net.add('b', { ...cluster.options, founder: false })
    journalOf(b, new MemoryDisk()).load(file)
    net.link(b, cluster.node('a'))
    awaitReady(cluster)
    net.pass(100)
    net.link(net.add('c', { ...cluster.options, founder: false }), b)
    awaitReady(cluster)
    const read = [...'abco'].map((name) => `${cluster.read(name, { cursor })} ${cluster.read(name)}`)
    const reason = cluster.node('a').deliveries.get(waiting)?.gap?.reason
    return expect(reason, 'evicted') ?? expect([...new Set(read)].join(), 'gap 0 new')
  },
)

/** A paged read begins at a member, continues at an observer that lacks the restored values, and returns. */
export const pagesAcrossUnknownCopy = scenario(
  'a paged read gets a gap if a visit to another node has moved it past a restored value',
  () => {
    const { cluster, net, file } = stoppedCluster(2)
    const a = startPairFrom(cluster, 'a', undefined)
    awaitReady(cluster)
    cluster.publish('a', message('v:3', 3), message('v:4', 4))
    const observer = net.observe('o', [a], { ...cluster.options, maxObserverLagMs: 60_000 })
    const b = net.add('b', { ...cluster.options, founder: false })
    journalOf(b, new MemoryDisk()).load(file)
    net.link(b, a)
    // The observer learns of the new member, but not of its copies.
    net.delay = (from) => (from === b ? 100 : 0)
    net.until(() => a.view.includes('b'))
    net.pass(50)
    net.reject(a, observer)
    awaitReady(cluster)
    const first = cluster.page('a', { last: 1 }, 1)
    const second = cluster.page('o', { cursor: first.cursor }, 1)
    const rest = cluster.read('a', { cursor: second.cursor })
    return expect([...textsOf(first), ...textsOf(second), rest].join(' '), '0 3 gap 4')
  },
)

/** The acknowledgements of c reach b later than the frame that says that a has finished. */
export const readyAfterLastCopy = scenario('a node is ready only when it has committed every restored value', () => {
  const { cluster, net, file } = stoppedCluster(2)
  net.delay = (from, to) => (from.name === 'c' && to.name === 'b' ? 200 : 0)
  startFrom(cluster, 'a', file, { quorum: 3 })
  const b = startFrom(cluster, 'b', undefined, { quorum: 3 })
  startFrom(cluster, 'c', undefined, { quorum: 3 })
  net.until(() => b.engine.ready)
  return expect(cluster.read('b'), '0 1')
})

/** Another value changes with each save, while a rewrite takes several saves. No intermediate file lacks a change. */
export const changeDuringRewrite = scenario('the state file loses no change while it is being rewritten', () => {
  const cluster = new LastValueCluster('x', { maxPeerBatchBytes: 1 })
  const disk = new MemoryDisk()
  const journal = journalOf(cluster.node('x'), disk, { slackBytes: 0, maxSlices: 1, idleMs: 0 })
  for (let n = 0; n < 20; n++) {
    cluster.publish('x', message(`v:${n}`, n))
    Array.from(journal.save())
    for (let saved = 0; saved <= n; saved++)
      if (!disk.content?.includes(`"text":${saved}}`)) return `save ${n} has lost v:${saved}`
  }
  return undefined
})

export const ttlRunsWhileStopped = scenario('the TTL of a saved value runs while all nodes are stopped', () => {
  const cluster = new LastValueCluster('x')
  cluster.publish('x', message('v:1', 'short', { ttlMs: 60_000 }), message('v:2', 'long', { ttlMs: 600_000 }))
  const file = fileOf(cluster.node('x'))
  cluster.net.kill(cluster.node('x'))
  startPairFrom(cluster, 'a', file, {}, 120_000)
  awaitReady(cluster)
  return expect(cluster.read('a'), 'long')
})

/** After a full stop, the first node's clock is days ahead. The second restores the values with their remaining age. */
export const firstClockIsAhead = scenario(
  "restored values keep their remaining age, although the first node's clock is days ahead",
  () => {
    const { cluster, net, file } = stoppedCluster(2, { channelRetention: ['v:*=newest:30s'] })
    const endMs = net.ms + 30_000
    startFrom(cluster, 'a', file, {}, 2 * dayMs)
    net.pass(3000)
    startFrom(cluster, 'b', file)
    net.pass(endMs - 1000 - net.ms)
    const beforeEnd = [cluster.read('a'), cluster.read('b')]
    net.pass(2000)
    return expect([...beforeEnd, cluster.read('a')].join(), '0 1,0 1,')
  },
)

/**
 * A node returns after two days with a value that has expired, so a deletion of it would be forgotten. Its clock has
 * stopped, which the clocks of two other nodes overrule, or has gone back.
 */
export const expiredValueStaysAway = scenario(
  "a state file restores no expired value, even if its node's clock is wrong",
  () => {
    for (const [start, aheadMs] of [
      [startPairFrom, 0],
      [startFrom, -dayMs],
    ] as const) {
      const { cluster, net, file } = stoppedCluster(1, { channelRetention: ['v:*=newest:1d'] })
      start(cluster, 'a', undefined, {}, 2 * dayMs)
      net.pass(3000)
      startFrom(cluster, 'c', file, {}, aheadMs)
      awaitReady(cluster)
      if (cluster.read('c') !== '') return `the value has returned with a clock that is ${aheadMs} ms ahead`
    }
    return undefined
  },
)

/** The restoring node is cut off while its copies are in flight, so the majority closes its log without them. */
export const droppedCopiesAreRepeated = scenario(
  'values are restored again if the majority has dropped their first copies',
  () => {
    const { cluster, net, file } = stoppedCluster(3)
    const others = [...'ab'].map((name) => startFrom(cluster, name, undefined, { quorum: 2 }))
    awaitReady(cluster)
    const c = startFrom(cluster, 'c', file, { quorum: 2 })
    net.lose = (from, _, message) => from === c && message.type === 'batch'
    net.until(() => c.gauge('unacknowledged_bytes') > 0)
    for (const other of others) net.cut(c, other)
    net.until(() => others.every(({ view }) => view === 'ab'))
    net.lose = () => false
    for (const other of others) net.heal(c, other)
    net.until(() => c.engine.ready)
    return expect(cluster.read('c'), '0 1 2')
  },
)
