// Formats the results of a benchmark as sentences and tables. The terminal output (`command.ts`) and the HTML report
// (`html.ts`) both use them, so the two never disagree. The text states only what the run has checked.

import { formatCount, whole } from '../src/server/admin/page/format.js'
import { bold, formatTable, joinBlocks, red, toHeader, wrapLine } from '../src/tools/cli/terminal.js'
import type { Comparison } from './baseline.js'
import { measureSpread, median } from './histogram.js'
import { sumFaults } from './message.js'
import type { OverloadResult } from './overload.js'
import { isEphemeral, type Settings, sum } from './plan.js'
import {
  type BenchReport,
  type BenchResult,
  collect,
  type Figure,
  figures,
  findBest,
  findHeadline,
  findTypical,
  hasCrash,
  hasFailed,
  type MachineInfo,
  selectRows,
} from './result.js'
import { isFaulty, type Run, type Step } from './run.js'
import { searchLimits } from './search.js'

/** A result with its counterpart in the baseline, if one was given. */
export interface ComparedResult extends BenchResult {
  readonly baseline: BenchResult | undefined
  readonly comparisons: readonly Comparison[]
}

/** The rows of a table. The first row holds the column titles. */
export type Table = readonly (readonly string[])[]

/** Formats a number with three significant digits, or more if it is large. */
export const formatFigure = (value: number | undefined): string => {
  if (value === undefined || !Number.isFinite(value)) return '-'
  if (value >= 100 || Number.isInteger(value)) return whole(value)
  return value.toFixed(value < 10 ? 2 : 1)
}

const formatPercent = (share: number): string => `${Math.round(share * 100)}%`

const formatMedian = (steps: readonly Step[], figure: Figure): string => {
  const values = collect(steps, figure)
  return formatFigure(values.length > 0 ? median(values) : undefined)
}

export const describeMachine = ({ cpu, cores, memoryGiB, node, version, date }: MachineInfo): string =>
  `${cores} × ${cpu}, ${memoryGiB} GiB, Node.js ${node}, Carillon ${version}, ${date}`

export const describeTitle = ({ workload, nodes, server }: Settings): string =>
  `${workload} ${server.length > 0 ? `through ${formatCount(nodes, 'URL')}` : `on ${formatCount(nodes, 'node')}`}`

/** True if messages had more replicas than `--server` has URLs, so that the cluster is larger than that list. */
const hasUnlistedNodes = ({ server }: Settings, steps: readonly Step[]): boolean =>
  server.length > 0 && steps.some(({ replicas }) => replicas.some((count) => count > server.length))

/** Describes the machine, the nodes and the load, so that a reader can repeat the benchmark. */
export const describeSetup = (settings: Settings, { machine, variables }: BenchReport): Table => {
  const { server, nodes, observers, workers, subscribers, publishers, channels, through, generators } = settings
  const { transport, size, tenant, tokens, keys, linger, duration, warmup, maxP99 } = settings
  const environment = variables.length > 0 ? `, with ${variables.join(', ')} from the environment` : ''
  const startedNodes = `${nodes} started for this benchmark, ${formatCount(workers, 'worker')} each, ${formatCount(observers, 'observer')}`
  const reading = `in tenant ${tenant}, transport ${transport}, ${tokens ? 'with' : 'without'} tokens`
  const messages = `${size}-byte messages${keys ? ' with idempotency keys' : ''}${linger ? `, linger ${linger} ms` : ''}`
  const timing = `${duration} s each, ${warmup} s warm-up, p99 limit ${maxP99} ms`
  return [
    ['Machine', describeMachine(machine)],
    ['Nodes', server.length > 0 ? `already running at ${server.join(', ')}` : startedNodes + environment],
    ['Subscribers', `${whole(subscribers)} on ${formatCount(channels, 'channel')} ${reading}`],
    ['Publishers', `${whole(publishers)} connected to ${formatCount(through, 'node')}, ${messages}`],
    ['Steps', `${timing}, ${formatCount(generators, 'load generator')}`],
  ]
}

