import { test } from 'tap'
import { play } from '../../../scenarios/support/play.js'
import {
  firstNodeIsRefused,
  nodeIsRefused,
  oldestNodeJoins,
  outageMeetsViewChange,
  peerRespondsLate,
  read,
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

test('a subscriber that starts with the last messages after a partition gets no older ones later', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  net.cut(a, b)
  net.until(() => a.view === 'a' && b.view === 'b')
  for (const [node, text] of [
    [b, 'old'],
    [a, 'first'],
    [a, 'second'],
  ] as const) {
    node.publish(message('a', text))
    net.pass(1000)
  }
  net.heal(a, b)
  net.until(() => a.view === b.view)
  net.pass(1000)
  const page = a.deliveries.get(a.poll({ last: 2 }, ['a'], { limit: 1 }))
  t.strictSame(page && textsOf(page), ['first'])
  t.strictSame(read(a, page?.cursor ?? '').texts, ['second'])
  t.end()
})
