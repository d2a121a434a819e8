import { test } from 'tap'
import { play } from '../../../support/play.js'
import { SimulatedNetwork } from '../../../support/simulated-network.js'
import * as scenarios from './membership-scenarios.js'
import { read, tipOf } from './scenarios.js'

for (const [name, scenario] of Object.entries(scenarios))
  test(name, (t) => {
    play(t, scenario)
    t.end()
  })

test('a new node without a peer port reports a gap immediately, because no cluster can find it', (t) => {
  const net = new SimulatedNetwork()
  const cursor = tipOf(net.add('former'))
  net.pass(10_000)
  t.equal(read(net.add('a', { address: '' }), cursor).gap, 'unknown_cursor')
  t.end()
})
