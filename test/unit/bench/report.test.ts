// What a benchmark says about given measurements: its sentence, its comparison with a baseline, and its page.
import { test } from 'tap'
import { compareResults, findBaseline } from '../../../bench/baseline.js'
import { renderPage } from '../../../bench/html.js'
import { createFaultCounts } from '../../../bench/message.js'
import type { OverloadResult } from '../../../bench/overload.js'
import type { Settings } from '../../../bench/plan.js'
import {
  type ComparedResult,
  describeCheck,
  formatResult,
  listNotes,
  summarize,
  summarizeComparisons,
} from '../../../bench/report.js'
import { type BenchReport, type BenchResult, readMachine, reportFormat } from '../../../bench/result.js'
import type { Run, Step } from '../../../bench/run.js'

const settings: Settings = {
  ...{ workload: 'app', server: [], nodes: 3, observers: 0, workers: 0, tenant: 'bench', transport: 'ws' },
  ...{ tokens: true, keys: false, subscribers: 1000, channels: 1000, publishers: 3, through: 3, size: 200 },
  ...{ rate: 'search', maxP99: 50, duration: 3, warmup: 5, generators: 1, kill: false },
}

const latency = { p50: 5, p75: 6, p90: 8, p95: 10, p99: 30, 'p99.5': 35, 'p99.9': 40, 'p99.99': 44, max: 45 }

const createStep = (rate: number, more: Partial<Step> = {}): Step => ({
  ...{ rate, published: rate, throughput: rate, latency, acknowledgement: latency, course: [10, 45, 0, 12] },
  ...{ cpuPerMessage: 50, memoryMiB: 400, generatorShare: 0.3, overload: undefined, bottleneck: undefined },
  nodes: [
    {
      version: '1.2.3+abcdef0',
      url: 'http://127.0.0.1:7400',
      subscribers: 1000,
      published: rate,
      delivered: rate,
      cores: 1,
      memoryMiB: 9,
    },
  ],
  otherCores: 0,
  wasCapped: false,
  replicas: [3],
  killMs: undefined,
  ...more,
})

const createRun = (steps: readonly Step[], more: Partial<Run> = {}): Run => ({
  ...{ steps, checked: 1000, unchecked: 0, faults: createFaultCounts(), died: [] },
  ...more,
})

/** A search with one run for each of these highest rates. */
const createSearch = (rates: readonly number[], cpuPerMessage = 50): BenchResult => ({
  settings,
  runs: rates.map((rate) => {
    const tooHigh = createStep(rate * 2, { overload: 'backlog', bottleneck: "this machine's 2 cores" })
    return createRun([createStep(rate / 2), tooHigh, createStep(rate, { cpuPerMessage })])
  }),
})

const compare = (result: BenchResult, baseline: BenchResult): ComparedResult => ({
  ...result,
  baseline,
  comparisons: compareResults(result, baseline),
})

const baseline = createSearch([19_000, 20_000, 21_000])
const report: BenchReport = { format: reportFormat, machine: readMachine(), variables: [], results: [baseline] }

test('the summary states the rate, the latency and the bottleneck', (t) => {
  t.equal(
    summarize(baseline),
    "3 nodes delivered 20,000 messages per second at p50 5 ms and p99 30 ms; the limit was this machine's 2 cores.",
  )
  const tooSlow = createRun([createStep(31, { overload: 'p99 too high' })])
  t.match(summarize({ settings, runs: [tooSlow] }), /^Every step failed \(p99 too high\)/)
  const given = (steps: readonly Step[]): string =>
    summarize({ settings: { ...settings, rate: steps.map(({ rate }) => rate) }, runs: [createRun(steps)] })
  t.match(given([createStep(100)]), /100 messages per second at p50 5 ms and p99 30 ms\.$/, 'no limit was reached')
  t.match(given([createStep(100), createStep(900, { overload: 'backlog' })]), /100 messages.*900.*growing backlog/)
  t.end()
})

test('the workload connect counts users, not messages', (t) => {
  const text = formatResult(compare({ ...baseline, settings: { ...settings, workload: 'connect' } }, baseline), report)
  t.match(text, /TARGET\/S +USERS\/S/)
  t.notMatch(text, /messages\/s/i)
  t.end()
})

test('a change counts only beyond the spread of both results', (t) => {
  const verdict = (rates: readonly number[], cpu?: number): string =>
    summarizeComparisons(compare(createSearch(rates, cpu), baseline))
  t.equal(verdict([15_000, 15_500, 16_000]), 'slower')
  t.equal(verdict([24_000, 25_000, 26_000]), 'faster')
  t.equal(verdict([0, 0, 0]), 'slower')
  t.equal(verdict([18_500, 18_500, 18_500]), 'within the noise', 'runs that agree by chance prove no precision')
  t.equal(verdict([10_000, 15_500, 21_000]), 'too noisy to compare', 'runs that disagree prove nothing')
  t.equal(verdict([24_000, 25_000, 26_000], 70), 'slower', 'one figure that is worse decides')
  t.end()
})

