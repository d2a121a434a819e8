// Finds the next messages that a subscriber has not read, in the cluster-wide message order, up to the size limits of
// one response.
//
// `DeliveryBuilder` calls these functions for every poll. They merge the message buffers of the subscriber's channels,
// or scan the log if a pattern matches too many channels for a merge. Each search counts its work and stops when the
// engine step's work budget is used up. The search then sets `reading.hasMore`, so that an expensive poll continues
// later and does not block other clients.

import { missing } from '../../shared/missing.js'
import { type Channel, channelsOf, Pattern, SharedChannels } from '../channels/channel.js'
import type { RingBuffer } from '../channels/ring-buffer.js'
import { byOrderPosition, compareOrderPositions, earliestOf, orderPositionOf } from '../log/lamport-order.js'
import type { OrderPosition } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { LastValues } from '../retention/last-values.js'
import type { ReadPosition } from './read-position.js'

/**
 * The limits of one search for unread messages: how many messages it returns, their total size, and how much work it
 * may do. The first message is returned even if it exceeds `bytes`.
 */
export interface PageBudget {
  readonly limit: number
  readonly bytes: number
  /** The time of the current step, and the work that the step has done so far. A search adds its own work to it. */
  readonly step: { readonly nowMs: number; work: number }
  /** The search for unread messages ends early once the current engine step has done this many units of work. */
  readonly maxWork: number
  /**
   * If the subscriber's patterns match more channels than this, the search scans the whole log instead of merging those
   * channels' message lists.
   */
  readonly maxMerged: number
  readonly lastValues: LastValues
}

/**
 * A channel with at most this many messages is read from its start, without searching for the first unread message. The
 * number is small, because each record may cost a cache miss.
 */
const smallRing = 4

/**
 * Limits the size of the message ids in one response. Each id repeats every entry that the subscriber's cursor has for
 * a node unknown here. This is the maximum total number of those repeated entries, so a cursor with many of them gets
 * fewer messages per response.
 */
const maxNamedOrigins = 16_000

/**
 * For a subscriber with at least this many channels, the search for unread messages first tries to filter the node's
 * log, which can be cheaper than merging the message lists of all those channels.
 */
export const minDenseChannels = 8

const nothing: readonly Entry[] = []

/**
 * Returns how many bytes a message counts towards the size limit of one response. For a message that was published to
 * several channels, that includes the channel names, which the response may have to list.
 */
export const bytesOf = ({ payloadBytes, channelRef }: Entry): number =>
  payloadBytes + (channelRef instanceof SharedChannels ? channelRef.name.length : 0)

/** True if the subscriber has read everything that this node has committed. */
const hasReadAll = ({ orderedLog: { committed }, seqs }: ReadPosition): boolean => {
  for (let slot = 0; slot < committed.length; slot++) {
    if ((seqs[slot] ?? missing()) < (committed[slot] ?? missing())) return false
  }
  return true
}

/** Returns the first record of each log, on any channel, that the subscriber has not read. */
const firstUnread = ({ orderedLog, seqs }: ReadPosition): (Entry | undefined)[] =>
  orderedLog.origins.map((origin) => recordAfter(origin, seqs[origin.slot] ?? missing()))

const isLarge = ({ ring }: Channel): boolean => ring.length > smallRing

