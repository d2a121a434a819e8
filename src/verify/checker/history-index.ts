// Indexes a recorded history by message and by subscriber, and derives one global order from what the subscribers saw.
// All rules of the checker work on this index. It uses nothing but the records, so a saved history can be checked again
// later.
import { parseCursor } from '../../core/log/cursor.js'
import { missing } from '../../core/log/missing.js'
import { ConnectedPeriods } from './connected-periods.js'
import type {
  Deliver,
  Done,
  EndEvent,
  Failed,
  GapEvent,
  HistoryRecord,
  MemberChange,
  MemberList,
  PositionEvent,
  PublishEvent,
  ReadStart,
  ResultEvent,
  Start,
  SubscribeEvent,
} from './history.js'

export interface PublishAttempt {
  readonly sent: PublishEvent
  /** The attempt's result, or undefined if the history ends before one was recorded. */
  result: ResultEvent | undefined
}

/** A message and all attempts to publish it. */
export class CheckedMessage {
  readonly attempts: PublishAttempt[] = []

  constructor(
    readonly name: string,
    /** The message's index among all messages of the run, ordered by the time of their first publish attempt. */
    readonly index: number,
    readonly publisher: string,
    /** The channels that the message was published to, in alphabetical order. */
    readonly channels: readonly string[],
    readonly sum: string,
  ) {}

  get sentAt(): number {
    return this.attempts[0]?.sent.at ?? missing()
  }

  /**
   * The time at which the last publish attempt finished. An attempt without a result counts with the time when it was
   * sent.
   */
  get settledAt(): number {
    return Math.max(...this.attempts.map(({ sent, result }) => result?.at ?? sent.at))
  }

  get acknowledged(): readonly (PublishAttempt & { readonly result: ResultEvent })[] {
    return this.attempts.filter(
      (each): each is PublishAttempt & { result: ResultEvent } => each.result?.outcome === 'acknowledged',
    )
  }

  /** Time of the first acknowledgement. */
  get acknowledgedAt(): number {
    return this.acknowledged[0]?.result.at ?? Number.POSITIVE_INFINITY
  }

  /** True if every attempt was certainly refused. */
  get isRefused(): boolean {
    return this.attempts.every(({ result }) => result?.outcome === 'refused')
  }

  /** The attempts that were not certainly refused, and so may have stored the message. */
  get chances(): readonly PublishAttempt[] {
    return this.attempts.filter(({ result }) => result?.outcome !== 'refused')
  }
}

/** Everything that one subscriber received. */
export class SubscriberHistory {
  readonly name: string
  readonly channels: ReadonlySet<string>
  readonly hasPattern: boolean
  readonly events: (Deliver | GapEvent)[] = []
  /** This subscriber's deliveries of each message, by message name. More than one delivery is a duplicate. */
  readonly of = new Map<string, Deliver[]>()
  /** The subscriber must receive messages published from this time on. */
  basedAt: number
  /** True if the subscriber received the final message of each of its channels. */
  complete = false
  hops = 0
  /** When the subscriber first received a cursor. */
  firstAt = Number.POSITIVE_INFINITY
  /** The responses in which a node told this subscriber that it had no further messages. */
  readonly ends: PositionEvent[] = []

  constructor({ subscriber, channels, pattern, from }: SubscribeEvent, own: boolean) {
    this.name = subscriber
    this.channels = new Set(channels)
    this.hasPattern = pattern !== undefined
    // Expect every message of the run only if the subscriber reads from `earliest` and nobody else uses the nodes. On
    // shared nodes, older messages may have been evicted.
    this.basedAt = from === 'earliest' && own ? Number.NEGATIVE_INFINITY : Number.POSITIVE_INFINITY
  }

  get deliveries(): readonly Deliver[] {
    return this.events.filter((event) => event.type === 'deliver')
  }

  get gaps(): readonly GapEvent[] {
    return this.events.filter((event) => event.type === 'gap')
  }

