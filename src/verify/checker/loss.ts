import type { Deliver } from './history.js'
import { type HistoryIndex, type Message, type SubscriberHistory, sequenceOf } from './history-index.js'
import { type Finding, secondsOf, type Violation } from './violation.js'

/** Nodes keep the messages of at least this many dead processes. Cursors have no room for all. */
const deadKept = 63

/** Positions of the messages that a subscriber received in order. Late ones are left out. */
type Path = ReadonlyMap<string, number>

const pathsOf = ({ subscribers: chains, order: ranks }: HistoryIndex): readonly Path[] =>
  [...chains.values()].map((chain) => {
    const placed = sequenceOf(chain).filter(({ message }) => ranks.of(message) !== undefined)
    return new Map(placed.map(({ message }, i) => [message, i]))
  })

/** How far a subscriber had read on each path at some time. */
interface Reached {
  readonly at: number
  readonly far: readonly number[]
}

/** How far a subscriber has read, and where it was told of gaps. */
class Progress {
  readonly #index: HistoryIndex
  readonly #paths: readonly Path[]
  readonly #gaps: Reached[] = []
  /** The last message that it received on each path. */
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

  /** True if the subscriber should have received this message: it started before and has read past it. */
  covers(message: Message): boolean {
    const { channels, basedAt, complete } = this.chain
    if (!message.channels.some((channel) => channels.has(channel)) || basedAt > message.sentAt) return false
    return complete || this.#isPast(message, this.#far)
  }

  /**
   * True if a reported gap may contain this message, because it was published by then and not passed before.
   * The next message does not mark the end of the gap: another channel may keep older messages. After a split,
   * positions prove little, either.
   */
  hasGapFor(message: Message): boolean {
    const { periods } = this.#index
    return this.#gaps.some(
      ({ at, far }) =>
        message.sentAt <= at && (!this.#isPast(message, far) || !periods.isConnected(message.sentAt, at)),
    )
  }

  /** True if the message was gone before this subscriber had a cursor. It then hears of no gap. */
  beganTooLate({ sentAt }: Message): boolean {
    const { basedAt, firstAt } = this.chain
    const { periods } = this.#index
    const isWiped = periods.wipes.some(({ from, to }) => sentAt < to && from < firstAt)
    return !Number.isFinite(basedAt) && (isWiped || periods.deaths(sentAt, firstAt).length >= deadKept)
  }

  /** True if some subscriber received this message before one of those in `far`. */
  #isPast({ name }: Message, far: readonly number[]): boolean {
    return this.#paths.some((path, i) => (path.get(name) ?? Number.POSITIVE_INFINITY) < (far[i] ?? -1))
  }
}

/**
 * True if all nodes that confirmed this message were killed before the cluster was complete again.
 * Their names are unknown, except for the node that was asked. The number of copies is known.
 */
export const diedWithAll = (index: HistoryIndex, message: Message): boolean => {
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
const diedWithShowers = (index: HistoryIndex, shown: readonly Deliver[]): boolean =>
  shown.every(({ node, at }) => index.periods.dead(at, index.periods.connectedAfter(at)).has(node))

const whatOf = (message: Message, progress: Progress, shown: readonly Deliver[]): Violation => {
  const { name } = progress.chain
  const [first] = shown
  const others = first ? `, which ${first.subscriber} got from ${first.node} at ${secondsOf(first.at)}` : ''
  const [attempt] = message.acknowledged
  const acknowledged = attempt
    ? `, acknowledged by ${attempt.sent.node} at ${secondsOf(attempt.result.at)} (${attempt.result.copies} copies)`
    : ''
  return {
    kind: first ? 'unsignalled gap' : 'lost',
    at: first?.at ?? attempt?.result.at ?? message.sentAt,
    what: `${name} never received ${message.name}${acknowledged}${others}, and was not told of a gap`,
    messages: [message.name],
    subscriber: name,
  }
}

/** Every message that was acknowledged or delivered reaches all its subscribers, or they are told of a gap. */
export const losses = (index: HistoryIndex): Finding => {
  const paths = pathsOf(index)
  const progresses = [...index.subscribers.values()].map((chain) => new Progress(index, chain, paths))
  const violations: Violation[] = []
  let checked = 0
  let died = 0
  let reported = 0
  let evicted = 0
  for (const message of index.messages.values()) {
    const shown = progresses.flatMap(({ chain }) => chain.of.get(message.name)?.[0] ?? [])
    const { acknowledged } = message
    if (acknowledged.length === 0 && shown.length === 0) continue
    const covering = progresses.filter((progress) => progress.covers(message))
    checked += covering.length
    const missing = covering.filter(({ chain }) => !chain.of.has(message.name))
    const unreported = missing.filter((progress) => !progress.hasGapFor(message))
    const silent = unreported.filter((progress) => !progress.beganTooLate(message))
    reported += missing.length - unreported.length
    evicted += unreported.length - silent.length
    if (silent.length === 0) continue
    const hasDied = acknowledged.length > 0 ? diedWithAll(index, message) : diedWithShowers(index, shown)
    // After the death of all members, no cursor is known any more, so every subscriber must hear of a gap.
    const isWiped = index.periods.wipes.some(({ to }) => message.sentAt < to)
    if (hasDied && !isWiped && !index.start.hasMajority) died++
    else violations.push(...silent.map((progress) => whatOf(message, progress, shown)))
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

/** The default of `--observer-lag`, the time in which members notice a fault, and the time limit of a poll. */
const deafMs = 10_000 + 4000 + 2500

/** A node that answers a poll with no message has all that was acknowledged long enough ago, on its side. */
export const deafness = ({ subscribers, messages, periods }: HistoryIndex): Finding => {
  const violations: Violation[] = []
  let checked = 0
  for (const { name: subscriber, ends, deliveries } of subscribers.values())
    for (const { message: name, at } of deliveries) {
      const { sentAt = 0, acknowledgedAt = at } = messages.get(name) ?? {}
      const end = at > acknowledgedAt + deafMs ? ends.findLast((each) => each.at < at) : undefined
      checked++
      if (!end || end.at <= acknowledgedAt + deafMs || !periods.isConnected(sentAt, end.at)) continue
      const what = `${end.node} told ${subscriber} at ${secondsOf(end.at)} that it has nothing more, and lacked ${name}`
      violations.push({ kind: 'ready and deaf', at: end.at, what, messages: [name], subscriber })
    }
  return { checked, violations }
}
