// Deduplication: recognizes a message that is published again, so that a publisher can safely retry a request at any
// node.
//
// A message can carry a dedup key: an idempotency key that the application chose, or the id of a producer together with
// a sequence number, as in Kafka's idempotent producer (KIP-98). The node remembers a dedup key by retaining a
// committed record that carries it, which is called a dedup record. A dedup record stays in the log after its payload
// is evicted, so joining nodes receive it too. An idempotency key needs one dedup record. A producer needs only a few,
// because each dedup record covers a whole range of sequence numbers that are known to be stored. A simple high-water
// mark would not work: if a message was lost in transit, its retry would be dropped as a duplicate.
//
// A duplicate is not stored, and its publisher receives the id of the original message. Duplicates are detected in two
// steps:
// 1. The node that accepts a publish looks for a dedup record (`find`). If there is none, the node notes in the dedup
//    key the Lamport time up to which it has committed the log.
// 2. When the record is committed, every node looks for a dedup record with a later Lamport time (`admit`). This check
//    depends only on the log and not on a node's clock, so all nodes reach the same decision.

import { ackedNumber, keyConflict, type Refusal } from '../../shared/errors.js'
import { missing } from '../../shared/missing.js'
import { binarySearch } from '../channels/binary-search.js'
import { formatId, idBefore } from '../log/cursor.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import { precedes } from '../log/lamport-order.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { Block, DedupKey, NewMessage } from '../log/record.js'
import { type Entry, lastOf, type OriginLog, type Run } from '../log/record-store.js'
import type { DedupAccount, DedupQuota, DedupRecords } from '../memory/dedup-quota.js'
import type { Eviction } from '../memory/eviction.js'

/**
 * An expired idempotency key is remembered for this much longer, so that all nodes still recognize a retry that was in
 * flight when the key expired.
 */
const graceMs = 10_000

/**
 * The maximum number of dedup records per producer. These records remember which sequence numbers the producer has
 * used. A producer approaches this limit only if it skips sequence numbers, or never acknowledges the results of its
 * publishes.
 */
export const maxDedupRecords = 4096

/** The result of finding a duplicate: the message that was stored first. */
export interface Duplicate {
  readonly id: string
  /**
   * The error with which a repeated publish must be refused, or undefined if it can be acknowledged as a duplicate. It
   * is refused if its content differs from the original message's, or if the original's id is no longer known.
   */
  readonly conflict?: Refusal | undefined
}

/**
 * The maximum number of records that are examined to find the message id for a producer's sequence number. Normally the
 * first record is enough.
 */
const maxSearched = 16

interface DedupContext {
  readonly orderedLog: LamportOrderedLog
  readonly quotas: { readonly keys: DedupQuota; readonly producers: DedupQuota }
  /**
   * How long an idempotency key is remembered if its record does not specify a deduplication window, as on JetStream.
   */
  readonly windowMs: number
}

/**
 * Detects duplicate publishes in one message store, by remembering idempotency keys and the sequence numbers of
 * producers.
 */
export class DedupKeys {
  /** For each node's log, the sequence number up to which the records kept for duplicate detection have expired. */
  readonly #expiredUpTo = new WeakMap<OriginLog, number>()
  /** The last result of `#findAccount`. Consecutive messages often have one user, and building its name takes long. */
  #recent: DedupAccount | undefined
  /**
   * The `DedupKey` object that was last passed to `retain` for a producer. All messages of one publish request share
   * this object, so a different object means that a new request has begun.
   */
  #lastRetained: DedupKey | undefined

  constructor(private readonly context: DedupContext) {}

  /** True if the producer's message with this sequence number is already stored. */
  has(tenant: string, dedupKey: DedupKey, number: number): boolean {
    return this.#findCoveringRecord(tenant, dedupKey, number) !== undefined
  }

