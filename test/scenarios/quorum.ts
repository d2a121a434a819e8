// Scenarios of quorums: two simultaneous faults, and resizes (rules R10 to R12 of src/core/mesh/README.md).
import { coreDefaults } from '../../src/core/options.js'
import { noInfo } from '../../src/core/status.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'
import { read, tipOf } from './views.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const majority = { quorum: 2 }
const noticeMs = coreDefaults.suspectTimeoutMs + 1500

/** Starts a new incarnation that reaches all running nodes except `cutOff`. */
const restart = (old: ScriptedNode, quorum = 2, cutOff?: ScriptedNode): ScriptedNode => {
  const { net } = old
  const node = net.add(old.name, { quorum, founder: false })
  if (cutOff) net.cut(node, cutOff)
  for (const other of net.nodes) net.link(node, other)
  return node
}

const stopCleanly = (node: ScriptedNode): void => {
  for (const type of ['drain', 'leave'] as const) node.net.step(node, { type })
  node.net.pass(100)
  node.net.kill(node)
}

export const readyOnlyInNewView = scenario(
  'nodes that have all lost the majority are ready again only in a new view',
  () => {
    const net = new ScriptedNetwork()
    const nodes = net.start(['a', 'b'], majority)
    const [a, b] = nodes as Three
    const before = a.status.view.id
    net.cut(a, b)
    net.until(() => nodes.every(({ engine }) => !engine.ready))
    net.heal(a, b)
    net.pass(noticeMs)
    const wrong = nodes.find(({ engine, status }) => !engine.ready || status.view.id === before)
    return wrong && `${wrong.name} is ${wrong.state} in the view ${wrong.status.view.id}, which was ${before}`
  },
)

/** c is cut off while a and b acknowledge a message. Then b crashes, and its next incarnation reaches only c. */
const hideMessageFromC = () => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], majority) as Three
  const cursor = tipOf(c)
  for (const other of [a, b]) net.cut(c, other)
  net.pass(noticeMs)
  b.publish(message('a', 'acknowledged'))
  net.pass(100)
  net.kill(b)
  const empty = restart(b, 2, a)
  net.pass(20_000)
  return { net, a, empty, c, cursor }
}

export const restartedNodeWaits = scenario(
  'a restarted node forms no quorum without the last holder of an acknowledged message',
  () => {
    const { net, a, empty, c, cursor } = hideMessageFromC()
    for (const { status } of [empty, c])
      if (!status.unready?.endsWith('carillon remove a')) return `${status.name} does not wait for a: ${status.unready}`
    if (!empty.status.members.some(({ name }) => name === 'a')) return 'the restarted node cannot be asked to remove a'
    for (const other of [empty, c]) net.heal(a, other)
    net.until(() => c.engine.ready)
    const { gap, texts } = read(c, cursor)
    return !gap && texts.length === 1 ? undefined : 'the message is lost, or has a gap'
  },
)

/** The last holder of the message dies, too. The cluster goes on when it returns or is removed. */
export const holderDiesToo = scenario(
  'subscribers get one gap if the last holder of an acknowledged message dies',
  () => {
    for (const isRemoved of [false, true]) {
      const { net, a, empty, c, cursor } = hideMessageFromC()
      net.kill(a)
      if (isRemoved) net.step(empty, { type: 'info', info: { ...noInfo, removed: [a.id] } })
      else restart(a)
      net.until(() => c.engine.ready)
      const first = read(c, cursor)
      if (!first.gap) return 'an acknowledged message is lost without a gap'
      if (first.gap !== 'data_lost') return `the gap has the reason ${first.gap}`
      if (read(c, first.cursor).gap) return 'the gap is reported twice'
      const newcomer = net.add('d', { ...majority, founder: false })
      for (const other of net.nodes) net.link(newcomer, other)
      net.until(() => newcomer.engine.ready)
      const { gap } = read(newcomer, cursor)
      if (gap !== 'data_lost') return `a node that joins later gives the reason ${gap}`
    }
    return undefined
  },
)

