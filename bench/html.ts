import { chart, type Line } from './chart.js'
import { about, type Machine } from './machine.js'
import { doubts, tableRows, titleOf } from './report.js'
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
svg text{font-size:11px;fill:currentColor}
svg line{stroke:#8888}
.bad{color:#c22}`

const row = (cells: readonly string[], tag: 'td' | 'th'): string =>
  `<tr>${cells.map((cell) => `<${tag}>${escaped(cell)}</${tag}>`).join('')}</tr>`

const counted = (count: number, name: string): string =>
  `${count.toLocaleString('en-US')} ${name}${count === 1 ? '' : 's'}`

const section = (result: Result): string => {
  const { workload, nodes, subscribers, channels, publishers, size, rate, moments } = result
  const load = rate > 0 ? `${counted(rate, 'message')} a second` : 'each as soon as the one before it has arrived'
  const line = (name: string, value: (moment: Moment) => number | undefined): Line => ({
    name,
    points: moments.flatMap((moment) => {
      const y = value(moment)
      return y === undefined ? [] : [{ x: moment.seconds, y }]
    }),
  })
  const lines = {
    'Messages a second': [line('delivered', (of) => of.delivered), line('published', (of) => of.published)],
    'Latency in ms': [
      line('p50', ({ times }) => times?.p50),
      line('p99', ({ times }) => times?.p99),
      line('max', ({ times }) => times?.max),
    ],
    'CPU time of all nodes in µs a message': [line('CPU', ({ cpuPerMessage }) => cpuPerMessage)],
  }
  const what = [counted(subscribers, 'subscriber'), counted(channels, 'channel'), counted(publishers, 'publisher')]
  return `<h2>${escaped(titleOf(workload, nodes))}</h2>
<p>${what.join(', ')}, ${size} bytes${publishers > 0 ? `, ${load}` : ''}.</p>
${Object.entries(lines)
  .map(([title, each]) => chart(title, each))
  .join('\n')}`
}

/** Returns one HTML page without external files. `body` is HTML. */
export const documentOf = (title: string, on: Machine, body: string): string => `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>${title}</title><style>${style}</style>
<h1>${title}</h1>
<p>${escaped(about(on))}</p>
${body}</html>
`

/** Returns the report of a benchmark. */
export const pageOf = (results: readonly Result[], on: Machine): string => {
  const [head = [], ...rows] = tableRows(results)
  const warnings = doubts(results).map((text) => `<p class="bad">${escaped(text)}</p>`)
  const body = `<table>${row(head, 'th')}${rows.map((cells) => row(cells, 'td')).join('')}</table>
<p>Latency is the time from the planned sending of a message to its delivery, or to its acknowledgement if nobody
subscribes. CPU is that of all nodes, in microseconds for each delivery (each publish, if nobody subscribes), and of the
busiest of several. Wire is what nodes send to each other for a message, in bytes for each receiving node.</p>
${warnings.join('\n')}
${results.map(section).join('\n')}`
  return documentOf('Carillon benchmark', on, body)
}
