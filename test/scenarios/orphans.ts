// A cluster dies, and leaves an incomplete copy of its log at another node. The cursors of the dead cluster look valid
// wherever that copy goes, so only a gap can inform their subscribers that acknowledged messages are missing.

import type { CoreOptions } from '../../src/core/options.js'
import type { PeerMessage } from '../../src/core/peer-messages.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'
import { read, tipOf } from './views.js'

type Two = [ScriptedNode, ScriptedNode]
type Options = Partial<CoreOptions>

const majority = { quorum: 2 }

/** Starts a and b, which acknowledge a first message. The cursors lie before and after that message. */
const startOldCluster = (options: Options) => {
  const net = new ScriptedNetwork()
  const members = net.start(['a', 'b'], options) as Two
  const cursors = [tipOf(members[0])]
  members[0].publish(message('a', 'copied'))
  net.pass(100)
  cursors.push(tipOf(members[0]))
  /** Cuts `holder` off. The members then acknowledge two more messages, and die. */
  const dieWithout = (holder: ScriptedNode): void => {
    for (const member of members) net.cut(member, holder)
    net.lose = () => false
    net.pass(10_000)
    for (const text of ['read', 'lost']) {
      cursors.push(tipOf(members[0]))
      const publisher = members[0].publish(message('a', text))
      net.pass(100)
      if (!members[0].outcomes.get(publisher)?.ok) throw new Error('the members do not accept publishes')
    }
    for (const member of members) net.kill(member)
  }
  return { net, members, cursors, dieWithout }
}

/** c copies from a and b, and loses its links at the first frame of the type `lost`. */
const leaveOrphans = (options: Options, lost: 'propose' | 'install', founder = false) => {
  const { net, members, cursors, dieWithout } = startOldCluster(options)
  const holder = net.add('c', { ...options, founder })
  let isLost = false
  net.lose = (from, to, { type }) => {
    isLost ||= type === lost
    return isLost && (from === holder || to === holder)
  }
  for (const member of members) net.link(member, holder)
  net.until(() => isLost)
  dieWithout(holder)
  return { net, holder, cursors }
}

const join = (node: ScriptedNode, others: readonly ScriptedNode[]): void => {
  for (const other of others) node.net.heal(node, other)
  node.net.until(() => [node, ...others].every((each) => each.engine.ready && each.view.length > others.length))
}

const expectOneGap = (nodes: readonly ScriptedNode[], cursors: readonly string[]): string | undefined => {
  nodes[0]?.net.pass(3000)
  for (const node of nodes)
    for (const [i, cursor] of cursors.entries()) {
      const first = read(node, cursor)
      if (!first.gap) return `at ${node.name}, cursor ${i} loses an acknowledged message without a gap`
      if (nodes.some((other) => read(other, first.cursor).gap)) return `cursor ${i} gets its gap twice`
    }
  return undefined
}

/** Plays a scenario with a copy that its holder may drop, and with one that the members may have counted on. */
const withEachCopy = (options: Options, play: (left: ReturnType<typeof leaveOrphans>) => string | undefined) =>
  play(leaveOrphans(options, 'propose')) ?? play(leaveOrphans(options, 'install'))

const joinNewCluster = (options: Options): string | undefined =>
  withEachCopy(options, ({ net, holder, cursors }) => {
    const members = net.start(['a', 'b'], options)
    join(holder, members)
    return expectOneGap([holder, ...members], cursors)
  })

export const orphansJoinNewMajority = scenario(
  'with a quorum, an incomplete copy that enters a new cluster causes one gap',
  () => joinNewCluster(majority),
)

export const orphansJoinNewCluster = scenario(
  'without a quorum, an incomplete copy that enters a new cluster causes one gap',
  () => joinNewCluster({}),
)

export const orphansFoundCluster = scenario(
  'a node that founds a cluster with an incomplete copy reports a gap, or drops the copy',
  () =>
    withEachCopy({}, ({ net, holder, cursors }) => {
      net.until(() => holder.engine.ready)
      return read(holder, cursors[0] ?? '').gap === undefined && holder.texts().length > 0
        ? 'the founder serves its copy before it reports the gap'
        : expectOneGap([holder], cursors)
    }),
)

/** A node without `--join` is ready from its start, and so keeps whatever it has copied. */
export const founderKeepsOrphans = scenario(
  'a node without --join keeps its incomplete copy, and subscribers get one gap',
  () => {
    for (const options of [{}, majority]) {
      const { net, holder, cursors } = leaveOrphans(options, 'propose', true)
      const others = ['a', 'b'].map((name) => net.add(name, { ...options, founder: false }))
      join(holder, others)
      const fault = expectOneGap([holder, ...others], cursors)
      if (fault) return fault
    }
    return undefined
  },
)

