import type { IncomingMessage } from 'node:http'
import { endText, headText } from '../../api/poll.js'
import type { Answer } from '../../core/protocol.js'
import { bodyOf } from '../../json/latin1.js'
import { type Body, framed, RopeBuilder } from '../../runtime/rope.js'
import type { HttpOptions } from '../limits.js'
import { LastResult } from '../response.js'
import type { Format } from './stream.js'

const newline = /\r\n|\r|\n/g

/** A JSON message may contain line ends between its parts. Each line of an event needs its own `data:` field. */
const dataOf = (text: string): string => text.replace(newline, '\ndata: ')

/**
 * The id is the last field. Some clients remember an id as soon as they read its line. If the connection breaks off
 * before the rest of the event, they would never get that event.
 */
const endOf = (id: string | undefined): string => (id === undefined ? '\n\n' : `\nid: ${id}\n\n`)

const event = (type: string, id: string | undefined, data: object): string =>
  `event: ${type}\ndata: ${JSON.stringify(data)}${endOf(id)}`

/**
 * Returns when a client should reconnect. It is random, so that the clients of a stopping node do not all reconnect at
 * once.
 */
export const reconnectMs = ({ retryMs }: Pick<HttpOptions, 'retryMs'>): number =>
  Math.round(retryMs * (1 + Math.random()))

/** The first event, with the start position. */
export const positionEvent = (cursor: string, retryMs: number): Body =>
  `retry: ${retryMs}\n${event('position', cursor, { cursor })}`

/** The last event, which tells why the stream ends. */
export const endEvent = (error: object, retryMs: number): string =>
  bodyOf(`retry: ${retryMs}\n${event('end', undefined, error)}`)

/** The events of a response. A gap before messages has no id, so a client that loses the connection there hears of it again. */
const eventsOf = ({ messages, cursor, gap }: Answer): Body => {
  const builder = new RopeBuilder()
  if (gap) builder.add(event('gap', messages.length > 0 ? undefined : cursor, { gap: true, ...gap }))
  for (const message of messages) {
    builder.add(`data: {${dataOf(headText(message))}`)
    builder.add(dataOf(message.tail))
    builder.add(`${endText(message)}${endOf(message.id)}`)
  }
  return builder.end()
}

/**
 * A cursor that moved comes with an event, since some clients ignore an id without data. Otherwise a comment shows that the
 * stream is alive. No empty line follows it: several clients take that for an empty message.
 */
const beatOf = (cursor: string, moved: boolean): Body => (moved ? event('heartbeat', cursor, { cursor }) : ':\n')

/** HTTP/1.0 has no chunks. PHP asks for a closed connection, and holds back events that come in chunks. */
export const isPlain = ({ httpVersion, headers }: IncomingMessage): boolean =>
  httpVersion === '1.0' || /\bclose\b/i.test(headers.connection ?? '')

/**
 * Headers for a stream that is broken off. With `Connection: close` the `fetch` of Node 20 takes chunks that break off
 * for a complete answer.
 */
export const framingFor = (request: IncomingMessage): readonly string[] =>
  isPlain(request) ? ['Connection', 'close'] : ['Transfer-Encoding', 'chunked']

interface EventFormat extends Format {
  /** Frames one or more events for sending. */
  wrap(events: Body): Body
}

const events = new LastResult(eventsOf)

const formatWith = (wrap: EventFormat['wrap']): EventFormat => {
  const wrapped = new LastResult((answer: Answer) => wrap(events.of(answer)))
  return { answer: (answer) => wrapped.of(answer), heartbeat: (cursor, moved) => wrap(beatOf(cursor, moved)), wrap }
}

/** The stream ends with the connection. */
const plainEvents = formatWith((body) => body)

/**
 * For HTTP/1.1, in chunks. The last chunk never comes: a client must know that the stream was broken off. Some clients
 * do not reconnect after a complete answer.
 */
const chunkedEvents = formatWith((body) => framed(`${body.length.toString(16)}\r\n`, body, '\r\n'))

export const formatFor = (request: IncomingMessage): EventFormat => (isPlain(request) ? plainEvents : chunkedEvents)
