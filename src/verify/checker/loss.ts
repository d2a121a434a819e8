// The checker's rules about missing messages: nothing is lost without a gap, and no node stays deaf to the others.
import type { Deliver } from './history.js'
import { type CheckedMessage, type HistoryIndex, type SubscriberHistory, sequenceOf } from './history-index.js'
import { type Finding, formatSeconds, type Violation } from './violation.js'

/**
 * Nodes keep the messages of at least this many dead processes. Older ones may be dropped, because a cursor cannot name
 * them all.
 */
const deadKept = 63

/** One subscriber's order of delivery: the position of each message by its name, leaving out late messages. */
type Path = ReadonlyMap<string, number>

const buildPaths = ({ subscribers: chains, order: ranks }: HistoryIndex): readonly Path[] =>
  [...chains.values()].map((chain) => {
    const placed = sequenceOf(chain).filter(({ message }) => ranks.of(message) !== undefined)
    return new Map(placed.map(({ message }, i) => [message, i]))
  })

/** How far a subscriber had read at time `at`, as a position in the delivery order of every subscriber. */
interface Reached {
  readonly at: number
  readonly far: readonly number[]
}

/** Tracks how far one subscriber has read, and at which points it received gaps. */
class SubscriberProgress {
  readonly #index: HistoryIndex
  readonly #paths: readonly Path[]
  readonly #gaps: Reached[] = []
  /** For each subscriber's delivery order, the furthest position that this subscriber has reached in it. */
  readonly #far: readonly number[]

  constructor(
    index: HistoryIndex,
    readonly chain: SubscriberHistory,
    paths: readonly Path[],
  ) {
    this.#index = index
    this.#paths = paths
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
   * True if a gap that the subscriber received may cover this message: the message had been published by then, and the
   * subscriber had not yet read past it. The next delivery does not mark the end of a gap, because another channel may
   * retain older messages.
   */
  hasGapFor(message: CheckedMessage): boolean {
    const { periods } = this.#index
    return this.#gaps.some(
      ({ at, far }) =>
        message.sentAt <= at && (!this.#isPast(message, far) || !periods.isConnected(message.sentAt, at)),
    )
  }

  /** True if the message was lost before this subscriber got its first cursor. No gap is reported in that case. */
  beganTooLate({ sentAt }: CheckedMessage): boolean {
    const { basedAt, firstAt } = this.chain
    const { periods } = this.#index
    const isWiped = periods.wipes.some(({ from, to }) => sentAt < to && from < firstAt)
    return !Number.isFinite(basedAt) && (isWiped || periods.deaths(sentAt, firstAt).length >= deadKept)
  }

  /** True if some subscriber received this message before the position that `far` holds for that subscriber's order. */
  #isPast({ name }: CheckedMessage, far: readonly number[]): boolean {
    return this.#paths.some((path, i) => (path.get(name) ?? Number.POSITIVE_INFINITY) < (far[i] ?? -1))
  }
}

/**
 * True if as many nodes as held copies of this message, including the node that accepted it, were killed before the
 * cluster was complete again.
 */
export const diedWithAll = (index: HistoryIndex, message: CheckedMessage): boolean => {
  const { acknowledged } = message
  return (
    acknowledged.length > 0 &&
    acknowledged.every(({ sent, result }) => {
      const dead = index.periods.dead(sent.at, index.periods.connectedAfter(result.at))
      return dead.has(sent.node) && dead.size >= (result.copies ?? 1)
    })
  )
}

/** True if every node that delivered this message was killed afterwards. They may have held the only copies. */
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
    ? `, acknowledged by ${attempt.sent.node} at ${formatSeconds(attempt.result.at)} (${attempt.result.copies} copies)`
    : ''
  return {
    kind: first ? 'unsignalled gap' : 'lost',
    at: first?.at ?? attempt?.result.at ?? message.sentAt,
    what: `${name} never received ${message.name}${acknowledged}${others}, and was not told of a gap`,
    messages: [message.name],
    subscriber: name,
  }
}

/** Checks that every acknowledged or delivered message reaches all of its subscribers, or that they receive a gap. */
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
    // When all members have died, no old cursor is valid any more, so every subscriber must receive a gap and the loss
    // is not excused.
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
 * How long a node may lack an acknowledged message: the default `--observer-lag`, plus the time to detect a fault, plus
 * a poll's timeout.
 */
const deafMs = 10_000 + 4000 + 2500

/**
 * Checks that a node does not answer a poll as empty while it lacks a message that was acknowledged more than `deafMs`
 * ago.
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
      const what = `${end.node} told ${subscriber} at ${formatSeconds(end.at)} that it has nothing more, and lacked ${name}`
      violations.push({ kind: 'ready and deaf', at: end.at, what, messages: [name], subscriber })
    }
  return { checked, violations }
}
