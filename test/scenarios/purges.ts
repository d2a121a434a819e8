// One scenario for each rule of purges in src/core/retention/README.md.

import { joinNames, markerName } from '../../src/core/channels/names.js'
import { purgeLimits, toMarkers } from '../../src/core/channels/purges.js'
import { sliceValues } from '../../src/core/mesh/durable-state.js'
import type { CoreOptions } from '../../src/core/options.js'
import { purgeRewriteMs } from '../../src/server/node/state-journal.js'
import { MemoryDisk } from '../support/memory-disk.js'
import type { ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { awaitReady, fileOf, journalOf, startFrom, startPairFrom } from './state-file.js'
import { LastValueCluster } from './support/last-value-cluster.js'
import { describe, expectAll, now, pagesOf, purge, read, send, toNames } from './support/purge-cluster.js'
import { scenario } from './support/scenario.js'

const begin = (names: string, options: Partial<CoreOptions> = {}) => {
  const cluster = new LastValueCluster(names, { retentionMs: 300_000, ...options })
  const [a, b] = cluster.net.nodes as [ScriptedNode, ScriptedNode]
  return { cluster, net: cluster.net, a, b }
}

const publish = (node: ScriptedNode, ...channels: string[]) =>
  send(
    node,
    channels.map((channel) => message(channel, channel)),
  )

export const purgeRemovesOnlyEarlier = scenario(
  'a purge removes only the earlier messages of its channels, and gives their readers a gap',
  () => {
    const { a, b, net } = begin('ab')
    const start = now(a)
    publish(a, 'u:1', 'u:10', 'r:1:x', 'r:10', 'v:1')
    send(a, [message('v:2', 'brief', { ttlMs: 60_000 })])
    const current = now(a)
    const waiting = a.poll(current, toNames(['*']), { isPush: true })
    purge(b, ['u:1', 'r:1:*', 'v:*'])
    net.pass(10)
    const pushed = describe([a.pushes.get(waiting)])
    send(a, [message('u:1', 'later')])
    return expectAll(
      [pushed, ''],
      [read(a, ['*'], start), 'purged u:10 r:10 later'],
      [read(a, ['u:10', 'r:10'], start), 'u:10 r:10'],
      [read(a, ['v:1'], start), 'purged'],
      [read(a, ['v:2'], start), 'purged'],
      [read(a, ['*'], current), 'later'],
      [read(a, ['u:1'], { last: 5 }), 'later'],
    )
  },
)

/** The purge comes before the next sweep, so it finds the expired value. */
export const expiredValueIsNoLoss = scenario('the purge of a value that has expired causes no gap', () => {
  const { net, a } = begin('a')
  const start = now(a)
  send(a, [message('v:1', 'brief', { ttlMs: 5 })])
  net.pass(10)
  purge(a, ['v:1'])
  return expectAll([read(a, ['v:1'], start), ''])
})

export const evictionAfterPurge = scenario('an eviction after a purge is reported as an eviction', () => {
  const { a } = begin('a', { retentionCount: 1 })
  purge(a, ['u'])
  const start = now(a)
  publish(a, 'u', 'u')
  return expectAll([read(a, ['u'], start), 'evicted u'])
})

export const purgeSparesOtherChannels = scenario(
  'a purge spares presence rooms, and the other channels of a shared message',
  () => {
    const { cluster, net, a } = begin('ab', { retentionMs: 1000, channelRetention: ['long=9:1h'] })
    send(a, [message(joinNames(['brief', 'long']), 'shared'), message('presence:room', 'list')])
    purge(a, ['brief', 'p*'])
    const list = read(a, ['presence:room'])
    const [shared] = pagesOf(a, ['brief', 'long']).flatMap(({ messages }) => messages)
    net.pass(3000)
    const late = startFrom(cluster, 'c', undefined)
    awaitReady(cluster)
    return expectAll(
      [list, 'list'],
      [`${shared?.channel} ${shared?.channels}`, 'long undefined'],
      [read(late, ['brief'], { last: 1 }), ''],
      [read(late, ['long'], { last: 1 }), 'shared'],
    )
  },
)

export const retriesUndoNoPurge = scenario(
  'a retried publish does not undo a purge, and a retried purge removes nothing newer',
  () => {
    const { a, b } = begin('ab')
    const first = message('u', 'secret', { key: 'k' })
    send(a, [first])
    purge(a, ['u'], 'call')
    send(b, [first])
    send(b, [message('u', 'later')])
    purge(b, ['u'], 'call')
    return expectAll([read(b, ['u']), 'purged later'])
  },
)

export const observerRemembersPurge = scenario(
  'an observer applies a purge to what it copies from a cluster that missed the purge',
  () => {
    const { net, a } = begin('a')
    const b = net.add('b')
    publish(b, 'u', 'other')
    const observer = net.observe('o', [a])
    net.until(() => observer.engine.ready)
    purge(a, ['u'])
    publish(b, 'new')
    net.pass(500)
    net.kill(a)
    net.offer(observer, b)
    net.until(() => read(observer, ['new'], { last: 1 }) === 'new')
    net.pass(1000)
    const isKnown = observer.engine.purgesOf('main')?.timeOf('main', 'u') !== 0
    return expectAll([read(observer, ['u', 'other'], { last: 9 }), 'other'], [isKnown, true])
  },
)

export const observerForgetsFuturePurge = scenario(
  'a purge by a former cluster whose clock was ahead hides no new message at an observer',
  () => {
    const { cluster, net } = begin('x')
    net.kill(cluster.node('x'))
    const ahead = startFrom(cluster, 'a', undefined, { founder: true }, 1_800_000)
    const observer = net.observe('o', [ahead])
    net.until(() => observer.engine.ready)
    purge(ahead, ['u'])
    net.pass(500)
    net.kill(ahead)
    const next = startFrom(cluster, 'b', undefined, { founder: true })
    net.offer(observer, next)
    net.pass(10_000)
    publish(next, 'u')
    net.pass(500)
    return expectAll([read(observer, ['u'], { last: 1 }), 'u'])
  },
)

export const purgeOutlastsStaleFile = scenario(
  'a stale state file brings no purged value back, whichever node starts first',
  () => {
    const { cluster, net, a } = begin('a', { retentionMs: 1000 })
    publish(a, 'v:1', 'v:2')
    const stale = fileOf(a)
    purge(a, ['v:1'])
    net.pass(3000)
    const fresh = fileOf(a)
    const results = [
      [fresh, stale],
      [stale, fresh],
    ].flatMap(([first, second]) => {
      for (const node of net.nodes.splice(0)) net.kill(node)
      const node = startPairFrom(cluster, 'b', first)
      awaitReady(cluster)
      const start = now(node)
      const late = startFrom(cluster, 'c', second)
      net.pass(1000)
      return [[read(late, ['v:*'], { last: 1 }), 'v:2'] as const, [read(node, ['other'], start), ''] as const]
    })
    return expectAll(...results)
  },
)

export const purgeLeavesStateFile = scenario('a purged value leaves the state file with the next rewrite', () => {
  const { net, a } = begin('a', { maxStepWork: 20 })
  const disk = new MemoryDisk()
  const journal = journalOf(a, disk)
  const save = (): boolean => Array.from(journal.save()) && disk.content?.includes('secret') === true
  const values = Array.from({ length: 50 }, (_, n) => message(`v:${n}`, 'secret'))
  send(a, values)
  const before = save()
  net.pass(purgeRewriteMs + 1000)
  // The file is saved while most values are still waiting to be removed.
  purge(a, ['v:*'])
  const after = save()
  send(a, values)
  purge(a, ['v:*'])
  send(a, values)
  save()
  purge(a, ['v:*'])
  const soon = save()
  net.pass(purgeRewriteMs + 1000)
  return expectAll([before, true], [after, false], [soon, true], [save(), false])
})

export const largePurgeIsSpread = scenario('a large purge takes many steps, but hides its messages immediately', () => {
  const { net, a } = begin('a', { maxStepWork: 100 })
  const start = now(a)
  publish(a, 'other', 'small', ...Array.from({ length: 900 }, (_, n) => `u:${n}`))
  purge(a, ['u:*'])
  purge(a, ['small'])
  net.pass(2)
  const [isUnfinished, jobs] = [a.gauge('retained_messages') > 500, a.engine.purgesOf('main')?.pending.size]
  const other = describe([a.deliveries.get(a.poll(start, ['other']))])
  const [last, all] = [read(a, ['u:99'], start), read(a, ['u:*'], start)]
  publish(a, ...Array.from({ length: 900 }, (_, n) => `w:${n}`))
  purge(a, ['w:*'])
  net.pass(200)
  return expectAll(
    [isUnfinished, true],
    [jobs, 1],
    [other, 'other'],
    [last, 'purged'],
    [all, 'purged'],
    [a.gauge('retained_messages'), 1],
  )
})

export const markersHaveQuota = scenario(
  'a caller that exceeds its quota of markers is refused alone, and markers expire',
  () => {
    const { net, a } = begin('a', { maxMemory: 100 / purgeLimits.perByte, retentionMs: 1000 })
    const tryPurge = (caller: string, name: string) => {
      const outcome = send(a, toMarkers({ tenant: 'main', channels: [name] }, caller))
      return outcome.ok || outcome.limit
    }
    const results = Array.from({ length: 101 }, (_, n) => tryPurge('eve', `u:${n}`))
    const [again, other, values] = [tryPurge('eve', 'u:0'), tryPurge('ann', 'x'), a.gauge('last_values_usage')]
    const refused = a.engine.channels[0]?.find('main', markerName('u:100'))
    net.pass(2000)
    return expectAll(
      [results.at(-1), 'purges'],
      [refused?.name, undefined],
      [again, true],
      [other, true],
      [values, 0],
      [a.gauge('purges_usage'), 0],
      [a.engine.purgesOf('main')?.timeOf('main', 'x'), 0],
    )
  },
)

export const repeatedPurgeDelaysNoExpiry = scenario('repeated purges do not keep other messages from expiring', () => {
  const { net, a } = begin('a', { maxStepWork: 100, retentionMs: 1000 })
  publish(a, 'old', ...Array.from({ length: 900 }, (_, n) => `u:${n}`))
  for (let ms = 0; ms < 2500; ms += 2) {
    purge(a, ['u:*'])
    net.pass(2)
  }
  return expectAll([read(a, ['old'], { last: 1 }), ''])
})

export const newChannelStartsWhole = scenario(
  'a channel that is created after the purge of its pattern has no gap',
  () => {
    const { cluster, a } = begin('ab')
    publish(a, 'r:1:old')
    purge(a, ['r:1:*'])
    publish(a, 'r:1:new')
    const late = startFrom(cluster, 'c', fileOf(a))
    awaitReady(cluster)
    return expectAll(...[a, late].map((node) => [read(node, ['r:1:new']), 'r:1:new'] as const))
  },
)

export const markersAreSearchedOnce = scenario(
  'a read visits each marker at most once, however many patterns it has',
  () => {
    const { a } = begin('a')
    purge(a, ['user:1', 'user:2', 'r*', 'longer*'])
    const countVisits = (...names: string[]): number => {
      let visits = 0
      a.engine.purgesOf('main')?.hasMarkerFor({ tenant: 'main', channels: toNames(names) }, () => ++visits < 0)
      return visits
    }
    return expectAll([countVisits('u*a*', 'u*b*', 'us*'), 2], [countVisits('r'), 1])
  },
)

export const markerCoversUnseenValue = scenario(
  'a marker lasts for the age that the rules give to its values, even if no running node holds one',
  () => {
    const { cluster, net, a } = begin('a', { retentionMs: 1000 })
    publish(a, 'v:1', 'v:2')
    const stale = fileOf(a)
    net.kill(a)
    const b = startPairFrom(cluster, 'b', undefined)
    awaitReady(cluster)
    purge(b, ['v:1'])
    net.pass(3000)
    startFrom(cluster, 'c', stale)
    awaitReady(cluster)
    return expectAll([read(b, ['v:*'], { last: 1 }), 'v:2'])
  },
)

/** Without a rule, a marker lasts for one second. */
const withoutRules = { channelRetention: [], retentionMs: 1000 }

/** Returns a stopped cluster whose rule for last values has been removed, and a file with `v:1` and `v:2`. */
const removeRule = (age = '30d') => {
  const { cluster, net, a } = begin('a', { channelRetention: [`v:*=newest:${age}`] })
  publish(a, 'v:1', 'v:2')
  const stale = fileOf(a)
  net.kill(a)
  const start = (name: string, file?: Buffer): ScriptedNode => {
    const isFirst = net.nodes.every(({ up }) => !up)
    const node = (isFirst ? startPairFrom : startFrom)(cluster, name, file, withoutRules)
    awaitReady(cluster)
    return node
  }
  return { net, stale, start }
}

const valuesAt = (node: ScriptedNode): string => read(node, ['v:*'], { last: 1 })

export const markerOutlivesFormerRule = scenario(
  'a marker lasts as long as the value that it has purged, and no longer, although their rule has been removed',
  () => {
    const { net, stale, start } = removeRule('20s')
    const restorer = start('r', stale)
    const b = start('b')
    net.kill(restorer)
    purge(b, ['v:1', 'u'])
    net.pass(3000)
    const fresh = fileOf(b)
    for (const node of net.nodes) net.kill(node)
    net.pass(3000)
    const c = start('c', fresh)
    const markers = c.engine.purgesOf('main')?.count
    start('d', stale)
    const values = valuesAt(c)
    net.pass(20_000)
    return expectAll([markers, 1], [values, 'v:2'], [c.engine.purgesOf('main')?.timeOf('main', 'v:1'), 0])
  },
)

export const fileRevealsFormerRule = scenario(
  'a marker outlasts a value that no running node has seen, if a file holds another value of its former rule',
  () => {
    const { cluster, net, a } = begin('a', { channelRetention: ['v:*=newest:20s'] })
    publish(a, 'v:1')
    const early = fileOf(a)
    net.pass(15_000)
    publish(a, 'v:2', 'v:3')
    const late = fileOf(a)
    net.kill(a)
    const b = startPairFrom(cluster, 'b', early, withoutRules)
    awaitReady(cluster)
    purge(b, ['v:2'])
    net.pass(8000)
    const c = startFrom(cluster, 'c', late, withoutRules)
    awaitReady(cluster)
    const values = valuesAt(b)
    net.kill(c)
    net.pass(20_000)
    purge(b, ['u'])
    net.pass(3000)
    return expectAll([values, 'v:3'], [b.engine.purgesOf('main')?.count, 0])
  },
)

export const sameRulesProlongNoMarker = scenario('a restart with the same rules prolongs no marker', () => {
  const { cluster, net, a } = begin('a', { retentionMs: 1000 })
  publish(a, 'v:1')
  purge(a, ['extended'])
  a.engine.channels[0]?.lastValues.extendMarker({ tenant: 'main', channel: 'extended' }, 0, a.now.wall + 3_600_000)
  const file = fileOf(a)
  net.kill(a)
  const b = startFrom(cluster, 'b', file, { founder: true })
  awaitReady(cluster)
  purge(b, ['u'])
  net.pass(3000)
  return expectAll([b.engine.purgesOf('main')?.timeOf('main', 'u'), 0])
})

export const extendedMarkerSpreads = scenario(
  'a member that finds a purged value in its file extends the marker at all nodes, once',
  () => {
    const { net, stale, start } = removeRule()
    const b = start('b')
    purge(b, ['v:*'])
    const c = start('c', stale)
    net.pass(5000)
    const committed = b.status.counters['committed']
    net.kill(c)
    start('d', stale)
    return expectAll([valuesAt(b), ''], [committed, 2])
  },
)

export const extendedMarkerIsSaved = scenario('a marker that is extended after it was saved is saved again', () => {
  const { a } = begin('a')
  purge(a, ['u'])
  a.engine.durable?.changes()
  const untilMs = a.now.wall + 3_600_000
  a.engine.channels[0]?.lastValues.extendMarker({ tenant: 'main', channel: 'u' }, 0, untilMs)
  const [saved] = [...(a.engine.durable?.changes() ?? [])].flat()
  return expectAll([saved?.lastValue.untilMs, untilMs])
})

export const markerFollowsLongestRule = scenario(
  'a marker lasts for the longest rule of any member, and its extension causes no gap',
  () => {
    const { cluster, net, b } = begin('xb', { channelRetention: ['long=9:1h'], retentionMs: 6000 })
    const a = startFrom(cluster, 'a', undefined, { channelRetention: [] })
    awaitReady(cluster)
    const start = now(b)
    send(b, [message(joinNames(['brief', 'long']), 'shared')])
    purge(a, ['brief'])
    net.pass(8000)
    const other = read(b, ['long'], start)
    net.kill(a)
    const late = startFrom(cluster, 'c', undefined)
    awaitReady(cluster)
    return expectAll([read(late, ['brief'], { last: 1 }), ''], [other, 'shared'])
  },
)

/** The first node's clock may be so far ahead that the marker seems to have expired until it is restored. */
export const fileAppliesOwnMarkers = scenario(
  'a file that holds a value and its marker never shows that value to the subscribers of another node',
  () => {
    const results = [0, 7_200_000].map((aheadMs) => {
      const { cluster, net, a } = begin('a', { channelRetention: ['*=newest:1h'] })
      const disk = new MemoryDisk()
      const journal = journalOf(a, disk)
      // Other values put `v:1` into a later slice than the first, and its marker into a still later one.
      const others = (prefix: string) => Array.from({ length: sliceValues }, (_, n) => prefix + n)
      publish(a, ...others('w'), 'v:1', ...others('x'), 'v:2')
      Array.from(journal.save())
      purge(a, ['v:1'])
      Array.from(journal.save())
      net.kill(a)

      const first = startFrom(cluster, 'b', undefined, { founder: true, quorum: 2 }, aheadMs)
      // A third node lets the first one serve before the file arrives. Its wall clock is right.
      startFrom(cluster, 'd', undefined)
      awaitReady(cluster)
      net.delay = () => 200
      const second = startFrom(cluster, 'c', disk.content)
      const seen = new Set<string>()
      net.until(() => {
        seen.add(valuesAt(first))
        return first.engine.ready && second.engine.ready
      })
      return [[...seen].join(''), 'v:2'] as const
    })
    return expectAll(...results)
  },
)