/** Nobody has counted on the copy, so its holder drops it, and the subscribers of the new cluster are not disturbed. */
export const orphansAreDropped = scenario('a copy that no member has counted on does not enter a new cluster', () => {
  const { net, holder } = leaveOrphans({}, 'propose')
  const members = net.start(['a', 'b']) as Two
  const cursor = tipOf(members[0])
  join(holder, members)
  return holder.texts().length > 0 || read(holder, cursor).gap ? 'the copy has entered the new cluster' : undefined
})

/** The holder also drops such a copy if it founds the new cluster itself. */
export const founderDropsOrphans = scenario(
  'a copy that no member has counted on does not enter a cluster that its holder founds',
  () => {
    const { net, holder } = leaveOrphans({}, 'propose')
    net.until(() => holder.engine.ready)
    net.pass(3000)
    return holder.texts().length > 0 ? 'the copy has entered the new cluster' : undefined
  },
)

/** A joining node is alone with its copy for a while, but its cluster is still running. */
export const copyIsInterrupted = scenario(
  'an interrupted copy from a cluster that is still running causes no gap',
  () => {
    const { net, members, cursors } = startOldCluster({})
    const holder = net.add('c', { founder: false, bootstrapMs: 20_000 })
    for (const member of members) net.link(member, holder)
    net.pass(50)
    for (const member of members) net.reject(member, holder)
    net.pass(5000)
    join(holder, members)
    return cursors.some((cursor) => read(holder, cursor).gap) ? 'a gap where nothing is missing' : undefined
  },
)

const hasReportedLoss = ({ nodes }: ScriptedNetwork): boolean =>
  nodes.some(({ reports }) => reports.some(({ event }) => event === 'memory_lost'))

/** The connections of a node without `--join` are reset while it copies, and return after a moment or a while. */
export const founderCopyIsInterrupted = scenario('an interrupted copy by a node without --join causes no gap', () => {
  for (const awayMs of [20, 10_000]) {
    const { net, members, cursors } = startOldCluster({})
    const holder = net.add('c', { founder: true })
    // The members never learn that the holder is current, so its copy lasts.
    net.lose = (from, _to, sent) =>
      from === holder && sent.type === 'heartbeat' && sent.states[0]?.currentWith.length !== 0
    for (const member of members) net.link(member, holder)
    net.pass(2800)
    if (holder.engine.ready) return 'the holder has not become unready to catch up'
    for (const member of members) {
      net.cut(member, holder)
      net.step(holder, { type: 'unlinked', peer: member.id })
    }
    net.lose = () => false
    net.pass(awayMs)
    join(holder, members)
    if (cursors.some((cursor) => read(members[0], cursor).gap)) return 'a gap where nothing is missing'
  }
  return undefined
})

/** A member that was cut off meets a restarted node without `--join`, which has copied more of their cluster's log. */
export const staleMemberMeetsFounder = scenario(
  'no loss is reported if a restarted node has copied what a stale member lacks',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], majority) as [...Two, ScriptedNode]
    for (const other of [a, c]) net.cut(b, other)
    net.pass(5000)
    c.publish(message('a', 'news'))
    net.pass(100)
    net.kill(a)
    const restarted = net.add('a', { ...majority, founder: true })
    net.cut(restarted, b)
    net.lose = (_from, _to, { type }) => type === 'propose'
    net.link(restarted, c)
    net.pass(1500)
    net.reject(restarted, c)
    net.lose = () => false
    net.pass(3000)
    net.heal(restarted, b)
    net.pass(1000)
    join(c, [restarted, b])
    return hasReportedLoss(net) ? 'a loss is reported, although c has every message' : undefined
  },
)

/** The holder is stopped just before it would found a cluster. Other nodes rely on it to enter no further view. */
export const leavingHolderProposesNothing = scenario(
  'a node that is stopping founds no cluster with its incomplete copy',
  () => {
    const { net, holder } = leaveOrphans({}, 'install')
    for (const member of net.nodes) if (member !== holder) net.step(holder, { type: 'unlinked', peer: member.id })
    net.until(() => holder.status.counters['views'] === 1)
    net.step(holder, { type: 'leave' })
    net.pass(30_000)
    return holder.status.counters['views'] === 1 ? undefined : 'a node installs a view after it has left'
  },
)

