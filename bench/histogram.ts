// Records benchmark latencies in HDR histograms, so that the results of several generators can be merged without losing
// the tail latencies.

import { build, type Histogram, decodeFromCompressedBase64 as unpack } from 'hdr-histogram-js'

export { encodeIntoCompressedBase64 as pack } from 'hdr-histogram-js'

const maxLatencyUs = 3_600_000_000

/** Creates a histogram of microseconds with three significant digits. */
export const createHistogram = (): Histogram =>
  build({ lowestDiscernibleValue: 1, highestTrackableValue: maxLatencyUs, numberOfSignificantValueDigits: 3 })

export const record = (into: Histogram, ms: number): void =>
  into.recordValue(Math.min(maxLatencyUs, Math.max(1, Math.round(ms * 1000))))

const percentiles = ['p50', 'p75', 'p90', 'p95', 'p99', 'p99.5', 'p99.9', 'p99.99', 'max'] as const

/** Latency percentiles in milliseconds, in ascending order. */
export type Percentiles = { readonly [name in (typeof percentiles)[number]]: number }

/** Merges packed histograms and returns their percentiles, or undefined if they are empty. */
export const mergeTimes = (packed: readonly string[]): Percentiles | undefined => {
  const all = createHistogram()
  for (const each of packed) all.add(unpack(each))
  const read = (name: string): number => all.getValueAtPercentile(name === 'max' ? 100 : Number(name.slice(1))) / 1000
  const entries = percentiles.map((name) => [name, read(name)])
  return all.totalCount === 0 ? undefined : Object.fromEntries(entries)
}

export const median = (values: readonly number[]): number => {
  const sorted = values.toSorted((a, b) => a - b)
  const half = sorted.length >> 1
  const upper = sorted[half] ?? 0
  return sorted.length % 2 === 1 ? upper : ((sorted[half - 1] ?? 0) + upper) / 2
}

/** Returns half the range of repeated measurements, divided by their median. For example, 0.04 is shown as "± 4 %". */
export const measureSpread = (values: readonly number[]): number =>
  (Math.max(...values) - Math.min(...values)) / 2 / median(values) || 0
