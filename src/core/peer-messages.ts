import type { Outcome } from './errors.js'
import type { NodeId } from './log/node-id.js'
import type { BorrowedRecord, OwnedMessage, Record, ReplicatedRecord } from './log/record.js'

/**
 * Identifies a view. Higher ballots are newer, and equal ballots are ordered by proposer. A node starts in the view
 * `[0, own id]`.
 */
export interface ViewId {
  readonly ballot: number
  readonly proposer: NodeId
}

export const sameView = (a: ViewId, b: ViewId): boolean => a.ballot === b.ballot && a.proposer === b.proposer

/** The order of proposals: by ballot, then by proposer. */
export const compareViews = (a: ViewId, b: ViewId): number =>
  a.ballot - b.ballot || (a.proposer < b.proposer ? -1 : a.proposer > b.proposer ? 1 : 0)

export const viewText = (id: ViewId): string => `${id.ballot}.${id.proposer}`

export interface View {
  readonly id: ViewId
  readonly members: readonly NodeId[]
}

/** An origin, and the last number that is held or committed of its log. */
export type LogEnd = readonly [origin: NodeId, seq: number]

/** The clocks of a node, in milliseconds since 1970. */
export interface ClockTimes {
  readonly wallMs: number
  /** The clock that all members of its view share. */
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
  /** Client connections that wait for messages, at the node and its workers. */
  readonly subscribers: number
  /** Processes that serve clients. The node's share of all subscribers is proportional to it. */
  readonly weight: number
  /** Messages that the node accepted from publishers, and sent to subscribers. */
  readonly publishedPerSecond: number
  readonly deliveredPerSecond: number
  /** A short digest of each setting that must be equal on all nodes. See `config/shared-settings.ts`. */
  readonly settings: readonly number[]
  /** Crashed nodes that an operator has recently removed at this node. */
  readonly removed: readonly NodeId[]
}

/** The state of a node as it describes itself. Others pass it on. A higher `counter` is newer. */
export interface MemberState extends KnownMember {
  readonly counter: number
  readonly ready: boolean
  readonly leaving: boolean
  readonly view: ViewId
  readonly members: readonly NodeId[]
  /** Nodes that it has heard directly within the suspicion time. */
  readonly hears: readonly NodeId[]
  /** How far it holds each log, with fetched records. */
  readonly have: readonly LogEnd[]
  readonly roster: Roster
  readonly info: NodeInfo
  /** The observers that follow it, directly or through others. */
  readonly observers: readonly ObserverState[]
  readonly clocks: ClockTimes
}

/** All messages of `channel` up to `seq` are evicted, for one origin. */
export interface Floor {
  readonly database: string
  readonly channel: string
  readonly seq: number
}

/** Sent at every heartbeat interval: the state of the sender, and sometimes those of all nodes that it knows. */
export interface Heartbeat {
  readonly type: 'heartbeat'
  readonly states: readonly MemberState[]
}

/** New records of the sender, starting at `first`, and its row: how far it holds the log of each member. */
export interface Batch {
  readonly type: 'batch'
  readonly view: ViewId
  readonly row: readonly number[]
  readonly first: number
  readonly records: readonly BorrowedRecord[]
}

/** View change, step 1: stop accepting messages, and report what you hold. Members are in ascending order. */
export interface Propose {
  readonly type: 'propose'
  readonly id: ViewId
  readonly members: readonly NodeId[]
}

/** The sender has promised this higher ballot. With a lower one, it does not want this view now. */
export interface Nack {
  readonly type: 'nack'
  readonly id: ViewId
  readonly ballot: number
}

/** Step 2: what the sender holds in its logs, its clock, and the dead origins that it can forget. */
export interface State {
  readonly type: 'state'
  readonly id: ViewId
  /** The former view of the sender. */
  readonly view: ViewId
  readonly have: readonly LogEnd[]
  /** For each of `have`: how far it is committed. */
  readonly committed: readonly number[]
  readonly time: number
  readonly ready: boolean
  /** With the Lamport time of the last record of each. */
  readonly expired: readonly LogEnd[]
  /** The latest Lamport time of any forgotten origin. */
  readonly horizon: number
  /** Forgotten origins, and up to which record. Some may have returned. */
  readonly forgotten: readonly LogEnd[]
  /** The last view whose target the sender has held, and the `closed` logs of that view. */
  readonly accepted: ViewId
  readonly closed: readonly ClosedLog[]
  readonly roster: Roster
}

