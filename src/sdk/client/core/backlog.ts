// Holds the events that a subscription has received and the application has not processed yet.
import type { BusEvent, Message } from './event.js'

export interface BacklogEntry {
  /** Undefined once it has been processed. */
  event: BusEvent | undefined
  size: number
  /** `expiry` marks the notice that the ephemeral message in `event` has expired. */
  readonly kind: 'ordinary' | 'ephemeral' | 'expiry'
  /** The cursor from which a subscription continues once this event has been processed. */
  cursor: string
}

/**
 * Limits on the total size of a subscription's unprocessed messages, in characters. At `pause`, the client stops
 * requesting messages. At `drop`, it also discards the messages that are still arriving, and fetches them again later.
 */
export const backlogSizes = { pause: 2 ** 22, drop: 2 ** 23 }

/**
 * The events that a subscription has received but the application has not processed yet. Two cursors mark the ends of
 * this queue:
 * 1. `cursor` is the position after the last processed event.
 * 2. `end` is the position after the last received event.
 */
export class Backlog {
  cursor: string
  end: string
  /**
   * True from when the backlog fills up until half of its events have been processed. Meanwhile the client requests no
   * further events for this subscription.
   */
  isFull = false
  #entries: BacklogEntry[] = []
  /** The index of the oldest unprocessed event in `#entries`. */
  #first = 0
  /** The size of the ordinary events. Ephemeral messages must not make the subscription pause. */
  #size = 0
  /** The size and number of all other entries. */
  #ephemeralSize = 0
  #ephemeralCount = 0
  /**
   * How many replayed events the application must still process before it has caught up. Undefined until the node has
   * signalled that the replay is complete.
   */
  #replayedLeft: number | undefined

  constructor(
    from: string,
    private readonly maxEvents: number,
  ) {
    this.cursor = from
    this.end = from
  }

  /** The oldest unprocessed event in the backlog. */
  get next(): BusEvent | undefined {
    return this.#entries[this.#first]?.event
  }

  /** True if the backlog is so large that further events must be discarded and fetched again later. */
  get isOverfull(): boolean {
    return this.#size >= backlogSizes.drop
  }

  /** True if `next` is a message that the application has already received, and that has expired. */
  get isNextExpired(): boolean {
    return this.#entries[this.#first]?.kind === 'expiry'
  }

  /**
   * True once the replay is complete: the subscription has received all messages that the node already had when it
   * accepted the subscription.
   */
  get hasReplayEnded(): boolean {
    return this.#replayedLeft !== undefined
  }

  /** True once the application has processed all replayed (historical) events, so that only live events remain. */
  get isCaughtUp(): boolean {
    return this.#replayedLeft === 0
  }

  /**
   * Records that the replay of historical events is complete, so that all further events are live. Only the first call
   * has an effect.
   */
  endReplay(): void {
    if (!this.hasReplayEnded) this.#replayedLeft = this.#entries.length - this.#first
  }

  add(event: BusEvent, cursor: string, size: number): void {
    this.#entries.push({ event, cursor, size, kind: 'ordinary' })
    this.end = cursor
    this.#size += size
    if (this.#fillLevel >= 1) this.isFull = true
  }

  /**
   * Adds an ephemeral message, and returns its entry, or undefined if there is no room. While the application is slow,
   * the message replaces its sender's `previous` one if that still waits. So each sender's newest message arrives.
   */
  addEphemeral(event: Message, size: number, previous: BacklogEntry | undefined): BacklogEntry | undefined {
    const isSlow = this.#ephemeralCount >= this.maxEvents / 2 || this.#ephemeralSize >= backlogSizes.pause / 2
    const isWaiting = previous?.event && previous !== this.#entries[this.#first]
    if (isSlow && isWaiting) {
      this.#ephemeralSize += size - previous.size
      return Object.assign(previous, { event, size })
    }
    return this.#ephemeralSize < backlogSizes.drop ? this.#addUnstored(event, size, 'ephemeral') : undefined
  }

  addExpiry(event: Message): void {
    this.#addUnstored(event, 0, 'expiry')
  }

  #addUnstored(event: Message, size: number, kind: BacklogEntry['kind']): BacklogEntry {
    const entry = { event, cursor: this.end, size, kind }
    this.#entries.push(entry)
    this.#ephemeralSize += size
    this.#ephemeralCount++
    return entry
  }

  /**
   * Advances the cursor that marks how far the subscription has received, without queuing an event. Used, for example,
   * when a heartbeat carries a newer cursor.
   */
  advance(cursor: string): void {
    const last = this.#entries.at(-1)
    this.end = cursor
    if (last) last.cursor = cursor
    else this.cursor = cursor
  }

  /** Marks the next event as processed. */
  markProcessed(): void {
    const entry = this.#entries[this.#first]
    if (!entry) return
    this.cursor = entry.cursor
    entry.event = undefined
    if (entry.kind === 'ordinary') this.#size -= entry.size
    else {
      this.#ephemeralSize -= entry.size
      this.#ephemeralCount--
    }
    if (this.#replayedLeft) this.#replayedLeft--
    this.#first++

    // Remove processed entries in bulk, because `Array.shift` for each entry would be slow.
    if (this.#first * 2 >= this.#entries.length) {
      this.#entries = this.#entries.slice(this.#first)
      this.#first = 0
    }
    if (this.isFull) this.isFull = this.#fillLevel > 0.5
  }

  /** How full the backlog is, by count or by size, whichever is higher. At 1, the subscription is paused. */
  get #fillLevel(): number {
    const count = this.#entries.length - this.#first - this.#ephemeralCount
    return Math.max(count / this.maxEvents, this.#size / backlogSizes.pause)
  }
}
