// The interface of the pure core: the inputs that `Engine.step` takes, and the effects that it returns. The shell
// (sockets, timers) and the simulator talk to the core only through these plain objects.
import type { Outcome, Refusal } from './errors.js'
import type { LogEvent, LogRequest } from './jetstream-messages.js'
import type { NodeId } from './log/node-id.js'
import type { MessageBody, NewMessage } from './log/record.js'
import type { KnownMember, NodeInfo, ObserverState, PeerMessage } from './peer-messages.js'

/** The time of a step, in milliseconds. `ms` is the monotonic clock; `wall` is wall-clock time, which may jump. */
export interface Now {
  readonly ms: number
  readonly wall: number
}

/**
 * An opaque handle for the request that waits for a publish's result. The core only hands it back in the effect
 * `published`.
 */
export type Publisher = object

export interface Publish {
  readonly type: 'publish'
  readonly publisher: Publisher
  /** Messages of one database. The core accepts all or none. */
  readonly messages: readonly NewMessage[]
  readonly ack: 'all' | 'local'
  readonly minCopies: number
  /**
   * The account that is charged for the memory of any channels that these messages create. Undefined for trusted
   * clients.
   */
  readonly payer?: string | undefined
}

/** A request or stream that waits for messages. The core stores its subscription in `subscription`. */
export interface Subscriber {
  subscription?: object | undefined
  /**
   * The size of the subscriber's request line and headers, which stay in memory while it waits and count towards its
   * budget.
   */
  readonly headBytes?: number
  /**
   * The account that is charged for the memory that this subscriber takes. Undefined for API keys, and without access
   * control.
   */
  readonly payer?: string | undefined
}

export type { Outcome } from './errors.js'

/**
 * Where reading starts: at a cursor, now, at the oldest message, at the `last` messages of each channel, or at the
 * oldest that is younger than `recentMs`.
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
  /** Names one stay of the member, such as one tab, across its connections. Clients without one share a lease. */
  readonly session?: string | undefined
  /** The member as lists show it: a JSON object with one character for each byte. */
  readonly entry: string
}

export interface Poll {
  readonly type: 'poll'
  readonly subscriber: Subscriber
  readonly database: string
  /**
   * The names of the channels to read: at least one, without duplicates. Patterns are included in the form that
   * `patternName` gives.
   */
  readonly channels: readonly string[]
  readonly memberships?: readonly Membership[] | undefined
  readonly from: From
  /** Maximum number of messages in the answer. */
  readonly limit: number
  /** How long the poll waits for a message, in milliseconds. With 0, it is answered immediately. */
  readonly waitMs: number
  /**
   * Set for Tryton's clients, which cannot handle errors. An invalid cursor then reads the messages of the last
   * `lenientMs`, and a gap is reported only together with the next message, because these clients repeat an empty poll
   * without a pause.
   */
  readonly lenientMs?: number | undefined
  /** Maximum size of the messages in the answer, instead of the option `answerBytes`. One message always fits. */
  readonly bytes?: number | undefined
  /**
   * Opens a stream instead of a poll. The subscriber receives `subscribed` once it has caught up, and then `push` for
   * each new message, until it cancels. An `answer` interrupts the stream, and the subscriber must poll again from that
   * answer's cursor.
   */
  readonly isStream?: true
}

/** A peer address at which another node answers but refuses this node, with the reason, such as a different secret. */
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
   * The node is stopping: it takes no new requests, finishes pending publishes, and ends the fraction `share` of its
   * polls and streams (default: all).
   */
  | { readonly type: 'drain'; readonly share?: number }
  /** Replaces what this node tells the other nodes about itself. */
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
   * True if the message is ordered before one that this subscriber has already received, which happens after a network
   * split.
   */
  readonly late: boolean
  /**
   * Further JSON fields that are delivered with the message, such as `traceparent`, as text that begins with a comma.
   */
  readonly attributes?: string | undefined
}

/**
 * Why a subscriber has missed messages: they were evicted, the cursor names an origin that this cluster does not know,
 * or the cursor comes from another kind of log.
 */
export type GapReason = 'evicted' | 'unknown_origin' | 'other_log'

/**
 * The answer to a poll, or a batch for a stream. Many subscribers may share one answer, and its encoding is cached, so
 * it must not be modified.
 */
export interface Answer {
  readonly messages: readonly DeliveredMessage[]
  readonly cursor: string
  readonly gap?: { readonly reason: GapReason; readonly oldest?: string }
  /** True if further messages are already available after this answer's cursor. */
  readonly more?: true
}

