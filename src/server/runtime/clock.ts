// The sources of nondeterminism: clocks, random numbers and a timer. They are kept outside the core, so that the core
// stays deterministic.
import { randomInt } from 'node:crypto'
import { performance } from 'node:perf_hooks'
import type { Now } from '../../core/log/hybrid-logical-clock.js'
import { nextBeatMs } from '../../core/options.js'

/**
 * The monotonic clock and the wall clock of this machine. The core never reads them: it gets the time as an argument.
 */
export const clock = {
  now: (): Now => ({ ms: performance.now(), wall: Date.now() }),
}

const randomRange = 2 ** 47

/**
 * Returns a random number in [0, 1). The source is cryptographic, so that nodes that start together get different ids.
 */
export const random = (): number => randomInt(randomRange) / randomRange

/**
 * Like `setInterval`, but runs `work` at the multiples of the period, where it shares the wake-ups of the node's
 * heartbeats. Two runs are at least half a period apart. The timer does not keep the process alive.
 */
export class AlignedInterval {
  #timer: NodeJS.Timeout

  constructor(
    private readonly work: () => void,
    private readonly periodMs: number,
  ) {
    this.#timer = this.#schedule()
  }

  stop(): void {
    clearTimeout(this.#timer)
  }

  #schedule(): NodeJS.Timeout {
    const nowMs = performance.now()
    const dueMs = nextBeatMs(nowMs + this.periodMs / 2, this.periodMs)
    const run = (): void => {
      this.#timer = this.#schedule()
      this.work()
    }
    return setTimeout(run, Math.ceil(dueMs - nowMs)).unref()
  }
}

/** The longest delay that `setTimeout` accepts. */
const maxTimeoutMs = 2 ** 31 - 1

/**
 * A single timer that wakes the node for the core's earliest deadline. It is moved only to an earlier time, which saves
 * resetting it after most calls to the core. It may therefore fire early, and the caller must check the time and set it
 * again.
 */
export class WakeTimer {
  #at = Number.POSITIVE_INFINITY
  #timer: NodeJS.Timeout | undefined
  #immediate: NodeJS.Immediate | undefined

  constructor(private readonly onWake: () => void) {}

  /**
   * True if the timer is already set to fire in this turn of the event loop. No deadline can be earlier, so the caller
   * can skip computing its next deadline.
   */
  get isDue(): boolean {
    return this.#immediate !== undefined
  }

  /**
   * Makes the timer fire at `at` or earlier. A past deadline uses `setImmediate`, because `setTimeout` would add a
   * millisecond.
   */
  schedule(at: number, now: number): void {
    if (this.isDue) return
    if (at <= now) {
      this.#immediate = setImmediate(() => {
        this.#immediate = undefined
        this.onWake()
      })
      return
    }
    if (at >= this.#at) return
    clearTimeout(this.#timer)
    this.#at = at
    this.#timer = setTimeout(
      () => {
        this.#at = Number.POSITIVE_INFINITY
        this.onWake()
      },
      Math.min(maxTimeoutMs, Math.ceil(at - now)),
    )
  }

  cancel(): void {
    clearTimeout(this.#timer)
    clearImmediate(this.#immediate)
    this.#immediate = undefined
    this.#at = Number.POSITIVE_INFINITY
  }
}