  /**
   * True if this message and all later messages from the same producer are certain to be new. The rest of the batch
   * then needs no duplicate check.
   */
  areNew({ tenant, dedupKey, number = 0 }: Block | Entry): boolean {
    if (!dedupKey) return true
    if (dedupKey.ackedBelow === undefined) return false
    const rowIds = listRowIds(this.#findAccount(tenant, dedupKey).dedupKeys.get(dedupKey.key))
    return this.#search(rowIds, number) === rowIds.length
  }

  /** Returns the stored message of which a new message is a duplicate, or undefined if it is new. */
  find(message: NewMessage, nowMs: number): Duplicate | undefined {
    const { tenant, dedupKey, number = 0 } = message
    const dedupRecord = dedupKey && this.#findCoveringRecord(tenant, dedupKey, number)
    if (!dedupKey || !dedupRecord || this.#hasExpired(dedupRecord, nowMs)) return undefined
    return this.#describeOriginal(dedupRecord, dedupKey, message)
  }

  /**
   * Checks a record that is being committed. If it is a duplicate, returns the original message. Otherwise the record
   * is kept to remember its idempotency key or producer number.
   */
  admit(entry: Entry, nowMs: number): Duplicate | undefined {
    const { tenant, dedupKey, number } = entry
    if (!dedupKey) return undefined
    const dedupRecord = this.#findCoveringRecord(tenant, dedupKey, number)
    // The accepting node has already checked the records up to `keyCheckedUpTo`.
    const isUnchecked = dedupRecord && dedupRecord.time > (dedupKey.keyCheckedUpTo ?? 0)
    if (isUnchecked && !this.#hasExpired(dedupRecord, nowMs - graceMs))
      return this.#describeOriginal(dedupRecord, dedupKey, entry.borrow())
    this.retain(entry)
    return undefined
  }

  /**
   * Returns the id of a duplicate's original, with a conflict if the two differ in content. With an idempotency key,
   * their digests are compared. For a producer, the payloads are compared, if the original's payload is still stored.
   */
  #describeOriginal(dedupRecord: Entry, dedupKey: DedupKey, message: NewMessage): Duplicate {
    const { tenant, number = 0 } = message
    if (dedupKey.digest !== undefined) {
      const isSameContent = dedupKey.digest === dedupRecord.dedupKey?.digest
      return { id: formatId(dedupRecord), conflict: isSameContent ? undefined : keyConflict }
    }

    // Look for a later record of the same producer from which the original's id can be computed.
    const rowIds = listRowIds(this.#findAccount(tenant, dedupKey).dedupKeys.get(dedupKey.key))
    const from = this.#search(rowIds, number)
    for (const rowId of rowIds.slice(from, from + maxSearched)) {
      const later = this.#entry(rowId)
      const distance = later.number - number
      if (distance > later.preceding) continue
      const original = later.origin.at(later.seq - distance)
      const hasOtherContent = original?.hasPayload && differs(original.borrow(), message)
      return { id: idBefore(later, distance), conflict: hasOtherContent ? keyConflict : undefined }
    }

    // This publish is a duplicate of a stored message whose exact id is no longer known. Respond with the id of a later
    // message from the same producer, which the client can still use as a cursor.
    const ackedBelow = this.#entryOrNone(rowIds.at(-1))?.dedupKey?.ackedBelow ?? 0
    const isAcked = number < Math.max(ackedBelow, dedupRecord.dedupKey?.ackedBelow ?? 0)
    return { id: formatId(dedupRecord), conflict: isAcked ? ackedNumber : undefined }
  }

  /**
   * Retains a record so that retries with the same idempotency key or producer sequence number are recognized. Releases
   * the earlier records that this one makes redundant.
   */
  retain(entry: Entry): void {
    const { tenant, dedupKey } = entry
    if (!dedupKey) return
    const account = this.#findAccount(tenant, dedupKey)
    if (dedupKey.digest !== undefined) {
      // There may be a million idempotency keys, so store only the necessary fields for each key, and reuse the
      // account's `user` string.
      entry.dedupKey = { user: account.user, key: dedupKey.key, digest: dedupKey.digest, windowMs: dedupKey.windowMs }
      this.#add(account, dedupKey, entry, true)
      return
    }
    const isNewRequest = this.#lastRetained !== dedupKey
    this.#lastRetained = dedupKey
    const isExtended = !isNewRequest && this.#extend(account, dedupKey, entry)
    if (!isExtended) this.#add(account, dedupKey, entry, isNewRequest)
  }

  /**
   * For a batch of consecutive messages from one producer, retains only the last record to detect duplicates of the
   * whole batch. It replaces the batch's first record, which `admit` must already have retained.
   */
  retainRun(run: Run): void {
    const { tenant, dedupKey } = run[0]
    if (!dedupKey || run.length === 1) return
    for (const entry of run) entry.dedupKey = undefined
    lastOf(run).dedupKey = dedupKey
    this.#extend(this.#findAccount(tenant, dedupKey), dedupKey, lastOf(run), run.length - 1)
  }

  /**
   * Retains a record for duplicate detection, and updates its user's count of such records. The count may not grow,
   * because the new record can make older records redundant.
   */
  #add(account: DedupAccount, dedupKey: DedupKey, entry: Entry, isNewRequest: boolean): void {
    const rowIds = listRowIds(account.dedupKeys.get(dedupKey.key))
    const before = rowIds.length
    if (!this.#insert(rowIds, entry)) return
    if (isNewRequest) {
      if (dedupKey.ackedBelow) this.#dropAcked(rowIds, dedupKey.ackedBelow)
      // Deleting and reinserting moves the dedup key to the end of the map, so it is evicted last when the budget is
      // full.
      account.dedupKeys.delete(dedupKey.key)
    }
    if (rowIds.length > maxDedupRecords) {
      const oldestOther = rowIds[0] === entry.rowId ? 1 : 0
      this.#drop(rowIds, oldestOther)
    }
    account.dedupKeys.set(dedupKey.key, rowIds.length === 1 ? (rowIds[0] as number) : rowIds)
    account.quota.add(account, rowIds.length - before)
  }

  /**
   * Adds a record to those retained to detect duplicates of its idempotency key or producer. If a record with the same
   * sequence number is already retained, only one of the two is kept. Returns false if the new record is the one
   * dropped.
   */
  #insert(rowIds: number[], entry: Entry): boolean {
    const index = this.#search(rowIds, entry.number)
    this.#joinRanges(rowIds, index, entry)
    const rival = this.#entryOrNone(rowIds[index])
    if (rival?.number === entry.number) {
      // An idempotency key or sequence number is stored again if its origin has not recognized it. All nodes must
      // keep the same one of the two records for duplicate detection. They keep the record from which the ids of more
      // preceding messages can be computed or, in a tie, the later record. They also keep the later record if the
      // earlier one had expired before it, because an expired record recognizes no retry.
      const windowMs = entry.dedupKey?.windowMs ?? this.context.windowMs
      const isWindowApart = Math.abs(entry.time - rival.time) >= windowMs * ticksPerMs
      const isTie = isWindowApart || rival.preceding === entry.preceding
      const keepsRival = isTie ? !precedes(rival, entry) : rival.preceding > entry.preceding
      if (keepsRival) {
        rival.since = entry.since
        entry.dedupKey = undefined
        return false
      }
      this.#drop(rowIds, index)
    }
    entry.isDedupRecord = true
    rowIds.splice(index, 0, entry.rowId)
    return true
  }

  /**
   * Each record retained for duplicate detection covers a range of a producer's sequence numbers. This method merges
   * the range of the new record at `index` with the earlier ranges that it overlaps or touches. All records in the
   * merged range get the same range start, `since`, as `#findCoveringRecord` expects.
   */
  #joinRanges(rowIds: readonly number[], index: number, entry: Entry): void {
    const { number, since } = entry
    const previous = this.#entryOrNone(rowIds[index - 1])
    const next = this.#entryOrNone(rowIds[index])
    const isAdjacent = previous !== undefined && previous.number + 1 >= since
    entry.since = Math.min(since, next?.since ?? number, isAdjacent ? previous.since : number)
    for (let i = index - 1; i >= 0 && this.#entry(rowIds[i]).since > entry.since; i--)
      this.#entry(rowIds[i]).since = entry.since
  }

  /**
   * Makes `entry` the record that is retained to detect this producer's duplicates, replacing the latest such record,
   * so that a request with many messages retains only one. Returns false, and changes nothing, unless the replaced
   * record lies exactly `distance` records before `entry`.
   */
  #extend({ dedupKeys }: DedupAccount, dedupKey: DedupKey, entry: Entry, distance = 1): boolean {
    const dedupRecords = dedupKeys.get(dedupKey.key)
    const lastRowId = typeof dedupRecords === 'number' ? dedupRecords : dedupRecords?.[dedupRecords.length - 1]
    const previous = this.#entryOrNone(lastRowId)
    if (!previous || !follows(previous, entry, distance)) return false
    entry.since = previous.since
    entry.preceding = previous.preceding + distance
    entry.isDedupRecord = true
    if (Array.isArray(dedupRecords)) dedupRecords[dedupRecords.length - 1] = entry.rowId
    else dedupKeys.set(dedupKey.key, entry.rowId)
    releaseDedupRecord(previous)
    return true
  }

  /**
   * Drops the records kept for duplicate detection whose producer sequence numbers are below `ackedBelow`, because the
   * producer will not retry those (as in RIFL, Lee et al., SOSP 2015). A record is dropped only if the next record's
   * range includes its sequence number, so that a delayed old attempt is still recognized as a duplicate.
   */
  #dropAcked(rowIds: number[], ackedBelow: number): void {
    const end = this.#search(rowIds, ackedBelow)
    let kept = 0
    for (let i = 0; i < end; i++) {
      const rowId = rowIds[i] as number
      const dedupRecord = this.#entry(rowId)
      const nextSince = this.#entryOrNone(rowIds[i + 1])?.since ?? ackedBelow
      if (nextSince <= dedupRecord.number) {
        releaseDedupRecord(dedupRecord)
      } else {
        rowIds[kept] = rowId
        kept++
      }
    }
    rowIds.splice(kept, end - kept)
  }

