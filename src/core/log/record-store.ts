import { Arena, cellBits, indexOf, noRegion, slabCells } from './arena.js'
import { CellIndex } from './cell-index.js'
import type { NodeId } from './node-id.js'
import type {
  BorrowedRecord,
  Claim,
  NewMessage,
  OwnedMessage,
  Position,
  Record,
  ReplicatedRecord,
  Terms,
  Unfinished,
} from './record.js'

/** This many empty slabs are kept for new records. */
const spareMost = 4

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
  /** 1 while a ring holds the record; 2 if it is also pinned. */
  readonly kept = new Uint8Array(slabCells)
  readonly channelRefs = new Array<ChannelRef | undefined>(slabCells).fill(undefined)
  readonly positionSources = new Array<PositionSource | undefined>(slabCells).fill(undefined)
  /** -1 for a record without a time to live. */
  readonly ttls = new Int32Array(slabCells)
  readonly mores = new Uint16Array(slabCells)
  readonly claims = new Array<Claim | undefined>(slabCells).fill(undefined)
  /** 1 for a holder. See `Claims`. */
  readonly held = new Uint8Array(slabCells)
  /** These columns are created for the first record that needs them. `numbers` has `number`, `since` and `run` in turn. */
  numbers: Float64Array | undefined
  attributes: (string | undefined)[] | undefined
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
    this.claims[index] = undefined
    this.held[index] = 0
    if (this.attributes) this.attributes[index] = undefined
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
  /** Is told of a bug that has cost a record its content. */
  onFailure: (error: unknown) => void = () => {}

  get size(): number {
    return this.#slabs.length - this.#numbers.length
  }

  entry(cell: number): Entry {
    return new Entry(this.#of(cell), indexOf(cell))
  }

  #of(cell: number): Slab {
    const slab = this.#slabs[cell >> cellBits]
    if (!slab) throw new Error('the record was released')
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

/**
 * The positions of consecutive records of one origin: the list of all origins, followed by the committed number of each.
 * These positions differ only in the number of their own origin, which each record supplies, so they share one vector.
 * If nodes publish in turn, every record has a run of its own. A flat array takes a third less memory than an object.
 */
export type PositionRun = readonly [origins: readonly NodeId[], ...seqs: number[]]

export const isRun = (source: PositionSource | undefined): source is PositionRun => Array.isArray(source)

/** A position, or the run that contains it. */
export type PositionSource = Position | PositionRun

export interface ChannelRef {
  readonly database: string
  readonly name: string
}

const lengthOf = ({ slab, index }: Entry): number => slab.lengths[index] ?? 0

/** Returns a copy of the content. Subscribers of a long text in the same step share one copy. */
const textOf = (entry: Entry): string =>
  lengthOf(entry) === 0 ? '' : entry.origin.slabs.arena.read(entry.slab, entry.index)

/**
 * A temporary view of a stored record, valid until the current step ends. The record itself lies in a cell of a slab
 * (`RecordStore`). `kept` is true while a ring holds it. Without content, it is kept only for its claim.
 */
export class Entry {
  constructor(
    readonly slab: Slab,
    readonly index: number,
  ) {}

  /** The number under which the record store finds it again. */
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
    return this.slab.seqs[this.index] ?? 0
  }

  get time(): number {
    return this.slab.times[this.index] ?? 0
  }

  /** When it was accepted, by this node's monotonic clock, in whole milliseconds. */
  get bornMs(): number {
    return this.slab.bornMs[this.index] ?? 0
  }

  set bornMs(ms: number) {
    this.slab.bornMs[this.index] = Math.floor(ms)
  }

  /** From this time on, nobody receives it. */
  get expiresMs(): number {
    return this.bornMs + (this.ttlMs ?? Number.POSITIVE_INFINITY)
  }

  get ttlMs(): number | undefined {
    const ttlMs = this.slab.ttls[this.index] ?? -1
    return ttlMs < 0 ? undefined : ttlMs
  }

  /** The memory that it needs, in bytes. It never changes. */
  get size(): number {
    return this.slab.sizes[this.index] ?? 0
  }

  get kept(): boolean {
    return this.slab.kept[this.index] !== 0
  }

  set kept(isKept: boolean) {
    this.slab.kept[this.index] = isKept ? 1 : 0
  }

  /** True for a kept record that the limits for all channels do not evict. See `Retention`. */
  get isPinned(): boolean {
    return this.slab.kept[this.index] === 2
  }

  set isPinned(isPinned: boolean) {
    this.slab.kept[this.index] = isPinned ? 2 : 1
  }

  /** Its channel once it is committed. Before that, the channel may be gone by now. */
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

  /** Set when the record is committed. See `position`. */
  get positionSource(): PositionSource | undefined {
    return this.slab.positionSources[this.index]
  }

  set positionSource(positionSource: PositionSource | undefined) {
    this.slab.positionSources[this.index] = positionSource
  }

  /** The position of the record in the order. Undefined before it is committed. */
  get position(): Position | undefined {
    const { positionSource } = this
    if (!isRun(positionSource)) return positionSource
    const [origins, ...seqs] = positionSource
    seqs[origins.indexOf(this.origin.id)] = this.seq
    return { time: this.time, origins, seqs }
  }

  get attributes(): string | undefined {
    return this.slab.attributes?.[this.index]
  }

  /** A committed record has its claim only while it is a holder. */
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

  /** As in `NewMessage`, and 0 for a record without a producer. */
  get number(): number {
    return this.slab.numbers?.[3 * this.index] ?? 0
  }

  /** As in `Terms`. */
  get since(): number {
    return this.slab.numbers?.[3 * this.index + 1] ?? 0
  }

  set since(since: number) {
    if (this.slab.numbers) this.slab.numbers[3 * this.index + 1] = since
  }

  /** As in `Terms`. */
  get run(): number {
    return this.slab.numbers?.[3 * this.index + 2] ?? 0
  }

  set run(run: number) {
    if (this.slab.numbers) this.slab.numbers[3 * this.index + 2] = run
  }

  /** As in `Terms`. */
  get more(): number {
    return this.slab.mores[this.index] ?? 0
  }

  set more(more: number) {
    this.slab.mores[this.index] = more
  }

  /** Takes over what another node has decided when it committed this record. */
  decide(copy: ReplicatedRecord): void {
    this.positionSource = copy.position
    this.claim = copy.claim
    this.since = copy.since ?? this.number
    this.run = copy.run ?? 0
    if (copy.tail === '') this.strip()
  }

  /** As in `MessageBody`. */
  get head(): string {
    const length = this.slab.headLengths[this.index] ?? 0
    return length === 0 ? '' : textOf(this).slice(0, length)
  }

  get tail(): string {
    const from = this.slab.headLengths[this.index] ?? 0
    return from === 0 ? textOf(this) : textOf(this).slice(from)
  }

  /** Size of the content in bytes. */
  get contentBytes(): number {
    return lengthOf(this)
  }

  /** The part of it that is in an arena. */
  get heldBytes(): number {
    return (this.slab.regions[this.index] ?? -1) >= 0 ? lengthOf(this) : 0
  }

  strip(): void {
    this.origin.slabs.arena.release(this.slab, this.index)
    if (this.slab.attributes) this.slab.attributes[this.index] = undefined
  }

  /** Drops the content, because storing or reading it has thrown. Every node that commits it without content reports a gap. */
  fail(error: unknown): void {
    const { slab, index, origin } = this
    this.strip()
    slab.lengths[index] = 0
    slab.headLengths[index] = 0
    origin.failedSeq = Math.max(origin.failedSeq, this.seq)
    origin.slabs.onFailure(error)
  }

  record(): Record {
    const record = this.borrow()
    return Object.assign(record, { tail: record.tail.toString() })
  }

  borrow(): BorrowedRecord {
    const { database, channel, head, seq, time, claim, attributes, ttlMs, more, slab, index } = this
    const tail = this.contentBytes === 0 ? '' : this.origin.slabs.arena.borrow(slab, index, head.length)
    const record: Unfinished<BorrowedRecord> = { database, channel, head, tail, seq, time }
    if (claim) record.claim = claim
    if (claim && claim.digest === undefined) record.number = this.number
    if (attributes !== undefined) record.attributes = attributes
    if (ttlMs !== undefined) record.ttlMs = ttlMs
    if (more > 0) record.more = more
    return record
  }

  copy(nowMs: number): ReplicatedRecord {
    const copy = this.record() as Unfinished<ReplicatedRecord>
    copy.ageMs = Math.max(0, nowMs - this.bornMs)
    const { position, claim, since, run, number } = this
    if (position !== undefined) copy.position = position
    if (claim && since < number) Object.assign(copy, { since, run })
    return copy
  }
}

