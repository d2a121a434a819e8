// Decides whether a subscriber receives a gap, and which evictions its next cursor marks as needing no further gap.
//
// A subscriber that reads history in pages can stay behind a floor for many pages, because a quiet channel retains
// older messages than a busy channel. The subscriber's cursor prevents a gap on every page in one of two ways:
// - After a gap, the cursor's `reported` position suppresses further gaps for all losses up to that position. The gap
//   covers everything that was published before it.
// - A subscriber that started without a cursor has received no gap, so it must be told of every later loss. Its cursor
//   suppresses gaps for the floors that existed when the subscriber started, but only while their hash, `floorsHash`,
//   stays the same.

import type { Channel } from '../channels/channel.js'
import { missing } from '../log/missing.js'
import type { Position } from '../log/record.js'
import type { OriginLog } from '../log/record-store.js'
import type { GapReason } from '../step.js'
import type { ReadPosition } from './read-position.js'
import { countMatches, listed } from './unread.js'

/**
 * Returns the reason for a gap if the subscriber has missed messages on these channels, or undefined if it has missed
 * none.
 */
export const findGap = (channels: readonly Channel[], reading: ReadPosition): GapReason | undefined => {
  const { orderedLog } = reading
  if (reading.isFresh)
    return reading.isEarliest && channels.some(({ losses }) => losses.size > 0) ? 'evicted' : reading.missed
  if (reading.hasNewGap) return 'unknown_cursor'
  const time = Math.max(reading.time, reading.reported?.time ?? 0)
  if (time < orderedLog.lossHorizon && (reading.missed ?? 'evicted') === 'evicted') return 'data_lost'
  if (reading.missed) return reading.missed
  if (time < orderedLog.horizon) return 'evicted'
  if (!hasFloorAhead(channels, reading)) return undefined
  return reading.floorsHash > 0 && reading.floorsHash === hashFloors(channels, reading) ? undefined : 'evicted'
}

const hasFloorAhead = (channels: readonly Channel[], reading: ReadPosition): boolean => {
  for (const origin of reading.orderedLog.origins) if (reading.lacks(origin, reading.mergedFloor(origin))) return true
  for (const { losses } of channels) {
    // Most channels have lost no messages, and checking the size is faster than creating an iterator.
    if (losses.size === 0) continue
    for (const [origin, floor] of losses) if (reading.lacks(origin, floor.seq)) return true
  }
  return false
}

/**
 * If a subscriber's patterns match more channels than this, hashing the channels' floors would take too long, so the
 * subscriber receives a gap instead.
 */
export const hashedChannelsMax = 40_000

/**
 * Returns a positive hash of the floors that lie ahead of the subscriber's position, or 0 if there are no such floors
 * or their gap cannot be suppressed. The hash is a sum, so that all nodes compute the same value, in whatever order
 * they list a pattern's channels.
 */
export const hashFloors = (channels: readonly Channel[], reading: ReadPosition): number => {
  if (!hasFloorAhead(channels, reading) || countMatches(channels) > hashedChannelsMax) return 0
  let sum = 1
  for (const origin of reading.orderedLog.origins) {
    const floor = reading.mergedFloor(origin)
    if (!reading.lacks(origin, floor)) continue
    // This floor covers many channels, and does not change when another message below it is evicted, so the hash would
    // miss that loss. The gap is therefore suppressed only if the subscriber has just one unread message up to the
    // floor, and the node still retains that message. This is the usual case after `Tombstones.forget`.
    if (reading.lacks(origin, floor - 1) || !origin.at(floor)?.kept) return 0
    sum += scramble(floor)
  }
  for (const { losses } of listed(channels))
    for (const [origin, { seq }] of losses) if (reading.lacks(origin, seq)) sum += scramble(seq)
  return sum
}

/**
 * Mixes the bits of a sequence number. In the sum of floors, a floor that has risen is then unlikely to cancel out a
 * floor that was removed.
 */
const scramble = (seq: number): number => {
  const product = Math.imul(seq, 0x9e3779b1)
  return (product ^ (product >>> 15)) >>> 0
}

/** Returns the highest sequence number of this origin that the channels may have evicted. */
const highestFloor = (channels: readonly Channel[], reading: ReadPosition, origin: OriginLog): number =>
  channels.reduce((seq, { losses }) => Math.max(seq, losses.get(origin)?.seq ?? 0), reading.mergedFloor(origin))

/**
 * True if these channels have evicted any message after the subscriber's position, even if the cursor suppresses the
 * gap for that eviction.
 */
export const hasLossesAhead = (channels: readonly Channel[], reading: ReadPosition): boolean => {
  const { orderedLog, seqs, time } = reading
  const isAhead = (origin: OriginLog): boolean =>
    highestFloor(channels, reading, origin) > (seqs[origin.slot] ?? missing())
  return time < orderedLog.horizon || orderedLog.origins.some(isAhead)
}

/**
 * Returns the value of `Cursor.reported` for a subscriber that starts to read in pages. The position always covers the
 * part of each log that is already evicted completely, except for last values. If the delivery has a gap, the position
 * also covers everything that the subscriber's channels have evicted so far.
 *
 * If the store has last values, the position's time is that of the oldest ordinary message. A subscriber may need many
 * pages for the older last values, and must not receive a gap just because the node forgets their dead origins in the
 * meantime.
 */
export const excusedLosses = (
  channels: readonly Channel[],
  reading: ReadPosition,
  { hasGap, hasValues }: { readonly hasGap: boolean; readonly hasValues: boolean },
): Position => {
  const { origins, ids, horizon, lastTime } = reading.orderedLog
  const firsts = origins.map((origin) => origin.oldest() ?? { origin, seq: origin.committed + 1, time: lastTime + 1 })
  const time = hasValues ? Math.max(horizon, Math.min(...firsts.map((first) => first.time - 1))) : horizon
  const seqs = firsts.map(({ origin, seq }) => Math.max(seq - 1, hasGap ? highestFloor(channels, reading, origin) : 0))
  return { time, origins: ids, seqs }
}
