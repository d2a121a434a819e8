import type { NodeId } from '../log/node-id.js'
import type { Record, ReplicatedRecord } from '../log/record.js'
import type { DeadEnd, KnownMember, ObserverMessage } from '../observer/message.js'

/**
 * Identifies a view. Higher ballots are newer, and equal ballots are ordered by proposer. A node starts in the view
 * `[0, own id]`.
 */
export interface ViewId {
  readonly ballot: number
  readonly proposer: NodeId
}

/** An origin, and the last number that is held or committed of its log. */
export type LogEnd = readonly [origin: NodeId, seq: number]

/** The clocks of a node, in milliseconds since 1970. */
export interface ClockTimes {
  readonly wallMs: number
  /** The clock that all members of its view share. */
  readonly clusterMs: number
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
  /** Waiting subscribers. Clients use it to balance their load. */
  readonly subscribers: number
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
  readonly records: readonly Record[]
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
