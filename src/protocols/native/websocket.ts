// The WebSocket protocol at `/{tenant}/bus/socket`: the upgrade, and one `WebSocketProtocol` for each socket. A
// socket carries subscriptions, publishes and token renewals as JSON frames, and handles a client's frames in the order
// in which they arrive. Publishes and subscriptions go through the same code as their HTTP counterparts.
import { hash } from 'node:crypto'
import { type ServerOptions, WebSocketServer } from 'ws'
import { isPatternName, plainName } from '../../core/channels/names.js'
import { BusError, type Code } from '../../core/errors.js'
import { isSameOrigin } from '../../http/access/cors.js'
import { BusRequest } from '../../http/bus-request.js'
import type { Directory } from '../../http/directory.js'
import { createErrorResponse, type ErrorResponse, shedding, toErrorResponse } from '../../http/errors.js'
import type { HttpOptions } from '../../http/limits.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { Stream, type StreamEnd, type Streams, type StreamTransport, type TransportCounts } from '../../http/stream.js'
import { Fields, readInteger, readString, refuse, wrongType } from '../../json/fields.js'
import { toByteString } from '../../json/latin1.js'
import { JsonReader } from '../../json/reader.js'
import { authorize } from '../subscribing.js'
import { publish } from './publish.js'
import { readQuery, type StreamQuery } from './query.js'
import { promisesToResume, readSubscriptionId, readWanted, Subscriptions } from './subscriptions.js'
import { encodeFrame, type FrameListener, FrameReader, frames, jsonFrame } from './websocket-frames.js'

export const subprotocol = 'carillon.v1'

/**
 * The WebSocket close codes that a node sends. After codes 4400 to 4403, reconnecting with the same request is
 * pointless. After any other code, the client should reconnect.
 */
export const closeCodes = {
  goingAway: 1001,
  unsupported: 1003,
  tryLater: 1013,
  malformed: 4400,
  unauthorized: 4401,
  forbidden: 4403,
  slow: 4408,
  tooMany: 4429,
} as const

const codes: { readonly [code in Code]?: number } = {
  draining: closeCodes.goingAway,
  moved: closeCodes.goingAway,
  internal: closeCodes.tryLater,
  not_ready: closeCodes.tryLater,
  overloaded: closeCodes.tryLater,
  auth_unavailable: closeCodes.tryLater,
  unauthorized: closeCodes.unauthorized,
  forbidden: closeCodes.forbidden,
  timeout: closeCodes.slow,
  too_many_requests: closeCodes.tooMany,
}

/**
 * Maps a Carillon error code to a WebSocket close code. An error without a dedicated close code is permanent, so it
 * maps to the close code `malformed`, which tells the client not to retry.
 */
const closeCodeOf = (code: string): number => codes[code as Code] ?? closeCodes.malformed

const idMax = 256

/** The id that a client gives a request. The node's response carries the same id. */
type RequestId = string | number

const readRequestId = (reader: JsonReader): RequestId => {
  if (reader.kind === 'string') {
    const id = reader.string()
    return id.length <= idMax ? id : refuse(`an id is at most ${idMax} characters`)
  }
  if (reader.kind !== 'number') wrongType(reader, 'id must be a string or an integer')
  return readInteger(reader, 'id', { min: 0, max: Number.MAX_SAFE_INTEGER })
}

const types = ['subscribe', 'unsubscribe', 'publish', 'authenticate'] as const

const readRequestType = (reader: JsonReader): (typeof types)[number] => {
  const text = readString(reader, 'type')
  return types.find((type) => type === text) ?? refuse(`type must be one of ${types.join(', ')}`)
}

/** The fields that every request frame may have. Further fields depend on the request's type. */
export const requestFields = new Fields({ id: readRequestId, type: readRequestType, subscription: readSubscriptionId })

type FrameFields = Partial<ReturnType<typeof requestFields.readBody>>

export const tokenFields = new Fields({ token: (reader: JsonReader) => readString(reader, 'token') })

