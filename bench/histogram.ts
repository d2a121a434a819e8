import { build, type Histogram } from 'hdr-histogram-js'

export { decodeFromCompressedBase64 as unpack, encodeIntoCompressedBase64 as pack } from 'hdr-histogram-js'

const longestUs = 120_000_000

/** Creates a histogram of microseconds with three significant digits. */
export const histogram = (): Histogram =>
  build({ lowestDiscernibleValue: 1, highestTrackableValue: longestUs, numberOfSignificantValueDigits: 3 })

export const record = (into: Histogram, ms: number): void =>
  into.recordValue(Math.min(longestUs, Math.max(1, Math.round(ms * 1000))))

/** Percentiles in milliseconds. */
export interface Times {
  readonly p50: number
  readonly p90: number
  readonly p99: number
  readonly p999: number
  readonly max: number
}

export const timesOf = (of: Histogram): Times | undefined => {
  if (of.totalCount === 0) return undefined
  const at = (percentile: number): number => of.getValueAtPercentile(percentile) / 1000
  return { p50: at(50), p90: at(90), p99: at(99), p999: at(99.9), max: of.maxValue / 1000 }
}

export const median = (values: readonly number[]): number => {
  const sorted = values.toSorted((a, b) => a - b)
  const half = sorted.length >> 1
  const upper = sorted[half] ?? 0
  return sorted.length % 2 === 1 ? upper : ((sorted[half - 1] ?? 0) + upper) / 2
}
