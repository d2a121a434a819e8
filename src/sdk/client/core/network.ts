// The network interface of the client's I/O-free state machine. It defines the effects that the state machine asks
// `Client` to perform, and the network events that `Client` reports back. It also tracks the timeouts of open requests
// and sockets.
import { binaryRequestType } from '../../../shared/binary-frames.js'
import { encodeBinaryRequest } from './binary-frames.js'
import type { CarillonError } from './errors.js'
import type { Received } from './event.js'
import { type Failure, type HttpReply, parseErrorReply } from './failure.js'
import type { ClientOptions, TokenRequest } from './options.js'
import { Pool } from './pool.js'

/** An action that the state machine asks `Client` to perform. `io` is the id of a request or a socket. */
export type ClientEffect =
  | {
      readonly type: 'fetch'
      readonly io: number
      readonly url: string
      readonly method: string
      readonly headers: { readonly [name: string]: string }
      readonly body: string | undefined
      /** A binary request, which is sent in place of `body`. */
      readonly bytes?: Uint8Array<ArrayBuffer> | undefined
      /**
       * True if the response is expected to be SSE (`text/event-stream`). Its events are then passed to the client's
       * state machine as they arrive, as inputs of type `frames`.
       */
      readonly isStream: boolean
      /**
       * The I/O layer sets this while it is certain that nothing was sent, and that an abort would keep it so. It is
       * not an input, because inputs arrive asynchronously, and an outdated value would hide a stored message.
       */
      isUnsent?: boolean
    }
  /** Opens a WebSocket. If `isBackground` is true, the socket must not keep the process alive. */
  | {
      readonly type: 'connect'
      readonly io: number
      readonly url: string
      readonly token: string
      readonly isBackground?: boolean
    }
  | SendEffect
  /**
   * Tells `Client` to close a request or socket, if it is still open. The state machine asks for this exactly once for
   * every HTTP request and socket.
   */
  | { readonly type: 'abort'; readonly io: number }
  | ({ readonly type: 'getToken'; readonly call: number } & TokenRequest)
  /** Passes a background error, which cannot be thrown to any caller, to the application's `onError` callback. */
  | { readonly type: 'report'; readonly error: CarillonError }
  /**
   * Tells `Client` to call one of the application's callbacks. The state machine never calls them itself, so that
   * application code cannot run while the machine's state is half updated.
   */
  | { readonly type: 'notify'; readonly notify: () => void }

/** Sends a frame on a WebSocket. */
export interface SendEffect {
  readonly type: 'send'
  readonly io: number
  readonly text: string
  /** A binary frame, which is sent in place of `text`. */
  readonly bytes?: Uint8Array<ArrayBuffer> | undefined
  /** The I/O layer drops an ephemeral frame if the socket has much unsent data, and then sets `isDropped`. */
  readonly isEphemeral?: true
  isDropped?: boolean
}

/** An event on a request or socket, which `Client` reports to the state machine. */
export type NetworkInput = { readonly io: number } & (
  | { readonly type: 'response'; readonly reply: HttpReply }
  | { readonly type: 'opened' }
  /** Another chunk of a successful response's body has arrived. */
  | { readonly type: 'progress' }
  /**
   * An event: frames have arrived on a WebSocket or SSE connection. The list of frames may be empty, which just
   * signals that the connection is alive.
   */
  | { readonly type: 'frames'; readonly texts: readonly Received[] }
  | { readonly type: 'failed'; readonly failure: Failure }
)

export interface ClientTime {
  /** Monotonic time in milliseconds. */
  readonly ms: number
  /**
   * Wall-clock time in milliseconds. It is used to compute when a token expires, to detect that the process may have
   * been restored from a snapshot, and to make lingering publishers send together.
   */
  readonly wall: number
}

/** An HTTP request to a node: a POST if it has a body, and a GET otherwise. */
interface FetchRequest {
  readonly path: string
  readonly body?: string
  /** The binary messages to which `body` refers. */
  readonly payloads?: readonly Uint8Array[]
}

