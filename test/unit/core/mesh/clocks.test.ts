import { type Test, test } from 'tap'
import type { Outcome } from '../../../../src/core/step.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, textsOf } from '../../../support/single-node.js'

const minute = 60_000
const hour = 60 * minute

const settled = (net: ScriptedNetwork, node: ScriptedNode, publisher: object): Outcome | undefined => {
  net.until(() => node.outcomes.has(publisher))
  return node.outcomes.get(publisher)
}

/** Each node publishes, all of them hold it, and no link closes. */
const agree = (t: Test, net: ScriptedNetwork, nodes: readonly ScriptedNode[], what: string): void => {
  const channel = `${what}-${net.ms}`
  for (const node of nodes) {
    const outcome = settled(net, node, node.publish(message(channel, node.name)))
    t.match(outcome, { ok: true, replicas: nodes.length }, `${what}: published at ${node.name}`)
  }
  net.pass(200)
  const [first] = nodes
  for (const node of nodes) t.strictSame(node.texts(channel), first?.texts(channel), `${what}: read at ${node.name}`)
  t.strictSame(first?.texts(channel).length, nodes.length)
  t.strictSame(
    nodes.flatMap(({ hangups }) => hangups),
    [],
    `${what}: nobody hangs up`,
  )
}

const join = (net: ScriptedNetwork, name: string, others: readonly ScriptedNode[], aheadMs = 0): ScriptedNode => {
  const node = net.add(name, { founder: false }, aheadMs)
  for (const other of others) net.link(node, other)
  return node
}

const together = (net: ScriptedNetwork, nodes: readonly ScriptedNode[]): void => {
  const all = nodes.map(({ name }) => name).sort()
  net.until(() => nodes.every((node) => node.engine.ready && node.view === all.join('')))
}

const abandoned = (nodes: readonly ScriptedNode[]): number =>
  nodes.flatMap(({ reports }) => reports).filter(({ event }) => event === 'view_abandoned').length

for (const aheadMs of [2 * hour, -2 * hour, 400 * 24 * hour, 10 * minute, -10 * minute])
  test(`a node whose clock is off by ${aheadMs / hour} hours joins, and its messages reach all nodes`, (t) => {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
    const c = join(net, 'c', [a, b], aheadMs)
    const nodes = [a, b, c]
    together(net, nodes)
    agree(t, net, nodes, 'joined')
    net.pass(5000)
    t.equal(c.status.clock_ahead_seconds, aheadMs / 1000, 'it says that its clock is wrong')
    t.match(
      c.reports.filter(({ event }) => event === 'clock_skew'),
      [{ detail: { ahead_seconds: aheadMs / 1000 } }],
      'once in its log',
    )
    for (const node of [a, b]) t.equal(node.status.clock_ahead_seconds, undefined, `${node.name} says nothing`)
    c.aheadMs = 0
    net.pass(5000)
    t.equal(c.status.clock_ahead_seconds, undefined, 'until it is set right')
    t.end()
  })

test('after all clocks are set back by hours every node can be restarted', (t) => {
  const net = new ScriptedNetwork()
  net.wallMs += 2 * hour
  let nodes = net.start(['a', 'b', 'c'])
  agree(t, net, nodes, 'ahead')
  net.wallMs -= 2 * hour
  agree(t, net, nodes, 'set right')
  for (const old of [...nodes]) {
    net.kill(old)
    const others = nodes.filter((node) => node !== old)
    nodes = [...others, join(net, old.name, others)]
    together(net, nodes)
    agree(t, net, nodes, `${old.name} restarted`)
  }
  t.equal(abandoned(nodes), 0, 'no view change failed')
  for (const node of nodes) t.equal(node.status.clock_ahead_seconds, undefined, 'all clocks are right by now')
  t.end()
})

test('a clock that jumps while its node runs changes neither the order nor the age of keys', (t) => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'])
  const [a, b, c] = nodes as [ScriptedNode, ScriptedNode, ScriptedNode]
  const keyed = (n: number) => message('keyed', n, { key: 'k', digest: 'd' })
  settled(net, a, a.publish(keyed(1)))
  for (const jumpMs of [10 * minute, 2 * hour, -5 * hour]) {
    b.aheadMs += jumpMs
    agree(t, net, nodes, `after ${jumpMs / minute} minutes`)
    const other = message('keyed', 'other', { key: `other-${jumpMs}`, digest: 'd' })
    settled(net, b, b.publish(other))
    t.match(settled(net, c, c.publish(keyed(1))), { duplicates: [true] }, 'the key holds')
  }
  t.end()
})

test('nodes that start together with different clocks begin with the middle one', (t) => {
  for (const skews of [
    [0, 0, 2 * hour],
    [0, 2 * hour, 2 * hour],
    [-2 * hour, 0, 2 * hour],
  ]) {
    const net = new ScriptedNetwork()
    const nodes = skews.map((aheadMs, i) => net.add('abc'.charAt(i), { founder: false }, aheadMs))
    const [a, b, c] = nodes as [ScriptedNode, ScriptedNode, ScriptedNode]
    net.link(a, b)
    net.link(b, c)
    net.link(a, c)
    together(net, nodes)
    agree(t, net, nodes, `clocks ${skews}`)
    const middle = skews.toSorted((x, y) => x - y)[1] ?? 0
    const wrong = nodes.filter(({ aheadMs }) => aheadMs !== middle)
    net.pass(5000)
    for (const node of nodes)
      t.equal(
        node.status.clock_ahead_seconds !== undefined,
        wrong.includes(node) || new Set(skews).size === 3,
        node.name,
      )
  }
  t.end()
})

test('two clusters whose clocks are hours apart become one, with the history of the older', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  const c = net.add('c', { quorum: 2 }, 3 * hour)
  const d = join(net, 'd', [c], 3 * hour)
  together(net, [c, d])
  for (const node of [a, c]) settled(net, node, node.publish(message('before', node.name)))
  const nodes = [a, b, c, d]
  net.link(a, c)
  together(net, nodes)
  agree(t, net, nodes, 'united')
  for (const node of nodes) t.strictSame(node.texts('before'), ['a'])
  t.end()
})

test('a subscriber loses nothing when all nodes restart with clocks that were set back', (t) => {
  const net = new ScriptedNetwork()
  net.wallMs += 2 * hour
  const old = net.start(['a', 'b'])
  agree(t, net, old, 'ahead')
  const [first] = old as [ScriptedNode]
  const before = first.deliveries.get(first.poll('now', ['news']))
  for (const node of old) net.kill(node)
  net.wallMs -= 2 * hour
  const nodes = net.start(['a', 'b'])
  const seen: unknown[] = []
  let cursor = before?.cursor ?? ''
  const gaps: unknown[] = []
  for (const node of [...nodes, ...nodes]) {
    settled(net, node, node.publish(message('news', seen.length)))
    net.pass(20)
    const delivery = nodes[1]?.deliveries.get(nodes[1].poll({ cursor }, ['news']))
    if (!delivery) break
    cursor = delivery.cursor
    seen.push(...textsOf(delivery))
    if (delivery.gap) gaps.push(delivery.gap.reason)
  }
  t.strictSame(seen, [0, 1, 2, 3])
  t.strictSame(gaps, ['unknown_cursor'], 'told once')
  t.end()
})

test('a node whose wall clock has just been corrected does not correct it again', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  const c = join(net, 'c', [a, b], -hour)
  together(net, [a, b, c])
  c.aheadMs = 0
  net.step(c, { type: 'tick' })
  t.equal(c.engine.checkedWallMs, c.now.wall)
  t.end()
})
