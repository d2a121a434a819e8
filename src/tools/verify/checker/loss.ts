// The checker's rules about missing messages: a subscriber never misses a message without being told (by a gap event),
// and a node never keeps serving clients for long while it lacks the other nodes' messages.
import type { Deliver } from './history.js'
import type { CheckedMessage, HistoryIndex, SubscriberHistory } from './history-index.js'
import { type Finding, formatSeconds, type Violation } from './violation.js'

/**
 * The number of dead node processes whose messages the cluster is guaranteed to retain. A cursor stores one position
 * per process that accepted messages, and its size is limited, so the messages of processes that died earlier may be
 * dropped.
 */
const retainedDeadOrigins = 63

/** The order in which one subscriber received messages, as a map from message name to position. */
type Path = ReadonlyMap<string, number>

const buildPath = ({ firstDeliveries }: SubscriberHistory): Path =>
  new Map(firstDeliveries.map(({ message }, i) => [message, i]))

/**
 * A snapshot of one subscriber's reading progress at time `at`. Progress is measured against the delivery order
 * (`Path`) of every subscriber: `positions` holds, for each path, the highest position that this subscriber had
 * reached.
 */
interface ProgressSnapshot {
  readonly at: number
  readonly positions: readonly number[]
}

/** Tracks how far one subscriber has read, and at which points it received gap events (notices of missed messages). */
class SubscriberProgress {
  readonly #gaps: ProgressSnapshot[] = []
  /**
   * This subscriber's reading progress. Every subscriber in the test has a list of the messages that it received; for
   * each such list, this array holds the highest index that this subscriber has reached.
   */
  readonly #positions: readonly number[]

  /**
   * Replays the subscriber's events to find how far it has read in each of the `paths` (the delivery orders of all
   * subscribers), both at the end and at the time of each gap event. -1 means that it has read nothing of a path.
   */
  constructor(
    private readonly index: HistoryIndex,
    readonly reader: SubscriberHistory,
    private readonly paths: readonly Path[],
  ) {
    this.#positions = paths.map(() => -1)
    for (const event of reader.events) {
      if (event.type === 'gap') this.#gaps.push({ at: event.at, positions: this.#positions })
      else
        this.#positions = this.#positions.map((positions, i) => Math.max(positions, paths[i]?.get(event.message) ?? -1))
    }
  }

  /**
   * True if the subscriber should have received this message: it subscribed before the message was published, and has
   * read past it.
   */
  covers(message: CheckedMessage): boolean {
    const { channels, subscribedAt, complete } = this.reader
    const isSubscribed = message.channels.some((channel) => channels.has(channel))
    if (!isSubscribed || subscribedAt > message.sentAt) return false
    return complete || this.#isPast(message, this.#positions)
  }

  /**
   * True if a gap event that the subscriber received can account for this missing message. That requires that, at the
   * time of the gap event, the message was already published and the subscriber had not read past it. The message may
   * be newer than the first delivery after the gap event, because channels evict messages independently.
   */
  hasGapFor(message: CheckedMessage): boolean {
    return this.#gaps.some(({ at, positions }) => message.sentAt <= at && !this.#isPast(message, positions))
  }

  /**
   * True if the cluster may have lost the message before this subscriber received its first cursor. The subscriber then
   * had no position from which a node could detect and report the loss, so the missing message is not a violation.
   */
  beganTooLate({ sentAt }: CheckedMessage): boolean {
    const { subscribedAt, firstAt } = this.reader
    const { periods } = this.index
    // Only a subscriber that reads from `earliest` (`subscribedAt` is -Infinity) expects messages from before its first
    // cursor.
    if (Number.isFinite(subscribedAt)) return false
    const isWiped = periods.totalOutages.some(({ from, to }) => sentAt < to && from < firstAt)
    return isWiped || periods.findCrashes(sentAt, firstAt).length >= retainedDeadOrigins
  }

  /**
   * True if a subscriber whose reading progress is `positions` has already read past this message. `positions` holds
   * one index into each subscriber's list of received messages. The message counts as passed if it comes before that
   * index in at least one list.
   */
  #isPast({ name }: CheckedMessage, positions: readonly number[]): boolean {
    return this.paths.some((path, i) => {
      const position = path.get(name) ?? Number.POSITIVE_INFINITY
      const reached = positions[i] ?? -1
      return position < reached
    })
  }
}

