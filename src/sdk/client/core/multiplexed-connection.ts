// One WebSocket, SSE connection or long poll of the client. A `MultiplexedConnection` knows how to request
// subscriptions on its transport, and when the connection times out. `Multiplexer` decides which subscriptions the
// connection carries, and what to do when it ends.
import { isMember, type MultiplexerEntry } from './multiplexer-entry.js'
import type { Attempt, Exchange, ExchangeListener, Network } from './network.js'
import type { TransportName } from './options.js'
import type { TransportChoice } from './transport-choice.js'

/** The maximum number of messages per subscription in the response to one poll. */
const maxPollMessages = 500

/** If subscriptions take turns in polls, all the polls of one round wait this long together. */
export const pollRoundMs = 2000

/** How late a ping, or the response of `/cluster`, may be before the client fails over to another node. */
export const responseTimeoutMs = 3000

export class MultiplexedConnection implements Attempt {
  readonly transport: TransportName
  readonly server: string
  token: string
  readonly exchange: Exchange
  /** The subscriptions whose frames this connection accepts, by subscription number. */
  readonly entries = new Map<number, MultiplexerEntry>()
  /** True once the WebSocket has opened and can send frames. */
  isOpen = false
  /** True once a node has sent a frame on this connection, which proves that the transport works. */
  isLive = false
  /**
   * True once the node has shown that it sends heartbeats on this connection every `pingIntervalMs`, either as pings or
   * as node lists. Only then can a missing heartbeat count as a failure.
   */
  isPinged = false
  /** The number that the next requested subscription gets. */
  #nextNumber = 0

