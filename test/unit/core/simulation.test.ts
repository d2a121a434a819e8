import { test } from 'tap'
import { simulate } from '../../simulation/simulate.js'
import { compare } from '../../support/compare.js'

/** Short runs of different kinds. `npm test -- simulation` has hundreds more. */
const seeds = {
  swarm: 6,
  crashes: 4,
  messages: 2,
  tiny: 1,
  clocks: 1,
  blackout: 1,
  keys: 6,
  observers: 6,
  batches: 9,
  cuts: 4,
}

test('simulated clusters keep every guarantee', (t) => {
  for (const [profile, seed] of Object.entries(seeds)) {
    const { message, acknowledged } = simulate({ profile, seed })
    t.equal(message, undefined, `npm run simulate -- --profile ${profile} --seed ${seed} --trace`)
    compare(t, acknowledged, '>', 0, 'messages were published')
  }
  t.end()
})

test('the same seed gives the same run', (t) => {
  const options = { profile: 'keys', seed: 1 }
  t.strictSame(simulate(options), simulate(options))
  t.end()
})
