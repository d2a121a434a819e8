import { test } from 'tap'
import { play } from '../../../scenarios/support/play.js'
import {
  cursorVisitsLaggingObserver,
  firstNodeIsRefused,
  nodeIsRefused,
  oldestNodeJoins,
  outageMeetsViewChange,
  peerRespondsLate,
  read,
  tailOfDeadNodeIsKept,
  wrongClock,
} from '../../../scenarios/views.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, textsOf } from '../../../support/single-node.js'

play(oldestNodeJoins)
play(firstNodeIsRefused)
play(outageMeetsViewChange)
play(wrongClock)
play(nodeIsRefused)
play(peerRespondsLate)
play(tailOfDeadNodeIsKept)
play(cursorVisitsLaggingObserver)

test('a subscriber that starts with the last messages after a partition gets no older ones later', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  for (const node of [a, b]) net.cut(node, c)
  net.until(() => a.view === 'ab' && b.view === 'ab')
  for (const [node, text] of [
    [b, 'old'],
    [a, 'first'],
    [a, 'second'],
  ] as const) {
    node.publish(message('a', text))
    net.pass(1000)
  }
  for (const node of [a, b]) net.heal(node, c)
  net.until(() => a.view === 'abc')
  net.pass(1000)
  const page = c.deliveries.get(c.poll({ last: 2 }, ['a'], { limit: 1 }))
  t.strictSame(page && textsOf(page), ['first'])
  t.strictSame(read(c, page?.cursor ?? '').texts, ['second'])
  t.end()
})
