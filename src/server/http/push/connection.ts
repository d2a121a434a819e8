// A push connection: a client that stays connected by server-sent events or a WebSocket, and receives messages as they
// arrive. The connection has the client's identity, its liveness and its subscriptions. Each `PushSubscription` writes
// its own messages to the socket.
import type { Socket } from 'node:net'
import type { TrackedName } from '../../../core/occupancy/tracker.js'
import type { From } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import type { Output } from '../../runtime/rope.js'
import type { Identity } from '../access/authenticator.js'
import type { Authorized } from '../base-request.js'
import { readsTooSlowly } from '../client-events.js'
import type { Directory, DirectoryWatch } from '../directory.js'
import { createErrorResponse, describeRefusal } from '../errors.js'
import type { HttpRequest } from '../request.js'
import type { CompressionContext } from '../websocket/compressor.js'
import type { EphemeralWindow } from '../websocket/ephemeral-window.js'
import {
  allSent,
  type EndReason,
  PushSubscription,
  type SubscriptionScheduler,
  type SubscriptionTransport,
  type TransportCounts,
} from './subscription.js'

/** What a protocol, such as server-sent events or WebSocket, provides to a push connection. */
export interface ConnectionTransport {
  /** The metrics counters of this transport, obtained from `PushRegistry.getOrCreateCounts`. */
  readonly counts: TransportCounts
  /** True if the client is known to reconnect and continue from its cursors when the node ends the connection. */
  readonly resumes?: boolean
  /** True if the client has opened the connection only to publish, which does not make its user count as online. */
  readonly isPublisher?: boolean
  /** Defined for a WebSocket whose client has negotiated compression. */
  readonly compression?: CompressionContext | undefined
  /** Tells the client why the connection ends, and closes it. */
  end(why: EndReason): void
  /** Checks whether the client is still connected. */
  checkClient?(): void
  /** Returns the flow control for ephemeral messages, if the transport can tell how far its client has read. */
  getOrCreateEphemeralWindow?(): EphemeralWindow
}

/** What a connection and its subscriptions need of `PushRegistry`. */
interface Registry extends SubscriptionScheduler {
  remove(connection: PushConnection): void
  addSubscription(subscription: PushSubscription, connection: PushConnection): void
  removeSubscription(subscription: PushSubscription, connection: PushConnection): void
}

const moved = createErrorResponse('moved', 'other nodes have fewer subscribers: reconnect with the last cursor')

export class PushConnection {
  readonly socket: Socket
  /** The HTTP request that opened this connection. */
  readonly request: HttpRequest
  readonly transport: ConnectionTransport
  readonly #registry: Registry
  isClosed = false
  /** The index of the shard in which the periodic check visits this connection and its subscriptions. */
  shard = 0
  /**
   * The subscription that the client has named in the connection's URL, if any. It ends together with the connection,
   * and its heartbeat is the connection's heartbeat.
   */
  primary: PushSubscription | undefined
  /** The subscriptions that the client has added by number or by channel. Each can end on its own. */
  #added: Set<PushSubscription> | undefined
  /**
   * When `write` was last called. It is an integer, because V8 would allocate a heap object for a fractional number.
   */
  #writtenMs: number
  /**
   * When the node last checked that the client is still connected. Set only if writes must not postpone that
   * check: for room members, whose presence must be accurate, and for clients that expect regular pings.
   */
  probedMs: number | undefined
  /** When the client's credentials were last checked. */
  checkedMs: number
  readonly openedMs: number
  /** Since when the periodic check of this connection has found unsent bytes in the socket, or `allSent`. */
  unsentSinceMs = allSent
  /** Sends this client pings and updates of the list of nodes. Undefined if the client does not get them. */
  watch: DirectoryWatch | undefined
  /**
   * The principal whose quota this connection counts against. `PushRegistry.add` saves it, because a token refresh or a
   * configuration reload may change the request's principal, and the quota must be returned to the original principal.
   */
  principal: string | undefined
  /** The tracked user whom this connection counts as online. */
  occupied: readonly TrackedName[] | undefined
  /** True if the client has joined a presence room with one of this connection's subscriptions. */
  hasMember = false
  /** True if a subscription or publish on this connection was refused with `not_ready`. */
  wasRefused = false
  #endReason = 'the connection was closed'

  constructor(registry: Registry, request: HttpRequest, transport: ConnectionTransport) {
    this.socket = request.connection.socket
    this.request = request
    this.transport = transport
    this.#registry = registry
    this.#writtenMs = registry.nowMs
    this.checkedMs = registry.nowMs
    this.openedMs = Math.ceil(performance.now())
  }

  /**
   * The client's current identity. A renewed token may replace it, but never changes the user, on which the quotas
   * depend.
   */
  get identity(): Identity {
    return this.request.identity
  }

