import { performance } from 'node:perf_hooks'
import { Queue } from './queue.js'

type Work = () => void

/** Bytes of responses that one turn builds before further polls wait. */
const turnBytes = 2 ** 17

/** If other events take longer than the budget, new connections get as much time as they, up to this many budgets. */
const budgetsMax = 20

/**
 * Runs deferred work in small portions between other events, so that a burst never blocks new requests.
 * It takes new connections, waiting input, large bodies, large fan-outs, streams that catch up, and expired time limits.
 * The order is kept.
 */
export class WorkQueue {
  /** True if work is waiting. New work must then wait behind it. A field, because each request reads it. */
  isBusy = false
  readonly #options: { readonly turnMs: number }
  readonly #now: () => number
  readonly #deferred = new Queue<Work>()
  /** New connections alternate with other work, because a flood can bring thousands. */
  readonly #newConnections = new Queue<Work>()
  #isNewConnectionsTurn = false
  #immediate: NodeJS.Immediate | undefined
  #untilMs: number | undefined
  #spentBytes = 0
  /** When the last turn ended, if it left work. */
  #endedMs = Number.POSITIVE_INFINITY

  constructor(options: { readonly turnMs: number }, now: () => number = () => performance.now()) {
    this.#options = options
    this.#now = now
  }

  /** Returns the time at which the work of this event-loop turn should end. */
  untilMs(): number {
    if (this.#untilMs === undefined) {
      this.#untilMs = this.#now() + this.#options.turnMs
      setImmediate(this.#endTurn)
    }
    return this.#untilMs
  }

  readonly #endTurn = (): void => {
    this.#untilMs = undefined
  }

  /** Counts a response that this turn has built. Hundreds of clients may poll for megabytes in the same moment. */
  spend(bytes: number): void {
    const wasSpent = this.isSpent
    this.#spentBytes += bytes
    if (this.isSpent && !wasSpent) setImmediate(this.#refill)
  }

  /** True if the next response that may be large should wait. */
  get isSpent(): boolean {
    return this.#spentBytes >= turnBytes
  }

  readonly #refill = (): void => {
    this.#spentBytes = 0
  }

  /** True if the caller should defer the rest of its work. */
  isOver(untilMs: number): boolean {
    return this.isBusy || this.isPast(untilMs)
  }

  isPast(untilMs: number): boolean {
    return this.#now() >= untilMs
  }

  later(work: Work): void {
    this.#deferred.add(work)
    this.isBusy = true
    this.#immediate ??= setImmediate(this.#run)
  }

  /** Defers the first work of a new connection. */
  begin(work: Work): void {
    this.#newConnections.add(work)
    this.isBusy = true
    this.#immediate ??= setImmediate(this.#run)
  }

  #take(): Work | undefined {
    this.#isNewConnectionsTurn = !this.#isNewConnectionsTurn
    const [first, second] = this.#isNewConnectionsTurn
      ? [this.#newConnections, this.#deferred]
      : [this.#deferred, this.#newConnections]
    const work = first.take() ?? second.take()
    this.isBusy = first.length > 0 || second.length > 0
    return work
  }

  readonly #run = (): void => {
    const { turnMs } = this.#options
    const startMs = this.#now()
    const othersMs = startMs - this.#endedMs
    const untilMs = startMs + turnMs
    const latestMs = startMs + Math.max(turnMs, Math.min(othersMs, budgetsMax * turnMs))
    this.#untilMs = untilMs
    // Schedule the next turn first, so that an exception in one task does not stop the others.
    this.#immediate = setImmediate(this.#run)
    try {
      do this.#take()?.()
      while (this.isBusy && this.#now() < (this.#newConnections.length > 0 ? latestMs : untilMs))
    } finally {
      this.#untilMs = undefined
      this.#endedMs = this.isBusy ? this.#now() : Number.POSITIVE_INFINITY
    }
    if (this.isBusy) return
    clearImmediate(this.#immediate)
    this.#immediate = undefined
  }
}
