// Scenarios of views: nodes that join, fall behind, die or are forgotten, and the cursors that outlive them.

import { parseCursor } from '../../src/core/log/cursor.js'
import { ticksPerMs } from '../../src/core/log/hybrid-logical-clock.js'
import type { CoreOptions } from '../../src/core/options.js'
import { noInfo } from '../../src/core/status.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message, textsOf } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

type Two = [ScriptedNode, ScriptedNode]
type Three = [...Two, ScriptedNode]

const publishEveryMs = 300

/** Lets time pass while every node publishes. */
export const busy = (net: ScriptedNetwork, ms: number): void => {
  for (const end = net.ms + ms; net.ms < end; net.pass(publishEveryMs))
    for (const node of net.nodes) if (node.up) node.publish(message('a', net.ms))
}

const viewsOf = (node: ScriptedNode): number => node.engine.status(node.net.now).counters['views'] ?? 0

const viewsOfAll = (net: ScriptedNetwork): number => net.nodes.reduce((sum, node) => sum + viewsOf(node), 0)

type Cut = 'silent' | 'one way' | 'refused'

/** One of three links is cut, then healed, while all publish. */
const cutOneLink = (link: readonly [number, number], how: Cut): string | undefined => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'])
  busy(net, 2000)
  const [from, to] = link.map((i) => nodes[i]) as [ScriptedNode, ScriptedNode]
  const before = viewsOfAll(net)
  const cutMs = net.ms
  if (how === 'one way') net.lose = (sender, receiver) => sender === from && receiver === to
  else if (how === 'refused') net.reject(from, to)
  else net.cut(from, to)
  busy(net, 10_000)
  net.lose = () => false
  net.heal(from, to)
  busy(net, 5000)
  const changes = viewsOfAll(net) - before
  if (changes > 0) return `${changes} view changes after a cut at ${cutMs} ms, although all nodes are reachable`
  return nodes.every((node) => node.texts().length === nodes[0]?.texts().length) ? undefined : 'messages are missing'
}

const links = [
  [0, 1],
  [0, 2],
  [1, 2],
] as const

export const oneLinkIsCut = scenario(
  'one cut link of three changes no view, whichever it is and however it is cut',
  () => {
    for (const link of links)
      for (const how of ['silent', 'one way', 'refused'] as const) {
        const wrong = cutOneLink(link, how)
        if (wrong) return `link ${link}, ${how}: ${wrong}`
      }
    return undefined
  },
)

