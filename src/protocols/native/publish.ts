import type { IncomingHttpHeaders } from 'node:http'
import { BusError } from '../../core/errors.js'
import type { NewMessage } from '../../core/log/record.js'
import { type BusRequest, countOf, type PublishFormat } from '../../http/request.js'
import { Fields, refuse, textOf, wrongType } from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import {
  headerKey,
  type Item,
  itemFields,
  itemReaders,
  minCopiesOf,
  publishedOne,
  type Source,
  sourceOf,
  toNewMessage,
} from '../publishing.js'

const toNewMessages = (reader: JsonReader, source: Source): readonly NewMessage[] => {
  const { messagesPerRequest } = source.options
  if (reader.kind !== 'array') wrongType(reader, 'messages must be a list')
  const messages: NewMessage[] = []
  const item: Item = {}
  reader.open()
  while (reader.nextItem()) {
    if (messages.length === messagesPerRequest) refuse(`at most ${messagesPerRequest} messages at a time`)
    item.channel = undefined
    item.channels = undefined
    item.message = undefined
    item.key = undefined
    item.traceparent = undefined
    item.ttl = undefined
    itemFields.read(reader, 'each of messages', source, item)
    messages.push(toNewMessage(item, source))
  }
  if (countOf(messages) > messagesPerRequest)
    refuse(`at most ${messagesPerRequest} messages at a time, counting each channel of each`)
  return messages.length > 0 ? messages : refuse('messages must hold at least one message')
}

const ackOf = (reader: JsonReader): 'all' | 'local' => {
  const ack = textOf(reader, 'ack')
  return ack === 'all' || ack === 'local' ? ack : refuse('ack must be "all" or "local"')
}

export const publishFields = new Fields({
  ...itemReaders,
  messages: toNewMessages,
  ack: ackOf,
  min_copies: minCopiesOf,
})

const publishedMany: PublishFormat = ({ ids, copies, duplicates }) => {
  const known = `"message_ids":["${ids.join('","')}"],"copies":${copies}`
  if (!duplicates.includes(true)) return `{${known}}`
  return `{${known},"duplicates":[${duplicates.flatMap((isDuplicate, i) => (isDuplicate ? [i] : []))}]}`
}

/** `POST /{database}/bus/publish`, and `publish` on a WebSocket. The response follows when the core has an outcome. */
export const publish = (
  request: BusRequest,
  body: JsonReader,
  headers: IncomingHttpHeaders = request.headers,
): void => {
  const source = sourceOf(request, headers)
  const item = publishFields.readBody(body, source)
  const { messages, ack = 'all', min_copies: minCopies = 1 } = item
  const header = headerKey(headers)
  if (ack === 'local' && minCopies > 1) refuse('ack "local" waits for one copy only: leave out ack or min_copies')
  if (messages) {
    if (item.channel !== undefined || item.channels || item.message || item.key !== undefined)
      refuse('either messages, or channel and message')
    if (item.ttl !== undefined) refuse('ttl is for one message: give it to each of messages')
    if (header !== undefined) {
      throw new BusError('bad_key', 'an Idempotency-Key is for one message: give each of messages its own key')
    }
    request.publish({ messages, ack, minCopies, format: publishedMany })
    return
  }
  if (header !== undefined && item.key !== undefined && item.key !== header) {
    throw new BusError('bad_key', 'key and the Idempotency-Key header differ')
  }
  item.key ??= header
  request.publish({ messages: [toNewMessage(item, source)], ack, minCopies, format: publishedOne })
}
