// What the parts of an open tenant may use of that tenant and of its node. The parts get these interfaces instead of
// the classes, so that imports point one way.
import type { Refusal } from '../../shared/errors.js'
import type { JetStreamDescription } from '../jetstream-messages.js'
import type { Now } from '../log/hybrid-logical-clock.js'
import type { LogContext } from '../replicated-log.js'
import type { PageQueue } from './page-queue.js'
import type { TenantLog } from './tenant-log.js'

/** The state of the JetStream log that all open tenants of a node share. */
export interface SharedState {
  readonly now: Now
  /** The refusal that every publish gets while NATS is unreachable. */
  readonly outageRefusal: Refusal | undefined
  /**
   * The error that all clients get while this node is starting. Start-up lasts until the node has loaded the tenants
   * that clients are using at other nodes.
   */
  readonly loading: Refusal | undefined
  /**
   * The total size, over all tenants, of the published messages that are queued or that JetStream has not stored yet.
   */
  readonly unconfirmed: { bytes: number }
  readonly pages: PageQueue
  readonly counters: { stream_fetches: number; stream_restarts: number; stream_holes: number }
  /**
   * Returns a unique id for a request to JetStream. Ids are counted for the whole node, so that a reopened tenant
   * cannot reuse one.
   */
  nextRequestId(): number
  /**
   * True if this node is responsible for publishing the presence member lists of this tenant. As a side effect, opens
   * the tenant's JetStream stream of presence leases if necessary.
   */
  isPresenceLeader(tenant: string): boolean
  /** How long a node that has loaded the presence leases waits before it publishes member lists. */
  readonly takeoverMs: number
  /**
   * True if other nodes have this tenant loaded, but none of them is up to date on its presence leases. This happens
   * just after a leader election in NATS.
   */
  isInterrupted(tenant: string): boolean
  /** Counts the creation of a JetStream stream against this user's limit. Returns a refusal if the limit is reached. */
  chargeStream(tenant: string, principal: string | undefined): Refusal | undefined
}

/** The members of `JetStreamTenant` that its reader, history, value saver and eraser use. */
export interface TenantContext {
  readonly name: string
  readonly context: LogContext
  readonly shared: SharedState
  readonly log: TenantLog
  readonly reader: { readonly stream: JetStreamDescription | undefined; readonly serverMs: number }
}
