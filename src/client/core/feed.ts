// The part of the client's core that keeps all subscriptions supplied from one connection: a WebSocket, an event stream
// or a series of long polls. `ClientMachine` calls it on each step. It reconnects, fails over, renews tokens and changes
// transports, and always resumes each subscription from its own cursor, so that no message is lost or delivered twice.
import type { Backlog } from './backlog.js'
import { type CarillonError, RefusedError } from './errors.js'
import { createEvent, extractElements, type Frame, type Gap, parseFrame } from './event.js'
import { Failover } from './failover.js'
import { type Failure, type HttpReply, parseErrorFrame, parseErrorReply, parseJson, tooFast } from './failure.js'
import type { Attempt, Exchange, Network } from './network.js'
import { type TransportName, transportsFor } from './options.js'
import type { Tokens } from './tokens.js'

/** The state of a subscription. */
export type Status =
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
  readonly session?: string | undefined
  readonly info?: unknown
  /**
   * True if only the channel's newest message matters, as for a room's member list. Each new connection then starts
   * from `last` and not from a cursor, because the previous node may have died with a list that the others never saw.
   * If the node has no message, the subscriber receives a gap with the reason `empty`.
   */
  readonly isState?: true
}

/** `left`: the browser keeps the page for its back button. `frozen`: the browser has stopped a tab in the background. */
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
  changed(status: Status): void
}

interface FeedEntry {
  readonly subscriber: FeedSubscriber
  /** The deadline for the subscription's first connection. It becomes Infinity once the subscription has connected. */
  connectByMs: number
  /** The server named in the last `connected` status of this subscription. A failure clears it. */
  server: string | undefined
  /** The reason given in the last `waiting` status, so that the same status is not repeated. Empty once connected. */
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
  /** True if the subscription was refused for a missing right, and is being tried once more with newer credentials. */
  hasRenewed: boolean
  /** How many times the token function had been called when the subscription was created. */
  readonly callsBefore: number
  /** The number of the call to the token function that must finish before this subscription is requested again. */
  awaitedCall: number
  /**
   * For a subscription with `isState`: when it last asked for the newest message, and whether that answer is still
   * pending.
   */
  stateMs?: number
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
}

export const feedLimits = {
  /** Messages for each subscription in the response to a poll. */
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
  /** When a connection has worked for this long, the back-off is reset, so that its failure is retried immediately. */
  steadyMs: 1000,
  /** The largest factor by which time limits are extended on a slow line. See `Feed.patience`. */
  patienceMax: 16,
}

const noState: Gap = { type: 'gap', reason: 'empty' }

/**
 * Feeds all subscriptions from one connection. Each subscription is always requested from its own cursor, the end of
 * its backlog, so the connection may be replaced at any moment without losing or repeating a message.
 * 1. A subscription is requested only while its backlog has room. A full one is left out, and the others continue.
 * 2. A WebSocket changes its subscriptions and its token with frames. An event stream or a poll is replaced instead.
 * 3. If a transport fails to open without any answer from a node, the next transport is tried at the same server.
 */
export class Feed {
  /**
   * The factor for the time limits of a WebSocket. A large frame gives no sign of life until it is complete, and on a slow
   * line it would exceed the same limit again and again. So the factor doubles when a working socket falls silent, and
   * halves with each heartbeat, which shows that the line is free.
   */
  patience = 1
  readonly #entries = new Map<FeedSubscriber, FeedEntry>()
  readonly #failover: Failover
  readonly #transports: readonly TransportName[]
  #connection: FeedConnection | undefined
  /** The server of the last connection, unless that failed. */
  #server: string | undefined
  #steadyFromMs = Number.POSITIVE_INFINITY
  /** When bytes last arrived on the connection, for any subscription. */
  #heardMs = Number.NEGATIVE_INFINITY
  /** The positions in `#transports` of the transport to try next, and of the transport that worked last. */
  #level = 0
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
   * How many subscriptions that no node has accepted yet may be requested together. It is lowered to isolate one that
   * causes refusals.
   */
  #unprovenMax = Number.POSITIVE_INFINITY
  #hasReported = false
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
   * A page that was left holds no connection, and a frozen one is in no room. Otherwise the browser would keep its
   * members present by answering pings. The subscriptions continue from their cursors when the page is active again.
   */
  setPage(state: PageState): void {
    const holdsMember = this.#connection?.transport !== 'ws' && [...this.#entries.values()].some(isMember)
    this.#page = state
    if (state === 'left' || (state === 'frozen' && holdsMember)) this.#disconnect(this.#server)
    this.review()
  }

