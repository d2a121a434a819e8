// What a subscription knows about the senders of its ephemeral messages: which message of each is the newest, and when
// that expires.
import type { Backlog, BacklogEntry } from './backlog.js'
import type { Message } from './event.js'
import { setNewest } from './set-newest.js'

export const senderLimits = {
  /** How many pairs of a sender and a channel a subscription remembers. */
  maxCount: 100_000,
  /** The least time between two searches for expired messages, each of which visits all senders. */
  searchMs: 100,
}

/** Returns the key under which a later ephemeral message replaces this one. */
export const identifySender = ({ producer, channel }: Message): string => `${producer} ${channel}`

interface Newest {
  readonly sequence: number
  readonly entry: BacklogEntry
  /** Present until it expires, if the application wants to be told. */
  message: Message | undefined
  readonly expiresMs: number
}

export class Senders {
  /** When `expire` is due next. */
  nextMs = Number.POSITIVE_INFINITY
  readonly #newest = new Map<string, Newest>()

  constructor(
    private readonly backlog: Backlog,
    private readonly reportsExpiry: boolean,
  ) {}

  /** Adds a message to the backlog. Returns false if it is repeated or overtaken, or if the backlog has no room. */
  add(message: Message, size: number, nowMs: number): boolean {
    const { sequence = 0, ttlMs = 0 } = message
    const key = identifySender(message)
    const previous = this.#newest.get(key)
    if (sequence <= (previous?.sequence ?? -1)) return false
    const entry = this.backlog.addEphemeral(message, size, previous?.entry)
    if (!entry) return false

    const expiresMs = this.reportsExpiry ? nowMs + ttlMs : Number.POSITIVE_INFINITY
    const newest = { sequence, entry, message: this.reportsExpiry ? message : undefined, expiresMs }
    setNewest(this.#newest, key, newest, senderLimits.maxCount)
    this.nextMs = Math.min(this.nextMs, expiresMs)
    return true
  }

  /** Adds a notice to the backlog for each sender whose newest message has expired. */
  expire(nowMs: number): void {
    let nextMs = Number.POSITIVE_INFINITY
    for (const newest of this.#newest.values()) {
      const { message, expiresMs } = newest
      if (!message) continue
      if (expiresMs > nowMs) nextMs = Math.min(nextMs, expiresMs)
      else {
        this.backlog.addExpiry(message)
        newest.message = undefined
      }
    }
    this.nextMs = Math.max(nextMs, nowMs + senderLimits.searchMs)
  }
}
