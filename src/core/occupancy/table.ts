// The occupancy of the whole cluster, merged from the leases of all processes. Every process has a complete table, so a
// query or a watch never waits for another node.
import type { ByteString } from '../../shared/byte-string.js'
import type { Channel } from '../channels/channel.js'
import { Glob } from '../channels/glob.js'
import { computeVersion } from '../presence/states.js'
import { absent, type Heartbeat, type OccupancyTimes, type Scope, type Shard, senders } from './leases.js'

/** The names of a scope are hashed into this many buckets. A watcher is sent the whole bucket of a changed name. */
export const bucketCount = 1024
/** The maximum number of patterns for which a bucket caches a digest. */
const maxDigests = 16

/** A node or worker that reports its occupancy. */
interface Reporter {
  readonly id: string
  heartbeat: Heartbeat
  heartbeatMs: number
  /** True if the last heartbeat shows that the cluster has had no recent outage. See `OccupancyTable.isSettled`. */
  isSettled?: boolean
  /**
   * A cap on the counts that this process reports. It is infinite while the process runs. Once the process has stopped
   * or is silent, the cap is a value of `absent`, so that its former clients are no longer counted.
   */
  maxCount: number
  /** The unexpired leases of this process, by the name of their channel. */
  readonly leases: Map<string, { readonly tail: ByteString; expiresMs: number; readonly listings: readonly Listing[] }>
}

/** What one process says about one name. */
interface Listing {
  readonly reporter: Reporter
  readonly scope: Scope
  readonly name: string
  readonly count: number
}

interface Bucket {
  readonly names: Map<string, readonly Listing[]>
  /** The table's `revision` at the bucket's last change. */
  revision: number
  /** The cached results of `digest`. */
  digests?: Map<string, number> | undefined
}

export class OccupancyTable {
  /**
   * The log position of the latest lease in this table. A watcher's cursor carries it, so that a node can tell whether
   * its own table is older than what the watcher has already seen.
   */
  version = 0
  /** The number of names that `list` has examined. The caller may reset it. */
  work = 0
  /** Increases with every change of a bucket. */
  revision = 0
  readonly #reporters = new Map<string, Reporter>()
  readonly #scopes = new Map<Scope, Map<number, Bucket>>()
  /** The revision at which a reporter's `maxCount` last changed, which may have changed any bucket. */
  #generation = 0

  constructor(
    private readonly self: string,
    private readonly times: OccupancyTimes,
    private readonly lacksLeases = (): boolean => false,
  ) {}

  /** The time at which this process wrote its latest heartbeat that has come back through the log. */
  get echoMs(): number {
    return this.#reporters.get(this.self)?.heartbeatMs ?? Number.NEGATIVE_INFINITY
  }

  /** True if replication works, so that the table is up to date. */
  isCurrent(nowMs: number): boolean {
    return nowMs - this.echoMs < this.times.silenceMs
  }

  /** True if the table is up to date, and clients have had time to reconnect since the cluster's last outage. */
  isSettled(nowMs: number): boolean {
    const vouches = (each: Reporter): boolean => each.isSettled === true && !this.#isSilent(each, nowMs)
    return this.isCurrent(nowMs) && !this.lacksLeases() && [...this.#reporters.values()].some(vouches)
  }

  /**
   * True if a name that is missing from the table certainly has no subscriber. That is not certain while any process is
   * silent, because a silent process may have accepted clients that it could not report.
   */
  isCertain(nowMs: number): boolean {
    const isKnown = (each: Reporter): boolean => each.heartbeat === 'stopped' || !this.#isSilent(each, nowMs)
    return this.isSettled(nowMs) && [...this.#reporters.values()].every(isKnown)
  }

  #isSilent({ heartbeatMs }: Reporter, atMs: number): boolean {
    return atMs - heartbeatMs >= this.times.silenceMs
  }

  /** Updates the table from the lease or heartbeat that was just stored in this internal channel. */
  apply({ name: channel, ring }: Channel, nowMs: number): void {
    const record = ring.at(0)
    if (!record || record.expiresMs <= nowMs) return
    const [id = ''] = channel.split('\0')
    const reporter = this.#getOrCreateReporter(id)
    this.version = Math.max(this.version, computeVersion(record.origin.id, record.time))

    const { tail, expiresMs } = record
    const previous = reporter.leases.get(channel)
    // A heartbeat is a JSON string, and any other lease is a JSON array.
    const isHeartbeat = !tail.startsWith('[')
    if (isHeartbeat) {
      this.#applyHeartbeat(reporter, JSON.parse(tail), record.acceptedAtMs, previous !== undefined)
      this.#updateMaxCount(reporter, nowMs)
    }

    // A renewal with the same content only extends the lease.
    if (previous?.tail === tail) {
      previous.expiresMs = expiresMs
      return
    }

    const shard: Shard = isHeartbeat ? [] : JSON.parse(Buffer.from(tail, 'latin1').toString())
    // Reuse the unchanged listings. Replacing them would invalidate the digests of their buckets.
    const outdated = new Set(previous?.listings)
    const listings = shard.map(([scope, name, count]) => {
      const same = previous?.listings.find((old) => old.name === name && old.scope === scope && old.count === count)
      const listing = same ?? { reporter, scope, name, count }
      const isUnchanged = outdated.delete(listing)
      if (!isUnchanged) this.#update(listing, (all) => all.concat(listing))
      return listing
    })
    this.#remove(outdated)
    reporter.leases.set(channel, { tail, expiresMs, listings })
  }

  /** Returns the reporter with this id. A new reporter's clients are not counted until its first heartbeat arrives. */
  #getOrCreateReporter(id: string): Reporter {
    const existing = this.#reporters.get(id)
    if (existing) return existing
    const reporter: Reporter = {
      id,
      heartbeat: 'running',
      heartbeatMs: Number.NEGATIVE_INFINITY,
      maxCount: absent.inGrace,
      leases: new Map(),
    }
    this.#reporters.set(id, reporter)
    return reporter
  }