const figureNames = Object.keys(figures) as readonly Figure[]

/**
 * Returns the column title of a metric. For the `connect` workload, which delivers no messages, the throughput column
 * counts connecting users.
 */
const nameFigure = (figure: Figure, { workload }: Settings): string =>
  workload === 'connect' && figure === 'messages/s' ? 'users/s' : figure

const listTitles = (settings: Settings) => [...figureNames.map((each) => nameFigure(each, settings)), 'result']

/** Returns the table cells for one load step, or the medians if the same step was measured in several runs. */
export const formatSteps = (steps: readonly Step[]): readonly string[] => {
  const overload = steps.find((step) => step.overload)?.overload
  const outcome = overload ?? (steps[0]?.killMs ? 'node killed' : 'ok')
  return [...figureNames.map((figure) => formatMedian(steps, figure)), outcome]
}

/** True if a table row from `formatSteps` shows a step in which the nodes did not keep up with the load. */
export const isFailedRow = (cells: readonly string[]): boolean =>
  cells.length > figureNames.length && !/^(ok|node killed|over \d+ runs)$/.test(cells.at(-1) ?? '')

/**
 * Returns the result table of a benchmark. For a single run, it has one row per load step. For repeated runs, it shows
 * the medians and the variation between runs.
 */
export const tabulateResult = (result: BenchResult): Table => {
  const groups = result.runs.length > 1 ? selectRows(result) : findTypical(result).steps.map((step) => [step])
  const rows = groups.flatMap((steps) => {
    const spreads = figureNames.map((figure) => formatPercent(measureSpread(collect(steps, figure))))
    const cells = spreads.map((spread) => (spread === '0%' ? '' : `±${spread}`))
    return steps.length > 1 ? [formatSteps(steps), [...cells, `over ${steps.length} runs`]] : [formatSteps(steps)]
  })
  return [listTitles(result.settings), ...rows]
}

/**
 * Returns a table of how the load was distributed over the nodes. The table is empty if no node's metrics could be
 * read.
 */
export const tabulateNodes = (result: BenchResult): Table => {
  const nodes = findHeadline(result)?.nodes ?? []
  const rows = nodes.map(({ url, version, subscribers, published, delivered, cores, memoryMiB }) => [
    new URL(url).host,
    // Remove the `-dirty` suffix, so that the row fits 80 columns. The JSON report has the full version.
    version.replace(/-dirty$/, ''),
    ...[subscribers, published, delivered, cores * 100, memoryMiB].map((value) => formatFigure(Math.round(value))),
  ])
  const titles = ['node', 'version', 'clients', 'in/s', 'out/s', 'CPU %', 'RAM MiB']
  return nodes.some(({ memoryMiB }) => memoryMiB > 0) ? [titles, ...rows] : []
}

/** Returns a table with one row for each metric that was compared with the baseline. */
export const tabulateComparisons = ({ comparisons, settings }: ComparedResult): Table => {
  const rows = comparisons.map(({ rate, figure, before, now, change, noise, verdict }) => [
    nameFigure(figure, settings) + (rate === undefined ? '' : ` at ${formatFigure(rate)}/s`),
    ...[before, now].map(formatFigure),
    `${change >= 0.005 ? '+' : ''}${formatPercent(change)}`,
    `×${noise.toFixed(2)}`,
    verdict,
  ])
  return [['metric', 'baseline', 'now', 'change', 'noise', 'result'], ...rows]
}

const conclusions = {
  slower: 'This is slower than the baseline.',
  'too noisy to compare': 'The runs are too noisy to compare with the baseline.',
  faster: 'This is faster than the baseline.',
  'within the noise': 'This is within the noise of the baseline.',
}
const verdicts = Object.keys(conclusions) as readonly Comparison['verdict'][]

/**
 * Returns the overall result of comparing a benchmark with its baseline. If any metric is slower or too noisy to
 * compare, the overall result says so, even if other metrics are faster.
 */
export const summarizeComparisons = ({ comparisons }: ComparedResult): Comparison['verdict'] =>
  verdicts.find((each) => comparisons.some(({ verdict }) => verdict === each)) ?? 'within the noise'

