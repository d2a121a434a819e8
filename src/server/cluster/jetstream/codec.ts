// Encodes batches and node announcements as the payloads of NATS messages, and decodes them.
import {
  type Announcement,
  type EphemeralBroadcast,
  type JetStreamBatch,
  maxMessages,
  type OpenTenant,
  type SavedValue,
} from '../../../core/jetstream-messages.js'
import type { Block } from '../../../core/log/record.js'
import { attempt, nodeInfo, packValue, unpack } from '../wire/codec.js'
import { encodeEphemeral, parseEphemeral } from '../wire/ephemeral.js'
import { array, count, type Field, flag, list, nodeId, struct, text } from '../wire/fields.js'
import { badFrame, PeerError } from '../wire/peer-error.js'
import { messageList, tenantName } from '../wire/records.js'

/**
 * The format version of everything that nodes store or announce in NATS. Each message is a MessagePack array that
 * begins with it.
 */
const version = 1

const batch = struct<JetStreamBatch>({ token: text(64, 1), seen: count, messages: messageList(maxMessages) })

const savedValue = struct<Omit<SavedValue, 'message'> & Pick<JetStreamBatch, 'messages'>>({
  stream: nodeId,
  offset: count,
  storedMs: count,
  messages: messageList(1),
})

const announcement = struct<Announcement>({
  id: nodeId,
  name: text(512, 1),
  url: text(2048),
  ready: flag,
  leaving: flag,
  info: nodeInfo,
  needsStandby: flag,
  tenants: list(
    struct<OpenTenant>({ name: tenantName, hasStream: flag, stream: text(64), knowsLeases: flag, isUsed: flag }),
    4096,
  ),
})

const broadcast = struct<EphemeralBroadcast>({
  from: nodeId,
  messages: { pack: encodeEphemeral, parse: parseEphemeral },
})

const pack = <T>(field: Field<T>, value: T): Uint8Array => packValue([version, field.pack(value)])

/** Decodes a NATS message. Returns undefined if another program, or a node with another format version, wrote it. */
const parse = <T>(field: Field<T>, bytes: Uint8Array): T | undefined => {
  const read = attempt(() => {
    const [number, value] = array(unpack(bytes), 2, 2)
    if (number !== version) throw badFrame('another version')
    return field.parse(value)
  })
  return read instanceof PeerError ? undefined : read
}

export const encodeBatch = (value: JetStreamBatch): Uint8Array => pack(batch, value)

/** Decodes a stored batch. Returns undefined unless it is valid and consists of single messages of this tenant. */
export const decodeBatch = (bytes: Uint8Array, tenant: string): JetStreamBatch | undefined => {
  const read = parse(batch, bytes)
  const isValid = (message: Block): boolean => message.tenant === tenant && !message.columns
  return read?.messages.every(isValid) ? read : undefined
}

export const encodeValue = (value: SavedValue): Uint8Array => pack(savedValue, { ...value, messages: [value.message] })

/** Decodes a saved value. Returns undefined unless it is valid and is a last value of this tenant. */
export const decodeValue = (bytes: Uint8Array, tenant: string): SavedValue | undefined => {
  const read = parse(savedValue, bytes)
  const message = read?.messages[0]
  if (!read || message?.tenant !== tenant || !message.lastValue) return undefined
  return { ...read, message }
}

export const encodeAnnouncement = (value: Announcement): Uint8Array => pack(announcement, value)

export const decodeAnnouncement = (bytes: Uint8Array): Announcement | undefined => parse(announcement, bytes)

export const encodeBroadcast = (value: EphemeralBroadcast): Uint8Array => pack(broadcast, value)

export const decodeBroadcast = (bytes: Uint8Array): EphemeralBroadcast | undefined => parse(broadcast, bytes)
