// The messages that nodes send each other, as the core sees them. `backend/wire/codec.ts` encodes them for the network.
//
// Members exchange heartbeats, batches of records, the five steps of a view change, and requests for missing records.
// Observers exchange the messages in the second half of this file with their source, the node that they follow. The
// protocol tolerates the loss of any message, because each one is repeated until it has had its effect.
import type { Outcome } from './errors.js'
import type { NodeId } from './log/node-id.js'
import type { BorrowedRecord, LogEnd, OwnedMessage, Record, ReplicatedRecord } from './log/record.js'

/**
 * Identifies a view. A higher ballot is newer, and equal ballots are ordered by their proposer. A node starts alone, in
 * the view with ballot 0 and its own id.
 */
export interface ViewId {
  readonly ballot: number
  readonly proposer: NodeId
}

export const sameView = (a: ViewId, b: ViewId): boolean => a.ballot === b.ballot && a.proposer === b.proposer

/** Compares two view ids by ballot, and then by proposer. The result is negative if `a` is older. */
export const compareViews = (a: ViewId, b: ViewId): number =>
  a.ballot - b.ballot || (a.proposer < b.proposer ? -1 : a.proposer > b.proposer ? 1 : 0)

export const viewText = (id: ViewId): string => `${id.ballot}.${id.proposer}`

export interface View {
  readonly id: ViewId
  readonly members: readonly NodeId[]
}

/** The two clocks of a node, in milliseconds since 1970. */
export interface ClockTimes {
  readonly wallMs: number
  /** The cluster's clock, which all members keep in step and from which Lamport times are drawn. */
  readonly clusterMs: number
}

/** One incarnation of a node: a restart keeps the name and changes the id. */
export type NamedNode = Pick<KnownMember, 'id' | 'name'>

/**
 * The nodes that have a vote under `--min-members`: the latest incarnation of every node that was admitted to a view
 * and has not left or been removed. A node adopts the roster of a view as soon as it holds that view's messages.
 */
export interface Roster {
  /** The proposer of the cluster's first view. Clusters that were founded separately have different founders. */
  readonly founder: NodeId
  /** Empty at a node that has just started, and without `--min-members`. */
  readonly nodes: readonly NamedNode[]
  /** True if acknowledged messages may be lost, and no view has been installed yet that reports the gap. */
  readonly hasLoss: boolean
}

/** What a node tells the others for operators and for load balancing. The core only passes it on, except `removed`. */
export interface NodeInfo {
  readonly version: string
  readonly uptimeSeconds: number
  /** The number of client connections that wait for messages, at the node and its workers. */
  readonly subscribers: number
  /** The number of processes that serve clients. The node's fair share of all subscribers is proportional to it. */
  readonly weight: number
  /** The recent rates of messages that the node has accepted from publishers, and has sent to subscribers. */
  readonly publishedPerSecond: number
  readonly deliveredPerSecond: number
  /** A short digest of each setting that must be equal on all nodes. See `config/shared-settings.ts`. */
  readonly settings: readonly number[]
  /** The crashed nodes that an operator has recently removed at this node, so that all other nodes forget them too. */
  readonly removed: readonly NodeId[]
}

/**
 * The state of a node as it describes itself in heartbeats. Other nodes pass it on by gossip, and a higher `counter`
 * marks the newer state.
 */
export interface MemberState extends KnownMember {
  readonly counter: number
  readonly ready: boolean
  readonly leaving: boolean
  readonly view: ViewId
  readonly members: readonly NodeId[]
  /** The nodes from which this node has received a message on a direct link within the suspect timeout. */
  readonly hears: readonly NodeId[]
  /** How far this node holds the log of each origin, including records that it has fetched for a view change. */
  readonly have: readonly LogEnd[]
  readonly roster: Roster
  readonly info: NodeInfo
  /** The observers that follow this node, directly or through other observers. */
  readonly observers: readonly ObserverState[]
  readonly clocks: ClockTimes
}

/** An eviction mark: `channel` has evicted all messages of one origin up to `seq`. A cursor below it receives a gap. */
export interface Floor {
  readonly database: string
  readonly channel: string
  readonly seq: number
}

