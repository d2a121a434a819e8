// Stores all records in columns of typed arrays, instead of as one object per record.
//
// A slab is a table of 1,024 records, and a row id is the integer address of one row. `RecordStore` allocates rows,
// `Entry` is a temporary accessor for one row, and `OriginLog` finds one node's records by sequence number. Payloads
// are stored in the `Arena`. Logs and channels refer to records by row id, so a node can retain millions of messages
// without slowing down the garbage collector. A freed row stays readable until the current engine step ends.
//
// Records enter and leave a log as blocks. While they are stored, consecutive records that still form a block are
// called a run. The core orders, deduplicates, sends and evicts the records of a run together.
//
// This file is long because its classes refer to each other, so splitting it would create an import cycle.

import type { ByteString } from '../../shared/byte-string.js'
import { missing } from '../../shared/missing.js'
import { Arena, indexOf, noRegion, rowBits, slabRows } from './arena.js'
import { countOf, recordOverhead } from './block.js'
import { Floors } from './floors.js'
import { keepShapes } from './keep-shape.js'
import { LastValueColumns } from './last-value-columns.js'
import type { NodeId } from './node-id.js'
import { PositionColumns } from './position-columns.js'
import {
  type Block,
  ByteSlice,
  type DedupKey,
  isShared,
  type LastValue,
  type Mutable,
  type Position,
  type PositionSource,
  type Retirement,
  type StampedBlock,
} from './record.js'
import { RowIndex } from './row-index.js'

/** The maximum number of empty slabs that are kept for reuse. */
const maxSpareSlabs = 4
const pointerBytes = 8
/**
 * The memory of a row, without the optional columns:
 * - 68 bytes in typed arrays, and four pointers;
 * - 40 bytes in the indexes of its origin, its channel and its arena region, which grow with the tables;
 * - 20 bytes for the garbage that V8 tolerates in proportion to those pointers.
 */
const rowBytes = 68 + 4 * pointerBytes + 40 + 20
/** The memory of a row together with its position, in a cluster of three nodes that all accept messages. */
export const typicalRowBytes = rowBytes + 2 + 3 * 4

/**
 * Templates for the initial contents of a slab's columns. Copying a template is several times faster than filling a new
 * array.
 */
const emptyColumn = Array.from({ length: slabRows }, () => undefined)
const allFree = new Int16Array(slabRows).map((_, i) => slabRows - 1 - i)

/**
 * A table of 1,024 records, with one typed array for each field. If records were objects, the garbage collector would
 * have to copy and scan them. Typed arrays are not scanned, and need half the memory.
 */
export class Slab {
  /** The log to which each record belongs. Each node that accepts messages has its own log. */
  readonly origins: (OriginLog | undefined)[] = emptyColumn.slice()
  readonly seqs = new Float64Array(slabRows)
  readonly times = new Float64Array(slabRows)
  readonly acceptedAtMs = new Float64Array(slabRows)
  /** The size that each record is charged against the retention limit, in bytes. */
  readonly sizes = new Int32Array(slabRows)
  /**
   * The region of the `Arena` that holds each record's payload. `offsets` and `lengths` give the payload's offset and
   * length within that region.
   */
  readonly regions = new Int32Array(slabRows).fill(noRegion)
  readonly offsets = new Int32Array(slabRows)
  readonly lengths = new Int32Array(slabRows)
  /** For each record, the byte offset in its payload at which the message id is inserted on delivery. */
  readonly headLengths = new Int32Array(slabRows)
  /** The ordinal number of each record's payload within its region. */
  readonly ranks = new Int32Array(slabRows)
  /** For each record: 0 if no channel retains it, 1 if a channel does, and 2 if it is also pinned against eviction. */
  readonly retained = new Uint8Array(slabRows)
  readonly channelRefs: (ChannelRef | undefined)[] = emptyColumn.slice()
  readonly positions = new PositionColumns()
  /** The time to live of each record in milliseconds, or -1 if it has none. */
  readonly ttls = new Int32Array(slabRows)
  readonly batchRemainders = new Uint16Array(slabRows)
  /**
   * For each record, 1 if it was published together with the previous record, in one group of messages that differ only
   * in channel and payload.
   */
  readonly joined = new Uint8Array(slabRows)
  readonly publishers: (string | undefined)[] = emptyColumn.slice()
  /**
   * Each publisher's retained messages form a linked list. For each record, this holds the storage addresses of the
   * previous and the next record in that list. See `Accounts`.
   */
  readonly older = new Int32Array(slabRows)
  readonly newer = new Int32Array(slabRows)
  /** For each record, 1 if its size is not yet charged to its publisher. See `Entry.isRecent`. */
  readonly recent = new Uint8Array(slabRows)
  readonly dedupKeys: (DedupKey | undefined)[] = emptyColumn.slice()
  /**
   * For each record, 1 if it is kept so that a retry with the same idempotency key or producer can be recognized. See
   * `DedupKeys`.
   */
  readonly dedupFlags = new Uint8Array(slabRows)
  /**
   * The following columns are optional, and allocated when the first record needs them. `numbers` has three
   * values per record, which `Entry` exposes as `number`, `since` and `preceding`.
   */
  numbers: Float64Array | undefined
  attributes: (ByteString | undefined)[] | undefined
  lastValues: LastValueColumns | undefined
  /** A stack of the indexes of the free rows in this record table. The lowest indexes are used first. */
  readonly #freeRows = allFree.slice()
  #freeCount = slabRows

