// Two histories meet, or a cursor outlives its history (rules R7 and R14 of src/core/mesh/README.md).

import { coreDefaults } from '../../src/core/options.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { expectAll, now, pagesOf, purge, read, send } from './support/purge-cluster.js'
import { scenario } from './support/scenario.js'
import { cutOffObserver, tipOf } from './views.js'

type Two = [ScriptedNode, ScriptedNode]
type Three = [...Two, ScriptedNode]

const options = { channelRetention: ['v:*=newest:30d'] }

const valuesAt = (node: ScriptedNode): string => read(node, ['v:*'], { last: 1 }).replace('purged ', '')

/** Returns the member a, and a cluster that the restarted b and c have founded while a was out of reach. */
export const refound = (before: (a: ScriptedNode) => void) => {
  const net = new ScriptedNetwork()
  const [a, ...others] = net.start(['a', 'b', 'c'], options) as Three
  before(a)
  // Their machines lose power, so a takes longer to notice than they take to found a cluster.
  for (const node of others) net.cut(a, node)
  for (const node of others) net.kill(node)
  const [b, c] = net.start(['b', 'c'], { ...options, founder: false }) as Two
  const meet = (): void => {
    for (const node of [b, c]) net.link(a, node)
    net.until(() => b.view === 'abc' && a.engine.ready)
  }
  return { net, a, b, c, meet }
}

export const servingMajorityWins = scenario(
  'the history of a serving majority stays, and the subscribers of both histories get a gap',
  () => {
    const cursors: string[] = []
    const { net, a, b, meet } = refound((a) => {
      cursors.push(tipOf(a))
      send(a, [message('a', 'old')])
      cursors.push(tipOf(a))
      cutOffObserver(a, options)
    })
    const observers = [net.nodes.find(({ name }) => name === 'o') as ScriptedNode, net.observe('p', [b], options)]
    cursors.push(tipOf(b))
    send(b, [message('a', 'new')])
    meet()
    net.offer(observers[0] as ScriptedNode, a)
    net.pass(1000)
    const reads = [a, b, ...observers].flatMap((node) => cursors.map((cursor) => read(node, ['a'], { cursor })))
    const hasLogged = a.reports.some(({ event }) => event === 'history_discarded')
    return expectAll([[...new Set(reads)].join(), 'data_lost new'], [hasLogged, true])
  },
)

export const pausedMemberYields = scenario('a member that resumes does not claim the majority that it has had', () => {
  for (const how of ['isPaused', 'isSuspended'] as const) {
    const { net, a, b, meet } = refound((a) => {
      send(a, [message('a', 'old')])
      a[how] = true
    })
    send(b, [message('a', 'new')])
    net.pass(10_000)
    a[how] = false
    net.pass(100)
    meet()
    if (b.texts().join() !== 'new') return `after ${how}, the cluster has ${b.texts()}`
  }
  return undefined
})

/** An older cluster dies just after its heartbeats have reached a younger one. */
export const deadSourceTakesNothing = scenario(
  'a member keeps its history if the other one ends before it is copied',
  () => {
    const net = new ScriptedNetwork()
    const older = net.start(['a', 'b']) as Two
    const [c] = net.start(['c', 'd']) as Two
    const start = now(c)
    send(c, [message('a', 'kept')])
    net.lose = (_from, _to, { type }) => type === 'page'
    net.link(older[0], c)
    net.until(() => !c.engine.ready)
    for (const node of older) net.kill(node)
    net.lose = () => false
    net.pass(10_000)
    return expectAll([read(c, ['a'], start), 'kept'])
  },
)

export const unusedNodeJoins = scenario('a cluster of one that has never had a message joins without a gap', () => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as Two
  const start = now(a)
  const c = net.add('c')
  net.step(c, { type: 'minimum', minimum: 2 })
  net.link(a, c)
  net.until(() => a.view === 'abc')
  return expectAll([read(a, ['a'], start), ''])
})

export const heldValueReturns = scenario(
  'a confirmed value survives a discard, even if it was not committed there',
  () => {
    const { a, meet } = refound((a) => {
      const [, b, c] = a.net.nodes as Three
      send(b, [message('v:1', 'old')])
      a.net.pass(10)
      a.net.cut(a, c)
      send(b, [message('v:1', 'new')])
    })
    meet()
    return expectAll([valuesAt(a), 'new'])
  },
)

export const olderMajorityWins = scenario('of two serving majorities, the older one keeps its messages', () => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b'], options) as Two
  const [c, d] = net.start(['c', 'd'], options) as Two
  const cursors = [now(a), now(c)]
  send(a, [message('a', 'older'), message('v:1', 1)])
  send(c, [message('a', 'younger'), message('v:2', 2)])
  net.link(a, c)
  net.until(() => c.engine.ready && d.engine.ready && a.view === 'abcd')
  net.pass(100)
  const reads = [a, c].flatMap((node) => cursors.map((from) => read(node, ['a'], from)))
  return expectAll([[...new Set(reads)].join(), 'data_lost older'], [valuesAt(a), '1 2'])
})

