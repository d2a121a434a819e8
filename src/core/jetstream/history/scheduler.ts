// Serves subscribers that need older messages than this node has in memory, by fetching pages from the JetStream
// stream. This file shares the fetches fairly among users. A `HistoryRead` decides which pages one delivery needs.
import { overloaded, type Refusal } from '../../../shared/errors.js'
import type { ReadPosition } from '../../delivery/read-position.js'
import type { JetStreamPage, TenantEvent } from '../../jetstream-messages.js'
import type { Subscribe, Subscriber } from '../../step.js'
import { type PageReader, pageQueueLimits } from '../page-queue.js'
import type { TenantContext } from '../tenant-context.js'
import { ForwardRead } from './forward-read.js'
import { type HistoryRead, progressOf } from './history-read.js'
import { LastRead } from './last-read.js'
import { historyLimits } from './limits.js'

/** A request for one page that NATS has not responded to yet. */
interface Fetch {
  readonly read: HistoryRead
  /** The user whose turn this fetch has used. */
  readonly principal: string | undefined
  /** The last sequence number that the fetch has requested. */
  readonly until: number
}

/**
 * Runs the history reads of one tenant. Subscribers with the same request share one read, because thousands may fall
 * behind together.
 */
export class HistoryScheduler implements PageReader {
  readonly isAwaited = true
  /** Most reads need only one page. */
  readonly remainingBytes = pageQueueLimits.pageBytes
  /**
   * The history reads in progress, keyed by their request parameters. After each page, a read moves to the end of the
   * map, so that the reads are served round-robin.
   */
  readonly #reads = new Map<string, HistoryRead>()
  readonly #bySubscriber = new WeakMap<Subscriber, HistoryRead>()
  /** The fetches in flight, by request id. Each ends with either a page or a failure. */
  readonly #fetches = new Map<number, Fetch>()

  constructor(readonly tenant: TenantContext) {}

  /** Starts a history read for a subscriber, or adds the subscriber to a running read with the same parameters. */
  read(request: Subscribe, start: ReadPosition): void {
    const { from, limit, bytes, isPush, lenientMs, channels, showsEvicted } = request
    const key = JSON.stringify([from, limit, bytes, isPush, lenientMs, channels, showsEvicted])
    const read = this.#reads.get(key) ?? this.#createRead(key, request, start)
    read.requests.set(request.subscriber, request)
    read.tip = this.tenant.log.origin.committed
    this.#reads.set(key, read)
    this.#bySubscriber.set(request.subscriber, read)
    this.#fetchPages([read])
  }

