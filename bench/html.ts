import { frame, plot } from '../src/admin/page/plot.js'
import { about, cellsOf, doubts, head, type Machine, titleOf } from './report.js'
import type { Moment, Result } from './run.js'

const escaped = (text: string): string => text.replace(/[&<>"]/g, (char) => `&#${char.charCodeAt(0)};`)

const style = `
:root{color-scheme:light dark}
body{font:15px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem}
table{border-collapse:collapse;width:100%;font-variant-numeric:tabular-nums}
th,td{text-align:right;padding:.3rem .6rem;border-bottom:1px solid #8884}
th:first-child,td:first-child,td:last-child,th:last-child{text-align:left}
figure{margin:1.5rem 0;display:inline-block;width:48%;min-width:20rem}
svg{width:100%;height:auto;margin-top:.6rem;overflow:visible}
svg text{font-size:11px;fill:currentColor;text-anchor:end}
svg line{stroke:#8888}
svg path{fill:none;stroke:currentColor;stroke-width:1.5}
.c0{color:#2a78d6}
.c1{color:#e0812b}
.c2{color:#8a56c2}
.bad{color:#c22}`

const row = (cells: readonly string[], tag: 'td' | 'th'): string =>
  `<tr>${cells.map((cell) => `<${tag}>${escaped(cell)}</${tag}>`).join('')}</tr>`

const counted = (count: number, name: string): string =>
  `${count.toLocaleString('en-US')} ${name}${count === 1 ? '' : 's'}`

const chartWidth = 440

const compact = (value: number): string =>
  value.toLocaleString('en', { notation: 'compact', maximumSignificantDigits: 3 })

type Lines = { readonly [name: string]: (moment: Moment) => number | undefined }

const charts: { readonly [title: string]: Lines } = {
  'Messages a second': { delivered: ({ delivered }) => delivered, published: ({ published }) => published },
  'Latency in ms': { p50: ({ times }) => times?.p50, p99: ({ times }) => times?.p99, max: ({ times }) => times?.max },
  'CPU time of all nodes in µs a message': { CPU: ({ cpuPerMessage }) => cpuPerMessage },
}

const chart = (title: string, lines: Lines, { moments, seconds }: Result): string => {
  const curves = Object.values(lines).map((valueAt, i) => ({
    className: `c${i}`,
    dots: moments.flatMap((moment) => {
      const value = valueAt(moment)
      return value === undefined ? [] : [{ x: moment.seconds / seconds, value, isConnected: true }]
    }),
  }))
  const shapes = plot(curves, chartWidth, { scale: 'linear', tick: compact }).map(({ tag, attributes, text = '' }) => {
    const list = Object.entries(attributes).map(([name, value]) => ` ${name}="${value}"`)
    return `<${tag}${list.join('')}>${text}</${tag}>`
  })
  const names = Object.keys(lines).map((name, i) => `<b class="c${i}">${name}</b>`)
  return `<figure><figcaption>${title}: ${names.join(', ')}</figcaption>
<svg viewBox="0 0 ${chartWidth} ${frame.height}" role="img" aria-label="${title}">${shapes.join('')}</svg></figure>`
}

const section = (result: Result): string => {
  const { workload, nodes, subscribers, channels, publishers, size, rate, seconds } = result
  const load = rate > 0 ? `${counted(rate, 'message')} a second` : 'each as soon as the one before it has arrived'
  const what = [counted(subscribers, 'subscriber'), counted(channels, 'channel'), counted(publishers, 'publisher')]
  const figures = Object.entries(charts).map(([title, lines]) => chart(title, lines, result))
  return `<h2>${escaped(titleOf(workload, nodes))}</h2>
<p>${what.join(', ')}, ${size} bytes${publishers > 0 ? `, ${load}` : ''}. The charts span ${seconds.toFixed(1)} s.</p>
${figures.join('\n')}`
}

/** Returns the report of a benchmark: one HTML page without external files. */
export const pageOf = (results: readonly Result[], on: Machine): string => {
  const warnings = doubts(results).map((text) => `<p class="bad">${escaped(text)}</p>`)
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Carillon benchmark</title><style>${style}</style>
<h1>Carillon benchmark</h1>
<p>${escaped(about(on))}</p>
<table>${row(head, 'th')}${results.map((result) => row(cellsOf(result), 'td')).join('')}</table>
<p>Latency is the time from the planned sending of a message to its delivery, or to its acknowledgement if nobody
subscribes. CPU is that of all nodes, in microseconds for each delivery (each publish, if nobody subscribes), and of the
busiest of several. Wire is what nodes send to each other for a message, in bytes for each receiving node. Clients are
the open connections that each node counts.</p>
${warnings.join('\n')}
${results.map(section).join('\n')}</html>
`
}
