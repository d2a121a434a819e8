import { performance } from 'node:perf_hooks'
import { BusError } from '../core/errors.js'
import type { Answer } from '../core/protocol.js'
import { JsonReader } from '../json/reader.js'
import { type Body, plain } from '../runtime/rope.js'
import type { PendingWrite } from '../runtime/write-batch.js'
import { anonymous, type Identity, type Right } from './access/authenticator.js'
import { type BusContext, BusRequest, type PublishCommand } from './bus-request.js'
import { RequestBody } from './connections/body.js'
import type { Connection } from './connections/connection.js'
import { checkReady, type ErrorResponse, ErrorWithHeaders } from './errors.js'
import type { RequestHead } from './parser.js'
import { json, type PollFormat } from './response.js'
import type { Routable, Router, Target } from './router.js'

/** What all HTTP requests of a port share. */
export interface RequestContext extends BusContext {
  readonly router: Router<Route>
}

/** One path of a front end. */
export interface Route extends Routable {
  readonly methods: readonly string[]
  /** The right that the client needs, at a node that serves. Without it, the handler decides who gets a response. */
  readonly right?: Right
  /** Set if a POST to the route has a JSON body: the limit for its size. */
  readonly bodyLimit?: 'bodyBytes' | 'batchBytes'
  /** Handles a request whose body has arrived, and throws BusError to refuse it. */
  handle(request: HttpRequest, body: JsonReader): void
  /** Returns a refusal as a whole response that ends the connection, or undefined where the usual one will do. */
  formatRefusal?(request: HttpRequest, refusal: ErrorResponse): Body | undefined
}

const jsonType = /^application\/(?:[\w.-]+\+)?json\s*(?:;|$)/i
const otherCharset = /;\s*charset\s*=\s*(?!"?utf-?8"?\s*(?:;|$))/i

/** JSON is always UTF-8 (RFC 8259). Another charset is refused. */
export const isJson = (type: string): boolean => jsonType.test(type) && !otherCharset.test(type)

/**
 * Accepts only uncompressed JSON up to this length. Browsers send a preflight request before JSON for another site.
 * With other types every page could publish here.
 */
const checkPayload = ({ headers, length }: RequestHead, maxBytes: number): void => {
  const { 'content-encoding': encoding = 'identity', 'content-type': type = '' } = headers
  if (encoding.toLowerCase() !== 'identity')
    throw new BusError('unsupported_encoding', 'the body must not be compressed')
  if (!isJson(type)) throw new BusError('unsupported_media_type', 'the body must be application/json, in UTF-8')
  if (Number.isFinite(length) && length > maxBytes)
    throw new BusError('too_large', `the body is larger than ${maxBytes} bytes`)
}

/** Most heads are smaller. The limit for connections covers one such head on each. */
const freeHeadBytes = 2048

/** Returns the heap of a head that counts as request memory. */
export const excessOf = ({ size }: RequestHead): number => Math.max(0, size - freeHeadBytes)

/** The methods in the response to `OPTIONS *` (RFC 9110, section 9.3.7). */
const allMethods = 'GET, HEAD, POST, OPTIONS'

const noBody = Buffer.alloc(0)

/** A stream, or a long poll, which also has the optional members. */
interface Waiting {
  close(): void
  stopWaiting?(): void
  readonly hasNoPosition?: boolean
}

/** What reads the requests of a connection. */
interface Session {
  readonly connection: Connection
  hasPolled: boolean
  /** The system has taken the response, and the whole request has arrived. */
  finished(nowMs: number): void
}

/**
 * One HTTP request: `begin` checks its head, `receive` takes its body, its route handles it, and `write` sends the
 * response. It is answered at most once. Results that come later, or after the connection has closed, are dropped.
 */
export class HttpRequest extends BusRequest implements PendingWrite {
  declare readonly context: RequestContext
  /** Bytes of the body that have not arrived. Infinity while that is unknown. */
  missingBytes: number
  answered = false
  /** The response from the status line on, until it is written. */
  reply: Body | undefined
  /** What waits for messages on behalf of this request: a stream, or a long poll. */
  stream: Waiting | undefined
  #target: Target<Route> | undefined
  #body: RequestBody | undefined
  #isAuthenticating = false
  #isPublishing = false
  /** True if the connection closes after the response. */
  #isLast = false
  #isSent = false

  constructor(
    context: RequestContext,
    readonly session: Session,
    readonly head: RequestHead,
  ) {
    super(context, session.connection, head.headers)
    this.missingBytes = head.length
  }

  get query(): string {
    return this.#target?.query ?? ''
  }

