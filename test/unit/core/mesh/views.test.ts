import { test } from 'tap'
import { play } from '../../../support/play.js'
import { SimulatedNetwork, type SimulatedNode } from '../../../support/simulated-network.js'
import { message, textsOf } from '../../../support/single-node.js'
import {
  firstNodeIsRefused,
  nodeIsHeardLate,
  nodeIsRefused,
  oldestNodeJoins,
  outageMeetsViewChange,
  read,
  wrongClock,
} from './scenarios.js'

test('a new node whose clock is behind does not partition the cluster', (t) => {
  play(t, oldestNodeJoins)
  t.end()
})

test('a node that started first stops serving when the others refuse it', (t) => {
  play(t, firstNodeIsRefused)
  t.end()
})

test('a brief outage during a view change excludes no member', (t) => {
  play(t, outageMeetsViewChange)
  t.end()
})

test('a node that joins with a clock hours ahead is not cut off, and moves no other clock', (t) => {
  play(t, wrongClock)
  t.end()
})

test('a node that another one refuses founds no cluster of its own', (t) => {
  play(t, nodeIsRefused)
  t.end()
})

test('a node that reaches the others late founds no cluster of its own', (t) => {
  play(t, nodeIsHeardLate)
  t.end()
})

test('a subscriber that starts with the last messages after a partition gets no older ones later', (t) => {
  const net = new SimulatedNetwork()
  const [a, b] = net.start(['a', 'b']) as [SimulatedNode, SimulatedNode]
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