  get counts(): TransportCounts {
    return this.transport.counts
  }

  get compression(): CompressionContext | undefined {
    return this.transport.compression
  }

  /** The open subscriptions that `addSubscription` has created. */
  get addedSubscriptions(): Iterable<PushSubscription> {
    return this.#added ?? []
  }

  /** All subscriptions of this connection, the primary subscription first. */
  get subscriptions(): readonly PushSubscription[] {
    return this.primary ? [this.primary, ...this.addedSubscriptions] : [...this.addedSubscriptions]
  }

  /**
   * When the connection or its primary subscription last wrote to the socket. The next heartbeat is timed from then.
   */
  get writtenMs(): number {
    return this.primary ? Math.max(this.#writtenMs, this.primary.writtenMs) : this.#writtenMs
  }

  set writtenMs(ms: number) {
    this.#writtenMs = ms
  }

  /** The size of the messages that the primary subscription has skipped because the socket's send buffer was full. */
  get skippedBytes(): number {
    return this.primary?.skippedBytes ?? 0
  }

  /**
   * True if this connection may be closed for load balancing. A connection that was opened with a ticket (a short-lived
   * credential) may not, because the ticket may have expired by the time the client reconnects.
   */
  get canMove(): boolean {
    return this.transport.resumes === true && this.identity.ticketKey === undefined
  }

  /** Creates and starts the primary subscription. It may be called at most once for each connection. */
  startPrimary(transport: SubscriptionTransport, authorized: Authorized, from?: From): void {
    this.primary = new PushSubscription(this.#registry, this, transport)
    this.primary.writtenMs = this.#writtenMs
    this.primary.follow(authorized, from)
  }

  /** Creates a further subscription, which the caller starts with `PushSubscription.follow`. */
  addSubscription(transport: SubscriptionTransport): PushSubscription {
    const subscription = new PushSubscription(this.#registry, this, transport)
    this.#added ??= new Set()
    this.#added.add(subscription)
    this.#registry.addSubscription(subscription, this)
    return subscription
  }

  /** Called by a subscription that has closed. */
  removeSubscription(subscription: PushSubscription): void {
    this.#added?.delete(subscription)
    this.#registry.removeSubscription(subscription, this)
  }

  /** Called by a subscription that makes the client a member of a presence room. */
  onRoomJoined(): void {
    this.hasMember = true
    this.probedMs ??= this.#registry.nowMs
  }

  /** Starts to send pings and the list of nodes in the transport's frames, if the client has asked for them. */
  watchNodes(
    directory: Directory,
    frames: { encodeFrame(type: string, none: undefined, object: ByteString): Output },
  ): void {
    this.watch = directory.watch(this.request, (type, object) => {
      // Restore the time of the last write after sending a ping or a list of nodes. Otherwise these frames would keep
      // postponing the heartbeat, which is when the node checks that the client is still connected.
      const writtenMs = this.#writtenMs
      this.write(frames.encodeFrame(type, undefined, object))
      this.#writtenMs = writtenMs
    })
  }

  /** Writes anything other than messages and heartbeats, such as a ping or the response to a publish. */
  write(body: Output): void {
    if (this.isClosed) return
    this.#writtenMs = this.#registry.nowMs
    if (body.length > 0) this.request.connection.write(body)
  }

  /** Called when the socket has sent all buffered data, so that the subscriptions can continue. */
  onDrain(): void {
    this.unsentSinceMs = allSent
    this.primary?.onDrain()
    for (const subscription of this.addedSubscriptions) subscription.onDrain()
  }

  /**
   * Ends the connection for load balancing. The client is first told the load of each node, if it has asked for that.
   */
  move(): void {
    this.watch?.sendLoads()
    this.request.connection.isLeaving = true
    this.end(moved)
  }

  /** Ends the connection, and tells the client why. */
  end(why: EndReason): void {
    this.#endReason = why === 'slow' ? readsTooSlowly : describeRefusal(why)
    this.transport.end(why)
  }

  /** Closes all subscriptions and releases what the connection holds. The caller closes the socket. */
  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    const { request } = this
    request.context.counters.events.add('disconnect', this.#endReason, request.logContext)

    for (const subscription of this.addedSubscriptions) subscription.close()
    this.#registry.remove(this)
    this.primary?.close()
    this.compression?.release()

    const { node } = this.#registry
    const willReconnect = request.connection.isLeaving || !node.serves
    if (this.occupied) node.occupancy?.leave(this.occupied, willReconnect, this.principal)
  }
}

/**
 * True if the query string has `resumes=1`. With that parameter, a client promises to reconnect whenever its push
 * connection ends, so the node may close the connection for load balancing.
 */
export const promisesToResume = ({ query }: HttpRequest): boolean => query.split('&').includes('resumes=1')
