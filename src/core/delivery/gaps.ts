// Decides whether a subscriber receives a gap event, and keeps that event from being repeated.
//
// A gap is due when the subscriber's cursor is below a floor, the highest sequence number that a channel has evicted. A
// subscriber that reads history can stay below a floor for many responses, because a quiet channel retains older
// messages than a busy channel. Its cursor prevents a gap in every response in one of two ways:
// - After a gap, the cursor's `reported` position suppresses further gaps for all losses up to that position. The gap
//   covers everything that was published before it.
// - A subscriber that started without a cursor has received no gap, so it must be told of every later loss. Its cursor
//   suppresses gaps for the floors that existed when the subscriber started, but only while their hash, `floorsHash`,
//   stays the same.

import { missing } from '../../shared/missing.js'
import type { Channel } from '../channels/channel.js'
import { isJetStreamId } from '../log/node-id.js'
import type { Position } from '../log/record.js'
import type { OriginLog } from '../log/record-store.js'
import type { Channels } from '../retention/channels.js'
import type { GapReason } from '../step.js'
import type { ReadPosition } from './read-position.js'
import { countMatches, expandPatterns } from './unread.js'

/**
 * Returns the reason for a gap if the subscriber has missed messages on these channels, or undefined if it has missed
 * none.
 */
export const findGap = (channels: readonly Channel[], reading: ReadPosition): GapReason | undefined => {
  const { orderedLog } = reading
  if (reading.query.isFresh) {
    const missesStart = reading.query.isEarliest && channels.some(({ losses }) => losses.size > 0)
    return missesStart ? 'evicted' : reading.missed
  }

  // Check for losses that affect all channels.
  const time = Math.max(reading.time, reading.reported?.time ?? 0)
  const hasOtherReason = reading.missed !== undefined && reading.missed !== 'evicted'
  if (time < orderedLog.lossHorizon && !hasOtherReason) return 'data_lost'
  if (reading.missed) return reading.missed
  if (time < orderedLog.horizon) return 'evicted'

  // Check the floors. They cause no gap if they have not changed since the subscriber started without a cursor.
  if (!hasFloorAhead(channels, reading)) return undefined
  const areFloorsUnchanged = reading.floorsHash > 0 && reading.floorsHash === hashFloors(channels, reading)
  return areFloorsUnchanged ? undefined : 'evicted'
}

/** True if these channels may have evicted a message that the subscriber has neither read nor been told is lost. */
const hasFloorAhead = (channels: readonly Channel[], reading: ReadPosition): boolean => {
  for (const origin of reading.orderedLog.origins) {
    // There may be dozens of retired logs, and nearly every subscriber has read them all.
    if (origin.isRetired && reading.seqs[origin.slot] === origin.committed) continue
    if (reading.lacks(origin, reading.mergedFloor(origin))) return true
  }
  for (const { losses } of channels) {
    // Skip a channel that has no evictions on record, which is the usual case. Checking the map's size is faster than
    // creating an iterator.
    if (losses.size === 0) continue
    for (const [origin, floor] of losses) {
      if (reading.lacks(origin, floor.seq)) return true
    }
  }
  return false
}

/**
 * The maximum number of channels that a subscriber's patterns may match for its cursor to carry a hash of those
 * channels' floors. The hash suppresses needless gap events. With more channels, hashing would take too long, so the
 * subscriber receives the gap event.
 */
export const maxHashedChannels = 40_000

/**
 * Returns a positive hash of the floors that lie ahead of the subscriber's position. While the hash stays the same, the
 * subscriber needs no gap event for those evictions. Returns 0 if there are no such floors, or if the gap must be
 * reported anyway. The hash is a sum, so that it does not depend on the order in which a node lists the channels.
 */
