import { byOrder, precedes } from '../log/lamport-order.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import { type Channel, channelsOf, Pattern, type Ring, SharedChannels } from './channel.js'
import type { ReadPosition } from './read-position.js'

// Finds the messages that a subscriber gets next, in their order. Afterwards `reading.hasMore` is true if others may be left.

/** The limits of one search. One message always fits. */
export interface Page {
  readonly limit: number
  readonly bytes: number
  /** The time of the step, and the work that it has done. */
  readonly step: { readonly nowMs: number; work: number }
  /** The search ends early when the step has done this much work. */
  readonly workMax: number
  /** See the option `patternChannelsMax`. */
  readonly mergedMax: number
}

/** Rings up to this size are read from the start. It is small, because records lie in many places in memory. */
const smallRing = 4

/** Each id repeats the unknown origins of the subscriber's cursor. One answer may name this many of them. */
const namedOriginsMax = 16_000

const nothing: readonly Entry[] = []

/** The names of several channels count, too. Each answer filters them, and may have to list them all. */
export const bytesOf = ({ contentBytes, channelRef }: Entry): number =>
  contentBytes + (channelRef instanceof SharedChannels ? channelRef.name.length : 0)

/** True if the subscriber has all messages of this node. */
const atTip = ({ orderedLog: { committed }, seqs }: ReadPosition): boolean => {
  for (let slot = 0; slot < committed.length; slot++) if ((seqs[slot] ?? 0) < (committed[slot] ?? 0)) return false
  return true
}

/** Returns the time of the oldest record that the subscriber has not read. Rings can be read from that time on. */
const firstUnreadTime = ({ orderedLog, seqs }: ReadPosition): number => {
  let time = Number.POSITIVE_INFINITY
  for (const origin of orderedLog.origins)
    time = Math.min(time, recordAfter(origin, seqs[origin.slot] ?? 0)?.time ?? time)
  return time
}

const isLarge = ({ ring }: Channel): boolean => ring.length > smallRing

/** Returns the first messages of the channels after the subscriber's position. */
export const unread = (channels: readonly Channel[], reading: ReadPosition, wanted: Page): readonly Entry[] => {
  reading.hasMore = false
  if (atTip(reading)) return nothing
  const { length } = reading.unknownOrigins
  const page = length === 0 ? wanted : { ...wanted, limit: Math.min(wanted.limit, Math.ceil(namedOriginsMax / length)) }
  const matches = countMatches(channels)
  if (matches <= Math.min(page.mergedMax, recordsAfter(reading))) {
    const all = channels.some(isPattern) ? listed(channels) : channels
    const time = all.some(isLarge) ? firstUnreadTime(reading) : 0
    const startOf = (channel: Channel): number => (isLarge(channel) ? channel.ring.since(time) : 0)
    const [only] = all
    const found =
      only && all.length === 1
        ? uncovered(only, startOf(only), reading, page)
        : first(merged(all, startOf, reading, page), reading, page)
    if (found.length > 0 || !reading.hasMore) return found
  }
  // Rings may begin with any number of expired or known messages. A scan of the log advances in any case.
  reading.hasMore = false
  return first(scanned(channels, reading, page), reading, page)
}

