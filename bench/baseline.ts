// Reads a saved report, and decides whether a new result is faster, slower, the same, or too noisy to compare.

import { readFile } from 'node:fs/promises'
import { CommandError } from '../src/cli/terminal.js'
import { messageOf, parseJson } from '../src/client/core/failure.js'
import { kebab } from '../src/config/sources.js'
import { type Settings, sum } from './plan.js'
import { type BenchReport, type BenchResult, collect, type Figure, reportFormat, selectRows } from './result.js'

/** Compares one measurement, such as p99 at one rate, between the baseline and the new result. */
export interface Comparison {
  /**
   * The planned rate at which this measurement was taken, in operations per second. Undefined if the rate was searched.
   */
  readonly rate: number | undefined
  readonly figure: Figure
  /** Geometric means of the repeated runs. Unlike a median, they do not hide one very bad run. */
  readonly before: number
  readonly now: number
  /** The relative change from `before` to `now`. For example, 0.1 means that `now` is 10 % larger. */
  readonly change: number
  /** The factor by which `now` may differ from `before` through random variation alone. */
  readonly noise: number
  readonly verdict: 'faster' | 'slower' | 'within the noise' | 'too noisy to compare'
}

/** The minimum number of runs that is needed to estimate the noise. */
export const runsMin = 2

/** The thresholds for comparing two results. Each threshold is a ratio between the new measurement and the baseline. */
const ratios = {
  /** The lower bound of the noise factor. A bound is needed because even many runs may agree closely by chance. */
  noiseMin: 1.08,
  /**
   * If every new run is worse than every baseline run by this factor, the result counts as slower regardless of
   * variance. This rule needs three runs on each side: with two, the ranges fail to overlap by chance in one of six
   * comparisons.
   */
  apart: 1.25,
  /** A result is too noisy to compare if its variance could hide a slowdown by this factor. */
  hiddenMax: 2,
}

/**
 * A machine's speed drifts between two invocations of the benchmark, and the variance within each invocation does not
 * show that. More runs average the drift out, so the noise is at least this fraction divided by the number of runs: 25
 * % for three runs.
 */
const drift = 0.75

/** The value that replaces a rate of 0 messages per second, because 0 has no logarithm. */
const stalledRate = 0.001

const average = (values: readonly number[]): number => sum(values) / values.length

/** Returns the squared standard error of the mean. */
const estimateError = (values: readonly number[]): number =>
  average(values.map((value) => (value - average(values)) ** 2)) / (values.length - 1)

/**
 * Decides whether a cost, such as latency, has changed significantly. The inputs are logarithms, one per run. With
 * absolute values, a slower build's larger variance under overload would hide its slowdown.
 *
 * The noise is the slowdown that random variation exceeds in about 1 % of comparisons, as in a t-test. The multiplier
 * of the standard error approximates Student's quantile: it is 3.7 for three runs on each side, and approaches 2.4 with
 * more runs.
 */
const judgeCosts = (earlier: number[], later: number[], threshold: number): Pick<Comparison, 'noise' | 'verdict'> => {
  const rise = average(later) - average(earlier)
  const error = Math.sqrt(estimateError(earlier) + estimateError(later))
  const runs = Math.min(earlier.length, later.length)
  const floor = Math.max(ratios.noiseMin, 1 + drift / runs)
  const noise = Math.max(floor, Math.exp((2.4 + 4 / (earlier.length + later.length - 3)) * error))
  const distance = Math.min(...later) - Math.max(...earlier)
  if (Math.exp(Math.abs(rise)) > noise || (runs > runsMin && Math.exp(distance) >= ratios.apart))
    return { noise, verdict: rise > 0 ? 'slower' : 'faster' }
  const mayHide = Math.exp(rise + 2 * error) >= Math.max(ratios.hiddenMax, 1 + threshold / 100)
  return { noise, verdict: mayHide ? 'too noisy to compare' : 'within the noise' }
}

/** Compares each row of a result with the same row of the baseline. `threshold` is the accepted slowdown in percent. */
export const compareResults = (result: BenchResult, baseline: BenchResult, threshold = 0): readonly Comparison[] => {
  const isSearch = result.settings.rate === 'search'
  // Do not compare latencies after a rate search. The search always ends near the p99 limit, however fast the build is.
  const figures: readonly Figure[] = isSearch
    ? ['messages/s', 'CPU µs/msg']
    : ['messages/s', 'CPU µs/msg', 'p50 ms', 'p99 ms']
  const earlierRows = selectRows(baseline)
  return selectRows(result).flatMap((steps, row) =>
    figures.flatMap((figure) => {
      const sign = figure === 'messages/s' ? -1 : 1
      // Skip a time of 0, which was too short to measure. A throughput of 0, however, must count as very slow.
      const toCost = (value: number) => (value > 0 || sign < 0 ? sign * Math.log(value || stalledRate) : [])
      const [earlier = [], later = []] = [earlierRows[row] ?? [], steps].map((each) =>
        collect(each, figure).flatMap(toCost),
      )
      // Do not compare the CPU time of external nodes (`--server`), because it includes their work for real users.
      const isForeign = figure === 'CPU µs/msg' && result.settings.server.length > 0
      if (Math.min(earlier.length, later.length) < runsMin || (isSearch && row > 0) || isForeign) return []
      const [before, now] = [Math.exp(sign * average(earlier)), Math.exp(sign * average(later))]
      const rate = isSearch ? undefined : steps[0]?.rate
      return { rate, figure, before, now, change: now / before - 1, ...judgeCosts(earlier, later, threshold) }
    }),
  )
}

/** Returns the baseline's result that was measured with the same settings. Throws if there is no such result. */
export const findBaseline = ({ results }: BenchReport, settings: Settings): BenchResult => {
  const listDifferences = ({ settings: saved }: BenchResult): readonly string[] =>
    (Object.keys(settings) as (keyof Settings)[])
      .filter((name) => `${saved[name]}` !== `${settings[name]}`)
      .map((name) => `${kebab(name)} was ${`${saved[name] ?? ''}` || 'none'} and is ${`${settings[name]}` || 'none'}`)
  const closest = results.reduce((a, b) => (listDifferences(b).length < listDifferences(a).length ? b : a))
  const differences = listDifferences(closest).join('; ')
  if (differences !== '')
    throw new CommandError(2, `the baseline has different settings: ${differences}. Match them, or --save a new one.`)
  if (closest.runs.length < runsMin)
    throw new CommandError(2, 'the baseline has only one run. Create a new one with --save.')
  return closest
}

export const readBaseline = async (file: string): Promise<BenchReport> => {
  const text = await readFile(file, 'utf8').catch((error) => {
    throw new CommandError(2, `cannot read the baseline: ${messageOf(error)}. Create one with --save.`)
  })
  const report = parseJson(text) as BenchReport | null | undefined
  const isWhole = (result: BenchResult): boolean =>
    result?.settings && result.runs?.every?.((run) => run?.steps?.length > 0)
  if (report?.format === reportFormat && report.machine && report.results?.[0] && report.results.every(isWhole))
    return report
  throw new CommandError(2, `${file} is not a report from this version of carillon bench. Create one with --save.`)
}
