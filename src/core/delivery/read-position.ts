// Compares a client's cursor with this node's log, to determine what the subscriber has read, what it has missed, and
// its next cursor.
//
// `DeliveryBuilder` creates a `ReadPosition` for each poll. A cursor is a version vector with one sequence number for
// each origin, and may come from any node. A cursor from a node that is ahead is passed on unchanged, so that no
// message is delivered twice. A cursor from another history gets one gap, and then continues in this one (rule R7).

import { missing } from '../../shared/missing.js'
import { hashChannel } from '../channels/channel.js'
import { Glob } from '../channels/glob.js'
import { isPatternName, plainName } from '../channels/names.js'
import { type Cursor, formatCursor, formatId } from '../log/cursor.js'
import { orderPositionOf } from '../log/lamport-order.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd, OrderPosition, Position } from '../log/record.js'
import { type Entry, noSlot, type OriginLog } from '../log/record-store.js'
import type { GapReason, Subscribe } from '../step.js'

/** What a subscriber wants to read. Unlike its position, this does not change while messages are read. */
export interface ReadQuery {
  /** True if the subscriber came without a cursor, so that it cannot have missed anything. */
  readonly isFresh: boolean
  /** True if the subscriber starts from `earliest`, and so receives a gap if its channels have evicted anything. */
  readonly isEarliest: boolean
  /** True if all of the subscriber's channels are long-lived (see `RetentionRules`). */
  readonly isLongLived: boolean
  /** The maximum age of the messages in milliseconds, or undefined if there is no such limit. */
  readonly recentMs: number | undefined
  /** How many of the newest messages of each channel are wanted, or undefined if there is no such limit. */
  readonly last: number | undefined
  /**
   * The fields of the poll request that is being served. Its channel list includes channels that do not exist at this
   * node. Undefined for a subscriber that was already waiting for messages.
   */
  readonly request: Pick<Subscribe, 'tenant' | 'channels' | 'showsProvenance' | 'showsEvicted'> | undefined
}

/** Returns the query of a subscriber that continues from a cursor. */
export const createCursorQuery = (isLongLived: boolean, request?: ReadQuery['request']): ReadQuery => ({
  isFresh: false,
  isEarliest: false,
  isLongLived,
  recentMs: undefined,
  last: undefined,
  request,
})

/** The queries that all waiting subscribers share. */
export const waitingQueries = { ordinary: createCursorQuery(false), longLived: createCursorQuery(true) }

/**
 * A subscriber's position in the log: one sequence number for each origin. Origins that this node does not know are
 * kept separately and copied into the next cursor. Otherwise their messages would be delivered twice when the
 * subscriber returns to a node that has them (rule R7).
 */
export class ReadPosition {
  /** The entries in the subscriber's cursor for nodes that this node does not know. */
  unknownOrigins: LogEnd[] = []
  /** True if the cursor may come from a history that began after this node's history had ended. */
  mayBeOfLaterHistory = false
  /**
   * The reason why the subscriber has permanently missed messages, if its cursor shows that it has. The reason is sent
   * to the subscriber once, in a gap event.
   */
  missed: GapReason | undefined
  /**
   * The log position up to which this subscriber has already been told of lost messages. It prevents the same gap event
   * from being repeated in every response while the subscriber catches up.
   */
  reported: Position | undefined
  /**
   * The cursor's hash of the evictions that happened before the subscriber started reading, and so need no gap event.
   * It is 0 if the cursor has no such hash. See `Cursor.floorsHash`.
   */
  floorsHash = 0
  /**
   * The last record that a scan of the log examined before it ran out of work budget, or undefined if no scan stopped
   * early. The subscriber's next cursor resumes after this record. If the record is a republished copy of a last value,
   * this field holds the position of the original message.
   */
  scanned: Entry | OrderPosition | undefined
  /**
   * The node id that breaks ties among last values with the Lamport time `time`: it marks how far the subscriber has
   * read them. If undefined, the subscriber has read all last values up to and including `time`. See
   * `Cursor.lastOrigin`.
   */
  lastOrigin: NodeId | undefined
  /** True if the last search stopped at a limit, so that further messages may follow the ones it found. */
  hasMore = false
  /** The origins that the subscriber's cursor names, unless they are those of this node. */
  #cursorOrigins: readonly NodeId[] | undefined
  #query: ReadQuery

  constructor(
    readonly orderedLog: LamportOrderedLog,
    query = waitingQueries.ordinary,
    public time = 0,
    readonly seqs: number[] = orderedLog.origins.map(() => 0),
  ) {
    this.#query = query
  }

  get query(): ReadQuery {
    return this.#query
  }

