// Decides whether this node sends the webhooks, and what it sends next. `server/webhooks/` makes the requests.
// README.md has the rules.
import type { Scope } from './leases.js'
import type { OccupancyTable } from './table.js'
import type { OccupancyTracker } from './tracker.js'
import { bodyRefusals, computeBackoffMs, limitRetryAfter } from './webhook-backoff.js'

/**
 * The limits of webhook requests:
 * - `batchBytes`: the maximum size of a body. It is below the 100 kB that Express accepts by default.
 * - `smallerBytes`: that maximum after the endpoint has refused a body. It is a common limit of firewalls.
 * - `smallerForMs`: how long bodies stay smaller after the endpoint has refused one. The refusal may have had another
 *   cause than the size, and needlessly small batches are slow.
 * - `intervalMs`: the pause after all changes have been sent. It saves requests, which cost money on serverless
 *   platforms.
 * - `workPerTurn`: the maximum number of buckets and names that one call of `next` examines.
 * - `versionLength`: the longest stored version that an endpoint may name, without the numbers that senders append.
 */
export const webhookLimits = {
  batchBytes: 65_536,
  smallerBytes: 8192,
  smallerForMs: 30_000,
  intervalMs: 1000,
  workPerTurn: 5000,
  versionLength: 256,
}

/** An event without its version. docs/guides/online-status.md describes the types. */
type Change =
  | { readonly type: 'reset' | 'synced' }
  | { readonly type: 'online' | 'offline'; readonly tenant: string; readonly user: string }
  | { readonly type: 'occupied' | 'vacated'; readonly tenant: string; readonly channel: string }

/** One request. A retry has the same id and body, unless the batch was refused and is split. */
export interface WebhookBatch {
  readonly id: string
  readonly body: string
  /** The number of events in the body. */
  readonly count: number
}

/** The outcome of a request. */
export interface WebhookResponse {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number
  /** The header `Retry-After`, in milliseconds. */
  readonly retryAfterMs?: number | undefined
  /** The header `Stored-Version`, in which a 409 names the endpoint's version. */
  readonly storedVersion?: string | undefined
}

/** An event that the endpoint has not confirmed yet. */
interface PendingEvent {
  readonly sequence: number
  readonly json: string
  /** The size of `json` and of the comma after it. */
  readonly bytes: number
}

const envelopeBytes = '{"events":[]}'.length

/**
 * A period in which only this node sends webhooks. A term begins with a `reset` event and the complete state. It ends
 * when the endpoint needs the complete state again, for example because another node may have sent events.
 */
interface Term {
  /** The position in the log at which the term began. It is a part of each version. */
  readonly position: number
  /** What precedes the position in each version, to lift it above the endpoint's version. It is usually empty. */
  readonly prefix: string
  /** True once the endpoint has confirmed a batch of this term. */
  isAccepted: boolean
  readonly changes: Generator<Change | 'working' | 'done', never>
  /** The unconfirmed events, oldest first, and their total size. */
  readonly events: PendingEvent[]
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
  /** The last batch, if its body was refused although it has only one event. It blocks all later events. */
  refusedBatch: WebhookBatch | undefined
  /** The nodes that could send webhooks at the last call of `next`. */
  #candidates: readonly string[] = []
  /** The value of `OccupancyTable.echoMs` at the last call of `next`. */
  #echoMs = Number.NEGATIVE_INFINITY
  #term: Term | undefined
  #sequence = 0
  #dueMs = 0
  #isPosting = false
  /** The version that the endpoint has named last. */
  #storedVersion = ''
  /** The lower limit on the size of a body, which applies for a while after a refusal. */
  #smaller = { bytes: 0, untilMs: Number.NEGATIVE_INFINITY }

  constructor(private readonly tracker: OccupancyTracker) {
    tracker.offerToSend()
  }

  /**
   * Returns a batch to post, if one is due. The caller passes its outcome to `settle`. It must call `next` several
   * times a second, also during a request.
   */
  next(nowMs: number, hasTrackingMismatch = false): WebhookBatch | undefined {
    this.isBehind = false
    const keepsTerm = this.#continuesTerm(nowMs)
    if (!keepsTerm || hasTrackingMismatch) this.#endTerm(nowMs)
    if (this.#isPosting || nowMs < this.#dueMs) return undefined

    this.#term ??= this.#beginTerm()
    this.#term.batch ??= this.#fillBatch(this.#term, nowMs)
    this.#isPosting = this.#term.batch !== undefined
    return this.#term.batch
  }

  /** Records the outcome of the last request. */
  settle({ status, retryAfterMs = 0, storedVersion = '' }: WebhookResponse, nowMs: number): void {
    const { smallerBytes, smallerForMs } = webhookLimits
    const term = this.#term
    this.#isPosting = false
    this.refusedBatch = undefined
    if (status >= 200 && status < 300) {
      this.failures = 0
      if (term) confirmBatch(term)
      return
    }

    this.#dueMs = Math.max(this.#dueMs, nowMs + limitRetryAfter(retryAfterMs))
    if (term?.batch && bodyRefusals.has(status)) {
      if (term.batch.count > 1) {
        // Try at most half the size. That is not a failure yet, so it needs no backoff.
        const bytes = Math.min(smallerBytes, Buffer.byteLength(term.batch.body) / 2)
        this.#smaller = { bytes, untilMs: this.#dueMs + smallerForMs }
        term.batch = undefined
        return
      }
      this.refusedBatch = term.batch
    }

    if (status === conflict) {
      this.#endTerm(nowMs)
      this.#recordStoredVersion(storedVersion)
    }
    const backoffMs = computeBackoffMs(this.failures)
    this.failures++
    this.#dueMs = Math.max(this.#dueMs, nowMs + backoffMs)
  }

  /** Remembers the version that a 409 has named. The next term will pass it, so the backoff starts again. */
  #recordStoredVersion(version: string): void {
    const foreignPart = version.replace(/(-\d{16}){1,4}$/, '')
    const isUsable = version !== '' && foreignPart.length <= webhookLimits.versionLength
    if (!isUsable || version === this.#storedVersion) return
    this.#storedVersion = version
    this.failures = 0
  }

  #beginTerm(): Term {
    const { table } = this.tracker
    const position = table.version
    const prefix = formatVersion(position) > this.#storedVersion ? '' : computePrefixAbove(this.#storedVersion)
    return { position, prefix, isAccepted: false, changes: watchAll(table), events: [], bytes: 0 }
  }

