// What the two kinds of history read have in common: they scan pages of a JetStream stream, and turn what they find
// into one delivery, by the same rules as a read from the in-memory ring buffers. `ForwardRead` and `LastRead` decide
// which pages are scanned, and where the subscriber continues.
import { lossTarget } from '../../channels/names.js'
import type { Purges } from '../../channels/purges.js'
import { onChannels } from '../../delivery/delivery-builder.js'
import type { ReadPosition } from '../../delivery/read-position.js'
import { expandPatterns } from '../../delivery/unread.js'
import type { JetStreamPage, PageRange } from '../../jetstream-messages.js'
import { withReported } from '../../log/cursor.js'
import type { Owned } from '../../log/record.js'
import type { Entry } from '../../log/record-store.js'
import type { Delivery, GapReason, Subscribe, Subscriber } from '../../step.js'
import type { TenantContext } from '../tenant-context.js'
import { endOf, seqAfter } from '../tenant-log.js'
import { Findings, type Found } from './findings.js'
import { historyLimits } from './limits.js'
import { MessageFilter, type Selection } from './message-filter.js'
import { PageScanner } from './page-scanner.js'

/** What the cursor of an unfinished history read says about that read. `HistoryRead.formatCursor` writes it. */
interface ReadProgress {
  /** How many of the last messages a `last:N` read still wants, or 0 if the cursor comes from a forward read. */
  readonly lastCount: number
  /** The log position from which a `last:N` read counts backwards, or up to which a forward read has reported gaps. */
  readonly upTo: number | undefined
}

/** Decodes the progress of an earlier history read from a subscriber's cursor. Undefined for a plain cursor. */
export const progressOf = ({ reported }: ReadPosition): ReadProgress | undefined =>
  reported && { lastCount: reported.time, upTo: reported.seqs[0] }

/**
 * Collects the messages of one delivery from a JetStream stream, for all subscribers that have sent the same request.
 */
export abstract class HistoryRead {
  readonly requests = new Map<Subscriber, Subscribe>()
  /** The log position of the newest committed message. It is refreshed whenever another subscriber joins this read. */
  tip: number
  /** When this read received its latest page, or when it began if no page has arrived yet. */
  pageMs: number
  /** The subscriber needs no message up to this log position. */
  protected readonly firstOffset: number
  protected readonly found: Findings
  protected readonly filter: MessageFilter
  protected readonly scanner: PageScanner
  /** The gap that the delivery will report. */
  protected gap: GapReason | undefined
  /**
   * Which part of the poll this node can serve from its ring buffers: everything (`all`), or the messages after the
   * scanner's position (`rest`). It is undefined until the read finds that the ring buffers suffice.
   */
  protected inRings: 'all' | 'rest' | undefined
  /** The position of the newest message that was skipped as too old, or 0. See `Poll.showsEvicted`. */
  protected evictedOffset = 0
  readonly #beganMs: number

  /**
   * Prepares a read that begins at the subscriber's position `start`. `key` is equal for all requests that can share
   * this read. `lastCount` is the N of a `last:N` read, and 0 for a read that returns all messages.
   */
  constructor(
    readonly key: string,
    readonly request: Subscribe,
    protected readonly start: ReadPosition,
    protected readonly tenant: TenantContext,
    lastCount: number,
  ) {
    const { log, context } = tenant
    this.#beganMs = context.results.nowMs
    this.pageMs = this.#beganMs
    this.tip = log.origin.committed
    this.gap = start.missed

    // Centrifugo's recovery needs the id of the newest expired message, so its search cannot skip expired messages.
    const skipsAged = start.query.isFresh && !request.showsEvicted
    this.firstOffset = Math.max(log.offsetReachedBy(start), endOf(0), skipsAged ? log.agedUpTo(request) : 0)

    this.found = new Findings(request, tenant, lastCount)
    this.filter = new MessageFilter(request, tenant, this.found.wanted)
    this.scanner = new PageScanner(context, this.filter, this.found, (selection, message, offset) => {
      if (selection.isTooOld && request.showsEvicted) this.evictedOffset = Math.max(this.evictedOffset, offset)
      this.onSelection(selection, message, offset)
    })
  }

