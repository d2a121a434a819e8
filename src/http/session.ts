import type { IncomingMessage, Server } from 'node:http'
import { performance } from 'node:perf_hooks'
import type { Identity } from './access/authenticator.js'
import { isForwarded } from './access/client-address.js'
import type { Connection, Protocol } from './connections/connection.js'
import { type ErrorResponse, errorResponseFor, errorResponseOf } from './errors.js'
import type { FastPath, KnownHead } from './fast-path.js'
import { carriageReturn, faultOf, headOf, lineFeed, notHttp, type RequestHead, RequestParser } from './parser.js'
import { HttpRequest, type RequestContext } from './request.js'

/** What all sessions of a port share. */
export interface SessionContext {
  readonly requests: RequestContext
  readonly fastPath: FastPath
  readonly parserServer: Server
}

/** A client that polls sends its next request within this time. Later, the connection idles in the pool of a proxy. */
const nextPollMs = 500

/** Stands for a head that could not be read. */
const unreadableHead: RequestHead = {
  method: '',
  url: '',
  headers: {},
  isHttp10: false,
  isLast: true,
  length: 0,
  size: 0,
}

const timedOut = errorResponseOf('timeout', 'the request did not arrive in time')
const incomplete = errorResponseOf('bad_request', notHttp)

/**
 * Reads the HTTP requests of one connection. The next request is read when the previous one has its response, so
 * pipelined requests are answered in order and cost no memory while they wait. The fast path recognises frequent heads,
 * and node:http parses all others.
 */
export class HttpSession implements Protocol {
  /** The open request. */
  request: HttpRequest | undefined
  /** Set while node:http reads a head, or a body in chunks. */
  #parser: RequestParser | undefined
  /** The last head that the fast path recognised. */
  #lastHead: KnownHead | undefined
  /** The client that was admitted with that head. */
  #lastIdentity: Identity | undefined
  /** When the connection opened, an incomplete request began, or the last response was sent. Whole, to save memory. */
  #sinceMs = Math.ceil(performance.now())
  #isNew = true
  /** True if the last request was a poll. */
  hasPolled = false
  readonly #connectedMs = this.#sinceMs

  constructor(
    private readonly context: SessionContext,
    readonly connection: Connection,
  ) {}

  get isBusy(): boolean {
    return this.request?.missingBytes === 0
  }

  get isIdle(): boolean {
    return !this.request && !this.#parser && !this.connection.hasInput
  }