/**
 * Stores a record in a free cell. Its origin must then keep it (`append`) and release it (`drop`). `channelRef`: its
 * channel, if that exists already.
 */
export const entryOf = (
  origin: OriginLog,
  seq: number,
  time: number,
  message: NewMessage & Terms,
  bornMs: number,
  channelRef: ChannelRef = { database: message.database, name: message.channel },
): Entry => {
  const entry = origin.slabs.take(origin)
  const { slab, index } = entry
  slab.seqs[index] = seq
  slab.times[index] = time
  slab.bornMs[index] = Math.floor(bornMs)
  slab.sizes[index] = sizeOf(message)
  slab.channelRefs[index] = channelRef
  const { head, tail, claim, number = 0, since = number, run = 0, attributes, ttlMs = -1, more = 0 } = message
  slab.headLengths[index] = head.length
  slab.ttls[index] = ttlMs
  slab.mores[index] = more
  slab.claims[index] = claim
  if (number > 0) slab.numbers ??= new Float64Array(3 * slabCells)
  if (slab.numbers) slab.numbers[3 * index] = number
  entry.since = since
  entry.run = run
  if (attributes !== undefined) {
    slab.attributes ??= new Array<string | undefined>(slabCells).fill(undefined)
    slab.attributes[index] = attributes
  }
  try {
    if (tail.length > 0) origin.slabs.arena.hold(slab, index, tail, head)
  } catch (error) {
    entry.fail(error)
  }
  return entry
}