  #drop(rowIds: number[], index: number): void {
    const [rowId] = rowIds.splice(index, 1)
    releaseDedupRecord(this.#entry(rowId))
  }

  /**
   * Releases the expired records that were retained for duplicate detection. Within one node's log, they expire in log
   * order.
   */
  expire(nowMs: number, eviction: Eviction): void {
    const { orderedLog, quotas } = this.context
    const hasDedupRecords = quotas.keys.dedupRecords + quotas.producers.dedupRecords > 0
    const isDue = (entry: Entry): boolean => {
      const isStillNeeded = entry.isDedupRecord && !this.#hasExpired(entry, nowMs - graceMs)
      if (isStillNeeded || !eviction.mayContinue()) return false
      eviction.work++
      return true
    }
    for (const origin of orderedLog.origins) {
      if (hasDedupRecords) this.#releaseWhile(origin, isDue)
      else this.#expiredUpTo.set(origin, origin.committed)
    }
  }

  /**
   * Releases the records kept for duplicate detection in one node's log, up to `seq`, because that log is being
   * discarded.
   */
  forget(origin: OriginLog, seq: number): void {
    this.#releaseWhile(origin, (entry) => entry.seq <= seq)
  }

  /** Releases the dedup records of one log in order, from where the last call stopped, while `isDue` returns true. */
  #releaseWhile(origin: OriginLog, isDue: (entry: Entry) => boolean): void {
    let seq = this.#expiredUpTo.get(origin) ?? 0
    let entry = origin.next(seq, origin.committed)
    while (entry && isDue(entry)) {
      seq = entry.seq
      this.release(entry)
      entry = origin.next(seq, origin.committed)
    }
    this.#expiredUpTo.set(origin, seq)
  }

  /**
   * Stops using a record to detect duplicates, and updates its user's budget. Does nothing if it is no dedup record.
   */
  release(entry: Entry): void {
    const { tenant, dedupKey } = entry
    if (!entry.isDedupRecord || !dedupKey) return
    const account = this.#findAccount(tenant, dedupKey)
    const rowIds = listRowIds(account.dedupKeys.get(dedupKey.key))
    this.#drop(rowIds, this.#search(rowIds, entry.number))
    if (rowIds.length === 0) account.dedupKeys.delete(dedupKey.key)
    account.quota.add(account, -1)
  }

  releaseAll(dedupRecords: DedupRecords): void {
    for (const rowId of listRowIds(dedupRecords).toReversed()) this.release(this.#entry(rowId))
  }

  /**
   * Returns the `DedupAccount` that tracks this user's idempotency keys or producers, or a new empty account if there
   * is none. A new account counts towards the deduplication memory budget only once its first entry is added.
   */
  #findAccount(tenant: string, { user, digest }: DedupKey): DedupAccount {
    const { quotas } = this.context
    const budget = digest === undefined ? quotas.producers : quotas.keys
    const recent = this.#recent
    const isRecent = recent?.quota === budget && recent.user === user && recent.tenant === tenant
    if (isRecent && recent.size > 0) return recent
    const name = `${tenant}\0${user}`
    const account = budget.accounts.get(name) ?? {
      name,
      tenant,
      user,
      quota: budget,
      store: this,
      dedupKeys: new Map(),
      size: 0,
    }
    this.#recent = account
    return account
  }

  /**
   * Returns the dedup record which proves that this producer's message with sequence number `number` is stored, or
   * undefined if there is none. For an idempotency key, `number` is always 0.
   */
  #findCoveringRecord(tenant: string, dedupKey: DedupKey, number: number): Entry | undefined {
    const rowIds = listRowIds(this.#findAccount(tenant, dedupKey).dedupKeys.get(dedupKey.key))
    const dedupRecord = this.#entryOrNone(rowIds[this.#search(rowIds, number)])
    return dedupRecord && dedupRecord.since <= number ? dedupRecord : undefined
  }

  /** Returns the index of the first dedup record in `rowIds` whose producer sequence number is at least `number`. */
  #search(rowIds: readonly number[], number: number): number {
    return binarySearch(rowIds.length, (index) => this.#entry(rowIds[index]).number < number)
  }

  #entry(rowId: number | undefined): Entry {
    return this.context.orderedLog.records.entry(rowId ?? missing())
  }

  #entryOrNone(rowId: number | undefined): Entry | undefined {
    return rowId === undefined ? undefined : this.#entry(rowId)
  }

  /**
   * True if this record's idempotency key or producer number has expired. The check uses the monotonic clock, so a
   * wrong or jumping wall clock cannot expire a key early.
   */
  #hasExpired({ acceptedAtMs, dedupKey }: Entry, nowMs: number): boolean {
    return nowMs - acceptedAtMs > (dedupKey?.windowMs ?? this.context.windowMs)
  }
}

