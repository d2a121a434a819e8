import type { Answer } from '../../core/protocol.js'
import type { Protocol } from '../../http/connections/connection.js'
import { type ErrorResponse, errorResponseOf } from '../../http/errors.js'
import type { HttpOptions } from '../../http/limits.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { headerList, LastResult } from '../../http/response.js'
import {
  type End,
  type Format,
  fromText,
  Stream,
  type Streams,
  type StreamTransport,
  type TransportCounts,
} from '../../http/stream.js'
import { Fields, refuse } from '../../json/fields.js'
import { type Body, framed, RopeBuilder } from '../../runtime/rope.js'
import { authorize, endText, headText } from '../subscribing.js'
import { readQuery } from './poll.js'
import { Frames, Subscriptions, subscriptionsOf, type Wanted } from './subscriptions.js'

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
  /** For many subscriptions: each frame is the data of one event. */
  readonly frames: Frames
}

const events = new LastResult(eventsOf)

const formatWith = (wrap: EventFormat['wrap']): EventFormat => {
  const wrapped = new LastResult((answer: Answer) => wrap(events.of(answer)))
  const frames = new Frames({
    add(builder, before, middle, after) {
      builder.add(`data: ${dataOf(before)}`)
      builder.add(dataOf(middle))
      builder.add(`${after}\n\n`)
    },
    wrap,
  })
  const heartbeat: Format['heartbeat'] = (cursor, moved) => wrap(heartbeatOf(cursor, moved))
  return { answer: (answer) => wrapped.of(answer), heartbeat, wrap, frames }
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
  readonly isBusy = false
  readonly isIdle = false
  readonly #stream: Stream
  readonly #sinceMs = performance.now()
  #hasBegun = false

  constructor(
    private readonly request: HttpRequest,
    private readonly streams: Streams,
    readonly counts: TransportCounts,
  ) {
    this.format = formatFor(request)
    this.#stream = new Stream(streams, request, this)
  }

  /** Follows the channels in the query. Throws BusError if the request is invalid. */
  followQuery(): void {
    const { request } = this
    const wanted = readQuery(request.query, request.context.options)
    const { channels, memberships } = authorize(request, wanted)
    const lastId = request.headers['last-event-id']
    const from = typeof lastId === 'string' && lastId !== '' ? fromText(lastId) : wanted.from
    this.#register()
    this.#stream.memberships = memberships
    this.#stream.follow(channels, from)
  }

  /** Starts the subscriptions one at a time, because each may have messages to read. */
  followMany(all: readonly Wanted[]): void {
    this.#register()
    this.#begin('')
    const subscriptions = new Subscriptions(this.streams, this.#stream, this.format.frames)
    for (const wanted of all) this.request.context.workQueue.later(() => subscriptions.add(wanted))
  }

  #register(): void {
    this.streams.add(this.#stream)
    this.request.stream = this.#stream
    // Its client may have left already.
    this.request.connection.proceed()
  }

  started(cursor: string): void {
    this.#begin(this.format.wrap(positionEvent(cursor, reconnectMs(this.request.context.options))))
  }

  caughtUp(cursor: string): void {
    this.#stream.write(this.format.wrap(event('caught_up', cursor, { cursor })))
  }

  /** An event stream has no ping. So a member must connect again now and then, to show that it is still there. */
  checkClient(): void {
    const { presenceTimeoutMs, heartbeatMs } = this.request.context.options
    if (this.#stream.probedMs === undefined || performance.now() - this.#sinceMs + heartbeatMs < 2 * presenceTimeoutMs)
      return
    this.end(errorResponseOf('timeout', 'the stream of a member ends now and then: connect again'))
  }

  #begin(first: Body): void {
    this.#hasBegun = true
    this.request.connection.protocol = this
    this.request.connection.proceed()
    this.#stream.write(framed(headFor(this.request), first))
  }

  end(why: End): void {
    const { connection, context } = this.request
    if (why === 'slow') connection.destroy()
    else if (this.#hasBegun) connection.breakOff(this.format.wrap(endEvent(why, reconnectMs(context.options))))
    else this.request.refuse(why)
  }

  recheck(): Promise<void> | undefined {
    return this.request.authenticate('subscribe', { known: this.#stream.identity })
  }

  /** Drops the input: a request behind the stream can never have its turn. */
  read(_bytes: Buffer, _at: number, size: number): number {
    return size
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

export const eventsFields = new Fields({ subscriptions: subscriptionsOf })

/** A GET follows the channels in its query, as `EventSource` needs it. A POST has many subscriptions in its body. */
export const eventsRoute = (streams: Streams): Route => {
  const counts = streams.countsOf('sse')
  const handle: Route['handle'] = (request, body) => {
    const { method } = request.head
    if (method === 'HEAD') request.respond(200, eventHeaders, '')
    else if (method === 'GET') new EventStream(request, streams, counts).followQuery()
    else {
      const { subscriptions = refuse('subscriptions is needed') } = eventsFields.readBody(body, streams.options)
      new EventStream(request, streams, counts).followMany(subscriptions)
    }
  }
  const methods = ['GET', 'HEAD', 'POST']
  return { path: '/{database}/bus/events', methods, right: 'subscribe', bodyLimit: 'bodyBytes', handle, formatRefusal }
}
