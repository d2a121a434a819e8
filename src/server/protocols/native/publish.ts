// Parses a publish request of the native API, which holds one message or a batch. A member of a presence room may send
// a state update or a leave instead of a message: see ../member-updates.ts.

import type { IncomingHttpHeaders } from 'node:http'
import { kindOf } from '../../../core/channels/names.js'
import type { DedupKey, NewMessage } from '../../../core/log/record.js'
import { type MessageError, NodeError } from '../../../shared/errors.js'
import type { Identity } from '../../http/access/authenticator.js'
import { type BaseRequest, checkMayPublish, countNames, type PublishFormat } from '../../http/base-request.js'
import { envelopeReaders, Fields, readBoolean, readInteger, readList, readString, refuse } from '../../json/fields.js'
import { type JsonReader, TooManyValuesError } from '../../json/reader.js'
import { type MemberFields, memberReaders, toMemberUpdate, withVersions } from '../member-updates.js'
import {
  createDedupKey,
  createPublishContext,
  formatPublishResponse,
  itemReaders,
  type MessagePayload,
  type PublishContext,
  type PublishDefaults,
  type PublishItem,
  readHeaderKey,
  readMinReplicas,
  toBinaryPayload,
  toMarkedPayload,
  toNewMessage,
} from '../publishing.js'
import { readTokens } from '../subscribing.js'
import { parseTraceparent } from '../traceparent.js'
import type { RawPayloads } from './binary-request.js'

/** What the fields of a request are read with. Only a binary request has `payloads`. */
interface FieldContext extends PublishContext {
  readonly payloads?: RawPayloads
}

const readBase64 = (reader: JsonReader, { options }: PublishContext): MessagePayload => {
  const text = readString(reader, 'base64')
  let bytes: string
  try {
    bytes = atob(text)
  } catch {
    return refuse('base64 must be in the standard alphabet of RFC 4648')
  }
  return toBinaryPayload(bytes, options)
}

const readRawPayload = (reader: JsonReader, { options, payloads }: FieldContext): MessagePayload => {
  const size = readInteger(reader, 'bytes', { min: 0, max: Number.MAX_SAFE_INTEGER })
  if (!payloads) return refuse('bytes needs a binary request: in JSON, send base64')
  return toMarkedPayload(payloads.take(size), options)
}

const nativeReaders = { ...itemReaders, ...memberReaders }

/** These fields come last in each list, because a field is found by comparing it with all earlier names. */
const binaryReaders = { base64: readBase64, bytes: readRawPayload }

const misplaced = (name: string): string => `${name} applies to the whole request: put it beside messages`

export const nativeItemFields = new Fields(
  { ...nativeReaders, ...binaryReaders },
  {
    refused: { min_replicas: misplaced('min_replicas'), ephemeral: misplaced('ephemeral') },
  },
)

/** One message of a batch, or the reason why it could not be parsed. */
type BatchItem = (PublishItem & MemberFields & { base64?: MessagePayload; bytes?: MessagePayload }) | NodeError

/**
 * Converts an item of a publish to a message or a presence update. Throws the item's error if it could not be parsed.
 */
const toMessage = (item: BatchItem, publishContext: PublishContext, defaults: PublishDefaults): NewMessage => {
  if (item instanceof NodeError) throw item
  const binary = item.base64 ?? item.bytes
  if (binary) {
    const { message, base64, bytes, ...rest } = item
    if (message || (base64 && bytes)) refuse('give only one of message, base64 and bytes')
    return toMessage({ ...rest, message: binary }, publishContext, defaults)
  }
  if (item.state_version !== undefined && item.state === undefined) refuse('state_version needs state')
  const isMemberUpdate = item.state !== undefined || item.leave !== undefined
  if (isMemberUpdate) return toMemberUpdate(item, publishContext, defaults)
  const hasMemberFields = item.member !== undefined || item.presence_session !== undefined
  if (hasMemberFields) refuse('member and presence_session need state or leave')
  return toNewMessage(item, publishContext, defaults)
}

const toMessageError = ({ code, message, retryAfterSeconds, maxBytes }: NodeError, index: number): MessageError => ({
  index,
  code,
  message,
  retry_after: retryAfterSeconds,
  max_bytes: maxBytes,
})

/**
 * Parses the list `messages`. An invalid item becomes its error, so that all invalid items can be reported together.
 * If the rest of the list cannot be read, as after a syntax error, the thrown error lists the invalid items so far.
 */
