import { isUtf8 } from 'node:buffer'
import { hash } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'
import { isLeaseDatabase, isPresenceName, joinNames } from '../core/channels/names.js'
import { BusError } from '../core/errors.js'
import type { Claim, NewMessage, Unfinished } from '../core/log/record.js'
import { detachString } from '../core/log/record-store.js'
import type { BusRequest, PublishFormat } from '../http/bus-request.js'
import type { HttpOptions } from '../http/limits.js'
import {
  checkChannel,
  checkKey,
  Fields,
  isNull,
  refuse,
  secondsOf,
  textOf,
  textOrNone,
  wholeOf,
  wrongType,
} from '../json/fields.js'
import { bodyOf } from '../json/latin1.js'
import type { JsonReader } from '../json/reader.js'
import { channelsOf } from './subscribing.js'
import { traceparentOf } from './traceparent.js'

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

const digestOf = (channel: string, { head, tail }: Message): number => {
  const hex = hash('sha256', `${channel}\0${head}${tail}`)
  return Number.parseInt(hex.slice(0, 8), 16) >>> 1
}

/** What all messages of a request have in common. */
export interface Source {
  readonly options: HttpOptions
  readonly database: string
  /** The subject of the publisher's token. */
  readonly subject?: string | undefined
  /** The attribute that names the subject to subscribers, if the token asks for that. */
  readonly sender?: string | undefined
}

export const sourceOf = ({ context, database, identity }: BusRequest): Source => ({
  options: context.options,
  database,
  subject: identity.subject,
  sender: identity.isSender ? `,"sender":${bodyOf(JSON.stringify(identity.subject))}` : undefined,
})

/** Names up to these lengths are kept as they are. A subject appears in the log when its keys are evicted. */
const literalMax = { key: 16, subject: 64 }

/** Returns a name that takes little memory. No client can send a name with the control character that marks a hash. */
const shorten = (name: string, lengthMax: number): string =>
  detachString(
    name.length <= lengthMax && /^[ -~]+$/.test(name)
      ? name
      : `\u0001${hash('sha256', name, 'base64url').slice(0, 15)}`,
  )

/** Each subject has keys of its own. Otherwise a client could block the messages of others, or find out about them. */
export const createClaim = (
  { subject }: Pick<Source, 'subject'>,
  key: string,
  digest?: number,
  settled?: number,
): Claim => ({
  subject: subject === undefined ? '' : shorten(subject, literalMax.subject),
  key: shorten(key, literalMax.key),
  digest,
  settled,
})

/** The key of one message of a producer, as an `UnknownOutcomeError` of the libraries gives it. */
const producerKey = /^carillon:([\w-]{16,64}):(\d{1,15})$/

/** What the request as a whole says about its messages. */
export interface Defaults {
  readonly traceparent?: string | undefined
  /** For messages without a key. `number` is that of the next one. */
  readonly producer?: { readonly claim: Claim; number: number } | undefined
}

export interface Item {
  channel?: string | undefined
  channels?: readonly string[] | undefined
  message?: Message | undefined
  /** Has priority over the id in the message. */
  key?: string | undefined
  traceparent?: string | undefined
  /** In seconds. */
  ttl?: number | undefined
}

const checkPublishable = (channel: string): string => {
  if (!isPresenceName(channel)) return channel
  throw new BusError('bad_channel', 'only nodes publish messages to presence: channels; members send state or leave')
}

const channelOf = ({ channel, channels }: Item): string | undefined => {
  if (!channels) return channel && checkPublishable(channel)
  if (channel !== undefined) refuse('either channel or channels')
  return channels.length > 0
    ? joinNames(channels.map(checkPublishable))
    : refuse('channels must name at least one channel')
}

/** A day: no node keeps a message longer. */
const ttlMaxSeconds = 86_400

const ttlOf = (reader: JsonReader): number | undefined => {
  if (isNull(reader)) return undefined
  const seconds = secondsOf(reader, 'ttl')
  return seconds > 0 && seconds <= ttlMaxSeconds
    ? seconds
    : refuse(`ttl must be above 0 and at most ${ttlMaxSeconds} seconds`)
}

/** Creates a message for the core. Throws BusError if a part is missing. */
export const toNewMessage = (item: Item, source: Source, defaults: Defaults = {}): NewMessage => {
  const { message, key, traceparent, ttl } = item
  const channel = isLeaseDatabase(source.database) ? item.channel : channelOf(item)
  if (channel === undefined || message === undefined) return refuse('channel and message are needed')
  const { database, options, sender } = source
  const { producer } = defaults
  const { head, tail, ownId } = message
  const newMessage: Unfinished<NewMessage> = { database, channel, head, tail }
  const givenKey = producer ? key : (key ?? ownId)
  if (givenKey !== undefined) {
    const [, id, number] = producerKey.exec(checkKey(givenKey, options)) ?? []
    newMessage.claim = id ? createClaim(source, id) : createClaim(source, givenKey, digestOf(channel, message))
    if (id) newMessage.number = Number(number)
  } else if (producer) {
    newMessage.claim = producer.claim
    newMessage.number = producer.number++
  }
  const trace = traceparent ?? defaults.traceparent
  if (trace !== undefined) newMessage.attributes = detachString(`,"traceparent":"${trace}"${sender ?? ''}`)
  else if (sender !== undefined) newMessage.attributes = sender
  if (ttl !== undefined) newMessage.ttlMs = Math.ceil(ttl * 1000)
  return newMessage
}

export const itemReaders = {
  channel: (reader: JsonReader, { options }: Source) => checkChannel(textOf(reader, 'channel'), options),
  message: (reader: JsonReader, { options }: Source) => readMessage(reader, options.bodyBytes),
  key: (reader: JsonReader): string | undefined => textOf(reader, 'key'),
  // An invalid value is ignored, as in a header.
  traceparent: (reader: JsonReader) => traceparentOf(textOrNone(reader)),
  channels: (reader: JsonReader, { options }: Source): readonly string[] | undefined => channelsOf(reader, options),
  ttl: ttlOf,
}

export const itemFields = new Fields<Required<Item>, Source>(itemReaders)

/** Returns the header `Idempotency-Key`. node:http decodes headers as latin1, but keys are UTF-8, as in a body. */
export const headerKey = (headers: IncomingHttpHeaders): string | undefined => {
  const given = headers['idempotency-key']
  if (given === undefined) return undefined
  const bytes = Buffer.from(String(given), 'latin1')
  if (!isUtf8(bytes)) throw new BusError('bad_key', 'the Idempotency-Key is not UTF-8')
  return bytes.toString()
}

/** The response to a publish of one message. Ids are ASCII, so its characters are bytes. */
export const publishedOne: PublishFormat = ({ ids, copies, duplicates }) =>
  `{"message_id":"${ids[0]}","copies":${copies}${duplicates[0] ? ',"duplicate":true' : ''}}`

const copiesMax = 1024

export const minCopiesOf = (reader: JsonReader): number => wholeOf(reader, 'min_copies', { min: 1, max: copiesMax })
