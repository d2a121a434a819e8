import { getHeapStatistics } from 'node:v8'
import type { Case, Run } from './part.js'
import { median as medianOf } from './workload/histogram.js'

export interface Effort {
  /** CPU time of one round, and of the warm-up before the first. */
  readonly roundMs: number
  readonly warmUpMs: number
  readonly rounds: number
}

/** Results of one case. */
export interface Measure {
  /** Least and median CPU time of one operation in nanoseconds, with garbage collection and compilation. */
  readonly ns: number
  readonly median: number
  /** Interquartile range of the rounds, as a share of the median. */
  readonly spread: number
  /** The least time, divided by that of a reference loop timed between the rounds. Comparable between machines. */
  readonly turns: number
  /** Bytes that one operation allocates on the heap. */
  readonly bytes: number
}

/** One turn of the reference loop: a table lookup, a small object and some text. */
const turn = (): Run => {
  const names = Array.from({ length: 256 }, (_, i) => `channel-${i}`)
  const table = new Map(names.map((name) => [name, { hash: 0 }]))
  return (times) => {
    for (let i = 0; i < times; i++) {
      const name = names[i & 255] ?? ''
      let hash = 0x811c9dc5
      for (let k = 0; k < name.length; k++) hash = Math.imul(hash ^ name.charCodeAt(k), 0x01000193)
      table.set(name, { hash })
    }
  }
}

const cpuNs = (run: Run, times: number): number => {
  const before = process.cpuUsage()
  run(times)
  const { user, system } = process.cpuUsage(before)
  return (user + system) * 1000
}

/** Runs the operation until it is compiled. Returns the number of repetitions for one round. */
const warmedUp = (run: Run, { warmUpMs, roundMs }: Effort): number => {
  let times = 1
  let spentNs = 0
  let lastNs = 0
  while (spentNs < warmUpMs * 1e6) {
    lastNs = cpuNs(run, times)
    spentNs += lastNs
    if (lastNs < (roundMs * 1e6) / 4) times *= 2
  }
  return lastNs === 0 ? times : Math.max(1, Math.round((times * roundMs * 1e6) / lastNs))
}

const samples = 9
const sampleMax = 256
/** A round this short seldom contains a garbage collection. */
const sampleShare = 1 / 40

/** The median of a few short runs, because some may contain a garbage collection. */
const bytesOf = (run: Run, times: number): number => {
  const count = Math.max(1, Math.min(sampleMax, Math.floor(times * sampleShare)))
  const used = (): number => getHeapStatistics().used_heap_size
  const rise = (work: Run): number => {
    const rises = Array.from({ length: samples }, () => {
      const before = used()
      work(count)
      return used() - before
    })
    return medianOf(rises)
  }
  const nothing = rise(() => {})
  return Math.max(0, (rise(run) - nothing) / count)
}

const quartile = (values: readonly number[], share: number): number =>
  [...values].sort((a, b) => a - b)[Math.floor((values.length - 1) * share)] ?? 0

export const measure = ({ prepare }: Case, effort: Effort): Measure => {
  const run = prepare()
  const reference = turn()
  const times = warmedUp(run, effort)
  const turns = warmedUp(reference, { ...effort, roundMs: effort.roundMs / 4 })
  const rounds: number[] = []
  const references: number[] = []
  for (let i = 0; i < effort.rounds; i++) {
    references.push(cpuNs(reference, turns) / turns)
    rounds.push(cpuNs(run, times) / times)
  }
  const median = medianOf(rounds)
  const ns = Math.min(...rounds)
  const spread = median === 0 ? 0 : (quartile(rounds, 0.75) - quartile(rounds, 0.25)) / median
  return { ns, median, spread, turns: ns / Math.min(...references), bytes: bytesOf(run, times) }
}
