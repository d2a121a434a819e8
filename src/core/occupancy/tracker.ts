// Counts this process's subscribers by channel and user, and reports the counts to the cluster as leases.
//
// Connections and long polls call `enter` and `leave`, which only count. `Engine` calls `report` several times a
// second.

import { NodeError } from '../../shared/errors.js'
import { Quota } from '../../shared/quota.js'
import type { Channel } from '../channels/channel.js'
import { Glob } from '../channels/glob.js'
import { isPatternName, occupancyTenant } from '../channels/names.js'
import { detachString } from '../log/block.js'
import type { CoreOptions } from '../options.js'
import type { OwnPublishes, Writer } from '../presence/own-publishes.js'
import { absent, type Heartbeat, type OccupancyTimes, type Scope, type Shard, senders, timesOf } from './leases.js'
import { OccupancyTable } from './table.js'

/**
 * - `shardNames`: the names in one lease, all of which are written again when one changes.
 * - `leasesPerReport`: the leases that one call of `report` writes. Further leases wait for their turn.
 * - `perPrincipal`: the tracked subscriptions of one user, including those in a grace period.
 * - `nameBytes`: a process tracks one name for this many bytes of `maxMemory`. Every other process stores it, too.
 */
export const trackingLimits = { shardNames: 32, leasesPerReport: 250, perPrincipal: 3000, nameBytes: 2000 }

/** A channel or user that has subscribers at this process, or has recently had one. */
export interface TrackedName {
  readonly tenant: string
  readonly scope: Scope
  readonly name: string
  subscribers: number
  /** The count at the latest report, and the name's lease. Both are undefined until the name's first report. */
  count: number | undefined
  lease: Lease | undefined
  /** The count with which the lease was last written. */
  written?: number | undefined
  /** The last subscriber's departure. Its principal is charged for the name until the grace period ends. */
  departure: { isExpected: boolean; readonly principal: string | undefined; ms?: number } | undefined
}

interface Lease extends Writer {
  readonly channel: string
  readonly names: Set<TrackedName>
  /** What was last written, and when it must be renewed. */
  tail: string
  dueMs: number
}

export class OccupancyTracker {
  readonly table: OccupancyTable
  readonly tracksUsers: boolean
  /** Set when the process accepts no more clients. All further heartbeats then say `stopped`. */
  isStopping = false
  /** True if the process may end without seeming to crash: it has never reported, or the log has stored `stopped`. */
  mayLeave = true
  readonly times: OccupancyTimes
  readonly #globs: readonly Glob[]
  readonly #quota: Quota<never>
  readonly #names = new Map<string, TrackedName>()
  /** The names whose count may change at the next report, each with the users who have entered or left it since. */
  readonly #changing = new Map<TrackedName, (string | undefined)[]>()
  readonly #leases = new Map<string, Lease>()
  /** The leases that have capacity for another name. */
  readonly #unfilled = new Set<Lease>()
  /**
   * The leases to write, oldest first. The heartbeat waits in the same queue. If the backlog is long, other processes
   * therefore miss the heartbeat, and stop relying on this process's outdated counts.
   */
  readonly #queue = new Set<Lease>()
  readonly #heartbeat: Lease
  /** When the log stored this process's previous heartbeat. A long interval until the next one is an outage. */
  #echoMs = Number.NEGATIVE_INFINITY
  /** The time by which clients should have reconnected after the latest start or outage. */
  #settledMs = Number.NEGATIVE_INFINITY

  constructor(
    readonly self: string,
    options: CoreOptions,
    private readonly isObserver: boolean,
    lacksLeases?: () => boolean,
  ) {
    this.times = timesOf(options)
    this.table = new OccupancyTable(self, this.times, lacksLeases)
    this.tracksUsers = options.trackUsers
    this.#globs = options.trackChannels.map((pattern) => new Glob(pattern))
    this.#quota = new Quota(Math.ceil(options.maxMemory / trackingLimits.nameBytes) || options.maxChannels, options)
    this.#heartbeat = this.#addLease()
  }

  /** True if `--track-channels` covers this channel or, for the text of a pattern, all channels that it matches. */
  tracks(channel: string): boolean {
    return !isPatternName(channel) && this.#globs.some((glob) => glob.matches(channel))
  }