/** An event that the shell writes to the node's log, such as `member_lost`. */
export interface Report {
  readonly event: string
  readonly detail?: { readonly [field: string]: string | number | boolean | readonly string[] | undefined }
}

export type Effect =
  /** Send a message to these peers. The shell encodes it once, and writes it to each peer's link. */
  | { readonly type: 'send'; readonly to: readonly NodeId[]; readonly message: PeerMessage }
  | { readonly type: 'answer'; readonly subscribers: readonly Subscriber[]; readonly answer: Answer }
  /** Send new messages to open streams. After `refreshCursors`, the answer has no messages and only a new cursor. */
  | { readonly type: 'push'; readonly subscribers: readonly Subscriber[]; readonly answer: Answer }
  /** The subscriber has caught up, and its stream is now live at this cursor. */
  | {
      readonly type: 'subscribed'
      readonly subscriber: Subscriber
      readonly cursor: string
      readonly channels: readonly string[]
    }
  /**
   * The stream must first read the messages that it has missed. The shell should keep this `channels` array, which the
   * core shares between subscribers.
   */
  | { readonly type: 'catching_up'; readonly subscriber: Subscriber; readonly channels: readonly string[] }
  /**
   * The step has used up its work budget before it could serve these subscribers. Each must poll again in its next
   * turn, from `cursor` if that is given, and receives nothing until then.
   */
  | { readonly type: 'deferred'; readonly subscribers: readonly Subscriber[]; readonly cursor?: string }
  /** Refuse this subscriber's poll, with the given error code and reason. */
  | ({ readonly type: 'refuse'; readonly subscriber: Subscriber } & Refusal)
  | { readonly type: 'published'; readonly publisher: Publisher; readonly outcome: Outcome }
  /** Connect to this peer, and keep reconnecting until the effect `forget`. */
  | { readonly type: 'dial'; readonly peer: NodeId; readonly address: string }
  /** Stop connecting to this peer: it has left, or was restarted. */
  | { readonly type: 'forget'; readonly peer: NodeId; readonly address: string }
  /** The peer has violated the protocol. Close its link with this code, and refuse its connections for a while. */
  | { readonly type: 'hangup'; readonly peer: NodeId; readonly code: number; readonly reason: string }
  | { readonly type: 'report'; readonly report: Report }
  /** A request to JetStream. */
  | { readonly type: 'log'; readonly request: LogRequest }

/** The status for `/cluster` and `carillon status`. */
export interface Status {
  readonly id: NodeId
  readonly name: string
  readonly ready: boolean
  /** Why the node is not ready, if it is not. */
  readonly unready?: string
  /** The node's phase. In `frozen`, a view change is in progress: publishes wait, but polls are still served. */
  readonly state: 'joining' | 'ready' | 'frozen' | 'draining'
  readonly view: { readonly id: string; readonly members: readonly string[] }
  readonly members: readonly MemberStatus[]
  /** The peer addresses at which another node answers but refuses this one. */
  readonly refusals?: readonly DialRefusal[]
  /** Problems with the configuration, each as a sentence that includes the remedy. */
  readonly warnings?: readonly string[]
  /** A warning that subscribers have been spread unevenly over the nodes for some time. */
  readonly skew?: string
  /**
   * How far this machine's clock is ahead of most other nodes' clocks, or behind if negative. Present only if the
   * difference is too large.
   */
  readonly clockAheadSeconds?: number
  readonly counters: { readonly [name: string]: number }
  readonly gauges: { readonly [name: string]: number }
  /**
   * Latency histograms in milliseconds: from a publish to its result, and from a message's acceptance to its delivery
   * at this node.
   */
  readonly times: { readonly publish: HistogramData; readonly delivery: HistogramData }
  /** Which kind of replicated log this node uses and, for JetStream, the state of its streams. */
  readonly log: LogStatus
  /** All observers of the cluster. If this node is an observer, it comes first. */
  readonly observers?: readonly (Omit<ObserverState, 'info'> & Partial<NodeInfo>)[]
  /** Present if this node is an observer: which node it follows, and how far behind it is. */
  readonly observer?: ObserverStatus
  /** The processes that serve the clients of this node (`--workers`). */
  readonly workers?: readonly WorkerStatus[]
  /** The Tryton databases whose notifications this node listens to (`--tryton-listen`). */
  readonly feeds?: readonly FeedStatus[]
  /** True if client connections use undocumented functions of Node.js; see `--standard-sockets`. */
  readonly nodeInternals?: boolean
}

export interface WorkerStatus {
  readonly name: string
  readonly pid: number
  readonly ready: boolean
  readonly connections: number
  /** The number of messages that this worker has delivered to its clients. */
  readonly delivered: number
}

