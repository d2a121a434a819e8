import { byOrder, precedes } from '../log/lamport-order.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import { type Channel, channelsOf, type Ring, SharedChannels } from './channel.js'
import { Selection } from './names.js'
import { Pattern } from './patterns.js'
import type { ReadPosition } from './read-position.js'

// Finds the messages that a subscriber gets next, in their order. Afterwards `reading.hasMore` is true if others may be left.

/** The limits of one search. One message always fits. */
export interface Page {
  readonly limit: number
  readonly bytes: number
  /** Records of the log that a pattern may look at. */
  readonly scans: number
  readonly nowMs: number
}

/** Rings up to this size are read from the start. It is small, because records lie in many places in memory. */
const smallRing = 4

/** Each id repeats the unknown origins of the subscriber's cursor. One answer may name this many of them. */
const namedOriginsMax = 16_000

const nothing: readonly Entry[] = []

/** The names of several channels count, too. Each answer filters them, and may have to list them all. */
const bytesOf = ({ contentBytes, channelRef }: Entry): number =>
  contentBytes + (channelRef instanceof SharedChannels ? channelRef.name.length : 0)

/** True if the subscriber has all messages of this node. */
const atTip = ({ orderedLog: { committed }, seqs }: ReadPosition): boolean => {
  for (let slot = 0; slot < committed.length; slot++) if ((seqs[slot] ?? 0) < (committed[slot] ?? 0)) return false
  return true
}

/** True if the subscriber misses nothing older than its time, so a ring can be read from that time on. */
const settled = ({ orderedLog, seqs, time }: ReadPosition): boolean => {
  for (const origin of orderedLog.origins) {
    const seq = seqs[origin.slot] ?? 0
    if (seq < origin.committed && (origin.next(seq)?.time ?? -1) < time) return false
  }
  return true
}

const isLarge = ({ ring }: Channel): boolean => ring.length > smallRing

const startIn = (channel: Channel, { time }: ReadPosition, enter: boolean): number =>
  enter && isLarge(channel) ? channel.ring.since(time) : 0

/** Returns the first messages of the channels after the subscriber's position. */
export const unread = (channels: readonly Channel[], reading: ReadPosition, wanted: Page): readonly Entry[] => {
  reading.hasMore = false
  if (atTip(reading)) return nothing
  const { length } = reading.unknownOrigins
  const page = length === 0 ? wanted : { ...wanted, limit: Math.min(wanted.limit, Math.ceil(namedOriginsMax / length)) }
  const hasPatterns = channels.some(isPattern)
  if (hasPatterns && recordsAfter(reading) <= ringsOf(channels))
    return first(scanned(channels, reading, page), reading, page)
  const all = hasPatterns ? listed(channels) : channels
  const enter = all.some(isLarge) && settled(reading)
  const [only] = all
  if (only && all.length === 1) return uncovered(only, startIn(only, reading, enter), reading, page)
  return first(
    merged(all, (channel) => startIn(channel, reading, enter), reading, page),
    reading,
    page,
  )
}

/** Returns the newest `count` messages of each channel. */
export const newest = (
  channels: readonly Channel[],
  count: number,
  reading: ReadPosition,
  page: Page,
): readonly Entry[] => {
  const startOf = ({ ring }: Channel): number => {
    let from = Math.max(0, ring.length - count)
    // Expired messages do not count.
    for (let i = ring.length - 1; from > 0 && i >= from; i--) if ((ring.at(i)?.expiresMs ?? 0) <= page.nowMs) from--
    return from
  }
  return first(merged(channels, startOf, reading, page), reading, page)
}

/** Returns the messages that were accepted since then. */
export const recent = (
  channels: readonly Channel[],
  sinceMs: number,
  reading: ReadPosition,
  page: Page,
): readonly Entry[] => {
  const startOf = ({ ring }: Channel): number => {
    let from = ring.length
    while (from > 0 && (ring.at(from - 1)?.bornMs ?? 0) >= sinceMs) from--
    return from
  }
  return first(merged(channels, startOf, reading, page), reading, page)
}

