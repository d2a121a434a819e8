import { test } from 'tap'
import { chatMutants, loadChat } from './mutants.js'
import { simulateChat } from './simulate.js'

const seeds = Array.from({ length: 100 }, (_, index) => index + 1)

test('the simulation fails without any one rule', async (t) => {
  for (const [name, mutant] of Object.entries(chatMutants)) {
    const subject = await loadChat(name)
    let found: string | undefined
    for (const seed of [mutant.seed, ...seeds]) {
      found = (await simulateChat(subject, seed)).violation
      if (found === undefined) continue
      if (seed !== mutant.seed) t.comment(`update mutants.ts: ${name} is now caught by seed ${seed}`)
      break
    }
    t.ok(found, `${name}: ${found?.split(':')[0] ?? 'not caught'}`)
  }
})
