import { test } from 'tap'
import * as onJetStream from '../jetstream/purge-scenarios.js'
import * as inMemory from './purge-scenarios.js'

const scenarios = { ...inMemory, ...onJetStream }

test('every scenario of purges ends as expected', (t) => {
  for (const [name, scenario] of Object.entries(scenarios)) t.equal(scenario(), undefined, name)
  t.end()
})
