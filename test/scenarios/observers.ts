// Scenarios of observers, and of the members that they follow.

import { describeCluster, findServingMs } from '../../src/core/coverage.js'
import { maxRememberedObservers } from '../../src/core/mesh/absent-observers.js'
import { coreDefaults } from '../../src/core/options.js'
import { noInfo } from '../../src/core/status.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { expectAll } from './support/purge-cluster.js'
import { scenario } from './support/scenario.js'
import { read, tipOf } from './views.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const { maxObserverLagMs, suspectTimeoutMs } = coreDefaults

const isolate = (net: ScriptedNetwork, node: ScriptedNode, others: readonly ScriptedNode[]): void => {
  for (const other of others) net.cut(node, other)
}

const sourceOf = ({ status }: ScriptedNode): string | undefined => status.observer?.source

/** The source is cut off from the other members. The observer reaches all, or only the others. */
export const sourceIsCutOff = scenario(
  'an observer leaves a source that is cut off from the majority, and loses nothing',
  () => {
    for (const isReached of [true, false]) {
      const net = new ScriptedNetwork()
      const members = net.start(['a', 'b', 'c'])
      const observer = net.observe('o', members)
      net.pass(2000)
      const [source, ...others] = members.toSorted((node) => (node.name === sourceOf(observer) ? -1 : 1)) as Three
      isolate(net, source, others)
      const publishers = [
        observer.publish(message('a', 1)),
        observer.publish(message('a', 2, { key: 'k', digest: 'd' })),
      ]
      net.pass(10)
      if (!isReached) net.cut(source, observer)
      net.pass(2 * suspectTimeoutMs + 1000)
      if (sourceOf(observer) === source.name) return 'the observer stays with the minority'
      const outcomes = publishers.map((publisher) => observer.outcomes.get(publisher))
      if (!outcomes.every((outcome) => outcome && (outcome.ok || outcome.unknown)))
        return `the outcomes are ${JSON.stringify(outcomes)}`
      for (const other of others) net.heal(source, other)
      net.pass(5000)
      const confirmed = outcomes.filter((outcome) => outcome?.ok)
      if (observer.texts().length !== confirmed.length) return `the observer has ${JSON.stringify(observer.texts())}`
    }
    return undefined
  },
)

/** The source stores a forwarded message, but its link breaks before the outcome arrives. */
export const outcomeIsLost = scenario('an observer forwards a message without a key to only one member', () => {
  const net = new ScriptedNetwork()
  const members = net.start(['a', 'b', 'c'])
  const observer = net.observe('o', members)
  net.pass(2000)
  const source = members.find(({ name }) => name === sourceOf(observer)) as ScriptedNode
  net.lose = (from, to) => from === source && to === observer
  observer.publish(message('a', 1))
  net.pass(50)
  net.reject(source, observer)
  net.pass(2000)
  return expectAll([observer.texts().join(), '1'])
})

/** A chain of five observers, whose first two also form a ring, is cut off from the member. */
export const observersLoseMembers = scenario('observers that reach only each other are not ready', () => {
  const net = new ScriptedNetwork()
  const [member] = net.start(['a']) as Three
  const chain = [net.observe('o0', [member])]
  for (let i = 1; i < 5; i++) chain.push(net.observe(`o${i}`, chain.slice(-1)))
  const [first, second] = chain as Three
  net.offer(first, second)
  net.pass(5000)
  if (!chain.every(({ engine }) => engine.ready)) return 'the observers are not ready'
  net.cut(member, first)
  net.pass(maxObserverLagMs + 300)
  for (let seconds = 0; seconds < 20; seconds++, net.pass(1000))
    for (const { engine, name } of chain) if (engine.ready) return `${name} is ready although it reaches no member`
  net.heal(member, first)
  net.pass(5000)
  return chain.every(({ engine }) => engine.ready) ? undefined : 'the observers do not recover'
})

/** Frames keep arriving, each later than the one before. */
export const linkIsSlow = scenario('an observer that falls ever further behind is not ready', () => {
  const net = new ScriptedNetwork()
  const [member] = net.start(['a']) as Three
  const observer = net.observe('o', [member])
  net.pass(1000)
  const sinceMs = net.ms
  net.delay = (_, to) => (to === observer ? 2 * (net.ms - sinceMs) : 0)
  net.pass(1.5 * maxObserverLagMs + 500)
  return observer.engine.ready ? 'the observer is ready although it is far behind' : undefined
})

