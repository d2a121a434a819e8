// Builds the deliveries for polls and push subscriptions. Given a subscriber's cursor and channels, it finds the
// messages that the subscriber has not received, decides whether a gap must be reported, and computes the next cursor.
// `Subscribers` calls this module. A cursor never moves past a lost message unless the same delivery reports the gap.

import { missing } from '../../shared/missing.js'
import { type Channel, Pattern, SharedChannels, type WaitingSubscription } from '../channels/channel.js'
import { isPresenceName, lossTarget } from '../channels/names.js'
import { retainsOnlyNewest } from '../channels/retention-rules.js'
import { maxJoinedBytes } from '../log/block.js'
import { type Cursor, formatId, formatIds, parseCursor, withReported } from '../log/cursor.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import { byOrderPosition, orderPositionOf } from '../log/lamport-order.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { NodeId } from '../log/node-id.js'
import type { Position } from '../log/record.js'
import { type Entry, lastOf, type Run } from '../log/record-store.js'
import type { Usage } from '../memory/usage.js'
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import type { Channels, PresenceListener } from '../retention/channels.js'
import type { DeliveredMessage, Delivery, GapReason, Subscribe } from '../step.js'
import { computeGapExemption, findGap, hashFloors, hasLossesAhead } from './gaps.js'
import { type CursorContext, createCursorQuery, ReadPosition, type ReadQuery, waitingQueries } from './read-position.js'
import {
  bytesOf,
  countMatches,
  createSelector,
  expandPatterns,
  findNewest,
  findRecent,
  findUnread,
  type PageBudget,
} from './unread.js'

/** One page of remembered ephemeral messages, as the fields of a delivery. */
export type ValuesPage = Required<Pick<Delivery, 'ephemeral' | 'valuesCursor'>> & Pick<Delivery, 'more'>

/** What a message store needs of the node's remembered ephemeral messages. See `NewestValues`. */
export interface RememberedValues {
  /** The number of ephemeral messages that have arrived so far. */
  readonly arrivals: number
  read(request: Subscribe, limit: number): ValuesPage | undefined
  skip(request: Subscribe): void
  erase(tenant: string, name: string, purgedMs?: number): void
}

export interface MessageStoreOptions {
  readonly options: CoreOptions
  readonly cursors: CursorContext
  readonly results: Results
  readonly usage: Usage
  readonly onPresence?: PresenceListener
  readonly values?: RememberedValues
  /**
   * True if these channels have evicted messages newer than the log position `before`, which their waiting subscribers
   * have not received yet. Those subscribers must then subscribe again, to read the messages from JetStream.
   */
  mustResubscribe?(channels: readonly Channel[], before: Position): boolean
  /**
   * Returns the milliseconds since a node accepted this message. It compares the wall clocks of that node and this one.
   */
  ageMs(entry: Entry): number
}

/** The objects that the parts of one message store share: its ordered log, its channels and the options. */
export interface StoreContext extends MessageStoreOptions {
  readonly orderedLog: LamportOrderedLog
  readonly channels: Channels
}

/**
 * The work budget of a request with `from=last`, per channel that the request is allowed to read. See `Results.work`
 * for the unit.
 */
const freshStartWork = 6

/**
 * The estimated cost of putting a message into a response, in units of the per-step work budget. It has three parts: a
 * fixed cost per message, a cost per byte, and a cost for each unknown node that the message's id (a version vector)
 * must list.
 */
export const deliveryWork = { message: 8, byte: 1 / 128, origin: 3 }

/**
 * Resolves a subscriber's position, finds the messages that the subscriber has not received, and builds deliveries from
 * them.
 */
export class DeliveryBuilder {
  /** The cursor that was parsed last. It is cached because many subscribers come back with the same cursor. */
  #parsed: { readonly text: string; readonly cursor: Cursor } | undefined

  constructor(readonly context: StoreContext) {}

