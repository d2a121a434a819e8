import { test } from 'tap'
import { countAll } from '../../../../src/core/log/block.js'
import { read, tipOf } from '../../../scenarios/views.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

test('a new node commits what it copies before it joins, so members wait for it only briefly', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'])
  const batch = Array.from({ length: 1000 }, (_, i) => message(`${i % 40}`, i))
  for (let i = 0; i < 10; i++) {
    a?.publish(batch)
    b?.publish(batch)
    net.pass(20)
  }
  const copied = { ahead: 0, frozen: 0 }
  net.lose = (_, to, message) => {
    if (to === c && message.type === 'page')
      for (const { records } of message.parts) copied[a?.state === 'ready' ? 'ahead' : 'frozen'] += countAll(records)
    return false
  }
  const c = net.add('c', { founder: false })
  for (const node of net.nodes) net.link(c, node)
  let committed = 0
  net.until(() => {
    if (c.view === 'c') committed = c.gauge('retained_messages')
    return c.view === 'abc'
  })
  t.match(copied, { ahead: 20_000, frozen: 0 })
  t.ok(committed >= 18_000, `${committed} messages committed before the view`)
  for (const channel of ['0', '17', '39']) t.strictSame(c.texts(channel), a?.texts(channel))
  t.end()
})

test('a new node whose copies come slowly joins when it has them, and members do not wait for them', (t) => {
  const net = new ScriptedNetwork()
  // Each frame has capacity for one record, and takes two milliseconds.
  const slow = { maxPeerBatchBytes: 1 }
  const [a] = net.start(['a', 'b'], slow)
  a?.publish(Array.from({ length: 1900 }, (_, i) => message('a', i)))
  net.until(() => a?.gauge('unacknowledged_bytes') === 0)
  let frozenMs = 0
  const c = net.add('c', { founder: false, ...slow })
  net.link(c, a as ScriptedNode)
  net.until(() => {
    if (a?.state === 'frozen') frozenMs++
    return c.view === 'abc'
  })
  t.ok(frozenMs < 100, `members waited ${frozenMs} ms`)
  t.equal(c.texts('a').length, 1000)
  t.end()
})

test('a new node drops its partial copy when all nodes with the complete log have died', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { maxPeerBatchBytes: 1 }) as [ScriptedNode, ScriptedNode]
  b.publish(message('a', 'question'))
  net.pass(20)
  a.publish(message('a', 'answer'))
  net.pass(20)
  b.publish(message('a', 'thanks'))
  net.pass(20)
  net.kill(b)
  net.until(() => !a.engine.ready)
  // The new node gets only the first two messages.
  net.lose = (_, __, message) => message.type === 'page' && message.remaining === 0
  const c = net.add('c', { founder: false })
  net.link(c, a)
  net.pass(250)
  t.equal(c.gauge('retained_messages'), 2)
  net.kill(a)
  net.lose = () => false
  const [d] = net.start(['d', 'e']) as [ScriptedNode]
  d.publish(message('a', 'later'))
  net.pass(20)
  net.link(c, d)
  net.until(() => c.view === 'cde' && d.view === 'cde')
  net.pass(1000)
  t.strictSame(c.texts('a'), ['later'])
  t.strictSame(d.texts('a'), ['later'])
  t.end()
})

test('records copied from a node outside the view do not make a cursor skip a message', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const cursor = tipOf(b)
  // Only one node knows both messages.
  net.lose = (from, to, message) => message.type === 'batch' && (from === a || to === b)
  a.publish(message('a', 'first'))
  net.pass(5)
  c.publish(message('a', 'second'))
  net.pass(5)
  const pairs = [
    [a, b],
    [a, c],
    [b, c],
  ] as const
  for (const [one, other] of pairs) net.cut(one, other)
  net.until(() => [a, b, c].every(({ engine }) => !engine.ready))
  net.lose = (_, __, message) => message.type === 'propose'
  net.heal(a, b)
  net.pass(600)
  net.cut(a, b)
  net.lose = () => false
  net.heal(b, c)
  net.until(() => b.view === 'bc' && c.view === 'bc')
  const then = read(b, cursor)
  t.strictSame(then.texts, ['second'])
  net.heal(a, b)
  net.heal(a, c)
  net.until(() => b.view === 'abc' && a.engine.ready)
  for (const node of [a, b, c]) t.strictSame([...then.texts, ...read(node, then.cursor).texts], node.texts())
  t.end()
})

test('a new node joins promptly at any message rate', (t) => {
  for (let everyMs = 50; everyMs <= 500; everyMs += 25) {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a', 'b', 'c'], { quorum: 3 }) as [ScriptedNode]
    net.pass(500)
    let most = 0
    for (const name of ['d', 'e', 'f']) {
      const startMs = net.ms
      const node = net.add(name, { founder: false, quorum: 3 })
      net.link(a, node)
      net.until(() => {
        if (net.ms % everyMs === 0) a.publish(message('a', net.ms))
        return node.engine.ready
      })
      most = Math.max(most, net.ms - startMs)
    }
    t.ok(most < 1200, `after ${most} simulated ms, with a message every ${everyMs} ms`)
  }
  t.end()
})

/** Cuts `a` off, and lets the other two members confirm a message without it. */
const split = () => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'], { suspectTimeoutMs: 1000 }) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const [a, b, c] = nodes
  for (const node of [b, c]) net.cut(a, node)
  net.until(() => b.view === 'bc' && !a.engine.ready)
  b.publish(message('a', 1))
  net.pass(10)
  for (const node of [b, c]) net.heal(a, node)
  return { net, nodes }
}

test('a returning member that cannot copy stays unready, and the majority keeps serving', (t) => {
  const { net, nodes } = split()
  net.lose = (_, __, frame) => (frame.type === 'relay' ? frame.message : frame).type === 'page'
  for (const ms of [900, 1000]) {
    net.pass(ms)
    t.strictSame(
      nodes.map(({ engine }) => engine.ready),
      [false, true, true],
    )
  }
  net.lose = () => false
  net.until(() => nodes.every(({ view, engine }) => view === 'abc' && engine.ready))
  for (const node of nodes) t.strictSame(node.texts(), [1])
  t.end()
})

test('a member keeps nothing staged if its source dies before they share a view', (t) => {
  const { net, nodes } = split()
  const [a, b, c] = nodes
  net.until(() => a.gauge('retained_messages') > 0)
  for (const node of [b, c]) net.kill(node)
  net.pass(500)
  t.strictSame([a.gauge('staged_bytes'), a.engine.ready], [0, false])
  t.end()
})

test('a joining node whose source dies copies only the rest from another member', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'd'], { maxPeerBatchBytes: 1 }) as [ScriptedNode, ScriptedNode]
  for (let n = 0; n < 100; n++) a.publish(message('a', n))
  net.pass(500)
  const senders: ScriptedNode[] = []
  net.lose = (from, _, frame) => {
    if (frame.type === 'page' && frame.parts.some(({ records }) => records.length > 0)) senders.push(from)
    return false
  }
  const c = net.add('c', { founder: false })
  for (const node of [a, b]) net.link(c, node)
  net.until(() => senders.length > 20)
  net.kill(senders[0] as ScriptedNode)
  net.until(() => c.engine.ready)
  t.equal(c.texts().length, 100)
  t.equal(senders.length, 100)
  t.end()
})