/**
 * Sent to all linked peers at a fixed interval. It carries the sender's state, and sometimes the states of all nodes
 * that the sender knows.
 */
export interface Heartbeat {
  readonly type: 'heartbeat'
  readonly states: readonly MemberState[]
}

/**
 * The sender's new records, starting at sequence number `first`. `row` confirms how far the sender holds the log of
 * each member of the view.
 */
export interface RecordBatch {
  readonly type: 'batch'
  readonly view: ViewId
  readonly row: readonly number[]
  readonly first: number
  readonly records: readonly BorrowedRecord[]
}

/**
 * View change, step 1: the proposer asks these members to stop accepting messages and to report what they hold. The ids
 * ascend.
 */
export interface Propose {
  readonly type: 'propose'
  readonly id: ViewId
  readonly members: readonly NodeId[]
}

/**
 * Rejects a proposal. If `ballot` is higher than the proposal's, the sender has promised that one. Otherwise it does
 * not want this view now.
 */
export interface Nack {
  readonly type: 'nack'
  readonly id: ViewId
  readonly ballot: number
}

/**
 * View change, step 2: a member reports how far it holds each log, its Lamport time, and the dead origins that it could
 * forget.
 */
export interface State {
  readonly type: 'state'
  readonly id: ViewId
  /** The view that the sender installed last. */
  readonly view: ViewId
  readonly have: readonly LogEnd[]
  /** For each log in `have`, the sequence number up to which the sender has committed it. */
  readonly committed: readonly number[]
  readonly time: number
  readonly ready: boolean
  /**
   * The dead origins that the sender could forget. Here the number is the Lamport time of each origin's last record.
   */
  readonly expired: readonly LogEnd[]
  /** The latest Lamport time of any origin that the sender has forgotten. */
  readonly horizon: number
  /**
   * The origins that the sender has forgotten, each with its last sequence number. Some of them may have returned
   * since.
   */
  readonly forgotten: readonly LogEnd[]
  /** The last view whose target the sender has held. `closed` and `roster` are those of that view. */
  readonly accepted: ViewId
  readonly closed: readonly ClosedLog[]
  readonly roster: Roster
}

/**
 * Records that the majority has gone on without the records of `origin` after `seq`. No member of `view`, or of an
 * earlier view, can have committed them.
 */
export interface ClosedLog {
  readonly origin: NodeId
  readonly seq: number
  readonly view: ViewId
}

/**
 * View change, step 3: the proposer announces what every member must hold before the view begins, and where to fetch
 * it.
 */
export interface Sync {
  readonly type: 'sync'
  readonly id: ViewId
  readonly members: readonly NodeId[]
  readonly target: readonly LogEnd[]
  /** For each log in `target`, a member that holds it up to the target. */
  readonly holders: readonly NodeId[]
  /**
   * For each log in `target`, the highest sequence number that any member has committed. `deciders` names those
   * members.
   */
  readonly decided: readonly number[]
  readonly deciders: readonly NodeId[]
  /** For each of `members`, the view that it installed last. */
  readonly views: readonly ViewId[]
  readonly time: number
  readonly ready: boolean
  /** The dead origins that all members forget with this view, each with its last sequence number. */
  readonly forget: readonly LogEnd[]
  /** The latest Lamport time of any forgotten origin. Older cursors may have missed messages that no node remembers. */
  readonly horizon: number
  /**
   * Origins in the target that some member had already forgotten, each with the last forgotten number. All members
   * forget that part.
   */
  readonly returned: readonly LogEnd[]
  /** Where the logs of dead origins end. Joining nodes need this, because they have not seen the earlier views. */
  readonly ends: readonly DeadEnd[]
  /** Used only with `--min-members`: records beyond these ends are dropped, unless some member has committed them. */
  readonly closed: readonly ClosedLog[]
  readonly roster: Roster
}

/** View change, step 4: a member tells the proposer that it holds the whole target. */
export interface Synced {
  readonly type: 'synced'
  readonly id: ViewId
}

/** View change, step 5: the proposer tells all members that everyone holds the target, and the view begins. */
export interface Install {
  readonly type: 'install'
  readonly id: ViewId
}

