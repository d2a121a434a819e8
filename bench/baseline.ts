// Reads a saved report, and decides whether a new result is faster, slower, the same, or too noisy to compare.

import { readFile } from 'node:fs/promises'
import { toKebabCase } from '../src/server/config/options.js'
import { getErrorMessage } from '../src/shared/error-message.js'
import { parseJson } from '../src/shared/parse-json.js'
import { CommandError } from '../src/tools/cli/terminal.js'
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
  /**
   * The measurement noise: the factor by which the new value (`now`) may differ from the baseline's value (`before`) by
   * chance alone.
   */
  readonly noise: number
  readonly verdict: 'faster' | 'slower' | 'within the noise' | 'too noisy to compare'
}

/** The minimum number of runs that is needed to estimate the noise. */
export const minRuns = 2

/** The thresholds for comparing two results. Each threshold is a ratio between the new measurement and the baseline. */
const ratios = {
  /**
   * The minimum amount of measurement noise to assume when comparing benchmark results, as a factor. Without it, runs
   * that agree closely by chance would make a tiny difference look significant.
   */
  minNoise: 1.08,
  /**
   * If every new run is worse than every baseline run by at least this factor, the result is a regression, however
   * noisy it is. This rule requires three new and three baseline runs: with only two of each, both new runs are the
   * worse ones by chance in one of six comparisons.
   */
  apart: 1.25,
  /**
   * A slowdown factor that a benchmark must be able to detect. If the variance between runs could hide a slowdown this
   * large, the result is reported as too noisy to compare.
   */
  maxHidden: 2,
}

/**
 * Models the noise caused by a machine's speed drifting between the baseline measurement and the new one, which the
 * variance within each measurement does not reveal. The noise is assumed to be at least this value divided by the
 * number of runs, which gives 25 % for three runs.
 */
const drift = 0.75

/** The value that replaces a rate of 0 messages per second, because 0 has no logarithm. */
const stalledRate = 0.001

const average = (values: readonly number[]): number => sum(values) / values.length

/** Returns the squared standard error of the mean. */
const estimateError = (values: readonly number[]): number =>
  average(values.map((value) => (value - average(values)) ** 2)) / (values.length - 1)

/**
 * Decides whether a cost, such as latency, differs significantly from the baseline. The inputs are logarithms, one per
 * run, because a slower build also varies more in absolute terms, which would hide its slowdown.
 *
 * As in a t-test, the noise threshold is the slowdown that chance exceeds in about 1 % of comparisons. It is the
 * standard error times an approximation of Student's quantile: 3.7 for three runs on each side, approaching 2.4 with
 * more runs.
 */
const compareCosts = (earlier: number[], later: number[], threshold: number): Pick<Comparison, 'noise' | 'verdict'> => {
  const rise = average(later) - average(earlier)
  const standardError = Math.sqrt(estimateError(earlier) + estimateError(later))
  const runs = Math.min(earlier.length, later.length)
  const noiseFloor = Math.max(ratios.minNoise, 1 + drift / runs)
  const quantile = 2.4 + 4 / (earlier.length + later.length - 3)
  const noise = Math.max(noiseFloor, Math.exp(quantile * standardError))

  const distance = Math.min(...later) - Math.max(...earlier)
  const exceedsNoise = Math.exp(Math.abs(rise)) > noise
  const isEveryRunWorse = runs > minRuns && Math.exp(distance) >= ratios.apart
  if (exceedsNoise || isEveryRunWorse) return { noise, verdict: rise > 0 ? 'slower' : 'faster' }

  const mayHideRegression = Math.exp(rise + 2 * standardError) >= Math.max(ratios.maxHidden, 1 + threshold / 100)
  return { noise, verdict: mayHideRegression ? 'too noisy to compare' : 'within the noise' }
}

/**
 * Compares a benchmark result with the baseline, one table row (load level) at a time. `threshold` is the accepted
 * slowdown in percent.
 */
export const compareResults = (result: BenchResult, baseline: BenchResult, threshold = 0): readonly Comparison[] => {
  const isSearch = result.settings.rate === 'search'
  // Do not compare latencies with the baseline if the benchmark searched for the highest sustainable rate. That search
  // raises the rate until p99 latency nears its limit, so fast and slow builds end with similar latencies.
  const figures: readonly Figure[] = isSearch
    ? ['messages/s', 'CPU µs/msg']
    : ['messages/s', 'CPU µs/msg', 'p50 ms', 'p99 ms']
  const earlierRows = selectRows(baseline)
  return selectRows(result).flatMap((steps, row) =>
    figures.flatMap((figure) => {
      const sign = figure === 'messages/s' ? -1 : 1
      // Results are compared as logarithms, so 0 needs special handling. A time of 0 was too short to measure, and is
      // skipped. A throughput of 0 is replaced by a tiny rate, so that it counts as very slow.
      const toCost = (value: number) => (value > 0 || sign < 0 ? sign * Math.log(value || stalledRate) : [])
      const earlier = collect(earlierRows[row] ?? [], figure).flatMap(toCost)
      const later = collect(steps, figure).flatMap(toCost)

      // Do not compare the CPU time of external nodes (`--server`), because it includes their work for real users.
      const isForeign = figure === 'CPU µs/msg' && result.settings.server.length > 0
      const hasTooFewRuns = Math.min(earlier.length, later.length) < minRuns
      const isKillStepOfSearch = isSearch && row > 0
      if (hasTooFewRuns || isKillStepOfSearch || isForeign) return []

      const before = Math.exp(sign * average(earlier))
      const now = Math.exp(sign * average(later))
      const rate = isSearch ? undefined : steps[0]?.rate
      return { rate, figure, before, now, change: now / before - 1, ...compareCosts(earlier, later, threshold) }
    }),
  )
}

/** Returns the baseline's result that was measured with the same settings. Throws if there is no such result. */
export const findBaseline = ({ results }: BenchReport, settings: Settings): BenchResult => {
  const format = (value: unknown): string => `${value ?? ''}` || 'none'
  const listDifferences = ({ settings: saved }: BenchResult): readonly string[] =>
    (Object.keys({ ...saved, ...settings }) as (keyof Settings)[])
      .filter((name) => `${saved[name]}` !== `${settings[name]}`)
      .map((name) => `${toKebabCase(name)} was ${format(saved[name])} and is ${format(settings[name])}`)
  const closest = results.reduce((a, b) => (listDifferences(b).length < listDifferences(a).length ? b : a))
  const differences = listDifferences(closest).join('; ')
  if (differences !== '')
    throw new CommandError(2, `the baseline has different settings: ${differences}. Match them, or --save a new one.`)
  if (closest.runs.length < minRuns)
    throw new CommandError(2, 'the baseline has only one run. Create a new one with --save.')
  return closest
}

/** Reads a report that `--save` has written. Ends the command if the file is unreadable or has another format. */
export const readBaseline = async (file: string): Promise<BenchReport> => {
  const text = await readFile(file, 'utf8').catch((error) => {
    throw new CommandError(2, `cannot read the baseline: ${getErrorMessage(error)}. Create one with --save.`)
  })
  const report = parseJson(text) as BenchReport | null | undefined
  const isCompleteResult = (result: BenchResult): boolean =>
    result?.settings && result.runs?.every?.((run) => run?.steps?.length > 0)
  const hasCurrentFormat = report?.format === reportFormat && report.machine
  if (hasCurrentFormat && report.results?.[0] && report.results.every(isCompleteResult)) return report
  throw new CommandError(2, `${file} is not a report from this version of carillon bench. Create one with --save.`)
}
