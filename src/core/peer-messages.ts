// The messages that nodes send each other, as the core sees them. `backend/wire/codec.ts` encodes them for the network.
//
// Members exchange heartbeats, batches of records, the five steps of a view change, and streams of missing records.
// Observers exchange the messages in the second half of this file with their source, the node that they follow. The
// protocol tolerates the loss of any message, because each message is retransmitted until it has had its effect.
import type { Outcome } from './errors.js'
import type { NodeId } from './log/node-id.js'
import type { Block, LogEnd, Owned, StampedBlock } from './log/record.js'

/**
 * Identifies a view, which is an agreed list of the cluster's members. Views are ordered by `ballot`, and then by
 * `proposer`. A node starts in a view of its own, with ballot 0 and itself as the proposer.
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
  /** The cluster's clock, which all members keep synchronized and from which Lamport times are derived. */
  readonly clusterMs: number
}

/** The id and name of one incarnation of a node. A restart keeps the name and changes the id. */
export type NamedNode = Pick<KnownMember, 'id' | 'name'>

export interface RosterNode extends NamedNode {
  /**
   * How long the node had been silent when the roster was made. Members that start later continue this count, so that
   * restarts do not postpone `--dead-node-timeout`.
   */
  readonly silentMs: number
}

/**
 * The nodes that may vote on membership changes when `--quorum` is set: the latest incarnation of every node that was
 * admitted to the cluster, and has neither left nor been removed. Each view has a roster, which a node adopts as soon
 * as it holds all messages that the view starts with.
 */
export interface Roster {
  /** The node that proposed the cluster's first membership. It tells apart clusters that were started separately. */
  readonly founder: NodeId
  /** The voting nodes. The list is empty at a node that has just started, and if `--quorum` is not set. */
  readonly nodes: readonly RosterNode[]
  /**
   * True if acknowledged messages may have been lost, and subscribers have not been told yet. They are told with a gap
   * event when the next view is installed.
   */
  readonly hasLoss: boolean
}

/**
 * Statistics that a node shares with the other nodes, for status pages and load balancing. The core only passes them
 * on, and reads no field except `removed`.
 */
export interface NodeInfo {
  readonly version: string
  readonly uptime_seconds: number
  /** The number of client connections that wait for messages, at the node and its workers. */
  readonly subscribers: number
  /** How many of the node's subscribers are long polls. */
  readonly polls: number
  /** An estimate of how many more subscribers the node would accept. At 0, the node is full. */
  readonly capacity: number
  /** The number of processes that serve clients. The node's fair share of all subscribers is proportional to it. */
  readonly processes: number
  /**
   * The weight by which clients choose a node. It equals `processes`, or is 0 if the node is full or is out of rotation
   * because of an auth configuration mismatch.
   */
  readonly weight: number
  /** The recent rates of messages that the node has accepted from publishers, and has sent to subscribers. */
  readonly published_per_second: number
  readonly delivered_per_second: number
  /**
   * A human-readable description of how far the node is behind, while it is catching up in order to become ready.
   * Otherwise empty.
   */
  readonly catch_up: string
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
  /**
   * For each origin (a node that has accepted messages), the last sequence number that this node holds. It includes
   * records that were fetched for a view change and are not in the log yet.
   */
  readonly have: readonly LogEnd[]
  /** True while this node has left its view, and is copying the messages of another view in order to join that view. */
  readonly isLagging: boolean
  /**
   * The nodes outside this node's view with which this node has nearly caught up, so that a view change could copy the
   * remaining records.
   */
  readonly currentWith: readonly NodeId[]
  readonly roster: Roster
  readonly info: NodeInfo
  /** The observers that follow this node, directly or through other observers. */
  readonly observers: readonly ObserverState[]
  readonly clocks: ClockTimes
}

/**
 * A floor: `channel` has evicted its messages from one origin node up to sequence number `seq`. A subscriber
 * whose cursor is below the floor is told that it has missed messages.
 */
