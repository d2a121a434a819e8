import { tableOf, whole } from '../src/cli/table.js'

/** Distribution of the clients at one time. */
export interface Sample {
  readonly atMs: number
  /** Clients at each node. */
  readonly counts: readonly number[]
  /** Clients without a node. */
  readonly away: number
  /** Connections made so far. */
  readonly connects: number
}

/** Summary of a phase. `counts` and `away` are those at its end. */
export interface Row extends Pick<Sample, 'counts' | 'away'> {
  readonly phase: string
  readonly seconds: number
  readonly awayMost: number
  readonly unevenness: number
  readonly reconnects: number
  /** Most connections within one second. */
  readonly reconnectsMost: number
}

const secondMs = 1000

/** Returns the number of clients at the fullest node, relative to the average. */
export const unevennessOf = ({ counts }: Sample): number => {
  const sum = counts.reduce((all, each) => all + each, 0)
  return sum === 0 ? 0 : (Math.max(...counts) * counts.length) / sum
}

/** Returns the most connections within one second. */
const mostInASecond = (samples: readonly Sample[]): number =>
  Math.max(
    ...samples.map(({ atMs, connects }) => {
      const before = samples.findLast((each) => each.atMs <= atMs - secondMs) ?? samples[0]
      return connects - (before?.connects ?? connects)
    }),
  )

/** Collects samples by phase. */
export class Samples {
  readonly rows: Row[] = []
  readonly #take: () => Sample
  #phase = ''
  #samples: Sample[] = []

  constructor(take: () => Sample) {
    this.#take = take
  }

  take(): Sample {
    const sample = this.#take()
    this.#samples.push(sample)
    return sample
  }

  /** Ends the current phase and starts this one. */
  phase(name: string): void {
    this.end()
    this.#phase = name
    this.#samples = []
    this.take()
  }

  end(): void {
    const [first] = this.#samples
    if (!first) return
    const last = this.take()
    this.rows.push({
      phase: this.#phase,
      seconds: (last.atMs - first.atMs) / secondMs,
      counts: last.counts,
      away: last.away,
      awayMost: Math.max(...this.#samples.map(({ away }) => away)),
      unevenness: unevennessOf(last),
      reconnects: last.connects - first.connects,
      reconnectsMost: mostInASecond(this.#samples),
    })
  }
}

export const spreadTable = (rows: readonly Row[]): readonly string[] => {
  const nodes = (rows[0]?.counts ?? []).map((_, i) => `node-${i + 1}`)
  return tableOf(
    ['phase', 's', ...nodes, 'fullest/mean', 'away, most', 'connects', 'most/s'],
    rows.map(({ phase, seconds, counts, unevenness, awayMost, reconnects, reconnectsMost }) => [
      ...[phase, seconds.toFixed(1), ...counts.map(whole), unevenness.toFixed(2)],
      ...[awayMost, reconnects, reconnectsMost].map(whole),
    ]),
  )
}