/**
 * A view has gone on without this origin, or without its records after `seq`. No member of `view` or of an earlier
 * view can have committed those.
 */
export interface ClosedLog {
  readonly origin: NodeId
  readonly seq: number
  readonly view: ViewId
}

/** Step 3: what all members must hold before the view begins, and which nodes have it. */
export interface Sync {
  readonly type: 'sync'
  readonly id: ViewId
  readonly members: readonly NodeId[]
  readonly target: readonly LogEnd[]
  /** For each of `target`: a member that holds it. */
  readonly holders: readonly NodeId[]
  /** For each of `target`: how far any member has committed it, and which one. */
  readonly decided: readonly number[]
  readonly deciders: readonly NodeId[]
  /** For each of `members`: its former view. */
  readonly views: readonly ViewId[]
  readonly time: number
  readonly ready: boolean
  /** Origins that all members can forget, and their last records. */
  readonly forget: readonly LogEnd[]
  /** The latest Lamport time of any forgotten origin. Older cursors may have missed messages that no node remembers. */
  readonly horizon: number
  /** Origins of the target that some member had forgotten, and up to which record. All members forget that part. */
  readonly returned: readonly LogEnd[]
  /** Where dead origins end, for nodes that join. */
  readonly ends: readonly DeadEnd[]
  /** Only with `minMembers`. Records beyond these ends are dropped unless some member has committed them. */
  readonly closed: readonly ClosedLog[]
  readonly roster: Roster
}

/** Step 4: the sender holds all of the target. */
export interface Synced {
  readonly type: 'synced'
  readonly id: ViewId
}

/** Step 5: all members hold the target, and the view begins. */
export interface Install {
  readonly type: 'install'
  readonly id: ViewId
}

/** Requests the records of these origins after `after` and up to `to`. */
export interface FetchRequest {
  readonly type: 'want'
  readonly wants: readonly { readonly origin: NodeId; readonly after: number; readonly to: number }[]
}

/** The records of one origin after `after` and up to `to`. Missing ones are evicted, with these floors. */
export interface FetchResponse {
  readonly type: 'copies'
  readonly origin: NodeId
  readonly after: number
  readonly to: number
  /** Lamport time of the record at `to`, even if it is evicted. */
  readonly time: number
  readonly records: readonly ReplicatedRecord[]
  readonly floors: readonly Floor[]
  /** Records of any channel up to here may be evicted without a floor. */
  readonly lost: number
  /** The end of the response. More may be left, so ask again for the rest. */
  readonly last: boolean
}

/** The sender stops. Exclude it at once. */
export interface Leave {
  readonly type: 'leave'
  /** The last view that the sender has promised to join. It accepts no further proposal. */
  readonly promised: ViewId
}

/** Pass `message` on to `to`, in one hop. The receiver treats it as if `from` had sent it directly. */
export interface Relay {
  readonly type: 'relay'
  readonly from: NodeId
  readonly to: NodeId
  readonly message: Direct
}

export type Direct =
  | Heartbeat
  | Batch
  | Propose
  | Nack
  | State
  | Sync
  | Synced
  | Install
  | FetchRequest
  | FetchResponse
  | Leave
/** All messages between members after the handshake. */
export type MemberMessage = Direct | Relay
/** The same, with those of observers and their sources. */
export type Message = MemberMessage | ObserverMessage

/** Observer to source: I have committed up to these numbers. Send me the rest, and then what you commit. */
export interface Follow {
  readonly type: 'follow'
  /** The answer repeats it. Answers to earlier requests are ignored. */
  readonly number: number
  readonly have: readonly LogEnd[]
}

/** Observer to source: send me nothing more. */
export interface Unfollow {
  readonly type: 'unfollow'
}

/** The last sign of life of a member. It passes from observer to observer. */
export interface Pulse {
  readonly member: NodeId
  /** Rises with each message of the member. */
  readonly counter: number
}

/** Where the log of a dead origin ends, and how far members were that had committed all of it. See `Tombstones`. */
export interface DeadEnd {
  readonly id: NodeId
  readonly seq: number
  readonly after: readonly LogEnd[]
}

