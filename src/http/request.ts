import type { IncomingHttpHeaders } from 'node:http'
import { performance } from 'node:perf_hooks'
import type { InnerBus, ResultHandler } from '../core/bus.js'
import { isPatternName, namesIn, plainName } from '../core/channels/names.js'
import { BusError } from '../core/errors.js'
import { parseCursor } from '../core/log/cursor.js'
import { coreDefaults } from '../core/options.js'
import type { Answer, Effect, Membership, Outcome, Poll, Publish } from '../core/protocol.js'
import { refuse } from '../json/fields.js'
import { JsonReader } from '../json/reader.js'
import { type Body, plain } from '../runtime/rope.js'
import type { WorkQueue } from '../runtime/work-queue.js'
import type { PendingWrite, WriteBatch } from '../runtime/write-batch.js'
import type { AllowedHosts } from './access/allowed-hosts.js'
import { type Authenticator, type AuthRequest, anonymous, type Identity, type Right } from './access/authenticator.js'
import type { TrustedProxies } from './access/client-address.js'
import type { Cors } from './access/cors.js'
import type { PublishRate } from './access/publish-rate.js'
import { type Inbound, mustWait, RequestBody } from './connections/body.js'
import type { Connection, Connections } from './connections/connection.js'
import type { Counters } from './counters.js'
import { checkReady, type ErrorResponse, ErrorWithHeaders, errorResponseFor, errorResponseOf } from './errors.js'
import type { HttpOptions } from './limits.js'
import type { RequestHead } from './parser.js'
import { json, type PollFormat, type Responses } from './response.js'
import type { Routable, Router, Target } from './router.js'

/** What all requests of a port share. It has no getters, because they would slow down access to every member. */
export interface RequestContext {
  readonly bus: InnerBus
  readonly options: HttpOptions
  readonly router: Router<Route>
  /** Undefined if everyone may publish and subscribe. */
  readonly authenticator: Authenticator | undefined
  readonly allowedHosts: AllowedHosts
  readonly cors: Cors
  readonly trustedProxies: TrustedProxies
  readonly publishRate: PublishRate
  readonly connections: Pick<Connections, 'isClosing' | 'isBacklogged'>
  readonly inbound: Inbound
  readonly responses: Responses
  readonly writeBatch: WriteBatch
  readonly workQueue: WorkQueue
  readonly counters: Counters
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

/** Returns the body of the response to a publish. Its characters are bytes. */
export type PublishFormat = (outcome: Extract<Outcome, { ok: true }>) => string

/** A publish as the core takes it, and the format of the response. */
export interface PublishCommand extends Omit<Publish, 'type' | 'publisher'> {
  readonly format: PublishFormat
}

/** A poll as the core takes it, and the format of the response. */
export interface PollCommand
  extends Pick<Poll, 'database' | 'channels' | 'memberships' | 'from' | 'limit' | 'waitMs' | 'lenientMs'> {
  readonly format: PollFormat
}

/** What a subscriber needs rights for. */
export type Authorized = Pick<Poll, 'channels' | 'memberships'>

/** True if a client may be present under any name. Otherwise it is present as the subject of its token. */
export const isUnnamed = (identity: Identity): boolean => identity === anonymous || identity.isServer === true

/** Returns the channels that a client gets when it asks for these. Throws BusError if it lacks a right. */
export const checkAccess = (identity: Identity, { channels, memberships }: Authorized): readonly string[] => {
  if (!identity.readsPatterns && channels.some(isPatternName))
    throw new BusError(
      'forbidden',
      'patterns need a token with the claim "patterns": true, or an API key with patterns',
    )
  for (const { channel, id } of memberships ?? []) {
    if (!isUnnamed(identity) && id !== identity.subject)
      throw new BusError('forbidden', 'member must be the subject of the token: its claim sub')
    identity.checkPublish?.(channel)
  }
  return identity.reads(channels)
}

/** A message counts once for each of its channels. */
export const countOf = (messages: Publish['messages']): number =>
  messages.reduce((count, { channel }) => count + namesIn(channel).length, 0)

/**
 * A request over HTTP or on a WebSocket: who sent it, what that client may do, and the way of a publish. With access
 * control, each decision is reported as the event `access`.
 */
export abstract class BusRequest implements ResultHandler {
  /** Belongs to the core. */
  subscription?: object | undefined
  identity: Identity = anonymous
  #format: PublishFormat | undefined

  constructor(
    readonly context: RequestContext,
    readonly connection: Connection,
    readonly headers: IncomingHttpHeaders,
    public database = '',
  ) {}