/**
 * Describes the result of the subscribers' delivery check. Messages that had no subscriber are reported as unchecked.
 */
export const describeCheck = ({ runs, settings }: BenchResult): string => {
  const faults = sumFaults(runs.map((run) => run.faults))
  const checked = sum(runs.map((run) => run.checked))
  const unchecked = sum(runs.map((run) => run.unchecked))
  const { lost, repeated, reordered, evicted } = faults
  if (checked + lost + evicted === 0) return 'No messages were received, so message loss was not checked.'

  const lossWords = evicted > 0 ? 'lost silently' : 'lost'
  const noLoss = evicted > 0 && isEphemeral(settings.workload) ? '' : ` ${lossWords},`
  const found = isFaulty(faults)
    ? `${whole(lost)} lost, ${whole(repeated)} duplicated, ${whole(reordered)} out of order`
    : `none${noLoss} duplicated or out of order`
  const missed = isEphemeral(settings.workload)
    ? ` ${formatCount(evicted, 'ephemeral message')} did not arrive.`
    : ` Subscribers fell behind and received gaps for ${whole(evicted)} evicted messages.`
  const gaps = evicted > 0 ? missed : ''
  const rest = unchecked > 0 ? ` ${formatCount(unchecked, 'message')} had no subscriber and could not be checked.` : ''
  return `Checked ${formatCount(checked, 'message')}: ${found}.${gaps}${rest}`
}

/**
 * Describes the replica counts in the acknowledgements of these steps, such as "2 to 3 replicas". Returns '' if there
 * were no acknowledgements.
 */
const describeReplicas = (steps: readonly Step[]): string => {
  const replicas = steps.flatMap((step) => step.replicas)
  if (replicas.length === 0) return ''
  const min = Math.min(...replicas)
  const max = Math.max(...replicas)
  const rangeStart = min < max ? `${min} to ` : ''
  return `${rangeStart}${formatCount(max, 'replica')}`
}

/** Describes the maximum latency. With `--kill`, gives separate values for before and after the node was killed. */
const describePause = (steps: readonly Step[], { duration }: Settings): string => {
  const intervals = steps.flatMap(({ course, killMs }) => {
    if (!killMs) return []
    return course.map((ms, i) => {
      const intervalEndMs = ((i + 1) * duration * 1000) / course.length
      return { ms, isBefore: intervalEndMs + ms < killMs }
    })
  })
  const intro = 'The maximum latency was'
  if (intervals.length === 0) return `${intro} ${formatFigure(Math.max(...collect(steps, 'max ms')))} ms.`

  const formatLongest = (selected: typeof intervals): string => {
    const longestMs = Math.max(0, ...selected.map(({ ms }) => ms))
    return longestMs > 0 ? `${formatFigure(longestMs)} ms` : 'unknown'
  }
  const before = formatLongest(intervals.filter(({ isBefore }) => isBefore))
  const after = formatLongest(intervals.filter(({ isBefore }) => !isBefore))
  return `A node was killed during the last step. ${intro} ${before} before the kill, and ${after} after it.`
}

/**
 * Describes how long the subscribers of a killed node needed to reconnect. Returns '' if the node had no subscribers.
 */
const describeReconnects = ({ reconnects }: Step): string => {
  if (!reconnects?.disconnected) return ''
  const { disconnected, medianMs, longestMs } = reconnects
  const format = (ms: number): string => (Number.isFinite(ms) ? `${formatFigure(ms)} ms` : 'unknown (not reconnected)')
  const times = `median ${format(medianMs)}, longest ${format(longestMs)}`
  return `The kill disconnected ${formatCount(disconnected, 'subscriber')}. Time to resubscribe: ${times}.`
}

/**
 * The fraction of the planned operations that a generator must start on time. Below it, the planned load was not
 * reached.
 */
const minOfferedShare = 0.95

/**
 * Describes the result of an overload test in words: the planned rate, the rates at which operations were started, sent
 * and acknowledged, and how long the cluster took to recover.
 */
