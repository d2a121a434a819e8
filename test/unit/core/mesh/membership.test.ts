import { test } from 'tap'
import * as scenarios from '../../../scenarios/membership.js'
import { playAll } from '../../../scenarios/support/play.js'
import { read, tipOf } from '../../../scenarios/views.js'
import { SimulatedNetwork } from '../../../support/simulated-network.js'

playAll(scenarios)

test('a new node without a peer port reports a gap immediately, because no cluster can find it', (t) => {
  const net = new SimulatedNetwork()
  const cursor = tipOf(net.add('former'))
  net.pass(10_000)
  t.equal(read(net.add('a', { address: '' }), cursor).gap, 'unknown_cursor')
  t.end()
})
