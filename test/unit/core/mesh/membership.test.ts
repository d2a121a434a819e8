import { test } from 'tap'
import * as scenarios from '../../../scenarios/membership.js'
import { playAll } from '../../../scenarios/support/play.js'
import { read, tipOf } from '../../../scenarios/views.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

playAll(scenarios)

test('a new cluster of one reports a gap immediately for a cursor of its predecessor', (t) => {
  const net = new ScriptedNetwork()
  const cursor = tipOf(net.add('former'))
  net.pass(10_000)
  t.equal(read(net.add('a'), cursor).gap, 'unknown_cursor')
  t.end()
})

/** Lets time pass for nodes that are short of CPU time: they run only briefly, and not quite once a second. */
const starve = (net: ScriptedNetwork, seconds: number): void => {
  for (let second = 0; second < seconds; second++) {
    net.ms += 900
    net.pass(5)
  }
}

test('nodes that are all short of CPU time do not exclude each other', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  starve(net, 2)

  // Each message waits for several turns of both event loops.
  net.delay = (from) => (from === a ? 2000 : 1700)
  const before = a.publish(message('a', 1))
  starve(net, 10)
  t.match(a.outcomes.get(before), { ok: true })

  net.kill(c)
  starve(net, 30)
  t.strictSame([a.view, b.view], ['ab', 'ab'])
  const events = [...a.reports, ...b.reports].map(({ event }) => event)
  t.notMatch(events.join(), /member_stalled|view_abandoned/)

  net.cut(a, b)
  starve(net, 15)
  t.equal(a.engine.ready, false, 'a silent member still costs the quorum')
  t.end()
})

test('a slow member agrees to exclude a silent one as soon as a healthy member proposes that', (t) => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'], { quorum: 2 }).sort((x, y) => (x.id < y.id ? -1 : 1))
  const [oldest, healthy, slow] = nodes as [ScriptedNode, ScriptedNode, ScriptedNode]
  net.pass(1500)
  net.suspend(oldest)

  // The slow member runs its timers only twice a second.
  const step = net.step.bind(net)
  net.step = (node, input) => {
    if (node !== slow || input.type !== 'tick' || net.ms % 500 === 0) step(node, input)
  }
  net.until(() => healthy.view !== 'abc' || !healthy.engine.ready)
  t.equal(healthy.view, [healthy.name, slow.name].sort().join(''))
  t.end()
})
