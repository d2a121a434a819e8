// Encodes the log records in peer messages in columns, instead of as one object for each record.
//
// `codec.ts` uses these functions for every peer message that carries records. All payloads of a frame are sent as one
// block of bytes, which the receiver copies straight into its store. A field is left out if it is the same as in the
// previous record, so a typical record costs only four small values. Parsing validates every length and index.
import { copyContent } from '../../core/log/arena.js'
import { sameIds } from '../../core/log/node-id.js'
import {
  type BorrowedRecord,
  type Claim,
  type Mutable,
  type OwnedMessage,
  Piece,
  type Position,
  type Record,
  type ReplicatedRecord,
} from '../../core/log/record.js'
import {
  array,
  ascends,
  bytes,
  count,
  type Field,
  list,
  nodeId,
  optional,
  struct,
  text,
  where,
  wholeMs,
} from './fields.js'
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

export const name = text(nameBytes, 1)
const channelNames = list(text(channelsMax * nameBytes, 1), recordsMax)
const content = bytes(0, Number.POSITIVE_INFINITY)
const below = (limit: number): Field<number> => where(count, `an integer below ${limit}`, (value) => value < limit)

const claim = struct<Required<Claim>>({
  subject: text(nameBytes),
  key: name,
  digest: optional(below(2 ** 31)),
  settled: optional(count),
  keyCheckedUpTo: optional(count),
  holdMs: optional(count),
}) as Field<Claim>

/**
 * The rarely needed fields of a record. They are sent only if the record has them and they cannot be derived from the
 * previous record.
 */
type Details = { readonly headLength?: number } & Partial<
  Pick<Record, 'database' | 'claim' | 'number' | 'since' | 'run' | 'batchRemaining' | 'ttlMs' | 'attributes'>
>

const details = struct({
  database: optional(name),
  claim: optional(claim),
  number: optional(count),
  batchRemaining: optional(below(2 ** 16)),
  ttlMs: optional(below(2 ** 31)),
  attributes: optional(text(attributesBytes)),
  headLength: optional(count),
  since: optional(count),
  run: optional(count),
}) as Field<Details>

/**
 * Encodes the rarely needed fields of a record. Returns null if they can all be derived from the previous record: the
 * database is the same, and the publisher's sequence number, if any, is one higher.
 */
const packDetails = (record: BorrowedRecord, before: BorrowedRecord | undefined): unknown => {
  const { database, claim, number, head } = record
  const isNext = claim === before?.claim && (claim === undefined || number === (before?.number ?? Number.NaN) + 1)
  const isPlain =
    head === '' && (record.batchRemaining ?? record.ttlMs ?? record.attributes ?? record.since) === undefined
  if (database === before?.database && isNext && isPlain) return null
  const changed = { database: database === before?.database ? undefined : database, claim: isNext ? undefined : claim }
  return details.pack({ ...record, ...changed, headLength: head.length || undefined } as Details)
}

/**
 * Encodes consecutive records of one node's log as three parts: all payloads in one block, the distinct channel names,
 * and four values for each record. The four values are the increase in Lamport time since the previous record, the
 * payload's length, the channel's index, and the rarely needed fields.
 */
export const packRecords = (records: readonly BorrowedRecord[]): unknown[] => {
  if (records.length === 0) return []
  const channels = new Map<string, number>()
  const rows: unknown[] = []
  const joined = Buffer.allocUnsafe(records.reduce((sum, { head, tail }) => sum + head.length + tail.length, 0))
  let at = 0
  let before: BorrowedRecord | undefined
  for (const record of records) {
    const { time, head, tail, channel } = record
    if (!channels.has(channel)) channels.set(channel, channels.size)
    rows.push(time - (before?.time ?? 0), head.length + tail.length, channels.get(channel), packDetails(record, before))
    at += copyContent(head, joined, at)
    at += copyContent(tail, joined, at)
    before = record
  }
  return [joined, channelNames.pack([...channels.keys()]), rows]
}

const rowLength = 4

const addDetails = (record: Mutable<BorrowedRecord>, raw: unknown, before: BorrowedRecord | undefined): void => {
  const { database, claim, number, headLength = 0, ...rest } = details.parse(raw)
  const own = claim ?? (number === undefined ? undefined : before?.claim)
  if ((number !== undefined) !== (own !== undefined && own.digest === undefined))
    throw badFrame('a sequence number without a producer, or a producer without one')
  if ((rest.since ?? 0) + (rest.run ?? 0) > (number ?? 0) || headLength > record.tail.length)
    throw badFrame('record details that contradict each other')
  if (database !== undefined) record.database = database
  if (own) record.claim = own
  if (number !== undefined) record.number = number
  if (headLength > 0) {
    const whole = record.tail.toString()
    record.head = whole.slice(0, headLength)
    record.tail = whole.slice(headLength)
  }
  Object.assign(record, rest)
}

