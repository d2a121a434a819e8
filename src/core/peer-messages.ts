// The messages that nodes send each other, as the core sees them. `server/cluster/wire/codec.ts` encodes them for the
// network.
//
// Members exchange heartbeats, batches of records, the five steps of a view change, and transfers of missing records.
// Observers exchange the messages in the second half of this file with their source, the node that they follow. The
// protocol tolerates the loss of any message, because each message is retransmitted until it has had its effect.
// Only ephemeral messages are sent once.
import type { ByteString } from '../shared/byte-string.js'
import type { Outcome } from '../shared/errors.js'
import type { NodeId } from './log/node-id.js'
import type { Block, LogEnd, Owned, Retirement, StampedBlock } from './log/record.js'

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
export const compareViews = (a: ViewId, b: ViewId): number => {
  if (a.ballot !== b.ballot) return a.ballot - b.ballot
  if (a.proposer === b.proposer) return 0
  return a.proposer < b.proposer ? -1 : 1
}

export const laterView = (a: ViewId, b: ViewId): ViewId => (compareViews(b, a) > 0 ? b : a)

export const viewText = (id: ViewId): string => `${id.ballot}.${id.proposer}`

export interface View {
  readonly id: ViewId
  readonly members: readonly NodeId[]
}

/** Identifies one order of messages. It has the form of a node id, so older ones sort first. See `core/mesh/history.ts`. */
export type HistoryId = NodeId

/** The two clocks of a node, in milliseconds since 1970. */
export interface ClockTimes {
  readonly wallMs: number
  /** The cluster's clock, which all members keep synchronized and from which Lamport times are derived. */
  readonly clusterMs: number
}

/** The id and name of one incarnation of a node. A restart keeps the name and changes the id. */
export type NamedNode = Pick<KnownMember, 'id' | 'name'>

export interface RosterNode extends NamedNode {
  /** True if the node's name is new in the cluster, and no view with it is known to be installed yet. */
  readonly isNew: boolean
  /** True if the node was removed, and no view without it is known to be installed yet. */
  readonly isGone: boolean
}

/**
 * The nodes that may vote on membership changes. The list has the latest incarnation of every node that was admitted to
 * the cluster, and has neither left nor been removed. Each view has its own roster. A node adopts that roster as soon
 * as it holds all messages that the view starts with.
 */
export interface Roster {
  /** The history that the view continues or begins. */
  readonly history: HistoryId
  /** The view to which this roster belongs. */
  readonly view: ViewId
  /** The voting nodes. The list is empty until a node has accepted its first view. */
  readonly nodes: readonly RosterNode[]
  /**
   * True if acknowledged messages may have been lost, and subscribers have not been told yet. Subscribers receive a gap
   * event when the next view takes effect.
   */
  readonly hasLoss: boolean
}

/**
 * The settings that nodes compare, by name. Most values are short digests; the core reads only the numbers that are
 * named here. A setting that has no effect on a node is absent. See `server/config/shared-settings.ts`.
 */
export interface SharedSettings {
  readonly [name: string]: number
  readonly maxObserverLag?: number
  readonly suspectTimeoutMs?: number
}

/**
 * Statistics that a node shares with the other nodes, for status pages and load balancing. The core only passes them
 * on, and reads no field except `settings` and `removed`.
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
  readonly settings: SharedSettings
  /**
   * The crashed nodes that an operator has recently removed at this node, so that all other nodes forget them too. An
   * observer that stops lists itself.
   */
  readonly removed: readonly NodeId[]
}

/**
 * The state of a node as it describes itself in heartbeats. Other nodes pass it on by gossip, and a higher `counter`
 * marks the newer state.
 */
export interface MemberState extends KnownMember {
  readonly counter: number
  /** True if joining nodes may copy from this node. False while it is catching up itself, or is shutting down. */
  readonly ready: boolean
  readonly leaving: boolean
  /** The history to which this node's committed records belong. */
  readonly history: HistoryId
  /** True while this node is in a view in which it may serve clients. */
  readonly hasQuorum: boolean
  readonly view: ViewId
  readonly members: readonly NodeId[]
  /** The nodes from which this node has received a message on a direct link within the suspect timeout. */
  readonly receivesFrom: readonly NodeId[]
  /** True while this node is outside its view, and copies from the view that it wants to join. */
  readonly isLagging: boolean
  /** True if the node has too little memory for all presence records, and so should not be the presence leader. */
  readonly lacksRooms: boolean
  /**
   * True until all last values in this node's state file have been restored to the cluster. Members that start in the
   * meantime wait for those values before they serve clients.
   */
  readonly isRestoring: boolean
  /**
   * The node from which this node copies, if so few records remain that a view change can copy them. Otherwise the list
   * is empty.
   */
  readonly currentWith: readonly NodeId[]
  readonly roster: Roster
  /** The fewest members with which this node serves. */
  readonly minimum: number
  /** The nodes that have repeatedly stalled this node's commits. See `core/mesh/stalls.ts`. */
  readonly blamed: readonly NodeId[]
  readonly info: NodeInfo
  /** The observers that follow this node, directly or through other observers. */
  readonly observers: readonly ObserverState[]
  readonly clocks: ClockTimes
}

