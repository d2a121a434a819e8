// The interface through which the core's modules report the results of client requests. Each result becomes an effect,
// and is counted for the metrics.
import { internalError, type Refusal } from '../shared/errors.js'
import { missing } from '../shared/missing.js'
import type { Report } from '../shared/report.js'
import type { NodeId } from './log/node-id.js'
import type { CounterValues } from './metric-names.js'
import type { CoreOptions } from './options.js'
import type { ForwardId } from './peer-messages.js'
import type { HistogramData } from './status.js'
import type {
  DeliveredEphemeral,
  DeliveredMessage,
  Delivery,
  Effect,
  GapReason,
  Outcome,
  Publish,
  PublishEphemeral,
  Publisher,
  Subscribe,
  Subscriber,
} from './step.js'

/** The upper bounds of the buckets of the latency histograms, in milliseconds. */
const boundsMs: readonly number[] = [0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

/** The close code for a link whose peer has violated the protocol. */
const protocolViolationCode = 4400

/** Returns the number of a delivery's messages, both ordinary and ephemeral. */
export const countMessages = ({ messages, ephemeral }: Delivery): number => messages.length + (ephemeral?.length ?? 0)

/** Counts latencies in the buckets of `boundsMs`, for the metrics. */
export class Histogram {
  readonly #counts = new Array<number>(boundsMs.length + 1).fill(0)
  #sum = 0

  /** Counts `count` measurements of this duration, in the first bucket whose upper bound is at least `ms`. */
  add(ms: number, count = 1): void {
    let bucket = 0
    while (bucket < boundsMs.length && ms > (boundsMs[bucket] ?? missing())) bucket++
    this.#counts[bucket] = (this.#counts[bucket] ?? missing()) + count
    this.#sum += ms * count
  }

  data(): HistogramData {
    return { bounds: boundsMs, counts: [...this.#counts], sum: this.#sum }
  }
}

/**
 * Represents the client of a publish that an observer has forwarded. The outcome of the publish is sent back to that
 * observer.
 */
export class ForwardedPublisher {
  constructor(
    /** The node that has forwarded this publish, and to which the publish's outcome is sent back. */
    readonly peer: NodeId,
    readonly id: ForwardId,
  ) {}
}

/** Represents the publisher when the core itself publishes presence leases and member lists. */
export class OwnPublisher {
  readonly isInProcess = true

  constructor(readonly settle: (isStored: boolean) => void) {}
}

/** Turns the results of polls and publishes into effects, and counts the results for the metrics. */
export class Results {
  /** The time of the current step, by the monotonic clock. */
  nowMs = 0
  /**
   * A measure of the CPU work that the current engine step has spent on subscribers. One unit is one record skipped
   * during a read, or one channel name compared.
   */
  work = 0
  readonly counters = {
    published: 0,
    committed: 0,
    duplicates: 0,
    ephemeral_published: 0,
    ephemeral_dropped: 0,
    delivered: 0,
    delivered_to_streams: 0,
    evicted: 0,
    gaps: 0,
    gaps_unknown_cursor: 0,
    gaps_log_replaced: 0,
    gaps_data_lost: 0,
    gaps_purged: 0,
  } satisfies CounterValues
  /** The latency from receiving a publish to sending its result. */
  readonly publishTimes = new Histogram()
  /**
   * The latency from a message's acceptance at any node to its commit at this node. The measurement depends on the
   * clocks of both machines.
   */
  readonly deliveryTimes = new Histogram()

  #hasStepped = false
  #staleBeforeMs = Number.NEGATIVE_INFINITY

  constructor(readonly emit: (effect: Effect) => void) {}

  /** Starts a step at this time of the monotonic clock. */
  begin(nowMs: number, { stalePauseMs, pauseBacklogMs }: CoreOptions): void {
    const wasPaused = this.#hasStepped && nowMs - this.nowMs > stalePauseMs
    if (wasPaused) this.#staleBeforeMs = nowMs + pauseBacklogMs
    this.#hasStepped = true
    this.nowMs = nowMs
    this.work = 0
  }

  /**
   * True if a publish that was received at `sinceMs` may have waited during a pause of this node. Its client may have
   * given up and written a newer value elsewhere, which this publish would overwrite. A publisher in the same process
   * was paused too, and so has done nothing else meanwhile.
   */
  isStale(publisher: Publisher, sinceMs: number): boolean {
    return sinceMs < this.#staleBeforeMs && !('isInProcess' in publisher)
  }

  report(event: Report['event'], detail: NonNullable<Report['detail']>): void {
    this.emit({ type: 'report', report: { event, detail } })
  }

  /**
   * Logs an exception that one request or message has caused, and fails the requests of these subscribers, instead of
   * crashing the node. A crash would spread through the cluster, because clients retry at other nodes and all nodes
   * process the same messages.
   */
  reportInternalError(error: unknown, subscribers: readonly Subscriber[] = []): void {
    this.report('request_failed', { error: error instanceof Error ? error.stack : String(error) })
    for (const subscriber of subscribers) this.emit({ type: 'refuse', subscriber, ...internalError })
  }

  /** Stops the node, because one of the invariants in core/mesh/README.md does not hold. */
  stopBroken(invariant: string): void {
    this.report('invariant_broken', { invariant })
    this.emit({ type: 'stop', reason: `an invariant is broken: ${invariant}`, isBroken: true })
  }

  /** Closes the link to a peer that has violated the protocol. */
  disconnect(peer: NodeId, reason: string): void {
    this.emit({ type: 'hangup', peer, code: protocolViolationCode, reason })
  }

  /** Refuses a poll or a publish. For a publish, the outcome says that nothing was stored. */
  refuse(request: Subscribe | Publish | PublishEphemeral, { code, reason, limit, errors }: Refusal): void {
    if (request.type === 'subscribe') {
      this.emit({ type: 'refuse', subscriber: request.subscriber, code, reason, limit })
    } else {
      this.settlePublish(request.publisher, {
        ok: false,
        code,
        reason,
        unknown: false,
        limit,
        ...(errors && { errors }),
      })
    }
  }

  /** Sends a publisher its outcome. `sinceMs` is when the publish was received, for the latency histogram. */
  settlePublish(publisher: Publisher, outcome: Outcome, sinceMs = this.nowMs): void {
    if (publisher instanceof OwnPublisher) {
      publisher.settle(outcome.ok)
      return
    }
    if (outcome.ok) {
      this.publishTimes.add(this.nowMs - sinceMs)
      if (outcome.duplicates.includes(true)) this.counters.duplicates++
    }
    if (publisher instanceof ForwardedPublisher) {
      const { peer, id } = publisher
      this.emit({ type: 'send', to: [peer], message: { type: 'forwarded', ...id, outcome } })
    } else {
      this.emit({ type: 'published', publisher, outcome })
    }
  }

  /**
   * Creates a delivery for subscribers. If `reason` is given, the delivery reports a gap, which is also counted for the
   * metrics. `oldest` is the id of the oldest message that can still be read.
   */
  buildDelivery(messages: readonly DeliveredMessage[], cursor: string, reason?: GapReason, oldest?: string): Delivery {
    if (reason === undefined) return { messages, cursor }
    this.counters.gaps++
    if (reason !== 'evicted') this.counters[`gaps_${reason}`]++
    return { messages, cursor, gap: oldest === undefined ? { reason } : { reason, oldest } }
  }

  /**
   * Sends one page of messages to these subscribers. For a long poll, the page is the response. For a push
   * subscription, it is the next part of the messages that the subscriber has missed.
   */
  sendPage(subscribers: readonly Subscriber[], delivery: Delivery, isPush = false): void {
    this.#count(subscribers, delivery, isPush)
    this.emit({ type: 'page', subscribers, delivery })
  }

  /** Pushes new messages to the push subscriptions that have caught up. */
  push(subscribers: readonly Subscriber[], delivery: Delivery): void {
    this.#count(subscribers, delivery, true)
    this.emit({ type: 'push', subscribers, delivery })
  }

  /** Pushes ephemeral messages, which leave the cursors of these subscriptions as they are. */
  pushEphemeral(subscribers: readonly Subscriber[], ephemeral: readonly DeliveredEphemeral[]): void {
    const delivery = { messages: [], ephemeral, cursor: '' }
    this.#count(subscribers, delivery, true)
    this.emit({ type: 'ephemeral', subscribers, delivery })
  }

  #count(subscribers: readonly Subscriber[], delivery: Delivery, isPush: boolean): void {
    const count = countMessages(delivery) * subscribers.length
    this.counters.delivered += count
    if (isPush) this.counters.delivered_to_streams += count
  }
}
