// Delays the first read of a subscriber until this node has committed every message that was acknowledged before it.
//
// A publish is acknowledged once all members hold it, but each member commits it only when it has learned that. So a
// read waits for the records that a member held when the read arrived, like `ReadIndex` in etcd's Raft. A member knows
// those records itself, and an observer asks its source with a ping.
import type { Now } from '../log/hybrid-logical-clock.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { LogEnd } from '../log/record.js'
import type { Results } from '../results.js'
import type { Subscriber } from '../step.js'
import type { Tombstones } from './tombstones.js'

/**
 * The longest delay of a read, unless it has `barrierRetries`. While a member is stalled, nothing is committed, and
 * reads must not wait forever.
 */
export const barrierMs = 1000

interface WaitingRead {
  readonly sinceMs: number
  /** When the read times out. */
  untilMs: number
  retries: number
  /** The records to wait for. Undefined until an observer's source has named them. */
  ends: readonly LogEnd[] | undefined
}

export class ReadBarrier {
  /** The waiting reads, in the order in which they time out. */
  readonly reads = new Map<Subscriber, WaitingRead>()
  /** When the latest read arrived. */
  latestMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly log: { now: Now; orderedLog: LamportOrderedLog; tombstones: Tombstones; results: Results },
  ) {}

  /** When `resumeDue` is next due. */
  get nextMs(): number {
    if (this.reads.size === 0) return Number.POSITIVE_INFINITY
    const [first] = this.reads.values()
    return first ? this.#dueMs(first) : Number.POSITIVE_INFINITY
  }

  /** Returns when a waiting read may continue: immediately if its records are committed, and else at its timeout. */
  #dueMs({ sinceMs, untilMs, ends }: WaitingRead): number {
    const { orderedLog, tombstones } = this.log
    const isCommitted = ([id, seq]: LogEnd) => (orderedLog.get(id)?.committed ?? tombstones.forgottenOf(id)) >= seq
    return ends?.every(isCommitted) ? sinceMs : untilMs
  }

  /** Returns true if this subscriber must wait. It then gets the effect `deferred` when it may poll again. */
  mustWait(subscriber: Subscriber, ends: readonly LogEnd[] | undefined): boolean {
    if (this.reads.has(subscriber)) return true
    const sinceMs = this.log.now.ms
    const read = { sinceMs, untilMs: sinceMs + barrierMs, retries: subscriber.barrierRetries ?? 0, ends }
    subscriber.needsBarrier = this.#dueMs(read) > read.sinceMs
    if (subscriber.needsBarrier) this.reads.set(subscriber, read)
    this.latestMs = read.sinceMs
    return subscriber.needsBarrier
  }

  /**
   * Called at an observer when its source has responded to a ping that was sent at `pingedMs`. `ends` says which
   * records the source held. Reads that arrived before the ping wait for those records. Later reads need a later ping.
   */
  onPong(pingedMs: number, ends: readonly LogEnd[]): void {
    for (const read of this.reads.values()) {
      if (read.sinceMs < pingedMs) read.ends ??= ends
    }
  }

  /**
   * Lets the waiting reads that are due continue, in order. Stops at the first read that must still wait. A read that
   * retries goes to the end of the queue, so that it does not hold up the timeouts of the others.
   */
  resumeDue(): void {
    for (const [subscriber, read] of this.reads) {
      const dueMs = this.#dueMs(read)
      if (dueMs > this.log.now.ms) return
      this.reads.delete(subscriber)

      const hasTimedOut = dueMs === read.untilMs
      if (hasTimedOut && read.retries > 0) {
        read.retries--
        read.untilMs = this.log.now.ms + barrierMs
        this.reads.set(subscriber, read)
        continue
      }

      subscriber.needsBarrier = false
      this.log.results.emit({ type: 'deferred', subscribers: [subscriber] })
    }
  }
}
