// What a new view makes of the records that its members have accepted, committed or evicted while they were apart.
import { test } from 'tap'
import type { CoreOptions } from '../../../../src/core/options.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const start = (options: Partial<CoreOptions>) => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'], {
    suspectTimeoutMs: 300,
    proposeMs: 100,
    heartbeatMs: 50,
    ...options,
  }) as Three
  const [a, b, c] = nodes
  const passUntil = (done: () => boolean): void => {
    for (let i = 0; i < 200 && !done(); i++) net.pass(25)
  }
  /** Cuts `a` off, until the other two have continued without it. */
  const split = (): void => {
    for (const node of [b, c]) net.cut(a, node)
    passUntil(() => b.view === 'bc' && b.state === 'ready')
  }
  const heal = (): void => {
    for (const node of [b, c]) net.heal(a, node)
    passUntil(() => nodes.every(({ view, state }) => view === 'abc' && state === 'ready'))
  }
  const send = (node: ScriptedNode, channel: string, text: unknown): object => {
    const publisher = node.publish(message(channel, text))
    net.pass(10)
    return publisher
  }
  return { net, nodes, a, b, c, split, heal, send }
}

const idsOf = (node: ScriptedNode, channel: string): string[] =>
  node.deliveries.get(node.poll('earliest', [channel]))?.messages.map(({ id }) => id) ?? []

const tipOf = (node: ScriptedNode): string => node.deliveries.get(node.poll('now', ['a']))?.cursor ?? ''

test('a publish that only a minority has accepted is dropped, and answered when its node returns', (t) => {
  const { nodes, a, b, split, heal, send } = start({ quorum: 2 })
  a.net.lose = (from) => from === a
  const publisher = send(a, 'a', 'alone')
  split()
  a.net.lose = () => false
  heal()
  t.match(a.outcomes.get(publisher), { code: 'outcome_unknown' })
  for (const node of [a, b]) send(node, 'a', node.name)
  for (const node of nodes) t.strictSame([node.texts(), tipOf(node)], [['a', 'b'], tipOf(b)])
  t.end()
})

test('a publish that the majority has committed without its node is answered with the id that it got there', (t) => {
  const { a, b, split, heal, send } = start({ quorum: 2 })
  a.net.lose = (_, to) => to === a
  const publisher = send(a, 'a', 1)
  split()
  a.net.lose = () => false
  heal()
  t.equal(idsOf(b, 'a').length, 1)
  t.strictSame(idsOf(a, 'a'), idsOf(b, 'a'))
  t.equal(a.outcomes.has(publisher), true)
  t.end()
})

test('after a partition in which the majority has evicted messages, all nodes have the same ids and cursor', (t) => {
  const { net, nodes, a, b, c, split, heal, send } = start({ retentionCount: 2 })
  split()
  net.until(() => !a.engine.ready)
  net.pass(50)
  for (const node of [b, c]) {
    for (const n of [1, 2, 3]) send(node, node.name, n)
    node.publish(message('brief', 1, { ttlMs: 1 }))
  }
  net.pass(300)
  heal()
  const views = (): unknown[] =>
    nodes.map((node) => [tipOf(node), ...['b', 'c', 'next'].map((name) => idsOf(node, name))])
  for (const node of nodes) send(node, 'next', node.name)
  t.strictSame(views(), Array(3).fill(views()[0]))
  for (const node of nodes) t.strictSame([node.texts('b'), node.texts('c'), node.engine.audit()], [[2, 3], [2, 3], []])
  t.end()
})
