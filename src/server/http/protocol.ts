// Reads the HTTP requests of one client connection, one after the other.
//
// `Connection` passes its input to an `HttpProtocol`, which turns each head into an `HttpRequest` and feeds it the
// body. The next request is read only when the previous one has its response. So pipelined requests are answered in
// order, and take no memory while they wait. Common heads take the fast path, and node:http parses all others.

import type { IncomingHttpHeaders, IncomingMessage, Server } from 'node:http'
import { performance } from 'node:perf_hooks'
import type { Sheddable } from '../runtime/work-queue.js'
import type { Identity } from './access/authenticator.js'
import { addressKey, isForwarded } from './access/client-address.js'
import { anonymousAccount } from './connections/charges.js'
import type { Connection, ConnectionHandler } from './connections/connection.js'
import { createErrorResponse, type ErrorResponse, toErrorResponse } from './errors.js'
import type { FastPath, KnownHead } from './fast-path.js'
import { isUnready } from './node-handle.js'
import {
  carriageReturn,
  findFault,
  lineFeed,
  notHttp,
  type RequestHead,
  RequestParser,
  toRequestHead,
  unknownLength,
} from './parser.js'
import { chargedHeadBytes, HttpRequest, type RequestContext } from './request.js'

/** The objects that all HTTP connections on one port share. */
export interface ProtocolContext {
  readonly requests: RequestContext
  readonly fastPath: FastPath
  readonly parserServer: Server
}

/**
 * A long-polling client is expected to send its next poll within this time. A connection that stays idle for longer is
 * assumed to be a proxy's pooled connection, and no longer counts as polling.
 */
const nextPollMs = 500

/** A placeholder for a request head that could not be parsed, so that the error can be sent like any other response. */
const unreadableHead: RequestHead = {
  method: '',
  url: '',
  headers: {},
  isHttp10: false,
  isLast: true,
  length: 0,
  size: 0,
}

const noBytes = Buffer.alloc(0)

/** Captures the path and the query in the request line at the start of an unparsed head. */
const requestTarget = /^[A-Z]+ ([^ ?]+)[ ?](\S*)/

const headEnd = '\r\n\r\n'

/** Matches a bare CR, a bare LF, or a folded line (RFC 9112, sections 2.2 and 5.2). */
const ambiguousLineEnd = /\r(?!\n)|(?<!\r)\n|\r\n[ \t]/

/** Returns the `X-Forwarded-For` of an unparsed head, as its only header. Behind a trusted proxy, it names the client. */
const findForwarded = (head: string): IncomingHttpHeaders => ({
  'x-forwarded-for': head.match(/(?<=\nx-forwarded-for:).*/gi)?.join(),
})

/**
 * Returns a head that only says for whom a proxy has sent the head at the start of `input`. That address is charged if
 * node:http refuses the head, because it then reveals no header. Returns undefined if the head is incomplete, or its
 * lines are ambiguous. The proxy's own entry could then be missed, and the client could have another address charged.
 */
const createFallbackHead = (input: Buffer): RequestHead | undefined => {
  const end = input.indexOf(headEnd)
  if (end < 0) return undefined
  const head = input.toString('latin1', 0, end)
  if (ambiguousLineEnd.test(head)) return undefined
  return { ...unreadableHead, headers: findForwarded(head) }
}

const timedOut = createErrorResponse('timeout', 'the request did not arrive in time')
const incomplete = createErrorResponse('bad_request', notHttp)

