// The interface between the client port and the node that runs the core.

import type { Revocations } from '../core/channels/revocations.js'
import type { Report } from '../core/report.js'
import type { Status } from '../core/status.js'
import type { Effect, Input, Membership, Subscriber } from '../core/step.js'

/**
 * Whether the node is full or misconfigured, so that load balancers should prefer other nodes. Computed by
 * `node/monitor.ts`.
 */
export interface Health {
  readonly isFull?: boolean
  /** True if this node's auth configuration differs from that of most nodes in its cluster. */
  readonly hasAuthMismatch?: boolean
  /**
   * True if this node is full or has an auth configuration mismatch, and the other nodes have enough capacity to take
   * its new clients.
   */
  readonly isOutOfRotation?: boolean
}

/** The methods of a node that its client port may call. */
export interface NodeHandle {
  /**
   * Passes one input to the core. Each request gets its results through its `ResultHandler`, during or after this call.
   */
  step(input: Input): void
  readonly ready: boolean
  /**
   * True if the node accepts requests. This can be true while `ready` is false, because a node that is not ready may
   * still be able to serve polls.
   */
  readonly serves: boolean
  readonly draining: boolean
  readonly health?: Health
  /** The revoked and banned users. Undefined while the node is starting. */
  readonly revocations?: Revocations | undefined
  status(): Status
  /**
   * Returns how many of these room memberships are new, as opposed to renewals or reconnects. Only new ones count
   * towards the publish rate.
   */
  countJoins(tenant: string, memberships: readonly Membership[]): number
  report(report: Report): void
}

/** Receives the results of a request from the core. Every subscriber and publisher of the client port implements it. */
export interface ResultHandler extends Subscriber {
  /**
   * Delivers a result from the core to the request that is waiting for it. The result's type is `answer`, `push`,
   * `subscribed`, `deferred`, `refuse` or `published`.
   */
  settle(effect: Effect): void
}
