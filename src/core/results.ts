import { internalError, type Refusal } from './errors.js'
import type { NodeId } from './log/node-id.js'
import type { ForwardId } from './peer-messages.js'
import type {
  Answer,
  DeliveredMessage,
  Effect,
  GapReason,
  HistogramData,
  Outcome,
  Poll,
  Publish,
  Publisher,
  Report,
  Subscriber,
} from './protocol.js'

/** In milliseconds. */
const boundsMs: readonly number[] = [0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

export class Histogram {
  readonly #counts = new Array<number>(boundsMs.length + 1).fill(0)
  #sum = 0

  add(ms: number): void {
    let i = 0
    while (i < boundsMs.length && ms > (boundsMs[i] ?? 0)) i++
    this.#counts[i] = (this.#counts[i] ?? 0) + 1
    this.#sum += ms
  }

  data(): HistogramData {
    return { bounds: boundsMs, counts: [...this.#counts], sum: this.#sum }
  }
}

/** An observer that waits for the outcome of a publish. */
export class ForwardedPublisher {
  constructor(
    /** The outcome goes back over the link to this node. */
    readonly peer: NodeId,
    readonly id: ForwardId,
  ) {}
}

/** The core itself, when it publishes leases and lists. */
export class OwnPublisher {
  constructor(readonly settle: () => void) {}
}

/** Sends the results of requests, and counts them. */
export class Results {
  /** The time of the current step, by the monotonic clock. */
  nowMs = 0
  /** What the current step has done for subscribers. One unit is a record that was passed, or a name that was compared. */
  work = 0
  readonly counters = {
    published: 0,
    committed: 0,
    duplicates: 0,
    delivered: 0,
    delivered_to_streams: 0,
    evicted: 0,
    gaps: 0,
    gaps_unknown_origin: 0,
    gaps_other_log: 0,
  }
  /** From a publish to its result. */
  readonly publishTimes = new Histogram()
  /** From the acceptance of a message on any node to its delivery here, by the clocks of both machines. */
  readonly deliveryTimes = new Histogram()

  constructor(readonly emit: (effect: Effect) => void) {}

  report(event: string, detail: NonNullable<Report['detail']>): void {
    this.emit({ type: 'report', report: { event, detail } })
  }

  /**
   * Logs a bug that one request or message has caused, and fails the requests of these subscribers. Such a bug must not
   * stop the node: clients fail over, and all members apply the same messages, so it would stop every node.
   */
  contain(error: unknown, subscribers: readonly Subscriber[] = []): void {
    this.report('request_failed', { error: error instanceof Error ? error.stack : String(error) })
    for (const subscriber of subscribers) this.emit({ type: 'refuse', subscriber, ...internalError })
  }

  /** The peer breaks the protocol. */
  hangup(peer: NodeId, reason: string): void {
    this.emit({ type: 'hangup', peer, code: 4400, reason })
  }

  refuse(request: Poll | Publish, { code, reason, limit }: Refusal): void {
    if (request.type === 'poll') this.emit({ type: 'refuse', subscriber: request.subscriber, code, reason, limit })
    else this.published(request.publisher, { ok: false, code, reason, unknown: false, limit })
  }

  /** `sinceMs`: when the publish was received. */
  published(publisher: Publisher, outcome: Outcome, sinceMs = this.nowMs): void {
    if (publisher instanceof OwnPublisher) {
      publisher.settle()
      return
    }
    if (outcome.ok) {
      this.publishTimes.add(this.nowMs - sinceMs)
      if (outcome.duplicates.includes(true)) this.counters.duplicates++
    }
    if (publisher instanceof ForwardedPublisher) {
      const { peer, id } = publisher
      this.emit({ type: 'send', to: [peer], message: { type: 'forwarded', ...id, outcome } })
    } else this.emit({ type: 'published', publisher, outcome })
  }

  /** Makes an answer and counts its gap. `oldest`: the id of the oldest message that can still be read. */
  makeAnswer(messages: readonly DeliveredMessage[], cursor: string, reason?: GapReason, oldest?: string): Answer {
    if (reason === undefined) return { messages, cursor }
    this.counters.gaps++
    if (reason === 'unknown_origin') this.counters.gaps_unknown_origin++
    if (reason === 'other_log') this.counters.gaps_other_log++
    return { messages, cursor, gap: oldest === undefined ? { reason } : { reason, oldest } }
  }

  /** Answers polls. */
  answer(subscribers: readonly Subscriber[], answer: Answer, isStream = false): void {
    this.#count(subscribers, answer, isStream)
    this.emit({ type: 'answer', subscribers, answer })
  }

  /** Sends messages to open streams. */
  push(subscribers: readonly Subscriber[], answer: Answer): void {
    this.#count(subscribers, answer, true)
    this.emit({ type: 'push', subscribers, answer })
  }

  #count(subscribers: readonly Subscriber[], { messages }: Answer, isStream: boolean): void {
    const count = messages.length * subscribers.length
    this.counters.delivered += count
    if (isStream) this.counters.delivered_to_streams += count
  }
}
