import type { ByteString } from '../../../shared/byte-string.js'
import type { HttpOptions } from '../../http/limits.js'
import { checkChannel } from '../../http/names.js'
import type { Route } from '../../http/request.js'
import {
  Fields,
  isNull,
  readInteger,
  readString,
  readStringOrInteger,
  readStringOrNone,
  refuse,
} from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import {
  createPublishContext,
  formatPublishResponse,
  readHeaderKey,
  readMinReplicas,
  toNewMessage,
} from '../publishing.js'
import { readChannels } from '../subscribing.js'
import { parseTraceparent } from '../traceparent.js'
import { beginPoll } from './poll.js'

export const trytonFields = new Fields(
  {
    // Like trytond, accept a single channel name instead of a list.
    channels: (reader: JsonReader, options: HttpOptions) =>
      reader.kind === 'string' ? [checkChannel(reader.string(), options)] : readChannels(reader, options),
    last_message: readStringOrNone,
  },
  { isLenient: true },
)

/**
 * Handles the long poll of Tryton's clients at `POST /{tenant}/bus`. A poll without channels is refused, because an
 * immediate empty response would make the client poll in a tight loop.
 */
export const pollForTryton: Route['handle'] = (request, body) => {
  const { channels = [], last_message: lastId } = trytonFields.readBody(body, request.context.options)
  beginPoll(request, { channels: request.authorizeChannels(channels) }, lastId)
}

/** Reads a JSON string and returns its source text, including quotes and escapes. */
const readSpan = (reader: JsonReader, name: string): ByteString => {
  const from = reader.at
  readString(reader, name)
  return reader.copy(from, reader.at)
}

/**
 * Reads the id of a user or client as a string. It may be given as a number, because Tryton's user ids are integers.
 */
const readId = (reader: JsonReader, name: string): string => String(readStringOrInteger(reader, name))

/** The fields of a notification request. `null` counts as missing, because Python clients send it for absent values. */
export const notifyFields = new Fields({
  title: (reader: JsonReader) => readSpan(reader, 'title'),
  body: (reader: JsonReader) => (isNull(reader) ? 'null' : readSpan(reader, 'body')),
  priority: (reader: JsonReader) => (isNull(reader) ? 1 : readInteger(reader, 'priority', { min: 0, max: 3 })),
  user: (reader: JsonReader) => (isNull(reader) ? undefined : readId(reader, 'user')),
  client: (reader: JsonReader) => (isNull(reader) ? undefined : readId(reader, 'client')),
  min_replicas: (reader: JsonReader) => (isNull(reader) ? 1 : readMinReplicas(reader)),
})

/** Handles `POST /{tenant}/bus/notify`, which publishes a notification that Tryton's clients show to the user. */
export const notify: Route['handle'] = (request, body) => {
  const context = createPublishContext(request)
  const fields = notifyFields.readBody(body, context)
  const { title, body: text = 'null', priority = 1, user, client, min_replicas: minReplicas = 1 } = fields
  if (title === undefined) return refuse('title is needed')
  if (client === undefined && user === undefined) return refuse('user or client is required')

  const channel = checkChannel(client === undefined ? `user:${user}` : `client:${client}`, context.options)
  const tail = `"type":"notification","title":${title},"body":${text},"priority":${priority}}`
  const message = { head: '', tail, ownId: undefined }
  const key = readHeaderKey(request.headers)
  const traceparent = parseTraceparent(request.headers.traceparent)
  const newMessage = toNewMessage({ channel, message, key }, context, { traceparent })
  request.publish({ messages: [newMessage], minReplicas, format: formatPublishResponse })
}

export const busPath = '/{tenant}/bus'

/**
 * The path of the bus as trytond accepts it: with repeated slashes and percent-encoded letters. Tryton's desktop
 * clients 6.6 to 7.6 request `/tryton//bus`.
 */
const busAlias = /^\/+([^/]+)\/+(?:b|%62)(?:u|%75)(?:s|%73)$/

const methods = ['POST']

/** The routes for Tryton's clients and servers. */
export const trytonRoutes: readonly Route[] = [
  {
    path: busPath,
    alias: busAlias,
    methods,
    permission: 'subscribe',
    bodyLimit: 'maxMessageBytes',
    parameters: 'any',
    handle: pollForTryton,
  },
  { path: '/{tenant}/bus/notify', methods, permission: 'publish', bodyLimit: 'maxMessageBytes', handle: notify },
]
