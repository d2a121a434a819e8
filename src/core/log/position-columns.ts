// Stores the log positions of one slab's records outside the JavaScript heap.
//
// When nodes publish alternately, every record has a position of its own. As arrays, those positions would take more
// heap than all other parts of the messages. So a position is stored as its difference from a base position that many
// records share (frame-of-reference encoding).
import { slabRows } from './arena.js'
import { sameIds } from './node-id.js'
import { isShared, type PositionSource, type SharedPosition } from './record.js'

/** A position from which the positions of `rows` records are derived. */
interface Base {
  readonly position: PositionSource
  rows: number
}

const noBase = -1

export class PositionColumns {
  /** For each record, the index of its base in `#bases`, or `noBase` while the record is not committed. */
  readonly #baseIndexes = new Int16Array(slabRows).fill(noBase)
  readonly #bases: (Base | undefined)[] = []
  /**
   * One column for each sequence number of a `SharedPosition`, with each record's difference from its base. A column is
   * allocated for its first difference other than 0, so an origin that publishes nothing takes no memory.
   */
  readonly #offsets: (Int32Array | undefined)[] = []
  /** The position that was stored or read last, and its row. Neighbouring records often have the same position. */
  #cached: PositionSource | undefined
  #cachedRow = 0
  /** The size of the allocated columns, in bytes. */
  bytes = this.#baseIndexes.byteLength

  has(row: number): boolean {
    return this.#baseIndexes[row] !== noBase
  }

  /** Returns a record's position. Equal positions may be different objects, so compare them with `equals`. */
  get(row: number): PositionSource | undefined {
    if (!this.has(row)) return undefined
    if (this.#cached && this.#isEncodedAlike(row, this.#cachedRow)) return this.#cached

    const base = this.#baseOf(row).position
    if (!isShared(base)) return base
    const position = base.slice()
    for (let i = 1; i < base.length; i++) position[i] = (base[i] as number) + (this.#offsets[i]?.[row] ?? 0)
    this.#cached = position as unknown as SharedPosition
    this.#cachedRow = row
    return this.#cached
  }

  /** Replaces a record's position. `undefined` removes it. */
  set(row: number, position: PositionSource | undefined): void {
    if (this.has(row)) this.#remove(row)
    if (!position) return

    const isCached = position === this.#cached
    this.#baseIndexes[row] = isCached ? (this.#baseIndexes[this.#cachedRow] as number) : this.#getOrCreateBase(position)
    const base = this.#baseOf(row)
    base.rows++
    if (isShared(position)) this.#storeOffsets(row, position, base.position as SharedPosition)
    this.#cached = position
    this.#cachedRow = row
  }

  /** True if two records, which may lie in different slabs, share their position or both have none. */
  equals(row: number, other: PositionColumns, otherRow: number): boolean {
    const haveSameBase = other === this && this.#baseIndexes[row] === this.#baseIndexes[otherRow]
    if (haveSameBase) return this.#isEncodedAlike(row, otherRow)

    const a = this.get(row)
    const b = other.get(otherRow)
    if (!isShared(a) || !isShared(b)) return a === b
    return sameIds(a[0], b[0]) && a.every((seq, i) => i === 0 || seq === b[i])
  }

  #baseOf(row: number): Base {
    return this.#bases[this.#baseIndexes[row] as number] as Base
  }

  #isEncodedAlike(row: number, otherRow: number): boolean {
    if (this.#baseIndexes[row] !== this.#baseIndexes[otherRow]) return false
    for (let i = 1; i < this.#offsets.length; i++) {
      const column = this.#offsets[i]
      if (column && column[row] !== column[otherRow]) return false
    }
    return true
  }

  /** Returns the index of a base from which this position can be derived. The position itself may become that base. */
  #getOrCreateBase(position: PositionSource): number {
    let freeIndex = this.#bases.length
    for (let i = 0; i < this.#bases.length; i++) {
      const base = this.#bases[i]
      if (!base) freeIndex = i
      else if (isDerivable(position, base.position)) return i
    }
    this.#bases[freeIndex] = { position, rows: 0 }
    return freeIndex
  }

  #storeOffsets(row: number, position: SharedPosition, base: SharedPosition): void {
    for (let i = 1; i < position.length; i++) {
      const offset = (position[i] as number) - (base[i] as number)
      if (offset === 0) continue
      const column = this.#offsets[i] ?? this.#addColumn(i)
      column[row] = offset
    }
  }

  #addColumn(index: number): Int32Array {
    const column = new Int32Array(slabRows)
    this.#offsets[index] = column
    this.bytes += column.byteLength
    return column
  }

  /** Clears a row, and forgets its base if no other row uses that base. */
  #remove(row: number): void {
    const base = this.#baseOf(row)
    base.rows--
    if (base.rows === 0) this.#bases[this.#baseIndexes[row] as number] = undefined
    this.#baseIndexes[row] = noBase
    for (let i = 1; i < this.#offsets.length; i++) {
      const column = this.#offsets[i]
      if (column) column[row] = 0
    }
    if (row === this.#cachedRow) this.#cached = undefined
  }
}

/**
 * True if a position lists the same origins as `base`, and each difference fits into 32 bits. A full `Position`, which
 * only a record that was committed out of order has, is always its own base.
 */
const isDerivable = (position: PositionSource, base: PositionSource): boolean => {
  if (!isShared(position) || !isShared(base)) return position === base
  if (!sameIds(position[0], base[0])) return false
  for (let i = 1; i < position.length; i++) {
    if (Math.abs((position[i] as number) - (base[i] as number)) >= 2 ** 31) return false
  }
  return true
}
