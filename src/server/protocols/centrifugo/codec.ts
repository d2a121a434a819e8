// The commands and replies of Centrifugo's client protocol, and their JSON encoding. `protobuf.ts` has the binary
// encoding. The names of all fields are those of the protocol (`client.proto` in the repository centrifugal/protocol).

import type { ByteString } from '../../../shared/byte-string.js'
import type { HttpOptions } from '../../http/limits.js'
import { Fields, isNull, readInteger, readString, wrongType } from '../../json/fields.js'
import { JsonReader } from '../../json/reader.js'
import { toByteString } from '../../json/to-byte-string.js'

/** The parameters of all supported commands. Each command uses some of them. */
export type Params = Readonly<ReturnType<typeof paramFields.read>>

export const methods = [
  'connect',
  'refresh',
  'sub_refresh',
  'subscribe',
  'unsubscribe',
  'publish',
  'history',
  'presence',
  'presence_stats',
] as const

export type Method = (typeof methods)[number]

/** A command has the parameters of one method. It has none if its method is not supported, or if it is a pong. */
export type Command = { readonly id?: number | undefined } & { readonly [method in Method]?: Params | undefined }

export interface Codec {
  readonly isBinary: boolean
  /** Yields the commands of one WebSocket message, parsing each on demand. Throws NodeError at a malformed one. */
  decode(data: Buffer, options: HttpOptions): Iterator<Command, void>
  /** Encodes a reply. A Buffer in the reply must hold JSON, unless the encoding is binary. */
  encode(reply: object): ByteString
}

/** Makes a field's reader treat `null` as a missing field, as the JSON mapping of Protobuf does. */
const optional =
  <Value>(read: (reader: JsonReader) => Value) =>
  (reader: JsonReader): Value | undefined =>
    isNull(reader) ? undefined : read(reader)

const readRaw = (reader: JsonReader): Buffer => Buffer.from(reader.raw(), 'latin1')

/** Reads a payload of any depth. The publish checks the depth, so that a bad message does not close the connection. */
const readPayload = (reader: JsonReader): Buffer => {
  const from = reader.at
  reader.skipAnyDepth()
  return Buffer.from(reader.copy(from, reader.at), 'latin1')
}

const text = (name: string) => optional((reader) => readString(reader, name))
const integer = (name: string, max = 2 ** 32 - 1) => optional((reader) => readInteger(reader, name, { min: 0, max }))
const boolean = (name: string) =>
  optional((reader) =>
    reader.kind === 'boolean' ? reader.raw().includes('true') : wrongType(reader, `${name} must be true or false`),
  )

/** The SDKs send fields for features that the node does not have. */
const lenient = { isLenient: true }

const paramFields = new Fields(
  {
    token: text('token'),
    channel: text('channel'),
    /** The payload of a publish. */
    data: optional(readPayload),
    recover: boolean('recover'),
    epoch: text('epoch'),
    offset: integer('offset', Number.MAX_SAFE_INTEGER),
    join_leave: boolean('join_leave'),
    /** The number of messages that `history` returns. -1 asks for all. */
    limit: optional((reader) => readInteger(reader, 'limit', { min: -(2 ** 31), max: 2 ** 31 })),
    reverse: boolean('reverse'),
    since: optional(readRaw),
    /** A filter by tags. */
    tf: optional(readRaw),
    /** A set of bits that turn on features of a subscription. */
    flag: integer('flag'),
    /** The kind of a subscription or publish. Only 0, which means plain messages, is supported. */
    type: integer('type'),
  },
  lenient,
)

const commandFields = new Fields<Command, undefined>(
  {
    id: integer('id'),
    ...Object.fromEntries(
      methods.map((name) => [name, optional((reader) => paramFields.read(reader, name, undefined))]),
    ),
  },
  lenient,
)

const lineFeed = 0x0a

/** Encodes a value like `JSON.stringify`, but inserts each Buffer as the JSON that it holds. */
const encodeJson = (value: unknown): ByteString => {
  // Replace the line breaks in a payload by spaces, because the SDKs split a frame at line feeds. That does not change
  // the payload's meaning: in valid JSON, a line break can only be white space.
  if (value instanceof Buffer) return value.toString('latin1').replace(/[\n\r]/g, ' ')
  if (Array.isArray(value)) return `[${value.map(encodeJson)}]`
  if (typeof value !== 'object' || value === null) return toByteString(JSON.stringify(value))
  const given = Object.entries(value).filter(([, each]) => each !== undefined)
  return `{${given.map(([name, each]) => `${encodeJson(name)}:${encodeJson(each)}`)}}`
}

/** The JSON encoding, in which a WebSocket message has one command or reply on each line. */
export const jsonCodec: Codec = {
  isBinary: false,
  *decode(data, options) {
    let at = 0
    while (at < data.length) {
      const lineEnd = data.indexOf(lineFeed, at)
      const end = lineEnd < 0 ? data.length : lineEnd
      yield commandFields.readBody(new JsonReader(data, options, at, end), undefined)
      at = end + 1
    }
  },
  encode: encodeJson,
}