  add(line: ReadStart | PositionEvent | Deliver | GapEvent | Failed | Done): void {
    if (line.type === 'read') this.hops++
    if (line.type === 'done') this.complete = line.complete
    if (line.type === 'read' || line.type === 'done' || line.type === 'failed') return
    if (this.basedAt === Number.POSITIVE_INFINITY) this.basedAt = line.at
    this.firstAt = Math.min(this.firstAt, line.at)
    if (line.type === 'position' && line.isEnd) this.ends.push(line)
    if (line.type === 'position') return
    this.events.push(line)
    if (line.type === 'gap') return
    const before = this.of.get(line.message)
    if (before) before.push(line)
    else this.of.set(line.message, [line])
  }
}

/**
 * Returns the first delivery of each message to one subscriber, in order. Deliveries marked `late` (out of order after
 * a network partition) are left out. All subscribers must agree on this order.
 */
export const sequenceOf = (chain: SubscriberHistory): readonly Deliver[] =>
  [...chain.of.values()].flatMap(([first]) => (first && !first.late ? [first] : []))

interface DeliveryVertex {
  readonly first: Deliver
  readonly next: Set<string>
  before: number
}

/**
 * A global order of all messages that agrees with the order seen by every subscriber, if such an order exists.
 * Otherwise, contradictions are resolved by the time of delivery, so that the other messages can still be checked.
 */
class OrderGraph {
  readonly #ranks = new Map<string, number>()
  readonly #vertices = new Map<string, string>()
  /**
   * A delivery that lies on a cycle in the combined order of all subscribers, if their orders contradict each other.
   */
  readonly circle: Deliver | undefined

  /**
   * Builds the graph from each subscriber's deliveries. `vertexOf` returns the name of a delivery's vertex, or
   * undefined to leave the message out. Messages that may arrive in any order share one vertex.
   */
  constructor(chains: readonly SubscriberHistory[], vertexOf: (delivery: Deliver) => string | undefined) {
    const vertices = new Map<string, DeliveryVertex>()
    for (const chain of chains) this.#add(vertices, sequenceOf(chain), vertexOf)
    let ready = [...vertices].filter(([, { before }]) => before === 0).map(([name]) => name)
    while (vertices.size > 0) {
      if (ready.length === 0) {
        const [name, { first }] = [...vertices].reduce((a, b) => (b[1].first.at < a[1].first.at ? b : a))
        this.circle ??= first
        ready = [name]
      }
      ready = ready.flatMap((name) => this.#take(vertices, name))
    }
  }

  /**
   * Returns a message's rank in the global order. Returns undefined if the message was never delivered, or was
   * delivered only with the `late` (out of order) mark.
   */
  of(message: string): number | undefined {
    const vertex = this.#vertices.get(message)
    return vertex === undefined ? undefined : this.#ranks.get(vertex)
  }

  #add(
    vertices: Map<string, DeliveryVertex>,
    sequence: readonly Deliver[],
    vertexOf: (delivery: Deliver) => string | undefined,
  ): void {
    let last: DeliveryVertex | undefined
    for (const first of sequence) {
      const name = this.#vertices.get(first.message) ?? vertexOf(first)
      if (name === undefined) continue
      this.#vertices.set(first.message, name)
      const vertex = vertices.get(name) ?? { first, next: new Set<string>(), before: 0 }
      vertices.set(name, vertex)
      if (last && last !== vertex && !last.next.has(name)) {
        last.next.add(name)
        vertex.before++
      }
      last = vertex
    }
  }

  /**
   * Removes a vertex from the graph, and returns the vertices that have no predecessor any more (a step of Kahn's
   * topological sort).
   */
  #take(vertices: Map<string, DeliveryVertex>, name: string): readonly string[] {
    const vertex = vertices.get(name)
    if (!vertex) return []
    this.#ranks.set(name, this.#ranks.size)
    vertices.delete(name)
    return [...vertex.next].filter((next) => {
      const other = vertices.get(next)
      if (other) other.before--
      return other?.before === 0
    })
  }
}

/**
 * The maximum number of origins (node processes that accept messages) in a cursor that the checker parses. Each start
 * of a node adds one origin.
 */
