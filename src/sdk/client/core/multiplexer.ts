// The receiving side of the client's state machine. `Multiplexer` maintains one connection for all active
// subscriptions, passes each frame to its subscription, and decides what to do when a node refuses a request or the
// connection ends. `ClientMachine` calls `Multiplexer` on each step.

import { parseJson } from '../../../shared/parse-json.js'
import { type BinaryFrame, expandBinaryFrame } from './binary-frames.js'
import { ConnectionLiveness, multiplexerLimits } from './connection-liveness.js'
import { type CarillonError, RefusedError } from './errors.js'
import { expandFrame, extractElements, type Frame, parseFrame, splitFrames } from './event.js'
import { Failover } from './failover.js'
import {
  type Failure,
  type HttpReply,
  mayBeTooLarge,
  parseErrorFrame,
  parseErrorReply,
  rateLimitCode,
} from './failure.js'
import { MultiplexedConnection } from './multiplexed-connection.js'
import { isMember, type MultiplexedSubscriber, MultiplexerEntry } from './multiplexer-entry.js'
import { type Network, noToken } from './network.js'
import type { Tokens } from './tokens.js'
import { TransportChoice } from './transport-choice.js'

/**
 * The state of the browser page. `left`: the user has navigated away, and the page is in the back/forward cache.
 * `frozen`: the browser has suspended the tab in the background.
 */
export type PageState = 'active' | 'frozen' | 'left'

/**
 * How often in a row a node may refuse a subscription's tokens as revoked or expired before the subscription has the
 * status `waiting`. A removal covers its own tokens, the client's latest ones, and those of the following second.
 */
export const maxSilentRefusals = 3

/**
 * Serves all subscriptions over one connection. Each subscription is always requested from the cursor of the last event
 * that it received, so the connection can be replaced at any moment without losing or repeating a message.
 * 1. A subscription whose backlog of unprocessed events is full is paused, while the other subscriptions continue.
 * 2. On a WebSocket, subscriptions and the token are changed by sending frames. An SSE connection or a long poll must
 *    be reopened instead.
 * 3. If a transport fails to open without any response from a node, the next transport is tried at the same server. If
 *    the failure was a timeout, the client first backs off, as before a retry.
 * 4. A transport on which connections open, but repeatedly time out or end without progress, is given up too.
 * 5. If the subscriptions do not fit into one HTTP request, they take turns in short polls.
 */
