import type { Engine } from '../core/engine.js'
import type { NodeId } from '../core/log/node-id.js'
import type { CoreOptions } from '../core/options.js'
import type { Effect, Input, Report } from '../core/protocol.js'
import type { Address } from '../runtime/address.js'
import type { Tls } from '../runtime/tls.js'

/** Identity of this node. It is filled in while the node starts, before any peer connects. */
export interface Self {
  id: NodeId
  name: string
  /** host:port that other nodes dial. Empty on JetStream. */
  address: string
  /** It follows other nodes, and is not a member. */
  readonly observes?: boolean
}

/** What a node proves to NATS, and the CA that it trusts there. Unused ones are empty. */
export interface NatsLogin {
  /** The servers of `--jetstream`, which may hold a user and a password. */
  readonly servers: string
  readonly token: string
  readonly credentials: string
  readonly ca: string
}

export interface BackendOptions {
  readonly self: Self
  /**
   * Secrets of the cluster. The first one is proven to peers, and each is accepted from them. Without any, no proof is
   * needed. A reload changes this array in place.
   */
  readonly secrets: readonly Uint8Array[]
  /** Certificate of this node, used for incoming and outgoing connections to peers. */
  readonly tls: Tls | undefined
  readonly natsLogin?: NatsLogin | undefined
  step(input: Input): void
  report(report: Report): void
}

export type CreateBackend = (options: BackendOptions) => Backend

/** What a node runs on: links to its peers (mesh), or NATS JetStream. */
export interface Backend {
  readonly counters: { readonly [name: string]: number }
  /** Faults of the configuration that the backend has noticed, in plain words with a remedy. */
  readonly warnings: readonly string[]
  /** True if this node founds the cluster, because it has no other node to join. */
  readonly founds: boolean
  /** Opens the peer port and returns its address. Undefined if there is no such port. */
  listen(): Promise<Address | undefined>
  /** Applies reloaded secrets and certificates. Peers that a removed secret or CA has admitted lose their links. */
  renew(tls: Tls | undefined, natsLogin?: NatsLogin): void
  engine(options: CoreOptions): Engine
  /** Starts connections. Called once the engine exists. */
  begin(): void
  /** Executes effects for other nodes or the log. Effects for subscribers and publishers do not come here. */
  carryOut(effect: Effect): void
  close(): Promise<void>
}
