// Counts this process's subscribers by channel and user, and reports the counts to the cluster as leases.
//
// Connections and long polls call `enter` and `leave`, which only count. `Engine` calls `report` several times a
// second.

import type { ByteString } from '../../shared/byte-string.js'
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
 * The limits of occupancy tracking:
 * - `shardNames`: the maximum number of names in one lease. The whole lease is rewritten when one of its names changes.
 * - `leasesPerReport`: the maximum number of leases that one call of `report` writes. The rest stay queued.
 * - `perPrincipal`: the maximum number of tracked subscriptions of one user, including those in a grace period.
 * - `nameBytes`: a process may track one name for this many bytes of `maxMemory`. The value is high because every other
 *   process stores the name, too.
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
  tail: ByteString
  dueMs: number
}

export class OccupancyTracker {
  readonly table: OccupancyTable
  readonly tracksUsers: boolean
  /** Set when the process accepts no more clients. All further heartbeats then say `stopped`. */
  isStopping = false
  /**
   * True if the process can exit now without the other processes taking that for a crash. That holds if it has never
   * reported anything, or once the log has stored its `stopped` heartbeat.
   */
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
    // If this principal was a name's last subscriber, it is still charged for that name, and is not charged again.
    const charged = keys.filter((key) => this.#names.get(key)?.departure?.principal !== principal).length
    this.#checkCapacity(tenant, added, principal, charged)

    this.#quota.add(tenant, added, principal, keys.length)
    return keys.map((key) => {
      const tracked = this.#names.get(key) ?? this.#addName(tenant, detachString(key))
      this.#quota.add(tenant, 0, tracked.departure?.principal, -1)
      tracked.departure = undefined
      tracked.subscribers++
      this.#markChanged(tracked, principal)
      return tracked
    })
  }

  /** True if this is the oldest running process that has offered to send webhooks. Only that process sends them. */
  get isSender(): boolean {
    return this.table.listSenders()[0] === this.self
  }

  /** Lists this process among the nodes that can send webhooks. The listing stays until the process stops. */
  offerToSend(): void {
    const key = `${senders}\0${senders}`
    const tracked = this.#names.get(key) ?? this.#addName('', key)
    tracked.subscribers = 1
    this.#markChanged(tracked, undefined)
  }

  /**
   * Throws NodeError if the user may not be charged for `charged` more names, or the node has no room for `added` new
   * names.
   */
  #checkCapacity(tenant: string, added: number, principal: string | undefined, charged: number): void {
    const { perPrincipal } = trackingLimits
    if (principal !== undefined && this.#quota.usedByPrincipal(principal) + charged > perPrincipal) {
      const reason = `a user has at most ${perPrincipal} tracked subscriptions at a node: give each user a sub, or use fewer channels`
      throw new NodeError('too_many_requests', reason, { limit: 'user_quota' })
    }
    if (added > 0 && !this.#quota.admits(tenant, added, principal))
      throw new NodeError('overloaded', 'the memory for tracked channels and users is full', { limit: 'memory' })
  }

