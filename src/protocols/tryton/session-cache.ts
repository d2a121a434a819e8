export type Verdict = 'valid' | 'invalid'

export interface VerdictLimits {
  readonly validMs: number
  readonly invalidMs: number
  /** Maximum cached results. The oldest are dropped first. */
  readonly entriesMax: number
}

/**
 * Caches which sessions trytond accepts.
 * 1. Requests with the same session share one check.
 * 2. A failed check is not cached: the next request starts another.
 */
export class SessionCache {
  checks = 0
  readonly #known = new Map<string, { readonly verdict: Verdict; readonly untilMs: number }>()
  readonly #running = new Map<string, Promise<Verdict>>()

  constructor(
    private readonly limits: VerdictLimits,
    private readonly now: () => number,
  ) {}

  get size(): number {
    return this.#known.size
  }

  known(key: string): Verdict | undefined {
    const cached = this.#known.get(key)
    if (!cached) return undefined
    if (this.now() < cached.untilMs) return cached.verdict
    this.#known.delete(key)
    return undefined
  }

  /** Returns the check in progress, or starts one with `begin`. */
  ask(key: string, start: () => Promise<Verdict>): Promise<Verdict> {
    const running = this.#running.get(key)
    if (running) return running
    this.checks++
    const check = start()
      .then((verdict) => this.#cache(key, verdict))
      .finally(() => this.#running.delete(key))
    this.#running.set(key, check)
    return check
  }

  #cache(key: string, verdict: Verdict): Verdict {
    const { validMs, invalidMs, entriesMax } = this.limits
    const lifeMs = verdict === 'valid' ? validMs : invalidMs
    // Delete the entry first: a map keeps insertion order, so the first entries are the oldest.
    this.#known.delete(key)
    if (lifeMs > 0) this.#known.set(key, { verdict, untilMs: this.now() + lifeMs })
    for (const oldest of this.#known.keys()) {
      if (this.#known.size <= entriesMax) break
      this.#known.delete(oldest)
    }
    return verdict
  }
}