  /** Records a process's heartbeat, and whether it shows that the cluster has had no recent outage (`isSettled`). */
  #applyHeartbeat(reporter: Reporter, heartbeat: Heartbeat, writtenMs: number, hasPrevious: boolean): void {
    // After a process has missed heartbeats, its next heartbeat may be a retry from before an outage. Such a heartbeat
    // does not prove that the cluster has kept running.
    const isOutdated = hasPrevious && this.#isSilent(reporter, writtenMs)
    if (isOutdated) reporter.isSettled = false
    // A process that stops keeps its previous `isSettled` until it counts as silent. During a rolling restart, the
    // other nodes may have started too recently to be settled themselves.
    else if (heartbeat !== 'stopped') reporter.isSettled = heartbeat === 'settled'
    reporter.heartbeat = heartbeat
    reporter.heartbeatMs = writtenMs
  }

  #remove(listings: Iterable<Listing>): void {
    for (const old of listings) this.#update(old, (all) => all.toSpliced(all.indexOf(old), 1))
  }

  /**
   * Replaces the table's entries for one channel or user by the result of `change`. A hash bucket or a scope that this
   * leaves empty is removed.
   */
  #update({ scope, name }: Listing, change: (all: readonly Listing[]) => readonly Listing[]): void {
    const index = hash(name) % bucketCount
    const buckets = this.#scopes.get(scope) ?? new Map<number, Bucket>()
    const bucket = buckets.get(index) ?? { names: new Map(), revision: 0, digests: undefined }
    const listings = change(bucket.names.get(name) ?? [])
    bucket.digests = undefined
    this.revision++
    bucket.revision = this.revision
    setOrDelete(listings.length > 0, bucket.names, name, listings)
    setOrDelete(bucket.names.size > 0, buckets, index, bucket)
    setOrDelete(buckets.size > 0, this.#scopes, scope, buckets)
  }

  /** Removes expired leases, and notices the processes that have fallen silent. */
  sweep(nowMs: number): void {
    for (const [id, reporter] of this.#reporters) {
      for (const [channel, { expiresMs, listings }] of reporter.leases) {
        if (expiresMs > nowMs) continue
        reporter.leases.delete(channel)
        this.#remove(listings)
      }
      if (reporter.leases.size === 0) this.#reporters.delete(id)
      else this.#updateMaxCount(reporter, nowMs)
    }
  }

  /**
   * Stops counting the clients of a stopped or silent process, which would count twice once they have reconnected.
   * Silence is measured up to this process's own last heartbeat, because stalled replication delays all heartbeats.
   */
  #updateMaxCount(reporter: Reporter, nowMs: number): void {
    const maxCount = this.#findMaxCount(reporter, nowMs)
    if (maxCount === reporter.maxCount) return
    reporter.maxCount = maxCount
    this.revision++
    this.#generation = this.revision
  }

  /**
   * Returns the cap on a process's counts: Infinity while it runs, and a value of `absent` once it has stopped or is
   * silent.
   */
  #findMaxCount(reporter: Reporter, nowMs: number): number {
    if (reporter.heartbeat === 'stopped') {
      const mayStillReconnect = nowMs - reporter.heartbeatMs < this.times.expected.returningMs
      return mayStillReconnect ? absent.returning : absent.inGrace
    }
    const measuredMs = Math.max(this.echoMs, nowMs - this.times.renewMs)
    return this.#isSilent(reporter, measuredMs) ? absent.inGrace : Number.POSITIVE_INFINITY
  }

  #find(scope: Scope, name: string): readonly Listing[] {
    const bucket = this.#scopes.get(scope)?.get(hash(name) % bucketCount)
    return bucket?.names.get(name) ?? []
  }

  /**
   * Returns the number of a name's subscribers, or undefined if its only subscribers were at a process that is gone.
   * The result 0 holds only if the table `isCertain`.
   */
  count(scope: Scope, name: string): number | undefined {
    const listings = this.#find(scope, name)
    const sum = listings.reduce((all, each) => all + Math.max(0, cappedCountOf(each)), 0)
    if (listings.some(isActive)) return Math.max(1, sum)
    return listings.some(({ count }) => count !== absent.inGrace) ? undefined : 0
  }

  /** True if another process has a subscriber with this name. */
  isElsewhere(scope: Scope, name: string): boolean {
    const own = this.#reporters.get(this.self)
    return this.#find(scope, name).some((each) => each.reporter !== own && cappedCountOf(each) > 0)
  }

  /** Returns the ids of the running nodes that can send webhooks, oldest first. */
  listSenders(): string[] {
    const running = this.#find(senders, senders).filter((each) => cappedCountOf(each) > 0)
    return running.map(({ reporter }) => reporter.id).sort()
  }

  /**
   * Yields the scope and index of every non-empty bucket, in all tenants. The table may change during the iteration.
   */
  *listBuckets(): Generator<[Scope, number]> {
    for (const [scope, buckets] of this.#scopes) {
      if (scope === senders) continue
      for (const index of buckets.keys()) yield [scope, index]
    }
  }

  /**
   * Returns the names in one bucket that match a pattern. `active` names have subscribers. `pending` names have none,
   * but are still in their grace period.
   */
  list(scope: Scope, index: number, pattern: string): { active: string[]; pending: string[] } {
    const glob = new Glob(pattern)
    const active: string[] = []
    const pending: string[] = []
    const bucket = this.#scopes.get(scope)?.get(index)
    if (!bucket) return { active, pending }
    for (const [name, listings] of bucket.names) {
      this.work++
      if (!glob.matches(name)) continue
      if (listings.some(isActive)) active.push(name)
      else pending.push(name)
    }
    return { active, pending }
  }

  /** True if a bucket exists, and has not changed since the table had this revision. */
  isUnchanged(scope: Scope, index: number, revision: number): boolean {
    const bucket = this.#scopes.get(scope)?.get(index)
    return bucket !== undefined && Math.max(bucket.revision, this.#generation) <= revision
  }

  /** Returns a hash of the result of `list`: an even 32-bit integer, which is 0 if no name matches. */
  digest(scope: Scope, index: number, pattern: string): number {
    const bucket = this.#scopes.get(scope)?.get(index)
    if (!bucket) return 0
    const key = `${this.#generation} ${pattern}`
    const cached = bucket.digests?.get(key)
    if (cached !== undefined) return cached

    const { active, pending } = this.list(scope, index, pattern)
    const sumOf = (names: string[], seed: number): number => names.reduce((sum, name) => sum + hash(name, seed), 0)
    // The two seeds make a name hash differently when it moves between the lists. The shift keeps the lowest bit clear.
    const digest = (sumOf(active, 1) + sumOf(pending, 2)) << 1
    if (!bucket.digests || bucket.digests.size >= maxDigests) bucket.digests = new Map()
    bucket.digests.set(key, digest)
    return digest
  }
}

const cappedCountOf = ({ count, reporter }: Listing): number => Math.min(count, reporter.maxCount)

const isActive = (listing: Listing): boolean => cappedCountOf(listing) !== absent.inGrace

/** Sets a map's entry if `isKept` is true, and deletes the entry otherwise. */
const setOrDelete = <Key, Value>(isKept: boolean, map: Map<Key, Value>, key: Key, value: Value): void => {
  if (isKept) map.set(key, value)
  else map.delete(key)
}

/**
 * A multiplicative hash of 32 bits. All nodes must compute the same value, because a watcher's cursor depends on it.
 */
const hash = (text: string, seed = 0): number => {
  let value = Math.imul(seed + 1, 0x9e3779b1)
  for (let i = 0; i < text.length; i++) {
    value = Math.imul(value ^ text.charCodeAt(i), 0x5bd1e995)
    value ^= value >>> 15
  }
  return value >>> 0
}
