// Limits the memory of idempotency keys, or of producers. A full budget never refuses a publish: it ends the least
// recently used claims of the owner that holds most, so that one busy publisher cannot push out the keys of the others.
import type { Results } from '../results.js'

/**
 * The record-store cells of the records that hold one idempotency key or producer id, by ascending sequence number. A
 * single record needs no array, which saves a fifth of a key's memory.
 */
export type Holders = number | number[]

/**
 * The idempotency keys or producers of one token subject in one database. All publishers without a subject share one
 * owner.
 */
export interface ClaimOwner {
  /** The key of this owner in its budget: the database, a null character and the subject. */
  readonly name: string
  readonly subject: string
  readonly budget: ClaimBudget
  readonly store: { releaseAll(holders: Holders): void }
  /** The records that remember each idempotency key or producer of this subject, the least recently used first. */
  readonly claims: Map<string, Holders>
  /** The number of records that this owner keeps for its claims. */
  size: number
}

/** The memory of an owner's own bookkeeping, in multiples of the memory of one idempotency key. */
export const ownerCost = 1.25
/**
 * Eviction continues until this part of the budget is free, because finding the largest owners means visiting all of
 * them.
 */
const freedShare = 0.01
/** While a budget stays full, the node logs that at most once in this many milliseconds. */
const reportMs = 60_000

export class ClaimBudget {
  readonly owners = new Map<string, ClaimOwner>()
  holders = 0
  /** The number of keys or producers that were forgotten before their time because the budget was full. */
  evicted = 0
  #reportedMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly kind: 'keys' | 'producers',
    /** The most records that all owners together may keep for their claims. */
    private readonly max: number,
  ) {}

  /**
   * The used part of the budget, in records. The first owner's overhead is not charged, so that a single publisher can
   * use the whole limit.
   */
  get used(): number {
    return this.holders + ownerCost * Math.max(0, this.owners.size - 1)
  }

  /** Counts records that an owner now keeps for its claims, or releases if `count` is negative. */
  add(owner: ClaimOwner, count: number): void {
    if (owner.size === 0) this.owners.set(owner.name, owner)
    owner.size += count
    this.holders += count
    if (owner.size === 0) this.owners.delete(owner.name)
  }

  /** If the budget is exceeded, forgets the least recently used claims of the largest owners. */
  enforce(results: Pick<Results, 'nowMs' | 'report'>): void {
    if (this.used <= this.max) return
    const largestFirst = [...this.owners.values()].sort((a, b) => b.size - a.size)
    const [database, subject] = largestFirst[0]?.name.split('\0') ?? []
    // Iterators are reused, because a new one would have to skip all the entries that were just deleted from its Map.
    const queues: Iterator<Holders>[] = []
    const target = Math.ceil(this.max * (1 - freedShare))
    for (let level = largestFirst[0]?.size ?? 0, i = 0; level > 0 && this.used > target; i++) {
      const owner = largestFirst[i]
      if (owner && owner.size >= level) {
        queues[i] ??= owner.claims.values()
        owner.store.releaseAll(queues[i]?.next().value)
        this.evicted++
      } else {
        level--
        i = -1
      }
    }
    if (results.nowMs < this.#reportedMs + reportMs) return
    this.#reportedMs = results.nowMs
    results.report(`${this.kind}_evicted`, { database, subject, total: this.evicted, limit: this.max })
  }
}