/** A member misses records for a while, and then receives them again. */
export const memberReturns = scenario('a member that catches up stays in the view', () => {
  const net = new ScriptedNetwork()
  const [c, a] = net.start(['c', 'a', 'b']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  net.lose = (from, to, { type }) => from === a && to === c && type === 'batch'
  busy(net, 40_000)
  net.lose = () => false
  net.until(() => net.nodes.every((node) => node.view === 'abc'))
  const before = viewsOfAll(net)
  busy(net, 40_000)
  const changes = viewsOfAll(net) - before
  return changes > 0 ? `${changes} view changes after the last fault` : undefined
})

/** Polls once from a cursor. */
export const read = (node: ScriptedNode, cursor: string, channels = ['a']) => {
  const delivery = node.deliveries.get(node.poll({ cursor }, channels))
  return { texts: delivery ? textsOf(delivery) : [], cursor: delivery?.cursor ?? '', gap: delivery?.gap?.reason }
}

export const tipOf = (node: ScriptedNode): string => node.deliveries.get(node.poll('now', ['a']))?.cursor ?? ''

/** Starts an observer of `source`, and cuts it off. It serves for two more minutes. */
export const cutOffObserver = (source: ScriptedNode, options: Partial<CoreOptions> = {}): ScriptedNode => {
  const { net } = source
  const observer = net.observe('o', [source], { ...options, maxObserverLagMs: 120_000 })
  net.until(() => observer.engine.ready)
  net.pass(100)
  net.reject(source, observer)
  net.pass(10)
  return observer
}

/** Reconnects an observer, and waits until it has copied everything. */
export const reconnect = (observer: ScriptedNode, source: ScriptedNode): void => {
  observer.net.offer(observer, source)
  observer.net.pass(1000)
}

const retentionMs = 1000

/** Here a silent node counts as dead almost immediately, so that the others forget it. */
const forgetful = { retentionMs, deadNodeTimeoutMs: 1000 }

/** Long enough for a dead origin to be forgotten: a view changes for that once in ten seconds. */
const forgottenMs = 40_000

/** A node publishes, is silent until the others have forgotten that, is cut off for a while and comes back. */
export const silentNodeReturns = scenario(
  'a forgotten node returns without a gap, and its messages are read once',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], forgetful) as [ScriptedNode, ScriptedNode, ScriptedNode]
    c.publish(message('a', 'old'))
    net.pass(30_000)
    for (const node of [a, b]) net.cut(node, c)
    for (const end = net.ms + forgottenMs; net.ms < end; net.pass(500)) a.publish(message('a', 'news'))
    if (tipOf(a).includes(c.id)) return 'the silent node is never forgotten'
    const cursors = [a, b].map(tipOf)
    const waiting = [a, b].map((node) => node.poll('now', ['quiet'], { waitMs: 20_000 }))
    for (const node of [a, b]) net.heal(node, c)
    net.until(() => net.nodes.every((node) => node.view === 'abc'))
    for (const [i, node] of [a, b].entries()) {
      if (node.deliveries.has(waiting[i] ?? {}))
        return 'a waiting subscriber gets a response although there is no message'
      for (const cursor of cursors) {
        const { gap } = read(node, cursor)
        if (gap) return `a gap (${gap}) where nothing is missing`
      }
    }
    c.publish(message('a', 'back'))
    net.pass(20)
    const { texts, gap } = read(a, cursors[1] ?? '')
    return gap || texts.join() !== 'back' ? `reads ${texts}, gap ${gap}` : undefined
  },
)

/** A machine is suspended until the others have forgotten a node that died `beforeMs` earlier. */
const suspendAfter = (beforeMs: number): string | undefined => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start([...'abcde'], forgetful) as Three
  c.publish(message('a', 'old'))
  net.pass(50)
  net.kill(c)
  net.until(() => a.view === 'abde')
  net.pass(beforeMs)
  net.suspend(a)
  for (const end = net.ms + 2 * forgottenMs; net.ms < end; net.pass(500)) b.publish(message('b', 'elsewhere'))
  const cursor = tipOf(b)
  if (cursor.includes(c.id)) return 'the dead node is never forgotten'
  const waiting = b.poll('now', ['a'], { waitMs: 60_000 })
  net.resume(a)
  for (const when of ['immediately', 'later']) {
    for (const node of [a, b]) {
      const { texts, gap } = read(node, cursor)
      if (texts.length > 0 || gap) return `${when} ${node.name} delivers ${texts}, gap ${gap}`
    }
    net.until(() => a.view === 'abde' && b.view === 'abde')
    net.pass(1000)
  }
  return b.deliveries.has(waiting) ? 'a waiting subscriber receives old messages again' : undefined
}

/** In the second round, the old messages are evicted before the machine is suspended. */
export const machineIsSuspended = scenario(
  'old messages are not delivered twice after a suspended machine resumes',
  () => suspendAfter(0) ?? suspendAfter(6000),
)

/** A subscriber waits at an observer that is behind. The members have forgotten a node that has published since. */
export const subscriberWaitsAhead = scenario(
  'a subscriber that waits ahead of its observer receives no gap when the observer catches up',
  () => {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b', 'c'], { ...forgetful, maxObserverLagMs: 1000 }) as Three
    const observer = cutOffObserver(a, forgetful)
    b.publish(message('a', 'old'))
    net.pass(50)
    net.kill(b)
    for (const end = net.ms + forgottenMs; net.ms < end; net.pass(500)) a.publish(message('b', 'elsewhere'))
    if (tipOf(a).includes(b.id)) return 'the dead node is never forgotten'
    const waiting = observer.poll({ cursor: tipOf(a) }, ['a'], { waitMs: 60_000 })
    reconnect(observer, a)
    a.publish(message('a', 'new'))
    net.until(() => observer.deliveries.has(waiting))
    const delivery = observer.deliveries.get(waiting)
    return delivery?.gap ? `a gap (${delivery.gap.reason}) where nothing is missing` : undefined
  },
)