  /** The log position at which the range that is being scanned ends. */
  protected abstract get scanEnd(): number

  /** Processes one page. Returns true if another page is needed. */
  protected abstract readPage(page: JetStreamPage): boolean

  /** Returns the cursor with which a subscriber continues after the message at this log position. */
  protected abstract cursorAfter(offset: number): string

  /** Is called with the filter's verdict on each message that the scanner examines. */
  protected onSelection(_selection: Selection, _message: Owned, _offset: number): void {}

  /** True if the cursor of a response would differ from the subscriber's current cursor. */
  protected get hasMovedCursor(): boolean {
    return this.scanner.offset > this.firstOffset
  }

  /** The log position at which the subscriber continues if all found messages fit into the delivery. */
  protected get resumeOffset(): number {
    return this.scanner.offset
  }

  protected get purges(): Purges {
    return this.tenant.log.store.channels.purges
  }

  /** The page that must be fetched next. */
  get range(): PageRange {
    const { scanner, found } = this
    const isFirstPage = scanner.offset === this.firstOffset
    return {
      from: scanner.next,
      until: seqAfter(this.scanEnd) - 1,
      channels: scanner.needsAllChannels ? undefined : [...found.wanted.keys()],
      // Keep the first page small, because it often suffices to fill the delivery.
      maxBytes: isFirstPage ? 2 * found.maxBytes : undefined,
      purgedBefore: seqAfter(this.purges.latest - 1),
    }
  }

  /** True if a message has been purged since this read found it, or a last value may still await its removal. */
  get hasPurged(): boolean {
    if (this.purges.isRemoving(this.request)) return true
    if (this.purges.latest <= this.firstOffset) return false
    const isPurged = ({ channels, offset }: Found): boolean =>
      channels.some((name) => this.purges.findCovering(this.tenant.name, name, offset))
    return [...this.found.all].some(isPurged)
  }

  /**
   * True if responding now would advance the subscriber's cursor. For a client of Tryton (an ERP system) the response
   * must contain a message, because such a client ignores the cursor of an empty response.
   */
  get hasAdvanced(): boolean {
    const isTryton = this.request.lenientMs !== undefined
    return isTryton ? this.found.size > 0 : this.hasMovedCursor
  }

  /** Processes a fetched page. Returns true if another page is needed, and false if it is time to respond. */
  onPage(page: JetStreamPage): boolean {
    this.pageMs = this.tenant.context.results.nowMs
    const needsMore = this.readPage(page)
    if (!needsMore) return false

    const isOverdue = this.pageMs >= this.#beganMs + historyLimits.sliceMs
    const isTooLarge = this.found.bytes > historyLimits.maxBufferedBytes
    const shouldRespond = isOverdue || isTooLarge
    return !(shouldRespond && this.hasAdvanced)
  }

  /**
   * Leaves the whole poll to the ring buffers if NATS no longer has older messages than they have. NATS may have
   * deleted those messages since the read began.
   */
  protected delegateAllToRings({ stream }: JetStreamPage): void {
    const start = this.tenant.log.findHistoryStart(this.request, stream.first)
    if (start) this.gap ??= start.missed
    else this.inRings = 'all'
  }

  /** Leaves the rest of the poll to the ring buffers if the read has reached their messages without finding any. */
  protected delegateRestToRings(): void {
    if (this.found.size > 0) return
    if (this.scanner.offset >= this.tenant.log.retainedFrom(this.request)) this.inRings = 'rest'
  }

