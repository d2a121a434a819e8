// A cluster dies, and leaves an incomplete copy of its log at another node. Wherever that copy goes, only
// a gap can inform their subscribers that acknowledged messages are missing.

import type { CoreOptions } from '../../src/core/options.js'
import type { PeerMessage } from '../../src/core/peer-messages.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'
import { read, tipOf } from './views.js'

type Two = [ScriptedNode, ScriptedNode]
type Options = Partial<CoreOptions>

/** Starts a and b, which acknowledge a first message. The cursors lie before and after that message. */
const startOldCluster = (options: Options = {}) => {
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
const leaveOrphans = (lost: 'propose' | 'install') => {
  const { net, members, cursors, dieWithout } = startOldCluster()
  const holder = net.add('c', { founder: false })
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
const withEachCopy = (play: (left: ReturnType<typeof leaveOrphans>) => string | undefined) =>
  play(leaveOrphans('propose')) ?? play(leaveOrphans('install'))

export const orphansJoinNewMajority = scenario(
  'an incomplete copy whose holder joins a new cluster causes one gap',
  () =>
    withEachCopy(({ net, holder, cursors }) => {
      const members = net.start(['a', 'b'])
      join(holder, members)
      return expectOneGap([holder, ...members], cursors)
    }),
)

/** Nobody has counted on the copy, so its holder drops it, and the subscribers of the new cluster are not disturbed. */
export const orphansAreDropped = scenario('a copy that no member has counted on does not enter a new cluster', () => {
  const { net, holder } = leaveOrphans('propose')
  const members = net.start(['a', 'b']) as Two
  const cursor = tipOf(members[0])
  join(holder, members)
  return holder.texts().length > 0 || read(holder, cursor).gap ? 'the copy has entered the new cluster' : undefined
})

/** The holder also drops such a copy if it founds the new cluster itself. */
export const founderDropsOrphans = scenario(
  'a copy that no member has counted on does not enter a cluster that its holder founds',
  () => {
    const { net, holder } = leaveOrphans('propose')
    join(holder, [net.add('d', { founder: false })])
    net.pass(3000)
    return holder.texts().length > 0 ? 'the copy has entered the new cluster' : undefined
  },
)

/** A joining node is alone with its copy for a while, but its cluster is still running. */
export const copyIsInterrupted = scenario(
  'an interrupted copy from a cluster that is still running causes no gap',
  () => {
    const { net, members, cursors } = startOldCluster()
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

/** The holder and the restarted nodes meet before any of them is ready. */
export const orphansMeetRestartedNodes = scenario(
  'an incomplete copy causes one gap if its holder meets restarted nodes before any is ready',
  () =>
    withEachCopy(({ net, holder, cursors }) => {
      const others = ['a', 'b'].map((name) => net.add(name, { founder: false }))
      join(holder, others)
      return expectOneGap([holder, ...others], cursors)
    }),
)

/** A member of a new majority is cut off, and copies from the last member of the old one. That member may then die. */
export const memberCopiesOrphans = scenario(
  'a member that copies the log of a dead majority gives subscribers one gap',
  () => {
    for (const isKilled of [false, true]) {
      const { net, members, cursors, dieWithout } = startOldCluster()
      const holder = net.add('c', { founder: false })
      join(holder, members)
      dieWithout(holder)
      const [a, b] = net.start(['a', 'b']) as Two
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
    for (const options of [{}, { isWorker: true }]) {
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
        for (const { name } of [a, b]) net.link(c, net.add(name, { founder: false }))
        net.lose = () => false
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

/** A member dies with a record that it has announced in a heartbeat, but never sent. Nobody has acknowledged it. */
export const unsentRecordIsNoLoss = scenario(
  'a record that was announced but never sent or acknowledged is no loss',
  () => {
    const net = new ScriptedNetwork()
    const [a, , c] = net.start(['a', 'b', 'c']) as Three
    net.lose = (from, _to, { type }) => from === c && type === 'batch'
    a.publish(message('a', 'stalled'))
    net.pass(2000)
    c.publish(message('a', 'unsent'))
    net.until(() => a.view === 'ab')
    net.lose = (_from, to) => to === c
    net.pass(300)
    net.kill(c)
    net.pass(5000)
    return hasReportedLoss(net) ? 'a loss is reported, although nothing was acknowledged' : undefined
  },
)

export const commonPauseIsNoLoss = scenario('members that were paused together report no loss at a later crash', () => {
  const net = new ScriptedNetwork()
  const members = net.start(['a', 'b', 'c']) as Three
  for (const member of members) member.up = false
  net.pass(5000)
  for (const member of members) member.up = true
  net.pass(2000)
  net.kill(members[0])
  net.pass(5000)
  return hasReportedLoss(net) ? 'a loss is reported, although no member was excluded' : undefined
})