/** c crashes. The younger member has committed one more of its records than the proposer, and holds a further one. */
export const tailOfDeadNodeIsKept = scenario(
  'a new view has every record that any member holds, and no member stops serving for it',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']).sort((x, y) => (x.id < y.id ? -1 : 1)) as Three
    net.lose = (from, to, { type }) => from === b && to === a && type === 'batch'
    c.publish(message('a', 1))
    net.until(() => b.texts().length === 1)
    net.cut(a, c)
    c.publish(message('a', 2))
    net.pass(5)
    net.kill(c)
    net.reject(a, c)
    net.until(() => a.view.length === 2 && b.view.length === 2)
    if (a.reports.some(({ event }) => event === 'not_ready')) return 'the proposer has stopped serving'
    return `${a.texts()} ${b.texts()}` === '1,2 1,2' ? undefined : `the members have ${a.texts()} and ${b.texts()}`
  },
)

export const cursorVisitsLaggingObserver = scenario(
  'a visit to a node that does not know a new member repeats none of its messages',
  () => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a', 'b']) as Two
    publishOne(net, a)
    const observer = cutOffObserver(a)
    const c = net.add('c', { founder: false })
    net.link(a, c)
    net.until(() => c.engine.ready && publishOne(net, c))
    net.pass(10)
    const { cursor } = read(observer, tipOf(a))
    const { texts, gap } = read(a, cursor)
    return cursor === '' || gap || texts.length > 0 ? `the subscriber reads ${texts}, gap ${gap}` : undefined
  },
)

/** A node dies that never published. All later messages are retained. */
export const silentNodeDies = scenario('a node that dies without a message leaves no gap', () => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c'], { retentionMs }) as Three
  a.publish(message('a', 'before'))
  net.pass(50)
  net.kill(b)
  net.until(() => a.view === 'ac')
  net.pass(6000)
  const cursor = tipOf(a)
  a.publish(message('a', 'after'))
  net.link(a, net.add('d', { founder: false, retentionMs }))
  net.until(() => a.view === 'acd')
  const { gap, texts } = read(a, cursor)
  return gap || texts.join() !== 'after' ? `reads ${texts}, gap ${gap}` : undefined
})

/** How many incarnations of a node publish a message. */
const incarnationCount = 130
/** A cursor can name fewer origins than there are incarnations. */
const maxCursorOrigins = 90

/** Publishes one message, and returns true if it is acknowledged. */
const publishOne = (net: ScriptedNetwork, node: ScriptedNode): boolean => {
  const publisher = node.publish(message('a', net.ms))
  net.until(() => node.outcomes.has(publisher))
  return node.outcomes.get(publisher)?.ok === true
}

/** Crashes a node. Its next incarnation joins through `neighbour`, and publishes a message. */
const crashAndRejoin = (net: ScriptedNetwork, before: ScriptedNode, neighbour: ScriptedNode): ScriptedNode => {
  net.kill(before)
  const node = net.add(before.name, { founder: false, quorum: neighbour.status.quorum ?? 2, maxCursorOrigins })
  net.link(neighbour, node)
  net.until(() => node.engine.ready && neighbour.view.includes(node.name))
  net.until(() => publishOne(net, node))
  return node
}