/** Returns the first page of messages on these channels after the subscriber's position. */
export const findUnread = (
  channels: readonly Channel[],
  reading: ReadPosition,
  wanted: PageBudget,
): readonly Entry[] => {
  reading.hasMore = false
  if (hasReadAll(reading)) return nothing
  // Each unknown origin in the cursor lengthens every message id, so return fewer messages if there are many.
  const { length } = reading.unknownOrigins
  const page = length === 0 ? wanted : { ...wanted, limit: Math.min(wanted.limit, Math.ceil(maxNamedOrigins / length)) }

  const isMergeCheaper = countMatches(channels) <= Math.min(page.maxMerged, recordsAfter(reading))
  if (isMergeCheaper) {
    const all = channels.some(isPattern) ? expandPatterns(channels) : channels
    const dense = all.length >= minDenseChannels && readDense(all, reading, page)
    if (dense) return dense

    // In a large channel, skip the messages that are older than the subscriber's first unread record on any channel.
    const time = all.some(isLarge) ? (earliestOf(firstUnread(reading))?.time ?? Number.POSITIVE_INFINITY) : 0
    const startOf = (channel: Channel): number => (isLarge(channel) ? channel.ring.since(time) : 0)
    const [only] = all
    const found =
      only && all.length === 1
        ? readOneChannel(only, startOf(only), reading, page)
        : firstPage(mergeChannels(all, startOf, reading, page), reading, page)
    if (found.length > 0 || !reading.hasMore) return found
  }

  // Fall back to scanning the whole log for the subscriber's messages. Either the subscriber's patterns match too many
  // channels to merge their message lists, or the merge spent its work budget on expired or already read messages. A
  // scan advances the cursor even if it finds nothing, which a merge does not.
  reading.hasMore = false
  return firstPage(scanLog(channels, reading, page), reading, page)
}

/**
 * Returns the first page of the newest `count` messages of each channel. Expired messages are not counted, unless
 * skipping them takes too much work.
 */
export const findNewest = (
  channels: readonly Channel[],
  count: number,
  reading: ReadPosition,
  page: PageBudget,
): readonly Entry[] => {
  const { step } = page
  // Skipping expired messages may take half of the work budget. The other half is left for collecting the messages.
  const maxSkipWork = page.maxWork / 2

  // Walks backwards through a channel until it has passed `count` unexpired messages, and returns that index.
  const startOf = ({ ring }: Channel): number => {
    let index = ring.length
    let lacking = count
    while (lacking > 0 && index > lacking && step.work < maxSkipWork) {
      index--
      const { expiresMs } = ring.at(index) ?? missing()
      const hasExpired = expiresMs <= step.nowMs
      if (!hasExpired) lacking--
      step.work++
    }
    // If the walk has stopped early, assume that the remaining messages are unexpired.
    return Math.max(0, index - lacking)
  }
  return startFresh(channels, startOf, reading, page)
}

/** Returns the messages on these channels that were accepted at or after `sinceMs`. */
export const findRecent = (
  channels: readonly Channel[],
  sinceMs: number,
  reading: ReadPosition,
  page: PageBudget,
): readonly Entry[] => {
  const startOf = ({ ring }: Channel): number =>
    ring.search(({ acceptedAtMs, lastValue }) => acceptedAtMs < sinceMs || lastValue?.original !== undefined)
  return startFresh(channels, startOf, reading, page)
}

/**
 * Returns the first batch of messages for a subscriber that has no cursor. Messages that were evicted before the first
 * delivered message do not count as missed. Messages evicted between the delivered messages do, and must be reported as
 * a gap.
 */
const startFresh = (
  channels: readonly Channel[],
  startOf: (channel: Channel) => number,
  reading: ReadPosition,
  page: PageBudget,
): readonly Entry[] => {
  const checkedStartOf = (channel: Channel): number => {
    const index = startOf(channel)
    const entry = channel.ring.at(index)
    if (entry && channel.hasLostAfter(entry)) reading.missed = 'evicted'
    return index
  }
  return firstPage(mergeChannels(channels, checkedStartOf, reading, page), reading, page)
}

/** Charges one unit of work for skipping a record, and ends the search if the step's work budget is used up. */
const chargeSkip = (reading: ReadPosition, { step, maxWork }: PageBudget): void => {
  step.work++
  if (step.work > maxWork) reading.hasMore = true
}

/**
 * Returns as many unread messages of a single channel as fit into one response, starting at this index of the channel's
 * ring buffer.
 */
const readOneChannel = ({ ring }: Channel, from: number, reading: ReadPosition, page: PageBudget): readonly Entry[] => {
  // Create the array only when the first message is found, as a literal. Usually there is just one message, and pushing
  // to an empty array would make V8 reserve 17 slots.
  let found: Entry[] | undefined
  let bytesLeft = page.bytes
  for (let i = from; i < ring.length && !reading.hasMore; i++) {
    const entry = ring.at(i)
    if (!entry || !reading.wants(entry, page.step.nowMs)) {
      chargeSkip(reading, page)
      continue
    }
    bytesLeft -= bytesOf(entry)
    if (!found) found = [entry]
    else if (bytesLeft >= 0 && found.length < page.limit) found.push(entry)
    else reading.hasMore = true
  }
  return found ?? nothing
}

