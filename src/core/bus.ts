import type { Effect, Input, Now, Report, Status, Subscriber } from './protocol.js'

/** What the client port may use of the node. */
export interface Bus {
  /**
   * Runs one step. Its results reach subscribers and publishers through their `ResultHandler`, during or after the call.
   */
  step(input: Input): void
  readonly ready: boolean
  /** True if requests are worth trying. A node that is not ready may still answer polls. */
  readonly serves: boolean
  readonly draining: boolean
  status(): Status
  listChannels(query: ChannelQuery): ChannelScan
  report(report: Report): void
}

/** Which channels to list. */
export interface ChannelQuery {
  /** Number of channels. Those with the most messages, or with the highest rate, come first. */
  readonly count: number
  readonly by: 'depth' | 'rate'
  /** Text that the name contains, in upper or lower case. Empty for all. */
  readonly match: string
}

/** A channel in the answer of `/channels`. */
export interface ListedChannel {
  readonly database: string
  readonly channel: string
  /** Number of messages that are kept. */
  readonly depth: number
  /** Messages per second, lately. */
  readonly rate: number
  /** Subscribers on this node. */
  readonly subscribers: number
  /** Time since the newest message was accepted. */
  readonly quietMs?: number
}

/** A scan of all channels in small steps. */
export interface ChannelScan {
  /** Scans this many more channels. Returns false when none are left. */
  walk(count: number): boolean
  readonly matched: number
  readonly listed: readonly ListedChannel[]
}

/** Receives the results of a request. Every subscriber and publisher of the client port implements it. */
export interface ResultHandler extends Subscriber {
  /** Takes one of the effects `answer`, `push`, `subscribed`, `resubscribed`, `refuse` and `published`. */
  settle(effect: Effect): void
}

export interface Clock {
  now(): Now
}
