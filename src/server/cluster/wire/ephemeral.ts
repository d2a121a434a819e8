// Encodes and decodes a list of ephemeral messages in the format of `binary.ts`, for links and for NATS. A node with
// time to spare sends one such list for each message, so the fixed cost of MessagePack would count each time.
//
//   tag | number of messages | for each: tenant, channel, principal, producer, origin, attributes, tail, sequence,
//   serial number, TTL, age
import { ephemeralLimits } from '../../../core/ephemeral/limits.js'
import { originLength } from '../../../core/ephemeral/values-cursor.js'
import type { EphemeralMessage } from '../../../core/peer-messages.js'
import { BinaryReader, BinaryWriter } from './binary.js'
import { badFrame } from './peer-error.js'
import { maxAttributesBytes, maxChannelBytes, maxNameBytes, parseBlock } from './records.js'

/** The first byte of the list. Neither a batch nor a MessagePack array begins with it. */
export const ephemeralTag = 3

const maxMessages = 65_536
const maxPrincipalBytes = 2 ** 20
const maxProducerBytes = 64

/** The expected size of a message without its payload, in bytes. */
const headBytes = 128

/** A producer and an origin go into JSON without escaping. */
const validName = /^[\w-]*$/

export const encodeEphemeral = (messages: readonly EphemeralMessage[]): Uint8Array => {
  const writer = new BinaryWriter(messages.reduce((sum, { tail }) => sum + headBytes + tail.length, 0))
  writer.integer(ephemeralTag)
  writer.integer(messages.length)
  for (const message of messages) {
    writer.text(message.tenant)
    writer.text(message.channel)
    writer.text(message.principal)
    writer.text(message.producer)
    writer.text(message.origin)
    writer.byteString(message.attributes)
    writer.byteString(message.tail)
    writer.integer(message.sequence)
    writer.integer(message.serial)
    writer.integer(message.ttlMs)
    writer.integer(message.ageMs)
  }
  return writer.bytes
}

/** Throws `PeerError` if the bytes are invalid. The messages do not refer to the bytes, which may be reused. */
export const readEphemeral = (reader: BinaryReader): EphemeralMessage[] => {
  if (reader.integer() !== ephemeralTag) throw badFrame('expected ephemeral messages')
  const messages: EphemeralMessage[] = []
  for (let left = reader.integer(maxMessages); left > 0; left--) messages.push(readMessage(reader))
  if (!reader.isAtEnd) throw badFrame('bytes after the end')
  return messages
}

export const parseEphemeral = (raw: unknown): EphemeralMessage[] => readEphemeral(new BinaryReader(parseBlock(raw)))

const readMessage = (reader: BinaryReader): EphemeralMessage => {
  const tenant = reader.text(maxNameBytes, 1)
  const channel = reader.text(maxChannelBytes, 1)
  const principal = reader.text(maxPrincipalBytes)
  const producer = reader.text(maxProducerBytes)
  if (!validName.test(producer)) throw badFrame('expected a producer')
  const origin = reader.text(originLength)
  if (origin.length < originLength || !validName.test(origin)) throw badFrame('expected an origin')
  const attributes = reader.byteString(maxAttributesBytes)
  const tail = reader.byteString(ephemeralLimits.maxMessageBytes)
  const sequence = reader.integer()
  const serial = reader.integer()
  const ttlMs = reader.integer()
  const ageMs = reader.integer()
  return { tenant, channel, tail, attributes, principal, producer, origin, sequence, serial, ttlMs, ageMs }
}