/** Returns the characters of a request's JSON, plus the bytes of its binary messages. */
export const measureRequest = ({ body, payloads }: Omit<Required<FetchRequest>, 'path'>): number =>
  payloads.reduce((sum, { length }) => sum + length, body.length)

/** The token of a client that has none, and of a request that needs none. No credentials are sent for it. */
export const noToken = ''

/** The server and the token for one attempt at a request. If `token` is empty, no token is sent. */
export interface Attempt {
  readonly server: string
  readonly token: string
}

export interface ExchangeListener {
  /** Called with the response if its status is 2xx. */
  onResponse?(reply: HttpReply): void
  onOpen?(): void
  onProgress?(): void
  /** Returns true if the frames were ordinary messages, after which the state machine has nothing to evaluate. */
  onFrames?(texts: readonly Received[]): boolean
  onFailure(failure: Failure): void
}

/** An open request or WebSocket. */
export interface Exchange {
  readonly io: number
  readonly path: string
  listener: ExchangeListener
  /** The request or socket times out if nothing arrives within `limitMs` after `sinceMs`. */
  sinceMs: number
  limitMs: number
  /** The size of the request's body, in characters. */
  readonly size: number
  /** The effect that has started an HTTP request. */
  effect?: { readonly isUnsent?: boolean }
  /** The WebSocket that carries a request. */
  socket?: Exchange
  /** The requests that await their responses on a WebSocket. Undefined until it has carried one. */
  requests?: Set<Exchange>
  /** True if a request has succeeded on a WebSocket. */
  hasServed?: true
  /**
   * True if a WebSocket must carry no more requests, because one was given up, or its node was unfit. The connection may
   * be dead, and behind a load balancer only another connection can reach another node.
   */
  isRetired?: true
}

/** The listener of a WebSocket that stays open only for its requests. */
const released: ExchangeListener = { onFailure: () => {} }

const socketLost: Failure = { reason: 'the WebSocket was closed', inDoubt: true, isSocketLost: true }

