import { type Cursor, idOf, parseCursor } from '../log/cursor.js'
import { byOrder } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Position } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Answer, DeliveredMessage, GapReason, Poll } from '../protocol.js'
import type { Results } from '../results.js'
import type { Channel, Ring, Subscription } from './channel.js'
import type { Channels } from './channels.js'
import { ReadPosition, type UnknownOrigins } from './read-position.js'
import type { Usage } from './usage.js'

export interface MessageStoreOptions {
  readonly options: CoreOptions
  readonly unknownOrigins: UnknownOrigins
  readonly results: Results
  readonly usage: Usage
  /** Milliseconds since a node accepted this message, by the clocks of both machines. */
  ageMs(entry: Entry): number
}

/** What the parts of a store share. */
export interface StoreContext extends MessageStoreOptions {
  readonly orderedLog: OrderedLog
  readonly channels: Channels
}

/** Finds the position of a subscriber, looks for what it has not had, and makes answers of it. */
export class AnswerBuilder {
  /** The last parsed cursor. Many subscribers return with the same one. */
  #parsed: { readonly text: string; readonly cursor: Cursor } | undefined

  constructor(readonly context: StoreContext) {}

  /** The end of the order on this node. */
  get tip(): ReadPosition {
    const { orderedLog } = this.context
    return new ReadPosition(orderedLog, orderedLog.lastTime, orderedLog.committed.slice())
  }

  #at(position: Position | Cursor): ReadPosition {
    return ReadPosition.at(this.context.orderedLog, position, this.context.unknownOrigins)
  }

  /** Returns where this poll starts. Undefined if its cursor is invalid. */
  startOf({ from, lenientMs }: Poll): ReadPosition | undefined {
    if (typeof from === 'object' && 'cursor' in from) {
      const cursor = this.#parse(from.cursor)
      if (cursor) return this.#at(cursor)
      if (lenientMs === undefined) return undefined
    }
    const start = from === 'now' ? this.tip : new ReadPosition(this.context.orderedLog)
    start.isFresh = true
    if (typeof from === 'object') start.recentMs = 'recentMs' in from ? from.recentMs : lenientMs
    return start
  }

  #parse(text: string): Cursor | undefined {
    if (this.#parsed?.text === text) return this.#parsed.cursor
    const { orderedLog, options } = this.context
    const cursor = parseCursor(text, options.cursorOriginsMax, orderedLog.ids)
    if (cursor) this.#parsed = { text, cursor }
    return cursor
  }

  /** Returns the position of a waiting subscriber, now or at `before`. It may be ahead of this node. */
  ofSubscription({ ahead }: Subscription, before?: Position): ReadPosition {
    if (!ahead) return before ? this.#at(before) : this.tip
    const reading = before ? this.#at(this.#without(before, ahead)) : this.tip
    const further = this.#at(ahead)
    reading.missed ??= further.missed
    further.seqs.forEach((seq, slot) => {
      reading.seqs[slot] = Math.max(reading.seqs[slot] ?? 0, seq)
    })
    reading.unknownOrigins.push(...further.unknownOrigins)
    reading.time = Math.max(reading.time, further.time)
    return reading
  }

  /** Leaves out forgotten origins that this node had yet to fetch. A subscriber that was ahead has not missed them. */
  #without(before: Position, ahead: Cursor): Position {
    const { orderedLog } = this.context
    const reached = new Map(ahead.origins.map((id, i) => [id, ahead.seqs[i] ?? 0]))
    const isBehind = (id: NodeId, i: number): boolean =>
      !orderedLog.has(id) && (reached.get(id) ?? 0) >= (before.seqs[i] ?? 0)
    if (!before.origins.some(isBehind)) return before
    return {
      time: before.time,
      origins: before.origins.filter((id, i) => !isBehind(id, i)),
      seqs: before.seqs.filter((_, i) => !isBehind(before.origins[i] as NodeId, i)),
    }
  }

  /** Says where the end is, and nothing else. */
  empty(): Answer {
    return this.make([], this.tip, [], undefined)
  }

  find({ limit, bytes }: Poll, start: ReadPosition, channels: readonly Channel[]): readonly Entry[] {
    const { options, results } = this.context
    const bytesMax = bytes ?? options.answerBytes
    return start.recentMs === undefined
      ? unread(channels, start, limit, bytesMax)
      : recent(channels, results.nowMs - start.recentMs, start, limit, bytesMax)
  }

  /** What this poll gets now, if anything. All that it has not read yet is in the channels that have changed. */
  offer(poll: Subscription, channels: readonly Channel[], before: Position): Answer | undefined {
    const { options } = this.context
    const reading = this.ofSubscription(poll, before)
    const found = unread(channels, reading, poll.limit, options.answerBytes)
    const gap = poll.gap ?? gapOf(channels, reading)
    if (found.length === 0 && (gap === undefined || gap === poll.gap)) return undefined
    return this.make(channels, reading, found, gap)
  }

  /** Returns all messages since `before`. Streams stay open, so long answers are split. */
  *pages(channels: readonly Channel[], before: Position): Generator<Answer> {
    const { options } = this.context
    const at = this.#at(before)
    for (let isFirst = true; ; isFirst = false) {
      const found = unread(channels, at, options.streamBatchMax, options.answerBytes)
      const gap = gapOf(channels, at)
      if (found.length === 0 && !(isFirst && gap)) return
      yield this.make(channels, at, found, gap)
    }
  }

  /** Moves the subscriber past these messages. If nothing else is left, it is then at the end of the order. */
  make(
    channels: readonly Channel[],
    reading: ReadPosition,
    entries: readonly Entry[],
    gap: GapReason | undefined,
  ): Answer {
    const { orderedLog, results } = this.context
    if (gap === 'unknown_origin') reading.markGapReported()
    // The subscriber hears of deleted messages once.
    reading.missed = undefined
    let last = ''
    // `map` creates another kind of array than a loop, and V8 would then compile all code that reads it twice.
    const messages = new Array<DeliveredMessage>(entries.length)
    let i = 0
    for (const entry of entries) {
      const late = entry.time < reading.time
      last = reading.take(entry)
      messages[i++] = toDelivered(entry, last, late)
    }
    const isLast = last !== '' && (reading.hasMore || endsAt(orderedLog, entries.at(-1), last))
    if (!reading.hasMore && !isLast) reading.merge(orderedLog.position())
    const first = gap && oldest(channels)
    return results.makeAnswer(messages, isLast ? last : reading.text(), gap, first && idOf(first))
  }
}

