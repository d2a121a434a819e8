// The list of nodes that client libraries use for failover and load balancing. `/cluster` returns it on request, and a
// push connection receives it whenever it changes, so that an idle subscriber never has to poll for it.
import type { Status } from '../../core/status.js'
import type { ByteString } from '../../shared/byte-string.js'
import { toByteString } from '../json/to-byte-string.js'
import { isForwarded } from './access/client-address.js'
import type { HttpOptions } from './limits.js'
import type { HttpRequest } from './request.js'

/**
 * The maximum number of connections that are sent a changed list of nodes within `pushCheckMs`, ahead of their next
 * ping. Each client probes a node that is new to it, so notifying all clients together would flood that node.
 */
export const maxEarlyLists = 200

/** The interval at which the client libraries ask for pings by default. */
const usualPingMs = 10_000

/** A snapshot of the list of nodes, in three variants. Each is JSON. */
interface Listing {
  readonly builtMs: number
  readonly urls: readonly string[]
  readonly withLoads: ByteString
  /**
   * The list of nodes as push connections receive it. It omits the loads, which change every second and would soon
   * mislead a client.
   */
  readonly withoutLoads: ByteString
  /** The response for clients that may not learn the nodes' addresses. */
  readonly hidden: ByteString
}

/** Builds and caches the list of nodes, at most once every `pushCheckMs`, however many clients request it. */
export class Directory {
  #listing: Listing | undefined
  /** The time of the latest periodic check, and how many more connections it may send the list ahead of their ping. */
  #early = { checkMs: Number.NEGATIVE_INFINITY, left: 0 }

  constructor(
    private readonly status: () => Status,
    private readonly options: HttpOptions,
  ) {}

  /**
   * Returns the list of cluster nodes for clients, rebuilding the cached list if it is out of date. Throws NodeError
   * while the node is starting.
   */
  getListing(nowMs = performance.now()): Listing {
    if (this.#listing && nowMs - this.#listing.builtMs < this.options.pushCheckMs) return this.#listing

    const status = this.status()
    const { ready, members, observers = [] } = status
    const list = { ready, cluster: this.options.clusterIds[0], members, observers, ...describeClusterIdentity(status) }
    const withoutLoads = toByteString(JSON.stringify(list, publicFields))
    this.#listing = {
      builtMs: nowMs,
      urls: [...members, ...observers].flatMap(({ url }) => normalizeUrl(url) || []),
      withLoads: toByteString(JSON.stringify(list, [...publicFields, 'in_view', 'subscribers', 'view_ids', 'alone'])),
      // If the list of nodes is unchanged, keep the previous string object. Every connection compares the list with the
      // one it last sent, and that is fast for identical objects.
      withoutLoads: withoutLoads === this.#listing?.withoutLoads ? this.#listing.withoutLoads : withoutLoads,
      hidden: JSON.stringify({ ready, observers: [], members: [], ...describeClusterIdentity(status) }),
    }
    return this.#listing
  }

