// One subscription inside the client's state machine. A `MultiplexerEntry` builds the subscription's requests, turns
// the node's frames into events, and reports status changes to the application. It persists across reconnects.
import { valuesSeparator } from '../../../shared/values-separator.js'
import type { Backlog } from './backlog.js'
import type { BinaryFrame } from './binary-frames.js'
import type { CarillonError, RefusedError } from './errors.js'
import { createEvent, type Frame, type Gap } from './event.js'
import type { Network } from './network.js'
import type { TransportName } from './options.js'
import { Senders } from './senders.js'
import type { Tokens } from './tokens.js'

/** The connection status of a subscription, as passed to `onStatus`. */
export type SubscriptionStatus =
  /** The subscription is established at `server`, and will miss no message from now on. */
  | { readonly type: 'connected'; readonly server: string; readonly transport: TransportName }
  /**
   * The subscription is waiting to reconnect, because the node or the application's token function has failed. The
   * client retries after `ms` milliseconds.
   */
  | {
      readonly type: 'waiting'
      readonly server: string
      readonly reason: string
      readonly ms: number
      /** Present if the token function has returned a token of another user. The client waits for its own user. */
      readonly isOtherUser?: true
    }
  /**
   * The subscription has ended and delivers no more messages. If there is no `error`, the application closed the
   * subscription.
   */
  | { readonly type: 'ended'; readonly error?: CarillonError }

/** The channels, patterns and room membership that a subscription requests from a node. */
export interface SubscriptionTarget {
  readonly channels: readonly string[]
  readonly patterns?: readonly string[] | undefined
  /**
   * The member id under which the client is listed in the subscribed presence rooms while the subscription is active.
   */
  readonly member?: string | undefined
  readonly presenceSession?: string | undefined
  readonly info?: unknown
  /**
   * True if the subscription needs only the channel's newest message, as for a presence room's member list. After a
   * reconnect, the subscription then asks for the newest message rather than resuming from its cursor: the cursor may
   * point to a message that was lost when the previous node crashed. If the channel has no message, the subscriber
   * receives a gap event with the reason `empty`.
   */
  readonly isState?: true
}

/**
 * A subscription as `Client` passes it to the state machine: the requested channels, and the backlog that receives its
 * events.
 */
export interface MultiplexedSubscriber extends SubscriptionTarget {
  readonly backlog: Backlog
  /** True if each message should also carry its raw JSON text. */
  readonly withText: boolean
  /** True if the backlog should also say when a sender's newest ephemeral message has expired. */
  readonly reportsExpiry?: boolean
  /**
   * How long the first connection may take, in milliseconds, before the subscription fails. Undefined means no limit.
   */
  readonly connectTimeoutMs: number | undefined
  /** Called when the backlog has received new events or a new cursor. */
  onReceived(): void
  onStatus(status: SubscriptionStatus): void
  /** Called when the subscription goes on without the channels and patterns in `error.channels`. */
  onRemoved?(error: RefusedError): void
}

export class MultiplexerEntry {
  /** The deadline for the subscription's first connection. It becomes Infinity once the subscription has connected. */
  connectByMs: number
  /** The server that was last reported to the application in a `connected` status. Undefined after a failure. */
  server: string | undefined
  /**
   * The reason that was last reported to the application in a `waiting` status, kept to avoid reporting it twice. Empty
   * once connected.
   */
  reason = ''
  /**
   * The number that identifies this subscription in frames on the current connection. It changes each time the
   * subscription is requested, so that stale frames are ignored.
   */
  number: number | undefined
  /**
   * Whether the subscription is not requested (`off`), requested and awaiting the node's response (`pending`), or
   * accepted by the node (`on`).
   */
  state: 'off' | 'pending' | 'on' = 'off'
  /** When to request the subscription again, after a node has refused it for lack of capacity. */
  retryMs = 0
  failures = 0
  /**
   * True if a node refused the subscription as `forbidden`, and the client is trying once more with a newer token or
   * cookie.
   */
  hasRenewed = false
  /** True if the subscription has received an event, or has caught up, since it was last requested. */
  hasProgressed = false
  /** True once any node has accepted the subscription. */
  wasServed = false
  /** True if a node refused the subscription as `forbidden`, and the client is retrying at a second node. */
  hasTriedSecondNode = false
  /**
   * Makes this subscription wait for a newer token before it is requested again. The client numbers its calls of the
   * application's token function, and this is the number of the call that must succeed first.
   */
  awaitedCall = 0
  /** The number of the call of the token function that returned the tokens with which the subscription was requested. */
  tokenCall = 0
  /** When those tokens are due for renewal. Infinity if renewing them needs no new request of this subscription. */
  refreshMs = Number.POSITIVE_INFINITY
  /** True if the subscription must be requested again, because it has lost channels, or its tokens were renewed. */
  isOutdated = false
  /** True if a node has refused the subscription's tokens as revoked or expired, and has not accepted newer ones yet. */
  hasStaleTokens = false
  /** What the subscription requests: all that the application has asked for, except what the user has lost. */
  #channels: readonly string[]
  #patterns: readonly string[] | undefined
  /**
   * How many times the client had called the application's token function when this subscription was created. All later
   * calls name its channels.
   */
  readonly callsBefore: number
  /**
   * For a subscription that needs only its channel's newest message (`isState`): when it last asked the node for that
   * message.
   */
  #stateMs = 0
  /** True while the subscription waits for the node to send the channel's newest message. */
  awaitsState = false
  /** True once the subscription has ended. Frames that still arrive for it are ignored. */
  isRemoved = false
  /** The channel and id of the last message, which the next compact frame refers to. */
  lastChannel = ''
  lastId = ''
  /** The texts of the last ephemeral message, which the next binary frame refers to. */
  lastTexts: BinaryFrame['texts'] = []
  #senders: Senders | undefined
  /**
   * The end of the latest poll's cursor, which says which ephemeral messages the subscription has. The application does
   * not see it, because it may pass a cursor on to a subscription of other channels.
   */
  #valuesCursor = ''