  /**
   * Counts a subscriber of these channels, and a connection of this user. Returns the names to pass to `leave`. Throws
   * NodeError and counts nothing if that would exceed a limit.
   */
  enter(tenant: string, channels: readonly string[], user?: string, principal?: string): readonly TrackedName[] {
    const keys = channels.filter((channel) => this.tracks(channel)).map((channel) => `channels:${tenant}\0${channel}`)
    if (this.tracksUsers && user !== undefined) keys.push(`users:${tenant}\0${user}`)
    const added = keys.filter((key) => !this.#names.has(key)).length
    // A name that this principal has left behind is charged to it already.
    const charged = keys.filter((key) => this.#names.get(key)?.departure?.principal !== principal).length
    this.#checkCapacity(tenant, added, principal, charged)
    this.#quota.add(tenant, added, principal, keys.length)
    return keys.map((key) => {
      const tracked = this.#names.get(key) ?? this.#addName(tenant, detachString(key))
      this.#quota.add(tenant, 0, tracked.departure?.principal, -1)
      tracked.departure = undefined
      tracked.subscribers++
      this.#touch(tracked, principal)
      return tracked
    })
  }

  /** Tells the cluster that this process can send webhooks, for as long as it runs. */
  offerToSend(): void {
    const tracked = this.#addName('', `${senders}\0${senders}`)
    tracked.subscribers = 1
    this.#touch(tracked, undefined)
  }

  #checkCapacity(tenant: string, added: number, principal: string | undefined, charged: number): void {
    const { perPrincipal } = trackingLimits
    if (principal !== undefined && this.#quota.heldBy(principal) + charged > perPrincipal) {
      const reason = `a user has at most ${perPrincipal} tracked subscriptions at a node: give each user a sub, or use fewer channels`
      throw new NodeError('too_many_requests', reason, { limit: 'user_quota' })
    }
    if (added > 0 && !this.#quota.admits(tenant, added, principal))
      throw new NodeError('overloaded', 'the memory for tracked channels and users is full', { limit: 'memory' })
  }

  #addName(tenant: string, key: string): TrackedName {
    const [scope, name] = key.split('\0') as [Scope, string]
    const tracked = { tenant, scope, name, subscribers: 0, count: undefined, lease: undefined, departure: undefined }
    this.#names.set(key, tracked)
    return tracked
  }

  /** Undoes `enter`. `isExpected` is true if the client will be back: its poll has completed, or it was moved. */
  leave(names: readonly TrackedName[], isExpected: boolean, principal?: string): void {
    for (const tracked of names) {
      if (--tracked.subscribers === 0) tracked.departure = { isExpected, principal }
      else this.#quota.add(tracked.tenant, 0, principal, -1)
      this.#touch(tracked, principal)
    }
  }

  #touch(tracked: TrackedName, principal: string | undefined): void {
    if (!this.#changing.get(tracked)?.push(principal)) this.#changing.set(tracked, [principal])
  }

  /** Called when the log has stored or dropped a lease of any process. */
  changed(channel: Channel, nowMs: number): void {
    this.table.apply(channel, nowMs)
    // An earlier write whose outcome was unknown may have overtaken the latest one.
    const own = this.#leases.get(channel.name)
    const record = channel.ring.at(0)
    if (own && record && record.tail !== own.tail) this.#queue.add(own)
    if (own === this.#heartbeat) this.mayLeave = record?.tail === '"stopped"'
  }

  /** Writes the leases that have changed or are due. */
  report(nowMs: number, out: OwnPublishes): void {
    const { heartbeatMs, renewMs, ttlMs } = this.times
    const heartbeat = this.isStopping ? 'stopped' : this.#assess(nowMs)
    for (const [tracked, principals] of this.#changing) this.#update(tracked, principals, nowMs, out)
    for (const lease of this.#leases.values())
      if (!lease.isWriting && (lease.dueMs <= nowMs || lease.hasFailed)) this.#queue.add(lease)
    if (!this.isStopping) this.mayLeave = false
    else if (!this.mayLeave) this.#queue.add(this.#heartbeat)
    const ready = [...this.#queue].filter(({ isWriting }) => !isWriting).slice(0, trackingLimits.leasesPerReport)
    for (const lease of ready) {
      for (const tracked of lease.names) tracked.written = tracked.count
      const shard: Shard = [...lease.names].map(({ scope, name, count = 0 }) => [scope, name, count])
      const isHeartbeat = lease === this.#heartbeat
      lease.tail = Buffer.from(JSON.stringify(isHeartbeat ? heartbeat : shard)).toString('latin1')
      lease.dueMs = nowMs + (isHeartbeat ? heartbeatMs : shard.length > 0 ? renewMs : Number.POSITIVE_INFINITY)
      this.#queue.delete(lease)
      out.add(lease, { tenant: occupancyTenant, channel: lease.channel, head: '', tail: lease.tail, ttlMs })
    }
  }

  /**
   * Returns this process's state. After a start or an outage, a member waits for clients to reconnect, unless another
   * member says that the cluster has kept running. An observer cannot say that, because it may outlive all members.
   */
  #assess(nowMs: number): Heartbeat {
    const { silenceMs, recoveryMs } = this.times
    if (!this.table.isCurrent(nowMs)) return 'running'
    const outageMs = this.table.echoMs - this.#echoMs
    this.#echoMs = this.table.echoMs
    if (outageMs > silenceMs) this.#settledMs = Math.max(this.#settledMs, nowMs + Math.min(outageMs, recoveryMs))
    if (this.table.isSettled(nowMs)) this.#settledMs = nowMs
    return nowMs >= this.#settledMs && !this.isObserver ? 'settled' : 'running'
  }

  #update(tracked: TrackedName, principals: (string | undefined)[], nowMs: number, out: OwnPublishes): void {
    const count = this.#countOf(tracked, nowMs)
    if (count === undefined || count > 0) this.#changing.delete(tracked)
    if (count === tracked.count && principals.length === 0) return
    // Without a new subscriber or departure, the count has changed because a grace period has ended.
    const causes = principals.length > 0 ? principals.splice(0) : [tracked.departure?.principal]
    const lease = tracked.lease ?? this.#unfilled.values().next().value ?? this.#addLease()
    Object.assign(tracked, { count, lease })
    if (count !== undefined) lease.names.add(tracked)
    else {
      lease.names.delete(tracked)
      this.#names.delete(`${tracked.scope}\0${tracked.name}`)
      this.#quota.add(tracked.tenant, -1, tracked.departure?.principal)
    }
    if (lease.names.size < trackingLimits.shardNames) this.#unfilled.add(lease)
    else this.#unfilled.delete(lease)
    if (count === tracked.written || this.#queue.has(lease)) return
    // Any of the users may pay for the write, so a user who is over budget cannot delay the change of another. A change
    // for which nobody pays is written with the next change or renewal of its lease.
    const paying = causes.findIndex((principal) => !out.isOverBudget(principal))
    lease.dueMs = Math.min(lease.dueMs, nowMs + this.times.renewMs)
    if (paying < 0) return
    out.charge(causes[paying], lease.names.size, lease.tail.length)
    this.#queue.add(lease)
  }

  /** Returns the count to report for a name, or undefined if its grace period has ended. */
  #countOf({ scope, name, subscribers, count, departure }: TrackedName, nowMs: number): number | undefined {
    if (!departure) return subscribers
    const { closed, expected, heartbeatMs } = this.times
    departure.ms ??= nowMs
    const ageMs = nowMs - departure.ms
    // Stop expecting a client that has arrived at another process. The table needs a moment to drop its previous one.
    departure.isExpected &&= ageMs < heartbeatMs || !this.table.isElsewhere(scope, name)
    const { returningMs, listedMs } = departure.isExpected ? expected : closed
    // A subscriber that has come and gone between two reports, such as a refused one, does not occupy its channels.
    if (ageMs < returningMs && (departure.isExpected || (count ?? absent.inGrace) !== absent.inGrace))
      return absent.returning
    return ageMs < listedMs ? absent.inGrace : undefined
  }

  #addLease(): Lease {
    const channel = `${this.self}\0${this.#leases.size}`
    const lease = { channel, names: new Set<TrackedName>(), tail: '', dueMs: 0, isWriting: false }
    this.#leases.set(channel, lease)
    return lease
  }
}
