// Server-sent events (HTML Standard, section 9.2) at `/{tenant}/bus/events`. Each event's id is a cursor, so a plain
// `EventSource` resumes at any node without losing a message.

import type { Delivery } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import type { Directory } from '../../http/directory.js'
import type { HttpOptions } from '../../http/limits.js'
import { promisesToResume } from '../../http/push/connection.js'
import type { PushRegistry } from '../../http/push/registry.js'
import { formatOpenEndedHead, PushResponse, type ResponseFormat } from '../../http/push/response.js'
import { refuseLastEventId } from '../../http/query-parameters.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { headerList, LastResult } from '../../http/response.js'
import { parseFrom } from '../../http/start-position.js'
import { Fields, refuse } from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import { type Output, RopeBuilder, wrapOutput } from '../../runtime/rope.js'
import { authorize, encodeEphemeral, encodeMessageEnd, encodeMessageStart, encodePayloadRest } from '../subscribing.js'
import { multiplexParameters, readQuery, subscribeParameters } from './query.js'
import { Frames, readSubscriptions, Subscriptions } from './subscriptions.js'

const newline = /\r\n|\r|\n/g

/**
 * Inserts `data: ` after each line break in a message, as the SSE format requires. Published JSON may contain line
 * breaks.
 */
const encodeData = (text: ByteString): ByteString => text.replace(newline, '\ndata: ')

/**
 * Returns the end of an event, with the id as its last field. Some clients save an id as soon as they read its line. If
 * the id came first and the connection broke before the data, they would resume after an event that they never got.
 */
const encodeEventEnd = (id: string | undefined): string => (id === undefined ? '\n\n' : `\nid: ${id}\n\n`)

const event = (type: string, id: string | undefined, data: object): string =>
  `event: ${type}\ndata: ${JSON.stringify(data)}${encodeEventEnd(id)}`

/**
 * Returns the `retry:` line that sets the client's reconnection delay. The delay is random, so that the clients of a
 * stopping node do not all reconnect together.
 */
const encodeRetryLine = ({ retryMs }: HttpOptions): string => `retry: ${Math.round(retryMs * (1 + Math.random()))}\n`

/**
 * Formats messages as SSE events. If the client has missed earlier messages, a `gap` event comes first. When messages
 * follow the `gap` event, it has no id, so a client that disconnects right after it resumes from its old position and
 * is told about the gap again.
 */
const encodeEvents = ({ messages, ephemeral = [], cursor, gap }: Delivery): Output => {
  const builder = new RopeBuilder()
  if (gap) builder.add(event('gap', messages.length > 0 ? undefined : cursor, { gap: true, ...gap }))
  for (const message of messages) {
    builder.add(`data: {${encodeData(encodeMessageStart(message))}`)
    builder.add(encodeData(encodePayloadRest(message)))
    builder.add(`${encodeMessageEnd(message)}${encodeEventEnd(message.id)}`)
  }
  for (const message of ephemeral)
    builder.add(`data: {${encodeData(encodeEphemeral(message))}${encodeEventEnd(undefined)}`)
  return builder.end()
}

/**
 * Formats an SSE heartbeat. If the client's cursor has changed, the heartbeat is an event with the cursor as its id; it
 * also has data, because some clients ignore an id without data. Otherwise the heartbeat is an SSE comment line. The
 * comment has no blank line after it, because several clients would take a blank line for an empty message.
 */
const encodeHeartbeat = (cursor: string, moved: boolean): Output =>
  moved ? event('heartbeat', cursor, { cursor }) : ':\n'

/** The headers of an SSE response. They tell proxies not to buffer or compress the response. */
const eventHeaders = headerList({
  'Content-Type': 'text/event-stream; charset=utf-8',
  'Cache-Control': 'no-cache, no-transform',
  'X-Accel-Buffering': 'no',
})

interface EventFormat extends ResponseFormat {
  /**
   * The encoder for an SSE connection that carries several subscriptions. Each JSON frame is sent as the data of one
   * event.
   */
  readonly frames: Frames
}

const events = new LastResult(encodeEvents)

/**
 * Creates a format for SSE responses. `framing` holds the headers that say how the body is delimited, and `wrap`
 * delimits a group of events accordingly, for example as an HTTP chunk.
 */
const createEventFormat = (framing: readonly string[], wrap: (events: Output) => Output): EventFormat => {
  const wrapped = new LastResult((delivery: Delivery) => wrap(events.get(delivery)))
  const frames = new Frames({
    add(builder, before, middle, after) {
      builder.add(`data: ${encodeData(before)}`)
      builder.add(encodeData(middle))
      builder.add(`${after}\n\n`)
    },
    wrap,
  })
  return {
    headers: [...eventHeaders, ...framing],
    encodeStart: (cursor, options) => wrap(encodeRetryLine(options) + event('position', cursor, { cursor })),
    encodeDelivery: (delivery) => wrapped.get(delivery),
    encodeCaughtUp: (cursor) => wrap(event('caught_up', cursor, { cursor })),
    encodeHeartbeat: (cursor, moved) => wrap(encodeHeartbeat(cursor, moved)),
    encodeEnd: ({ body }, options) => wrap(`${encodeRetryLine(options)}event: end\ndata: ${body || '{}'}\n\n`),
    frames,
  }
}

