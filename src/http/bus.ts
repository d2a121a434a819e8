// The interface between the client port and the node that runs the core.

import type { ChannelList, Status } from '../core/status.js'
import type { Effect, Input, Membership, Report, Subscriber } from '../core/step.js'

/** The methods of a node that its client port may call. */
export interface NodeHandle {
  /**
   * Passes one input to the core. Each request gets its results through its `ResultHandler`, during or after this call.
   */
  step(input: Input): void
  readonly ready: boolean
  /**
   * True if the node takes requests. That can be so although it is not ready, because it may still be able to answer
   * polls.
   */
  readonly serves: boolean
  readonly draining: boolean
  status(): Status
  /** Lists the first channels whose names contain `match`. */
  listChannels(match: string): ChannelList
  /**
   * Returns how many of these room memberships are new, as opposed to renewals or reconnects. Only new ones count
   * towards the publish rate.
   */
  countJoins(database: string, memberships: readonly Membership[]): number
  report(report: Report): void
}

/** Receives the results of a request from the core. Every subscriber and publisher of the client port implements it. */
export interface ResultHandler extends Subscriber {
  /**
   * Delivers a result of the core to the request that waits for it: an effect of type `answer`, `push`, `subscribed`,
   * `deferred`, `refuse` or `published`.
   */
  settle(effect: Effect): void
}