  /** True if a poll waits, or the next one is about to come. On a busy channel, a client is mostly between two polls. */
  isPolling(nowMs: number): boolean {
    return this.hasPolled && (this.request !== undefined || nowMs - this.#sinceMs < nextPollMs)
  }

  get canMove(): boolean {
    return !this.connection.isLeaving && this.request?.poll?.hasNoPosition === false
  }

  /** When the client came to this node. An HTTP proxy chooses a node for each poll, and shares its connections among clients. */
  get openedMs(): number {
    return this.request && isForwarded(this.request.headers) ? this.#sinceMs : this.#connectedMs
  }

  /** Answers the poll with a cursor and closes the connection, so that even a TCP balancer chooses a node again. */
  move(): void {
    this.connection.isLeaving = true
    this.request?.poll?.stopWaiting()
  }

  get deadlineMs(): number {
    const { headerTimeoutMs, bodyTimeoutMs, keepAliveMs } = this.context.requests.options
    if (this.isBusy || this.connection.hasInput) return Number.POSITIVE_INFINITY
    if (this.request) return this.#sinceMs + bodyTimeoutMs
    return this.#sinceMs + (this.#parser || this.#isNew ? headerTimeoutMs : keepAliveMs)
  }

  read(bytes: Buffer, at: number, size: number): number {
    if (this.#parser) return this.#parse(this.#parser, bytes, at, size)
    if (this.request) return this.#receive(this.request, bytes, at, size)
    const { fastPath } = this.context
    const last = this.#lastHead
    const head = fastPath.headAt(bytes, at, size, last)
    if (!head) return this.#beginToParse(bytes, at, size)
    const request = this.#open(head, true)
    const end = at + head.size + head.length
    if (end > size) this.#sinceMs = Math.ceil(performance.now())
    request.begin(head.target, head === last ? this.#lastIdentity : undefined)
    this.#lastHead = head
    this.#lastIdentity = request.identity
    request.receive(bytes, at + head.size, Math.min(end, size))
    return Math.min(end, size)
  }

  /**
   * Handles a request that another server has parsed, while this session is idle. That server also frames the response
   * and keeps the connection. So the request counts as HTTP/1.0, which gets neither chunks nor `100 Continue`.
   */
  take(incoming: IncomingMessage): void {
    const request = this.#open({ ...headOf(incoming), isHttp10: true, isLast: false }, false)
    const fault = faultOf(incoming, request.context.options)
    this.#sinceMs = Math.ceil(performance.now())
    if (fault) request.breakOff(errorResponseFor(fault))
    else request.begin()
    if (request.missingBytes > 0) incoming.on('data', (bytes: Buffer) => request.receive(bytes, 0, bytes.length))
    const end = (): void => Object.assign(request, { missingBytes: 0 }).receive(Buffer.alloc(0), 0, 0)
    if (request.head.length === 0) end()
    else if (request.head.length === Number.POSITIVE_INFINITY) incoming.on('end', end)
  }

  #beginToParse(bytes: Buffer, at: number, size: number): number {
    // Some clients send a line end after a body (RFC 9112, section 2.2).
    let start = at
    while (start < size && (bytes[start] === carriageReturn || bytes[start] === lineFeed)) start++
    if (start > at) return start
    const { workQueue } = this.context.requests
    const mustWait = this.#isNew && workQueue.isOver(workQueue.untilMs())
    this.#isNew = false
    this.#sinceMs = Math.ceil(performance.now())
    if (mustWait) {
      // Hundreds of new connections may need node:http in the same moment.
      this.connection.pause()
      workQueue.begin(() => this.connection.resume())
      return at
    }
    const upgrade = this.context.fastPath.upgradeAt(bytes, at, size)
    if (upgrade) {
      this.#open(upgrade, true).begin()
      return at + upgrade.size
    }
    this.#parser = new RequestParser(this.context.parserServer)
    return this.#parse(this.#parser, bytes, at, size)
  }

  #parse(parser: RequestParser, bytes: Buffer, at: number, size: number): number {
    const end = parser.feed(bytes, at, size)
    const { head, fault, request: message } = parser
    if (fault) this.#breakOff(errorResponseFor(fault))
    else if (this.request && message) {
      const chunk: Buffer = message.read() ?? Buffer.alloc(0)
      if (message.complete) {
        this.#dropParser()
        this.request.missingBytes = chunk.length
      }
      this.request.receive(chunk, 0, chunk.length)
    } else if (head) {
      const isChunked = head.length === Number.POSITIVE_INFINITY
      if (!isChunked) this.#dropParser()
      const request = this.#open(head, false)
      request.begin()
      // A body often arrives with its head. A request without one may be finished already.
      if (!isChunked && this.request === request) return this.#receive(request, bytes, end, size)
    }
    return end
  }

  #receive(request: HttpRequest, bytes: Buffer, at: number, size: number): number {
    const end = Math.min(size, at + request.missingBytes)
    if (end > at || request.missingBytes === 0) request.receive(bytes, at, end)
    return end
  }

  #open(head: RequestHead, isFast: boolean): HttpRequest {
    const { requests } = this.context
    requests.counters.requests++
    if (isFast) requests.counters.fastPath++
    this.#isNew = false
    this.hasPolled = false
    this.request = new HttpRequest(requests, this, head)
    return this.request
  }

  #dropParser(): void {
    this.#parser?.destroy()
    this.#parser = undefined
  }

  /** Refuses a request whose end is unknown, and reads nothing more. */
  #breakOff(refusal: ErrorResponse): void {
    this.request ??= new HttpRequest(this.context.requests, this, this.#parser?.head ?? unreadableHead)
    this.#dropParser()
    this.connection.pause()
    this.request.breakOff(refusal)
  }

  finished(nowMs: number): void {
    this.request = undefined
    this.#sinceMs = Math.ceil(nowMs)
    this.connection.holdHeap(0)
    this.connection.proceed()
  }

  /** Most clients that close their sending side have left, so nothing waits for messages any longer. */
  inputEnded(): void {
    const { request, connection } = this
    if (request ? request.missingBytes > 0 : this.#parser) this.#breakOff(incomplete)
    else if (request?.poll && connection.hasInput) request.poll.stopWaiting()
    else if (!request || (request.stream && !request.answered)) connection.close()
  }

  expire(): void {
    if (this.isIdle && !this.#isNew) this.connection.close()
    else this.#breakOff(timedOut)
  }

  closed(): void {
    this.#dropParser()
    this.request?.abandon()
  }
}
