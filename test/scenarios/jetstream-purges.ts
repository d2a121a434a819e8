// One scenario for each rule of purges in src/core/jetstream/README.md.

import { joinNames } from '../../src/core/channels/names.js'
import { toMarkers } from '../../src/core/channels/purges.js'
import { eraseLimits } from '../../src/core/jetstream/eraser.js'
import { historyLimits } from '../../src/core/jetstream/history/limits.js'
import type { NewMessage } from '../../src/core/log/record.js'
import type { CoreOptions } from '../../src/core/options.js'
import type { From } from '../../src/core/step.js'
import { message } from '../support/single-node.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from './support/jetstream-cluster.js'
import { describe, expectAll, toNames } from './support/purge-cluster.js'
import { scenario } from './support/scenario.js'

const retentionMs = 300_000
const erasedMs = retentionMs + eraseLimits.graceMs + 2000

const begin = (options: Partial<CoreOptions> = {}) => {
  const cluster = new ScriptedJetStreamCluster()
  const { jetStreamRetentionMs = 86_400_000 } = options
  cluster.log.maxAgeMs = (jetStreamRetentionMs || retentionMs) + retentionMs
  const stream = cluster.log.stream('main')
  const start = (): JetStreamNode => cluster.start('node', { retentionMs, jetStreamRetentionMs, ...options })
  const node = start()
  const send = (messages: readonly NewMessage[], at = node): void => {
    at.publish(messages)
    at.receiveEvents()
  }
  const publish = (...channels: string[]): void => {
    for (const channel of channels) send([message(channel, channel)])
  }
  const purge = (...names: string[]): void => {
    send(toMarkers({ tenant: 'main', channels: toNames(names) }))
  }
  const now = (): From => ({ cursor: node.readPage('now', ['a'])?.cursor ?? '' })
  const isStored = (text: string): boolean => JSON.stringify([stream.messages, cluster.log.saved]).includes(text)
  return { cluster, stream, node, start, send, publish, purge, now, isStored }
}

const read = (node: JetStreamNode, names: readonly string[], from: From): string =>
  describe(node.pages(from, toNames(names), { limit: 2 }))

export const markerHidesHistory = scenario(
  'every node on JetStream hides purged messages, before and after they are erased',
  () => {
    const { cluster, node, start, send, publish, purge, now } = begin()
    publish('first')
    const before = now()
    publish('u:1', 'other', 'u:1', 'u:2')
    send([message('u:1', 'batched'), message(joinNames(['u:1', 'other']), 'shared')])
    const current = now()
    purge('u:*')
    send([message('u:1', 'later')])
    const check = (at: JetStreamNode) =>
      [
        [read(at, ['*'], before), 'purged other shared later'],
        [read(at, ['u:1'], before), 'purged later'],
        [read(at, ['u:1'], { last: 9 }), 'later'],
        [read(at, ['other'], before), 'other shared'],
      ] as const
    const early = [...check(node), ...check(start()), [read(start(), ['u:1'], current), 'later'] as const]
    // A node that starts now loads only the end of the stream, which is after the marker.
    cluster.pass(2 * erasedMs, 1000)
    publish('last')
    const late = start()
    return expectAll(
      ...early,
      [read(late, ['u:1'], before), 'purged later'],
      [read(late, ['u:2'], before), 'purged'],
      [read(late, ['u:*'], { last: 9 }), 'later'],
      [read(late, ['other'], before), 'other shared'],
    )
  },
)

export const manyMarkersAreErasedInBatches = scenario('many purges are erased from JetStream in batches', () => {
  const { cluster, publish, purge } = begin()
  const sizes: number[] = []
  const handle = cluster.log.handle.bind(cluster.log)
  cluster.log.handle = (link, request, status) => {
    if (request.type === 'erase') sizes.push(request.markers.length)
    handle(link, request, status)
  }
  publish('first')
  purge(...Array.from({ length: eraseLimits.count + 1 }, (_, i) => `u${i}`))
  cluster.pass(erasedMs + 2000, 1000)
  return expectAll([sizes.join(), `${eraseLimits.count},1`])
})