/**
 * Checks whether a request reuses a deduplication key for different content. Each message is compared with the stored
 * message that has its key (in `repeats`), and with the earlier messages of the request. Returns each message's
 * conflict, if any. The check runs before the commit, while the whole request can still be refused.
 */
export const findConflicts = (messages: readonly NewMessage[], repeats: readonly (Duplicate | undefined)[]) => {
  // Only a batch with idempotency keys can use one key twice, so only such a batch is searched for conflicts. In a
  // producer's batch, every message has a different sequence number.
  const hasKeys = messages.length > 1 && messages.some(({ dedupKey }) => dedupKey && dedupKey.ackedBelow === undefined)
  const firstByKey = hasKeys ? new Map<string, NewMessage>() : undefined
  return messages.map((message, i): Refusal | undefined => {
    const { dedupKey, number } = message
    if (!firstByKey || !dedupKey || repeats[i]) return repeats[i]?.conflict
    const isProducer = dedupKey.digest === undefined
    const key = isProducer ? `carillon:${dedupKey.key}:${number}` : dedupKey.key
    const first = firstByKey.get(key)
    if (!first) {
      firstByKey.set(key, message)
      return undefined
    }
    const hasOtherContent = isProducer ? differs(first, message) : dedupKey.digest !== first.dedupKey?.digest
    return hasOtherContent ? keyConflict : undefined
  })
}

