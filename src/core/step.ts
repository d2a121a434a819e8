// The interface of the pure core: the inputs that `Engine.step` takes, and the effects that it returns. The shell
// (sockets, timers) and the simulator talk to the core only through these plain objects.
import type { Outcome, Refusal } from './errors.js'
import type { LogEvent, LogRequest } from './jetstream-messages.js'
import type { NodeId } from './log/node-id.js'
import type { Block, MessageBody } from './log/record.js'
import type { NodeInfo, PeerMessage } from './peer-messages.js'
import type { Report } from './report.js'

/**
 * An opaque handle for the request that waits for a publish's result. The core only hands it back in the effect
 * `published`.
 */
export type Publisher = object

export interface Publish {
  readonly type: 'publish'
  readonly publisher: Publisher
  /**
   * The messages to publish, which all belong to one tenant. The engine takes single-message blocks, and joins them
   * into larger blocks. The core accepts either all messages or none.
   */
  readonly messages: readonly Block[]
  readonly ack: 'all' | 'local'
  readonly minReplicas: number
  /** Who is charged for the memory of any channels that these messages create. Undefined for trusted clients. */
  readonly principal?: string | undefined
}

/** A request or stream that waits for messages. The core stores its subscription in `subscription`. */
export interface Subscriber {
  subscription?: object | undefined
  /**
   * The size of the subscriber's request line and headers, which stay in memory while it waits and count towards its
   * budget.
   */
  readonly headBytes?: number
  /** Who is charged for the memory that this subscriber takes. Undefined for API keys, and without access control. */
  readonly principal?: string | undefined
}

export type { Outcome } from './errors.js'

/**
 * Where a subscriber starts reading: at a cursor, at new messages only (`now`), at the oldest retained message
 * (`earliest`), at the last N messages of each channel, or at the messages of the last `recentMs` milliseconds.
 */
export type From =
  | { readonly cursor: string }
  | 'now'
  | 'earliest'
  | { readonly last: number }
  | { readonly recentMs: number }

/** Makes a subscriber a member of the room with this presence channel, for as long as it stays subscribed. */
export interface Membership {
  readonly channel: string
  readonly id: string
  /**
   * Identifies one presence session of the user in the room, such as a browser tab, across reconnects. All of a user's
   * clients that give no presence session count as one presence session.
   */
  readonly presenceSession?: string | undefined
  /**
   * The JSON object that represents this user in the room's member list, as a latin1 string (one character per byte).
   */
  readonly entry: string
}

export interface Poll {
  readonly type: 'poll'
  readonly subscriber: Subscriber
  readonly tenant: string
  /**
   * The names of the channels to read: at least one, without duplicates. Patterns are included in the form that
   * `patternName` gives.
   */
  readonly channels: readonly string[]
  readonly memberships?: readonly Membership[] | undefined
  readonly from: From
  /** The maximum number of messages in the delivery. */
  readonly limit: number
  /** How long the poll waits for a message, in milliseconds. With 0, the poll returns immediately. */
  readonly waitMs: number
  /**
   * Set for Tryton's clients, which cannot handle errors. If the cursor is invalid, the poll then returns the messages
   * of the last `lenientMs` milliseconds instead of failing. A gap is also held back until there is a message to send
   * with it, because these clients would repeat an empty poll in a tight loop.
   */
  readonly lenientMs?: number | undefined
  /**
   * The maximum size of the messages in the delivery, in bytes, which overrides the option `deliveryBytes`. A single
   * larger message is still delivered.
   */
  readonly bytes?: number | undefined
  /**
   * Opens a stream instead of a poll. The subscriber receives `subscribed` once it has caught up, and then `push` for
   * each new message, until it cancels. An `answer` effect interrupts the stream, and the subscriber must poll again
   * from the cursor of that effect's delivery.
   */
  readonly isStream?: true
  /** Asks for the `provenance` of each message, which only operators may see. */
  readonly showsProvenance?: true
}

/**
 * A peer address at which a node is running but rejects connections from this node, and the reason, such as a different
 * cluster secret.
 */
export interface DialRefusal {
  readonly address: string
  readonly reason: string
  /** The id of the node at that address, if the handshake has succeeded but a protocol error has closed the link. */
  readonly incompatible?: NodeId
}

export interface Dialled {
  readonly refusals: readonly DialRefusal[]
  /** True while the first connection attempt to some address is still in progress. */
  readonly isUndecided: boolean
}

