import { bar } from '../src/cli/progress.js'
import { tableOf, whole } from '../src/cli/table.js'
import { median, type Times } from './histogram.js'
import { type Moment, type Result, sum } from './run.js'
import { tellEveryMs } from './worker-messages.js'

const digits = (value: number | undefined, places: number): string =>
  value === undefined ? '-' : value.toFixed(places)

/** Latency of deliveries, or of publishes without subscribers. */
const timesOf = ({ delivery, publish }: Result): Times | undefined => delivery ?? publish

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

const head = [
  ...['workload', 'nodes', 'publ/s', 'deliv/s', 'p50 ms', 'p90', 'p99', 'max'],
  ...['CPU us', 'busiest', 'wire B', 'MiB', 'check'],
]

/** CPU time of the busiest node, if there are several. */
const busiest = ({ cpuByNode = [] }: Result): number | undefined =>
  cpuByNode.length > 1 ? Math.max(...cpuByNode) : undefined

/** A header and a row for each run. */
export const tableRows = (results: readonly Result[]): readonly (readonly string[])[] => [
  head,
  ...results.map((result) => {
    const { workload, nodes, published, delivered, cpuPerMessage, wireBytes, memoryMiB } = result
    const { p50, p90, p99, max }: Partial<Times> = timesOf(result) ?? {}
    return [
      ...[workload, `${nodes}`, whole(published), whole(delivered)],
      ...[p50, p90, p99, max].map((value) => digits(value, 2)),
      ...[digits(cpuPerMessage, 1), digits(busiest(result), 1), digits(wireBytes, 0), digits(memoryMiB, 0)],
      checkOf(result),
    ]
  }),
]

export const table = (results: readonly Result[]): readonly string[] => tableOf(head, tableRows(results).slice(1))

/** Formats the median and the range. */
const spread = (values: readonly (number | undefined)[], places: number): string => {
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
      const of = (value: (run: Result) => number | undefined, places: number): string => spread(runs.map(value), places)
      return [
        first?.workload ?? '',
        `${first?.nodes}`,
        `${runs.length}`,
        of(({ published }) => published, 0),
        of(({ delivered }) => delivered, 0),
        of((run) => timesOf(run)?.p50, 2),
        of((run) => timesOf(run)?.p99, 2),
        of(({ cpuPerMessage }) => cpuPerMessage, 1),
        of(({ memoryMiB }) => memoryMiB, 0),
        checkOf(runs.find((run) => !isClean(run)) ?? (first as Result)),
      ]
    }),
  )

/** Timers fire slightly late, so the middle of the interval counts. */
const secondOf = ({ seconds }: Moment): number => Math.floor(seconds - tellEveryMs / 2000)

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
  published < rate * (rateShare - tellEveryMs / 1000 / seconds)

const doubtsOf = (result: Result): readonly string[] => {
  const { workerBusy, rate, published } = result
  const found: string[] = []
  if (!isClean(result)) found.push(`${checkOf(result)}: these figures count for nothing`)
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
