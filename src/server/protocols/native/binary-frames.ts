// The binary frames in which a WebSocket with `binary=1` gets binary and ephemeral messages.
// docs/reference/http-api.md defines the format:
//
//   subscription | ttl in ms, or 0 | sequence, if ttl > 0 | channel | producer or id | further fields | size | payload
import { bytesIn, isBinary } from '../../../core/log/record.js'
import type { DeliveredEphemeral, DeliveredMessage } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import type { FrameBatch } from '../../http/websocket/frame-batch.js'
import { toByteString } from '../../json/to-byte-string.js'
import { encodeChannelsField } from '../subscribing.js'

/** What a client remembers of a subscription's previous ephemeral message. */
export type PreviousEphemeral = Pick<DeliveredEphemeral, 'channel' | 'channels' | 'producer' | 'attributes'>

/** Encodes an unsigned integer as LEB128. */
const encodeInteger = (value: number): ByteString =>
  value < 128
    ? String.fromCharCode(value)
    : String.fromCharCode(128 + (value % 128)) + encodeInteger(Math.floor(value / 128))

const encodeText = (text: ByteString): ByteString => encodeInteger(text.length + 1) + text

/** Stands for the same text as in the subscription's previous ephemeral message. */
const unchanged = encodeInteger(0)

const encodeFurtherFields = (message: Pick<DeliveredMessage, 'channels' | 'attributes'>): ByteString =>
  encodeChannelsField(message) + (message.attributes ?? '')

/** Appends a frame that begins with `start`, and ends with the size, the kind and the bytes of the payload. */
const addFrame = (batch: FrameBatch, start: ByteString, message: DeliveredMessage | DeliveredEphemeral): void => {
  const payload = isBinary(message) ? bytesIn(message) : `{${message.tail}`
  const size = encodeInteger(2 * payload.length + Number(isBinary(message)))
  batch.addMessage(message, 'binary', start + size, payload, true)
}

/** Appends the frame of an ordinary binary message. */
export const addBinaryFrame = (batch: FrameBatch, subscription: number, message: DeliveredMessage): void => {
  const texts = [toByteString(message.channel), message.id, encodeFurtherFields(message)]
  addFrame(batch, encodeInteger(subscription) + encodeInteger(0) + texts.map(encodeText).join(''), message)
}

/** Appends the frame of an ephemeral message, without the texts that it shares with the previous one. */
export const addEphemeralFrame = (
  batch: FrameBatch,
  subscription: number,
  message: DeliveredEphemeral,
  previous: PreviousEphemeral | undefined,
): void => {
  const { channel, producer, sequence, ttlMs } = message
  const fields = encodeFurtherFields(message)
  let start = encodeInteger(subscription) + encodeInteger(ttlMs) + encodeInteger(sequence)
  start += channel === previous?.channel ? unchanged : encodeText(toByteString(channel))
  start += producer === previous?.producer ? unchanged : encodeText(producer)
  start += previous && fields === encodeFurtherFields(previous) ? unchanged : encodeText(fields)
  addFrame(batch, start, message)
}
