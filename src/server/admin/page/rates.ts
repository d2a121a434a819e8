// Computes rates and latencies for the status page from two successive reports of a node.

import type { CounterName } from '../../../core/metric-names.js'
import type { HistogramData, Status } from '../../../core/status.js'

/** A node's activity between two of its status reports: its message rates per second, and a latency in milliseconds. */
export interface Point {
  readonly published: number | undefined
  readonly committed: number
  readonly delivered: number
  readonly delivery99: number | undefined
}

export interface CounterSample {
  readonly atMs: number
  readonly status: Pick<Status, 'id' | 'counters' | 'times' | 'observer'>
}

/**
 * Estimates a quantile of the values that a histogram recorded between the snapshots `before` and `now`, by
 * interpolating within a bucket. Returns undefined if no values were recorded. Values above the last bucket bound count
 * as that bound.
 */
export const quantile = (share: number, now: HistogramData, before: HistogramData): number | undefined => {
  const counts = now.counts.map((count, i) => count - (before.counts[i] ?? 0))
  const total = counts.reduce((sum, count) => sum + count, 0)
  if (total <= 0 || counts.some((count) => count < 0)) return undefined
  let below = 0
  for (const [i, count] of counts.entries()) {
    if (below + count >= share * total) {
      const low = now.bounds[i - 1] ?? 0
      const high = now.bounds[i] ?? low
      return low + (high - low) * Math.min(1, Math.max(0, (share * total - below) / count))
    }
    below += count
  }
  return now.bounds.at(-1)
}

/**
 * Computes a node's rates between two reports. Returns undefined if the node restarted in between, because its counters
 * then start at zero.
 */
export const computePoint = (last: CounterSample, { status, atMs }: CounterSample): Point | undefined => {
  if (last.status.id !== status.id) return undefined
  const rate = (name: CounterName): number =>
    (Math.max(0, (status.counters[name] ?? 0) - (last.status.counters[name] ?? 0)) * 1000) / (atMs - last.atMs)
  return {
    // Report no publish rate for an observer. It forwards publishes to a cluster member, which already
    // counts them.
    published: status.observer ? undefined : rate('published'),
    committed: rate('committed'),
    delivered: rate('delivered'),
    // The histogram covers every message that the node commits, even if nobody subscribes to it.
    delivery99: rate('delivered') > 0 ? quantile(0.99, status.times.delivery, last.status.times.delivery) : undefined,
  }
}
