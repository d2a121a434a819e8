// The interface of the pure core: the inputs that `Engine.step` takes, and the effects that it returns. The shell
// (sockets, timers) and the simulator talk to the core only through these plain objects.
import type { ByteString } from '../shared/byte-string.js'
import type { Outcome, Refusal } from '../shared/errors.js'
import type { Report } from '../shared/report.js'
import type { LogEvent, LogRequest } from './jetstream-messages.js'
import type { NodeId } from './log/node-id.js'
import type { Block, MessageBody } from './log/record.js'
import type { NewEphemeral, NodeInfo, PeerMessage } from './peer-messages.js'

/**
 * An opaque handle for the request that waits for a publish's result. The core only hands it back in the effect
 * `published`. It has the property `isInProcess` if the publisher runs in the node's own process (`Results.isStale`).
 */
export type Publisher = object

export interface Publish {
  readonly type: 'publish'
  readonly publisher: Publisher
  /**
   * The messages to publish, which all belong to one tenant and are accepted either all or not at all. Each element
   * holds one message; the engine merges similar consecutive messages into blocks, which are replicated together.
   */
  readonly messages: readonly Block[]
  readonly minReplicas: number
  /** Who is charged for the memory of any channels that these messages create. Undefined for trusted clients. */
  readonly principal?: string | undefined
}

/** Publishes messages that bypass the log. The outcome has empty ids. */
export interface PublishEphemeral extends Pick<Publish, 'publisher' | 'principal'> {
  readonly type: 'publishEphemeral'
  readonly messages: readonly NewEphemeral[]
}

/** A poll or push subscription that waits for messages. The core stores its subscription in `subscription`. */
export interface Subscriber {
  subscription?: object | undefined
  /**
   * Which of the remembered ephemeral messages the subscriber has: the empty string for none. Undefined if it wants only
   * new ones. The core advances it for a poll that waits, and the caller with each page that it sends.
   */
  valuesCursor?: string | undefined
  /**
   * How many ephemeral messages had arrived at this node when the subscriber began to wait, or last read the remembered
   * ones. The core sets it, and delivers none of those messages as new.
   */
  seenArrivals?: number | undefined
  /**
   * True if the subscriber reads stored messages, which must include every message that has been acknowledged so far.
   * The core may then defer its first request, and resets this flag. See `ReadBarrier`.
   */
  needsBarrier?: boolean
  /** How many further periods of `barrierMs` the read may wait at the `ReadBarrier` if commits stall. Default: 0. */
  readonly barrierRetries?: number
  /**
   * The size of the subscriber's request line and headers, which stay in memory while it waits and count towards its
   * budget.
   */
  readonly headBytes?: number
  /**
   * The user whose quota is charged for this subscriber's memory. Undefined if the client uses an API key, or if access
   * control is off.
   */
  readonly principal?: string | undefined
  /** True for a subscriber of the node itself, whose number has a limit of its own. No quota or gauge counts it. */
  readonly isInternal?: boolean
}

export type { Outcome } from '../shared/errors.js'

/**
 * Where a subscriber starts reading: at a cursor, at new messages only (`now`), at the oldest retained message
 * (`earliest`), at the last N messages of each channel, or at the messages of the last `recentMs` milliseconds.
 */
export type From =
  | { readonly cursor: string; readonly valuesCursor?: string }
  | 'now'
  | 'earliest'
  | { readonly last: number }
  | { readonly recentMs: number }

/**
 * Makes the subscriber a member of a presence room, identified by its presence channel, for as long as it stays
 * subscribed.
 */
export interface Membership {
  readonly channel: string
  readonly id: string
  /**
   * Identifies one presence session of the user in the room, such as a browser tab, across reconnects. All of a user's
   * clients that give no presence session count as one presence session.
   */
  readonly presenceSession?: string | undefined
  /** The JSON object that represents this user in the room's member list. */
  readonly entry: ByteString
}

/**
 * Asks for the messages of some channels, starting at `from`. A long poll or a read of history gets one `page`. A
 * push subscription (`isPush`) gets pages until it has caught up, and then a `push` for each new message.
 */