  /**
   * Updates `isSender`. Returns true if this node may continue its term: it is the sender, no other node can have sent
   * webhooks since the last call, and the occupancy table is settled.
   */
  #continuesTerm(nowMs: number): boolean {
    const { table, times } = this.tracker
    const candidates = table.listSenders()
    const hasNewcomer = candidates.some((id) => !this.#candidates.includes(id))
    // Use the heartbeat time from the previous call. After a pause of this process, a new heartbeat may already have
    // arrived, which would hide that the node was silent and that another node may have taken over.
    const wasSilent = nowMs - this.#echoMs >= times.silenceMs
    this.#candidates = candidates
    this.#echoMs = table.echoMs
    this.isSender = this.tracker.isSender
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
    const maxBytes = this.#computeMaxBytes(term, nowMs)
    let isComplete = false
    table.work = 0
    while (term.bytes <= maxBytes) {
      this.isBehind = table.work >= webhookLimits.workPerTurn
      table.work++
      if (this.isBehind) return undefined

      const { value } = term.changes.next()
      if (value === 'working') continue
      if (value === 'done') {
        isComplete = true
        break
      }

      this.#sequence++
      const json = JSON.stringify({ ...value, version: term.prefix + formatVersion(term.position, this.#sequence) })
      const bytes = Buffer.byteLength(json) + 1
      term.events.push({ sequence: this.#sequence, json, bytes })
      term.bytes += bytes
    }

    if (isComplete) this.#dueMs = nowMs + webhookLimits.intervalMs
    return createBatch(term, maxBytes)
  }

  /** Returns the maximum total size of the events in the next batch. A batch always has room for one event. */
  #computeMaxBytes(term: Term, nowMs: number): number {
    // A term may outrank a later sender that has not seen it. So its `reset` goes alone, because a late `reset` changes
    // no user or channel. Once the endpoint has stored its version, every later sender must exceed the whole term.
    if (!term.isAccepted) return 0
    const bodyBytes = nowMs < this.#smaller.untilMs ? this.#smaller.bytes : webhookLimits.batchBytes
    return bodyBytes - envelopeBytes
  }
}

/** Returns a batch of the oldest unconfirmed events, or undefined if there are none. */
const createBatch = ({ events, position }: Term, maxBytes: number): WebhookBatch | undefined => {
  const included: PendingEvent[] = []
  let bytes = 0
  for (const event of events) {
    bytes += event.bytes
    if (bytes > maxBytes && included.length > 0) break
    included.push(event)
  }

  const last = included.at(-1)
  if (!last) return undefined
  const id = `msg_${formatVersion(position, last.sequence)}`
  const body = `{"events":[${included.map(({ json }) => json).join(',')}]}`
  return { id, body, count: included.length }
}

/** Forgets the batch that the endpoint has confirmed, and its events. */
const confirmBatch = (term: Term): void => {
  const confirmed = term.events.splice(0, term.batch?.count ?? 0)
  for (const { bytes } of confirmed) term.bytes -= bytes
  term.batch = undefined
  term.isAccepted = true
}

/**
 * Returns a prefix with which every version sorts above `stored`, and above all later versions of the same term. It
 * increments the first 16-digit number, so that versions do not get longer with each failover. Any other text, such as
 * one that an operator has stored, gets such a number appended.
 */
const computePrefixAbove = (stored: string): string => {
  const [, start, digits] = /^(.*?)(?!9{16})(\d{16})/.exec(stored) ?? []
  if (digits === undefined) return `${stored}-${formatVersion(0)}-`
  return `${start}${formatVersion(BigInt(digits) + 1n)}-`
}

/** Joins numbers into a version. Each is padded to a fixed length, so that versions can be compared as strings. */
const formatVersion = (...numbers: (number | bigint)[]): string =>
  numbers.map((each) => `${each}`.padStart(16, '0')).join('-')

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
