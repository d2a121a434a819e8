// The binary encoding of log records, which is used by every frame that carries records.
//
// A list of blocks is encoded as two byte strings. One holds all payloads, which the receiver copies straight into its
// store without creating strings. The other is a table of metadata, with one row for each block:
//
//   flags | increase in Lamport time | length of the payloads | channel | the fields that `flags` names, in its order
//
// A channel is encoded as its index among the distinct channels of the list, followed by its name at its first
// occurrence. A field is omitted if it can be derived from the previous block, so a typical row has six to ten bytes,
// and each further message of a block adds three. Parsing validates every length and index.
import { isJoined } from '../../../core/channels/names.js'
import { countAll, countOf, joinPayloads, lastSeqOf, lastTimeOf } from '../../../core/log/block.js'
import { keepShapes } from '../../../core/log/keep-shape.js'
import { type NodeId, sameIds } from '../../../core/log/node-id.js'
import {
  type Block,
  ByteSlice,
  type DedupKey,
  isShared,
  type LastValue,
  type Mutable,
  type Owned,
  type PositionSource,
  type StampedBlock,
  sharePosition,
} from '../../../core/log/record.js'
import { BinaryReader, BinaryWriter } from './binary.js'
import { array, ascends, bytes, type Field, nodeId, text } from './fields.js'
import { badFrame } from './peer-error.js'

const maxRecords = 65_536
/**
 * The maximum length of a tenant or channel name, in bytes. It is one byte more than clients may use, because the
 * internal tenants for room presence add a prefix to the name.
 */
export const maxNameBytes = 257
/**
 * The maximum length of a channel's internal name, in bytes. Such a name can join up to 1,000 names: those of a
 * message's channels, or the parts of a revocation or of a presence lease. Every frame that names a channel must use
 * this limit.
 */
export const maxChannelBytes = 1000 * maxNameBytes
const maxOrigins = 4096
export const maxAttributesBytes = 4096
/**
 * The expected size, in bytes, of the encoded metadata for one block. It determines the initial size of the write
 * buffer.
 */
const rowBytes = 32

export const tenantName = text(maxNameBytes, 1)
export const channelName = text(maxChannelBytes, 1)
const block = bytes(0, Number.POSITIVE_INFINITY)

/**
 * The bits of the `flags` field in the encoded metadata of a block. The most common flags have the lowest bits, so that
 * the field usually fits into one byte.
 */
const has = {
  /**
   * This flag marks a record with the same idempotency key or producer id as the previous record. With a producer id,
   * the producer's sequence numbers continue from the previous record.
   */
  sameDedupKey: 1,
  samePosition: 2,
  ageMs: 4,
  position: 8,
  /** This flag marks a jump in sequence numbers: the records between the previous record and this one were evicted. */
  hole: 16,
  dedupKey: 32,
  batchRemaining: 64,
  tenant: 128,
  number: 256,
  since: 512,
  preceding: 1024,
  ttlMs: 2048,
  attributes: 4096,
  head: 8192,
  /**
   * This flag marks a record whose publisher differs from that of the previous record. The new publisher is encoded as
   * a string, which is empty if the record has none.
   */
  publisher: 16_384,
  lastValue: 32_768,
  /**
   * This flag marks a block that has more than one message. Its metadata then gives the number of further messages, and
   * the length and channel of each. The first message's length is what remains of the block's payload bytes.
   */
  columns: 65_536,
}

/** The bits of the integer with which an encoded log position begins. Each bit says that a part is included. */
const positionHasOrigins = 1
const positionHasTime = 2

/**
 * Returns a dummy record that serves as the predecessor of the first record in a list, because each record is encoded
 * relative to its predecessor. The sequence numbers in the list are above `seq`.
 */
const startAfter = (seq: number): StampedBlock => ({ tenant: '', channel: '', head: '', tail: '', seq, time: 0 })