/** Splits a mixed list of channel names and patterns into the `channels` and `patterns` fields of a frame. */
const membersFor = (names: readonly string[]): object => {
  const patterns = names.filter(isPatternName).map(plainName)
  return patterns.length === 0
    ? { channels: names }
    : { channels: names.filter((name) => !isPatternName(name)), patterns }
}

/**
 * Builds a WebSocket frame that holds one JSON object: first the fields in `head`, then the fields of the JSON object
 * `body`.
 */
const withHead = (head: string, body: string): string => encodeFrame(`{${head},${body.slice(1)}`)

const idText = (id: RequestId | undefined): string =>
  id === undefined ? '' : `,"id":${toByteString(JSON.stringify(id))}`

/**
 * Returns an error's message, shortened to fit a WebSocket close reason, which may have 123 bytes (RFC 6455, section
 * 5.5). The client gets the full text in the preceding error frame.
 */
const formatCloseReason = (body: ErrorResponse['body']): string =>
  (JSON.parse(String(body) || '{}').error?.message ?? '').replace(/[^ -~]/g, '?').slice(0, 100)

/** A ping without a payload (RFC 6455, section 5.5.2). */
const pingFrame = '\x89\x00'

/** A publish request that arrived as a frame on a WebSocket. */
class WebSocketPublish extends BusRequest {
  constructor(
    private readonly protocol: WebSocketProtocol,
    private readonly id: RequestId,
  ) {
    const { context, connection, headers, tenant } = protocol.request
    super(context, connection, headers, tenant)
    this.identity = protocol.request.identity
  }

  begin(data: Buffer): void {
    const { counters, options } = this.context
    // Pass no headers to `publish`. If the upgrade request had an `Idempotency-Key`, every message on this socket would
    // get that same key, and count as a duplicate.
    const handle = (): void => publish(this, new JsonReader(data, options), {})
    counters.requests++
    try {
      const pending = this.authenticate('publish', { known: this.protocol.request.identity })
      if (pending) pending.then(handle).catch((error) => this.failPublish(error, data.length))
      else handle()
    } catch (error) {
      this.failPublish(error, data.length)
    }
  }

  protected succeed(body: string): void {
    this.protocol.published(this.id, body)
  }

  refuse(response: ErrorResponse): void {
    this.protocol.notPublished(this.id, response)
  }
}

const sessionChanged = createErrorResponse('unauthorized', 'the permissions of the session have changed')

/**
 * The format of the frames for a client that subscribed through the query string of the WebSocket's URL. Unlike other
 * frames, these carry no subscription number.
 */
const ownFormat = frames.createFormat(undefined)

/** One WebSocket, with its subscriptions and its requests. Responses carry the id of their request. */
class WebSocketProtocol implements StreamTransport, FrameListener {
  readonly format = ownFormat
  readonly stream: Stream
  readonly reader: FrameReader
  #subscriptions: Subscriptions | undefined
  /** The number of publishes on this socket to which the node has not responded yet. */
  #publishing = 0
  /** True if the client has sent anything since the node last pinged it. */
  #isResponsive = true
  readonly #promisesToResume: boolean
  readonly #frames: typeof frames
  /**
   * How many bytes the socket had received when the client's login session was last verified. Frames within those bytes
   * are handled without verifying the session again.
   */
  #checkedBytes = -1
  /** True once two consecutive checks of the client's login session have returned the same claims. */
  #hasStableSession = false

  /** Creates the protocol handler of a new WebSocket. `request` is the HTTP upgrade request that opened it. */
  constructor(
    readonly request: HttpRequest,
    server: WebSocketServer,
    private readonly streams: Streams,
    readonly counts: TransportCounts,
  ) {
    this.stream = new Stream(streams, request, this)
    this.#promisesToResume = promisesToResume(request)
    this.#frames = frames.negotiate(request)
    this.reader = new FrameReader(request, server, this)
  }

  ponged(): void {
    this.#isResponsive = true
  }

