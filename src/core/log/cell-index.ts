// Maps the numbers of one origin's records to their cells, which say where the record store keeps them.
//
// The numbers have large gaps: a quiet channel keeps an old record while millions of newer ones come and go, and a
// JetStream log reserves a whole range of numbers for each batch. So the index is a list sorted by number, whose memory
// follows the records that are held and not the range of their numbers. A place is an index into that list.

const leastRoom = 16

export class CellIndex {
  #seqs = new Float64Array(0)
  /** A removed record leaves a negative number: this many places, from its own on, are known to be empty. */
  #cells = new Int32Array(0)
  /** The places in use. The first one always holds a record. */
  #start = 0
  #end = 0
  #count = 0

  /** Adds a record. Its number must be higher than all that were added since the last `compact`, or are held. */
  push(seq: number, cell: number): void {
    if (this.#end === this.#cells.length) this.compact()
    this.#seqs[this.#end] = seq
    this.#cells[this.#end++] = cell
    this.#count++
  }

  /** Returns the cell of a record. */
  get(seq: number): number | undefined {
    const place = this.#search(seq)
    const cell = place < this.#end && this.#seqs[place] === seq ? (this.#cells[place] ?? -1) : -1
    return cell < 0 ? undefined : cell
  }

  /** Returns the cell of the first record whose number is above `seq`. */
  after(seq: number): number | undefined {
    const place = this.#skipRemoved(this.#search(seq + 1))
    return place < this.#end ? this.#cells[place] : undefined
  }

  /**
   * Returns a record number such that at most `count` records are held between `seq` and that number, or Infinity if
   * fewer than `count` places follow. Callers use it to split work into slices without visiting the records.
   */
  limit(seq: number, count: number): number {
    const place = this.#skipRemoved(this.#search(seq + 1)) + count - 1
    return place < this.#end ? (this.#seqs[place] ?? 0) : Number.POSITIVE_INFINITY
  }

  /** Removes a record, which must be in the index. */
  delete(seq: number): void {
    this.#cells[this.#search(seq)] = -1
    this.#start = this.#skipRemoved(this.#start)
    if (8 * (--this.#count + leastRoom) < this.#cells.length) this.compact()
  }

  /** Frees the places of removed records, after which their numbers may be added again. */
  compact(): void {
    const room = 2 * this.#count + leastRoom
    const [seqs, cells] = [new Float64Array(room), new Int32Array(room)]
    // Usually the oldest records go first. The rest then has no gaps, and is copied in one piece.
    let end = this.#end - this.#start === this.#count ? this.#count : 0
    seqs.set(this.#seqs.subarray(this.#start, this.#start + end))
    cells.set(this.#cells.subarray(this.#start, this.#start + end))
    for (let place = this.#start + end; place < this.#end; place++) {
      const cell = this.#cells[place] ?? -1
      if (cell < 0) continue
      seqs[end] = this.#seqs[place] ?? 0
      cells[end++] = cell
    }
    this.#seqs = seqs
    this.#cells = cells
    this.#start = 0
    this.#end = end
  }

  /**
   * Returns the first place with at least this number. Numbers rise by at least one for each place, which narrows the
   * binary search. Without gaps, no step of it is left.
   */
  #search(seq: number): number {
    const seqs = this.#seqs
    const last = this.#end - 1
    if (this.#count === 0 || seq > (seqs[last] ?? 0)) return this.#end
    let low = Math.max(this.#start, last - ((seqs[last] ?? 0) - seq))
    let high = Math.min(last, this.#start + seq - (seqs[this.#start] ?? 0))
    if ((seqs[low] ?? 0) >= seq) return low
    while (low < high) {
      const middle = (low + high) >> 1
      if ((seqs[middle] ?? 0) < seq) low = middle + 1
      else high = middle
    }
    return low
  }

  /** Returns the first place from here that holds a record, and shortens the way for the next call. */
  #skipRemoved(from: number): number {
    const cells = this.#cells
    let found = from
    while (found < this.#end && (cells[found] ?? 0) < 0) found -= cells[found] ?? 0
    for (let place = from; place < found; ) {
      const next = place - (cells[place] ?? 0)
      cells[place] = place - found
      place = next
    }
    return found
  }
}
