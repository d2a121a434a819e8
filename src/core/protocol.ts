import type { Outcome, Refusal } from './errors.js'
import type { LogEvent, LogRequest } from './jetstream/port.js'
import type { NodeId } from './log/node-id.js'
import type { MessageBody, NewMessage } from './log/record.js'
import type { KnownMember, Message, NodeInfo, ObserverState } from './peer-messages.js'

/** The time of a step, in milliseconds. `ms` is monotonic. `wall` is the calendar time, which may jump. */
export interface Now {
  readonly ms: number
  readonly wall: number
}

/** A request that waits for the result of a publish. The core uses nothing of it. */
export type Publisher = object

export interface Publish {
  readonly type: 'publish'
  readonly publisher: Publisher
  /** Messages of one database. The core accepts all or none. */
  readonly messages: readonly NewMessage[]
  readonly ack: 'all' | 'local'
  readonly minCopies: number
  /** As in `Subscriber`. It pays for the channels that the messages create. */
  readonly payer?: string | undefined
}

/** A request or stream that waits for messages. The core stores its subscription in `subscription`. */
export interface Subscriber {
  subscription?: object | undefined
  /** Size of its request line and headers, which stay in memory while it waits. */
  readonly headBytes?: number
  /** Whose budget pays for what the node keeps for it. Undefined for API keys, and without access control. */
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

/** A subscriber is a member of this presence channel while it waits. */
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
  /** At least one, each only once. Patterns are among them: see `patternName`. */
  readonly channels: readonly string[]
  readonly memberships?: readonly Membership[] | undefined
  readonly from: From
  /** Maximum number of messages in the answer. */
  readonly limit: number
  /** How long to wait for a message. 0 answers at once. */
  readonly waitMs: number
  /**
   * For Tryton's clients. An invalid cursor counts as `recentMs`. A gap is reported with the next message and not at
   * once, because these clients poll again without a pause after an empty answer.
   */
  readonly lenientMs?: number | undefined
  /** Maximum size of the messages in the answer, instead of the option `answerBytes`. One message always fits. */
  readonly bytes?: number | undefined
  /**
   * Opens a stream. The subscriber receives `subscribed` once it has all messages, and then `push` for new ones, until
   * it cancels or polls again. An `answer` ends the stream, and the subscriber continues with a poll from its cursor.
   */
  readonly isStream?: true
}

/** An address that answers and refuses this node, and why. */
export interface DialRefusal {
  readonly address: string
  readonly reason: string
}

export interface Dialled {
  readonly refusals: readonly DialRefusal[]
  /** True while the first attempt at some address is under way. */
  readonly isUndecided: boolean
}

export type Input =
  | Publish
  | Poll
  /** The subscriber is gone. `isMoved`: the node has sent it elsewhere, so it stays present in its rooms. */
  | { readonly type: 'cancel'; readonly subscriber: Subscriber; readonly isMoved?: boolean }
  /** Sends these streams their current cursor. Cursors expire, even if no message comes. */
  | { readonly type: 'refreshCursors'; readonly subscribers: readonly Subscriber[] }
  /** A message of an authenticated peer, over its own link. */
  | { readonly type: 'received'; readonly from: NodeId; readonly message: Message }
  /** A link to this authenticated peer is open. */
  | { readonly type: 'linked'; readonly peer: NodeId }
  | { readonly type: 'unlinked'; readonly peer: NodeId }
  /** Nothing listens at the last known address of this peer. */
  | { readonly type: 'refused'; readonly peer: NodeId }
  /** Results of connecting to other nodes, sent when they change. */
  | ({ readonly type: 'dialled' } & Dialled)
  /** The time `engine.wakeAt` has come. A `tick` at any other time does no harm. */
  | { readonly type: 'tick' }
  /**
   * The node stops: it takes no new requests, finishes publishes under way, and ends this share of its polls and
   * streams. The default is 1: all of them.
   */
  | { readonly type: 'drain'; readonly share?: number }
  /** Replaces what this node tells the other nodes about itself. */
  | { readonly type: 'info'; readonly info: NodeInfo }
  /** An event from JetStream. */
  | { readonly type: 'log'; readonly event: LogEvent }
  /** Says goodbye to the other nodes. */
  | { readonly type: 'leave' }

/** A message as subscribers receive it. */
export interface DeliveredMessage extends MessageBody {
  readonly channel: string
  /** Present if the subscriber follows several channels of this message. `channel` is the first. */
  readonly channels?: readonly string[]
  readonly id: string
  /** True if it comes before a message that this subscriber already has. */
  readonly late: boolean
  /** As in `NewMessage`. */
  readonly attributes?: string | undefined
}

/** `other_log`: the cursor comes from another kind of log. */
export type GapReason = 'evicted' | 'unknown_origin' | 'other_log'

/** The answer to a poll. Many subscribers may share it, so do not change it. It can be the key of a cache. */
export interface Answer {
  readonly messages: readonly DeliveredMessage[]
  readonly cursor: string
  readonly gap?: { readonly reason: GapReason; readonly oldest?: string }
  /** True if the subscriber has not reached the present. */
  readonly more?: true
}

/** An event for the log or a counter. */
export interface Report {
  readonly event: string
  readonly detail?: { readonly [field: string]: string | number | boolean | readonly string[] | undefined }
}

