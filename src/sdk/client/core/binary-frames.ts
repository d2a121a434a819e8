// Writes and reads the binary frames of a WebSocket. docs/reference/http-api.md defines their formats.
import { payloadStart, repeatTags } from '../../../shared/binary-frames.js'
import { decodeUtf8, encodeUtf8, joinBytes, toByteString } from './bytes.js'

/** The JSON text of a message, or its bytes. */
export type Payload = string | Uint8Array

/** Returns a binary request, or undefined if the request has no binary message and stays text. */
export const encodeBinaryRequest = (
  json: string,
  payloads: readonly Uint8Array[],
): Uint8Array<ArrayBuffer> | undefined =>
  payloads.length > 0
    ? joinBytes(
        encodeUtf8(json),
        payloads.flatMap((payload) => [Uint8Array.of(payloadStart), payload]),
      )
    : undefined

export const encodeRepeat = (payload: Payload): Uint8Array<ArrayBuffer> =>
  typeof payload === 'string'
    ? joinBytes(String.fromCharCode(repeatTags.json) + encodeUtf8(payload))
    : joinBytes(String.fromCharCode(repeatTags.bytes), [payload])

/** A binary or ephemeral message, as a node has sent it. */
export interface BinaryFrame {
  readonly subscription: number
  /** Zero for an ordinary message. */
  readonly ttlMs: number
  readonly sequence: number
  /** The channel, the producer or id, and further JSON fields. One that is undefined has not changed. */
  readonly texts: readonly (string | undefined)[]
  readonly payload: Payload
}

/** Returns the frames of a binary WebSocket message. Throws if it is malformed. */
export const readBinaryFrames = (data: Uint8Array): BinaryFrame[] => {
  let at = 0
  const readBytes = (length: number): Uint8Array => {
    at += length
    if (!(at <= data.length)) throw new RangeError()
    return data.subarray(at - length, at)
  }
  const readInteger = (): number => {
    const byte = data[at++] ?? Number.NaN
    return byte >= 128 ? byte - 128 + 128 * readInteger() : byte
  }
  const readUtf8 = (length: number): string => decodeUtf8(toByteString(readBytes(length)))
  const readText = (): string | undefined => {
    const size = readInteger()
    return size === 0 ? undefined : readUtf8(size - 1)
  }

  const frames: BinaryFrame[] = []
  while (at < data.length) {
    const subscription = readInteger()
    const ttlMs = readInteger()
    const sequence = ttlMs && readInteger()
    const texts = [readText(), readText(), readText()]
    const size = readInteger()
    const payload = size % 2 ? readBytes((size - 1) / 2).slice() : readUtf8(size / 2)
    frames.push({ subscription, ttlMs, sequence, texts, payload })
  }
  return frames
}

/**
 * Returns the plain frame that a binary frame stands for, but without the base64 of a binary message. `subscription`
 * has the texts of its previous ephemeral message, and gets those of this one.
 */
export const expandBinaryFrame = (frame: BinaryFrame, subscription?: { lastTexts: BinaryFrame['texts'] }): string => {
  const { ttlMs, sequence, payload } = frame
  const texts = frame.texts.map((text, i) => text ?? subscription?.lastTexts[i] ?? '')
  if (subscription && ttlMs) subscription.lastTexts = texts

  const [channel, name, fields] = texts
  const message = typeof payload === 'string' ? payload : `{"message_id":"${name}"},"binary":true`
  const details = ttlMs ? `,"ephemeral":true,"producer":"${name}","sequence":${sequence},"ttl":${ttlMs / 1000}` : ''
  const start = `{"type":"message","subscription":${frame.subscription},"channel":${JSON.stringify(channel)}`
  return `${start},"message":${message}${details}${fields}}`
}
