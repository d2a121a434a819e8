// Decides whether a cluster keeps up with a rate, and searches for the highest such rate.

/** Why a rate is too high. */
export type Overload = 'p99 too high' | 'backlog' | 'evicted'

export const searchLimits = {
  /** The search ends when the highest good rate and the lowest bad rate differ by at most this share. */
  precision: 0.05,
  /** Rates that are tried before the search concludes that none is good. */
  descentsMax: 4,
  /** Steps at one rate, if each fails although its p50 is at most half the limit of p99. */
  attemptsMax: 3,
  rateMax: 10_000_000,
}

/** Latency may rise by this share of the duration of a step, or by `floorMs`, before that counts as a backlog. */
const growth = { share: 0.01, floorMs: 20 }

/**
 * True if the latency was higher throughout the last fifth of a step than in its first fifth. `course` holds the highest
 * latency of each part of the step, or 0 for a part without messages. A pause that has ended is no backlog.
 */
export const hasGrowingBacklog = (course: readonly number[], seconds: number): boolean => {
  const known = course.filter((ms) => ms > 0)
  const fifth = Math.ceil(known.length / 5)
  const rise = Math.min(...known.slice(-fifth)) - Math.min(...known.slice(0, fifth))
  return rise > Math.max(growth.floorMs, growth.share * seconds * 1000)
}

/**
 * Multiplies the rate by `factor` until `keepsUp` fails, and then bisects between the last good rate and the first bad
 * one. Resolves with the highest good rate, or with 0 if there is none.
 */
export const searchRate = async (
  keepsUp: (rate: number) => Promise<boolean>,
  first: number,
  factor: number,
): Promise<number> => {
  const { precision, descentsMax, rateMax } = searchLimits
  let [good, bad, next] = [0, Number.POSITIVE_INFINITY, first]
  for (let tried = 0; good > 0 || tried < descentsMax; tried++) {
    const rate = Math.min(rateMax, Number(next.toPrecision(3)))
    if (await keepsUp(rate)) good = rate
    else bad = rate
    if (bad <= good * (1 + precision) || good === rateMax) break
    next = good === 0 ? bad / factor ** 2 : Math.min(good * factor, Math.sqrt(good * bad))
  }
  return good
}
