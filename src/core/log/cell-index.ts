// Maps the numbers of one origin's records to their cells, which say where the record store keeps them.
//
// The numbers have large gaps: a quiet channel keeps an old record while millions of newer ones come and go, and a
// JetStream log reserves a whole range of numbers for each batch. So the index is a list sorted by number, whose memory
// follows the records that are held and not the range of their numbers. A place is an index into that list.

const leastRoom = 16

export class CellIndex {
  #seqs = new Float64Array(0)
  /**
   * The cell of each record. A removed record leaves a negative number -n, which says that the next n places from here
   * are empty.
   */
  #cells = new Int32Array(0)
  /** The range of places in use. The place at `#start` always holds a record. */
  #start = 0
  #end = 0
  #count = 0

  /**
   * Adds a record. Its sequence number must be higher than that of every record that is held or was removed since the
   * last `compact`.
   */
  push(seq: number, cell: number): void {
    if (this.#end === this.#cells.length) this.compact()
    this.#seqs[this.#end] = seq
    this.#cells[this.#end++] = cell
    this.#count++
  }

  /** Returns the cell of the record with this sequence number, or undefined if it is not held. */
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

  /** Rebuilds the arrays without the places of removed records. Their sequence numbers may then be added again. */
  compact(): void {
    const room = 2 * this.#count + leastRoom
    const [seqs, cells] = [new Float64Array(room), new Int32Array(room)]
    // Usually the oldest records are removed first. The remaining ones then have no holes between them, and are copied
    // in one piece.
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
   * Returns the first place whose sequence number is at least `seq`. Numbers rise by at least one per place, which
   * narrows the binary search, and makes it unnecessary if there are no holes.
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

  /**
   * Returns the first place from here on that holds a record. It compresses the path, so that the next call skips the
   * same holes in one step.
   */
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
