// Who pays for the CPU time and memory of one connection. `../README.md` has the rules.
//
// A connection is charged to the user of its latest request. Until that request has shown a valid token, the connection
// is anonymous, and is charged to the client's address. Behind a trusted proxy, that is the forwarded address, and the
// work before the headers are read is charged to the connection alone.
//
// The rest of the server only reports facts to `Charges`: who the client is (`beginRequest`, `assign`), and what its
// input has led to (`report`). The function `isFree` alone decides whether the client is charged for that input.
import { performance } from 'node:perf_hooks'
import type { Quota, SharedLimit } from '../../../shared/quota.js'
import type { WorkQueue } from '../../runtime/work-queue.js'
import { addressKey } from '../access/client-address.js'
import { type ErrorResponse, requestMemoryFull, throttling } from '../errors.js'

/**
 * What a client's input has led to.
 * - `request_received`: a complete request or WebSocket message was handed to the work queue.
 * - `head_accepted`: the head of a request has passed its checks. The body may arrive later: many clients send it
 *   separately, and an embedding program always passes it on later.
 * - `bulk_read`: one read brought at least `bulkBytes`, so it is part of a large body or of a backlog.
 * - `subscriber_queued`: the first request of a new connection was put into the work queue, and will be read from
 *   there.
 * - `shed`: a request or a TLS handshake was rejected because it would wait, or has waited, too long.
 * - `not_serving`: a request was refused while the node does not serve clients.
 */
export type InputOutcome =
  'request_received' | 'head_accepted' | 'bulk_read' | 'subscriber_queued' | 'shed' | 'not_serving'

/**
 * The rule for who is charged. Input counts as waste, and is charged to its client's balance in the ledger, unless:
 * 1. It is useful work of an authenticated client. The work queue shares the time for such work fairly.
 * 2. The node itself has postponed or refused it. This does not hold for an anonymous client that is already throttled,
 *    because shedding that client's requests would otherwise end its throttling.
 *
 * One read may hold several requests. `wasFree` is the result for the earlier outcomes of the same read.
 */
export const isFree = (
  outcome: InputOutcome,
  client: { readonly isAnonymous: boolean; readonly isThrottled: boolean },
  wasFree = false,
): boolean => {
  switch (outcome) {
    case 'request_received':
    case 'head_accepted':
    case 'bulk_read':
      return wasFree || !client.isAnonymous
    case 'subscriber_queued':
    case 'shed':
    case 'not_serving':
      return !(client.isAnonymous && client.isThrottled)
  }
}

/** The size from which a read has the outcome `bulk_read`. A TLS socket never passes on more in one read. */
const bulkBytes = 2 ** 14

/** Estimates of the CPU time that Node.js and the kernel take, and that the node cannot measure, in milliseconds. */
export const unmeasuredMs = { read: 0.01, connection: 0.1, tlsConnection: 1 }

/**
 * Each connection that shows a valid token earns its address a refund for this many connections without a token. A
 * legitimate client opens such connections too, to probe the other nodes and for CORS preflights. Without the refund,
 * an address with many users, such as a large NAT, would be throttled.
 */
export const companionConnections = 16

/** The most that one read is charged. A longer time is due to garbage collection or a pause, and not to the client. */
export const maxReadMs = 10

/**
 * Returns the name of the account for the clients at this address that have no valid token. The prefix separates it
 * from the plain address, which is the account of valid tokens without a `sub` claim.
 */
export const anonymousAccount = (address: string): string => `\0${address}`

/** What the connections of a port share. */
export interface SharedCharges {
  readonly workQueue: WorkQueue
  /** Without access control, no client is anonymous, and its address stands in for its user. */
  readonly hasAccessControl: boolean
  /**
   * Separates an address's account on the health port from its account on the client port. A TCP load balancer that is
   * throttled for its clients' requests must still pass its health checks.
   */
  readonly accountPrefix: string
  readonly requestMemory: Quota<Charges>
  /** The number of anonymous connections through trusted proxies, by account. */
  readonly forwarded: SharedLimit
}

/** The account of one connection: the client that is charged for its CPU time and for the memory of its input. */
export class Charges {
  /** True if the other end of the connection is a trusted proxy, which may send the requests of many clients. */
  readonly isOfProxy: boolean
  /** The user or address that sent the latest request. See `BaseRequest.principal`. */
  principal = ''
  /** True until the latest request has shown a valid token. Always false without access control. */
  isAnonymous = false
  /** The name under which the ledger and the memory quota know the client: `principal`, or its `anonymousAccount`. */
  account = ''
  /**
   * The CPU time that the current request was charged while it was anonymous. It moves to the user's account once the
   * user is known.
   */
  #anonymousMs = 0
  /** What `isFree` has decided about the latest input. Each read starts as not free. */
  #isFree = false
  /** When the current read began. Undefined once its time has been passed to the work queue. */
  #readStartMs: number | undefined
  /**
   * The CPU time that is refunded to the address when a user first authenticates on this connection. See
   * `companionConnections`.
   */
  #creditMs: number
  #bytes = 0
  #isClosed = false
  /** The principal that is charged until the head of a request has been read and shows who the client is. */
  readonly #unknown: string

