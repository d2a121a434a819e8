import { test } from 'tap'
import { coreDefaults } from '../../../../src/core/options.js'
import { noInfo } from '../../../../src/core/status.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const statesAt = ({ status }: ScriptedNode): string => status.members.map(({ state }) => state).join()

const lossesAt = ({ reports }: ScriptedNode): readonly unknown[] =>
  reports.filter(({ event }) => event === 'member_lost').map(({ detail }) => detail?.['name'])

test('a node that stops cleanly is shown as left, without a warning, and then forgotten', (t) => {
  for (const options of [{ leftMs: 5000 }, { deadNodeTimeoutMs: 5000 }]) {
    const net = new ScriptedNetwork()
    const [a, , c] = net.start(['a', 'b', 'c'], options) as Three
    for (const type of ['drain', 'leave'] as const) net.step(c, { type })
    net.pass(200)
    net.kill(c)
    net.pass(4000)
    t.equal(statesAt(a), 'alive,alive,left')
    net.pass(1000)
    t.equal(statesAt(a), 'alive,alive')
    t.strictSame(lossesAt(a), [])
  }
  t.end()
})

test('a crashed node is reported once, and shown until it is removed, because it keeps its vote', (t) => {
  const net = new ScriptedNetwork()
  const [a, , c] = net.start(['a', 'b', 'c'], { deadNodeTimeoutMs: 8000, leftMs: 1000 }) as Three
  net.kill(c)
  net.pass(7000)
  t.equal(statesAt(a), 'alive,alive,down')
  net.pass(1500)
  t.match(a.status.members.at(-1), { name: 'c', state: 'down' }, 'also after --dead-node-timeout')
  net.step(a, { type: 'info', info: { ...noInfo, removed: [c.id] } })
  net.pass(1000)
  t.equal(statesAt(a), 'alive,alive')
  t.strictSame(lossesAt(a), ['c'])
  t.end()
})

test('a node that restarts before it is suspected is not reported with each of its heartbeats', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as Three
  net.suspend(b)
  const next = net.add('b', { founder: false })
  net.link(a, next)
  net.until(() => next.engine.ready)
  compare(t, lossesAt(a).length, '<=', 2, 'at most once for each of the two processes')
  t.end()
})

test('a removal reaches a node that was cut off at the time, and never hides a running node', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as Three
  net.kill(c)
  net.cut(a, b)
  net.pass(coreDefaults.suspectTimeoutMs + 1000)
  net.step(a, { type: 'info', info: { ...noInfo, removed: [b.id, c.id] } })
  net.pass(1000)
  t.strictSame([a, b].map(statesAt), ['alive', 'suspect,alive,suspect'])
  net.heal(a, b)
  net.pass(3000)
  t.strictSame([a, b].map(statesAt), ['alive,alive', 'alive,alive'])
  t.end()
})

test('a node that once crashed is shown as left after a clean stop, and is still dialled when it is forgotten', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { leftMs: 5000 }) as Three
  net.kill(b)
  const next = net.add('b', { founder: false })
  net.link(a, next)
  net.until(() => next.engine.ready)
  for (const type of ['drain', 'leave'] as const) net.step(next, { type })
  net.pass(200)
  net.kill(next)
  net.pass(4000)
  t.equal(statesAt(a), 'alive,left')
  const forgets = t.capture(a.engine, 'step', a.engine.step)
  net.pass(2000)
  t.equal(statesAt(a), 'alive')
  t.notMatch(JSON.stringify(forgets().map((call) => 'returned' in call && call.returned)), '"forget"')
  t.end()
})