/** Returns the newest `count` messages of each channel. Expired ones do not count, as far as the work allows. */
export const newest = (
  channels: readonly Channel[],
  count: number,
  reading: ReadPosition,
  page: Page,
): readonly Entry[] => {
  const { step } = page
  const startOf = ({ ring }: Channel): number => {
    let from = Math.max(0, ring.length - count)
    for (let i = ring.length - 1; from > 0 && i >= from && step.work < page.workMax / 2; i--, step.work++)
      if ((ring.at(i)?.expiresMs ?? 0) <= step.nowMs) from--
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
  const startOf = ({ ring }: Channel): number => ring.search(({ bornMs }) => bornMs < sinceMs)
  return first(merged(channels, startOf, reading, page), reading, page)
}

/** Counts a record that the subscriber does not get, and ends the search if the step has no work left. */
const pass = (reading: ReadPosition, { step, workMax }: Page): void => {
  if (++step.work > workMax) reading.hasMore = true
}

/** Returns the messages of one channel, from this index on. */
const uncovered = ({ ring }: Channel, from: number, reading: ReadPosition, page: Page): readonly Entry[] => {
  // Usually there is only one message.
  let found: Entry[] | undefined
  let left = page.bytes
  for (let i = from; i < ring.length && !reading.hasMore; i++) {
    const entry = ring.at(i)
    if (!entry || !reading.wants(entry, page.step.nowMs)) {
      pass(reading, page)
      continue
    }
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
const headOf = (ring: Ring, from: number, reading: ReadPosition, page: Page): Head | undefined => {
  for (let at = from; at < ring.length && !reading.hasMore; at++) {
    const entry = ring.at(at)
    if (entry && reading.wants(entry, page.step.nowMs)) return { ring, at, entry }
    pass(reading, page)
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
  page: Page,
): Generator<Entry> {
  const heads = channels.flatMap((channel) => headOf(channel.ring, startOf(channel), reading, page) ?? [])
  for (let at = heads.length >> 1; at >= 0; at--) siftDown(heads, at)
  let previous: Entry | undefined
  for (let first = heads[0]; first && !reading.hasMore; first = heads[0]) {
    if (previous?.is(first.entry)) pass(reading, page)
    else yield first.entry
    previous = first.entry
    const next = headOf(first.ring, first.at + 1, reading, page)
    const last = next ?? heads.pop()
    if (last && heads.length > 0) heads[0] = last
    siftDown(heads, 0)
  }
}

const isPattern = (channel: Channel): boolean => channel instanceof Pattern

/** Returns the channels, with those that the patterns list in their place. */
export const listed = (channels: readonly Channel[]): readonly Channel[] =>
  channels.flatMap((channel) => (channel instanceof Pattern ? [...channel.channels] : channel))

/** Returns the number of channels that the patterns among these match. */
export const countMatches = (channels: readonly Channel[]): number =>
  channels.reduce((sum, each) => sum + (each instanceof Pattern ? each.channels.size : 0), 0)

/** Returns a test whether a subscriber of these names and patterns follows a channel. */
export const selecting = (names: readonly string[]): ((channel: Channel) => boolean) => {
  const followed = new Set(names)
  return ({ name, patterns }) => followed.has(name) || patterns.some((pattern) => followed.has(pattern.name))
}

const recordsAfter = ({ orderedLog: { committed }, seqs }: ReadPosition): number =>
  committed.reduce((sum, seq, slot) => sum + Math.max(0, seq - (seqs[slot] ?? 0)), 0)

/** Returns the first committed record of an origin after `seq`. */
const recordAfter = (origin: OriginLog, seq: number): Entry | undefined => origin.next(seq, origin.committed)

/** Reads the logs of all origins in their order, and yields the unread messages of these channels. */
function* scanned(channels: readonly Channel[], reading: ReadPosition, { step, workMax }: Page): Generator<Entry> {
  const isSelected = selecting(channels.map(({ name }) => name))
  const database = channels[0]?.database
  const heads = reading.orderedLog.origins.map((origin) => recordAfter(origin, reading.seqs[origin.slot] ?? 0))
  let previous: Entry | undefined
  for (const untilWork = step.work + workMax; ; ) {
    let entry: Entry | undefined
    for (const head of heads) if (head && (!entry || precedes(head, entry))) entry = head
    if (!entry) return
    if (step.work >= untilWork) break
    const holders = entry.kept && entry.database === database ? channelsOf(entry) : []
    if (holders.some(isSelected) && reading.wants(entry, step.nowMs)) yield entry
    step.work += holders.reduce((sum, { patterns }) => sum + 1 + patterns.length, 1)
    heads[entry.origin.slot] = recordAfter(entry.origin, entry.seq)
    previous = entry
  }
  reading.hasMore = true
  reading.scanned = previous
}
