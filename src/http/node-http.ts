import {
  createServer,
  type IncomingHttpHeaders,
  IncomingMessage,
  type Server,
  type ServerOptions,
  type ServerResponse,
} from 'node:http'
import { createServer as createSecureServer, Server as SecureServer } from 'node:https'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { clientPort, type Tls } from '../runtime/tls.js'
import type { Connection } from './connection.js'
import type { ServerContext } from './context.js'
import { errorResponseOf } from './errors.js'
import { Handshakes } from './handshakes.js'
import { parseErrorResponse } from './headers.js'
import type { HttpOptions } from './limits.js'
import { endWithError } from './raw-response.js'
import { RequestHandler } from './request-handler.js'
import { heldBytesOf } from './request-memory.js'
import { eventRefusal } from './streaming/sse.js'
import { WebSocketUpgrades } from './streaming/websocket-upgrade.js'

const ignore = (): void => {}

const memoryFull = errorResponseOf('overloaded', 'the memory for requests is full', { limit: 'request_memory' })

/**
 * True if the client asks for a WebSocket. A list of protocols counts with a WebSocket key only: a client that would
 * also take plain HTTP sends none.
 */
const asksForWebSocket = ({ upgrade = '', 'sec-websocket-key': key }: IncomingHttpHeaders): boolean => {
  const protocols = upgrade.toLowerCase().split(/[\t ]*,[\t ]*/)
  return protocols.includes('websocket') && (protocols.length === 1 || key !== undefined)
}

/** A request that knows its handler, so that all requests share the same listeners. */
class Request extends IncomingMessage {
  handler: RequestHandler | undefined
  /** Bytes that `RequestMemory` counts for it. */
  heldBytes = 0
  declare private offersUpgrade: boolean | null
  /** True if it came after the last response. It then counts as an upgrade, because only that stops the parser. */
  declare isLate: boolean

  /**
   * Node:http sets this when the client offers another protocol, and gives the socket away if it is still true then.
   * Java's client and `curl --http2` offer HTTP/2 with each request. RFC 9110, section 7.8, lets a server ignore that.
   */
  get upgrade(): boolean {
    if (this.isLate) return true
    return this.offersUpgrade === true && (this.method === 'CONNECT' || asksForWebSocket(this.headers))
  }

  set upgrade(offers: boolean | null) {
    this.offersUpgrade = offers
    this.isLate = !this.socket.writable
  }

  /** Drops the error, because the connection reports that it was aborted. Creating its stack trace is slow. */
  override destroy(): this {
    return super.destroy()
  }
}

function onData(this: Request, chunk: Buffer): void {
  this.handler?.received(chunk)
}

function onEnd(this: Request): void {
  this.handler?.complete()
}

function release(this: Request): void {
  this.handler?.context.connections.requestMemory.release(this.handler.connection, this.heldBytes)
}

function onFinish(this: ServerResponse<Request>): void {
  const { req: request } = this
  request.handler?.taken()
  // Node:http keeps an answered request until its body has arrived.
  if (request.complete) release.call(request)
  else request.once('end', release)
}

/** Creates an HTTPS server if there is a certificate. */
const createPlainOrSecure = (tls: Tls | undefined, options: HttpOptions): Server<typeof Request> => {
  const common: ServerOptions<typeof Request> = {
    IncomingMessage: Request,
    maxHeaderSize: options.headerBytes,
    headersTimeout: options.headerTimeoutMs,
    requestTimeout: options.bodyTimeoutMs,
    connectionsCheckingInterval: options.checkMs,
    keepAliveTimeout: options.keepAliveMs,
    keepAlive: true,
    keepAliveInitialDelay: options.keepAliveMs,
    // `checkPlace` refuses these requests with a JSON body.
    requireHostHeader: false,
  }
  if (!tls) return createServer(common)
  const more = { handshakeTimeout: options.headerTimeoutMs }
  return createSecureServer({ ...common, ...clientPort(tls), ...more }) as unknown as Server<typeof Request>
}

/** The server of node:http. It parses every request that the fast path does not know. */
export class NodeHttpServer {
  readonly server: Server<typeof Request>
  /** The event of a new connection that can be read. */
  readonly event: 'connection' | 'secureConnection'
  readonly #webSockets: WebSocketUpgrades
  readonly #accept: unknown
  readonly #onEnd: (this: Duplex) => void

