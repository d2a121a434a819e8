import { test } from 'tap'
import { mutatedSources } from '../../simulation/load-subject.js'
import { mutants, mutantsByFolder } from '../../simulation/mutants/index.js'

test('every mutant still matches its file', (t) => {
  for (const name of Object.keys(mutants)) t.doesNotThrow(() => mutatedSources(name), name)
  t.end()
})

test('no mutant hides another one of the same name', (t) => {
  t.strictSame(mutantsByFolder.flatMap(Object.keys), Object.keys(mutants))
  t.end()
})
