import { Piece } from './record.js'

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

/** Special values for the region of a text: there is none, or the text is too long for a region. */
export const noRegion = -1
const ownRegion = -2

/** A longer text gets a buffer of its own, because it would leave too much of a region unused. */
export const longMost = 2 ** 18

const regionBytes = 2 ** 20
/** This many empty regions are kept. An arena also tolerates this much unused space before it moves texts. */
const slackRegions = 4
/** Limit of texts that are checked and moved when another one is released. */
const movesMost = 256

/** Texts below this length are copied for each subscriber. Longer copies are shared. */
const sharedBytes = 2048

export const cellBits = 10
export const slabCells = 2 ** cellBits

export const indexOf = (cell: number): number => cell & (slabCells - 1)

/** The columns of a slab that say where the text of each record is. */
interface TextColumns {
  readonly regions: Int32Array
  readonly ats: Int32Array
  readonly lengths: Int32Array
  readonly ranks: Int32Array
  cellOf(index: number): number
}

/** Copies content into a buffer, and returns its length. */
export const copyContent = (content: string | Piece, target: Buffer, at: number): number => {
  if (content.length === 0) return 0
  if (typeof content === 'string') return target.write(content, at, content.length, 'latin1')
  return content.bytes.copy(target, at, content.at, content.at + content.length)
}

/** A block of memory with many texts. */
class Region {
  /** Index in its arena. */
  number = 0
  readonly bytes = Buffer.allocUnsafeSlow(regionBytes)
  /** For each text the cell of its record, or -1 once it is released. */
  cells = new Int32Ring()
  /** Offset of the next text. */
  used = 0
  /** Bytes that are in use. */
  live = 0
}

/** Empty regions for all arenas. JetStream has one arena for each database. */
const spare: Region[] = []

/**
 * Holds the texts of messages outside the heap, one byte per character. On the heap, V8 would copy young texts twice
 * and visit old ones in every collection. With many messages, that takes longer than all other work.
 * Texts lie in regions. A region is reused once all its texts are released. Usually the oldest texts go first, and so
 * do the regions. Otherwise the texts of the emptiest region are moved, a few at a time. So all regions together are at
 * most half again as large as their texts, plus a few regions.
 * Subscribers get copies, so a reused region harms no one. Subscribers of a long text in the same step share one copy.
 */
export class Arena {
  readonly #regions: (Region | undefined)[] = []
  readonly #numbers: number[] = []
  /** The region that is being filled. */
  #open: Region | undefined
  /** The region that is being emptied, and the next text to move. */
  #leaving: Region | undefined
  #left = 0
  /** Regions that were emptied in this step. Its effects may still borrow their bytes, so they are reused only later. */
  readonly #freed: Region[] = []
  /** Copies of long texts that were read in this step, by cell. */
  readonly #fresh = new Map<number, string>()
  /** Texts that are too long for a region, by cell. */
  readonly #own = new Map<number, Buffer>()
  /** Total size of the texts in regions. */
  bytes = 0

  constructor(readonly slabOf: (cell: number) => TextColumns) {}

  /** Total size of the regions in use. */
  get capacity(): number {
    return (this.#regions.length - this.#numbers.length) * regionBytes
  }

  /** Keeps `head` and `tail` as one text. */
  hold(slab: TextColumns, index: number, tail: string | Piece, head = ''): void {
    const length = head.length + tail.length
    slab.lengths[index] = length
    const bytes = length > longMost ? this.#placeAlone(slab, index, length) : this.#place(slab, index, length).bytes
    const at = slab.ats[index] ?? 0
    copyContent(tail, bytes, at + copyContent(head, bytes, at))
    if (length <= longMost) this.bytes += length
  }

  #placeAlone(slab: TextColumns, index: number, length: number): Buffer {
    const bytes = Buffer.allocUnsafeSlow(length)
    slab.regions[index] = ownRegion
    slab.ats[index] = 0
    this.#own.set(slab.cellOf(index), bytes)
    return bytes
  }