export const eraseAwaitsRetries = scenario(
  'erasing waits until no retry can come, and is repeated if NATS refuses it',
  () => {
    const { cluster, node, start, send, publish, purge, isStored } = begin()
    const first = message('u', 'secret', { key: 'k' })
    publish('first')
    send([first])
    purge('u')
    cluster.pass(retentionMs / 3, 1000)
    const late = start()
    send([first], late)
    const afterRetry = read(late, ['u'], { last: 9 })
    cluster.kill(late)
    cluster.log.refusals.erase.set('main', 'no permission')
    cluster.pass(erasedMs, 1000)
    cluster.log.refusals.erase.clear()
    cluster.pass(eraseLimits.retryMs + 2000, 1000)
    const isReported = node.reports.includes('purge_incomplete')
    return expectAll([afterRetry, ''], [isReported, true], [isStored('secret'), false], [node.tenants.length, 0])
  },
)

export const purgeDeletesSavedValues = scenario('a purge deletes the last values that are saved in NATS', () => {
  const { cluster, stream, start, send, publish, purge, isStored } = begin({ channelRetention: ['v:*=newest:30d'] })
  send([message('v:1', 'secret')])
  publish('v:2')
  stream.purge(Number.POSITIVE_INFINITY)
  purge('v:1')
  const before = read(start(), ['v:*'], { last: 1 })
  cluster.pass(6000)
  return expectAll([before, 'v:2'], [isStored('secret'), false])
})

export const purgeDuringHistoryRead = scenario(
  'a history read on JetStream returns nothing that is purged while it runs',
  () => {
    const { node, start, send, publish } = begin({ retentionCount: 1 })
    publish(...Array.from({ length: 12 }, () => 'u'))
    const other = start()
    node.receiveEvents()
    const subscriber = node.poll('earliest', ['u'])
    node.receiveEvents(1)
    send(toMarkers({ tenant: 'main', channels: ['u'] }), other)
    // The markers overtake the next page.
    const page = node.link.events.splice(0)
    node.receiveEvents()
    node.link.events.push(...page)
    node.receiveEvents()
    return expectAll([describe([node.deliveries.get(subscriber)]), 'purged'])
  },
)

/** A keyed message whose node had not read the whole stream makes a read go back, and scan across the holes. */
export const scanCrossesHoles = scenario('a history read on JetStream crosses erased messages without a gap', () => {
  const { cluster, node, start, send, publish, purge } = begin({ retentionCount: 1 })
  const lagging = start()
  publish('first', 'u')
  send([message('other', 'keyed', { key: 'k' })], lagging)
  publish('other')
  purge('u')
  cluster.pass(erasedMs, 1000)
  cluster.pageMs = 1
  return expectAll([describe([node.readPage('earliest', ['other'])]), 'keyed other'])
})

export const newChannelHasNoGap = scenario(
  'on JetStream, a channel that is created after the purge of its pattern has no gap',
  () => {
    const { cluster, node, start, publish, purge } = begin({ retentionCount: 1 })
    publish('first', 'r:1:old', 'other')
    purge('r:1:*')
    cluster.pass(2 * erasedMs, 1000)
    publish('r:1:new', 'r:1:new')
    const check = () => [node, start()].map((at) => [read(at, ['r:1:new'], 'earliest'), 'r:1:new r:1:new'] as const)
    const quick = check()
    // Each response now has one page, so the read continues from a cursor.
    cluster.pageMs = historyLimits.sliceMs
    cluster.log.pageSize = 1
    return expectAll(...quick, ...check())
  },
)

export const oldHoleSparesOthers = scenario('an erased message causes no gap and no fetch for other channels', () => {
  const { cluster, start, publish, purge, now } = begin({ jetStreamRetentionMs: 0 })
  publish('first')
  const before = now()
  publish('u')
  purge('u')
  cluster.pass(erasedMs, 1000)
  publish('other')
  const late = start()
  return expectAll(
    [read(late, ['other'], { last: 9 }), 'other'],
    [late.engine.status(late.now).counters['stream_fetches'] ?? 0, 0],
    [read(late, ['other'], before), 'other'],
    [read(late, ['u'], before), 'purged'],
  )
})

