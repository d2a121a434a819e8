// Remembers how much CPU time each client has recently wasted, so that the heaviest clients can be throttled.

export interface LedgerLimits {
  readonly throttleMs: number
  readonly halfLifeMs: number
}

/** A balance below this many milliseconds is forgotten, so the ledger holds little more than the last second's clients. */
const forgetMs = 1

/** A balance in milliseconds for each account, which decays exponentially. */
export class Ledger {
  readonly #balances = new Map<string, number>()
  /** The accounts whose balance exceeds `throttleMs`. Normally there is none, and a lookup then costs nothing. */
  readonly #throttled = new Set<string>()
  #decayedMs = 0

  constructor(
    private readonly limits: LedgerLimits,
    private readonly now: () => number,
  ) {}

  /** Adds to the balance of an account. A negative amount is a refund. */
  charge(account: string, ms: number): void {
    this.#decay()
    this.#set(account, Math.max(0, (this.#balances.get(account) ?? 0) + ms))
  }

  isThrottled(account: string): boolean {
    if (this.#throttled.size === 0) return false
    this.#decay()
    return this.#throttled.has(account)
  }

  #set(account: string, ms: number): void {
    this.#balances.set(account, ms)
    if (ms > this.limits.throttleMs) this.#throttled.add(account)
    else this.#throttled.delete(account)
  }

  #decay(): void {
    const halfLives = (this.now() - this.#decayedMs) / this.limits.halfLifeMs
    if (halfLives < 1) return
    this.#decayedMs = this.now()
    for (const [account, ms] of this.#balances) {
      const left = ms / 2 ** halfLives
      this.#set(account, left)
      if (left < forgetMs) this.#balances.delete(account)
    }
  }
}
