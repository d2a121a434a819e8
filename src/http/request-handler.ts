import type { IncomingMessage, ServerResponse } from 'node:http'
import type { PollFormat } from '../api/request.js'
import {
  allMethods,
  type BusRoute,
  routeOf,
  type StreamRoute,
  type TicketRoute,
  unknownPath,
  type ViewRoute,
} from '../api/routes.js'
import { BusError } from '../core/errors.js'
import type { Answer } from '../core/protocol.js'
import { plain, type Rope } from '../runtime/rope.js'
import { anonymous, type Identity } from './access/authenticator.js'
import { BusRequest } from './bus-request.js'
import type { Connection, PendingRequest } from './connection.js'
import type { ServerContext } from './context.js'
import { checkReady, type ErrorResponse, methodNotAllowed } from './errors.js'
import { bodyMax, checkHeaders, checkPayload, checkPlace, headBytesOf, restOf } from './headers.js'
import { rawRefusal } from './raw-response.js'
import { eventHeaders, json } from './response.js'
import { EventStream, eventRefusal } from './streaming/sse.js'

/** Estimated bytes of response headers. */
const responseHeadBytes = 256

/** A refusal that closes the connection waits this many times longer. Otherwise clients reconnect to skip the pause. */
const patience = 20

/** A request that node:http has read, for any route. */
export class RequestHandler extends BusRequest implements PendingRequest {
  #route: BusRoute | undefined
  #isComplete = false
  #isAuthenticating = false
  /** Bytes of the response. */
  #size = 0
  #stream: PendingRequest | undefined

  constructor(
    context: ServerContext,
    connection: Connection,
    readonly request: IncomingMessage,
    readonly response: ServerResponse,
  ) {
    super(context, connection, request.headers)
  }

  /** The core counts it as memory of a waiting poll. */
  get headBytes(): number {
    return headBytesOf(this.request)
  }

  get receiving(): boolean {
    return this.body !== undefined && !this.#isComplete
  }

  override get waits(): boolean {
    return this.isPolling || this.#stream !== undefined
  }

  /** Handles the request head. `expects`: the client waits for `100 Continue`. Returns whether to receive the body. */
  begin(expects: boolean): boolean {
    try {
      this.#begin()
      if (this.body && expects) this.response.writeContinue()
    } catch (error) {
      this.fail(error)
    }
    return this.body !== undefined
  }

