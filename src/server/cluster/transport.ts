// The interface between a node and its cluster transport, which is either a mesh of direct links to other nodes, or
// NATS JetStream.
import type { Engine } from '../../core/engine.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { CounterValues } from '../../core/metric-names.js'
import type { CoreOptions } from '../../core/options.js'
import type { Survey } from '../../core/peer-messages.js'
import type { DialRefusal, Effect, Input } from '../../core/step.js'
import type { Report } from '../../shared/report.js'
import type { Address } from '../runtime/address.js'
import type { Tls } from '../runtime/tls.js'
import type { PeerSettings } from './mesh/minimum.js'

/** The identity of this node. It is filled in while the node starts, before any peer connects. */
export interface Self {
  id: NodeId
  name: string
  /** The `host:port` at which other nodes dial this node. It is empty with the JetStream transport. */
  address: string
  /**
   * True if this node is an observer: it copies messages from other nodes and serves clients, but is not a cluster
   * member.
   */
  readonly observes?: boolean
}

/**
 * The credentials with which a node logs in to NATS, and the CA that must have signed the NATS servers' certificates.
 * Unused fields are empty.
 */
export interface NatsLogin {
  /** The server URLs of `--jetstream`, which may contain a user name and a password. */
  readonly servers: string
  readonly token: string
  readonly credentials: string
  readonly ca: string
}

export interface ClusterTransportOptions {
  readonly self: Self
  /**
   * The shared secrets of the cluster. This node authenticates itself with the first one, and accepts peers that know
   * any of them. If the array is empty, peers are not authenticated. A reload changes the array in place.
   */
  readonly secrets: readonly Uint8Array[]
  /** The TLS certificate of this node, for both incoming and outgoing connections to peers. */
  readonly tls: Tls | undefined
  readonly natsLogin?: NatsLogin | undefined
  step(input: Input): void
  report(report: Report): void
  /** Called when a peer has sent a survey message: an operator's query, or a reply to such a query. */
  onSurvey?(from: NodeId, survey: Survey): void
}

export type CreateClusterTransport = (options: ClusterTransportOptions) => ClusterTransport

/**
 * Performs the network I/O that the core needs for replication, either over links to the node's peers (the mesh), or
 * over a connection to NATS JetStream.
 */
export interface ClusterTransport {
  readonly counters: CounterValues
  /**
   * Warnings about configuration problems that the transport has noticed. Each is a sentence that also says how to fix
   * the problem.
   */
  readonly warnings: readonly string[]
  /** The addresses of `--join` or `--observe` that lead to no link, each with its last error. */
  readonly unreached?: readonly DialRefusal[]
  /** True if this node serves immediately, because it is a cluster of one and has no address to try. */
  readonly isFounder: boolean
  /** True if the transport itself keeps revocations on disk, so that the node needs no state file. */
  readonly savesRevocations?: boolean
  /** Opens the peer port and returns its address, or undefined if this transport has no such port. */
  listen(): Promise<Address | undefined>
  /**
   * Applies reloaded secrets and certificates. Peers that were authenticated by a secret or CA that has now been
   * removed are disconnected.
   */
  applyConfig(tls: Tls | undefined, natsLogin?: NatsLogin): void
  /** Throws if a reload must not apply this `--join` and `--quorum`. `others` names the other nodes of the cluster. */
  checkPeers?(settings: PeerSettings, others: readonly string[]): void
  /** Applies the reloaded `--join` and `--quorum`. JetStream has neither. */
  applyPeers?(settings: PeerSettings): void
  /** Resolves with all tenants that have messages, if a node holds only some of them in memory. */
  listTenants?(): Promise<readonly string[]>
  createEngine(options: CoreOptions): Engine
  /** Starts connecting to peers or to NATS. It is called once the engine exists. */
  start(): void
  /**
   * Performs an action that the core has requested and that involves other nodes or NATS. Actions for subscribers and
   * publishers are handled elsewhere.
   */
  execute(effect: Effect): void
  /** Sends a survey reply to the peer `to`, or a survey query to all peers. Delivery is not guaranteed. */
  sendSurvey(survey: Survey, to?: NodeId): void
  close(): Promise<void>
}