export interface Subscribe {
  readonly type: 'subscribe'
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
   * A time span that turns on a lenient mode for the clients of Tryton (an ERP system), which cannot handle errors. A
   * poll with an invalid cursor then returns the messages of the last `lenientMs` milliseconds instead of failing. A
   * gap is reported only together with a message, because these clients would repeat an empty poll in a tight loop.
   */
  readonly lenientMs?: number | undefined
  /**
   * The maximum size of the messages in the delivery, in bytes, which overrides the option `maxDeliveryBytes`. A single
   * larger message is still delivered.
   */
  readonly bytes?: number | undefined
  /**
   * Makes the subscription last until the subscriber cancels it. The core emits `subscribed` once the subscriber has
   * caught up, and `push` from then on.
   */
  readonly isPush?: true
  /**
   * For a poll of one channel from a position that may be old. The delivery includes the id of the channel's last
   * evicted message (`evictedId`), and the cursor is checked against `QuietFloors`.
   */
  readonly showsEvicted?: true
  /**
   * If true, each returned message includes its `provenance`: who published it and when. Only operators may see this
   * information.
   */
  readonly showsProvenance?: true | undefined
}

/**
 * A peer address at which a node is running but rejects connections from this node, and the reason, such as a different
 * cluster secret.
 */
export interface DialRefusal {
  readonly address: string
  readonly reason: string
}

export interface Dialled {
  readonly refusals: readonly DialRefusal[]
  /** True while the first connection attempt to some address is still in progress. */
  readonly isUndecided: boolean
}

export type Input =
  | Publish
  | PublishEphemeral
  | Subscribe
  /**
   * Erases the remembered ephemeral messages of these channels and patterns. A purge needs this at a node on JetStream
   * that does not have the tenant open, and so never reads the purge's marker.
   */
  | ({ readonly type: 'eraseValues' } & Pick<Subscribe, 'tenant' | 'channels'>)
  /**
   * The subscriber has disconnected. `isMoved` is true if this node closed the connection to balance load. The client
   * is then expected to reconnect, and stays a member of its presence rooms.
   */
  | { readonly type: 'cancel'; readonly subscriber: Subscriber; readonly isMoved?: boolean }
  /**
   * Asks the core to send each of these push subscriptions an up-to-date cursor. Otherwise a subscriber on a quiet
   * channel would keep an old cursor, which eventually expires.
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
  /**
   * A timer input, which the caller sends when the time `engine.wakeAt` is reached. An extra `tick` at any other time
   * does no harm.
   */
  | { readonly type: 'tick' }
  /**
   * Precedes a read of the engine's state, so that the read sees postponed commits. Unlike a tick, it runs no timers,
   * which could end the request that the reader is handling.
   */
  | { readonly type: 'read' }
  /**
   * Sets how many `bytes` of messages fit into the free memory (see `Eviction.limitTo`), and how much of
   * `CoreMemory.heavyPublisherBytes` must be freed for them.
   */
  | { readonly type: 'retain'; readonly bytes: number; readonly reclaimedBytes?: number }
  /**
   * Reports the share of the time since the previous such input in which the process was running or waiting for a CPU,
   * from 0 to 1. See `Engine.needsLoad`.
   */
  | { readonly type: 'load'; readonly load: number }
  /**
   * The node is stopping: it accepts no new requests, finishes pending publishes, and ends the fraction `share` of its
   * polls and push subscriptions (default: all).
   */
  | { readonly type: 'drain'; readonly share?: number }
  /** Replaces the information that this node shares about itself with the other nodes. */
  | { readonly type: 'info'; readonly info: NodeInfo }
  /** Replaces the option `quorum`, after a reload or when the node has found its own address among those to join. */
  | { readonly type: 'minimum'; readonly minimum: number }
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
   * Further JSON fields that are delivered with the message, such as `traceparent`, as text that begins with a comma.
   */
  readonly attributes?: ByteString | undefined
  /** Who published the message, and how many milliseconds ago. It is never sent to subscribers. */
  readonly provenance?: { readonly publisher: string | undefined; readonly ageMs: number }
}

