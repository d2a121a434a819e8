// The checker's rules about missing messages: a subscriber never misses a message without being told (by a gap event),
// and a node never keeps serving clients for long while it lacks the other nodes' messages.
import type { Deliver } from './history.js'
import { type CheckedMessage, type HistoryIndex, type SubscriberHistory, sequenceOf } from './history-index.js'
import { type Finding, formatSeconds, type Violation } from './violation.js'

/**
 * The cluster retains the messages of at least this many dead node processes. It may drop the messages of processes
 * that died earlier, because a cursor holds a position for only a limited number of processes.
 */
const deadKept = 63

/** One subscriber's order of delivery: the position of each message by its name, leaving out late messages. */
type Path = ReadonlyMap<string, number>

const buildPaths = ({ subscribers: chains, order: ranks }: HistoryIndex): readonly Path[] =>
  [...chains.values()].map((chain) => {
    const ranked = sequenceOf(chain).filter(({ message }) => ranks.of(message) !== undefined)
    return new Map(ranked.map(({ message }, i) => [message, i]))
  })

/**
 * How far a subscriber had read at time `at`. `far` has one number for each subscriber of the run: the furthest
 * position reached in the sequence of messages which that subscriber received.
 */
interface Reached {
  readonly at: number
  readonly far: readonly number[]
}

/** Tracks how far one subscriber has read, and at which points it received gaps. */
class SubscriberProgress {
  readonly #gaps: Reached[] = []
  /**
   * How far this subscriber has read, measured against the sequence of messages that each subscriber of the run
   * received: one position per sequence.
   */
  readonly #far: readonly number[]

  constructor(
    private readonly index: HistoryIndex,
    readonly chain: SubscriberHistory,
    private readonly paths: readonly Path[],
  ) {
    this.#far = paths.map(() => -1)
    for (const event of chain.events) {
      if (event.type === 'gap') this.#gaps.push({ at: event.at, far: this.#far })
      else if (!event.late) this.#far = this.#far.map((far, i) => Math.max(far, paths[i]?.get(event.message) ?? -1))
    }
  }

  /**
   * True if the subscriber should have received this message: it subscribed before the message was published, and has
   * read past it.
   */
  covers(message: CheckedMessage): boolean {
    const { channels, basedAt, complete } = this.chain
    if (!message.channels.some((channel) => channels.has(channel)) || basedAt > message.sentAt) return false
    return complete || this.#isPast(message, this.#far)
  }

  /**
   * True if one of the subscriber's gap events may explain this missing message: when the gap was reported, the message
   * had been published and the subscriber had not yet read past it. A gap may also cover messages after the next
   * delivered one, because that delivery may come from a channel that retains older messages.
   */
  hasGapFor(message: CheckedMessage): boolean {
    const { periods } = this.index
    return this.#gaps.some(
      ({ at, far }) =>
        message.sentAt <= at && (!this.#isPast(message, far) || !periods.isConnected(message.sentAt, at)),
    )
  }

  /**
   * True if the cluster may have lost the message before this subscriber got its first cursor. The subscriber then
   * cannot be told of a gap.
   */
  beganTooLate({ sentAt }: CheckedMessage): boolean {
    const { basedAt, firstAt } = this.chain
    const { periods } = this.index
    const isWiped = periods.wipes.some(({ from, to }) => sentAt < to && from < firstAt)
    return !Number.isFinite(basedAt) && (isWiped || periods.deaths(sentAt, firstAt).length >= deadKept)
  }

  /**
   * True if the message lies before the reading position `far`. `far` has one position in each subscriber's sequence of
   * deliveries, and it is enough that one of these sequences has the message earlier.
   */
  #isPast({ name }: CheckedMessage, far: readonly number[]): boolean {
    return this.paths.some((path, i) => (path.get(name) ?? Number.POSITIVE_INFINITY) < (far[i] ?? -1))
  }
}

/**
 * True if all replicas of this acknowledged message may have been destroyed: before the cluster recovered, at least as
 * many nodes were killed as there were replicas, including the node that accepted the message.
 */
export const diedWithAll = (index: HistoryIndex, message: CheckedMessage): boolean => {
  const { acknowledged } = message
  return (
    acknowledged.length > 0 &&
    acknowledged.every(({ sent, result }) => {
      const dead = index.periods.dead(sent.at, index.periods.connectedAfter(result.at))
      return dead.has(sent.node) && dead.size >= (result.replicas ?? 1)
    })
  )
}

