// What a node reports about itself and its cluster: the data types behind `/cluster` and the metrics.
import type { JetStreamDescription } from './jetstream-messages.js'
import type { NodeId } from './log/node-id.js'
import type { CounterValues, GaugeValues } from './metric-names.js'
import type { KnownMember, NodeInfo, ObserverState } from './peer-messages.js'
import type { DialRefusal } from './step.js'

/** The status for `/cluster` and `carillon status`. */
export interface Status {
  readonly id: NodeId
  readonly name: string
  readonly ready: boolean
  /** Why the node is not ready, if it is not. */
  readonly unready?: string
  /** A human-readable description of how far the node is behind while it catches up. See `NodeInfo.catch_up`. */
  readonly catch_up?: string
  /**
   * The node's current phase in the membership protocol. In the phase `frozen`, the cluster's membership is changing:
   * publishes wait, but subscribers are still served.
   */
  readonly state: 'joining' | 'ready' | 'frozen' | 'draining'
  readonly view: { readonly id: string; readonly members: readonly string[] }
  readonly members: readonly MemberStatus[]
  /** At a member of the mesh, how many nodes it needs: a majority of its cluster, and at least its minimum. */
  readonly quorum?: number
  /** The peer addresses at which a node is running but rejects connections from this node, each with the reason. */
  readonly refusals?: readonly DialRefusal[]
  /** While the node is not ready, the addresses of `--join` or `--observe` that lead to no link, with their errors. */
  readonly unreached?: readonly DialRefusal[]
  /** Problems with the configuration, each as a sentence that includes the remedy. */
  readonly warnings?: readonly string[]
  /** A warning that subscribers have been spread unevenly over the nodes for some time. */
  readonly skew?: string
  /**
   * How far this machine's clock is ahead of most other nodes' clocks, or behind if negative. Present only if the
   * difference is too large.
   */
  readonly clock_ahead_seconds?: number
  readonly counters: CounterValues
  readonly gauges: GaugeValues
  /**
   * Latency histograms in milliseconds: from a publish to its result, and from a message's acceptance to its delivery
   * at this node.
   */
  readonly times: { readonly publish: HistogramData; readonly delivery: HistogramData }
  /** Which kind of replicated log this node uses and the state of its JetStream streams, if it has any. */
  readonly log: LogStatus
  /** All observers of the cluster. If this node is an observer, it comes first. */
  readonly observers?: readonly (Omit<ObserverState, 'info'> & Partial<NodeInfo>)[]
  /** The observers that this member has recently lost sight of. Surveys use them, and `/cluster` leaves them out. */
  readonly absent_observers?: readonly AbsentObserver[]
  /** At a member that holds a lease, the members that are out of its view. Like `absent_observers`, it is for surveys. */
  readonly excluded_members?: readonly ExcludedMember[]
  /** Present if this node is an observer: which node it follows, and how far behind it is. */
  readonly observer?: ObserverStatus
  /** The processes that serve the clients of this node (`--workers`). */
  readonly workers?: readonly WorkerStatus[]
  /**
   * The databases of Tryton (an ERP system) whose PostgreSQL notifications this node listens to (`--tryton-listen`).
   */
  readonly feeds?: readonly FeedStatus[]
  /** True if client connections use undocumented functions of Node.js; see `--standard-sockets`. */
  readonly node_internals?: boolean
}

export interface AbsentObserver extends Pick<Status, 'id' | 'name'> {
  /** True if the observer has said that it stops. Otherwise it may still be serving clients. */
  readonly hasLeft: boolean
}

export interface ExcludedMember {
  readonly id: NodeId
  /** For how much longer the member may serve users. See `core/mesh/quorum-lease.ts`, and `listSilent` on JetStream. */
  readonly servingMs: number
}

export interface WorkerStatus extends Pick<Status, 'id' | 'name' | 'ready'> {
  readonly pid: number
  readonly connections: number
  /** The number of messages that this worker has delivered to its clients. */
  readonly delivered: number
}

/** The replication status of an observer: which node it copies messages from, and how far it lags behind. */
export interface ObserverStatus {
  /** The name of the node that the observer follows, or an empty string if it has none. */
  readonly source: string
  /** True if this observer is up to date: it has every message that was committed by the node that it copies from. */
  readonly caught_up: boolean
  /** How many milliseconds ago the observer was last caught up. Missing if it never was. */
  readonly behind_ms?: number
}

/** The status of the replicated log. The kind `mesh` means that the nodes replicate the log among themselves. */
export type LogStatus = { readonly kind: 'mesh' } | JetStreamLogStatus

/** The status of a node that uses JetStream as its log, with one JetStream stream for each tenant. */
export interface JetStreamLogStatus {
  readonly kind: 'jetstream'
  readonly state: 'connected' | 'away'
  /** Why the node is not ready. */
  readonly reason?: string
  readonly streams: readonly JetStreamStatus[]
}

