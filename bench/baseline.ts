// Reads a saved report, and decides whether a new result is faster, slower, the same, or too noisy to compare.

import { readFile } from 'node:fs/promises'
import { CommandError } from '../src/cli/terminal.js'
import { messageOf, parseJson } from '../src/client/core/failure.js'
import { kebab } from '../src/config/sources.js'
import { type Settings, sum } from './plan.js'
import { type BenchReport, type BenchResult, collect, type Figure, reportFormat, selectRows } from './result.js'

/** Compares one measurement, such as p99 at one rate, between the baseline and the new result. */
export interface Comparison {
  /** The planned rate of the row. Undefined for the result of a search. */
  readonly rate: number | undefined
  readonly figure: Figure
  /** Geometric means of the repeated runs. Unlike a median, they do not hide one very bad run. */
  readonly before: number
  readonly now: number
  /** By how much `now` is larger, as a share of `before`. */
  readonly change: number
  /** Chance may make `now` larger or smaller than `before` by up to this factor. */
  readonly noise: number
  readonly verdict: 'faster' | 'slower' | 'within the noise' | 'too noisy to compare'
}

/** The fewest runs from which the noise can be estimated. */
export const runsMin = 2

/** The limits of a comparison, each as a ratio between a figure of one result and that of the other. */
const ratios = {
  /** Even many runs may agree by chance, so the noise is taken to be at least this. */
  noiseMin: 1.08,
  /**
   * If every new run is this much worse than every old run, the result is slower whatever their spread is. This needs
   * three runs on each side, because two pairs of runs lie apart by chance in one of six comparisons.
   */
  apart: 1.25,
  /** Runs that could hide a slowdown of this size are too noisy to compare. */
  hiddenMax: 2,
}

/**
 * The speed of a machine drifts between two commands, which their spreads cannot show. More runs average that out, so
 * the noise is at least this share divided by the number of runs: 25 % for three.
 */
const drift = 0.75

/** Stands for a rate of 0 messages a second, which has no logarithm. */
const stalledRate = 0.001

const average = (values: readonly number[]): number => sum(values) / values.length

/** Returns the squared standard error of the mean. */
const estimateError = (values: readonly number[]): number =>
  average(values.map((value) => (value - average(values)) ** 2)) / (values.length - 1)

/**
 * Judges the logarithms of a cost, one for each run. Overload is uneven, so a slower build also has a wider spread,
 * which would hide the slowdown in a test on absolute values.
 *
 * The noise is the slowdown that chance exceeds in about one of a hundred comparisons, as in a t-test. Its factor
 * approximates Student's quantile: it is 3.7 for three runs on each side, and approaches 2.4 with more.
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
  // A search always ends near the limit of p99, so its latency says nothing about a change.
  const figures: readonly Figure[] = isSearch
    ? ['messages/s', 'CPU µs/msg']
    : ['messages/s', 'CPU µs/msg', 'p50 ms', 'p99 ms']
  const earlierRows = selectRows(baseline)
  return selectRows(result).flatMap((steps, row) =>
    figures.flatMap((figure) => {
      const sign = figure === 'messages/s' ? -1 : 1
      // A time of 0 was too short to measure, and is left out. A run without throughput must count as very slow.
      const toCost = (value: number) => (value > 0 || sign < 0 ? sign * Math.log(value || stalledRate) : [])
      const [earlier = [], later = []] = [earlierRows[row] ?? [], steps].map((each) =>
        collect(each, figure).flatMap(toCost),
      )
      // The CPU time of given nodes includes their work for real users.
      const isForeign = figure === 'CPU µs/msg' && result.settings.server.length > 0
      if (Math.min(earlier.length, later.length) < runsMin || (isSearch && row > 0) || isForeign) return []
      const [before, now] = [Math.exp(sign * average(earlier)), Math.exp(sign * average(later))]
      const rate = isSearch ? undefined : steps[0]?.rate
      return { rate, figure, before, now, change: now / before - 1, ...judgeCosts(earlier, later, threshold) }
    }),
  )
}

/** Returns the result of the baseline that has these settings. Throws if it has none. */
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
