// Runs the chat's simulation: `node dist/test/simulation/chat/cli.js FIRST_SEED [COUNT] [MUTANT]`. A single seed prints
// its trace.
import { loadChat } from './mutants.js'
import { simulateChat } from './simulate.js'

const [first = '1', count = '1', mutant] = process.argv.slice(2)
const subject = await loadChat(mutant)

let failed = 0
let turns = 0
for (let seed = Number(first); seed < Number(first) + Number(count); seed++) {
  const verdict = await simulateChat(subject, seed)
  turns += verdict.turns
  if (count === '1') console.log(verdict.trace.join('\n'))
  if (verdict.violation === undefined) continue
  failed++
  console.log(`seed ${seed}: ${verdict.violation}`)
  if (mutant) break
}
console.log(`${Number(count) - failed} passed, ${failed} failed, with ${turns} turns`)
process.exitCode = failed > 0 ? 1 : 0
