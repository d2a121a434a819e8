// Chooses the WebSocket that carries a publish request, and opens one for a client that keeps publishing. A frame costs
// the client and the node less than an HTTP request. To `Outbox`, both are requests, so it alone orders and retries them.
import { type Frame, parseFrame, type Received } from './event.js'
import type { Attempt, Exchange, Network } from './network.js'
import { transportsByOption } from './options.js'

export const publishSocketLimits = {
  /** A client opens a socket with this many requests in a row, each within `idleMs` of the one before. */
  minRequests: 10,
  /** The socket is closed after this long without a request. Proxies drop idle connections after a minute. */
  idleMs: 30_000,
  /**
   * How many ephemeral messages may follow a request without a response of their own, and for how long. The next one is
   * a request again. So the client notices a dead connection, and a burst becomes batches instead of being dropped.
   */
  unconfirmed: { maxCount: 32, maxMs: 10_000 },
  /** How long a client opens no socket after one has failed. The time doubles with each failure in a row. */
  pause: { firstMs: 1000, maxMs: 600_000 },
}

/** A WebSocket to a node, and the token with which it has authenticated. */
interface Socket extends Attempt {
  readonly exchange: Exchange
  isOpen: boolean
}

const canCarry = (socket: Socket, { server, token }: Attempt): boolean =>
  socket.server === server && socket.token === token && !socket.exchange.isRetired

/**
 * A request goes on the WebSocket of the subscriptions, or else on one that only publishes. While neither is open at the
 * request's node and with its token, the request goes over HTTP, so it never waits for a socket.
 */
export class PublishSocket {
  #socket: Socket | undefined
  /** The number of requests since the last pause, or since the last socket was closed. */
  #requestCount = 0
  /** The number of ephemeral messages since the last request. */
  #unconfirmedCount = 0
  #usedMs = 0
  /** The same on the wall clock, because the monotonic clock may be paused while a process is frozen. */
  #usedWallMs = 0
  #failures = 0
  #pauseEndMs = 0

  constructor(
    private readonly network: Network,
    /** Returns the WebSocket of the subscriptions, if it can take a request. */
    private readonly findShared: () => Socket | undefined,
    /** Handles the refusal of a message that `selectUnconfirmed` has let through. */
    private readonly onRefused?: (frame: Frame, socket: Socket) => void,
  ) {}

  /** Returns the socket for an ephemeral message that gets no response, or undefined if it must be a request. */
  selectUnconfirmed(): Socket | undefined {
    const { maxCount, maxMs } = publishSocketLimits.unconfirmed
    const isRecent = Math.abs(this.network.now.wall - this.#usedWallMs) < maxMs
    if (!this.#socket?.isOpen || !isRecent || this.#unconfirmedCount >= maxCount) return undefined
    this.#unconfirmedCount++
    return this.#socket
  }

  /** Returns the socket for a request whose body has `size` characters, or undefined if it must go over HTTP. */
  select(attempt: Attempt, size: number): Exchange | undefined {
    const { network } = this
    const { now, options } = network
    if (size > network.maxFrameSize || !options.mayPublishFrames?.()) return undefined
    const shared = this.findShared()
    if (shared && canCarry(shared, attempt)) return shared.exchange

    const hasPaused = Math.abs(now.wall - this.#usedWallMs) > publishSocketLimits.idleMs
    const isOutdated = this.#socket && !canCarry(this.#socket, attempt)
    if (hasPaused || isOutdated) this.close()
    this.#usedMs = now.ms
    this.#usedWallMs = now.wall
    this.#requestCount++
    this.#unconfirmedCount = 0

    const isDue = this.#requestCount >= publishSocketLimits.minRequests && now.ms >= this.#pauseEndMs
    if (isDue && !this.#socket) this.#open(attempt)
    return this.#socket?.isOpen ? this.#socket.exchange : undefined
  }

  #open(attempt: Attempt): void {
    const { network } = this
    if (transportsByOption[network.options.transport][0] !== 'ws') return
    const onOpen = (): void => {
      socket.isOpen = true
      exchange.limitMs = Number.POSITIVE_INFINITY
    }
    const onFailure = (): void => this.#onFailure()
    // Apart from responses, a node sends only refusals of ephemeral messages, and the error with which it ends the socket.
    const onFrames = (texts: readonly Received[]): boolean => {
      for (const text of texts) {
        const frame = parseFrame(String(text))
        if (typeof frame?.id === 'string') this.onRefused?.(frame, socket)
        else if (this.#socket === socket) this.#onFailure()
      }
      return false
    }
    const exchange = network.connect(
      attempt,
      `${network.path}/socket?publisher=1`,
      { onOpen, onFrames, onFailure },
      true,
    )
    const socket: Socket = { ...attempt, exchange, isOpen: false }
    this.#socket = socket
  }

  #onFailure(): void {
    const { firstMs, maxMs } = publishSocketLimits.pause
    if (this.#socket?.exchange.hasServed) this.#failures = 0
    this.#pauseEndMs = this.network.now.ms + Math.min(maxMs, firstMs * 2 ** this.#failures)
    this.#failures++
    this.close()
  }

  /** Closes the socket if it is idle, or if a request has failed on it. */
  evaluate(): void {
    if (!this.#socket) return
    if (this.#socket.exchange.isRetired) this.#onFailure()
    else if (this.network.isDue(this.#usedMs + publishSocketLimits.idleMs)) this.close()
  }

  /** Closes the socket when its requests have their responses. */
  close(): void {
    if (this.#socket) this.network.release(this.#socket.exchange)
    this.#socket = undefined
    this.#requestCount = 0
  }

  /** Closes the socket immediately, because it may be dead. Its requests are sent again over HTTP. */
  abort(): void {
    this.network.abort(this.#socket?.exchange)
    this.close()
  }
}