/** The state of one connection while it speaks HTTP: its open request, its parser, and its time limits. */
export class HttpProtocol implements ConnectionHandler, Sheddable {
  /** The request that is being received or handled, if there is one. */
  request: HttpRequest | undefined
  /**
   * The node:http parser of the current request. It exists only while the request's headers or chunked body are being
   * parsed.
   */
  #parser: RequestParser | undefined
  /**
   * The last request head that the fast path has recognized on this connection. Clients usually repeat it byte for
   * byte.
   */
  #lastHead: KnownHead | undefined
  /** The client that was authenticated with `#lastHead`. If the head repeats, its token need not be verified again. */
  #lastIdentity: Identity | undefined
  /** The refusal that `#lastHead` got because its token had expired, if any. See `HttpRequest.expiry`. */
  #lastExpiry: ErrorResponse | undefined
  /**
   * When the current timeout began: when the connection opened, a request began, or the last response was sent. The
   * time is rounded to an integer, because V8 would allocate a heap object for a fractional number.
   */
  #sinceMs = Math.ceil(performance.now())
  /** True until the connection's first request has been queued or has begun to be parsed. */
  #isNew = true
  /** True while that request waits among the new subscribers. */
  #isQueued = false
  /** The load-shedding priority that the next request on this connection will get. See `HttpRequest.priority`. */
  #priority: HttpRequest['priority']
  /** True if the latest request on this connection was a long poll. */
  hasPolled = false
  /** True if the first request's headers show that a browser is connected directly, without an HTTP proxy. */
  #isOfBrowser: boolean | undefined
  readonly #connectedMs = this.#sinceMs

  constructor(
    private readonly context: ProtocolContext,
    readonly connection: Connection,
  ) {}

  get isBusy(): boolean {
    return this.request?.missingBytes === 0
  }

  get parserBytes(): number {
    return this.#parser?.bytes ?? 0
  }

  get isIdle(): boolean {
    return !this.request && !this.#parser && !this.connection.hasInput
  }

