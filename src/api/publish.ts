import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'
import { BusError } from '../core/errors.js'
import type { NewMessage, Unfinished } from '../core/log/record.js'
import { detachString } from '../core/log/record-store.js'
import { traceparentOf } from '../core/log/traceparent.js'
import type { Outcome } from '../core/protocol.js'
import type { HttpOptions } from '../http/limits.js'
import {
  checkChannel,
  checkKey,
  Fields,
  isNull,
  refuse,
  textOf,
  textOrNone,
  wholeOf,
  wrongType,
} from '../json/fields.js'
import { JsonReader } from '../json/reader.js'
import type { Action, ApiRequest, PublishFormat } from './request.js'

const copiesMax = 1024

/** A message, and the id that its publisher gave it. */
export interface Message extends Pick<NewMessage, 'head' | 'tail'> {
  readonly ownId: string | undefined
}

const ownIdOf = (reader: JsonReader): string | undefined => {
  if (isNull(reader)) return undefined
  if (reader.kind === 'string') return reader.string()
  reader.skip()
  throw new BusError('bad_key', 'message_id is an idempotency key, so it must be a string')
}

/**
 * Reads a message. Its bytes stay unchanged, except for the member `message_id`. The bytes are valid during the
 * current step only; `detachMessage` copies them.
 */
export const readMessage = (reader: JsonReader, bytesMax: number): Message => {
  if (reader.kind !== 'object') wrongType(reader, 'message must be an object')
  const { at: start } = reader
  let ownId: string | undefined
  let cut: readonly [from: number, to: number] | undefined
  reader.open()
  let members = 0
  for (; reader.nextMember(); members++) {
    if (!reader.keyIs('message_id')) {
      reader.skip()
      continue
    }
    if (cut) refuse('message has message_id twice')
    const { from } = reader
    ownId = ownIdOf(reader)
    cut = [from, reader.at]
  }
  const end = reader.at
  if (end - start > bytesMax) throw new BusError('too_large', `a message is at most ${bytesMax} bytes`)
  if (!cut) return { head: members > 0 ? '' : '{"message_id":', tail: reader.piece(start + 1, end), ownId }
  const head = `${reader.own(start, cut[0])}"message_id":`
  return { head, tail: reader.piece(cut[1], end), ownId }
}

const digestOf = (channel: string, { head, tail }: Message): string => {
  const hash = createHash('sha256').update(channel).update('\0').update(head, 'latin1')
  const whole = typeof tail === 'string' ? hash.update(tail, 'latin1') : hash.update(tail.bytes)
  return whole.digest('base64url').slice(0, 16)
}

/** What all messages of a request have in common. */
interface Source {
  readonly options: HttpOptions
  readonly database: string
  /** Counts for messages without their own. */
  readonly traceparent?: string | undefined
  /** The subject of the publisher's token. */
  readonly subject?: string | undefined
}

export const sourceOf = ({ context, database, headers, identity }: ApiRequest): Source => ({
  options: context.options,
  database,
  traceparent: traceparentOf(headers.traceparent),
  subject: identity.subject,
})

/** No client can send a key that begins with this character. */
const ownMark = '\u0001'

/**
 * Gives each subject idempotency keys of its own, the same on every node. Otherwise a client could block the keys of
 * others, or find out that they are in use. Clients without a subject share theirs.
 */
const ownKeyOf = (key: string, subject: string | undefined): string =>
  subject === undefined
    ? key
    : ownMark + createHash('sha256').update(subject).update('\0').update(key).digest('base64url')

interface Item {
  channel?: string | undefined
  message?: Message | undefined
  /** Has priority over the id in the message. */
  key?: string | undefined
  traceparent?: string | undefined
}

/** Creates a message for the core. Throws BusError if a part is missing. */
export const toNewMessage = ({ channel, message, key, traceparent }: Item, source: Source): NewMessage => {
  if (channel === undefined || message === undefined) return refuse('channel and message are needed')
  const { database, options, subject } = source
  const { head, tail, ownId } = message
  const newMessage: Unfinished<NewMessage> = { database, channel, head, tail }
  const givenKey = key ?? ownId
  if (givenKey !== undefined) {
    newMessage.key = ownKeyOf(detachString(checkKey(givenKey, options)), subject)
    newMessage.digest = digestOf(channel, message)
  }
  const trace = traceparent ?? source.traceparent
  if (trace !== undefined) newMessage.traceparent = trace
  return newMessage
}