/** The observer may follow a member or another observer. */
export const observerPrefersMembers = scenario('an observer follows a member rather than another observer', () => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as Three
  const others = ['p', 'q', 'r'].map((name) => net.observe(name, [a]))
  const observer = net.observe('o', others)
  net.pass(1000)
  net.offer(observer, a)
  net.pass(2500)
  if (sourceOf(observer) !== 'a') return 'the observer keeps following another observer'
  net.offer(observer, b)
  net.pass(1000)
  net.kill(a)
  net.pass(10)
  return sourceOf(observer) === 'b' ? undefined : 'the observer tries another observer before a member'
})

/** The cursor is from before the first message, at a member or at an observer. */
export const restartBeforeFirstCursorMoves = scenario(
  'a cursor from before the first message gets one gap for each restart of the cluster',
  () => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a']) as Three
    const observer = net.observe('o', [a])
    net.pass(1000)
    const cursors = [tipOf(a), tipOf(observer)]
    net.lose = () => true
    a.publish(message('a', 'lost'))
    net.kill(a)
    net.lose = () => false
    const [again] = net.start(['a']) as Three
    net.offer(observer, again)
    net.pass(1000)
    const polls = [again, observer].flatMap((node) =>
      cursors.map((cursor) => ({ node, subscriber: node.poll({ cursor }, ['a'], { waitMs: 30_000 }) })),
    )
    net.pass(1500)
    const deliveries = polls.map(({ node, subscriber }) => node.deliveries.get(subscriber))
    if (!deliveries.every((delivery) => delivery?.gap)) return 'a message is missing without a gap'
    const cursor = deliveries[0]?.cursor ?? ''
    if (read(again, cursor).gap) return 'the gap is reported twice'
    net.kill(again)
    net.pass(10_000)
    const [third] = net.start(['a']) as Three
    return read(third, cursor).gap ? undefined : 'the second restart is not reported'
  },
)

/** A subscriber polls the new cluster, then an observer that has not noticed the restart, then the cluster again. */
export const cursorVisitsOldObserver = scenario(
  'a visit to an observer of the former cluster does not hide the gap of a restart',
  () => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a']) as Three
    const observer = net.observe('o', [a])
    a.publish(message('a', 'seen'))
    net.pass(1000)
    let cursor = tipOf(observer)
    net.cut(a, observer)
    a.publish(message('a', 'lost'))
    net.kill(a)
    const [again] = net.start(['a']) as Three
    again.publish(message('a', 'new'))
    for (const node of [again, observer, again, again]) {
      const delivery = node.deliveries.get(node.poll({ cursor }, ['a']))
      if (delivery?.gap) return undefined
      cursor = delivery?.cursor ?? ''
      net.pass(1000)
    }
    return 'a message is missing without a gap'
  },
)

/** A member restarts long after its last message. Its observer is cut off, and serves until it lags too much. */
export const observerMissesRestart = scenario(
  "an observer that has missed a member's restart reports no false gap",
  () => {
    const net = new ScriptedNetwork()
    const options = { retentionMs: 1000 }
    const [a, b] = net.start(['a', 'b', 'c'], options) as Three
    const observer = net.observe('o', [b], options)
    b.publish(message('a', 'old'))
    net.pass(10_000)
    net.kill(b)
    net.until(() => a.view === 'ac')
    a.publish(message('b', 'later'))
    // After this, only the observer's lag keeps the next view change from forgetting the dead node.
    net.pass(3 * options.retentionMs + 100)
    net.link(a, net.add('b', { ...options, founder: false }))
    for (; observer.engine.ready; net.pass(100))
      if (read(observer, tipOf(a)).gap || (observer.engine.ready && observer.refusals.size > 0))
        return 'a gap or a refusal where nothing is missing'
    net.pass(2 * maxObserverLagMs)
    return tipOf(a).includes(b.id) ? 'the dead node is never forgotten' : undefined
  },
)

/**
 * Like `observerMissesRestart`, but without a later message, from which the observer could know that a cursor has
 * passed the dead node.
 */
