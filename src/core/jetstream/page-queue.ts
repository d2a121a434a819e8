// Bounds what a node requests from NATS at one time, over all tenants. Loads, history reads and the repair of saved
// values fetch pages of at most 1 MiB, and each page needs a slot in `PageQueue`.
//
// All tenants share one connection. NATS closes a connection for which it has to buffer more than `max_pending`, 64 MiB
// by default, and every other response waits behind the pages in that buffer.
import type { TenantEvent } from '../jetstream-messages.js'

export const pageQueueLimits = {
  /** The maximum number of pages in flight. */
  slots: 8,
  /** The memory that a page in flight is charged, in bytes. */
  pageBytes: 2 ** 20,
  /** One in this many pages goes to the reader that has waited longest, so that no reader starves. */
  oldestEvery: 4,
  /** A load's page that takes longer than this halves the number of slots. Each faster page adds one again. */
  slowMs: 1000,
  /** If NATS has not answered a page request within this time, another reader may request a page in its place. */
  silentMs: 10_000,
}

/** A part of a tenant that requests pages. */
export interface PageReader {
  /** True if clients are waiting for the pages. */
  readonly isAwaited: boolean
  /** An estimate of how much the reader has yet to fetch. */
  readonly remainingBytes: number
  /** Called when the reader has waited for a slot, and one is free. */
  onSlotFree(): void
}

/**
 * Gives out the slots. Readers that clients are waiting for come first, and among those the one that has least left to
 * fetch. A reader needs a new slot for each page, so a large tenant does not hold up the small ones.
 */
export class PageQueue {
  /** The readers that are waiting for a slot, oldest first. While there are any, no slot is free. */
  readonly #waiting = new Set<PageReader>()
  /** When each page in flight was requested, by the id of its request. */
  readonly #inFlight = new Map<number, number>()
  #slots = pageQueueLimits.slots
  #resumed = 0

  constructor(private readonly clock: { readonly nowMs: number }) {}

  /** The memory that the pages in flight may take. */
  get bytes(): number {
    return this.#inFlight.size * pageQueueLimits.pageBytes
  }

  get #hasFreeSlot(): boolean {
    return this.#inFlight.size < this.#slots
  }

  /** Returns true if the reader may request a page now. Otherwise the reader waits, until its `onSlotFree` is called. */
  admit(reader: PageReader): boolean {
    if (this.#hasFreeSlot) return true
    this.#waiting.add(reader)
    return false
  }

  /** Takes a slot for the request with this id, until its response arrives. `admit` must have allowed the request. */
  occupy(id: number): void {
    this.#inFlight.set(id, this.clock.nowMs)
  }

  cancel(reader: PageReader): void {
    this.#waiting.delete(reader)
  }

  /** Frees the slot of the request that this event responds to, even if its reader has given up on it. */
  onEvent(event: TenantEvent): void {
    const id = requestIdOf(event)
    const sentMs = this.#inFlight.get(id)
    if (sentMs === undefined) return
    this.#inFlight.delete(id)
    this.#adjustSlots(event, this.clock.nowMs - sentMs)
    this.#resume()
  }

  /**
   * Uses fewer slots on a slow link or a busy CPU, where the pages would otherwise delay each other until all time out.
   * Only a load counts as slow, because other requests also wait for streams that have no leader.
   */
  #adjustSlots({ type }: TenantEvent, latencyMs: number): void {
    const { slots, slowMs } = pageQueueLimits
    const isOfLoad = type === 'loaded' || type === 'restored' || type === 'broken'
    const hasPage = type === 'loaded' || type === 'restored' || type === 'fetched'
    if (latencyMs > slowMs && isOfLoad) this.#slots = Math.ceil(this.#slots / 2)
    if (latencyMs <= slowMs && hasPage) this.#slots = Math.min(slots, this.#slots + 1)
  }

  /** Frees all slots, because the pages in flight were lost with the connection. */
  onConnected(): void {
    this.#inFlight.clear()
    this.#resume()
  }

  tick(): void {
    for (const [id, sentMs] of this.#inFlight) {
      if (this.clock.nowMs >= sentMs + pageQueueLimits.silentMs) this.#inFlight.delete(id)
    }
    this.#resume()
  }

  /** Gives the free slots to the waiting readers. */
  #resume(): void {
    while (this.#hasFreeSlot && this.#waiting.size > 0) {
      const reader = this.#chooseReader()
      this.#waiting.delete(reader)
      reader.onSlotFree()
    }
  }

  #chooseReader(): PageReader {
    const readers = [...this.#waiting]
    this.#resumed++
    const isTurnOfOldest = this.#resumed % pageQueueLimits.oldestEvery === 0
    if (isTurnOfOldest) return readers[0] as PageReader
    return readers.reduce((best, reader) => (precedes(reader, best) ? reader : best))
  }
}

const precedes = (a: PageReader, b: PageReader): boolean =>
  a.isAwaited === b.isAwaited ? a.remainingBytes < b.remainingBytes : a.isAwaited

/** Returns the id of the request that an event responds to, or 0 if that request takes no slot. */
const requestIdOf = (event: TenantEvent): number => {
  switch (event.type) {
    case 'loaded':
    case 'restored':
    case 'broken':
      return event.epoch
    case 'fetched':
    case 'fetch_failed':
      return event.fetch
    case 'saved':
      return event.ticket
    default:
      return 0
  }
}
