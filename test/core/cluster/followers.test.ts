import { test } from 'tap'
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { ObserverState } from '../../../src/core/peer-messages.js'
import { flattenInfo, noInfo } from '../../../src/core/status.js'
import { SimulatedNetwork } from '../../support/simulated-network.js'

const stateOf = (name: string): ObserverState => ({
  id: name as NodeId,
  name,
  url: `http://${name}`,
  ready: true,
  info: noInfo,
})

test('observers that follow each other in a ring are known once each', (t) => {
  const [b, c] = ['b', 'c'].map(stateOf) as [ObserverState, ObserverState]
  const net = new SimulatedNetwork()
  const a = net.add('a')
  const announce = (from: NodeId, observers: readonly ObserverState[]): void =>
    net.step(a, { type: 'received', from, message: { type: 'observers', observers } })
  announce(b.id, [b, { ...stateOf('itself'), id: a.id }, c, b])
  announce(c.id, [c])
  t.strictSame(a.status.observers, [b, c].map(flattenInfo))
  net.step(a, { type: 'unlinked', peer: b.id })
  t.strictSame(a.status.observers, [c].map(flattenInfo))
  t.end()
})

test('a member stops listing an observer that follows another member', (t) => {
  const net = new SimulatedNetwork()
  const members = net.start(['a', 'b'])
  const observer = net.observe('web', members)
  const counts = (): number[] => members.map((member) => member.gauge('observers'))
  net.pass(2000)
  t.strictSame(counts(), [1, 0])
  net.lose = (from, to) => from.name === 'a' && to === observer
  net.pass(6000)
  t.strictSame(counts(), [0, 1])
  t.end()
})

test('members and observers know all observers of the cluster, until one of them dies', (t) => {
  const net = new SimulatedNetwork()
  const members = net.start(['a', 'b'])
  const observers = members.map((member) => net.observe(`at-${member.name}`, [member]))
  const known = (): string[] =>
    [...members, ...observers]
      .filter(({ up }) => up)
      .map(({ status }) => String(status.observers?.map(({ name }) => name).sort()))
  net.pass(3000)
  t.strictSame(known(), Array(4).fill('at-a,at-b'))
  for (const observer of observers.slice(1)) net.kill(observer)
  net.pass(3000)
  t.strictSame(known(), Array(3).fill('at-a'))
  t.end()
})

test('an observer shows members as suspect when it hears none', (t) => {
  const net = new SimulatedNetwork()
  const observer = net.observe('web', net.start(['a']))
  net.pass(1000)
  t.match(observer.status.members, [{ name: 'a', state: 'alive' }])
  net.lose = () => true
  net.pass(4000)
  t.match(observer.status.members, [{ name: 'a', state: 'suspect' }])
  t.end()
})

test('an observer is listed whatever its URL, and a worker never', (t) => {
  const net = new SimulatedNetwork()
  const url = 'https://push.example.org'
  const members = net.start(['a', 'b'], { url })
  const first = net.observe('first', members.slice(0, 1), { url })
  net.observe('second', [first], { url })
  net.observe('worker', members.slice(0, 1), { isWorker: true })
  net.pass(4000)
  for (const { status } of members) t.strictSame(status.observers?.map(({ name }) => name).sort(), ['first', 'second'])
  t.end()
})