  /** Narrows the query to the messages of the last `recentMs` milliseconds. */
  limitToRecent(recentMs: number): void {
    this.#query = { ...this.#query, recentMs }
  }

  /**
   * Converts a cursor or log position into a read position in this node's log. If the cursor lists other origins than
   * this node does, `context` decides whether the subscriber has missed messages.
   */
  static at(
    orderedLog: LamportOrderedLog,
    cursor: Position | Cursor,
    context: CursorContext,
    query?: ReadQuery,
  ): ReadPosition {
    const hasSameOrigins = cursor.origins === orderedLog.ids
    // If the cursor has no entry for a node's log, start reading that log after its discarded part, which counts as
    // already read. The discarded part is empty, unless the cluster discarded the log of a node that has since
    // rejoined.
    const seqs = hasSameOrigins
      ? orderedLog.withRetired(cursor.seqs).slice()
      : orderedLog.origins.map(({ forgotten }) => forgotten)
    const reading = new ReadPosition(orderedLog, query, cursor.time, seqs)
    if ('reported' in cursor) reading.reported = cursor.reported
    if ('floorsHash' in cursor) reading.floorsHash = cursor.floorsHash
    if ('lastOrigin' in cursor) reading.lastOrigin = cursor.lastOrigin
    if (!hasSameOrigins) reading.#readOtherOrigins(cursor, context)
    reading.#checkHistory()
    return reading
  }

  /** Reads the entries of a cursor whose list of origins is not this node's current list. */
  #readOtherOrigins({ origins, seqs }: Position, context: CursorContext): void {
    const { orderedLog } = this
    this.#cursorOrigins = origins
    origins.forEach((id, i) => {
      const seq = seqs[i] ?? missing()
      const origin = orderedLog.get(id)
      if (origin) this.seqs[origin.slot] = seq
      else if (id !== orderedLog.historyId()) this.#readUnknownOrigin(id, seq, context)
    })
    this.#addForgotten(origins, context)
    this.#mergeSlots(orderedLog.withRetired(this.seqs))

