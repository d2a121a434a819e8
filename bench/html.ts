// The report of a benchmark as one HTML page without external files, in the style of the status page.

import { readFileSync } from 'node:fs'
import { type Attributes, chooseAxisMax, type Dot, drawPaths } from '../src/server/admin/page/chart.js'
import { duration, whole } from '../src/server/admin/page/format.js'
import { resolveInDist } from '../src/server/runtime/package-files.js'
import { upTo } from './plan.js'
import {
  type ComparedResult,
  describeSetup,
  describeTitle,
  isFailedRow,
  listNotes,
  summarize,
  summarizeComparisons,
  type Table,
  tabulateComparisons,
  tabulateNodes,
  tabulateResult,
} from './report.js'
import { type BenchReport, type BenchResult, findHeadline, findTypical, hasCrash, hasFailed } from './result.js'
import { isFaulty, type Step } from './run.js'

/** Renders the HTML report with all results. */
export const renderPage = (results: readonly ComparedResult[], report: BenchReport): string => {
  const [logo] = /<h1>.*<\/h1>/.exec(readPageFile('page.html')) ?? []
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Carillon benchmark</title>
<style>${readPageFile('report.css')}</style>
<header>${logo}<p class="hint">Benchmark</p></header>
${el('main', {}, ...results.map((result) => renderResult(result, report)), el('p', { class: 'hint' }, legend)).html}
</html>
`
}

const legend =
  'Latency is measured from the time a message was scheduled to be sent. CPU and RAM are totals for all nodes. With ' +
  'repeated runs, tables show the median ± half the range, comparisons use geometric means, and charts show the median run.'

/** Markup, as opposed to text that must be escaped. */
interface Html {
  readonly html: string
}

const escapeText = (text: string): string => text.replace(/[&<>"]/g, (char) => `&#${char.charCodeAt(0)};`)

/** Creates an element. Children that are strings become text. */
const el = (name: string, attributes: Attributes, ...children: readonly (Html | string)[]): Html => {
  const list = Object.entries(attributes).map(([key, value]) => ` ${key}="${escapeText(String(value))}"`)
  const content = children.map((child) => (typeof child === 'string' ? escapeText(child) : child.html))
  return { html: `<${name}${list.join('')}>${content.join('')}</${name}>` }
}

/** Reads a file that the build has put into `dist/page`. */
const readPageFile = (name: string): string => readFileSync(resolveInDist(`page/${name}`), 'utf8')

/** Renders the section for one benchmark result: its summary, notes, charts, tables and setup. */
const renderResult = (result: ComparedResult, report: BenchReport): Html => {
  const isWorse = summarizeComparisons(result) === 'slower' || summarizeComparisons(result) === 'too noisy to compare'
  const isInvalid = hasCrash(result) || result.runs.some(({ faults }) => isFaulty(faults))
  const isFailure = isInvalid || hasFailed(findTypical(result))
  const setup = describeSetup(result.settings, report).map(([name, text = '']) =>
    el('p', {}, el('b', {}, `${name}: `), text),
  )
  return el(
    'section',
    {},
    el('p', { class: 'hint' }, describeTitle(result.settings)),
    el('h2', { class: isFailure ? 'bad' : '' }, summarize(result).replace(/ ([\d.,]+) ms/g, '\u00a0$1\u00a0ms')),
    el('p', { class: isWorse || isInvalid ? 'bad' : '' }, listNotes(result).toReversed().join(' ')),
    el('div', { class: 'charts' }, ...listCharts(result).flatMap(renderChart)),
    ...renderTable('Comparison with the baseline', tabulateComparisons(result)),
    ...renderTable('Load per node', tabulateNodes(result)),
    ...renderTable('Steps', tabulateResult(result)),
    el('div', { class: 'card' }, ...setup),
  )
}

/** Renders a table as a card with a title. Returns an empty list if the table has only its header row. */
const renderTable = (title: string, [titles = [], ...rows]: Table): readonly Html[] => {
  if (rows.length === 0) return []
  const head = el('tr', {}, ...titles.map((text) => el('th', {}, text)))
  const renderCell = (text: string, i: number): Html => el('td', { 'data-title': titles[i] }, text)
  const body = rows.map((row) => {
    const attributes = isFailedRow(row) ? { class: 'bad' } : {}
    return el('tr', attributes, ...row.map(renderCell))
  })
  const table = el('table', { class: 'stacked' }, el('thead', {}, head), el('tbody', {}, ...body))
  return [el('div', { class: 'card' }, el('h3', {}, title), table)]
}

/** A chart of latencies, on a logarithmic scale. */
interface ReportChart {
  readonly title: string
  /** Evenly spaced labels of the horizontal axis. */
  readonly labels: readonly string[]
  readonly lines: readonly ChartLine[]
  /** The horizontal position, from 0 to 1, of the vertical line that marks when a node was killed. */
  readonly killX?: number | undefined
}

interface ChartLine {
  readonly name: string
  /** The name of a CSS class in report.css. */
  readonly style: string
  readonly dots: readonly Dot[]
}

/** Converts values to dots that are evenly spaced across a chart. A value of 0 counts as missing. */
const spaceEvenly = (values: readonly (number | undefined)[]): readonly Dot[] =>
  values.map((value, i) => ({ x: i / (values.length - 1), value: value || undefined }))

/**
 * Returns the load steps of a result's median run, without the step in which a node was killed. If a rate was measured
 * several times, only the step with the lowest p99 latency is returned.
 */
const listBestSteps = (result: BenchResult | undefined): readonly Step[] => {
  const steps = result ? findTypical(result).steps.filter(({ killMs }) => !killMs) : []
  const worstFirst = steps.toSorted((a, b) => (b.latency?.p99 ?? 0) - (a.latency?.p99 ?? 0))
  // In the map, a later (better) step replaces an earlier step with the same rate.
  return [...new Map(worstFirst.map((step) => [step.rate, step])).values()]
}

/** Returns the chart of p50 and p99 latency by rate. `rates` holds all rates of the result and its baseline. */
const createRateChart = (result: ComparedResult, rates: readonly number[]): ReportChart => {
  const { baseline, settings } = result
  const maxRate = chooseAxisMax(Math.max(...rates))
  const latencyDots = (source: BenchResult | undefined, name: 'p50' | 'p99'): readonly Dot[] =>
    listBestSteps(source)
      .map(({ rate, latency }) => ({ x: rate / maxRate, value: latency?.[name] }))
      .toSorted((a, b) => a.x - b.x)
  return {
    title: 'Latency by rate',
    labels: [0, 0.5, 1].map((share) => `${whole(maxRate * share)}/s`),
    lines: [
      { name: 'p50', style: 'median', dots: latencyDots(result, 'p50') },
      { name: 'p99', style: '', dots: latencyDots(result, 'p99') },
      { name: 'baseline p99', style: 'baseline', dots: latencyDots(baseline, 'p99') },
      { name: 'p99 limit', style: 'limit', dots: spaceEvenly([settings.maxP99, settings.maxP99]) },
    ],
  }
}

/** Returns the chart of the latency percentiles in the load step that summarizes the result, and in the baseline's. */
const createDistributionChart = (result: ComparedResult): ReportChart => {
  const headline = findHeadline(result)
  const baselineHeadline = result.baseline && findHeadline(result.baseline)
  const percentileDots = (step: Step | undefined): readonly Dot[] => spaceEvenly(Object.values(step?.latency ?? {}))
  return {
    title: `Latency distribution at ${whole(headline?.rate ?? 0)}/s`,
    labels: Object.keys(headline?.latency ?? {}).filter((_, i) => i % 2 === 0),
    lines: [
      { name: 'now', style: '', dots: percentileDots(headline) },
      {
        name: `baseline at ${whole(baselineHeadline?.rate ?? 0)}/s`,
        style: 'baseline',
        dots: percentileDots(baselineHeadline),
      },
    ],
  }
}

/**
 * Returns the chart of the maximum latency over time. It shows the load step in which a node was killed, or else the
 * step that summarizes the result.
 */
const createTimeChart = (result: ComparedResult): ReportChart => {
  const stepSeconds = result.settings.duration
  const step = findTypical(result).steps.find(({ killMs }) => killMs) ?? findHeadline(result)
  return {
    title: `Maximum latency over time at ${whole(step?.rate ?? 0)}/s`,
    labels: [0, 0.5, 1].map((share) => duration(stepSeconds * (share * 1000))),
    lines: [{ name: '', style: '', dots: spaceEvenly(step?.course ?? []) }],
    killX: step?.killMs && Math.min(1, step.killMs / 1000 / stepSeconds),
  }
}

/** Returns the charts of a result. The chart of latency by rate is included only if several rates were measured. */
const listCharts = (result: ComparedResult): readonly ReportChart[] => {
  const rates = [result, result.baseline].flatMap(listBestSteps).map(({ rate }) => rate)
  const charts = [createDistributionChart(result), createTimeChart(result)]
  const hasSeveralRates = new Set(rates).size > 1
  return hasSeveralRates ? [createRateChart(result, rates), ...charts] : charts
}

/** Renders a chart. Returns an empty list if there is no data. */
const renderChart = ({ title, labels, lines: all, killX }: ReportChart): readonly Html[] => {
  const lines = all.filter(({ dots }) => dots.some(({ value }) => value))
  const powers = lines.flatMap(({ dots }) => dots.flatMap(({ value }) => (value ? Math.log10(value) : [])))
  if (powers.length === 0) return []

  // The vertical axis covers whole powers of ten.
  const bottom = Math.floor(Math.min(...powers))
  const decades = Math.floor(Math.max(...powers)) + 1 - bottom
  const paths = lines.map(({ style, dots }) => {
    const scaled = dots.flatMap(({ x, value }) => (value ? { x, value: Math.log10(value) - bottom } : []))
    return el('path', { class: `line ${style}`, d: drawPaths(scaled, decades).line })
  })

  const levels = upTo(decades + 1)
  const grid = el('path', { class: 'grid', d: levels.map((i) => `M0 ${(100 * i) / decades}H100`).join('') })
  const axis = (name: string, texts: readonly string[]): Html =>
    el('div', { class: name }, ...texts.map((text) => el('span', {}, text)))
  const keys = lines.flatMap(({ name, style }) => (lines.length > 1 ? el('span', { class: `key ${style}` }, name) : []))
  if (killX) {
    paths.push(el('path', { class: 'line limit', d: `M${(100 * killX).toFixed(1)} 0V100` }))
    keys.push(el('span', { class: 'key limit' }, 'node killed'))
  }

  const scale = levels.map((i) => duration(10 ** (bottom + decades - i)))
  const frame = { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': title }
  const caption = el('figcaption', { class: 'row' }, el('h3', {}, title), ...keys)
  const parts = [caption, axis('scale', scale), el('svg', frame, grid, ...paths), axis('times', labels)]
  return [el('figure', { class: 'card chart' }, ...parts)]
}