  /** Starts to track a channel or user, with no subscribers yet. `key` is the scope, a null character and the name. */
  #addName(tenant: string, key: string): TrackedName {
    const [scope, name] = key.split('\0') as [Scope, string]
    const tracked = { tenant, scope, name, subscribers: 0, count: undefined, lease: undefined, departure: undefined }
    this.#names.set(key, tracked)
    return tracked
  }

  /** Undoes `enter`. `isExpected` is true if the client will be back: its poll has completed, or it was moved. */
  leave(names: readonly TrackedName[], isExpected: boolean, principal?: string): void {
    for (const tracked of names) {
      tracked.subscribers--
      if (tracked.subscribers === 0) tracked.departure = { isExpected, principal }
      else this.#quota.add(tracked.tenant, 0, principal, -1)
      this.#markChanged(tracked, principal)
    }
  }

  /** Marks a name for the next report, and records which user has changed it. */
  #markChanged(tracked: TrackedName, principal: string | undefined): void {
    const principals = this.#changing.get(tracked)
    if (principals) principals.push(principal)
    else this.#changing.set(tracked, [principal])
  }

  /** Called when the log has stored or dropped a lease of any process. */
  onLeaseChanged(channel: Channel, nowMs: number): void {
    this.table.apply(channel, nowMs)
    // If the log holds other content for a lease of this process than was last written, write the lease again. That
    // happens when an earlier write, whose outcome was unknown, is stored after the latest write.
    const ownLease = this.#leases.get(channel.name)
    const record = channel.ring.at(0)
    if (ownLease && record && record.tail !== ownLease.tail) this.#queue.add(ownLease)
    if (ownLease === this.#heartbeat) this.mayLeave = record?.tail === '"stopped"'
  }

  /** Writes the leases that have changed or are due. */
  report(nowMs: number, out: OwnPublishes): void {
    const heartbeat = this.isStopping ? 'stopped' : this.#chooseHeartbeat(nowMs)

    // Queue the leases that have changed, are due for renewal, or could not be written.
    for (const [tracked, principals] of this.#changing) this.#update(tracked, principals, nowMs, out)
    for (const lease of this.#leases.values()) {
      const needsWrite = lease.dueMs <= nowMs || lease.hasFailed
      if (needsWrite && !lease.isWriting) this.#queue.add(lease)
    }

    // A stopping process repeats its `stopped` heartbeat until the log has stored it.
    if (!this.isStopping) this.mayLeave = false
    else if (!this.mayLeave) this.#queue.add(this.#heartbeat)

    const writable = [...this.#queue].filter(({ isWriting }) => !isWriting)
    for (const lease of writable.slice(0, trackingLimits.leasesPerReport)) this.#write(lease, heartbeat, nowMs, out)
  }

  /**
   * Publishes a lease with the current counts of its names, or with `heartbeat` if it is the heartbeat, and schedules
   * its renewal.
   */
  #write(lease: Lease, heartbeat: Heartbeat, nowMs: number, out: OwnPublishes): void {
    const { heartbeatMs, renewMs, ttlMs } = this.times
    for (const tracked of lease.names) tracked.written = tracked.count
    const shard: Shard = [...lease.names].map(({ scope, name, count = 0 }) => [scope, name, count])
    const isHeartbeat = lease === this.#heartbeat
    const json = JSON.stringify(isHeartbeat ? heartbeat : shard)
    lease.tail = Buffer.from(json).toString('latin1')

    // An empty lease is not renewed, so that it expires.
    if (isHeartbeat) lease.dueMs = nowMs + heartbeatMs
    else if (shard.length > 0) lease.dueMs = nowMs + renewMs
    else lease.dueMs = Number.POSITIVE_INFINITY

    this.#queue.delete(lease)
    out.add(lease, { tenant: occupancyTenant, channel: lease.channel, head: '', tail: lease.tail, ttlMs })
  }

  /**
   * Returns this process's state. After a start or an outage, a member waits for clients to reconnect, unless another
   * member says that the cluster has kept running. An observer cannot say that, because it may outlive all members.
   */
  #chooseHeartbeat(nowMs: number): Heartbeat {
    const { silenceMs, recoveryMs } = this.times
    if (!this.table.isCurrent(nowMs)) return 'running'
    const outageMs = this.table.echoMs - this.#echoMs
    this.#echoMs = this.table.echoMs
    if (outageMs > silenceMs) {
      const waitMs = Math.min(outageMs, recoveryMs)
      this.#settledMs = Math.max(this.#settledMs, nowMs + waitMs)
    }
    if (this.table.isSettled(nowMs)) this.#settledMs = nowMs
    return nowMs >= this.#settledMs && !this.isObserver ? 'settled' : 'running'
  }

  /** Brings the count of a name up to date, and queues the name's lease if the count has changed. */
  #update(tracked: TrackedName, principals: (string | undefined)[], nowMs: number, out: OwnPublishes): void {
    const count = this.#countOf(tracked, nowMs)
    // A name in its grace period stays in `#changing`, because its count changes as time passes.
    if (count === undefined || count > 0) this.#changing.delete(tracked)
    if (count === tracked.count && principals.length === 0) return

    // Without a new subscriber or departure, the count has changed because a grace period has ended.
    const causes = principals.length > 0 ? principals.splice(0) : [tracked.departure?.principal]
    const lease = tracked.lease ?? this.#unfilled.values().next().value ?? this.#addLease()
    tracked.count = count
    tracked.lease = lease

    if (count !== undefined) {
      lease.names.add(tracked)
    } else {
      lease.names.delete(tracked)
      this.#names.delete(`${tracked.scope}\0${tracked.name}`)
      this.#quota.add(tracked.tenant, -1, tracked.departure?.principal)
    }
    if (lease.names.size < trackingLimits.shardNames) this.#unfilled.add(lease)
    else this.#unfilled.delete(lease)

    if (count === tracked.written || this.#queue.has(lease)) return
    // Charge the write to the first of these users who is within the write budget, so that a user who is over budget
    // cannot delay another user's change. If all are over budget, the change waits for the lease's next write.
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

    // Stop expecting a client back once it has connected to another process. Wait for one heartbeat interval first,
    // because until then the table may still list the client at the process that it used before this one.
    if (departure.isExpected && ageMs >= heartbeatMs && this.table.isElsewhere(scope, name))
      departure.isExpected = false
    const { returningMs, listedMs } = departure.isExpected ? expected : closed

    // A subscriber that has come and gone between two reports, such as a refused one, does not occupy its channels.
    const wasReportedPresent = count !== undefined && count !== absent.inGrace
    if (ageMs < returningMs && (departure.isExpected || wasReportedPresent)) return absent.returning
    return ageMs < listedMs ? absent.inGrace : undefined
  }

  /** Creates an empty lease, on an internal channel that is named after this process and the lease's number. */
  #addLease(): Lease {
    const channel = `${this.self}\0${this.#leases.size}`
    const lease = { channel, names: new Set<TrackedName>(), tail: '', dueMs: 0, isWriting: false }
    this.#leases.set(channel, lease)
    return lease
  }
}
