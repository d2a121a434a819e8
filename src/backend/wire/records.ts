// The binary layout of log records, which every frame that carries records uses.
//
// A list of records is two blocks of bytes. One holds all payloads, which the receiver copies straight into its store
// without making strings. The other has a row for each record:
//
//   flags | increase in Lamport time | length of the payload | channel | the fields that `flags` names, in its order
//
// A channel is its index among the distinct channels of the list, followed by its name when it first occurs. A field is
// left out if it follows from the previous record, so a typical row has six to ten bytes. Parsing validates every
// length and index.

import { isJoined } from '../../core/channels/names.js'
import { copyContent } from '../../core/log/arena.js'
import type { StampedBlock } from '../../core/log/block.js'
import { type NodeId, sameIds } from '../../core/log/node-id.js'
import {
  type Claim,
  type Lasting,
  type Mutable,
  type OwnedMessage,
  Piece,
  type PositionSource,
  type Record,
  type ReplicatedRecord,
} from '../../core/log/record.js'
import { createRun, isRun } from '../../core/log/record-store.js'
import { BinaryReader, BinaryWriter } from './binary.js'
import { array, ascends, bytes, type Field, nodeId, text } from './fields.js'
import { badFrame } from './peer-error.js'

const recordsMax = 65_536
/**
 * The longest name of a database or channel. It is one byte more than clients may use, because the internal databases
 * for room presence add a prefix to the name.
 */
const nameBytes = 257
const channelsMax = 1000
const originsMax = 4096
const attributesBytes = 4096
/** The expected size of a row, from which the first size of the buffer follows. */
const rowBytes = 32

export const name = text(nameBytes, 1)
const block = bytes(0, Number.POSITIVE_INFINITY)

/** The bits of a row's `flags`. The frequent ones come first, so that the flags usually fit into one byte. */
const has = {
  /** The record has the claim of the previous record. If that is a producer, the number is one higher. */
  sameClaim: 1,
  samePosition: 2,
  ageMs: 4,
  position: 8,
  /** The sequence number is not one higher than the previous one, because records in between were evicted. */
  hole: 16,
  claim: 32,
  batchRemaining: 64,
  database: 128,
  number: 256,
  since: 512,
  run: 1024,
  ttlMs: 2048,
  attributes: 4096,
  head: 8192,
  /** The publisher differs from that of the previous record. The empty string stands for none. */
  publisher: 16_384,
  lasting: 32_768,
}

/** The optional integers of a claim, each with its largest value. */
const claimFields = [
  ['digest', 2 ** 31 - 1],
  ['settled', Number.MAX_SAFE_INTEGER],
  ['keyCheckedUpTo', Number.MAX_SAFE_INTEGER],
  ['holdMs', Number.MAX_SAFE_INTEGER],
] as const

/** Returns the stand-in for the record before the first one of a list, whose sequence numbers are above `seq`. */
const startAfter = (seq: number): ReplicatedRecord => ({ database: '', channel: '', head: '', tail: '', seq, time: 0 })

const flagsOf = (record: ReplicatedRecord, before: ReplicatedRecord): number => {
  const { claim, number, position } = record
  let flags = 0
  if (claim) flags |= claim === before.claim ? has.sameClaim : has.claim
  if (position) flags |= position === before.position ? has.samePosition : has.position
  if (record.ageMs !== undefined) flags |= has.ageMs
  if (record.seq !== before.seq + 1) flags |= has.hole
  if (record.batchRemaining !== undefined) flags |= has.batchRemaining
  if (record.database !== before.database) flags |= has.database
  if (number !== undefined && (claim !== before.claim || number - 1 !== before.number)) flags |= has.number
  if (record.since !== undefined) flags |= has.since
  if (record.run !== undefined) flags |= has.run
  if (record.ttlMs !== undefined) flags |= has.ttlMs
  if (record.attributes !== undefined) flags |= has.attributes
  if (record.head !== '') flags |= has.head
  if (record.publisher !== before.publisher) flags |= has.publisher
  if (record.lasting) flags |= has.lasting
  return flags
}

