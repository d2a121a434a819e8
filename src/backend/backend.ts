// The interface between a node and what it runs on: the links to its peers, or NATS JetStream.
import type { Engine } from '../core/engine.js'
import type { NodeId } from '../core/log/node-id.js'
import type { CoreOptions } from '../core/options.js'
import type { Effect, Input, Report } from '../core/step.js'
import type { Address } from '../runtime/address.js'
import type { Tls } from '../runtime/tls.js'

/** The identity of this node. It is filled in while the node starts, before any peer connects. */
export interface Self {
  id: NodeId
  name: string
  /** The `host:port` at which other nodes dial this one. It is empty on JetStream. */
  address: string
  /** True if this node is an observer, which follows other nodes and is not a member. */
  readonly observes?: boolean
}

/** The credentials with which a node logs in to NATS, and the CA that it trusts there. Unused fields are empty. */
export interface NatsLogin {
  /** The server URLs of `--jetstream`, which may contain a user name and a password. */
  readonly servers: string
  readonly token: string
  readonly credentials: string
  readonly ca: string
}

export interface BackendOptions {
  readonly self: Self
  /**
   * The shared secrets of the cluster. This node proves the first one to its peers, and accepts a proof of any of them.
   * If there are none, no proof is needed. A reload changes this array in place.
   */
  readonly secrets: readonly Uint8Array[]
  /** The TLS certificate of this node, for both incoming and outgoing connections to peers. */
  readonly tls: Tls | undefined
  readonly natsLogin?: NatsLogin | undefined
  step(input: Input): void
  report(report: Report): void
}

export type CreateBackend = (options: BackendOptions) => Backend

/**
 * The input and output below the core: either links to the node's peers (the mesh), or a connection to NATS JetStream.
 */
export interface Backend {
  readonly counters: { readonly [name: string]: number }
  /** Configuration problems that the backend has noticed, each as a sentence with a remedy. */
  readonly warnings: readonly string[]
  /** True if this node founds the cluster, because it has no other node to join. */
  readonly founds: boolean
  /** Opens the peer port and returns its address, or undefined if this backend has no such port. */
  listen(): Promise<Address | undefined>
  /**
   * Applies reloaded secrets and certificates. Peers that were admitted by a secret or CA that is now removed lose
   * their links.
   */
  applyConfig(tls: Tls | undefined, natsLogin?: NatsLogin): void
  engine(options: CoreOptions): Engine
  /** Starts connecting to peers or to NATS. It is called once the engine exists. */
  begin(): void
  /**
   * Executes an effect that concerns other nodes or NATS. Effects for subscribers and publishers are handled elsewhere.
   */
  carryOut(effect: Effect): void
  close(): Promise<void>
}
