// The table of errors is the one source for what a client may retry. The documents and the client library repeat it.
import { test } from 'tap'
import { parseErrorReply } from '../../../src/sdk/client/core/failure.js'
import { createErrorResponse } from '../../../src/server/http/errors.js'
import { type Code, errorRowOf, errorTable, refusalCodes } from '../../../src/shared/errors.js'
import { readText } from '../../support/paths.js'

/** `bad_option` is thrown when a node starts, and is never sent. */
const codes = (Object.keys(errorTable) as Code[]).filter((code) => code !== 'bad_option')

test('each refusal has a number of its own between nodes', (t) => {
  for (const [index, code] of refusalCodes.entries()) t.equal(errorTable[code].wire, index, code)
  t.end()
})

test('the client library retries exactly the temporary errors', (t) => {
  for (const code of codes) {
    const { status, body } = createErrorResponse(code, 'why')
    t.equal(parseErrorReply('/', { status, text: body }).isRefusal, !errorRowOf(code).retry, code)
  }
  t.end()
})

test('the reference gives the status of each error, and says whether to retry', (t) => {
  const rows = readText('docs/reference/http-api.md').matchAll(/^\| ([\d, ]+) \| (`.*`) \| (.*) \|$/gm)
  const table = [...rows].map(([, statuses = '', names = '', action = '']) => ({ statuses, names, action }))
  for (const code of codes) {
    const { status, retry = false } = errorRowOf(code)
    const row = table.find(({ statuses, names }) => statuses.includes(`${status}`) && names.includes(`\`${code}\``))
    t.equal(row?.action.startsWith('Retry'), retry, code)
  }
  t.end()
})