  /**
   * True if the node may close this WebSocket to move the client to a less loaded node. That requires a client that has
   * promised to reconnect, and that has no publish in progress, whose response would be lost.
   */
  get resumes(): boolean {
    return this.#promisesToResume && this.#publishing === 0
  }

  get #options(): HttpOptions {
    return this.request.context.options
  }

  /** Starts to serve the socket, and subscribes to the channels in the URL's query if there are any. */
  begin(query: StreamQuery, directory: Directory): void {
    try {
      this.streams.add(this.stream)
      this.stream.watchNodes(directory, frames)
      if (query.channels?.length || query.patterns || query.member !== undefined)
        this.stream.follow(authorize(this.request, query), query.from)
    } catch (error) {
      this.end(toErrorResponse(error))
    }
  }

  started(cursor: string, channels: readonly string[]): void {
    this.stream.write(jsonFrame({ type: 'subscribed', ...membersFor(channels), cursor }))
  }

  caughtUp(cursor: string): void {
    this.stream.write(jsonFrame({ type: 'caught_up', cursor }))
  }

  end(why: StreamEnd): void {
    if (why === 'slow') this.#close(closeCodes.slow, 'too slow: reconnect with the last cursor')
    else this.#endWith(why)
  }

  overrun(error: unknown): void {
    this.#endWith(this.request.toRefusal(error))
  }

  /** Closes the WebSocket if nothing has arrived since the last ping, and otherwise sends another ping. */
  checkClient(): void {
    if (!this.#isResponsive) this.request.connection.destroy()
    this.#isResponsive = false
    this.stream.write(pingFrame)
  }

  published(id: RequestId, body: string): void {
    this.#publishing--
    this.stream.write(withHead(`"type":"published"${idText(id)}`, body))
  }

  notPublished(id: RequestId, response: ErrorResponse): void {
    this.#publishing--
    this.stream.wasRefused ||= response.code === 'not_ready'
    this.#refuse(response, id)
  }

  /**
   * Handles one message from the client. A publish is executed even if the client closed the socket while the message
   * was queued.
   */
  received(data: Buffer, isBinary: boolean, isLate = false): void {
    if (isBinary) {
      this.#close(closeCodes.unsupported, 'frames must be JSON text')
      return
    }
    this.#isResponsive = true
    const fields: FrameFields = {}
    try {
      requestFields.readBody(this.#read(data), undefined, fields)
      const { type = refuse('type is missing') } = fields
      const needed = type.endsWith('subscribe') ? 'subscription' : 'id'
      if (fields[needed] === undefined) refuse(`${type} needs ${needed}, a number that you choose`)
    } catch (error) {
      // Close the socket on a malformed request, because such a client would only send more of them.
      this.#endWith(this.request.toRefusal(error), fields.id, closeCodes.malformed)
      return
    }
    if (isLate && fields.type === 'publish') {
      this.#refuse(shedding, fields.id)
      return
    }
    const { identity, connection } = this.request
    // If the client's permissions come from a login session, check that session again before each subscribe or publish,
    // as over HTTP. Unlike the permissions in a token, a session's permissions can change at any time. One check covers
    // all frames that had arrived when the check began.
    const isCurrent = identity.sessionText === undefined || connection.socket.bytesRead <= this.#checkedBytes
    if (isCurrent || (fields.type !== 'subscribe' && fields.type !== 'publish')) this.#handle(fields, data)
    else void this.#handleWithCurrentSession(fields, data)
  }

  #handle(fields: FrameFields, data: Buffer): void {
    const { type, id = 0, subscription = 0 } = fields
    if (type !== 'publish' && !this.reader.isOpen) return
    try {
      if (type === 'subscribe') this.#addSubscription(data)
      else if (type === 'unsubscribe') this.#removeSubscription(subscription)
      else if (type === 'publish') this.#publish(id, data)
      else void this.#authenticate(id, data)
    } catch (error) {
      if (fields.id === undefined) this.#endWith(this.request.toRefusal(error))
      else this.#refuse(this.request.toRefusal(error), id)
    }
  }

  /**
   * Checks the client's login session again, and then handles the frame. Later frames wait until the check has
   * finished.
   */
  async #handleWithCurrentSession(fields: FrameFields, data: Buffer): Promise<void> {
    const { request } = this
    const { sessionText } = request.identity
    this.#checkedBytes = request.connection.socket.bytesRead
    request.connection.pause()
    try {
      await request.readmit('connect', undefined, this.stream)
      this.#handle(fields, data)
      if (request.identity.sessionText === sessionText) this.#hasStableSession = true
      else await this.#subscriptions?.authorize()
    } catch (error) {
      // The re-check of the login session has failed. The code `forbidden` usually means that the session's user or
      // profile (`info`) has changed, so close the socket with an error that makes the client reconnect.
      // Exception: some sessions differ on every check, for example by a random guest id, and their clients would
      // reconnect forever. So if no two consecutive checks have ever agreed, handle the frame with the session's old
      // claims.
      const refusal = request.toRefusal(error)
      if (refusal.code === 'forbidden' && !this.#hasStableSession) this.#handle(fields, data)
      else if (this.reader.isOpen) this.#endWith(refusal.code === 'forbidden' ? sessionChanged : refusal, fields.id)
    } finally {
      request.connection.resume()
    }
  }

  #addSubscription(data: Buffer): void {
    this.#subscriptions ??= new Subscriptions(this.streams, this.stream, this.#frames)
    this.#subscriptions.add(readWanted(this.#read(data)))
  }

  #removeSubscription(subscription: number): void {
    this.#subscriptions?.remove(subscription)
    this.stream.write(jsonFrame({ type: 'unsubscribed', subscription }))
  }

  /**
   * Replaces the connection's token. Later frames wait for the result. If the new token is refused, the old token stays
   * in effect.
   */
  async #authenticate(id: RequestId, data: Buffer): Promise<void> {
    const { request } = this
    request.connection.pause()
    try {
      const { token = refuse('token is needed') } = tokenFields.readBody(this.#read(data), undefined)
      await request.readmit('connect', token, this.stream)
      this.stream.write(jsonFrame({ type: 'authenticated', id }))
      await this.#subscriptions?.authorize()
    } catch (error) {
      this.#refuse(request.toRefusal(error), id)
    } finally {
      request.connection.resume()
    }
  }

  #read(data: Buffer): JsonReader {
    return new JsonReader(data, this.#options)
  }

  #publish(id: RequestId, data: Buffer): void {
    if (this.#publishing >= this.#options.pipelineMax) {
      const message = 'too many publishes are in flight on this WebSocket'
      throw new BusError('too_many_requests', message, { limit: 'pipeline' })
    }
    this.#publishing++
    new WebSocketPublish(this, id).begin(data)
  }

  #refuse(refusal: ErrorResponse, id: RequestId | undefined): void {
    const { context, connection, concerned } = this.request
    context.counters.refuse(refusal, concerned)
    const pauseMs = context.publishRate.pauseMs(refusal, connection.address)
    if (pauseMs > 0) {
      connection.pause()
      setTimeout(() => connection.resume(), pauseMs).unref()
    }
    this.stream.write(withHead(`"type":"error"${idText(id)}`, refusal.body))
  }

  #endWith(refusal: ErrorResponse, id?: RequestId, code = closeCodeOf(refusal.code)): void {
    this.#refuse(refusal, id)
    this.#close(code, formatCloseReason(refusal.body))
  }

  #close(code: number, reason: string): void {
    this.stream.close()
    this.reader.close(code, reason)
  }
}

