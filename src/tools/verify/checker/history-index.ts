// Indexes the event log of a test run by message and by subscriber. All correctness checks work on this index. It needs
// nothing but the log, so a saved log can be checked again later.
import { missing } from '../../../shared/missing.js'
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
  /** The result of this publish attempt, or undefined if the test's event log ends before a result was recorded. */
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

  /**
   * True if a node explicitly refused every attempt to publish this message, so that the message cannot have been
   * stored.
   */
  get isRefused(): boolean {
    return this.attempts.every(({ result }) => result?.outcome === 'refused')
  }

  /**
   * The publish attempts that may have stored the message: all attempts except those that a node explicitly refused.
   */
  get possibleAttempts(): readonly PublishAttempt[] {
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
  readonly deliveriesByMessage = new Map<string, Deliver[]>()
  /** The subscriber must receive messages published from this time on. */
  subscribedAt: number
  /** True if the subscriber received the final message that the test publishes to each of its channels. */
  complete = false
  /** How often the subscriber has started to read at a node. */
  hops = 0
  /** When the subscriber first received a cursor. */
  firstAt = Number.POSITIVE_INFINITY
  /** The responses in which a node told this subscriber that it was caught up, with no further messages to deliver. */
  readonly ends: PositionEvent[] = []

  constructor({ subscriber, channels, pattern, from }: SubscribeEvent, own: boolean) {
    this.name = subscriber
    this.channels = new Set(channels)
    this.hasPattern = pattern !== undefined
    // A subscriber must receive all messages of the test only if it subscribes from `earliest` and the cluster has no
    // other users. Other users' traffic could evict the older messages.
    this.subscribedAt = from === 'earliest' && own ? Number.NEGATIVE_INFINITY : Number.POSITIVE_INFINITY
  }

  get deliveries(): readonly Deliver[] {
    return this.events.filter((event) => event.type === 'deliver')
  }

  /** The first delivery of each message, in order. All subscribers must agree on this order. */
  get firstDeliveries(): readonly Deliver[] {
    return [...this.deliveriesByMessage.values()].flatMap(([first]) => first ?? [])
  }

  get gaps(): readonly GapEvent[] {
    return this.events.filter((event) => event.type === 'gap')
  }

  /** Updates this subscriber's progress and its lists of received events with one history record. */
  add(line: ReadStart | PositionEvent | Deliver | GapEvent | Failed | Done): void {
    if (line.type === 'read') this.hops++
    if (line.type === 'done') this.complete = line.complete
    if (line.type === 'read' || line.type === 'done' || line.type === 'failed') return

    // Each of the remaining events gives the subscriber a cursor.
    if (this.subscribedAt === Number.POSITIVE_INFINITY) this.subscribedAt = line.at
    this.firstAt = Math.min(this.firstAt, line.at)
    if (line.type === 'position' && line.isEnd) this.ends.push(line)
    if (line.type === 'position') return

    this.events.push(line)
    if (line.type === 'gap') return

    const before = this.deliveriesByMessage.get(line.message)
    if (before) before.push(line)
    else this.deliveriesByMessage.set(line.message, [line])
  }
}

/**
 * The event log of a test run, indexed by message and by subscriber. If two publishers use the same message name, the
 * message is attributed to the first publisher.
 */
export class HistoryIndex {
  readonly start: Start
  readonly end: EndEvent | undefined
  readonly messages = new Map<string, CheckedMessage>()
  readonly subscribers = new Map<string, SubscriberHistory>()
  readonly presenceLines: readonly (MemberChange | MemberList)[]
  readonly periods: ConnectedPeriods

  /** Indexes the records of a history. Throws SyntaxError if the first record is not the `start` record. */
  constructor(lines: readonly HistoryRecord[]) {
    const [start] = lines
    if (start?.type !== 'start') throw new SyntaxError('the first record must have the type start')
    this.start = start
    this.end = lines.find((line) => line.type === 'end')
    this.presenceLines = lines.filter((line) => line.type === 'member' || line.type === 'members')
    this.periods = new ConnectedPeriods(lines, start)
    for (const line of lines) this.#add(line)
  }

  /** All deliveries to all subscribers. */
  get deliveries(): readonly Deliver[] {
    return [...this.subscribers.values()].flatMap(({ deliveries }) => deliveries)
  }

  /** Files one history record under the message or the subscriber that it concerns. Other records are ignored. */
  #add(line: HistoryRecord): void {
    if (line.type === 'publish') this.#getOrCreateMessage(line).attempts.push({ sent: line, result: undefined })
    else if (line.type === 'result') {
      const attempt = this.messages.get(line.message)?.attempts.find(({ sent }) => sent.try === line.try)
      if (attempt) attempt.result ??= line
    } else if (line.type === 'subscribe')
      this.subscribers.set(line.subscriber, new SubscriberHistory(line, this.start.own))
    else if ('subscriber' in line) this.subscribers.get(line.subscriber)?.add(line)
  }

  #getOrCreateMessage({ message: name, publisher, channel, also, sum }: PublishEvent): CheckedMessage {
    const channels = also === undefined ? [channel] : [channel, also].sort()
    const message = this.messages.get(name) ?? new CheckedMessage(name, this.messages.size, publisher, channels, sum)
    this.messages.set(name, message)
    return message
  }
}