const originsMax = 1000

/**
 * A recorded history, indexed by message and by subscriber. If two publishers use the same message name, the message is
 * attributed to the first.
 */
export class HistoryIndex {
  readonly start: Start
  readonly end: EndEvent | undefined
  readonly messages = new Map<string, CheckedMessage>()
  readonly subscribers = new Map<string, SubscriberHistory>()
  readonly presenceLines: readonly (MemberChange | MemberList)[]
  readonly periods: ConnectedPeriods
  readonly order: OrderGraph

  constructor(lines: readonly HistoryRecord[]) {
    const [start] = lines
    if (start?.type !== 'start') throw new SyntaxError('the first record must have the type start')
    this.start = start
    this.end = lines.find((line) => line.type === 'end')
    this.presenceLines = lines.filter((line) => line.type === 'member' || line.type === 'members')
    this.periods = new ConnectedPeriods(lines, start)
    for (const line of lines) this.#add(line)
    this.order = this.#buildOrder([...this.subscribers.values()])
  }

  /** All deliveries to all subscribers. */
  get deliveries(): readonly Deliver[] {
    return [...this.subscribers.values()].flatMap(({ deliveries }) => deliveries)
  }

  /**
   * Builds the graph of the delivery order. Messages that have equal Lamport timestamps and were published around a
   * network partition share one vertex, because nodes may legitimately order them differently after the partition has
   * healed.
   */
  #buildOrder(subscribers: readonly SubscriberHistory[]): OrderGraph {
    const times = new Map<string, number | undefined>()
    const splitTimes = new Set<number | undefined>()
    for (const { message: name, id } of subscribers.flatMap(sequenceOf)) {
      const message = this.messages.get(name)
      if (!message || times.has(name) || this.mayHaveTwoIds(message)) continue
      const time = parseCursor(id, originsMax)?.time
      times.set(name, time)
      if (time !== undefined && !this.periods.isConnected(message.sentAt, message.settledAt)) splitTimes.add(time)
    }
    return new OrderGraph(subscribers, ({ message }) => {
      if (!times.has(message)) return undefined
      return splitTimes.has(times.get(message)) ? `at ${times.get(message)}` : message
    })
  }

  /**
   * True if `id` and `other` can be ids of the same message. An id doubles as a cursor, so `id` may be further ahead
   * than `other` if its subscriber had already received more messages.
   */
  covers(id: string, other: string): boolean {
    const [mine, theirs] = [parseCursor(id, originsMax), parseCursor(other, originsMax)]
    if (!mine || !theirs || mine.time !== theirs.time) return id === other
    return theirs.origins.every(
      (origin, i) => (mine.seqs[mine.origins.indexOf(origin)] ?? 0) >= (theirs.seqs[i] ?? missing()),
    )
  }

  /**
   * True if both sides of a network partition may have accepted the message, which then has two ids and arrives twice.
   * This requires at least two publish attempts that were not refused, and a possible partition between them.
   */
  mayHaveTwoIds(message: CheckedMessage): boolean {
    return message.chances.length > 1 && !this.periods.isConnected(message.sentAt, message.settledAt)
  }

  #add(line: HistoryRecord): void {
    if (line.type === 'publish') this.#message(line).attempts.push({ sent: line, result: undefined })
    else if (line.type === 'result') {
      const attempt = this.messages.get(line.message)?.attempts.find(({ sent }) => sent.try === line.try)
      if (attempt) attempt.result ??= line
    } else if (line.type === 'subscribe')
      this.subscribers.set(line.subscriber, new SubscriberHistory(line, this.start.own))
    else if ('subscriber' in line) this.subscribers.get(line.subscriber)?.add(line)
  }

  #message({ message: name, publisher, channel, also, sum }: PublishEvent): CheckedMessage {
    const channels = also === undefined ? [channel] : [channel, also].sort()
    const message = this.messages.get(name) ?? new CheckedMessage(name, this.messages.size, publisher, channels, sum)
    this.messages.set(name, message)
    return message
  }
}
