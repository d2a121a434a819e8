// The receiving side of the client's state machine. It serves all subscriptions over one connection: a WebSocket, an
// event stream or a series of long polls. It reconnects, fails over, renews tokens and changes transports, and always
// resumes each subscription from its own cursor, so that no message is lost or delivered twice. `ClientMachine` calls
// it on each step.
import type { Backlog } from './backlog.js'
import { type CarillonError, RefusedError } from './errors.js'
import { createEvent, extractElements, type Frame, type Gap, parseFrame } from './event.js'
import { Failover } from './failover.js'
import { type Failure, type HttpReply, parseErrorFrame, parseErrorReply, parseJson, tooFast } from './failure.js'
import type { Attempt, Exchange, Network } from './network.js'
import { type TransportName, transportsFor } from './options.js'
import type { Tokens } from './tokens.js'

/** The state of a subscription. */
export type SubscriptionStatus =
  /** The subscription is established at `server`, and will miss no message from now on. */
  | { readonly type: 'connected'; readonly server: string; readonly transport: TransportName }
  /** The node or the token function has failed. The client tries again after `ms` milliseconds. */
  | { readonly type: 'waiting'; readonly server: string; readonly why: string; readonly ms: number }
  /** The subscription has ended and delivers no more messages. If there is no `error`, the application closed it. */
  | { readonly type: 'ended'; readonly error?: CarillonError }

/** What a subscription asks a node for. */
export interface SubscriptionInterest {
  readonly channels: readonly string[]
  readonly patterns?: readonly string[] | undefined
  /** The id under which the client is a member of the subscribed rooms, for as long as the subscription is active. */
  readonly member?: string | undefined
  readonly visit?: string | undefined
  readonly info?: unknown
  /**
   * True if only the channel's newest message matters, as for a room's member list. Each new connection then asks for
   * the newest message instead of resuming from a cursor, because the previous node may have died with a list that the
   * other nodes never saw. If the channel has no message, the subscriber receives a gap event with the reason `empty`.
   */
  readonly isState?: true
}

/**
 * The state of the browser page. `left`: the user has navigated away, and the page is in the back/forward cache.
 * `frozen`: the browser has suspended the tab in the background.
 */
export type PageState = 'active' | 'frozen' | 'left'

/**
 * A subscription as `Client` passes it to this state machine: what it asks for, and the backlog that receives its
 * events.
 */
export interface FeedSubscriber extends SubscriptionInterest {
  readonly backlog: Backlog
  /** True if each message should also carry its raw JSON text. */
  readonly withText: boolean
  /**
   * How long the first connection may take, in milliseconds, before the subscription fails. Undefined means no limit.
   */
  readonly connectMs: number | undefined
  /** Called when the backlog has received new events or a new cursor. */
  received(): void
  changed(status: SubscriptionStatus): void
}

interface FeedEntry {
  readonly subscriber: FeedSubscriber
  /** The deadline for the subscription's first connection. It becomes Infinity once the subscription has connected. */
  connectByMs: number
  /** The server that was last reported to the application in a `connected` status. Undefined after a failure. */
  server: string | undefined
  /**
   * The reason that was last reported to the application in a `waiting` status, kept to avoid reporting it twice. Empty
   * once connected.
   */
  why: string
  /** The subscription's number on the current connection. Only frames that carry this number are accepted. */
  number: number | undefined
  /**
   * Whether the subscription is not requested (`off`), requested but not yet answered (`pending`), or accepted by the
   * node (`on`).
   */
  state: 'off' | 'pending' | 'on'
  /** When to request the subscription again, after a node has refused it for lack of capacity. */
  retryMs: number
  failures: number
  /**
   * True if a node refused the subscription as `forbidden`, and the client is trying once more with a newer token or
   * cookie.
   */
  hasRenewed: boolean
  /** True once any node has accepted the subscription. */
  wasServed?: true
  /** True if a node refused the subscription as `forbidden`, and the client is asking a second node. */
  hasAppealed?: boolean
  /** How many times the token function had been called when the subscription was created. */
  readonly callsBefore: number
  /**
   * Calls of the application's token function are numbered. This subscription is not requested again until the call
   * with this number has finished.
   */
  awaitedCall: number
  /**
   * For a subscription that needs only its channel's newest message (`isState`): when it last asked the node for that
   * message.
   */
  stateMs?: number
  /** True while the subscription waits for the node to send the channel's newest message. */
  awaitsState?: boolean
}

