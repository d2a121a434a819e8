// Stores the payloads of messages outside the JavaScript heap, in large reusable regions of memory.
//
// `RecordStore` owns one `Arena`, and records the location of each payload in its own columns. The arena copies all
// payloads of a block in one operation, but releases each payload separately and compacts its regions incrementally. So
// one long-lived message does not keep its whole block in memory.

import type { ByteString } from '../../shared/byte-string.js'
import { missing } from '../../shared/missing.js'
import { copyPayload } from './block.js'
import { allocateMapped, freeMapped } from './mapped-buffer.js'
import { ByteSlice } from './record.js'

const none = new Int32Array(0)
const minCapacity = 4
/** A ring buffer with more slots than this shrinks when less than a quarter of them are in use. */
const maxUnshrunkCapacity = 64

/**
 * A double-ended queue of integers, in a ring buffer that grows and shrinks as needed. Its typed array is not scanned
 * by the garbage collector.
 */
export class Int32Ring {
  /**
   * The slots of the ring buffer. The number of slots is 0 or a power of two, so that an index can wrap around with a
   * bit mask.
   */
  #ring: Int32Array = none
  #head = 0
  length = 0

  /** Returns the number at this index, or undefined beyond the end. The index must not be negative. */
  at(index: number): number | undefined {
    return index < this.length ? this.#ring[this.#slot(index)] : undefined
  }

  set(index: number, rowId: number): void {
    this.#ring[this.#slot(index)] = rowId
  }

  push(rowId: number): void {
    if (this.length === this.#ring.length) this.#resize(Math.max(minCapacity, 2 * this.length))
    this.set(this.length, rowId)
    this.length++
  }

  shift(): void {
    this.#head = this.#slot(1)
    this.#shorten()
  }

  #shorten(): void {
    this.length--
    const { length } = this.#ring
    if (length > maxUnshrunkCapacity && this.length < length / 4) this.#resize(length / 2)
  }

  /**
   * Removes the number at this index of the ring buffer. The hole is closed by shifting the elements before it or those
   * after it, whichever are fewer, unless those elements wrap around the end of the buffer.
   */
  remove(index: number): void {
    const ring = this.#ring
    const slot = this.#slot(index)
    const last = this.#slot(this.length - 1)
    const isFrontContiguous = slot >= this.#head
    const doesBackWrap = slot > last
    if (isFrontContiguous && (doesBackWrap || index < this.length / 2)) {
      ring.copyWithin(this.#head + 1, this.#head, slot)
      this.#head = this.#slot(1)
    } else {
      ring.copyWithin(slot, slot + 1, last + 1)
    }
    this.#shorten()
  }

  #slot(index: number): number {
    return (this.#head + index) & (this.#ring.length - 1)
  }

  /** Moves the numbers to the start of a new array with `size` slots. */
  #resize(size: number): void {
    const ring = new Int32Array(size)
    for (let i = 0; i < this.length; i++) ring[i] = this.at(i) ?? missing()
    this.#ring = ring
    this.#head = 0
  }
}

/**
 * Special values for a record's region number: `noRegion` means that the record has no payload, and `ownRegion` that
 * its payload has a separate buffer.
 */
export const noRegion = -1
const ownRegion = -2

/** A payload above this size gets a buffer of its own, because it could leave too much of a region unused. */
export const maxRegionPayloadBytes = 2 ** 18

const regionBytes = 2 ** 20
/**
 * The unused space that an arena tolerates, as a fraction of its payloads. It cannot be lower, because four payloads
 * may leave a fifth of a region unused.
 */
export const wasteShare = 0.25
/**
 * The number of empty regions that are kept for reuse. An arena also tolerates this much unused space before it
 * compacts.
 */
const slackRegions = 4
/**
 * The maximum number of payloads that compaction examines and moves each time a payload is released. The limit keeps
 * pauses short.
 */
const maxMoves = 256

/**
 * A payload below this size is copied anew for each subscriber that reads it. A larger payload is copied once per
 * engine step, and the subscribers share that copy.
 */
const sharedBytes = 2048

export const rowBits = 10
export const slabRows = 2 ** rowBits

export const indexOf = (rowId: number): number => rowId & (slabRows - 1)

/**
 * The columns of the record table (`Slab`) that locate each record's payload: its memory region, offset and length, and
 * its ordinal number within the region (`ranks`).
 */
interface PayloadColumns {
  readonly regions: Int32Array
  readonly offsets: Int32Array
  readonly lengths: Int32Array
  readonly ranks: Int32Array
  rowIdOf(index: number): number
}

/** A buffer of one mebibyte that holds many payloads, in the order in which they were stored. */
class Region {
  /** The index of this memory region in the list of regions of the payload store (`Arena`) that currently uses it. */
  number = 0
  readonly bytes = allocateMapped(regionBytes)
  /** For each payload in this region, the row id of the record that owns it, or -1 once the payload is released. */
  rowIds = new Int32Ring()
  /** The offset at which the next payload is written. */
  used = 0
  /** The total size of the payloads in this region that are not released yet. */
  live = 0
}