  constructor(readonly number: number) {}

  /** The memory of this slab in bytes, including its free rows. */
  get bytes(): number {
    let bytes = rowBytes * slabRows + this.positions.bytes
    if (this.numbers) bytes += this.numbers.byteLength
    if (this.attributes) bytes += pointerBytes * slabRows
    if (this.lastValues) bytes += this.lastValues.bytes
    return bytes
  }

  get isFull(): boolean {
    return this.#freeCount === 0
  }

  get isEmpty(): boolean {
    return this.#freeCount === slabRows
  }

  rowIdOf(index: number): number {
    return (this.number << rowBits) | index
  }

  /** Reserves a free row of this record table, and returns the row's index. */
  allocate(): number {
    this.#freeCount--
    return this.#freeRows[this.#freeCount] ?? missing()
  }

  /** Clears a row, and returns it to the free rows. */
  free(index: number): void {
    this.origins[index] = undefined
    this.seqs[index] = 0
    this.retained[index] = 0
    this.channelRefs[index] = undefined
    this.positions.set(index, undefined)
    this.publishers[index] = ''
    this.dedupKeys[index] = undefined
    this.dedupFlags[index] = 0
    if (this.attributes) this.attributes[index] = undefined
    this.lastValues?.set(index, undefined)
    this.#freeRows[this.#freeCount] = index
    this.#freeCount++
  }
}

/**
 * Allocates and frees the table rows in which records are stored. Each row has a unique id. A freed row
 * stays unchanged, and can still be read, until the current engine step ends.
 *
 * All origins share the slabs, and a slab is added only when all others are full. So there are never more slabs than
 * the most records that the memory limits have admitted at one time. If each origin had its own slabs, the free rows
 * between the long-lived records of a dead origin could never be used again.
 */