  /** Sends the body of a successful response. */
  protected abstract succeed(body: string): void
  abstract refuse(response: ErrorResponse): void

  get clientAddress(): string {
    return this.context.trustedProxies.clientOf({ headers: this.headers, address: this.connection.address })
  }

  /** Sets `identity`. Throws or rejects with a BusError if the client lacks this right. */
  authenticate(right: Right, more?: Pick<AuthRequest, 'path' | 'query' | 'known'>): Promise<void> | undefined {
    const { authenticator } = this.context
    if (!authenticator) return undefined
    const { database, headers, clientAddress } = this
    const { address } = this.connection
    const { path, query, known } = more ?? {}
    try {
      const identity = authenticator.admit({ right, database, headers, address, clientAddress, path, query, known })
      if (identity instanceof Promise)
        return identity.then(
          (admitted) => void Object.assign(this, { identity: admitted }),
          (error) => this.deny(right, error),
        )
      this.identity = identity
      return undefined
    } catch (error) {
      return this.deny(right, error)
    }
  }

  /**
   * Continues with another token of the same subject, if it permits these channels. Otherwise it rejects with a
   * BusError, and nothing changes.
   */
  async replaceToken(right: Right, token: string, wanted: Authorized): Promise<void> {
    const { authenticator } = this.context
    if (!authenticator) return
    const { database, clientAddress, connection } = this
    const headers = { authorization: `Bearer ${token}` }
    try {
      const identity = await authenticator.admit({
        right,
        database,
        headers,
        address: connection.address,
        clientAddress,
      })
      if (identity.subject !== this.identity.subject)
        throw new BusError('forbidden', 'this token is for another subject: open a new connection with it')
      checkAccess(identity, wanted)
      this.identity = identity
      Object.assign(this.headers, headers)
      this.reportAccess(right)
    } catch (error) {
      this.deny(right, error)
    }
  }

  /** Returns the channels that the client gets when it asks for these. Throws BusError if it may not have them. */
  authorizeChannels(wanted: readonly string[], memberships?: readonly Membership[]): readonly string[] {
    let channels = wanted
    try {
      channels = checkAccess(this.identity, { channels, memberships })
    } catch (error) {
      this.deny('subscribe', error, wanted)
    }
    if (channels.length === 0) refuse('channels must name at least one channel')
    if (this.context.authenticator) this.reportAccess('subscribe', channels)
    return channels
  }

  /** Hands messages to the core. Throws BusError if the client may not publish them, or publishes too fast. */
  publish({ messages, ack, minCopies, format }: PublishCommand): void {
    const { authenticator, publishRate, bus, options } = this.context
    if (authenticator) this.#authorizePublish([...new Set(messages.flatMap(({ channel }) => namesIn(channel)))])
    if (options.publishRate > 0) publishRate.charge(countOf(messages), this.identity, this.clientAddress)
    this.#format = format
    bus.step({ type: 'publish', publisher: this, messages, ack, minCopies })
  }

  #authorizePublish(channels: readonly string[]): void {
    try {
      for (const channel of channels) this.identity.checkPublish?.(channel)
    } catch (error) {
      this.deny('publish', error, channels)
    }
    this.reportAccess('publish', channels)
  }

  /** Reports a refusal, and throws its error. */
  deny(action: Right, error: unknown, channels?: readonly string[]): never {
    this.reportAccess(action, channels, error)
    throw error
  }

  /** Logs one decision. `connected` is the action of a client that loses its rights while it is connected. */
  reportAccess(action: Right | 'connected', channels?: readonly string[], error?: unknown): void {
    const identity = (error instanceof ErrorWithHeaders && error.identity) || this.identity
    const detail = {
      allowed: error === undefined,
      action,
      subject: identity.subject ?? (identity.isServer ? 'api-key' : undefined),
      address: this.clientAddress,
      database: this.database || undefined,
      channels: channels?.map(plainName),
      reason: error instanceof Error ? error.message : undefined,
    }
    this.context.bus.report({ event: 'access', detail })
  }