/**
 * The records of one node, from 1 to `received`. Old ones are removed one by one. A missing record was committed and
 * evicted, here or on the node that it was copied from.
 */
export class OriginLog {
  /** Index in the vectors of `OrderedLog`. It changes when origins come or go. */
  slot = 0
  received = 0
  committed = 0
  /** All channels: records up to here may be evicted, and no channel remembers it. An older cursor hears of a gap. */
  evictedUpTo = 0
  /** The latest record that a bug has cost its content at this node. */
  failedSeq = 0
  /** The origin was forgotten up to here before it returned. A cursor that does not name it has read these records. */
  forgotten = 0
  /** Lamport time of the last record. */
  time = 0
  /** The record whose id was made last, and that id. See `idOf`. */
  namedSeq = 0
  name = ''
  /** When its last record arrived. A dead origin is forgotten some retention times later. */
  touchedMs = 0
  readonly slabsWithSpace: Slab[] = []
  readonly #cells = new CellIndex()
  /** No record before this one is in a ring. */
  #oldest = 1

  constructor(
    readonly id: NodeId,
    readonly slabs: RecordStore,
  ) {}

  at(seq: number): Entry | undefined {
    const cell = this.#cells.get(seq)
    return cell === undefined ? undefined : this.slabs.entry(cell)
  }