/** Returns as many of the given messages as fit within the count and size limits of one response. */
const firstPage = (entries: Iterable<Entry>, reading: ReadPosition, { limit, bytes }: PageBudget): readonly Entry[] => {
  const found: Entry[] = []
  let bytesLeft = bytes
  for (const entry of entries) {
    bytesLeft -= bytesOf(entry)
    const isTooLarge = bytesLeft < 0 && found.length > 0
    reading.hasMore = found.length >= limit || isTooLarge
    if (reading.hasMore) break
    found.push(entry)
  }
  return found
}

/** The next unread message of one channel, and its index in that channel's ring buffer. */
interface Head {
  readonly ring: RingBuffer
  at: number
  entry: Entry
}

/** Returns the first unread message in a ring, starting at this index. */
const findHead = (ring: RingBuffer, from: number, reading: ReadPosition, page: PageBudget): Head | undefined => {
  for (let at = from; at < ring.length && !reading.hasMore; at++) {
    const entry = ring.at(at)
    if (entry && reading.wants(entry, page.step.nowMs)) return { ring, at, entry }
    chargeSkip(reading, page)
  }
  return undefined
}

/** Restores the order of a binary min-heap below this index. The earliest message is at index 0. */
const siftDown = (heap: Head[], from: number): void => {
  const moved = heap[from]
  if (!moved) return
  let at = from
  for (;;) {
    let child = 2 * at + 1
    const left = heap[child]
    const right = heap[child + 1]
    if (!left) break
    if (right && byOrderPosition(right.entry, left.entry) < 0) child++
    const least = heap[child] as Head
    if (byOrderPosition(moved.entry, least.entry) <= 0) break
    heap[at] = least
    at = child
  }
  heap[at] = moved
}

/**
 * Yields the unread messages of several channels in order and without duplicates, using a k-way merge. The merge is
 * lazy, because a subscriber may have a thousand full channels but reads only the first page.
 */
function* mergeChannels(
  channels: readonly Channel[],
  startOf: (channel: Channel) => number,
  reading: ReadPosition,
  page: PageBudget,
): Generator<Entry> {
  const heads = channels.flatMap((channel) => findHead(channel.ring, startOf(channel), reading, page) ?? [])
  for (let at = heads.length >> 1; at >= 0; at--) siftDown(heads, at)
  let previous: Entry | undefined
  for (let earliest = heads[0]; earliest && !reading.hasMore; earliest = heads[0]) {
    if (previous?.is(earliest.entry)) chargeSkip(reading, page)
    else yield earliest.entry
    previous = earliest.entry

    // Replace the top of the heap by the channel's next message or, if the channel has no more, by the last heap item.
    const next = findHead(earliest.ring, earliest.at + 1, reading, page)
    const replacement = next ?? heads.pop()
    if (replacement && heads.length > 0) heads[0] = replacement
    siftDown(heads, 0)
  }
}

/**
 * Finds the subscriber's next messages by filtering the node's log. That is cheaper than merging the message lists of
 * the subscriber's channels, if most of the log is on those channels. Gives up and returns undefined as soon as too
 * many records turn out to be on other channels.
 */
const readDense = (channels: readonly Channel[], reading: ReadPosition, page: PageBudget): Entry[] | undefined => {
  // Do not read the log sequentially if any of the channels holds a last value. A last value that was copied out of a
  // dead node's log must be delivered at the position of the original message, not at the copy's position in the log.
  if (recordsAfter(reading) < channels.length || channels.some(({ hasValue }) => hasValue)) return undefined

  const followed = new Set<unknown>(channels)
  const heads = firstUnread(reading)
  const found: Entry[] = []
  let bytesLeft = page.bytes
  let skipped = 0
  for (let entry = earliestOf(heads); entry; entry = earliestOf(heads)) {
    if (entry.channelRef instanceof SharedChannels || skipped > found.length) return undefined
    const isFollowed = entry.isRetained && followed.has(entry.channelRef)
    if (isFollowed && reading.wants(entry, page.step.nowMs)) {
      bytesLeft -= entry.payloadBytes
      const isTooLarge = bytesLeft < 0 && found.length > 0
      reading.hasMore = found.length >= page.limit || isTooLarge
      if (reading.hasMore) break
      found.push(entry)
    } else {
      skipped++
    }
    heads[entry.origin.slot] = recordAfter(entry.origin, entry.seq)
  }
  return found
}