  /**
   * True if a connection that last got the list `sent` should get a changed one ahead of its next ping. Each periodic
   * check may send its part of `maxEarlyLists`, by the time since the previous check.
   */
  takeEarlyList(sent: string | undefined, checkMs: number): boolean {
    if (checkMs !== this.#early.checkMs) {
      const periodShare = Math.min(1, (checkMs - this.#early.checkMs) / this.options.pushCheckMs)
      this.#early = { checkMs, left: Math.floor(periodShare * maxEarlyLists) }
    }
    if (this.getListing(checkMs).withoutLoads === sent || this.#early.left <= 0) return false
    this.#early.left--
    return true
  }

  /**
   * True if the client may learn the nodes' addresses. Behind a proxy they are private, and useless to the client. With
   * access control, the client must prove with `?server=URL` that it already knows one node's own address.
   */
  isShownTo(request: HttpRequest, query = new URLSearchParams(request.query)): boolean {
    const { headers, context } = request
    if (isForwarded(headers)) return false
    if (!context.authenticator) return true
    const knownUrl = normalizeUrl(query.get('server') ?? '')
    return this.getListing().urls.includes(knownUrl)
  }

  /**
   * Starts to send pings and updates of the list of nodes to a client on a push connection that has asked for them with
   * `ping=MILLISECONDS` in its URL. Returns undefined, and sends nothing, if the client has no other server to fail
   * over to, for example behind a single proxy.
   */
  watch(request: HttpRequest, send: SendFrame): DirectoryWatch | undefined {
    const query = new URLSearchParams(request.query)
    const intervalMs = Number(query.get('ping'))
    if (!(intervalMs > 0)) return undefined
    const isShown = this.isShownTo(request, query)
    const knowsOtherServers = Number(query.get('known')) > 1
    if (!isShown && !knowsOtherServers) return undefined

    // Subtract one check period (`pushCheckMs`) from the ping interval. Pings are sent only during the periodic check
    // of all push connections, so they could otherwise be up to one period late.
    const dueAfterMs = Math.max(0, intervalMs - this.options.pushCheckMs)
    return new DirectoryWatch(isShown ? this : undefined, dueAfterMs, send, intervalMs < usualPingMs)
  }
}

/** Sends the client one frame, given the frame's type and the JSON text of an object with its other properties. */
type SendFrame = (type: 'nodes' | 'ping', object: ByteString) => void

/**
 * Sends one client a frame at regular intervals, so that it can detect a dead connection: the list of nodes if that has
 * changed, and otherwise a ping.
 */
export class DirectoryWatch {
  #dueMs = 0
  #sent: string | undefined

  constructor(
    private readonly directory: Directory | undefined,
    private readonly intervalMs: number,
    private readonly send: SendFrame,
    /** True if the client has asked for more pings than the client libraries do by default. */
    readonly isFrequent = false,
  ) {
    this.sendIfDue(Math.floor(performance.now()))
  }

  /** When the next frame must be sent. */
  get dueMs(): number {
    return this.#dueMs
  }

  /** True if the next frame is due within `leadMs`. It is never early by more than half of the interval. */
  isDue(nowMs: number, leadMs = 0): boolean {
    return nowMs + Math.min(leadMs, this.intervalMs / 2) >= this.#dueMs
  }

  /** Returns true if a ping or the list of nodes should be sent now. A changed list is sent ahead of schedule. */
  check(nowMs: number): boolean {
    if (this.directory?.takeEarlyList(this.#sent, nowMs)) this.#dueMs = 0
    return this.isDue(nowMs)
  }

  /** If a frame is due, sends the list of nodes if it has changed since it was last sent, and otherwise a ping. */
  sendIfDue(nowMs: number, leadMs = 0): void {
    if (!this.isDue(nowMs, leadMs)) return
    const list = this.directory?.getListing(nowMs).withoutLoads
    if (list && list !== this.#sent) this.send('nodes', list)
    else this.send('ping', '{}')
    this.#sent = list
    this.#dueMs = nowMs + this.intervalMs
  }

  /**
   * Sends the current load of every node to a client that is about to be disconnected for load balancing, so that it
   * can reconnect to a less loaded node.
   */
  sendLoads(): void {
    if (this.directory) this.send('nodes', this.directory.getListing().withLoads)
  }
}

/** The JSON properties that clients may see in the list of nodes, with or without the loads. */
const publicFields = ['ready', 'cluster', 'observers', 'members', 'url', 'state', 'weight']

/** Normalizes a node's URL for comparison. */
const normalizeUrl = (url: string): string => url.replace('//localhost:', '//127.0.0.1:').replace(/\/+$/, '')

/**
 * Returns response fields that identify this cluster without revealing any node's address. `carillon doctor` compares
 * them to detect separate clusters behind one proxy. They include node ids, which clients can already see in
 * cursors.
 */
export const describeClusterIdentity = ({ members, log, observer }: Status): object => {
  const ids = members.filter(({ in_view: inView }) => inView).map(({ id }) => id)
  return { view_ids: ids.sort(), alone: members.length === 1 && log.kind === 'mesh' && !observer }
}