/** One node crashes repeatedly, then the other is restarted, too. A subscriber follows. */
export const crashesOften = scenario('every node accepts publishes, however often one of them restarted', () => {
  const net = new ScriptedNetwork()
  let [a, b] = net.start(['a', 'b'], { maxCursorOrigins }) as [ScriptedNode, ScriptedNode]
  let cursor = tipOf(a)
  for (let incarnation = 1; incarnation <= incarnationCount; incarnation++) {
    b = crashAndRejoin(net, b, a)
    const { texts, gap, cursor: next } = read(a, cursor)
    if (texts.length !== 1 || gap)
      return `incarnation ${incarnation}: the subscriber receives ${texts.length} messages, gap ${gap}`
    cursor = next
  }
  a = crashAndRejoin(net, a, b)
  for (const node of [a, b]) {
    if (!publishOne(net, node)) return `${node.name} accepts no publishes`
    if (read(node, tipOf(node)).cursor === '') return `${node.name} refuses a cursor of its own`
  }
  return undefined
})

/**
 * A subscriber stops before or after the last message of a node that is then forgotten early. It resumes at an old
 * member, and at one that was restarted in between.
 */
export const readerStopsAtForgottenEnd = scenario(
  'a subscriber that has read all of a node that is forgotten early gets no gap',
  () => {
    const net = new ScriptedNetwork()
    let [a, b, c] = net.start(['a', 'b', 'c'], { maxCursorOrigins }) as [ScriptedNode, ScriptedNode, ScriptedNode]
    const incarnations: { id: string; before: string; after: string }[] = []
    for (let restarts = 0; incarnations.every(({ id }) => tipOf(a).includes(id)); restarts++) {
      const before = tipOf(a)
      b = crashAndRejoin(net, b, a)
      net.pass(10)
      incarnations.push({ id: b.id, before, after: tipOf(a) })
      publishOne(net, a)
      if (restarts !== Math.floor(maxCursorOrigins / 3) - 1) continue
      net.kill(c)
      c = net.add('c', { founder: false, maxCursorOrigins })
      net.link(a, c)
      net.until(() => c.view === 'abc' && c.engine.ready)
      publishOne(net, a)
    }
    const last = incarnations.findLast(({ id }) => !tipOf(a).includes(id))
    for (const node of [a, c]) {
      if (!read(node, last?.before ?? '').gap) return `${node.name} hides a loss`
      if (read(node, last?.after ?? '').gap) return `${node.name} reports a gap where nothing is missing`
    }
    return undefined
  },
)

/** Two of three nodes crash in turn. Each new incarnation receives a cursor from before its start. */
export const lateIncarnationMeetsCursor = scenario(
  'a node that joins late reports no false gap when it forgets nodes that died earlier',
  () => {
    const net = new ScriptedNetwork()
    let [a, b, c] = net.start(['a', 'b', 'c'], { maxCursorOrigins }) as [ScriptedNode, ScriptedNode, ScriptedNode]
    for (let incarnation = 1; incarnation <= incarnationCount / 2; incarnation++) {
      const cursor = tipOf(a)
      if (!publishOne(net, a)) return 'a accepts no publishes'
      c = crashAndRejoin(net, c, a)
      publishOne(net, a)
      net.pass(200)
      b = crashAndRejoin(net, b, a)
      const { gap, texts } = read(c, cursor)
      if (gap || texts.length < 2)
        return `incarnation ${incarnation}: the subscriber receives ${texts.length} messages, gap ${gap}`
    }
    return undefined
  },
)

/** A node crashes repeatedly while a member is cut off. Cursors from before and after must give all messages or a gap. */
export const crashOftenInPartition = scenario(
  'nodes accept their own cursors, however often a node died while a member was cut off',
  () => {
    const net = new ScriptedNetwork()
    let [a, b, away] = net.start([...'abcde'], { maxCursorOrigins }) as Three
    const before = tipOf(away)
    net.lose = (from, to) => from === away || to === away
    net.until(() => a.view === 'abde')
    for (let incarnation = 1; incarnation <= incarnationCount / 2; incarnation++) b = crashAndRejoin(net, b, a)
    const after = tipOf(a)
    net.lose = () => false
    net.until(() => away.engine.ready && a.view === 'abcde')
    for (const node of [a, b, away]) {
      if (!publishOne(net, node)) return `${node.name} accepts no publishes`
      const { cursor, gap, texts } = read(node, before)
      if (read(node, cursor).cursor === '') return `${node.name} refuses a cursor of its own`
      if (!gap && texts.length < incarnationCount / 2)
        return `${node.name} delivers ${texts.length} messages, and no gap`
      if (read(node, after).gap) return `${node.name} reports a gap where nothing is missing`
    }
    return undefined
  },
)

