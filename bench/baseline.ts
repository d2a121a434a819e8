// Reads a saved report, and decides whether a new result is faster, slower, or within the noise of both.

import { readFile } from 'node:fs/promises'
import { Failure } from '../src/cli/terminal.js'
import { messageOf, parseJson } from '../src/client/core/failure.js'
import { kebab } from '../src/config/sources.js'
import { measureSpread, median } from './histogram.js'
import type { Settings } from './plan.js'
import { collect, type Figure, type Report, type Result, reportFormat, selectRows } from './result.js'

/** One figure of one row, before and now. */
export interface Comparison {
  /** The planned rate of the row. Undefined for the result of a search. */
  readonly rate: number | undefined
  readonly figure: Figure
  /** Medians of the repeated runs. */
  readonly before: number
  readonly now: number
  /** Shares of `before`. A change counts only if it exceeds the noise. */
  readonly change: number
  readonly noise: number
  readonly verdict: 'faster' | 'slower' | 'within the noise'
}

/** Runs that a spread needs. */
export const runsMin = 2

/** A few runs may agree by chance, so their spread is taken to be at least this. */
const spreadMin = 0.04

/** Compares each row of a result with the same row of the baseline. */
export const compareResults = (result: Result, baseline: Result): readonly Comparison[] => {
  const isSearch = result.settings.rate === 'search'
  // A search always ends near the limit of p99, so its latency says nothing about a change.
  const figures: readonly Figure[] = isSearch ? ['messages/s', 'CPU µs'] : ['messages/s', 'CPU µs', 'p50 ms', 'p99 ms']
  const earlierRows = selectRows(baseline)
  return selectRows(result).flatMap((steps, row) =>
    figures.flatMap((figure) => {
      const [earlier, later] = [collect(earlierRows[row] ?? [], figure), collect(steps, figure)]
      if (Math.min(earlier.length, later.length) < runsMin || (isSearch && row > 0)) return []
      const [before, now] = [median(earlier), median(later)]
      const change = now / before - 1
      const noise = Math.max(spreadMin, measureSpread(earlier)) + Math.max(spreadMin, measureSpread(later))
      const direction = change > 0 === (figure === 'messages/s') ? 'faster' : 'slower'
      const verdict = Math.abs(change) > noise ? direction : 'within the noise'
      return { rate: isSearch ? undefined : steps[0]?.rate, figure, before, now, change, noise, verdict } as const
    }),
  )
}

/** Returns the result of the baseline that has these settings. Throws if it has none. */
export const findBaseline = ({ results }: Report, settings: Settings): Result => {
  const listDifferences = ({ settings: saved }: Result): readonly string[] =>
    (Object.keys(settings) as (keyof Settings)[])
      .filter((name) => `${saved[name]}` !== `${settings[name]}`)
      .map((name) => `${kebab(name)} was ${`${saved[name]}` || 'none'} and is ${`${settings[name]}` || 'none'}`)
  const closest = results.reduce((a, b) => (listDifferences(b).length < listDifferences(a).length ? b : a))
  const differences = listDifferences(closest).join('; ')
  if (differences !== '')
    throw new Failure(2, `the baseline has other settings: ${differences}. Use the same, or --save a new baseline.`)
  if (closest.runs.length < runsMin) throw new Failure(2, 'the baseline has only one run. Make a new one with --save.')
  return closest
}

export const readBaseline = async (file: string): Promise<Report> => {
  const text = await readFile(file, 'utf8').catch((error) => {
    throw new Failure(2, `the baseline cannot be read: ${messageOf(error)}. Make one with --save.`)
  })
  const report = parseJson(text) as Report | null | undefined
  if (report?.format === reportFormat && report.results?.length > 0) return report
  throw new Failure(2, `${file} is not a report of this version of carillon bench. Make one with --save.`)
}