const isPattern = (channel: Channel): boolean => channel instanceof Pattern

/** Returns these channels with each pattern replaced by the channels that it matches. */
export const expandPatterns = (channels: readonly Channel[]): readonly Channel[] => {
  // Use a loop, because `flatMap` is several times slower, and a `from=last` request may have to list tens of thousands
  // of channels for each response.
  const all: Channel[] = []
  for (const channel of channels) {
    if (channel instanceof Pattern) {
      for (const match of channel.channels) all.push(match)
    } else {
      all.push(channel)
    }
  }
  return all
}

/** Returns how many channels the patterns in this list match in total. */
export const countMatches = (channels: readonly Channel[]): number =>
  channels.reduce((sum, each) => sum + (each instanceof Pattern ? each.channels.size : 0), 0)

/** Returns a predicate that is true for the channels that a subscriber of these names and patterns follows. */
export const createSelector = (names: readonly string[]): ((channel: Channel) => boolean) => {
  const followed = new Set(names)
  return ({ name, patterns }) => followed.has(name) || patterns.some((pattern) => followed.has(pattern.name))
}

/** Returns how many committed records, on any channel, lie after the subscriber's position. */
const recordsAfter = ({ orderedLog: { committed }, seqs }: ReadPosition): number =>
  committed.reduce((sum, seq, slot) => sum + Math.max(0, seq - (seqs[slot] ?? missing())), 0)

/** Returns the first committed record in one node's log whose sequence number is above `seq`. */
const recordAfter = (origin: OriginLog, seq: number): Entry | undefined =>
  seq < origin.committed ? origin.next(seq, origin.committed) : undefined

/**
 * Yields the records after the subscriber's position, each with the position in the cluster-wide message order at which
 * it is yielded. A last value that was copied out of a dead node's log is yielded twice: at the position of the
 * original message, and at the position of the copy.
 */
function* walk(reading: ReadPosition, lastValues: LastValues): Generator<readonly [Entry, OrderPosition]> {
  const heads = firstUnread(reading)
  const copies = lastValues.copiesAfter(reading.time, reading.lastOrigin)
  let copy = copies.next().value
  for (let entry = earliestOf(heads); entry; entry = earliestOf(heads)) {
    while (copy && compareOrderPositions(orderPositionOf(copy), entry) <= 0) {
      yield [copy, orderPositionOf(copy)]
      copy = copies.next().value
    }
    yield [entry, entry]
    heads[entry.origin.slot] = recordAfter(entry.origin, entry.seq)
  }
}

/**
 * Scans the logs of all nodes, merged in the cluster-wide message order, and yields the unread messages that belong to
 * these channels.
 */
function* scanLog(
  channels: readonly Channel[],
  reading: ReadPosition,
  { step, maxWork, lastValues }: PageBudget,
): Generator<Entry> {
  const isSelected = createSelector(channels.map(({ name }) => name))
  const tenant = channels[0]?.tenant
  const untilWork = step.work + maxWork
  let previous: OrderPosition | undefined
  for (const [entry, orderPosition] of walk(reading, lastValues)) {
    if (step.work >= untilWork) {
      reading.hasMore = true
      reading.scanned = previous
      return
    }
    // `walk` yields a copied last value twice. It is delivered only at the position of its original.
    const isAtOwnPosition = compareOrderPositions(orderPosition, orderPositionOf(entry)) === 0
    const isCandidate = entry.isRetained && entry.tenant === tenant && isAtOwnPosition
    const retaining = isCandidate ? channelsOf(entry) : []
    if (retaining.some(isSelected) && reading.wants(entry, step.nowMs)) yield entry
    step.work += retaining.reduce((sum, { patterns }) => sum + 1 + patterns.length, 1)
    previous = orderPosition
  }
}
