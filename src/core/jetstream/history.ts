// Serves subscribers that need older messages than this node has in memory, by fetching pages from the JetStream
// stream.
//
// `StreamHistory` shares the page fetches fairly among users. A `HistoryRead` decides which pages one delivery needs.
// It follows the same rules as a read from the channels' in-memory ring buffers: `SeenDedupKeys` recognizes duplicates,
// and `Findings` keeps only the newest messages of a channel if a retention rule or `last:N` requires that.

import { overloaded, type Refusal } from '../../shared/errors.js'
import { Pattern } from '../channels/channel.js'
import type { Glob } from '../channels/glob.js'
import { isJoined, isPresenceName, namesIn } from '../channels/names.js'
import type { Marker, Purges } from '../channels/purges.js'
import { onChannels } from '../delivery/delivery-builder.js'
import type { ReadPosition } from '../delivery/read-position.js'
import { listed } from '../delivery/unread.js'
import {
  hasHoles,
  type PageRange,
  type SavedValue,
  type StreamDescription,
  type StreamMessage,
  type StreamPage,
  type TenantEvent,
  unseenFrom,
} from '../jetstream-messages.js'
import { withReported } from '../log/cursor.js'
import type { Now } from '../log/lamport-order.js'
import type { Owned } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { LogContext } from '../replicated-log.js'
import type { Delivery, GapReason, Subscribe, Subscriber } from '../step.js'
import { endOf, offsetOf, type StreamLog, seqAfter, toSaved } from './stream-log.js'

/** The state of the JetStream log that all open tenants of a node share. */
export interface SharedState {
  readonly now: Now
  readonly away: Refusal | undefined
  /**
   * The error that all clients get while this node is starting. Start-up lasts until the node has loaded the tenants
   * that clients are using at other nodes.
   */
  readonly loading: Refusal | undefined
  /**
   * The total size, over all tenants, of the published messages that are queued or that JetStream has not stored yet.
   */
  readonly unconfirmed: { bytes: number }
  readonly counters: { stream_fetches: number; stream_restarts: number; stream_holes: number }
  /**
   * Returns a unique id for a request to JetStream. Ids are counted for the whole node, so that a reopened tenant
   * cannot reuse one.
   */
  takeNumber(): number
  /**
   * True if this node is responsible for publishing the presence member lists of this tenant. As a side effect, opens
   * the tenant's stream of presence leases if necessary.
   */
  announces(tenant: string): boolean
  /** How long a node that has loaded the presence leases waits before it publishes member lists. */
  readonly takeoverMs: number
  /**
   * True if other nodes have this tenant loaded, but none of them is up to date on its presence leases. This happens
   * just after a leader election in NATS.
   */
  isInterrupted(tenant: string): boolean
  /** Counts the creation of a JetStream stream against this user's limit. Returns a refusal if the limit is reached. */
  chargeStream(tenant: string, principal: string | undefined): Refusal | undefined
}

/**
 * The members of `StreamTenant` that are used by its two helpers: the one that fetches old messages, and the one that
 * follows new messages.
 */
export interface TenantContext {
  readonly name: string
  readonly context: LogContext
  readonly shared: SharedState
  readonly log: StreamLog
  readonly reader: { readonly stream: StreamDescription | undefined; readonly serverMs: number }
}

export const historyLimits = {
  /**
   * The maximum number of concurrent page fetches from NATS for one tenant. Each user can have at most one fetch in
   * flight.
   */
  pages: 4,
  /**
   * The longest time that a subscriber waits while old messages are fetched from NATS, provided that the fetch has made
   * progress. The subscriber then gets the messages found so far, and a cursor from which to continue.
   */
  sliceMs: 1000,
  /**
   * A history read is ended if no page has arrived from NATS for this long. The timeout is short enough for the node to
   * respond before the client library's own timeout.
   */
  waitMs: 3000,
  /** The maximum size, in bytes, of the messages that a `last:N` read may collect while it searches the stream. */
  heldBytes: 4 * 2 ** 20,
  /**
   * A `from=last` read first searches the newest `first` messages of the stream. It then searches earlier windows, each
   * `growth` times as large as the previous window.
   */
  window: { first: 64, growth: 4 },
}

const busy = overloaded('history', 'too many history reads are waiting for JetStream: retry later')

/**
 * Serves the subscribers of one tenant that need older messages than this node retains in memory. Subscribers with the
 * same request share one read, because thousands may fall behind together.
 */