/** The restarted node has an earlier clock, and has waited alone for long enough to begin a history. */
export const membersOutrankFounder = scenario('a history that has had members outranks one that has not', () => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as Two
  const start = now(a)
  send(a, [message('a', 'kept')])
  net.kill(b)
  const restarted = net.add('b', { founder: false }, -60_000)
  net.pass(2 * coreDefaults.bootstrapMs)
  net.link(a, restarted)
  net.until(() => restarted.engine.ready)
  return expectAll([read(restarted, ['a'], start), 'kept'])
})

export const discardedValuesReturn = scenario(
  'a member that discards its history serves only once its last values are committed',
  () => {
    const { net, a, b, meet } = refound((a) => send(a, [message('v:1', 'ban')]))
    net.delay = () => 100
    meet()
    const atOnce = valuesAt(a)
    net.pass(500)
    return expectAll([atOnce, 'ban'], [valuesAt(b), 'ban'])
  },
)

/** One value was deleted long ago. Another is replaced during the view change, just before the old one is restored. */
export const discardedValuesAreOlder = scenario(
  'a value of a discarded history never replaces a newer value or a deletion',
  () => {
    const { net, a, b, c } = refound((a) =>
      send(
        a,
        [1, 2, 3].map((n) => message(`v:${n}`, `old${n}`)),
      ),
    )
    send(b, [message('v:1', 'deleted', { ttlMs: 1 })])
    net.pass(10_000)
    net.delay = () => 50
    for (const node of [b, c]) net.link(a, node)
    net.until(() => b.state === 'frozen')
    b.publish(message('v:2', 'new'))
    net.until(() => b.view === 'abc' && a.engine.ready)
    net.pass(500)
    return expectAll([valuesAt(a), 'old3 new'], [valuesAt(b), 'old3 new'])
  },
)

export const purgesOutlastHistories = scenario('the purges of each history apply to the other one', () => {
  const { net, a, b, meet } = refound((a) => {
    send(a, [message('v:1', 'secret'), message('v:2', 'secret'), message('v:3', 'kept')])
    purge(a, ['v:1', 'u'])
  })
  purge(b, ['v:2'])
  send(b, [message('u', 'later')])
  meet()
  net.pass(100)
  const isKnown = b.engine.purgesOf('main')?.timeOf('main', 'v:1') !== 0
  return expectAll(
    [valuesAt(a), 'kept'],
    [valuesAt(b), 'kept'],
    [read(b, ['u'], { last: 9 }), 'later'],
    [isKnown, true],
  )
})

/** The subscriber resumes at the new cluster before the old member has joined it, or afterwards. */
export const oneIdAfterRestart = scenario('a cursor from a former cluster gives messages their usual ids', () => {
  for (const hasMet of [false, true]) {
    let cursor = ''
    const { b, meet } = refound((a) => {
      send(a, [message('a', 'old')])
      cursor = tipOf(a)
    })
    const outcome = send(b, [message('a', 'new')])
    if (hasMet) meet()
    const [page] = pagesOf(b, ['a'], { cursor })
    const fault = expectAll([page?.gap !== undefined, true], [page?.messages[0]?.id, outcome.ok && outcome.ids[0]])
    if (fault) return fault
  }
  return undefined
})

export const outdatedObserverRefuses = scenario(
  'an observer of a former cluster refuses a cursor of the new one, and repeats no message',
  () => {
    const { net, b } = refound((a) => {
      send(a, [message('a', 'old')])
      cutOffObserver(a, options)
    })
    const observer = net.nodes.find(({ name }) => name === 'o') as ScriptedNode
    return expectAll([observer.refusals.get(observer.poll(now(b), ['a'])), 'not_ready'])
  },
)

/** While the member of the former history joins, the new one knows its id, but has no record yet. */
export const emptyCursorDuringMerge = scenario('a former history repeats nothing to a new one without messages', () => {
  const { net, a, b, c } = refound((a) => {
    send(a, [message('a', 'old')])
    cutOffObserver(a, options)
  })
  const observer = net.nodes.find(({ name }) => name === 'o') as ScriptedNode
  const cursors = new Set<string>()
  net.delay = () => 20
  for (const node of [b, c]) net.link(a, node)
  net.until(() => {
    cursors.add(tipOf(b))
    return b.view === 'abc'
  })
  const deliveries = [...cursors].map((cursor) => observer.deliveries.get(observer.poll({ cursor }, ['a'])))
  return expectAll([deliveries.flatMap((delivery) => delivery?.messages ?? []).length, 0])
})

