// Python's `sign_token` runs the same table of cases as `signToken`, in test/unit/sdk/token/sign.test.ts.
import { test } from 'tap'
import { fromRoot } from '../../support/paths.js'
import { checkSignCase, signCasesFile, signTable } from '../../support/sign-cases.js'
import { pythons, run, source } from './python.js'

test('sign_token gives the token or the error of every shared case', async (t) => {
  const args = ['-B', fromRoot('test/interop/python/sign_cases.py'), fromRoot(signCasesFile)]
  const { stdout } = await run(pythons.current(), args, { env: { PYTHONPATH: source } })
  const results = JSON.parse(stdout)
  for (const [index, each] of signTable.cases.entries()) checkSignCase(t, each, results[index])
})
