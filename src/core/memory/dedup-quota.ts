// Limits the memory used for deduplication, with one budget for idempotency keys and one for producers. A full budget
// never causes a publish to be refused. Instead, the node evicts the least recently used entries of the user who has
// the most entries, so that one busy publisher cannot push out other users' keys.

import { missing } from '../../shared/missing.js'
import type { Results } from '../results.js'

/**
 * The row ids of the records that are retained to detect duplicates for one idempotency key or producer, in ascending
 * order of sequence number. A single address is stored without an array, which saves a fifth of a key's memory.
 */
export type DedupRecords = number | number[]

/**
 * The idempotency keys or producers of one token user in one tenant. All publishers without a user share one
 * account.
 */
export interface DedupAccount {
  /** The key of this account in its budget: the tenant, a null character and the user. */
  readonly name: string
  readonly tenant: string
  readonly user: string
  readonly quota: DedupQuota
  readonly store: { releaseAll(dedupRecords: DedupRecords): void }
  /**
   * Maps each of this user's idempotency keys or producers to the records that are retained to detect its duplicates.
   * The least recently used key or producer comes first.
   */
  readonly dedupKeys: Map<string, DedupRecords>
  /**
   * The number of records that are retained to detect duplicates, across all of this user's idempotency keys or
   * producers.
   */
  size: number
}

/** The memory overhead of one `DedupAccount`, in multiples of the memory of one idempotency key. */
export const accountCost = 1.25
/**
 * Once the budget is exceeded, keys are evicted until this fraction of it is free. Evicting in bulk is cheaper, because
 * each round has to sort all users by their usage.
 */
const freedShare = 0.01
/** While a deduplication budget stays full, the node logs the evictions at most once in this many milliseconds. */
const reportMs = 60_000

type Reporter = Pick<Results, 'nowMs' | 'report'>

export class DedupQuota {
  readonly accounts = new Map<string, DedupAccount>()
  dedupRecords = 0
  /** The number of idempotency keys or producers that were evicted before they expired, because the budget was full. */
  evicted = 0
  #reportedMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly kind: 'keys' | 'producers',
    /** The maximum number of dedup records in this budget, across all users. */
    readonly max: number,
  ) {}

  /**
   * How much of the deduplication budget is used, measured in records retained for duplicate detection. Each user's
   * bookkeeping overhead counts too, except for the first user's, so that a single publisher can use the whole budget.
   */
  get used(): number {
    return this.dedupRecords + accountCost * Math.max(0, this.accounts.size - 1)
  }

  /** Adds `count` to an account's number of dedup records. `count` is negative when dedup records are released. */
  add(account: DedupAccount, count: number): void {
    if (account.size === 0) this.accounts.set(account.name, account)
    account.size += count
    this.dedupRecords += count
    if (account.size === 0) this.accounts.delete(account.name)
  }

  /** Returns the accounts that have more than `least` dedup records. */
  accountsAbove(least: number): DedupAccount[] {
    const accounts: DedupAccount[] = []
    if (this.dedupRecords <= least) return accounts
    for (const account of this.accounts.values()) {
      if (account.size > least) accounts.push(account)
    }
    return accounts
  }

  /** Forgets up to `count` of an account's keys or producers, the least recently used first. */
  evictOldest(account: DedupAccount, count: number, results: Reporter): void {
    const evictedAtEnd = this.evicted + count
    for (const dedupRecords of account.dedupKeys.values()) {
      if (this.evicted === evictedAtEnd) break
      account.store.releaseAll(dedupRecords)
      this.evicted++
    }
    this.#report(account, results)
  }

  /** If the budget is exceeded, forgets the least recently used keys or producers of the users who have the most. */
  enforce(results: Reporter): void {
    if (this.used <= this.max) return
    const largestFirst = [...this.accounts.values()].sort((a, b) => b.size - a.size)
    const largest = largestFirst[0] ?? missing()

    // Keep one Map iterator for each user throughout the loop. A new iterator would have to skip over all the entries
    // that were just deleted.
    const queues: Iterator<DedupRecords>[] = []
    const target = Math.ceil(this.max * (1 - freedShare))
    // Level the largest accounts down together. Each round evicts one key from every account that has at least `level`
    // dedup records, and then lowers the level by one.
    for (let level = largest.size; level > 0 && this.used > target; level--) {
      for (let i = 0; this.used > target; i++) {
        const account = largestFirst[i]
        if (!account || account.size < level) break
        queues[i] ??= account.dedupKeys.values()
        account.store.releaseAll(queues[i]?.next().value)
        this.evicted++
      }
    }
    this.#report(largest, results)
  }

  #report({ tenant, user }: DedupAccount, results: Reporter): void {
    if (results.nowMs < this.#reportedMs + reportMs) return
    this.#reportedMs = results.nowMs
    results.report(`${this.kind}_evicted`, { tenant, user, total: this.evicted, limit: this.max })
  }
}
