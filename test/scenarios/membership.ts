// Scenarios of membership: which nodes belong to the cluster when nodes start or die.
import { noInfo } from '../../src/core/status.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'
import { read, tipOf } from './views.js'

type Two = [ScriptedNode, ScriptedNode]
type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const majority = { quorum: 2 }
const joining = { ...majority, founder: false }

/** New nodes reach each other 1.7 s before they reach the cluster. With three, they outnumber its members. */
export const startTogether = scenario('new nodes that meet each other first join the cluster, and cause no gap', () => {
  for (const names of ['de', 'def']) {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b'], majority) as Two
    a.publish(message('a', 'kept'))
    net.pass(100)
    const cursor = tipOf(a)
    const added = [...names].map((name) => net.add(name, joining))
    for (const node of added) for (const other of added) net.link(node, other)
    net.pass(1700)
    // Five nodes need a minimum of three, which the two members can have only while the new nodes join.
    if (names.length === 3) for (const node of [a, b, ...added]) net.step(node, { type: 'minimum', minimum: 3 })
    for (const node of added) net.link(node, a)
    net.until(() => net.nodes.every((node) => node.engine.ready && node.view === `ab${names}`))
    if (net.nodes.some((node) => read(node, cursor).gap)) return `${names} start together, and subscribers get a gap`
  }
  return undefined
})

/** All members die while the oldest new node is frozen in their proposal. The new nodes must found a cluster. */
export const frozenNodeFounds = scenario('new nodes found a cluster if all members die while admitting them', () => {
  const net = new ScriptedNetwork()
  const members = net.start(['a', 'b'], majority) as Two
  const c = net.add('c', joining)
  net.lose = (_, __, { type }) => type === 'sync'
  net.link(c, members[0])
  net.until(() => members[0].state === 'frozen')
  net.pass(10)
  for (const member of members) net.kill(member)
  net.lose = () => false
  net.link(c, net.add('d', joining))
  net.pass(10_000)
  return c.engine.ready ? undefined : `the new nodes never serve: ${c.status.unready}`
})

/** b and c are silent for longer than `--dead-node-timeout`. A new node would complete the minimum. */
export const timeoutGivesNoMajority = scenario(
  'a minority never serves after a timeout, but keeps its messages when the others are removed',
  () => {
    const options = { ...majority, deadNodeTimeoutMs: 5000 }
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], options) as Three
    a.publish(message('a', 'kept'))
    net.pass(100)
    for (const node of [b, c]) net.kill(node)
    const d = net.add('d', { ...options, founder: false })
    net.link(d, a)
    net.pass(3 * options.deadNodeTimeoutMs)
    if (!a.status.unready?.endsWith('carillon remove b c')) return `a does not wait for b and c: ${a.status.unready}`
    const dead = a.status.members.filter(({ name }) => 'bc'.includes(name))
    net.step(a, { type: 'info', info: { ...noInfo, removed: dead.map(({ id }) => id) } })
    net.pass(5000)
    return d.engine.ready && d.texts().join() === 'kept' ? undefined : `d is ${d.state}, and has ${d.texts()}`
  },
)
