// Decides whether this node sends the webhooks, and what it sends next. `node/webhooks.ts` makes the requests.
// README.md has the rules.
import type { Scope } from './leases.js'
import type { OccupancyTable } from './table.js'
import type { OccupancyTracker } from './tracker.js'

/**
 * The limits of webhook requests:
 * - `batchBytes`: a batch is sent once it reaches this size. Even with its last event, it stays below the 100 kB that
 *   Express accepts by default.
 * - `intervalMs`: the pause after all changes have been sent. It saves requests, which cost money on serverless
 *   platforms.
 * - `workPerTurn`: the maximum number of buckets and names that one call of `next` examines.
 * - `firstRetryMs`, `retryMaxMs`: the pause after a failed request, which doubles with each failure.
 */
export const webhookLimits = {
  batchBytes: 65_536,
  intervalMs: 1000,
  workPerTurn: 5000,
  firstRetryMs: 1000,
  retryMaxMs: 30_000,
}

/** An event without its version. docs/guides/webhooks.md describes the types. */
type Change =
  | { readonly type: 'reset' | 'synced' }
  | { readonly type: 'online' | 'offline'; readonly tenant: string; readonly user: string }
  | { readonly type: 'occupied' | 'vacated'; readonly tenant: string; readonly channel: string }

/** One request. A retry has the same id and body. */
export interface WebhookBatch {
  readonly id: string
  readonly body: string
}

/**
 * A period in which only this node sends webhooks. A term begins with a `reset` event and the complete state. It ends
 * when the endpoint needs the complete state again, for example because another node may have sent events.
 */
interface Term {
  /** The position in the log at which the term began. It is the first part of each version. */
  readonly position: number
  readonly changes: Generator<Change | 'working' | 'done', never>
  /** The JSON texts of the events for the next batch, and their size. */
  readonly events: string[]
  bytes: number
  /** The batch that the endpoint has not confirmed yet. */
  batch?: WebhookBatch | undefined
}

/**
 * The HTTP status with which an endpoint requests the complete state, for example because it has already received a
 * newer version from another sender.
 */
const conflict = 409

export class WebhookFeed {
  /** True if this is the oldest running node that can send webhooks. */
  isSender = false
  /** True if the last call of `next` has used up `workPerTurn`, so that `next` should be called again soon. */
  isBehind = false
  /** The number of requests that have failed since the last success. */
  failures = 0
  /** The nodes that could send webhooks at the last call of `next`. */
  #candidates: readonly string[] = []
  /** The value of `OccupancyTable.echoMs` at the last call of `next`. */
  #echoMs = Number.NEGATIVE_INFINITY
  #term: Term | undefined
  #sequence = 0
  #dueMs = 0
  #isPosting = false

  constructor(private readonly tracker: OccupancyTracker) {
    tracker.offerToSend()
  }