/**
 * A pool of empty regions that all arenas share. A process can have many arenas, because on JetStream each tenant has
 * its own.
 */
const spare: Region[] = []

/** The separate buffers of the payloads that were released in engine steps that have ended. */
const unusedBuffers: Buffer[] = []

/**
 * Returns the memory that earlier engine steps have released to the operating system, except for a few spare regions.
 * This must wait until the effects of those steps have been carried out, because they may point into that memory.
 */
export const freeUnusedMemory = (): void => {
  while (spare.length > slackRegions) freeMapped((spare.pop() ?? missing()).bytes)
  while (unusedBuffers.length > 0) freeMapped(unusedBuffers.pop() ?? missing())
}

/**
 * Holds the payloads of messages outside the JavaScript heap. On the heap, V8 would copy each new string twice and
 * visit old ones in every collection, which with many messages takes longer than all other work.
 *
 * Payloads are appended to 1 MiB regions, and a region is reused once all of its payloads are released. Usually the
 * oldest payloads are released first, which empties whole regions. Otherwise compaction moves the payloads out of the
 * emptiest region, a few at a time. So the arena takes at most 1.25 times the size of its payloads, plus a few spare
 * regions. Subscribers get copies of payloads, so reusing a region cannot change what they receive.
 */
export class Arena {
  readonly #regions: (Region | undefined)[] = []
  readonly #freeNumbers: number[] = []
  /** The region to which new payloads are appended. */
  #open: Region | undefined
  /**
   * The memory region whose payloads compaction is moving elsewhere. `#left` is the index of the next payload to move.
   */
  #compacting: Region | undefined
  #left = 0
  /**
   * Regions that became empty in the current engine step. Outgoing messages of this step may still point into them, so
   * they are reused only after the step ends.
   */
  readonly #freed: Region[] = []
  /**
   * A cache of the large payloads that were converted to strings in the current engine step, keyed by the record's row
   * id. It lets subscribers share one copy.
   */
  #stringCache = new Map<number, string>()
  /** The separate buffers of payloads that are too large for a region, keyed by the record's row id. */
  readonly #ownBuffers = new Map<number, Buffer>()
  #ownBytes = 0
  /** The separate buffers that were released in the current engine step. */
  readonly #freedBuffers: Buffer[] = []
  /**
   * The total size, in bytes, of the payloads in the shared memory regions. Large payloads with a buffer of their own
   * are not counted.
   */
  bytes = 0

  constructor(readonly slabOf: (rowId: number) => PayloadColumns) {}

  /** The total size of the regions in use, including their unused space. */
  get capacity(): number {
    return (this.#regions.length - this.#freeNumbers.length) * regionBytes
  }

  /** The memory of all regions and separate buffers. The end of the open region takes none until it is written. */
  get residentBytes(): number {
    const unwritten = this.#open ? regionBytes - this.#open.used : 0
    return this.capacity - unwritten + this.#ownBytes
  }

  /**
   * Stores the concatenation of `head` and `tail`, which holds the payloads of these records one after another. Each
   * record's length must already be set in `lengths`. The data is copied in one operation for each memory region that
   * the payloads occupy.
   */
  store(
    rows: readonly { readonly slab: PayloadColumns; readonly index: number }[],
    tail: ByteString | ByteSlice,
    head = '',
  ): void {
    let previousBuffer: Buffer | undefined
    let copiedBytes = 0
    for (const { slab, index } of rows) {
      const length = slab.lengths[index] ?? missing()
      const bytes =
        length > maxRegionPayloadBytes
          ? this.#allocateAlone(slab, index, length)
          : this.#allocate(slab, index, length).bytes
      const at = slab.offsets[index] ?? missing()
      if (length <= maxRegionPayloadBytes) this.bytes += length
      // Copy only when a new buffer begins. That one copy also writes all following payloads that fit into the buffer,
      // because they lie at consecutive offsets there.
      if (bytes !== previousBuffer) {
        const headBytes = copyPayload(head, bytes, at)
        copyPayload(tail, bytes, at + headBytes, copiedBytes)
      }
      previousBuffer = bytes
      copiedBytes += length
    }
  }

  /** Allocates a separate buffer for a payload that is too large for a region, and assigns it to the record's row. */
  #allocateAlone(slab: PayloadColumns, index: number, length: number): Buffer {
    const bytes = allocateMapped(length)
    this.#ownBytes += length
    slab.regions[index] = ownRegion
    slab.offsets[index] = 0
    this.#ownBuffers.set(slab.rowIdOf(index), bytes)
    return bytes
  }

  /** Returns a record's payload as a string. A large payload is converted once per engine step, and then shared. */
  read(slab: PayloadColumns, index: number): ByteString {
    if ((slab.lengths[index] ?? missing()) < sharedBytes) return this.#copy(slab, index)
    const rowId = slab.rowIdOf(index)
    const cached = this.#stringCache.get(rowId)
    if (cached !== undefined) return cached
    const copy = this.#copy(slab, index)
    this.#stringCache.set(rowId, copy)
    return copy
  }

