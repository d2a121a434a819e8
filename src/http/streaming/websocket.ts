import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { WebSocket } from 'ws'
import { closeCodeOf, closeCodes } from '../../api/close-codes.js'
import { atLeastOne } from '../../api/poll.js'
import { BusError } from '../../core/errors.js'
import type { From } from '../../core/protocol.js'
import { refuse } from '../../json/fields.js'
import { bodyOf } from '../../json/latin1.js'
import { JsonReader } from '../../json/reader.js'
import { type AuthRequest, anonymous, type Identity, type Kind } from '../access/authenticator.js'
import type { Connection } from '../connection.js'
import type { ServerContext } from '../context.js'
import { type ErrorResponse, errorResponseFor } from '../errors.js'
import { headBytesOf } from '../headers.js'
import { type End, Stream, type StreamTransport } from './stream.js'
import { frameOf, frames, jsonFrame } from './websocket-format.js'
import { discardInput, WebSocketInput } from './websocket-input.js'
import { channelFields, checkCount, type RequestId, requestFields, WebSocketPublish } from './websocket-requests.js'

/** Returns a frame with these members before those of the body. */
const withHead = (head: string, body: string): string => frameOf(`{${head},${body.slice(1)}`)

const idText = (id: RequestId | undefined): string => (id === undefined ? '' : `,"id":${bodyOf(JSON.stringify(id))}`)

/** A reason has at most 123 bytes (RFC 6455, section 5.5). The error frame before it has the whole message. */
const closeReasonOf = (body: ErrorResponse['body']): string =>
  (JSON.parse(String(body) || '{}').error?.message ?? '').replace(/[^ -~]/g, '?').slice(0, 100)

/** `GET /{database}/bus/socket`: one WebSocket, with its subscription and its requests. Responses carry the id of the request. */
export class WebSocketSession implements StreamTransport {
  readonly transport = 'ws'
  readonly format = frames
  readonly socket: Socket
  /** Sessions of trytond are in the headers, and are checked again. */
  readonly #headers: IncomingHttpHeaders
  readonly clientAddress: string
  readonly headBytes: number
  readonly #stream: Stream
  /** Publishes without a response. */
  #publishing = 0
  /** The request whose channels the stream does not follow yet. */
  #subscribing: RequestId | undefined
  /** Set while the WebSocket is not read, because its client publishes too fast. Publishes get this response. */
  #rateError: ErrorResponse | undefined
  /** Publishes that arrived in that time. */
  #ignoredRateErrors = 0
  /** False if nothing has arrived since the last ping. */
  #isResponsive = true

