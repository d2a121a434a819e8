import type { HistogramData, Status } from '../../core/protocol.js'

/** Measured values: rates per second and times in milliseconds. */
const measures = ['published', 'committed', 'delivered', 'publish50', 'publish99', 'delivery50', 'delivery99'] as const

export type Measure = (typeof measures)[number]

/** Values between two reports. Unknown values are missing. The id of a node changes with each start. */
export type Point = { readonly atMs: number; readonly id: string } & { readonly [M in Measure]?: number }

/** Points further apart than this are not connected. */
const gapMs = 20_000

/** True if a chart draws a line between these points. A line across a restart would show values that never existed. */
export const isConnected = (before: Point | undefined, point: Point): boolean =>
  before?.id === point.id && point.atMs - before.atMs <= gapMs

interface Sample {
  readonly atMs: number
  readonly status: Pick<Status, 'id' | 'counters' | 'times' | 'observer'>
}

interface Track {
  last: Sample
  readonly points: Point[]
}

const counted = ['published', 'committed', 'delivered'] as const

/**
 * Returns the quantile of the values counted between `before` and `now`, interpolated within its bucket.
 * Undefined if nothing was counted. Values above the last bound count as that bound.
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

const pointOf = (last: Sample, now: Sample): Point => {
  const seconds = (now.atMs - last.atMs) / 1000
  const point: { atMs: number; id: string } & { [M in Measure]?: number } = { atMs: now.atMs, id: now.status.id }
  for (const name of counted) {
    // Members count the publishes that observers pass on.
    if (name === 'published' && now.status.observer) continue
    const more = (now.status.counters[name] ?? 0) - (last.status.counters[name] ?? 0)
    point[name] = Math.max(0, more) / seconds
  }
  for (const kind of ['publish', 'delivery'] as const) {
    const [after, before] = [now.status.times[kind], last.status.times[kind]]
    for (const share of [50, 99] as const) {
      const ms = quantile(share / 100, after, before)
      if (ms !== undefined) point[`${kind}${share}`] = ms
    }
  }
  return point
}

/** Stores the recent values of each node by its name. */
export class History {
  readonly #tracks = new Map<string, Track>()

  constructor(readonly spanMs: number) {}

  add(name: string, status: Sample['status'], atMs: number): void {
    const now = { atMs, status }
    const track = this.#tracks.get(name)
    if (!track) {
      this.#tracks.set(name, { last: now, points: [] })
      return
    }
    // After a shorter interval, rates would be noise.
    if (atMs - track.last.atMs < 200) return
    // The counters of a restarted node begin at zero, so skip the first interval.
    if (track.last.status.id === status.id) track.points.push(pointOf(track.last, now))
    track.last = now
    this.#dropOld(track.points, atMs)
  }

  points(name: string): readonly Point[] {
    return this.#tracks.get(name)?.points ?? []
  }

  /** Returns the latest point unless it is older than `ageMs`. */
  latest(name: string, nowMs: number, ageMs = 5000): Point | undefined {
    const point = this.#tracks.get(name)?.points.at(-1)
    return point && nowMs - point.atMs <= ageMs ? point : undefined
  }

  /** Removes all other nodes. */
  keep(names: ReadonlySet<string>): void {
    for (const name of this.#tracks.keys()) if (!names.has(name)) this.#tracks.delete(name)
  }

  #dropOld(points: Point[], nowMs: number): void {
    const first = points.findIndex(({ atMs }) => nowMs - atMs <= this.spanMs)
    points.splice(0, first < 0 ? points.length : first)
  }
}
