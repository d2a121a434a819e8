// Stores all records in columns of typed arrays, instead of as one object per record.
//
// A slab is a table of 1,024 records, and a cell is the integer address of one row. `RecordStore` allocates cells,
// `Entry` is a temporary accessor for one cell, and `OriginLog` finds one node's records by sequence number. Payloads
// are stored in the `Arena`. Logs and channels refer to records by cell, so a node can keep millions of messages
// without slowing down the garbage collector. A released cell stays readable until the current engine step ends.

import { Arena, cellBits, indexOf, noRegion, slabCells } from './arena.js'
import type { Block, StampedBlock } from './block.js'
import { CellIndex } from './cell-index.js'
import { missing } from './missing.js'
import type { NodeId } from './node-id.js'
import { PrefixFloors } from './prefix-floors.js'
import type {
  BorrowedRecord,
  Claim,
  Lasting,
  Mutable,
  NewMessage,
  OwnedMessage,
  Position,
  PositionRun,
  PositionSource,
  Record,
  RecordMeta,
  ReplicatedRecord,
} from './record.js'
import { Piece } from './record.js'

/** The maximum number of empty slabs (record tables) that are kept for reuse. */
const spareMost = 4

/**
 * A table of 1,024 records from one origin node, with one typed array for each field. If records were objects, the
 * garbage collector would have to copy and scan them. Typed arrays are not scanned, and need half the memory.
 */
export class Slab {
  readonly seqs = new Float64Array(slabCells)
  readonly times = new Float64Array(slabCells)
  readonly bornMs = new Float64Array(slabCells)
  /** The size that each record is charged against the retention limit, in bytes. */
  readonly sizes = new Int32Array(slabCells)
  /** The region of the `Arena` in which each record's payload lies. `ats` and `lengths` say where within it. */
  readonly regions = new Int32Array(slabCells).fill(noRegion)
  readonly ats = new Int32Array(slabCells)
  readonly lengths = new Int32Array(slabCells)
  /** For each record, the byte offset in its payload at which the message id is inserted on delivery. */
  readonly headLengths = new Int32Array(slabCells)
  readonly ranks = new Int32Array(slabCells)
  /** For each record: 0 if no channel retains it, 1 if a channel does, and 2 if it is also pinned against eviction. */
  readonly kept = new Uint8Array(slabCells)
  readonly channelRefs = new Array<ChannelRef | undefined>(slabCells).fill(undefined)
  readonly positionSources = new Array<PositionSource | undefined>(slabCells).fill(undefined)
  /** The time to live of each record in milliseconds, or -1 if it has none. */
  readonly ttls = new Int32Array(slabCells)
  readonly batchRemainders = new Uint16Array(slabCells)
  readonly publishers = new Array<string>(slabCells).fill('')
  /** For each retained record, the cells of its neighbours in the list of its publisher's messages. See `Accounts`. */
  readonly older = new Int32Array(slabCells)
  readonly newer = new Int32Array(slabCells)
  readonly recent = new Uint8Array(slabCells)
  readonly claims = new Array<Claim | undefined>(slabCells).fill(undefined)
  /**
   * For each record, 1 if it is kept so that a retry with the same idempotency key or producer can be recognized. See
   * `Claims`.
   */
  readonly held = new Uint8Array(slabCells)
  /**
   * The following columns are optional, and allocated when the first record needs them. `numbers` has three
   * values per record, which `Entry` exposes as `number`, `since` and `run`.
   */
  numbers: Float64Array | undefined
  attributes: (string | undefined)[] | undefined
  lasting: (Lasting | undefined)[] | undefined
  /** A stack of the indexes of free cells. The lowest indexes are used first. */
  readonly #free = new Int16Array(slabCells).map((_, i) => slabCells - 1 - i)
  #freeCount = slabCells

