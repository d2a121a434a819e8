import { test } from 'tap'
import { play } from '../../../support/play.js'
import * as scenarios from './scenarios.js'

for (const [name, scenario] of Object.entries(scenarios))
  test(name, (t) => {
    play(t, scenario)
    t.end()
  })
