// Remembers the last sequence number of each sender and channel, so that a node passes no message on twice or late.
import type { EphemeralMessage } from '../peer-messages.js'
import { ephemeralLimits, overheadBytes } from './limits.js'

/** Keeps two generations of numbers. When the newer one is full or old, it replaces the older one. */
export class Sequences {
  #newer = new Map<string, number>()
  #older = new Map<string, number>()
  #newerBytes = 0
  #olderBytes = 0
  #rotatedMs = Number.NEGATIVE_INFINITY

  constructor(private readonly maxBytes: number) {}

  get bytes(): number {
    return this.#newerBytes + this.#olderBytes
  }

  /** Records a message, and returns true, unless it or a later one of its sender and channel has been recorded. */
  tryAdvance({ tenant, channel, producer, sequence }: EphemeralMessage): boolean {
    const key = `${producer}\0${tenant}\0${channel}`
    const recent = this.#newer.get(key)
    const last = recent ?? this.#older.get(key) ?? -1
    if (sequence <= last) return false

    this.#newer.set(key, sequence)
    if (recent === undefined) this.#newerBytes += overheadBytes + key.length
    if (2 * this.#newerBytes >= this.maxBytes) this.#rotate()
    return true
  }

  /** Forgets the senders that have been silent for long. */
  expire(nowMs: number): void {
    if (nowMs < this.#rotatedMs + ephemeralLimits.minRememberedMs) return
    this.#rotatedMs = nowMs
    this.#rotate()
  }

  #rotate(): void {
    this.#older = this.#newer
    this.#olderBytes = this.#newerBytes
    this.#newer = new Map()
    this.#newerBytes = 0
  }
}