export const retriedPurgeErasesNoMore = scenario(
  'a retried purge erases no message that came after its first attempt',
  () => {
    const { cluster, start, send, publish, isStored } = begin()
    publish('first')
    const lagging = start()
    const markers = toMarkers({ tenant: 'main', channels: ['u'] }, '', (text) => text)
    send(markers)
    send([message('u', 'later')])
    send(markers, lagging)
    cluster.pass(erasedMs, 1000)
    return expectAll([isStored('later'), true])
  },
)

/** Without its first character, the name of the second channel is that of the first, as in a marker. */
export const onlyMarkersErase = scenario('an ordinary message never erases anything from JetStream', () => {
  const { cluster, send, publish, isStored } = begin({ channelRetention: ['v*=newest:1d'] })
  publish('first')
  send([message('u', 'kept')])
  publish('xu', 'vu')
  cluster.pass(erasedMs, 1000)
  return expectAll([isStored('kept'), true])
})

export const purgedValuesDuringHistoryRead = scenario(
  'a history read on JetStream returns no last value that is purged while it runs',
  () => {
    const options = { retentionCount: 1, maxStepWork: 50, channelRetention: ['v:*=newest:1d'] }
    const { node, start, send, publish } = begin(options)
    send(Array.from({ length: 300 }, (_, n) => message(`v:${100 + n}`, 'secret')))
    publish('other', 'other')
    const other = start()
    node.receiveEvents()
    const subscriber = node.poll('earliest', ['other', 'v:399'])
    // The markers overtake the page.
    const page = node.link.events.splice(0)
    send(toMarkers({ tenant: 'main', channels: toNames(['v:*']) }), other)
    node.receiveEvents()
    node.link.events.push(...page)
    node.receiveEvents()
    return expectAll([describe([node.deliveries.get(subscriber)]), 'purged other other'])
  },
)

export const markerFollowsStreamAge = scenario(
  'a purged message stays hidden when the age of its JetStream stream is raised, and its marker still expires',
  () => {
    const { cluster, node, send, publish, purge } = begin({ jetStreamRetentionMs: 0 })
    publish('first')
    send([message('u', 'secret'), message('other', 'kept')])
    purge('u')
    // The saved expiry decides for how long NATS must keep the marker, or else fail the purge.
    const untilMs = cluster.log.saved[0]?.value.message.lastValue?.untilMs ?? 0
    const isSavedForLong = untilMs > node.now.wall + cluster.log.maxAgeMs
    cluster.kill(node)
    cluster.log.maxAgeMs = 1_500_000
    cluster.pass(900_000, 10_000)
    const start = () => cluster.start('node', { retentionMs, jetStreamRetentionMs: 1_200_000 })
    const late = start()
    read(late, ['other'], { last: 9 })
    cluster.pass(10_000, 1000)
    const texts = read(late, ['u', 'other'], { last: 9 })
    cluster.pass(700_000, 10_000)
    read(late, ['other'], { last: 9 })
    cluster.pass(10_000, 1000)
    return expectAll([isSavedForLong, true], [texts, 'kept'], [cluster.log.saved.length, 0])
  },
)

export const eraseCoversUnloadedValues = scenario(
  'a purge on JetStream erases a saved value whose rule has been removed, even if messages expire sooner',
  () => {
    const { cluster, stream, node, send, isStored } = begin({ channelRetention: ['v:*=newest:30d'] })
    send([message('v:1', 'secret'), message('v:2', 'kept')])
    cluster.kill(node)
    stream.purge(Number.POSITIVE_INFINITY)
    cluster.log.maxAgeMs = 30_000
    const next = cluster.start('node', { retentionMs })
    send(toMarkers({ tenant: 'main', channels: ['v:1'] }), next)
    cluster.pass(40_000, 1000)
    return expectAll([isStored('secret'), false], [isStored('kept'), true])
  },
)
