import type { Backlog } from './backlog.js'
import { type CarillonError, RefusedError } from './errors.js'
import { elementsOf, eventOf, type Frame, frameOf, type Gap } from './event.js'
import { Failover } from './failover.js'
import { type Failure, failureOfFrame, failureOfReply, type HttpReply, parseJson, tooFast } from './failure.js'
import type { Attempt, Exchange, Network } from './network.js'
import { type TransportName, transportsFor } from './options.js'
import type { Tokens } from './tokens.js'

/** The state of a subscription. */
export type Status =
  /** No message is missed from now on. */
  | { readonly type: 'connected'; readonly server: string; readonly transport: TransportName }
  /** The node or the token function has failed. The client tries again after `ms` milliseconds. */
  | { readonly type: 'waiting'; readonly server: string; readonly why: string; readonly ms: number }
  /** No more messages come. Without `error`, it was closed. */
  | { readonly type: 'ended'; readonly error?: CarillonError }

/** What a subscription asks a node for. */
export interface Interest {
  readonly channels: readonly string[]
  readonly patterns?: readonly string[] | undefined
  /** Who is present on the presence channels while the subscription is requested. */
  readonly member?: string | undefined
  readonly session?: string | undefined
  readonly info?: unknown
  /**
   * True if only the newest message counts, as in a room. Each connection then starts from `last`, because a cursor
   * would keep what a dead node has said. A gap with the reason `empty` says that the node has no message.
   */
  readonly isState?: true
}

/** `left`: the browser keeps the page for its back button. `frozen`: the browser has stopped a tab in the background. */
export type PageState = 'active' | 'frozen' | 'left'

/** A subscription as the shell hands it over. */
export interface Subscriber extends Interest {
  readonly backlog: Backlog
  /** Adds the JSON text to each message. */
  readonly withText: boolean
  /** Time limit for the first connection. */
  readonly connectMs: number | undefined
  /** The backlog has new events or a new cursor. */
  received(): void
  changed(status: Status): void
}

interface Entry {
  readonly subscriber: Subscriber
  /** Infinity once it has been connected. */
  connectByMs: number
  /** The server at which it was last told to be connected, until a failure. */
  server: string | undefined
  /** Why it was last told to wait. Empty once it is connected. */
  why: string
  /** Its number on the current connection, while frames with that number count. */
  number: number | undefined
  /** `pending`: requested, and not answered yet. */
  state: 'off' | 'pending' | 'on'
  /** Set after a node had no room for it. */
  retryMs: number
  failures: number
  /** True if it was refused for a missing right, and is being tried once more with newer credentials. */
  hasRenewed: boolean
  /** How often the token function had been called when it was added. */
  readonly callsBefore: number
  /** The call of the token function that it waits for. See `Tokens.askForNewer`. */
  awaitedCall: number
  /** Only for a state: when it was last requested from `last`, and whether the answer to that is still to come. */
  stateMs?: number
  awaitsState?: boolean
}

/** One WebSocket, event stream or poll. */
interface Connection extends Attempt {
  readonly transport: TransportName
  readonly exchange: Exchange
  readonly entries: Map<number, Entry>
  token: string
  numbers: number
  /** True once a socket can send. */
  isOpen?: true
  /** True once a node has sent a frame on it. */
  isLive?: true
}

export const feedLimits = {
  /** Messages for each subscription in the response to a poll. */
  pollLimit: 500,
  /** How often a transport that has worked, or that the user chose, may fail to open before the next one is tried. */
  trust: 2,
  /** When a better transport is tried again. The time doubles with each try. */
  upgrade: { firstMs: 30_000, maxMs: 600_000 },
  /** After working for this long, a connection's failure counts as the first. */
  steadyMs: 1000,
  /** The largest factor by which time limits are extended on a slow line. See `Feed.patience`. */
  patienceMax: 16,
}

const isMember = ({ subscriber }: Entry): boolean => subscriber.member !== undefined

const noState: Gap = { type: 'gap', reason: 'empty' }

/** `from` is the position before the frame. A subscription from `now` starts at the present. */
const showsPresent = ({ type, more }: Frame, transport: TransportName, from: string): boolean =>
  from === 'now' || type === 'caught_up' || (transport === 'poll' && type === 'heartbeat' && !more)

