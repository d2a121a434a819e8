import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { chartOf, type Make } from '../src/admin/page/chart.js'
import { countOf, duration, short, whole } from '../src/admin/page/format.js'
import { about, columns, doubts, isClean, latencyOf, type Machine, runsByTitle, titleOf } from './report.js'
import type { Moment, Result } from './run.js'

/** Markup, as opposed to text that must be escaped. */
interface Html {
  readonly html: string
}

const escaped = (text: string): string => text.replace(/[&<>"]/g, (char) => `&#${char.charCodeAt(0)};`)

const el: Make<Html> = (name, attributes, ...children) => {
  const list = Object.entries(attributes).map(([key, value]) => ` ${key}="${escaped(String(value))}"`)
  const content = children.map((child) => (typeof child === 'string' ? escaped(child) : child.html))
  return { html: `<${name}${list.join('')}>${content.join('')}</${name}>` }
}

/** Reads a file of the status page. It is found from the root of the package, because this module is also bundled. */
const pageFile = (name: string): string =>
  readFileSync(join(createRequire(import.meta.url).resolve('carillon/package.json'), '../dist/page', name), 'utf8')

const microseconds = (value: number | undefined): string => (value === undefined ? '–' : `${short(value)} µs`)

const charts = [
  { title: 'Published per second', format: short, of: ({ published }: Moment) => published },
  { title: 'Delivered per second', format: short, of: ({ delivered }: Moment) => delivered },
  { title: 'Latency, p99', format: duration, of: ({ times }: Moment) => times?.p99 },
  { title: 'CPU per message', format: microseconds, of: ({ cpuPerMessage }: Moment) => cpuPerMessage },
]

const section = (result: Result): Html => {
  const { workload, nodes, subscribers, channels, publishers, size, rate, seconds, moments } = result
  const pace = rate > 0 ? `, ${whole(rate)} per second` : ', sent back to back'
  const who = [countOf(subscribers, 'subscriber'), countOf(channels, 'channel'), countOf(publishers, 'publisher')]
  const load = `${who.join(', ')}; messages of ${size} bytes${publishers > 0 ? pace : ''}`
  const times = ['0', duration(seconds * 500), duration(seconds * 1000)]
  const cards = charts.map(({ of, ...chart }) => {
    const dots = moments.map((moment) => ({ x: moment.seconds / seconds, value: of(moment) }))
    return chartOf(el, { ...chart, value: of({ ...result, times: latencyOf(result) }), dots, times })
  })
  const head = el('div', { class: 'row' }, el('h2', {}, titleOf(workload, nodes)), el('p', { class: 'hint' }, load))
  return el('section', { class: 'run' }, head, el('div', { class: 'charts' }, ...cards))
}

const explanation =
  'Latency is the time from the planned sending of a message to its delivery: half of the messages are faster than ' +
  'p50, and 99 % than p99. CPU is the time that all nodes spend on one delivery, and MiB is their memory. Without ' +
  'subscribers, latency and CPU are those of a publish. Repeated runs show their median.'

const summary = (results: readonly Result[], on: Machine): Html => {
  const rows = [...runsByTitle(results)].map(([title, runs]) => {
    const cells = Object.entries(columns).map(([name, textOf]) => el('td', { 'data-title': name }, textOf(runs)))
    return el('tr', {}, el('th', {}, title), ...cells)
  })
  const titles = el('tr', {}, ...['workload', ...Object.keys(columns)].map((title) => el('th', {}, title)))
  return el(
    'section',
    { class: 'card run' },
    el('div', { class: 'row' }, el('h2', {}, 'Benchmark'), el('p', { class: 'hint' }, about(on))),
    el('table', { class: 'stacked' }, el('thead', {}, titles), el('tbody', {}, ...rows)),
    ...doubts(results).map((text) => el('p', { class: 'warn' }, text)),
    el('p', { class: 'hint' }, explanation),
  )
}

/** Returns the report of a benchmark: one HTML page without external files, in the style of the status page. */
export const pageOf = (results: readonly Result[], on: Machine): string => {
  const [logo] = /<h1>.*<\/h1>/.exec(pageFile('page.html')) ?? []
  const failed = results.filter((result) => !isClean(result)).length
  const verdict =
    failed > 0
      ? el('p', { id: 'sentence', class: 'bad' }, `${failed} of ${countOf(results.length, 'run')} failed the check.`)
      : el('p', { id: 'sentence', class: 'good' }, 'No message was lost, repeated or out of order.')
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Carillon benchmark</title>
<style>${pageFile('page.css')}</style>
<header>${logo}${verdict.html}</header>
${el('main', {}, summary(results, on), ...results.map(section)).html}
</html>
`
}