  settle(effect: Effect): void {
    if (effect.type !== 'published' || !this.#format) return
    const { outcome } = effect
    if (outcome.ok) this.succeed(this.#format(outcome))
    else this.refuse(errorResponseOf(outcome.code, outcome.reason, outcome))
  }

  /** Returns the response for an error. Anything but a BusError is a bug, which is logged. */
  refusalOf(error: unknown): ErrorResponse {
    if (!(error instanceof BusError)) this.context.counters.internalError(error)
    return errorResponseFor(error)
  }

  fail(error: unknown): void {
    this.refuse(this.refusalOf(error))
  }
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
  /** Bytes of the body that have not arrived. Infinity while that is unknown. */
  missingBytes: number
  answered = false
  /** The response from the status line on, until it is written. */
  reply: Body | undefined
  /** What waits for messages on behalf of this request: a stream, or a poll for many subscriptions. */
  stream: { close(): void; stopWaiting?(): void } | undefined
  #target: Target<Route> | undefined
  #body: RequestBody | undefined
  #isAuthenticating = false
  /** Set while the core holds it as a subscriber. */
  #poll: PollCommand | undefined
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

  get isPolling(): boolean {
    return this.#poll !== undefined || (this.stream?.stopWaiting !== undefined && !this.answered)
  }

  /** True for the poll of a Tryton client without a valid id. An empty response gives it no cursor to continue from. */
  get hasNoPosition(): boolean {
    const { from, lenientMs } = this.#poll ?? {}
    const hasCursor = typeof from === 'object' && 'cursor' in from
    return lenientMs !== undefined && !(hasCursor && parseCursor(from.cursor, coreDefaults.cursorOriginsMax))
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
    const { options, workQueue, inbound } = this.context
    const bodyLimit = this.#bodyLimit
    this.missingBytes -= end - from
    if (this.answered || !bodyLimit) {
      this.#finishIfDue(performance.now())
      return
    }
    // Nearly always the body arrives whole, and is read where it is.
    const isWhole = this.missingBytes === 0 && !this.#body && end - from <= options[bodyLimit]
    if (isWhole && !this.#isAuthenticating && !mustWait(end - from, workQueue)) {
      this.#handle(bytes, from, end)
      return
    }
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
    const { workQueue } = this.context
    if (this.#isAuthenticating || (this.#bodyLimit && this.missingBytes > 0)) return
    const bytes = this.#body?.bytes ?? noBody
    const handle = (): void => {
      this.#handle(bytes, 0, bytes.length)
      this.#dropBody()
    }
    if (mustWait(bytes.length, workQueue)) workQueue.later(handle)
    else handle()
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

  /** Hands a poll to the core. It waits for its turn if large responses have been built in this one. */
  poll(command: PollCommand): void {
    const { workQueue, connections } = this.context
    this.session.hasPolled = true
    if (!workQueue.isSpent) {
      this.#startPoll(command)
      return
    }
    workQueue.later(() => {
      if (!connections.isBacklogged) this.#startPoll(command)
      else
        this.refuse(errorResponseOf('overloaded', 'too many responses are unread', { limit: 'outbound_total_bytes' }))
    })
  }

  /** The input is written out, because a spread would take a large part of the time of a poll. */
  #startPoll(command: PollCommand): void {
    if (this.answered) return
    const { database, channels, memberships, from, limit, waitMs, lenientMs } = command
    this.#poll = command
    this.context.bus.step({
      type: 'poll',
      subscriber: this,
      database,
      channels,
      memberships,
      from,
      limit,
      waitMs,
      lenientMs,
    })
    // Its client may have left already.
    this.connection.proceed()
  }

  /** Answers a waiting poll now, as its timeout would, so that the requests behind it get their turn. */
  stopWaiting(): void {
    this.stream?.stopWaiting?.()
    const command = this.#poll
    if (!command?.waitMs) return
    this.#cancelPoll()
    this.#startPoll({ ...command, waitMs: 0 })
  }

  #cancelPoll(): void {
    if (!this.#poll) return
    this.#poll = undefined
    this.context.bus.step({ type: 'cancel', subscriber: this })
  }

  override fail(error: unknown): void {
    // The core may have thrown before it held the poll.
    this.#poll = undefined
    super.fail(error)
  }

  override settle(effect: Effect): void {
    const format = this.#poll?.format
    this.#poll = undefined
    if (effect.type === 'answer' && format) this.#deliver(effect.answer, format, effect.subscribers.length)
    else if (effect.type === 'refuse') this.refuse(errorResponseOf(effect.code, effect.reason, effect))
    else super.settle(effect)
  }

  #deliver(answer: Answer, format: PollFormat, subscribers: number): void {
    const { responses, workQueue } = this.context
    const reply = this.#hasCommonHead()
      ? responses.shared(format, answer)
      : this.#responseOf(200, json, responses.pollBody(format, answer))
    this.#send(reply)
    // A response for many subscribers is built only once, so it delays no other poll.
    if (subscribers === 1) workQueue.spend(reply.length)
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
    this.#cancelPoll()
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
