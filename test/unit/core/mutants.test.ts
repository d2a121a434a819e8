import { test } from 'tap'
import { mutatedSources } from '../../simulation/load-subject.js'
import { mutants } from '../../simulation/mutants.js'

test('every mutant still matches the source of the core', (t) => {
  for (const name of Object.keys(mutants)) t.doesNotThrow(() => mutatedSources(name), name)
  t.end()
})
