// Reads the fields of a request's JSON body with `JsonReader`, and refuses an unknown field or a value of the
// wrong type.
import { NodeError } from '../../shared/errors.js'
import { findMeantField, maxFieldLength } from './meant-field.js'
import type { JsonReader } from './reader.js'

export const refuse = (message: string): never => {
  throw new NodeError('bad_request', message)
}

/** The error for a field that a request must not have. Ignoring it could skip messages, or revoke too much. */
export class UnknownFieldError extends NodeError {
  /** `what` names the object or the URL that has the field `written`. `names` are the fields that it may have. */
  constructor(what: string, written: string, names: readonly string[], meant = findMeantField(written, names)) {
    const quoted = JSON.stringify(written.slice(0, maxFieldLength))
    super('bad_request', `${what} has the unknown field ${quoted}; ${advise(names, meant)}`)
  }
}

const advise = (names: readonly string[], meant: string | undefined): string => {
  // The unknown field may well have been in milliseconds.
  if (meant === 'ttl' || meant === 'timeout') return `did you mean ${meant}, in seconds?`
  if (meant) return `did you mean ${meant}?`
  return names.length > 0 ? `its fields are ${names.join(', ')}` : 'it takes none'
}

interface FieldsOptions {
  /** Maps the names of some unknown properties to a better error message than the usual one. */
  readonly refused?: { readonly [name: string]: string }
  /** Skips unknown properties. That is for the protocols of other products, and for a first look at an object. */
  readonly isLenient?: boolean
}

type FieldReader<Value, Source> = (reader: JsonReader, source: Source) => Value

/**
 * A parser for a JSON object, defined by one function for each known property. Each function reads its property's value
 * from the `JsonReader`, and also gets `source`, an arbitrary context value from the caller.
 */
export class Fields<Values extends object, Source> {
  readonly names: readonly string[]
  readonly #readers: readonly FieldReader<unknown, Source>[]
  readonly #refused: readonly [name: string, message: string][]
  readonly #isLenient: boolean

  constructor(
    readers: { readonly [Name in keyof Values]: FieldReader<Values[Name], Source> } & {
      readonly [name: string]: FieldReader<unknown, Source>
    },
    { refused = {}, isLenient = false }: FieldsOptions = {},
  ) {
    this.names = Object.keys(readers)
    this.#readers = Object.values(readers)
    this.#refused = Object.entries(refused)
    this.#isLenient = isLenient
  }

  /**
   * Reads one object. An unknown property is an error. So is a known one that occurs twice, because JSON parsers differ
   * on which one counts.
   */
  read(reader: JsonReader, what: string, source: Source, values: Partial<Values> = {}): Partial<Values> {
    if (reader.kind !== 'object') wrongType(reader, `${what} must be an object`)
    const { names } = this
    // One bit for each known property that has been read.
    let seen = 0
    reader.open()
    while (reader.nextMember()) {
      // Find the property by comparing the key's bytes with each known name, which is faster than creating a string for
      // the key.
      let index = 0
      while (index < names.length && !reader.keyIs(names[index] ?? '')) index++
      const name = names[index] as keyof Values
      const read = this.#readers[index]
      if (!read) {
        if (!this.#isLenient) this.#refuseUnknown(reader, what)
        reader.skip()
        continue
      }

      values[name] = read(reader, source) as Values[keyof Values]
      const bit = 1 << index
      if ((seen & bit) !== 0) refuse(`${what} has ${String(name)} twice`)
      seen |= bit
    }
    return values
  }

  /** Throws the error for the unknown property whose key the reader has just read. */
  #refuseUnknown(reader: JsonReader, what: string): never {
    for (const [key, message] of this.#refused) if (reader.keyIs(key)) refuse(message)
    throw new UnknownFieldError(what, reader.key(), this.names)
  }

  /** Reads a request body, or a frame, that consists of exactly one JSON object. */
  readBody(reader: JsonReader, source: Source, values?: Partial<Values>): Partial<Values> {
    const read = this.read(reader, 'the request', source, values)
    reader.end()
    return read
  }
}

/**
 * Throws `bad_request` with this message, for a value of the wrong type. If the value is not even valid JSON, the
 * syntax error is thrown instead.
 */
export const wrongType = (reader: JsonReader, message: string): never => {
  reader.skip()
  return refuse(message)
}

export const readString = (reader: JsonReader, name: string): string =>
  reader.kind === 'string' ? reader.string() : wrongType(reader, `${name} must be a string`)

/** Reads the next value, and returns it if it is a string. Any other value is skipped, and undefined is returned. */
export const readStringOrNone = (reader: JsonReader): string | undefined => {
  if (reader.kind === 'string') return reader.string()
  reader.skip()
  return undefined
}

/** Reads a JSON array, calling `readItem` with the index of each element. `name` names the field in the error. */
export const readList = <Item>(
  reader: JsonReader,
  name: string,
  readItem: (index: number) => Item,
): readonly Item[] => {
  if (reader.kind !== 'array') wrongType(reader, `${name} must be a list`)
  const items: Item[] = []
  reader.open()
  while (reader.nextItem()) items.push(readItem(items.length))
  return items
}

export const readInteger = (reader: JsonReader, name: string, { min, max }: { min: number; max: number }): number => {
  const value = reader.kind === 'number' ? reader.number() : Number.NaN
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value
  return refuse(`${name} must be a whole number from ${min} to ${max}`)
}

export const readBoolean = (reader: JsonReader, name: string): boolean => {
  const text = reader.raw().trim()
  return text === 'true' || text === 'false' ? text === 'true' : refuse(`${name} must be true or false`)
}

/** Reads a string, or a whole number of 0 or more. */
export const readStringOrInteger = (reader: JsonReader, name: string): string | number => {
  if (reader.kind === 'string') return reader.string()
  if (reader.kind !== 'number') wrongType(reader, `${name} must be a string or an integer`)
  return readInteger(reader, name, { min: 0, max: Number.MAX_SAFE_INTEGER })
}

export const readSeconds = (reader: JsonReader, name: string): number => {
  const value = reader.kind === 'number' ? reader.number() : Number.NaN
  if (!Number.isFinite(value) || value < 0) refuse(`${name} must be a number of seconds, 0 or more`)
  return value === 0 ? 0 : value // Turns -0 into 0.
}

/** If the next value is `null`, skips it and returns true. Otherwise returns false without reading the value. */
export const isNull = (reader: JsonReader): boolean => {
  if (reader.kind !== 'null') return false
  reader.skip()
  return true
}

/** The fields of every WebSocket frame. The socket has read them before it parses the rest of the frame. */
export const envelopeReaders = {
  type: (reader: JsonReader): void => reader.skip(),
  id: (reader: JsonReader): void => reader.skip(),
}