export class StreamHistory {
  /**
   * The history reads in progress, keyed by their request parameters. After each page, a read moves to the end of the
   * map, so that the reads are served round-robin.
   */
  readonly #reads = new Map<string, HistoryRead>()
  readonly #bySubscriber = new WeakMap<Subscriber, HistoryRead>()
  /** The page requests in flight, by request id. Each request ends with either a page or a failure. */
  readonly #pages = new Map<number, Readonly<{ read: HistoryRead; principal: string | undefined; until: number }>>()

  constructor(readonly tenant: TenantContext) {}

  read(request: Subscribe, start: ReadPosition): void {
    const { from, limit, bytes, isStream, lenientMs, channels, showsEvicted } = request
    const key = JSON.stringify([from, limit, bytes, isStream, lenientMs, channels, showsEvicted])
    const read = this.#reads.get(key) ?? new HistoryRead(key, request, start, this.tenant)
    read.requests.set(request.subscriber, request)
    read.tip = this.tenant.log.origin.committed
    this.#reads.set(key, read)
    this.#bySubscriber.set(request.subscriber, read)
    this.#fetch([read])
  }

  cancel(subscriber: Subscriber): void {
    const read = this.#bySubscriber.get(subscriber)
    if (read?.requests.delete(subscriber) && read.requests.size === 0) this.#reads.delete(read.key)
  }

