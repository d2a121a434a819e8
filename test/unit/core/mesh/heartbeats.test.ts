// Heartbeats keep their own pace, however often other work wakes a node.
import { test } from 'tap'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'

test('further ticks at the same moment send no further heartbeat', (t) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  net.pass(1000)
  net.step(a, { type: 'tick' })
  t.strictSame(a.engine.step({ type: 'tick' }, a.now), [])
  t.end()
})
