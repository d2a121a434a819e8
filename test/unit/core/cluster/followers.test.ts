import { test } from 'tap'
import { splitAll } from '../../../../src/core/log/block.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import { type CoreOptions, coreDefaults } from '../../../../src/core/options.js'
import type { Committed, Fetch, Forward, ObserverState, PeerMessage } from '../../../../src/core/peer-messages.js'
import { flattenInfo, noInfo } from '../../../../src/core/status.js'
import { ScriptedNetwork } from '../../../support/scripted-network.js'
import { message, nodeId, SingleNode } from '../../../support/single-node.js'

const stateOf = (name: string): ObserverState => ({
  id: name as NodeId,
  name,
  url: `http://${name}`,
  ready: true,
  info: noInfo,
})

test('observers that follow each other in a ring are known once each', (t) => {
  const [b, c] = ['b', 'c'].map(stateOf) as [ObserverState, ObserverState]
  const net = new ScriptedNetwork()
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
  const net = new ScriptedNetwork()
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
  const net = new ScriptedNetwork()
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

test('an observer shows members as suspect when it can reach none', (t) => {
  const net = new ScriptedNetwork()
  const observer = net.observe('web', net.start(['a']))
  net.pass(1000)
  t.match(observer.status.members, [{ name: 'a', state: 'alive' }])
  net.lose = () => true
  net.pass(4000)
  t.match(observer.status.members, [{ name: 'a', state: 'suspect' }])
  t.end()
})

test('an observer is listed whatever its URL, and a worker never', (t) => {
  const net = new ScriptedNetwork()
  const url = 'https://push.example.org'
  const members = net.start(['a', 'b'], { url })
  const first = net.observe('first', members.slice(0, 1), { url })
  net.observe('second', [first], { url })
  net.observe('worker', members.slice(0, 1), { isWorker: true })
  net.pass(4000)
  for (const { status } of members) t.strictSame(status.observers?.map(({ name }) => name).sort(), ['first', 'second'])
  t.end()
})

const follower = nodeId(1)
const follow: Fetch = { type: 'fetch', transfer: 1, acked: 0, purpose: 'follow', view: undefined, have: [], until: [] }

/** Starts a node with one follower, which the test plays. */
const startFollowed = (options: Partial<CoreOptions> = {}) => {
  const node = new SingleNode(options)
  /** Returns the frames that have been sent since the last call, or are sent within this time. */
  const collect = (ms = 20): PeerMessage[] => {
    node.pass(ms)
    return node.effects.splice(0).flatMap((each) => (each.type === 'send' ? each.message : []))
  }
  const commits = (ms?: number): Committed[] => collect(ms).filter((frame) => frame.type === 'committed')
  node.received(follower, follow)
  node.pass(1)
  collect(0)
  return { node, collect, commits }
}

const recordsOf = ({ runs }: Committed) => runs.flatMap(({ records }) => splitAll(records))
const seqsOf = (frame: Committed): number[] => recordsOf(frame).map(({ seq }) => seq)

test('commits are collected into frames of limited size, each of which says where it begins', (t) => {
  const { node, commits } = startFollowed({ maxPeerBatchBytes: 3000 })
  for (const bytes of [5000, 1000, 1000, 1000, 1000, 1000]) {
    node.publish(message('a', 'x'.repeat(bytes)))
    node.pass(1)
  }
  t.strictSame(
    commits(coreDefaults.heartbeatMs + 20).map((frame) => [new Map(frame.before).get(node.engine.id), seqsOf(frame)]),
    [
      [0, [1]],
      [1, [2, 3]],
      [3, [4, 5]],
      [5, [6]],
      [6, []],
    ],
  )
  t.end()
})

test('followers get no keys and no producers', (t) => {
  const { node, commits } = startFollowed()
  node.publish(message('a', 1, { key: 'k' }))
  node.publish(message('a', 2, { dedupKey: { user: '', key: 'producer' }, number: 1 }))
  t.strictSame(
    commits().flatMap((frame) => recordsOf(frame).map(({ dedupKey, number }) => dedupKey ?? number)),
    [undefined, undefined],
  )
  t.end()
})

test('a further follower does not make the first one miss unsent commits', (t) => {
  const { node, commits } = startFollowed()
  node.publish(message('a', 1))
  node.received(nodeId(2), { ...follow, have: [[node.engine.id, 1]] })
  t.strictSame(commits().flatMap(seqsOf), [1])
  t.end()
})

test('a follower that has left gets nothing more, and the next one gets none of its unsent commits', (t) => {
  const { node, collect, commits } = startFollowed()
  node.publish(message('a', 1))
  node.received(follower, { type: 'unfollow' })
  node.publish(message('a', 2))
  t.strictSame(collect(1000), [])
  node.received(nodeId(2), { ...follow, have: [[node.engine.id, 2]] })
  node.publish(message('a', 3))
  t.strictSame(commits().flatMap(seqsOf), [3])
  t.end()
})

test('a node that stops sends its last commits, dismisses its followers once, and turns new ones away', (t) => {
  const types = (frames: readonly PeerMessage[]): string[] => frames.map(({ type }) => type)
  for (const isUnsent of [false, true]) {
    const { node, collect } = startFollowed()
    if (isUnsent) node.publish(message('a', 1))
    node.step({ type: 'drain' })
    t.strictSame(types(collect(0)), isUnsent ? ['committed', 'unfollowed'] : ['unfollowed'])
    t.strictSame(collect(1000), [])
    node.received(nodeId(2), follow)
    t.strictSame(collect(), [{ type: 'unfollowed', ready: false }])
  }
  t.end()
})

test('the first part of a forwarded publish is used at most once, and not after its link has closed', (t) => {
  const { node } = startFollowed()
  const forward = (number: number, text: string, more: boolean): void => {
    const id = { type: 'forward', observer: follower, number, ageMs: 0, minReplicas: 1 } as const
    node.received(follower, { ...id, messages: [message('a', text)], more } satisfies Forward)
  }
  forward(1, 'first', true)
  forward(1, 'last', false)
  forward(1, 'again', false)
  forward(2, 'cut off', true)
  node.step({ type: 'unlinked', peer: follower })
  forward(2, 'whole', false)
  t.strictSame(node.poll('earliest', ['a']).texts, ['first', 'last', 'again', 'whole'])
  t.end()
})

test('a duplicate reaches observers without its payload, and leaves no hole in their logs', (t) => {
  const net = new ScriptedNetwork()
  const members = net.start(['a', 'b'])
  const observer = net.observe('web', members.slice(0, 1))
  net.until(() => observer.engine.ready)
  const sent: Committed[] = []
  net.lose = (_, __, frame) => frame.type === 'committed' && sent.push(frame) < 0
  for (const member of members) member.publish(message('a', 1, { key: 'k' }))
  net.pass(50)
  t.strictSame(
    sent.flatMap(recordsOf).map(({ tail }) => tail.length > 0),
    [true, false],
  )
  t.strictSame(observer.texts(), [1])
  t.end()
})