const itemReaders = {
  channel: (reader: JsonReader, { options }: Source) => checkChannel(textOf(reader, 'channel'), options),
  message: (reader: JsonReader, { options }: Source) => readMessage(reader, options.bodyBytes),
  key: (reader: JsonReader): string | undefined => textOf(reader, 'key'),
  // An invalid value is ignored, as in a header.
  traceparent: (reader: JsonReader) => traceparentOf(textOrNone(reader)),
}

export const itemFields = new Fields<Required<Item>, Source>(itemReaders)

const toNewMessages = (reader: JsonReader, source: Source): readonly NewMessage[] => {
  const { messagesPerRequest } = source.options
  if (reader.kind !== 'array') wrongType(reader, 'messages must be a list')
  const messages: NewMessage[] = []
  const item: Item = {}
  reader.open()
  while (reader.nextItem()) {
    if (messages.length === messagesPerRequest) refuse(`at most ${messagesPerRequest} messages at a time`)
    item.channel = undefined
    item.message = undefined
    item.key = undefined
    item.traceparent = undefined
    itemFields.read(reader, 'each of messages', source, item)
    messages.push(toNewMessage(item, source))
  }
  return messages.length > 0 ? messages : refuse('messages must hold one at least')
}

const ackOf = (reader: JsonReader): 'all' | 'local' => {
  const ack = textOf(reader, 'ack')
  return ack === 'all' || ack === 'local' ? ack : refuse('ack must be "all" or "local"')
}

export const publishFields = new Fields({
  ...itemReaders,
  messages: toNewMessages,
  ack: ackOf,
  min_copies: (reader: JsonReader) => wholeOf(reader, 'min_copies', { min: 1, max: copiesMax }),
})

/** Returns the header `Idempotency-Key`. Node:http decodes headers as latin1, but keys are UTF-8, as in a body. */
export const headerKey = (headers: IncomingHttpHeaders): string | undefined => {
  const given = headers['idempotency-key']
  if (given === undefined) return undefined
  const bytes = Buffer.from(String(given), 'latin1')
  if (!isUtf8(bytes)) throw new BusError('bad_key', 'the Idempotency-Key is not UTF-8')
  return bytes.toString()
}

/** Reads one message and its channel, without a request. */
export const readNewMessage = (body: Buffer, database: string, options: HttpOptions): NewMessage => {
  const source = { options, database }
  return toNewMessage(itemFields.readBody(new JsonReader(body, options), source), source)
}

/** `POST /{database}/bus/publish`, and `publish` on a WebSocket. The response follows when the core has an outcome. */
export const publish: Action = (request, body) => {
  const source = sourceOf(request)
  const item = publishFields.readBody(body, source)
  const { messages, ack = 'all', min_copies: minCopies = 1 } = item
  const header = headerKey(request.headers)
  if (messages) {
    if (item.channel !== undefined || item.message || item.key !== undefined)
      refuse('either messages, or channel and message')
    if (header !== undefined) {
      throw new BusError('bad_key', 'an Idempotency-Key stands for one message: give each of messages its own key')
    }
    request.publish({ messages: messages, ack, minCopies, format: 'many' })
    return
  }
  if (header !== undefined && item.key !== undefined && item.key !== header) {
    throw new BusError('bad_key', 'key and the Idempotency-Key header differ')
  }
  item.key ??= header
  request.publish({ messages: [toNewMessage(item, source)], ack, minCopies, format: 'one' })
}

const duplicatesText = (duplicates: readonly boolean[]): string => {
  if (!duplicates.includes(true)) return ''
  const indexes = duplicates.flatMap((isDuplicate, i) => (isDuplicate ? [i] : []))
  return `,"duplicates":${JSON.stringify(indexes)}`
}

/** Returns the body of the response to a publish. Ids are ASCII, so its characters are bytes. */
export const publishedBody = (
  format: PublishFormat,
  { ids, copies, duplicates }: Extract<Outcome, { ok: true }>,
): string => {
  if (format === 'many') return `{"message_ids":["${ids.join('","')}"],"copies":${copies}${duplicatesText(duplicates)}}`
  const duplicate = duplicates[0] ? ',"duplicate":true' : ''
  return `{"message_id":"${ids[0]}","copies":${copies}${duplicate}}`
}