class RowWriter extends BinaryWriter {
  readonly #channels = new Map<string, number>()
  #origins: readonly NodeId[] = []

  row(record: ReplicatedRecord, before: ReplicatedRecord): void {
    const flags = flagsOf(record, before)
    const known = this.#channels.get(record.channel)
    this.integer(flags)
    this.integer(record.time - before.time)
    this.integer(record.head.length + record.tail.length)
    this.integer(known ?? this.#channels.size)
    if (known === undefined) {
      this.#channels.set(record.channel, this.#channels.size)
      this.text(record.channel)
    }
    if (record.ageMs !== undefined) this.integer(record.ageMs)
    if (record.position && flags & has.position) this.#position(record.position)
    if (flags & has.hole) this.integer(record.seq - before.seq - 1)
    if (record.claim && flags & has.claim) this.#claim(record.claim)
    if (record.batchRemaining !== undefined) this.integer(record.batchRemaining)
    if (flags & has.database) this.text(record.database)
    if (record.number !== undefined && flags & has.number) this.integer(record.number)
    if (record.since !== undefined) this.integer(record.since)
    if (record.run !== undefined) this.integer(record.run)
    if (record.ttlMs !== undefined) this.integer(record.ttlMs)
    if (record.attributes !== undefined) this.text(record.attributes)
    if (flags & has.head) this.integer(record.head.length)
    if (flags & has.publisher) this.text(record.publisher ?? '')
    if (record.lasting) this.#lasting(record.lasting)
  }

  #lasting({ untilMs, original }: Lasting): void {
    this.integer(untilMs)
    this.integer(original?.seq ?? 0)
    if (!original) return
    this.integer(original.time)
    this.text(original.origin.id)
  }

  /**
   * Writes a position: two bits that say whether its origins and its time follow, and then a number for each origin.
   * The origins are left out if the previous position had the same, and a `PositionRun` has no time of its own.
   */
  #position(position: PositionSource): void {
    const [origins, ...seqs] = isRun(position) ? position : [position.origins, ...position.seqs]
    const isNew = origins !== this.#origins && !sameIds(origins, this.#origins)
    this.#origins = origins
    this.integer((isNew ? 1 : 0) | (isRun(position) ? 0 : 2))
    if (isNew) this.integer(origins.length)
    if (isNew) for (const origin of origins) this.text(origin)
    for (const seq of seqs) this.integer(seq)
    if (!isRun(position)) this.integer(position.time)
  }

  run({ time, block }: StampedBlock): void {
    this.integer(time)
    this.text(block.database)
    this.text(block.publisher)
    this.#claim(block.claim)
    this.integer(block.number)
    this.integer(block.names.length)
    for (const name of block.names) this.text(name)
  }

  #claim(claim: Claim): void {
    this.text(claim.subject)
    this.text(claim.key)
    for (const [field] of claimFields) {
      const value = claim[field]
      this.integer(value === undefined ? 0 : 1)
      if (value !== undefined) this.integer(value)
    }
  }
}

class RowReader extends BinaryReader {
  readonly #channels: string[] = []
  #origins: readonly NodeId[] = []

  /** Reads the record after `before`. Its payload begins at the offset `at` of `content`. */
  row(before: ReplicatedRecord, content: Buffer, at: number): ReplicatedRecord {
    const flags = this.integer(2 * has.lasting - 1)
    const time = before.time + this.integer(Number.MAX_SAFE_INTEGER - before.time)
    const tail = new Piece(content, at, this.integer(content.length - at))
    const channel = this.#channels[this.integer(this.#channels.length)] ?? this.#newChannel()
    const { database } = before
    const record: Mutable<ReplicatedRecord> = { database, channel, head: '', tail, seq: before.seq + 1, time }
    if (flags & has.samePosition && before.position) record.position = before.position
    if (flags & has.ageMs) record.ageMs = this.integer()
    if (flags & has.position) record.position = this.#position()
    if (flags & has.hole) record.seq += this.integer()
    if (flags & has.claim) record.claim = this.#claim()
    else if (flags & has.sameClaim && before.claim) {
      record.claim = before.claim
      if (before.number !== undefined) record.number = before.number + 1
    }
    if (flags >= has.batchRemaining) this.#rareFields(flags, record)
    const publisher = flags & has.publisher ? this.text(nameBytes) : before.publisher
    if (publisher) record.publisher = publisher
    if (flags & has.lasting) record.lasting = this.#lasting(record)
    const { claim, number, since = 0, run = 0 } = record
    if (time === before.time || record.database === '' || Math.max(record.seq, number ?? 0) > Number.MAX_SAFE_INTEGER)
      throw badFrame('a record with an invalid time, number or database')
    if ((number !== undefined) !== (claim !== undefined && claim.digest === undefined))
      throw badFrame('a sequence number without a producer, or a producer without one')
    if (since + run > (number ?? 0)) throw badFrame('record details that contradict each other')
    return record
  }

