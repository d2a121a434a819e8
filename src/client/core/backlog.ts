// Holds the events that a subscription has received and the program has not processed yet.
import type { Event } from './event.js'

interface BacklogEntry {
  readonly event: Event
  readonly size: number
  /** The cursor from which a subscription continues once this event has been processed. */
  cursor: string
}

/**
 * The total size of unprocessed messages, in characters, at which a subscription pauses (`pause`), and at which it also
 * discards messages that are still arriving (`drop`), to fetch them again later.
 */
export const backlogSizes = { pause: 2 ** 22, drop: 2 ** 23 }

/**
 * The events that a subscription has received but the application has not processed yet. Two cursors bound them:
 * 1. A subscription from `cursor` would receive exactly the events that have not been processed.
 * 2. A subscription from `end` would receive exactly the events that have not been received.
 */
export class Backlog {
  cursor: string
  end: string
  /**
   * True from when the backlog fills up until half of it has been processed. Meanwhile the client requests no further
   * events.
   */
  isFull = false
  #entries: BacklogEntry[] = []
  /** Index of the first entry that is not processed. */
  #first = 0
  #size = 0
  /**
   * How many events remain to be processed before the subscription has caught up. It is Infinity until a node has
   * marked the present.
   */
  #behind = Number.POSITIVE_INFINITY

  constructor(
    from: string,
    private readonly eventsMax: number,
  ) {
    this.cursor = from
    this.end = from
  }

  /** The oldest event that is not processed. */
  get next(): Event | undefined {
    return this.#entries[this.#first]?.event
  }

  /** True if the backlog is so large that further events must be discarded and fetched again later. */
  get isOverfull(): boolean {
    return this.#size >= backlogSizes.drop
  }

  /** True once the subscription has received all messages that the node had retained when it answered. */
  get hasReachedPresent(): boolean {
    return this.#behind !== Number.POSITIVE_INFINITY
  }

  /** True once the application has processed every event from before the subscription reached the present. */
  get isCaughtUp(): boolean {
    return this.#behind <= 0
  }

  /** Records that the events received so far reach up to the present. Later calls have no effect. */
  reachPresent(): void {
    if (!this.hasReachedPresent) this.#behind = this.#entries.length - this.#first
  }

  add(event: Event, cursor: string, size: number): void {
    this.#entries.push({ event, cursor, size })
    this.end = cursor
    this.#size += size
    this.isFull ||= this.#share >= 1
  }

  /** Advances the end cursor without adding an event, for example after a heartbeat. */
  advance(cursor: string): void {
    const last = this.#entries.at(-1)
    this.end = cursor
    if (last) last.cursor = cursor
    else this.cursor = cursor
  }

  /** Marks the next event as processed. */
  processed(): void {
    const entry = this.#entries[this.#first]
    if (!entry) return
    this.cursor = entry.cursor
    this.#size -= entry.size
    this.#behind--
    // Remove processed entries in bulk, because `Array.shift` for each entry would be slow.
    if (++this.#first * 2 >= this.#entries.length) {
      this.#entries = this.#entries.slice(this.#first)
      this.#first = 0
    }
    this.isFull &&= this.#share > 0.5
  }

  get #share(): number {
    return Math.max((this.#entries.length - this.#first) / this.eventsMax, this.#size / backlogSizes.pause)
  }
}