  /** Returns the position after the newest committed message on this node. */
  atTip(query?: ReadQuery): ReadPosition {
    const { orderedLog } = this.context
    return new ReadPosition(orderedLog, query, orderedLog.lastTime, orderedLog.committed.slice())
  }

  at(position: Position | Cursor, query?: ReadQuery): ReadPosition {
    return ReadPosition.at(this.context.orderedLog, position, this.context.cursors, query)
  }

  /**
   * Returns the position at which a poll starts reading. Returns undefined for an invalid cursor, unless the request
   * has `lenientMs`: it then starts with the messages of that many recent milliseconds.
   */
  resolveStart(request: Subscribe): ReadPosition | undefined {
    const { from, lenientMs } = request
    const { rules } = this.context.channels
    const isLongLived =
      rules.hasLongLived && request.channels.every((name) => rules.isLongLived(rules.of(request.tenant, name)))
    if (typeof from === 'object' && 'cursor' in from) {
      const cursor = this.#parse(from.cursor)
      if (cursor) return this.at(cursor, createCursorQuery(isLongLived, request))
      if (lenientMs === undefined) return undefined
    }
    const query = createFreshQuery(isLongLived, request)
    return from === 'now' ? this.atTip(query) : new ReadPosition(this.context.orderedLog, query)
  }

  /** Parses a cursor, or returns the cached result if the text is the same as last time. Undefined if it is invalid. */
  #parse(text: string): Cursor | undefined {
    if (this.#parsed?.text === text) return this.#parsed.cursor
    const { orderedLog, options } = this.context
    const cursor = parseCursor(text, options.maxCursorOrigins, orderedLog.ids)
    if (cursor) this.#parsed = { text, cursor }
    return cursor
  }

  /**
   * Returns a waiting subscriber's read position: the current one, or the one it had when this node's log ended at
   * `before`. The position may be ahead of this node's log, if the subscriber came from another node.
   *
   * `channels` are the channels that will be read. They may be only the changed ones, because a floor that is raised
   * for many channels marks all channels as changed.
   */
  ofSubscription({ ahead }: WaitingSubscription, channels: readonly Channel[], before?: Position): ReadPosition {
    const start = before && ahead ? this.#withoutLogsReadElsewhere(before, ahead) : before
    const isLongLived = channels.every(({ retention }) => this.context.channels.rules.isLongLived(retention))
    const query = isLongLived ? waitingQueries.longLived : waitingQueries.ordinary
    const reading = start ? this.at(start, query) : this.atTip(query)
    if (!ahead) return reading

    // Advance the position to the subscriber's own cursor wherever that cursor is further ahead.
    const further = this.at(ahead)
    reading.missed ??= further.missed
    further.seqs.forEach((seq, slot) => {
      reading.seqs[slot] = Math.max(reading.seqs[slot] ?? missing(), seq)
    })
    reading.unknownOrigins.push(...further.unknownOrigins)
    reading.time = Math.max(reading.time, further.time)
    return reading
  }