export class Multiplexer {
  readonly #entries = new Map<MultiplexedSubscriber, MultiplexerEntry>()
  readonly #failover: Failover
  readonly #transport: TransportChoice
  readonly #liveness: ConnectionLiveness
  #connection: MultiplexedConnection | undefined
  /**
   * The server to reconnect to, if the previous connection ended without a failure. Undefined if the client must choose
   * a server afresh.
   */
  #server: string | undefined
  /**
   * The time at which the client must next recompute which subscriptions to request from the node. Until then, it only
   * passes incoming messages on.
   */
  #reviewMs = 0
  #token: string | undefined
  /** The sum of the token function's latest finished call and its latest successful one. It grows with each result. */
  #callCount = 0
  /**
   * The maximum number of new subscriptions (those that no node has accepted yet) in one request. When a node refuses a
   * whole request, this limit is halved repeatedly to isolate the subscription that caused the refusal.
   */
  #maxUnproven = Number.POSITIVE_INFINITY
  #page: PageState = 'active'

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
    /** Handles the refusal of a publish that was sent on the WebSocket. */
    private readonly onPublishRefused: (frame: Frame, connection: MultiplexedConnection) => void,
  ) {
    this.#failover = new Failover(network, tokens)
    this.#transport = new TransportChoice(network)
    this.#liveness = new ConnectionLiveness(network)
  }

  get isEmpty(): boolean {
    return this.#entries.size === 0
  }

  /** The connection, if it is a WebSocket that works. */
  get socket(): MultiplexedConnection | undefined {
    const connection = this.#connection
    return connection?.transport === 'ws' && connection.isLive ? connection : undefined
  }

  /** True while a subscription is still receiving retained messages, or has not been accepted yet. */
  get isReplaying(): boolean {
    for (const { backlog } of this.#entries.keys()) if (!backlog.hasReplayEnded) return true
    return false
  }

  /** The channels and patterns of all subscriptions. */
  get names(): readonly string[] {
    return [...this.#entries.values()].flatMap(({ names }) => names)
  }

  get server(): string | undefined {
    return this.#connection?.server
  }

  /**
   * True if the client must fetch the list of nodes over HTTP, because it has no WebSocket or SSE connection on which a
   * node pushes the list. This happens with long polling, or when all known nodes have failed.
   * Always false behind a proxy. Nodes reveal no list there, and the extra requests would double the number of new
   * connections just when all clients reconnect.
   */
  get lacksList(): boolean {
    if (this.#liveness.isBehindProxy) return false
    if (this.#connection) return this.#connection.transport === 'poll'
    const haveAllFailed = this.#failover.rounds > 0
    return haveAllFailed && !this.#server
  }

  add(subscriber: MultiplexedSubscriber): void {
    this.#entries.set(subscriber, new MultiplexerEntry(this.network, subscriber, this.tokens))
    this.scheduleReview()
  }

  remove(subscriber: MultiplexedSubscriber): void {
    const entry = this.#entries.get(subscriber)
    if (entry) entry.isRemoved = true
    this.#entries.delete(subscriber)
    if (this.isEmpty) this.#failover.tokenRefusal = undefined
    this.scheduleReview()
  }

  /**
   * Makes the client recompute which subscriptions to request from the node, the next time its state machine runs.
   * Called, for example, when a paused subscription has room for events again.
   */
  scheduleReview(): void {
    this.#reviewMs = 0
  }

  /**
   * Reacts to the browser page's state: disconnects if the user has navigated away, and leaves all presence rooms if
   * the tab is frozen. Otherwise the browser would keep answering pings, and the user would still appear present. The
   * subscriptions resume from their cursors when the page is active again.
   */
  setPage(state: PageState): void {
    // When the user navigates back to the web page, reset the reconnect back-off and undo any fallback to another
    // transport. WebKit fails every request while the user is navigating away, so the failures recorded then were not
    // caused by a node or a transport.
    if (this.#page === 'left') {
      this.network.pageReturns++
      this.#transport.restore()
    }
    this.#page = state

    // A WebSocket leaves its rooms by unsubscribing. The other transports can do so only by disconnecting.
    const needsDisconnectToLeave = this.#connection?.transport !== 'ws' && [...this.#entries.values()].some(isMember)
    if (state === 'left' || (state === 'frozen' && needsDisconnectToLeave)) this.#abort(this.#server)
    this.scheduleReview()
  }

  /** Ends the back-off, and tests the connection, because the device may have slept or changed its network. */
  check(): void {
    this.network.pageReturns++
    if (this.#connection) this.#liveness.beginCheck(this.#connection)
  }

  /**
   * Closes the connection if it goes to this server. Called when the server has failed, or to move the client to an
   * observer.
   */
  leave(server: string, failure?: Failure): void {
    if (this.#connection?.server !== server) return
    // Keep the subscriptions' connection open if a separate HTTP request to the node timed out while messages are still
    // arriving. The node is evidently alive; on a slow link, the request was merely delayed by the message traffic.
    const isReceiving = this.#liveness.receivedMs > this.network.now.ms - multiplexerLimits.steadyMs
    if (failure?.isTimeout && isReceiving) return
    if (failure) this.#failOver(this.#connection, failure)
    else this.#move(server)
  }

  /**
   * Reconnects to another node because the current node has asked the client to move. Nothing has failed, so the
   * subscriptions get no `waiting` status.
   */
  #move(server: string): void {
    const { network } = this
    network.pool.release(server)
    this.#disconnect(undefined)
    // Reconnect after a random delay, because a node asks many clients to move at the same moment.
    this.#failover.retryMs = network.now.ms + network.computeBackoffMs(0)
  }

  /** Opens, updates or closes the connection, so that it matches the current subscriptions and token. */
  evaluate(): void {
    const { network } = this
    if (this.isEmpty) {
      this.#disconnect(undefined)
      this.#failover.reset()
      return
    }

    if (this.tokens.isSuspended) this.#disconnect(this.#server)
    if (this.#liveness.failsCheck()) this.#abort(this.server)
    if (this.#transport.upgrade()) {
      this.#disconnect(this.#server)
      // The client is about to try its preferred transport again. Make each subscription report its `connected` status
      // anew, so that the application learns which transport ends up being used.
      for (const entry of this.#entries.values()) entry.server = undefined
    }

    const token = this.#connection?.isLive ? this.tokens.get() : this.tokens.getForAttempt()
    const callCount = this.tokens.settledCall + this.tokens.tokenCall
    const hasTokenNews = token !== this.#token || callCount !== this.#callCount
    if (hasTokenNews) this.scheduleReview()
    this.#token = token
    this.#callCount = callCount
    if (!this.#connection || network.isDue(this.#reviewMs)) this.#requestWanted(token)
  }

  /**
   * Updates or replaces the connection so that it uses the current token and carries all subscriptions, except those
   * that are paused because their queue of unprocessed events is full.
   */
  #requestWanted(token: string | undefined): void {
    const { maxPerPoll } = this.#transport
    const ready = this.#collectWanted()
    const wanted = ready.size > maxPerPoll ? new Set([...ready].slice(0, maxPerPoll)) : ready
    const connection = this.#connection
    const { hasFailed, isSuspended, tokenCall } = this.tokens
    const awaitsToken = (entry: MultiplexerEntry): boolean =>
      isSuspended || entry.awaitedCall > tokenCall || (token === undefined && wanted.has(entry))
    if (hasFailed) this.#reportTokenFailure([...this.#entries.values()].filter(awaitsToken))

    if (connection?.transport === 'ws') connection.updateSocket(wanted, token)
    else if (connection && token !== undefined && connection.isOutdated(wanted)) this.#disconnect(connection.server)
    if (!this.#connection && wanted.size > 0) this.#connect(wanted, ready.size / wanted.size)
    if (this.isEmpty) this.#disconnect(undefined)
  }

  /** Tells each disconnected subscription once that it waits for the token function. */
  #reportTokenFailure(entries: Iterable<MultiplexerEntry>): void {
    const { reason } = this.tokens
    for (const entry of entries) {
      if (entry.state === 'off' && entry.reason !== reason) entry.notifyWaiting('', reason, 0)
    }
  }

  /**
   * Returns the subscriptions that are ready to receive events, and ends the subscriptions whose connect timeout has
   * expired.
   */
  #collectWanted(): ReadonlySet<MultiplexerEntry> {
    const nowMs = this.network.now.ms
    const wanted = new Set<MultiplexerEntry>()
    this.#reviewMs = Number.POSITIVE_INFINITY
    let unproven = 0
    for (const entry of this.#entries.values()) {
      const isSuspended = this.#page === 'left' || (this.#page === 'frozen' && isMember(entry))
      if (isSuspended) continue
      this.#checkTokens(entry)
      if (entry.isRemoved) continue

      const { connectByMs, retryMs, refreshMs, awaitedCall, server, subscriber } = entry
      const isReady = retryMs <= nowMs && awaitedCall <= this.tokens.tokenCall && !subscriber.backlog.isFull
      const isProven = server !== undefined
      if (connectByMs <= nowMs) {
        this.#end(entry, this.#failover.tokenRefusal ?? this.#failover.createTimeoutError(false))
      } else if (isReady) {
        if (isProven || unproven < this.#maxUnproven) wanted.add(entry)
        if (!isProven) unproven++
      }

      // Look at this subscription again when its next deadline is due.
      if (entry.expiresMs <= nowMs) entry.expire()
      for (const ms of [connectByMs, retryMs, refreshMs, entry.expiresMs]) this.#reviewAt(ms)
    }
    if (unproven === 0) this.#maxUnproven = Number.POSITIVE_INFINITY
    return wanted
  }

  /** Schedules a review for a deadline, unless that has passed. */
  #reviewAt(ms: number): void {
    if (!this.network.isDue(ms)) this.#reviewMs = Math.min(this.#reviewMs, ms)
  }

  /**
   * Compares a subscription with the client's latest tokens. A channel that they do not permit is forbidden if the token
   * function was told that channel. Otherwise the subscription waits for the next call.
   */
  #checkTokens(entry: MultiplexerEntry): void {
    const { tokens } = this
    if (entry.awaitedCall > tokens.tokenCall) return
    if (entry.tokenCall < tokens.tokenCall && entry.refreshMs <= this.network.now.ms) entry.isOutdated = true

    // Without grants, the node decides. After a removal it need not, because requesting a subscription in vain would
    // reopen the SSE connection of all others.
    const denied = tokens.grants.isOnRequest || entry.hasStaleTokens ? entry.listDenied() : []
    if (denied.length === 0) return
    if (tokens.tokenCall <= entry.callsBefore) entry.awaitedCall = tokens.requestNewer(entry.callsBefore)
    else {
      const reason = `the application has not granted ${denied.map((name) => JSON.stringify(name)).join(', ')}`
      this.#refuse(entry, new RefusedError('forbidden', reason, 403, '', false, denied))
    }
  }

  /** Opens a connection for the `wanted` subscriptions, unless the client must still wait for a back-off or a token. */
  #connect(wanted: ReadonlySet<MultiplexerEntry>, turns: number): void {
    const { network } = this
    const next = this.#failover.nextAttempt()
    if (!next) return
    const isReturn = this.#server !== undefined
    const attempt = { server: this.#server ?? next.server, token: next.token, isReturn, turns }
    const connection: MultiplexedConnection = new MultiplexedConnection(
      network,
      this.#transport,
      attempt,
      [...wanted],
      {
        onOpen: () => {
          connection.isOpen = true
          this.scheduleReview()
        },
        onProgress: () => {
          this.#liveness.receivedMs = network.now.ms
          // A large response is still arriving, so do not let the subscriptions' connect timeouts expire meanwhile.
          const earliestTimeoutMs = network.now.ms + network.options.attemptTimeoutMs
          for (const entry of wanted) entry.connectByMs = Math.max(entry.connectByMs, earliestTimeoutMs)
        },
        onFrames: (texts) => this.#receive(connection, splitFrames(texts)),
        onResponse: (reply) => this.#onPollResponse(connection, reply),
        onFailure: (failure) => this.#onFailure(connection, failure),
      },
    )
    this.#connection = connection
  }

  /** Handles the response to a long poll, and ends that poll so that the next one is sent. */
  #onPollResponse(connection: MultiplexedConnection, reply: HttpReply): void {
    const { frames, moved } = (parseJson(reply.text) ?? {}) as { readonly frames?: unknown; readonly moved?: true }
    if (!Array.isArray(frames) || frames.length === 0) {
      this.#onFailure(connection, parseErrorReply(connection.exchange.path, reply))
      return
    }
    this.#receive(connection, extractElements(reply.text, 'frames'))
    if (this.#connection !== connection) return

    // Reorder the subscriptions for the next long poll, because a node serves them in the order given:
    // 1. Subscriptions that did not fit into this response come first, so that they do not starve.
    // 2. Subscriptions that were just served come next.
    // 3. Subscriptions that were not in this poll come last. A node refuses the last subscriptions of a poll that has
    //    too many, and a new subscription must not displace an established one.
    // If the subscriptions take turns, all that were in this poll come last instead.
    const served = (frames as readonly Frame[]).map(({ subscription = -1 }) => connection.entries.get(subscription))
    const notPolled = [...this.#entries.values()].filter(({ state }) => state === 'off')
    const takesTurns = Number.isFinite(this.#transport.maxPerPoll)
    for (const entry of takesTurns ? [...connection.entries.values(), ...served] : [...served, ...notPolled]) {
      if (!entry) continue
      // Deleting a key and setting it again moves the key to the end of the Map.
      const wasListed = this.#entries.delete(entry.subscriber)
      if (wasListed) this.#entries.set(entry.subscriber, entry)
    }

    if (moved) this.#move(connection.server)
    else this.#disconnect(connection.server)
  }

  /**
   * Handles the frames that have arrived on a connection. Returns true if all of them were ordinary messages that have
   * changed no timeout and no subscription's state, so that the state machine can skip its evaluation.
   */
  #receive(connection: MultiplexedConnection, texts: readonly (string | BinaryFrame)[]): boolean {
    const updated = new Set<MultiplexerEntry>()
    const { limitMs } = connection.exchange
    let messages = 0
    this.#liveness.onFrames(connection)

    for (const received of texts) {
      if (this.#connection !== connection) break
      const isText = typeof received === 'string'
      const text = isText
        ? expandFrame(received, connection.entries)
        : expandBinaryFrame(received, connection.entries.get(received.subscription))
      const frame = parseFrame(text, isText ? undefined : received.payload)
      const entry = connection.entries.get(frame?.subscription ?? -1)
      if (!frame) this.#onFailure(connection, { reason: 'the response is not from a node', inDoubt: true })
      else if (frame.error && typeof frame.id === 'string') this.onPublishRefused(frame, connection)
      else if (frame.error && frame.subscription === undefined) this.#onErrorFrame(connection, frame)
      else if (frame.type === 'ping' || frame.type === 'nodes') this.#onPing(connection, frame)
      else if (frame.type === 'unsubscribed') this.#liveness.passCheck()
      else if (!entry || entry.isRemoved) continue
      else if (frame.error) this.#onRefused(connection, entry, parseErrorFrame(frame))
      else if (this.#addToBacklog(connection, entry, frame, text)) {
        updated.add(entry)
        if (frame.type === 'message') messages++
      }
    }
    for (const { subscriber } of updated) this.network.notify(() => subscriber.onReceived())

    const wereAllMessages = messages === texts.length
    const isTimeoutUnchanged = connection.exchange.limitMs === limitMs
    const isReviewDue = this.#reviewMs <= this.network.now.ms
    return wereAllMessages && isTimeoutUnchanged && !isReviewDue
  }

  /** Handles a ping, or a list of nodes, which a node sends in place of a ping. */
  #onPing(connection: MultiplexedConnection, frame: Frame): void {
    const { pool, now } = this.network
    if (frame.type === 'nodes') pool.handleNodeList(frame as object)
    connection.isPinged = true
    if (!connection.isLive) return
    connection.updateIdleTimeout()
    if (pool.hasObserverFor(connection.server, now.ms)) this.#move(connection.server)
  }

  /**
   * Adds a frame's event or cursor to a subscription's backlog. Returns false if the frame was dropped because the
   * backlog is overfull.
   */
  #addToBacklog(connection: MultiplexedConnection, entry: MultiplexerEntry, frame: Frame, text: string): boolean {
    const { network } = this
    const { server, transport, exchange } = connection
    const { backlog } = entry.subscriber
    if (frame.ephemeral) {
      const isAdded = entry.handleEphemeral(frame, text)
      this.#reviewAt(entry.expiresMs)
      return isAdded
    }
    const cursor = frame.message?.message_id ?? frame.cursor
    if (cursor === undefined) return false
    if (backlog.isOverfull) {
      // Drop this frame and all later frames of the subscription, because accepting a later frame would skip this
      // message. The subscription is requested again when its backlog has free space.
      if (transport === 'ws') network.send(exchange, { type: 'unsubscribe', subscription: entry.number })
      connection.drop(entry)
      return false
    }

    if (frame.type === 'heartbeat') this.#liveness.shortenTimeouts(connection)
    entry.handleFrame(frame, text, cursor, transport)
    if (!connection.isLive) this.#recordSuccess(connection)
    if (entry.state === 'pending' || entry.server === undefined) {
      entry.onAccepted(server, transport)
      connection.updateIdleTimeout()
      this.scheduleReview()
    }
    if (backlog.isFull && entry.state !== 'off') this.scheduleReview()
    return true
  }

  /** Records that the first frame of a subscription has arrived, which proves that the node and the transport work. */
  #recordSuccess(connection: MultiplexedConnection): void {
    connection.isLive = true
    if (connection.transport !== 'poll') this.#liveness.passCheck()
    this.#failover.recordConnect(connection.server, multiplexerLimits.steadyMs)
    this.#transport.recordSuccess()
  }

  /**
   * Handles a node's refusal of one subscription. The subscription is retried later, with newer credentials or at
   * another node, or else ends with an error.
   */
  #onRefused(connection: MultiplexedConnection, entry: MultiplexerEntry, failure: Failure): void {
    const { network, tokens } = this
    const { reason, code = '', retryAfterMs = 0 } = failure
    const { server } = connection
    connection.drop(entry)
    connection.updateIdleTimeout()
    entry.server = undefined
    this.scheduleReview()

    const isBusy = code === 'overloaded' || code === rateLimitCode
    // Check whether the connection is a WebSocket that authenticates by cookie. A WebSocket sends cookies only in its
    // handshake, so it must be reopened to pick up a login that has happened since.
    const hasOldCookies = connection.transport === 'ws' && connection.token === noToken
    const servesOthers = [...connection.entries.values()].some((other) => other.server === server)
    const isForbidden = code === 'forbidden'
    const mayGetNewerCredentials = (tokens.canRenew || hasOldCookies) && !entry.hasRenewed
    // The permissions of an API key may differ between nodes. Those of a token do not, and nor does a removal.
    const isRemoval = isForbidden && retryAfterMs > 0
    const mayDiffer = !isRemoval && !tokens.grants.isOnRequest
    const mayTryAnotherNode = mayDiffer && !entry.hasTriedSecondNode && (entry.wasServed || !servesOthers)
    const hasStaleTokens = isRemoval || (code === 'unauthorized' && !failure.banned)

    if (hasStaleTokens && tokens.canRenew) {
      // Only the application can say that access has ended, so request tokens until it says so or they are accepted.
      entry.hasStaleTokens = true
      entry.awaitedCall = tokens.replace(entry.tokenCall, retryAfterMs)
      if (entry.failures < maxSilentRefusals) entry.failures++
      else this.#retryLater(entry, server, reason, 0)
    } else if (isForbidden && mayGetNewerCredentials) {
      entry.hasRenewed = true
      entry.awaitedCall = tokens.requestNewer(entry.callsBefore)
      if (hasOldCookies) this.#disconnect(server)
    } else if (isForbidden && mayTryAnotherNode) {
      // Retry the forbidden subscription once at another node, where the API key may have different permissions. All
      // subscriptions share one connection and must move together. So a subscription that was never accepted gets this
      // retry only if the move disturbs no working subscription.
      for (const each of [entry, ...connection.entries.values()]) each.hasTriedSecondNode = true
      network.pool.recordDenial(server, network.now.ms)
      this.#disconnect(undefined)
    } else if (failure.isRefusal) {
      const { status = 400, banned, channels } = failure
      this.#refuse(entry, new RefusedError(code, reason, isForbidden ? 403 : status, server, banned, channels))
    } else if (isBusy && servesOthers) {
      this.#retryLater(entry, server, reason, retryAfterMs)
    } else this.#failOver(connection, failure)
  }

  /** Keeps the connection for the other subscriptions, and requests this subscription again after a back-off. */
  #retryLater(entry: MultiplexerEntry, server: string, reason: string, retryAfterMs: number): void {
    const { network } = this
    const ms = retryAfterMs + network.computeBackoffMs(entry.failures, retryAfterMs)
    entry.failures++
    entry.retryMs = network.now.ms + ms
    entry.notifyWaiting(server, reason, ms)
  }

  /** Ends a subscription, unless it can continue without the channels that the error names. */
  #refuse(entry: MultiplexerEntry, error: RefusedError): void {
    if (!entry.tryRemove(error)) this.#end(entry, error)
  }

  /** Handles an error frame with which the node ends the connection, or refuses a new token on a WebSocket. */
  #onErrorFrame(connection: MultiplexedConnection, frame: Frame): void {
    const failure = parseErrorFrame(frame)
    // `Network` has taken the responses to publishes, so a numeric `id` is that of `authenticate`.
    const refusesNewToken = frame.id !== undefined
    const isAboutToken = refusesNewToken || (failure.code === 'unauthorized' && connection.isLive)
    if (failure.code === 'moved') this.#move(connection.server)
    else if (isAboutToken && !failure.banned) {
      // The node has refused the credentials of an open connection. Discard the token if it is invalid, and reconnect
      // without reporting an error. The new connection may carry a newer token or cookie, and only if it is refused too
      // has the client lost access.
      if (failure.code === 'unauthorized') this.tokens.refuse(connection.token, failure)
      this.#disconnect(connection.server)
    } else if (!failure.isRefusal && connection.endsRoutinely && this.#failover.isSteady) {
      this.#failover.recordDisconnect()
      this.#disconnect(connection.server)
    } else this.#failOver(connection, failure)
  }

  /** Handles a failed connection. If it has never worked, the next transport may be tried at the same server. */
  #onFailure(connection: MultiplexedConnection, failure: Failure): void {
    const { transport, entries, exchange, server } = connection
    const isTooLarge = transport !== 'ws' && mayBeTooLarge(failure, exchange.size)
    if (isTooLarge && entries.size > 1) {
      this.#transport.split(entries.size)
      this.#disconnect(server)
      return
    }

    // A proxy's 403 is not final. So a subscription that is too large by itself must let the others have their turns.
    const mayBlockOthers = isTooLarge && !failure.isRefusal && this.#entries.size > 1
    const { now, options } = this.network
    if (mayBlockOthers) for (const entry of entries.values()) entry.retryMs = now.ms + options.backoff.maxMs

    if (connection.isLive) this.#transport.recordEnd(connection.hasStalled, failure)
    if (!connection.isLive && this.#transport.fallBack(failure, connection.isOpen)) {
      this.#disconnect(server)
      // Back off before trying the next transport after a timeout, because the cause may be an overloaded node rather
      // than a proxy that blocks the transport.
      if (failure.isTimeout) this.#failover.backOff(this.network.reserveRetry())
    } else this.#failOver(connection, failure)
  }

  /** Abandons a connection. Schedules the next attempt, or ends the subscriptions if the refusal is final. */
  #failOver(connection: MultiplexedConnection, failure: Failure): void {
    const { network, tokens } = this
    const failover = this.#failover
    const { server, token } = connection
    const carried = [...connection.entries.values()]
    this.#disconnect(undefined)
    this.#transport.restore()
    failover.recordDisconnect()
    const isLiveSocket = connection.isLive && connection.transport === 'ws'
    if (failure.isTimeout && isLiveSocket) this.#liveness.extendTimeouts()

    const refusal = failover.recordFailure(connection, failure)
    // With a token function, the client keeps trying new tokens after a 401. A ban is the exception, because no token
    // can help until the ban is lifted.
    const mayNewTokenHelp = refusal?.status === 401 && tokens.canRenew && !failure.banned
    if (refusal && !mayNewTokenHelp) {
      const entries = [...this.#entries.values()]
      const awaitedCall = failover.requestNewerToken(refusal, entries)
      if (awaitedCall === 0) this.#endRefused(carried, refusal)
      else for (const entry of entries) entry.awaitedCall = awaitedCall
      return
    }

    // Do not tell the subscriptions' `onStatus` callbacks about a refusal while the client is still retrying it at
    // another node or with a newer token.
    const isRefusalRetried = !refusal && failure.isRefusal && failure.isFromNode
    if (isRefusalRetried) return

    // An expired token was sent only to learn of a ban, so the subscriptions really wait for the token function.
    const awaitsTokenFunction = tokens.hasFailed && !tokens.isLive(token)
    if (awaitsTokenFunction && !refusal) {
      this.#reportTokenFailure(this.#entries.values())
      return
    }

    if (refusal) failover.retryRefusedToken(refusal, token)
    const ms = Math.max(0, failover.retryMs - network.now.ms)
    for (const entry of this.#entries.values()) entry.notifyWaiting(server, failure.reason, ms)
  }

  /**
   * Ends the subscriptions that caused the node to refuse the whole connection. If the request was malformed or
   * a frame too large, one of the new (never accepted) subscriptions is at fault. To find it, the client halves the
   * number of new subscriptions per request until only one is left.
   */
  #endRefused(carried: readonly MultiplexerEntry[], refusal: RefusedError): void {
    const isAboutRequest = [400, 413].includes(refusal.status)
    const isSuspect = ({ server }: MultiplexerEntry): boolean => server === undefined || carried.length === 1
    const suspects = isAboutRequest ? carried.filter(isSuspect) : []
    if (suspects.length > 1) {
      this.#maxUnproven = Math.floor(suspects.length / 2)
      return
    }

    this.#maxUnproven = Number.POSITIVE_INFINITY
    this.#transport.join()
    // Without a suspect, the refusal applies to all subscriptions.
    const refused = suspects.length === 1 ? suspects : [...this.#entries.values()]
    for (const entry of refused) this.#end(entry, refusal)
  }

  /**
   * Closes the connection. The next connection goes to `server`, or, if that is undefined, to a node that the pool
   * chooses.
   */
  #disconnect(server: string | undefined): void {
    if (this.#connection) this.#liveness.onClosed(this.#connection)
    this.#connection?.close()
    this.#connection = undefined
    this.#server = server
  }

  /** Like `#disconnect`, but does not wait for the responses to publishes on the connection. */
  #abort(server: string | undefined): void {
    this.network.abort(this.#connection?.exchange)
    this.#disconnect(server)
  }

  #end(entry: MultiplexerEntry, error: CarillonError): void {
    this.remove(entry.subscriber)
    entry.notify({ type: 'ended', error })
  }
}
