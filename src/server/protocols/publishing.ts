// The code that all publishing protocols share: parsing a message from a request, checking its channels, time to live
// and idempotency key, and converting it to the engine's `NewMessage`. The native and Tryton routes use this file. A
// message's bytes reach subscribers unchanged, except for the field `message_id`.

import { isUtf8 } from 'node:buffer'
import { hash } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'
import { isPresenceName, joinNames, kindOf } from '../../core/channels/names.js'
import { detachString } from '../../core/log/block.js'
import { binaryMark, type DedupKey, type Mutable, type NewMessage } from '../../core/log/record.js'
import type { ByteString } from '../../shared/byte-string.js'
import { createSizeError, NodeError } from '../../shared/errors.js'
import type { BaseRequest, PublishFormat } from '../http/base-request.js'
import type { HttpOptions } from '../http/limits.js'
import { checkChannel, checkKey, isValidName } from '../http/names.js'
import {
  Fields,
  isNull,
  readInteger,
  readSeconds,
  readString,
  readStringOrNone,
  refuse,
  wrongType,
} from '../json/fields.js'
import { JsonReader } from '../json/reader.js'
import { toByteString } from '../json/to-byte-string.js'
import { readChannels } from './subscribing.js'
import { parseTraceparent } from './traceparent.js'

/** A parsed message. `ownId` is the `message_id` that the publisher put into it. Only Tryton's may have one. */
export interface MessagePayload extends Pick<NewMessage, 'head' | 'tail'> {
  readonly ownId: string | null | undefined
}

const refuseOwnId = (): never =>
  refuse('message_id is reserved for the id that the node adds: rename this field of the message')

const readOwnId = (reader: JsonReader): string | null => {
  if (isNull(reader)) return null
  if (reader.kind === 'string') return reader.string()
  reader.skip()
  return refuseOwnId()
}

const checkMessageSize = (bytes: number, maxBytes: number): void => {
  if (bytes > maxBytes) throw createSizeError(`a message is at most ${maxBytes} bytes`, maxBytes)
}

/** Returns the payload of a binary message. Throws NodeError if it is too large. */
export const toBinaryPayload = (bytes: ByteString, options: HttpOptions): MessagePayload =>
  toMarkedPayload(binaryMark + bytes, options)

/** Like `toBinaryPayload`, for bytes that already begin with `binaryMark`. */
export const toMarkedPayload = (tail: MessagePayload['tail'], { maxMessageBytes }: HttpOptions): MessagePayload => {
  checkMessageSize(tail.length - binaryMark.length, maxMessageBytes)
  return { head: '', tail, ownId: undefined }
}

/** Parses a payload that consists of one JSON object. See `readMessage`. */
export const parseJsonPayload = (json: Buffer, options: HttpOptions): MessagePayload => {
  const reader = new JsonReader(json, options)
  const message = readMessage(reader, options.maxMessageBytes)
  reader.end()
  return message
}

/**
 * Parses a published message, keeping its bytes unchanged except for the field `message_id`. The result points into the
 * socket's read buffer, so it is valid only until that buffer is reused. To keep the message longer, copy it with
 * `detachBlock`.
 */
export const readMessage = (reader: JsonReader, maxBytes: number): MessagePayload => {
  if (reader.kind !== 'object') wrongType(reader, 'message must be an object')
  const { at: start } = reader
  let ownId: MessagePayload['ownId']
  /** Where the message's own `message_id` field begins and ends, if it has one. */
  let idRange: readonly [from: number, to: number] | undefined
  let fieldCount = 0

  try {
    reader.open()
    for (; reader.nextMember(); fieldCount++) {
      if (!reader.keyIs('message_id')) {
        reader.skip()
        continue
      }
      if (idRange) refuse('message has message_id twice')
      const { from } = reader
      ownId = readOwnId(reader)
      idRange = [from, reader.at]
    }
  } catch (error) {
    // A message that is too large may use up the body's limit on JSON values. Report the cause, and not that symptom.
    if (reader.at - start <= maxBytes) throw error
  }

  const end = reader.at
  checkMessageSize(end - start, maxBytes)

  // Subscribers get the message's id between `head` and `tail`. An empty `head` means that the id is added as the first
  // field, followed by a comma. An empty object must not get that comma, so it has a `head` of its own.
  if (!idRange) return { head: fieldCount > 0 ? '' : '{"message_id":', tail: reader.slice(start + 1, end), ownId }
  const head = `${reader.copy(start, idRange[0])}"message_id":`
  return { head, tail: reader.slice(idRange[1], end), ownId }
}