  /**
   * Returns the log position `before`, without its entries for discarded logs that the subscriber has already read up
   * to that position at another node. `ahead` is the subscriber's cursor from that node. If those entries stayed, the
   * subscriber would wrongly be told that it has missed messages.
   */
  #withoutLogsReadElsewhere(before: Position, ahead: Cursor): Position {
    const { orderedLog } = this.context
    const reached = new Map(ahead.origins.map((id, i) => [id, ahead.seqs[i] ?? missing()]))
    const wasReadElsewhere = (id: NodeId, i: number): boolean =>
      !orderedLog.has(id) && (reached.get(id) ?? 0) >= (before.seqs[i] ?? missing())
    if (!before.origins.some(wasReadElsewhere)) return before
    return {
      time: before.time,
      origins: before.origins.filter((id, i) => !wasReadElsewhere(id, i)),
      seqs: before.seqs.filter((_, i) => !wasReadElsewhere(before.origins[i] as NodeId, i)),
    }
  }

  /** Returns a delivery without messages, whose cursor is the current end of the log. */
  buildEmpty(): Delivery {
    return this.build([], this.atTip(), [], undefined)
  }

  /** Returns the limits for one search: at most `limit` messages, `bytes` of payload and `maxWork` units of work. */
  #createBudget(
    limit: number,
    bytes = this.context.options.maxDeliveryBytes,
    maxWork = Number.POSITIVE_INFINITY,
  ): PageBudget {
    const { results, options, channels } = this.context
    return {
      limit,
      bytes,
      step: results,
      maxWork,
      maxMerged: options.maxPatternChannels,
      lastValues: channels.lastValues,
    }
  }

  /**
   * Returns the first page of messages for a poll, or undefined if `from=last` would have to read too many channels.
   */
  find({ limit, bytes }: Subscribe, start: ReadPosition, channels: readonly Channel[]): readonly Entry[] | undefined {
    const { options } = this.context
    // Use the ordinary paginated read if the request has no `last` or `recentMs` option. It also serves a `last`
    // request for many last-value channels, because each of those channels holds only one message.
    const isOrdinaryRead =
      start.query.recentMs === undefined && (start.query.last === undefined || areManyLastValues(channels, options))
    if (isOrdinaryRead) return findUnread(channels, start, this.#createBudget(limit, bytes, options.maxStepWork))

    // Use a work budget that is large enough to finish the search now. A search by `last` or `recentMs` has no cursor
    // yet, so it could not be resumed in a later step.
    const page = this.#createBudget(limit, bytes, freshStartWork * options.maxLastChannels)
    // Give up early if the patterns match more than four times as many channels as one request may read. The margin is
    // needed because this cheap count includes empty channels, which linger for three retention periods. The exact
    // limit is checked below, on the channels that have messages.
    if (countMatches(channels) > 4 * options.maxLastChannels) return undefined
    const all = [...new Set(expandPatterns(channels))].filter(({ ring }) => ring.length > 0)
    page.step.work += all.length
    if (all.length > options.maxLastChannels) return undefined

    const { recentMs, last = 1 } = start.query
    const found =
      recentMs === undefined
        ? findNewest(all, last, start, page)
        : findRecent(all, page.step.nowMs - recentMs, start, page)
    if (found[0]) start.startAt(orderPositionOf(found[0]))
    return found
  }

  /** Returns the reason for a gap before the messages `found`, or undefined if the subscriber has missed none. */
  findGap(channels: readonly Channel[], reading: ReadPosition, found: readonly Entry[]): GapReason | undefined {
    return findGap(channels, reading) ?? (this.#passesLoss(channels, reading, found) ? 'data_lost' : undefined)
  }

  /**
   * True if the delivery of `found` moves the subscriber past the marker of a loss (see `lossTarget`). That happens
   * once, so the cursor need not remember the gap.
   */
  #passesLoss(channels: readonly Channel[], reading: ReadPosition, found: readonly Entry[]): boolean {
    const { purges } = this.context.channels
    if (reading.time >= purges.latest || reading.query.isFresh) return false
    const tenant = reading.query.request?.tenant ?? channels[0]?.tenant ?? ''
    const lossTime = purges.timeOf(tenant, lossTarget)
    const last = reading.scanned ?? found.at(-1)
    const reachedTime = reading.hasMore && last ? last.time : reading.orderedLog.lastTime
    return reading.time < lossTime && lossTime <= reachedTime
  }

  /** Returns the current member list of each presence channel in `channels`, as messages whose id is `cursor`. */
  buildMemberLists(channels: readonly Channel[], cursor: string): readonly DeliveredMessage[] {
    return channels.flatMap(({ name, ring }) => {
      const list = isPresenceName(name) ? ring.at(0) : undefined
      return list ? toDelivered(list, cursor) : []
    })
  }

  /**
   * Returns the delivery for a waiting poll after new commits, or an empty array if there is nothing to send. Only the
   * changed `channels` are read, because the poll is up to date on all other channels.
   */
  buildForPoll(request: WaitingSubscription, channels: readonly Channel[], before: Position): readonly Delivery[] {
    const reading = this.ofSubscription(request, channels, before)
    const found = findUnread(channels, reading, this.#createBudget(request.limit))
    const gap = request.gap ?? this.findGap(channels, reading, found)
    if (found.length === 0 && gap === request.gap) return []
    return [this.build(channels, reading, found, gap)]
  }

  /** Yields all messages since `before` as deliveries for push subscriptions, split into batches of limited size. */
  *buildPages(subscription: WaitingSubscription, channels: readonly Channel[], before: Position): Generator<Delivery> {
    const page = this.#createBudget(this.context.options.maxPushBatch)
    const reading = this.ofSubscription(subscription, channels, before)
    for (let isFirst = true; ; isFirst = false) {
      const found = findUnread(channels, reading, page)
      const gap = this.findGap(channels, reading, found)
      // Only the first delivery may consist of a gap alone.
      const hasContent = found.length > 0 || (isFirst && gap)
      if (!hasContent) return
      yield this.build(channels, reading, found, gap)
    }
  }

  /**
   * Builds a delivery from these messages, and advances `reading` past them. If no further messages are left, the
   * delivery's cursor is the end of the log.
   */
  build(
    channels: readonly Channel[],
    reading: ReadPosition,
    entries: readonly Entry[],
    gap: GapReason | undefined,
  ): Delivery {
    const { orderedLog, results } = this.context
    const reason = gap === 'evicted' && this.#missesPurge(channels, reading) ? 'purged' : gap
    // Clear `missed`, so that the lost messages are reported as a gap only once.
    reading.missed = undefined

    // Determine which losses the cursors in this delivery must not report again. See gaps.ts.
    const hasValues = this.context.channels.lastValues.count > 0
    if (hasValues) reading.clampGapExemption()
    const needsHash = !gap && (reading.query.isFresh || reading.floorsHash > 0)
    const startsReading = gap !== undefined || reading.query.isFresh
    if (startsReading && (hasValues || reading.hasMore))
      reading.reported = computeGapExemption(channels, reading, {
        hasGap: gap !== undefined,
        store: this.context.channels,
      })
    const floorsHash = needsHash && hasValues ? hashFloors(channels, reading) : 0

    // Preallocate the array instead of using `map`. In V8, `map` would give the array a different element kind, which
    // makes the code that reads deliveries polymorphic.
    const messages = new Array<DeliveredMessage>(entries.length)
    let last = this.#fillMessages(messages, entries, channels, reading, floorsHash)

    // If the search scanned the log and stopped early, move the cursor to where it stopped. This must come after the
    // gap check, or the cursor could skip an evicted message without the gap being reported.
    if (reading.scanned) {
      // Format a new cursor instead of reusing the record's id, because the id of an old record may refer to logs that
      // have since been discarded.
      reading.advanceTo(reading.scanned)
      last = reading.format()
    }

    // Reuse the position after the last message as the cursor if more messages follow, or if the log ends there.
    const isLast = last !== '' && (reading.hasMore || endsAt(orderedLog, entries.at(-1), last))
    if (!reading.hasMore && !isLast) reading.merge(orderedLog.position())
    const oldestId = gap && this.#findOldestId(channels, entries)
    const delivery = results.buildDelivery(messages, isLast ? last : reading.format(), reason, oldestId)
    if (!reading.hasMore) return delivery

    // The cursor's `reported` field says which lost messages the subscriber has already been told about. Once the
    // subscriber has read past all evicted messages, drop the field to shorten the cursor.
    if (!hasValues && reading.reported && !hasLossesAhead(channels, reading)) reading.reported = undefined
    const nextHash = needsHash ? hashFloors(channels, reading) : 0
    const cursor = withReported(delivery.cursor, reading.reported, hasValues ? reading.lastOrigin : undefined, nextHash)
    // Avoid an object spread in the common case, because it would make building a response with few messages 20%
    // slower.
    return gap ? { ...delivery, cursor, more: true } : { messages, cursor, more: true }
  }

  /**
   * Converts `entries` into delivered messages, writes them into `messages`, and advances `reading` past them. Returns
   * the subscriber's position after the last message, or the empty string if there are no messages.
   */
  #fillMessages(
    messages: DeliveredMessage[],
    entries: readonly Entry[],
    channels: readonly Channel[],
    reading: ReadPosition,
    floorsHash: number,
  ): string {
    const { results } = this.context
    const showsProvenance = reading.query.request?.showsProvenance
    const messageWork = deliveryWork.message + reading.unknownOrigins.length * deliveryWork.origin
    results.work += channels.length + messageWork

    let last = ''
    let isSelected: ((channel: Channel) => boolean) | undefined
    let i = 0
    while (i < entries.length) {
      const entry = entries[i] as Entry
      last = reading.advancePast(entry)
      const id = entry.lastValue ? withReported(last, reading.reported, reading.lastOrigin, floorsHash) : last
      let message = toDelivered(entry, id)
      results.work += messageWork + Math.floor(bytesOf(entry) * deliveryWork.byte)
      if (showsProvenance) Object.assign(message, { provenance: provenanceOf(entry, results.nowMs) })

      if (entry.channelRef instanceof SharedChannels) {
        isSelected ??= createSelector(reading.query.request?.channels ?? channels.map(({ name }) => name))
        results.work += entry.channelRef.all.length
        // List only those of the message's channels that the subscriber follows, so that the subscriber never learns
        // the names of the other channels.
        const all = this.#unpurged(entry, entry.channelRef)
        const names = all.filter(isSelected).map(({ name }) => name)
        message = onChannels(message, names)
      }
      messages[i] = message
      i++

      // Fast path: if the subscriber's cursor now equals this message's id, the remaining messages of the same stored
      // batch can be delivered with their own ids, without computing a cursor for each.
      const hasFastPath = entries[i]?.continues(entry) && !showsProvenance && last === formatId(entry)
      const run = hasFastPath ? restOfRun(entries, i) : undefined
      if (!run) continue
      const bytes = deliverRun(run, messages, i)
      results.work += run.length * messageWork + Math.floor(bytes * deliveryWork.byte)
      last = reading.advancePast(lastOf(run))
      i += run.length
    }
    return last
  }

  /**
   * True if one of the subscriber's channels was purged after the subscriber's position. The gap then gets the reason
   * `purged`. The purge markers must be consulted for this, because a floor does not record why it was raised.
   */
  #missesPurge(channels: readonly Channel[], { query: { request }, time }: ReadPosition): boolean {
    const selection = request ?? { tenant: channels[0]?.tenant ?? '', channels: channels.map(({ name }) => name) }
    return this.context.channels.purges.hasMarkerFor(selection, ({ missedBefore }) => time < missedBefore)
  }

  /** Returns the channels of a message, except those from which it has been purged. */
  #unpurged({ time }: Entry, { all, channels }: SharedChannels): readonly Channel[] {
    const { purges } = this.context.channels
    if (time >= purges.latest) return all
    return all.filter((each) => channels.has(each) || !purges.findCovering(each.tenant, each.name, time))
  }

  /**
   * Returns the id of the oldest message that is still available to a subscriber who has missed messages. Returns
   * undefined if that message is a last value that was copied out of a dead node's log, because such a copy has no id
   * of its own.
   */
  #findOldestId(channels: readonly Channel[], entries: readonly Entry[]): string | undefined {
    const isMany = countMatches(channels) > this.context.options.maxPatternChannels
    const first = isMany ? entries[0] : (oldest(expandPatterns(channels)) ?? entries[0])
    return first && !first.lastValue?.original ? formatId(first) : undefined
  }
}