const describeOverload = (result: OverloadResult, { maxP99 }: Settings): string => {
  const { capacity, rate, offered, sent, goodput, skipped, rejected, unknown, shed, seconds, recoveryMs } = result
  const format = (each: number): string => `${formatFigure(each)}/s (${formatPercent(each / capacity)})`
  const isLimited = skipped > 0 || offered < rate * minOfferedShare
  const goal = `every operation was confirmed, with p99 within ${maxP99} ms`
  return [
    `Overload for ${seconds} s, with ${formatFigure(capacity)} operations per second as the capacity (100%):`,
    `planned ${format(rate)}, offered ${format(offered)}, sent to the nodes ${format(sent)}.`,
    `The goodput was ${format(goodput)}.${isLimited ? ' The load generator could not offer the planned load.' : ''}`,
    `Operations not sent: ${whole(skipped)}, rejected: ${whole(rejected)}, with unknown outcome: ${whole(unknown)}.`,
    `The nodes shed ${formatCount(shed, 'request')}.`,
    ...(goodput >= rate * minOfferedShare
      ? ['The nodes kept up, so they were not overloaded: raise --rate or --overload.']
      : []),
    recoveryMs === null
      ? `The nodes did not recover within ${seconds} s at half the capacity. Recovery means that ${goal}.`
      : `Recovery took ${formatFigure(recoveryMs / 1000)} s at half the capacity: from then on ${goal}.`,
  ].join(' ')
}

/** Returns the sentences that accompany the tables of a result. */
export const listNotes = (result: ComparedResult): readonly string[] => {
  const { settings, runs } = result
  const steps = runs.flatMap((run) => run.steps)
  const shown = selectRows(result).flat()
  const otherCores = Math.max(...steps.map((step) => step.otherCores))
  const replicas = describeReplicas(steps)
  const whatHappened = settings.server.length > 0 ? 'stopped responding or was replaced' : 'crashed or lost a worker'
  const { generatorShare } = findHeadline(result) ?? {}
  const lacksMetrics = shown.length > 0 && tabulateNodes(result).length === 0

  // A note that does not apply evaluates to a falsy value, and is dropped at the end.
  return [
    lacksMetrics &&
      'Could not read /metrics. To see CPU, memory and load per node, set CARILLON_TOKEN to an API key with the permissions "admin publish=bench-* subscribe=bench-*".',
    hasUnlistedNodes(settings, steps) &&
      'CPU, memory and load cover only the nodes in --server, not the whole cluster.',
    shown.some(({ wasCapped }) => wasCapped) &&
      'The load generator reached its limit of pending operations, and throttled the load.',
    generatorShare && `The load generator used ${formatPercent(generatorShare)} of the benchmark's CPU time.`,
    otherCores > 0 &&
      `The machine was busy: other programs used up to ${otherCores.toFixed(1)} cores, which adds latency.`,
    replicas && `Acknowledgements confirmed ${replicas} of each message.`,
    shown.length > 0 && describePause(steps, settings),
    ...steps.map(describeReconnects),
    ...runs.map(({ overload }) => overload && describeOverload(overload, settings)),
    describeCheck(result),
    ...new Set(
      runs.flatMap(({ died }) => died.map((url) => `The node at ${new URL(url).host} ${whatHappened} during a run.`)),
    ),
    result.comparisons.length > 0 && conclusions[summarizeComparisons(result)],
  ].flatMap((note) => note || [])
}

