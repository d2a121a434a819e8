// One subscription on a push connection (SSE or WebSocket). It writes the engine's results to the connection's socket.
//
// The node does not buffer for a slow client. Messages are skipped while the socket's send buffer is full, and are
// later read again from the channels' stored messages.
import type { Socket } from 'node:net'
import type { TrackedName } from '../../../core/occupancy/tracker.js'
import { countMessages } from '../../../core/results.js'
import type { Delivery, Effect, From, Membership } from '../../../core/step.js'
import { type Output, Rope, toWritable } from '../../runtime/rope.js'
import type { Identity } from '../access/authenticator.js'
import type { Authorized } from '../base-request.js'
import type { TrackedSocket } from '../connections/buffer-usage.js'
import type { SocketBuffers } from '../connections/socket-buffers.js'
import { createErrorResponse, type ErrorResponse } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import type { NodeHandle, ResultHandler } from '../node-handle.js'
import type { HttpRequest } from '../request.js'
import { findValuesCursor, formatFrom } from '../start-position.js'
import type { CompressionContext } from '../websocket/compressor.js'
import type { EphemeralWindow } from '../websocket/ephemeral-window.js'

/** The value of `unsentSinceMs` while the socket has sent everything. It is later than every time. */
export const allSent = Number.POSITIVE_INFINITY

/** Ephemeral messages are dropped while a socket has queued more bytes than this, which the kernel has not taken. */
export const maxUnsentBeforeEphemeral = 8192

/** Why the node ends a push connection or a subscription: an error, or a client that reads too slowly. */
export type EndReason = ErrorResponse | 'slow'

/** WebSocket frames whose bytes depend on the connection's compression. */
export interface CompressibleOutput {
  /** Returns the bytes, and advances the connection's dictionary. So the caller must write them, before any others. */
  encodeFor(compression: CompressionContext | undefined): Output
}

/**
 * Encodes messages and heartbeats for one transport, such as SSE or WebSocket. A batch of messages (a `Delivery`) that
 * goes to many subscribers is encoded only once.
 */
export interface Format {
  /**
   * Encodes a batch of messages, preceded by a gap event if the subscriber has missed some. `at` is the subscriber's
   * cursor before this batch.
   */
  encodeDelivery(delivery: Delivery, at: string): Output | CompressibleOutput
  /** Encodes a heartbeat. `moved` is true if the cursor differs from the last cursor that the subscriber was sent. */
  encodeHeartbeat(cursor: string, moved: boolean): Output
}

/** The number of open connections and delivered messages of one transport, for the metrics. */
export interface TransportCounts {
  open: number
  delivered: number
}

/** What a protocol provides to a subscription: the format of its messages, and callbacks for its life cycle. */
export interface SubscriptionTransport {
  readonly format: Format
  /** Called once, when the subscription's starting cursor is known. */
  onStarted(cursor: string, channels: readonly string[]): void
  /**
   * Called when the client has been sent all messages up to the present. It is not called for a subscription that
   * starts from `now`.
   */
  onCaughtUp(cursor: string): void
  /** Tells the client why the subscription ends, and closes it. A primary subscription ends its connection instead. */
  end(refusal: ErrorResponse): void
}

/** What a subscription needs of `PushRegistry`. */
export interface SubscriptionScheduler {
  readonly node: NodeHandle
  readonly options: HttpOptions
  readonly nowMs: number
  readonly socketBuffers: Pick<SocketBuffers, 'onWrite'>
  hasRoom(subscription: PushSubscription, delivery: Delivery): boolean
  postponeIfFull(subscription: PushSubscription, delivery: Delivery): boolean
  resumeSoon(subscription: PushSubscription): void
}

/** What a subscription needs of its `PushConnection`. */
interface OwningConnection {
  readonly request: HttpRequest
  readonly counts: TransportCounts
  readonly primary: PushSubscription | undefined
  readonly compression?: CompressionContext | undefined
  readonly transport: { getOrCreateEphemeralWindow?(): EphemeralWindow }
  readonly isClosed: boolean
  onRoomJoined(): void
  removeSubscription(subscription: PushSubscription): void
  end(why: EndReason): void
}

/**
 * The state of a subscription's message flow.
 * - `paging`: the subscriber is catching up. Stored messages are fetched one page at a time, until it has them all.
 * - `live`: the subscriber has caught up, and each new message is pushed to it.
 * - `blocked`: the client reads too slowly, so messages are skipped. The subscription returns to `paging` when the
 *   socket has drained.
 */
type Flow = 'paging' | 'live' | 'blocked'

/**
 * A set of channels that a client follows with one cursor. `PushConnection` creates it.
 * 1. Every message up to the cursor has been written to the socket, and no later message has.
 * 2. No message is written while the socket's send buffer is full. Skipped messages are fetched again once the buffer
 *    has drained, so a slow client never has more than one batch in memory.
 */
