// The ring buffer of one channel: its retained messages, in the total order. It holds only the ids of their
// rows in the record store. `Channels` appends each committed message, and evicts the oldest ones.

import { missing } from '../../shared/missing.js'
import { Int32Ring } from '../log/arena.js'
import { precedes } from '../log/lamport-order.js'
import type { Entry, RecordStore } from '../log/record-store.js'
import { binarySearch } from './binary-search.js'

/** `RingBuffer.since` scans this many of the newest records linearly before it falls back to a binary search. */
const maxLinearScan = 4

/**
 * The retained messages of one channel, in the total order and without duplicates (invariant I9). Adding or removing a
 * message at either end takes constant time.
 */
export class RingBuffer {
  readonly #rowIds = new Int32Ring()

  constructor(readonly records: RecordStore) {}

  get length(): number {
    return this.#rowIds.length
  }

  at(index: number): Entry | undefined {
    const rowId = this.#rowIds.at(index)
    return rowId === undefined ? undefined : this.records.entry(rowId)
  }

  get last(): Entry | undefined {
    return this.length > 0 ? this.at(this.length - 1) : undefined
  }

  /**
   * Appends a message record to the channel's ring buffer. The record must sort after all records already in the
   * buffer.
   */
  push(entry: Entry): void {
    this.#rowIds.push(entry.rowId)
  }

  /**
   * Removes a record from the channel's ring buffer. Does nothing if the record is not there, which can happen after an
   * exception has interrupted an earlier eviction.
   */
  remove(entry: Entry): void {
    // Eviction nearly always removes the oldest record, which needs no search.
    if (this.#rowIds.at(0) === entry.rowId) {
      this.#rowIds.shift()
      return
    }
    const index = this.find(entry)
    if (this.#rowIds.at(index) === entry.rowId) this.#rowIds.remove(index)
  }

  /** Returns the index of the first record that is not ordered before `entry`. */
  find(entry: Entry): number {
    return this.search((candidate) => precedes(candidate, entry))
  }

  /** Returns the index of the first record whose Lamport time is at least `time`. */
  since(time: number): number {
    // Most subscribers are nearly up to date, so look at the newest records first.
    const { length } = this
    for (let index = length; index > 0 && index > length - maxLinearScan; index--) {
      const previous = this.at(index - 1) ?? missing()
      if (previous.time < time) return index
    }
    return this.search((candidate) => candidate.time < time)
  }

  /**
   * A binary search that returns the index of the first record for which `below` is false. `below` must also be false
   * for all later records.
   */
  search(below: (entry: Entry) => boolean): number {
    return binarySearch(this.length, (index) => below(this.at(index) ?? missing()))
  }
}