  #begin(): void {
    const { options, cors, allowedHosts } = this.context
    checkHeaders(this.request, options)
    checkPlace(this.request, this.connection, options)
    const { method = '', url = '', headers } = this.request
    if (method === 'OPTIONS' && url === '*') {
      this.#send(204, cors.preflight(allMethods, headers), '')
      return
    }
    const route = routeOf(url, options)
    if (!route) throw new BusError('not_found', unknownPath(url))
    if (!('view' in route)) {
      allowedHosts.check(headers.host)
      this.database = route.database
    }
    if (method === 'OPTIONS') this.#send(204, cors.preflight(route.allow, headers), '')
    else if (!route.methods.includes(method)) throw methodNotAllowed(route.allow)
    else if ('action' in route) this.#receive(route)
    else if ('view' in route || !('query' in route)) void this.#show(route)
    else this.#open(route)
  }

  /** Authenticates before checking the body, so errors reveal nothing to anonymous clients. */
  #receive(route: BusRoute): void {
    checkReady(this.context.bus)
    const identity = this.authenticate(route.kind)
    if (identity instanceof Promise) this.#await(identity)
    else this.identity = identity
    checkPayload(this.request, route.bodyBytes)
    this.#route = route
    this.body = this.newBody(bodyMax(this.request, route.bodyBytes))
  }

  #await(identity: Promise<Identity>): void {
    this.#isAuthenticating = true
    const known = (identity: Identity): void => {
      this.identity = identity
      this.#isAuthenticating = false
      if (this.#isComplete) this.complete()
    }
    identity.then(known, (error) => this.fail(error))
  }

  received(chunk: Buffer): void {
    try {
      this.body?.add(chunk)
    } catch (error) {
      this.fail(error)
    }
  }

  /** The whole body has arrived. */
  complete(): void {
    this.#isComplete = true
    if (this.#route && !this.#isAuthenticating) this.handle(this.#route.action)
  }

  override abandon(): void {
    super.abandon()
    this.#stream?.abandon()
  }

  /** Sends a status page, a document or a ticket. */
  async #show(route: ViewRoute | TicketRoute): Promise<void> {
    const { adminAccess, counters } = this.context
    try {
      const caller = this.authRequest('view' in route ? 'node' : route.kind)
      const { status = 200, refusal, headers, body } = await adminAccess.answer(route, caller)
      if (refusal) counters.refuse(refusal, this.clientAddress)
      this.#send(status, headers, body)
    } catch (error) {
      this.fail(error)
    }
  }

  /** Opens an event stream. */
  #open(route: StreamRoute): void {
    checkReady(this.context.bus)
    const identity = this.authenticateStream(route)
    if (!(identity instanceof Promise)) this.#follow(route, identity)
    else identity.then((known) => this.#follow(route, known)).catch((error) => this.fail(error))
  }

  /** The query may carry a ticket in place of a token. */
  authenticateStream({ kind, query }: StreamRoute): Identity | Promise<Identity> {
    return this.context.authenticator?.admit({ ...this.authRequest(kind), query }) ?? anonymous
  }

  #follow(route: StreamRoute, identity: Identity): void {
    if (this.answered) return
    if (route.kind === 'socket') throw new BusError('upgrade_required', 'this path speaks WebSocket only')
    if (this.request.method === 'HEAD') this.#send(200, eventHeaders, '')
    else this.#stream = new EventStream(this, route, identity)
    this.connection.finishIfDue()
  }

  protected succeed(body: string): void {
    this.#send(200, json, body)
  }

  protected deliver(answer: Answer, format: PollFormat): void {
    this.#send(200, json, this.context.replies.pollBody(format, answer))
  }

  refuse(refusal: ErrorResponse): void {
    if (this.answered) return
    const { counters, publishRate, options } = this.context
    counters.refuse(refusal, this.clientAddress)
    this.dropBody()
    const pauseMs = publishRate.pauseMs(refusal, this.connection.address)
    const rest = restOf(this.request, this.#isComplete)
    const events = eventRefusal(this.request, refusal, this.context)
    if (events && this.connection.first === this) this.connection.end(events)
    else if (pauseMs > 0) this.#refuseLater(refusal, pauseMs * patience)
    else if (rest === 0 || (rest <= options.dropBytes && !this.#isLast)) this.#sendError(refusal)
    else this.#refuseAndClose(refusal)
  }

  #sendError({ status, headers, body }: ErrorResponse): void {
    this.#send(status, [...json, ...headers], body)
  }

  /** Closes the connection afterwards, because node:http may have read further requests already. */
  #refuseLater(refusal: ErrorResponse, ms: number): void {
    this.connection.stopReading()
    setTimeout(() => this.#sendError(refusal), ms).unref()
  }

  /** Closes the connection instead of reading the rest of the body. The client still gets the response. */
  #refuseAndClose(refusal: ErrorResponse): void {
    const { connection } = this
    if (connection.first === this) {
      connection.end(rawRefusal(refusal, this.context.cors.headers(this.headers)))
      return
    }
    // Earlier requests get their responses first. Only node:http can keep that order, and it closes without lingering.
    connection.stopReading()
    this.#sendError(refusal)
  }

  /** True if the connection closes after this response. */
  get #isLast(): boolean {
    if (this.isClosing || !this.response.shouldKeepAlive) return true
    return this.connection.isReadClosed && this.connection.pending.at(-1) === this
  }

  #send(status: number, headers: readonly string[], body: string | Buffer | Rope): void {
    const { connection } = this
    if (this.answered || connection.ended) return
    this.answered = true
    const hasCors = headers.includes('Access-Control-Allow-Origin')
    const all = hasCors ? [...headers] : [...headers, ...this.context.cors.headers(this.headers)]
    if (status !== 204 && status !== 304) all.push('Content-Length', String(body.length))
    if (this.#isLast) all.push('Connection', 'close')
    this.response.writeHead(status, all)
    this.response.end(plain(body), 'latin1')
    this.#size = body.length + responseHeadBytes
    this.context.responseQueue.built(body.length)
    connection.sent(this, this.#size)
  }

  /** The system has taken the response. */
  taken(): void {
    this.connection.taken(this, this.#size)
  }
}