/** A result at a given rate, with one run for each of these steps. */
const createGiven = (...steps: readonly Partial<Step>[]): ComparedResult => ({
  settings: { ...settings, rate: [100] },
  runs: steps.map((step) => createRun([createStep(100, step)])),
  baseline: undefined,
  comparisons: [],
})

test('if every step has failed, the headline says so, and the page colours it and the failed steps', (t) => {
  const failed = createGiven({ overload: 'backlog' })
  t.match(formatResult(failed, report), /\n\nEvery step failed \(backlog\)\. [^\n]*\n[^\n]*$/)
  t.match(renderPage([failed], report), /<h2 class="bad">Every step failed.*<tr class="bad">.*backlog/)
  const mostly = createGiven({}, { overload: 'backlog' }, { overload: 'backlog' })
  t.match(summarize(mostly), /^Every step of the median run failed/)
  const search = renderPage([{ ...createGiven(), ...createSearch([1000]) }], report)
  t.strictSame(search.match(/<\w+ class="bad">/g), ['<tr class="bad">'])
  for (const good of [createGiven({}, {}), createGiven({ killMs: 1500 })])
    t.notMatch(renderPage([good], report), /class="bad"|step failed/)
  t.end()
})

test('the result repeats no steps that were printed during the run', (t) => {
  t.notMatch(formatResult(createGiven({}), report), 'TARGET/S')
  t.match(formatResult(createGiven({}, {}), report), /TARGET\/S.*over 2 runs/s, 'the medians are new')
  t.end()
})

test('a wide spread does not let a regression through', (t) => {
  const withP50 = (values: readonly number[]) => createGiven(...values.map((p50) => ({ latency: { ...latency, p50 } })))
  const verdict = (now: readonly number[], before = [15, 16, 17], threshold = 10): string =>
    summarizeComparisons({ ...withP50(now), comparisons: compareResults(withP50(now), withP50(before), threshold) })
  t.equal(verdict([116, 304, 916]), 'slower')
  t.equal(verdict([24, 32, 4000]), 'slower', 'every run is far worse')
  t.equal(verdict([32, 66], [17, 24]), 'too noisy to compare', 'two runs often lie apart by chance')
  t.equal(verdict([15, 16, 17], [24, 32, 4000]), 'too noisy to compare', 'a disturbed baseline proves no gain')
  t.equal(verdict([20, 20.5, 21]), 'slower', 'a small change shows if the runs agree')
  t.equal(verdict([17.5, 18, 20]), 'within the noise', 'every run is a little worse in one of twenty comparisons')
  t.equal(verdict([19, 19, 19], [16, 16, 16]), 'within the noise', 'a machine drifts by this much')
  t.equal(verdict(Array(10).fill(18), Array(10).fill(16)), 'slower', 'more runs show a smaller change')
  t.equal(verdict(Array(50).fill(17), Array(50).fill(16)), 'within the noise')
  t.equal(verdict([16, 16, 200]), 'too noisy to compare', 'one very bad run')
  t.equal(verdict([15, 16, 17], [5, 16, 50]), 'too noisy to compare', 'a noisy baseline')
  t.equal(verdict([15, 16, 17], [5, 16, 50], 500), 'within the noise', 'the noise hides nothing above the threshold')
  const idle = createGiven({ cpuPerMessage: 0 }, { cpuPerMessage: 0 })
  t.notMatch(formatResult(compare(idle, idle), report), /NaN/)
  t.end()
})

test('the report says what was observed besides the figures', (t) => {
  const notes = (step: Partial<Step>): string => listNotes(createGiven(step)).join(' ')
  t.notMatch(notes({}), /busy|throttled|crashed|kill/)
  t.match(notes({}), "The load generator used 30% of the benchmark's CPU time.")
  t.match(notes({}), 'confirmed 3 replicas of each message')
  t.match(notes({ replicas: [3, 2] }), 'confirmed 2 to 3 replicas')
  t.notMatch(notes({ replicas: [] }), 'confirmed')
  t.match(summarize(createGiven({ replicas: [1] })), /, with 1 replica\.$/)
  t.match(notes({ otherCores: 1.5 }), 'other programs used up to 1.5 cores')
  t.end()
})

