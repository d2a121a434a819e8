import { test } from 'tap'
import { countSeeds } from '../seed-ranges.js'
import { chatMutants, loadChat } from './mutants.js'
import { simulateChat } from './simulate.js'

const range = Array.from({ length: countSeeds(100) }, (_, index) => index + 1)
// The seed of a mutant fails without that mutant's rule.
const seeds = new Set([...range, ...Object.values(chatMutants).map(({ seed }) => seed)])

test('no question is lost, no approved tool runs twice, and every tab ends up showing what is saved', async (t) => {
  const subject = await loadChat()
  for (const seed of seeds) {
    const { violation } = await simulateChat(subject, seed)
    t.equal(violation, undefined, `npm run simulate:chat -- ${seed}`)
  }
})