/**
 * Parses records whose sequence numbers count up from `first`. Their payloads are not copied, but point into the
 * frame's buffer, and so are valid only as long as that buffer is.
 */
export const parseBorrowed = (raw: unknown, first: number): BorrowedRecord[] => {
  if (array(raw, 0, 3).length === 0) return []
  const [joined, names, values] = array(raw, 3, 3)
  const { buffer, byteOffset, length } = content.parse(joined)
  const texts = Buffer.from(buffer, byteOffset, length)
  const channels = channelNames.parse(names)
  const rows = array(values, rowLength, rowLength * recordsMax)
  const records: BorrowedRecord[] = []
  let before: BorrowedRecord | undefined
  let at = 0
  for (let i = 0; i < rows.length; i += rowLength) {
    const time = count.parse((before?.time ?? 0) + count.parse(rows[i]))
    const tail = new Piece(texts, at, count.parse(rows[i + 1]))
    const channel = channels[count.parse(rows[i + 2])]
    if (rows[i] === 0 || at + tail.length > length || channel === undefined)
      throw badFrame('a record with an invalid time, length or channel')
    const seq = count.parse(first + records.length)
    const record: Mutable<BorrowedRecord> = { database: before?.database ?? '', channel, head: '', tail, seq, time }
    if (rows[i + 3] !== null) addDetails(record, rows[i + 3], before)
    else if (before?.claim && before.number !== undefined) {
      record.claim = before.claim
      record.number = before.number + 1
    }
    if (record.database === '') throw badFrame('a record without a database')
    records.push(record)
    at += tail.length
    before = record
  }
  if (at < length) throw badFrame('content without a record')
  return records
}

/**
 * Parses records like `parseBorrowed`, but copies their payloads, so that a record that is kept does not keep its whole
 * frame in memory.
 */
export const parseRecords = (raw: unknown, first: number): Record[] =>
  parseBorrowed(raw, first).map((record) => Object.assign(record, { tail: record.tail.toString() }))

/**
 * Returns a field for messages that have not been added to a log yet. They reuse the encoding of log records, with
 * their position in the list as a dummy sequence number and time.
 */
export const messageList = (max: number): Field<readonly OwnedMessage[]> => ({
  pack: (all) => packRecords(all.map((message, i): Record => ({ ...message, seq: i + 1, time: i + 1 }))),
  parse: (raw) => {
    const records = array(parseRecords(raw, 1), 1, max) as readonly Record[]
    return records.map(({ seq: _seq, time: _time, ...message }) => message)
  },
})

const origins = list(nodeId, originsMax)
const seqs = list(count, originsMax)

const packPosition = (position: Position | undefined, before: Position | undefined): unknown =>
  position
    ? [position.time, position.seqs, ...(sameIds(position.origins, before?.origins) ? [] : [position.origins])]
    : null

const parsePosition = (raw: unknown, before: Position | undefined): Position => {
  const [time, numbers, ids] = array(raw, 2, 3)
  const position = {
    time: count.parse(time),
    origins: ids === undefined ? (before?.origins ?? []) : origins.parse(ids),
    seqs: seqs.parse(numbers),
  }
  if (position.origins.length !== position.seqs.length) throw badFrame('a position with a number too many or too few')
  if (ids !== undefined && !ascends(position.origins)) throw badFrame('origins out of order')
  return position
}

/**
 * Encodes the records that are sent to a node that is catching up. With each record go the difference from the previous
 * sequence number, the record's age, and its position in the commit order.
 */
export const packCopies = (copies: readonly ReplicatedRecord[], after: number): unknown[] => [
  packRecords(copies),
  copies.map(({ seq, ageMs, position }, i) => {
    const before = copies[i - 1]
    return [seq - (before?.seq ?? after), wholeMs.pack(ageMs), packPosition(position, before?.position)]
  }),
]

export const parseCopies = (raw: unknown, after: number, to: number): ReplicatedRecord[] => {
  const [records, places] = array(raw, 2, 2)
  const copies = parseRecords(records, 1) as Mutable<ReplicatedRecord>[]
  array(places, copies.length, copies.length).forEach((place, i) => {
    const [step, age, position] = array(place, 3, 3)
    const [before, copy] = [copies[i - 1], copies[i] as Mutable<ReplicatedRecord>]
    if (step === 0) throw badFrame('the same number twice')
    copy.seq = count.parse((before?.seq ?? after) + count.parse(step))
    copy.ageMs = wholeMs.parse(age)
    if (position !== null) copy.position = parsePosition(position, before?.position)
  })
  if ((copies.at(-1)?.seq ?? to) > to) throw badFrame('records beyond the announced end')
  return copies
}