const readItems = (reader: JsonReader, publishContext: FieldContext): readonly BatchItem[] => {
  const { maxMessagesPerRequest } = publishContext.options
  const errors: MessageError[] = []
  let index = 0

  const read = (): BatchItem => {
    const from = reader.at
    const item = nativeItemFields.read(reader, 'an item of messages', publishContext)
    reader.checkUtf8(from, reader.at)
    return item
  }
  const skip = (error: unknown): BatchItem => {
    if (!(error instanceof NodeError) || error instanceof TooManyValuesError) throw error
    errors.push(toMessageError(error, index))
    const from = reader.at
    reader.skipAnyDepth()
    reader.checkUtf8(from, reader.at)
    return error
  }

  try {
    const items = readList(reader, 'messages', (position) => {
      index = position
      if (index >= maxMessagesPerRequest) refuse(`at most ${maxMessagesPerRequest} messages at a time`)
      return reader.attempt(read, skip)
    })
    return items.length > 0 ? items : refuse('messages must hold at least one message')
  } catch (error) {
    if (error instanceof NodeError && errors.length > 0) error.errors = errors
    throw error
  }
}

/**
 * Validates each message of a refused batch separately, and returns the errors, so that the client can resend all valid
 * messages in its next request.
 */
const findErrors = (items: readonly BatchItem[], publishContext: PublishContext, identity: Identity): MessageError[] =>
  items.flatMap((item, index) => {
    try {
      checkMayPublish(identity, toMessage(item, publishContext, {}))
      return []
    } catch (error) {
      if (!(error instanceof NodeError)) throw error
      return toMessageError(error, index)
    }
  })

/**
 * The valid range of the sequence numbers that a publishing client gives its messages for deduplication. A number may
 * have at most 15 digits, because it may become part of an idempotency key when the message is retried.
 */
const numbers = { min: 0, max: 1e14 }

const readProducer = (reader: JsonReader): string => {
  const id = readString(reader, 'producer')
  return /^[\w-]{16,64}$/.test(id) ? id : refuse('producer must be a random id of 16 to 64 letters, digits, - or _')
}

/** Both values mean that all members hold the message. */
const readAck = (reader: JsonReader): 'all' | 'local' => {
  const ack = readString(reader, 'ack')
  return ack === 'all' || ack === 'local' ? ack : refuse('ack must be "all" or "local"')
}

export const publishReaders = {
  ...nativeReaders,
  messages: readItems,
  producer: readProducer,
  sequence: (reader: JsonReader) => readInteger(reader, 'sequence', numbers),
  acked_below: (reader: JsonReader) => readInteger(reader, 'acked_below', numbers),
  ack: readAck,
  min_replicas: readMinReplicas,
  tokens: (reader: JsonReader, { options }: PublishContext) => readTokens(reader, options),
  ephemeral: (reader: JsonReader) => readBoolean(reader, 'ephemeral'),
  ...binaryReaders,
}

export const publishFields = new Fields(publishReaders)

export type PublishRequest = ReturnType<typeof publishFields.readBody>

export const publishFrameFields: typeof publishFields = new Fields({ ...envelopeReaders, ...publishReaders })

/** Formats the JSON response to a batch: the ids of its messages, and the indexes of any duplicates. */
const formatBatchResponse: PublishFormat = ({ ids, replicas, duplicates }) => {
  const fields = `"message_ids":["${ids.join('","')}"],"replicas":${replicas}`
  if (!duplicates.includes(true)) return `{${fields}}`
  const indexes = duplicates.flatMap((isDuplicate, i) => (isDuplicate ? [i] : []))
  return `{${fields},"duplicates":[${indexes}]}`
}

/** What follows from a publisher's identity and its producer id. A WebSocket keeps this between its publishes. */
export class KnownPublisher {
  readonly identity: Identity
  readonly context: PublishContext
  #producer = ''
  #dedupKey: DedupKey | undefined

  constructor(request: BaseRequest) {
    this.identity = request.identity
    this.context = createPublishContext(request)
  }

  /** Returns the dedup key of a producer. The latest one is remembered, because a long id or user must be hashed. */
  getDedupKey(producer: string, ackedBelow: number): DedupKey {
    if (!this.#dedupKey || producer !== this.#producer) {
      this.#dedupKey = createDedupKey(this.context, producer)
      this.#producer = producer
    }
    const { user, key, digest } = this.#dedupKey
    return { user, key, digest, ackedBelow }
  }
}

/**
 * Handles `POST /{tenant}/bus/publish`, and a `publish` frame on a WebSocket. The response is sent later, when the
 * engine reports the outcome.
 */
export const publish = (
  request: BaseRequest,
  body: JsonReader,
  headers: IncomingHttpHeaders = request.headers,
  fields = publishFields,
  publisher = new KnownPublisher(request),
  payloads?: RawPayloads,
): void => {
  const item = fields.readBody(body, payloads ? { ...publisher.context, payloads } : publisher.context)
  // An item that could not be parsed may have left its payload, and its own error says more.
  if (payloads && !item.messages?.some((each) => each instanceof NodeError)) payloads.checkEnd()
  publishParsed(request, item, headers, publisher)
}

