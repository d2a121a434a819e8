// The bridge to Tryton's database depends on an optional package.
import { test } from 'tap'
import { loadPg } from '../../../../../src/server/runtime/postgres.js'

test('without the package pg, the error says what to install', async (t) => {
  const missing = (): Promise<never> => Promise.reject(new Error('Cannot find package'))
  await t.rejects(loadPg(missing), { code: 'bad_option', message: /npm install pg", with --global if/ })
})