/** The clock of a node that joins is two hours ahead. */
export const wrongClock = scenario(
  'a node that joins with a clock hours ahead is not disconnected, and moves no other clock',
  () => {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
    const c = net.add('c', { founder: false }, 7_200_000)
    for (const node of [a, b]) net.link(c, node)
    net.until(() => c.engine.ready && a.view === 'abc')
    busy(net, 5000)
    const hangups = net.nodes.flatMap((node) => node.hangups)
    if (hangups.length > 0) return 'a node is disconnected because of its clock'
    const { time = 0 } = parseCursor(tipOf(a), maxCursorOrigins) ?? {}
    return time / ticksPerMs > net.now.wall + 60_000 ? 'one node moves the clock of the cluster' : undefined
  },
)

/** Starts a cluster of a and b, and the new nodes c and d, which reach only each other. c is the older one. */
const startBeside = () => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as Two
  const c = net.add('c', { founder: false })
  net.pass(1)
  net.link(c, net.add('d', { founder: false }))
  return { net, a, c }
}

/** Nodes start, and the first frames of the cluster arrive late, because the link is slow or a machine is busy. */
export const peerRespondsLate = scenario('a node that reaches the others late founds no cluster of its own', () => {
  const { net, a, c } = startBeside()
  net.pass(1900)
  net.lose = (from) => 'ab'.includes(from.name)
  net.link(a, c)
  net.pass(1000)
  if (c.engine.ready) return 'a node founds a second cluster before it has received a frame from its linked peer'
  net.lose = () => false
  net.until(() => a.view === 'abcd' && c.engine.ready)
  return undefined
})

/** A node starts, and a member refuses it, for example because of another secret. */
export const nodeIsRefused = scenario('a node that another one refuses founds no cluster of its own', () => {
  const { net, a, c } = startBeside()
  const refusals = [{ address: 'a:1', reason: 'bad_secret' }]
  net.step(c, { type: 'dialled', refusals: [], isUndecided: true })
  net.pass(10_000)
  if (c.engine.ready) return 'a node founds a cluster before it has dialled every address'
  net.step(c, { type: 'dialled', refusals, isUndecided: false })
  net.pass(10_000)
  if (c.engine.ready) return 'a node founds a second cluster'
  net.step(c, { type: 'dialled', refusals: [], isUndecided: false })
  net.link(a, c)
  net.until(() => a.view === 'abcd' && c.engine.ready)
  return undefined
})

/** A new node looks the oldest, because its clock is behind. It reaches one member later than the other. */
export const oldestNodeJoins = scenario('a new node whose clock is behind does not partition the cluster', () => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  a.publish(message('a', 'first'))
  net.pass(1000)
  const c = net.add('c', { founder: false }, -60_000)
  net.cut(b, c)
  // So the new node has only an old state of b, and seems to differ from it.
  net.lose = (from, _, { type }) => from === b && type === 'heartbeat'
  a.publish(message('a', 'before'))
  net.pass(50)
  net.link(a, c)
  for (let ms = 0; ms < 1000; ms++) {
    net.pass(1)
    if (!a.view.includes('b')) return `the new node partitions the cluster into ${a.view} and b`
  }
  net.lose = () => false
  net.heal(b, c)
  net.until(() => c.engine.ready && c.view === 'abc')
  return undefined
})