/** How to find a node. */
export interface KnownMember {
  readonly id: NodeId
  readonly name: string
  /** host:port of its peer port. */
  readonly address: string
  /** Base URL of its client port. */
  readonly url: string
}

export const knownMember = (id: NodeId, { name, address, url }: Omit<KnownMember, 'id'>): KnownMember => ({
  id,
  name,
  address,
  url,
})

/** Clocks, in milliseconds of the calendar. */
export interface SourceClocks {
  /** The clock of the cluster. */
  readonly clusterMs: number
  /** When the view began, by the earliest clock of all nodes. */
  readonly viewSinceMs: number
  /** What the latest clock of all nodes shows. */
  readonly latestMs: number
}

/** Source to observer: with the copies before this message, you have all that I have committed. The rest follows. */
export interface Following {
  readonly type: 'following'
  readonly number: number
  readonly pulse: Pulse
  /** Up to where each origin is committed. */
  readonly committed: readonly LogEnd[]
  /** One for each of `committed`: see `OriginLog.evictedUpTo`. */
  readonly lost: readonly number[]
  /** The latest Lamport time that is committed. */
  readonly time: number
  readonly forgotten: readonly LogEnd[]
  readonly horizon: number
  readonly deadEnds: readonly DeadEnd[]
  readonly clocks: SourceClocks
  readonly members: readonly KnownMember[]
  /** As in `Pong`. */
  readonly behindMs: number
}

/** Observer to the nodes that it may follow. `sentMs` is by its own clock. */
export interface Ping {
  readonly type: 'ping'
  readonly sentMs: number
}

/** The answer to a ping. It waits behind all records that were sent before, so its delay is that of messages. */
export interface Pong {
  readonly type: 'pong'
  readonly sentMs: number
  /** How far the sender is behind the members. 0 for a member. */
  readonly behindMs: number
  /** True if the observer gets what the sender commits. */
  readonly isFollowed: boolean
  /** How good a source the sender is: 0 if it is not ready; higher for a larger view, and then for a member. */
  readonly rank: number
}

/** Records of one origin that were committed one after the other. */
export interface CommittedRun {
  readonly origin: NodeId
  readonly first: number
  readonly records: readonly Record[]
}

/** Source to observers: these records were committed, in this order. Without records, it is a sign of life. */
export interface Committed {
  readonly type: 'committed'
  readonly pulse: Pulse
  /** Where the member was before the first record. Message ids follow from this. */
  readonly before: readonly LogEnd[]
  readonly runs: readonly CommittedRun[]
}

/** Source to observers: I send you nothing more. If I am ready, follow me again; otherwise follow another node. */
export interface Unfollowed {
  readonly type: 'unfollowed'
  readonly ready: boolean
}

/** Names a publish: the observer that accepted it, and its number there. */
export interface ForwardId {
  readonly observer: NodeId
  readonly number: number
}

/** Observer to source: publish this. */
export interface Forward extends ForwardId {
  readonly type: 'forward'
  /** Since the client sent it. */
  readonly ageMs: number
  readonly ack: 'all' | 'local'
  readonly minCopies: number
  readonly messages: readonly OwnedMessage[]
  /** Further messages of this publish follow. */
  readonly more: boolean
}

/** Source to observer: what became of a publish. */
export interface Forwarded extends ForwardId {
  readonly type: 'forwarded'
  readonly outcome: Outcome
}

/** What an observer says of itself. */
export interface ObserverState extends Omit<KnownMember, 'address'> {
  readonly ready: boolean
  readonly info: NodeInfo
}

/** Observer to source, once a second: the sender and the observers that follow it. */
export interface Observers {
  readonly type: 'observers'
  readonly observers: readonly ObserverState[]
}

/** Source to observer, in reply to `observers`: all observers of the cluster, so that they can compare their load. */
export interface Directory {
  readonly type: 'directory'
  readonly observers: readonly ObserverState[]
}

/** What observers and their sources say to each other, besides `copies`. */
export type ObserverMessage =
  | Observers
  | Directory
  | Ping
  | Pong
  | Follow
  | Unfollow
  | Following
  | Committed
  | Unfollowed
  | Forward
  | Forwarded

const types: ReadonlySet<Message['type']> = new Set<ObserverMessage['type']>([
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

export const isOfObserver = (message: Message): message is ObserverMessage => types.has(message.type)
