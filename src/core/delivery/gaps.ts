// Decides whether a subscriber receives a gap, and which losses its next cursor excuses.
//
// A subscriber that reads history in pages can stay behind a floor for many pages, because a quiet channel keeps older
// messages than a busy one. Its cursor prevents a gap on each page in one of two ways:
// - After a gap, `reported` excuses all losses up to a position. The gap covers everything that was published before
//   it.
// - A subscriber that started without a cursor has received no gap, so it must learn of every later loss. Its cursor
//   excuses the floors that existed at its start only while their hash, `floorsHash`, stays the same.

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

/** Patterns that match more channels than this get no hash, and hence a gap, because hashing would take too long. */
export const hashedChannelsMax = 40_000

/**
 * Returns a positive hash of the floors that lie ahead of the subscriber, or 0 if there are none or they cannot be
 * excused. The hash is a sum, so that it is the same at all nodes, in whatever order they list a pattern's channels.
 */
export const hashFloors = (channels: readonly Channel[], reading: ReadPosition): number => {
  if (!hasFloorAhead(channels, reading) || countMatches(channels) > hashedChannelsMax) return 0
  let sum = 1
  for (const origin of reading.orderedLog.origins) {
    const floor = reading.mergedFloor(origin)
    if (!reading.lacks(origin, floor)) continue
    // This floor stands for many channels, and stays the same when a further message below it is evicted. The hash
    // would miss that loss. So the floor is excused only if the subscriber lacks just one message below it, and the
    // node still has that message. This is the usual case after `Tombstones.forget`.
    if (reading.lacks(origin, floor - 1) || !origin.at(floor)?.kept) return 0
    sum += scramble(floor)
  }
  for (const { losses } of listed(channels))
    for (const [origin, { seq }] of losses) if (reading.lacks(origin, seq)) sum += scramble(seq)
  return sum
}

/** Mixes the bits of a number, so that a floor that has risen is unlikely to cancel out one that has disappeared. */
const scramble = (seq: number): number => {
  const product = Math.imul(seq, 0x9e3779b1)
  return (product ^ (product >>> 15)) >>> 0
}

/** Returns the highest sequence number of this origin that the channels may have evicted. */
const highestFloor = (channels: readonly Channel[], reading: ReadPosition, origin: OriginLog): number =>
  channels.reduce((seq, { losses }) => Math.max(seq, losses.get(origin)?.seq ?? 0), reading.mergedFloor(origin))

/** True if these channels have evicted anything after the subscriber's position, whether it is excused or not. */
export const hasLossesAhead = (channels: readonly Channel[], reading: ReadPosition): boolean => {
  const { orderedLog, seqs, time } = reading
  const isAhead = (origin: OriginLog): boolean =>
    highestFloor(channels, reading, origin) > (seqs[origin.slot] ?? missing())
  return time < orderedLog.horizon || orderedLog.origins.some(isAhead)
}

/**
 * Returns the value of `Cursor.reported` for a subscriber that starts to read in pages. It always covers the part of
 * each log that is already evicted completely, except for last values. If the answer has a gap, it also covers all
 * that the subscriber's channels have lost so far.
 *
 * If the store has last values, the position's time is that of the oldest ordinary message. A subscriber may need
 * many pages for the older values, and must not receive a gap because the node forgets their dead origins meanwhile.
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