/** The SSE format without chunked encoding, in which the response ends when the connection closes. */
const plainEvents = createEventFormat(['Connection', 'close'], (body) => body)

/**
 * The SSE format with chunked encoding. The terminating chunk is deliberately never sent, so a closed response always
 * looks interrupted. This matters because some clients reconnect only after an interrupted response.
 */
const chunkedEvents = createEventFormat(['Transfer-Encoding', 'chunked'], (body) =>
  wrapOutput(`${body.length.toString(16)}\r\n`, body, '\r\n'),
)

/**
 * Chooses chunked encoding, unless the client uses HTTP/1.0 or sends `Connection: close`. PHP sends that header, and
 * would buffer the events of a chunked response.
 */
const chooseFormat = ({ head }: HttpRequest): EventFormat =>
  head.isHttp10 || head.isLast ? plainEvents : chunkedEvents

/**
 * True if the request seems to come from an `EventSource`, which sends `Accept: text/event-stream` and reconnects by
 * itself, unlike curl.
 */
const isEventSource = ({ head, headers }: HttpRequest): boolean =>
  head.method === 'GET' && /\btext\/event-stream\b/i.test(headers.accept ?? '')

/**
 * Reports a temporary error (429 or 503) to an EventSource as a successful SSE response with one error event. An
 * EventSource would give up after an error status, but it reconnects when a response is interrupted.
 * A proxy that wants the real 503, in order to try the next node, can add `resumes=1` to the query. Even then, requests
 * refused because of overload get no 503, because the proxy's retries would add load.
 */
const formatRefusal: Route['formatRefusal'] = (request, refusal) => {
  const triesNextNode = promisesToResume(request) && refusal.limit !== 'queue_delay'
  const hidesStatus = refusal.status === 429 || (refusal.status === 503 && !triesNextNode)
  if (!hidesStatus || !isEventSource(request)) return undefined
  const format = chooseFormat(request)
  return wrapOutput(formatOpenEndedHead(request, format), format.encodeEnd(refusal, request.context.options))
}

export const eventsFields = new Fields({ subscriptions: readSubscriptions })

/**
 * Returns the SSE route. A GET request names its channels in the query string, because `EventSource` cannot send a
 * body. A POST request lists subscriptions in its body.
 */
export const eventsRoute = (pushRegistry: PushRegistry, directory: Directory): Route => {
  const counts = pushRegistry.getOrCreateCounts('sse')

  /** Opens a connection with one subscription, which the query string names. */
  const openByQuery = (request: HttpRequest): void => {
    const subscribeRequest = readQuery(request.query, pushRegistry.options)
    const authorized = authorize(request, subscribeRequest)
    const lastId = request.headers['last-event-id']
    const from = typeof lastId === 'string' && lastId !== '' ? parseFrom(lastId) : subscribeRequest.from

    const response = new PushResponse(request, pushRegistry, chooseFormat(request), counts)
    response.resumes = isEventSource(request) || promisesToResume(request)
    response.pushConnection.startPrimary(response, authorized, from)
  }

  /** Opens a connection with the numbered subscriptions that the body lists. */
  const openByBody = (request: HttpRequest, body: JsonReader): void => {
    refuseLastEventId(request.headers, 'from')
    const { subscriptions: all = refuse('subscriptions is needed') } = eventsFields.readBody(body, pushRegistry.options)

    const format = chooseFormat(request)
    const response = new PushResponse(request, pushRegistry, format, counts)
    response.resumes = promisesToResume(request)
    response.begin('')
    response.pushConnection.watchNodes(directory, format.frames)
    const subscriptions = new Subscriptions(response.pushConnection, format.frames.negotiate(request))
    request.dropHead()

    // Start the subscriptions one at a time, letting other clients' work run in between, because each subscription may
    // have many retained messages to read.
    for (const subscribeRequest of all)
      request.context.workQueue.defer(() => subscriptions.add(subscribeRequest), request.principal)
  }

  const handle: Route['handle'] = (request, body) => {
    const { method } = request.head
    if (method === 'HEAD') request.respond(200, eventHeaders, '')
    else if (method === 'GET') openByQuery(request)
    else openByBody(request, body)
  }
  const methods = ['GET', 'HEAD', 'POST']
  return {
    path: '/{tenant}/bus/events',
    methods,
    permission: 'subscribe',
    bodyLimit: 'maxMessageBytes',
    parameters: subscribeParameters,
    postParameters: ['resumes', ...multiplexParameters],
    handle,
    formatRefusal,
  }
}