/** The holder and the restarted nodes meet before any of them is ready. */
export const orphansMeetRestartedNodes = scenario(
  'an incomplete copy causes one gap if its holder meets restarted nodes before any is ready',
  () => {
    for (const options of [{}, majority]) {
      const fault = withEachCopy(options, ({ net, holder, cursors }) => {
        const others = ['a', 'b'].map((name) => net.add(name, { ...options, founder: false }))
        join(holder, others)
        return expectOneGap([holder, ...others], cursors)
      })
      if (fault) return fault
    }
    return undefined
  },
)

/** A member of a new majority is cut off, and copies from the last member of the old one. That member may then die. */
export const memberCopiesOrphans = scenario(
  'a member that copies the log of a dead majority gives subscribers one gap',
  () => {
    for (const isKilled of [false, true]) {
      const { net, members, cursors, dieWithout } = startOldCluster(majority)
      const holder = net.add('c', { ...majority, founder: false })
      join(holder, members)
      dieWithout(holder)
      const [a, b] = net.start(['a', 'b'], majority) as Two
      for (const other of [a, holder]) net.cut(b, other)
      net.pass(5000)
      net.link(a, holder)
      net.pass(2000)
      if (isKilled) net.kill(holder)
      const others = isKilled ? [a] : [a, holder]
      join(b, others)
      const fault = expectOneGap([b, ...others], cursors)
      if (fault) return fault
    }
    return undefined
  },
)

/** One observer holds the copy, and passes it on to a second one. Both then follow a new cluster. */
export const observersHoldOrphans = scenario(
  'observers that bring an incomplete copy to a new cluster give subscribers one gap',
  () => {
    for (const options of [{}, majority, { isWorker: true }]) {
      const { net, members, cursors, dieWithout } = startOldCluster(options)
      const holder = net.observe('o', members, { ...options, maxObserverLagMs: 60_000 })
      net.until(() => holder.engine.ready)
      dieWithout(holder)
      const second = net.observe('p', [holder], { ...options, maxObserverLagMs: 60_000 })
      net.until(() => second.engine.ready)
      const [a] = net.start(['a', 'b'], options) as Two
      net.offer(holder, a)
      const fault = expectOneGap([a, holder, second], cursors)
      if (fault) return fault
    }
    return undefined
  },
)

type Three = [...Two, ScriptedNode]

/**
 * c is cut off while a and b acknowledge 100 messages. It then returns, and gets only the first page of them. Without
 * `receivesHeartbeats`, only that page tells it that there are more.
 */
const fallBehind = (receivesHeartbeats = true) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as Three
  const cursor = tipOf(a)
  const publishAll = (): void => {
    for (let n = 0; n < 100; n++) a.publish(message('a', `${n}`.padEnd(1000)))
    net.pass(20)
  }
  for (const other of [a, b]) net.cut(c, other)
  net.pass(5000)
  if (receivesHeartbeats) publishAll()
  // The members never learn that c is current, so they propose no view with it.
  const isCurrent = (sent: PeerMessage): boolean =>
    sent.type === 'heartbeat' && sent.states[0]?.currentWith.length !== 0
  const isRest = (sent: PeerMessage): boolean => sent.type === 'page' && sent.parts.some(({ to }) => to > 30)
  net.lose = (from, to, sent) => (from === c ? isCurrent(sent) : to === c && isRest(sent))
  for (const other of [a, b]) net.heal(c, other)
  net.until(() => !c.engine.ready)
  net.pass(20)
  if (!receivesHeartbeats) {
    net.lose = (from, to, sent) => from === c || (to === c && (sent.type !== 'page' || isRest(sent)))
    publishAll()
  }
  return { net, a, b, c, cursor }
}

const expectDataLost = (node: ScriptedNode, cursor: string): string | undefined => {
  node.net.until(() => node.engine.ready && node.state === 'ready')
  const { texts, gap } = read(node, cursor)
  if (gap !== 'data_lost') return `${texts.length} messages are served with the gap ${gap}`
  return expectOneGap([node], [cursor])
}

/** The members crash while a former member catches up. Their ports refuse it, their links close, or they are silent. */
export const laggingMemberSurvives = scenario(
  'a member that outlives the others while it catches up reports the loss',
  () => {
    for (const receivesHeartbeats of [true, false])
      for (const how of ['refused', 'closed', 'silent']) {
        const { net, a, b, c, cursor } = fallBehind(receivesHeartbeats)
        for (const member of [a, b]) {
          if (how !== 'refused') net.cut(member, c)
          if (how === 'closed') net.step(c, { type: 'unlinked', peer: member.id })
          net.kill(member)
        }
        const fault = expectDataLost(c, cursor)
        if (fault) return `${how}: ${fault}`
      }
    return undefined
  },
)