/**
 * True if the request asks for a WebSocket. If `Upgrade` lists several protocols, the request must also have a
 * WebSocket key.
 */
const asksForWebSocket = ({ headers }: HttpRequest): boolean => {
  const protocols = (headers.upgrade ?? '').toLowerCase().split(/[\t ]*,[\t ]*/)
  if (!/\bupgrade\b/i.test(headers.connection ?? '') || !protocols.includes('websocket')) return false
  return protocols.length === 1 || headers['sec-websocket-key'] !== undefined
}

/**
 * Refuses a WebSocket from a web page whose origin is not allowed. The node must check the origin itself, because
 * browsers do not apply CORS to WebSockets.
 */
const checkOrigin = ({ headers, context, connection }: HttpRequest): void => {
  const { origin } = headers
  if (origin === undefined || context.cors.allows(origin)) return
  if (isSameOrigin(origin, headers, context.trustedProxies.has(connection.address))) return
  const advice = 'allow them with --cors-origin, or have the proxy pass on the Host header'
  throw new BusError('forbidden', `pages of this origin may not connect here: ${advice}`)
}

/**
 * The frames that an overloaded node sends to shed a new WebSocket: an error frame, and a close frame with the code
 * 1013 (RFC 6455, section 5.5.1).
 */
const shedFrames =
  withHead('"type":"error"', shedding.body) +
  String.fromCharCode(0x88, 2, closeCodes.tryLater >> 8, closeCodes.tryLater & 0xff)