/** A node with wrong options starts before the others. */
export const firstNodeIsRefused = scenario(
  'a cluster of one stops serving when others refuse it, but no larger one',
  () => {
    const net = new ScriptedNetwork()
    const refuse = (node: ScriptedNode): void => {
      net.step(node, { type: 'dialled', refusals: [{ address: 'x:1', reason: 'bad_secret' }], isUndecided: false })
      net.pass(1000)
    }
    const c = net.add('c')
    const subscriber = c.poll('now', ['a'], { waitMs: 60_000 })
    refuse(c)
    if (c.engine.ready || !c.deliveries.has(subscriber)) return 'a refused node serves alone'
    const [a] = net.start(['a', 'b']) as Two
    refuse(a)
    return a.engine.ready ? undefined : 'a new node with wrong options stops a member'
  },
)

/** The members count a new node as a replica, and die before that node learns of their view. */
export const memberDiesAtInstall = scenario('a new node keeps the messages that it has confirmed', () => {
  for (const aheadMs of [0, -60_000]) {
    const net = new ScriptedNetwork()
    const members = net.start(['a', 'b']) as Two
    members[0].publish(message('a', 'kept'))
    net.pass(50)
    const c = net.add('c', { founder: false })
    net.lose = (from, to) => members.includes(from) && to === c && from.view === 'abc'
    net.link(members[0], c)
    net.until(() => members.some(({ view }) => view === 'abc'))
    for (const member of members) net.kill(member)
    const nodes = [c, ...members.map(({ name }) => net.add(name, { founder: false }, aheadMs))]
    for (const node of nodes) net.link(c, node)
    net.pass(10_000)
    for (const node of nodes) if (node.texts().join() !== 'kept') return `${node.name} has lost the message`
  }
  return undefined
})

/** A member is without a network for 1.6 seconds, from the moment in which a view change begins. */
export const outageMeetsViewChange = scenario('a brief outage during a view change excludes no member', () => {
  for (const name of ['a', 'b', 'c']) {
    const net = new ScriptedNetwork()
    const [dying, ...members] = net.start([...'abcde']).toReversed() as [ScriptedNode, ...ScriptedNode[]]
    let hasBegun = false
    net.lose = (from, to, { type }) => {
      hasBegun ||= type === 'propose'
      return hasBegun && (from.name === name || to.name === name)
    }
    net.kill(dying)
    net.until(() => hasBegun)
    for (let ms = 0; ms < 5000; ms += 10) {
      if (ms === 1600) net.lose = () => false
      net.pass(10)
      const apart = members.find(({ view }) => !view.startsWith('abcd'))
      if (apart) return `the outage of ${name} leaves ${apart.name} in the view ${apart.view}`
    }
  }
  return undefined
})

/** An observer drops the origins of dead members. A cursor is older than one of them, and does not name it. */
export const observerOutlivesMembers = scenario(
  'an observer that has dropped the origins of dead members reports a gap',
  () => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a'], forgetful) as [ScriptedNode]
    const observer = net.observe('o', [a], forgetful)
    net.until(() => observer.engine.ready)
    const cursor = tipOf(observer)
    a.publish(message('a', 'missed'))
    net.pass(100)
    net.kill(a)
    const [again] = net.start(['a'], forgetful) as [ScriptedNode]
    net.link(observer, again)
    net.pass(10 * retentionMs)
    return read(observer, cursor).gap ? undefined : 'a message is missing without a gap'
  },
)

/** A node copies the log of a dead origin, which the members forget before that node enters their view. */
export const joinWhileForgetting = scenario(
  'a node that joins while a dead origin is forgotten gives messages the same ids as the members',
  () => {
    const net = new ScriptedNetwork()
    const options = { retentionMs: 300, maxObserverLagMs: 100 }
    const [a, b, dead] = net.start(['a', 'b', 'x'], options) as [ScriptedNode, ScriptedNode, ScriptedNode]
    dead.publish(message('a', 0))
    net.pass(20)
    net.kill(dead)
    net.step(a, { type: 'info', info: { ...noInfo, removed: [dead.id] } })
    net.until(() => a.view === 'ab')
    const joining = net.add('j', { ...options, founder: false })
    // The new node is held back until the dead origin is due, and then misses the start of the view that forgets it.
    const dueMs = net.ms + 10 * options.retentionMs
    let admittedIn: number | undefined
    net.lose = (from, to, { type }) => {
      if (a.view === 'abj') admittedIn ??= viewsOf(a)
      return (from === joining && type === 'state' && net.ms < dueMs) || (to === joining && viewsOf(a) === admittedIn)
    }
    net.link(joining, a)
    net.until(() => {
      for (const member of [a, b]) member.publish(message('a', net.ms))
      return joining.engine.ready
    })
    const listIds = (node: ScriptedNode): readonly string[] =>
      node.deliveries.get(node.poll('earliest', ['a']))?.messages.map(({ id }) => id) ?? []
    net.pass(20)
    const known = new Set(listIds(a))
    const other = listIds(joining)
      .slice(-200)
      .find((id) => !known.has(id))
    return other && `only the new node has the id ${other}`
  },
)