  read(slab: TextColumns, index: number): string {
    if ((slab.lengths[index] ?? 0) < sharedBytes) return this.#copy(slab, index)
    const cell = slab.cellOf(index)
    const known = this.#fresh.get(cell)
    if (known !== undefined) return known
    const copy = this.#copy(slab, index)
    this.#fresh.set(cell, copy)
    return copy
  }

  #copy(slab: TextColumns, index: number): string {
    return this.borrow(slab, index).toString()
  }

  /** Returns a text where it lies, without its first `skip` bytes. The piece is valid until the next step begins. */
  borrow(slab: TextColumns, index: number, skip = 0): Piece {
    const region = slab.regions[index] ?? noRegion
    const bytes = region === ownRegion ? this.#own.get(slab.cellOf(index)) : this.#regions[region]?.bytes
    if (!bytes) throw new Error('a text is read that has been let go')
    return new Piece(bytes, (slab.ats[index] ?? 0) + skip, (slab.lengths[index] ?? 0) - skip)
  }

  endStep(): void {
    if (this.#fresh.size > 0) this.#fresh.clear()
    for (let region = this.#freed.pop(); region && spare.length < slackRegions; region = this.#freed.pop()) {
      region.cells = new Int32Ring()
      region.used = 0
      spare.push(region)
    }
  }

  release(slab: TextColumns, index: number): void {
    const number = slab.regions[index] ?? noRegion
    if (number === noRegion) return
    const length = slab.lengths[index] ?? 0
    if (length >= sharedBytes) {
      this.#fresh.delete(slab.cellOf(index))
      this.#own.delete(slab.cellOf(index))
    }
    slab.regions[index] = noRegion
    slab.lengths[index] = 0
    const region = this.#regions[number]
    if (!region) return
    this.bytes -= length
    this.#leave(region, slab.ranks[index] ?? 0, length)
    const waste = this.capacity - this.bytes
    if (waste > this.bytes / 2 + slackRegions * regionBytes) this.#evacuate()
  }

  #place(slab: TextColumns, index: number, length: number): Region {
    const region = this.#regionFor(length)
    slab.regions[index] = region.number
    slab.ats[index] = region.used
    region.used += length
    region.live += length
    slab.ranks[index] = region.cells.length
    region.cells.push(slab.cellOf(index))
    return region
  }

  #regionFor(length: number): Region {
    if (this.#open && this.#open.used + length <= regionBytes) return this.#open
    const region = spare.pop() ?? new Region()
    region.number = this.#numbers.pop() ?? this.#regions.length
    this.#regions[region.number] = region
    this.#open = region
    return region
  }

  #leave(region: Region, rank: number, length: number): void {
    region.cells.put(rank, -1)
    region.live -= length
    if (region.live === 0) this.#free(region)
  }

  #free(region: Region): void {
    this.#regions[region.number] = undefined
    this.#numbers.push(region.number)
    if (region === this.#open) this.#open = undefined
    if (region === this.#leaving) this.#leaving = undefined
    if (this.#freed.length < slackRegions) this.#freed.push(region)
  }

  /** Moves some texts out of the emptiest region. */
  #evacuate(): void {
    if (!this.#leaving) this.#begin()
    const from = this.#leaving
    // The region is free once its last text is moved. It is then no longer `#leaving`.
    for (let n = 0; n < movesMost && from && from === this.#leaving; n++) {
      const cell = from.cells.at(this.#left++) ?? -1
      if (cell >= 0) this.#move(cell, from)
    }
  }

  #begin(): void {
    let emptiest: Region | undefined
    for (const region of this.#regions)
      if (region && region !== this.#open && region.live < (emptiest?.live ?? regionBytes)) emptiest = region
    this.#leaving = emptiest
    this.#left = 0
  }

  #move(cell: number, from: Region): void {
    const slab = this.slabOf(cell)
    const index = indexOf(cell)
    const at = slab.ats[index] ?? 0
    const rank = slab.ranks[index] ?? 0
    const length = slab.lengths[index] ?? 0
    const to = this.#place(slab, index, length)
    from.bytes.copy(to.bytes, slab.ats[index] ?? 0, at, at + length)
    this.#leave(from, rank, length)
  }
}
