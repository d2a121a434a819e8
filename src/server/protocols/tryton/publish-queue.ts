// Publishes the notifications of one Tryton database in the order in which they arrived.
import { lossTarget } from '../../../core/channels/names.js'
import { toMarkers } from '../../../core/channels/purges.js'
import type { Owned } from '../../../core/log/record.js'
import type { Effect, Outcome } from '../../../core/step.js'
import type { Report } from '../../../shared/report.js'
import type { NodeHandle, ResultHandler } from '../../http/node-handle.js'

export const publishQueueDefaults = {
  /** The maximum number of messages in one publish. */
  maxBatch: 500,
  /**
   * The maximum number of messages that are queued while the cluster accepts no publishes. Beyond this limit, the
   * oldest messages are dropped.
   */
  maxWaiting: 100_000,
  /**
   * A message that has waited this long is dropped, to avoid a duplicate: another node may already have published it,
   * and its idempotency key may have expired since.
   */
  staleMs: 150_000,
  retryMs: { first: 50, max: 2000 },
}

export type PublishQueueOptions = typeof publishQueueDefaults

/** What the queue needs: the node to publish to, the log and a clock. */
export interface PublishQueueDependencies {
  readonly node: Pick<NodeHandle, 'step' | 'draining'>
  readonly report: (report: Report) => void
  readonly now: () => number
  readonly tenant: string
  readonly options: PublishQueueOptions
}

type PublishFailure = Extract<Outcome, { ok: false }>

/** True for errors that a retry cannot fix, because the same message would fail again. */
const isFinal = ({ code }: PublishFailure): boolean => ['key_conflict', 'too_large', 'quota_exceeded'].includes(code)

/**
 * Publishes messages in order.
 * 1. Only one publish is in progress at a time, and messages that arrive meanwhile form the next batch. Nodes that
 *    receive the same notifications therefore publish them in the same order.
 * 2. A publish whose result is unknown is retried. The idempotency keys prevent duplicates.
 * 3. After a loss, a marker precedes the next message, and gives the tenant's subscribers a gap.
 */
export class PublishQueue implements ResultHandler {
  published = 0
  duplicates = 0
  dropped = 0
  #waiting: { readonly message: Owned; readonly atMs: number }[] = []
  /** The number of messages at the front of the queue that belong to the publish in progress. */
  #inProgress = 0
  /** True if a loss has yet to be marked. */
  #hasLoss = false
  /** True while the publish in progress is that of a marker. */
  #isMarking = false
  #batch: number
  #failures = 0
  #timer: NodeJS.Timeout | undefined
  #closed = false

  constructor(private readonly dependencies: PublishQueueDependencies) {
    this.#batch = dependencies.options.maxBatch
  }

  get size(): number {
    return this.#waiting.length
  }

  /** True from a loss until its marker is stored. */
  get owesGap(): boolean {
    return this.#hasLoss || this.#isMarking
  }

  /** Gives the tenant's subscribers a gap, because notifications may have been lost. */
  markLoss(): void {
    this.#hasLoss = true
    this.#publish()
  }

  /** Queues a message. If the queue is full, drops the oldest message that is not being published. */
  add(message: Owned): void {
    if (this.#closed) return
    this.#waiting.push({ message, atMs: this.dependencies.now() })
    if (this.#waiting.length > this.dependencies.options.maxWaiting) this.#drop(this.#inProgress, 1, 'too many wait')
    this.#publish()
  }

  /**
   * Handles the outcome of the publish in progress, and starts the next. A temporary error is retried later. After a
   * permanent error, a single message is dropped, and a batch is split.
   */
  settle(effect: Effect): void {
    if (effect.type !== 'published') return
    if (this.#isMarking) {
      this.#settleMarker(effect.outcome)
      return
    }

    const count = this.#inProgress
    this.#inProgress = 0
    if (effect.outcome.ok) this.#remove(count, effect.outcome.duplicates)
    else if (!isFinal(effect.outcome)) this.#retry()
    else if (count === 1) this.#drop(0, 1, effect.outcome.code)
    // One message of the batch is invalid. Publish the messages one at a time to find the invalid message.
    else this.#batch = 1
    this.#publish()
  }

  /** Retries the marker after a temporary error. A marker that is refused for good must not block the messages. */
  #settleMarker(outcome: Outcome): void {
    this.#isMarking = false
    if (!outcome.ok && !isFinal(outcome)) {
      this.#hasLoss = true
      this.#retry()
    }
    this.#publish()
  }

  /**
   * Stops publishing and discards the queued messages. They are not lost if other nodes listen to the database, because
   * those nodes receive and publish the same PostgreSQL notifications.
   */
  close(): void {
    this.#closed = true
    clearTimeout(this.#timer)
  }

  /** Removes the first `count` messages, which have been published. Returns to full batches once the queue is empty. */
  #remove(count: number, duplicates: readonly boolean[]): void {
    this.#waiting.splice(0, count)
    this.#failures = 0
    if (this.#batch === 1 && this.#waiting.length === 0) this.#batch = this.dependencies.options.maxBatch
    const duplicateCount = duplicates.filter(Boolean).length
    this.duplicates += duplicateCount
    this.published += count - duplicateCount
  }

  /** Schedules the next publish after a delay that doubles with each failure. */
  #retry(): void {
    const { first, max } = this.dependencies.options.retryMs
    const ms = Math.min(max, first * 2 ** this.#failures)
    this.#failures++
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      this.#publish()
    }, ms)
  }

  /** Publishes the next batch, unless a publish or a retry is pending, or the node is stopping. */
  #publish(): void {
    const isStopping = this.#closed || this.dependencies.node.draining
    const isWaiting = this.#inProgress > 0 || this.#isMarking || this.#timer !== undefined
    if (isStopping || isWaiting) return

    this.#expire()
    if (this.#hasLoss) {
      this.#publishMarker()
      return
    }

    const messages = this.#waiting.slice(0, this.#batch).map(({ message }) => message)
    if (messages.length === 0) return
    this.#inProgress = messages.length
    this.dependencies.node.step({ type: 'publish', publisher: this, messages, minReplicas: 1 })
  }

  #publishMarker(): void {
    const { node, tenant } = this.dependencies
    this.#hasLoss = false
    this.#isMarking = true
    const messages = toMarkers({ tenant, channels: [lossTarget] })
    node.step({ type: 'publish', publisher: this, messages, minReplicas: 1 })
  }

  /** Drops the messages at the front of the queue that have waited longer than `staleMs`. */
  #expire(): void {
    const cutoffMs = this.dependencies.now() - this.dependencies.options.staleMs
    const firstFresh = this.#waiting.findIndex(({ atMs }) => atMs >= cutoffMs)
    const staleCount = firstFresh < 0 ? this.#waiting.length : firstFresh
    if (staleCount > 0) this.#drop(0, staleCount, 'they waited too long')
  }

  /** Drops `count` messages from index `from` on. Only the first drop is logged. */
  #drop(from: number, count: number, why: string): void {
    this.#waiting.splice(from, count)
    if (this.dropped === 0) this.dependencies.report({ event: 'notifications_dropped', detail: { reason: why } })
    this.dropped += count
    this.#hasLoss = true
  }
}