export const observerOfCutOffMember = scenario('an observer lags when the member that it follows is cut off', () => {
  const net = new ScriptedNetwork()
  const [a, ...others] = net.start(['a', 'b', 'c']) as Three
  const observer = net.observe('o', [a], { maxObserverLagMs: 1000 })
  for (const node of others) net.cut(a, node)
  net.pass(2000)
  return expectAll([a.engine.ready, true], [observer.engine.ready, false])
})

/** The node a belongs to both histories, so the cursor of the later one names a node that the former one knows. */
export const visitToFormerHistory = scenario(
  'a cursor gets a gap in a former history, and another on its return',
  () => {
    for (const texts of [[], ['new']]) {
      const { net, b, meet } = refound((a) => {
        for (const node of a.net.nodes.slice(0, 2)) send(node, [message('a', 'old')])
        // With these timeouts, the observer does not notice that it is cut off.
        const patient = { bootstrapMs: 60_000, suspectTimeoutMs: 60_000, maxObserverLagMs: 60_000 }
        const observer = a.net.observe('o', [a], patient)
        a.net.until(() => observer.engine.ready)
        a.net.cut(a, observer)
      })
      const observer = net.nodes.find(({ name }) => name === 'o') as ScriptedNode
      for (const text of texts) send(b, [message('a', text)])
      meet()
      const [visit] = pagesOf(observer, ['a'], now(b))
      const returned = read(b, ['a'], { cursor: visit?.cursor ?? '' })
      const fault = expectAll([visit?.gap?.reason, 'data_lost'], [returned, ['data_lost', ...texts].join(' ')])
      if (fault) return fault
    }
    return undefined
  },
)

/** The observer has delivered a message that the only surviving member never had. */
export const observerOutlivesMajority = scenario(
  'an observer that drops a delivered message gives the subscribers that have missed it a gap',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as Three
    const observer = net.observe('o', [a])
    net.until(() => observer.engine.ready)
    send(a, [message('a', 'shared')])
    net.pass(100)
    const before = now(observer)
    for (const node of [a, b]) net.cut(c, node)
    send(a, [message('a', 'lost')])
    net.pass(100)
    const after = now(observer)
    for (const node of [a, b]) net.kill(node)
    for (const name of 'ab') net.link(c, net.add(name, { founder: false }))
    net.until(() => c.engine.ready && c.view === 'abc' && c.reports.some(({ event }) => event === 'memory_lost'))
    net.offer(observer, c)
    net.pass(1000)
    return expectAll([read(observer, ['a'], before), 'data_lost'], [read(observer, ['a'], after), 'data_lost'])
  },
)

/** The only survivor begins a new history with two restarted nodes, and crashes before they have installed its view. */
export const forkOutlivesProposer = scenario(
  'members that have accepted the first view of a new history do not continue the former one',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as Three
    const observer = net.observe('o', [a])
    net.until(() => observer.engine.ready)
    send(a, [message('a', 'shared')])
    net.pass(100)
    for (const node of [a, b]) net.cut(c, node)
    send(a, [message('a', 'lost')])
    net.pass(100)
    for (const node of [a, b]) net.kill(node)

    net.lose = (from, _to, { type }) => from === c && (type === 'install' || type === 'batch')
    const restarted = [...'ab'].map((name) => net.add(name, { founder: false })) as Two
    for (const node of restarted) net.link(c, node)
    net.until(() => c.reports.some(({ event }) => event === 'memory_lost'))
    net.kill(c)
    net.until(() => restarted.every(({ engine, view }) => engine.ready && view === 'ab'))

    net.offer(observer, restarted[0])
    send(restarted[0], [message('a', 'new')])
    net.pass(1000)
    return expectAll([restarted[0].texts().join(), 'shared,new'], [observer.texts().join(), 'shared,new'])
  },
)

export const skippedNumbersComeLate = scenario(
  "a cursor from before a member's return does not cover the numbers that this member skips",
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], options) as Three
    for (const node of [a, b]) net.cut(node, c)
    c.publish(message('other', 'dropped'))
    net.until(() => a.view === 'ab')
    const channels = ['v:1', 'v:2']
    for (const channel of channels) send(a, [message(channel, 'value')])
    for (const node of [a, b]) net.heal(node, c)
    net.until(() => a.view === 'abc')
    const page = a.deliveries.get(a.poll({ last: 1 }, channels, { limit: 1 }))
    const [position = ''] = page?.cursor.split('..') ?? []
    return expectAll([page?.more, true], [position.includes(c.id), false], [tipOf(a).includes(c.id), true])
  },
)