/**
 * Feeds all subscriptions from one connection. Each has a cursor of its own, the end of its backlog, and is always
 * requested from there. So the connection may be replaced at any moment, and nothing is lost or repeated.
 * 1. A subscription is requested while its backlog has room. A full one is left out, and the others go on.
 * 2. A socket changes its subscriptions and its token by frames. An event stream or a poll is replaced instead.
 * 3. A transport that does not open, with no word from a node, gives way to the next one at the same server.
 */
export class Feed {
  /**
   * The factor for the time limits of a WebSocket. A large frame gives no sign of life until it is complete, and on a slow
   * line it would exceed the same limit again and again. So the factor doubles when a working socket falls silent, and
   * halves with each heartbeat, which shows that the line is free.
   */
  patience = 1
  readonly #entries = new Map<Subscriber, Entry>()
  readonly #failover: Failover
  readonly #transports: readonly TransportName[]
  #connection: Connection | undefined
  /** The server of the last connection, unless that failed. */
  #server: string | undefined
  #steadyFromMs = Number.POSITIVE_INFINITY
  /** When bytes last arrived for any subscription. */
  #heardMs = Number.NEGATIVE_INFINITY
  /** Indexes of the transport to try, and of the one that worked last. */
  #level = 0
  #workingLevel = 0
  #trust: number
  #upgrades = 0
  #upgradeMs = Number.POSITIVE_INFINITY
  /** When the subscriptions need another look. Most steps only pass messages on. */
  #reviewMs = 0
  #token: string | undefined
  #settledCall = 0
  /** How many subscriptions may be requested before a node has accepted them. See `#endRefused`. */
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