/**
 * True if every node that delivered this message was killed afterwards. Those nodes may have held the only replicas.
 */
const diedWithItsNodes = (index: HistoryIndex, delivered: readonly Deliver[]): boolean =>
  delivered.every(({ node, at }) => index.periods.dead(at, index.periods.connectedAfter(at)).has(node))

const describeLoss = (
  message: CheckedMessage,
  progress: SubscriberProgress,
  delivered: readonly Deliver[],
): Violation => {
  const { name } = progress.chain
  const [first] = delivered
  const others = first ? `, which ${first.subscriber} got from ${first.node} at ${formatSeconds(first.at)}` : ''
  const [attempt] = message.acknowledged
  const acknowledged = attempt
    ? `, acknowledged by ${attempt.sent.node} at ${formatSeconds(attempt.result.at)} (${attempt.result.replicas} replicas)`
    : ''
  return {
    kind: first ? 'unreported gap' : 'lost',
    at: first?.at ?? attempt?.result.at ?? message.sentAt,
    what: `${name} never received ${message.name}${acknowledged}${others}, and no gap was reported`,
    messages: [message.name],
    subscriber: name,
  }
}

/**
 * Checks that every acknowledged or delivered message reaches each of its subscribers, unless that subscriber is told
 * of a gap.
 */
export const losses = (index: HistoryIndex): Finding => {
  const paths = buildPaths(index)
  const progresses = [...index.subscribers.values()].map((chain) => new SubscriberProgress(index, chain, paths))
  const violations: Violation[] = []
  let checked = 0
  let died = 0
  let reported = 0
  let evicted = 0
  for (const message of index.messages.values()) {
    const delivered = progresses.flatMap(({ chain }) => chain.of.get(message.name)?.[0] ?? [])
    const { acknowledged } = message
    if (acknowledged.length === 0 && delivered.length === 0) continue
    const covering = progresses.filter((progress) => progress.covers(message))
    checked += covering.length
    const missing = covering.filter(({ chain }) => !chain.of.has(message.name))
    const unreported = missing.filter((progress) => !progress.hasGapFor(message))
    const silent = unreported.filter((progress) => !progress.beganTooLate(message))
    reported += missing.length - unreported.length
    evicted += unreported.length - silent.length
    if (silent.length === 0) continue
    const hasDied = acknowledged.length > 0 ? diedWithAll(index, message) : diedWithItsNodes(index, delivered)
    // Check whether all cluster members were killed together after the message was sent. That invalidates all cursors,
    // so every subscriber must be told of a gap, and a silent loss is a violation.
    const isWiped = index.periods.wipes.some(({ to }) => message.sentAt < to)
    if (hasDied && !isWiped && !index.start.hasMajority) died++
    else violations.push(...silent.map((progress) => describeLoss(message, progress, delivered)))
  }
  return {
    checked,
    violations,
    excused: {
      'lost with all nodes that held it': died,
      'missing, but a gap was reported': reported,
      'evicted by restarts before the first read': evicted,
    },
  }
}

/**
 * How long a node may lack an acknowledged message before the checker reports it. This is the sum of the default
 * `--max-observer-lag`, the time to detect a fault, and a poll's timeout.
 */
const deafMs = 10_000 + 4000 + 2500

/**
 * Checks that a node does not return an empty poll response while it lacks a message that was acknowledged more than
 * `deafMs` ago.
 */
export const deafness = ({ subscribers, messages, periods }: HistoryIndex): Finding => {
  const violations: Violation[] = []
  let checked = 0
  for (const { name: subscriber, ends, deliveries } of subscribers.values())
    for (const { message: name, at } of deliveries) {
      const { sentAt = 0, acknowledgedAt = at } = messages.get(name) ?? {}
      const end = at > acknowledgedAt + deafMs ? ends.findLast((each) => each.at < at) : undefined
      checked++
      if (!end || end.at <= acknowledgedAt + deafMs || !periods.isConnected(sentAt, end.at)) continue
      const what = `${end.node} told ${subscriber} at ${formatSeconds(end.at)} that it was up to date, but was missing ${name}`
      violations.push({ kind: 'stale read', at: end.at, what, messages: [name], subscriber })
    }
  return { checked, violations }
}
