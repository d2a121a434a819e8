// One HTTP request, from its parsed head to its written response.
//
// `HttpProtocol` creates an `HttpRequest` for each head and feeds it the body. The request finds its route,
// authenticates the client before it reads the body, and calls the route's handler when the work queue schedules this
// client. It gets at most one response, and releases its memory whether it succeeds, is refused or is abandoned.
import { performance } from 'node:perf_hooks'
import { detachString } from '../../core/log/block.js'
import type { Delivery } from '../../core/step.js'
import { binaryRequestType } from '../../shared/binary-frames.js'
import type { ByteString } from '../../shared/byte-string.js'
import { createSizeError, type Limit, NodeError } from '../../shared/errors.js'
import { JsonReader } from '../json/reader.js'
import type { Output } from '../runtime/rope.js'
import type { Sheddable } from '../runtime/work-queue.js'
import type { PendingWrite } from '../runtime/write-batch.js'
import { anonymous, type Identity, type Permission } from './access/authenticator.js'
import { type Authorized, BaseRequest, type PortContext, type PublishCommand } from './base-request.js'
import { RequestBody } from './connections/body.js'
import type { Connection } from './connections/connection.js'
import { checkReady, type ErrorResponse, ErrorWithHeaders, hasExpired, requestMemoryFull, shedding } from './errors.js'
import { isUnready } from './node-handle.js'
import type { RequestHead } from './parser.js'
import { unknownLength } from './parser.js'
import { checkQuery, type QueryParameters } from './query-parameters.js'
import { json, type PollFormat } from './response.js'
import type { Routable, RouteMatch, Router } from './router.js'

/** The services of a port that all of its HTTP requests share. */
export interface RequestContext extends PortContext {
  readonly router: Router<Route>
}

/** One URL path that a protocol serves, with its HTTP methods and its handler. */
export interface Route extends Routable {
  readonly methods: readonly string[]
  /**
   * The permission that a client needs for this route. A route with a permission also refuses requests while the node
   * is not ready. A route without one must do its own access checks in its handler.
   */
  readonly permission?: Permission
  /** True if the client sends its credentials after a WebSocket upgrade, so that the handler must authenticate it. */
  readonly authenticatesLater?: true
  /** True if a request with this query opens a connection only to publish, so that it does not wait for subscribers. */
  isPublisher?(query: string): boolean
  /** True for a health check, whose handler costs less than reading its request. */
  readonly isProbe?: true
  /**
   * The name of the option that limits the size of this route's POST body. Undefined if the route takes no JSON body.
   */
  readonly bodyLimit?: 'maxMessageBytes' | 'maxBatchBytes'
  /** The query parameters that the route reads. Any other is refused, except for a cache buster. */
  readonly parameters?: QueryParameters
  /** Replaces `parameters` in a POST request. */
  readonly postParameters?: QueryParameters
  /** Handles a request whose whole body has arrived. It may throw NodeError to refuse the request. */
  handle(request: HttpRequest, body: JsonReader): void
  /** Replaces `handle` for a body of a binary type, and checks the query itself. Without it, such a body is refused. */
  handleBytes?(request: HttpRequest, body: Buffer): void
  /**
   * Lets a route format its own error responses. Returns a complete response, after which the connection is closed, or
   * undefined to send the usual JSON error.
   */
  formatRefusal?(request: HttpRequest, refusal: ErrorResponse): Output | undefined
}

const jsonType = /^application\/(?:[\w.-]+\+)?json\s*(?:;|$)/i
const bytesType = /^application\/octet-stream\s*(?:;|$)/i
const otherCharset = /;\s*charset\s*=\s*(?!"?utf-?8"?\s*(?:;|$))/i

/**
 * A request head up to this size is not charged to its client's memory quota. Most heads are smaller, and the
 * connection limit already budgets this much for each connection.
 */
const maxFreeHeadBytes = 2048

