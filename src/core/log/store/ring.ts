import { precedes } from '../lamport-order.js'
import type { Entry } from './entry.js'
import type { RecordStore } from './record-store.js'

const none = new Int32Array(0)
const leastRoom = 4
/** A larger array shrinks when less than a quarter of it is in use. */
const keptRoom = 64

/** A ring buffer of numbers that grows and shrinks as needed. Large ones lie outside the heap. Both ends are fast. */
export class Int32Ring {
  /** Its length is 0 or a power of two. */
  #ring: Int32Array = none
  #head = 0
  length = 0

  /** Returns undefined after the end. The index must not be negative. */
  at(index: number): number | undefined {
    return index < this.length ? this.#ring[this.#place(index)] : undefined
  }

  put(index: number, cell: number): void {
    this.#ring[this.#place(index)] = cell
  }

  push(cell: number): void {
    if (this.length === this.#ring.length) this.#resize(Math.max(leastRoom, 2 * this.length))
    this.put(this.length++, cell)
  }

  shift(): void {
    this.#head = this.#place(1)
    this.length--
    const { length } = this.#ring
    if (length > keptRoom && this.length < length / 4) this.#resize(length / 2)
  }

  /** Inserts a number, and moves the ones after it. */
  insert(index: number, cell: number): void {
    this.push(cell)
    for (let i = this.length - 1; i > index; i--) this.put(i, this.at(i - 1) ?? 0)
    this.put(index, cell)
  }

  /** Removes a number, and moves the shorter side. */
  remove(index: number): void {
    if (index < this.length / 2) {
      for (let i = index; i > 0; i--) this.put(i, this.at(i - 1) ?? 0)
      this.shift()
      return
    }
    for (let i = index + 1; i < this.length; i++) this.put(i - 1, this.at(i) ?? 0)
    this.length--
  }

  #place(index: number): number {
    return (this.#head + index) & (this.#ring.length - 1)
  }

  #resize(size: number): void {
    const ring = new Int32Array(size)
    for (let i = 0; i < this.length; i++) ring[i] = this.at(i) ?? 0
    this.#ring = ring
    this.#head = 0
  }
}

/** This many of the last records are checked one by one. */
const nearby = 4

/** The messages of one channel in their order, each once (I9). Both ends are fast. */
export class Ring {
  readonly #cells = new Int32Ring()

  constructor(readonly slabs: RecordStore) {}

  get length(): number {
    return this.#cells.length
  }

  at(index: number): Entry | undefined {
    const cell = this.#cells.at(index)
    return cell === undefined ? undefined : this.slabs.entry(cell)
  }

  insert(entry: Entry): void {
    const { length } = this
    const last = length > 0 ? this.at(length - 1) : undefined
    if (last === undefined || precedes(last, entry)) this.#cells.push(entry.cell)
    else this.#cells.insert(this.find(entry), entry.cell)
  }

  /** Removes a record of this ring. */
  remove(entry: Entry): void {
    // Usually the oldest record is removed.
    if (this.#cells.at(0) === entry.cell) this.#cells.shift()
    else this.#cells.remove(this.find(entry))
  }

  /** Returns the index of the first record that is not before `entry`. */
  find(entry: Entry): number {
    return this.search((candidate) => precedes(candidate, entry))
  }

  /** Returns the index of the first record with at least this time. */
  since(time: number): number {
    // Most subscribers are near the end.
    const { length } = this
    for (let index = length; index > 0 && index > length - nearby; index--)
      if ((this.at(index - 1)?.time ?? 0) < time) return index
    return this.search((candidate) => candidate.time < time)
  }

  /** Returns the index of the first record that is not below. All later ones must not be, either. */
  search(below: (entry: Entry) => boolean): number {
    let low = 0
    let high = this.length
    while (low < high) {
      const middle = (low + high) >> 1
      const entry = this.at(middle)
      if (entry !== undefined && below(entry)) low = middle + 1
      else high = middle
    }
    return low
  }
}
