// The records in which each process reports its occupancy to all others, and their timing. README.md has the rules.
import type { CoreOptions } from '../options.js'

/** One kind of name in one tenant: its channels, or its users. */
export type Scope = `${'channels' | 'users'}:${string}` | typeof senders

/**
 * A special scope in which nodes announce that they can send webhooks. The scope has a single name, which is also
 * `senders`. Each such node reports one subscriber for that name.
 */
export const senders = 'senders'

/**
 * The counts of a name that has no subscriber at the reporting process.
 * - `returning`: the client has only just disconnected, or is expected back. Queries still count it.
 * - `inGrace`: queries no longer count the client, but watchers are not told yet.
 */
export const absent = { returning: 0, inGrace: -1 } as const

/** Some of a process's tracked names. The count is the number of subscribers there, or a value of `absent`. */
export type Shard = readonly (readonly [scope: Scope, name: string, count: number])[]

/**
 * The state of a process.
 * - `settled`: a member of a cluster that has run for long enough that its clients have reconnected.
 * - `running`: any other process that is ready.
 * - `stopped`: the process accepts no more clients, so it cannot have unreported clients when it falls silent.
 */
export type Heartbeat = 'settled' | 'running' | 'stopped'

/** Returns the intervals and timeouts of occupancy, in milliseconds. All are derived from the presence options. */
export const timesOf = ({ presenceTimeoutMs: timeoutMs, presenceGraceMs }: CoreOptions) => {
  const heartbeatMs = Math.min(1000, timeoutMs / 8)
  return {
    heartbeatMs,
    /** A process counts as silent once its last heartbeat is older than `silenceMs`. */
    silenceMs: Math.min(2500, timeoutMs / 2),
    /**
     * The TTL of a lease. It is one heartbeat shorter than the presence timeout, so that watchers learn of an expired
     * lease before the presence timeout has passed.
     */
    ttlMs: Math.ceil(timeoutMs - heartbeatMs),
    renewMs: timeoutMs / 4,
    /** How long clients get to reconnect after an outage of the whole cluster. */
    recoveryMs: timeoutMs / 2,
    /** For how long a name is `returning`, and for how long it is listed at all, after its client has disconnected. */
    closed: { returningMs: 250, listedMs: presenceGraceMs },
    /** The same two periods for a client that is expected back: after a long poll, or a move to another node. */
    expected: { returningMs: presenceGraceMs, listedMs: Math.max(presenceGraceMs, timeoutMs * 0.75) },
  }
}

export type OccupancyTimes = ReturnType<typeof timesOf>
