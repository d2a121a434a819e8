// Python's stream reader runs the same table of cases as JavaScript's, in test/unit/sdk/streams/format.test.ts.
import { test } from 'tap'
import { fromRoot } from '../../support/paths.js'
import { readerCases, readerCasesFile } from '../../support/reader-cases.js'
import { pythons, run, source } from './python.js'

test("Python's stream reader yields the text and the outcome of every shared case", async (t) => {
  const args = ['-B', fromRoot('test/interop/python/reader_cases.py'), fromRoot(readerCasesFile)]
  const { stdout } = await run(pythons.current(), args, { env: { ...process.env, PYTHONPATH: source } })
  const lines = stdout.trim().split('\n')
  t.equal(lines.length, readerCases.length, 'each case has a result')
  for (const [index, { title, text, outcome, cause = '' }] of readerCases.entries()) {
    const { message, ...result } = JSON.parse(lines[index] ?? '{}')
    t.strictSame(result, { text, outcome }, title)
    t.ok(message.includes(cause), `${title}: the error names its cause`)
  }
})
