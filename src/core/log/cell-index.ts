// Maps the sequence numbers of one node's records to their cells, which are their addresses in the record store.
//
// The sequence numbers are sparse: a quiet channel retains an old record while millions of newer records come and go,
// and a JetStream log reserves a whole range of numbers for each batch. So the index is a pair of sorted arrays, whose
// size depends on how many records are stored and not on the range of their numbers.
import { missing } from '../../shared/missing.js'

const minCapacity = 16

export class CellIndex {
  #seqs = new Float64Array(0)
  /**
   * The cell of each record. A removed record leaves a negative value -n, which means that n array slots are empty,
   * starting with this one.
   */
  #cells = new Int32Array(0)
  /** `#start` and `#end` delimit the part of the arrays that is in use. The slot at `#start` is never empty. */
  #start = 0
  #end = 0
  #count = 0

  /** The number of array slots that are allocated. */
  get capacity(): number {
    return this.#cells.length
  }

  /**
   * Adds a record. Its sequence number must be higher than that of every record that is held or was removed since the
   * last `compact`.
   */
  push(seq: number, cell: number): void {
    if (this.#end === this.#cells.length) this.compact()
    this.#seqs[this.#end] = seq
    this.#cells[this.#end] = cell
    this.#end++
    this.#count++
  }

  /** Returns the storage address of the record with this sequence number, or undefined if the record is not stored. */
  get(seq: number): number | undefined {
    const slot = this.#search(seq)
    if (slot >= this.#end || this.#seqs[slot] !== seq) return undefined
    const cell = this.#cells[slot] ?? -1
    return cell < 0 ? undefined : cell
  }

  /** Returns the storage address of the first record whose sequence number is above `seq`. */
  after(seq: number): number | undefined {
    const slot = this.#skipRemoved(this.#search(seq + 1))
    return slot < this.#end ? this.#cells[slot] : undefined
  }

  /** Removes a record, which must be in the index. */
  delete(seq: number): void {
    this.#cells[this.#search(seq)] = -1
    this.#start = this.#skipRemoved(this.#start)
    this.#count--
    const isMostlyEmpty = 8 * (this.#count + minCapacity) < this.#cells.length
    if (isMostlyEmpty) this.compact()
  }

  /**
   * Rebuilds the arrays without the empty slots that removed records have left. The sequence numbers of those records
   * may then be added again.
   */
  compact(): void {
    const capacity = 2 * this.#count + minCapacity
    const seqs = new Float64Array(capacity)
    const cells = new Int32Array(capacity)

    // Usually the oldest records are removed first. The remaining records are then contiguous, and can be copied in one
    // operation.
    const isContiguous = this.#end - this.#start === this.#count
    let copied = isContiguous ? this.#count : 0
    seqs.set(this.#seqs.subarray(this.#start, this.#start + copied))
    cells.set(this.#cells.subarray(this.#start, this.#start + copied))
    for (let slot = this.#start + copied; slot < this.#end; slot++) {
      const cell = this.#cells[slot] ?? -1
      if (cell < 0) continue
      seqs[copied] = this.#seqs[slot] ?? missing()
      cells[copied] = cell
      copied++
    }

    this.#seqs = seqs
    this.#cells = cells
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
    const cells = this.#cells
    // An empty slot holds the negated number of slots to skip, so subtracting its value jumps forwards.
    let found = from
    while (found < this.#end && (cells[found] ?? missing()) < 0) found -= cells[found] ?? missing()

    // Make each empty slot on that path point directly at the result.
    let slot = from
    while (slot < found) {
      const next = slot - (cells[slot] ?? missing())
      cells[slot] = slot - found
      slot = next
    }
    return found
  }
}