export type Effect =
  /** Encode the message once, and send it to each peer over its own link. */
  | { readonly type: 'send'; readonly to: readonly NodeId[]; readonly message: Message }
  | { readonly type: 'answer'; readonly subscribers: readonly Subscriber[]; readonly answer: Answer }
  /** New messages for open streams. It may be empty, with a new cursor (`refreshCursors`). */
  | { readonly type: 'push'; readonly subscribers: readonly Subscriber[]; readonly answer: Answer }
  /** The subscriber has all messages, and its stream is open at this cursor. */
  | {
      readonly type: 'subscribed'
      readonly subscriber: Subscriber
      readonly cursor: string
      readonly channels: readonly string[]
    }
  /** The stream reads missed messages first. Keep these `channels`, as for `subscribed`: the core shares them. */
  | { readonly type: 'catching_up'; readonly subscriber: Subscriber; readonly channels: readonly string[] }
  /**
   * The step has done all the work that it may do, so each of these subscribers must poll again when its turn has come.
   * A waiting poll continues from `cursor`, if there is one. Until then it receives nothing.
   */
  | { readonly type: 'deferred'; readonly subscribers: readonly Subscriber[]; readonly cursor?: string }
  /** The poll was refused. */
  | ({ readonly type: 'refuse'; readonly subscriber: Subscriber } & Refusal)
  | { readonly type: 'published'; readonly publisher: Publisher; readonly outcome: Outcome }
  /** Connect to this peer, and keep trying until `forget`. */
  | { readonly type: 'dial'; readonly peer: NodeId; readonly address: string }
  /** Stop connecting to this peer: it has left, or was restarted. */
  | { readonly type: 'forget'; readonly peer: NodeId; readonly address: string }
  /** The peer breaks the protocol. Close its link with this code, and refuse it for a while. */
  | { readonly type: 'hangup'; readonly peer: NodeId; readonly code: number; readonly reason: string }
  | { readonly type: 'report'; readonly report: Report }
  /** A request to JetStream. */
  | { readonly type: 'log'; readonly request: LogRequest }

/** The status for `/cluster` and `carillon status`. */
export interface Status {
  readonly id: NodeId
  readonly name: string
  readonly ready: boolean
  /** Why it is not ready. */
  readonly unready?: string
  /** `frozen`: the view is changing. The node still serves polls. */
  readonly state: 'joining' | 'ready' | 'frozen' | 'draining'
  readonly view: { readonly id: string; readonly members: readonly string[] }
  readonly members: readonly MemberStatus[]
  /** Addresses that answer and refuse this node. */
  readonly refusals?: readonly DialRefusal[]
  /** Faults of the configuration, in plain words with a remedy. */
  readonly warnings?: readonly string[]
  /** Describes a skew of the subscribers that has lasted. */
  readonly skew?: string
  /** How far this machine's clock is ahead of most others, if that is too much. Negative if it is behind. */
  readonly clockAheadSeconds?: number
  readonly counters: { readonly [name: string]: number }
  readonly gauges: { readonly [name: string]: number }
  /** In milliseconds: from a publish to its result, and from the acceptance of a message to its delivery here. */
  readonly times: { readonly publish: HistogramData; readonly delivery: HistogramData }
  /** The log of this node. */
  readonly log: LogStatus
  /** All observers of the cluster. An observer names itself first. */
  readonly observers?: readonly (Omit<ObserverState, 'info'> & Partial<NodeInfo>)[]
  /** Of observers. */
  readonly observer?: ObserverStatus
  /** The processes that serve the clients of this node (`--workers`). */
  readonly workers?: readonly WorkerStatus[]
  /** Databases of trytond that this node listens to. */
  readonly feeds?: readonly FeedStatus[]
  /** True if client connections use undocumented functions of Node.js; see `--standard-sockets`. */
  readonly nodeInternals?: boolean
}

export interface WorkerStatus {
  readonly name: string
  readonly pid: number
  readonly ready: boolean
  readonly connections: number
  /** Messages that its clients received. */
  readonly delivered: number
}

/** How far an observer is. */
export interface ObserverStatus {
  /** Name of the node that it follows; empty if there is none. */
  readonly source: string
  /** It has everything that the source has committed. */
  readonly isCaughtUp: boolean
  /** Milliseconds since it last had everything, if it ever had. */
  readonly behindMs?: number
}

/** `mesh`: the log that the nodes keep themselves. */
export type LogStatus = { readonly kind: 'mesh' } | StreamsStatus

/** JetStream, with one stream for each database. */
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
  /** The last message that this node has read, and how many are known to follow. */
  readonly committed: number
  readonly lag: number
}

/** A database of trytond that this node listens to. */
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
  /** Failed or lost connections, and the last reason. */
  readonly losses: number
  readonly lastLoss?: string
}

/** A node as another one sees it. The fields of `NodeInfo` are missing where they are unknown. */
export interface MemberStatus extends KnownMember, Partial<NodeInfo> {
  readonly self: boolean
  /**
   * `suspect`: silent lately. `down`: its address refuses connections. `left`: it has stopped cleanly, which is no
   * fault. `apart`: in another view.
   */
  readonly state: 'alive' | 'suspect' | 'down' | 'left' | 'apart'
  readonly ready: boolean
  readonly inView: boolean
  /** Messages of this node that it has not confirmed yet. */
  readonly lag: number
  /** Milliseconds since the last sign of life, direct or through others. */
  readonly heardMs: number
  /** Living nodes that it does not hear over its own links. */
  readonly unheard: readonly NodeId[]
}

/** What a member always says of itself. */
export const ownStatus = { self: true, state: 'alive', inView: true, lag: 0, heardMs: 0, unheard: [] } as const

/** What a node says of itself until its first input `info`. */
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
  /** Number of all channels with messages. */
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
  /** Messages per second, lately. */
  readonly rate: number
  /** Subscribers on this node. */
  readonly subscribers: number
  /** Time since the newest message was accepted. */
  readonly quietMs?: number
}

/**
 * A distribution. Each count is for values above the previous bound and up to its own. The last count has no upper
 * bound.
 */
export interface HistogramData {
  readonly bounds: readonly number[]
  readonly counts: readonly number[]
  readonly sum: number
}