  #copy(slab: PayloadColumns, index: number): ByteString {
    return this.borrow(slab, index).toString()
  }

  /**
   * Returns the bytes of a payload from the offset `skip` on, without copying them. They are valid only until the next
   * engine step begins.
   */
  borrow(slab: PayloadColumns, index: number, skip = 0): ByteSlice {
    const region = slab.regions[index] ?? noRegion
    const bytes = region === ownRegion ? this.#ownBuffers.get(slab.rowIdOf(index)) : this.#regions[region]?.bytes
    if (!bytes) throw new Error("use after free: this record's payload was released")
    const at = slab.offsets[index] ?? missing()
    const length = slab.lengths[index] ?? missing()
    return new ByteSlice(bytes, at + skip, length - skip)
  }

  /** Clears the step's cache of strings, and gives up the regions and buffers that the step has emptied. */
  endStep(): void {
    if (this.#stringCache.size > 0) this.#stringCache = new Map()
    for (let region = this.#freed.pop(); region; region = this.#freed.pop()) {
      region.rowIds = new Int32Ring()
      region.used = 0
      spare.push(region)
    }
    while (this.#freedBuffers.length > 0) unusedBuffers.push(this.#freedBuffers.pop() ?? missing())
  }

  /** Frees a record's payload, if it has one. Compacts the arena a little if too much of its space is then unused. */
  free(slab: PayloadColumns, index: number): void {
    const number = slab.regions[index] ?? noRegion
    if (number === noRegion) return
    const length = slab.lengths[index] ?? missing()
    if (length >= sharedBytes) this.#stringCache.delete(slab.rowIdOf(index))
    if (number === ownRegion) this.#freeOwnBuffer(slab.rowIdOf(index))
    slab.regions[index] = noRegion
    slab.lengths[index] = 0

    const region = this.#regions[number]
    if (!region) return
    this.bytes -= length
    this.#removeFromRegion(region, slab.ranks[index] ?? missing(), length)
    const waste = this.capacity - this.bytes
    if (waste > this.bytes * wasteShare + slackRegions * regionBytes) this.#compact()
  }

  #freeOwnBuffer(rowId: number): void {
    const buffer = this.#ownBuffers.get(rowId) ?? missing()
    this.#ownBuffers.delete(rowId)
    this.#ownBytes -= buffer.length
    this.#freedBuffers.push(buffer)
  }

  /**
   * Reserves `length` bytes in a region for a record's payload, notes the location in its row, and returns the region.
   */
  #allocate(slab: PayloadColumns, index: number, length: number): Region {
    const region = this.#regionFor(length)
    slab.regions[index] = region.number
    slab.offsets[index] = region.used
    region.used += length
    region.live += length
    slab.ranks[index] = region.rowIds.length
    region.rowIds.push(slab.rowIdOf(index))
    return region
  }

  /**
   * Returns the open region if it has room for `length` more bytes. Otherwise opens an empty region and returns that.
   */
  #regionFor(length: number): Region {
    if (this.#open && this.#open.used + length <= regionBytes) return this.#open
    const region = spare.pop() ?? new Region()
    region.number = this.#freeNumbers.pop() ?? this.#regions.length
    this.#regions[region.number] = region
    this.#open = region
    return region
  }

  #removeFromRegion(region: Region, rank: number, length: number): void {
    region.rowIds.set(rank, -1)
    region.live -= length
    if (region.live === 0) this.#freeRegion(region)
  }

  /** Takes an empty region out of use. Its memory can be reused after the current engine step. */
  #freeRegion(region: Region): void {
    this.#regions[region.number] = undefined
    this.#freeNumbers.push(region.number)
    if (region === this.#open) this.#open = undefined
    if (region === this.#compacting) this.#compacting = undefined
    this.#freed.push(region)
  }

  /** Compacts the arena a little, by moving some payloads out of its emptiest region. */
  #compact(): void {
    if (!this.#compacting) this.#chooseRegionToEmpty()
    const from = this.#compacting
    // Moving the last payload frees the region and resets `#compacting`, which ends this loop.
    for (let n = 0; n < maxMoves && from && from === this.#compacting; n++) {
      const rowId = from.rowIds.at(this.#left) ?? -1
      this.#left++
      if (rowId >= 0) this.#move(rowId, from)
    }
  }

  /** Chooses the region that compaction empties next: the one with the fewest live bytes, except the open region. */
  #chooseRegionToEmpty(): void {
    let emptiest: Region | undefined
    for (const region of this.#regions) {
      if (!region || region === this.#open) continue
      if (region.live < (emptiest?.live ?? regionBytes)) emptiest = region
    }
    this.#compacting = emptiest
    this.#left = 0
  }

  /** Moves the payload of the record `rowId` out of the region `from`, into the open region. */
  #move(rowId: number, from: Region): void {
    const slab = this.slabOf(rowId)
    const index = indexOf(rowId)
    const at = slab.offsets[index] ?? missing()
    const rank = slab.ranks[index] ?? missing()
    const length = slab.lengths[index] ?? missing()
    const to = this.#allocate(slab, index, length)
    from.bytes.copy(to.bytes, slab.offsets[index] ?? missing(), at, at + length)
    this.#removeFromRegion(from, rank, length)
  }
}
