// The interface through which the HTTP server for clients calls the node's core, the pub/sub state machine.

import type { Purges } from '../../core/channels/purges.js'
import type { Revocations, TokenLimits } from '../../core/channels/revocations.js'
import type { OccupancyTracker } from '../../core/occupancy/tracker.js'
import type { Status } from '../../core/status.js'
import type { Effect, Input, Membership, Subscriber } from '../../core/step.js'
import type { Report } from '../../shared/report.js'

/**
 * Whether the node is full or misconfigured, so that load balancers should prefer other nodes. Computed by
 * `server/node/monitor.ts`.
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
  /** True if the nodes track different channels or users, so that occupancy may lack subscribers. */
  readonly hasTrackingMismatch?: boolean
}

/** The methods of a node that its client port may call. */
export interface NodeHandle {
  /**
   * Passes one input, such as a publish or a subscription, to the node's pub/sub state machine. The results go to the
   * request's `ResultHandler`, during or after this call.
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
  /** The highest limits for tokens among all nodes. */
  readonly tokenLimits?: TokenLimits
  /** The time of day in milliseconds since 1970, corrected if this node's clock is behind that of most members. */
  readonly checkedWallMs?: number
  /** Present with `--track-channels` or `--track-users`. */
  readonly occupancy?: OccupancyTracker | undefined
  /** Present with `--state-file`. `flush` resolves with whether all purges of this node are on disk. */
  readonly stateFile?: { flush(): Promise<boolean> } | undefined
  /**
   * Resolves with whether this node's revocations would outlast a stop of all nodes, or with undefined if that is up to
   * others: the members that it follows, or NATS.
   */
  saveRevocations?(): Promise<boolean | undefined>
  /** Returns the markers of purges, or undefined if the node has no messages of this tenant in memory. */
  purgesOf?(tenant: string): Purges | undefined
  status(): Status
  /**
   * Returns how many of these requests to join a presence room add a new member, rather than renew an existing
   * membership. Only new members count towards the publish rate limit.
   */
  countJoins(tenant: string, memberships: readonly Membership[]): number
  report(report: Report): void
}

/** Receives the results of a request from the core. Every subscriber and publisher of the client port implements it. */
export interface ResultHandler extends Subscriber {
  /**
   * Passes a result from the core to the poll, subscription or publish that is waiting for it. The result's type is
   * `page`, `push`, `ephemeral`, `subscribed`, `deferred`, `refuse` or `published`.
   */
  settle(effect: Effect): void
}

/**
 * True if the node is not ready, for any reason but a shutdown, which releases its clients gradually. Such a node keeps
 * no connections open: behind a TCP load balancer, a client can reach another node only by reconnecting.
 */
export const isUnready = (node: NodeHandle): boolean => !(node.ready && node.serves) && !node.draining
