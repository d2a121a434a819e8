// Recognizes a message that is published again, so that a publisher can safely repeat a request at any node.
//
// A message makes one of two claims: an idempotency key that the application chose, or the next number of a producer,
// as in Kafka's idempotent producer (KIP-98). A committed record that stands for a claim is a holder. It stays in the
// log, without its content once that is evicted, and so reaches nodes that join. A key needs one holder. A producer
// needs only a few, because each holder stands for a whole range of numbers that are known to be stored. Unlike a
// high-water mark, a range never covers a message that was lost on the way, or that only another side of a split has.
//
// A repeat is recognized in two steps:
// 1. The node that accepts a publish looks for a holder (`find`). If there is none, it notes in the claim how much of
//    the order it has seen.
// 2. When the record is committed, every node looks for a holder that came after that point (`admit`). This depends on
//    the log alone and not on a node's clock, so all nodes decide alike.
import { idBefore } from '../log/cursor.js'
import { precedes } from '../log/lamport-order.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Claim, NewMessage } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { ClaimBudget, ClaimOwner, Holders } from './claim-budget.js'

/** An expired holder is still compared with records that were on their way when it expired. */
const graceMs = 10_000

/** The most holders of one producer. Only a producer that skips numbers or never settles them comes near it. */
export const holdersMax = 4096

/** The stored message that another one repeats. */
export interface Repeat {
  readonly id: string
  /** True if the two messages differ, so the publisher has used a key or number twice by mistake. */
  readonly isConflict: boolean
}

const listCells = (holders: Holders | undefined): number[] =>
  typeof holders === 'number' ? [holders] : (holders ?? [])

/** Ends the role of a holder. Its record stays only if a ring keeps it. */
const letGo = (entry: Entry): void => {
  entry.isHolder = false
  entry.claim = undefined
  if (!entry.kept) entry.origin.drop(entry.seq)
}

/** True if the id of `previous` follows from the id of `entry`, so that one holder is enough for both. */
const continues = (previous: Entry, entry: Entry): boolean =>
  previous.positionSource === entry.positionSource &&
  previous.number + 1 === entry.number &&
  previous.seq + 1 === entry.seq &&
  previous.time + 1 === entry.time

/** A key has a digest of its message. A numbered message is compared with the first one, if its content is still kept. */
const describeRepeat = (holder: Entry, claim: Claim, number: number, message: NewMessage): Repeat => {
  const distance = holder.number - number
  const id = idBefore(holder, distance)
  if (claim.digest !== undefined) return { id, isConflict: claim.digest !== holder.claim?.digest }
  const first = holder.origin.at(holder.seq - distance)
  const isOther = first?.contentBytes ? first.channel !== message.channel || first.tail !== `${message.tail}` : false
  return { id, isConflict: isOther || number < (holder.claim?.settled ?? 0) }
}

interface ClaimsContext {
  readonly orderedLog: OrderedLog
  readonly budgets: { readonly keys: ClaimBudget; readonly producers: ClaimBudget }
  /** How long a record holds its claim if it does not say so itself, as on JetStream. */
  readonly holdMs: number
}

/** Returns a function that adds `seen` and `holdMs` to claims. Neighbours that share a claim go on sharing it. */
export const completeClaims = (seen: number, holdMs?: number): ((claim: Claim | undefined) => Claim | undefined) => {
  let given: Claim | undefined
  let completed: Claim | undefined
  return (claim) => {
    if (claim !== given)
      completed = claim && {
        subject: claim.subject,
        key: claim.key,
        digest: claim.digest,
        settled: claim.settled,
        seen,
        holdMs,
      }
    given = claim
    return completed
  }
}

/** The keys and producers of one store. */
export class Claims {
  readonly #context: ClaimsContext
  /** For each origin, the record up to which no holder is left. */
  readonly #expiredUpTo = new WeakMap<OriginLog, number>()
  /** The messages of a request share one claim, so their owner is looked up once. */
  #recent: { readonly claim: Claim; readonly owner: ClaimOwner } | undefined

  #lastHeld: Claim | undefined

  constructor(context: ClaimsContext) {
    this.#context = context
  }

  /** True if the message with this number of a producer is stored. */
  has(database: string, claim: Claim, number: number): boolean {
    return this.#cover(database, claim, number) !== undefined
  }