/** Summarizes a result in one sentence: the throughput, the latency and the bottleneck. */
export const summarize = (result: BenchResult): string => {
  const { workload, nodes, subscribers } = result.settings
  if (result.runs.some(({ faults }) => isFaulty(faults)))
    return 'No result: messages were lost, duplicated or reordered.'
  if (hasCrash(result)) return 'No result: a node crashed.'

  // Describe the throughput and the latency.
  const run = findTypical(result)
  const headline = findHeadline(result) as Step
  const steps = selectRows(result).find((row) => row.includes(headline)) ?? [headline]
  const [amount, p50, p99] = (['messages/s', 'p50 ms', 'p99 ms'] as const).map((each) => formatMedian(steps, each))
  const verb = subscribers > 0 ? 'delivered' : 'acknowledged'
  const achievement = workload === 'connect' ? `accepted ${amount} subscribers` : `${verb} ${amount} messages`
  const replicas = steps.some((step) => step.replicas.some((n) => n !== nodes))
    ? `, with ${describeReplicas(steps)}`
    : ''
  const scope = result.runs.every(hasFailed) ? 'Every step' : 'Every step of the median run'
  const warning = hasFailed(run) ? `${scope} failed (${headline.overload}). In the last step, ` : ''
  const theCluster = warning ? 'the cluster' : 'The cluster'
  const subject = hasUnlistedNodes(result.settings, steps) ? theCluster : formatCount(nodes, 'node')
  const sentence = `${warning}${subject} ${achievement} per second at p50 ${p50} ms and p99 ${p99} ms${replicas}`

  return warning ? `${sentence}.` : `${sentence}${describeLimit(run, result.settings)}.`
}

/**
 * Returns a clause that names what limited a run, such as `; the limit was a growing backlog`. It is derived from the
 * failed steps just above the highest sustained rate. Returns '' if no such step has failed.
 */
const describeLimit = (run: Run, { maxP99, rate, workload }: Settings): string => {
  const bestRate = findBest(run)?.rate ?? 0
  const failed = run.steps
    .filter((step) => step.overload && step.overload !== 'brief stall')
    .filter((step) => step.rate > bestRate)
    .toSorted((a, b) => a.rate - b.rate)
  if (!failed[0]) return ''
  const nearest = failed.slice(0, searchLimits.maxFailures)
  const { bottleneck, overload, otherCores } = nearest.find((step) => step.bottleneck) ?? failed[0]
  const symptoms: Record<string, string> = { backlog: 'a growing backlog', unconfirmed: 'failed publishes' }
  const symptom = symptoms[overload ?? ''] ?? `a p99 of ${maxP99} ms`
  const lossCause = isEphemeral(workload) ? 'dropped messages' : 'retention'
  const limit = overload === 'evicted' ? lossCause : (bottleneck ?? symptom)
  const where = rate === 'search' ? '' : `at a target of ${formatFigure(failed[0].rate)}/s, `
  const others = otherCores > 0 ? `, and other programs were using ${otherCores.toFixed(1)} cores` : ''
  return `; ${where}the limit was ${limit}${others}`
}

/**
 * The column widths of the table of load steps. They are fixed, because each row is printed as soon as it is measured.
 */
const stepWidths = [8, 11, 7, 7, 7, 11, 8]

const alignStep = (cells: readonly string[]): string =>
  cells.map((cell, i) => (i < stepWidths.length ? cell.padStart(stepWidths[i] ?? 0) : ` ${cell}`)).join(' ')

export const formatHeader = (settings: Settings): string => bold(alignStep(listTitles(settings).map(toHeader)))

/** Returns one line of the table of steps. A failed step is red. */
export const formatRow = (cells: readonly string[]): string => {
  const line = alignStep(cells)
  return isFailedRow(cells) ? red(line) : line
}

/**
 * Returns the final terminal output of a benchmark, ending with a one-sentence summary. It has a table only for the
 * medians of repeated runs, because each individual measurement was already printed when it finished.
 */
export const formatResult = (result: ComparedResult, report: BenchReport): string => {
  const medians = result.runs.length > 1 ? tabulateResult(result).slice(1).map(formatRow) : []
  return joinBlocks(
    [bold(`Result of ${describeTitle(result.settings)}`)],
    describeSetup(result.settings, report).map(([name, text]) => wrapLine(`${name}: ${text}`)),
    medians.length > 0 ? [formatHeader(result.settings), ...medians] : [],
    ...[tabulateNodes(result), tabulateComparisons(result)].map(([head = [], ...rows]) => formatTable(head, rows)),
    listNotes(result).map(wrapLine),
    [bold(wrapLine(summarize(result)))],
  ).join('\n')
}
