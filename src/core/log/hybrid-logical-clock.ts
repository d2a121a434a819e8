// The logical clock that gives each record its Lamport time (Lamport, 1978).

/** The time of a step, in milliseconds. `ms` is the monotonic clock; `wall` is wall-clock time, which may jump. */
export interface Now {
  readonly ms: number
  readonly wall: number
}

/** Lamport time has 1,024 ticks per millisecond. It stays a safe integer until the year 2248. */
export const ticksPerMs = 1024

/**
 * The latest time that a clock may show, in milliseconds. Beyond it, Lamport times would no longer be safe integers.
 */
export const maxClockMs = Math.floor(Number.MAX_SAFE_INTEGER / ticksPerMs) - 1

/**
 * A Lamport time from a peer is rejected if it is more than this far in the future. Accepting it would push the logical
 * clocks of all nodes forward permanently.
 */
const maxAheadMs = 3_600_000

/**
 * A hybrid logical clock (Kulkarni et al., 2014): a Lamport time that never runs behind the cluster's clock (rule R1).
 * The cluster's clock starts from the wall clock of the first node, advances with monotonic time, and is adopted by
 * nodes that join. So a wall clock that is wrong or jumps changes neither the order nor the age of idempotency keys.
 */
export class HybridLogicalClock {
  #time = 0
  /** The difference between the cluster's clock and this node's monotonic clock. */
  #offsetMs: number

  constructor(start: Now) {
    this.#offsetMs = Math.min(start.wall, maxClockMs) - start.ms
  }

  get time(): number {
    return this.#time
  }

  /** Returns the time of the cluster's clock, in milliseconds since 1970. */
  clockMs(nowMs: number): number {
    return nowMs + this.#offsetMs
  }

  /**
   * Returns the current Lamport time without advancing the clock. All future records of this node get at least this
   * time.
   */
  at(nowMs: number): number {
    return Math.max(this.#time, Math.floor(this.clockMs(nowMs)) * ticksPerMs)
  }

  /** Allocates `count` consecutive Lamport times for new records, and returns the first of these times. */
  stamp(nowMs: number, count = 1): number {
    const first = Math.max(this.#time + 1, Math.floor(this.clockMs(nowMs)) * ticksPerMs)
    this.#time = first + count - 1
    return first
  }

  /** Advances the Lamport clock to the time of a received record, so that later records are ordered after it. */
  witness(time: number): void {
    if (time > this.#time) this.#time = time
  }

  /** Sets the cluster's clock, even backwards. A joining node uses this to adopt the clock of its cluster. */
  setClock(clockMs: number, nowMs: number): void {
    this.#offsetMs = clockMs - nowMs
  }

  /**
   * Moves this node's copy of the cluster's clock forward to a peer's reading, but never backwards. All ready nodes
   * thus converge on the clock that is furthest ahead.
   */
  advanceClock(clockMs: number, nowMs: number): void {
    if (clockMs > this.clockMs(nowMs)) this.setClock(clockMs, nowMs)
  }

  /**
   * True if a Lamport time from a peer is plausible: at most an hour ahead of this node's clock, or of `peerClockMs` if
   * that is later.
   */
  isPlausible(time: number, nowMs: number, peerClockMs = 0): boolean {
    const latest = Math.max(this.at(nowMs), peerClockMs * ticksPerMs)
    return Number.isSafeInteger(time) && time >= 0 && time <= latest + maxAheadMs * ticksPerMs
  }
}
