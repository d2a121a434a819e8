import type { Answer } from '../../core/protocol.js'
import type { HttpOptions } from '../../http/limits.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { headerList, LastResult } from '../../http/response.js'
import { type ResponseFormat, ResponseStream, streamHead } from '../../http/response-stream.js'
import { fromText, type Streams } from '../../http/stream.js'
import { Fields, refuse } from '../../json/fields.js'
import { type Body, framed, RopeBuilder } from '../../runtime/rope.js'
import { authorize, endText, headText } from '../subscribing.js'
import { readQuery } from './poll.js'
import { Frames, promisesToResume, Subscriptions, subscriptionsOf } from './subscriptions.js'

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

/** Says when a client should reconnect. It is random, so the clients of a stopping node do not all reconnect at once. */
const retryLine = ({ retryMs }: HttpOptions): string => `retry: ${Math.round(retryMs * (1 + Math.random()))}\n`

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
const heartbeatOf = (cursor: string, moved: boolean): Body => (moved ? event('heartbeat', cursor, { cursor }) : ':\n')

/** Tells proxies to pass on each event at once. */
const eventHeaders = headerList({
  'Content-Type': 'text/event-stream; charset=utf-8',
  'Cache-Control': 'no-cache, no-transform',
  'X-Accel-Buffering': 'no',
})

interface EventFormat extends ResponseFormat {
  /** For many subscriptions: each frame is the data of one event. */
  readonly frames: Frames
}

const events = new LastResult(eventsOf)

/** `wrap` frames one or more events for sending. */
const formatWith = (framing: readonly string[], wrap: (events: Body) => Body): EventFormat => {
  const wrapped = new LastResult((answer: Answer) => wrap(events.of(answer)))
  const frames = new Frames({
    add(builder, before, middle, after) {
      builder.add(`data: ${dataOf(before)}`)
      builder.add(dataOf(middle))
      builder.add(`${after}\n\n`)
    },
    wrap,
  })
  return {
    headers: [...eventHeaders, ...framing],
    started: (cursor, options) => wrap(retryLine(options) + event('position', cursor, { cursor })),
    answer: (answer) => wrapped.of(answer),
    caughtUp: (cursor) => wrap(event('caught_up', cursor, { cursor })),
    heartbeat: (cursor, moved) => wrap(heartbeatOf(cursor, moved)),
    end: ({ body }, options) => wrap(`${retryLine(options)}event: end\ndata: ${body || '{}'}\n\n`),
    frames,
  }
}

/** The stream ends with the connection. */
const plainEvents = formatWith(['Connection', 'close'], (body) => body)

/**
 * For HTTP/1.1, in chunks. The last chunk never comes: a client must know that the stream was broken off. Some clients
 * do not reconnect after a complete answer. With `Connection: close`, the `fetch` of Node.js 20 would take it for one.
 */
const chunkedEvents = formatWith(['Transfer-Encoding', 'chunked'], (body) =>
  framed(`${body.length.toString(16)}\r\n`, body, '\r\n'),
)

/** HTTP/1.0 has no chunks. PHP asks for a closed connection, and holds back events that come in chunks. */
const formatFor = ({ head }: HttpRequest): EventFormat => (head.isHttp10 || head.isLast ? plainEvents : chunkedEvents)

/** An `EventSource` says so by its header `Accept`, and reconnects by itself. A program such as curl does neither. */
const isEventSource = ({ head, headers }: HttpRequest): boolean =>
  head.method === 'GET' && /\btext\/event-stream\b/i.test(headers.accept ?? '')

/**
 * Returns a temporary refusal as an event stream that breaks off after one event. An EventSource never reconnects
 * after an error status; after a stream that breaks off it does. A proxy that handles the status for it adds `resumes=1`.
 */
const formatRefusal: Route['formatRefusal'] = (request, refusal) => {
  const isTemporary = refusal.status === 429 || refusal.status === 503
  if (!isTemporary || !isEventSource(request) || promisesToResume(request)) return undefined
  const format = formatFor(request)
  return framed(streamHead(request, format), format.end(refusal, request.context.options))
}

export const eventsFields = new Fields({ subscriptions: subscriptionsOf })

/** A GET follows the channels in its query, as `EventSource` needs it. A POST has many subscriptions in its body. */
export const eventsRoute = (streams: Streams): Route => {
  const counts = streams.countsOf('sse')
  const handle: Route['handle'] = (request, body) => {
    const { method } = request.head
    const format = formatFor(request)
    if (method === 'HEAD') request.respond(200, eventHeaders, '')
    else if (method === 'GET') {
      const wanted = readQuery(request.query, streams.options)
      const authorized = authorize(request, wanted)
      const lastId = request.headers['last-event-id']
      const from = typeof lastId === 'string' && lastId !== '' ? fromText(lastId) : wanted.from
      const response = new ResponseStream(request, streams, format, counts)
      response.resumes = isEventSource(request) || promisesToResume(request)
      response.stream.follow(authorized, from)
    } else {
      const { subscriptions: all = refuse('subscriptions is needed') } = eventsFields.readBody(body, streams.options)
      const response = new ResponseStream(request, streams, format, counts)
      response.resumes = promisesToResume(request)
      response.begin('')
      const subscriptions = new Subscriptions(streams, response.stream, format.frames)
      // They start one at a time, because each may have messages to read.
      for (const wanted of all) request.context.workQueue.later(() => subscriptions.add(wanted), request.client)
    }
  }
  const methods = ['GET', 'HEAD', 'POST']
  return { path: '/{database}/bus/events', methods, right: 'subscribe', bodyLimit: 'bodyBytes', handle, formatRefusal }
}