  constructor(
    readonly connection: { readonly address: string; shed(refusal: ErrorResponse): void },
    private readonly shared: SharedCharges,
    /** The port of the other end, if that is a trusted proxy. */
    proxyPort: number | undefined,
    /** The estimated CPU time for opening and closing the connection. */
    private readonly connectionMs: number,
  ) {
    this.isOfProxy = proxyPort !== undefined
    this.#unknown = this.isOfProxy ? `${connection.address} ${proxyPort}` : addressKey(connection.address)
    this.#creditMs = companionConnections * connectionMs
    this.assign(this.#unknown, false)
  }

  get isThrottled(): boolean {
    return this.shared.workQueue.ledger.isThrottled(this.account)
  }

  /**
   * Returns the refusal under which a refused request is counted in the metrics. Shedding a throttled client counts as
   * `throttling` and not as overload, which would take the node out of rotation.
   */
  toCounted(refusal: ErrorResponse): ErrorResponse {
    const isThrottled = this.isAnonymous && (this.isThrottled || this.shared.workQueue.isThrottledTurn)
    return isThrottled && refusal.limit === 'queue_delay' ? throttling : refusal
  }

  /** Charges further work to this user or address, and moves the connection's memory there. */
  assign(principal: string, isAuthenticated: boolean): void {
    const isAnonymous = !isAuthenticated && this.shared.hasAccessControl
    const isUnchanged = principal === this.principal && isAnonymous === this.isAnonymous
    if (this.#isClosed || isUnchanged) return

    // When a token turns out to be valid, refund the address, and charge the user for what the request has cost so far.
    const hasAuthenticated = this.isAnonymous && !isAnonymous
    const refundMs = this.#anonymousMs + this.#creditMs
    if (hasAuthenticated && refundMs > 0) {
      const { ledger } = this.shared.workQueue
      ledger.charge(this.account, -refundMs)
      ledger.charge(principal, this.#anonymousMs)
      this.#creditMs = 0
    }

    this.#release()
    this.principal = principal
    this.isAnonymous = isAnonymous
    this.account = isAnonymous ? anonymousAccount(this.shared.accountPrefix + principal) : principal
    this.#charge()
    this.#anonymousMs = 0
  }

  /** Adds the connection and its memory to the usage of its account. */
  #charge(): void {
    const { requestMemory, forwarded } = this.shared
    if (this.isOfProxy && this.isAnonymous) forwarded.add(this.account, 1)
    if (this.#bytes === 0) return
    requestMemory.add(this.account, this.#bytes, this.account)
    requestMemory.usageByPrincipal.track(this.account, this)
  }

  /** Undoes `#charge`. */
  #release(): void {
    const { requestMemory, forwarded } = this.shared
    if (this.isOfProxy && this.isAnonymous) forwarded.add(this.account, -1)
    if (this.#bytes === 0) return
    requestMemory.add(this.account, -this.#bytes, this.account)
    requestMemory.usageByPrincipal.untrack(this.account, this)
  }

  /** Called before the first input of each request. A proxy may send each request for a different client. */
  beginRequest(): void {
    this.#anonymousMs = 0
    if (this.isOfProxy) this.assign(this.#unknown, false)
  }

  /**
   * Runs `work`, which reads `bytes` bytes of the connection's input. Its duration is charged to the connection's
   * account, unless an outcome that `work` reports makes it free. The account is chosen afterwards, because `work` may
   * authenticate the client or find its forwarded address.
   */
  meter(work: () => void, bytes = 0): void {
    const startMs = performance.now()
    this.#isFree = false
    this.#readStartMs = startMs
    work()
    this.#readStartMs = undefined
    if (bytes >= bulkBytes) this.report('bulk_read')
    if (this.#isFree) return

    const ms = Math.min(performance.now() - startMs, maxReadMs) + unmeasuredMs.read
    this.shared.workQueue.charge(this.account, ms)
    if (this.isAnonymous) this.#anonymousMs += ms
  }

  /**
   * Runs a request's work immediately if the work queue allows that, and returns whether it has run. The time spent so
   * far on reading the request and checking its token counts towards the user's share of the queue.
   */
  tryNow(work: () => void): boolean {
    const readMs = this.#readStartMs === undefined ? 0 : performance.now() - this.#readStartMs
    this.#readStartMs = undefined
    this.report('request_received')
    return this.shared.workQueue.tryNow(this.principal, work, Math.min(readMs, maxReadMs))
  }

  /** Records what the connection's latest input has led to. */
  report(outcome: InputOutcome): void {
    this.#isFree = isFree(outcome, this, this.#isFree)
  }

  /**
   * Sets how much memory the connection's input takes. Returns false, and changes nothing, if that exceeds the client's
   * share. Otherwise a heavier client may lose connections to make room.
   */
  tryResize(bytes: number): boolean {
    const { requestMemory } = this.shared
    const addedBytes = bytes - this.#bytes
    if (addedBytes === 0 || this.#isClosed) return true
    if (addedBytes > 0 && !requestMemory.admits(this.account, addedBytes, this.account)) return false

    this.#release()
    this.#bytes = bytes
    this.#charge()
    for (const other of requestMemory.reclaim()) other.connection.shed(requestMemoryFull)
    return true
  }

  /**
   * Releases the connection's memory. A connection that ends without a user is charged for having been opened and
   * closed, unless its latest input was free.
   */
  close(): void {
    if (this.isAnonymous && !this.#isFree) this.shared.workQueue.charge(this.account, this.connectionMs)
    this.#release()
    this.#isClosed = true
  }
}
