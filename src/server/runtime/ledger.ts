// Remembers how much CPU time each client has recently wasted, so that the heaviest clients can be throttled.

/**
 * An account is deleted once its balance has decayed below this many milliseconds, which bounds the ledger's memory.
 */
const forgetMs = 1

/** A balance in milliseconds for each account, which decays exponentially. */
export class Ledger {
  readonly #balances = new Map<string, number>()
  #decayedMs = 0

  constructor(
    private readonly limits: { readonly throttleMs: number; readonly halfLifeMs: number },
    private readonly now: () => number,
  ) {}

  /** Adds to the balance of an account. A negative amount is a refund. */
  charge(account: string, ms: number): void {
    this.#balances.set(account, Math.max(0, this.#readBalance(account) + ms))
  }

  isThrottled(account: string): boolean {
    return this.#balances.has(account) && this.#readBalance(account) > this.limits.throttleMs
  }

  /** Returns the balance of an account. At most once per half-life, it first applies the decay to all accounts. */
  #readBalance(account: string): number {
    const halfLives = (this.now() - this.#decayedMs) / this.limits.halfLifeMs
    if (halfLives >= 1) {
      this.#decayedMs = this.now()
      for (const [each, ms] of this.#balances) {
        const remainingMs = ms / 2 ** halfLives
        if (remainingMs < forgetMs) this.#balances.delete(each)
        else this.#balances.set(each, remainingMs)
      }
    }
    return this.#balances.get(account) ?? 0
  }
}