  /**
   * Closes the connection if it goes to this server, either because the server has failed or in order to move to an
   * observer.
   */
  leave(server: string, failure?: Failure): void {
    if (this.#connection?.server !== server) return
    // Ignore a timeout while messages are still arriving: on a slow line, other requests wait behind those messages.
    if (failure?.isTimeout && this.#heardMs > this.network.now.ms - feedLimits.steadyMs) return
    if (failure) this.#failOver(this.#connection, failure)
    else this.#move(server)
  }

  /**
   * Moves to another node because this one has asked for it. Nothing has failed, so the subscriptions get no `waiting`
   * status.
   */
  #move(server: string): void {
    const { network } = this
    network.pool.release(server)
    this.#disconnect(undefined)
    // Wait for a random time, because a node moves many clients at the same moment.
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
   * Updates or replaces the connection so that it carries exactly the subscriptions that have room, with the current
   * token.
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
        // Keep accepting frames that are already on their way, so that a slow subscriber does not fetch those messages
        // twice.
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
   * True if an event stream or poll must be replaced because the subscriptions or the token have changed. Pending
   * subscriptions get their answer first.
   */
  #isOutdated(
    { entries, transport, token: used }: FeedConnection,
    wanted: ReadonlySet<FeedEntry>,
    token: string,
  ): boolean {
    const requested = [...entries.values()].filter(({ state }) => state !== 'off')
    if (requested.some((entry) => entry.state === 'pending' && wanted.has(entry))) return false
    if (wanted.size === 0 || [...wanted].some(({ state }) => state === 'off')) return true
    // Replace the request when a member has left a room, because a waiting poll would keep that member present.
    if (requested.some((entry) => isMember(entry) && !wanted.has(entry))) return true
    return transport === 'sse' && (token !== used || requested.length > wanted.size)
  }

  /**
   * Returns the request for one subscription, under a new number, so that frames sent for an earlier request are
   * ignored.
   */
  #request(connection: Pick<FeedConnection, 'entries' | 'numbers'>, entry: FeedEntry): object {
    const { channels, patterns, member, session, info, isState, backlog } = entry.subscriber
    const { now, options } = this.network
    // Ask for the newest message again from time to time, because behind a proxy any poll may reach a different node.
    // It cannot be done on every poll, because a poll from `last` returns immediately.
    const isDue = !entry.server || entry.server !== this.#server || now.ms >= (entry.stateMs ?? 0) + options.waitMs
    if (isState && (isDue || this.#transports[this.#level] !== 'poll'))
      Object.assign(entry, { stateMs: now.ms, awaitsState: true })
    const subscription = connection.numbers++
    connection.entries.delete(entry.number ?? -1)
    connection.entries.set(subscription, entry)
    entry.number = subscription
    entry.state = 'pending'
    return { subscription, channels, patterns, member, session, info, from: entry.awaitsState ? 'last' : backlog.end }
  }

  /**
   * Sets how long the connection may be silent: briefly while a request is unanswered, and longer between heartbeats.
   */
  #limitSilence({ exchange, entries, transport }: FeedConnection): void {
    const { attemptMs, silenceMs } = this.network.options
    const states = [...entries.values()].map(({ state }) => state)
    if (transport === 'poll') return
    if (states.includes('pending')) exchange.limitMs = attemptMs * this.patience
    else exchange.limitMs = states.includes('on') ? silenceMs * this.patience : Number.POSITIVE_INFINITY
  }

  #connect(wanted: ReadonlySet<FeedEntry>): void {
    const { network } = this
    const { attemptMs, waitMs } = network.options
    const next = this.#failover.next()
    if (!next) return
    const attempt = { server: this.#server ?? next.server, token: next.token }
    const transport = this.#transports[this.#level] ?? 'poll'
    const numbering = { entries: new Map<number, FeedEntry>(), numbers: 0 }
    const subscriptions = transport === 'ws' ? [] : [...wanted].map((entry) => this.#request(numbering, entry))
    const failed = (failure: Failure): void => this.#failed(connection, failure)
    const frames = (texts: readonly string[]): void => this.#receive(connection, texts)
    const open = (): Exchange => {
      if (transport === 'ws') {
        const opened = (): void => {
          connection.isOpen = true
          this.review()
        }
        return network.connect(attempt, `${network.path}/socket?resumes=1`, { opened, frames, failed })
      }
      const path = `${network.path}/${transport === 'sse' ? 'events?resumes=1' : 'poll'}`
      if (transport === 'sse')
        return network.fetch(attempt, { path, body: JSON.stringify({ subscriptions }) }, attemptMs, { frames, failed })
      // A poll with a subscription that is new at this server returns immediately, so that the subscription gets a
      // cursor and misses nothing.
      const isKnown = [...wanted].every(({ server }) => server === attempt.server)
      if (isKnown) for (const entry of wanted) entry.state = 'on'
      // A poll may wait only if all its subscriptions have caught up. Otherwise they would not learn that until a
      // message arrives.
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
    // Move the subscriptions that were served to the back of the queue, so that those left out of a full response come
    // first next time. Those that were not requested go behind them: a node refuses the last ones of too many, and a new
    // subscription must not displace an established one.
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
      else if (entry && this.#entries.get(entry.subscriber) === entry) {
        if (frame.error) this.#refused(connection, entry, parseErrorFrame(frame))
        else if (this.#feed(connection, entry, frame, text)) fed.add(entry)
      }
    }
    for (const { subscriber } of fed) this.network.notify(() => subscriber.received())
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
      // Ignore the subscription's later frames, too, or it would skip the dropped message. It is requested again when
      // it has room.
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
    const { now, pool } = this.network
    const { firstMs, maxMs } = feedLimits.upgrade
    const { rounds } = this.#failover
    connection.isLive = true
    pool.worked(connection.server)
    this.#failover.reset()
    // Keep the back-off until the connection has proved steady, or a node that accepts and then fails immediately would
    // be retried without a pause.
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
    // A WebSocket keeps the cookies with which it was opened, although the user may have logged in since.
    const hasOldCookies = connection.transport === 'ws' && connection.token === ''
    if (code === 'forbidden' && (tokens.canRenew || hasOldCookies) && !entry.hasRenewed) {
      entry.hasRenewed = true
      entry.awaitedCall = tokens.askForNewer(entry.callsBefore)
      if (hasOldCookies) this.#disconnect(server)
    } else if (failure.isRefusal)
      this.#end(entry, new RefusedError(code, why, code === 'forbidden' ? 403 : 400, server))
    else if (isBusy && [...connection.entries.values()].some((other) => other.server === server)) {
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
      // Just reconnect: the new request may carry a newer token or cookie, and its answer shows whether the client may
      // continue.
      if (failure.code === 'unauthorized') this.tokens.refuse(connection.token)
      this.#disconnect(connection.server)
    } else if (!failure.isRefusal && this.#mayBeRoutineEnd(connection)) {
      this.#steadyFromMs = Number.POSITIVE_INFINITY
      this.#failover.rounds = 0
      this.#disconnect(connection.server)
    } else this.#failOver(connection, failure)
  }

  /**
   * True if the end of the event stream may be routine. A node regularly ends a room member's stream, to learn whether
   * the client is still there.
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
    if (refusal) {
      // Keep retrying, and report the refusal only once: the token may be signed with a key that the nodes do not know
      // yet.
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
   * malformed, the cause is a subscription that no node has accepted yet; to find it, fewer and fewer of those are
   * requested together.
   */
  #endRefused({ entries }: FeedConnection, refusal: RefusedError): void {
    const isAboutRequest = [400, 413].includes(refusal.status)
    const suspects = isAboutRequest ? [...entries.values()].filter(({ server }) => server === undefined) : []
    this.#unprovenMax = suspects.length > 1 ? suspects.length >> 1 : Number.POSITIVE_INFINITY
    if (suspects.length > 1) return
    for (const entry of suspects.length > 0 ? suspects : [...this.#entries.values()]) this.#end(entry, refusal)
  }

  /** Closes the connection. The next one goes to `server`, or to the one that the pool chooses. */
  #disconnect(server: string | undefined): void {
    this.network.abort(this.#connection?.exchange)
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

  #tell({ subscriber }: FeedEntry, status: Status): void {
    this.network.notify(() => subscriber.changed(status))
  }
}

const isMember = ({ subscriber }: FeedEntry): boolean => subscriber.member !== undefined

/**
 * True if this frame shows that the subscription has caught up with the newest message. `from` is the subscription's
 * position before the frame; one that starts from `now` is caught up from the beginning.
 */
const showsPresent = ({ type, more }: Frame, transport: TransportName, from: string): boolean =>
  from === 'now' || type === 'caught_up' || (transport === 'poll' && type === 'heartbeat' && !more)
