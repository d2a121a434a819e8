// The interface between the engine and its replicated log, which gives messages the same order on all nodes. There are
// three implementations: for a member of the mesh, for an observer, and for JetStream.

import type { Refusal } from '../shared/errors.js'
import type { RememberedValues } from './delivery/delivery-builder.js'
import type { MessageStore } from './delivery/message-store.js'
import type { Now } from './log/hybrid-logical-clock.js'
import type { NodeId } from './log/node-id.js'
import type { RecordStore } from './log/record-store.js'
import type { Usage } from './memory/usage.js'
import type { CoreOptions } from './options.js'
import type { EphemeralMessage } from './peer-messages.js'
import type { LeaseCopy } from './presence/leases.js'
import type { Results } from './results.js'
import type { PresenceListener } from './retention/channels.js'
import type { SavedState } from './retention/saved-state.js'
import type { Status } from './status.js'
import type { Input, Publish, Subscribe, Subscriber } from './step.js'

/** The engine calls `begin`, then the methods that its input requires, and then `end`. */
export interface ReplicatedLog {
  /** The message stores of this node. The mesh has one store, and JetStream has one store for each tenant. */
  readonly stores: readonly MessageStore[]
  /** The records that were copied from other nodes, and have not entered a store yet. JetStream has none. */
  readonly staging?: { readonly records: RecordStore; evictToLimit(): void }
  /** The pages that are on their way from NATS. Only JetStream has them. */
  readonly pages?: { readonly bytes: number }
  /** The last values that the state file saves and restores. Undefined unless this node is a member of the mesh. */
  readonly durable: SavedState | undefined
  /** The wall clock, corrected if it is behind that of most members. Only a member knows the clocks of others. */
  readonly checkedWallMs?: number
  /** Why the node is not ready, or undefined if it is ready. */
  readonly unready: string | undefined
  /**
   * True if the node can serve subscribers. On JetStream, it serves them from memory even while NATS is unreachable.
   */
  readonly serves: boolean
  /** Why the node neither accepts nor delivers ephemeral messages, or undefined if it does. */
  readonly ephemeralRefusal: Refusal | undefined
  /** True while the node stops. The engine then refuses all requests. */
  readonly draining: boolean
  /** After the input `leave`, true once the other nodes no longer need this node's acknowledgements. */
  readonly hasLeft: boolean
  /** When the log or one of its subscribers next needs the input `tick`, on the monotonic clock. */
  readonly nextMs: number
  /**
   * Returns the message store of a tenant, or undefined if the tenant is not open at this node. If `open` is true, the
   * tenant is opened when necessary, and its memory is charged to `principal`.
   */
  storeOf(tenant: string, open?: boolean, principal?: string): MessageStore | undefined
  /** Starts the step that handles this input. */
  begin(now: Now, input?: Input): void
  publish(publish: Publish): void
  subscribe(request: Subscribe): void
  cancel(subscriber: Subscriber): void
  /**
   * Sends ephemeral messages on, so that they reach every node. `from` is the node that they came from, unless they are
   * from this node's own clients.
   */
  forwardEphemeral(messages: readonly EphemeralMessage[], from?: NodeId): void
  /** False if `forwardEphemeral` would send the messages of the node `from` to nobody, so that they need not be kept. */
  forwardsEphemeral(from: NodeId): boolean
  /**
   * Handles any other input. On `drain`, the log ends the requests that it has queued, and on `leave` it sends an
   * outcome to all pending publishes.
   */
  handle(input: LogInput): void
  /** Invalidates the entries that were created in this step. */
  end(): void
  status(now: Now): LogState
  /** Checks the log's invariants, and returns a description of each one that is broken. */
  audit(): readonly string[]
}

/** What presence and occupancy must know about the log that carries their leases. */
export interface LeaseSource {
  /**
   * True while the node is not ready only because it is starting on a log that retains all earlier leases. The node
   * misses no renewal meanwhile, so presence must not treat this time as an outage.
   */
  readonly isStarting: boolean
  readonly isObserver: boolean
  /**
   * A value that changes whenever the cluster's membership does, which makes this node republish the member lists of
   * presence rooms. Undefined while this node may not be the presence leader of any tenant.
   */
  readonly presenceTerm: string | undefined
  /** While this node has a `presenceTerm`, true if it is the presence leader of this tenant. */
  isPresenceLeader(tenant: string): boolean
  /**
   * Returns how complete and current this node's copy of a tenant's leases is. The mesh returns undefined, because a
   * node that serves clients there always has all leases.
   */
  leasesOf(tenant: string): LeaseCopy | undefined
}

/** What the engine passes to the constructor of its replicated log. */
export interface LogContext {
  readonly self: NodeId
  readonly options: CoreOptions
  /** The source of random numbers in [0, 1). The simulator passes a seeded one. */
  readonly random: () => number
  readonly now: Now
  readonly results: Results
  readonly usage: Usage
  readonly onPresence: PresenceListener
  readonly values: RememberedValues
  /** Handles the ephemeral messages that have arrived from another node. */
  readonly onEphemeral: (messages: readonly EphemeralMessage[], from: NodeId) => void
  /** Processes a subscription that the log has postponed, as if it had just arrived. */
  readonly resume: (request: Subscribe) => void
}

/** The inputs that the log handles, apart from clients' requests. */
export type LogInput = Exclude<
  Input,
  {
    readonly type: 'publish' | 'publishEphemeral' | 'eraseValues' | 'subscribe' | 'cancel' | 'retain' | 'load' | 'read'
  }
>

/**
 * The part of the node's status that the replicated log reports. Its counters and gauges are added to those of the
 * engine.
 */
export type LogState = Omit<Status, 'id' | 'name' | 'ready' | 'times'>