/**
 * Creates the violation for a message that one subscriber missed without a gap event. `delivered` holds the message's
 * deliveries to other subscribers: the kind is `unreported gap` if there are any, and otherwise `lost`.
 */
const describeLoss = (
  message: CheckedMessage,
  progress: SubscriberProgress,
  delivered: readonly Deliver[],
): Violation => {
  const { name } = progress.reader
  const [firstDelivery] = delivered
  const deliveryText = firstDelivery
    ? `, which ${firstDelivery.subscriber} got from ${firstDelivery.node} at ${formatSeconds(firstDelivery.at)}`
    : ''
  const [attempt] = message.acknowledged
  const acknowledged = attempt
    ? `, acknowledged by ${attempt.sent.node} at ${formatSeconds(attempt.result.at)} (${attempt.result.replicas} replicas)`
    : ''
  return {
    kind: firstDelivery ? 'unreported gap' : 'lost',
    at: firstDelivery?.at ?? attempt?.result.at ?? message.sentAt,
    what: `${name} never received ${message.name}${acknowledged}${deliveryText}, and no gap was reported`,
    messages: [message.name],
    subscriber: name,
  }
}

/**
 * Checks that every message that was acknowledged, or delivered to anyone, reaches each of its subscribers, unless that
 * subscriber gets a gap event.
 */
export const checkLosses = (index: HistoryIndex): Finding => {
  const paths = [...index.subscribers.values()].map(buildPath)
  const progresses = [...index.subscribers.values()].map((reader) => new SubscriberProgress(index, reader, paths))
  const violations: Violation[] = []
  let checked = 0
  let reportedCount = 0
  let evictedCount = 0

  for (const message of index.messages.values()) {
    const delivered = progresses.flatMap(({ reader }) => reader.deliveriesByMessage.get(message.name)?.[0] ?? [])
    const { acknowledged } = message
    if (acknowledged.length === 0 && delivered.length === 0) continue

    // Narrow the subscribers down to those that should have received the message, and lack it without an explanation.
    const expectedReceivers = progresses.filter((progress) => progress.covers(message))
    checked += expectedReceivers.length
    const missing = expectedReceivers.filter(({ reader }) => !reader.deliveriesByMessage.has(message.name))
    const unreported = missing.filter((progress) => !progress.hasGapFor(message))
    const unexplained = unreported.filter((progress) => !progress.beganTooLate(message))
    reportedCount += missing.length - unreported.length
    evictedCount += unreported.length - unexplained.length
    violations.push(...unexplained.map((progress) => describeLoss(message, progress, delivered)))
  }

  return {
    checked,
    violations,
    tolerated: {
      'missing, but a gap was reported': reportedCount,
      'evicted by restarts before the first read': evictedCount,
    },
  }
}

/**
 * How long after a message was acknowledged a node may still lack it, before this counts as a violation. The value is
 * the sum of the default `--max-observer-lag`, the failure detection time and a long poll's timeout.
 */
const staleAfterMs = 10_000 + 4000 + 2500

/**
 * Checks that a node does not return an empty poll response while it lacks a message that was acknowledged more than
 * `staleAfterMs` ago.
 */
export const checkStalePolls = ({ subscribers, messages }: HistoryIndex): Finding => {
  const violations: Violation[] = []
  let checked = 0
  for (const { name: subscriber, ends, deliveries } of subscribers.values()) {
    for (const { message: name, at } of deliveries) {
      const acknowledgedAt = messages.get(name)?.acknowledgedAt ?? at
      const dueAt = acknowledgedAt + staleAfterMs
      // For an overdue delivery, find the last response before it that told the subscriber that it was up to date.
      const end = at > dueAt ? ends.findLast((each) => each.at < at) : undefined
      checked++
      if (!end || end.at <= dueAt) continue

      const what = `${end.node} told ${subscriber} at ${formatSeconds(end.at)} that it was up to date, but was missing ${name}`
      violations.push({ kind: 'stale read', at: end.at, what, messages: [name], subscriber })
    }
  }
  return { checked, violations }
}