  constructor(
    private readonly network: Network,
    readonly subscriber: MultiplexedSubscriber,
    private readonly tokens: Tokens,
  ) {
    this.#channels = subscriber.channels
    this.#patterns = subscriber.patterns
    this.callsBefore = tokens.calls
    this.connectByMs = network.now.ms + (subscriber.connectTimeoutMs ?? Number.POSITIVE_INFINITY)
  }

  /** The subscription's channels and patterns. */
  get names(): readonly string[] {
    return [...this.#channels, ...(this.#patterns ?? [])]
  }

  /** The rooms that the subscription joins, for which it needs the permission to publish. */
  get #rooms(): readonly string[] {
    return isMember(this) ? this.#channels : []
  }

  /** Returns the channels and patterns that the client's latest tokens do not permit. */
  listDenied(): readonly string[] {
    const { grants } = this.tokens
    return [...new Set([...grants.listDenied('subscribe', this.names), ...grants.listDenied('publish', this.#rooms)])]
  }

  /**
   * Continues without the channels and patterns that the user has lost, and tells the application. Returns false and
   * changes nothing if the subscription must end instead, because it was never established or has nothing left.
   */
  tryRemove(error: RefusedError): boolean {
    const isKept = (name: string): boolean => !error.channels.includes(name)
    const { names } = this
    if (!this.wasServed || !names.some(isKept) || names.every(isKept)) return false
    this.#channels = this.#channels.filter(isKept)
    this.#patterns = this.#patterns?.filter(isKept)
    this.isOutdated = true
    this.hasRenewed = false
    this.network.notify(() => this.subscriber.onRemoved?.(error))
    return true
  }

  /**
   * Builds the request that asks a node to start this subscription, and assigns a new number by which frames refer to
   * the subscription. `isNextPoll` is true for a long poll to the server that also served the previous poll.
   */
  createRequest(subscription: number, transport: TransportName, isNextPoll: boolean): object {
    const { member, presenceSession, info, isState, backlog } = this.subscriber
    const { now, options } = this.network
    // Periodically ask again for the channel's newest message, if the subscription tracks only that message (as for a
    // presence room's member list). Behind a proxy, each long poll may reach a different node, whose newest message may
    // differ. Asking in every poll would cause a busy loop, because the node responds to such a poll immediately.
    const isRereadDue = !isNextPoll || now.ms >= this.#stateMs + options.pollTimeoutMs
    if (isState && isRereadDue) {
      this.#stateMs = now.ms
      this.awaitsState = true
    }
    this.number = subscription
    this.state = 'pending'
    this.hasProgressed = false

    const { grants, tokenCall, refreshMs } = this.tokens
    const tokens = new Set([...grants.select('subscribe', this.names), ...grants.select('publish', this.#rooms)])
    // A WebSocket replaces its own token with a frame, and each long poll has the latest tokens.
    const keepsTokens = transport === 'sse' || (transport === 'ws' && tokens.size > 0)
    this.tokenCall = tokenCall
    this.refreshMs = keepsTokens ? refreshMs : Number.POSITIVE_INFINITY
    this.isOutdated = false
    return {
      subscription,
      channels: this.#channels,
      patterns: this.#patterns,
      tokens: tokens.size > 0 ? [...tokens] : undefined,
      member,
      presence_session: presenceSession,
      info,
      from: this.awaitsState ? 'last' : backlog.end + this.#valuesCursor,
    }
  }

  /**
   * Adds the event in a frame to the subscription's queue of unprocessed events. If the frame has no event, as with a
   * heartbeat, only the position from which the subscription resumes is advanced.
   */
  handleFrame(frame: Frame, text: string, cursor: string, transport: TransportName): void {
    const { backlog, withText } = this.subscriber
    const isEndOfReplay = marksEndOfReplay(frame, transport, backlog.end)
    let event = createEvent(frame, withText ? text : undefined)
    // If the subscription has asked for the newest message and catches up without any, the channel is empty.
    if (!event && isEndOfReplay && this.awaitsState) event = emptyChannelGap

    if (frame.channel) {
      this.lastChannel = frame.channel
      this.lastId = cursor
    }
    if (isEndOfReplay) backlog.endReplay()
    if (isEndOfReplay || frame.type !== 'subscribed') this.hasProgressed = true
    if (event) {
      this.awaitsState = false
      backlog.add(event, frame.channel ? cursor : this.#splitCursor(cursor), measureFrame(frame, text))
    } else backlog.advance(this.#splitCursor(cursor))
  }

  /** Saves the `#valuesCursor` with which a cursor ends, if it has one, and returns the rest. */
  #splitCursor(cursor: string): string {
    const [position = ''] = cursor.split(valuesSeparator, 1)
    this.#valuesCursor = cursor.slice(position.length) || this.#valuesCursor
    return position
  }

  /** When an ephemeral message expires next, if the application wants to be told. */
  get expiresMs(): number {
    return this.#senders?.nextMs ?? Number.POSITIVE_INFINITY
  }

  /** Tells the application about the ephemeral messages that have expired. */
  expire(): void {
    this.#senders?.expire(this.network.now.ms)
    this.network.notify(() => this.subscriber.onReceived())
  }

  /**
   * Adds an ephemeral message to the backlog, and leaves the cursor as it is. Returns false if the message is dropped,
   * because the backlog is full, or because the subscription has received it or a later one.
   */
  handleEphemeral(frame: Frame, text: string): boolean {
    const { backlog, withText, reportsExpiry = false } = this.subscriber
    const event = createEvent(frame, withText ? text : undefined, backlog.end)
    this.#senders ??= new Senders(backlog, reportsExpiry)
    return event?.type === 'message' && this.#senders.add(event, measureFrame(frame, text), this.network.now.ms)
  }

  /** Records that a node has accepted the subscription, and tells the application if the server has changed. */
  onAccepted(server: string, transport: TransportName): void {
    if (this.state === 'pending') this.state = 'on'
    if (this.server !== server) this.notify({ type: 'connected', server, transport })
    this.server = server
    this.connectByMs = Number.POSITIVE_INFINITY
    this.wasServed = true

    // Forget the earlier failures.
    this.reason = ''
    this.failures = 0
    this.hasRenewed = false
    this.hasStaleTokens = false
    this.hasTriedSecondNode = false
  }

  /** Tells the application that the subscription has failed at `server`, and will be retried in `ms` milliseconds. */
  notifyWaiting(server: string, reason: string, ms: number): void {
    this.server = undefined
    this.reason = reason
    const { isOtherUser } = this.tokens
    this.notify({ type: 'waiting', server, reason, ms, ...(isOtherUser && { isOtherUser }) })
  }

  notify(status: SubscriptionStatus): void {
    this.network.notify(() => this.subscriber.onStatus(status))
  }
}

const measureFrame = ({ bytes }: Frame, text: string): number => text.length + (bytes?.length ?? 0)

const emptyChannelGap: Gap = { type: 'gap', reason: 'empty' }

export const isMember = ({ subscriber }: MultiplexerEntry): boolean => subscriber.member !== undefined

/**
 * True if this frame shows that the subscription has caught up with the newest message. `from` is the subscription's
 * position before the frame. A subscription that starts from `now` is caught up from the beginning.
 */
const marksEndOfReplay = ({ type, more }: Frame, transport: TransportName, from: string): boolean => {
  if (from === 'now' || type === 'caught_up') return true
  // A poll has no `caught_up` frame. Its response ends with a heartbeat, which says whether more messages are waiting.
  return transport === 'poll' && type === 'heartbeat' && !more
}