  /** The core counts it as memory of a subscriber. */
  get headBytes(): number {
    return this.head.size
  }

  get #bodyLimit(): Route['bodyLimit'] {
    return this.head.method === 'POST' ? this.#target?.route.bodyLimit : undefined
  }

  /** The long poll, until it is answered. */
  get poll(): Required<Waiting> | undefined {
    return this.stream?.stopWaiting && !this.answered ? (this.stream as Required<Waiting>) : undefined
  }

  /**
   * Handles the head. `known`: the fast path has found and checked its target. `before`: the client that was admitted
   * with the same head on this connection.
   */
  begin(known?: Target<Route>, before = anonymous): void {
    try {
      const hasRoom = known !== undefined || this.connection.holdHeap(excessOf(this.head))
      // Without room, the head must not stay until its body has arrived.
      this.#isLast = !hasRoom
      const target = known ?? this.#route()
      if (!target) return
      const { route, database } = target
      this.#target = target
      this.database = database
      if (!hasRoom) throw new BusError('overloaded', 'the memory for requests is full', { limit: 'request_memory' })
      // Errors about the body come later, so they reveal nothing to anonymous clients.
      if (route.right) this.#admit(route.right, target, before)
      const bodyLimit = this.#bodyLimit
      if (!bodyLimit) this.#handleIfDue()
      else if (!known) {
        if (this.head.size > 0) this.context.counters.slowPath++
        checkPayload(this.head, this.context.options[bodyLimit])
        if (this.headers.expect && !this.head.isHttp10) this.connection.socket.write('HTTP/1.1 100 Continue\r\n\r\n')
      }
    } catch (error) {
      this.fail(error)
    }
  }

  /** Returns the target of the request, or answers a preflight request. Throws BusError. */
  #route(): Target<Route> | undefined {
    const { router, cors, allowedHosts } = this.context
    const { method, url, headers, isHttp10 } = this.head
    if (headers.expect !== undefined && !isHttp10 && !/\b100-continue\b/i.test(headers.expect))
      throw new BusError('expectation_failed', 'only 100-continue can be expected')
    if (method === 'OPTIONS' && url === '*') return void this.respond(204, cors.preflight(allMethods, headers), '')
    const target = router.find(url)
    if (!target) throw new BusError('not_found', router.describeUnknown(url))
    if (target.database !== '') allowedHosts.check(headers.host)
    const { methods } = target.route
    if (methods.includes(method)) return target
    const allow = [...methods, 'OPTIONS'].join(', ')
    if (method === 'OPTIONS') return void this.respond(204, cors.preflight(allow, headers), '')
    throw new ErrorWithHeaders('method_not_allowed', `this path takes ${allow}`, ['Allow', allow])
  }

  #admit(right: Right, { route, query }: Target<Route>, before: Identity): void {
    const { bus, authenticator } = this.context
    checkReady(bus)
    if (!authenticator) return
    if (before !== anonymous && authenticator.isUnchanged?.(before)) {
      this.identity = before
      return
    }
    // Only a request without a body may carry a ticket in its query.
    const pending = this.authenticate(right, { path: route.path, query: this.#bodyLimit ? undefined : query })
    if (!pending) return
    this.#isAuthenticating = true
    const admitted = (): void => {
      this.#isAuthenticating = false
      this.#handleIfDue()
    }
    pending.then(admitted, (error) => this.fail(error))
  }

  /** Throws or rejects with a BusError if the client of a stream no longer has the right of its route. */
  authenticateAgain(): Promise<void> | undefined {
    const right = this.#target?.route.right
    return right && this.authenticate(right, { known: this.identity })
  }

  /** Takes a part of the body. */
  receive(bytes: Buffer, from: number, end: number): void {
    const { options, inbound } = this.context
    const bodyLimit = this.#bodyLimit
    this.missingBytes -= end - from
    if (this.answered || !bodyLimit) {
      this.#finishIfDue(performance.now())
      return
    }
    // Nearly always the body arrives whole, and is read where it is.
    const isWhole = this.missingBytes === 0 && !this.#body && end - from <= options[bodyLimit]
    if (isWhole && !this.#isAuthenticating && this.tryNow(() => this.#handle(bytes, from, end))) return
    try {
      this.#body ??= new RequestBody(Math.min(this.head.length, options[bodyLimit]), inbound.accountOf(this))
      this.#body.add(bytes.subarray(from, end))
      this.#handleIfDue()
    } catch (error) {
      this.fail(error)
    }
  }

  /** Handles the request if the client is known and the body has arrived. */
  #handleIfDue(): void {
    if (this.#isAuthenticating || (this.#bodyLimit && this.missingBytes > 0)) return
    const bytes = this.#body?.bytes ?? noBody
    const handle = (): void => {
      this.#handle(bytes, 0, bytes.length)
      this.#dropBody()
    }
    if (!this.tryNow(handle)) this.context.workQueue.later(handle, this.client)
  }

  #handle(bytes: Buffer, from: number, end: number): void {
    if (this.answered) return
    try {
      this.#target?.route.handle(this, new JsonReader(bytes, this.context.options, from, end))
    } catch (error) {
      this.fail(error)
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

  /** Sends the answer to a poll. */
  deliver(answer: Answer, format: PollFormat): void {
    const { responses } = this.context
    if (this.#hasCommonHead()) this.#send(responses.shared(format, answer))
    else this.#send(this.#responseOf(200, json, responses.pollBody(format, answer)))
  }

  protected succeed(body: string): void {
    this.#send(this.#hasCommonHead() ? this.context.responses.ok(body) : this.#responseOf(200, json, body))
  }

  /** Sends a response. `headers` alternate between names and values, and `body` has one character for each byte. */
  respond(status: number, headers: readonly string[], body: Body): void {
    if (!this.answered) this.#send(this.#responseOf(status, headers, body))
  }

  refuse(refusal: ErrorResponse): void {
    if (this.answered) return
    const { counters, publishRate } = this.context
    counters.refuse(refusal, this.clientAddress)
    const own = this.#target?.route.formatRefusal?.(this, refusal)
    if (own) {
      this.connection.breakOff(own)
      return
    }
    const reply = this.#responseOf(refusal.status, [...json, ...refusal.headers], refusal.body)
    const pauseMs = publishRate.pauseMs(refusal, this.connection.address)
    this.abandon()
    this.reply = reply
    if (pauseMs > 0) setTimeout(() => this.write(performance.now()), pauseMs).unref()
    else this.context.writeBatch.add(this, performance.now())
  }

  /** The rest of the request is malformed or will not arrive. The connection ends after the response. */
  breakOff(refusal: ErrorResponse): void {
    this.missingBytes = Number.POSITIVE_INFINITY
    this.#isLast = true
    if (this.#isSent) this.connection.end()
    else this.refuse(refusal)
  }

  /** The client has lost its rights. A publish that the core has taken still gets its outcome. */
  revoke(refusal: ErrorResponse): void {
    if (!this.#isPublishing) this.refuse(refusal)
  }

  /** Drops the body and ends a waiting poll or stream. No response follows. */
  abandon(): void {
    this.answered = true
    this.#dropBody()
    this.stream?.close()
  }

  /** True if the node stops, other processes have fewer clients, or the client wants no further response. */
  get #mustClose(): boolean {
    const { bus, connections } = this.context
    return this.head.isLast || bus.draining || connections.isClosing || this.connection.isLeaving
  }

  /** True if the headers are the same for all clients. */
  #hasCommonHead(): boolean {
    return !this.context.cors.needsHeaders(this.headers) && !this.#mustClose
  }

  #responseOf(status: number, own: readonly string[], body: Body): Body {
    const { cors, responses, options } = this.context
    // After a refusal, a client that waits for `100 Continue` may send its body or not.
    const dropBytes = this.headers.expect === undefined ? options.dropBytes : 0
    this.#isLast ||= this.#mustClose || this.missingBytes > dropBytes
    const headers = own.includes('Access-Control-Allow-Origin') ? own : [...own, ...cors.headers(this.headers)]
    return responses.of({ status, headers, body, isLast: this.#isLast, isHead: this.head.method === 'HEAD' })
  }

  #send(reply: Body): void {
    if (this.answered) return
    this.answered = true
    this.reply = reply
    this.context.writeBatch.add(this, performance.now())
  }

  write(nowMs: number): void {
    const { connection, reply } = this
    // This object may be old by now. The garbage collector would copy the response until it collects the object.
    this.reply = undefined
    if (reply === undefined || connection.ended) return
    connection.socket.write(plain(reply), 'latin1')
    if (connection.socket.writableLength === 0) this.#sent(nowMs)
    else connection.whenSent(reply.length, () => this.#sent(performance.now()))
  }

  #sent(nowMs: number): void {
    const { connection } = this
    this.#isSent = true
    if (!this.#isLast && !this.context.connections.isClosing) this.#finishIfDue(nowMs)
    // Only a client that has asked for the end is known to send no further request.
    else if (!this.head.isLast || this.missingBytes > 0 || connection.hasInput) connection.end()
    else connection.close()
  }

  #finishIfDue(nowMs: number): void {
    if (this.#isSent && this.missingBytes === 0) this.session.finished(nowMs)
  }
}
