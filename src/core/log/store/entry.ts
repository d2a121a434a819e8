import type { NodeId } from '../node-id.js'
import type { OriginLog } from '../origin-log.js'
import type { NewMessage, OwnedMessage, Position, Record, ReplicatedRecord, Terms, Unfinished } from '../record.js'
import { type Slab, slabCells } from './record-store.js'

/**
 * The positions of consecutive records of one origin. They differ only in the number of that origin, so the records can
 * share one vector.
 */
export class PositionRun {
  constructor(
    readonly origin: OriginLog,
    readonly origins: readonly NodeId[],
    /** The number at `slot` is replaced by that of the record. */
    readonly seqs: readonly number[],
    readonly slot = origin.slot,
  ) {}
}

/** A position, or the run that contains it. */
export type PositionSource = Position | PositionRun

export interface ChannelRef {
  readonly database: string
  readonly name: string
}

/** Returns the fields that most records do not have. */
const extraOf = ({ key, digest, forwardId, traceparent, seen, holdMs, more }: Partial<NewMessage & Terms>) => ({
  key,
  digest,
  forwardId,
  traceparent,
  seen,
  holdMs,
  more,
})

export type Extra = ReturnType<typeof extraOf>

const noExtra = extraOf({})

const setExtra = (slab: Slab, index: number, extra: Extra): void => {
  slab.extras ??= new Array<Extra | undefined>(slabCells).fill(undefined)
  slab.extras[index] = extra
}

const lengthOf = ({ slab, index }: Entry): number => slab.lengths[index] ?? 0

/** Returns a copy of the content. Subscribers of a long text in the same step share one copy. */
const textOf = (entry: Entry): string =>
  lengthOf(entry) === 0 ? '' : entry.origin.slabs.arena.read(entry.slab, entry.index)

/**
 * A temporary view of a stored record, valid until the current step ends. The record itself lies in a cell of a slab
 * (`RecordStore`). `kept` is true while a ring holds it. Without content, it is kept only for its key.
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

  /** The memory that it needs, in bytes. It never changes. */
  get size(): number {
    return this.slab.sizes[this.index] ?? 0
  }

  get kept(): boolean {
    return this.slab.kept[this.index] === 1
  }

  set kept(isKept: boolean) {
    this.slab.kept[this.index] = isKept ? 1 : 0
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
    if (!(positionSource instanceof PositionRun)) return positionSource
    const seqs = positionSource.seqs.slice()
    seqs[positionSource.slot] = this.seq
    return { time: this.time, origins: positionSource.origins, seqs }
  }

  get extra(): Extra {
    return this.slab.extras?.[this.index] ?? noExtra
  }

  /** As in `Terms`. */
  get more(): number {
    return this.extra.more ?? 0
  }

  set more(more: number) {
    setExtra(this.slab, this.index, { ...this.extra, more })
  }

  /** Takes over the position that another node gave it. If it repeats a key, its content is dropped. */
  decide(copy: ReplicatedRecord): void {
    this.positionSource = copy.position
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
  }

  record(): Record {
    const { database, channel, head, tail, seq, time, extra } = this
    const { key, digest = '', forwardId, traceparent, seen, holdMs, more } = extra
    const record: Unfinished<Record> = { database, channel, head, tail, seq, time }
    if (extra === noExtra) return record
    if (key !== undefined) {
      record.key = key
      record.digest = digest
    }
    if (forwardId !== undefined) record.forwardId = forwardId
    if (traceparent !== undefined) record.traceparent = traceparent
    if (seen !== undefined) record.seen = seen
    if (holdMs !== undefined) record.holdMs = holdMs
    if (more !== undefined) record.more = more
    return record
  }

  copy(nowMs: number): ReplicatedRecord {
    const copy = this.record() as Unfinished<ReplicatedRecord>
    copy.ageMs = Math.max(0, nowMs - this.bornMs)
    const { position } = this
    if (position !== undefined) copy.position = position
    return copy
  }
}

/**
 * Stores a record in a free cell. Its origin must then keep it (`append`) and release it (`drop`). `channelRef`: its channel, if
 * that exists already.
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
  const { key, head, tail, traceparent, more } = message
  slab.headLengths[index] = head.length
  if (key !== undefined || traceparent !== undefined || more !== undefined) setExtra(slab, index, extraOf(message))
  if (tail.length > 0) origin.slabs.arena.hold(slab, index, tail, head)
  return entry
}

/** V8 copies shorter parts of a text. A longer part keeps the whole text in memory. */
const pieceLength = 13

/**
 * Returns a copy that does not keep the original text in memory. The text must not contain half of a surrogate pair.
 */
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