export class RecordStore {
  readonly arena = new Arena((rowId) => this.#slabOf(rowId))
  readonly #slabs: (Slab | undefined)[] = []
  readonly #withSpace: Slab[] = []
  readonly #spare: Slab[] = []
  /** The ids of discarded record tables, kept so that new tables can reuse them. */
  readonly #freeNumbers: number[] = []
  /**
   * The storage slots of the records that were released in the current engine step. The slots can be reused once the
   * step ends.
   */
  #freedInStep: number[] = []
  count = 0
  /** Called with the exception when a bug has caused the loss of a record's payload. */
  onFailure: (error: unknown) => void = () => {}

  /** The number of allocated slabs, including the spare ones. */
  get size(): number {
    return this.#slabs.length - this.#freeNumbers.length
  }

  /** The memory of all slabs, in bytes. */
  get tableBytes(): number {
    let bytes = 0
    for (const slab of this.#slabs) bytes += slab?.bytes ?? 0
    return bytes
  }

  entry(rowId: number): Entry {
    return new Entry(this.#slabOf(rowId), indexOf(rowId))
  }

  #slabOf(rowId: number): Slab {
    const slab = this.#slabs[rowId >> rowBits]
    if (!slab) throw new Error('the record was released')
    return slab
  }

  /** Reserves a row of a record table for a new record in the log of the given node. */
  allocate(origin: OriginLog): Entry {
    const withSpace = this.#withSpace
    const slab = withSpace.length > 0 ? (withSpace[withSpace.length - 1] as Slab) : this.#addSlab()
    const entry = new Entry(slab, slab.allocate())
    slab.origins[entry.index] = origin
    this.count++
    if (slab.isFull) withSpace.pop()
    return entry
  }

  /** Adds an empty slab for new records, reusing a spare one if possible. */
  #addSlab(): Slab {
    const slab = this.#spare.pop() ?? new Slab(this.#freeNumbers.pop() ?? this.#slabs.length)
    this.#slabs[slab.number] = slab
    this.#withSpace.push(slab)
    return slab
  }

  /** Frees the row of a record. The row can be reused from the next engine step on. */
  free(rowId: number): void {
    this.#freedInStep.push(rowId)
    this.count--
  }

  /** Recycles the rows that were freed during the engine step, which no accessor can refer to any longer. */
  endStep(): void {
    this.arena.endStep()
    if (this.#freedInStep.length === 0) return
    for (const rowId of this.#freedInStep) this.#recycle(rowId)
    this.#freedInStep = []
  }

  /** Makes a row available for reuse. If its slab is then empty, keeps the slab as a spare or discards it. */
  #recycle(rowId: number): void {
    const slab = this.#slabOf(rowId)
    if (slab.isFull) this.#withSpace.push(slab)
    slab.free(indexOf(rowId))
    if (!slab.isEmpty) return
    this.#withSpace.splice(this.#withSpace.indexOf(slab), 1)
    if (this.#spare.length < maxSpareSlabs) {
      this.#spare.push(slab)
    } else {
      this.#slabs[slab.number] = undefined
      this.#freeNumbers.push(slab.number)
    }
  }
}

export interface ChannelRef {
  readonly tenant: string
  readonly name: string
}

const lengthOf = ({ slab, index }: Entry): number => slab.lengths[index] ?? missing()

/**
 * Returns the payload of a record as a string. A long payload is converted only once per engine step, and all callers
 * share the resulting string.
 */
const readPayload = (entry: Entry): ByteString =>
  lengthOf(entry) === 0 ? '' : entry.origin.records.arena.read(entry.slab, entry.index)

/**
 * A run: consecutive stored records that were published together and differ only in their channel and payload, so that
 * they can be processed as a unit. See `Entry.continues`.
 */
export type Run = readonly [Entry, ...Entry[]]

export const lastOf = (run: Run): Entry => run[run.length - 1] as Entry

export const sizeOfRun = (run: Run): number => run.reduce((sum, { size }) => sum + size, 0)

/**
 * An accessor for one stored record, whose data lies in a row of a `Slab`. It is valid until the current engine step
 * ends. `retained` is true while some channel retains the record. A record without a payload is stored only to
 * recognize duplicates.
 */
export class Entry {
  constructor(
    readonly slab: Slab,
    readonly index: number,
  ) {}

  /** The record's storage address, with which `RecordStore.entry` can look the record up again later. */
  get rowId(): number {
    return this.slab.rowIdOf(this.index)
  }

  is(other: Entry): boolean {
    return this.slab === other.slab && this.index === other.index
  }

  get origin(): OriginLog {
    // This is read so often that a check with `missing` costs the core 3 % of its throughput.
    return this.slab.origins[this.index] as OriginLog
  }

  get seq(): number {
    return this.slab.seqs[this.index] ?? missing()
  }

  get time(): number {
    return this.slab.times[this.index] ?? missing()
  }

  /** When some node accepted this message, in integer milliseconds of this node's monotonic clock. */
  get acceptedAtMs(): number {
    return this.slab.acceptedAtMs[this.index] ?? missing()
  }

  set acceptedAtMs(ms: number) {
    this.slab.acceptedAtMs[this.index] = Math.floor(ms)
  }

  /** When the message's time to live ends, after which no subscriber receives it. Infinity if it has none. */
  get expiresMs(): number {
    return this.acceptedAtMs + (this.ttlMs ?? Number.POSITIVE_INFINITY)
  }

  get ttlMs(): number | undefined {
    const ttlMs = this.slab.ttls[this.index] ?? -1
    return ttlMs < 0 ? undefined : ttlMs
  }

  /**
   * The bytes that this record is charged against the retention limit. The value stays the same when its payload is
   * dropped.
   */
  get size(): number {
    return this.slab.sizes[this.index] ?? missing()
  }

  get isRetained(): boolean {
    return this.slab.retained[this.index] !== 0
  }

  set isRetained(isRetained: boolean) {
    this.slab.retained[this.index] = isRetained ? 1 : 0
  }

  /**
   * True if the node-wide limits on age and size must not evict this record, as for presence leases. See `Retention`.
   */
  get isPinned(): boolean {
    return this.slab.retained[this.index] === 2
  }

  set isPinned(isPinned: boolean) {
    this.slab.retained[this.index] = isPinned ? 2 : 1
  }

  /**
   * The channel of this record. While the record is uncommitted, the reference may be stale: the channel may have been
   * removed after the record was stored.
   */
  get channelRef(): ChannelRef | undefined {
    return this.slab.channelRefs[this.index]
  }

  set channelRef(channelRef: ChannelRef | undefined) {
    this.slab.channelRefs[this.index] = channelRef
  }

  get tenant(): string {
    return this.channelRef?.tenant ?? ''
  }

  get channel(): string {
    return this.channelRef?.name ?? ''
  }

  /**
   * The record's position in the log, in a compact form that is stored when the record is committed. The getter
   * `position` expands it.
   */
  get positionSource(): PositionSource | undefined {
    return this.slab.positions.get(this.index)
  }

  set positionSource(positionSource: PositionSource | undefined) {
    this.slab.positions.set(this.index, positionSource)
  }

  /** True if both records have the same `positionSource`. */
  sharesPositionWith(other: Entry): boolean {
    return this.slab.positions.equals(this.index, other.slab.positions, other.index)
  }

  /** The position of this record in the total order, or undefined while it is not committed. */
  get position(): Position | undefined {
    const { positionSource } = this
    if (!isShared(positionSource)) return positionSource
    const [origins, ...seqs] = positionSource
    seqs[origins.indexOf(this.origin.id)] = this.seq
    return { time: this.time, origins, seqs }
  }

  /** The user that published this message, or the empty string. */
  get publisher(): string {
    return this.slab.publishers[this.index] ?? ''
  }

  set publisher(publisher: string) {
    this.slab.publishers[this.index] = publisher
  }

  get lastValue(): LastValue | undefined {
    return this.slab.lastValues?.get(this.index)
  }

  set lastValue(lastValue: LastValue) {
    this.slab.lastValues ??= new LastValueColumns()
    this.slab.lastValues.set(this.index, lastValue)
  }

  /**
   * True while the size of this retained message has not yet been added to its publisher's memory usage. See
   * `Accounts`.
   */
  get isRecent(): boolean {
    return this.slab.recent[this.index] === 1
  }

  set isRecent(isRecent: boolean) {
    this.slab.recent[this.index] = isRecent ? 1 : 0
  }

  get older(): Entry {
    return this.origin.records.entry(this.slab.older[this.index] as number)
  }

  get newer(): Entry {
    return this.origin.records.entry(this.slab.newer[this.index] as number)
  }

  /** Makes `newer` the successor of this record in a linked list of retained messages. */
  linkTo(newer: Entry): void {
    this.slab.newer[this.index] = newer.rowId
    newer.slab.older[newer.index] = this.rowId
  }

  get attributes(): string | undefined {
    return this.slab.attributes?.[this.index]
  }

  set attributes(attributes: ByteString) {
    this.slab.attributes ??= emptyColumn.slice()
    this.slab.attributes[this.index] = attributes
  }

  /**
   * The record's idempotency key or producer id. After the commit, the field stays set only if later duplicates are to
   * be checked against this record.
   */
  get dedupKey(): DedupKey | undefined {
    return this.slab.dedupKeys[this.index]
  }

  set dedupKey(dedupKey: DedupKey | undefined) {
    this.slab.dedupKeys[this.index] = dedupKey
  }

  get isDedupRecord(): boolean {
    return this.slab.dedupFlags[this.index] === 1
  }

  set isDedupRecord(isDedupRecord: boolean) {
    this.slab.dedupFlags[this.index] = isDedupRecord ? 1 : 0
  }

  /** The message's sequence number at its producer, or 0 if it has no producer. */
  get number(): number {
    return this.slab.numbers?.[3 * this.index] ?? 0
  }

  /**
   * Sets the sequence number that the producer gave this message. It also resets the deduplication state (`since` and
   * `preceding`), so that the record proves only that this one message is stored.
   */
  set number(number: number) {
    if (number > 0) this.slab.numbers ??= new Float64Array(3 * slabRows)
    if (this.slab.numbers) this.slab.numbers[3 * this.index] = number
    this.since = number
    this.preceding = 0
  }

  /**
   * For deduplication, the start of a range of the producer's sequence numbers: all messages of this record's producer
   * from `since` up to `number` are known to be in the log.
   */
  get since(): number {
    return this.slab.numbers?.[3 * this.index + 1] ?? 0
  }

  set since(since: number) {
    if (this.slab.numbers) this.slab.numbers[3 * this.index + 1] = since
  }

  /**
   * How many of the same producer's messages come immediately before this record in the log. Their ids can be computed
   * from this record's id.
   */
  get preceding(): number {
    return this.slab.numbers?.[3 * this.index + 2] ?? 0
  }

  set preceding(count: number) {
    if (this.slab.numbers) this.slab.numbers[3 * this.index + 2] = count
  }

  /** In the first record of a batch, the number of further records in that batch. Otherwise 0. */
  get batchRemaining(): number {
    return this.slab.batchRemainders[this.index] ?? missing()
  }

  set batchRemaining(count: number) {
    this.slab.batchRemainders[this.index] = count
  }

  /**
   * Copies into this record what another node determined when it committed the same record: its position in the log,
   * and the fields by which later retries are recognized. If that node's `copy` has no payload, as for a duplicate,
   * this record's payload is dropped too.
   */
  copyCommitFrom(copy: StampedBlock): void {
    this.positionSource = copy.position
    this.dedupKey = copy.dedupKey
    this.since = copy.since ?? this.number
    this.preceding = copy.preceding ?? 0
    if (copy.tail.length === 0) this.freePayload()
  }

  /**
   * The part of the message's JSON that comes before the inserted message id. It is usually empty. See `MessageBody`.
   */
  get head(): ByteString {
    const length = this.slab.headLengths[this.index] ?? missing()
    return length === 0 ? '' : readPayload(this).slice(0, length)
  }

  get tail(): ByteString {
    const from = this.slab.headLengths[this.index] ?? missing()
    return from === 0 ? readPayload(this) : readPayload(this).slice(from)
  }

  /** False if the payload was dropped: the record is a duplicate, is only a dedup record, or was lost to a bug. */
  get hasPayload(): boolean {
    // No published message is empty.
    return lengthOf(this) > 0
  }

  /** The size of the payload in bytes. */
  get payloadBytes(): number {
    return lengthOf(this)
  }

  /**
   * The size of the payload if it is stored in one of the arena's shared memory regions. It is 0 if the payload has a
   * separate buffer or was dropped.
   */
  get regionBytes(): number {
    return (this.slab.regions[this.index] ?? -1) >= 0 ? lengthOf(this) : 0
  }

  /** Frees the record's payload and attributes. The record itself stays in the log. */
  freePayload(): void {
    this.origin.records.arena.free(this.slab, this.index)
    if (this.slab.attributes) this.slab.attributes[this.index] = undefined
  }

  /**
   * Drops the payload after storing or reading it has thrown an exception. Any node that commits the record without its
   * payload tells subscribers that they have missed a message.
   */
  fail(error: unknown): void {
    const { slab, index, origin } = this
    this.freePayload()
    slab.lengths[index] = 0
    slab.headLengths[index] = 0
    origin.floors.raise('failed', this.seq)
    origin.records.onFailure(error)
  }

  /**
   * True if this record was published directly after `previous` in the same group of messages, and the two can still be
   * committed, sent and evicted as a unit.
   */
  continues({ slab: other, index: at }: Entry): boolean {
    const { slab, index } = this
    return (
      slab.joined[index] === 1 &&
      slab.origins[index] === other.origins[at] &&
      slab.seqs[index] === (other.seqs[at] as number) + 1 &&
      slab.acceptedAtMs[index] === other.acceptedAtMs[at] &&
      slab.positions.equals(index, other.positions, at) &&
      slab.dedupKeys[index] === other.dedupKeys[at] &&
      // A committed record that is kept to detect duplicate publishes is never grouped with its neighbours, because it
      // has deduplication state of its own (`since` and `preceding`).
      !(slab.dedupKeys[index] && slab.positions.has(index)) &&
      !slab.lastValues?.has(index) &&
      !other.lastValues?.has(at) &&
      // Two records can be handled as a unit only if their payloads are adjacent in the same memory region.
      (slab.regions[index] as number) >= 0 &&
      slab.regions[index] === other.regions[at] &&
      slab.offsets[index] === (other.offsets[at] as number) + (other.lengths[at] as number)
    )
  }

  /**
   * Returns this record together with the following records that can be processed with it as a run. Records are added
   * while their total size stays within `maxBytes` and `accepts` returns true.
   */
  runWhile(maxBytes: number, accepts: (next: Entry) => boolean = () => true): Run {
    const run: [Entry, ...Entry[]] = [this]
    let last: Entry = this
    let bytes = this.size
    for (;;) {
      const next = this.origin.at(last.seq + 1)
      if (!next || bytes + next.size > maxBytes || !next.continues(last) || !accepts(next)) return run
      run.push(next)
      bytes += next.size
      last = next
    }
  }

  /**
   * Returns this record as a block, or the whole `run` that starts with this record. The payloads are not copied, so
   * the block is valid only during the current engine step.
   */
  borrow(run?: Run): StampedBlock {
    const { tenant, channel, head, seq, time, dedupKey, attributes, ttlMs, batchRemaining, slab, index } = this
    const tail = this.hasPayload ? this.origin.records.arena.borrow(slab, index, head.length) : ''
    const record: Mutable<StampedBlock> = { tenant, channel, head, tail, seq, time }
    if (run && run.length > 1 && tail !== '') {
      const lengths = run.map(lengthOf)
      const bytes = lengths.reduce((sum, length) => sum + length)
      record.tail = new ByteSlice(tail.bytes, tail.at, bytes)
      record.columns = { channels: run.map((each) => each.channel), lengths }
    }

    if (this.publisher !== '') record.publisher = this.publisher
    if (dedupKey) record.dedupKey = dedupKey
    if (dedupKey && dedupKey.digest === undefined) record.number = this.number
    if (attributes !== undefined) record.attributes = attributes
    if (ttlMs !== undefined) record.ttlMs = ttlMs
    const { lastValue } = this
    if (lastValue) record.lastValue = lastValue
    if (batchRemaining > 0) record.batchRemaining = batchRemaining
    return record
  }

  /**
   * Returns this record, or several consecutive records that start with it, in the form that is sent to a node that is
   * catching up: the result of `borrow`, plus the records' age and log position.
   */
  copy(nowMs: number, run?: Run): StampedBlock {
    const copy: Mutable<StampedBlock> = this.borrow(run)
    copy.ageMs = Math.max(0, Math.floor(nowMs - this.acceptedAtMs))
    const { positionSource, dedupKey, since, preceding, number } = this
    if (positionSource !== undefined) copy.position = positionSource
    const coversRange = dedupKey !== undefined && since < number
    if (coversRange) {
      copy.since = since
      copy.preceding = preceding
    }
    return copy
  }
}

/**
 * Looks up existing channels, so that all records of a channel can share one object instead of each storing the tenant
 * and channel names.
 */
interface ChannelFinder {
  find(tenant: string, name: string): ChannelRef | undefined
}

/** The slot of a log that `LamportOrderedLog` does not have. It is outside of every array. */
export const noSlot = -1

/**
 * The log of one origin, with sequence numbers from 1 to `received`. It can have holes: a missing record was committed
 * and then evicted, either here or at the node from which the log was copied.
 */
export class OriginLog {
  /**
   * The index of this log in the arrays of `LamportOrderedLog`, which have one element per log. It changes when logs
   * are added or removed, and is `noSlot` once this log has been discarded.
   */
  slot = 0
  received = 0
  committed = 0
  readonly floors = new Floors()
  /**
   * If this log was discarded and its node later came back, the last sequence number that was discarded. A cursor with
   * no entry for this node is treated as having read up to this number.
   */
  forgotten = 0
  /** Set once the members have agreed to leave this dead node out of cursors. It stays set if the node returns. */
  retirement: Retirement | undefined
  /** True while new cursors and ids leave this log out. */
  isRetired = false
  /** The Lamport time of the latest record in this log. */
  time = 0
  /** A cache for `formatId`: the sequence number of the record whose id was formatted last, and that id. */
  cachedIdSeq = 0
  cachedId = ''
  /**
   * When the latest record of this log arrived. If its node is dead, the log is discarded a few retention periods after
   * this time.
   */
  lastAppendMs = 0
  /** The sequence numbers of the records in this log that channels retain as last values. */
  readonly lastValueSeqs = new Set<number>()
  readonly #rowIds = new RowIndex()
  /** The sequence number at which each search of `oldest()` continues. */
  readonly #oldest = [1]
  /** The sequence number at which `oldestRecent()` starts its search. */
  #oldestRecent = 1

  constructor(
    readonly id: NodeId,
    readonly records: RecordStore,
  ) {}

  /** True once the cluster has discarded this log. Its records may still be waiting to be removed. */
  get isDiscarded(): boolean {
    return this.slot === noSlot
  }

  at(seq: number): Entry | undefined {
    const rowId = this.#rowIds.get(seq)
    return rowId === undefined ? undefined : this.records.entry(rowId)
  }

  /** Returns the first stored record whose sequence number is above `seq` and at most `last`. */
  next(seq: number, last = this.received): Entry | undefined {
    const rowId = this.#rowIds.after(seq)
    const entry = rowId === undefined ? undefined : this.records.entry(rowId)
    return entry && entry.seq <= last ? entry : undefined
  }

  /**
   * Yields the stored records whose sequence numbers are above `seq` and at most `last`. The caller may drop records
   * while it iterates.
   */
  *between(seq: number, last = this.received): Generator<Entry> {
    for (let entry = this.next(seq, last); entry; entry = this.next(entry.seq, last)) yield entry
  }

  /**
   * Stores a block at the end of this log, and returns its records. `seq` and `time` are those of the first one. Each
   * record is freed later by `drop`.
   */
  append(
    block: Block & Partial<StampedBlock>,
    seq: number,
    time: number,
    acceptedAtMs: number,
    channels?: ChannelFinder,
  ): Run {
    const { tenant, channel, head, tail, columns, dedupKey, number = 0, attributes, ttlMs = -1, publisher = '' } = block
    const entries = new Array<Entry>(countOf(block))
    for (let i = 0; i < entries.length; i++) {
      const entry = this.records.allocate(this)
      const { slab, index } = entry
      const name = columns?.channels[i] ?? channel
      const length = columns?.lengths[i] ?? (tail.length > 0 ? head.length + tail.length : 0)
      slab.seqs[index] = seq + i
      slab.times[index] = time + i
      slab.acceptedAtMs[index] = Math.floor(acceptedAtMs)
      slab.lengths[index] = length
      slab.sizes[index] = length + name.length + recordOverhead
      slab.channelRefs[index] = channels?.find(tenant, name) ?? { tenant, name }
      slab.headLengths[index] = head.length
      slab.ttls[index] = ttlMs
      slab.batchRemainders[index] = 0
      slab.joined[index] = i > 0 ? 1 : 0
      slab.publishers[index] = publisher
      slab.dedupKeys[index] = dedupKey
      entry.number = dedupKey ? number + i : 0
      if (attributes !== undefined) entry.attributes = attributes
      this.#rowIds.push(seq + i, entry.rowId)
      entries[i] = entry
    }

    // These fields of a block apply only to its first record.
    const first = entries[0] ?? missing()
    first.batchRemaining = block.batchRemaining ?? 0
    first.since = block.since ?? number
    first.preceding = block.preceding ?? 0
    if (block.lastValue) first.lastValue = block.lastValue

    this.received = seq + entries.length - 1
    this.time = time + entries.length - 1
    this.lastAppendMs = first.acceptedAtMs

    try {
      if (tail.length > 0) this.records.arena.store(entries, tail, head)
    } catch (error) {
      for (const entry of entries) entry.fail(error)
    }
    return entries as unknown as Run
  }

  /**
   * Advances the end of the log to `seq` without adding records, because the source node had evicted those records
   * before this node could copy them.
   */
  skip(seq: number, time: number, nowMs: number): void {
    this.received = seq
    this.time = Math.max(this.time, time)
    this.lastAppendMs = nowMs
  }

  /**
   * The last sequence number of this log, not counting an incomplete batch at its end. A batch is committed only when
   * it is complete, so no later record has been delivered.
   */
  get completeUpTo(): number {
    for (const { seq, batchRemaining } of this.between(this.committed)) {
      if (seq + batchRemaining > this.received) return seq - 1
    }
    return this.received
  }

  /** Drops the uncommitted records after the sequence number `to`. */
  truncate(to: number): void {
    const end = Math.max(to, this.committed)
    if (this.received <= end) return
    this.time = this.timeAt(end)
    for (const { seq } of this.between(end)) this.drop(seq)
    this.#rowIds.compact()
    this.received = end
  }

  /** Resets an empty log so that it continues after `seq`, which may be lower than the log's previous end. */
  restart(seq: number): void {
    if (seq < this.received) this.#rowIds.compact()
    if (seq !== this.received) this.time = 0
    this.received = seq
  }

  /** Removes the record with this sequence number, if it is stored, and frees its payload and its row. */
  drop(seq: number): void {
    const entry = this.at(seq)
    if (!entry) return
    entry.freePayload()
    this.records.free(entry.rowId)
    this.#rowIds.delete(seq)
  }

  /**
   * Notes that a channel now retains this record. `oldest()` resumes its search where it last stopped, so the search is
   * moved back if it has already passed this record.
   */
  onRetained(seq: number): void {
    for (let i = 0; i < this.#oldest.length; i++) {
      if (seq < (this.#oldest[i] ?? 1)) this.#oldest[i] = seq
    }
    if (seq < this.#oldestRecent) this.#oldestRecent = seq
  }

  /**
   * Returns the oldest retained message of this log whose size has not yet been added to its publisher's memory usage.
   */
  oldestRecent(): Entry | undefined {
    let entry = this.next(this.#oldestRecent - 1, this.committed)
    while (entry && !entry.isRecent) entry = this.next(entry.seq, this.committed)
    this.#oldestRecent = entry?.seq ?? this.committed + 1
    return entry
  }

  /**
   * Returns the oldest record of this log that the retention limits may evict: one that a channel retains and that is
   * not pinned. Records for which `passes` returns true are skipped.
   *
   * There is one search for each age limit, and `search` is its index in `RetentionRules.ages`. Each search continues
   * where it last stopped, so a record that it has skipped once is not examined again.
   */
  oldest(search = 0, passes?: (entry: Entry) => boolean): Entry | undefined {
    const from = this.#oldest[search] ?? 1
    for (let entry = this.next(from - 1, this.committed); entry; entry = this.next(entry.seq, this.committed)) {
      this.#oldest[search] = entry.seq
      if (entry.isRetained && !entry.isPinned && !passes?.(entry)) return entry
    }
    this.#oldest[search] = this.committed + 1
    return undefined
  }

  /**
   * Returns the highest sequence number whose record has at most this Lamport time, or 0 if all such records are
   * evicted.
   */
  upTo(time: number): number {
    if (this.time <= time) return this.received
    let low = 0
    let high = this.received
    while (low < high) {
      const middle = Math.floor((low + high) / 2)
      const entry = this.next(middle, high)
      if (entry && entry.time <= time) low = entry.seq
      else high = middle
    }
    return low
  }

  /**
   * Returns the Lamport time of the record with this sequence number. If the record was evicted, returns the latest
   * time that it can have had, which is just before the next stored record.
   */
  timeAt(seq: number): number {
    if (seq >= this.received) return this.time
    const entry = this.at(seq)
    if (entry) return entry.time
    const next = this.next(seq)
    return next ? next.time - 1 : this.time
  }
}

keepShapes(
  new Entry(new Slab(0), 0),
  new OriginLog('' as NodeId, new RecordStore()),
  new ByteSlice(Buffer.alloc(0), 0, 0),
)