/** An ephemeral message as subscribers receive it. It has no id, and moves no cursor. */
export interface DeliveredEphemeral extends Pick<DeliveredMessage, 'channel' | 'channels' | 'tail' | 'attributes'> {
  /** Identifies the sender, whose messages have ascending sequence numbers. */
  readonly producer: string
  readonly sequence: number
  /** The integer milliseconds until the message expires, at least 1. */
  readonly ttlMs: number
}

/**
 * Why a subscriber has missed messages. The possible reasons are:
 * - The messages were evicted, or purged.
 * - The subscriber's cursor refers to a node that this cluster does not know.
 * - The cursor was issued by another kind of log (mesh or JetStream).
 * - The cluster may have lost acknowledged messages together with the nodes that held them.
 */
export type GapReason = 'evicted' | 'purged' | 'unknown_cursor' | 'log_replaced' | 'data_lost'

/**
 * The response to a poll, or a batch of messages for a push subscription. Many subscribers may share one delivery, and
 * its encoding is cached, so a delivery must not be modified.
 */
export interface Delivery {
  readonly messages: readonly DeliveredMessage[]
  /** The ephemeral messages, which follow `messages`. */
  readonly ephemeral?: readonly DeliveredEphemeral[]
  /** The `Subscriber.valuesCursor` after a page with remembered ephemeral messages. */
  readonly valuesCursor?: string
  readonly cursor: string
  readonly gap?: { readonly reason: GapReason; readonly oldest?: string }
  /** True if further messages are already available after this delivery's cursor. */
  readonly more?: true
  /** The id of the message that was evicted last from the channel. See `Subscribe.showsEvicted`. */
  readonly evictedId?: string
}

export type Effect =
  /** Send a message to these peers. The shell encodes it once, and writes it to each peer's link. */
  | { readonly type: 'send'; readonly to: readonly NodeId[]; readonly message: PeerMessage }
  /** Send one delivery to these subscribers. To get more, each must subscribe again from the delivery's cursor. */
  | { readonly type: 'page'; readonly subscribers: readonly Subscriber[]; readonly delivery: Delivery }
  /**
   * Send new messages to push subscriptions. After `refreshCursors`, the delivery has no messages and only a new
   * cursor.
   */
  | { readonly type: 'push'; readonly subscribers: readonly Subscriber[]; readonly delivery: Delivery }
  /** Send ephemeral messages to push subscriptions, unless their clients are slow. The delivery has nothing else. */
  | { readonly type: 'ephemeral'; readonly subscribers: readonly Subscriber[]; readonly delivery: Delivery }
  /** A push subscription has caught up to this cursor, and receives new messages live from now on. */
  | {
      readonly type: 'subscribed'
      readonly subscriber: Subscriber
      readonly cursor: string
      readonly channels: readonly string[]
    }
  /**
   * The push subscription is behind, and must read the messages that it has missed before it receives live messages.
   * The caller should replace its own list of channels with this `channels` array, which saves memory because
   * subscribers with the same channels share it.
   */
  | { readonly type: 'catching_up'; readonly subscriber: Subscriber; readonly channels: readonly string[] }
  /**
   * These subscribers were not served, because the engine has reached its limit of work for one step. The caller must
   * submit each subscriber's request again, from `cursor` if that is given. Until then, the subscriber receives
   * nothing.
   */
  | { readonly type: 'deferred'; readonly subscribers: readonly Subscriber[]; readonly cursor?: string }
  /** Refuse this subscriber's request, with the given error code and reason. */
  | ({ readonly type: 'refuse'; readonly subscriber: Subscriber } & Refusal)
  | { readonly type: 'published'; readonly publisher: Publisher; readonly outcome: Outcome }
  /** Connect to this peer, and keep reconnecting until the core emits `forget` for it. */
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
   * Tells the caller to stop the node. If `isBroken` is true, a bug has left the engine in an unknown state: the caller
   * must skip the remaining effects, and must not call the engine again.
   */
  | { readonly type: 'stop'; readonly reason: string; readonly isBroken: boolean }
  /** A request to JetStream. */
  | { readonly type: 'log'; readonly request: LogRequest }