/** Says that messages of one origin were evicted up to `seq`. A subscriber whose cursor is below it receives a gap. */
export type Floor =
  | ChannelFloor
  /** A floor for all channels whose names share a prefix. See `PrefixFloors`. */
  | { readonly kind: 'prefix'; readonly prefix: string; readonly seq: number }
  /**
   * A floor for all channels that are not long-lived: the sender's `Floors.expired`. `fingerprint` identifies
   * the sender's retention rules (`RetentionRules.fingerprint`), which decide what is long-lived.
   */
  | { readonly kind: 'expired'; readonly fingerprint: string; readonly seq: number }

export interface ChannelFloor {
  readonly kind: 'channel'
  readonly tenant: string
  readonly channel: string
  readonly seq: number
  /** The id of the message that the channel has evicted last, if it is from this origin. */
  readonly id?: string | undefined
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
export interface Propose extends View {
  readonly type: 'propose'
  readonly history: HistoryId
}

/**
 * Rejects a proposed view. If this message's `ballot` is higher than the proposal's, the sender has already promised to
 * join a competing view with that ballot. Otherwise the sender is just not willing to join at present.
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
  /** The id of the last view that has taken effect at the sender. */
  readonly view: ViewId
  /** The roster of the last proposed view for which the sender has held all records. */
  readonly roster: Roster
  /** The latest view whose commits the sender has made or copied. */
  readonly committedIn: ViewId
  /** The highest sequence number that the sender has used in its own log. */
  readonly highestSeq: number
  readonly have: readonly LogEnd[]
  /**
   * For each node's log that `have` lists, the sequence number up to which the sender has committed that log's records.
   */
  readonly committed: readonly number[]
  readonly time: number
  /**
   * The dead nodes whose logs the sender is ready to discard. Each is paired with the Lamport time of its last record,
   * not with a sequence number.
   */
  readonly expired: readonly LogEnd[]
  /** The dead nodes that the sender already leaves out of cursors, and those that it proposes to leave out. */
  readonly retired: readonly Retirement[]
  /** The Lamport time of the newest record in any dead node's log that the sender has discarded. */
  readonly horizon: number
  /**
   * The Lamport time before which acknowledged messages may have been lost, because the cluster lost its quorum. See
   * `LamportOrderedLog.lossHorizon`.
   */
  readonly lossHorizon: number
  /**
   * The nodes that the sender has considered dead and whose logs it has discarded, each with the last discarded
   * sequence number. Such a node may only have been partitioned, and may have returned since.
   */
  readonly forgotten: readonly LogEnd[]
}

/** What a view change has decided about the log of the node `id`. */
export interface TargetLog {
  readonly id: NodeId
  /** The sequence number up to which every member must hold the log, and a member that does. */
  readonly to: number
  readonly holder: NodeId
  /** The highest sequence number that any member has committed, and that member. */
  readonly decided: number
  readonly decider: NodeId
}

/**
 * View change, step 3: the proposer announces which records every member must hold before the view begins (the target),
 * and from which members to fetch them.
 */
