import { test } from 'tap'
import { play } from '../../../support/play.js'
import { SimulatedNetwork, type SimulatedNode } from '../../../support/simulated-network.js'
import * as scenarios from '../../../unit/core/mesh/quorum-scenarios.js'

for (const [name, scenario] of Object.entries(scenarios))
  test(name, (t) => {
    play(t, scenario)
    t.end()
  })

test('a node without a quorum says how many members it has', (t) => {
  const net = new SimulatedNetwork()
  const [a, ...others] = net.start(['a', 'b', 'c'], { quorum: 3 }) as [SimulatedNode, ...SimulatedNode[]]
  for (const node of others) net.kill(node)
  net.pass(10_000)
  t.match(JSON.stringify(a.status), '1 of the 3 members')
  t.end()
})