/** Returns the response that completes the handshake (RFC 6455, section 4.2.2). */
const formatUpgrade = ({ headers }: HttpRequest): string => {
  const { 'sec-websocket-key': key, 'sec-websocket-protocol': offered = '' } = headers
  const accept = hash('sha1', `${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`, 'base64')
  const isOffered = offered.split(',').some((each) => each.trim() === subprotocol)
  const protocol = isOffered ? `Sec-WebSocket-Protocol: ${subprotocol}\r\n` : ''
  const head = 'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n'
  return `${head}Sec-WebSocket-Accept: ${accept}\r\n${protocol}\r\n`
}

/**
 * Sheds a WebSocket under overload by completing the handshake and then closing the socket. Browsers hide the HTTP
 * status of a failed upgrade, so a browser client could otherwise not distinguish overload from a proxy that blocks
 * WebSockets.
 */
const formatRefusal: Route['formatRefusal'] = (request, { limit }) =>
  limit === 'queue_delay' && asksForWebSocket(request) ? formatUpgrade(request) + shedFrames : undefined

/** How long the node waits for a client to respond to a close frame, before it destroys the socket. */
const closeMs = 2000

/**
 * Returns the WebSocket route. Compression is turned off, because it would cost memory for each client and time for
 * each message.
 */
export const socketRoute = (streams: Streams, directory: Directory): Route => {
  const counts = streams.countsOf('ws')
  const options: ServerOptions & { readonly closeTimeout: number } = {
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    maxPayload: streams.options.frameBytes,
    maxFragments: streams.options.fragmentsMax,
    closeTimeout: closeMs,
  }
  const server = new WebSocketServer(options)

  const handle = (request: HttpRequest): void => {
    if (!asksForWebSocket(request))
      throw new BusError('upgrade_required', 'this path accepts only WebSocket connections')
    checkOrigin(request)
    streams.checkCapacity(request)
    const query = readQuery(request.query, streams.options)
    const { 'sec-websocket-key': key = '', 'sec-websocket-version': version } = request.headers
    if (!/^[+/\dA-Za-z]{22}==$/.test(key)) refuse('Missing or invalid Sec-WebSocket-Key header')
    if (version !== '13' && version !== '8') refuse('Missing or invalid Sec-WebSocket-Version header')
    const { connection } = request
    // Cork the socket, so that the upgrade response and the first frame are sent in one packet.
    connection.socket.cork()
    try {
      connection.socket.write(formatUpgrade(request), 'latin1')
      const protocol = new WebSocketProtocol(request, server, streams, counts)
      connection.protocol = protocol.reader
      protocol.begin(query, directory)
      request.dropHead()
      connection.proceed()
    } finally {
      connection.socket.uncork()
    }
  }
  return { path: '/{tenant}/bus/socket', methods: ['GET'], permission: 'connect', handle, formatRefusal }
}