/** Asks a node for the records of these origins whose sequence numbers are above `after` and at most `to`. */
export interface FetchRequest {
  readonly type: 'want'
  readonly wants: readonly { readonly origin: NodeId; readonly after: number; readonly to: number }[]
}

/**
 * The records of one origin whose numbers are above `after` and at most `to`. A missing record was evicted, as `floors`
 * or `lost` say.
 */
export interface FetchResponse {
  readonly type: 'copies'
  readonly origin: NodeId
  readonly after: number
  readonly to: number
  /** The Lamport time of the record with the number `to`, even if that record is evicted. */
  readonly time: number
  readonly records: readonly ReplicatedRecord[]
  readonly floors: readonly Floor[]
  /** Records up to this sequence number may have been evicted from any channel, without a floor that says so. */
  readonly lost: number
  /** True in the last frame of a response. The sender may have further records, which need a new request. */
  readonly last: boolean
}

/** Announces that the sender is stopping, so that the members exclude it without waiting for a timeout. */
export interface Leave {
  readonly type: 'leave'
  /** The last view that the sender has promised to join. It accepts no further proposal. */
  readonly promised: ViewId
}

/**
 * Asks a neighbour to pass `message` on to the node `to`, which treats it as if `from` had sent it directly. It travels
 * one hop at most.
 */
export interface Relay {
  readonly type: 'relay'
  readonly from: NodeId
  readonly to: NodeId
  readonly message: Direct
}

export type Direct =
  | Heartbeat
  | RecordBatch
  | Propose
  | Nack
  | State
  | Sync
  | Synced
  | Install
  | FetchRequest
  | FetchResponse
  | Leave
/** Any message that one member sends to another after their handshake. */
export type MemberMessage = Direct | Relay
/** Any message between two nodes, including those between an observer and its source. */
export type PeerMessage = MemberMessage | ObserverMessage

/** Sent by an observer to its source: asks for the committed records beyond `have`, and then for every later commit. */
export interface Follow {
  readonly type: 'follow'
  /**
   * Numbers the request. The source repeats it in `Following`, so that the observer can ignore answers to earlier
   * requests.
   */
  readonly number: number
  readonly have: readonly LogEnd[]
}

/** Sent by an observer to its source: asks it to send no further commits. */
export interface Unfollow {
  readonly type: 'unfollow'
}

/**
 * A member's sign of life, which observers pass on to their own followers. It proves that a chain of observers still
 * ends at a member.
 */
export interface Pulse {
  readonly member: NodeId
  /** Increases with every pulse that the member sends. */
  readonly counter: number
}

/**
 * Where the log of a dead origin ends. `after` has the ends of the members' own logs when they had committed all of it.
 * See `Tombstones`.
 */
export interface DeadEnd {
  readonly id: NodeId
  readonly seq: number
  readonly after: readonly LogEnd[]
}

/** The identity of a node, and the addresses at which it can be reached. */
export interface KnownMember {
  readonly id: NodeId
  readonly name: string
  /** The `host:port` at which other nodes connect to this node. */
  readonly address: string
  /** The base URL at which clients reach this node. */
  readonly url: string
}

export const knownMember = (id: NodeId, { name, address, url }: Omit<KnownMember, 'id'>): KnownMember => ({
  id,
  name,
  address,
  url,
})

/** The clocks that a source reports to its observers, in milliseconds since 1970. */
export interface SourceClocks {
  /** The current time of the cluster's clock. */
  readonly clusterMs: number
  /** When the source's view began, by the earliest clock of all nodes. */
  readonly viewSinceMs: number
  /** The latest time that the clock of any node shows. */
  readonly latestMs: number
}

/**
 * Sent by a source to end its answer to `Follow`. With the copies before this message, the observer has all that the
 * source has committed.
 */