/** Returns the flags of `has` that say which optional fields a record needs, given the record that precedes it. */
const flagsOf = (record: StampedBlock, before: StampedBlock): number => {
  const { dedupKey, number, position } = record
  let flags = 0
  if (dedupKey) flags |= dedupKey === before.dedupKey ? has.sameDedupKey : has.dedupKey
  if (position) flags |= position === before.position ? has.samePosition : has.position
  if (record.ageMs !== undefined) flags |= has.ageMs
  if (record.seq !== lastSeqOf(before) + 1) flags |= has.hole
  if (record.batchRemaining !== undefined) flags |= has.batchRemaining
  if (record.tenant !== before.tenant) flags |= has.tenant
  if (number !== undefined) {
    const continuesNumbering = dedupKey === before.dedupKey && number - countOf(before) === before.number
    if (!continuesNumbering) flags |= has.number
  }
  if (record.since !== undefined) flags |= has.since
  if (record.preceding !== undefined) flags |= has.preceding
  if (record.ttlMs !== undefined) flags |= has.ttlMs
  if (record.attributes !== undefined) flags |= has.attributes
  if (record.head !== '') flags |= has.head
  if (record.publisher !== before.publisher) flags |= has.publisher
  if (record.lastValue) flags |= has.lastValue
  if (record.columns) flags |= has.columns
  return flags
}

class RowWriter extends BinaryWriter {
  readonly #channels = new Map<string, number>()
  #origins: readonly NodeId[] = []

  /** Writes the metadata of one record, omitting what can be derived from the previous record, `before`. */
  row(record: StampedBlock, before: StampedBlock): void {
    const flags = flagsOf(record, before)
    this.integer(flags)
    this.integer(record.time - lastTimeOf(before))
    this.integer(record.head.length + record.tail.length)
    this.#channel(record.channel)

    // The optional fields follow in the order of their flags.
    if (record.ageMs !== undefined) this.integer(record.ageMs)
    if (record.position && flags & has.position) this.#position(record.position)
    if (flags & has.hole) this.integer(record.seq - lastSeqOf(before) - 1)
    if (record.dedupKey && flags & has.dedupKey) this.#dedupKey(record.dedupKey)
    if (record.batchRemaining !== undefined) this.integer(record.batchRemaining)
    if (flags & has.tenant) this.text(record.tenant)
    if (record.number !== undefined && flags & has.number) this.integer(record.number)
    if (record.since !== undefined) this.integer(record.since)
    if (record.preceding !== undefined) this.integer(record.preceding)
    if (record.ttlMs !== undefined) this.integer(record.ttlMs)
    if (record.attributes !== undefined) this.text(record.attributes)
    if (flags & has.head) this.integer(record.head.length)
    if (flags & has.publisher) this.text(record.publisher ?? '')
    if (record.lastValue) this.#lastValue(record.lastValue)
    if (record.columns) this.#columns(record.columns)
  }

  /** Writes a channel's index among the channels so far. A new channel gets the next index, followed by its name. */
  #channel(channel: string): void {
    const index = this.#channels.get(channel)
    this.integer(index ?? this.#channels.size)
    if (index !== undefined) return
    this.#channels.set(channel, this.#channels.size)
    this.text(channel)
  }