/** Like `publish`, for a request whose fields have been read. */
export const publishParsed = (
  request: BaseRequest,
  item: PublishRequest,
  headers: IncomingHttpHeaders,
  publisher: KnownPublisher,
): void => {
  const publishContext = publisher.context
  request.isEphemeral = item.ephemeral === true
  const grant = request.admitGrants('publish', item.tokens)
  const traceparent = item.traceparent ?? parseTraceparent(headers.traceparent)
  const defaults: PublishDefaults = { traceparent, producer: createProducer(item, publisher) }
  const key = readHeaderKey(headers)
  if (item.ephemeral && item.ack !== undefined) refuse('no node stores an ephemeral message: leave out ack')

  const parsed = { request, grant, item, publishContext, defaults, key }
  if (item.messages) publishBatch(parsed, item.messages)
  else publishOne(parsed)
}

interface ParsedPublish {
  readonly request: BaseRequest
  readonly grant: Identity | undefined
  readonly item: PublishRequest
  readonly publishContext: PublishContext
  readonly defaults: PublishDefaults
  /** The value of the `Idempotency-Key` header. */
  readonly key: string | undefined
}

/**
 * Returns the idempotent producer that the request names with `producer` and `sequence`, or undefined if it names none.
 * Throws NodeError if these fields are inconsistent.
 */
const createProducer = (item: PublishRequest, publisher: KnownPublisher): PublishDefaults['producer'] => {
  const { producer, sequence: number = 0, acked_below: ackedBelow = number } = item
  const hasProducer = producer !== undefined
  const hasSequence = item.sequence !== undefined
  if (hasProducer !== hasSequence) refuse('give both producer and sequence, or neither')
  if (ackedBelow > number) refuse('acked_below must not be greater than sequence')
  return producer ? { dedupKey: publisher.getDedupKey(producer, ackedBelow), number } : undefined
}

/** Publishes a request's single message. Its idempotency key may come from the body or from the header. */
const publishOne = (parsed: ParsedPublish): void => {
  const { item, publishContext, defaults, key } = parsed
  item.key ??= key
  if (key !== undefined && item.key !== key) throw new NodeError('bad_key', 'key and the Idempotency-Key header differ')
  send(parsed, [toMessage(item, publishContext, defaults)], formatPublishResponse)
}

/** Returns the number of channels of a message in a batch. A message that could not be parsed counts as one. */
const countChannels = (item: BatchItem): number => {
  const listed = 'channels' in item ? item.channels : undefined
  return Math.max(1, listed?.length ?? 0)
}

const itemOnlyFields = ['ttl', 'member', 'presence_session', 'state_version'] as const

/** Validates and publishes a batch. If it is refused for its content, the error lists each invalid message. */
const publishBatch = (parsed: ParsedPublish, items: readonly BatchItem[]): void => {
  const { request, item, publishContext, defaults, key } = parsed
  const payload = item.message ?? item.base64 ?? item.bytes
  const fieldOfOneMessage = item.channel ?? item.channels ?? payload ?? item.state ?? item.leave ?? item.key
  if (fieldOfOneMessage !== undefined) refuse('give either messages, or channel and message')
  for (const name of itemOnlyFields) {
    if (item[name] !== undefined) refuse(`${name} is for one message: set it on each item of messages`)
  }
  if (key !== undefined)
    throw new NodeError('bad_key', 'an Idempotency-Key is for one message: give each item of messages its own key')

  const { maxMessagesPerRequest } = publishContext.options
  try {
    const messages = items.map((each) => toMessage(each, publishContext, defaults))
    if (messages.some(({ tenant }) => tenant !== messages[0]?.tenant))
      refuse('send states and leaves in a separate request, without other messages')
    if (countNames(messages) > maxMessagesPerRequest)
      refuse(`at most ${maxMessagesPerRequest} messages at a time, counting a message once for each of its channels`)
    send(parsed, messages, formatBatchResponse)
  } catch (error) {
    // Count the batch's channels before looking for its invalid messages, and skip the search if there are too many
    // channels. The client must split such a batch anyway, and the search could take half a million permission checks.
    const channelCount = items.reduce((sum, each) => sum + countChannels(each), 0)
    const isAboutContent = error instanceof NodeError && !error.limit
    if (isAboutContent && channelCount <= maxMessagesPerRequest)
      error.errors = findErrors(items, publishContext, parsed.grant ?? request.identity)
    throw error
  }
}

/** Passes the messages to the core, with the request's options for acknowledgement. */
const send = ({ request, grant, item }: ParsedPublish, messages: NewMessage[], format: PublishFormat): void => {
  const { min_replicas: minReplicas = 1 } = item
  const isPresence = kindOf(messages[0]?.tenant ?? '') === 'leases'
  request.publish({
    messages,
    minReplicas,
    grant,
    format: isPresence ? withVersions(format) : format,
  })
}
