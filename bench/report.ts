import { execFileSync } from 'node:child_process'
import { cpus, totalmem } from 'node:os'
import { bar, tableOf, whole } from '../src/cli/terminal.js'
import { median, type Times } from './histogram.js'
import { type Moment, type Result, sum } from './run.js'
import { reportMs } from './workers.js'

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

const digits = (value: number | undefined, places: number): string =>
  value === undefined ? '-' : value.toFixed(places)

/** Latency of deliveries, or of publishes without subscribers. */
const latencyOf = ({ delivery, publish }: Result): Times | undefined => delivery ?? publish

/** Above this load, the worker itself limits the result. */
const busyMax = 0.9
/** Below this share, the requested rate was not reached. */
const rateShare = 0.98

const isClean = ({ faults }: Result): boolean => Object.values(faults).every((count) => count === 0)

const checkOf = (result: Result): string => {
  if (isClean(result)) return 'ok'
  return Object.entries(result.faults)
    .filter(([, count]) => count > 0)
    .map(([name, count]) => `${count} ${name}`)
    .join(' ')
}

/** CPU time of the busiest node, if there are several. */
const busiest = ({ cpuByNode = [] }: Result): number | undefined =>
  cpuByNode.length > 1 ? Math.max(...cpuByNode) : undefined

const columns: { readonly [title: string]: (result: Result) => string } = {
  workload: ({ workload }) => workload,
  nodes: ({ nodes }) => `${nodes}`,
  'publ/s': ({ published }) => whole(published),
  'deliv/s': ({ delivered }) => whole(delivered),
  'p50 ms': (result) => digits(latencyOf(result)?.p50, 2),
  p90: (result) => digits(latencyOf(result)?.p90, 2),
  p99: (result) => digits(latencyOf(result)?.p99, 2),
  max: (result) => digits(latencyOf(result)?.max, 2),
  'CPU us': ({ cpuPerMessage }) => digits(cpuPerMessage, 1),
  busiest: (result) => digits(busiest(result), 1),
  'wire B': ({ wireBytes }) => digits(wireBytes, 0),
  MiB: ({ memoryMiB }) => digits(memoryMiB, 0),
  'clients by node': ({ clients }) => clients?.join(' ') ?? '-',
  check: checkOf,
}

export const head = Object.keys(columns)

export const cellsOf = (result: Result): readonly string[] => Object.values(columns).map((cellOf) => cellOf(result))

export const table = (results: readonly Result[]): readonly string[] => tableOf(head, results.map(cellsOf))

/** Formats the median and the range. */
const medianWithRange = (values: readonly (number | undefined)[], places: number): string => {
  const known = values.filter((value) => value !== undefined)
  if (known.length === 0) return '-'
  const [low, high] = [Math.min(...known), Math.max(...known)]
  return `${median(known).toFixed(places)} (${low.toFixed(places)}..${high.toFixed(places)})`
}

/** Returns the workload with the number of nodes, if there are several. */
export const titleOf = (workload: string, nodes: number): string =>
  nodes > 1 ? `${workload} on ${nodes} nodes` : workload

/** Summarizes repeated runs in one row. */
export const medians = (results: readonly Result[]): readonly string[] =>
  tableOf(
    ['workload', 'nodes', 'runs', 'publ/s', 'deliv/s', 'p50 ms', 'p99 ms', 'CPU us', 'MiB', 'check'],
    [...new Set(results.map(({ workload, nodes }) => titleOf(workload, nodes)))].map((name) => {
      const runs = results.filter(({ workload, nodes }) => titleOf(workload, nodes) === name)
      const [first] = runs
      const of = (value: (run: Result) => number | undefined, places: number): string =>
        medianWithRange(runs.map(value), places)
      return [
        first?.workload ?? '',
        `${first?.nodes}`,
        `${runs.length}`,
        of(({ published }) => published, 0),
        of(({ delivered }) => delivered, 0),
        of((run) => latencyOf(run)?.p50, 2),
        of((run) => latencyOf(run)?.p99, 2),
        of(({ cpuPerMessage }) => cpuPerMessage, 1),
        of(({ memoryMiB }) => memoryMiB, 0),
        checkOf(runs.find((run) => !isClean(run)) ?? (first as Result)),
      ]
    }),
  )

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
  return `${titleOf(workload, nodes)}, CPU us by second: ${seconds.join(' ')}`
}

/** True if the rate was not reached. Counts of one interval may be missing at both ends. */
const isShort = ({ published, rate, seconds }: Result): boolean =>
  published < rate * (rateShare - reportMs / 1000 / seconds)

const doubtsOf = (result: Result): readonly string[] => {
  const { workerBusy, rate, published } = result
  const found: string[] = []
  if (!isClean(result)) found.push(`${checkOf(result)}: these figures are not valid`)
  if (workerBusy >= busyMax)
    found.push(
      `a worker was ${Math.round(workerBusy * 100)} % busy, so it was the limit: use more --workers, or fewer subscribers`,
    )
  if (isShort(result))
    found.push(`of ${whole(rate)} messages a second only ${whole(published)} were published: use more --publishers`)
  return found.map((text) => `${titleOf(result.workload, result.nodes)}: ${text}`)
}

/** Returns all reasons to doubt the results. */
export const doubts = (results: readonly Result[]): readonly string[] => [...new Set(results.flatMap(doubtsOf))]

/** Formats the progress line. */
export const progress = (name: string, share: number, { published, delivered, times }: Moment): string => {
  const latency = times ? `, p99 ${times.p99.toFixed(1)} ms` : ''
  return `${name} [${bar(share)}] ${whole(published)} published/s, ${whole(delivered)} delivered/s${latency}`
}
