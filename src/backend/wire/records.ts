import type { NodeId } from '../../core/log/node-id.js'
import type { OwnedMessage, Position, Record, ReplicatedRecord, Unfinished } from '../../core/log/record.js'
import { traceparentOf } from '../../core/log/traceparent.js'
import { array, ascends, bytes, count, type Field, list, nodeId, text, where, wholeMs } from './fields.js'
import { badFrame } from './peer-error.js'

/**
 * Limits of records in one message.
 * Records are lists in the order of one origin's log. Times are differences to the previous record. Equal or missing
 * fields are nil, and nils at the end are omitted.
 * A small record thus costs its data and a dozen bytes.
 */
const recordsMax = 65_536
/** The database of leases has one byte more than that of their clients. */
const nameBytes = 257
const channelsMax = 1000
const originsMax = 4096

export const name = text(nameBytes, 1)
const channels = text(channelsMax * nameBytes, 1)
const digest = text(128)
const traceparent = where(text(55, 55), 'a trace', (value) => traceparentOf(value) === value)
const raw = bytes(0, Number.POSITIVE_INFINITY)

/** Text with one character per byte. Parsing copies it, so that a short text does not keep its frame in memory. */
const content: Field<string> = {
  pack: (value) => Buffer.from(value, 'latin1'),
  parse: (value) => {
    const { buffer, byteOffset, length } = raw.parse(value)
    return Buffer.from(buffer, byteOffset, length).toString('latin1')
  },
}

/** Fields: time, head, tail, channel, database, key, digest, traceparent, seen, holdMs, more, ttlMs. */
const fieldsMin = 3
const fieldsMax = 12

interface Before {
  readonly time: number
  readonly channel?: string
  readonly database?: string
}

const nothing: Before = { time: 0 }

const trim = (fields: unknown[]): unknown[] => {
  while (fields.at(-1) === null) fields.pop()
  return fields
}

/** Adds the fields of a record to a list. */
const packRecord = (record: Record, before: Before, fields: unknown[] = []): unknown[] => {
  const { traceparent, seen, holdMs, more, ttlMs } = record
  fields.push(
    record.time - before.time,
    record.head === '' ? null : content.pack(record.head),
    content.pack(record.tail),
    record.channel === before.channel ? null : channels.pack(record.channel),
    record.database === before.database ? null : name.pack(record.database),
    record.key === undefined ? null : name.pack(record.key),
    record.digest ?? null,
  )
  if (traceparent !== undefined || seen !== undefined || more !== undefined || ttlMs !== undefined)
    fields.push(traceparent ?? null, seen === undefined ? null : record.time - seen, holdMs ?? null, more ?? null)
  if (ttlMs !== undefined) fields.push(ttlMs)
  return trim(fields)
}

const parseRecord = (fields: readonly unknown[], before: Before, seq: number): Unfinished<Record> => {
  const [step, head, tail, channel, database, key, sum, trace, unseen, holdMs, more, ttlMs] = fields
  if ((unseen == null) !== (holdMs == null)) throw badFrame('a key with one of its two times')
  const time = count.parse(before.time + count.parse(step))
  if (time <= before.time) throw badFrame('times that do not rise')
  const record: Unfinished<Record> = {
    database: name.parse(database ?? before.database),
    channel: channels.parse(channel ?? before.channel),
    head: head == null ? '' : content.parse(head),
    tail: content.parse(tail),
    seq,
    time,
  }
  if (key != null) record.key = name.parse(key)
  if (sum != null) record.digest = digest.parse(sum)
  if (unseen != null) record.seen = count.parse(time - count.parse(unseen))
  if (holdMs != null) record.holdMs = count.parse(holdMs)
  if (more != null) record.more = count.parse(more)
  if (ttlMs != null) record.ttlMs = count.parse(ttlMs)
  if (trace != null) record.traceparent = traceparent.parse(trace)
  return record
}

export const packRecords = (records: readonly Record[]): unknown[] =>
  records.map((record, i) => packRecord(record, records[i - 1] ?? nothing))

/** Parses records with consecutive sequence numbers that begin with `first`. */
export const parseRecords = (raw: unknown, first: number): Record[] => {
  const records: Record[] = []
  let before = nothing
  for (const each of array(raw, 0, recordsMax)) {
    const record = parseRecord(array(each, fieldsMin, fieldsMax), before, count.parse(first + records.length))
    records.push(record)
    before = record
  }
  return records
}

/** Messages that have no place in a log yet. They are encoded like records, with their index as number and time. */
export const messageList = (max: number): Field<readonly OwnedMessage[]> => ({
  pack: (all) => packRecords(all.map((message, i): Record => ({ ...message, seq: i + 1, time: i + 1 }))),
  parse: (raw) => parseRecords(array(raw, 1, max), 1).map(({ seq: _seq, time: _time, ...message }) => message),
})

const origins = list(nodeId, originsMax)
const seqs = list(count, originsMax)

const same = (a: readonly NodeId[], b: readonly NodeId[] | undefined): boolean =>
  a.length === b?.length && a.every((id, i) => id === b[i])

const packPosition = (position: Position | undefined, before: Position | undefined): unknown =>
  position
    ? [position.time, position.seqs, ...(same(position.origins, before?.origins) ? [] : [position.origins])]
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

/** Encodes copies. Each record is preceded by its distance to the previous one, its age and its position. */
export const packCopies = (copies: readonly ReplicatedRecord[], after: number): unknown[] =>
  copies.map((copy, i) => {
    const before = copies[i - 1]
    const position = packPosition(copy.position, before?.position)
    const fields = [copy.seq - (before?.seq ?? after), wholeMs.pack(copy.ageMs), position]
    return packRecord(copy, before ?? nothing, fields)
  })

const parseCopy = (raw: unknown, before: ReplicatedRecord | undefined, after: number): ReplicatedRecord => {
  const fields = array(raw, 3 + fieldsMin, 3 + fieldsMax)
  const [step, age, position] = fields
  const seq = count.parse((before?.seq ?? after) + count.parse(step))
  if (step === 0) throw badFrame('the same number twice')
  const copy = parseRecord(fields.slice(3), before ?? nothing, seq) as Unfinished<ReplicatedRecord>
  copy.ageMs = wholeMs.parse(age)
  if (position != null) copy.position = parsePosition(position, before?.position)
  return copy
}

export const parseCopies = (raw: unknown, after: number, to: number): ReplicatedRecord[] => {
  const copies: ReplicatedRecord[] = []
  for (const each of array(raw, 0, recordsMax)) copies.push(parseCopy(each, copies.at(-1), after))
  if ((copies.at(-1)?.seq ?? to) > to) throw badFrame('more than was said')
  return copies
}