export class PushSubscription implements ResultHandler {
  // The fields from `socket` to `writtenMs` are used for every message, so the subscription keeps its own references to
  // them, side by side. Reaching them through other objects would cost a CPU cache miss per object when there are
  // thousands of subscriptions.
  readonly socket: Socket
  readonly buffers: TrackedSocket
  readonly #format: Format
  readonly #scheduler: SubscriptionScheduler
  readonly #counts: TransportCounts
  /**
   * The subscriber's current cursor. Undefined if the client has supplied none and the engine has not returned one yet.
   * Until then, the subscription reads from the start position in `#from`.
   */
  #cursor: string | undefined
  #flow: Flow = 'paging'
  /** The value of `Revocations.version` at which the subscription's permissions were last checked. */
  #checkedVersion: number | undefined
  isClosed: boolean
  /** The time of the last write. It is an integer, because V8 would allocate a heap object for a fractional number. */
  writtenMs: number

  /** The engine's own state for this subscriber. See `Subscriber`. */
  subscription?: object | undefined
  valuesCursor: string | undefined
  seenArrivals: number | undefined
  channels: readonly string[] = []
  /** The presence rooms (channels with a member list) that the client has joined through this subscription, if any. */
  memberships: readonly Membership[] | undefined
  /**
   * Since when the periodic check of this subscription has found unsent bytes in the socket, or `allSent`.
   */
  unsentSinceMs = allSent
  /** The total size of the messages that were not sent to this subscriber because its socket's send buffer was full. */
  skippedBytes = 0
  /** The permissions of a subscription that has a token of its own. They apply in place of the connection's. */
  grant: Identity | undefined
  /** The memory of `grant`. It is fixed when the subscription opens, so that the same amount is charged and released. */
  grantBytes = 0
  /**
   * The principal whose quota this subscription counts against. It is saved here, because a token refresh or a
   * configuration reload may change the request's principal, and the quota must be returned to the original principal.
   */
  readonly principal: string | undefined
  readonly transport: SubscriptionTransport
  readonly #connection: OwningConnection
  /** Where a subscription without a cursor begins, such as `earliest`. */
  #from: From = 'earliest'
  needsBarrier = false
  /**
   * Which one-time notification the transport gets next: first `started`, when the starting cursor is known, and then
   * `caughtUp`, when all stored messages have been sent.
   */
  #nextNotice: 'started' | 'caughtUp' | undefined = 'started'
  /** The tracked channels in whose occupancy this subscription counts. */
  occupied: readonly TrackedName[] | undefined

  constructor(scheduler: SubscriptionScheduler, connection: OwningConnection, transport: SubscriptionTransport) {
    this.socket = connection.request.connection.socket
    this.buffers = connection.request.connection.buffers
    this.#format = transport.format
    this.#scheduler = scheduler
    this.#counts = connection.counts
    this.#checkedVersion = scheduler.node.revocations?.version
    this.isClosed = connection.isClosed
    this.writtenMs = scheduler.nowMs
    this.principal = connection.request.memoryPrincipal
    this.transport = transport
    this.#connection = connection
  }

  /** The HTTP request that opened this subscription's connection. */
  get request(): HttpRequest {
    return this.#connection.request
  }

  /** The identity whose permissions apply to this subscription. */
  get identity(): Identity {
    return this.grant ?? this.request.identity
  }

