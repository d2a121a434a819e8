import { test } from 'tap'
import { accessMutants, loadAccess } from './mutants.js'
import { simulateAccess } from './simulate.js'

test('the simulation fails without any one rule', async (t) => {
  for (const [name, mutant] of Object.entries(accessMutants)) {
    const subject = await loadAccess(name)
    let found: string | undefined
    // A change of the product changes what each seed does, so a rare violation may need a long search.
    for (const seed of [mutant.seed, ...Array.from({ length: 300 }, (_, index) => index + 1)]) {
      found = (await simulateAccess(subject, seed)).violation
      if (found === undefined) continue
      if (seed !== mutant.seed) t.comment(`update mutants.ts: ${name} is now caught by seed ${seed}`)
      break
    }
    t.ok(found, `${name}: ${found?.split(':')[0] ?? 'not caught'}`)
  }
})
