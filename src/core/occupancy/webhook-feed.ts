// Decides whether this node sends the webhooks, and what it sends next. `node/webhooks.ts` makes the requests.
// README.md has the rules.
import type { Scope } from './leases.js'
import type { OccupancyTable } from './table.js'
import type { OccupancyTracker } from './tracker.js'

/**
 * - `batchBytes`: a batch is full at this size. With its last event, it stays below the 100 kB that Express accepts.
 * - `intervalMs`: the pause after all changes have been found. Serverless platforms charge for each request.
 * - `workPerTurn`: the buckets and names that one call of `next` examines.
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

/** One unbroken period of sending. It begins with a `reset` event, and ends when the endpoint needs the state again. */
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

/** The status with which an endpoint says that it has a newer version, or needs the whole state for another reason. */
const conflict = 409

export class WebhookFeed {
  /** True if this is the oldest running node that can send webhooks. */
  isSender = false
  /** True if the last call of `next` has stopped at `workPerTurn`, so the next one should follow soon. */
  isBehind = false
  /** The number of requests that have failed since the last success. */
  failures = 0
  #candidates: readonly string[] = []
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
    if (!this.#keepsTerm(nowMs) || hasTrackingMismatch) this.#endTerm(nowMs)
    if (this.#isPosting || nowMs < this.#dueMs) return undefined
    this.#term ??= { position: table.version, changes: watchAll(table), events: [], bytes: 0 }
    this.#term.batch ??= this.#fill(this.#term, nowMs)
    this.#isPosting = this.#term.batch !== undefined
    return this.#term.batch
  }

  /** Takes the HTTP status of the last batch, or 0 if there was no response. */
  settle(status: number, nowMs: number): void {
    const { firstRetryMs, retryMaxMs } = webhookLimits
    this.#isPosting = false
    if (status >= 200 && status < 300) {
      this.failures = 0
      if (this.#term) this.#term.batch = undefined
      return
    }
    this.#dueMs = Math.max(this.#dueMs, nowMs + Math.min(retryMaxMs, firstRetryMs * 2 ** this.failures++))
    if (status === conflict) this.#endTerm(nowMs)
  }

  /** Elects the sender. Returns true if that is this node, and no other node can have sent since the last call. */
  #keepsTerm(nowMs: number): boolean {
    const { table, times, self } = this.tracker
    const candidates = table.listSenders()
    const hasNewcomer = candidates.some((id) => !this.#candidates.includes(id))
    // Judge by the heartbeat that the last call saw. After a pause, a fresh one would hide that this node was silent.
    const wasSilent = nowMs - this.#echoMs >= times.silenceMs
    this.#candidates = candidates
    this.#echoMs = table.echoMs
    this.isSender = candidates[0] === self
    if (!this.isSender) this.failures = 0
    return this.isSender && !hasNewcomer && !wasSilent && table.isSettled(nowMs)
  }

  /** The next term waits until any other sender has noticed this node, so that it begins later in the log. */
  #endTerm(nowMs: number): void {
    this.#term = undefined
    this.#dueMs = Math.max(this.#dueMs, nowMs + this.tracker.times.silenceMs)
  }

  /** Adds changes to the next batch, and returns it once it is full or has all of them. */
  #fill(term: Term, nowMs: number): WebhookBatch | undefined {
    const { table } = this.tracker
    table.work = 0
    while (term.bytes < webhookLimits.batchBytes) {
      this.isBehind = table.work++ >= webhookLimits.workPerTurn
      if (this.isBehind) return undefined
      const { value } = term.changes.next()
      if (value === 'working') continue
      if (value === 'done') {
        this.#dueMs = nowMs + webhookLimits.intervalMs
        break
      }
      const event = JSON.stringify({ ...value, version: formatVersion(term.position, ++this.#sequence) })
      term.events.push(event)
      term.bytes += Buffer.byteLength(event) + 1
    }
    if (term.bytes === 0) return undefined
    term.bytes = 0
    return { id: `msg_${formatVersion(term.position, this.#sequence)}`, body: `{"events":[${term.events.splice(0)}]}` }
  }
}

/** Versions have a fixed length, so that they compare as strings. */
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
  const known = new Map<string, KnownBucket>()
  let { revision } = table
  yield { type: 'reset' }
  yield* compareBuckets(table, known, true)
  yield { type: 'synced' }
  for (;;) {
    yield 'done'
    if (revision === table.revision) continue
    revision = table.revision
    yield* compareBuckets(table, known, false)
  }
}

/** Yields an event for each name whose occupancy differs from what the endpoint was told, and records it in `known`. */
function* compareBuckets(table: OccupancyTable, known: Map<string, KnownBucket>, isFirst: boolean) {
  for (const [scope, index] of table.listBuckets()) {
    const key = `${index} ${scope}`
    if (!known.has(key)) known.set(key, { scope, index, names: new Set(), revision: -1 })
    yield 'working' as const
  }
  for (const [key, bucket] of known) {
    const { scope, index, names } = bucket
    yield 'working' as const
    if (table.isUnchanged(scope, index, bucket.revision)) continue
    bucket.revision = table.revision
    const { active, pending } = table.list(scope, index, '*')
    const listed = new Set([...active, ...pending])
    for (const name of names) if (!listed.has(name) && names.delete(name)) yield describe(scope, name, false)
    // The first pass includes the names in their grace period. Otherwise `synced` would end that period early.
    for (const name of isFirst ? listed : active)
      if (!names.has(name) && names.add(name)) yield describe(scope, name, true)
    if (listed.size === 0) known.delete(key)
  }
}

const describe = (scope: Scope, name: string, isPresent: boolean): Change => {
  const tenant = scope.slice(scope.indexOf(':') + 1)
  return scope.startsWith('users')
    ? { type: isPresent ? 'online' : 'offline', tenant, user: name }
    : { type: isPresent ? 'occupied' : 'vacated', tenant, channel: name }
}