  /** See `PushConnection.primary`. */
  get #isPrimary(): boolean {
    return this.#connection.primary === this
  }

  /** What the memory quota charges for credentials: the request's head to the primary subscription, and tokens to others. */
  get headBytes(): number {
    return this.#isPrimary ? this.request.headBytes : this.grantBytes
  }

  /** True if the client has received all messages so far. */
  get isCurrent(): boolean {
    return this.#flow === 'live'
  }

  /** The text with which the client would resume: its cursor, or else a keyword such as `earliest`. */
  get #resumeText(): string {
    return this.#cursor ?? formatFrom(this.#from)
  }

  /**
   * Starts to deliver the messages of these channels, and with `readsValues` also their remembered ephemeral messages.
   * It may be called at most once for each subscription.
   */
  follow({ channels, memberships }: Authorized, from: From = 'now', readsValues = from !== 'now'): void {
    if (readsValues) this.valuesCursor = findValuesCursor(from)
    this.channels = channels
    try {
      this.occupied = this.request.occupy(channels, false)
    } catch (error) {
      this.end(this.request.toRefusal(error))
      return
    }

    this.memberships = memberships
    if (memberships) this.#connection.onRoomJoined()

    const hasCursor = typeof from === 'object' && 'cursor' in from
    if (hasCursor) this.#cursor = from.cursor
    else this.#from = from
    // A client that resumes from a cursor gets each message as soon as it is committed. It needs no read barrier, which
    // would make all clients of a reconnect storm wait.
    this.needsBarrier = from !== 'now' && !hasCursor
    this.#subscribe()
  }

  /**
   * Handles a result from the engine.
   * - `subscribed`: no stored messages remain, and new messages will be pushed.
   * - `catching_up`: stored messages will follow.
   * - `deferred`: the engine cannot serve the subscription now, so it is resumed later.
   * - `page`: a batch of stored messages, after which the next batch is requested.
   * - `push`: new messages, which are skipped for now if the client has too much unread data.
   * - `ephemeral`: messages without a cursor, which are dropped if the client has unread data.
   * - `refuse`: the subscription ends with an error.
   */
  settle(effect: Effect): void {
    // One step of the engine may commit both a revocation and later messages, as when a node catches up.
    this.checkRevocations()
    if (this.isClosed) return
    switch (effect.type) {
      case 'subscribed':
        this.channels = effect.channels
        if (this.#flow === 'paging') this.#flow = 'live'
        if (this.isCurrent && this.#nextNotice) this.#cursor = effect.cursor
        this.#notifyStarted()
        if (!this.isCurrent) break
        // New messages do not advance `valuesCursor`, so reading values after a later pause would repeat them.
        this.valuesCursor = undefined
        this.#notifyCaughtUp()
        break
      case 'catching_up':
        this.channels = effect.channels
        break
      case 'deferred':
        if (this.isCurrent) {
          this.#cursor = effect.cursor ?? this.#cursor
          this.#flow = 'paging'
        }
        this.#scheduler.resumeSoon(this)
        break
      case 'page':
        if (this.#scheduler.postponeIfFull(this, effect.delivery)) {
          this.#notifyStarted()
          this.#flow = 'blocked'
        } else {
          this.#onPage(effect.delivery)
          this.#scheduler.resumeSoon(this)
        }
        break
      case 'push':
        if (this.socket.writableNeedDrain) {
          this.#skip(effect.delivery)
        } else if (this.#scheduler.postponeIfFull(this, effect.delivery)) {
          this.#flow = 'blocked'
        } else if (this.#flow !== 'blocked') {
          this.#deliver(effect.delivery)
        }
        break
      case 'ephemeral':
        this.#deliverEphemeral(effect.delivery)
        break
      case 'refuse':
        this.end(createErrorResponse(effect.code, effect.reason, effect))
        break
    }
  }

  /** Ends the subscription if a revocation that has arrived since the last check covers one of its channels. */
  checkRevocations(): void {
    const version = this.#scheduler.node.revocations?.version
    if (version === this.#checkedVersion || this.isClosed) return
    this.#checkedVersion = version

    const refusal = this.request.findRevoked(this, this.identity)
    if (!refusal) return
    const isOfConnection = refusal.code === 'unauthorized' && !this.grant
    if (isOfConnection) this.#connection.end(refusal)
    else this.end(refusal)
    // An SSE connection closes a moment after its end, and must deliver nothing meanwhile.
    this.close()
  }

  /**
   * Fetches stored messages that this subscriber has not received yet. Does nothing while the socket's send buffer is
   * full.
   */
  resume(): void {
    if (this.isClosed || this.isCurrent || this.channels.length === 0) return
    this.#flow = this.socket.writableNeedDrain ? 'blocked' : 'paging'
    if (this.#flow === 'paging') this.#subscribe()
  }

  /** Called when the socket has sent all buffered data, so that the subscription can continue. */
  onDrain(): void {
    this.unsentSinceMs = allSent
    this.skippedBytes = 0
    // Schedule a fetch of the messages that were skipped while the send buffer was full. New messages are skipped too
    // until that fetch, to keep the order.
    if (this.#flow === 'blocked') this.#scheduler.resumeSoon(this)
  }

  /**
   * Sends a heartbeat with a cursor. If the subscriber has received all messages, the caller passes a fresh cursor from
   * the engine.
   */
  sendHeartbeat(cursor = this.#cursor): void {
    if (this.#nextNotice === 'started') return
    if (this.#flow === 'blocked' || this.socket.writableNeedDrain) return
    const hasMoved = cursor !== this.#cursor
    this.#write(this.#format.encodeHeartbeat(cursor ?? this.#resumeText, hasMoved))
    this.#cursor = cursor
  }

  /**
   * Ends the subscription, and tells the client why. The whole connection ends if its client reads too slowly, or if
   * this is its primary subscription.
   */
  end(why: EndReason): void {
    if (why === 'slow' || this.#isPrimary) this.#connection.end(why)
    else this.transport.end(why)
  }

  /** Stops the deliveries and releases what the subscription holds, without telling the client. */
  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    this.#connection.removeSubscription(this)

    const { node } = this.#scheduler
    const isMoved = this.request.connection.isLeaving
    const willReconnect = isMoved || !node.serves
    if (this.occupied) node.occupancy?.leave(this.occupied, willReconnect, this.principal)
    node.step({ type: 'cancel', subscriber: this, isMoved })
  }

  /**
   * Asks the engine for the next batch of stored messages. If this subscriber has already caught up, asks the engine to
   * push new messages as they arrive.
   */
  #subscribe(): void {
    const { node, options } = this.#scheduler
    node.step({
      type: 'subscribe',
      subscriber: this,
      tenant: this.request.tenant,
      channels: this.channels,
      memberships: this.memberships,
      from: this.#cursor === undefined ? this.#from : { cursor: this.#cursor },
      limit: options.maxPollLimit,
      bytes: options.maxPageBytes,
      waitMs: options.heartbeatIntervalMs,
      isPush: true,
    })
  }

  /** Writes a page of stored messages, unless the send buffer is full. In that case the page is fetched again later. */
  #onPage(page: Delivery): void {
    this.#notifyStarted()

    // Check the send buffer again before writing this page. Another subscription on the same connection may have filled
    // the buffer since the page was requested.
    if (page.messages.length > 0 && this.socket.writableNeedDrain) this.#flow = 'blocked'
    if (this.#flow === 'blocked') return
    this.#flow = 'paging'
    this.#deliver(page)
    this.valuesCursor = page.valuesCursor ?? this.valuesCursor

    // Report that the subscriber has caught up as soon as a page says that no more stored messages follow. Waiting for
    // an empty page could take forever on a busy channel.
    if (!page.more) {
      this.#notifyCaughtUp()
      return
    }

    // Send the page's cursor in a heartbeat if it differs from the last message's id. The cursor also records which
    // evicted messages the client need not be warned about. A client that resumed from the id would get a false gap.
    const lastId = page.messages.at(-1)?.id
    if (lastId !== undefined && lastId !== page.cursor) this.#write(this.#format.encodeHeartbeat(page.cursor, true))
  }

  /**
   * Sends the client the cursor at which its subscription starts. Later cursors are sent with messages or heartbeats.
   */
  #notifyStarted(): void {
    if (this.#nextNotice !== 'started') return
    this.#nextNotice = this.#from === 'now' ? undefined : 'caughtUp'
    this.transport.onStarted(this.#resumeText, this.channels)
  }

  #notifyCaughtUp(): void {
    if (this.#nextNotice !== 'caughtUp') return
    this.#nextNotice = undefined
    this.transport.onCaughtUp(this.#resumeText)
  }

  /** Writes a delivery, and advances the cursor. A delivery without messages or a gap is sent as a heartbeat. */
  #deliver(delivery: Delivery): void {
    if (countMessages(delivery) === 0 && !delivery.gap) {
      this.sendHeartbeat(delivery.cursor)
      return
    }
    if (delivery.gap) this.request.reportGap(delivery.gap, this.channels)
    this.#write(this.#format.encodeDelivery(delivery, this.#resumeText))
    this.#counts.delivered += countMessages(delivery)
    this.#cursor = delivery.cursor
  }

  /** Writes ephemeral messages, unless the client is behind. Only a WebSocket also shows what a proxy has buffered. */
  #deliverEphemeral(delivery: Delivery): void {
    const { socket, writtenMs } = this
    const keepsUp = this.isCurrent && socket.writableLength <= maxUnsentBeforeEphemeral
    const window = this.#connection.transport.getOrCreateEphemeralWindow?.()
    if (!keepsUp || window?.isFull || !this.#scheduler.hasRoom(this, delivery)) return
    const bytes = this.#write(this.#format.encodeDelivery(delivery, this.#resumeText))
    const ping = window?.add(bytes)
    if (ping) this.#write(ping)
    this.#counts.delivered += countMessages(delivery)
    // These messages must not postpone the heartbeat, without which the client's cursor would grow old.
    this.writtenMs = writtenMs
  }

  /** Drops a delivery that the client cannot take now, and counts its size. Its messages are fetched again later. */
  #skip({ messages }: Delivery): void {
    this.#flow = 'blocked'
    for (const { head, tail } of messages) this.skippedBytes += head.length + tail.length
  }

  /** Writes like `Connection.write`, but normally without reading any field of the connection. Returns the size. */
  #write(output: Output | CompressibleOutput): number {
    const { socket } = this
    if (this.isClosed) return 0
    const isEncoded = typeof output === 'string' || output instanceof Rope
    const body = isEncoded ? output : output.encodeFor(this.#connection.compression)
    this.writtenMs = this.#scheduler.nowMs
    if (body.length === 0) return 0
    const written = toWritable(body)
    socket.write(written, 'latin1')
    this.#scheduler.socketBuffers.onWrite(this.buffers, written)
    return body.length
  }
}
