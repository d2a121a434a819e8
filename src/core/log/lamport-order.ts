// The total order of all records, and the logical clock that defines this order (Lamport, 1978).
import type { OrderPosition } from './record.js'
import type { Entry } from './record-store.js'

/** The time of a step, in milliseconds. `ms` is the monotonic clock; `wall` is wall-clock time, which may jump. */
export interface Now {
  readonly ms: number
  readonly wall: number
}

/**
 * True if record `a` comes before `b` in the total order: by Lamport time, and for equal times by the id of the origin.
 */
export const precedes = (a: Entry, b: Entry): boolean =>
  a.time < b.time || (a.time === b.time && a.origin.id < b.origin.id)

/** Returns the record that comes first in the total order. Callers pass the next record of each log, if it has one. */
export const earliestOf = (heads: readonly (Entry | undefined)[]): Entry | undefined => {
  let earliest: Entry | undefined
  for (const head of heads) {
    if (!head) continue
    if (!earliest || precedes(head, earliest)) earliest = head
  }
  return earliest
}

export const byOrder = (a: Entry, b: Entry): number => {
  if (precedes(a, b)) return -1
  return a.is(b) ? 0 : 1
}

/**
 * Returns the position in the total order at which subscribers see a record. A copy of a last value has the position of
 * its original.
 */
export const orderPositionOf = (entry: Entry): OrderPosition => entry.lastValue?.original ?? entry

export const compareOrderPositions = (a: OrderPosition, b: OrderPosition): number => {
  if (a.time !== b.time) return a.time - b.time
  if (a.origin.id === b.origin.id) return 0
  return a.origin.id < b.origin.id ? -1 : 1
}

/**
 * Compares two records by the order in which subscribers see them. If both are copies of one message that a channel
 * keeps as its last value, they are compared by their own positions in the log.
 */
export const byOrderPosition = (a: Entry, b: Entry): number =>
  compareOrderPositions(orderPositionOf(a), orderPositionOf(b)) || byOrder(a, b)

/** Lamport time has 1,024 ticks per millisecond. It stays a safe integer until the year 2248. */
export const ticksPerMs = 1024

/**
 * The latest time that a clock may show, in milliseconds. Beyond it, Lamport times would no longer be safe integers.
 */
export const clockMostMs = Math.floor(Number.MAX_SAFE_INTEGER / ticksPerMs) - 1

/**
 * A Lamport time from a peer is rejected if it is more than this far in the future. Accepting it would push the logical
 * clocks of all nodes forward permanently.
 */
const aheadMaxMs = 3_600_000

/**
 * A hybrid logical clock (Kulkarni et al., 2014): a Lamport time that never runs behind the cluster's clock (rule R1).
 * The cluster's clock starts from the wall clock of the first node, advances with monotonic time, and is adopted by
 * nodes that join. So a wall clock that is wrong or jumps changes neither the order nor the age of idempotency keys.
 */
export class Lamport {
  #time = 0
  /** The difference between the cluster's clock and this node's monotonic clock. */
  #offsetMs: number

  constructor(start: Now) {
    this.#offsetMs = Math.min(start.wall, clockMostMs) - start.ms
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
  admits(time: number, nowMs: number, peerClockMs = 0): boolean {
    const latest = Math.max(this.at(nowMs), peerClockMs * ticksPerMs)
    return Number.isSafeInteger(time) && time >= 0 && time <= latest + aheadMaxMs * ticksPerMs
  }
}