  /**
   * Creates a `LastRead` if the request asks for `last:N` or its cursor continues such a read, and else a
   * `ForwardRead`.
   */
  #createRead(key: string, request: Subscribe, start: ReadPosition): HistoryRead {
    const count = start.query.last ?? progressOf(start)?.lastCount
    if (count && !start.missed) return new LastRead(key, request, start, this.tenant, count)
    return new ForwardRead(key, request, start, this.tenant)
  }

  /** Removes a subscriber from its history read, and drops the read if no other subscriber shares it. */
  cancel(subscriber: Subscriber): void {
    const read = this.#bySubscriber.get(subscriber)
    if (!read?.requests.has(subscriber)) return
    read.requests.delete(subscriber)
    if (read.requests.size === 0) this.#reads.delete(read.key)
  }

  /** Requests the next page for each of these reads, within the limits on concurrent fetches. */
  #fetchPages(reads: Iterable<HistoryRead>): void {
    for (const read of reads) {
      if (this.#fetches.size >= historyLimits.pages) return
      const inFlight = [...this.#fetches.values()]
      if (inFlight.some((fetch) => fetch.read === read)) continue

      // Charge the fetch to the first of the read's users that has no fetch in flight.
      for (const { principal } of read.requests.keys()) {
        const hasFetch = principal !== undefined && inFlight.some((fetch) => fetch.principal === principal)
        if (hasFetch) continue
        if (!this.tenant.shared.pages.admit(this)) return
        this.#fetchPage(read, principal)
        break
      }
    }
  }

  onSlotFree(): void {
    this.#fetchPages(this.#reads.values())
  }

  /** Asks NATS for the next page of a read. The fetch uses up the turn of the user `principal`. */
  #fetchPage(read: HistoryRead, principal: string | undefined): void {
    const { name, context, shared } = this.tenant
    const id = shared.nextRequestId()
    const { range } = read
    this.#fetches.set(id, { read, principal, until: range.until })
    shared.counters.stream_fetches++
    shared.pages.occupy(id)
    context.results.emit({ type: 'log', request: { type: 'fetch', tenant: name, fetch: id, ...range } })
  }

  /**
   * Passes a fetched page, or the failure of a fetch, to its read. Then starts the fetches that were waiting for a
   * turn.
   */
  onEvent(event: TenantEvent): void {
    if (event.type !== 'fetched' && event.type !== 'fetch_failed') return
    const fetch = this.#fetches.get(event.fetch)
    this.#fetches.delete(event.fetch)

    if (fetch && fetch.read.requests.size > 0) {
      if (event.type === 'fetched') this.#onPage(fetch, event.page)
      else this.#end(fetch.read, unreadable(event.reason))
    }
    this.#fetchPages(this.#reads.values())
  }

  /**
   * Gives a page to its read, and ends the read if it is complete. The read fails if the page comes from a JetStream
   * stream that was replaced, or that ends before the requested sequence number `until`.
   */
  #onPage({ read, until }: Fetch, page: JetStreamPage): void {
    const isOtherStream = page.stream.id !== this.tenant.log.origin.id
    if (isOtherStream || page.stream.last < until) {
      this.#end(read, unreadable('the servers have another or a shorter stream than this node has read'))
      return
    }

    const needsMore = read.onPage(page)
    if (!needsMore) {
      this.#end(read)
    } else if (this.#reads.has(read.key)) {
      // Move the read to the end of the queue.
      this.#reads.delete(read.key)
      this.#reads.set(read.key, read)
    }
  }

  /** Ends the reads that have waited too long for a page, and starts the fetches that were waiting for a turn. */
  tick(): void {
    const { nowMs } = this.tenant.context.results
    for (const read of this.#reads.values()) {
      if (nowMs >= read.pageMs + historyLimits.waitMs) this.#timeOut(read)
    }
    this.#fetchPages(this.#reads.values())
  }

  /** Ends a read that has had no page for too long. Its subscribers get what it has found, or else a refusal. */
  #timeOut(read: HistoryRead): void {
    const [fetchId] = [...this.#fetches].find(([, fetch]) => fetch.read === read) ?? []
    if (fetchId) this.#fetches.delete(fetchId)

    if (read.hasAdvanced) this.#end(read)
    else if (fetchId) this.#end(read, unreadable('NATS does not respond'))
    else this.#end(read, busy)
  }

  /** Refuses all subscribers that are waiting for a page of history from NATS. */
  endAll(refusal: Refusal): void {
    for (const read of this.#reads.values()) this.#end(read, refusal)
  }

  /** Responds to all subscribers of a read: with the refusal if there is one, and otherwise with the read's result. */
  #end(read: HistoryRead, refusal?: Refusal): void {
    const { results } = this.tenant.context
    const { subscribers } = this.tenant.log.store
    const requests = new Map(read.requests)
    read.requests.clear()
    this.#reads.delete(read.key)

    if (refusal) {
      for (const request of requests.values()) subscribers.reject(request, refusal)
      return
    }
    if (read.hasPurged) {
      // The subscribers poll again, which starts a new read that skips the purged messages.
      for (const subscriber of requests.keys()) results.emit({ type: 'deferred', subscribers: [subscriber] })
      return
    }

    const delivery = read.buildDelivery()
    if (!delivery) {
      for (const request of requests.values()) subscribers.subscribe(read.continueInRings(request))
      return
    }
    const { isPush } = read.request
    if (!isPush) {
      for (const subscriber of requests.keys()) subscribers.cancel(subscriber)
    }
    results.sendPage([...requests.keys()], delivery, isPush)
  }
}

const busy = overloaded('history', 'too many history reads are waiting for JetStream: retry later')

const unreadable = (reason: string): Refusal => ({
  code: 'not_ready',
  reason: `JetStream cannot return the history now: ${reason}`,
})