  /** `request` opened the WebSocket. */
  constructor(
    readonly server: ServerContext,
    private readonly ws: WebSocket,
    readonly connection: Connection,
    request: IncomingMessage,
    readonly database: string,
    readonly identity: Identity,
  ) {
    const { socket, address } = connection
    const { headers } = request
    this.socket = socket
    this.#headers = server.authenticator ? headers : {}
    this.clientAddress = server.trustedProxies.clientOf({ headers, address })
    this.headBytes = headBytesOf(request)
    this.#stream = new Stream(server.streams, database, this)
    this.#stream.untilMs = identity.untilMs
    ws.on('close', () => this.#stream.close())
    ws.on('pong', () => {
      this.#isResponsive = true
    })
    ws.on('error', () => {})
    socket.on('drain', () => this.#drained())
    const input = new WebSocketInput(this, ws)
    // Runs after the listener of the library, which has then handled all complete messages.
    request.socket.on('data', input.received).prependListener('close', discardInput)
  }

  get isOpen(): boolean {
    return this.ws.readyState === this.ws.OPEN
  }

  get #options(): ServerContext['options'] {
    return this.server.options
  }

  /** Starts with the channels in the query, if there are any. */
  begin(channels: readonly string[], from: From | undefined): void {
    try {
      this.server.streams.add(this.#stream)
      if (channels.length > 0) this.#stream.follow(atLeastOne(this.identity.reads(channels)), from)
    } catch (error) {
      this.end(errorResponseFor(error))
    }
  }

  started(cursor: string, channels: readonly string[]): void {
    const id = this.#subscribing
    const named = id === undefined ? {} : { id }
    this.#subscribing = undefined
    this.#stream.write(jsonFrame({ type: 'subscribed', ...named, channels, cursor }))
  }

  end(why: End): void {
    if (why === 'slow') {
      this.server.streams.slow++
      this.server.counters.cutOff('slow_subscriber', this.clientAddress)
      this.#stream.close()
      this.ws.close(closeCodes.slow, 'too slow: go on with the last cursor')
      return
    }
    const id = this.#subscribing
    this.#refuse(why, id)
    // The stream keeps its other channels.
    if (id !== undefined && this.#stream.isCurrent) return
    // Without a subscription there is nothing to lose, so the client may try another cursor.
    if (id !== undefined && why.code === 'bad_cursor') this.#stream.follow([])
    else this.#close(closeCodeOf(why.code), why)
  }

  recheck(): Identity | Promise<Identity> {
    return this.server.authenticator?.admit(this.authRequest('socket')) ?? anonymous
  }

  /** Closes the WebSocket if nothing has arrived since the last ping, and sends the next one. */
  checkClient(): void {
    if (!this.#isResponsive) this.ws.terminate()
    this.#isResponsive = false
    this.ws.ping()
    // A stream without channels writes no heartbeat, so its next check would follow within a second.
    this.#stream.writtenMs = this.server.streams.nowMs
  }

  published(id: RequestId, body: string): void {
    this.#publishing--
    this.#reply(withHead(`"type":"published"${idText(id)}`, body))
  }

  notPublished(id: RequestId, response: ErrorResponse): void {
    this.#publishing--
    this.#refuse(response, id)
  }

  /** A message may have waited for its turn while its client closed the WebSocket. A publish then still counts. */
  received(data: Buffer, isBinary: boolean): void {
    if (isBinary) {
      this.ws.close(closeCodes.unsupported, 'frames are JSON, as text')
      return
    }
    this.#isResponsive = true
    const fields: Partial<ReturnType<typeof requestFields.readBody>> = {}
    try {
      requestFields.readBody(this.#read(data), undefined, fields)
      if (fields.type === undefined) refuse('type is missing')
      if (fields.id === undefined) refuse('id is missing')
    } catch (error) {
      this.#malformed(error, fields.id)
      return
    }
    const { type, id } = fields
    if (type === undefined || id === undefined || (type !== 'publish' && !this.isOpen)) return
    try {
      if (type === 'publish') this.#publish(id, data)
      else if (type === 'subscribe') this.#subscribe(id, data)
      else this.#unsubscribe(id, data)
    } catch (error) {
      this.#refuse(this.#refusalFor(error), id)
    }
  }

  /** Closes the WebSocket: a client that sends malformed requests would repeat them. */
  #malformed(error: unknown, id: RequestId | undefined): void {
    const refusal = this.#refusalFor(error)
    this.#refuse(refusal, id)
    this.#close(closeCodes.malformed, refusal)
  }

  #refusalFor(error: unknown): ErrorResponse {
    if (!(error instanceof BusError)) this.server.counters.internalError(error)
    return errorResponseFor(error)
  }

  #read(data: Buffer): JsonReader {
    return new JsonReader(data, this.#options)
  }

  #subscribe(id: RequestId, data: Buffer): void {
    const { channels = [], from } = channelFields.readBody(this.#read(data), this.#options)
    const current = this.#stream.channels
    if (from !== undefined && current.length > 0) {
      throw new BusError('bad_request', 'a socket has one position: from can be given with the first channels only')
    }
    const wanted = atLeastOne(this.identity.reads(channels))
    checkCount(current, wanted, this.#options.channelsPerRequest)
    this.#subscribing = id
    if (current.length > 0) this.#stream.add(wanted)
    else this.#stream.follow(wanted, from)
  }

  #unsubscribe(id: RequestId, data: Buffer): void {
    const { channels = [] } = channelFields.readBody(this.#read(data), this.#options)
    this.#reply(jsonFrame({ type: 'unsubscribed', id, channels: this.#stream.remove(atLeastOne(channels)) }))
  }

  #publish(id: RequestId, data: Buffer): void {
    if (this.#publishing >= this.#options.pipelineMax) {
      throw new BusError('too_many_requests', 'too many publishes on this socket wait for their answers', {
        limit: 'pipeline',
      })
    }
    if (this.#rateError) {
      // These arrived before the pause. A client that sends many more ignores its errors.
      if (++this.#ignoredRateErrors > this.#options.pipelineMax) this.#close(closeCodes.tooMany, this.#rateError)
      else this.#refuse(this.#rateError, id)
      return
    }
    this.#publishing++
    new WebSocketPublish(this, id).begin(data)
  }

  /** Returns what the authenticator needs to know of a request on this WebSocket. */
  authRequest(kind: Kind): AuthRequest {
    const { database, clientAddress, connection } = this
    return { kind, database, headers: this.#headers, address: connection.address, clientAddress, known: this.identity }
  }

  #refuse(refusal: ErrorResponse, id: RequestId | undefined): void {
    const { counters, publishRate } = this.server
    counters.refuse(refusal, this.clientAddress)
    this.#pause(refusal, publishRate.pauseMs(refusal, this.connection.address))
    if (id === this.#subscribing) this.#subscribing = undefined
    this.#reply(withHead(`"type":"error"${idText(id)}`, refusal.body))
  }

  #pause(refusal: ErrorResponse, ms: number): void {
    if (ms === 0 || this.#rateError || !this.isOpen) return
    this.#rateError = refusal
    this.#ignoredRateErrors = 0
    this.ws.pause()
    setTimeout(() => {
      this.#rateError = undefined
      if (this.isOpen) this.ws.resume()
    }, ms).unref()
  }

  /** Reads no further requests while the client does not read its responses. */
  #reply(frame: string): void {
    this.#stream.write(frame)
    if (this.socket.writableNeedDrain && this.isOpen) this.ws.pause()
  }

  resumeReading(): void {
    if (this.isOpen && !this.#rateError && !this.socket.writableNeedDrain) this.ws.resume()
  }

  #drained(): void {
    if (this.ws.isPaused && !this.#rateError) this.ws.resume()
    this.#stream.drained()
  }

  #close(code: number, { body }: ErrorResponse): void {
    this.#stream.close()
    this.ws.close(code, closeReasonOf(body))
  }
}