/**
 * Returns a 31-bit hash of a message's channel and content. It reveals that an idempotency key was reused for a
 * different message.
 */
const computeDigest = (channel: string, { head, tail }: MessagePayload): number => {
  const hex = hash('sha256', `${channel}\0${head}${tail}`)
  return Number.parseInt(hex.slice(0, 8), 16) >>> 1
}

/** The details of the publisher, which all messages of a request share. */
export interface PublishContext {
  readonly options: HttpOptions
  readonly tenant: string
  /** The user who publishes. See `Identity.publisher`. */
  readonly user?: string | undefined
  /**
   * The publishing user's id as it is stored with each message: unchanged if it is a valid name, and otherwise hashed.
   */
  readonly publisher?: string | undefined
  /**
   * The JSON fragment `,"sender":…`, which is added to delivered messages to tell subscribers who published them.
   * Present only if the publisher's token has the claim `sender`.
   */
  readonly sender?: ByteString | undefined
}

export const createPublishContext = ({ context, tenant, identity }: BaseRequest): PublishContext => ({
  options: context.options,
  tenant,
  user: identity.publisher,
  publisher: identity.publisher && toPublisher(identity.publisher, context.options),
  sender: identity.isSender ? `,"sender":${toByteString(JSON.stringify(identity.user))}` : undefined,
})

/**
 * Idempotency keys and user ids up to these lengths are stored unchanged, and longer values are hashed. User ids have a
 * higher limit, because a readable user id is useful in log output.
 */
const maxLiteral = { key: 16, user: 64 }

/**
 * Shortens an idempotency key or user id for storage: a long value is replaced by its hash. The hash is prefixed with a
 * control character, which real values cannot contain, so that it never collides with an unhashed value.
 */
const shorten = (name: string, maxLength: number): string => {
  const isShortAscii = name.length <= maxLength && /^[ -~]+$/.test(name)
  if (isShortAscii) return detachString(name)
  const digest = hash('sha256', name, 'base64url').slice(0, 15)
  return detachString(`\u0001${digest}`)
}

/**
 * Returns a user id in the form that is stored with the user's messages. The id is hashed only if it is not a valid
 * name, so that operators can normally read it.
 */
const toPublisher = (user: string, { maxChannelBytes }: HttpOptions): string =>
  isValidName(user, maxChannelBytes) ? user : shorten(user, 0)

/**
 * Creates the dedup key by which a repeated publish is recognized. Dedup keys are scoped to the token's user. Otherwise
 * one user could suppress or detect another user's messages by guessing their idempotency keys.
 */
export const createDedupKey = ({ user }: Pick<PublishContext, 'user'>, key: string, digest?: number): DedupKey => {
  // Deduplication keys are normally scoped to the user. The exception is a producer id (`digest` is undefined) from a
  // token without `sub`. Such a token's user name is derived from its permissions, so it can change on renewal, and a
  // retry would then be stored twice. Omitting the user is safe, because a producer id cannot be guessed.
  const isProducerWithoutSub = digest === undefined && user?.startsWith('no-sub:')
  const scope = user === undefined || isProducerWithoutSub ? '' : shorten(user, maxLiteral.user)
  return { user: scope, key: shorten(key, maxLiteral.key), digest, ackedBelow: undefined }
}

/**
 * Matches an idempotency key of the form `carillon:<producer id>:<sequence number>`. The client libraries return such a
 * key in an `UnknownOutcomeError`, so that the caller can safely retry the message.
 */
const producerKey = /^carillon:([\w-]{16,64}):(\d{1,15})$/

/** The values that a publish request sets for all of its messages. */
export interface PublishDefaults {
  readonly traceparent?: string | undefined
  /**
   * The state of an idempotent producer: a client that numbers its messages so that the node can recognize retries.
   * `dedupKey` identifies the client, and `number` is the sequence number for its next message without an idempotency
   * key. Undefined for other clients.
   */
  readonly producer?: { readonly dedupKey: DedupKey; number: number } | undefined
}

/** The fields of one message in a request. */
export type PublishItem = ReturnType<typeof itemFields.read>

const checkPublishable = (channel: string): string => {
  if (!isPresenceName(channel)) return channel
  throw new NodeError('bad_channel', 'only nodes publish messages to presence: channels; members send state or leave')
}

/**
 * Returns the item's `channel`, or its `channels` joined into one name. Throws NodeError if it has both, an empty list,
 * or a presence channel.
 */