/** How closely an observer is following the cluster. */
export interface ObserverStatus {
  /** The name of the node that the observer follows, or an empty string if it has none. */
  readonly source: string
  /** True if the observer has every message that its source has committed. */
  readonly isCaughtUp: boolean
  /** How many milliseconds ago the observer was last caught up. Missing if it never was. */
  readonly behindMs?: number
}

/** The status of the replicated log. The kind `mesh` means that the nodes replicate the log among themselves. */
export type LogStatus = { readonly kind: 'mesh' } | StreamsStatus

/** The status of a node that uses JetStream as its log, with one stream for each database. */
export interface StreamsStatus {
  readonly kind: 'jetstream'
  readonly state: 'connected' | 'away'
  /** Why the node is not ready. */
  readonly reason?: string
  readonly streams: readonly StreamStatus[]
}

export interface StreamStatus {
  readonly database: string
  readonly stream: string
  /** `absent`: nothing was published yet, so the database has no stream. */
  readonly state: 'opening' | 'absent' | 'loading' | 'following' | 'lost'
  /** False while the stream is interrupted, as during an election of its leader, and for some seconds after that. */
  readonly steady: boolean
  /** The stream at its last check: first and last number, messages, bytes, and servers that keep it. */
  readonly first: number
  readonly last: number
  readonly messages: number
  readonly bytes: number
  readonly replicas: number
  /**
   * The sequence number of the last message that this node has read from the stream, and how many are known to follow
   * it.
   */
  readonly committed: number
  readonly lag: number
}

/** The state of the connection to one Tryton database, whose notifications this node publishes. */
export interface FeedStatus {
  readonly database: string
  readonly state: 'connecting' | 'listening' | 'waiting'
  /** Notifications that were received, and how many were invalid or published. */
  readonly heard: number
  readonly refused: number
  readonly published: number
  /** Notifications that another node has published first. */
  readonly duplicates: number
  readonly dropped: number
  readonly waiting: number
  /** How often the connection has failed or been lost, and the reason for the last time. */
  readonly losses: number
  readonly lastLoss?: string
}

/**
 * One node of the cluster as the reporting node sees it. Fields of `NodeInfo` are missing until that node has announced
 * them.
 */
export interface MemberStatus extends KnownMember, Partial<NodeInfo> {
  readonly self: boolean
  /**
   * `suspect`: the node has been silent lately. `down`: its address refuses connections. `left`: it has stopped
   * cleanly, which is not a fault. `apart`: it runs, but in another view.
   */
  readonly state: 'alive' | 'suspect' | 'down' | 'left' | 'apart'
  readonly ready: boolean
  readonly inView: boolean
  /** How many of the reporting node's messages this member has not acknowledged yet. */
  readonly lag: number
  /** Milliseconds since the last sign of life from this member, received directly or by gossip. */
  readonly heardMs: number
  /** The running nodes from which this member hears nothing over its own links. */
  readonly unheard: readonly NodeId[]
}

/** The fixed fields of the entry with which a member describes itself in its status. */
export const ownStatus = { self: true, state: 'alive', inView: true, lag: 0, heardMs: 0, unheard: [] } as const

/** The figures that a node announces about itself until the shell has sent its first `info` input. */
export const noInfo: NodeInfo = {
  version: '',
  uptimeSeconds: 0,
  subscribers: 0,
  weight: 0,
  publishedPerSecond: 0,
  deliveredPerSecond: 0,
  settings: [],
  removed: [],
}

export const flattenInfo = ({ info, ...observer }: ObserverState) => ({ ...observer, ...info })

export const byName = (a: MemberStatus, b: MemberStatus): number => (a.name < b.name ? -1 : 1)

/** The response to `/channels`. */
export interface ChannelList {
  /** The total number of channels that have messages, including those not listed. */
  readonly total: number
  /** True if the search ended early, so more channels may match. */
  readonly truncated: boolean
  readonly channels: readonly ListedChannel[]
}

export interface ListedChannel {
  readonly database: string
  readonly channel: string
  /** Number of messages that are kept. */
  readonly depth: number
  /** The channel's recent rate, in messages per second. */
  readonly rate: number
  /** Subscribers on this node. */
  readonly subscribers: number
  /** Milliseconds since the channel's newest message was accepted. */
  readonly quietMs?: number
}

/**
 * A histogram. `counts[i]` counts the values above `bounds[i - 1]` and up to `bounds[i]`; the last count has no upper
 * bound.
 */
export interface HistogramData {
  readonly bounds: readonly number[]
  readonly counts: readonly number[]
  readonly sum: number
}