/** Matches the start of the response to a request frame: whether it is an error, the request's id, and the status. */
const responseStart = /^\{"type":"(?:published|(error))","id":([1-9]\d*),(?:"status":(\d+))?/

/**
 * The largest request that goes on a WebSocket, in characters. Its frame is below 64 KiB, which every node accepts. For
 * a larger request, masking the frame would cost more than the headers of HTTP.
 */
export const maxFrameSize = 2 ** 14

/** True unless the request is known to be still waiting for its connection. Browsers do not reveal that. */
export const mayHaveArrived = ({ effect }: Exchange): boolean => !effect?.isUnsent

/**
 * The initial estimate of the client's upload speed, in characters per millisecond (400 kbit/s). The client cannot
 * observe the progress of an upload, so it refines this estimate from the duration of completed requests.
 */
export const assumedUploadRate = 50

/**
 * The target duration of a publish request, as a fraction of `attemptTimeoutMs`. Batches may grow until their requests
 * take this long. The fraction is below one half, because two pipelined requests may share the bandwidth.
 */
const growthShare = 0.4

/**
 * The retry budget of a client, as in gRPC and Finagle: a token bucket for the retries that follow overload or a
 * timeout. The bucket holds up to `burst` retries. It gains one retry every `refillMs` on average, and `perSuccess`
 * retries with each successful request.
 */
export const retryBudget = { burst: 3, refillMs: 2000, perSuccess: 0.1 }

/**
 * The state that all parts of the client's state machine share: the current time, the effects collected in the current
 * step, the known nodes, and the open requests and sockets.
 */
export class Network {
  /**
   * The time and the effects of the current step. Both are modified in place, because an idle client would hold a new
   * object until its next step, long enough for the garbage collector to have to copy that object.
   */
  readonly now = { ms: 0, wall: 0 }
  readonly effects: ClientEffect[] = []
  /**
   * The time at which the client's state machine must run again: the earliest of its pending deadlines, as collected by
   * `isDue`.
   */
  wakeAt = Number.POSITIVE_INFINITY
  /** The estimated upload speed, in characters per millisecond. */
  uploadRate = assumedUploadRate
  /**
   * The request size, in characters, that can be uploaded without a timeout, judging by recent responses. See
   * `measureUpload`.
   */
  provenSize = 0
  /**
   * The factor by which the client multiplies its timeouts on a slow link. A WebSocket reports a large frame only once
   * it is complete, so with a fixed timeout the client might never receive the frame. The factor doubles when a working
   * WebSocket times out, and halves with each heartbeat, and after a period of prompt frames.
   */
  timeoutMultiplier = 1
  /**
   * How many times the user has come back to the page, or the device to the network. When this count changes, the
   * client cancels its back-off delays and retries immediately.
   */
  pageReturns = 0
  /**
   * The state of the token bucket that limits the client's retries, stored as the time at which the next retry is
   * allowed. The further this time lies in the past, the more retries the bucket holds.
   */
  budgetMs = Number.NEGATIVE_INFINITY
  /** The current limit on a request frame. It is halved if a proxy closes a WebSocket for the size of a frame. */
  maxFrameSize = maxFrameSize
  readonly pool: Pool
  /** The URL path of the bus in the client's tenant: `/{tenant}/bus`. */
  readonly path: string
  readonly #open = new Map<number, Exchange>()
  #lastIo = 0

  constructor(
    readonly options: ClientOptions,
    readonly random: () => number,
  ) {
    this.pool = new Pool(options.servers, random, options.firstServer)
    this.path = `/${encodeURIComponent(options.tenant)}/bus`
  }

  /**
   * True if the time `ms` has been reached. If not, schedules the state machine to run again at that time. All of the
   * client's timeouts work this way.
   */
  isDue(ms: number): boolean {
    if (ms <= this.now.ms) return true
    this.wakeAt = Math.min(this.wakeAt, ms)
    return false
  }

  /**
   * Returns a random delay whose upper limit doubles with each failure, so that clients do not all reconnect together.
   */
  computeBackoffMs(failures: number, retryAfterMs = 0): number {
    const { firstMs, maxMs } = this.options.backoff
    const exponentialMs = firstMs * 2 ** Math.min(failures, 30)
    const limitMs = Math.min(maxMs, Math.max(retryAfterMs, exponentialMs))
    return this.random() * limitMs
  }

  /**
   * Takes one retry from the retry budget, and returns the earliest time for that retry, which is at most
   * `backoff.maxMs` from now.
   */
  reserveRetry(): number {
    const { burst, refillMs } = retryBudget
    // A negative wait means that retries have accumulated. The bucket never holds more than `burst` of them.
    const fullBucketWaitMs = (1 - burst) * refillMs
    const uncappedWaitMs = Math.max(this.budgetMs - this.now.ms, fullBucketWaitMs)
    const waitMs = Math.min(this.options.backoff.maxMs, uncappedWaitMs)
    // Randomize the refill time, so that clients that have exhausted their retry budgets together do not retry in
    // waves.
    this.budgetMs = this.now.ms + waitMs + refillMs * (0.5 + this.random())
    return this.now.ms + Math.max(0, waitMs)
  }

  notify(notify: () => void): void {
    this.effects.push({ type: 'notify', notify })
  }

  /**
   * Starts an HTTP request to a node. It times out if nothing arrives for `limitMs`, plus extra time for a large body.
   */
  fetch({ server, token }: Attempt, request: FetchRequest, limitMs: number, listener: ExchangeListener): Exchange {
    const { body, payloads = [] } = request
    const bytes = encodeBinaryRequest(body ?? '', payloads)
    const path = this.pool.qualify(server, request.path)
    const method = body === undefined ? 'GET' : 'POST'
    const exchange = this.#add(path, limitMs, listener, (bytes ?? body)?.length)
    const headers = {
      ...(token !== noToken && { authorization: `Bearer ${token}` }),
      ...(body !== undefined && { 'content-type': bytes ? binaryRequestType : 'application/json' }),
    }
    const isStream = listener.onFrames !== undefined
    const effect: ClientEffect = {
      type: 'fetch',
      io: exchange.io,
      url: server + path,
      method,
      headers,
      body,
      bytes,
      isStream,
    }
    exchange.effect = effect
    this.effects.push(effect)
    return exchange
  }

  /** Sends the body of a publish request as a frame on an open WebSocket. It ends and times out like an HTTP request. */
  publishOn(socket: Exchange, request: Required<FetchRequest>, limitMs: number, listener: ExchangeListener): Exchange {
    // The request needs a finite deadline, because only the client's timer keeps the process alive for it.
    const exchange = this.#add(
      socket.path,
      Math.min(limitMs, Number.MAX_SAFE_INTEGER),
      listener,
      measureRequest(request),
    )
    exchange.socket = socket
    socket.requests ??= new Set()
    socket.requests.add(exchange)
    const text = `{"type":"publish","id":${exchange.io},${request.body.slice(1)}`
    this.effects.push({ type: 'send', io: socket.io, text, bytes: encodeBinaryRequest(text, request.payloads) })
    return exchange
  }

  /** Opens a WebSocket to a node. */
  connect({ server, token }: Attempt, route: string, listener: ExchangeListener, isBackground = false): Exchange {
    const path = this.pool.qualify(server, route)
    const exchange = this.#add(path, this.options.attemptTimeoutMs, listener)
    const url = server.replace(/^http/, 'ws') + path
    this.effects.push({ type: 'connect', io: exchange.io, url, token, isBackground })
    return exchange
  }

  /** Registers a new request or socket under the next id, and starts its timeout. */
  #add(path: string, limitMs: number, listener: ExchangeListener, size = 0): Exchange {
    // Give a request with a large body more time. Half of `attemptTimeoutMs` is meant for the upload. If the upload is
    // estimated to take longer, add the difference to the timeout.
    const extraMs = Math.round(Math.max(0, size / this.uploadRate - this.options.attemptTimeoutMs / 2))
    this.#lastIo++
    const exchange = { io: this.#lastIo, path, listener, sinceMs: this.now.ms, limitMs: limitMs + extraMs, size }
    this.#open.set(exchange.io, exchange)
    return exchange
  }

  send({ io }: Exchange, frame: object): void {
    this.effects.push({ type: 'send', io, text: JSON.stringify(frame) })
  }

  /** Aborts a request or socket. Its listener is not called again. The requests on a socket fail. */
  abort(exchange: Exchange | undefined): void {
    if (!exchange || !this.#open.delete(exchange.io)) return
    const { io, socket, requests } = exchange
    if (socket) {
      const isGivenUp = socket.requests?.delete(exchange)
      if (isGivenUp) socket.isRetired = true
      if (socket.listener === released) this.release(socket)
      return
    }
    this.effects.push({ type: 'abort', io })
    for (const request of requests ?? []) this.receive({ type: 'failed', io: request.io, failure: socketLost })
  }

  /** Like `abort`, but a WebSocket stays open until its requests have ended, so that their outcome is known. */
  release(exchange: Exchange): void {
    exchange.listener = released
    exchange.limitMs = Number.POSITIVE_INFINITY
    if (!exchange.requests?.size) this.abort(exchange)
  }

  /** Passes a frame to the request that it responds to. Returns false if it is not the response to a request. */
  #receiveResponse(socket: Exchange, text: Received): boolean {
    if (typeof text !== 'string') return false
    const match = responseStart.exec(text)
    if (!match) return false
    const io = Number(match[2])
    const status = match[1] ? Number(match[3] ?? 503) : 200
    if (status === 200) socket.hasServed = true
    if (status === 401 || status >= 500) socket.isRetired = true

    const request = this.#open.get(io)
    if (!request || !socket.requests?.delete(request)) return true
    // Over HTTP, these statuses have a `Retry-After` of one second unless the body names another time.
    const retryAfter = status === 429 || status === 503 ? '1' : null
    this.receive({ type: 'response', io, reply: { status, text, retryAfter } })
    return true
  }

  /**
   * Passes a network event to the listener of its request or socket. Returns true if the event brought only ordinary
   * messages, after which the state machine has nothing to evaluate.
   */
  receive(input: NetworkInput): boolean {
    const exchange = this.#open.get(input.io)
    if (!exchange) return false
    const { listener, requests } = exchange
    exchange.sinceMs = this.now.ms
    if (input.type === 'frames') {
      const texts = requests ? input.texts.filter((text) => !this.#receiveResponse(exchange, text)) : input.texts
      const hasResponses = texts.length < input.texts.length
      if (hasResponses && texts.length === 0) return false
      return listener.onFrames?.(texts) === true && !hasResponses
    }

    if (input.type === 'opened') listener.onOpen?.()
    else if (input.type === 'progress') listener.onProgress?.()
    else {
      this.abort(exchange)
      // If a publish may have exceeded a limit on frames, the subscriptions on its socket must not end for that.
      const mayBeLargePublish = requests && input.type === 'failed' && input.failure.code === 'too_large'
      if (mayBeLargePublish) {
        this.maxFrameSize /= 2
        listener.onFailure(socketLost)
      } else if (input.type === 'failed') listener.onFailure(input.failure)
      else if (input.reply.status < 300 && listener.onResponse) listener.onResponse(input.reply)
      else listener.onFailure(parseErrorReply(exchange.path, input.reply))
    }
    return false
  }

  /**
   * Updates the estimated upload speed from a request whose response arrived after `elapsedMs`. A small request says
   * little about the speed, so it only moves the estimate back towards the default.
   */
  measureUpload({ size }: Exchange, elapsedMs: number): void {
    const { attemptTimeoutMs } = this.options
    const measuredRate = size / Math.max(1, elapsedMs)
    const recoveredRate = Math.min(2 * this.uploadRate, assumedUploadRate)
    this.uploadRate = Math.max(measuredRate, recoveredRate)

    // Update the maximum size of a publish request. It grows after a fast response, but shrinks only if a request of
    // that size would take longer than `attemptTimeoutMs`. A slow response may be due to latency rather than low
    // bandwidth, and smaller requests would then only reduce throughput.
    const grownSize = measuredRate * growthShare * attemptTimeoutMs
    const retainedSize = Math.min(this.provenSize, this.uploadRate * attemptTimeoutMs)
    this.provenSize = Math.max(grownSize, retainedSize)
  }

  /** Aborts and fails the requests and sockets that have timed out. */
  expire(): void {
    for (const exchange of this.#open.values()) {
      if (exchange.sinceMs + exchange.limitMs > this.now.ms) continue
      this.abort(exchange)
      // Lower the estimated upload speed if a large request timed out, so that its retry gets more time instead of
      // timing out again.
      const isLarge = exchange.size > this.uploadRate * (this.options.attemptTimeoutMs / 10)
      if (isLarge) {
        const halvedRate = Math.min(this.uploadRate, assumedUploadRate) / 2
        this.uploadRate = Math.max(1, halvedRate)
      }
      exchange.listener.onFailure({
        reason: `no response within ${exchange.limitMs / 1000} s`,
        inDoubt: mayHaveArrived(exchange),
        isTimeout: true,
      })
    }
  }

  /** Schedules the state machine to run again at the earliest timeout of any open request or socket. */
  scheduleTimeouts(): void {
    for (const { sinceMs, limitMs } of this.#open.values()) this.wakeAt = Math.min(this.wakeAt, sinceMs + limitMs)
  }
}