test('a kill is not blamed for earlier pauses, and the chart marks it', (t) => {
  // Each value covers 500 ms. The messages of the third were planned before the kill, but arrived after it.
  const killed = createGiven({ killMs: 1800, course: [700, 10, 400, 300, 10, 10] })
  t.match(listNotes(killed).join(' '), '700 ms before the kill, and 400 ms after it')
  t.match(listNotes(createGiven({ killMs: 1800, course: [5000, 4000] })).join(' '), 'unknown before the kill')
  t.match(renderPage([killed], report), /node killed<\/span>.*d="M60.0 0V100"/)
  t.notMatch(renderPage([createGiven({})], report), 'node killed')
  t.end()
})

test('the report says how long the subscribers of a killed node needed to come back', (t) => {
  const notes = (disconnected: number, longestMs: number): string =>
    listNotes(createGiven({ killMs: 1500, reconnects: { disconnected, medianMs: 120, longestMs } })).join(' ')
  t.match(notes(333, 1400), 'disconnected 333 subscribers. Time to resubscribe: median 120 ms, longest 1,400 ms')
  t.match(notes(333, Number.POSITIVE_INFINITY), 'longest unknown (not reconnected)')
  t.notMatch(notes(0, 0), 'disconnected')
  t.end()
})

test('terminal and page say what an overload really offered, and whether the nodes recovered', (t) => {
  const rates = { capacity: 100, rate: 300, offered: 300, sent: 120, goodput: 90, goodputShare: 0.9 }
  const overload = { ...rates, skipped: 0, rejected: 4200, unknown: 1, shed: 7, seconds: 20, recoveryMs: 1500 }
  const render = (more: Partial<OverloadResult>): readonly string[] => {
    const result = { ...createGiven(), runs: [createRun([createStep(100)], { overload: { ...overload, ...more } })] }
    return [formatResult(result, report).replace(/\s+/g, ' '), renderPage([result], report)]
  }
  for (const text of render({})) {
    t.match(text, 'offered 300/s (300%), sent to the nodes 120/s (120%). The goodput was 90/s (90%).')
    t.match(text, /not sent: 0, rejected: 4,200, with unknown outcome: 1\. .* shed 7 requests\. Recovery took 1.50 s/)
    t.notMatch(text, 'generator could not offer')
  }
  for (const text of [{ skipped: 1 }, { offered: 250 }].flatMap(render)) t.match(text, 'generator could not offer')
  for (const text of render({ recoveryMs: null })) t.match(text, 'The nodes did not recover')
  t.end()
})

test('a baseline with other settings or without a spread is refused', (t) => {
  t.equal(findBaseline(report, settings), baseline)
  t.throws(() => findBaseline(report, { ...settings, maxP99: 20, transport: 'sse' }), {
    exitCode: 2,
    message: /transport was ws and is sse; max-p99 was 50 and is 20/,
  })
  t.throws(() => findBaseline(report, { ...settings, overload: 3 }), { message: /overload was none and is 3/ })
  t.throws(() => findBaseline({ ...report, results: [createSearch([1000])] }, settings), { message: /only one run/ })
  t.end()
})

test('the check claims nothing about messages that nobody read', (t) => {
  const check = (more: Partial<Run>): string => describeCheck({ settings, runs: [createRun([], more)] })
  t.equal(check({}), 'Checked 1,000 messages: none lost, duplicated or out of order.')
  t.equal(check({ checked: 0, unchecked: 379 }), 'No messages were received, so message loss was not checked.')
  t.match(check({ unchecked: 5 }), /5 messages had no subscriber/)
  t.match(check({ faults: { ...createFaultCounts(), evicted: 7 } }), /none lost silently.* gaps for 7 evicted/)
  t.end()
})

test('terminal and page name every setting, the spread and the baseline', (t) => {
  const result = compare(createSearch([1_500_000, 1_550_000, 1_600_000]), baseline)
  const [text, page] = [formatResult(result, report), renderPage([result], report)]
  t.notMatch(text, /.{81}/)
  for (const output of [text, page]) {
    for (const part of [
      '3 started for this benchmark',
      'transport ws',
      '3 connected to 3 nodes',
      '1.2.3+abcdef0',
      'p99 limit 50 ms',
      '0 workers each',
      '±3%',
      'faster than',
    ])
      t.match(output, part)
  }
  t.match(page, /<h2[^>]*>3 nodes delivered.*Latency by rate.*baseline p99.*Latency distribution.*>max</s)
  t.notMatch(page, /(src|href)=|NaN|undefined/)
  t.end()
})

test('the page leaves out charts without data', (t) => {
  const steps = [createStep(100, { course: [0, 0, 0] })]
  const result = {
    settings: { ...settings, rate: [100] },
    runs: [createRun(steps)],
    baseline: undefined,
    comparisons: [],
  }
  t.equal(renderPage([result], report).match(/<figure/g)?.length, 1)
  t.end()
})
