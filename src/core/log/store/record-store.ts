import type { OriginLog } from '../origin-log.js'
import { Arena, noRegion } from './arena.js'
import { type ChannelRef, Entry, type Extra, type PositionSource } from './entry.js'

const cellBits = 10
export const slabCells = 2 ** cellBits
/** This many empty slabs are kept for new records. */
const spareMost = 4

export const indexOf = (cell: number): number => cell & (slabCells - 1)

/**
 * A table with records of one origin, in one typed array for each field. Objects would be copied while they are young,
 * and slow down each garbage collection later. Typed arrays are not scanned and need half the memory.
 */
export class Slab {
  readonly seqs = new Float64Array(slabCells)
  readonly times = new Float64Array(slabCells)
  readonly bornMs = new Float64Array(slabCells)
  /** Memory that each record needs, in bytes. */
  readonly sizes = new Int32Array(slabCells)
  /** Where the text of each record is. See `Arena`. */
  readonly regions = new Int32Array(slabCells).fill(noRegion)
  readonly ats = new Int32Array(slabCells)
  readonly lengths = new Int32Array(slabCells)
  /** The length of `head`, with which each text begins. */
  readonly headLengths = new Int32Array(slabCells)
  readonly ranks = new Int32Array(slabCells)
  /** 1 while a ring holds the record. */
  readonly kept = new Uint8Array(slabCells)
  readonly channelRefs = new Array<ChannelRef | undefined>(slabCells).fill(undefined)
  readonly positionSources = new Array<PositionSource | undefined>(slabCells).fill(undefined)
  extras: (Extra | undefined)[] | undefined
  /** The free cells. The lowest ones are used first. */
  readonly #free = new Int16Array(slabCells).map((_, i) => slabCells - 1 - i)
  #freeCount = slabCells

  constructor(
    /** The origin of all records. */
    public origin: OriginLog,
    readonly number: number,
  ) {}

  get isFull(): boolean {
    return this.#freeCount === 0
  }

  get isEmpty(): boolean {
    return this.#freeCount === slabCells
  }

  cellOf(index: number): number {
    return (this.number << cellBits) | index
  }

  /** Returns the index of a free cell. */
  take(): number {
    return this.#free[--this.#freeCount] ?? 0
  }

  give(index: number): void {
    this.seqs[index] = 0
    this.kept[index] = 0
    this.channelRefs[index] = undefined
    this.positionSources[index] = undefined
    if (this.extras) this.extras[index] = undefined
    this.#free[this.#freeCount++] = index
  }
}

/**
 * Holds the records of all origins in cells of slabs, each with a number. A released cell stays unchanged until the
 * step ends, so it can still be read in this step, but not later.
 */
export class RecordStore {
  readonly arena = new Arena((cell) => this.#of(cell))
  readonly #slabs: (Slab | undefined)[] = []
  readonly #spare: Slab[] = []
  /** Free numbers for new slabs. */
  readonly #numbers: number[] = []
  /** Cells that were released in this step. */
  #gone: number[] = []
  count = 0

  get size(): number {
    return this.#slabs.length - this.#numbers.length
  }

  entry(cell: number): Entry {
    return new Entry(this.#of(cell), indexOf(cell))
  }

  #of(cell: number): Slab {
    const slab = this.#slabs[cell >> cellBits]
    if (!slab) throw new Error('a record is looked for that has been given up')
    return slab
  }

  /** Returns a free cell for a record of this origin. */
  take(origin: OriginLog): Entry {
    const { slabsWithSpace } = origin
    const slab = slabsWithSpace.length > 0 ? (slabsWithSpace[slabsWithSpace.length - 1] as Slab) : this.#open(origin)
    const entry = new Entry(slab, slab.take())
    this.count++
    if (slab.isFull) slabsWithSpace.pop()
    return entry
  }

  #open(origin: OriginLog): Slab {
    const slab = this.#spare.pop() ?? new Slab(origin, this.#numbers.pop() ?? this.#slabs.length)
    this.#slabs[slab.number] = slab
    slab.origin = origin
    origin.slabsWithSpace.push(slab)
    return slab
  }

  /** Releases a record. Its cell can be used again from the next step on. */
  release(cell: number): void {
    this.#gone.push(cell)
    this.count--
  }

  endStep(): void {
    this.arena.endStep()
    if (this.#gone.length === 0) return
    for (const cell of this.#gone) this.#free(cell)
    this.#gone = []
  }

  #free(cell: number): void {
    const slab = this.#of(cell)
    const { slabsWithSpace } = slab.origin
    if (slab.isFull) slabsWithSpace.push(slab)
    slab.give(indexOf(cell))
    if (!slab.isEmpty) return
    slabsWithSpace.splice(slabsWithSpace.indexOf(slab), 1)
    if (this.#spare.length < spareMost) this.#spare.push(slab)
    else {
      this.#slabs[slab.number] = undefined
      this.#numbers.push(slab.number)
    }
  }
}
