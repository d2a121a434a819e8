// Maps the sequence numbers of one node's records to the ids of their rows in the record store.
//
// The sequence numbers are sparse: a quiet channel retains an old record while millions of newer records come and go,
// and a JetStream log reserves a whole range of numbers for each batch. So the index is a pair of sorted arrays, whose
// size depends on how many records are stored and not on the range of their numbers.
import { missing } from '../../shared/missing.js'

const minCapacity = 16

export class RowIndex {
  #seqs = new Float64Array(0)
  /**
   * The row id of each record. A removed record leaves a negative value -n, which means that n array slots are empty,
   * starting with this one.
   */
  #rowIds = new Int32Array(0)
  /** `#start` and `#end` delimit the part of the arrays that is in use. The slot at `#start` is never empty. */
  #start = 0
  #end = 0
  #count = 0

  /** The number of array slots that are allocated. */
  get capacity(): number {
    return this.#rowIds.length
  }

  /**
   * Adds a record. Its sequence number must be higher than that of every record that is held or was removed since the
   * last `compact`.
   */
  push(seq: number, rowId: number): void {
    if (this.#end === this.#rowIds.length) this.compact()
    this.#seqs[this.#end] = seq
    this.#rowIds[this.#end] = rowId
    this.#end++
    this.#count++
  }

  /** Returns the storage address of the record with this sequence number, or undefined if the record is not stored. */
  get(seq: number): number | undefined {
    const slot = this.#search(seq)
    if (slot >= this.#end || this.#seqs[slot] !== seq) return undefined
    const rowId = this.#rowIds[slot] ?? -1
    return rowId < 0 ? undefined : rowId
  }

  /** Returns the storage address of the first record whose sequence number is above `seq`. */
  after(seq: number): number | undefined {
    const slot = this.#skipRemoved(this.#search(seq + 1))
    return slot < this.#end ? this.#rowIds[slot] : undefined
  }

  /** Removes a record, which must be in the index. */
  delete(seq: number): void {
    this.#rowIds[this.#search(seq)] = -1
    this.#start = this.#skipRemoved(this.#start)
    this.#count--
    const isMostlyEmpty = 8 * (this.#count + minCapacity) < this.#rowIds.length
    if (isMostlyEmpty) this.compact()
  }

  /**
   * Rebuilds the arrays without the empty slots that removed records have left. The sequence numbers of those records
   * may then be added again.
   */
  compact(): void {
    const capacity = 2 * this.#count + minCapacity
    const seqs = new Float64Array(capacity)
    const rowIds = new Int32Array(capacity)

    // Usually the oldest records are removed first. The remaining records are then contiguous, and can be copied in one
    // operation.
    const isContiguous = this.#end - this.#start === this.#count
    let copied = isContiguous ? this.#count : 0
    seqs.set(this.#seqs.subarray(this.#start, this.#start + copied))
    rowIds.set(this.#rowIds.subarray(this.#start, this.#start + copied))
    for (let slot = this.#start + copied; slot < this.#end; slot++) {
      const rowId = this.#rowIds[slot] ?? -1
      if (rowId < 0) continue
      seqs[copied] = this.#seqs[slot] ?? missing()
      rowIds[copied] = rowId
      copied++
    }

    this.#seqs = seqs
    this.#rowIds = rowIds
    this.#start = 0
    this.#end = copied
  }

  /** Returns the first array index whose sequence number is at least `seq`, by binary search. */
  #search(seq: number): number {
    const seqs = this.#seqs
    const last = this.#end - 1
    if (this.#count === 0) return this.#end
    const lastSeq = seqs[last] ?? missing()
    if (seq > lastSeq) return this.#end

    const firstSeq = seqs[this.#start] ?? missing()
    // Sequence numbers are distinct integers, so the result is no further from either end of the array than `seq` is
    // from the number at that end. If the numbers are consecutive, that leaves a single candidate.
    let low = Math.max(this.#start, last - (lastSeq - seq))
    let high = Math.min(last, this.#start + (seq - firstSeq))
    if ((seqs[low] ?? missing()) >= seq) return low
    while (low < high) {
      const middle = (low + high) >> 1
      if ((seqs[middle] ?? missing()) < seq) low = middle + 1
      else high = middle
    }
    return low
  }

  /**
   * Returns the first array index at or after `from` that holds a record. Also updates the skip counts of the empty
   * slots that it passes, so that the next call skips all those slots in one jump.
   */
  #skipRemoved(from: number): number {
    const rowIds = this.#rowIds
    // An empty slot holds the negated number of slots to skip, so subtracting its value jumps forwards.
    let found = from
    while (found < this.#end && (rowIds[found] ?? missing()) < 0) found -= rowIds[found] ?? missing()

    // Make each empty slot on that path point directly at the result.
    let slot = from
    while (slot < found) {
      const next = slot - (rowIds[slot] ?? missing())
      rowIds[slot] = slot - found
      slot = next
    }
    return found
  }
}