const listRowIds = (dedupRecords: DedupRecords | undefined): number[] =>
  typeof dedupRecords === 'number' ? [dedupRecords] : (dedupRecords ?? [])

/** Stops keeping a record for duplicate detection. The record is freed, unless a channel still retains its message. */
const releaseDedupRecord = (entry: Entry): void => {
  entry.isDedupRecord = false
  entry.dedupKey = undefined
  if (!entry.isRetained) entry.origin.drop(entry.seq)
}

/**
 * True if both the Lamport time and the sequence number of `entry` exceed those of `previous` by exactly `distance`.
 * The message id of `previous` can then be computed from that of `entry` with `idBefore`, so `previous` need not be
 * kept.
 */
const follows = (previous: Entry, entry: Entry, distance: number): boolean =>
  previous.sharesPositionWith(entry) &&
  previous.number + distance === entry.number &&
  previous.seq + distance === entry.seq &&
  previous.time + distance === entry.time

/**
 * True if a retry has a different channel or payload than the stored message. The payload is compared without copying,
 * because one batch may repeat hundreds of megabytes of stored messages.
 */
const differs = (first: NewMessage, { channel, tail }: NewMessage): boolean =>
  first.tail.length !== tail.length || first.channel !== channel || `${first.tail}` !== `${tail}`

/**
 * Returns a function that copies a message's deduplication key and adds the fields `keyCheckedUpTo` and `windowMs`.
 * Consecutive messages with the same `DedupKey` object get the same copy.
 */
export const completeDedupKeys = (
  keyCheckedUpTo: number,
  windowMs?: number,
): ((dedupKey: DedupKey | undefined) => DedupKey | undefined) => {
  let previous: DedupKey | undefined
  let completed: DedupKey | undefined
  return (dedupKey) => {
    if (dedupKey !== previous)
      completed = dedupKey && {
        user: dedupKey.user,
        key: dedupKey.key,
        digest: dedupKey.digest,
        ackedBelow: dedupKey.ackedBelow,
        keyCheckedUpTo,
        windowMs: windowMs,
      }
    previous = dedupKey
    return completed
  }
}