  /**
   * Returns a batch to post, if one is due. The caller passes its outcome to `settle`. It must call `next` several
   * times a second, also during a request.
   */
  next(nowMs: number, hasTrackingMismatch = false): WebhookBatch | undefined {
    const { table } = this.tracker
    this.isBehind = false
    const keepsTerm = this.#keepsTerm(nowMs)
    if (!keepsTerm || hasTrackingMismatch) this.#endTerm(nowMs)
    if (this.#isPosting || nowMs < this.#dueMs) return undefined

    this.#term ??= { position: table.version, changes: watchAll(table), events: [], bytes: 0 }
    this.#term.batch ??= this.#fillBatch(this.#term, nowMs)
    this.#isPosting = this.#term.batch !== undefined
    return this.#term.batch
  }

  /** Records the outcome of the last request. `status` is the HTTP status, or 0 if there was no response. */
  settle(status: number, nowMs: number): void {
    const { firstRetryMs, retryMaxMs } = webhookLimits
    this.#isPosting = false
    if (status >= 200 && status < 300) {
      this.failures = 0
      if (this.#term) this.#term.batch = undefined
      return
    }

    const backoffMs = Math.min(retryMaxMs, firstRetryMs * 2 ** this.failures)
    this.failures++
    this.#dueMs = Math.max(this.#dueMs, nowMs + backoffMs)
    if (status === conflict) this.#endTerm(nowMs)
  }

  /**
   * Updates `isSender`. Returns true if this node may continue its term: it is the sender, no other node can have sent
   * webhooks since the last call, and the occupancy table is settled.
   */
  #keepsTerm(nowMs: number): boolean {
    const { table, times, self } = this.tracker
    const candidates = table.listSenders()
    const hasNewcomer = candidates.some((id) => !this.#candidates.includes(id))
    // Use the heartbeat time from the previous call. After a pause of this process, a new heartbeat may already have
    // arrived, which would hide that the node was silent and that another node may have taken over.
    const wasSilent = nowMs - this.#echoMs >= times.silenceMs
    this.#candidates = candidates
    this.#echoMs = table.echoMs
    this.isSender = candidates[0] === self
    if (!this.isSender) this.failures = 0
    return this.isSender && !hasNewcomer && !wasSilent && table.isSettled(nowMs)
  }

  /**
   * Ends the current term, and delays the next one by `silenceMs`. By then any other sender has noticed this node and
   * stopped, so the new term gets a higher version than all terms of that sender.
   */
  #endTerm(nowMs: number): void {
    this.#term = undefined
    this.#dueMs = Math.max(this.#dueMs, nowMs + this.tracker.times.silenceMs)
  }

  /**
   * Adds events to the next batch. Returns the batch once it is full or holds all pending changes. Returns undefined if
   * there are no changes, or if `workPerTurn` is used up first.
   */
  #fillBatch(term: Term, nowMs: number): WebhookBatch | undefined {
    const { table } = this.tracker
    table.work = 0
    while (term.bytes < webhookLimits.batchBytes) {
      this.isBehind = table.work >= webhookLimits.workPerTurn
      table.work++
      if (this.isBehind) return undefined

      const { value } = term.changes.next()
      if (value === 'working') continue
      if (value === 'done') {
        this.#dueMs = nowMs + webhookLimits.intervalMs
        break
      }

      this.#sequence++
      const event = JSON.stringify({ ...value, version: formatVersion(term.position, this.#sequence) })
      term.events.push(event)
      term.bytes += Buffer.byteLength(event) + 1
    }
    if (term.bytes === 0) return undefined

    const id = `msg_${formatVersion(term.position, this.#sequence)}`
    const body = `{"events":[${term.events.join(',')}]}`
    term.events.length = 0
    term.bytes = 0
    return { id, body }
  }
}

/** Joins numbers into a version. Each is padded to a fixed length, so that versions can be compared as strings. */
const formatVersion = (...numbers: number[]): string => numbers.map((each) => `${each}`.padStart(16, '0')).join('-')

/** What the endpoint has been told about one bucket of the table. */
interface KnownBucket {
  readonly scope: Scope
  readonly index: number
  readonly names: Set<string>
  /** The table's revision when the bucket was last compared. */
  revision: number
}

/**
 * Watches all tenants. Yields the present state between `reset` and `synced`, and then the changes. It yields `working`
 * after each bucket, so that the caller can pause, and `done` after each pass over all buckets.
 */
function* watchAll(table: OccupancyTable): Term['changes'] {
  const told = new Map<string, KnownBucket>()
  let { revision } = table
  yield { type: 'reset' }
  yield* compareBuckets(table, told, true)
  yield { type: 'synced' }
  for (;;) {
    yield 'done'
    if (revision === table.revision) continue
    revision = table.revision
    yield* compareBuckets(table, told, false)
  }
}

/** Yields an event for each name whose occupancy differs from what the endpoint was told, and records it in `told`. */
function* compareBuckets(table: OccupancyTable, told: Map<string, KnownBucket>, isFirstPass: boolean) {
  // Add the table's new buckets to `told`. It also holds the buckets that have disappeared since the last pass.
  for (const [scope, index] of table.listBuckets()) {
    const key = `${index} ${scope}`
    if (!told.has(key)) told.set(key, { scope, index, names: new Set(), revision: -1 })
    yield 'working' as const
  }

  for (const [key, bucket] of told) {
    const { scope, index, names } = bucket
    yield 'working' as const
    if (table.isUnchanged(scope, index, bucket.revision)) continue
    bucket.revision = table.revision
    const { active, pending } = table.list(scope, index, '*')
    const listed = new Set([...active, ...pending])

    for (const name of names) {
      if (listed.has(name)) continue
      names.delete(name)
      yield describe(scope, name, false)
    }

    // The first pass also reports the names that are in their grace period. At `synced`, the endpoint removes every
    // name that it has not received, which would end that grace period early.
    const present = isFirstPass ? listed : active
    for (const name of present) {
      if (names.has(name)) continue
      names.add(name)
      yield describe(scope, name, true)
    }

    if (listed.size === 0) told.delete(key)
  }
}

/** Returns the event which says that a user or channel has become present or absent. */
const describe = (scope: Scope, name: string, isPresent: boolean): Change => {
  const tenant = scope.slice(scope.indexOf(':') + 1)
  if (scope.startsWith('users')) return { type: isPresent ? 'online' : 'offline', tenant, user: name }
  return { type: isPresent ? 'occupied' : 'vacated', tenant, channel: name }
}
