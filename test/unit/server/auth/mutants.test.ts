import { test } from 'tap'
import { accessMutants } from '../../../simulation/access/mutants.js'
import { mutatedSources } from '../../../simulation/load-subject.js'

test('every mutant of grants and removals still matches its file', (t) => {
  for (const [name, mutant] of Object.entries(accessMutants)) t.doesNotThrow(() => mutatedSources(name, mutant), name)
  t.end()
})
