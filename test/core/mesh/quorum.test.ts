import { test } from 'tap'
import * as scenarios from './quorum-scenarios.js'

for (const [name, scenario] of Object.entries(scenarios))
  test(name, (t) => {
    t.equal(scenario(), undefined)
    t.end()
  })
