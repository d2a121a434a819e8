// The history read for a cursor, for `earliest` and for a time. It scans the JetStream stream from older to newer
// messages, until its delivery is full or it reaches the messages that this node has in memory.
import type { Marker } from '../../channels/purges.js'
import type { ReadPosition } from '../../delivery/read-position.js'
import { hasHoles, type JetStreamPage } from '../../jetstream-messages.js'
import type { Owned } from '../../log/record.js'
import type { Subscribe } from '../../step.js'
import type { TenantContext } from '../tenant-context.js'
import { endOf } from '../tenant-log.js'
import { HistoryRead, progressOf } from './history-read.js'
import type { Selection } from './message-filter.js'

/** The `lastCount` of a read that returns all messages, and not only the last N. */
const noLastCount = 0

/**
 * Reads a JetStream stream from older to newer messages. A subscriber gets one gap for all messages that were lost
 * before the read began, however many responses it needs to pass them. So its cursor carries the position up to which
 * gaps have been reported (see `progressOf`).
 */
export class ForwardRead extends HistoryRead {
  /** Messages that are missing up to this log position cause no further gap. */
  #reportedUpTo: number
  /**
   * True until the first page, if messages that NATS has deleted before that page need no gap of their own: the
   * subscriber is new, or gets a gap anyway.
   */
  #ignoresDeleted: boolean

  /** Starts the scan after the subscriber's position, or at a point in time if only recent messages are wanted. */
  constructor(key: string, request: Subscribe, start: ReadPosition, tenant: TenantContext) {
    super(key, request, start, tenant, noLastCount)
    const { missed } = start
    const { recentMs } = start.query

    // If this read continues an earlier forward read, do not repeat the gap that the earlier read has reported.
    const progress = progressOf(start)
    const continuesForwardRead = progress?.lastCount === noLastCount && !missed
    this.#reportedUpTo = continuesForwardRead ? (progress.upTo ?? 0) : 0
    this.#ignoresDeleted = start.query.isFresh || missed !== undefined

    this.scanner.startAfter(this.firstOffset)
    if (recentMs !== undefined) this.scanner.next = { sinceMs: Math.max(0, tenant.reader.serverMs - recentMs) }
  }

  protected get scanEnd(): number {
    return this.tip
  }

  /**
   * Collects the subscriber's messages from a page, and notes any gap. Returns true if another page is needed, and
   * false if the delivery is complete or the ring buffers can serve the rest.
   */
  protected readPage(page: JetStreamPage): boolean {
    if (this.found.size === 0) this.delegateAllToRings(page)
    if (this.inRings) return false

    const canContinue = this.#skipDeleted(page)
    if (!canContinue) return false
    if (this.#hasUnreadPurge(page)) this.#reportPurged()

    const hasSpace = this.scanner.scan(page, this.tip)
    if (!hasSpace) return false

    // A read that has found nothing yet also covers the messages that were committed while it was fetching.
    if (this.found.size === 0) this.tip = this.tenant.log.origin.committed
    this.delegateRestToRings()
    return !this.inRings && this.scanner.offset < this.tip
  }

  /**
   * Passes the messages that NATS has deleted before the start of this page. The subscriber gets a gap for them, unless
   * the ring buffers still have them. Returns false if the read must end here.
   */
  #skipDeleted(page: JetStreamPage): boolean {
    const { scanner } = this
    const { log } = this.tenant
    if (this.#ignoresDeleted) {
      this.#ignoresDeleted = false
      scanner.skipDeleted(page, this.tip)
      this.#reportedUpTo = Math.max(this.#reportedUpTo, scanner.offset)
      return true
    }

    const deletedUpTo = endOf(page.start - 1)
    if (deletedUpTo <= scanner.offset) return true
    // Deliver the messages found so far, and report the gap in the next response. A gap in a response always means that
    // messages are missing before that response's messages, not after them.
    if (this.found.size > 0) return false

    const inRingsAfter = Math.max(scanner.offset, log.retainedFrom(this.request))
    const lostUpTo = Math.min(deletedUpTo, inRingsAfter)
    if (lostUpTo > scanner.offset && this.start.lacks(log.origin, lostUpTo)) this.gap ??= 'evicted'
    scanner.offset = lostUpTo

    // An operator who deletes a subject leaves a hole for each of its messages. One gap stands for all of them.
    const isHole = hasHoles(page.stream) && page.start > page.stream.first
    this.#reportedUpTo = Math.max(this.#reportedUpTo, isHole ? this.tip : lostUpTo)

    if (lostUpTo < deletedUpTo) this.inRings = 'rest'
    return !this.inRings
  }

  /**
   * True if NATS may have erased unread messages of the subscriber for a purge. An erased message does not show its
   * channel, so any purge of the subscriber's channels counts. A new subscriber gets no gap for erased messages, as for
   * expired ones, because its channel may have begun after the purge.
   */
  #hasUnreadPurge(page: JetStreamPage): boolean {
    if (!hasHoles(page.stream)) return false
    if (this.start.query.isFresh) return false
    const readUpTo = Math.max(this.firstOffset, this.#reportedUpTo)
    const isUnread = ({ time }: Marker): boolean => time > readUpTo && time <= this.tip
    return this.purges.hasMarkerFor(this.request, isUnread)
  }

  /** Gives the subscriber a gap if the filter has skipped a purged or lost message that no earlier gap covers. */
  protected override onSelection({ isPurged, isLost }: Selection, message: Owned, offset: number): void {
    if (isPurged && offset > this.#reportedUpTo) this.#reportPurged()
    if (!isLost || offset <= this.#reportedUpTo) return

    // A subscriber from `earliest` expects every message, but only the current one of a channel with last values.
    const { isFresh, isEarliest } = this.start.query
    const isExpected = !isFresh || (isEarliest && !message.lastValue)
    if (!isExpected) return
    this.gap ??= 'evicted'
    this.#reportedUpTo = this.tip
  }

  /** Gives the subscriber one gap for all purged messages, unless it has asked only for recent ones. */
  #reportPurged(): void {
    if (this.start.query.isFresh && !this.start.query.isEarliest) return
    if (this.gap === undefined || this.gap === 'evicted') this.gap = 'purged'
    this.#reportedUpTo = this.tip
  }

  protected override get resumeOffset(): number {
    return Math.max(this.scanner.offset, this.#purgedUpTo)
  }

  /**
   * The position before which all channels of a new subscriber are purged, or 0. The subscriber's cursor skips to
   * there, because an earlier cursor would get a gap for the messages that NATS has erased.
   */
  get #purgedUpTo(): number {
    if (!this.start.query.isFresh || this.filter.hasPatterns) return 0
    const times = this.request.channels.map((name) => this.purges.findCovering(this.tenant.name, name, 0)?.time ?? 0)
    return Math.min(this.tip, ...times)
  }

  protected cursorAfter(offset: number): string {
    return this.formatCursor(offset, noLastCount, this.#reportedUpTo)
  }
}
