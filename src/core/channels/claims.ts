// Recognizes a message that is published again, so that a publisher can safely repeat a request at any node.
//
// A message can carry a claim: an idempotency key that the application chose, or the id of a producer together with a
// sequence number, as in Kafka's idempotent producer (KIP-98). The node remembers a claim by keeping a committed record
// that carries it, which is called its holder. A holder stays in the log after its content is evicted, and so reaches
// nodes that join. A key needs one holder. A producer needs only a few, because each of its holders vouches for a whole
// range of numbers that are known to be stored. With a high-water mark instead, the retry of a message that was lost on
// the way, or that only the other side of a split has stored, would be dropped as a duplicate.
//
// A repeat is recognized in two steps, and is then answered with the id of the first message instead of being stored:
// 1. The node that accepts a publish looks for a holder (`find`). If there is none, it notes in the claim the Lamport
//    time up to which it has committed the order.
// 2. When the record is committed, every node looks for a holder with a later Lamport time (`admit`). This depends on
//    the log alone and not on a node's clock, so all nodes decide alike.

import { keyConflict, type Refusal, settledNumber } from '../errors.js'
import type { Block } from '../log/block.js'
import { formatId, idBefore } from '../log/cursor.js'
import { precedes } from '../log/lamport-order.js'
import { missing } from '../log/missing.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Claim, NewMessage } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { ClaimBudget, ClaimOwner, Holders } from './claim-budget.js'
import type { Eviction } from './eviction.js'

/**
 * The record of an idempotency key is kept this long after the key expires, so that all nodes still recognize a retry
 * that was in flight.
 */
const graceMs = 10_000

/**
 * The maximum number of records that are kept to remember which sequence numbers one producer has used. A producer
 * comes near it only if it skips numbers, or never confirms that it has received its results.
 */
export const holdersMax = 4096

/** The result of finding a duplicate: the message that was stored first. */
export interface Repeat {
  readonly id: string
  /**
   * Set if the publish must be refused instead of answered as a duplicate: either its content differs from the
   * original's, or the original's id is no longer known.
   */
  readonly conflict?: Refusal | undefined
}

/**
 * The maximum number of records that are examined to find the message id for a producer's sequence number. Normally the
 * first record has the answer, and more are needed only after a network split.
 */
const searchedMax = 16

interface ClaimsContext {
  readonly orderedLog: OrderedLog
  readonly budgets: { readonly keys: ClaimBudget; readonly producers: ClaimBudget }
  /** How long an idempotency key is remembered if its record gives no time of its own, as on JetStream. */
  readonly holdMs: number
}

/**
 * Detects duplicate publishes in one message store, by remembering idempotency keys and the sequence numbers of
 * producers.
 */
export class Claims {
  readonly #context: ClaimsContext
  /**
   * For each node's log, the sequence number up to which the idempotency keys and producer entries of its records have
   * been expired.
   */
  readonly #expiredUpTo = new WeakMap<OriginLog, number>()
  /**
   * Caches the last result of `#findOwner`. A producer's messages in one request share one `Claim` object, so the
   * lookup runs once per request.
   */
  #recent: { readonly claim: Claim; readonly owner: ClaimOwner } | undefined
  /**
   * The producer `Claim` object from the last call of `hold`. All messages of a request share that object, so a
   * different object means that a new request begins.
   */
  #lastHeld: Claim | undefined

  constructor(context: ClaimsContext) {
    this.#context = context
  }

  /** True if the producer's message with this sequence number is already stored. */
  has(database: string, claim: Claim, number: number): boolean {
    return this.#cover(database, claim, number) !== undefined
  }

