// The building blocks of the codec for peer messages. Each `Field` can encode a value, and parse and validate it.
import { maxClockMs } from '../../../core/log/hybrid-logical-clock.js'
import { type NodeId, parseNodeId } from '../../../core/log/node-id.js'
import { badFrame, type PeerError } from './peer-error.js'

/** Encodes and parses one type of value in a peer message. `parse` throws `PeerError` for an invalid value. */
export interface Field<T> {
  pack(value: T): unknown
  parse(raw: unknown): T
}

const notValid = (what: string): PeerError => badFrame(`expected ${what}`)

/**
 * Returns a field whose value is sent unchanged. Parsing checks it with `isValid`, and `what` names it in the error.
 */
const asIs = <T>(what: string, isValid: (raw: unknown) => raw is T): Field<T> => ({
  pack: (value) => value,
  parse: (raw) => {
    if (!isValid(raw)) throw notValid(what)
    return raw
  },
})

/** Returns a field whose value is one of a fixed list. The value is encoded as its index in that list. */
export const oneOf = <const T extends readonly (string | undefined)[]>(...values: T): Field<T[number]> => ({
  pack: (value) => values.indexOf(value),
  parse: (raw) => {
    const index = count.parse(raw)
    if (index >= values.length) throw notValid('one of the known values')
    return values[index]
  },
})

/** Returns a field that may be undefined, which is encoded as nil. */
export const optional = <T>(field: Field<T>): Field<T | undefined> => ({
  pack: (value) => (value === undefined ? null : field.pack(value)),
  parse: (raw) => (raw === null ? undefined : field.parse(raw)),
})

export const flag = asIs('a boolean', (raw) => typeof raw === 'boolean')

/** A field for a sequence number, a logical time or another counter: an integer from 0 to 2^53 - 1. */
export const count = asIs(
  'a non-negative integer',
  (raw): raw is number => Number.isSafeInteger(raw) && Number(raw) >= 0,
)

/** A field for a duration, which is rounded to integer milliseconds to save bytes. */
export const wholeMs: Field<number> = { pack: (value) => Math.max(0, Math.round(value)), parse: count.parse }

export const nodeId = asIs('a node id', (raw): raw is NodeId => parseNodeId(raw) !== undefined)

const byteOrderMark = 0xfeff

/** Returns a field for a string of `minBytes` to `maxBytes` bytes of UTF-8. */
export const text = (maxBytes: number, minBytes = 0): Field<string> => ({
  // Send a string that starts with a byte order mark as raw bytes, because msgpackr 2.1.3 would drop that mark from a
  // long string.
  pack: (value) => (value.charCodeAt(0) === byteOrderMark ? Buffer.from(value) : value),
  parse: (raw) => {
    const invalid = (): PeerError => notValid(`a string of ${minBytes} to ${maxBytes} bytes`)
    const value = raw instanceof Uint8Array ? Buffer.from(raw.buffer, raw.byteOffset, raw.length).toString() : raw
    if (typeof value !== 'string' || value.length > maxBytes) throw invalid()
    const bytes = Buffer.byteLength(value)
    if (bytes < minBytes || bytes > maxBytes) throw invalid()
    return value
  },
})

export const bytes = (min: number, max: number): Field<Uint8Array> =>
  asIs(
    `${min} to ${max} bytes`,
    (raw): raw is Uint8Array => raw instanceof Uint8Array && raw.length >= min && raw.length <= max,
  )

export const array = (raw: unknown, min: number, max: number): readonly unknown[] => {
  if (!Array.isArray(raw) || raw.length < min || raw.length > max) throw notValid(`a list of ${min} to ${max} items`)
  return raw
}

export const list = <T>(item: Field<T>, max: number): Field<readonly T[]> => ({
  pack: (values) => values.map((value) => item.pack(value)),
  parse: (raw) => array(raw, 0, max).map((each) => item.parse(each)),
})

/** Returns a field for two values, which are encoded as an array. */
const pair = <A, B>(a: Field<A>, b: Field<B>): Field<readonly [A, B]> => ({
  pack: ([first, second]) => [a.pack(first), b.pack(second)],
  parse: (raw) => {
    const [first, second] = array(raw, 2, 2)
    return [a.parse(first), b.parse(second)]
  },
})

/** Returns a field for an object with at most `max` properties of any name. It is encoded as a list of pairs. */
export const record = <T>(name: Field<string>, value: Field<T>, max: number): Field<Readonly<Record<string, T>>> => {
  const entries = list(pair(name, value), max)
  return {
    pack: (object) => entries.pack(Object.entries(object)),
    parse: (raw) => Object.fromEntries(entries.parse(raw)),
  }
}

export type FieldCodecs<T> = { readonly [Name in keyof T]: Field<T[Name]> }

/** Returns a field that encodes an object as an array of its properties, in the order in which `fields` lists them. */
export const struct = <T extends object>(fields: FieldCodecs<T>): Field<T> => {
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

/**
 * Wraps the codec of a field with an extra validation: parsing fails if `isValid` returns false for the value. `what`
 * describes the expected value in the error message.
 */
export const where = <T>(field: Field<T>, what: string, isValid: (value: T) => boolean): Field<T> => ({
  pack: (value) => field.pack(value),
  parse: (raw) => {
    const value = field.parse(raw)
    if (!isValid(value)) throw notValid(what)
    return value
  },
})

export const ascends = (ids: readonly NodeId[]): boolean => ids.every((id, i) => i === 0 || String(ids[i - 1]) < id)

/** A field for a timestamp, in milliseconds since 1970. */
export const clock = where(wholeMs, 'a time', (ms) => ms <= maxClockMs)

/**
 * The maximum number of origins that one peer message may list. An origin is a node that has accepted messages and
 * numbered them in its own log.
 */
export const maxOrigins = 65_536

/** The codec for a list of pairs, each with a node's id and the last sequence number of that node's log. */
export const logEnds = list(pair(nodeId, count), maxOrigins)