/**
 * A complete body up to this size is not charged either while it waits in the work queue. After a broadcast, every long
 * poll returns with such a body, and charging them all would take about 14 % of the CPU time.
 */
export const maxFreeBodyBytes = 512

/** The methods in the response to `OPTIONS *` (RFC 9110, section 9.3.7). */
const allMethods = 'GET, HEAD, POST, OPTIONS'

const noBody = Buffer.alloc(0)
const noHeaders = Object.freeze({})

/**
 * A push connection or a long poll that waits for messages on behalf of a request. Only a long poll has the optional
 * properties.
 */
interface Waiter {
  close(): void
  stopWaiting?(): void
  checkRevocations?(): void
  readonly hasNoPosition?: boolean
  readonly subscriptions?: readonly Authorized[]
}

/**
 * The methods of `HttpProtocol`, the reader of a connection's requests, that an `HttpRequest` calls. Requests from a
 * client in the same process have no connection, and get a stub.
 */
interface RequestReader {
  readonly connection: Connection
  hasPolled: boolean
  /**
   * Called when the whole request has arrived and the whole response has been flushed to the operating system, so that
   * the next request can be read.
   */
  onRequestFinished(nowMs: number): void
}

/**
 * One HTTP request: `begin` checks its head, `receive` reads its body, its route handles it, and `write` sends the
 * response. Results that arrive after a response, or after the connection has closed, are dropped.
 */
export class HttpRequest extends BaseRequest implements PendingWrite, Sheddable {
  declare readonly context: RequestContext
  /** The bytes of the body that have not arrived yet. `unknownLength` while a chunked body is incomplete. */
  missingBytes: number
  hasResponded = false
  /** The complete response, including its status line, while it waits to be written. */
  reply: Output | undefined
  /** The push connection or long poll that this request has opened, and that is waiting for messages. */
  waiter: Waiter | undefined
  /**
   * The object that reads HTTP requests from this request's connection. Undefined once the connection has switched to
   * SSE or WebSocket.
   */
  reader: RequestReader | undefined
  /**
   * How this request is treated under overload:
   * - `shed`: it is rejected, because it has already waited too long in the work queue.
   * - `connected`: it is never rejected for overload, because its connection has served a long poll before and so
   *   belongs to an existing subscriber.
   */
  priority: 'shed' | 'connected' | undefined
  /**
   * The error response that was sent because the token has expired. A later request with identical headers gets the
   * same response, without verifying the token again.
   */
  expiry: ErrorResponse | undefined
  #target: RouteMatch<Route> | undefined
  #body: RequestBody | undefined
  #isAuthenticating = false
  #isPublishing = false
  /** True if the connection is closed after this request's response. */
  #isLast = false
  #isSent = false

  constructor(
    context: RequestContext,
    reader: RequestReader,
    public head: RequestHead,
  ) {
    super(context, reader.connection, head.headers)
    this.reader = reader
    this.missingBytes = head.length
  }

  get query(): string {
    return this.#target?.query ?? ''
  }

  /**
   * The size of this request's head. It counts towards the subscriber's memory quota, because the head stays in memory
   * while a poll waits.
   */
  get headBytes(): number {
    return this.head.size
  }