    // A cursor that names only unknown nodes comes from a cluster that was founded separately, or from before a loss.
    if (origins.length === 0 || this.unknownOrigins.length < origins.length) return
    this.mayBeOfLaterHistory = (origins.at(-1) ?? '') > (orderedLog.ids.at(-1) ?? '')
    this.#leaveHistory(this.time < orderedLog.lossHorizon ? 'data_lost' : 'unknown_cursor')
  }

  /**
   * Within one history, either the cursor or this node's log covers all that the other covers. Their times say which.
   * If that does not hold, the cursor has followed other members, as after a majority has lost its memory.
   */
  #checkHistory(): void {
    const { lastTime, committed } = this.orderedLog
    const lacksRecords = (): boolean => this.seqs.some((seq, slot) => seq < (committed[slot] ?? missing()))
    const isLater = this.time > lastTime
    if (isLater) this.mayBeOfLaterHistory = lacksRecords()
    const isForeign = isLater ? this.mayBeOfLaterHistory : this.time < lastTime && this.#coversUnknownRecords
    if (isForeign) this.#leaveHistory('data_lost')
  }

  /**
   * Drops what the cursor has read in another history, so that later messages have their usual ids. Its time goes too:
   * with that time, the other history would take the next cursor for one of its own.
   */
  #leaveHistory(reason: GapReason): void {
    this.missed = reason
    this.time = 0
    this.unknownOrigins = []
    this.reported = undefined
    for (const { slot, committed } of this.orderedLog.origins)
      this.seqs[slot] = Math.min(committed, this.seqs[slot] ?? missing())
  }

  /**
   * Marks a dead node's log as fully read if the cursor has no entry for that log, and the cursor's other entries prove
   * that the subscriber has read past the log's end. The entry can be missing because the node that issued the cursor
   * had already discarded the log.
   */
  #addForgotten(named: readonly NodeId[], context: CursorContext): void {
    const reached = (id: NodeId): number => this.seqs[this.orderedLog.get(id)?.slot ?? noSlot] ?? 0
    for (const { id, slot, committed, isRetired } of this.orderedLog.origins) {
      if (isRetired) continue
      const hasReadAll = context.hasReadAll?.(id, reached)
      if (hasReadAll && !named.includes(id)) this.seqs[slot] = committed
    }
  }

  /** Handles a cursor's entry for a log that this node does not have. See `OriginStatus` for the cases. */
  #readUnknownOrigin(id: NodeId, seq: number, context: CursorContext): void {
    const originStatus = context.originStatus(id, seq)
    if (originStatus === 'missed') {
      const isUnreported = context.originStatus(id, this.#reportedOf(id)) === 'missed'
      if (isUnreported) this.missed = 'evicted'
    }
    if (originStatus === 'log_replaced' || originStatus === 'replaced') {
      this.missed = originStatus === 'replaced' ? 'unknown_cursor' : originStatus
      // Reset the cursor's Lamport time, because the cursor was issued for a different log, whose times cannot be
      // compared with those in this node's log.
      this.time = 0
    }
    if (originStatus === 'beyond') this.unknownOrigins.push([id, seq])
  }

  /**
   * True if this record must not be delivered: either the subscriber has already read past it, or it belongs to a
   * discarded log and is only waiting to be removed.
   */
  covers({ origin, seq }: Entry): boolean {
    return (this.seqs[origin.slot] ?? seq) >= seq
  }

  /** True if the subscriber's position is before this position in the message order. See `lastOrigin` for ties. */
  #isBefore({ time, origin }: OrderPosition): boolean {
    if (this.time !== time) return this.time < time
    return this.lastOrigin !== undefined && this.lastOrigin < origin.id
  }

  /** True if the subscriber should receive this message, because the message is unread and has not expired. */
  wants(entry: Entry, nowMs: number): boolean {
    if (this.covers(entry) || entry.expiresMs <= nowMs) return false
    const { lastValue } = entry
    if (lastValue && this.orderedLog.expiryOf(entry) <= this.orderedLog.clockMs()) return false
    return !lastValue?.original || this.#isBefore(lastValue.original)
  }

  /**
   * True if the subscriber lacks a message with a sequence number up to `seq` in the given node's log: it has neither
   * read the message nor been told that the message is lost.
   */
  lacks({ id, slot }: OriginLog, seq: number): boolean {
    return (this.seqs[slot] ?? seq) < seq && this.#reportedOf(id) < seq
  }

  /**
   * Lowers `reported` so that it is not ahead of this node's commits. Up to `reported`, the subscriber gets no more gap
   * events. But this node's response may move the cursor past last values that only another node has, and that node
   * must still be able to report the gap.
   */
  clampGapExemption(): void {
    if (!this.reported) return
    const seqOf = ({ id, committed }: OriginLog): number => Math.min(this.#reportedOf(id), committed)
    this.reported = this.orderedLog.positionWith(this.reported.time, seqOf)
  }

  #reportedOf(id: NodeId): number {
    return this.reported?.seqs[this.reported.origins.indexOf(id)] ?? 0
  }

  /**
   * Returns the sequence number in one node's log up to which the subscriber may have missed evicted messages,
   * according to the coarse eviction markers that many channels share. Those markers cover the evictions that
   * individual channels do not remember.
   */
  mergedFloor(origin: OriginLog): number {
    const { floors, slot } = origin
    const { isFresh, isLongLived, request } = this.#query
    let evictedUpTo = Math.max(floors.forCursor(this.#cursorOrigins), isLongLived ? 0 : floors.expired)
    if (!request) return evictedUpTo
    if (request.showsEvicted && !isFresh) {
      const channelHash = hashChannel(request.tenant, request.channels[0] ?? missing())
      evictedUpTo = Math.min(evictedUpTo, floors.forQuietChannel(channelHash))
    }
    const hasPrefixFloorAhead = floors.highestOfPrefixes > Math.max(evictedUpTo, this.seqs[slot] ?? missing())
    if (!hasPrefixFloorAhead) return evictedUpTo

    const { tenant, channels } = request
    const floorOf = (name: string): number =>
      isPatternName(name)
        ? floors.forRemovedChannel(tenant, new Glob(plainName(name)).prefix, true)
        : floors.forRemovedChannel(tenant, name, false)
    return Math.max(evictedUpTo, ...channels.map(floorOf))
  }

  /**
   * True if the subscriber's cursor is ahead of this node: it covers messages that this node has not committed yet, or
   * messages from a node that is unknown here.
   */
  get isAhead(): boolean {
    return this.time > this.orderedLog.lastTime || this.#coversUnknownRecords
  }

  get #coversUnknownRecords(): boolean {
    const { committed } = this.orderedLog
    return this.unknownOrigins.length > 0 || this.seqs.some((seq, slot) => seq > (committed[slot] ?? missing()))
  }

  /**
   * Advances the subscriber to at least `position`. Returns true if the subscriber is now exactly at `position`, and
   * false if any part of its cursor was already further ahead.
   */
  merge(position: Position): boolean {
    const seqs = position.origins === this.orderedLog.ids ? position.seqs : this.#toSlots(position)
    const exact = this.#mergeSlots(this.orderedLog.withRetired(seqs))
    const same = exact && this.unknownOrigins.length === 0 && this.time <= position.time
    this.time = Math.max(this.time, position.time)
    return same
  }

  /** Raises this position's sequence numbers to at least `seqs`. Returns false if any of them was already higher. */
  #mergeSlots(seqs: readonly number[]): boolean {
    let exact = true
    for (let slot = 0; slot < seqs.length; slot++) {
      const mine = this.seqs[slot] ?? missing()
      const theirs = seqs[slot] ?? missing()
      if (mine > theirs) exact = false
      else this.seqs[slot] = theirs
    }
    return exact
  }

  /**
   * Returns a position's sequence numbers in the order of this node's origins. Records that this node has not committed
   * are left out. The original of a restored last value can be such a record.
   */
  #toSlots(position: Position): number[] {
    const seqs = this.orderedLog.origins.map(() => 0)
    position.origins.forEach((id, i) => {
      const origin = this.orderedLog.get(id)
      if (origin) seqs[origin.slot] = Math.min(origin.committed, position.seqs[i] ?? missing())
    })
    return seqs
  }

  /**
   * Sets the subscriber's position to just before this message, so that all earlier messages count as read. The
   * position cannot be derived from the message's id, because the copy of a last value has no id at that position.
   */
  startAt({ time, origin: { id } }: OrderPosition): void {
    for (const origin of this.orderedLog.origins) {
      // Messages with the same Lamport time are ordered by the ids of their origins.
      const readUpToTime = origin.id < id ? time : time - 1
      this.seqs[origin.slot] = Math.min(origin.committed, origin.upTo(readUpToTime))
    }
  }

  /** Advances the subscriber past a message, and returns the id that it receives for that message. */
  advancePast(entry: Entry): string {
    // The message's own id serves as the subscriber's cursor, unless that would forget records that are unknown here.
    // The id of an old last value may not, because it can name nodes whose logs have since been discarded.
    const isAtId = this.advanceTo(orderPositionOf(entry))
    const hasOwnId = entry.lastValue ? isAtId && !this.reported : isAtId || !this.#coversUnknownRecords
    return hasOwnId ? formatId(entry) : this.format()
  }

  /**
   * Advances the subscriber's cursor past a record, or past a position in the message order. Returns true if the cursor
   * now equals the record's message id, so that the id can serve as the cursor.
   */
  advanceTo(orderPosition: OrderPosition & { readonly position?: Position | undefined }): boolean {
    const { time, origin, seq, position } = orderPosition
    if (this.#isBefore(orderPosition)) this.lastOrigin = origin.id
    const isExact = this.merge(position ?? { time, origins: [origin.id], seqs: [seq] })
    return isExact && position !== undefined
  }

  /** Returns this position as a cursor, with the entries for known and unknown origins sorted by id. */
  cursor(): Cursor {
    const entries = [...this.unknownOrigins]
    const seqs = this.orderedLog.withoutRetired(this.seqs)
    for (const { id, slot } of this.orderedLog.origins) {
      const seq = seqs[slot] ?? missing()
      if (seq > 0) entries.push([id, seq])
    }

    // Before the first message, a cursor names its history, so that another history can tell that the subscriber may
    // have missed messages. A node's id would not do, because a node can belong to both.
    const history = this.orderedLog.historyId()
    if (history && entries.length === 0) entries.push([history, 0])

    entries.sort((a, b) => (a[0] < b[0] ? -1 : 1))
    return {
      time: this.time,
      origins: entries.map(([id]) => id),
      seqs: entries.map(([, seq]) => seq),
    }
  }

  format(): string {
    return formatCursor(this.cursor())
  }
}

/**
 * The result of checking a cursor's entry for a log that this node does not have:
 * - `known`: the log was discarded, and the subscriber has read all of it.
 * - `missed`: the log was discarded, and the subscriber has missed some of it.
 * - `beyond`: the subscriber has read records that this node has never seen.
 * - `log_replaced`, `replaced`: the entry is from another kind of log or from a deleted JetStream stream, so the next
 *   cursor omits it.
 */
export type OriginStatus = 'known' | 'missed' | 'beyond' | 'log_replaced' | 'replaced'

/** What a replicated log knows about the origins in cursors, beyond the logs that it holds. */
export interface CursorContext {
  /**
   * Checks a cursor's entry for a log that this node does not have, against what this node remembers of discarded logs.
   */
  readonly originStatus: (id: NodeId, seq: number) => OriginStatus
  /** False while this node's history may have ended without its knowledge. */
  readonly isCurrent: () => boolean
  /**
   * True if the subscriber has read all messages of the dead node `id`. `reached` returns the subscriber's sequence
   * number in a given member's log.
   */
  readonly hasReadAll?: (id: NodeId, reached: (member: NodeId) => number) => boolean
}
