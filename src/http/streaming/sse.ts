import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { atLeastOne, fromText } from '../../api/poll.js'
import type { StreamRoute } from '../../api/routes.js'
import { refuse } from '../../json/fields.js'
import type { Identity } from '../access/authenticator.js'
import type { PendingRequest } from '../connection.js'
import type { ServerContext } from '../context.js'
import { type ErrorResponse, errorResponseOf } from '../errors.js'
import { headBytesOf } from '../headers.js'
import { rawResponse } from '../raw-response.js'
import type { RequestHandler } from '../request-handler.js'
import { eventHeaders } from '../response.js'
import { readQuery } from './query.js'
import { endEvent, formatFor, framingFor, isPlain, positionEvent, reconnectMs } from './sse-format.js'
import { type End, Stream, type StreamTransport } from './stream.js'

const nothing = Buffer.alloc(0)

const tooMuchInput = errorResponseOf('too_large', 'a stream takes no input: send requests on another connection', {
  limit: 'stream_input',
})

/** Statuses that tell a client to try again. */
const temporary = new Set([429, 503])

const asksForEvents = ({ method, url = '', headers }: IncomingMessage): boolean =>
  method === 'GET' && /\/events(\?|$)/.test(url) && /\btext\/event-stream\b/i.test(headers.accept ?? '')

/**
 * A temporary refusal as an event stream that breaks off after one event, or undefined where a status will do. An
 * EventSource never reconnects after an error status; after a stream that breaks off it does. The last chunk is
 * missing, because some libraries do not reconnect after a stream that ends as it should.
 */
export const eventRefusal = (
  request: IncomingMessage,
  refusal: ErrorResponse,
  context: ServerContext,
): Buffer | undefined => {
  if (!temporary.has(refusal.status) || !asksForEvents(request)) return undefined
  const event = endEvent(JSON.parse(Buffer.from(refusal.body, 'latin1').toString()), reconnectMs(context.options))
  const headers = [...eventHeaders, ...framingFor(request), ...context.cors.headers(request.headers)]
  return rawResponse(200, headers, isPlain(request) ? event : `${event.length.toString(16)}\r\n${event}\r\n`)
}

/**
 * `GET /{database}/bus/events`: server-sent events. The response begins when the start position is known. From then
 * on, further input on the connection is ignored.
 */
export class EventStream implements StreamTransport, PendingRequest {
  readonly receiving = false
  readonly waits = true
  readonly transport = 'sse'
  readonly format: ReturnType<typeof formatFor>
  readonly socket: Socket
  readonly headBytes: number
  readonly #stream: Stream
  #hasBegun = false
  #isClosed = false

  /** Throws BusError if the request is invalid. */
  constructor(
    private readonly handler: RequestHandler,
    private readonly route: StreamRoute,
    readonly identity: Identity,
  ) {
    const { context, connection, request } = handler
    this.headBytes = headBytesOf(request)
    this.socket = connection.socket
    this.format = formatFor(request)
    const wanted = readQuery(route.query, context.options)
    const channels = atLeastOne(identity.reads(wanted.channels))
    const lastId = request.headers['last-event-id']
    const from = typeof lastId === 'string' && lastId !== '' ? fromText(lastId) : wanted.from
    if (connection.waiting > 1) refuse('a stream needs a connection of its own')
    this.#stream = new Stream(context.streams, route.database, this)
    this.#stream.untilMs = identity.untilMs
    context.streams.add(this.#stream)
    this.#stream.follow(channels, from)
  }

  recheck(): Identity | Promise<Identity> {
    return this.handler.authenticateStream(this.route)
  }

  /** Always false, because the response lasts as long as the connection. */
  get answered(): boolean {
    return false
  }

  get isOpen(): boolean {
    return this.#hasBegun && !this.#isClosed && this.socket.writable
  }

  started(cursor: string): void {
    const { context, connection, request, response } = this.handler
    // Otherwise node:http adds this header.
    if (isPlain(request)) response.removeHeader('Transfer-Encoding')
    response.writeHead(200, [...eventHeaders, ...framingFor(request), ...context.cors.headers(request.headers)])
    response.flushHeaders()
    this.#hasBegun = true
    connection.isReadClosed = true
    connection.first = this
    this.#ignoreInput()
    this.socket.on('drain', () => this.#stream.drained())
    this.#stream.write(this.format.wrap(positionEvent(cursor, reconnectMs(context.options))))
  }

  /**
   * Drops further input. Node:http would parse it and keep two objects for each request until the connection ends. A
   * client that sends a lot gets an `end` event. If it goes on, it is disconnected at once.
   */
  #ignoreInput(): void {
    const { context, request } = this.handler
    const { streamInputBytes } = context.options
    const input = request.socket
    let size = 0
    input.removeAllListeners('data')
    input.on('data', (chunk: Buffer) => {
      size += chunk.length
      if (size > streamInputBytes && this.isOpen) {
        context.counters.refuse(tooMuchInput, this.handler.clientAddress)
        this.end(tooMuchInput)
      } else if (size > 2 * streamInputBytes) input.destroy()
    })
    input.resume()
  }

  end(why: End): void {
    const { context, connection } = this.handler
    if (!this.#hasBegun) {
      this.abandon()
      if (why !== 'slow') this.handler.refuse(why)
      return
    }
    if (why === 'slow') {
      context.streams.slow++
      context.counters.cutOff('slow_subscriber', this.handler.clientAddress)
      this.abandon()
      this.socket.destroy()
      return
    }
    const { body } = why
    this.#stream.write(this.format.wrap(endEvent(JSON.parse(String(body)), reconnectMs(context.options))))
    // Also closes the connection of a client that does not close its side.
    connection.end(nothing)
  }

  checkClient(): void {}

  abandon(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#stream.close()
  }
}
