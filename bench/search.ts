// Decides whether a cluster keeps up with a rate, and searches for the highest such rate.

/** Why a rate is too high. `brief stall` decides nothing: the search repeats that step. */
export type Overload = 'p99 too high' | 'brief stall' | 'backlog' | 'unconfirmed' | 'evicted'

export const searchLimits = {
  /** Smallest and largest ratio between the next rate and the highest good one. */
  factorMin: 1.05,
  factorMax: 2,
  /** Failures in a row at the smallest ratio, after which the search ends. */
  failuresMax: 2,
  /** How many ever lower rates are tried at the start, before the search concludes that none is good. */
  descentsMax: 4,
  /** Failed steps of one search that are repeated because other programs have taken CPU time. */
  disturbedMax: 8,
  rateMax: 10_000_000,
}

/**
 * Latency may rise by `share` of the duration of a step, and in any case by `floorMs`, before that counts as a backlog.
 */
const growth = { share: 0.01, floorMs: 20 }

/**
 * True if even the best moment in the last fifth of a step was slower than the best one in its first fifth. So a pause
 * that has ended is no backlog. `course` has the highest latency of each short interval, or 0 if it had no messages.
 */
export const hasGrowingBacklog = (course: readonly number[], seconds: number): boolean => {
  const known = course.filter((ms) => ms > 0)
  const fifth = Math.ceil(known.length / 5)
  const rise = Math.min(...known.slice(-fifth)) - Math.min(...known.slice(0, fifth))
  return rise > Math.max(growth.floorMs, growth.share * seconds * 1000)
}

/** True if latency passed `limitMs` only in one stretch of at most a fifth of the step. */
export const isOnePause = (course: readonly number[], limitMs: number): boolean => {
  const isHigh = course.map((ms) => ms > limitMs)
  return isHigh.includes(true) && isHigh.lastIndexOf(true) - isHigh.indexOf(true) < course.length / 5
}

/**
 * Resolves with the highest rate for which `keepsUp` succeeds, or with 0 if there is none.
 *
 * A good step proves that the cluster can take its rate, but a bad step may be due to one pause of the machine. A
 * bisection would never recover from that. So every step tries a multiple of the best rate so far: the factor shrinks
 * after a failure, and grows again after two successes in a row.
 */
export const searchRate = async (keepsUp: (rate: number) => Promise<boolean>, first: number): Promise<number> => {
  const { factorMin, factorMax, failuresMax, descentsMax, rateMax } = searchLimits
  const round = (rate: number): number => Math.min(rateMax, Number(rate.toPrecision(3)))
  let best = round(first)
  for (let tried = 1; !(await keepsUp(best)); tried++) {
    if (tried === descentsMax) return 0
    best = round(best / factorMax ** 2)
  }
  let [factor, failures, wasGood] = [factorMax, 0, false]
  while (failures < failuresMax && best < rateMax) {
    const rate = round(best * factor)
    const isGood = await keepsUp(rate)
    failures = isGood || factor > factorMin ? 0 : failures + 1
    if (isGood) best = rate
    if (!isGood) factor = Math.max(factorMin, Math.sqrt(factor))
    else if (wasGood) factor = Math.min(factorMax, factor ** 2)
    wasGood = isGood
  }
  return best
}
