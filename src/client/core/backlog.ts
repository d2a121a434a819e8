import type { Event } from './event.js'

interface Entry {
  readonly event: Event
  readonly size: number
  /** The position after the event. */
  cursor: string
}

/** Characters of unread messages at which a subscription pauses, and at which it also drops what is on its way. */
export const backlogSizes = { pause: 2 ** 22, drop: 2 ** 23 }

/**
 * The events that a subscription has received and not processed, between two cursors.
 * 1. A subscription from `cursor` gets exactly the events that are not processed.
 * 2. A subscription from `end` gets exactly those that are not received.
 */
export class Backlog {
  cursor: string
  end: string
  /** True from when it is full until half of it is processed. No further events are requested meanwhile. */
  isFull = false
  #entries: Entry[] = []
  /** Index of the first entry that is not processed. */
  #first = 0
  #size = 0
  /** Events to process before the subscription has caught up. Infinity until a node says where that is. */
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

  /** True if nothing more may be added. */
  get isOverfull(): boolean {
    return this.#size >= backlogSizes.drop
  }

  /** True once it has received all that was kept when a node answered. */
  get hasReachedPresent(): boolean {
    return this.#behind !== Number.POSITIVE_INFINITY
  }

  /** True once it has also processed all of that. */
  get isCaughtUp(): boolean {
    return this.#behind <= 0
  }

  /** Records that `end` is the present. Only the first call counts. */
  reachPresent(): void {
    if (!this.hasReachedPresent) this.#behind = this.#entries.length - this.#first
  }

  add(event: Event, cursor: string, size: number): void {
    this.#entries.push({ event, cursor, size })
    this.end = cursor
    this.#size += size
    this.isFull ||= this.#share >= 1
  }

  /** Moves the end without an event. */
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
    // Removing each entry from the front would be slow.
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