  /**
   * Writes the number of further messages in a block, and the length and channel of each. The first message is left
   * out, because the row itself describes it.
   */
  #columns({ channels, lengths }: NonNullable<Block['columns']>): void {
    this.integer(lengths.length - 1)
    for (let i = 1; i < lengths.length; i++) {
      this.integer(lengths[i] as number)
      this.#channel(channels[i] as string)
    }
  }

  /**
   * Writes when a last value expires, and which record it is a copy of. The sequence number 0 means that it is no copy.
   */
  #lastValue({ untilMs, original }: LastValue): void {
    this.integer(untilMs)
    this.integer(original?.seq ?? 0)
    if (!original) return
    this.integer(original.time)
    this.text(original.origin.id)
  }

  /**
   * Writes a log position, which consists of a sequence number for each origin and a time. Two leading bits say whether
   * the list of origins and the time are included. The list is omitted if it equals that of the previous position. The
   * time is omitted for a `SharedPosition`, which has none.
   */
  #position(position: PositionSource): void {
    const [origins, ...seqs] = isShared(position) ? position : [position.origins, ...position.seqs]
    const isNew = origins !== this.#origins && !sameIds(origins, this.#origins)
    this.#origins = origins

    const originsBit = isNew ? positionHasOrigins : 0
    const timeBit = isShared(position) ? 0 : positionHasTime
    this.integer(originsBit | timeBit)
    if (isNew) {
      this.integer(origins.length)
      for (const origin of origins) this.text(origin)
    }
    for (const seq of seqs) this.integer(seq)
    if (!isShared(position)) this.integer(position.time)
  }

  /** Writes a dedup key. Each optional field is preceded by 1 if it is present, and replaced by 0 if not. */
  #dedupKey(dedupKey: DedupKey): void {
    this.text(dedupKey.user)
    this.text(dedupKey.key)
    this.#optional(dedupKey.digest)
    this.#optional(dedupKey.ackedBelow)
    this.#optional(dedupKey.keyCheckedUpTo)
    this.#optional(dedupKey.windowMs)
  }

  #optional(value: number | undefined): void {
    this.integer(value === undefined ? 0 : 1)
    if (value !== undefined) this.integer(value)
  }
}

class RowReader extends BinaryReader {
  readonly #channels: string[] = []
  #origins: readonly NodeId[] = []

  /** Reads all records. Their sequence numbers are above `after`, and `content` has their payloads. */
  rows(content: ByteSlice, after: number): StampedBlock[] {
    const records: StampedBlock[] = []
    let before = startAfter(after)
    let at = 0
    let count = 0
    while (!this.isAtEnd) {
      before = this.#row(before, content, at)
      at += before.head.length + before.tail.length
      count += countOf(before)
      records.push(before)
      if (count > maxRecords) throw badFrame('too many records')
    }
    if (at < content.length) throw badFrame('content without a record')
    return records
  }

  /** Reads the record that follows the record `before`. Its payload begins at the offset `at` of `content`. */
  #row(before: StampedBlock, content: ByteSlice, at: number): StampedBlock {
    // `has.columns` is the highest flag, so the largest valid value has that bit and all lower ones set.
    const flags = this.integer(2 * has.columns - 1)
    const time = lastTimeOf(before) + this.integer()
    const tail = new ByteSlice(content.bytes, content.at + at, this.integer(content.length - at))
    const channel = this.#channel()
    const { tenant } = before
    const record: Mutable<StampedBlock> = { tenant, channel, head: '', tail, seq: lastSeqOf(before) + 1, time }

    // The optional fields follow in the order of their flags.
    if (flags & has.samePosition && before.position) record.position = before.position
    if (flags & has.ageMs) record.ageMs = this.integer()
    if (flags & has.position) record.position = this.#position()
    if (flags & has.hole) record.seq += this.integer()
    if (flags & has.dedupKey) record.dedupKey = this.#dedupKey()
    else if (flags & has.sameDedupKey && before.dedupKey) {
      record.dedupKey = before.dedupKey
      if (before.number !== undefined) record.number = before.number + countOf(before)
    }
    if (flags >= has.batchRemaining) this.#rareFields(flags, record)
    const publisher = flags & has.publisher ? this.text(maxNameBytes) : before.publisher
    if (publisher) record.publisher = publisher
    if (flags & has.lastValue) record.lastValue = this.#lastValue(record)
    if (flags & has.columns) record.columns = this.#columns(flags, record)