/** Returns the query of a request that has no valid cursor. */
const createFreshQuery = (isLongLived: boolean, request: Subscribe): ReadQuery => {
  const { from, lenientMs } = request
  let last: number | undefined
  let recentMs: number | undefined
  if (typeof from === 'object') {
    if ('last' in from) last = from.last
    else recentMs = 'recentMs' in from ? from.recentMs : lenientMs
  }
  return { isFresh: true, isEarliest: from === 'earliest', isLongLived, recentMs, last, request }
}

/** True if the patterns match more channels than `from=last` may read, but each channel retains only one message. */
const areManyLastValues = (channels: readonly Channel[], { maxLastChannels }: CoreOptions): boolean =>
  countMatches(channels) > maxLastChannels &&
  channels.every((each) => (each instanceof Pattern ? each.isAllLastValue : retainsOnlyNewest(each.retention)))

/**
 * Takes a message that was published to several channels, and returns it as seen by a subscriber that follows only the
 * given `channels`.
 */
export const onChannels = <Kind extends Pick<DeliveredMessage, 'channel' | 'channels'>>(
  message: Kind,
  channels: readonly string[],
): Kind => {
  const [channel = ''] = channels
  return channels.length > 1 ? { ...message, channel, channels } : { ...message, channel }
}

const oldest = (channels: readonly Channel[]): Entry | undefined =>
  channels.flatMap(({ ring }) => ring.at(0) ?? []).sort(byOrderPosition)[0]