  /**
   * True if this read must report the gap of a purge itself. The ring buffers would call that gap an eviction, and
   * report it again for each hole that the purge has left.
   */
  get #reportsPurge(): boolean {
    return this.gap === 'purged' && this.request.lenientMs === undefined
  }

  /** True if the ring buffers must serve the poll from its original start, which lets them report its gap. */
  protected get restartsInRings(): boolean {
    if (this.inRings === 'all') return true
    return this.inRings === 'rest' && this.gap !== undefined && !this.#reportsPurge
  }

  /** True if the subscriber passes the marker of a loss (see `lossTarget`) on its way to `offset`. */
  #passesLoss(offset: number): boolean {
    const lossTime = this.purges.timeOf(this.request.tenant, lossTarget)
    return !this.start.query.isFresh && this.firstOffset < lossTime && lossTime <= offset
  }

  /**
   * Builds the delivery from the messages found. Returns undefined if the ring buffers should serve the poll instead.
   */
  buildDelivery(): Delivery | undefined {
    if (this.restartsInRings) return undefined
    const values = this.#findValues()
    const hasNews = values.length > 0 || this.#reportsPurge || this.evictedOffset > 0
    if (this.inRings && !hasNews) return undefined

    this.found.addValues(values)
    // If not all found messages fit into one delivery, the cursor points just after the last one that does.
    const page = this.found.firstPage()
    const isCut = page.length < this.found.size
    const offset = isCut ? (page.at(-1)?.offset ?? 0) : this.resumeOffset

    const messages = page.map((found) => this.#toMessage(found))
    const cursor = this.cursorAfter(offset)
    const gap = this.gap ?? (this.#passesLoss(offset) ? 'data_lost' : undefined)
    const delivery = this.tenant.context.results.buildDelivery(messages, cursor, gap, messages[0]?.id)
    const hasMore = offset < this.tip
    return { ...delivery, ...this.evictedField, ...(hasMore && { more: true }) }
  }

  /** The field `evictedId` of the delivery, if the subscriber has asked for it and a message was skipped as too old. */
  protected get evictedField(): Pick<Delivery, 'evictedId'> {
    return this.evictedOffset > 0 ? { evictedId: this.tenant.log.idAt(this.evictedOffset) } : {}
  }

  /** Converts a message that the read has found into the form in which subscribers receive it. */
  #toMessage({ message, offset, storedMs, channels }: Found): Delivery['messages'][number] {
    const { channel, head, tail, attributes, publisher } = message
    const provenance = { publisher, ageMs: this.tenant.reader.serverMs - storedMs }
    // A last value may be older than the JetStream stream. Its id must still let the subscriber continue without a gap.
    const id = message.lastValue ? this.cursorAfter(offset) : this.tenant.log.idAt(offset)
    return onChannels({ channel, head, tail, id, attributes, provenance }, channels)
  }

  /** Returns the last values that the subscriber has not read, up to the scanner's position, oldest first. */
  #findValues(): readonly Entry[] {
    const { log, context } = this.tenant
    if (log.store.channels.lastValues.count === 0) return []
    const channels = new Set(expandPatterns(log.store.channels.findAll(this.request)))
    context.results.work += channels.size

    const { nowMs } = context.results
    const sinceMs = nowMs - (this.start.query.recentMs ?? Number.POSITIVE_INFINITY)
    return [...channels]
      .flatMap(({ value }) => value ?? [])
      .filter((value) => value.seq <= this.scanner.offset && value.acceptedAtMs >= sinceMs)
      .filter((value) => this.start.wants(value, nowMs))
      .sort((a, b) => a.seq - b.seq)
  }

  /**
   * Returns the cursor at the log position `offset`. If `upTo` lies beyond that position, the cursor also carries
   * `lastCount` and `upTo`, so that the next read can continue this one. `progressOf` decodes them.
   */
  protected formatCursor(offset: number, lastCount: number, upTo: number): string {
    const { log } = this.tenant
    if (offset >= upTo) return log.idAt(offset)
    return withReported(log.idAt(offset), { time: lastCount, origins: [log.origin.id], seqs: [upTo] })
  }

  /**
   * Returns the poll request with which a subscriber switches from NATS to this node's ring buffers. If the subscriber
   * has missed messages, the request keeps its original start, so that the ring buffers detect and report the gap.
   */
  continueInRings(request: Subscribe): Subscribe {
    const { log, context } = this.tenant
    const hasGap = this.gap !== undefined || this.#passesLoss(this.scanner.offset)
    const keepsStart = this.inRings === 'all' || hasGap
    const from = keepsStart ? request.from : { cursor: log.idAt(this.scanner.offset) }
    const waitMs = Math.max(0, this.#beganMs + request.waitMs - context.results.nowMs)
    return { ...request, from, waitMs }
  }
}