/** The links of a member that catches up close for a moment, or only the node from which it copies dies. */
export const laggingMemberGoesOn = scenario('a member whose catching up is only interrupted reports no loss', () => {
  for (const killed of ['', 'a', 'b']) {
    const { net, a, b, c, cursor } = fallBehind()
    const others = [a, b].filter(({ name }) => name !== killed)
    for (const member of [a, b]) {
      if (member.name === killed) net.kill(member)
      if (killed) continue
      net.cut(member, c)
      net.step(c, { type: 'unlinked', peer: member.id })
    }
    net.pass(500)
    net.lose = () => false
    join(c, others)
    if (hasReportedLoss(net) || read(c, cursor).texts.length !== 100)
      return 'a loss is reported, or messages are missing'
  }
  return undefined
})

/** The majority learns of a message of the other side, which falls silent again. It may return, until it dies. */
export const otherSideDiesUncopied = scenario(
  'a known message from the other side of a partition counts as lost only when that side dies',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as Three
    const cursor = tipOf(a)
    for (const other of [a, b]) net.cut(c, other)
    net.pass(5000)
    c.publish(message('a', 'only here'))
    net.lose = (from, to, { type }) => [from, to].includes(c) && type !== 'heartbeat'
    net.heal(c, a)
    net.pass(300)
    net.lose = (from, to) => [from, to].includes(c)
    net.pass(20_000)
    if (hasReportedLoss(net)) return 'a network partition is reported as a loss'
    net.kill(c)
    net.pass(1000)
    return expectDataLost(b, cursor)
  },
)

/** A member dies with a record that it has announced in a heartbeat, but never sent. Nobody has acknowledged it. */
export const unsentRecordIsNoLoss = scenario(
  'a record that was announced but never sent or acknowledged is no loss',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as Three
    net.lose = (from, _to, { type }) => from === c && type === 'batch'
    a.publish(message('a', 'stalled'))
    net.pass(2000)
    c.publish(message('a', 'unsent'))
    net.until(() => a.view === 'ab')
    net.lose = (_from, to) => to === c
    net.pass(300)
    for (const node of [c, b]) net.kill(node)
    net.pass(5000)
    return hasReportedLoss(net) ? 'a loss is reported, although nothing was acknowledged' : undefined
  },
)

export const lossIsAnnouncedOnce = scenario(
  'the loss of another view causes one gap, even if the link to its dead member stays open',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as Three
    const cursor = tipOf(a)
    for (const other of [a, b]) net.cut(c, other)
    net.pass(5000)
    c.publish(message('a', 'only here'))
    net.lose = (from, to, { type }) => [from, to].includes(c) && type !== 'heartbeat'
    net.heal(c, a)
    net.pass(300)
    net.cut(c, a)
    net.kill(c)
    net.pass(5000)
    net.link(a, net.add('c', { founder: false }))
    net.pass(3000)
    const losses = a.reports.filter(({ event }) => event === 'memory_lost').length
    // Both a and b know of the loss, and each may announce it.
    return losses <= 2 ? expectOneGap([a, b], [cursor]) : `the loss is announced ${losses} times`
  },
)

/** b is paused until a has continued without it, and has acknowledged a message. No frame of that time reaches b. */
const pauseBeside = () => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as Two
  const cursor = tipOf(a)
  b.up = false
  net.until(() => a.view === 'a')
  a.publish(message('a', 'only here'))
  net.pass(100)
  net.lose = () => true
  net.pass(10)
  b.up = true
  return { net, a, b, cursor }
}

export const pausedMemberSurvives = scenario(
  'a member that outlives the others while it is paused reports a gap',
  () => {
    const { net, a, b, cursor } = pauseBeside()
    net.kill(a)
    net.pass(1000)
    return expectDataLost(b, cursor)
  },
)

export const pausedMemberReturns = scenario('a paused member reports no loss once it has met the others again', () => {
  const { net, a, b, cursor } = pauseBeside()
  net.lose = () => false
  net.until(() => a.view === 'ab' && read(b, cursor).texts.length === 1)
  net.kill(a)
  net.pass(5000)
  return hasReportedLoss(net) ? 'a loss is reported, although b has every message' : undefined
})

export const commonPauseIsNoLoss = scenario('members that were paused together report no loss at a later crash', () => {
  const net = new ScriptedNetwork()
  const members = net.start(['a', 'b']) as Two
  for (const member of members) member.up = false
  net.pass(5000)
  for (const member of members) member.up = true
  net.pass(2000)
  net.kill(members[0])
  net.pass(5000)
  return hasReportedLoss(net) ? 'a loss is reported, although no member was excluded' : undefined
})