/** b and c both restart while a is cut off, and found a new cluster. Then a returns with a message of the old one. */
export const separateFoundersMeet = scenario(
  'subscribers get a gap if a member of the old cluster meets a newly founded one',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], majority) as Three
    a.publish(message('a', 'old'))
    net.pass(100)
    for (const node of [b, c]) net.kill(node)
    const [newB, newC] = [restart(b, 2, a), restart(c, 2, a)]
    net.until(() => newB.engine.ready && newC.engine.ready)
    const waiting = newB.poll({ cursor: tipOf(newB) }, ['quiet'], { waitMs: 60_000 })
    for (const other of [newB, newC]) net.heal(a, other)
    net.until(() => newB.view === 'abc')
    return newB.deliveries.get(waiting)?.gap ? undefined : 'a waiting subscriber gets no gap'
  },
)

export const plannedRestartWhileOneIsDown = scenario(
  'a planned restart while another node is down causes no outage and no gap',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], majority) as Three
    const cursor = tipOf(a)
    net.kill(c)
    net.pass(noticeMs)
    a.publish(message('a', 'kept'))
    let nodes = [a, b]
    for (const old of [b, a]) {
      net.pass(1000)
      stopCleanly(old)
      net.pass(1000)
      const node = restart(old)
      nodes = [...nodes.filter((other) => other !== old), node]
      net.pass(5000)
      if (!nodes.every(({ engine }) => engine.ready)) return `after the restart of ${old.name}: ${node.status.unready}`
      const { gap, texts } = read(node, cursor)
      if (gap || texts.length !== 1) return `the restart of ${old.name} causes a gap or a loss`
    }
    return undefined
  },
)

/** In 2 of 2 and 3 of 4, every view overlaps the survivors, so the cluster goes on without a gap. */
export const evenClustersRecover = scenario('clusters of two and four recover from a restart without a gap', () => {
  for (const names of ['ab', 'abcd']) {
    const net = new ScriptedNetwork()
    const quorum = names.length / 2 + 1
    const nodes = net.start([...names], { quorum })
    const [survivor, crashed] = [nodes.at(-1), nodes[0]] as [ScriptedNode, ScriptedNode]
    const cursor = tipOf(survivor)
    for (const node of nodes.slice(0, quorum - 1)) net.kill(node)
    net.pass(1000)
    const node = restart(crashed, quorum)
    net.pass(10_000)
    if (!node.engine.ready) return `${quorum} of ${names.length}: ${node.status.unready}`
    if (read(node, cursor).gap) return `${quorum} of ${names.length} reports a needless gap`
  }
  return undefined
})

export const removalKeepsQuorum = scenario('removing a dead node lets no node serve below the quorum', () => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], majority) as Three
  const cursor = tipOf(a)
  net.kill(c)
  net.step(b, { type: 'info', info: { ...noInfo, removed: [c.id] } })
  net.pass(noticeMs)
  net.kill(b)
  net.pass(noticeMs)
  if (a.engine.ready) return 'one node serves alone'
  const node = restart(b)
  net.until(() => node.engine.ready)
  return read(node, cursor).gap ? 'the remaining two nodes do not recover like a cluster of two' : undefined
})

/**
 * b accepts a record while it is cut off. a and c go on, and only c commits the next message. Then b forms a view with
 * c alone, in which it drops its record. When all meet again, a must not count that record in the message's id.
 */
export const droppedRecordMeetsOldView = scenario(
  'a message has one id at all nodes, although one of them has dropped a record',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], majority) as Three
    for (const other of [a, c]) net.cut(b, other)
    b.publish(message('a', 'dropped'))
    net.until(() => a.view === 'ac' && c.view === 'ac')
    net.pass(100)
    net.lose = (from, to) => from === c && to === a
    a.publish(message('a', 'kept'))
    net.pass(100)
    net.cut(a, c)
    net.pass(10_000)
    net.lose = () => false
    net.heal(b, c)
    net.until(() => b.view === 'bc')
    for (const other of [c, b]) net.heal(a, other)
    net.until(() => net.nodes.every((node) => node.view === 'abc'))
    net.pass(1000)
    const ids = net.nodes.flatMap((node) =>
      node.deliveries.get(node.poll('earliest', ['a']))?.messages.map(({ id }) => id),
    )
    return ids.length === 3 && new Set(ids).size === 1 ? undefined : `the nodes have the ids ${ids.join(' ')}`
  },
)

