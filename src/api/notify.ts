import { checkChannel, Fields, isNull, refuse, textOf, wholeOf, wrongType } from '../json/fields.js'
import type { JsonReader } from '../json/reader.js'
import { headerKey, sourceOf, toNewMessage } from './publish.js'
import type { Action } from './request.js'

/** Returns the string as it was sent, including quotes and escapes, as latin1. */
const spanOf = (reader: JsonReader, name: string): string => {
  const from = reader.at
  textOf(reader, name)
  return reader.own(from, reader.at)
}

/** Reads an id. Users of Tryton have numbers. */
const idOf = (reader: JsonReader, name: string): string => {
  if (reader.kind === 'string') return reader.string()
  if (reader.kind !== 'number') wrongType(reader, `${name} must be a string or a whole number`)
  return String(wholeOf(reader, name, { min: 0, max: Number.MAX_SAFE_INTEGER }))
}

/** Python clients send null for missing values, so null counts as missing. */
export const notifyFields = new Fields({
  title: (reader: JsonReader) => spanOf(reader, 'title'),
  body: (reader: JsonReader) => (isNull(reader) ? 'null' : spanOf(reader, 'body')),
  priority: (reader: JsonReader) => (isNull(reader) ? 1 : wholeOf(reader, 'priority', { min: 0, max: 3 })),
  user: (reader: JsonReader) => (isNull(reader) ? undefined : idOf(reader, 'user')),
  client: (reader: JsonReader) => (isNull(reader) ? undefined : idOf(reader, 'client')),
})

/** `POST /{database}/bus/notify`: the notification that Tryton's clients show. */
export const notify: Action = (request, body) => {
  const source = sourceOf(request)
  const { title, body: text = 'null', priority = 1, user, client } = notifyFields.readBody(body, source)
  if (title === undefined) return refuse('title is needed')
  if (client === undefined && user === undefined) return refuse('user or client is needed')
  const channel = checkChannel(client === undefined ? `user:${user}` : `client:${client}`, source.options)
  const tail = `"type":"notification","title":${title},"body":${text},"priority":${priority}}`
  const message = { head: '', tail, ownId: undefined }
  const newMessage = toNewMessage({ channel, message, key: headerKey(request.headers) }, source)
  request.publish({ messages: [newMessage], ack: 'all', minCopies: 1, format: 'one' })
}