/**
 * True if this message's id equals the end of the log, so that the delivery can reuse the id as its cursor instead of
 * formatting a new cursor.
 */
export const endsAt = (orderedLog: LamportOrderedLog, entry: Entry | undefined, id: string): boolean => {
  if (entry?.time !== orderedLog.lastTime || formatId(entry) !== id) return false
  const { position } = entry
  return position?.origins === orderedLog.ids && position.seqs.every((seq, slot) => orderedLog.committed[slot] === seq)
}

/** Converts a stored record into a message for subscribers. */
export const toDelivered = ({ channel, head, tail, attributes }: Entry, id: string): DeliveredMessage => ({
  channel,
  head,
  tail,
  id,
  attributes,
})

/**
 * The maximum number of payload bytes that are converted into a single string. V8 would allocate new memory pages for a
 * much longer string.
 */
const sharedTextBytes = 2 ** 16

/**
 * Returns the consecutive records, starting at index `from`, that were stored in the same batch as the record just
 * before that index. Only records with a short payload and a single channel are included.
 */
const restOfRun = (entries: readonly Entry[], from: number): Run | undefined => {
  let end = from
  let bytes = 0
  for (; end < entries.length && bytes < sharedTextBytes; end++) {
    const entry = entries[end] as Entry
    if (entry.payloadBytes > maxJoinedBytes || entry.channelRef instanceof SharedChannels) break
    if (!entry.continues(entries[end - 1] as Entry)) break
    bytes += entry.payloadBytes
  }
  return end > from ? (entries.slice(from, end) as unknown as Run) : undefined
}

/**
 * Writes a batch of consecutive stored messages into the array `messages`, starting at the given index. Returns the
 * total size of their payloads.
 */
const deliverRun = (run: Run, messages: DeliveredMessage[], from: number): number => {
  const ids = formatIds(run)
  const content = run[0].borrow(run).tail.toString()
  let at = 0
  for (let i = 0; i < run.length; i++) {
    const { channel, payloadBytes, attributes } = run[i] as Entry
    const tail = content.slice(at, at + payloadBytes)
    messages[from + i] = { channel, head: '', tail, id: ids[i] ?? missing(), attributes }
    at += payloadBytes
  }
  return at
}

/** Returns who published a message, and how many milliseconds ago. */
const provenanceOf = (entry: Entry, nowMs: number): DeliveredMessage['provenance'] => ({
  publisher: entry.publisher,
  // If this message is a last value that was republished after its node died, report the age of the original message,
  // not of the copy.
  ageMs: nowMs - entry.acceptedAtMs + (entry.time - orderPositionOf(entry).time) / ticksPerMs,
})