  /**
   * Opens the connection. `isReturn` is true if the previous connection went to the same server and did not fail.
   * `turns` is the number of polls over which the subscriptions are spread.
   */
  constructor(
    private readonly network: Network,
    { current: transport, allowsCompression }: TransportChoice,
    { server, token, isReturn, turns }: Attempt & { readonly isReturn: boolean; readonly turns: number },
    wanted: readonly MultiplexerEntry[],
    { onOpen, onFrames, onResponse, onProgress, onFailure }: Required<ExchangeListener>,
  ) {
    const { attemptTimeoutMs, pingIntervalMs, discover, hasBinaryFrames } = network.options
    const discoveryQuery = `&ping=${pingIntervalMs}&known=${network.pool.size}&server=${encodeURIComponent(server)}`
    const route = transport === 'ws' ? 'socket' : 'events'
    const binaryQuery = transport === 'ws' && hasBinaryFrames ? '&binary=1' : ''
    // A browser always offers compression, so only the URL can decline it.
    const compressionQuery = transport === 'ws' && !allowsCompression ? '&compress=0' : ''
    const query = `resumes=1&compact=2${binaryQuery}${compressionQuery}${discover ? discoveryQuery : ''}`
    const path = `${network.path}/${route}?${query}`
    this.transport = transport
    this.server = server
    this.token = token

    if (transport === 'ws') {
      this.exchange = network.connect(this, path, { onOpen, onFrames, onFailure })
    } else if (transport === 'sse') {
      const body = JSON.stringify({ subscriptions: wanted.map((entry) => this.#createRequest(entry)) })
      this.exchange = network.fetch(this, { path, body }, attemptTimeoutMs, { onFrames, onFailure })
    } else {
      this.exchange = this.#poll(wanted, isReturn, turns, { onResponse, onProgress, onFailure })
    }
  }

  /** Sends one long poll for all `wanted` subscriptions. */
  #poll(wanted: readonly MultiplexerEntry[], isReturn: boolean, turns: number, listener: ExchangeListener): Exchange {
    const { path, options } = this.network
    const subscriptions = wanted.map((entry) => this.#createRequest(entry, isReturn && entry.server === this.server))
    // Check whether this server has already accepted every subscription. If not, the long poll must return without
    // waiting, so that a new subscription gets its starting cursor immediately and cannot miss messages if the poll
    // fails.
    const areAllAccepted = wanted.every(({ server }) => server === this.server)
    if (areAllAccepted) {
      for (const entry of wanted) entry.state = 'on'
    }

    // Let the poll wait for new messages only if all subscriptions have caught up. Otherwise `onCaughtUp` would not be
    // called until the next message arrives.
    const isCurrent = wanted.every(({ subscriber, awaitsState }) => subscriber.backlog.hasReplayEnded && !awaitsState)
    const turnMs = turns > 1 ? Math.ceil(pollRoundMs / turns) : Number.POSITIVE_INFINITY
    const waitMs = areAllAccepted && isCurrent ? Math.min(options.pollTimeoutMs, turnMs) : 0
    const body = JSON.stringify({ subscriptions, limit: maxPollMessages, timeout: waitMs / 1000, compact: 1 })
    return this.network.fetch(this, { path: `${path}/poll`, body }, waitMs + options.attemptTimeoutMs, listener)
  }

  /**
   * Builds the request for one subscription, and gives the subscription a new number, so that frames sent under its
   * previous number are ignored.
   */
  #createRequest(entry: MultiplexerEntry, isNextPoll = false): object {
    this.drop(entry)
    const number = this.#nextNumber++
    this.entries.set(number, entry)
    return entry.createRequest(number, this.transport, isNextPoll)
  }

  /**
   * Tests whether a WebSocket is alive. Browsers cannot send a ping, so this unsubscribes from an unused subscription
   * number, which the node confirms with a frame.
   */
  probe(): void {
    if (this.isOpen) this.network.send(this.exchange, { type: 'unsubscribe', subscription: this.#nextNumber })
  }

  /** Ignores all further frames of a subscription, until it is requested again. */
  drop(entry: MultiplexerEntry): void {
    if (entry.number !== undefined) this.entries.delete(entry.number)
    entry.state = 'off'
    entry.number = undefined
  }

  close(): void {
    this.network.release(this.exchange)
    for (const entry of this.entries.values()) this.drop(entry)
  }

  /** Sends the frames that switch an open WebSocket to the given token and to exactly the `wanted` subscriptions. */
  updateSocket(wanted: ReadonlySet<MultiplexerEntry>, token: string | undefined): void {
    const { network, exchange, entries } = this
    if (!this.isOpen) return
    if (token !== undefined && token !== this.token) {
      this.token = token
      network.send(exchange, { type: 'authenticate', id: 0, token })
    }

    for (const [subscription, entry] of entries) {
      if (entry.state !== 'off' && (!wanted.has(entry) || entry.isOutdated)) {
        // Unsubscribe, but keep accepting the subscription's frames that are already in flight. Otherwise a
        // subscription that is merely paused because the application is slow would have to fetch those messages again.
        entry.state = 'off'
        network.send(exchange, { type: 'unsubscribe', subscription })
      }
      if (entry.isRemoved) entries.delete(subscription)
    }

    for (const entry of wanted) {
      if (entry.state !== 'off' || token === undefined) continue
      network.send(exchange, { type: 'subscribe', ...this.#createRequest(entry) })
      // The connection is about to get the short timeout for a response. If it had the long idle timeout, the short
      // timeout must count from now, and not from the last frame.
      const hadIdleTimeout = exchange.limitMs > network.options.attemptTimeoutMs * network.timeoutMultiplier
      if (hadIdleTimeout) exchange.sinceMs = network.now.ms
    }
    this.updateIdleTimeout()
  }

  /**
   * True if an SSE connection or long poll must be reopened because the subscriptions have changed, or their tokens are
   * due for renewal.
   * Reopening is postponed (the result is false) until the node has responded to all subscriptions that are already
   * requested.
   */
  isOutdated(wanted: ReadonlySet<MultiplexerEntry>): boolean {
    const requested = [...this.entries.values()].filter(({ state }) => state !== 'off')
    const awaitsResponse = requested.some((entry) => entry.state === 'pending' && wanted.has(entry))
    if (awaitsResponse) return false

    const lacksSubscription = [...wanted].some(({ state, isOutdated }) => state === 'off' || isOutdated)
    if (wanted.size === 0 || lacksSubscription) return true
    // Reopen the SSE connection or long poll if this client has left a presence room. The node lists the client as
    // present for as long as the request with which it joined stays open.
    if (requested.some((entry) => isMember(entry) && !wanted.has(entry))) return true

    // A long poll soon ends by itself, but an SSE connection would keep a surplus subscription.
    return this.transport === 'sse' && requested.length > wanted.size
  }

  /**
   * Sets the connection's inactivity timeout. The timeout is short while a subscription awaits the node's response, and
   * longer while the client only waits for messages and heartbeats.
   */
  updateIdleTimeout(): void {
    const { options, pool, timeoutMultiplier } = this.network
    // Time out on a missing ping only if the client knows another node to fail over to.
    const pingMs =
      this.isPinged && pool.size > 1 ? options.pingIntervalMs + responseTimeoutMs : Number.POSITIVE_INFINITY
    const states = [...this.entries.values()].map(({ state }) => state)
    const idleMs = states.includes('on') ? Math.min(options.idleTimeoutMs, pingMs) : Number.POSITIVE_INFINITY
    const limitMs = states.includes('pending') ? options.attemptTimeoutMs : idleMs
    this.exchange.limitMs = timeoutMultiplier * limitMs
  }

  /** True if a subscription has made no progress on this connection, whatever the others have received. */
  get hasStalled(): boolean {
    return [...this.entries.values()].some(({ state, hasProgressed }) => state !== 'off' && !hasProgressed)
  }

  /**
   * True if the node may have closed this SSE connection on purpose. Nodes periodically close the SSE connections of
   * clients that are in a presence room, to check that each client is still alive and reconnects.
   */
  get endsRoutinely(): boolean {
    return this.transport === 'sse' && this.isLive && [...this.entries.values()].some(isMember)
  }
}