  constructor(
    /** The origin to which all records in this slab belong. */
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

  /** Reserves a free cell of this slab, and returns its index. */
  take(): number {
    return this.#free[--this.#freeCount] ?? missing()
  }

  give(index: number): void {
    this.seqs[index] = 0
    this.kept[index] = 0
    this.channelRefs[index] = undefined
    this.positionSources[index] = undefined
    this.publishers[index] = ''
    this.claims[index] = undefined
    this.held[index] = 0
    if (this.attributes) this.attributes[index] = undefined
    if (this.lasting) this.lasting[index] = undefined
    this.#free[this.#freeCount++] = index
  }
}

/**
 * Allocates and frees cells, the table rows in which records are stored. Each cell has a unique number. A released cell
 * stays unchanged, and can still be read, until the current engine step ends.
 */
export class RecordStore {
  readonly arena = new Arena((cell) => this.#of(cell))
  readonly #slabs: (Slab | undefined)[] = []
  readonly #runs: (Run | undefined)[] = []
  readonly #spare: Slab[] = []
  /** The numbers of discarded slabs (record tables), which are given to new slabs. */
  readonly #numbers: number[] = []
  /** The cells that were released in the current step, and become free when it ends. */
  #gone: number[] = []
  count = 0
  /** Called with the exception when a bug has made a record lose its payload. */
  onFailure: (error: unknown) => void = () => {}

  get size(): number {
    return this.#slabs.length - this.#numbers.length
  }

  entry(cell: number): Entry {
    const run = this.runOf(cell)
    if (run) return new RunEntry(run, indexOf(cell))
    return new Entry(this.#of(cell), indexOf(cell))
  }

  addRun(origin: OriginLog, block: Block, time: number, bornMs: number, refs: readonly ChannelRef[]): Run {
    const number = this.#numbers.pop() ?? this.#slabs.length
    const run = new Run(origin, block, origin.received + 1, time, bornMs, refs, number << cellBits)
    this.#slabs[number] = undefined
    while (this.#runs.length < number) this.#runs.push(undefined)
    this.#runs[number] = run
    this.count += run.count
    return run
  }

  runOf(cell: number): Run | undefined {
    return this.#runs[cell >> cellBits]
  }

  #of(cell: number): Slab {
    const slab = this.#slabs[cell >> cellBits]
    if (!slab) throw new Error('the record was released')
    return slab
  }

  /** Reserves a cell for a new record of this origin. */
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

  /** Releases the cell of a record. It can be reused from the next step on. */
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
    if (this.runOf(cell)) {
      this.#runs[cell >> cellBits] = undefined
      this.#numbers.push(cell >> cellBits)
      return
    }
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

/**
 * Packs the ids of all origins and their committed sequence numbers into one flat array, which consecutive records can
 * share. A node may keep a million such arrays, so this uses `concat`: with a spread, V8 would reserve unused slots.
 */
export const createRun = (origins: readonly NodeId[], seqs: readonly number[]): PositionRun =>
  ([origins] as unknown[]).concat(seqs) as unknown as PositionRun

export const isRun = (source: PositionSource | undefined): source is PositionRun => Array.isArray(source)

export interface ChannelRef {
  readonly database: string
  readonly name: string
}

const lengthOf = ({ slab, index }: Entry): number => slab.lengths[index] ?? missing()

/** Returns the payload of a record as a string. For a long payload, all callers in the same step get the same copy. */
const readPayload = (entry: Entry): string =>
  lengthOf(entry) === 0 ? '' : entry.origin.records.arena.read(entry.slab, entry.index)

/**
 * An accessor for one stored record, whose data lies in a row of a `Slab`. It is valid until the current engine step
 * ends. `kept` is true while some channel retains the record. A record without a payload is stored only to recognize
 * duplicates.
 */
export class Entry {
  constructor(
    readonly slab: Slab,
    readonly index: number,
  ) {}

  /** The number by which `RecordStore.entry` finds this record again in a later step. */
  get cell(): number {
    return this.slab.cellOf(this.index)
  }

  is(other: Entry): boolean {
    return this.slab === other.slab && this.index === other.index
  }

  get origin(): OriginLog {
    return this.slab.origin
  }

  get seq(): number {
    return this.slab.seqs[this.index] ?? missing()
  }

  get time(): number {
    return this.slab.times[this.index] ?? missing()
  }

  /** When some node accepted this message, in integer milliseconds of this node's monotonic clock. */
  get bornMs(): number {
    return this.slab.bornMs[this.index] ?? missing()
  }

  set bornMs(ms: number) {
    this.slab.bornMs[this.index] = Math.floor(ms)
  }

  /** When the message's time to live ends, after which no subscriber receives it. Infinity if it has none. */
  get expiresMs(): number {
    return this.bornMs + (this.ttlMs ?? Number.POSITIVE_INFINITY)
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

  get kept(): boolean {
    return this.slab.kept[this.index] !== 0
  }

  set kept(isKept: boolean) {
    this.slab.kept[this.index] = isKept ? 1 : 0
  }

  /**
   * True if the node-wide limits on age and size must not evict this record, as for presence leases. See `Retention`.
   */
  get isPinned(): boolean {
    return this.slab.kept[this.index] === 2
  }

  set isPinned(isPinned: boolean) {
    this.slab.kept[this.index] = isPinned ? 2 : 1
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

  get database(): string {
    return this.channelRef?.database ?? ''
  }

  get channel(): string {
    return this.channelRef?.name ?? ''
  }

  /** The compact form of the record's position, which is set at its commit. The getter `position` expands it. */
  get positionSource(): PositionSource | undefined {
    return this.slab.positionSources[this.index]
  }

  set positionSource(positionSource: PositionSource | undefined) {
    this.slab.positionSources[this.index] = positionSource
  }

  /** The position of this record in the total order, or undefined while it is not committed. */
  get position(): Position | undefined {
    const { positionSource } = this
    if (!isRun(positionSource)) return positionSource
    const [origins, ...seqs] = positionSource
    seqs[origins.indexOf(this.origin.id)] = this.seq
    return { time: this.time, origins, seqs }
  }

  /** The subject that published this message, or the empty string. */
  get publisher(): string {
    return this.slab.publishers[this.index] ?? ''
  }

  set publisher(publisher: string) {
    this.slab.publishers[this.index] = publisher
  }

  get lasting(): Lasting | undefined {
    return this.slab.lasting?.[this.index]
  }

  set lasting(lasting: Lasting) {
    this.slab.lasting ??= new Array<Lasting | undefined>(slabCells).fill(undefined)
    this.slab.lasting[this.index] = lasting
  }

  /** True while this retained message has not yet been charged to its publisher. See `Accounts`. */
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

  /** Makes `newer` the successor of this record in a list of retained messages. */
  linkTo(newer: Entry): void {
    if (this.inRun) this.inRun.newer = newer.cell
    else this.slab.newer[this.index] = newer.cell
    if (newer.inRun) newer.inRun.older = this.cell
    else newer.slab.older[newer.index] = this.cell
  }

  get inRun(): Run | undefined {
    return undefined
  }

  protected piece(skip: number): Piece {
    return this.origin.records.arena.borrow(this.slab, this.index, skip)
  }

  get attributes(): string | undefined {
    return this.slab.attributes?.[this.index]
  }

  /**
   * The record's idempotency key or producer id. After the commit, the field stays set only if later duplicates are to
   * be checked against this record.
   */
  get claim(): Claim | undefined {
    return this.slab.claims[this.index]
  }

  set claim(claim: Claim | undefined) {
    this.slab.claims[this.index] = claim
  }

  get isHolder(): boolean {
    return this.slab.held[this.index] === 1
  }

  set isHolder(isHolder: boolean) {
    this.slab.held[this.index] = isHolder ? 1 : 0
  }

  /** The message's sequence number at its producer, or 0 if it has no producer. */
  get number(): number {
    return this.slab.numbers?.[3 * this.index] ?? 0
  }

  /**
   * The start of the range of producer sequence numbers that this record proves to be stored: the producer's messages
   * from `since` up to `number` are all in the log.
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
  get run(): number {
    return this.slab.numbers?.[3 * this.index + 2] ?? 0
  }

  set run(run: number) {
    if (this.slab.numbers) this.slab.numbers[3 * this.index + 2] = run
  }

  /** In the first record of a batch, the number of further records in that batch. Otherwise 0. */
  get batchRemaining(): number {
    return this.slab.batchRemainders[this.index] ?? missing()
  }

  set batchRemaining(count: number) {
    this.slab.batchRemainders[this.index] = count
  }

  /**
   * Takes over the results of another node's commit of this record: its log position, and whether it is a duplicate.
   */
  decide(copy: ReplicatedRecord): void {
    this.positionSource = copy.position
    this.claim = copy.claim
    this.since = copy.since ?? this.number
    this.run = copy.run ?? 0
    if (copy.tail.length === 0) this.strip()
  }

  /**
   * The part of the message's JSON that comes before the inserted message id. It is usually empty. See `MessageBody`.
   */
  get head(): string {
    const length = this.slab.headLengths[this.index] ?? missing()
    return length === 0 ? '' : readPayload(this).slice(0, length)
  }

  get tail(): string {
    const from = this.slab.headLengths[this.index] ?? missing()
    return from === 0 ? readPayload(this) : readPayload(this).slice(from)
  }

  /** The size of the payload in bytes, or 0 if it was dropped. */
  get contentBytes(): number {
    return lengthOf(this)
  }

  /**
   * The size of the payload if it is stored in one of the arena's shared memory regions. It is 0 if the payload has a
   * separate buffer or was dropped.
   */
  get heldBytes(): number {
    return (this.slab.regions[this.index] ?? -1) >= 0 ? lengthOf(this) : 0
  }

  /** True if this is a plain record that directly follows `previous`: in the log, in the order and in memory. */
  adjoins(previous: Entry): boolean {
    const { slab, index } = this
    return (
      !previous.inRun &&
      this.seq === previous.seq + 1 &&
      this.time === previous.time + 1 &&
      this.origin === previous.origin &&
      this.positionSource === previous.positionSource &&
      !this.lasting &&
      slab.headLengths[index] === 0 &&
      slab.regions[index] === previous.slab.regions[previous.index] &&
      slab.ats[index] === previous.slab.ats[previous.index]! + previous.contentBytes
    )
  }

  /** Returns the payloads of the adjoining records from this one to `last`, as one string. */
  contentUpTo(last: Entry): string {
    const { bytes, at } = this.origin.records.arena.borrow(this.slab, this.index)
    return bytes.toString('latin1', at, last.slab.ats[last.index]! + last.contentBytes)
  }

  strip(): void {
    this.origin.records.arena.release(this.slab, this.index)
    if (this.slab.attributes) this.slab.attributes[this.index] = undefined
  }

  /**
   * Drops the payload after storing or reading it has thrown an exception. Any node that commits the record without its
   * payload tells subscribers that they have missed a message.
   */
  fail(error: unknown): void {
    const { slab, index, origin } = this
    this.strip()
    slab.lengths[index] = 0
    slab.headLengths[index] = 0
    origin.failedSeq = Math.max(origin.failedSeq, this.seq)
    origin.records.onFailure(error)
  }

  record(): Record {
    const record = this.borrow()
    return Object.assign(record, { tail: record.tail.toString() })
  }

  borrow(): BorrowedRecord {
    const { database, channel, head, seq, time, claim, attributes, ttlMs, batchRemaining } = this
    const tail = this.contentBytes === 0 ? '' : this.piece(head.length)
    const record: Mutable<BorrowedRecord> = { database, channel, head, tail, seq, time }
    if (this.publisher !== '') record.publisher = this.publisher
    if (claim) record.claim = claim
    if (claim && claim.digest === undefined) record.number = this.number
    if (attributes !== undefined) record.attributes = attributes
    if (ttlMs !== undefined) record.ttlMs = ttlMs
    if (this.lasting) record.lasting = this.lasting
    if (batchRemaining > 0) record.batchRemaining = batchRemaining
    return record
  }

  /** Returns this record as another node needs it, with its age and position. The payload is only borrowed. */
  copy(nowMs: number): ReplicatedRecord {
    const copy: Mutable<ReplicatedRecord> = this.borrow()
    copy.ageMs = Math.max(0, Math.floor(nowMs - this.bornMs))
    const { positionSource, claim, since, run, number } = this
    if (positionSource !== undefined) copy.position = positionSource
    if (claim && since < number) Object.assign(copy, { since, run })
    return copy
  }
}

/**
 * Stores a record and returns its accessor. The caller must then pass it to `origin.append`, and the record is freed
 * later by `origin.drop`. Pass `channelRef` if the record's channel already exists.
 */
export const storeRecord = (
  origin: OriginLog,
  seq: number,
  time: number,
  message: NewMessage & RecordMeta,
  bornMs: number,
  channelRef: ChannelRef = { database: message.database, name: message.channel },
): Entry => {
  const entry = origin.records.take(origin)
  const { slab, index } = entry
  slab.seqs[index] = seq
  slab.times[index] = time
  slab.bornMs[index] = Math.floor(bornMs)
  slab.sizes[index] = sizeOf(message)
  slab.channelRefs[index] = channelRef
  const { head, tail, claim, number = 0, since = number, run = 0, attributes, ttlMs = -1, batchRemaining = 0 } = message
  slab.headLengths[index] = head.length
  slab.ttls[index] = ttlMs
  slab.batchRemainders[index] = batchRemaining
  slab.publishers[index] = message.publisher ?? ''
  slab.claims[index] = claim
  if (number > 0) slab.numbers ??= new Float64Array(3 * slabCells)
  if (slab.numbers) slab.numbers[3 * index] = number
  entry.since = since
  entry.run = run
  if (message.lasting) entry.lasting = message.lasting
  if (attributes !== undefined) {
    slab.attributes ??= new Array<string | undefined>(slabCells).fill(undefined)
    slab.attributes[index] = attributes
  }
  try {
    if (tail.length > 0) origin.records.arena.hold(slab, index, tail, head)
  } catch (error) {
    entry.fail(error)
  }
  return entry
}

/**
 * The log of one origin (a node that accepts messages), with sequence numbers from 1 to `received`. It can have holes:
 * a missing record was committed and then evicted, either here or at the node from which the log was copied.
 */
export class OriginLog {
  /**
   * The index of this origin in the vectors of `OrderedLog`. It changes when origins are added or removed, and is -1
   * once this origin itself has been removed.
   */
  slot = 0
  received = 0
  committed = 0
  /**
   * A low-water mark for all channels: records up to this sequence number may have been evicted without any channel
   * keeping track. A subscriber whose cursor is below the mark is told that it may have missed messages.
   */
  evictedUpTo = 0
  /** The same kind of mark for groups of channels that were removed early, because memory was scarce. */
  readonly prefixFloors = new PrefixFloors()
  /** The highest sequence number that the eviction mark of any channel has reached. */
  highestFloor = 0
  /** The sequence number of the latest record whose payload this node has lost because of a bug. */
  failedSeq = 0
  /**
   * If this log was discarded and its node later came back, the last sequence number that was discarded. A cursor with
   * no entry for this node is treated as having read up to this number.
   */
  forgotten = 0
  /** The Lamport time of this origin's latest record. */
  time = 0
  /** A cache for `formatId`: the sequence number of the record whose id was formatted last, and that id. */
  cachedIdSeq = 0
  cachedId = ''
  /**
   * When the latest record of this log arrived. If its node is dead, the log is discarded a few retention periods after
   * this time.
   */
  touchedMs = 0
  /** The sequence numbers of the lasting values that channels keep in this log. */
  readonly lastingSeqs = new Set<number>()
  readonly slabsWithSpace: Slab[] = []
  /** The uncommitted runs, by the sequence number of their first record. */
  readonly runs = new Map<number, Run>()
  readonly #cells = new CellIndex()
  /** The first cell of each run, by the sequence number of its last record. */
  readonly #runCells = new CellIndex()
  /** Where `oldest()` starts its search: no record with a smaller sequence number can be evicted from a channel. */
  #oldest = 1
  /** The same for `oldestRecent()`. */
  #oldestRecent = 1

  constructor(
    readonly id: NodeId,
    readonly records: RecordStore,
  ) {}

  runAfter(seq: number): Run | undefined {
    const cell = this.#runCells.after(seq)
    return cell === undefined ? undefined : this.records.runOf(cell)
  }

  #nextInRuns(seq: number): Entry | undefined {
    for (let run = this.runAfter(seq); run; run = this.runAfter(run.seq + run.count - 1))
      for (let i = Math.max(0, seq + 1 - run.seq); i < run.count; i++)
        if (run.states[i] !== states.dropped) return new RunEntry(run, i)
    return undefined
  }

  /** Notes that records of a run have been dropped, and frees the run with the last of them. */
  shrink(run: Run, count: number): void {
    run.stored -= count
    this.records.count -= count
    if (run.stored > 0 || count === 0) return
    this.#runCells.delete(run.seq + run.count - 1)
    this.records.count++
    this.records.release(run.cell)
  }

  at(seq: number): Entry | undefined {
    const run = this.runAfter(seq - 1)
    if (run && run.seq <= seq)
      return run.states[seq - run.seq] === states.dropped ? undefined : new RunEntry(run, seq - run.seq)
    const cell = this.#cells.get(seq)
    return cell === undefined ? undefined : this.records.entry(cell)
  }

  /** Returns the first stored record whose sequence number is above `seq` and at most `last`. */
  next(seq: number, last = this.received): Entry | undefined {
    const cell = this.#cells.after(seq)
    const single = cell === undefined ? undefined : this.records.entry(cell)
    const other = this.#nextInRuns(seq)
    const entry = other && (!single || other.seq < single.seq) ? other : single
    return entry && entry.seq <= last ? entry : undefined
  }

  /**
   * Yields the stored records whose sequence numbers are above `seq` and at most `last`. The caller may drop records
   * while it iterates.
   */
  *between(seq: number, last = this.received): Generator<Entry> {
    for (let entry = this.next(seq, last); entry; entry = this.next(entry.seq, last)) yield entry
  }

  appendBlock(block: Block, time: number, nowMs: number, refs: readonly ChannelRef[]): Run {
    const run = this.records.addRun(this, block, time, Math.floor(nowMs), refs)
    this.runs.set(run.seq, run)
    this.received += run.count
    this.#runCells.push(this.received, run.cell)
    this.time = time + run.count - 1
    this.touchedMs = run.bornMs
    return run
  }

  append(entry: Entry): void {
    this.#cells.push(entry.seq, entry.cell)
    this.received = entry.seq
    this.time = entry.time
    this.touchedMs = entry.bornMs
  }

  /**
   * Advances the end of the log to `seq` without records, because the node that it was copied from had evicted them.
   */
  skip(seq: number, time: number, nowMs: number): void {
    this.received = seq
    this.time = Math.max(this.time, time)
    this.touchedMs = nowMs
  }

  /**
   * The last sequence number of this log, not counting an incomplete batch at its end. A batch is committed only when
   * it is complete, so no later record has been delivered.
   */
  get completeUpTo(): number {
    for (const { seq, batchRemaining } of this.between(this.committed))
      if (seq + batchRemaining > this.received) return seq - 1
    return this.received
  }

  /** Truncates the log to its committed records. */
  cut(): void {
    this.runs.clear()
    if (this.received === this.committed) return
    this.time = this.timeAt(this.committed)
    for (const { seq } of this.between(this.committed)) this.drop(seq)
    this.#runCells.compact()
    this.#cells.compact()
    this.received = this.committed
  }

  /** Lets a log that holds no records continue after `seq`, which may be lower than its previous end. */
  restart(seq: number): void {
    if (seq < this.received) this.#cells.compact()
    if (seq !== this.received) this.time = 0
    this.received = seq
  }

  drop(seq: number): void {
    const entry = this.at(seq)
    if (!entry) return
    if (entry.inRun) {
      entry.inRun.states[entry.index] = states.dropped
      this.shrink(entry.inRun, 1)
      return
    }
    entry.strip()
    this.records.release(entry.cell)
    this.#cells.delete(seq)
  }

  /**
   * Notes that a channel now retains this record, so that `oldest()` finds it even if that search has already moved
   * past its number.
   */
  keep(seq: number): void {
    if (seq < this.#oldest) this.#oldest = seq
    if (seq < this.#oldestRecent) this.#oldestRecent = seq
  }

  /** Returns the oldest retained message of this log that is not yet charged to its publisher. */
  oldestRecent(): Entry | undefined {
    let entry = this.next(this.#oldestRecent - 1, this.committed)
    while (entry && !entry.isRecent)
      entry = this.next(entry.inRun?.isCharged ? entry.inRun.seq + entry.inRun.count - 1 : entry.seq, this.committed)
    this.#oldestRecent = entry?.seq ?? this.committed + 1
    return entry
  }

  /**
   * Returns the oldest record of this log that the retention limits may evict: one that a channel retains and that is
   * not pinned.
   */
  oldest(): Entry | undefined {
    for (let entry = this.next(this.#oldest - 1, this.committed); entry; entry = this.next(entry.seq, this.committed)) {
      this.#oldest = entry.seq
      if (entry.kept && !entry.isPinned) return entry
    }
    return undefined
  }

  /**
   * Returns the highest sequence number whose record has at most this Lamport time, or 0 if all such records are
   * evicted.
   */
  upTo(time: number): number {
    if (this.time <= time) return this.received
    let found = 0
    for (let high = this.received; found < high; ) {
      const middle = Math.floor((found + high) / 2)
      const entry = this.next(middle, high)
      if (entry && entry.time <= time) found = entry.seq
      else high = middle
    }
    return found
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

/**
 * V8 copies a substring that is shorter than this. A longer substring is a view, which keeps the whole original string
 * in memory.
 */
const pieceLength = 13

/**
 * Returns a copy of a substring that does not keep the original string in memory. The string must have no lone
 * surrogate.
 */
export const detachString = (text: string): string => (text.length < pieceLength ? text : Buffer.from(text).toString())

const detachBytes = (text: string): string =>
  text.length < pieceLength ? text : Buffer.from(text, 'latin1').toString('latin1')

/**
 * Returns a copy of a message that stays valid after the current step. The original's payload may still lie in the
 * buffer of its request.
 */
export const detachMessage = (message: NewMessage): OwnedMessage => {
  const { head, tail } = message
  return { ...message, head: detachBytes(head), tail: typeof tail === 'string' ? detachBytes(tail) : tail.toString() }
}

const overhead = 200

/**
 * Returns the bytes that a record is charged against the retention limit: its payload and channel name, plus a fixed
 * overhead.
 */
export const sizeOf = (message: Pick<NewMessage, 'head' | 'tail' | 'channel'>): number =>
  message.head.length + message.tail.length + message.channel.length + overhead

export const sizeOfAll = (messages: readonly NewMessage[]): number => {
  let sum = 0
  for (const message of messages) sum += sizeOf(message)
  return sum
}

const sizeOfBlock = ({ names, channels, content }: Block): number => {
  let sum = content.length + channels.length * overhead
  for (let i = 0; i < channels.length; i++) sum += names[channels[i]!]!.length
  return sum
}

export const sizeOfPublish = ({
  messages,
  block,
}: {
  messages: readonly NewMessage[]
  block?: Block | undefined
}): number => (block ? sizeOfBlock(block) : sizeOfAll(messages))

export const states = { stored: 0, kept: 1, stripped: 2, dropped: 3 }

/** What sets one record apart from its run. Usually only the last record, which is the holder, has any of it. */
interface Exception {
  positionSource: PositionSource | undefined
  channelRef: ChannelRef | undefined
  claim: Claim | undefined
  isHolder: boolean
  since: number
  run: number
}

/** A stored block. It stays in the buffer in which it arrived, and has one byte of state for each record. */
export class Run implements StampedBlock {
  readonly count: number
  readonly size: number
  readonly states: Uint8Array
  readonly exceptions = new Map<number, Exception>()
  positionSource: PositionSource | undefined
  stored: number
  kept = 0
  keptBytes = 0
  isCharged = false
  older = 0
  newer = 0

  constructor(
    readonly origin: OriginLog,
    readonly block: Block,
    readonly seq: number,
    readonly time: number,
    readonly bornMs: number,
    readonly refs: readonly ChannelRef[],
    readonly cell: number,
  ) {
    this.count = block.channels.length
    this.stored = this.count
    this.size = sizeOfBlock(block)
    this.states = new Uint8Array(this.count)
  }

  /** The first record, which stands for the run in its publisher's account. */
  get first(): Entry {
    return new RunEntry(this, 0)
  }

  keep(positionSource: PositionSource): void {
    this.positionSource = positionSource
    this.states.fill(states.kept)
    this.kept = this.count
    this.keptBytes = this.size
  }
}

class RunEntry extends Entry {
  constructor(
    readonly of: Run,
    index: number,
  ) {
    super(of as unknown as Slab, index)
  }

  #except(): Exception {
    const { positionSource, channelRef, claim, isHolder, since, run } = this
    const own = this.of.exceptions.get(this.index) ?? { positionSource, channelRef, claim, isHolder, since, run }
    this.of.exceptions.set(this.index, own)
    return own
  }

  override get positionSource(): Exception['positionSource'] {
    const own = this.of.exceptions.get(this.index)
    return own ? own.positionSource : this.of.positionSource
  }

  override set positionSource(value) {
    this.#except().positionSource = value
  }

  override get channelRef(): Exception['channelRef'] {
    const own = this.of.exceptions.get(this.index)
    return own ? own.channelRef : this.of.refs[this.of.block.channels[this.index]!]
  }

  override set channelRef(value) {
    this.#except().channelRef = value
  }

  override get claim(): Exception['claim'] {
    const own = this.of.exceptions.get(this.index)
    return own ? own.claim : this.of.positionSource ? undefined : this.of.block.claim
  }

  override set claim(value) {
    this.#except().claim = value
  }

  override get isHolder(): Exception['isHolder'] {
    const own = this.of.exceptions.get(this.index)
    return own ? own.isHolder : false
  }

  override set isHolder(value) {
    this.#except().isHolder = value
  }

  override get since(): Exception['since'] {
    const own = this.of.exceptions.get(this.index)
    return own ? own.since : this.number
  }

  override set since(value) {
    this.#except().since = value
  }

  override get run(): Exception['run'] {
    const own = this.of.exceptions.get(this.index)
    return own ? own.run : 0
  }

  override set run(value) {
    this.#except().run = value
  }

  override get inRun() {
    return this.of
  }

  override get cell() {
    return this.of.cell + this.index
  }

  override get origin() {
    return this.of.origin
  }

  override get seq() {
    return this.of.seq + this.index
  }

  override get time() {
    return this.of.time + this.index
  }

  override get bornMs() {
    return this.of.bornMs
  }

  override get ttlMs() {
    return undefined
  }

  override get lasting() {
    return undefined
  }

  override get attributes() {
    return undefined
  }

  override get head() {
    return ''
  }

  override get tail() {
    return this.piece().toString()
  }

  override get heldBytes() {
    return 0
  }

  override get number() {
    return this.of.block.number + this.index
  }

  override get publisher() {
    return this.of.block.publisher
  }

  override set publisher(_) {}

  override get isPinned() {
    return false
  }

  override set isPinned(_) {}

  override get isRecent() {
    return this.kept && !this.of.isCharged
  }

  override set isRecent(_) {}

  override get batchRemaining() {
    return this.index === 0 ? this.of.count - 1 : 0
  }

  override set batchRemaining(_) {}

  override get older() {
    return this.origin.records.entry(this.of.older)
  }

  override get newer() {
    return this.origin.records.entry(this.of.newer)
  }

  override get size() {
    return this.#length + this.of.block.names[this.of.block.channels[this.index]!]!.length + overhead
  }

  override get contentBytes() {
    return this.of.states[this.index]! < states.stripped ? this.#length : 0
  }

  override get kept() {
    return this.of.states[this.index] === states.kept
  }

  override set kept(isKept) {
    if (isKept === this.kept) return
    this.of.states[this.index] = isKept ? states.kept : states.stored
    this.of.kept += isKept ? 1 : -1
    this.of.keptBytes += isKept ? this.size : -this.size
  }

  get #length(): number {
    return this.of.block.offsets[this.index + 1]! - this.of.block.offsets[this.index]!
  }

  protected override piece(): Piece {
    return new Piece(this.of.block.content, this.of.block.offsets[this.index]!, this.contentBytes)
  }

  override strip(): void {
    this.of.states[this.index] = states.stripped
  }

  override adjoins(previous: Entry): boolean {
    return previous.inRun === this.of && previous.index + 1 === this.index && this.of.positionSource !== undefined
  }

  override contentUpTo(last: Entry): string {
    const { content, offsets } = this.of.block
    return content.toString('latin1', offsets[this.index], offsets[last.index + 1])
  }
}