/** An operator removes the other half of four nodes, which is only cut off. Only one half may continue the history. */
export const halfIsRemoved = scenario(
  'half of a cluster reports a gap if it goes on by removing the other half',
  () => {
    const net = new ScriptedNetwork()
    const nodes = net.start([...'abcd'], { quorum: 3 })
    const [a] = nodes as Three
    const cursor = tipOf(a)
    const others = nodes.slice(2)
    for (const node of nodes.slice(0, 2)) for (const other of others) net.cut(node, other)
    net.pass(noticeMs)
    net.step(a, { type: 'info', info: { ...noInfo, removed: others.map(({ id }) => id) } })
    const added = net.add('e', { quorum: 3, founder: false })
    for (const other of others) net.cut(added, other)
    net.link(a, added)
    net.until(() => a.engine.ready)
    return read(a, cursor).gap ? undefined : 'the other half may have gone on too, but there is no gap'
  },
)

/** Five nodes lower their minimum, in order to shrink. A partition separates two of them. */
export const partitionWhileShrinking = scenario(
  'only the majority serves in a partition, although the minority has its minimum',
  () => {
    const net = new ScriptedNetwork()
    const nodes = net.start([...'abcde'], { quorum: 3 })
    for (const node of nodes) net.step(node, { type: 'minimum', minimum: 2 })
    for (const node of nodes.slice(0, 2)) for (const other of nodes.slice(2)) net.cut(node, other)
    net.pass(10_000)
    const serving = net.nodes.flatMap(({ name, engine }) => (engine.ready ? name : [])).join('')
    return serving === 'cde' ? undefined : `the nodes that serve are ${serving}`
  },
)

/** d and e are removed although they are only cut off. b misses the view change that drops them, and then reaches them. */
export const partitionWhileRemoving = scenario(
  'a failed view change that drops nodes gives no minority a majority',
  () => {
    const net = new ScriptedNetwork()
    const nodes = net.start([...'abcde']).sort((x, y) => (x.id < y.id ? -1 : 1))
    const [a, b, c] = nodes as Three
    const removed = nodes.slice(3)
    for (const node of [a, b, c]) for (const other of removed) net.cut(node, other)
    net.pass(noticeMs)
    for (const node of [a, b, c]) net.step(node, { type: 'minimum', minimum: 2 })
    let hasSynced = false
    net.lose = (_from, to, { type }) => {
      hasSynced ||= type === 'synced'
      return to === b && type === 'sync'
    }
    net.step(a, { type: 'info', info: { ...noInfo, removed: removed.map(({ id }) => id) } })
    net.until(() => hasSynced)
    net.lose = (from, to) => [a, c].includes(from) !== [a, c].includes(to)
    for (const other of removed) net.heal(b, other)
    net.pass(15_000)
    const wrong = nodes.find((node) => node.engine.ready === [a, c].includes(node))
    return wrong && `${wrong.name} is ${wrong.state}`
  },
)

/** Two of five nodes are cut off, and a third leaves. The other two hold every message, and have their minimum. */
export const handOverNeedsMajority = scenario('a planned stop does not let half of the remaining nodes serve', () => {
  const net = new ScriptedNetwork()
  const nodes = net.start([...'abcde'])
  const [a, b, c] = nodes as Three
  for (const node of [a, b, c]) for (const other of nodes.slice(3)) net.cut(node, other)
  net.pass(noticeMs)
  for (const node of [a, b]) net.step(node, { type: 'minimum', minimum: 2 })
  stopCleanly(c)
  net.pass(noticeMs)
  return a.engine.ready ? 'two of four nodes serve' : undefined
})

/** c has accepted the view that adds it, and then both members die for good. */
export const newNodeOutlivesCluster = scenario(
  'a node that was being added admits replacements of dead members',
  () => {
    const net = new ScriptedNetwork()
    const members = net.start(['a', 'b'])
    const c = net.add('c', { founder: false })
    let hasSynced = false
    net.lose = (from, _to, { type }) => {
      hasSynced ||= from === c && type === 'synced'
      return hasSynced
    }
    for (const member of members) net.link(member, c)
    net.until(() => hasSynced)
    for (const member of members) net.kill(member)
    net.lose = () => false
    net.step(c, { type: 'info', info: { ...noInfo, removed: members.map(({ id }) => id) } })
    net.link(c, net.add('d', { founder: false }))
    net.pass(10_000)
    return c.engine.ready ? undefined : `c never serves: ${c.status.unready}`
  },
)