export const observerMissesQuietRestart = scenario(
  "an observer that has missed a member's restart in a quiet cluster reports no false gap",
  () => {
    const net = new ScriptedNetwork()
    const options = { retentionMs: 1000 }
    const [a, b] = net.start(['a', 'b', 'c'], options) as Three
    const observer = net.observe('o', [b], options)
    b.publish(message('a', 'old'))
    net.pass(10_000)
    net.kill(b)
    net.until(() => a.view === 'ac')
    net.link(a, net.add('b', { ...options, founder: false }))
    for (; observer.engine.ready; net.pass(100))
      if (read(observer, tipOf(a)).gap) return 'a gap where nothing is missing'
    return undefined
  },
)

const majority = { quorum: 2 }

export const memberIsCutOff = scenario(
  'a member that is cut off acknowledges nothing, and its observer leaves it',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], majority) as Three
    const observer = net.observe('o', [c])
    net.pass(1000)
    net.offer(observer, b)
    isolate(net, c, [a, b])
    const alone = c.publish(message('a', 'alone'))
    net.pass(suspectTimeoutMs + 1500)
    a.publish(message('a', 'majority'))
    net.pass(1000)
    if (!/1 of the 2 members/.test(JSON.stringify(c.reports)) || c.engine.ready)
      return 'the partitioned member is ready'
    if (observer.texts().length !== 1) return 'the observer keeps following the partitioned member'
    const cursor = tipOf(a)
    for (const other of [a, b]) net.heal(c, other)
    net.until(() => c.engine.ready)
    net.pass(1000)
    if (c.outcomes.get(alone)?.ok !== false) return 'the partitioned member has acknowledged a publish'
    const after = [a, b, c, observer].map((node) => node.deliveries.get(node.poll({ cursor }, ['a'])))
    return after.every((delivery) => delivery && !delivery.gap && delivery.messages.length === 0)
      ? undefined
      : 'a dropped message or a gap follows the partition'
  },
)

/** A member returns with a record that is dropped. Of the others, only one has delivered a later message so far. */
export const memberReturnsDuringPublish = scenario(
  'a message has one id at all nodes, although a member returns while it is published',
  () => {
    const net = new ScriptedNetwork()
    const members = net.start(['a', 'b', 'c'], majority)
    const [a, b, c] = members as Three
    isolate(net, c, [a, b])
    c.publish(message('a', 'alone'))
    net.pass(suspectTimeoutMs + 1500)
    net.lose = (from, to, sent) => from === b && to === a && sent.type === 'batch'
    a.publish(message('a', 'majority'))
    net.until(() => b.texts().length === 1)
    for (const other of [a, b]) net.heal(c, other)
    net.until(() => members.every(({ view }) => view === 'abc'))
    net.pass(100)
    const ids = members.map((node) => node.deliveries.get(node.poll('earliest', ['a']))?.messages[0]?.id)
    return ids.every((id) => id && id === ids[0]) ? undefined : `one message has the ids ${ids.join(', ')}`
  },
)

/** An operator removes a node that is only partitioned. It gives up its history when it returns. */
export const emptyNodeCompletesMajority = scenario(
  'every subscriber gets a gap if an operator removes a node that is only cut off',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], majority) as Three
    const cursors = [tipOf(a)]
    isolate(net, c, [a, b])
    net.pass(suspectTimeoutMs + 1500)
    // b acknowledges a message that a holds, and cannot commit before its own.
    net.lose = (from, to, sent) => from === b && to === a && sent.type === 'batch' && sent.records.length === 0
    a.publish(message('a', 'first'))
    const publisher = b.publish(message('a', 'second'))
    net.until(() => b.outcomes.has(publisher))
    cursors.push(tipOf(a), tipOf(b))
    net.kill(b)
    const empty = net.add('b', { ...majority, founder: false })
    net.cut(empty, a)
    net.link(empty, c)
    net.pass(suspectTimeoutMs)
    net.step(c, { type: 'info', info: { ...noInfo, removed: [a.id] } })
    net.until(() => c.engine.ready)
    c.publish(message('a', 'third'))
    for (const other of [empty, c]) net.heal(a, other)
    net.until(() => a.engine.ready && a.view === 'abc')
    net.pass(100)
    const reads = [a, empty, c].flatMap((node) => cursors.map((cursor) => read(node, cursor)))
    return expectAll(...reads.map(({ gap, texts }) => [`${gap} ${texts}`, 'data_lost third'] as const))
  },
)