export interface Following {
  readonly type: 'following'
  readonly number: number
  readonly pulse: Pulse
  /** The sequence number up to which the source has committed each origin. */
  readonly committed: readonly LogEnd[]
  /**
   * For each origin in `committed`, the number up to which records may be evicted without a floor. See
   * `OriginLog.evictedUpTo`.
   */
  readonly lost: readonly number[]
  /** The Lamport time of the latest record that the source has committed. */
  readonly time: number
  readonly forgotten: readonly LogEnd[]
  readonly horizon: number
  readonly deadEnds: readonly DeadEnd[]
  readonly clocks: SourceClocks
  readonly members: readonly KnownMember[]
  /** How many milliseconds the source lags behind the members. It is 0 for a member. */
  readonly behindMs: number
}

/**
 * Sent by an observer to each node that it could follow, to measure its lag. `sentMs` is a time of the observer's own
 * clock.
 */
export interface Ping {
  readonly type: 'ping'
  readonly sentMs: number
}

/**
 * The answer to a ping. It queues behind all records that were sent before it, so its round trip shows how far the
 * observer lags.
 */
export interface Pong {
  readonly type: 'pong'
  readonly sentMs: number
  /** How many milliseconds the sender lags behind the members. It is 0 for a member. */
  readonly behindMs: number
  /** True if the sender is currently the source of this observer, and sends it every commit. */
  readonly isFollowed: boolean
  /**
   * How suitable the sender is as a source: 0 if it is not ready, higher for a larger view, and higher for a member
   * than for an observer.
   */
  readonly rank: number
}

/** Consecutive records of one origin that were committed without another origin's record between them. */
export interface CommittedRun {
  readonly origin: NodeId
  readonly first: number
  readonly records: readonly Record[]
}

/**
 * Sent by a source to its observers: these records were committed, in this order. Without records, it serves as a
 * heartbeat.
 */
export interface Committed {
  readonly type: 'committed'
  readonly pulse: Pulse
  /**
   * The member's committed position before the first of these records. Observers compute the same message ids from it.
   */
  readonly before: readonly LogEnd[]
  readonly runs: readonly CommittedRun[]
}

/**
 * Sent by a source when it stops sending commits. If it is still `ready`, the observer follows it anew, and otherwise
 * it chooses another node.
 */
export interface Unfollowed {
  readonly type: 'unfollowed'
  readonly ready: boolean
}

/** Identifies a forwarded publish by the observer that took it from a client, and that observer's number for it. */
export interface ForwardId {
  readonly observer: NodeId
  readonly number: number
}

/** Sent by an observer to its source: a client's publish, which only a member can append to the log. */
export interface Forward extends ForwardId {
  readonly type: 'forward'
  /** The milliseconds that have passed since the observer received this publish from its client. */
  readonly ageMs: number
  readonly ack: 'all' | 'local'
  readonly minCopies: number
  readonly messages: readonly OwnedMessage[]
  /** True if the publish is split over several frames, and this frame is not the last. */
  readonly more: boolean
}

/** Sent by a source to an observer: the outcome of a publish that the observer has forwarded. */
export interface Forwarded extends ForwardId {
  readonly type: 'forwarded'
  readonly outcome: Outcome
}

/** The state with which an observer describes itself, for the cluster's status and for load balancing. */
export interface ObserverState extends Omit<KnownMember, 'address'> {
  readonly ready: boolean
  readonly info: NodeInfo
}

/** Sent by an observer to its source once a second: its own state, and the states of the observers that follow it. */
export interface Observers {
  readonly type: 'observers'
  readonly observers: readonly ObserverState[]
}

/** The source's reply to `Observers`: all observers of the cluster, so that they can compare their load. */
export interface PeerDirectory {
  readonly type: 'directory'
  readonly observers: readonly ObserverState[]
}

/** Any message between an observer and its source, except `FetchResponse`, which members use too. */
export type ObserverMessage =
  | Observers
  | PeerDirectory
  | Ping
  | Pong
  | Follow
  | Unfollow
  | Following
  | Committed
  | Unfollowed
  | Forward
  | Forwarded

const types: ReadonlySet<PeerMessage['type']> = new Set<ObserverMessage['type']>([
  'follow',
  'unfollow',
  'following',
  'committed',
  'unfollowed',
  'forward',
  'forwarded',
  'observers',
  'directory',
  'ping',
  'pong',
])

export const isOfObserver = (message: PeerMessage): message is ObserverMessage => types.has(message.type)