  /** True if the producer has stored no message with this sequence number or a higher one. */
  areNew({ database, claim, number }: Block): boolean {
    const cells = listCells(this.#findOwner(database, claim).claims.get(claim.key))
    return this.#search(cells, number) === cells.length
  }

  /** Makes the last record of a run the holder for all of it. */
  holdRun(last: Entry, { claim, number }: Block): void {
    last.claim = claim
    last.since = number
    last.run = last.number - number
    this.hold(last)
  }

  /** Returns the stored message of which a new message is a duplicate, or undefined if it is new. */
  find(message: NewMessage, nowMs: number): Repeat | undefined {
    const { database, claim, number = 0 } = message
    const holder = claim && this.#cover(database, claim, number)
    if (!claim || !holder || this.#isOver(holder, nowMs)) return undefined
    return this.#describe(holder, claim, message)
  }

  /**
   * Checks a record that is being committed. If it is a duplicate, returns the original message. Otherwise the record
   * is kept to remember its idempotency key or producer number.
   */
  admit(entry: Entry, nowMs: number): Repeat | undefined {
    const { database, claim, number } = entry
    if (!claim) return undefined
    const holder = this.#cover(database, claim, number)
    if (holder && holder.time > (claim.keyCheckedUpTo ?? 0) && !this.#isOver(holder, nowMs - graceMs))
      return this.#describe(holder, claim, entry.borrow())
    this.hold(entry)
    return undefined
  }

  /**
   * Returns the id of a duplicate's original, with a conflict if the two differ in content. With an idempotency key,
   * their digests are compared. For a producer, the payloads are compared, if the original's payload is still stored.
   */
  #describe(holder: Entry, claim: Claim, message: NewMessage): Repeat {
    const { database, number = 0 } = message
    if (claim.digest !== undefined)
      return { id: formatId(holder), conflict: claim.digest === holder.claim?.digest ? undefined : keyConflict }
    const cells = listCells(this.#findOwner(database, claim).claims.get(claim.key))
    const from = this.#search(cells, number)
    for (const cell of cells.slice(from, from + searchedMax)) {
      const later = this.#entry(cell)
      const distance = later.number - number
      if (distance > later.run) continue
      const first = later.origin.at(later.seq - distance)
      const isOther = first && first.contentBytes > 0 && differs(first.borrow(), message)
      return { id: idBefore(later, distance), conflict: isOther ? keyConflict : undefined }
    }
    // The original was stored, but its exact id is no longer known. Answer with the id of a later message from the same
    // producer, which is still a valid cursor.
    const settled = this.#entryOrNone(cells.at(-1))?.claim?.settled ?? 0
    return {
      id: formatId(holder),
      conflict: number < Math.max(settled, holder.claim?.settled ?? 0) ? settledNumber : undefined,
    }
  }

  /**
   * Makes a record the "holder" of its idempotency key or producer number: the record that is kept to detect later
   * duplicates. If both sides of a network split accepted the same key or number, every node picks the same holder: the
   * one from which more message ids can be computed, or else the later one.
   */
  hold(entry: Entry): void {
    const { database, claim, number } = entry
    if (!claim) return
    const isNewRequest = this.#lastHeld !== claim
    if (claim.digest === undefined) this.#lastHeld = claim
    if (!isNewRequest && this.#extend(entry, claim)) return
    const owner = this.#findOwner(database, claim)
    const cells = listCells(owner.claims.get(claim.key))
    const index = this.#search(cells, number)
    const previous = this.#entryOrNone(cells[index - 1])
    const next = this.#entryOrNone(cells[index])
    const rival = next?.number === number ? next : undefined
    const isAdjacent = previous !== undefined && previous.number + 1 >= entry.since
    entry.since = Math.min(entry.since, next?.since ?? number, isAdjacent ? previous.since : number)
    // Extend the range of the producer's earlier records back to the new record's `since`. After a network split, the
    // ranges of stored sequence numbers from the two sides may overlap, and `#cover` expects all records in a merged
    // range to have the same start.
    for (let i = rival ? index : index - 1; i >= 0 && this.#entry(cells[i] ?? missing()).since > entry.since; i--)
      this.#entry(cells[i] ?? missing()).since = entry.since
    if (rival && (rival.run === entry.run ? !precedes(rival, entry) : rival.run > entry.run)) {
      entry.claim = undefined
      return
    }
    entry.isHolder = true
    cells.splice(index, rival ? 1 : 0, entry.cell)
    // For an idempotency key, store a slimmer object that omits `keyCheckedUpTo` and shares the user's subject string.
    // This matters because there may be a million keys.
    if (claim.digest !== undefined)
      entry.claim = { subject: owner.subject, key: claim.key, digest: claim.digest, holdMs: claim.holdMs }
    const settled = isNewRequest && claim.settled ? this.#takeSettled(cells, claim.settled) : []
    if (cells.length > holdersMax) settled.push(...cells.splice(cells[0] === entry.cell ? 1 : 0, 1))
    if (isNewRequest) owner.claims.delete(claim.key)
    owner.claims.set(claim.key, cells.length === 1 ? (cells[0] as number) : cells)
    for (const cell of settled) letGo(this.#entry(cell))
    if (rival) letGo(rival)
    owner.budget.add(owner, (rival ? 0 : 1) - settled.length)
  }

  /**
   * A fast path for consecutive messages of one producer: the new record replaces the previous one as the record that
   * remembers the producer's sequence numbers. Returns false if the new record does not directly follow the previous
   * one.
   */
  #extend(entry: Entry, claim: Claim): boolean {
    const { claims } = this.#findOwner(entry.database, claim)
    const holders = claims.get(claim.key)
    const previous = this.#entryOrNone(typeof holders === 'number' ? holders : holders?.[holders.length - 1])
    if (!previous || !continues(previous, entry)) return false
    entry.since = previous.since
    entry.run = previous.run + 1
    entry.isHolder = true
    if (Array.isArray(holders)) holders[holders.length - 1] = entry.cell
    else claims.set(claim.key, entry.cell)
    letGo(previous)
    return true
  }

  /**
   * Removes from `cells`, and returns, the records for sequence numbers below `settled`, which the producer has
   * promised not to retry (as in RIFL, Lee et al., SOSP 2015). A record is removed only if a later record's range
   * includes its number. So a delayed old attempt is still recognized, and is not stored again.
   */
  #takeSettled(cells: number[], settled: number): number[] {
    const taken: number[] = []
    const end = this.#search(cells, settled)
    let kept = 0
    for (let i = 0; i < end; i++) {
      const cell = cells[i] as number
      if ((this.#entryOrNone(cells[i + 1])?.since ?? settled) <= this.#entry(cell).number) taken.push(cell)
      else cells[kept++] = cell
    }
    cells.splice(kept, taken.length)
    return taken
  }

  /**
   * Forgets the idempotency keys and producer entries that have expired. Within one node's log, they expire in the
   * order of the records' sequence numbers.
   */
  expire(nowMs: number, eviction: Eviction): void {
    const { orderedLog, budgets } = this.#context
    const hasHolders = budgets.keys.holders + budgets.producers.holders > 0
    const isDue = (entry: Entry): boolean => {
      if ((entry.isHolder && !this.#isOver(entry, nowMs - graceMs)) || !eviction.mayContinue()) return false
      eviction.work++
      return true
    }
    for (const origin of orderedLog.origins)
      if (hasHolders) this.#releaseWhile(origin, isDue)
      else this.#expiredUpTo.set(origin, origin.committed)
  }

  /**
   * Forgets the idempotency keys and producer entries of this log's records up to sequence number `seq`, because the
   * log is being discarded.
   */
  forget(origin: OriginLog, seq: number): void {
    this.#releaseWhile(origin, (entry) => entry.seq <= seq)
  }

  #releaseWhile(origin: OriginLog, isDue: (entry: Entry) => boolean): void {
    for (const entry of origin.between(this.#expiredUpTo.get(origin) ?? 0, origin.committed)) {
      if (!isDue(entry)) return
      this.#expiredUpTo.set(origin, entry.seq)
      this.release(entry)
    }
  }

  release(entry: Entry): void {
    const { database, claim } = entry
    if (!entry.isHolder || !claim) return
    const owner = this.#findOwner(database, claim)
    const cells = listCells(owner.claims.get(claim.key))
    cells.splice(this.#search(cells, entry.number), 1)
    if (cells.length === 0) owner.claims.delete(claim.key)
    letGo(entry)
    owner.budget.add(owner, -1)
  }

  releaseAll(holders: Holders): void {
    for (const cell of listCells(holders).toReversed()) this.release(this.#entry(cell))
  }

  /**
   * Returns the `ClaimOwner` that holds this user's keys or producers, or a new empty one. A new owner is registered in
   * the budget only when its first record is added.
   */
  #findOwner(database: string, claim: Claim): ClaimOwner {
    if (this.#recent?.claim === claim && this.#recent.owner.size > 0) return this.#recent.owner
    const { subject, digest } = claim
    const budget = this.#context.budgets[digest === undefined ? 'producers' : 'keys']
    const name = `${database}\0${subject}`
    const owner = budget.owners.get(name) ?? { name, subject, budget, store: this, claims: new Map(), size: 0 }
    this.#recent = { claim, owner }
    return owner
  }

  /**
   * Returns the record which proves that this producer's message with sequence number `number` is stored, or undefined
   * if there is none. For an idempotency key, `number` is always 0.
   */
  #cover(database: string, claim: Claim, number: number): Entry | undefined {
    const cells = listCells(this.#findOwner(database, claim).claims.get(claim.key))
    const holder = this.#entryOrNone(cells[this.#search(cells, number)])
    return holder && holder.since <= number ? holder : undefined
  }

  /** Returns the index of the first record in `cells` whose producer sequence number is at least `number`. */
  #search(cells: readonly number[], number: number): number {
    let low = 0
    let high = cells.length
    while (low < high) {
      const middle = (low + high) >> 1
      if (this.#entry(cells[middle] ?? missing()).number < number) low = middle + 1
      else high = middle
    }
    return low
  }

  #entry(cell: number): Entry {
    return this.#context.orderedLog.records.entry(cell)
  }

  #entryOrNone(cell: number | undefined): Entry | undefined {
    return cell === undefined ? undefined : this.#entry(cell)
  }

  /**
   * True if this record's idempotency key or producer entry has expired. The check uses the monotonic clock, so a wrong
   * or jumping wall clock cannot expire a key early.
   */
  #isOver({ bornMs, claim }: Entry, nowMs: number): boolean {
    return nowMs - bornMs > (claim?.holdMs ?? this.#context.holdMs)
  }
}

/**
 * Returns the conflict of each message of a request, if it has one: with the stored message in `repeats`, or with an
 * earlier message of the request. At the commit, it would be too late to refuse the request's other messages.
 */
export const findConflicts = (messages: readonly NewMessage[], repeats: readonly (Repeat | undefined)[]) => {
  // A producer's consecutive numbers cannot collide, so most batches need no search.
  const hasKeys = messages.length > 1 && messages.some(({ claim }) => claim && claim.settled === undefined)
  const firsts = hasKeys ? new Map<string, NewMessage>() : undefined
  return messages.map((message, i): Refusal | undefined => {
    const { claim, number } = message
    if (!firsts || !claim || repeats[i]) return repeats[i]?.conflict
    const key = claim.digest === undefined ? `carillon:${claim.key}:${number}` : claim.key
    const first = firsts.get(key)
    if (!first) firsts.set(key, message)
    const isOther =
      first && (claim.digest === undefined ? differs(first, message) : claim.digest !== first.claim?.digest)
    return isOther ? keyConflict : undefined
  })
}

const listCells = (holders: Holders | undefined): number[] =>
  typeof holders === 'number' ? [holders] : (holders ?? [])

/** Stops keeping a record for duplicate detection. The record is freed, unless a channel still retains its message. */
const letGo = (entry: Entry): void => {
  entry.isHolder = false
  entry.claim = undefined
  if (!entry.kept) entry.origin.drop(entry.seq)
}

/**
 * True if `entry` directly follows `previous` in Lamport time and sequence number. The id of `previous` can then be
 * computed from that of `entry` with `idBefore`, so `previous` need not be kept.
 */
const continues = (previous: Entry, entry: Entry): boolean =>
  previous.positionSource === entry.positionSource &&
  previous.number + 1 === entry.number &&
  previous.seq + 1 === entry.seq &&
  previous.time + 1 === entry.time

/**
 * True if a retry has another channel or payload than the stored message. It compares without copying the payload,
 * because one batch may repeat hundreds of megabytes of stored messages.
 */
const differs = (first: NewMessage, { channel, tail }: NewMessage): boolean =>
  first.tail.length !== tail.length || first.channel !== channel || `${first.tail}` !== `${tail}`

/**
 * Returns a function that copies a claim and adds `keyCheckedUpTo` and `holdMs` to it. Consecutive messages that share
 * a claim object also share the copy.
 */
export const completeClaims = (
  keyCheckedUpTo: number,
  holdMs?: number,
): ((claim: Claim | undefined) => Claim | undefined) => {
  let given: Claim | undefined
  let completed: Claim | undefined
  return (claim) => {
    if (claim !== given)
      completed = claim && {
        subject: claim.subject,
        key: claim.key,
        digest: claim.digest,
        settled: claim.settled,
        keyCheckedUpTo,
        holdMs,
      }
    given = claim
    return completed
  }
}