export interface Sync extends View {
  readonly type: 'sync'
  readonly logs: readonly TargetLog[]
  /** The latest view whose commits any member has. */
  readonly committedIn: ViewId
  /** Each member's `highestSeq`, after which its log continues. Unused numbers up to there are skipped. */
  readonly starts: readonly LogEnd[]
  readonly time: number
  /**
   * The dead nodes whose logs all members discard when the new membership takes effect, each with the last sequence
   * number of its log.
   */
  readonly forget: readonly LogEnd[]
  /**
   * The Lamport time of the newest record in the discarded logs of dead nodes. A subscriber whose cursor is older may
   * have missed messages from those logs, and no node can check that any more.
   */
  readonly horizon: number
  /**
   * The Lamport time before which acknowledged messages may have been lost, because the cluster lost its quorum. See
   * `LamportOrderedLog.lossHorizon`.
   */
  readonly lossHorizon: number
  /**
   * The nodes in `logs` that some member had considered dead, and whose logs that member had already discarded. Each
   * is listed with the last discarded sequence number, and all members discard that node's log up to this number.
   */
  readonly returned: readonly LogEnd[]
  /**
   * The last sequence number of each dead node's log. The members agreed on these numbers during earlier membership
   * changes, which a joining node has not seen, so it must be told the numbers.
   */
  readonly ends: readonly DeadEnd[]
  /**
   * The dead nodes that cursors no longer list. An entry whose `time` equals `Sync.time` is new in this view change.
   * All other entries were agreed on earlier.
   */
  readonly retired: readonly Retirement[]
  readonly roster: Roster
}

/** View change, step 4: a member tells the proposer that it now holds all records that `Sync.logs` requires. */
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
 * Sent by a node that is catching up: requests the records that it is missing, which arrive as a series of pages. The
 * message also acknowledges the pages received so far, so it is sent after each page, and is retransmitted while no
 * page arrives.
 */
export interface Fetch {
  readonly type: 'fetch'
  /**
   * The number that the requesting node has given to this catch-up transfer. A request with a higher number replaces
   * the node's previous transfer.
   */
  readonly transfer: number
  /**
   * Acknowledges pages: the `number` of the last page that the requesting node has applied, or 0 if it has received
   * none.
   */
  readonly acked: number
  /**
   * Why the sender is fetching records:
   * - `join`: a member catches up before a view change.
   * - `sync`: a member copies the remaining records during a view change.
   * - `follow`: an observer catches up, and then receives `Following` and every later commit.
   */
  readonly purpose: 'join' | 'sync' | 'follow'
  /** For `sync`, the proposed view. */
  readonly view: ViewId | undefined
  /**
   * For each node's log, the last sequence number that the requesting node already has; the catch-up transfer begins
   * after it. Like `until`, this field is sent only until the first page has arrived (while `acked` is 0).
   */
  readonly have: readonly LogEnd[]
  /**
   * The nodes whose logs are requested, each with the last sequence number to send. Uncommitted records are sent too.
   * An empty list requests the committed records of all logs, including records that are committed during the transfer.
   */
  readonly until: readonly LogEnd[]
}

/**
 * One frame of the transfer by which a lagging node catches up. It carries the next records from the logs of all nodes,
 * merged in Lamport order.
 */
export interface Page {
  readonly type: 'page'
  /** The history of the records. */
  readonly history: HistoryId
  /** The latest view whose commits the sender has. Only members read it. */
  readonly committedIn: ViewId
  readonly transfer: number
  /** The serial number of this page. The sender uses a single counter for all of its transfers. */
  readonly number: number
  /**
   * The `number` of the previous page of this catch-up transfer, or 0 in the first page. The receiver uses this field
   * to detect a lost page.
   */
  readonly previous: number
  /**
   * How many more log records the sender has to send before the receiving node has caught up, counted in sequence
   * numbers.
   */
  readonly remaining: number
  /**
   * True if this frame brings the node that is catching up fully up to date: the sender has now sent all requested
   * records that it has, and each channel's highest evicted sequence number.
   */
  readonly isComplete: boolean
  readonly parts: readonly PagePart[]
  /** The retirements that this transfer has not sent yet. The ids of the copied records leave out those origins. */
  readonly retired: readonly Retirement[]
}

/**
 * A range of records from the log of one origin: those with sequence numbers above `after` and at most `to`. Records
 * that are missing from the range were evicted.
 */
export interface PagePart {
  readonly origin: NodeId
  /**
   * The sequence number that this catch-up transfer had reached when a page last brought the receiver fully up to date.
   * `floors` and `lost` describe only the evictions after this number.
   */
  readonly since: number
  readonly after: number
  readonly to: number
  /**
   * The Lamport time of the record at the end of this range (sequence number `to`). It is given even if that record was
   * evicted.
   */
  readonly time: number
  /**
   * The highest sequence number that may have been evicted without a note of its channel, so any channel may be missing
   * records up to it. Until the last page of a catch-up, the value also covers evictions whose per-channel details
   * (`floors`) have not been sent yet.
   */
  readonly lost: number
  readonly floors: readonly Floor[]
  readonly records: readonly StampedBlock[]
}