/** Returns the messages of one channel, from this index on. */
const uncovered = ({ ring }: Channel, from: number, reading: ReadPosition, page: Page): readonly Entry[] => {
  // Usually there is only one message.
  let found: Entry[] | undefined
  let left = page.bytes
  for (let i = from; i < ring.length && !reading.hasMore; i++) {
    const entry = ring.at(i)
    if (!entry || !reading.wants(entry, page.nowMs)) continue
    left -= bytesOf(entry)
    if (!found) found = [entry]
    else if (left >= 0 && found.length < page.limit) found.push(entry)
    else reading.hasMore = true
  }
  return found ?? nothing
}

/** Returns as many of these messages as fit. */
const first = (entries: Iterable<Entry>, reading: ReadPosition, { limit, bytes }: Page): readonly Entry[] => {
  const found: Entry[] = []
  let left = bytes
  for (const entry of entries) {
    left -= bytesOf(entry)
    reading.hasMore = found.length >= limit || (left < 0 && found.length > 0)
    if (reading.hasMore) break
    found.push(entry)
  }
  return found
}

/** The next unread message of one channel. */
interface Head {
  readonly ring: Ring
  at: number
  entry: Entry
}

/** Returns the first unread message from this index on. */
const headOf = (ring: Ring, from: number, reading: ReadPosition, nowMs: number): Head | undefined => {
  for (let at = from; at < ring.length; at++) {
    const entry = ring.at(at)
    if (entry && reading.wants(entry, nowMs)) return { ring, at, entry }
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
 * Yields the unread messages of several channels, each once. A subscriber may have a thousand channels with a thousand
 * messages each, and takes only the first ones.
 */
function* merged(
  channels: readonly Channel[],
  startOf: (channel: Channel) => number,
  reading: ReadPosition,
  { nowMs }: Page,
): Generator<Entry> {
  const heads = channels.flatMap((channel) => headOf(channel.ring, startOf(channel), reading, nowMs) ?? [])
  for (let at = heads.length >> 1; at >= 0; at--) siftDown(heads, at)
  let previous: Entry | undefined
  for (let first = heads[0]; first; first = heads[0]) {
    if (!previous?.is(first.entry)) yield first.entry
    previous = first.entry
    const next = headOf(first.ring, first.at + 1, reading, nowMs)
    const last = next ?? heads.pop()
    if (last && heads.length > 0) heads[0] = last
    siftDown(heads, 0)
  }
}

const isPattern = (channel: Channel): boolean => channel instanceof Pattern

/** Returns the channels, with those that the patterns list in their place. */
export const listed = (channels: readonly Channel[]): readonly Channel[] =>
  channels.flatMap((channel) => (channel instanceof Pattern ? [...(channel.channels ?? [])] : channel))

/** Returns how many rings a merge would have to read. */
const ringsOf = (channels: readonly Channel[]): number =>
  channels.reduce(
    (sum, each) => sum + (each instanceof Pattern ? (each.channels?.size ?? Number.POSITIVE_INFINITY) : 1),
    0,
  )

const recordsAfter = ({ orderedLog: { committed }, seqs }: ReadPosition): number =>
  committed.reduce((sum, seq, slot) => sum + Math.max(0, seq - (seqs[slot] ?? 0)), 0)

/** Returns the first committed record of an origin after `seq`. */
const recordAfter = (origin: OriginLog, seq: number): Entry | undefined => origin.next(seq, origin.committed)

/** Reads the logs of all origins in their order, and yields the unread messages of these channels. */
function* scanned(channels: readonly Channel[], reading: ReadPosition, { scans, nowMs }: Page): Generator<Entry> {
  const selection = new Selection(channels)
  const database = channels[0]?.database
  const isSelected = (channel: Channel): boolean => channel.database === database && selection.has(channel.name)
  const heads = reading.orderedLog.origins.map((origin) => recordAfter(origin, reading.seqs[origin.slot] ?? 0))
  let previous: Entry | undefined
  for (let left = scans; ; ) {
    let entry: Entry | undefined
    for (const head of heads) if (head && (!entry || precedes(head, entry))) entry = head
    if (!entry) return
    if (left <= 0) break
    const holders = entry.kept ? channelsOf(entry) : []
    if (holders.some(isSelected) && reading.wants(entry, nowMs)) yield entry
    left -= Math.max(1, holders.length * selection.globs.length)
    heads[entry.origin.slot] = recordAfter(entry.origin, entry.seq)
    previous = entry
  }
  reading.hasMore = true
  reading.scanned = previous
}