  /**
   * True if a poll is waiting on this connection, or the next one is expected. On a busy channel, a client spends most
   * of its time between two polls.
   */
  isPolling(nowMs: number): boolean {
    return this.hasPolled && (this.request !== undefined || nowMs - this.#sinceMs < nextPollMs)
  }

  /** True if load balancing may move this client: it has a waiting long poll that it can resume at another node. */
  get canMove(): boolean {
    return !this.connection.isLeaving && this.request?.poll?.hasNoPosition === false
  }

  /**
   * When the client connected to this node. Load balancing disconnects the longest-connected clients first. Behind an
   * HTTP proxy, the start of the current poll is used, because the proxy shares its connections among clients.
   */
  get openedMs(): number {
    return this.request && isForwarded(this.request.headers) ? this.#sinceMs : this.#connectedMs
  }

  /**
   * Makes a long-polling client reconnect, for load balancing. Its waiting poll is answered with the current cursor.
   * The connection is then closed, so that even a TCP load balancer gets to choose a node again.
   */
  move(): void {
    this.connection.isLeaving = true
    this.request?.poll?.stopWaiting()
  }

  /**
   * Closes the connection if it is a browser's idle keep-alive connection. A request that races with the close is
   * discarded unread, and the browser retries it automatically. Proxies and other programs might fail a publish
   * instead, so their connections stay open.
   */
  closeIfSpare(): void {
    if (this.#isOfBrowser && this.isIdle && !this.isPolling(performance.now())) this.connection.end()
  }

  /**
   * When the connection times out. The limit depends on what the node is waiting for: a body, a head, or the next
   * request. There is no limit while the client is waiting for the node.
   */
  get deadlineMs(): number {
    const { node, options } = this.context.requests
    const { headerTimeoutMs, bodyTimeoutMs, keepAliveTimeoutMs, unreadyKeepAliveMs } = options
    if (this.isBusy || this.connection.hasInput) return Number.POSITIVE_INFINITY
    if (this.request) return this.#sinceMs + bodyTimeoutMs
    if (this.#parser || this.#isNew) return this.#sinceMs + headerTimeoutMs
    return this.#sinceMs + (isUnready(node) ? unreadyKeepAliveMs : keepAliveTimeoutMs)
  }

  /**
   * Consumes input from index `at` on, and returns the index of the first byte that is left. Continues the current
   * request if there is one. Otherwise starts a new request, on the fast path if possible, or else with node:http.
   */
  read(bytes: Buffer, at: number, size: number): number {
    if (this.#parser) return this.#parse(this.#parser, bytes, at, size)
    if (this.request) return this.#receive(this.request, bytes, at, size)
    if (this.#isNew && this.#queueSubscriber(bytes, at, size)) return at

    const { fastPath } = this.context
    const previousHead = this.#lastHead
    const head = fastPath.parseHeadAt(bytes, at, size, previousHead)
    if (!head) return this.#beginToParse(bytes, at, size)

    const request = this.#open(head, true)
    const bodyStart = at + head.size
    const end = bodyStart + head.length
    // If part of the body is still to come, start the time limit for its arrival.
    if (end > size) this.#sinceMs = Math.ceil(performance.now())
    if (this.#throttle(request)) return bodyStart

    // A head that repeats the previous one has the same token, so the result of checking that token is reused.
    const isRepeated = head === previousHead
    if (isRepeated) request.expiry = this.#lastExpiry
    request.begin(head.target, isRepeated ? this.#lastIdentity : undefined)
    this.#lastHead = head
    this.#lastIdentity = request.identity
    this.#lastExpiry = request.expiry

    const receivedEnd = Math.min(end, size)
    request.receive(bytes, bodyStart, receivedEnd)
    return receivedEnd
  }

  /**
   * If this is the first request of a new subscriber, puts it into the work queue and returns true. Only the URL is
   * parsed before that, so a reconnect storm costs little, and health checks and publishes do not wait behind it.
   * A proxy's new connection also waits if it is for a throttled client, because parsing a large head is expensive.
   */
  #queueSubscriber(bytes: Buffer, at: number, size: number): boolean {
    const { connection } = this
    const { router, workQueue, options } = this.context.requests
    if (workQueue.isThrottledTurn) return false

    const text = bytes.toString('latin1', at, Math.min(size, at + options.maxHeaderBytes))
    const [, path = '', query = ''] = requestTarget.exec(text) ?? []
    const route = router.findBelowTenant(path)
    const maySubscribe = route?.permission === 'subscribe' || route?.permission === 'connect'
    const isSubscriber = maySubscribe && !route.isPublisher?.(query)
    const account = connection.charges.isOfProxy ? this.#guessAccount(text) : ''
    if (!isSubscriber && !workQueue.ledger.isThrottled(account)) return false

    this.#isNew = false
    this.#isQueued = true
    connection.pause()
    connection.charges.report('subscriber_queued')
    const resume = (): void => connection.resumeNow()
    const serve = (): void => {
      this.#isQueued = false
      if (workQueue.ledger.isThrottled(account)) workQueue.deferThrottled(resume, account, this)
      else resume()
    }
    // Wait one event-loop iteration before queueing the request. Only by then can the node see that the client has
    // already disconnected, and avoid serving it.
    setImmediate(() => workQueue.deferConnection(serve, this))
    return true
  }

  /**
   * Returns the anonymous account of the client that `X-Forwarded-For` names in an unparsed head. The head may be
   * incomplete, so the result only decides whether the request waits, and nobody is charged on this basis.
   */
  #guessAccount(text: string): string {
    const [head = ''] = text.split(headEnd, 1)
    const origin = { address: this.connection.address, headers: findForwarded(head) }
    const clientAddress = this.context.requests.trustedProxies.clientOf(origin)
    return anonymousAccount(addressKey(clientAddress))
  }

  get isAbandoned(): boolean {
    return this.connection.isAbandoned
  }

  /**
   * Drops a queued subscriber that has given up while the node refuses subscribers. In the work queue, that would take
   * the time of those that are still waiting.
   */
  onAbandoned(): void {
    if (this.#isQueued && this.context.requests.workQueue.refusesSubscribers) this.shed()
  }

  /**
   * Rejects, because of overload, a new subscriber's first request that has been waiting in the work queue (see
   * `#queueSubscriber`). If the client has disconnected, the request is dropped without being parsed.
   */
  shed(): void {
    this.#isQueued = false
    this.#priority = 'shed'
    this.connection.charges.report('shed')
    if (this.isAbandoned) this.connection.shed()
    else this.connection.resumeNow()
  }

  /**
   * Makes a request wait for its turn and returns true, if its head shows that it comes from a throttled client. A
   * proxy shares its connections among clients, so `Connection` could not know that earlier.
   *
   * `begin` is given for a request from an embedding program, whose input never passes through `Connection`. It starts
   * the request when its turn has come.
   */
  #throttle(request: HttpRequest, begin?: () => void): boolean {
    const { connection } = this
    const { workQueue } = request.context
    const isThrottledByConnection = !connection.charges.isOfProxy && !begin
    if (isThrottledByConnection) return false
    if (!connection.charges.isThrottled || workQueue.isThrottledTurn) return false

    // A request that is refused anyway does not wait.
    if (request.priority === 'shed' || connection.limit) return false
    const isCharged = connection.tryChargeHeap(chargedHeadBytes(request.head))
    if (!isCharged) return false

    // The connection passes on the body once it has resumed. A request without a body is completed here instead.
    const beginLate = (): void => {
      request.begin()
      if (request.missingBytes === 0) request.receive(noBytes, 0, 0)
    }
    const resume = (priority: HttpRequest['priority']): void => {
      request.priority = priority
      if (connection.isAbandoned) connection.shed()
      else connection.charges.meter(begin ?? beginLate)
      connection.resume()
    }

    connection.pause()
    const shedding = { isAbandoned: false, shed: () => resume('shed') }
    workQueue.deferThrottled(() => resume(request.priority), connection.charges.account, shedding)
    return true
  }

  /**
   * Handles a request that was parsed by the HTTP server of the application in which this node is embedded. The
   * connection must be idle. The request is treated as HTTP/1.0, so that the node sends neither chunked encoding nor
   * `100 Continue`, which the application's server adds itself.
   */
  handleParsed(incoming: IncomingMessage): void {
    this.connection.charges.beginRequest()
    const request = this.#open({ ...toRequestHead(incoming), isHttp10: true, isLast: false }, false)
    const fault = findFault(incoming, request.context.options)
    this.#sinceMs = Math.ceil(performance.now())

    const end = (): void => {
      request.missingBytes = 0
      request.receive(noBytes, 0, 0)
    }
    const begin = (): void => {
      if (fault) request.abort(toErrorResponse(fault))
      else request.begin()
      if (request.missingBytes > 0) incoming.on('data', (bytes: Buffer) => request.receive(bytes, 0, bytes.length))

      if (request.head.length === 0) end()
      else if (request.head.length === unknownLength) incoming.on('end', end)
    }
    if (!this.#throttle(request, begin)) this.connection.charges.meter(begin)
  }

  /**
   * Starts a request that is not a common POST. The fast path still handles a usual WebSocket upgrade, and everything
   * else goes to a new node:http parser. Returns the index of the remaining input.
   */
  #beginToParse(bytes: Buffer, at: number, size: number): number {
    // Skip empty lines before a request, because some clients send a line break after a body (RFC 9112, section 2.2).
    let start = at
    while (start < size && (bytes[start] === carriageReturn || bytes[start] === lineFeed)) start++
    if (start > at) return start

    this.#isNew = false
    this.#sinceMs = Math.ceil(performance.now())
    const upgrade = this.context.fastPath.parseUpgradeAt(bytes, at, size)
    if (upgrade) {
      const request = this.#open(upgrade, true)
      if (!this.#throttle(request)) request.begin()
      return at + upgrade.size
    }

    this.#parser = new RequestParser(this.context.parserServer, this.context.requests.options.maxHeaderBytes)
    if (this.connection.charges.isOfProxy) this.#parser.fallbackHead = createFallbackHead(bytes.subarray(at, size))
    return this.#parse(this.#parser, bytes, at, size)
  }

  /**
   * Feeds input to node:http, and acts on the result: a malformed request, a part of a chunked body, or a complete
   * head. Returns the index of the remaining input.
   */
  #parse(parser: RequestParser, bytes: Buffer, at: number, size: number): number {
    const end = parser.feed(bytes, at, size)
    const { head, fault, request: message } = parser
    if (fault) this.#abort(toErrorResponse(fault))
    else if (this.request && message) {
      const chunk: Buffer = message.read() ?? noBytes
      if (message.complete) {
        this.#dropParser()
        this.request.missingBytes = chunk.length
      }
      this.request.receive(chunk, 0, chunk.length)
    } else if (head) {
      const isChunked = head.length === unknownLength
      if (!isChunked) this.#dropParser()
      const request = this.#open(head, false)
      if (this.#throttle(request)) return end
      request.begin()
      // Read the body now, because it often arrives together with the head. Skip this if the request is already
      // finished, which can happen when it has no body.
      if (!isChunked && this.request === request) return this.#receive(request, bytes, end, size)
    }
    return end
  }

  /** Passes the request as much of the input as belongs to its body. Returns the index of the remaining input. */
  #receive(request: HttpRequest, bytes: Buffer, at: number, size: number): number {
    const end = Math.min(size, at + request.missingBytes)
    if (end > at || request.missingBytes === 0) request.receive(bytes, at, end)
    return end
  }

  /** Creates and counts the request for a parsed head. `isFast` is true if the fast path has parsed it. */
  #open(head: RequestHead, isFast: boolean): HttpRequest {
    const { requests } = this.context
    requests.counters.requests++
    if (isFast) requests.counters.fastPath++
    this.#isNew = false
    this.#isOfBrowser ??= /^Mozilla\//.test(head.headers['user-agent'] ?? '') && !isForwarded(head.headers)
    this.request = new HttpRequest(requests, this, head)
    this.request.assignConnection()
    this.request.priority = this.hasPolled ? 'connected' : this.#priority
    this.#priority = undefined
    this.hasPolled = false
    return this.request
  }

  #dropParser(): void {
    this.#parser?.destroy()
    this.#parser = undefined
  }

  /** Refuses a request whose end cannot be found, and reads nothing more from this connection. */
  #abort(refusal: ErrorResponse): void {
    const head = this.#parser?.head ?? this.#parser?.fallbackHead ?? unreadableHead
    this.request ??= new HttpRequest(this.context.requests, this, head)
    this.request.assignConnection()
    this.#dropParser()
    this.connection.pause()
    this.request.abort(refusal)
  }

  /**
   * Called when a request and its response are complete. Starts the idle timeout, and lets the next request be read.
   */
  onRequestFinished(nowMs: number): void {
    this.request = undefined
    this.#sinceMs = Math.ceil(nowMs)
    this.connection.tryChargeHeap(0)
    this.connection.proceed()
  }

  /**
   * Handles a client that has closed its sending side. Nearly all such clients have gone, so a waiting poll or SSE
   * response is ended.
   */
  onInputEnd(): void {
    const { request, connection } = this
    const isIncomplete = request ? request.missingBytes > 0 : this.#parser !== undefined
    const isWaiting = request?.waiter !== undefined && !request.hasResponded
    if (isIncomplete) this.#abort(incomplete)
    else if (request?.poll && connection.hasInput) request.poll.stopWaiting()
    else if (!request || isWaiting) connection.close()
  }

  /** Handles a timeout: closes an idle keep-alive connection, or refuses a request that has not arrived in time. */
  expire(): void {
    if (this.isIdle && !this.#isNew) this.connection.close()
    else this.#abort(timedOut)
  }

  onClose(): void {
    this.#dropParser()
    this.request?.abandon()
  }
}
