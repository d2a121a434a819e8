// The history read for `from=last:N`. NATS cannot read backwards, so this read scans ever larger windows of the
// JetStream stream, each before the previous one, until every channel has N messages. A pattern may match unknown
// channels, so a read with a pattern has a single window: the whole stream.
import type { ReadPosition } from '../../delivery/read-position.js'
import type { JetStreamPage } from '../../jetstream-messages.js'
import type { Delivery, Subscribe } from '../../step.js'
import type { TenantContext } from '../tenant-context.js'
import { endOf, seqAfter } from '../tenant-log.js'
import { HistoryRead, progressOf } from './history-read.js'
import { historyLimits } from './limits.js'

/**
 * A read that runs out of time returns a cursor with two positions and a count. Such a cursor requests the last `count`
 * messages between these positions, and then all later messages. Any node can continue from it.
 */
export class LastRead extends HistoryRead {
  /** The log position from which the last messages are counted backwards. */
  readonly #upTo: number
  /** The window that is being scanned: the log positions above `low`, up to `high`. */
  #window = { low: 0, high: 0 }

  /** Opens the first window of the search. `count` is the N of `last:N`. */
  constructor(
    key: string,
    request: Subscribe,
    start: ReadPosition,
    tenant: TenantContext,
    private readonly count: number,
  ) {
    super(key, request, start, tenant, count)
    // Count backwards from where an earlier read stopped, or else from the newest message, rounded to a whole batch.
    const newest = progressOf(start)?.upTo ?? this.tip
    this.#upTo = endOf(seqAfter(newest) - 1)
    this.#openWindow(this.#upTo, this.#isSearching ? historyLimits.window.first : Number.POSITIVE_INFINITY)
  }

  /** True while some channel needs messages that are older than the windows scanned so far. */
  get #isSearching(): boolean {
    return !this.filter.hasPatterns && this.found.wanted.size > 0
  }

  /** Starts to scan a window of `size` stored batches that ends at the log position `high`. */
  #openWindow(high: number, size: number): void {
    const lastSeq = seqAfter(high) - 1
    let low = this.firstOffset
    if (size <= lastSeq) low = Math.max(low, endOf(lastSeq - size))
    this.#window = { low, high }
    this.scanner.startAfter(low)
  }

  protected get scanEnd(): number {
    return this.#window.high
  }

  /** Scans one page of the current window. Returns true if this window or an earlier one needs another page. */
  protected readPage(page: JetStreamPage): boolean {
    this.delegateAllToRings(page)
    if (this.inRings) return false

    // The subscriber has asked only for what exists, so deleted messages cause no gap.
    this.scanner.skipDeleted(page, this.scanEnd)
    const hasSpace = this.scanner.scan(page, this.scanEnd)
    if (!hasSpace) return false
    if (this.found.size === 0) this.tip = this.tenant.log.origin.committed
    if (this.scanner.offset < this.scanEnd) return true

    if (!this.filter.hasPatterns) this.#endWindow(page)
    if (this.#isSearching) return true
    this.delegateRestToRings()
    return false
  }

  /** Counts the messages of the scanned window. If a channel needs more, opens a larger window before it. */
  #endWindow({ stream }: JetStreamPage): void {
    const { low, high } = this.#window
    const hasMetTooOld = this.evictedOffset > 0
    const hasReachedStart = low <= Math.max(this.firstOffset, endOf(stream.first - 1))
    this.found.endWindow(hasMetTooOld || hasReachedStart)

    if (this.#isSearching) {
      const size = seqAfter(high) - seqAfter(low)
      this.#openWindow(low, size * historyLimits.window.growth)
    } else {
      this.scanner.offset = this.#upTo
    }
  }

  protected override get hasMovedCursor(): boolean {
    return this.#isSearching ? this.#window.high !== this.#upTo : super.hasMovedCursor
  }

  /** An unfinished search delivers no messages, because older ones must come first. Its cursor continues the search. */
  override buildDelivery(): Delivery | undefined {
    if (!this.#isSearching || this.restartsInRings) return super.buildDelivery()
    const lacking = this.count - Math.min(...this.found.wanted.values())
    const startOffset = Math.max(this.tenant.log.offsetReachedBy(this.start), endOf(0))
    const cursor = this.formatCursor(startOffset, lacking, this.#window.high)
    return { ...this.evictedField, messages: [], cursor, more: true }
  }

  /**
   * Returns the cursor with which the subscriber gets the rest of its last N messages, after the log position `offset`.
   */
  protected cursorAfter(offset: number): string {
    // With a single channel, a plain cursor is enough. Every message after the first one returned is also among the
    // last N, so the subscriber's later requests can read forwards.
    const isSingleChannel = this.request.channels.length === 1 && !this.filter.hasPatterns
    if (isSingleChannel) return this.tenant.log.idAt(offset)
    return this.formatCursor(offset, this.count, this.#upTo)
  }
}