/** Announces that the sender is stopping, so that the members exclude it without waiting for a timeout. */
export interface Leave {
  readonly type: 'leave'
  /** The last view that the sender has accepted. No later view can be installed with it. */
  readonly accepted: ViewId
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

/** A message that bypasses the log, as a client has published it. See `core/ephemeral/README.md`. */
export interface NewEphemeral {
  readonly tenant: string
  /** The name of the channel, or several names that `joinNames` has joined into one string. */
  readonly channel: string
  /** The message's JSON after the opening brace, or its marked bytes. See `MessageBody`. */
  readonly tail: ByteString
  /** See `NewMessage.attributes`. */
  readonly attributes: ByteString
  /** Identifies the sender, whose messages have ascending sequence numbers. Subscribers see both. */
  readonly producer: string
  readonly sequence: number
  readonly ttlMs: number
}

/** An ephemeral message that a node has accepted. */
export interface EphemeralMessage extends NewEphemeral {
  /** The user who is charged for the message's memory and deliveries. Empty for a trusted client. */
  readonly principal: string
  /** The short id of the node that has accepted the message, and its number among that node's ephemeral messages. */
  readonly origin: string
  readonly serial: number
  /** How long the message has waited at the node that accepted it. */
  readonly ageMs: number
}

/** Carries ephemeral messages between members, and in both directions between an observer and its source. */
export interface EphemeralBatch {
  readonly type: 'ephemeral'
  readonly messages: readonly EphemeralMessage[]
}

export type Direct =
  EphemeralBatch | Heartbeat | RecordBatch | Propose | Nack | State | Sync | Synced | Install | Fetch | Page | Leave
/** Any message that one member sends to another after their handshake. */
export type MemberMessage = Direct | Relay
/** Any message between two nodes: between cluster members, or between an observer and the node that it copies from. */
export type PeerMessage = MemberMessage | ObserverMessage

/**
 * An operator's query to all nodes and workers, or one reply to such a query. The core never sees these messages: see
 * `server/admin/inspect/surveys.ts`.
 */
export interface Survey {
  readonly type: 'survey'
  readonly asker: NodeId
  readonly number: number
  readonly isReply: boolean
  /** The JSON text of an operator's query to all nodes, or of one node's reply. */
  readonly text: string
}

/** Anything that a link between two nodes carries after its handshake. */
export type LinkMessage = PeerMessage | Survey

/** Sent by an observer to the node that it copies from, to stop the replication. */
export interface Unfollow {
  readonly type: 'unfollow'
}

/**
 * A cluster member's heartbeat, passed along a chain of observers that copy from each other. It proves to each observer
 * that its chain is still connected to a member.
 */
export interface MemberHeartbeat {
  readonly member: NodeId
  /** Increases with every heartbeat that the member sends. */
  readonly counter: number
}

/**
 * Describes the end of a dead node's log: `seq` is its last sequence number. For each member, `after` gives the length
 * of that member's own log at the moment when it had committed all of the dead node's records. See `Tombstones`.
 */
export type DeadEnd = Pick<Retirement, 'id' | 'seq' | 'after'>

/** The identity of a node, and the addresses at which it can be reached. */
export interface KnownMember {
  readonly id: NodeId
  readonly name: string
  /** The `host:port` at which other nodes connect to this node. */
  readonly address: string
  /** The base URL at which clients reach this node. */
  readonly url: string
}

/** Copies only a node's identity and addresses out of a larger object, such as its state or its options. */
export const knownMember = (id: NodeId, { name, address, url }: Omit<KnownMember, 'id'>): KnownMember => ({
  id,
  name,
  address,
  url,
})

/** Tells an observer that its catch-up is finished: it now has every record that the sender has committed. */
export interface Following {
  readonly type: 'following'
  readonly transfer: number
  readonly memberHeartbeat: MemberHeartbeat
  /** For each node's log, the sequence number up to which it is committed at the node that the observer copies from. */
  readonly committed: readonly LogEnd[]
  /**
   * For each node's log in `committed`, the sequence number up to which records may have been evicted without a note of
   * which channels they were on. See `Floors.evicted`.
   */
  readonly lost: readonly number[]
  /** The Lamport time of the latest record committed by the source, which is the node that the observer copies from. */
  readonly time: number
  readonly forgotten: readonly LogEnd[]
  readonly horizon: number
  /**
   * The Lamport time before which acknowledged messages may have been lost, because the cluster lost its quorum. See
   * `LamportOrderedLog.lossHorizon`.
   */
  readonly lossHorizon: number
  readonly deadEnds: readonly DeadEnd[]
  readonly retired: readonly Retirement[]
  /** The current time of the cluster's clock, in milliseconds since 1970. */
  readonly clockMs: number
  readonly members: readonly KnownMember[]
  /**
   * The replication lag, in milliseconds, of the node that the observer copies from. It is 0 if that node is a cluster
   * member rather than another observer.
   */
  readonly behindMs: number
}

/**
 * A ping with which an observer measures its lag. It goes to each node that the observer could copy from. `sentMs` is
 * the send time by the observer's own clock.
 */
export interface Ping {
  readonly type: 'ping'
  readonly sentMs: number
}

/**
 * The response to an observer's ping. It is queued behind all records already on their way to the observer, so the
 * round-trip time measures the observer's replication lag.
 */
export interface Pong {
  readonly type: 'pong'
  readonly sentMs: number
  /**
   * The replication lag of the sender behind the cluster's members, in milliseconds. It is 0 if the sender is itself a
   * member rather than an observer.
   */
  readonly behindMs: number
  /**
   * True if the observer that receives this message is currently replicating from the sender, so that the sender
   * forwards every committed record to it.
   */
  readonly isFollowed: boolean
  /**
   * A score by which an observer chooses the node to replicate from. It is 0 if the sender is not ready. It is higher
   * if the sender's cluster has more members, and higher for a member than for another observer.
   */
  readonly rank: number
  /** How far the sender holds each log. At a member, that covers every acknowledged message. See `ReadBarrier`. */
  readonly have: readonly LogEnd[]
}

/**
 * A group of consecutive records from one node's log that are also adjacent in the cluster's commit order, with no
 * other node's record between them.
 */
export interface CommittedRun {
  readonly origin: NodeId
  readonly first: number
  readonly records: readonly StampedBlock[]
}

/**
 * Carries newly committed records, in commit order, from a node to the observers that follow it. Without records, the
 * message serves as a heartbeat.
 */
export interface Committed {
  readonly type: 'committed'
  readonly memberHeartbeat: MemberHeartbeat
  /**
   * For each node's log, the sequence number up to which it was committed before the first record in this message
   * (`runs`). Observers need these numbers to compute the same message ids as the cluster members.
   */
  readonly before: readonly LogEnd[]
  readonly runs: readonly CommittedRun[]
}

/**
 * Tells an observer that the sender has stopped replicating to it. If `ready` is true, the observer restarts
 * replication from the sender. Otherwise it chooses another node to copy from.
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

/**
 * Forwards a client's publish from an observer to the node that it copies from, because only a cluster member can
 * append to the log.
 */
export interface Forward extends ForwardId {
  readonly type: 'forward'
  /** The milliseconds that have passed since the observer received this publish from its client. */
  readonly ageMs: number
  readonly minReplicas: number
  readonly messages: readonly Owned<Block>[]
  /** True if the publish is split over several frames, and this frame is not the last. */
  readonly more: boolean
}

/**
 * Tells an observer the outcome of a client's publish. It is sent by the node to which the observer has forwarded the
 * publish.
 */
export interface Forwarded extends ForwardId {
  readonly type: 'forwarded'
  readonly outcome: Outcome
}

/** The state with which an observer describes itself, for the cluster's status and for load balancing. */
export interface ObserverState extends Omit<KnownMember, 'address'> {
  readonly ready: boolean
  readonly info: NodeInfo
}

/**
 * A status report that an observer sends once a second to the node that it copies from. It has the observer's own
 * state, and the states of the observers that copy from it in turn.
 */
export interface Observers {
  readonly type: 'observers'
  readonly observers: readonly ObserverState[]
}

/**
 * The reply to an observer's status report (`Observers`). It lists all observers of the cluster, so that each can
 * compare its load with the others'.
 */
export interface PeerDirectory {
  readonly type: 'directory'
  readonly observers: readonly ObserverState[]
}

/**
 * Any message between an observer and the node that it copies from. The catch-up messages `Fetch` and `Page` are not
 * included, because members use them too.
 */
export type ObserverMessage =
  Observers | PeerDirectory | Ping | Pong | Unfollow | Following | Committed | Unfollowed | Forward | Forwarded

const observerTypes: ReadonlySet<PeerMessage['type']> = new Set<ObserverMessage['type']>([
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

/** True if this message is of a type that only observers and their sources exchange. */
export const isOfObserver = (message: PeerMessage): message is ObserverMessage => observerTypes.has(message.type)
