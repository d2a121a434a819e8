// The format of the benchmark report that `--json` prints and `--save` stores, and the metrics that are derived from
// it.

import { availableParallelism, cpus, totalmem } from 'node:os'
import { version } from '../src/server/runtime/version.js'
import type { Settings } from './plan.js'
import type { Run, Step } from './run.js'

/** The version of the report format. Increment it when older reports can no longer serve as a baseline. */
export const reportFormat = 2

export interface BenchReport {
  readonly format: number
  readonly machine: MachineInfo
  /** The environment variables, as NAME=value, that configured the nodes that this command started. */
  readonly variables: readonly string[]
  readonly results: readonly BenchResult[]
}

/** The repeated runs of one workload on one size of cluster. */
export interface BenchResult {
  readonly settings: Settings
  readonly runs: readonly Run[]
}

export type MachineInfo = Readonly<ReturnType<typeof readMachine>>

/** Describes the machine and the software that generate the load. */
export const readMachine = () => ({
  cpu: cpus()[0]?.model.trim() ?? 'unknown',
  cores: availableParallelism(),
  memoryGiB: Math.round(totalmem() / 2 ** 30),
  node: process.version,
  version,
  date: `${new Date().toISOString().slice(0, 16).replace('T', ' ')} UTC`,
})

/** The metrics that form the columns of all result tables. Together they fit a terminal of 80 columns. */
export const figures = {
  'target/s': (step: Step) => step.rate,
  'messages/s': (step: Step) => step.throughput,
  'p50 ms': (step: Step) => step.latency?.p50,
  'p99 ms': (step: Step) => step.latency?.p99,
  'max ms': (step: Step) => step.latency?.max,
  'CPU µs/msg': (step: Step) => step.cpuPerMessage,
  'RAM MiB': (step: Step) => step.memoryMiB,
}

export type Figure = keyof typeof figures

/** Returns the values of one metric in these steps, skipping the steps in which it could not be measured. */
export const collect = (steps: readonly Step[], figure: Figure): readonly number[] =>
  steps.map(figures[figure]).filter((value): value is number => Number.isFinite(value))

/**
 * True if a node that this command started has crashed. External nodes (`--server`) do not count, because users may
 * stop them on purpose.
 */
export const hasCrash = ({ settings, runs }: BenchResult): boolean =>
  settings.server.length === 0 && runs.some(({ died }) => died.length > 0)

/** True if, in some benchmark run, the cluster sustained none of the request rates that were tried. */
export const hasFailed = ({ steps }: Run): boolean => steps.every(({ overload }) => overload)

/** Returns the load step (a period at one fixed request rate) with the highest rate that the cluster sustained. */
export const findBest = ({ steps }: Run): Step | undefined =>
  steps
    .filter(({ overload, killMs }) => !overload && !killMs)
    .toSorted((a, b) => a.rate - b.rate)
    .at(-1)

/**
 * Groups the load steps of repeated benchmark runs into table rows, with one step from each run per row. With fixed
 * rates, there is one row per rate. A search for the highest rate has one row for the best rate, and another for the
 * step in which `--kill` stops a node.
 */
export const selectRows = ({ settings, runs }: BenchResult): readonly (readonly Step[])[] => {
  if (settings.rate !== 'search')
    return settings.rate.map((_, i) => runs.flatMap(({ steps }) => steps[i] ?? [])).filter(({ length }) => length > 0)
  const killed = runs.flatMap(({ steps }) => steps.filter(({ killMs }) => killMs))
  return [runs.flatMap((run) => findBest(run) ?? []), killed].filter(({ length }) => length > 0)
}

/**
 * Returns the median of the repeated benchmark runs, ranked by the throughput at their highest sustained rate. The
 * charts and the table of nodes show this run.
 */
export const findTypical = ({ runs }: BenchResult): Run => {
  const bestThroughput = (run: Run): number => findBest(run)?.throughput ?? 0
  const sorted = runs.toSorted((a, b) => bestThroughput(a) - bestThroughput(b))
  return sorted[Math.floor(sorted.length / 2)] as Run
}

/**
 * Returns the load step (a period at one fixed rate) that summarizes a repeated benchmark. It is taken from the run
 * with the median throughput: the fastest step that the cluster sustained, or the last step if it sustained none.
 */
export const findHeadline = (result: BenchResult): Step | undefined => {
  const run = findTypical(result)
  return findBest(run) ?? run.steps.at(-1)
}