  constructor(
    private readonly context: ServerContext,
    tls: Tls | undefined,
  ) {
    const server = createPlainOrSecure(tls, context.options)
    this.server = server
    this.#webSockets = new WebSocketUpgrades(context)
    server.maxHeadersCount = context.options.headersMax + 1
    // A client may close its sending side and still wait for responses (RFC 9112, section 9.6).
    Object.assign(server, { httpAllowHalfOpen: true })
    this.event = tls ? 'secureConnection' : 'connection'
    this.#accept = server.listeners(this.event)[0]
    server.removeAllListeners(this.event)
    if (tls) this.#queueHandshakes()
    // A TLS client may half-close only after its handshake. One that left earlier would count until the timeout.
    server.on('secureConnection', (socket: Socket) => Object.assign(socket, { allowHalfOpen: true }))
    // Node:http never sees that the client of a waiting poll has left.
    this.#onEnd = function () {
      const connection = context.connections.of(this)
      // An incomplete request gets an error response instead.
      if (connection?.first && !connection.first.receiving) connection.finish()
    }
    server.on('request', (request: Request, response) => this.#open(request, response, false))
    server.on('checkContinue', (request: Request, response) => this.#open(request, response, true))
    server.on('checkExpectation', (request: Request, response) => this.#refuseExpectation(request, response))
    server.on('upgrade', (request, socket, head) => this.#upgrade(request, socket as Socket, head))
    server.on('connect', (request, socket) => this.#refuseTunnel(request, socket as Socket))
    server.on('clientError', (error, socket) => this.#handleClientError(error, socket as Socket))
    server.on('tlsClientError', (_, { remoteAddress = '' }: Socket) => context.counters.cutOff('tls', remoteAddress))
  }

  /** Counts each new connection, and passes it to node:tls when its turn has come. */
  #queueHandshakes(): void {
    const { server, context } = this
    const [secure] = server.listeners('connection')
    const handshakes = new Handshakes({
      timeoutMs: context.options.headerTimeoutMs,
      start: (socket) => secure?.call(server, socket),
      timedOut: (address) => context.counters.cutOff('tls', address),
    })
    server.removeAllListeners('connection').on('connection', (socket: Socket) => {
      context.connections.accepted(socket)
      handshakes.add(socket)
    })
  }

  /** Lets node:http read this connection from here on. */
  read(stream: Duplex): void {
    if (typeof this.#accept === 'function') this.#accept.call(this.server, stream)
    stream.on('end', this.#onEnd)
  }

  /** New connections use this certificate. */
  renewTls(tls: Tls | undefined): void {
    if (tls && this.server instanceof SecureServer) this.server.setSecureContext(clientPort(tls))
  }

  #handlerFor(request: Request, response: ServerResponse<Request>): RequestHandler | undefined {
    const connection = this.context.connections.of(request.socket)
    // Requests may still arrive after the last response. Their responses could not be sent, so they are not handled.
    if (!connection || !this.#hold(request, connection) || connection.isReadClosed) return undefined
    const handler = new RequestHandler(this.context, connection, request, response)
    connection.add(handler)
    this.context.counters.requests++
    request.handler = handler
    response.on('finish', onFinish)
    return handler
  }

  /** Counts the memory of a request. Without room it ends the connection, and returns false. */
  #hold(request: Request, connection: Connection): boolean {
    const { context } = this
    const { requestMemory } = context.connections
    const isBehind = connection.first !== undefined || connection.isReadClosed
    request.heldBytes = heldBytesOf(request, isBehind)
    if (request.heldBytes === 0) return true
    requestMemory.claim(connection, request.heldBytes)
    if (!requestMemory.isFull(connection, isBehind)) return true
    const events = isBehind ? undefined : eventRefusal(request, memoryFull, context)
    if (events) {
      context.counters.refuse(memoryFull, connection.address)
      connection.end(events)
    } else if (!connection.isFinishing) endWithError(context, request.socket, memoryFull, request.headers)
    if (requestMemory.isOverfull(connection, isBehind)) request.socket.destroy()
    return false
  }

  #open(request: Request, response: ServerResponse<Request>, expectsContinue: boolean): void {
    const isReceiving = this.#handlerFor(request, response)?.begin(expectsContinue)
    if (isReceiving) request.on('data', onData).on('end', onEnd)
    else this.#skipBody(request)
  }

  #refuseExpectation(request: Request, response: ServerResponse<Request>): void {
    const refusal = errorResponseOf('expectation_failed', 'only 100-continue can be expected')
    this.#handlerFor(request, response)?.refuse(refusal)
    this.#skipBody(request)
  }

  /** Reads and drops a body, unless reading was stopped: this would start it again. */
  #skipBody(request: Request): void {
    const connection = this.context.connections.of(request.socket)
    if (connection && (!connection.isReadClosed || connection.ended)) request.resume()
  }

  /** Node:http gives up the socket, so its errors must be handled here. */
  #upgrade(request: Request, socket: Socket, head: Buffer): void {
    socket.on('error', ignore)
    const connection = this.context.connections.of(socket)
    if (!connection) socket.destroy()
    else if (request.isLate || !this.#hold(request, connection)) socket.resume()
    else this.#webSockets.upgrade({ request, socket, head, connection })
  }

  #refuseTunnel({ headers }: IncomingMessage, socket: Socket): void {
    socket.on('error', ignore)
    socket.resume()
    endWithError(this.context, socket, errorResponseOf('not_found', 'nothing at this path can be upgraded'), headers)
  }

  #handleClientError(error: NodeJS.ErrnoException, socket: Socket): void {
    if (error.code === 'ECONNRESET' || !socket.writable) {
      if (!this.context.connections.of(socket)?.ended) socket.destroy()
      return
    }
    // Many requests can time out at the same moment.
    this.context.workQueue.later(() =>
      endWithError(this.context, socket, parseErrorResponse(error, this.context.options)),
    )
  }
}