export type Input =
  | Publish
  | Poll
  /**
   * The subscriber has disconnected. If `isMoved`, the balancer closed the connection, so the client stays a member of
   * its rooms.
   */
  | { readonly type: 'cancel'; readonly subscriber: Subscriber; readonly isMoved?: boolean }
  /**
   * Asks for these streams to be sent their current cursor, because an old cursor eventually expires even on a quiet
   * channel.
   */
  | { readonly type: 'refreshCursors'; readonly subscribers: readonly Subscriber[] }
  /** A message has arrived from an authenticated peer, on the direct link to that peer. */
  | { readonly type: 'received'; readonly from: NodeId; readonly message: PeerMessage }
  /**
   * A large frame from this peer is still arriving. The peer's heartbeats are queued behind that frame, so they may be
   * late.
   */
  | { readonly type: 'receiving'; readonly from: NodeId }
  /** A link to this authenticated peer is open. */
  | { readonly type: 'linked'; readonly peer: NodeId }
  | { readonly type: 'unlinked'; readonly peer: NodeId }
  /** A connection to this peer's last known address was refused, so its process is no longer running. */
  | { readonly type: 'refused'; readonly peer: NodeId }
  /** The results of the attempts to connect to other nodes. The shell sends them whenever they change. */
  | ({ readonly type: 'dialled' } & Dialled)
  /** The time `engine.wakeAt` has come. A `tick` at any other time does no harm. */
  | { readonly type: 'tick' }
  /**
   * The node is stopping: it accepts no new requests, finishes pending publishes, and ends the fraction `share` of its
   * polls and streams (default: all).
   */
  | { readonly type: 'drain'; readonly share?: number }
  /** Replaces the information that this node shares about itself with the other nodes. */
  | { readonly type: 'info'; readonly info: NodeInfo }
  /** An event from JetStream. */
  | { readonly type: 'log'; readonly event: LogEvent }
  /** The node leaves the cluster, and tells the other nodes so. */
  | { readonly type: 'leave' }

/** A message as subscribers receive it. */
export interface DeliveredMessage extends MessageBody {
  readonly channel: string
  /**
   * All of the message's channels that the subscriber follows, if there are several. `channel` is the first of them.
   */
  readonly channels?: readonly string[]
  readonly id: string
  /**
   * True if the message is ordered before a message that this subscriber has already received, which happens after a
   * network partition.
   */
  readonly late: boolean
  /**
   * Further JSON fields that are delivered with the message, such as `traceparent`, as text that begins with a comma.
   */
  readonly attributes?: string | undefined
  /** Who published the message, and how many milliseconds ago. It is never sent to subscribers. */
  readonly provenance?: { readonly publisher: string | undefined; readonly ageMs: number }
}

/**
 * Why a subscriber has missed messages: they were evicted, the cursor names an origin that this cluster does not know,
 * the cursor comes from another kind of log, or the cluster has lost its quorum and perhaps acknowledged messages.
 */
export type GapReason = 'evicted' | 'unknown_cursor' | 'log_replaced' | 'data_lost'

/**
 * The response to a poll, or a batch of messages for a stream. Many subscribers may share one delivery, and its
 * encoding is cached, so a delivery must not be modified.
 */
export interface Delivery {
  readonly messages: readonly DeliveredMessage[]
  readonly cursor: string
  readonly gap?: { readonly reason: GapReason; readonly oldest?: string }
  /** True if further messages are already available after this delivery's cursor. */
  readonly more?: true
}

export type Effect =
  /** Send a message to these peers. The shell encodes it once, and writes it to each peer's link. */
  | { readonly type: 'send'; readonly to: readonly NodeId[]; readonly message: PeerMessage }
  | { readonly type: 'answer'; readonly subscribers: readonly Subscriber[]; readonly delivery: Delivery }
  /** Send new messages to open streams. After `refreshCursors`, the delivery has no messages and only a new cursor. */
  | { readonly type: 'push'; readonly subscribers: readonly Subscriber[]; readonly delivery: Delivery }
  /** The subscriber has caught up, and its stream is now live at this cursor. */
  | {
      readonly type: 'subscribed'
      readonly subscriber: Subscriber
      readonly cursor: string
      readonly channels: readonly string[]
    }
  /**
   * The stream is behind, and must read the messages that it has missed before it goes live. The caller should keep
   * this `channels` array instead of its own copy, because subscribers with the same channels share the array.
   */
  | { readonly type: 'catching_up'; readonly subscriber: Subscriber; readonly channels: readonly string[] }
  /**
   * These subscribers were not served, because the step had used up its work budget. Each receives nothing until the
   * caller submits its poll again, from `cursor` if that is given.
   */
  | { readonly type: 'deferred'; readonly subscribers: readonly Subscriber[]; readonly cursor?: string }
  /** Refuse this subscriber's poll, with the given error code and reason. */
  | ({ readonly type: 'refuse'; readonly subscriber: Subscriber } & Refusal)
  | { readonly type: 'published'; readonly publisher: Publisher; readonly outcome: Outcome }
  /** Connect to this peer, and keep reconnecting until the effect `forget`. */
  | { readonly type: 'dial'; readonly peer: NodeId; readonly address: string }
  /** Stop connecting to this peer: it has left, or was restarted. */
  | { readonly type: 'forget'; readonly peer: NodeId; readonly address: string }
  /**
   * Close the link to this peer, and discard all data that is queued on it. The shell then reconnects, as after any
   * lost connection.
   */
  | { readonly type: 'reconnect'; readonly peer: NodeId }
  /** The peer has violated the protocol. Close its link with this code, and refuse its connections for a while. */
  | { readonly type: 'hangup'; readonly peer: NodeId; readonly code: number; readonly reason: string }
  | { readonly type: 'report'; readonly report: Report }
  /**
   * The node must stop. If `isBroken`, a bug has left the engine in an unknown state, so no later effect may be carried
   * out, and the engine must not be called again.
   */
  | { readonly type: 'stop'; readonly reason: string; readonly isBroken: boolean }
  /** A request to JetStream. */
  | { readonly type: 'log'; readonly request: LogRequest }