/**
 * The inherited fields describe the JetStream stream when it was last checked: its first and last sequence numbers, its
 * size in messages and in bytes, and its number of replicas.
 */
export interface JetStreamStatus
  extends Pick<JetStreamDescription, 'first' | 'last' | 'messages' | 'bytes' | 'replicas'> {
  readonly tenant: string
  readonly stream: string
  /**
   * The state of the tenant's JetStream stream at this node. `absent` means that the tenant has none, because nothing
   * was published yet.
   */
  readonly state: 'opening' | 'absent' | 'loading' | 'following' | 'lost'
  /**
   * True if this node reads the JetStream stream without trouble. It is false during an interruption, such as the
   * election of the JetStream stream's leader, and for some seconds afterwards.
   */
  readonly steady: boolean
  /** The sequence number of the last message that this node has read from the JetStream stream. */
  readonly committed: number
  /** The number of messages in the JetStream stream that this node has not read yet. */
  readonly lag: number
}

/**
 * The state of the connection to one database of Tryton (an ERP system). This node publishes that database's PostgreSQL
 * notifications as messages.
 */
export interface FeedStatus {
  readonly database: string
  readonly state: 'connecting' | 'listening' | 'waiting'
  /**
   * The number of PostgreSQL notifications received. `refused` counts the invalid ones, and `published` those that were
   * published.
   */
  readonly heard: number
  readonly refused: number
  readonly published: number
  /** The number of database notifications that were duplicates, because another node had already published them. */
  readonly duplicates: number
  readonly dropped: number
  readonly waiting: number
  /** How often the database connection has failed or been lost. `last_loss` is the most recent reason. */
  readonly losses: number
  readonly last_loss?: string
}

/**
 * One node of the cluster as the reporting node sees it. Fields of `NodeInfo` are missing until that node has announced
 * them.
 */
export interface MemberStatus extends KnownMember, Partial<NodeInfo> {
  readonly self: boolean
  /**
   * The health of a cluster member. `suspect`: the node has been silent lately. `down`: its address refuses
   * connections. `left`: it has stopped cleanly, which is not a fault. `partitioned`: it is running, but in another
   * view than the reporting node or, while that node catches up, than the node that it copies from.
   */
  readonly state: 'alive' | 'suspect' | 'down' | 'left' | 'partitioned'
  readonly ready: boolean
  readonly in_view: boolean
  /** How many of the reporting node's messages this member has not acknowledged yet. */
  readonly lag: number
  /** Milliseconds since the last heartbeat from this member, received directly or by gossip. */
  readonly heard_ms: number
  /** The running nodes from which this member receives nothing on a direct link. */
  readonly unheard: readonly NodeId[]
}

/**
 * The `MemberStatus` fields that never vary when a node describes itself: for example, it is always alive and has no
 * lag.
 */
export const ownStatus = { self: true, state: 'alive', in_view: true, lag: 0, heard_ms: 0, unheard: [] } as const

/**
 * Placeholder information that a node announces about itself at start-up, until the engine receives the real values in
 * its first `info` input.
 */
export const noInfo: NodeInfo = {
  version: '',
  uptime_seconds: 0,
  subscribers: 0,
  polls: 0,
  capacity: 0,
  processes: 0,
  weight: 0,
  published_per_second: 0,
  delivered_per_second: 0,
  catch_up: '',
  settings: {},
  removed: [],
}

export const flattenInfo = ({ info, ...observer }: ObserverState) => ({ ...observer, ...info })

export const byName = (a: MemberStatus, b: MemberStatus): number => (a.name < b.name ? -1 : 1)

/**
 * A histogram. `counts[i]` counts the values above `bounds[i - 1]` and up to `bounds[i]`; the last count has no upper
 * bound.
 */
export interface HistogramData {
  readonly bounds: readonly number[]
  readonly counts: readonly number[]
  readonly sum: number
}

/** The memory that the core holds, on the heap and outside it, in bytes. */
export interface CoreMemory {
  /** The bytes that count against the retention limit: retained messages, and copies that wait in staging. */
  readonly retainedBytes: number
  /** The tables of all stored and staged records, including their free rows and indexes. */
  readonly tableBytes: number
  /** All other memory of those records: payloads, the unused space between payloads, attributes, and pages from NATS. */
  readonly contentBytes: number
  /** Subscribers, channels and dedup keys. */
  readonly clientBytes: number
  /** The part of `clientBytes` that the subscriptions of heavy users are charged. */
  readonly heavySubscriberBytes: number
  /** The channels and dedup keys of one user that must not displace messages. See `HeavyPublisher.measure`. */
  readonly heavyPublisherBytes: number
}
