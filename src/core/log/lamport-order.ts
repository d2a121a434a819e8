import type { Now } from '../protocol.js'
import type { Entry } from './record-store.js'

/** The order of all records: by Lamport time, then by origin. Ties are broken only here (Lamport 1978). */
export const precedes = (a: Entry, b: Entry): boolean =>
  a.time < b.time || (a.time === b.time && a.origin.id < b.origin.id)

export const byOrder = (a: Entry, b: Entry): number => (precedes(a, b) ? -1 : a.is(b) ? 0 : 1)

/** Lamport time has 1,024 ticks per millisecond. It stays a safe integer until the year 2248. */
export const ticksPerMs = 1024

/** Latest time of any clock, in milliseconds. Later stamps would not be safe integers. */
export const clockMostMs = Math.floor(Number.MAX_SAFE_INTEGER / ticksPerMs) - 1

/** A stamp further ahead than this is a fault. Accepting it would move the time of all nodes for ever. */
const aheadMaxMs = 3_600_000

/**
 * R1: the Lamport time of a node. It never runs behind the cluster's clock. That clock starts as the wall clock of the
 * first node, advances by monotonic time, and is taken over by nodes that join. So a wall clock that is wrong or jumps
 * changes neither the order nor the age of keys.
 */
export class Lamport {
  #time = 0
  /** The cluster's clock is the monotonic clock plus this. */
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

  /** Returns the earliest time that the next stamp can have. */
  at(nowMs: number): number {
    return Math.max(this.#time, Math.floor(this.clockMs(nowMs)) * ticksPerMs)
  }

  stamp(nowMs: number): number {
    this.#time = Math.max(this.#time + 1, Math.floor(this.clockMs(nowMs)) * ticksPerMs)
    return this.#time
  }

  witness(time: number): void {
    if (time > this.#time) this.#time = time
  }

  /** Takes over the clock of the cluster that this node joins, even if it is behind. */
  setClock(clockMs: number, nowMs: number): void {
    this.#offsetMs = clockMs - nowMs
  }

  /** Of two ready nodes, the one with the earlier clock follows the other. */
  advanceClock(clockMs: number, nowMs: number): void {
    if (clockMs > this.clockMs(nowMs)) this.setClock(clockMs, nowMs)
  }

  /** `peerClockMs`: a later clock of another node, if known. */
  admits(time: number, nowMs: number, peerClockMs = 0): boolean {
    const latest = Math.max(this.at(nowMs), peerClockMs * ticksPerMs)
    return Number.isSafeInteger(time) && time >= 0 && time <= latest + aheadMaxMs * ticksPerMs
  }
}
