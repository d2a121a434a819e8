// Keeps the references of metrics and log events equal to the code.
import { type Test, test } from 'tap'
import { parse } from 'yaml'
import { families } from '../../../../src/server/admin/metrics.js'
import { reportLevels } from '../../../../src/shared/report.js'
import { readText } from '../../../support/paths.js'
import { expectGenerated } from '../../../support/recorded.js'

/** Compares the rows of the table with which a document ends. */
const checkTable = (t: Test, path: string, rows: readonly (readonly unknown[])[]): void => {
  const [head] = readText(path).split(/(?<=--- \|\n)/)
  const text =
    head +
    rows
      .map((cells) => `| ${cells.join(' | ')} |\n`)
      .sort()
      .join('')
  expectGenerated(t, path, text)
}

const code = (text: unknown): string => `\`${text}\``

test('the reference lists every metric', (t) => {
  const rows = families.map((family) => {
    const labels = 'labels' in family ? family.labels?.map(code).join(', ') : ''
    return [code(family.name), family.type, labels, family.help.replace(/--[\w-]+/g, code)]
  })
  checkTable(t, 'docs/reference/metrics.md', rows)
  t.end()
})

test('the reference lists every log event', (t) => {
  const found = [...readText('src/shared/report.ts').matchAll(/\/\*\* (.*) \*\/\n +(\w+): '(\w+)'/g)]
  t.strictSame(
    found.map(([, , event]) => event),
    Object.keys(reportLevels),
    'each event has a comment of one line',
  )
  checkTable(
    t,
    'docs/reference/log-events.md',
    found.map(([, text, event, level]) => [code(event), level, text]),
  )
  t.end()
})

test('each alert links to its runbook, and names no job', (t) => {
  const path = 'docs/operations/troubleshooting.md'
  for (const { alert, expr, annotations } of parse(readText('docs/deploy/helm/files/alerts.yml')).groups[0].rules) {
    t.equal(annotations.runbook_url, `${path}#${alert.toLowerCase()}`)
    t.ok(readText(path).includes(`\n### ${alert}\n`), alert)
    t.notMatch(expr, 'job=')
  }
  t.end()
})
