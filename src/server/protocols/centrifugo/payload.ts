// Decides whether the `data` of a publish command is a JSON message or a binary one. The protocol does not say.
import type { HttpOptions } from '../../http/limits.js'
import { Fields, isNull, readString } from '../../json/fields.js'
import { JsonReader, TooManyValuesError } from '../../json/reader.js'
import { type PublishItem, parseJsonPayload, toBinaryPayload } from '../publishing.js'

const readKey = (reader: JsonReader): string | undefined =>
  isNull(reader) ? undefined : readString(reader, 'idempotency_key')

/** The fields of a JSON message that the node reads. A publish command has no field for an idempotency key. */
const payloadFields = new Fields({ idempotency_key: readKey }, { isLenient: true })

/** True if the bytes are one JSON object of any depth, or begin like one with too many values to be checked. */
const isJsonObject = (data: Buffer, options: HttpOptions): boolean => {
  const reader = new JsonReader(data, options)
  if (reader.kind !== 'object') return false
  try {
    reader.skipAnyDepth()
    reader.end()
    return true
  } catch (error) {
    return error instanceof TooManyValuesError
  }
}

/**
 * Parses the data of a publish from one of Centrifugo's SDKs. A JSON object may carry an idempotency key, and any other
 * data becomes a binary message. Throws NodeError if the data is too large, or is an object that no node accepts.
 */
export const parsePayload = (data: Buffer, options: HttpOptions): Pick<PublishItem, 'message' | 'key'> => {
  if (!isJsonObject(data, options)) return { message: toBinaryPayload(data.toString('latin1'), options) }
  const message = parseJsonPayload(data, options)
  const { idempotency_key: key } = payloadFields.readBody(new JsonReader(data, options), undefined)
  return { message, key }
}
