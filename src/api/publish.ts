import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import type { IncomingHttpHeaders } from 'node:http'
import { EngineError } from '../core/errors.js'
import type { NewMessage, Unfinished } from '../core/log/record.js'
import { detachString } from '../core/log/store/entry.js'
import { traceparentOf } from '../core/log/traceparent.js'
import type { Outcome } from '../core/protocol.js'
import { checkChannel, checkKey, Fields, isNull, misfit, refuse, textOf, textOrNone, wholeOf } from '../json/fields.js'
import { JsonReader } from '../json/reader.js'
import type { HttpOptions } from './limits.js'
import type { Action, ApiRequest, PublishFormat } from './request.js'

const copiesMax = 1024

/** A message, and the id that its publisher gave it. */
export interface Message extends Pick<NewMessage, 'head' | 'tail'> {
  readonly ownId: string | undefined
}

const ownIdOf = (scan: JsonReader): string | undefined => {
  if (isNull(scan)) return undefined
  if (scan.kind === 'string') return scan.string()
  scan.skip()
  throw new EngineError('bad_key', 'message_id is an idempotency key, so it must be a string')
}

/**
 * Reads a message. Its bytes stay unchanged, except for the member `message_id`. The bytes are valid during the
 * current step only; `detachMessage` copies them.
 */
export const readMessage = (scan: JsonReader, bytesMax: number): Message => {
  if (scan.kind !== 'object') misfit(scan, 'message must be an object')
  const { at: start } = scan
  let ownId: string | undefined
  let cut: readonly [from: number, to: number] | undefined
  scan.open()
  let members = 0
  for (; scan.nextMember(); members++) {
    if (!scan.keyIs('message_id')) {
      scan.skip()
      continue
    }
    if (cut) refuse('message has message_id twice')
    const { from } = scan
    ownId = ownIdOf(scan)
    cut = [from, scan.at]
  }
  const end = scan.at
  if (end - start > bytesMax) throw new EngineError('too_large', `a message is at most ${bytesMax} bytes`)
  if (!cut) return { head: members > 0 ? '' : '{"message_id":', tail: scan.piece(start + 1, end), ownId }
  const head = `${scan.own(start, cut[0])}"message_id":`
  return { head, tail: scan.piece(cut[1], end), ownId }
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

/** Creates a message for the core. Throws EngineError if a part is missing. */
export const draftOf = ({ channel, message, key, traceparent }: Item, source: Source): NewMessage => {
  if (channel === undefined || message === undefined) return refuse('channel and message are needed')
  const { database, options, subject } = source
  const { head, tail, ownId } = message
  const draft: Unfinished<NewMessage> = { database, channel, head, tail }
  const givenKey = key ?? ownId
  if (givenKey !== undefined) {
    draft.key = ownKeyOf(detachString(checkKey(givenKey, options)), subject)
    draft.digest = digestOf(channel, message)
  }
  const trace = traceparent ?? source.traceparent
  if (trace !== undefined) draft.traceparent = trace
  return draft
}

const itemReaders = {
  channel: (scan: JsonReader, { options }: Source) => checkChannel(textOf(scan, 'channel'), options),
  message: (scan: JsonReader, { options }: Source) => readMessage(scan, options.bodyBytes),
  key: (scan: JsonReader): string | undefined => textOf(scan, 'key'),
  // An invalid value is ignored, as in a header.
  traceparent: (scan: JsonReader) => traceparentOf(textOrNone(scan)),
}

export const itemFields = new Fields<Required<Item>, Source>(itemReaders)

const draftsOf = (scan: JsonReader, source: Source): readonly NewMessage[] => {
  const { messagesPerRequest } = source.options
  if (scan.kind !== 'array') misfit(scan, 'messages must be a list')
  const drafts: NewMessage[] = []
  const item: Item = {}
  scan.open()
  while (scan.nextItem()) {
    if (drafts.length === messagesPerRequest) refuse(`at most ${messagesPerRequest} messages at a time`)
    item.channel = undefined
    item.message = undefined
    item.key = undefined
    item.traceparent = undefined
    itemFields.read(scan, 'each of messages', source, item)
    drafts.push(draftOf(item, source))
  }
  return drafts.length > 0 ? drafts : refuse('messages must hold one at least')
}

const ackOf = (scan: JsonReader): 'all' | 'local' => {
  const ack = textOf(scan, 'ack')
  return ack === 'all' || ack === 'local' ? ack : refuse('ack must be "all" or "local"')
}

export const publishFields = new Fields({
  ...itemReaders,
  messages: draftsOf,
  ack: ackOf,
  min_copies: (scan: JsonReader) => wholeOf(scan, 'min_copies', { min: 1, max: copiesMax }),
})

/** Returns the header `Idempotency-Key`. Node:http decodes headers as latin1, but keys are UTF-8, as in a body. */
export const headerKey = (headers: IncomingHttpHeaders): string | undefined => {
  const given = headers['idempotency-key']
  if (given === undefined) return undefined
  const bytes = Buffer.from(String(given), 'latin1')
  if (!isUtf8(bytes)) throw new EngineError('bad_key', 'the Idempotency-Key is not UTF-8')
  return bytes.toString()
}

/** Reads one message and its channel, without a request. */
export const readDraft = (body: Buffer, database: string, options: HttpOptions): NewMessage => {
  const source = { options, database }
  return draftOf(itemFields.readBody(new JsonReader(body, options), source), source)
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
      throw new EngineError('bad_key', 'an Idempotency-Key stands for one message: give each of messages its own key')
    }
    request.publish({ drafts: messages, ack, minCopies, format: 'many' })
    return
  }
  if (header !== undefined && item.key !== undefined && item.key !== header) {
    throw new EngineError('bad_key', 'key and the Idempotency-Key header differ')
  }
  item.key ??= header
  request.publish({ drafts: [draftOf(item, source)], ack, minCopies, format: 'one' })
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