/** One of three members keeps acknowledging records, but with a growing delay. */
export const memberFallsBehind = scenario('a member that acknowledges ever later is excluded', () => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c']) as Three
  const startMs = net.ms
  net.delay = (from, to) => (from === a && to === b ? net.ms - startMs : 0)
  for (let ms = 0; ms < 10_000 && a.view !== 'ac'; ms += 100) {
    a.publish(message('a', ms))
    net.pass(100)
  }
  return a.reports.some(({ event }) => event === 'member_stalled') ? undefined : 'the slow member is not excluded'
})

/** The retention time, which is also the lifetime of a dedup key, is not a whole number of milliseconds. */
export const oddRetention = scenario(
  'a retention time with a fraction of a millisecond still fits into a frame',
  () => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a', 'b'], { retentionMs: 1000.5 }) as [ScriptedNode, ScriptedNode]
    let windowMs: number | undefined
    net.lose = (_, __, sent) => {
      if (sent.type === 'batch') windowMs ??= sent.records[0]?.dedupKey?.windowMs
      return false
    }
    a.publish(message('a', 1, { key: 'k' }))
    net.pass(100)
    return Number.isInteger(windowMs) ? undefined : `no frame can carry the time ${windowMs}`
  },
)

/**
 * A new cluster adopts a clock that is hours ahead of one member's. Its first message overtakes the heartbeat that
 * announces that clock.
 */
export const messageBeforeClock = scenario(
  "a first message that overtakes the news of the cluster's clock is accepted",
  () => {
    const net = new ScriptedNetwork()
    const nodes = [0, 0.001, 5, 5].map((hours, i) => net.add(`n${i}`, { founder: false, quorum: 4 }, hours * 3_600_000))
    const [first, behind] = nodes as [ScriptedNode, ScriptedNode]
    for (const node of nodes) net.link(first, node)
    net.lose = (from, _, sent) => from.engine.ready && sent.type === 'heartbeat'
    net.until(() => first.engine.ready)
    const publisher = first.publish(message('a', 1))
    net.pass(100)
    if (behind.hangups.length > 0) return 'a member rejects the first message as forged'
    return first.outcomes.get(publisher)?.ok ? undefined : 'the first message is not acknowledged'
  },
)

/** The oldest member confirms ever later. Only one member receives publishes, and so only that one waits for it. */
export const oldestFallsBehind = scenario('the oldest member is excluded if it acknowledges ever later', () => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c']).sort((a, b) => (a.id < b.id ? -1 : 1))
  const [slow, publisher, other] = nodes as [ScriptedNode, ScriptedNode, ScriptedNode]
  const startMs = net.ms
  net.delay = (_, to) => (to === slow ? net.ms - startMs : 0)
  for (let ms = 0; ms < 15_000 && publisher.view === 'abc'; ms += 100) {
    publisher.publish(message('a', ms))
    net.pass(100)
  }
  if (publisher.reports.some(({ event }) => event === 'not_ready')) return 'the publishing member has stopped serving'
  const healthy = [publisher.name, other.name].sort().join('')
  return publisher.view === healthy ? undefined : `the publishing member has the view ${publisher.view}, not ${healthy}`
})
