import type { ChannelList, Effect, Input, Membership, Now, Report, Status, Subscriber } from './protocol.js'

/** What the client port may use of the node. */
export interface InnerBus {
  /** Runs one step. Its results reach the `ResultHandler` of each request, during or after the call. */
  step(input: Input): void
  readonly ready: boolean
  /** True if requests are worth trying. A node that is not ready may still answer polls. */
  readonly serves: boolean
  readonly draining: boolean
  status(): Status
  /** Lists the first channels whose names contain `match`. */
  listChannels(match: string): ChannelList
  /** Returns how many of these memberships are joins, and not renewals or reconnects. */
  countJoins(database: string, memberships: readonly Membership[]): number
  report(report: Report): void
}

/** Receives the results of a request. Every subscriber and publisher of the client port implements it. */
export interface ResultHandler extends Subscriber {
  /** Takes one of the effects `answer`, `push`, `subscribed`, `deferred`, `refuse` and `published`. */
  settle(effect: Effect): void
}

export interface Clock {
  now(): Now
}
