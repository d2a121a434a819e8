import { test } from 'tap'
import { accessMutants, loadAccess } from './mutants.js'
import { simulateAccess } from './simulate.js'

const range = Array.from({ length: 20 }, (_, index) => index + 1)
// The seed of a mutant fails without that mutant's rule.
const seeds = new Set([...range, ...Object.values(accessMutants).map(({ seed }) => seed)])

test('a removed user gets nothing more, and no permitted subscription ends or skips a message', async (t) => {
  const subject = await loadAccess()
  let confirmations = 0
  for (const seed of seeds) {
    const verdict = await simulateAccess(subject, seed)
    confirmations += verdict.confirmations
    t.equal(verdict.violation, undefined, `npm run simulate:access -- ${seed}`)
  }
  t.ok(confirmations > 3 * seeds.size, 'removals are confirmed')
})