  /** Returns the stored message that a new one repeats, if there is one. */
  find(message: NewMessage, nowMs: number): Repeat | undefined {
    const { database, claim, number = 0 } = message
    const holder = claim && this.#cover(database, claim, number)
    if (!claim || !holder || this.#isOver(holder, nowMs)) return undefined
    return describeRepeat(holder, claim, number, message)
  }

  /** Returns the message that a committed record repeats. If there is none, the record becomes a holder. */
  admit(entry: Entry, nowMs: number): Repeat | undefined {
    const { database, claim, number } = entry
    if (!claim) return undefined
    const holder = this.#cover(database, claim, number)
    if (holder && holder.time > (claim.seen ?? 0) && !this.#isOver(holder, nowMs - graceMs))
      return describeRepeat(holder, claim, number, entry.borrow())
    this.hold(entry)
    return undefined
  }

  /** Makes a stored message a holder. If both sides of a split accepted its claim, the later one holds it on every node. */
  hold(entry: Entry): void {
    const { database, claim, number } = entry
    if (!claim) return
    const isNewRequest = this.#lastHeld !== claim
    this.#lastHeld = claim
    if (!isNewRequest && this.#extend(entry, claim)) return
    const owner = this.#findOwner(database, claim)
    const cells = listCells(owner.claims.get(claim.key))
    const index = this.#search(cells, number)
    const previous = this.#entryOrNone(cells[index - 1])
    const next = this.#entryOrNone(cells[index])
    const rival = next?.number === number ? next : undefined
    const isAdjacent = previous !== undefined && previous.number + 1 >= entry.since
    entry.since = Math.min(entry.since, next?.since ?? number, isAdjacent ? previous.since : number)
    // The ranges of two sides of a split may overlap. `#cover` needs every holder in a range to know its start.
    for (let i = rival ? index : index - 1; i >= 0 && this.#entry(cells[i] ?? 0).since > entry.since; i--)
      this.#entry(cells[i] ?? 0).since = entry.since
    if (rival && !precedes(rival, entry)) {
      entry.claim = undefined
      return
    }
    entry.isHolder = true
    cells.splice(index, rival ? 1 : 0, entry.cell)
    // A key stays for long, so it drops `seen`, and shares the text of its subject.
    if (claim.digest !== undefined)
      entry.claim = { subject: owner.subject, key: claim.key, digest: claim.digest, holdMs: claim.holdMs }
    const settled = isNewRequest && claim.settled ? this.#takeSettled(cells, claim.settled) : []
    if (cells.length > holdersMax) settled.push(...cells.splice(cells[0] === entry.cell ? 1 : 0, 1))
    if (isNewRequest) owner.claims.delete(claim.key)
    owner.claims.set(claim.key, cells.length === 1 ? entry.cell : cells)
    for (const cell of settled) letGo(this.#entry(cell))
    if (rival) letGo(rival)
    owner.budget.add(owner, (rival ? 0 : 1) - settled.length)
  }

  /** The usual case within a request: the record takes the place of the one before it, which was the newest holder. */
  #extend(entry: Entry, claim: Claim): boolean {
    const { claims } = this.#findOwner(entry.database, claim)
    const holders = claims.get(claim.key)
    const previous = this.#entryOrNone(typeof holders === 'number' ? holders : holders?.[holders.length - 1])
    if (!previous || !continues(previous, entry)) return false
    entry.since = previous.since
    entry.isHolder = true
    if (Array.isArray(holders)) holders[holders.length - 1] = entry.cell
    else claims.set(claim.key, entry.cell)
    letGo(previous)
    return true
  }

  /**
   * Removes the holders of numbers that the producer will not repeat, as in RIFL (Lee et al., SOSP 2015). Only their ids
   * are lost: a later holder covers the numbers, in case an old attempt wakes up in a paused node.
   */
  #takeSettled(cells: number[], settled: number): number[] {
    const taken: number[] = []
    let kept = 0
    cells.forEach((cell, i) => {
      const { number } = this.#entry(cell)
      if (number < settled && (this.#entryOrNone(cells[i + 1])?.since ?? settled) <= number) taken.push(cell)
      else cells[kept++] = cell
    })
    cells.length = kept
    return taken
  }

  /** Releases the holders that no record can repeat any more. The records of an origin expire in their order. */
  expire(nowMs: number): void {
    for (const origin of this.#context.orderedLog.origins)
      this.#releaseWhile(origin, (entry) => !entry.isHolder || this.#isOver(entry, nowMs - graceMs))
  }

  /** Releases the holders of an origin up to a record. */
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

  /** Returns a new, empty owner if there is none. Its budget keeps it from its first holder on. */
  #findOwner(database: string, claim: Claim): ClaimOwner {
    if (this.#recent?.claim === claim && this.#recent.owner.size > 0) return this.#recent.owner
    const { subject, digest } = claim
    const budget = this.#context.budgets[digest === undefined ? 'producers' : 'keys']
    const name = `${database}\0${subject}`
    const owner = budget.owners.get(name) ?? { name, subject, budget, store: this, claims: new Map(), size: 0 }
    this.#recent = { claim, owner }
    return owner
  }

  /** Returns the first holder whose range contains this number. The number of a key is 0. */
  #cover(database: string, claim: Claim, number: number): Entry | undefined {
    const cells = listCells(this.#findOwner(database, claim).claims.get(claim.key))
    const holder = this.#entryOrNone(cells[this.#search(cells, number)])
    return holder && holder.since <= number ? holder : undefined
  }

  /** Returns the index of the first holder with at least this number. */
  #search(cells: readonly number[], number: number): number {
    let low = 0
    let high = cells.length
    while (low < high) {
      const middle = (low + high) >> 1
      if (this.#entry(cells[middle] ?? 0).number < number) low = middle + 1
      else high = middle
    }
    return low
  }

  #entry(cell: number): Entry {
    return this.#context.orderedLog.slabs.entry(cell)
  }

  #entryOrNone(cell: number | undefined): Entry | undefined {
    return cell === undefined ? undefined : this.#entry(cell)
  }

  /** By the monotonic clock, so a wall clock that is wrong or jumps ends no claim. */
  #isOver({ bornMs, claim }: Entry, nowMs: number): boolean {
    return nowMs - bornMs > (claim?.holdMs ?? this.#context.holdMs)
  }
}