const resolveChannel = ({ channel, channels }: PublishItem): string | undefined => {
  if (!channels) return channel && checkPublishable(channel)
  if (channel !== undefined) refuse('either channel or channels')
  return channels.length > 0
    ? joinNames(channels.map(checkPublishable))
    : refuse('channels must name at least one channel')
}

/** The longest time to live, one day, which is also the longest that a node retains a message. */
const maxTtlSeconds = 86_400

/** Reads a time to live in seconds. Returns undefined for `null`, and throws NodeError if the value is out of range. */
const readTtl = (reader: JsonReader): number | undefined => {
  if (isNull(reader)) return undefined
  const seconds = readSeconds(reader, 'ttl')
  return seconds > 0 && seconds <= maxTtlSeconds
    ? seconds
    : refuse(`ttl must be above 0 and at most ${maxTtlSeconds} seconds`)
}

/**
 * Converts one item of a publish request to a message for the core. Throws NodeError if the channel or the message is
 * missing, or if the message has a `message_id` of its own.
 */
export const toNewMessage = (
  item: PublishItem,
  context: PublishContext,
  defaults: PublishDefaults = {},
): NewMessage => {
  const { message, key, traceparent, ttl } = item
  const channel = kindOf(context.tenant) === 'leases' ? item.channel : resolveChannel(item)
  if (channel === undefined || message === undefined) return refuse('channel and message are required')

  const { tenant, options, sender, publisher } = context
  const { producer } = defaults
  const { head, tail, ownId } = message
  if (ownId !== undefined) refuseOwnId()

  const newMessage: Mutable<NewMessage> = { tenant, channel, head, tail }
  if (publisher) newMessage.publisher = publisher

  // A retry is recognized by the message's idempotency key, or else by its producer's id and sequence number.
  if (key !== undefined) {
    // A key that the client library has made stands for a producer id and a sequence number. See `producerKey`.
    const [, producerId, number] = producerKey.exec(checkKey(key, options)) ?? []
    if (producerId) {
      newMessage.dedupKey = createDedupKey(context, producerId)
      newMessage.number = Number(number)
    } else {
      newMessage.dedupKey = createDedupKey(context, key, computeDigest(channel, message))
    }
  } else if (producer) {
    newMessage.dedupKey = producer.dedupKey
    newMessage.number = producer.number
    producer.number++
  }

  const trace = traceparent ?? defaults.traceparent
  if (trace !== undefined) newMessage.attributes = detachString(`,"traceparent":"${trace}"${sender ?? ''}`)
  else if (sender !== undefined) newMessage.attributes = sender
  if (ttl !== undefined) newMessage.ttlMs = Math.ceil(ttl * 1000)
  return newMessage
}

export const itemReaders = {
  channel: (reader: JsonReader, { options }: PublishContext) => checkChannel(readString(reader, 'channel'), options),
  message: (reader: JsonReader, { options }: PublishContext) => readMessage(reader, options.maxMessageBytes),
  /** The idempotency key. */
  key: (reader: JsonReader): string | undefined => readString(reader, 'key'),
  // An invalid `traceparent` field is ignored, as W3C Trace Context requires for the header.
  traceparent: (reader: JsonReader) => parseTraceparent(readStringOrNone(reader)),
  channels: (reader: JsonReader, { options }: PublishContext): readonly string[] | undefined =>
    readChannels(reader, options),
  /** The message's time to live, in seconds. */
  ttl: readTtl,
}

/** The fields of a notification that trytond sends through PostgreSQL. */
export const itemFields = new Fields(itemReaders, { isLenient: true })

/**
 * Returns the value of the `Idempotency-Key` header, decoded as UTF-8 like a key in the body. node:http decodes headers
 * as latin1.
 */
export const readHeaderKey = (headers: IncomingHttpHeaders): string | undefined => {
  const given = headers['idempotency-key']
  if (given === undefined) return undefined
  const bytes = Buffer.from(String(given), 'latin1')
  if (!isUtf8(bytes)) throw new NodeError('bad_key', 'the Idempotency-Key is not UTF-8')
  return bytes.toString()
}

/**
 * Formats the JSON response to a publish of one message. The response is pure ASCII, and so needs no UTF-8 encoding.
 */
export const formatPublishResponse: PublishFormat = ({ ids, replicas, duplicates }) =>
  `{"message_id":"${ids[0]}","replicas":${replicas}${duplicates[0] ? ',"duplicate":true' : ''}}`

const maxReplicas = 1024

export const readMinReplicas = (reader: JsonReader): number =>
  readInteger(reader, 'min_replicas', { min: 1, max: maxReplicas })
