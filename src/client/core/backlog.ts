import type { Entry, Event } from './event.js'

/**
 * Events that were received but not read, and the position of the subscriber.
 * 1. `cursor` only passes events that were processed. An event counts as processed when the next one is requested.
 * After a crash, reading from `cursor` repeats at most one event and misses none.
 * 2. `end` is the position from which a new stream continues.
 */
export class Backlog {
  readonly #entries: Entry[] = []
  #events = 0
  #cursor: string
  #end: string
  #processing: string | undefined
  readonly #eventsMax: number

  constructor(from: string, eventsMax: number) {
    this.#cursor = from
    this.#end = from
    this.#eventsMax = eventsMax
  }

  get cursor(): string {
    return this.#cursor
  }

  get end(): string {
    return this.#end
  }

  /** True if no more events should be fetched. */
  get isFull(): boolean {
    return this.#events >= this.#eventsMax
  }

  add(entries: readonly Entry[]): void {
    for (const entry of entries) {
      this.#entries.push(entry)
      if (entry.event) this.#events++
      if (entry.cursor !== undefined) this.#end = entry.cursor
    }
  }

  take(): Event | undefined {
    this.#cursor = this.#processing ?? this.#cursor
    this.#processing = undefined
    for (;;) {
      const entry = this.#entries.shift()
      if (!entry) return undefined
      if (entry.event) {
        this.#events--
        this.#processing = entry.cursor
        return entry.event
      }
      this.#cursor = entry.cursor ?? this.#cursor
    }
  }
}