  #lasting({ time, channel }: ReplicatedRecord): Lasting {
    if (isJoined(channel)) throw badFrame('a lasting value on several channels')
    const [untilMs, seq] = [this.integer(), this.integer()]
    if (seq === 0) return { untilMs }
    return { untilMs, original: { seq, time: this.integer(time), origin: { id: nodeId.parse(this.text(64)) } } }
  }

  #newChannel(): string {
    const channel = this.text(channelsMax * nameBytes, 1)
    this.#channels.push(channel)
    return channel
  }

  #rareFields(flags: number, record: Mutable<ReplicatedRecord>): void {
    if (flags & has.batchRemaining) record.batchRemaining = this.integer(2 ** 16 - 1)
    if (flags & has.database) record.database = this.text(nameBytes, 1)
    if (flags & has.number) record.number = this.integer()
    if (flags & has.since) record.since = this.integer()
    if (flags & has.run) record.run = this.integer()
    if (flags & has.ttlMs) record.ttlMs = this.integer(2 ** 31 - 1)
    if (flags & has.attributes) record.attributes = this.text(attributesBytes)
    if (!(flags & has.head)) return
    const { bytes, at, length } = record.tail as Piece
    const headLength = this.integer(length)
    record.head = bytes.toString('latin1', at, at + headLength)
    record.tail = new Piece(bytes, at + headLength, length - headLength)
  }

  #position(): PositionSource {
    const bits = this.integer(3)
    if (bits & 1) this.#origins = Array.from({ length: this.integer(originsMax) }, () => nodeId.parse(this.text(64)))
    if (bits & 1 && !ascends(this.#origins)) throw badFrame('origins out of order')
    const origins = this.#origins
    const seqs = origins.map(() => this.integer())
    return bits & 2 ? { time: this.integer(), origins, seqs } : createRun(origins, seqs)
  }

  run(channels: Uint16Array, offsets: Int32Array, content: Buffer): StampedBlock {
    const [time, database, publisher] = [this.integer(), this.text(nameBytes, 1), this.text(nameBytes)]
    const [claim, number] = [this.#claim(), this.integer(2 ** 52)]
    const names: string[] = []
    for (let left = this.integer(channels.length); left > 0; left--) names.push(this.text(nameBytes, 1))
    if (claim.digest !== undefined || !areValid(channels, offsets, names.length)) throw badFrame('an invalid block')
    return { time, block: { database, publisher, claim, number, names, channels, content, offsets } }
  }

  #claim(): Claim {
    const claim: Mutable<Claim> = { subject: this.text(nameBytes), key: this.text(nameBytes, 1) }
    for (const [field, max] of claimFields) if (this.integer(1) === 1) claim[field] = this.integer(max)
    return claim
  }
}

/** Encodes records of one origin, which must ascend in time, and in sequence number from above `after`. */
export const packRecords = (records: readonly ReplicatedRecord[], after: number): Buffer[] => {
  if (records.length === 0) return []
  const rows = new RowWriter(rowBytes * (records.length + 4))
  let before = startAfter(after)
  for (const record of records) {
    rows.row(record, before)
    before = record
  }
  return [rows.bytes, joinContent(records)]
}

