import { test } from 'tap'
import * as scenarios from '../../../scenarios/quorum.js'
import * as model from '../../../scenarios/quorum-model.js'
import { playAll } from '../../../scenarios/support/play.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'

playAll(scenarios)
playAll(model)

test('a node without a quorum says how many members it has', (t) => {
  const net = new ScriptedNetwork()
  const [a, ...others] = net.start(['a', 'b', 'c'], { quorum: 3 }) as [ScriptedNode, ...ScriptedNode[]]
  for (const node of others) net.kill(node)
  net.pass(10_000)
  t.match(JSON.stringify(a.status), '1 of the 3 members')
  t.end()
})