/** One WebSocket, event stream or poll. */
interface FeedConnection extends Attempt {
  readonly transport: TransportName
  readonly exchange: Exchange
  readonly entries: Map<number, FeedEntry>
  token: string
  numbers: number
  /** True once the WebSocket has opened and can send frames. */
  isOpen?: true
  /** True once a node has sent a frame on this connection, which proves that the transport works. */
  isLive?: true
  /** True once the node has shown that it sends a ping or its list of nodes every `checkMs`. */
  isPinged?: true
}

export const feedLimits = {
  /** The maximum number of messages per subscription in the response to one poll. */
  pollLimit: 500,
  /**
   * How many times a transport that has worked before, or that the user chose, may fail to open before the client falls
   * back to the next.
   */
  trust: 2,
  /**
   * How long the client stays on a fallback transport before it tries a better one again. The time doubles with each
   * try.
   */
  upgrade: { firstMs: 30_000, maxMs: 600_000 },
  /**
   * Once a connection has worked for this long, the back-off is reset, so that the client reconnects promptly if the
   * connection fails later.
   */
  steadyMs: 1000,
  /** The largest factor by which time limits are extended on a slow line. See `Feed.patience`. */
  patienceMax: 16,
  /** How late a ping, or the response of `/cluster`, may be before the client fails over to another node. */
  answerMs: 3000,
}

const noState: Gap = { type: 'gap', reason: 'empty' }

/**
 * Serves all subscriptions over one connection. Each subscription is always requested from the cursor of the last event
 * that it received, so the connection can be replaced at any moment without losing or repeating a message.
 * 1. A subscription whose backlog of unprocessed events is full is paused, while the others continue.
 * 2. On a WebSocket, subscriptions and the token are changed by sending frames. An event stream or a poll must be
 *    reopened instead.
 * 3. If a transport fails to open without any answer from a node, the next transport is tried at the same server.
 */