  /**
   * Fetches the next page of old messages from NATS for each of these history reads, within the limits on concurrent
   * fetches.
   */
  #fetch(reads: Iterable<HistoryRead>): void {
    const { name, context, shared } = this.tenant
    for (const read of reads) {
      if (this.#pages.size >= historyLimits.pages) return
      const pages = [...this.#pages.values()]
      if (pages.some((page) => page.read === read)) continue
      for (const { principal } of read.requests.keys()) {
        if (principal !== undefined && pages.some((page) => page.principal === principal)) continue
        const fetch = shared.takeNumber()
        const { range } = read
        this.#pages.set(fetch, { read, principal, until: range.until })
        shared.counters.stream_fetches++
        context.results.emit({ type: 'log', request: { type: 'fetch', tenant: name, fetch, ...range } })
        break
      }
    }
  }

  heard(event: TenantEvent): void {
    if (event.type !== 'fetched' && event.type !== 'fetch_failed') return
    const { read, until = 0 } = this.#pages.get(event.fetch) ?? {}
    this.#pages.delete(event.fetch)
    if (read?.requests.size) {
      if (event.type === 'fetch_failed') this.#end(read, unreadable(event.reason))
      else if (event.page.stream.id !== this.tenant.log.origin.id || event.page.stream.last < until)
        this.#end(read, unreadable('the servers have another or a shorter stream than this node has read'))
      else if (!read.take(event.page)) this.#end(read)
      else if (this.#reads.delete(read.key)) this.#reads.set(read.key, read)
    }
    this.#fetch(this.#reads.values())
  }

  tick(): void {
    const { nowMs } = this.tenant.context.results
    for (const read of this.#reads.values()) {
      if (nowMs < read.pageMs + historyLimits.waitMs) continue
      const [fetch] = [...this.#pages].find(([, page]) => page.read === read) ?? []
      this.#pages.delete(fetch ?? 0)
      this.#end(read, read.hasAdvanced ? undefined : fetch ? unreadable('NATS does not respond') : busy)
    }
    this.#fetch(this.#reads.values())
  }

  /** Refuses all subscribers that are waiting for a page of history from NATS. */
  endAll(refusal: Refusal): void {
    for (const read of this.#reads.values()) this.#end(read, refusal)
  }

  #end(read: HistoryRead, refusal?: Refusal): void {
    const { results } = this.tenant.context
    const { subscribers } = this.tenant.log.store
    const requests = new Map(read.requests)
    const { isStream } = read.request
    read.requests.clear()
    this.#reads.delete(read.key)
    const mustRepeat = !refusal && read.hasPurged
    const delivery = refusal || mustRepeat ? undefined : read.makeDelivery()
    for (const [subscriber, request] of requests)
      if (refusal) subscribers.reject(request, refusal)
      else if (mustRepeat) results.emit({ type: 'deferred', subscribers: [subscriber] })
      else if (!delivery) subscribers.subscribe(read.continueInRings(request))
      else if (!isStream) subscribers.cancel(subscriber)
    if (delivery) results.page([...requests.keys()], delivery, isStream)
  }
}

/**
 * Collects the messages for one delivery by reading a range of the stream forwards, page by page.
 *
 * For a cursor, `earliest` or a time, the range extends to the present. NATS cannot read backwards, so for `last:N` the
 * read tries ever larger ranges further back, until each channel has N messages. A pattern may match unknown channels,
 * so its range is the whole stream.
 *
 * A `last:N` read that runs out of time returns a cursor with two positions. Such a cursor requests the last N messages
 * between these positions, and then all later messages. Any node can continue from such a cursor.
 */
class HistoryRead {
  readonly requests = new Map<Subscriber, Subscribe>()
  /**
   * The log position of the newest committed message. Subscribers with the same request share one history read, and the
   * position is refreshed whenever another subscriber joins.
   */
  tip: number
  /** When this history read received its latest page, or when it began if no page has arrived yet. */
  pageMs: number
  readonly #beganMs: number
  readonly #firstOffset: number
  /**
   * The parameters of a request for the last N messages (`from=last:N`): `count` is N, and the messages are counted
   * backwards from the log position `upTo`. Undefined for other requests.
   */
  readonly #last: { readonly count: number; readonly upTo: number } | undefined
  readonly #globs: readonly Glob[]
  readonly #found: Findings
  readonly #dedupKeys = new SeenDedupKeys()
  /**
   * The range of the stream that is being searched: the log positions above `#low` and up to `#high`. `#offset` is the
   * position that the search has reached.
   */
  #low = 0
  #high = 0
  #offset = 0
  #next: PageRange['from'] = 0
  #gap: GapReason | undefined
  /** The log position up to which the subscriber needs no further gap for messages that this read has skipped. */
  #excused: number
  #isFresh: boolean
  /** The position of the newest message that was skipped as too old, or 0. See `Poll.showsEvicted`. */
  #evicted = 0
  /**
   * Says which part of the poll this node can serve from memory, without fetching from NATS: everything (`all`), or the
   * messages from `#offset` onwards (`rest`). It is unset until the read finds that memory suffices.
   */
  #inRings: 'all' | 'rest' | undefined

  constructor(
    readonly key: string,
    readonly request: Subscribe,
    private readonly start: ReadPosition,
    private readonly tenant: TenantContext,
  ) {
    const { log, context, reader } = tenant
    const { last, reported, recentMs } = start
    this.#beganMs = context.results.nowMs
    this.pageMs = this.#beganMs
    this.tip = log.origin.committed
    // Centrifugo's recovery needs the id of the newest expired message, so its search cannot skip expired messages.
    const skipsAged = start.isFresh && !request.showsEvicted
    this.#firstOffset = Math.max(log.reached(start), endOf(0), skipsAged ? log.agedUpTo(request) : 0)
    this.#excused = reported?.time === 0 && !start.missed ? (reported.seqs[0] ?? 0) : 0
    const count = start.missed ? 0 : (last ?? reported?.time)
    this.#last = count ? { count, upTo: endOf(seqAfter(reported?.seqs[0] ?? this.tip) - 1) } : undefined
    this.#globs = log.store.channels.findAll(request).flatMap((each) => (each instanceof Pattern ? each.glob : []))
    this.#found = new Findings(request, tenant, this.#last?.count)
    this.#gap = start.missed
    this.#isFresh = start.isFresh || start.missed !== undefined
    const high = this.#last?.upTo ?? Number.POSITIVE_INFINITY
    this.#openWindow(high, this.#isSearching ? historyLimits.window.first : Number.POSITIVE_INFINITY)
    if (recentMs !== undefined) this.#next = { sinceMs: Math.max(0, reader.serverMs - recentMs) }
  }

  /** Starts reading a range (window) of `size` stream messages that ends at the log position `high`. */
  #openWindow(high: number, size: number): void {
    this.#high = high
    this.#low =
      size < seqAfter(high) ? Math.max(this.#firstOffset, endOf(seqAfter(high) - 1 - size)) : this.#firstOffset
    this.#offset = this.#low
    this.#next = seqAfter(this.#low)
    this.#dedupKeys.startAt(this.#next)
  }

  get #end(): number {
    return this.#last ? this.#high : this.tip
  }

  get range(): PageRange {
    const from = this.#next
    const scans = this.#globs.length > 0 || (typeof from === 'number' && from <= this.#dedupKeys.scansUpTo)
    const channels = scans ? undefined : [...this.#found.wanted.keys()]
    const bytes = this.#offset === this.#firstOffset ? 2 * this.#found.bytesMax : undefined
    const purgedBefore = seqAfter(this.#purges.latest - 1)
    return { from, until: seqAfter(this.#end) - 1, channels, bytes, purgedBefore }
  }

  get #purges(): Purges {
    return this.tenant.log.store.channels.purges
  }

  /** True if a message has been purged since this read found it, or a last value may still await its removal. */
  get hasPurged(): boolean {
    if (this.#purges.isRemoving(this.request)) return true
    const isPurged = ({ channels, offset }: Found): boolean =>
      channels.some((name) => this.#purges.covering(this.tenant.name, name, offset))
    return this.#purges.latest > this.#firstOffset && [...this.#found.all].some(isPurged)
  }

  /**
   * The position before which all channels of a new subscriber are purged, or 0. Its cursor skips to there, because an
   * earlier one would get a gap for the messages that NATS has deleted.
   */
  get #skippedUpTo(): number {
    if (!this.start.isFresh || this.#last || this.#globs.length > 0) return 0
    const times = this.request.channels.map((name) => this.#purges.covering(this.tenant.name, name, 0)?.time ?? 0)
    return Math.min(this.tip, ...times)
  }

  /** Gives the subscriber one gap for all purged messages, unless it has asked only for the newest ones. */
  #reportPurged(): void {
    if (this.#last || (this.start.isFresh && !this.start.isEarliest)) return
    if ((this.#gap ?? 'evicted') === 'evicted') this.#gap = 'purged'
    this.#excused = this.tip
  }

  /** True while a `last:N` read is still searching backwards for its oldest message. */
  get #isSearching(): boolean {
    return this.#last !== undefined && this.#globs.length === 0 && this.#found.wanted.size > 0
  }

  /**
   * True if responding now would advance the subscriber's cursor. For a client of Tryton (an ERP system) the response
   * must contain a message, because such a client ignores the cursor of an empty response.
   */
  get hasAdvanced(): boolean {
    if (this.request.lenientMs !== undefined) return this.#found.size > 0
    return this.#isSearching ? this.#high !== this.#last?.upTo : this.#offset > this.#firstOffset
  }

  /**
   * Processes one page of old messages fetched from the stream. Returns true if another page is needed, and false if
   * the read is finished. The helper methods below use the same convention.
   */
  take(page: StreamPage): boolean {
    this.pageMs = this.tenant.context.results.nowMs
    const isOpen = this.#last ? this.#searchLast(page) : this.#readForward(page)
    const isOverdue =
      this.pageMs >= this.#beganMs + historyLimits.sliceMs || this.#found.bytes > historyLimits.heldBytes
    return isOpen && !(isOverdue && this.hasAdvanced)
  }

  /**
   * Processes one page of old messages fetched from NATS, for a read that goes from older to newer messages. The read
   * continues until it reaches the messages that this node has in memory.
   */
  #readForward(page: StreamPage): boolean {
    if (this.#found.size === 0 && !this.#needsStream(page)) return false
    if (this.#isFresh) this.#skipDeleted(page)
    else if (!this.#reportDeleted(page)) return false
    // The messages that NATS has deleted for a purge do not show their channels, so any may have been the subscriber's.
    // A new subscriber gets no gap for them, as for expired ones: its channel may have begun after the purge.
    const readUpTo = Math.max(this.#firstOffset, this.#excused)
    const isUnread = ({ time }: Marker): boolean => time > readUpTo && time <= this.tip
    if (hasHoles(page.stream) && !this.start.isFresh && this.#purges.concerns(this.request, isUnread))
      this.#reportPurged()
    this.#isFresh = false
    if (!this.#readMessages(page)) return false
    if (this.#found.size === 0) this.tip = this.tenant.log.origin.committed
    this.#leaveRestToRings()
    return !this.#inRings && this.#offset < this.tip
  }

  /**
   * Processes a page of a `last:N` read. The read searches successively earlier windows of the stream until it has
   * found the last N messages.
   */
  #searchLast(page: StreamPage): boolean {
    if (!this.#needsStream(page)) return false
    this.#skipDeleted(page)
    if (!this.#readMessages(page)) return false
    if (this.#found.size === 0) this.tip = this.tenant.log.origin.committed
    if (this.#offset < this.#high || this.#widen(page.stream)) return true
    this.#leaveRestToRings()
    return false
  }

  /**
   * Checks again whether the JetStream stream still holds messages that are older than those in this node's memory. The
   * stream may have deleted them since the history read began.
   */
  #needsStream({ stream }: StreamPage): boolean {
    const start = this.tenant.log.before(this.request, stream.first)
    this.#gap ??= start?.missed
    if (!start) this.#inRings = 'all'
    return !this.#inRings
  }

  /**
   * Hands the rest of the poll over to this node's in-memory store, if the fetch of old messages from NATS has found
   * nothing and has reached the messages that are in memory.
   */
  #leaveRestToRings(): void {
    if (this.#found.size === 0 && this.#offset >= this.tenant.log.keptFrom(this.request)) this.#inRings = 'rest'
  }

  /**
   * Skips the messages that JetStream has already deleted before the start of the fetched page, without reporting a
   * gap. This is for subscribers that never expected the deleted messages, such as new subscribers.
   */
  #skipDeleted({ start }: StreamPage): void {
    if (endOf(start - 1) > this.#offset) this.#offset = Math.min(endOf(start - 1), this.#end)
    if (!this.#last) this.#excused = Math.max(this.#excused, this.#offset)
  }

  /**
   * Tells the subscriber of a gap, if JetStream has deleted messages before the start of the fetched page and this node
   * does not have them in memory either.
   */
  #reportDeleted({ start, stream }: StreamPage): boolean {
    const { log } = this.tenant
    const offset = endOf(start - 1)
    if (offset <= this.#offset) return true
    // Deliver the messages found so far, and report the gap in the next response. A gap in a response always means that
    // messages are missing before that response's messages, not after them.
    if (this.#found.size > 0) return false
    const to = Math.min(offset, Math.max(this.#offset, log.keptFrom(this.request)))
    if (to > this.#offset && this.start.lacks(log.origin, to)) this.#gap ??= 'evicted'
    this.#offset = to
    // An operator who deletes a subject leaves a hole for each of its messages. One gap stands for all of them.
    this.#excused = Math.max(this.#excused, hasHoles(stream) && start > stream.first ? this.tip : to)
    if (to < offset) this.#inRings = 'rest'
    return !this.#inRings
  }

  /** Adds the matching messages of a page to the delivery. Returns false if the delivery is full. */
  #readMessages({ start, end, messages: streamMessages }: StreamPage): boolean {
    const { results, options } = this.tenant.context
    if (typeof this.#next !== 'number') this.#dedupKeys.startAt(start)
    if (streamMessages.length <= end - start && this.range.channels) this.#dedupKeys.skipOthers(end)
    for (const streamMessage of streamMessages) {
      const { storedMs } = streamMessage
      this.#next = streamMessage.seq
      const messages = streamMessage.seq < seqAfter(this.#end) ? (streamMessage.batch?.messages ?? []) : []
      for (const [i, message] of messages.entries()) {
        const offset = offsetOf(streamMessage.seq, i, messages.length)
        const channels = offset > this.#offset ? this.#select(message, offset, streamMessage) : []
        if (channels.length > 0 && this.#dedupKeys.rewindsFor(message, streamMessage)) {
          // The next page may start among messages that a lookup has skipped. They must not seem to be deleted.
          this.#offset = Math.max(this.#offset, endOf(streamMessage.seq - 1))
          this.#next = unseenFrom(streamMessage)
          return true
        }
        const isNew = !this.#dedupKeys.repeats(message, offset, streamMessage)
        if (isNew && channels.length > 0 && !this.#found.add({ message, offset, storedMs, channels })) return false
        this.#offset = Math.max(this.#offset, offset)
      }
      // Stop partway through the page if pattern matching has taken too much work. The rest of the page is fetched
      // again later, and other clients are served meanwhile.
      if (results.work > 10 * options.stepWorkMax) end = streamMessage.seq
      if (streamMessage.seq === end) break
    }
    this.#next = Math.max(start, end + 1)
    this.#offset = Math.max(this.#offset, Math.min(endOf(end), this.#end))
    return true
  }

  /**
   * Returns the channels of this message to which the subscriber is subscribed, or an empty list if the message should
   * be skipped. The subscriber never learns the names of the message's other channels.
   */
  #select({ channel, ttlMs, lastValue }: Owned, offset: number, { storedMs }: StreamMessage): readonly string[] {
    const { log, reader, context } = this.tenant
    const names = namesIn(channel)
    context.results.work += names.length * (1 + this.#globs.length * (1 + ((channel.length / names.length) >> 5)))
    const ageMs = reader.serverMs - storedMs
    if (ttlMs !== undefined && ttlMs <= ageMs && !lastValue) return []
    // Skip old presence member lists. Only a room's current list may be read, and every node keeps the current list in
    // memory.
    if (isPresenceName(channel) && !log.origin.at(offset)) return []
    const followed = names.filter(
      (name) => this.#found.wanted.has(name) || this.#globs.some((glob) => glob.matches(name)),
    )
    const wanted = followed.filter((name) => !this.#purges.covering(this.tenant.name, name, offset))
    if (wanted.length < followed.length && offset > this.#excused) this.#reportPurged()
    if (wanted.length === 0) return wanted
    const { channels } = log.store
    const isTooOld = (name: string): boolean => ageMs > (channels.rules.of(this.tenant.name, name).streamAgeMs ?? ageMs)
    if (!lastValue && !names.every(isTooOld)) return wanted
    // Skip the message: it is too old for its channel, or it is a last value, and those are delivered from memory. A
    // resuming subscriber gets a gap unless the channel still has a value. A value whose TTL has ended prevents that
    // gap only for four retention periods, as on the in-memory backend.
    if (!lastValue && this.request.showsEvicted) this.#evicted = Math.max(this.#evicted, offset)
    const value = channels.find(this.tenant.name, channel)?.value
    const isOldDeletion = value?.seq === offset && ageMs > Math.max(ttlMs ?? ageMs, 4 * context.options.retentionMs)
    const expectsIt = !this.start.isFresh || (this.start.isEarliest && !lastValue)
    if (!expectsIt || this.#last || offset <= this.#excused || (value && !isOldDeletion)) return []
    this.#gap ??= 'evicted'
    this.#excused = this.tip
    return []
  }

  /** Returns the last values that the subscriber has not read, up to the position that this read has reached. */
  #findValues(): readonly Entry[] {
    const { log, context } = this.tenant
    if (log.store.channels.lastValues.count === 0) return []
    const { nowMs } = context.results
    const channels = new Set(listed(log.store.channels.findAll(this.request)))
    const sinceMs = nowMs - (this.start.recentMs ?? Number.POSITIVE_INFINITY)
    context.results.work += channels.size
    return [...channels]
      .flatMap(({ value }) => value ?? [])
      .filter((value) => value.seq <= this.#offset && value.acceptedAtMs >= sinceMs && this.start.wants(value, nowMs))
      .sort((a, b) => a.seq - b.seq)
  }

  /**
   * Finishes the current search window. If a `from=last` read still needs messages, opens a larger, earlier window and
   * returns true.
   */
  #widen({ first }: StreamDescription): boolean {
    if (!this.#last || this.#globs.length > 0) return false
    this.#found.endWindow(this.#evicted > 0 || this.#low <= Math.max(this.#firstOffset, endOf(first - 1)))
    if (!this.#isSearching) this.#offset = this.#last.upTo
    else this.#openWindow(this.#low, (seqAfter(this.#high) - seqAfter(this.#low)) * historyLimits.window.growth)
    return this.#isSearching
  }

  /**
   * Builds the delivery from the messages found. Returns undefined if the poll should be served from memory instead.
   */
  makeDelivery(): Delivery | undefined {
    const { log, context } = this.tenant
    // The rings would call this gap an eviction, and report it again for each hole that the purge has left.
    const reportsPurge = this.#gap === 'purged' && this.request.lenientMs === undefined
    if (this.#inRings === 'all' || (this.#inRings && this.#gap && !reportsPurge)) return undefined
    const cursorAt = (offset: number, count = 0, upTo = 0): string =>
      offset < upTo
        ? withReported(log.idAt(offset), { time: count, origins: [log.origin.id], seqs: [upTo] })
        : log.idAt(offset)
    const { count = 0, upTo = 0 } = this.#last ?? {}
    const evicted = this.#evicted > 0 && { evictedId: log.idAt(this.#evicted) }
    if (this.#isSearching) {
      const lacking = count - Math.min(...this.#found.wanted.values())
      return {
        ...evicted,
        messages: [],
        cursor: cursorAt(Math.max(log.reached(this.start), endOf(0)), lacking, this.#high),
        more: true,
      }
    }
    const values = this.#findValues()
    if (this.#inRings && values.length === 0 && !reportsPurge && !evicted) return undefined
    this.#found.addValues(values)
    const page = this.#found.firstPage()
    const isCut = page.length < this.#found.size
    const offset = isCut ? (page.at(-1)?.offset ?? 0) : Math.max(this.#offset, this.#skippedUpTo)
    // With a single channel, a plain cursor is enough to continue a `last:N` read. Every message after the first one
    // returned is also among the last N, so the client's later requests can simply read forwards.
    const isSingle = this.request.channels.length === 1 && this.#globs.length === 0
    const cursorAfter = (offset: number): string =>
      cursorAt(offset, count, count ? (isSingle ? 0 : upTo) : this.#excused)
    const messages = page.map(({ message, offset, storedMs, channels }) => {
      const { channel, head, tail, attributes, publisher } = message
      const provenance = { publisher, ageMs: this.tenant.reader.serverMs - storedMs }
      // The id of a value that is older than the stream must let the subscriber continue without a gap, too.
      const id = message.lastValue ? cursorAfter(offset) : log.idAt(offset)
      return onChannels({ channel, head, tail, id, late: false, attributes, provenance }, channels)
    })
    const delivery = context.results.makeDelivery(messages, cursorAfter(offset), this.#gap, messages[0]?.id)
    return { ...delivery, ...evicted, ...(offset < this.tip && { more: true }) }
  }

  /**
   * Returns the poll request with which a subscriber switches from NATS history to this node's in-memory messages. If
   * the subscriber has missed messages, the request keeps its original start position, so that the in-memory read
   * detects and reports the gap.
   */
  continueInRings(request: Subscribe): Subscribe {
    const { log, context } = this.tenant
    const from = this.#inRings === 'all' || this.#gap ? request.from : { cursor: log.idAt(this.#offset) }
    return { ...request, from, waitMs: Math.max(0, this.#beganMs + request.waitMs - context.results.nowMs) }
  }
}

/**
 * A message that a history read has selected for delivery. Newer messages may still replace it on some or all of its
 * channels.
 */
interface Found extends Pick<SavedValue, 'message' | 'offset' | 'storedMs'> {
  channels: readonly string[]
}

/** The messages that a history read has collected. `last` is the N of `from=last:N`. */
class Findings {
  /**
   * For a `last:N` read: the channels that do not have enough messages yet, each with the number of messages found so
   * far.
   */
  readonly wanted: Map<string, number>
  readonly bytesMax: number
  bytes = 0
  readonly all = new Set<Found>()
  /**
   * The newest messages of each channel in the stream range (window) that is currently being searched. It covers only
   * channels for which the read returns just the newest messages.
   */
  readonly #newest = new Map<string, Found[]>()

  constructor(
    private readonly request: Subscribe,
    private readonly tenant: TenantContext,
    private readonly last = 0,
  ) {
    this.wanted = new Map(request.channels.map((name) => [name, 0]))
    this.bytesMax = request.bytes ?? tenant.context.options.deliveryBytes
  }

  get size(): number {
    return this.all.size
  }

  /** Returns how many of a channel's newest messages the read should return, or 0 if it should return all messages. */
  #countOf(name: string): number {
    return this.tenant.log.store.channels.rules.of(this.tenant.name, name).isState ? 1 : this.last
  }

  /**
   * Adds a message to the subscriber's response. On a channel of which only the newest messages are wanted, this may
   * push older messages out. Returns false if the response has no space for the message.
   */
  add(found: Found): boolean {
    const bytes = bytesOf(found.message)
    const isFull = this.size >= this.request.limit || this.bytes + bytes > this.bytesMax
    const replaces = (name: string): boolean => this.#countOf(name) === this.#newest.get(name)?.length
    if (isFull && !this.last && this.size > 0 && !found.channels.some(replaces)) return false
    this.all.add(found)
    this.bytes += bytes
    for (const name of found.channels) {
      const count = this.#countOf(name)
      if (count === 0) continue
      const newest = this.#newest.get(name) ?? []
      this.#newest.set(name, newest)
      const channel = this.tenant.log.store.channels.find(this.tenant.name, name)
      if (channel?.retention.isState && (channel.ring.at(0)?.seq ?? 0) > found.offset) this.#remove(found, name)
      else if (newest.push(found) + (this.wanted.get(name) ?? 0) > count) this.#remove(newest.shift() as Found, name)
    }
    return true
  }

  /** Adds last values, oldest first. One more than fits is enough for `firstPage` to cut the delivery short. */
  addValues(values: readonly Entry[]): void {
    const { reader, context } = this.tenant
    let bytes = 0
    for (const entry of values.slice(0, this.request.limit + 1)) {
      const { message, offset, storedMs } = toSaved(
        entry,
        reader.serverMs - (context.results.nowMs - entry.acceptedAtMs),
      )
      this.all.add({ message, offset, storedMs, channels: [entry.channel] })
      if (bytes > this.bytesMax) return
      bytes += entry.contentBytes
    }
  }

  #remove(found: Found, name: string): void {
    found.channels = found.channels.filter((each) => each !== name)
    if (found.channels.length === 0 && this.all.delete(found)) this.bytes -= bytesOf(found.message)
  }

  /**
   * For a `last:N` read, which searches the stream backwards in windows: adds the messages of the window just read to
   * each channel's count. Channels that now have enough messages are removed from `wanted`.
   */
  endWindow(isEarliest: boolean): void {
    for (const [name, before] of this.wanted) {
      const count = before + (this.#newest.get(name)?.length ?? 0)
      const { isState, lastsMs } = this.tenant.log.store.channels.rules.of(this.tenant.name, name)
      if (isEarliest || lastsMs || (isState && this.#newest.has(name)) || count >= this.last) this.wanted.delete(name)
      else this.wanted.set(name, count)
    }
    this.#newest.clear()
  }

  /** Returns the oldest collected messages, as many as fit into one delivery. */
  firstPage(): Found[] {
    let left = this.bytesMax
    const oldestFirst = [...this.all].sort((a, b) => a.offset - b.offset)
    return oldestFirst.filter(({ message }, i) => {
      left -= bytesOf(message)
      return i === 0 || (i < this.request.limit && left >= 0)
    })
  }
}

/**
 * The idempotency keys and producer sequence numbers that a read of old messages has seen so far. The read uses them to
 * recognize duplicates.
 */
class SeenDedupKeys {
  /**
   * The stream sequence number up to which messages must be fetched for all channels, not only the subscriber's. Their
   * idempotency keys are needed to recognize duplicates.
   */
  scansUpTo = 0
  /** For each dedup key, the log position of the original message with that key. */
  readonly #offsets = new Map<string, number>()
  /**
   * How far back this history read can detect duplicates. It has seen every idempotency key and producer sequence
   * number since stream sequence number `own` on the subscriber's channels, and since `all` on all channels.
   */
  #knownFrom = { own: 0, all: 0 }

  startAt(seq: number): void {
    this.#knownFrom = { own: seq, all: seq }
    this.scansUpTo = 0
  }

  /**
   * Notes that the messages up to `seq` were fetched only for the subscriber's channels. The idempotency keys used on
   * other channels in that range are therefore unknown.
   */
  skipOthers(seq: number): void {
    this.#knownFrom.all = seq + 1
  }

  /**
   * True if this message may duplicate an earlier message that the history read has not seen. The read must then go
   * back to `unseenFrom(message)` to look for the original. For a producer's retry, the original is on the same
   * channel; for an idempotency key, it may be on any channel.
   */
  rewindsFor({ dedupKey }: Owned, message: StreamMessage): boolean {
    const from = unseenFrom(message)
    const { own, all } = this.#knownFrom
    if (!dedupKey || from >= Math.min(message.seq, dedupKey.digest === undefined ? own : all)) return false
    this.#knownFrom = { own: Math.min(own, from), all: from }
    this.scansUpTo = message.seq
    return true
  }

  /**
   * True if an earlier stream message has the same idempotency key, or the same producer id and sequence number. Such a
   * duplicate gets stored if the publishing node had not yet read the original.
   */
  repeats({ dedupKey, number }: Owned, offset: number, message: StreamMessage): boolean {
    if (!dedupKey) return false
    const key = `${dedupKey.user}\0${dedupKey.key}\0${number}`
    const first = this.#offsets.get(key) ?? 0
    if (first < offset && first > endOf(unseenFrom(message) - 1)) return true
    this.#offsets.set(key, offset)
    return false
  }
}

const bytesOf = ({ channel, head, tail }: Owned): number =>
  head.length + tail.length + (isJoined(channel) ? channel.length : 0)

const unreadable = (reason: string): Refusal => ({
  code: 'not_ready',
  reason: `JetStream cannot return the history now: ${reason}`,
})
