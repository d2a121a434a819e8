// Measures how far the clocks that date tokens are ahead of this node's clock. A revocation must reach that far ahead,
// or it would miss the tokens that were signed just before it.
import { revocationLimits } from '../../core/channels/revocations.js'

export const signerClockLimits = {
  /** A token counts for at least this long after the node has seen it, and for at most twice as long. */
  memoryMs: 600_000,
  /**
   * The largest skew that counts, which is the largest `--jwt-leeway`. A token that is dated even later has a wrong unit
   * or time zone, and must not make every revocation lock its user out for hours.
   */
  maxAheadMs: 300_000,
}

export class SignerClock {
  /** The largest skew in each of the latest periods of `memoryMs`, by the period's number. */
  readonly #skews = new Map<number, number>()

  /** Records a correctly signed token that is dated `aheadMs` later than this node's clock. `nowMs` is monotonic. */
  observe(aheadMs: number, nowMs: number): void {
    const isCoveredAnyway = aheadMs <= revocationLimits.maxSkewMs
    if (isCoveredAnyway || aheadMs > signerClockLimits.maxAheadMs) return
    const period = periodOf(nowMs)
    this.#skews.set(period, Math.max(Math.ceil(aheadMs), this.#skews.get(period) ?? 0))
    for (const earlier of this.#skews.keys()) if (earlier < period - 1) this.#skews.delete(earlier)
  }

  /** Returns the largest recent skew in milliseconds, or 0 if every revocation allows for it anyway. */
  getAheadMs(nowMs: number): number {
    const period = periodOf(nowMs)
    return Math.max(this.#skews.get(period) ?? 0, this.#skews.get(period - 1) ?? 0)
  }
}

const periodOf = (nowMs: number): number => Math.floor(nowMs / signerClockLimits.memoryMs)

/** Returns the warning about a skew, for the log and the status. */
export const describeSkew = (aheadMs: number): string =>
  `tokens are dated up to ${Math.ceil(aheadMs / 1000)} s ahead of its clock, so revocations reach that far ahead: synchronize the clock of the backend that signs them`