export interface Floor {
  readonly tenant: string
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
 * Carries the sender's new records, starting at sequence number `first`. `ackVector` is the acknowledgement: for each
 * member of the view, the last sequence number that the sender holds of that member's log.
 */
export interface RecordBatch {
  readonly type: 'batch'
  readonly view: ViewId
  readonly ackVector: readonly number[]
  readonly first: number
  readonly records: readonly StampedBlock[]
}

/**
 * View change, step 1: the proposer asks the nodes in `members` (sorted by id) to stop accepting publishes, and to
 * report which records they hold.
 */
export interface Propose {
  readonly type: 'propose'
  readonly id: ViewId
  readonly members: readonly NodeId[]
}

/**
 * Rejects a proposed view. If `ballot` is higher than the proposal's, the sender has already promised to join a view
 * with that higher ballot. Otherwise the sender is not willing to join the proposed view at present.
 */
export interface Nack {
  readonly type: 'nack'
  readonly id: ViewId
  readonly ballot: number
}

/**
 * View change, step 2: a member replies to the proposer with how much of each node's log it holds, its Lamport time,
 * and which dead nodes' logs it is ready to discard.
 */
export interface State {
  readonly type: 'state'
  readonly id: ViewId
  /** The view that the sender installed last. */
  readonly view: ViewId
  /** True if the sender has left its last installed view, and may since have committed records of another view. */
  readonly hasSteppedOut: boolean
  readonly have: readonly LogEnd[]
  /** For each log in `have`, the sequence number up to which the sender has committed it. */
  readonly committed: readonly number[]
  readonly time: number
  readonly ready: boolean
  /**
   * The dead nodes whose logs the sender is ready to discard. Each is paired with the Lamport time of its last record,
   * not with a sequence number.
   */
  readonly expired: readonly LogEnd[]
  /** The Lamport time of the newest record in any dead node's log that the sender has discarded. */
  readonly horizon: number
  /** See `OrderedLog.lossHorizon`. */
  readonly lossHorizon: number
  /**
   * The nodes whose logs the sender has discarded, each with its last sequence number. A node that was only cut off may
   * have returned since.
   */
  readonly forgotten: readonly LogEnd[]
  /**
   * The last view for which the sender held all required records (the view's `target`). The fields `closed` and
   * `roster` belong to that view.
   */
  readonly accepted: ViewId
  readonly closed: readonly ClosedLog[]
  readonly roster: Roster
}

/**
 * Says that a quorum of the cluster has continued without the records of node `origin` that come after `seq`. No member
 * of `view`, or of an earlier view, can have committed those records.
 */
export interface ClosedLog {
  readonly origin: NodeId
  readonly seq: number
  readonly view: ViewId
}

/**
 * View change, step 3: the proposer announces which records every member must hold before the view begins (`target`),
 * and from which members to fetch them.
 */
export interface Sync {
  readonly type: 'sync'
  readonly id: ViewId
  readonly members: readonly NodeId[]
  readonly target: readonly LogEnd[]
  /** For each log in `target`, a member that holds all required records of that log. */
  readonly holders: readonly NodeId[]
  /**
   * For each log in `target`, the highest sequence number that any member has committed. `deciders` names those
   * members.
   */
  readonly decided: readonly number[]
  readonly deciders: readonly NodeId[]
  /**
   * For each of `members`, the view whose order the member's committed records follow. A member that has left its view
   * follows no other member's order, and is listed with the view in which it started.
   */
  readonly views: readonly ViewId[]
  readonly time: number
  readonly ready: boolean
  /** The dead nodes whose logs all members discard when this view begins, each with its last sequence number. */
  readonly forget: readonly LogEnd[]
  /**
   * The Lamport time of the newest record in any discarded log. A cursor older than this may have missed messages of
   * which no node has any trace.
   */
  readonly horizon: number
  /** See `OrderedLog.lossHorizon`. */
  readonly lossHorizon: number
  /**
   * The nodes in `target` whose logs some member had already discarded, each with the last discarded sequence number.
   * All members discard those logs up to that number.
   */
  readonly returned: readonly LogEnd[]
  /**
   * The last sequence number of each dead node's log. Joining nodes need these numbers, because they did not see the
   * view changes that determined them.
   */
  readonly ends: readonly DeadEnd[]
  /**
   * Used only with `--quorum`: the sequence numbers at which a quorum has closed the logs of absent nodes. Later
   * records in those logs are dropped, unless some member has committed them.
   */
  readonly closed: readonly ClosedLog[]
  readonly roster: Roster
}

/** View change, step 4: a member tells the proposer that it now holds all records that `Sync.target` requires. */
export interface Synced {
  readonly type: 'synced'
  readonly id: ViewId
}

/** View change, step 5: the proposer announces that every member holds the required records, so the new view begins. */
export interface Install {
  readonly type: 'install'
  readonly id: ViewId
}

/**
 * Requests a stream of pages with the records that the sender is missing, and acknowledges the pages that have arrived.
 * This message is sent after each page, and is retransmitted while no page arrives.
 */
export interface Fetch {
  readonly type: 'fetch'
  /** The sender's serial number for this stream. A stream with a higher number replaces the previous one. */
  readonly stream: number
  /** The `number` of the last page that the sender has received and applied, or 0 before the first page. */
  readonly taken: number
  /**
   * Why the sender is fetching records:
   * - `join`: a member catches up before a view change.
   * - `sync`: a member copies the remaining records during a view change.
   * - `follow`: an observer catches up, and then receives `Following` and every later commit.
   */
  readonly purpose: 'join' | 'sync' | 'follow'
  /**
   * For each log, the sequence number after which the stream begins. Like `until`, this field is sent only while
   * `taken` is 0.
   */
  readonly have: readonly LogEnd[]
  /**
   * The logs to send, each with the last sequence number to send, whether the records are committed or not. If the list
   * is empty, the stream carries all committed records of all logs, and continues with records that are committed
   * later.
   */
  readonly until: readonly LogEnd[]
}

/** The next records of a catch-up stream. Each page continues the previous page in Lamport order, across all logs. */
export interface Page {
  readonly type: 'page'
  readonly stream: number
  /** The page's serial number, counted across all pages that the sender has ever sent. */
  readonly number: number
  /**
   * The `number` of the previous page of this stream, or 0 in the first page. The receiver uses this field to detect a
   * lost page.
   */
  readonly previous: number
  /** How many sequence numbers remain to be sent in this stream. */
  readonly remaining: number
  /**
   * True if, with this page, the sender has sent every record and every floor that it currently has for this stream.
   */
  readonly isComplete: boolean
  readonly parts: readonly PagePart[]
}

/**
 * The records of one origin whose sequence numbers are above `after` and at most `to`. Records that are missing from
 * that range were evicted.
 */
export interface PagePart {
  readonly origin: NodeId
  /**
   * The sequence number that the stream had reached at its last complete page. `floors` and `lost` describe the
   * evictions after this number.
   */
  readonly since: number
  readonly after: number
  readonly to: number
  /** The Lamport time of the record with the number `to`, even if that record is evicted. */
  readonly time: number
  /**
   * Records up to this sequence number may have been evicted from any channel. Until a page is complete, the value also
   * covers the evictions whose `floors` are still to come.
   */
  readonly lost: number
  readonly floors: readonly Floor[]
  readonly records: readonly StampedBlock[]
}

/** Announces that the sender is stopping, so that the members exclude it without waiting for a timeout. */
export interface Leave {
  readonly type: 'leave'
  /** The last view that the sender has promised to join. The sender accepts no further proposals. */
  readonly promised: ViewId
}

/**
 * Asks a directly linked peer to forward `message` to the node `to`, which treats the message as if `from` had sent it
 * directly. A message is relayed at most once.
 */
export interface Relay {
  readonly type: 'relay'
  readonly from: NodeId
  readonly to: NodeId
  readonly message: Direct
}

export type Direct = Heartbeat | RecordBatch | Propose | Nack | State | Sync | Synced | Install | Fetch | Page | Leave
/** Any message that one member sends to another after their handshake. */
export type MemberMessage = Direct | Relay
/** Any message between two nodes, including those between an observer and its source. */
export type PeerMessage = MemberMessage | ObserverMessage

/**
 * An operator's query to all nodes and workers, or one reply to such a query. The core never sees these messages: see
 * `admin/inspect/surveys.ts`.
 */
export interface Survey {
  readonly type: 'survey'
  readonly asker: NodeId
  readonly number: number
  readonly isReply: boolean
  /** The query or the reply, as JSON. */
  readonly text: string
}

/** Anything that a link between two nodes carries after its handshake. */
export type LinkMessage = PeerMessage | Survey

/** Sent by an observer to its source, to ask the source to stop sending commits. */
export interface Unfollow {
  readonly type: 'unfollow'
}

/**
 * A member's heartbeat, which observers pass on to their own followers. It proves that a chain of observers still ends
 * at a member.
 */
export interface MemberHeartbeat {
  readonly member: NodeId
  /** Increases with every heartbeat that the member sends. */
  readonly counter: number
}

/**
 * The last sequence number (`seq`) in the log of a dead node. `after` says how long each member's own log was when that
 * member had committed all of the dead node's records. See `Tombstones`.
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

/** The clock readings that a node sends to the observers that follow it, in milliseconds since 1970. */
export interface SourceClocks {
  /** The current time of the cluster's clock. */
  readonly clusterMs: number
  /**
   * When the sender's current view (cluster membership) began, measured by whichever node's clock is furthest behind.
   */
  readonly viewSinceMs: number
  /** The current time on whichever node's clock is furthest ahead. */
  readonly latestMs: number
}

/**
 * Ends the stream of pages to an observer. It comes after the first complete page, so the observer now has everything
 * that the sender has committed.
 */
export interface Following {
  readonly type: 'following'
  readonly stream: number
  readonly memberHeartbeat: MemberHeartbeat
  /** The sequence number up to which the source has committed each origin. */
  readonly committed: readonly LogEnd[]
  /**
   * For each origin in `committed`, the sequence number up to which records may have been evicted without any
   * per-channel record of the eviction. See `OriginLog.evictedUpTo`.
   */
  readonly lost: readonly number[]
  /** The Lamport time of the latest record that the source has committed. */
  readonly time: number
  readonly forgotten: readonly LogEnd[]
  readonly horizon: number
  /** See `OrderedLog.lossHorizon`. */
  readonly lossHorizon: number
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
 * The response to a ping. The response queues behind all records that were sent before it, so the round-trip time shows
 * how far the observer lags.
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
  readonly records: readonly StampedBlock[]
}

/**
 * Sent by a source to its observers: these records were committed, in this order. Without records, it serves as a
 * heartbeat.
 */
export interface Committed {
  readonly type: 'committed'
  readonly memberHeartbeat: MemberHeartbeat
  /**
   * The sequence number up to which each origin was committed before the first record in `runs`. From it, observers
   * compute the same message ids as the members.
   */
  readonly before: readonly LogEnd[]
  readonly runs: readonly CommittedRun[]
}

/**
 * Tells an observer that the sender has stopped sending it commits. If `ready` is true, the observer opens a new
 * stream from the same node. Otherwise it chooses another node to follow.
 */
export interface Unfollowed {
  readonly type: 'unfollowed'
  readonly ready: boolean
}

/**
 * Identifies a forwarded publish by the observer that received it from a client, and the serial number that the
 * observer assigned to it.
 */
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
  readonly minReplicas: number
  readonly messages: readonly Owned<Block>[]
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

/** Any message between an observer and its source, except `Fetch` and `Page`, which members use too. */
export type ObserverMessage =
  | Observers
  | PeerDirectory
  | Ping
  | Pong
  | Unfollow
  | Following
  | Committed
  | Unfollowed
  | Forward
  | Forwarded

const types: ReadonlySet<PeerMessage['type']> = new Set<ObserverMessage['type']>([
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
