// The total order of all records: by Lamport time, and for equal times by origin (Lamport, 1978).
import type { OrderPosition } from './record.js'
import type { Entry } from './record-store.js'

/**
 * True if record `a` comes before `b` in the total order: by Lamport time, and for equal times by the id of the origin.
 */
export const precedes = (a: Entry, b: Entry): boolean =>
  a.time < b.time || (a.time === b.time && a.origin.id < b.origin.id)

/** Returns the record that comes first in the total order. Callers pass the next record of each log, if it has one. */
export const earliestOf = (heads: readonly (Entry | undefined)[]): Entry | undefined => {
  let earliest: Entry | undefined
  for (const head of heads) {
    if (!head) continue
    if (!earliest || precedes(head, earliest)) earliest = head
  }
  return earliest
}

export const byOrder = (a: Entry, b: Entry): number => {
  if (precedes(a, b)) return -1
  return a.is(b) ? 0 : 1
}

/**
 * Returns the position in the total order at which subscribers see a record. A copy of a last value has the position of
 * its original.
 */
export const orderPositionOf = (entry: Entry): OrderPosition => entry.lastValue?.original ?? entry

export const compareOrderPositions = (a: OrderPosition, b: OrderPosition): number => {
  if (a.time !== b.time) return a.time - b.time
  if (a.origin.id === b.origin.id) return 0
  return a.origin.id < b.origin.id ? -1 : 1
}

/**
 * Compares two records by the order in which subscribers see them. If both are copies of one message that a channel
 * keeps as its last value, they are compared by their own positions in the log.
 */
export const byOrderPosition = (a: Entry, b: Entry): number =>
  compareOrderPositions(orderPositionOf(a), orderPositionOf(b)) || byOrder(a, b)