  add(subscriber: Subscriber): void {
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

  remove(subscriber: Subscriber): void {
    this.#entries.delete(subscriber)
    this.review()
  }

  /** Call it when a backlog has room again. */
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

  /** Leaves this server if it is in use: for an observer, or because of a failure. */
  leave(server: string, failure?: Failure): void {
    if (this.#connection?.server !== server) return
    // On a slow line, other requests wait behind the messages that are still arriving.
    if (failure?.isTimeout && this.#heardMs > this.network.now.ms - feedLimits.steadyMs) return
    if (failure) this.#failOver(this.#connection, failure)
    else this.#move(server)
  }

  /** Continues at a node that the pool chooses. Nothing has failed, so the subscriptions are not told to wait. */
  #move(server: string): void {
    const { network } = this
    network.pool.release(server)
    this.#disconnect(undefined)
    // A node moves many clients in the same moment.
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

  /** Makes the connection carry the subscriptions that have room, with the current token. */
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
  #wanted(): ReadonlySet<Entry> {
    const nowMs = this.network.now.ms
    const wanted = new Set<Entry>()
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

  #updateSocket(connection: Connection, wanted: ReadonlySet<Entry>, token: string | undefined): void {
    const { network } = this
    const { exchange, entries } = connection
    if (!connection.isOpen) return
    if (token !== undefined && token !== connection.token) {
      connection.token = token
      network.send(exchange, { type: 'authenticate', id: 0, token })
    }
    for (const [subscription, entry] of entries) {
      if (entry.state !== 'off' && !wanted.has(entry)) {
        // Frames that are on their way still count, so a slow subscriber does not fetch them twice.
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

  /** True if an event stream or poll must be replaced. Requested subscriptions get their answer first. */
  #isOutdated({ entries, transport, token: used }: Connection, wanted: ReadonlySet<Entry>, token: string): boolean {
    const requested = [...entries.values()].filter(({ state }) => state !== 'off')
    if (requested.some((entry) => entry.state === 'pending' && wanted.has(entry))) return false
    if (wanted.size === 0 || [...wanted].some(({ state }) => state === 'off')) return true
    // A waiting poll would keep a member present that has left.
    if (requested.some((entry) => isMember(entry) && !wanted.has(entry))) return true
    return transport === 'sse' && (token !== used || requested.length > wanted.size)
  }

  /** Gives a subscription a new number, so that frames from an earlier position no longer count. */
  #request(connection: Pick<Connection, 'entries' | 'numbers'>, entry: Entry): object {
    const { channels, patterns, member, session, info, isState, backlog } = entry.subscriber
    const { now, options } = this.network
    // Behind a proxy, any poll may reach another node. But a poll from `last` cannot wait, so it is only sent now and then.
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

  /** A node answers a request at once, and then sends heartbeats. */
  #limitSilence({ exchange, entries, transport }: Connection): void {
    const { attemptMs, silenceMs } = this.network.options
    const states = [...entries.values()].map(({ state }) => state)
    if (transport === 'poll') return
    if (states.includes('pending')) exchange.limitMs = attemptMs * this.patience
    else exchange.limitMs = states.includes('on') ? silenceMs * this.patience : Number.POSITIVE_INFINITY
  }

  #connect(wanted: ReadonlySet<Entry>): void {
    const { network } = this
    const { attemptMs, waitMs } = network.options
    const next = this.#failover.next()
    if (!next) return
    const attempt = { server: this.#server ?? next.server, token: next.token }
    const transport = this.#transports[this.#level] ?? 'poll'
    const numbering = { entries: new Map<number, Entry>(), numbers: 0 }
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
      // A poll with a new subscription returns at once. Its cursor ensures that later messages are not missed.
      const isKnown = [...wanted].every(({ server }) => server === attempt.server)
      if (isKnown) for (const entry of wanted) entry.state = 'on'
      // A poll that waits would not tell a subscription that it has caught up.
      const isCurrent = ({ subscriber, awaitsState }: Entry): boolean =>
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
    const connection: Connection = { ...attempt, ...numbering, transport, exchange: open() }
    this.#connection = connection
  }

  #polled(connection: Connection, reply: HttpReply): void {
    const { frames, moved } = (parseJson(reply.text) ?? {}) as { readonly frames?: unknown; readonly moved?: true }
    if (!Array.isArray(frames) || frames.length === 0) {
      this.#failed(connection, failureOfReply(connection.exchange.path, reply))
      return
    }
    this.#receive(connection, elementsOf(reply.text, 'frames'))
    if (this.#connection !== connection) return
    // A large response leaves the last subscriptions out. They come first in the next poll.
    for (const { subscription = -1 } of frames as readonly Frame[]) {
      const entry = connection.entries.get(subscription)
      if (entry && this.#entries.get(entry.subscriber) === entry && this.#entries.delete(entry.subscriber))
        this.#entries.set(entry.subscriber, entry)
    }
    if (moved) this.#move(connection.server)
    else this.#disconnect(connection.server)
  }

  #receive(connection: Connection, texts: readonly string[]): void {
    const fed = new Set<Entry>()
    this.#heardMs = this.network.now.ms
    for (const text of texts) {
      if (this.#connection !== connection) break
      const frame = frameOf(text)
      const entry = connection.entries.get(frame?.subscription ?? -1)
      if (!frame) this.#failed(connection, { why: 'the response is not from a node', inDoubt: true })
      else if (frame.error && frame.subscription === undefined) this.#endedByNode(connection, frame)
      else if (entry && this.#entries.get(entry.subscriber) === entry) {
        if (frame.error) this.#refused(connection, entry, failureOfFrame(frame))
        else if (this.#feed(connection, entry, frame, text)) fed.add(entry)
      }
    }
    for (const { subscriber } of fed) this.network.notify(() => subscriber.received())
  }

  /** Returns false if the frame is dropped. */
  #feed(connection: Connection, entry: Entry, frame: Frame, text: string): boolean {
    const { backlog, withText } = entry.subscriber
    const isPresent = showsPresent(frame, connection.transport, backlog.end)
    const event = eventOf(frame, withText ? text : undefined) ?? (isPresent && entry.awaitsState ? noState : undefined)
    const cursor = frame.message?.message_id ?? frame.cursor
    if (cursor === undefined) return false
    if (backlog.isOverfull) {
      // Later frames must not count either. The subscription is requested again when it has room.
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

  #worked(connection: Connection): void {
    const { now, pool } = this.network
    const { firstMs, maxMs } = feedLimits.upgrade
    const { rounds } = this.#failover
    connection.isLive = true
    pool.worked(connection.server)
    this.#failover.reset()
    // A node that accepts and then fails at once must not be tried without a pause.
    this.#failover.rounds = rounds
    this.#steadyFromMs = Math.min(this.#steadyFromMs, now.ms + feedLimits.steadyMs)
    this.#hasReported = false
    this.#trust = feedLimits.trust
    this.#workingLevel = this.#level
    if (this.#level === 0) this.#upgrades = 0
    else this.#upgradeMs = Math.min(this.#upgradeMs, now.ms + Math.min(maxMs, firstMs * 2 ** this.#upgrades))
  }

  #connected({ server, transport }: Connection, entry: Entry): void {
    if (entry.state === 'pending') entry.state = 'on'
    if (entry.server !== server) this.#tell(entry, { type: 'connected', server, transport })
    Object.assign(entry, { server, why: '', connectByMs: Number.POSITIVE_INFINITY, failures: 0, hasRenewed: false })
    if (this.#connection) this.#limitSilence(this.#connection)
    this.review()
  }

  /** Tries the best transport again. The subscriptions hear which one it becomes. */
  #upgrade(): void {
    this.#upgrades++
    this.#upgradeMs = Number.POSITIVE_INFINITY
    this.#level = 0
    this.#trust = 0
    this.#disconnect(this.#server)
    for (const entry of this.#entries.values()) entry.server = undefined
  }

  /** A node has refused one subscription. */
  #refused(connection: Connection, entry: Entry, failure: Failure): void {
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

  /** The node ends the stream, or has refused a new token on a socket. */
  #endedByNode(connection: Connection, frame: Frame): void {
    const failure = failureOfFrame(frame)
    const isAboutToken = frame.id !== undefined || (failure.code === 'unauthorized' && connection.isLive)
    if (failure.code === 'moved') this.#move(connection.server)
    else if (isAboutToken) {
      // The next request shows whether the client may continue. It may have a newer token or cookie.
      if (failure.code === 'unauthorized') this.tokens.refuse(connection.token)
      this.#disconnect(connection.server)
    } else if (!failure.isRefusal && this.#mayBeRoutineEnd(connection)) {
      this.#steadyFromMs = Number.POSITIVE_INFINITY
      this.#failover.rounds = 0
      this.#disconnect(connection.server)
    } else this.#failOver(connection, failure)
  }

  /** A node ends the event stream of a member regularly, to learn whether its client is still there. */
  #mayBeRoutineEnd({ transport, isLive, entries }: Connection): boolean {
    const isSteady = isLive === true && this.network.now.ms >= this.#steadyFromMs
    return transport === 'sse' && isSteady && [...entries.values()].some(isMember)
  }

  #failed(connection: Connection, failure: Failure): void {
    const isUnexplained =
      !connection.isLive && !failure.isFromNode && failure.status !== 401 && failure.code !== tooFast
    const hasArrived = failure.inDoubt || failure.status !== undefined
    if (isUnexplained && hasArrived && this.#level + 1 < this.#transports.length && this.#trust-- <= 0) {
      this.#level++
      this.#trust = 0
      this.#disconnect(connection.server)
    } else this.#failOver(connection, failure)
  }

  #failOver(connection: Connection, failure: Failure): void {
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
      // The issuer may use a key that the nodes do not know yet.
      if (!this.#hasReported) network.effects.push({ type: 'report', error: refusal })
      this.#hasReported = true
      tokens.refuse(token)
      failover.retryMs = network.now.ms + network.backoffMs(failover.rounds++)
    }
    const ms = Math.max(0, failover.retryMs - network.now.ms)
    for (const entry of this.#entries.values()) this.#wait(entry, server, failure.why, ms)
  }

  /**
   * Ends the subscriptions that a refusal of their whole connection concerns. A request that is too large or malformed
   * is the fault of one that no node has accepted yet. To find it, ever fewer of those are requested together.
   */
  #endRefused({ entries }: Connection, refusal: RefusedError): void {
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

  #wait(entry: Entry, server: string, why: string, ms: number): void {
    Object.assign(entry, { server: undefined, why })
    this.#tell(entry, { type: 'waiting', server, why, ms })
  }

  #end(entry: Entry, error: CarillonError): void {
    this.remove(entry.subscriber)
    this.#tell(entry, { type: 'ended', error })
  }

  #tell({ subscriber }: Entry, status: Status): void {
    this.network.notify(() => subscriber.changed(status))
  }
}
