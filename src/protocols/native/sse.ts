import type { Answer } from '../../core/protocol.js'
import type { Protocol } from '../../http/connections/connection.js'
import type { ErrorResponse } from '../../http/errors.js'
import type { HttpOptions } from '../../http/limits.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { headerList, LastResult } from '../../http/response.js'
import {
  type End,
  type Format,
  Stream,
  type Streams,
  type StreamTransport,
  type TransportCounts,
} from '../../http/stream.js'
import { type Body, framed, RopeBuilder } from '../../runtime/rope.js'
import { endText, headText } from '../subscribing.js'
import { fromText, readQuery } from './poll.js'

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
const reconnectMs = ({ retryMs }: Pick<HttpOptions, 'retryMs'>): number => Math.round(retryMs * (1 + Math.random()))

/** The first event, with the start position. */
const positionEvent = (cursor: string, retryMs: number): Body =>
  `retry: ${retryMs}\n${event('position', cursor, { cursor })}`

/** The last event, which tells why the stream ends. */
const endEvent = ({ body }: ErrorResponse, retryMs: number): string =>
  `retry: ${retryMs}\nevent: end\ndata: ${body || '{}'}\n\n`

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

interface EventFormat extends Format {
  /** Frames one or more events for sending. */
  wrap(events: Body): Body
}

const events = new LastResult(eventsOf)

const formatWith = (wrap: EventFormat['wrap']): EventFormat => {
  const wrapped = new LastResult((answer: Answer) => wrap(events.of(answer)))
  return {
    answer: (answer) => wrapped.of(answer),
    heartbeat: (cursor, moved) => wrap(heartbeatOf(cursor, moved)),
    wrap,
  }
}

/** The stream ends with the connection. */
const plainEvents = formatWith((body) => body)

/**
 * For HTTP/1.1, in chunks. The last chunk never comes: a client must know that the stream was broken off. Some clients
 * do not reconnect after a complete answer.
 */
const chunkedEvents = formatWith((body) => framed(`${body.length.toString(16)}\r\n`, body, '\r\n'))

/** HTTP/1.0 has no chunks. PHP asks for a closed connection, and holds back events that come in chunks. */
const formatFor = ({ head }: HttpRequest): EventFormat => (head.isHttp10 || head.isLast ? plainEvents : chunkedEvents)

/** Tells proxies to pass on each event at once. */
const eventHeaders = headerList({
  'Content-Type': 'text/event-stream; charset=utf-8',
  'Cache-Control': 'no-cache, no-transform',
  'X-Accel-Buffering': 'no',
})

/** With `Connection: close`, the `fetch` of Node.js 20 takes chunks that break off for a complete response. */
const headFor = (request: HttpRequest): string => {
  const { responses, cors } = request.context
  const framing = formatFor(request) === plainEvents ? ['Connection', 'close'] : ['Transfer-Encoding', 'chunked']
  return responses.streamHead([...eventHeaders, ...framing, ...cors.headers(request.headers)])
}

/**
 * Returns a temporary refusal as an event stream that breaks off after one event. An EventSource never reconnects
 * after an error status; after a stream that breaks off it does.
 */
const formatRefusal: Route['formatRefusal'] = (request, refusal) => {
  const isTemporary = refusal.status === 429 || refusal.status === 503
  const asksForEvents = request.head.method === 'GET' && /\btext\/event-stream\b/i.test(request.headers.accept ?? '')
  if (!isTemporary || !asksForEvents) return undefined
  return framed(headFor(request), formatFor(request).wrap(endEvent(refusal, reconnectMs(request.context.options))))
}

/** Server-sent events. The response begins when the start position is known, and lasts as long as the connection. */
class EventStream implements StreamTransport, Protocol {
  readonly format: EventFormat
  /** A request behind the stream can never have its turn. */
  readonly isBusy = true
  readonly isIdle = false
  readonly #stream: Stream
  #hasBegun = false

  /** Throws BusError if the request is invalid. */
  constructor(
    private readonly request: HttpRequest,
    streams: Streams,
    readonly counts: TransportCounts,
  ) {
    this.format = formatFor(request)
    const wanted = readQuery(request.query, request.context.options)
    const channels = request.authorizeChannels(wanted.channels)
    const lastId = request.headers['last-event-id']
    this.#stream = new Stream(streams, request, this)
    streams.add(this.#stream)
    request.stream = this.#stream
    this.#stream.follow(channels, typeof lastId === 'string' && lastId !== '' ? fromText(lastId) : wanted.from)
    // Its client may have left already.
    request.connection.proceed()
  }

  get isOpen(): boolean {
    return this.#hasBegun && !this.request.connection.ended
  }

  started(cursor: string): void {
    const { request } = this
    this.#hasBegun = true
    request.connection.protocol = this
    const position = positionEvent(cursor, reconnectMs(request.context.options))
    this.#stream.write(framed(headFor(request), this.format.wrap(position)))
  }

  end(why: End): void {
    const { connection, context } = this.request
    if (why === 'slow') connection.destroy()
    else if (this.#hasBegun) connection.end(this.format.wrap(endEvent(why, reconnectMs(context.options))))
    else this.request.refuse(why)
  }

  recheck(): Promise<void> | undefined {
    return this.request.authenticate('subscribe', { known: this.#stream.identity })
  }

  read(_bytes: Buffer, at: number): number {
    return at
  }

  inputEnded(): void {
    this.request.connection.close()
  }

  drained(): void {
    this.#stream.drained()
  }

  closed(): void {
    this.#stream.close()
  }
}

export const eventsRoute = (streams: Streams): Route => {
  const counts = streams.countsOf('sse')
  const handle = (request: HttpRequest): void => {
    if (request.head.method === 'HEAD') request.respond(200, eventHeaders, '')
    else new EventStream(request, streams, counts)
  }
  return { path: '/{database}/bus/events', methods: ['GET', 'HEAD'], right: 'subscribe', handle, formatRefusal }
}
