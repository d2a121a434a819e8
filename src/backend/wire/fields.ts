import { clockMostMs } from '../../core/log/lamport-order.js'
import { type NodeId, parseNodeId } from '../../core/log/node-id.js'
import { badFrame, type PeerError } from './peer-error.js'

/** Encodes and checks one type of value. `parse` throws `PeerError` for invalid values. */
export interface Field<T> {
  pack(value: T): unknown
  parse(raw: unknown): T
}

const notValid = (what: string): PeerError => badFrame(`not ${what}`)

const asIs = <T>(what: string, holds: (raw: unknown) => raw is T): Field<T> => ({
  pack: (value) => value,
  parse: (raw) => {
    if (!holds(raw)) throw notValid(what)
    return raw
  },
})

/** One of a few values. It is sent as its index. */
export const oneOf = <const T extends readonly (string | undefined)[]>(...values: T): Field<T[number]> => ({
  pack: (value) => values.indexOf(value),
  parse: (raw) => {
    const index = count.parse(raw)
    if (index >= values.length) throw notValid('one of the known values')
    return values[index]
  },
})

export const flag = asIs('a flag', (raw) => typeof raw === 'boolean')

/** A sequence number, time or ballot: a whole number from 0 to 2^53 - 1. */
export const count = asIs('a count', (raw): raw is number => Number.isSafeInteger(raw) && Number(raw) >= 0)

/** A duration, rounded to whole milliseconds to save bytes. */
export const wholeMs: Field<number> = { pack: (value) => Math.max(0, Math.round(value)), parse: count.parse }

export const nodeId: Field<NodeId> = {
  pack: (value) => value,
  parse: (raw) => {
    const id = parseNodeId(raw)
    if (id === undefined) throw notValid('a node id')
    return id
  },
}

const byteOrderMark = 0xfeff

export const text = (maxBytes: number, minBytes = 0): Field<string> => ({
  // msgpackr 2.1.3 drops a byte order mark at the start of longer strings. So such a text is sent as bytes.
  pack: (value) => (value.charCodeAt(0) === byteOrderMark ? Buffer.from(value) : value),
  parse: (raw) => {
    const value = raw instanceof Uint8Array ? Buffer.from(raw.buffer, raw.byteOffset, raw.length).toString() : raw
    if (typeof value !== 'string' || value.length > maxBytes) throw notValid('such a text')
    const bytes = Buffer.byteLength(value)
    if (bytes < minBytes || bytes > maxBytes) throw notValid('such a text')
    return value
  },
})

export const bytes = (min: number, max: number): Field<Uint8Array> =>
  asIs('so many bytes', (raw): raw is Uint8Array => raw instanceof Uint8Array && raw.length >= min && raw.length <= max)

export const array = (raw: unknown, min: number, max: number): readonly unknown[] => {
  if (!Array.isArray(raw) || raw.length < min || raw.length > max) throw notValid('such a list')
  return raw
}

export const list = <T>(item: Field<T>, max: number): Field<readonly T[]> => ({
  pack: (values) => values.map((value) => item.pack(value)),
  parse: (raw) => array(raw, 0, max).map((each) => item.parse(each)),
})

/** A missing value is sent as nil. */
export const optional = <T>(field: Field<T>): Field<T | undefined> => ({
  pack: (value) => (value === undefined ? null : field.pack(value)),
  parse: (raw) => (raw === null ? undefined : field.parse(raw)),
})

const pair = <A, B>(a: Field<A>, b: Field<B>): Field<readonly [A, B]> => ({
  pack: ([first, second]) => [a.pack(first), b.pack(second)],
  parse: (raw) => {
    const [first, second] = array(raw, 2, 2)
    return [a.parse(first), b.parse(second)]
  },
})

export type Fields<T> = { readonly [Name in keyof T]: Field<T[Name]> }

/** Encodes an object as the list of its fields, in the order of the table. */
export const struct = <T extends object>(fields: Fields<T>): Field<T> => {
  const names = Object.keys(fields) as (keyof T)[]
  return {
    pack: (value) => names.map((name) => fields[name].pack(value[name])),
    parse: (raw) => {
      const values = array(raw, names.length, names.length)
      const parsed: Partial<T> = {}
      names.forEach((name, i) => {
        const value = fields[name].parse(values[i])
        if (value !== undefined) parsed[name] = value
      })
      return parsed as T
    },
  }
}

/** Adds a condition to a field. */
export const where = <T>(field: Field<T>, what: string, holds: (value: T) => boolean): Field<T> => ({
  pack: (value) => field.pack(value),
  parse: (raw) => {
    const value = field.parse(raw)
    if (!holds(value)) throw notValid(what)
    return value
  },
})

export const ascends = (ids: readonly NodeId[]): boolean => ids.every((id, i) => i === 0 || String(ids[i - 1]) < id)

/** Milliseconds of a clock. */
export const clock = where(wholeMs, 'a time', (ms) => ms <= clockMostMs)

/** Maximum logs that one message names. */
export const originsMax = 65_536

/** The last number of each log. */
export const logEnds = list(pair(nodeId, count), originsMax)