/** The source of an observer responds to its pings, but sends nothing else. */
export const sourceFallsSilent = scenario(
  'an observer leaves a source that responds to pings but sends no records',
  () => {
    const net = new ScriptedNetwork()
    const members = net.start(['a', 'b'])
    const observer = net.observe('o', members)
    net.until(() => observer.engine.ready)
    const source = members.find(({ name }) => name === observer.status.observer?.source)
    net.lose = (from, to, { type }) => from === source && to === observer && type !== 'pong'
    source?.publish(message('a', 'later'))
    net.pass(2 * coreDefaults.suspectTimeoutMs)
    return observer.texts().join() === 'later' ? undefined : 'the observer stays with its silent source'
  },
)

const absentAt = ({ status }: ScriptedNode): string =>
  (status.absent_observers ?? []).map(({ name, hasLeft }) => (hasLeft ? `${name} left` : name)).join()

/** Starts the members a and b, and an observer of b that may lag by this many seconds. */
const observeSecond = (lagSeconds: number) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as Three
  const observer = net.observe('o', [b], { maxObserverLagMs: 1000 * lagSeconds })
  const settings = { maxObserverLag: lagSeconds }
  net.step(observer, { type: 'info', info: { ...noInfo, settings } })
  net.pass(2000)
  return { net, a, b, observer }
}

export const lostObserverIsNamed = scenario(
  'all members name an observer without a link for as long as its own limit lets it serve, and then forget it',
  () => {
    const { net, a, b, observer } = observeSecond(20)
    const before = absentAt(a)
    net.reject(observer, b)
    net.until(() => !observer.engine.ready)
    const atEnd = [a, b].map(absentAt).join()
    net.pass(suspectTimeoutMs + 2000)
    return expectAll([before, ''], [atEnd, 'o,o'], [absentAt(a) + absentAt(b), ''])
  },
)

export const observerOfMissingMember = scenario(
  'an observer is named for as long as a member that it may follow is missing',
  () => {
    const { net, a, b, observer } = observeSecond(1)
    net.offer(observer, a)
    net.reject(observer, b)
    net.pass(2000)
    // The observer loses a, and finds b, which is cut off from a.
    net.cut(a, b)
    net.reject(observer, a)
    net.offer(observer, b)
    net.pass(10_000)
    const during = absentAt(a)
    net.kill(b)
    net.link(a, net.add('b', { founder: false }))
    net.pass(6000)
    return expectAll([during, 'o'], [absentAt(a), ''])
  },
)

export const lostObserverMayServe = scenario(
  'no time limit is assumed for a process that no member has excluded',
  () => {
    const { a, b } = observeSecond(10)
    const reports = [a, b].map((node) => describeCluster(node, node.status))
    return expectAll([findServingMs(reports, reports).get('o'), Number.POSITIVE_INFINITY])
  },
)

export const stoppedObserverHasLeft = scenario(
  'the source of an observer knows that it has stopped for as long as another member names it',
  () => {
    const { net, a, b, observer } = observeSecond(1)
    net.step(observer, { type: 'leave' })
    net.kill(observer)
    net.delay = () => 300
    net.pass(2000)
    net.until(() => absentAt(a) === '')
    return expectAll([absentAt(b), 'o left'])
  },
)

export const restartedObserverIsPresent = scenario('a restarted observer replaces its former process', () => {
  const { net, a, b, observer } = observeSecond(10)
  net.kill(observer)
  net.observe('o', [b])
  net.pass(2000)
  return expectAll([absentAt(a), ''])
})

export const absentObserversAreBounded = scenario('a member remembers a limited number of observers', () => {
  const { net, b, observer } = observeSecond(10)
  const state = { id: observer.id, url: '', ready: true, info: noInfo }
  const observers = Array.from({ length: maxRememberedObservers }, (_, n) => ({ ...state, name: `o${n}` }))
  net.step(b, { type: 'received', from: observer.id, message: { type: 'observers', observers } })
  net.step(b, { type: 'unlinked', peer: observer.id })
  return expectAll([b.status.absent_observers?.length, maxRememberedObservers])
})