/** How far to look for an origin's next record before a whole ring is read instead. */
const lookahead = 32
/** Rings up to this size are read from the start. It is small, because records lie in many places in memory. */
const smallRing = 4

/** Each id repeats the unknown origins of the subscriber's cursor. One answer may name this many of them. */
const namedOriginsMax = 16_000

const nothing: readonly Entry[] = []

/** True if the subscriber has all messages of this node. */
const atTip = ({ orderedLog: { committed }, seqs }: ReadPosition): boolean => {
  for (let slot = 0; slot < committed.length; slot++) if ((seqs[slot] ?? 0) < (committed[slot] ?? 0)) return false
  return true
}

/** True if the subscriber misses nothing older than its time, so a ring can be read from that time on. */
const settled = ({ orderedLog, seqs, time }: ReadPosition): boolean => {
  for (const origin of orderedLog.origins) {
    const seq = seqs[origin.slot] ?? 0
    if (seq < origin.committed && (origin.next(seq, lookahead)?.time ?? -1) < time) return false
  }
  return true
}

const isLarge = ({ ring }: Channel): boolean => ring.length > smallRing

const startIn = (channel: Channel, { time }: ReadPosition, enter: boolean): number =>
  enter && isLarge(channel) ? channel.ring.since(time) : 0

/**
 * Returns the first unread messages of the channels in their order: up to `wanted`, and as many as fit into the bytes,
 * but at least one. `reading.hasMore` is then true if others may be left.
 */
const unread = (
  channels: readonly Channel[],
  reading: ReadPosition,
  wanted: number,
  bytes: number,
): readonly Entry[] => {
  reading.hasMore = false
  if (atTip(reading)) return nothing
  const { length } = reading.unknownOrigins
  const limit = length === 0 ? wanted : Math.min(wanted, Math.ceil(namedOriginsMax / length))
  const enter = channels.some(isLarge) && settled(reading)
  const [only] = channels
  if (only && channels.length === 1) return uncovered(only, startIn(only, reading, enter), reading, limit, bytes)
  const heads = channels.flatMap((channel) => headOf(channel.ring, startIn(channel, reading, enter), reading) ?? [])
  return first(merged(heads, reading), reading, limit, bytes)
}

/** The same for one channel, from this index on. */
const uncovered = (
  { ring }: Channel,
  from: number,
  reading: ReadPosition,
  limit: number,
  bytes: number,
): readonly Entry[] => {
  // Usually there is only one message.
  let found: Entry[] | undefined
  let left = bytes
  for (let i = from; i < ring.length && !reading.hasMore; i++) {
    const entry = ring.at(i)
    if (!entry || reading.covers(entry)) continue
    left -= entry.contentBytes
    if (!found) found = [entry]
    else if (left >= 0) found.push(entry)
    else reading.hasMore = true
    if (found.length >= limit) reading.hasMore = true
  }
  return found ?? nothing
}