export class Feed {
  /**
   * The factor by which a WebSocket's timeouts are multiplied. The client sees nothing of a large frame until the frame
   * is complete, so on a slow link a fixed timeout would expire on every retry. The factor doubles when a working
   * socket times out, and halves with each heartbeat received.
   */
  patience = 1
  readonly #entries = new Map<FeedSubscriber, FeedEntry>()
  readonly #failover: Failover
  readonly #transports: readonly TransportName[]
  #connection: FeedConnection | undefined
  /** The server to reconnect to: that of the previous connection. Undefined if that connection failed. */
  #server: string | undefined
  #steadyFromMs = Number.POSITIVE_INFINITY
  /** When bytes last arrived on the connection, for any subscription. */
  #heardMs = Number.NEGATIVE_INFINITY
  /** The index in `#transports` of the transport to try next. */
  #level = 0
  /** The index in `#transports` of the transport that worked last. */
  #workingLevel = 0
  #trust: number
  #upgrades = 0
  #upgradeMs = Number.POSITIVE_INFINITY
  /**
   * When the set of requested subscriptions must next be recomputed. Most steps only pass messages on, and skip that
   * work.
   */
  #reviewMs = 0
  #token: string | undefined
  #settledCall = 0
  /**
   * The maximum number of new (never accepted) subscriptions to request at once. When a node refuses a whole request,
   * this limit is halved repeatedly to find the subscription that is at fault.
   */
  #unprovenMax = Number.POSITIVE_INFINITY
  #hasReported = false
  /** True if the last working stream received no ping. A node omits pings if the client has no other server to use. */
  #isBehindProxy = false
  #page: PageState = 'active'

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
  ) {
    this.#failover = new Failover(network, tokens)
    this.#transports = transportsFor[network.options.transport]
    this.#trust = network.options.transport === 'auto' ? 0 : feedLimits.trust
  }

  get isEmpty(): boolean {
    return this.#entries.size === 0
  }

  get server(): string | undefined {
    return this.#connection?.server
  }

  /**
   * True if no stream will bring the list of nodes: the client polls, or every node that it knows has failed. Behind a
   * proxy there is no list, and asking for it would double the new connections just when all clients reconnect.
   */
  get lacksList(): boolean {
    if (this.#isBehindProxy) return false
    return this.#connection ? this.#connection.transport === 'poll' : this.#failover.rounds > 0
  }

  add(subscriber: FeedSubscriber): void {
    const connectByMs = this.network.now.ms + (subscriber.connectMs ?? Number.POSITIVE_INFINITY)
    const unconnected = {
      server: undefined,
      number: undefined,
      retryMs: 0,
      failures: 0,
      hasRenewed: false,
      awaitedCall: 0,
    }
    this.#entries.set(subscriber, {
      subscriber,
      connectByMs,
      callsBefore: this.tokens.calls,
      state: 'off',
      why: '',
      ...unconnected,
    })
    this.review()
  }

  remove(subscriber: FeedSubscriber): void {
    this.#entries.delete(subscriber)
    this.review()
  }

  /** Makes the next step recompute which subscriptions to request. Call it when a full backlog has room again. */
  review(): void {
    this.#reviewMs = 0
  }

  /**
   * Reacts to the browser page's state: disconnects if the user has navigated away, and leaves all presence rooms if
   * the tab is frozen. Otherwise the browser would keep answering pings, and the user would still appear present. The
   * subscriptions resume from their cursors when the page is active again.
   */
  setPage(state: PageState): void {
    const holdsMember = this.#connection?.transport !== 'ws' && [...this.#entries.values()].some(isMember)
    // WebKit fails every request while a navigation is pending, which says nothing about nodes or transports.
    if (this.#page === 'left') {
      this.network.pageReturns++
      this.#level = this.#workingLevel
    }
    this.#page = state
    if (state === 'left' || (state === 'frozen' && holdsMember)) this.#disconnect(this.#server)
    this.review()
  }

  /**
   * Closes the connection if it goes to this server. Called when the server has failed, or to move the client to an
   * observer.
   */
  leave(server: string, failure?: Failure): void {
    if (this.#connection?.server !== server) return
    // Stay connected if another request timed out while messages are still arriving here: on a slow link, that request
    // was merely queued behind the messages.
    if (failure?.isTimeout && this.#heardMs > this.network.now.ms - feedLimits.steadyMs) return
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
    this.#failover.retryMs = network.now.ms + network.backoffMs(0)
  }

  evaluate(): void {
    const { network } = this
    if (this.isEmpty) {
      this.#disconnect(undefined)
      this.#failover.reset()
      return
    }
    if (network.isDue(this.#upgradeMs)) this.#upgrade()
    const token = this.tokens.get()
    if (token !== this.#token || this.tokens.settled !== this.#settledCall) this.review()
    this.#token = token
    this.#settledCall = this.tokens.settled
    if (!this.#connection || network.isDue(this.#reviewMs)) this.#requestWanted(token)
  }

  /**
   * Updates or replaces the connection so that it uses the current token, and carries exactly the subscriptions whose
   * backlog is not full.
   */
  #requestWanted(token: string | undefined): void {
    const wanted = this.#wanted()
    const connection = this.#connection
    const { why } = this.tokens
    if (token === undefined && why !== '')
      for (const entry of wanted) if (entry.state === 'off' && entry.why !== why) this.#wait(entry, '', why, 0)
    if (connection?.transport === 'ws') this.#updateSocket(connection, wanted, token)
    else if (connection && token !== undefined && this.#isOutdated(connection, wanted, token))
      this.#disconnect(connection.server)
    if (!this.#connection && wanted.size > 0) this.#connect(wanted)
    if (this.isEmpty) this.#disconnect(undefined)
  }

  /** Returns the subscriptions that want events, and ends those that have not connected in time. */
  #wanted(): ReadonlySet<FeedEntry> {
    const nowMs = this.network.now.ms
    const wanted = new Set<FeedEntry>()
    this.#reviewMs = Number.POSITIVE_INFINITY
    let unproven = 0
    for (const entry of this.#entries.values()) {
      const { connectByMs, retryMs, awaitedCall, server, subscriber } = entry
      const isReady = retryMs <= nowMs && awaitedCall <= this.tokens.settled && !subscriber.backlog.isFull
      if (this.#page === 'left' || (this.#page === 'frozen' && isMember(entry))) continue
      if (connectByMs <= nowMs) this.#end(entry, this.#failover.timedOut(false))
      else if (isReady && (server !== undefined || unproven++ < this.#unprovenMax)) wanted.add(entry)
      for (const ms of [connectByMs, retryMs])
        if (!this.network.isDue(ms)) this.#reviewMs = Math.min(this.#reviewMs, ms)
    }
    if (unproven === 0) this.#unprovenMax = Number.POSITIVE_INFINITY
    return wanted
  }

  #updateSocket(connection: FeedConnection, wanted: ReadonlySet<FeedEntry>, token: string | undefined): void {
    const { network } = this
    const { exchange, entries } = connection
    if (!connection.isOpen) return
    if (token !== undefined && token !== connection.token) {
      connection.token = token
      network.send(exchange, { type: 'authenticate', id: 0, token })
    }
    for (const [subscription, entry] of entries) {
      if (entry.state !== 'off' && !wanted.has(entry)) {
        // Unsubscribe, but keep the entry so that frames already in flight are still accepted. Otherwise a slow
        // subscriber would have to fetch those messages twice.
        entry.state = 'off'
        network.send(exchange, { type: 'unsubscribe', subscription })
      }
      if (this.#entries.get(entry.subscriber) !== entry) entries.delete(subscription)
    }
    for (const entry of wanted) {
      if (entry.state !== 'off' || token === undefined) continue
      network.send(exchange, { type: 'subscribe', ...this.#request(connection, entry) })
      if (exchange.limitMs > network.options.attemptMs * this.patience) exchange.sinceMs = network.now.ms
    }
    this.#limitSilence(connection)
  }

  /**
   * True if an event stream or poll must be reopened because the subscriptions or the token have changed. Always false
   * while a subscription is still waiting for the node to accept it.
   */
  #isOutdated(
    { entries, transport, token: used }: FeedConnection,
    wanted: ReadonlySet<FeedEntry>,
    token: string,
  ): boolean {
    const requested = [...entries.values()].filter(({ state }) => state !== 'off')
    if (requested.some((entry) => entry.state === 'pending' && wanted.has(entry))) return false
    if (wanted.size === 0 || [...wanted].some(({ state }) => state === 'off')) return true
    // Reopen the request if this client has left a presence room, because the node lists the client as present for as
    // long as the old request is open.
    if (requested.some((entry) => isMember(entry) && !wanted.has(entry))) return true
    return transport === 'sse' && (token !== used || requested.length > wanted.size)
  }

  /**
   * Builds the request for one subscription, and gives the subscription a new number, so that frames sent under its
   * previous number are ignored.
   */
  #request(connection: Pick<FeedConnection, 'entries' | 'numbers'>, entry: FeedEntry): object {
    const { channels, patterns, member, visit, info, isState, backlog } = entry.subscriber
    const { now, options } = this.network
    // A subscription that tracks only a channel's newest message must fetch that message again periodically, because
    // behind a proxy each poll may reach a different node. Doing so on every poll would be a busy loop, because such a
    // poll returns immediately.
    const isDue = !entry.server || entry.server !== this.#server || now.ms >= (entry.stateMs ?? 0) + options.waitMs
    if (isState && (isDue || this.#transports[this.#level] !== 'poll'))
      Object.assign(entry, { stateMs: now.ms, awaitsState: true })
    const subscription = connection.numbers++
    connection.entries.delete(entry.number ?? -1)
    connection.entries.set(subscription, entry)
    entry.number = subscription
    entry.state = 'pending'
    return { subscription, channels, patterns, member, visit, info, from: entry.awaitsState ? 'last' : backlog.end }
  }

  /**
   * Sets how long the connection may be silent: briefly while a request is unanswered, and longer between heartbeats.
   */
  #limitSilence({ exchange, entries, transport, isPinged }: FeedConnection): void {
    const { attemptMs, checkMs, silenceMs: longMs } = this.network.options
    // A missing ping is a reason to leave only if there is another node to go to.
    const silenceMs = isPinged && this.network.pool.size > 1 ? Math.min(longMs, checkMs + feedLimits.answerMs) : longMs
    const states = [...entries.values()].map(({ state }) => state)
    if (transport === 'poll') return
    if (states.includes('pending')) exchange.limitMs = attemptMs * this.patience
    else exchange.limitMs = states.includes('on') ? silenceMs * this.patience : Number.POSITIVE_INFINITY
  }

  #connect(wanted: ReadonlySet<FeedEntry>): void {
    const { network } = this
    const { attemptMs, waitMs, checkMs, discover } = network.options
    const next = this.#failover.next()
    if (!next) return
    const attempt = { server: this.#server ?? next.server, token: next.token }
    const transport = this.#transports[this.#level] ?? 'poll'
    const numbering = { entries: new Map<number, FeedEntry>(), numbers: 0 }
    const subscriptions = transport === 'ws' ? [] : [...wanted].map((entry) => this.#request(numbering, entry))
    const failed = (failure: Failure): void => this.#failed(connection, failure)
    const frames = (texts: readonly string[]): void => this.#receive(connection, texts)
    const watch = `&ping=${checkMs}&known=${network.pool.size}&server=${encodeURIComponent(attempt.server)}`
    const query = `?resumes=1${discover ? watch : ''}`
    const open = (): Exchange => {
      if (transport === 'ws') {
        const opened = (): void => {
          connection.isOpen = true
          this.review()
        }
        return network.connect(attempt, `${network.path}/socket${query}`, { opened, frames, failed })
      }
      const path = `${network.path}/${transport === 'sse' ? `events${query}` : 'poll'}`
      if (transport === 'sse')
        return network.fetch(attempt, { path, body: JSON.stringify({ subscriptions }) }, attemptMs, { frames, failed })
      // Check whether this server has already accepted every subscription. If not, the poll must return immediately, so
      // that the new subscriptions get a cursor and miss nothing.
      const isKnown = [...wanted].every(({ server }) => server === attempt.server)
      if (isKnown) for (const entry of wanted) entry.state = 'on'
      // Let the poll wait for new messages only if all subscriptions have caught up. Otherwise the application would
      // not be told that it has caught up until the next message arrives.
      const isCurrent = ({ subscriber, awaitsState }: FeedEntry): boolean =>
        subscriber.backlog.hasReachedPresent && !awaitsState
      const ms = isKnown && [...wanted].every(isCurrent) ? waitMs : 0
      const body = JSON.stringify({ subscriptions, limit: feedLimits.pollLimit, timeout: ms / 1000 })
      const answered = (reply: HttpReply): void => this.#polled(connection, reply)
      const progress = (): void => {
        this.#heardMs = network.now.ms
        for (const entry of wanted) entry.connectByMs = Math.max(entry.connectByMs, network.now.ms + attemptMs)
      }
      return network.fetch(attempt, { path, body }, ms + attemptMs, { answered, progress, failed })
    }
    const connection: FeedConnection = { ...attempt, ...numbering, transport, exchange: open() }
    this.#connection = connection
  }

  #polled(connection: FeedConnection, reply: HttpReply): void {
    const { frames, moved } = (parseJson(reply.text) ?? {}) as { readonly frames?: unknown; readonly moved?: true }
    if (!Array.isArray(frames) || frames.length === 0) {
      this.#failed(connection, parseErrorReply(connection.exchange.path, reply))
      return
    }
    this.#receive(connection, extractElements(reply.text, 'frames'))
    if (this.#connection !== connection) return
    // Reorder the subscriptions for the next poll. Those that this response served move to the back, so that those that
    // did not fit into it come first next time. Those that were not part of this poll go last: if a poll has too many
    // subscriptions, the node refuses the last ones, and a new subscription must not displace an established one.
    const served = (frames as readonly Frame[]).map(({ subscription = -1 }) => connection.entries.get(subscription))
    for (const entry of [...served, ...[...this.#entries.values()].filter(({ state }) => state === 'off')])
      if (entry && this.#entries.get(entry.subscriber) === entry && this.#entries.delete(entry.subscriber))
        this.#entries.set(entry.subscriber, entry)
    if (moved) this.#move(connection.server)
    else this.#disconnect(connection.server)
  }

  #receive(connection: FeedConnection, texts: readonly string[]): void {
    const fed = new Set<FeedEntry>()
    this.#heardMs = this.network.now.ms
    for (const text of texts) {
      if (this.#connection !== connection) break
      const frame = parseFrame(text)
      const entry = connection.entries.get(frame?.subscription ?? -1)
      if (!frame) this.#failed(connection, { why: 'the response is not from a node', inDoubt: true })
      else if (frame.error && frame.subscription === undefined) this.#endedByNode(connection, frame)
      else if (frame.type === 'ping' || frame.type === 'nodes') this.#pinged(connection, frame)
      else if (entry && this.#entries.get(entry.subscriber) === entry) {
        if (frame.error) this.#refused(connection, entry, parseErrorFrame(frame))
        else if (this.#feed(connection, entry, frame, text)) fed.add(entry)
      }
    }
    for (const { subscriber } of fed) this.network.notify(() => subscriber.received())
  }

  #pinged(connection: FeedConnection, frame: Frame): void {
    const { pool, now } = this.network
    if (frame.type === 'nodes') pool.takeList(frame as object)
    connection.isPinged = true
    if (!connection.isLive) return
    this.#limitSilence(connection)
    if (pool.hasObserverFor(connection.server, now.ms)) this.#move(connection.server)
  }

  /**
   * Adds a frame's event or cursor to a subscription's backlog. Returns false if the frame was dropped because the
   * backlog is overfull.
   */
  #feed(connection: FeedConnection, entry: FeedEntry, frame: Frame, text: string): boolean {
    const { backlog, withText } = entry.subscriber
    const isPresent = showsPresent(frame, connection.transport, backlog.end)
    const event =
      createEvent(frame, withText ? text : undefined) ?? (isPresent && entry.awaitsState ? noState : undefined)
    const cursor = frame.message?.message_id ?? frame.cursor
    if (cursor === undefined) return false
    if (backlog.isOverfull) {
      // Drop this frame and all later frames of the subscription, because accepting a later one would skip this
      // message. The subscription is requested again when its backlog has room.
      connection.entries.delete(frame.subscription ?? -1)
      if (connection.transport === 'ws')
        this.network.send(connection.exchange, { type: 'unsubscribe', subscription: entry.number })
      Object.assign(entry, { state: 'off', number: undefined })
      return false
    }
    if (frame.type === 'heartbeat') this.patience = Math.max(1, this.patience / 2)
    if (isPresent) backlog.reachPresent()
    if (event) entry.awaitsState = false
    if (event) backlog.add(event, cursor, text.length)
    else backlog.advance(cursor)
    if (!connection.isLive) this.#worked(connection)
    if (entry.state === 'pending' || entry.server === undefined) this.#connected(connection, entry)
    if (backlog.isFull && entry.state !== 'off') this.review()
    return true
  }

  #worked(connection: FeedConnection): void {
    const { now } = this.network
    const { firstMs, maxMs } = feedLimits.upgrade
    const { rounds } = this.#failover
    connection.isLive = true
    this.#failover.worked(connection.server)
    // Restore the back-off count that `worked` has just cleared. The count is kept until the connection has lasted a
    // while; otherwise a node that accepts connections and then fails at once would be retried without a pause.
    this.#failover.rounds = rounds
    this.#steadyFromMs = Math.min(this.#steadyFromMs, now.ms + feedLimits.steadyMs)
    this.#hasReported = false
    this.#trust = feedLimits.trust
    this.#workingLevel = this.#level
    if (this.#level === 0) this.#upgrades = 0
    else this.#upgradeMs = Math.min(this.#upgradeMs, now.ms + Math.min(maxMs, firstMs * 2 ** this.#upgrades))
  }

  #connected({ server, transport }: FeedConnection, entry: FeedEntry): void {
    if (entry.state === 'pending') entry.state = 'on'
    if (entry.server !== server) this.#tell(entry, { type: 'connected', server, transport })
    Object.assign(entry, { server, why: '', connectByMs: Number.POSITIVE_INFINITY, failures: 0, hasRenewed: false })
    Object.assign(entry, { wasServed: true, hasAppealed: false })
    if (this.#connection) this.#limitSilence(this.#connection)
    this.review()
  }

  /**
   * Tries the best transport again. Each subscription gets a new `connected` status that names the resulting transport.
   */
  #upgrade(): void {
    this.#upgrades++
    this.#upgradeMs = Number.POSITIVE_INFINITY
    this.#level = 0
    this.#trust = 0
    this.#disconnect(this.#server)
    for (const entry of this.#entries.values()) entry.server = undefined
  }

  /** Handles a node's refusal of one subscription: retries it later, retries it with newer credentials, or ends it. */
  #refused(connection: FeedConnection, entry: FeedEntry, failure: Failure): void {
    const { network, tokens } = this
    const { why, code = '', hintMs } = failure
    const { server } = connection
    connection.entries.delete(entry.number ?? -1)
    Object.assign(entry, { state: 'off', number: undefined, server: undefined })
    this.review()
    const isBusy = code === 'overloaded' || code === tooFast
    // Check whether this is a WebSocket that authenticates by cookie. It keeps the cookies with which it was opened, so
    // it must be reopened in case the user has logged in since.
    const hasOldCookies = connection.transport === 'ws' && connection.token === ''
    const servesOthers = [...connection.entries.values()].some((other) => other.server === server)
    if (code === 'forbidden' && (tokens.canRenew || hasOldCookies) && !entry.hasRenewed) {
      entry.hasRenewed = true
      entry.awaitedCall = tokens.askForNewer(entry.callsBefore)
      if (hasOldCookies) this.#disconnect(server)
    } else if (code === 'forbidden' && !entry.hasAppealed && (entry.wasServed || !servesOthers)) {
      // Ask a second node, where an API key may have other rights. The whole connection must move for that, so a new
      // subscription may not disturb those that this node serves.
      for (const each of [entry, ...connection.entries.values()]) each.hasAppealed = true
      network.pool.denied(server, network.now.ms)
      this.#disconnect(undefined)
    } else if (failure.isRefusal)
      this.#end(entry, new RefusedError(code, why, code === 'forbidden' ? 403 : 400, server))
    else if (isBusy && servesOthers) {
      const ms = network.backoffMs(entry.failures++, hintMs)
      entry.retryMs = network.now.ms + ms
      this.#wait(entry, server, why, ms)
    } else this.#failOver(connection, failure)
  }

  /** Handles an error frame with which the node ends the connection, or refuses a new token on a WebSocket. */
  #endedByNode(connection: FeedConnection, frame: Frame): void {
    const failure = parseErrorFrame(frame)
    const isAboutToken = frame.id !== undefined || (failure.code === 'unauthorized' && connection.isLive)
    if (failure.code === 'moved') this.#move(connection.server)
    else if (isAboutToken) {
      // Discard the token if it was rejected, and reconnect without reporting an error. The new request may carry a
      // newer token or cookie, and its answer shows whether the client may continue.
      if (failure.code === 'unauthorized') this.tokens.refuse(connection.token)
      this.#disconnect(connection.server)
    } else if (!failure.isRefusal && this.#mayBeRoutineEnd(connection)) {
      this.#steadyFromMs = Number.POSITIVE_INFINITY
      this.#failover.rounds = 0
      this.#disconnect(connection.server)
    } else this.#failOver(connection, failure)
  }

  /**
   * True if the node may have closed this event stream on purpose. Nodes periodically close the streams of clients that
   * are in a presence room, to check that the client is still there and reconnects.
   */
  #mayBeRoutineEnd({ transport, isLive, entries }: FeedConnection): boolean {
    const isSteady = isLive === true && this.network.now.ms >= this.#steadyFromMs
    return transport === 'sse' && isSteady && [...entries.values()].some(isMember)
  }

  #failed(connection: FeedConnection, failure: Failure): void {
    const isUnexplained =
      !connection.isLive && !failure.isFromNode && failure.status !== 401 && failure.code !== tooFast
    const hasArrived = failure.inDoubt || failure.status !== undefined
    if (isUnexplained && hasArrived && this.#level + 1 < this.#transports.length && this.#trust-- <= 0) {
      this.#level++
      this.#trust = 0
      this.#disconnect(connection.server)
    } else this.#failOver(connection, failure)
  }

  #failOver(connection: FeedConnection, failure: Failure): void {
    const { network, tokens } = this
    const failover = this.#failover
    const { server, token } = connection
    this.#disconnect(undefined)
    this.#level = this.#workingLevel
    if (network.now.ms >= this.#steadyFromMs) failover.rounds = 0
    this.#steadyFromMs = Number.POSITIVE_INFINITY
    if (failure.isTimeout && connection.isLive && connection.transport === 'ws')
      this.patience = Math.min(feedLimits.patienceMax, 2 * this.patience)
    const refusal = failover.failed(connection, failure)
    if (refusal && !(refusal.status === 401 && tokens.canRenew)) {
      if (!failover.retriesWithNewerToken(refusal, [...this.#entries.values()])) this.#endRefused(connection, refusal)
      return
    }
    // Tell the subscriptions nothing while a refusal is being checked with another node or a newer token.
    if (!refusal && failure.isRefusal && failure.isFromNode) return
    if (refusal) {
      // Report the refused token only once, and keep retrying: the token may be signed with a new key that the nodes do
      // not know yet.
      if (!this.#hasReported) network.effects.push({ type: 'report', error: refusal })
      this.#hasReported = true
      tokens.refuse(token)
      failover.retryMs = network.now.ms + network.backoffMs(failover.rounds++)
    }
    const ms = Math.max(0, failover.retryMs - network.now.ms)
    for (const entry of this.#entries.values()) this.#wait(entry, server, failure.why, ms)
  }

  /**
   * Ends the subscriptions that caused the node to refuse the whole connection. If the request was too large or
   * malformed, one of the new (never accepted) subscriptions is at fault. To find it, the client halves the number of
   * new subscriptions per request until only one is left.
   */
  #endRefused({ entries }: FeedConnection, refusal: RefusedError): void {
    const isAboutRequest = [400, 413].includes(refusal.status)
    const suspects = isAboutRequest ? [...entries.values()].filter(({ server }) => server === undefined) : []
    this.#unprovenMax = suspects.length > 1 ? suspects.length >> 1 : Number.POSITIVE_INFINITY
    if (suspects.length > 1) return
    for (const entry of suspects.length > 0 ? suspects : [...this.#entries.values()]) this.#end(entry, refusal)
  }

  /**
   * Closes the connection. The next connection goes to `server`, or, if that is undefined, to a node that the pool
   * chooses.
   */
  #disconnect(server: string | undefined): void {
    const { exchange, transport, isLive, isPinged } = this.#connection ?? {}
    if (isLive && transport !== 'poll') this.#isBehindProxy = !isPinged
    this.network.abort(exchange)
    for (const entry of this.#connection?.entries.values() ?? [])
      Object.assign(entry, { state: 'off', number: undefined })
    this.#connection = undefined
    this.#server = server
  }

  #wait(entry: FeedEntry, server: string, why: string, ms: number): void {
    Object.assign(entry, { server: undefined, why })
    this.#tell(entry, { type: 'waiting', server, why, ms })
  }

  #end(entry: FeedEntry, error: CarillonError): void {
    this.remove(entry.subscriber)
    this.#tell(entry, { type: 'ended', error })
  }

  #tell({ subscriber }: FeedEntry, status: SubscriptionStatus): void {
    this.network.notify(() => subscriber.changed(status))
  }
}

const isMember = ({ subscriber }: FeedEntry): boolean => subscriber.member !== undefined

/**
 * True if this frame shows that the subscription has caught up with the newest message. `from` is the subscription's
 * position before the frame. A subscription that starts from `now` is caught up from the beginning.
 */
const showsPresent = ({ type, more }: Frame, transport: TransportName, from: string): boolean =>
  from === 'now' || type === 'caught_up' || (transport === 'poll' && type === 'heartbeat' && !more)