  /** Returns the first record that is held after `seq`, unless it comes after `last`. */
  next(seq: number, last = this.received): Entry | undefined {
    const cell = this.#cells.after(seq)
    const entry = cell === undefined ? undefined : this.slabs.entry(cell)
    return entry && entry.seq <= last ? entry : undefined
  }

  /** Yields the records that are held after `seq`, up to and including `last`. The caller may drop them meanwhile. */
  *between(seq: number, last = this.received): Generator<Entry> {
    for (let entry = this.next(seq, last); entry; entry = this.next(entry.seq, last)) yield entry
  }

  /** Returns the end of a range after `seq` that holds at most `count` records, however many are missing between them. */
  limit(seq: number, count: number): number {
    return Math.min(this.received, this.#cells.limit(seq, count))
  }

  append(entry: Entry): void {
    this.#cells.push(entry.seq, entry.cell)
    this.received = entry.seq
    this.time = entry.time
    this.touchedMs = entry.bornMs
  }

  /** Moves `received` up to `seq`. The records between were evicted where they came from. */
  skip(seq: number, time: number, nowMs: number): void {
    this.received = seq
    this.time = Math.max(this.time, time)
    this.touchedMs = nowMs
  }

  /** The last position before an incomplete batch. Delivered messages belong to complete batches. */
  get whole(): number {
    for (const { seq, more } of this.between(this.committed)) if (seq + more > this.received) return seq - 1
    return this.received
  }

  /** Drops all records that were not committed. */
  cut(): void {
    if (this.received === this.committed) return
    this.time = this.timeAt(this.committed)
    for (const { seq } of this.between(this.committed)) this.drop(seq)
    this.#cells.compact()
    this.received = this.committed
  }

  drop(seq: number): void {
    const entry = this.at(seq)
    if (!entry) return
    entry.strip()
    this.slabs.release(entry.cell)
    this.#cells.delete(seq)
  }

  /** A ring holds this record now. Later records may have come first. */
  keep(seq: number): void {
    if (seq < this.#oldest) this.#oldest = seq
  }

  /** Returns the oldest record that is in a ring and not pinned. */
  oldest(): Entry | undefined {
    for (let entry = this.next(this.#oldest - 1, this.committed); entry; entry = this.next(entry.seq, this.committed)) {
      this.#oldest = entry.seq
      if (entry.kept && !entry.isPinned) return entry
    }
    return undefined
  }

  /** Returns the last number that is held with at most this time, or 0 if such records are gone. */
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

  /** Returns the time of a record. If it is gone, the result lies between its time and that of the next one. */
  timeAt(seq: number): number {
    if (seq >= this.received) return this.time
    const entry = this.at(seq)
    if (entry) return entry.time
    const next = this.next(seq)
    return next ? next.time - 1 : this.time
  }
}

/** V8 copies shorter parts of a text. A longer part keeps the whole text in memory. */
const pieceLength = 13

/** Returns a copy that does not keep the original text in memory. The text must have no lone surrogate. */
export const detachString = (text: string): string => (text.length < pieceLength ? text : Buffer.from(text).toString())

const detachBytes = (text: string): string =>
  text.length < pieceLength ? text : Buffer.from(text, 'latin1').toString('latin1')

/** Returns a message that is valid after the current step. Its content may still be in the buffer of its request. */
export const detachMessage = (message: NewMessage): OwnedMessage => {
  const { head, tail } = message
  return { ...message, head: detachBytes(head), tail: typeof tail === 'string' ? detachBytes(tail) : tail.toString() }
}

const overhead = 200

/** Returns the memory that a record needs: its content, and an estimate for the rest. */
export const sizeOf = (message: Pick<NewMessage, 'head' | 'tail' | 'channel'>): number =>
  message.head.length + message.tail.length + message.channel.length + overhead

export const sizeOfAll = (messages: readonly NewMessage[]): number => {
  let sum = 0
  for (const message of messages) sum += sizeOf(message)
  return sum
}
