// Reads a saved report, and decides whether a new result is faster, slower, or within the noise of both.

import { readFile } from 'node:fs/promises'
import { CommandError } from '../src/cli/terminal.js'
import { messageOf, parseJson } from '../src/client/core/failure.js'
import { kebab } from '../src/config/sources.js'
import { median } from './histogram.js'
import { type Settings, sum } from './plan.js'
import { type BenchReport, type BenchResult, collect, type Figure, reportFormat, selectRows } from './result.js'

/** Compares one measurement, such as p99 at one rate, between the baseline and the new result. */
export interface Comparison {
  /** The planned rate of the row. Undefined for the result of a search. */
  readonly rate: number | undefined
  readonly figure: Figure
  /** Medians of the repeated runs. */
  readonly before: number
  readonly now: number
  /** By how much `now` is larger, as a share of `before`. */
  readonly change: number
  /** A change up to this share of `before` may be chance. */
  readonly noise: number
  readonly verdict: 'faster' | 'slower' | 'within the noise'
}

/** The fewest runs from which the noise can be estimated. */
export const runsMin = 2

/** A few runs may agree by chance, so the noise is taken to be at least this. */
const noiseMin = 0.08

/** Returns the squared standard error of the mean. */
const estimateError = (values: readonly number[]): number => {
  const mean = sum(values) / values.length
  return sum(values.map((value) => (value - mean) ** 2)) / (values.length - 1) / values.length
}

/**
 * Returns the difference that chance exceeds in about one of twenty comparisons, as in Welch's t-test. The factor
 * approximates Student's quantile from above: it is 3 for twice three runs, and approaches 2 with more.
 */
const estimateNoise = (earlier: readonly number[], later: readonly number[]): number =>
  (2 + 3 / (earlier.length + later.length - 3)) * Math.sqrt(estimateError(earlier) + estimateError(later))

/** Compares each row of a result with the same row of the baseline. */
export const compareResults = (result: BenchResult, baseline: BenchResult): readonly Comparison[] => {
  const isSearch = result.settings.rate === 'search'
  // A search always ends near the limit of p99, so its latency says nothing about a change.
  const figures: readonly Figure[] = isSearch ? ['messages/s', 'CPU µs'] : ['messages/s', 'CPU µs', 'p50 ms', 'p99 ms']
  const earlierRows = selectRows(baseline)
  return selectRows(result).flatMap((steps, row) =>
    figures.flatMap((figure) => {
      const [earlier, later] = [collect(earlierRows[row] ?? [], figure), collect(steps, figure)]
      // The CPU time of given nodes includes their work for real users.
      const isForeign = figure === 'CPU µs' && result.settings.server.length > 0
      if (Math.min(earlier.length, later.length) < runsMin || (isSearch && row > 0) || isForeign) return []
      const [before, now] = [median(earlier), median(later)]
      const change = now / before - 1
      const noise = Math.max(noiseMin, estimateNoise(earlier, later) / before)
      const direction = change > 0 === (figure === 'messages/s') ? 'faster' : 'slower'
      const verdict = Math.abs(change) > noise ? direction : 'within the noise'
      return { rate: isSearch ? undefined : steps[0]?.rate, figure, before, now, change, noise, verdict } as const
    }),
  )
}

/** Returns the result of the baseline that has these settings. Throws if it has none. */
export const findBaseline = ({ results }: BenchReport, settings: Settings): BenchResult => {
  const listDifferences = ({ settings: saved }: BenchResult): readonly string[] =>
    (Object.keys(settings) as (keyof Settings)[])
      .filter((name) => `${saved[name]}` !== `${settings[name]}`)
      .map((name) => `${kebab(name)} was ${`${saved[name]}` || 'none'} and is ${`${settings[name]}` || 'none'}`)
  const closest = results.reduce((a, b) => (listDifferences(b).length < listDifferences(a).length ? b : a))
  const differences = listDifferences(closest).join('; ')
  if (differences !== '')
    throw new CommandError(
      2,
      `the baseline has other settings: ${differences}. Use the same, or --save a new baseline.`,
    )
  if (closest.runs.length < runsMin)
    throw new CommandError(2, 'the baseline has only one run. Make a new one with --save.')
  return closest
}

export const readBaseline = async (file: string): Promise<BenchReport> => {
  const text = await readFile(file, 'utf8').catch((error) => {
    throw new CommandError(2, `the baseline cannot be read: ${messageOf(error)}. Make one with --save.`)
  })
  const report = parseJson(text) as BenchReport | null | undefined
  const isWhole = (result: BenchResult): boolean =>
    result?.settings && result.runs?.every?.((run) => run?.steps?.length > 0)
  if (report?.format === reportFormat && report.machine && report.results?.[0] && report.results.every(isWhole))
    return report
  throw new CommandError(2, `${file} is not a report of this version of carillon bench. Make one with --save.`)
}
