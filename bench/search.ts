// Decides whether a cluster keeps up with a rate, and searches for the highest such rate.

/**
 * The reason why the cluster failed to sustain a request rate. `brief stall` may be a coincidence, so the benchmark
 * measures that rate again.
 */
export type Overload = 'p99 too high' | 'brief stall' | 'backlog' | 'unconfirmed' | 'evicted'

export const searchLimits = {
  /** The minimum and maximum ratio between the next rate to try and the highest rate that has succeeded. */
  minFactor: 1.05,
  maxFactor: 2,
  /**
   * The search for the highest sustainable rate ends after this many consecutive attempts have failed to raise the rate
   * by even the smallest increment.
   */
  maxFailures: 2,
  /** If the first rate fails, the search tries at most this many lower rates before it gives up. */
  maxDescents: 4,
  /**
   * A load step that fails while other programs are using the CPU is measured again. This is the maximum number of such
   * repeats in one search for the highest sustainable rate.
   */
  maxDisturbed: 8,
  maxRate: 10_000_000,
}

/**
 * The thresholds for deciding that the cluster is falling behind. Latency must rise during a load step by more than
 * `floorMs`, and also by more than `share` times the step's duration.
 */
const growth = { share: 0.01, floorMs: 20 }

/**
 * Detects a growing backlog: true if latency at the end of a load step is clearly higher than at its start. `course`
 * holds the maximum latency of each short interval, or 0 for an interval without messages. The lowest values in the
 * first and the last fifth of `course` are compared, so that one short pause does not count as a backlog.
 */
export const hasGrowingBacklog = (course: readonly number[], seconds: number): boolean => {
  const latencies = course.filter((ms) => ms > 0)
  const fifth = Math.ceil(latencies.length / 5)
  const rise = Math.min(...latencies.slice(-fifth)) - Math.min(...latencies.slice(0, fifth))
  return rise > Math.max(growth.floorMs, growth.share * seconds * 1000)
}

/**
 * True if the high latency in a load step looks like one brief stall: all latencies above `limitMs` fall within one
 * period of at most a fifth of the step.
 */
export const isOnePause = (course: readonly number[], limitMs: number): boolean => {
  const isHigh = course.map((ms) => ms > limitMs)
  return isHigh.includes(true) && isHigh.lastIndexOf(true) - isHigh.indexOf(true) < course.length / 5
}

/**
 * Resolves with the highest rate for which `sustains` succeeds, or with 0 if there is none.
 *
 * A successful step proves that the cluster sustains its rate, but a step may fail merely because the machine paused
 * once. A binary search would never recover from such a failure. So every step tries a multiple of the best rate so
 * far: the factor shrinks after a failure, and grows again after two consecutive successes.
 */
export const searchRate = async (sustains: (rate: number) => Promise<boolean>, first: number): Promise<number> => {
  const { minFactor, maxFactor, maxFailures, maxDescents, maxRate } = searchLimits
  const round = (rate: number): number => Math.min(maxRate, Number(rate.toPrecision(3)))

  // Lower the rate until the cluster sustains it.
  let best = round(first)
  for (let tried = 1; !(await sustains(best)); tried++) {
    if (tried === maxDescents) return 0
    best = round(best / maxFactor ** 2)
  }

  // Raise the rate until even the smallest increment fails repeatedly.
  let factor = maxFactor
  let failures = 0
  let wasGood = false
  while (failures < maxFailures && best < maxRate) {
    const rate = round(best * factor)
    const isGood = await sustains(rate)
    const failedAtSmallestIncrement = !isGood && factor <= minFactor
    failures = failedAtSmallestIncrement ? failures + 1 : 0
    if (isGood) best = rate
    if (!isGood) factor = Math.max(minFactor, Math.sqrt(factor))
    else if (wasGood) factor = Math.min(maxFactor, factor ** 2)
    wasGood = isGood
  }
  return best
}