/** The same for any messages. */
const first = (entries: Iterable<Entry>, reading: ReadPosition, limit: number, bytes: number): readonly Entry[] => {
  const found: Entry[] = []
  let left = bytes
  for (const entry of entries) {
    left -= entry.contentBytes
    reading.hasMore = left < 0 && found.length > 0
    if (reading.hasMore) break
    found.push(entry)
    reading.hasMore = found.length >= limit
    if (reading.hasMore) break
  }
  return found
}

/** Returns the messages that were accepted since then. */
const recent = (
  channels: readonly Channel[],
  sinceMs: number,
  reading: ReadPosition,
  limit: number,
  bytes: number,
): readonly Entry[] => {
  const found: Entry[] = []
  for (const { ring } of channels) {
    let from = ring.length
    while (from > 0 && (ring.at(from - 1)?.bornMs ?? 0) >= sinceMs) from--
    for (let i = from; i < ring.length && i < from + limit; i++) {
      const entry = ring.at(i)
      if (entry) found.push(entry)
    }
  }
  return first(found.sort(byOrder), reading, limit, bytes)
}

/** The next unread message of one channel. */
interface Head {
  readonly ring: Ring
  at: number
  entry: Entry
}

/** Returns the first unread message from this index on. */
const headOf = (ring: Ring, from: number, reading: ReadPosition): Head | undefined => {
  for (let at = from; at < ring.length; at++) {
    const entry = ring.at(at)
    if (entry && !reading.covers(entry)) return { ring, at, entry }
  }
  return undefined
}

/** Restores the order of a binary heap below this index. The oldest message is at index 0. */
const siftDown = (heap: Head[], from: number): void => {
  const moved = heap[from]
  if (!moved) return
  let at = from
  for (;;) {
    let child = 2 * at + 1
    const [left, right] = [heap[child], heap[child + 1]]
    if (!left) break
    if (right && byOrder(right.entry, left.entry) < 0) child++
    const least = heap[child] as Head
    if (byOrder(moved.entry, least.entry) <= 0) break
    heap[at] = least
    at = child
  }
  heap[at] = moved
}

/**
 * Yields the unread messages of several channels in their order. A subscriber may have a thousand channels with a
 * thousand messages each, and takes only the first ones.
 */
function* merged(heads: Head[], reading: ReadPosition): Generator<Entry> {
  for (let at = heads.length >> 1; at >= 0; at--) siftDown(heads, at)
  for (let first = heads[0]; first; first = heads[0]) {
    yield first.entry
    const next = headOf(first.ring, first.at + 1, reading)
    const last = next ?? heads.pop()
    if (last && heads.length > 0) heads[0] = last
    siftDown(heads, 0)
  }
}

/** Returns why the subscriber has missed messages on these channels, if it has. */
export const gapOf = (channels: readonly Channel[], reading: ReadPosition): GapReason | undefined => {
  const { orderedLog } = reading
  if (reading.isFresh) return undefined
  if (reading.hasNewGap) return 'unknown_origin'
  if (reading.missed) return reading.missed
  if (reading.time < orderedLog.horizon) return 'evicted'
  for (let slot = 0; slot < orderedLog.origins.length; slot++)
    if ((reading.seqs[slot] ?? 0) < (orderedLog.origins[slot]?.evictedUpTo ?? 0)) return 'evicted'
  for (const { floors } of channels) {
    // Most channels have no floors, and asking for the size is faster than starting a loop.
    if (floors.size === 0) continue
    for (const [origin, floor] of floors) if ((reading.seqs[origin.slot] ?? 0) < floor.seq) return 'evicted'
  }
  return undefined
}

const oldest = (channels: readonly Channel[]): Entry | undefined =>
  channels
    .map(({ ring }) => ring.at(0))
    .filter((entry) => entry !== undefined)
    .sort(byOrder)[0]

/** True if the id of this message is also the current position of this node. No other cursor is then needed. */
const endsAt = (orderedLog: OrderedLog, entry: Entry | undefined, id: string): boolean => {
  if (entry?.time !== orderedLog.lastTime || idOf(entry) !== id) return false
  const { position } = entry
  return position?.origins === orderedLog.ids && orderedLog.committed.every((seq, slot) => position.seqs[slot] === seq)
}

// Two literals save the field `traceparent` in most messages.
const toDelivered = ({ channel, head, tail, extra }: Entry, id: string, late: boolean): DeliveredMessage => {
  const { traceparent } = extra
  return traceparent === undefined ? { channel, head, tail, id, late } : { channel, head, tail, id, late, traceparent }
}