    // Check that the fields are consistent with each other.
    const { dedupKey, number, since = 0, preceding = 0 } = record
    const highest = Math.max(record.seq, time, number ?? 0) + (countOf(record) - 1)
    const repeatsTime = time === lastTimeOf(before)
    const overflows = highest > Number.MAX_SAFE_INTEGER
    if (repeatsTime || record.tenant === '' || overflows)
      throw badFrame('a record with an invalid time, number or tenant')
    const hasNumber = number !== undefined
    const hasProducer = dedupKey !== undefined && dedupKey.digest === undefined
    if (hasNumber !== hasProducer) throw badFrame('a sequence number without a producer, or a producer without one')
    if (since + preceding > (number ?? 0)) throw badFrame('record details that contradict each other')
    return record
  }

  /** Reads a last value's expiry and, unless the next sequence number is 0, the record of which it is a copy. */
  #lastValue({ time, channel }: StampedBlock): LastValue {
    if (isJoined(channel)) throw badFrame('a last value on several channels')
    const untilMs = this.integer()
    const seq = this.integer()
    if (seq === 0) return { untilMs }
    const originalTime = this.integer(time)
    const id = nodeId.parse(this.text(64))
    return { untilMs, original: { seq, time: originalTime, origin: { id } } }
  }

  /**
   * Reads the channel and length of each message in a block after the first. The first message's length is not sent: it
   * is the length of the block's payload minus the lengths of all other messages.
   */
  #columns(flags: number, { channel, tail, dedupKey }: StampedBlock): NonNullable<Block['columns']> {
    const singleMessageFlags = has.head | has.lastValue | has.since | has.preceding
    const hasIdempotencyKey = dedupKey?.digest !== undefined
    if (flags & singleMessageFlags || hasIdempotencyKey)
      throw badFrame('a block of several messages with the details of a single one')

    const channels = [channel]
    const lengths = [0]
    let remainingBytes = tail.length
    for (let count = this.integer(maxRecords); count > 0; count--) {
      const length = this.integer(remainingBytes)
      lengths.push(length)
      channels.push(this.#channel())
      remainingBytes -= length
    }
    lengths[0] = remainingBytes
    if (lengths.includes(0)) throw badFrame('a block with an empty message')
    return { channels, lengths }
  }

  /** Reads a channel's index. An index just past the channels so far means a new channel, whose name follows. */
  #channel(): string {
    const earlier = this.#channels[this.integer(this.#channels.length)]
    if (earlier !== undefined) return earlier
    const channel = this.text(maxChannelBytes, 1)
    this.#channels.push(channel)
    return channel
  }

  /**
   * Reads the less common optional fields into `record`. If the record has a `head`, the head is split off the start of
   * the payload.
   */
  #rareFields(flags: number, record: Mutable<StampedBlock>): void {
    if (flags & has.batchRemaining) record.batchRemaining = this.integer(2 ** 16 - 1)
    if (flags & has.tenant) record.tenant = this.text(maxNameBytes, 1)
    if (flags & has.number) record.number = this.integer()
    if (flags & has.since) record.since = this.integer()
    if (flags & has.preceding) record.preceding = this.integer()
    if (flags & has.ttlMs) record.ttlMs = this.integer(2 ** 31 - 1)
    if (flags & has.attributes) record.attributes = this.text(maxAttributesBytes)
    if (!(flags & has.head)) return
    const { bytes, at, length } = record.tail as ByteSlice
    const headLength = this.integer(length)
    record.head = bytes.toString('latin1', at, at + headLength)
    record.tail = new ByteSlice(bytes, at + headLength, length - headLength)
  }

  /** Reads a log position as `RowWriter` has written it. Without a list of origins, the previous list applies. */
  #position(): PositionSource {
    const bits = this.integer(positionHasOrigins | positionHasTime)
    if (bits & positionHasOrigins) {
      const length = this.integer(maxOrigins)
      this.#origins = Array.from({ length }, () => nodeId.parse(this.text(64)))
      if (!ascends(this.#origins)) throw badFrame('origins out of order')
    }

    const origins = this.#origins
    const seqs = origins.map(() => this.integer())
    return bits & positionHasTime ? { time: this.integer(), origins, seqs } : sharePosition(origins, seqs)
  }

  /** Reads a dedup key: its user and key, and each optional field that is marked as present. */
  #dedupKey(): DedupKey {
    const dedupKey: Mutable<DedupKey> = { user: this.text(maxNameBytes), key: this.text(maxNameBytes, 1) }
    if (this.#isPresent()) dedupKey.digest = this.integer(2 ** 31 - 1)
    if (this.#isPresent()) dedupKey.ackedBelow = this.integer()
    if (this.#isPresent()) dedupKey.keyCheckedUpTo = this.integer()
    if (this.#isPresent()) dedupKey.windowMs = this.integer()
    return dedupKey
  }

  #isPresent(): boolean {
    return this.integer(1) === 1
  }
}

/**
 * Encodes records from one node's log, grouped into blocks of consecutive messages. Their Lamport times and sequence
 * numbers must ascend, and the sequence numbers must be above `after`. The result may share memory with the record
 * store, so it must be copied into a frame before the next engine step.
 */
export const packRecords = (records: readonly StampedBlock[], after: number): Uint8Array[] => {
  if (records.length === 0) return []
  const rows = new RowWriter(rowBytes * (records.length + 4))
  let before = startAfter(after)
  for (const record of records) {
    rows.row(record, before)
    before = record
  }

  // The payloads of a single block of several messages are already contiguous, and need not be copied.
  const { columns, tail } = before
  const isWhole = records.length === 1 && columns && tail instanceof ByteSlice
  const content = isWhole ? tail.bytes.subarray(tail.at, tail.at + tail.length) : joinPayloads(records)
  return [rows.bytes, content]
}

/** Returns a value of raw bytes as a Buffer, without copying. Throws `PeerError` for any other value. */
export const parseBlock = (raw: unknown): Buffer => {
  if (raw instanceof Buffer) return raw
  const { buffer, byteOffset, length } = block.parse(raw)
  return Buffer.from(buffer, byteOffset, length)
}

/**
 * Parses records whose sequence numbers are above `after`. Their payloads are not copied, but point into the frame's
 * buffer, and so are valid only as long as that buffer is.
 */
export const parseRecords = (raw: unknown, after: number): StampedBlock[] => {
  if (array(raw, 0, 2).length === 0) return []
  const [rawRows, rawContent] = array(raw, 2, 2)
  const content = parseBlock(rawContent)
  return new RowReader(parseBlock(rawRows)).rows(new ByteSlice(content, 0, content.length), after)
}

/** Parses records like `parseRecords`, and checks that their sequence numbers count up from `first` without a hole. */
export const parseConsecutive = (raw: unknown, first: number): StampedBlock[] =>
  checkConsecutive(parseRecords(raw, first - 1), first)

/** Reads consecutive records that are written as the number of their byte strings, and then each of these. */
export const readConsecutive = (reader: BinaryReader, first: number): StampedBlock[] => {
  const count = reader.integer(2)
  if (count === 0) return []
  if (count === 1) throw badFrame('records without content')
  const rowsStart = reader.skipBlock()
  const rows = new RowReader(reader.bytes, rowsStart, reader.at)
  const contentStart = reader.skipBlock()
  const content = new ByteSlice(reader.bytes, contentStart, reader.at - contentStart)
  return checkConsecutive(rows.rows(content, first - 1), first)
}

const checkConsecutive = (records: StampedBlock[], first: number): StampedBlock[] => {
  const last = records.at(-1)
  if (last && lastSeqOf(last) !== first + countAll(records) - 1) throw badFrame('records with a hole')
  return records
}

/**
 * Returns the codec for a list of messages that have not been added to a log yet. The messages are encoded like log
 * records, with their list index as a dummy sequence number and time. Parsing copies the payloads, so that a queued
 * message does not keep its whole frame in memory.
 */
export const messageList = (max: number): Field<readonly Owned<Block>[]> => ({
  pack: (blocks) => {
    let next = 1
    const stamp = (block: Block): StampedBlock => {
      const seq = next
      next += countOf(block)
      return { ...block, seq, time: seq }
    }
    return packRecords(blocks.map(stamp), 0)
  },
  parse: (raw) => {
    const records = array(parseRecords(raw, 0), 1, max) as readonly StampedBlock[]
    return records.map(({ seq: _seq, time: _time, ...message }) => {
      const tail = message.tail.toString()
      return { ...message, tail }
    })
  },
})

keepShapes(new BinaryWriter(0), new RowWriter(0), new BinaryReader(Buffer.alloc(0)), new RowReader(Buffer.alloc(0)))