/** Copies all payloads into one block. Those that lie side by side in the store, as in a batch, are copied together. */
const joinContent = (records: readonly ReplicatedRecord[]): Buffer => {
  const pieces: (string | Mutable<Piece>)[] = []
  for (const { head, tail } of records) {
    if (head !== '') pieces.push(head)
    const last = pieces.at(-1)
    if (typeof tail === 'string') pieces.push(tail)
    else if (typeof last === 'object' && last.bytes === tail.bytes && last.at + last.length === tail.at)
      last.length += tail.length
    else pieces.push(new Piece(tail.bytes, tail.at, tail.length))
  }
  const content = Buffer.allocUnsafe(pieces.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const piece of pieces) at += copyContent(piece, content, at)
  return content
}

export const parseBlock = (raw: unknown): Buffer => {
  if (raw instanceof Buffer) return raw
  const { buffer, byteOffset, length } = block.parse(raw)
  return Buffer.from(buffer, byteOffset, length)
}

/**
 * Parses records whose sequence numbers are above `after`. Their payloads are not copied, but point into the frame's
 * buffer, and so are valid only as long as that buffer is.
 */
export const parseRecords = (raw: unknown, after: number): ReplicatedRecord[] => {
  if (array(raw, 0, 2).length === 0) return []
  const [first, second] = array(raw, 2, 2)
  const rows = new RowReader(parseBlock(first))
  const content = parseBlock(second)
  const records: ReplicatedRecord[] = []
  let before = startAfter(after)
  let at = 0
  while (!rows.isAtEnd) {
    before = rows.row(before, content, at)
    at += before.head.length + before.tail.length
    if (records.push(before) > recordsMax) throw badFrame('too many records')
  }
  if (at < content.length) throw badFrame('content without a record')
  return records
}

/** Parses records like `parseRecords`, and checks that their sequence numbers count up from `first` without a hole. */
export const parseConsecutive = (raw: unknown, first: number): ReplicatedRecord[] => {
  const records = parseRecords(raw, first - 1)
  if (records.some(({ seq }, i) => seq !== first + i)) throw badFrame('records with a hole')
  return records
}

/**
 * Returns a field for messages that have not been added to a log yet. They reuse the encoding of log records, with
 * their position in the list as a dummy sequence number and time. Their payloads are copied, because a message may wait
 * for a later step, and must not keep its whole frame in memory.
 */
export const messageList = (max: number): Field<readonly OwnedMessage[]> => ({
  pack: (all) =>
    packRecords(
      all.map((message, i): Record => ({ ...message, seq: i + 1, time: i + 1 })),
      0,
    ),
  parse: (raw) => {
    const records = array(parseRecords(raw, 0), 1, max) as readonly ReplicatedRecord[]
    return records.map(({ seq: _seq, time: _time, ...message }) => ({ ...message, tail: message.tail.toString() }))
  },
})

const areValid = (channels: Uint16Array, offsets: Int32Array, names: number): boolean => {
  for (let i = 0; i < channels.length; i++)
    if ((channels[i] as number) >= names || (offsets[i + 1] as number) <= (offsets[i] as number)) return false
  return true
}

export const packRun = (run: StampedBlock): Uint8Array[] => {
  const { names, channels, offsets, content } = run.block
  const head = new RowWriter(128 + 16 * names.length)
  head.run(run)
  return [head.bytes, new Uint8Array(channels.buffer), new Uint8Array(offsets.buffer), content]
}

export const parseRun = (blocks: Buffer[]): StampedBlock => {
  const [head, indexes, ends, content] = blocks as [Buffer, Buffer, Buffer, Buffer]
  const count = indexes.length / 2
  if (!Number.isInteger(count) || count < 2 || count > 1024 || ends.length !== 4 * count + 4)
    throw badFrame('an invalid block')
  const offsets = new Int32Array(new Uint8Array(ends).buffer)
  if (offsets[0] !== 0 || offsets[count] !== content.length || content.length > 2 ** 18)
    throw badFrame('an invalid block')
  return new RowReader(head).run(new Uint16Array(new Uint8Array(indexes).buffer), offsets, content)
}