  get #bodyLimit(): Route['bodyLimit'] {
    return this.head.method === 'POST' ? this.#target?.route.bodyLimit : undefined
  }

  get #hasBytes(): boolean {
    return takesBytes(this.#target?.route, this.head)
  }

  /** This request's long poll while it is waiting, and otherwise undefined. */
  get poll(): Required<Waiter> | undefined {
    return this.waiter?.stopWaiting && !this.hasResponded ? (this.waiter as Required<Waiter>) : undefined
  }

  /**
   * Routes and authenticates the request, and checks the headers that describe its body. `fastPathRoute` is the route,
   * if the fast path has already found it. `previousIdentity` is the identity from the connection's previous request,
   * if that had an identical head, so that the token need not be verified again.
   */
  begin(fastPathRoute?: RouteMatch<Route>, previousIdentity = anonymous): void {
    try {
      const hasCapacity = fastPathRoute !== undefined || this.connection.tryChargeHeap(chargedHeadBytes(this.head))
      // If the request exceeds a connection limit or its headers exceed the memory quota, close the connection after
      // the error response. Keeping it open would mean holding the headers until the body has arrived.
      const limit = this.connection.limit
      this.#isLast = !hasCapacity || limit !== undefined

      const target = fastPathRoute ?? this.#route()
      if (!target) return
      const { route, tenant } = target
      this.#target = target
      this.tenant = tenant

      // A connection above a limit may still use the routes of the node itself, such as health checks.
      const isOverLimit = limit !== undefined && tenant !== ''
      if (isOverLimit && limit !== 'connection_memory') throw tooManyConnections(limit)
      if (!hasCapacity) this.refuse(requestMemoryFull)
      else if (this.priority === 'shed') this.shed()
      else if (this.expiry) this.refuse(this.expiry)
      if (this.hasResponded) return
      if (target.query !== '') this.#checkCluster(target)

      // Authenticate before the body is checked, so that errors about the body reveal nothing to anonymous clients.
      if (route.permission) this.#admit(route.permission, target, previousIdentity)
      // A node that is full of users still serves API keys, so that the backend can reach those users.
      if (isOverLimit && !this.identity.isServer) throw tooManyConnections(limit)
      this.assignConnection()
      // With JSON, the fast path admits no other parameter than `cluster`.
      if (!fastPathRoute && target.query !== '' && !this.#hasBytes) {
        if (route.handleBytes && /(?:^|&)channel=/.test(target.query)) refuseRawBodyType()
        const { parameters, postParameters = parameters } = route
        const { method } = this.head
        const kind = { isProbe: route.isProbe === true, isGet: method === 'GET' }
        checkQuery(target.query, method === 'POST' ? postParameters : parameters, kind)
      }

      const bodyLimit = this.#bodyLimit
      if (!bodyLimit) {
        this.#handleIfDue()
        return
      }
      // If the fast path has found the route, it has also checked the headers that describe the body.
      if (!fastPathRoute) {
        if (this.head.size > 0) this.context.counters.slowPath++
        checkPayload(this.head, this.context.options[bodyLimit], route)
        if (this.headers.expect && !this.head.isHttp10) this.connection.write('HTTP/1.1 100 Continue\r\n\r\n')
      }
      this.connection.charges.report('head_accepted')
    } catch (error) {
      this.fail(error)
    }
  }

  /**
   * Returns the route of this request, or responds to a CORS preflight and returns undefined. Throws NodeError if there
   * is no such route.
   */
  #route(): RouteMatch<Route> | undefined {
    const { router, cors, allowedHosts } = this.context
    const { method, url, headers, isHttp10 } = this.head
    const expectation = isHttp10 ? undefined : headers.expect
    if (expectation !== undefined && !/\b100-continue\b/i.test(expectation))
      throw new NodeError('expectation_failed', 'only 100-continue can be expected')
    if (method === 'OPTIONS' && url === '*') {
      this.respond(204, cors.preflight(allMethods, headers), '')
      return undefined
    }

    const target = router.find(url)
    if (!target) throw new NodeError('not_found', router.describeUnknown(url))
    if (target.tenant !== '') allowedHosts.check(headers.host)
    const { methods } = target.route
    if (methods.includes(method)) return target

    const allow = [...methods, 'OPTIONS'].join(', ')
    if (method === 'OPTIONS') {
      this.respond(204, cors.preflight(allow, headers), '')
      return undefined
    }
    throw new ErrorWithHeaders('method_not_allowed', `this path takes ${allow}`, ['Allow', allow])
  }

  /**
   * Throws NodeError if the query names a different cluster. That happens when this node has taken over an IP address
   * that used to belong to another cluster's node.
   */
  #checkCluster({ query, route }: RouteMatch<Route>): void {
    const id = /(?:^|&)cluster=([^&]*)/.exec(query)?.[1]
    if (id === undefined) return
    // Close the connection after a client library's readiness probe. Browsers cannot send `Connection: close`, and
    // would keep the connection open for a minute.
    this.#isLast ||= route.path === '/readyz'
    if (!this.context.options.clusterIds.includes(id))
      throw new NodeError('wrong_cluster', 'this address now belongs to another cluster: retry at another node')
  }

  /**
   * Checks that the node is ready, and authenticates the client, reusing `previousIdentity` if that is still valid. If
   * authentication is asynchronous, the request is handled or refused once it has finished.
   */
  #admit(permission: Permission, { route, query }: RouteMatch<Route>, previousIdentity: Identity): void {
    const { node, authenticator } = this.context
    checkReady(node)
    if (!authenticator || route.authenticatesLater) return
    if (previousIdentity !== anonymous && authenticator.isUnchanged?.(previousIdentity)) {
      this.identity = previousIdentity
      return
    }

    // Accept a ticket (a short-lived credential) in the query only for requests without a body. Only those need one,
    // because browsers cannot set headers for an EventSource or a WebSocket.
    const pending = this.authenticate(permission, { path: route.path, query: this.#bodyLimit ? undefined : query })
    if (!pending) return

    this.#isAuthenticating = true
    const admitted = (): void => {
      this.#isAuthenticating = false
      // Do not assign the connection to this user if the request already has its response. A proxy may by now be using
      // the connection for another client.
      if (this.hasResponded) return
      this.assignConnection()
      this.#handleIfDue()
    }
    pending.then(admitted, (error) => this.fail(error))
  }

  /**
   * Authenticates the client of a push connection again. Throws or rejects with a NodeError if the client has lost
   * the permission that the route needs.
   */
  authenticateAgain(): Promise<void> | undefined {
    const permission = this.#target?.route.permission
    return permission && this.authenticate(permission, { known: this.identity })
  }

  /**
   * Frees the URL, the headers and the reference to the HTTP request reader once the connection has become a push
   * connection, because it may stay open for days. The headers are kept if they are needed to authenticate the client
   * again. Otherwise only `X-Forwarded-For` is kept, as a copy, because a V8 substring would keep all headers in
   * memory.
   */
  dropHead(): void {
    const forwarded = this.headers['x-forwarded-for']
    if (this.identity.isSelfContained)
      this.headers = forwarded === undefined ? noHeaders : { 'x-forwarded-for': detachString(String(forwarded)) }
    const { method, isHttp10, isLast, length, size } = this.head
    this.head = { method, url: '', headers: this.headers, isHttp10, isLast, length, size }
    this.#target &&= { route: this.#target.route, tenant: this.tenant, query: '' }
    this.reader = undefined
  }

  /** Handles the next part of the request's body: the bytes from index `from` up to `end`. */
  receive(bytes: Buffer, from: number, end: number): void {
    const { options, inbound } = this.context
    const bodyLimit = this.#bodyLimit
    this.missingBytes -= end - from
    if (this.hasResponded || !bodyLimit) {
      this.#finishIfDue(performance.now())
      return
    }

    // Nearly always the body arrives in one piece. It is then parsed in the read buffer, without a copy.
    const isWhole = this.missingBytes === 0 && !this.#body && end - from <= options[bodyLimit]
    if (isWhole && !this.#isAuthenticating) {
      const wasHandled = this.tryNow(() => this.#handle(bytes, from, end))
      if (wasHandled) return
    }

    // Shed the request before its body is buffered, if it would wait too long in the work queue anyway.
    const mayShed = !this.#body && this.#isSheddable
    if (mayShed && this.context.workQueue.shouldReject(this.principal)) {
      this.shed(options.shedding.refusalDelayMs)
      return
    }

    const isTooSmallToCharge = isWhole && end - from <= maxFreeBodyBytes
    try {
      this.#body ??= new RequestBody(
        Math.min(this.head.length, options[bodyLimit]),
        isTooSmallToCharge ? undefined : inbound.openAccount(this, this.fail.bind(this)),
      )
      this.#body.add(bytes.subarray(from, end))
      this.#handleIfDue()
    } catch (error) {
      this.fail(error)
    }
  }

  /** Calls the route's handler once the client is authenticated and the whole body has arrived. */
  #handleIfDue(): void {
    if (this.#isAuthenticating) return
    if (this.#bodyLimit && this.missingBytes > 0) return

    const bytes = this.#body?.bytes ?? noBody
    const handle = (): void => {
      this.#handle(bytes, 0, bytes.length)
      this.#dropBody()
    }
    // A probe must not wait for the turns of thousands of users. Only an anonymous client may skip the queue, because
    // only such a client is throttled for sending too many probes.
    if (this.#target?.route.isProbe && this.connection.charges.isAnonymous) {
      handle()
      return
    }
    if (this.tryNow(handle)) return
    this.context.workQueue.defer(handle, this.principal, this.#isSheddable ? this : undefined)
  }

  /**
   * True if this request may be rejected under overload. Admin requests, such as revoking a token, are exempt. So are
   * repeated long polls on an existing connection: each such client has only one poll in flight, so queueing already
   * slows it down.
   */
  get #isSheddable(): boolean {
    const permission = this.#target?.route.permission
    if (permission === 'publish' || permission === 'occupancy') return true
    const isSubscriber = permission === 'subscribe' || permission === 'connect'
    return isSubscriber && this.priority !== 'connected'
  }

  get isAbandoned(): boolean {
    return this.connection.isAbandoned
  }

  /**
   * Rejects the request with status 503 because the node is overloaded, after `minDelayMs` at the earliest. With the
   * header `X-Carillon-Shed-Status: 429`, the status is 429 instead. That is for proxies that retry every 503 at
   * another node, which would multiply the load.
   */
  shed(minDelayMs = 0): void {
    const wants429 = this.headers['x-carillon-shed-status'] === '429'
    this.refuse(wants429 ? { ...shedding, status: 429 } : shedding, minDelayMs)
  }

  /**
   * Calls the route's handler with the body between the indexes `from` and `end`. If it throws, the request is refused.
   */
  #handle(bytes: Buffer, from: number, end: number): void {
    if (this.hasResponded) return
    try {
      const route = this.#target?.route
      if (this.#hasBytes) route?.handleBytes?.(this, bytes.subarray(from, end))
      else route?.handle(this, new JsonReader(bytes, this.context.options, from, end).skipByteOrderMark())
    } catch (error) {
      if (this.#target?.route.permission === 'publish') this.failPublish(error, end - from)
      else this.fail(error)
    }
  }

  #dropBody(): void {
    this.#body?.release()
    this.#body = undefined
  }

  override publish(command: PublishCommand): void {
    this.#isPublishing = true
    super.publish(command)
  }

  /** Sends the messages and cursor that this long poll has received as its response, in the given format. */
  deliver(delivery: Delivery, format: PollFormat): void {
    const { responses } = this.context
    if (this.#hasCommonHead()) this.#send(responses.formatShared(format, delivery))
    else this.#send(this.#buildResponse(200, json, responses.formatPollBody(format, delivery)))
  }

  protected succeed(body: ByteString): void {
    this.#send(this.#hasCommonHead() ? this.context.responses.formatOk(body) : this.#buildResponse(200, json, body))
  }

  /** Sends a response. `headers` alternates between names and values. */
  respond(status: number, headers: readonly string[], body: Output): void {
    if (!this.hasResponded) this.#send(this.#buildResponse(status, headers, body))
  }

  /** Sends an error response, after `minDelayMs` at the earliest. */
  refuse(refusal: ErrorResponse, minDelayMs = 0): void {
    if (this.hasResponded) return
    const { counters, node } = this.context
    if (refusal.message === hasExpired) this.expiry = refusal

    const { charges } = this.connection
    if (refusal.limit === 'queue_delay') charges.report('shed')
    else if (!node.serves) charges.report('not_serving')
    counters.recordRefusal(charges.toCounted(refusal), this.logContext)

    const routeResponse = this.#target?.route.formatRefusal?.(this, refusal)
    if (routeResponse) {
      this.connection.endAfterDelay(routeResponse)
      return
    }

    // Close the connection after a 503 if this node is full, or if its auth configuration differs from that of most
    // nodes. Behind a TCP load balancer, a client can reach another node only by reconnecting.
    const { hasAuthMismatch = false, isFull = false } = node.health ?? {}
    const isUnfit = hasAuthMismatch || isFull
    if (refusal.status === 503 && isUnfit) this.#isLast = true

    const reply = this.#buildResponse(refusal.status, [...json, ...refusal.headers], refusal.body)
    const pauseMs = minDelayMs || this.#chooseDelayMs(refusal)
    this.abandon()
    this.reply = reply
    if (pauseMs > 0) setTimeout(() => this.write(performance.now()), pauseMs).unref()
    else this.context.writeBatch.add(this, performance.now())
  }

  /** Returns how long a refusal is held back, in order to slow down a client that retries immediately. */
  #chooseDelayMs(refusal: ErrorResponse): number {
    const { charges, address } = this.connection
    // The node learns the user only by reading the request, so it cannot make a throttled user's input wait. It delays
    // the refusal instead.
    const isThrottledUser = charges.isThrottled && !charges.isAnonymous
    if (isThrottledUser && refusal.status < 500) return this.context.options.shedding.refusalDelayMs
    return this.context.publishRate.pauseMs(refusal, address)
  }

  /**
   * Refuses a request whose remaining bytes are malformed or will never arrive. The connection is closed after the
   * response.
   */
  abort(refusal: ErrorResponse): void {
    this.missingBytes = unknownLength
    this.#isLast = true
    if (this.#isSent) this.connection.end()
    else this.refuse(refusal)
  }

  /**
   * Refuses the request because its client has lost its permissions. A publish that was already passed to the core is
   * not refused, so that the client learns whether it succeeded.
   */
  revoke(refusal: ErrorResponse): void {
    if (!this.#isPublishing) this.refuse(refusal)
  }

  /** Gives up on the request without a response: drops its body, and ends its waiting poll or push connection. */
  abandon(): void {
    this.hasResponded = true
    this.#dropBody()
    this.waiter?.close()
  }

  /**
   * True if the connection must close after this response: the client has requested that, the node is stopping or not
   * ready, or load balancing wants the client to reconnect to another node.
   */
  get #mustClose(): boolean {
    const { node, connections } = this.context
    if (this.head.isLast || this.connection.isLeaving) return true
    return node.draining || connections.isClosing || isUnready(node)
  }

  /**
   * True if this response needs no headers of its own, such as for CORS, so that it can share its bytes with other
   * clients.
   */
  #hasCommonHead(): boolean {
    return !this.context.cors.needsHeaders(this.headers) && !this.#mustClose
  }

  /**
   * Builds a complete response from the route's headers and the CORS headers. Also decides whether the connection is
   * closed after it.
   */
  #buildResponse(status: number, ownHeaders: readonly string[], body: Output): Output {
    const { cors, responses, options } = this.context
    // Close the connection if the client sent `Expect: 100-continue` and its body is still missing. It may or may not
    // send the body after an error, so the start of the next request could not be found.
    const dropBytes = this.headers.expect === undefined ? options.maxDropBytes : 0
    this.#isLast ||= this.#mustClose || this.missingBytes > dropBytes
    const headers = ownHeaders.includes('Access-Control-Allow-Origin')
      ? ownHeaders
      : [...ownHeaders, ...cors.headers(this.headers)]
    return responses.build({ status, headers, body, isLast: this.#isLast, isHead: this.head.method === 'HEAD' })
  }

  #send(reply: Output): void {
    if (this.hasResponded) return
    this.hasResponded = true
    this.reply = reply
    this.context.writeBatch.add(this, performance.now())
  }

  /** Writes the pending response to the socket. `WriteBatch` calls this, or the timer of a delayed refusal. */
  write(nowMs: number): void {
    const { connection, reply } = this
    // Drop the reference to the response text as soon as it is written. If this request object has reached V8's old
    // generation, it would otherwise keep the text in memory until the next full garbage collection.
    this.reply = undefined
    if (reply === undefined || connection.ended) return
    connection.write(reply)
    if (connection.socket.writableLength === 0) this.#onSent(nowMs)
    else connection.whenSent(() => this.#onSent(performance.now()))
  }

  /** Called once the response has been flushed. Goes on to the next request, or closes the connection. */
  #onSent(nowMs: number): void {
    const { connection } = this
    this.#isSent = true
    const staysOpen = !this.#isLast && !this.context.connections.isClosing
    if (staysOpen) {
      this.#finishIfDue(nowMs)
      return
    }

    // Close gracefully and keep reading for a while if the client may still send data, which would otherwise cause a
    // TCP reset. Only a client that has itself asked to close is known to send nothing more.
    const maySendMore = !this.head.isLast || this.missingBytes > 0 || connection.hasInput
    if (maySendMore) connection.end()
    else connection.close()
  }

  /** Lets the connection read its next request, once the response is sent and the whole body has arrived. */
  #finishIfDue(nowMs: number): void {
    if (this.#isSent && this.missingBytes === 0) this.reader?.onRequestFinished(nowMs)
  }
}

/** True if a `Content-Type` names JSON. JSON is always UTF-8 (RFC 8259), so any other charset is refused. */
export const isJson = (type: string): boolean => jsonType.test(type) && !otherCharset.test(type)

export const isBinaryType = (type: string | undefined): boolean =>
  type === binaryRequestType || bytesType.test(type ?? '')

/** True if a request has a body of a binary type, and its route takes that. */
export const takesBytes = (route: Route | undefined, { headers }: Pick<RequestHead, 'headers'>): boolean =>
  route?.handleBytes !== undefined && isBinaryType(headers['content-type'])

/**
 * Throws NodeError unless the body is uncompressed JSON or bytes of at most `maxBytes`. Requiring one of these types
 * makes browsers send a CORS preflight first. With the type of a form, every web page could publish here.
 */
const checkPayload = ({ headers, length }: RequestHead, maxBytes: number, route: Route): void => {
  const { 'content-encoding': encoding = 'identity', 'content-type': type = '' } = headers
  if (encoding.toLowerCase() !== 'identity')
    throw new NodeError('unsupported_encoding', 'the body must not be compressed')
  if (!isJson(type) && !takesBytes(route, { headers })) {
    const alternative = route.handleBytes ? ', or application/octet-stream' : ''
    throw new NodeError('unsupported_media_type', `the body must be application/json, in UTF-8${alternative}`)
  }
  if (Number.isFinite(length)) checkBodySize(length, maxBytes)
}

const refuseRawBodyType = (): never => {
  const advice = 'send the Content-Type application/octet-stream, or name the channel in a JSON body'
  throw new NodeError('unsupported_media_type', `only a raw body has its channel in the URL: ${advice}`)
}

export const checkBodySize = (bytes: number, maxBytes: number): void => {
  if (bytes > maxBytes) throw createSizeError(`the body is larger than ${maxBytes} bytes`, maxBytes)
}

const tooManyConnections = (limit: Limit): NodeError => new NodeError('overloaded', 'too many connections', { limit })

/**
 * Returns by how many bytes the request line and headers exceed 2 KiB. Only this excess counts against the memory quota
 * of the client.
 */
export const chargedHeadBytes = ({ size }: RequestHead): number => Math.max(0, size - maxFreeHeadBytes)
