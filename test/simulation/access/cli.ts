// Runs the simulation of access: `npm run simulate:access -- FIRST_SEED [COUNT] [MUTANT]`. A single seed prints its trace.
import { loadAccess } from './mutants.js'
import { simulateAccess } from './simulate.js'

const [first = '1', count = '1', mutant] = process.argv.slice(2)
const subject = await loadAccess(mutant)

let passed = 0
let failed = 0
let confirmations = 0
for (let seed = Number(first); seed < Number(first) + Number(count); seed++) {
  const verdict = await simulateAccess(subject, seed)
  confirmations += verdict.confirmations
  if (count === '1') console.log(verdict.trace.join('\n'))
  if (verdict.violation === undefined) {
    passed++
    continue
  }
  failed++
  console.log(`seed ${seed}: ${verdict.violation}`)
  if (mutant) break
}
console.log(`${passed} passed, ${failed} failed, with ${confirmations} confirmed removals`)
process.exitCode = failed > 0 ? 1 : 0