export const hashFloors = (channels: readonly Channel[], reading: ReadPosition): number => {
  if (!hasFloorAhead(channels, reading) || countMatches(channels) > maxHashedChannels) return 0
  let sum = 1
  for (const origin of reading.orderedLog.origins) {
    const floor = reading.mergedFloor(origin)
    if (!reading.lacks(origin, floor)) continue
    // This floor covers all channels, and some messages below it may still be retained. Evicting one of those would
    // change neither the floor nor the hash of floors, so the subscriber would not learn of the loss. Therefore
    // suppress the gap event only if the message at the floor is the subscriber's only unread one up to there, and is
    // still retained. This is the usual case after `Tombstones.forget`.
    if (reading.lacks(origin, floor - 1) || !origin.at(floor)?.isRetained) return 0
    sum += scramble(floor)
  }
  for (const { losses } of expandPatterns(channels)) {
    for (const [origin, { seq }] of losses) {
      if (reading.lacks(origin, seq)) sum += scramble(seq)
    }
  }
  return sum
}

/**
 * Scrambles the bits of a sequence number before it is added to a hash that is a plain sum. Without scrambling, an
 * increase in one summand could easily cancel out the removal of another.
 */
const scramble = (seq: number): number => {
  const product = Math.imul(seq, 0x9e3779b1)
  return (product ^ (product >>> 15)) >>> 0
}

/** Returns the highest sequence number in the given node's log that these channels may have evicted. */
const highestFloor = (channels: readonly Channel[], reading: ReadPosition, origin: OriginLog): number =>
  channels.reduce((seq, { losses }) => Math.max(seq, losses.get(origin)?.seq ?? 0), reading.mergedFloor(origin))

/**
 * True if these channels have evicted any message after the subscriber's position. That includes evictions for which
 * the subscriber is due no further gap event.
 */
export const hasLossesAhead = (channels: readonly Channel[], reading: ReadPosition): boolean => {
  const { orderedLog, seqs, time } = reading
  const isAhead = (origin: OriginLog): boolean =>
    highestFloor(channels, reading, origin) > (seqs[origin.slot] ?? missing())
  return time < orderedLog.horizon || orderedLog.origins.some(isAhead)
}

/**
 * Returns `Cursor.reported` for a subscriber that starts to read history over several responses. `reported` is the log
 * position up to which lost messages cause no further gap event. It always covers the start of each log, where
 * everything except last values is already evicted. If this delivery reports a gap, it also covers everything that the
 * subscriber's channels have evicted so far.
 *
 * If the store has last values, the position's Lamport time is that of the oldest ordinary message. Reading the older
 * last values may take many responses, and the subscriber must not receive a gap just because the node discards the
 * dead nodes' logs that those values came from in the meantime.
 */
export const computeGapExemption = (
  channels: readonly Channel[],
  reading: ReadPosition,
  { hasGap, store }: { readonly hasGap: boolean; readonly store: Channels },
): Position => {
  const { origins, horizon, lastTime } = reading.orderedLog
  const { ages } = store.rules
  // JetStream discards no logs, and its cursors use this time for a `last:N` read that is unfinished.
  const hasValues = store.lastValues.count > 0 && !origins.some(({ id }) => isJetStreamId(id))

  // Find the oldest message of each log, by the longest age limit among the subscriber's channels. Older messages
  // belong to channels with a still longer limit, which do not concern this subscriber.
  const ownAges =
    ages.length > 1 ? new Set(expandPatterns(channels).map(({ retention }) => retention.ageMs)) : undefined
  const ageMs = ages.find((each) => ownAges?.has(each)) ?? ages[0]
  const firstOf = (origin: OriginLog) =>
    store.oldest(origin, ageMs) ?? { seq: origin.committed + 1, time: lastTime + 1 }

  let time = horizon
  if (hasValues) {
    const timesBeforeFirst = origins.map((origin) => firstOf(origin).time - 1)
    time = Math.max(horizon, Math.min(...timesBeforeFirst))
  }
  return reading.orderedLog.positionWith(time, (origin) => {
    const seq = Math.max(firstOf(origin).seq - 1, hasGap ? highestFloor(channels, reading, origin) : 0)
    // Leave out a retired log if the subscriber has read that far anyway, to keep the cursor short.
    const isNeedless = origin.isRetired && seq <= (reading.seqs[origin.slot] ?? missing())
    return isNeedless ? 0 : seq
  })
}
