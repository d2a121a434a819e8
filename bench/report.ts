import { execFileSync } from 'node:child_process'
import { cpus, totalmem } from 'node:os'
import { bar, tableOf, whole } from '../src/cli/terminal.js'
import { reportMs } from './generators.js'
import { median, type Times } from './histogram.js'
import { type Moment, type Result, sum } from './run.js'

/** The machine and software of a measurement. */
export interface Machine {
  readonly cpu: string
  readonly cores: number
  readonly memoryGiB: number
  readonly node: string
  readonly commit: string
  readonly date: string
}

const commitHere = (): string => {
  try {
    const output = execFileSync('git', ['describe', '--always', '--dirty'], {
      cwd: import.meta.dirname,
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    return output.toString().trim()
  } catch {
    return 'unknown'
  }
}

export const machine = (): Machine => ({
  cpu: cpus()[0]?.model.trim() ?? 'unknown',
  cores: cpus().length,
  memoryGiB: Math.round(totalmem() / 2 ** 30),
  node: process.version,
  commit: commitHere(),
  date: new Date().toISOString().slice(0, 16),
})

export const about = ({ cpu, cores, memoryGiB, node, commit, date }: Machine): string =>
  `${cores} × ${cpu}, ${memoryGiB} GiB, Node ${node}, commit ${commit}, ${date}`

/** Latency of deliveries, or of publishes without subscribers. */
export const latencyOf = ({ delivery, publish }: Result): Times | undefined => delivery ?? publish

/** Above this load, the generator itself limits the result. */
const busyMax = 0.9
/** Below this share, the requested rate was not reached. */
const rateShare = 0.98

export const isClean = ({ faults }: Result): boolean => Object.values(faults).every((count) => count === 0)

const faultsOf = ({ faults }: Result): string =>
  Object.entries(faults)
    .filter(([, count]) => count > 0)
    .map(([name, count]) => `${count} ${name}`)
    .join(', ')

/** Returns the workload with the number of nodes, if there are several. */
export const titleOf = (workload: string, nodes: number): string =>
  nodes > 1 ? `${workload}, ${nodes} nodes` : workload

/** Groups the repetitions of each measurement. */
export const runsByTitle = (results: readonly Result[]): ReadonlyMap<string, readonly Result[]> => {
  const runs = new Map<string, Result[]>()
  for (const result of results) {
    const title = titleOf(result.workload, result.nodes)
    runs.set(title, [...(runs.get(title) ?? []), result])
  }
  return runs
}

/** Large values get no decimal places, so that the table stays narrow. */
const figure = (value: number): string =>
  value >= 100 || value === 0 ? whole(value) : value.toFixed(value < 10 ? 2 : 1)

const medianOf =
  (figureOf: (result: Result) => number | undefined) =>
  (runs: readonly Result[]): string => {
    const known = runs.flatMap((run) => figureOf(run) ?? [])
    return known.length === 0 ? '-' : figure(median(known))
  }

/** These fit a terminal of 80 columns. `--json` has all figures. */
export const columns: { readonly [title: string]: (runs: readonly Result[]) => string } = {
  'published/s': medianOf(({ published }) => published),
  'delivered/s': medianOf(({ delivered }) => delivered),
  'p50 ms': medianOf((result) => latencyOf(result)?.p50),
  'p99 ms': medianOf((result) => latencyOf(result)?.p99),
  'CPU µs': medianOf(({ cpuPerMessage }) => cpuPerMessage),
  MiB: medianOf(({ memoryMiB }) => memoryMiB),
}

/** Says how much repeated runs differ. */
const spreadOf = ([title, runs]: readonly [string, readonly Result[]]): readonly string[] => {
  const costs = runs.flatMap(({ cpuPerMessage }) => cpuPerMessage ?? [])
  const range = costs.length > 0 ? `; CPU µs from ${figure(Math.min(...costs))} to ${figure(Math.max(...costs))}` : ''
  return runs.length > 1 ? [`${title}: median of ${runs.length} runs${range}`] : []
}

export const table = (results: readonly Result[]): readonly string[] => {
  const groups = [...runsByTitle(results)]
  const rows = groups.map(([title, runs]) => [title, ...Object.values(columns).map((textOf) => textOf(runs))])
  return [...tableOf(['workload', ...Object.keys(columns)], rows), ...groups.flatMap(spreadOf)]
}

/** Timers fire slightly late, so the middle of the interval counts. */
const secondOf = ({ seconds }: Moment): number => Math.floor(seconds - reportMs / 2000)

/** Returns the CPU time for a message in each second. V8 compiles the code of a new node during the first ones. */
export const costBySecond = ({ workload, nodes, moments }: Result): string => {
  const seconds = [...new Set(moments.map(secondOf))].map((second) => {
    const within = moments.filter((moment) => secondOf(moment) === second && moment.cpuPerMessage)
    const messages = within.map(({ delivered, published }) => delivered || published)
    const costs = within.map(({ cpuPerMessage = 0 }, i) => cpuPerMessage * (messages[i] ?? 0))
    return sum(messages) === 0 ? '-' : (sum(costs) / sum(messages)).toFixed(0)
  })
  return `${titleOf(workload, nodes)}, CPU µs by second: ${seconds.join(' ')}`
}

/** True if the rate was not reached. Counts of one interval may be missing at both ends. */
const isShort = ({ published, rate, seconds }: Result): boolean =>
  published < rate * (rateShare - reportMs / 1000 / seconds)

const doubtsOf = (result: Result): readonly string[] => {
  const { generatorBusy, rate, published } = result
  const found: string[] = []
  if (!isClean(result)) found.push(`${faultsOf(result)}: these figures are not valid`)
  if (generatorBusy >= busyMax) found.push('the load generator was the limit, not Carillon: use more --generators')
  if (isShort(result))
    found.push(`of ${whole(rate)} messages a second only ${whole(published)} were published: use more --publishers`)
  return found.map((text) => `${titleOf(result.workload, result.nodes)}: ${text}`)
}

/** Returns all reasons to doubt the results. */
export const doubts = (results: readonly Result[]): readonly string[] => [...new Set(results.flatMap(doubtsOf))]

/** Formats the progress line. */
export const progress = (name: string, share: number, { published, delivered, times }: Moment): string => {
  const rate = delivered > 0 ? `${whole(delivered)} delivered/s` : `${whole(published)} published/s`
  return `${name} [${bar(share)}] ${rate}${times ? `, p99 ${figure(times.p99)} ms` : ''}`
}
