// Limits the memory of idempotency keys, or of producers. A full budget never refuses a publish: it ends the least
// recently used claims of the owner that holds most, so that one busy publisher cannot push out the keys of the others.
import type { Results } from '../results.js'

/**
 * Where the holders of a claim lie in the record store, by ascending sequence number. A single holder needs no array,
 * which saves a fifth of the memory of a key.
 */
export type Holders = number | number[]

/** The claims of one subject in one database. Publishers without a subject count as one. */
export interface ClaimOwner {
  /** The database, a null character and the subject. */
  readonly name: string
  readonly subject: string
  readonly budget: ClaimBudget
  readonly store: { releaseAll(holders: Holders): void }
  /** By key or producer, the least recently used first. */
  readonly claims: Map<string, Holders>
  /** The number of its holders. */
  size: number
}

/** An owner takes as much memory as this many holders. */
export const ownerCost = 1.25
/** Finding the largest owners visits all of them, so eviction goes on until this part of the budget is free. */
const freedShare = 0.01
/** A budget that stays full is logged once in this time. */
const reportMs = 60_000

export class ClaimBudget {
  readonly owners = new Map<string, ClaimOwner>()
  holders = 0
  /** Claims that were ended early. */
  evicted = 0
  #reportedMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly kind: 'keys' | 'producers',
    /** The most holders. */
    private readonly max: number,
  ) {}

  /** The first owner is not charged, so that a single publisher can use the whole limit. */
  get used(): number {
    return this.holders + ownerCost * Math.max(0, this.owners.size - 1)
  }

  /** `count` is negative for holders that are released. */
  add(owner: ClaimOwner, count: number): void {
    if (owner.size === 0) this.owners.set(owner.name, owner)
    owner.size += count
    this.holders += count
    if (owner.size === 0) this.owners.delete(owner.name)
  }

  /** Makes room if the budget is exceeded. */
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