/** A node is restarted. A second one stops in the view change that drops the first, or in the one that adds it again. */
export const stopDuringViewChange = scenario('a planned stop during a view change causes no gap', () => {
  for (const isAdding of [false, true]) {
    const net = new ScriptedNetwork()
    const [proposer, survivor, first] = net.start(['a', 'b', 'c']).sort((x, y) => (x.id < y.id ? -1 : 1)) as Three
    const cursor = tipOf(survivor)
    const awaitSynced = (): void => {
      let hasSynced = false
      net.lose = (from, _to, { type }) => {
        hasSynced ||= from === survivor && type === 'synced'
        return type === 'synced'
      }
      net.until(() => hasSynced)
    }
    for (const type of ['drain', 'leave'] as const) net.step(first, { type })
    if (isAdding) net.pass(1000)
    else awaitSynced()
    net.kill(first)
    restart(first)
    if (isAdding) awaitSynced()
    stopCleanly(proposer)
    net.lose = () => false
    net.pass(10_000)
    if (!survivor.engine.ready) return `the survivor does not serve: ${survivor.status.unready}`
    if (read(survivor, cursor).gap) return 'subscribers get a gap'
  }
  return undefined
})

export const fifthNodeWaits = scenario('a fifth node waits until all members have raised their minimum', () => {
  const net = new ScriptedNetwork()
  const members = net.start([...'abcd'], majority)
  const e = net.add('e', { quorum: 3, founder: false })
  for (const member of members) net.link(e, member)
  for (const member of members) {
    net.pass(2000)
    if (!e.status.unready?.includes('--quorum 3')) return `e is ${e.state}: ${e.status.unready}`
    net.step(member, { type: 'minimum', minimum: 3 })
  }
  net.pass(2000)
  return e.engine.ready ? undefined : `e still waits: ${e.status.unready}`
})

/** Only its proposer, d and e accept the view that adds d and e. Then a partition separates them from the others. */
export const partitionWhileGrowing = scenario(
  'the new nodes of a failed view change give no minority a majority',
  () => {
    const net = new ScriptedNetwork()
    const members = net.start(['a', 'b', 'c'], { quorum: 3 })
    const [proposer, ...others] = members.toSorted((x, y) => (x.id < y.id ? -1 : 1)) as Three
    const added = [...'de'].map((name) => net.add(name, { quorum: 3, founder: false }))
    // The new nodes catch up together, and only once they have direct links.
    net.lose = (_from, _to, { type }) => type === 'page' || type === 'relay'
    for (const node of added) for (const other of net.nodes) net.link(node, other)
    net.pass(1000)
    const synced = new Set<ScriptedNode>()
    net.lose = (from, to, { type }) => {
      if (type === 'synced') synced.add(from)
      return type === 'sync' && others.includes(to)
    }
    net.until(() => synced.size === 2)
    for (const node of others) {
      net.step(node, { type: 'minimum', minimum: 2 })
      for (const other of [proposer, ...added]) net.cut(node, other)
    }
    net.lose = () => false
    net.pass(15_000)
    const wrong = net.nodes.find((node) => node.engine.ready !== others.includes(node))
    return wrong && `${wrong.name} is ${wrong.state}`
  },
)

/** With a minimum of two, one other member's heartbeats do not show that a cluster of five still has this node. */
export const leaseNeedsMajority = scenario("a member's lease needs a majority, not only its minimum", () => {
  const net = new ScriptedNetwork()
  const nodes = net.start([...'abcde'], { quorum: 3, hasUsers: true })
  const [a, b] = nodes as Three
  for (const node of nodes) net.step(node, { type: 'minimum', minimum: 2 })
  for (const node of [a, b]) for (const other of nodes.slice(2)) net.cut(node, other)
  // The younger node leaves it to the older one to propose a view, and so takes longer to find that it has no quorum.
  net.pass(coreDefaults.suspectTimeoutMs + 3 * coreDefaults.heartbeatMs)
  const subscriber = b.poll('earliest', ['a'])
  return b.refusals.has(subscriber) ? undefined : 'the minority serves users after its lease should have ended'
})
