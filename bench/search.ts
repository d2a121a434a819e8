// Decides whether a cluster keeps up with a rate, and searches for the highest such rate.

/** The reason why a rate is too high. `brief stall` is inconclusive, so the search repeats that step. */
export type Overload = 'p99 too high' | 'brief stall' | 'backlog' | 'unconfirmed' | 'evicted'

export const searchLimits = {
  /** The minimum and maximum ratio between the next rate to try and the highest rate that has succeeded. */
  factorMin: 1.05,
  factorMax: 2,
  /** The search ends after this many consecutive failures at the minimum ratio. */
  failuresMax: 2,
  /** If the first rate fails, the search tries at most this many lower rates before it gives up. */
  descentsMax: 4,
  /** The maximum number of failed steps that one search repeats because other programs were using the CPU. */
  disturbedMax: 8,
  rateMax: 10_000_000,
}

/**
 * A rise in latency counts as a backlog if it exceeds both `floorMs` and the fraction `share` of the step's duration.
 */
const growth = { share: 0.01, floorMs: 20 }

/**
 * True if the lowest latency in the last fifth of a step is clearly above the lowest latency in the first fifth.
 * Comparing minimums keeps a short pause from counting as a backlog. `course` has the maximum latency of each short
 * interval, or 0 for an interval without messages.
 */
export const hasGrowingBacklog = (course: readonly number[], seconds: number): boolean => {
  const known = course.filter((ms) => ms > 0)
  const fifth = Math.ceil(known.length / 5)
  const rise = Math.min(...known.slice(-fifth)) - Math.min(...known.slice(0, fifth))
  return rise > Math.max(growth.floorMs, growth.share * seconds * 1000)
}

/** True if the latency exceeded `limitMs` only within one period that spans at most a fifth of the step. */
export const isOnePause = (course: readonly number[], limitMs: number): boolean => {
  const isHigh = course.map((ms) => ms > limitMs)
  return isHigh.includes(true) && isHigh.lastIndexOf(true) - isHigh.indexOf(true) < course.length / 5
}

/**
 * Resolves with the highest rate for which `keepsUp` succeeds, or with 0 if there is none.
 *
 * A successful step proves that the cluster sustains its rate, but a step may fail merely because the machine paused
 * once. A binary search would never recover from such a failure. So every step tries a multiple of the best rate so
 * far: the factor shrinks after a failure, and grows again after two consecutive successes.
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
