import { test } from 'tap'
import type { PeerMessage } from '../../../../src/core/peer-messages.js'
import { decode, encode } from '../../../../src/server/cluster/wire/codec.js'
import { PeerError } from '../../../../src/server/cluster/wire/peer-error.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, textsOf } from '../../../support/single-node.js'

const broken = (net: ScriptedNetwork): unknown[] =>
  net.nodes.flatMap((node) => [
    ...(node.up ? node.engine.audit() : []),
    ...node.reports.filter(({ event }) => event === 'invariant_broken'),
  ])

const read = (
  node: ScriptedNode,
  cursor: string,
  channels = ['a'],
): { texts: unknown[]; cursor: string; gap: string | undefined } => {
  const delivery = node.deliveries.get(node.poll({ cursor }, channels))
  return { texts: delivery ? textsOf(delivery) : [], cursor: delivery?.cursor ?? '', gap: delivery?.gap?.reason }
}

test('messages that are published on any of three nodes have the same order and ids on all', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const waiting = b.poll('now', ['a'], { waitMs: 5000 })
  const publishers = [a, b, c, a, b, c].map((node, i) => node.publish(message('a', i)))
  net.pass(20)
  const outcomes = publishers.map((publisher, i) => net.nodes[i % 3]?.outcomes.get(publisher))
  t.ok(outcomes.every((outcome) => outcome?.ok && outcome.replicas === 3))
  t.ok(b.deliveries.get(waiting)?.messages.length)
  t.equal(a.texts().length, 6)
  t.strictSame(b.texts(), a.texts())
  t.strictSame(c.texts(), a.texts())
  const ids = (node: ScriptedNode): string[] =>
    node.deliveries.get(node.poll('earliest', ['a']))?.messages.map(({ id }) => id) ?? []
  t.strictSame(ids(a), ids(b))
  const published = outcomes.map((outcome) => (outcome?.ok ? outcome.ids[0] : ''))
  t.strictSame([...published].sort(), [...ids(c)].sort(), 'a publisher is given the id that subscribers see')
  t.strictSame(broken(net), [])
  t.end()
})

test('after a kill nothing acknowledged is lost, and the others continue immediately', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const publisher = a.publish(message('a', 1))
  net.until(() => a.outcomes.has(publisher))
  net.kill(a)
  const killedMs = net.ms
  const next = b.publish(message('a', 2))
  net.until(() => b.outcomes.has(next))
  compare(t, net.ms - killedMs, '<', 500, 'within half a second of virtual time')
  t.match(b.outcomes.get(next), { ok: true, replicas: 2 })
  net.pass(5)
  t.strictSame(b.texts(), [1, 2])
  t.strictSame(c.texts(), [1, 2])
  net.kill(b)
  const alone = c.publish(message('a', 3))
  net.until(() => c.outcomes.has(alone))
  t.match(c.outcomes.get(alone), { ok: false }, 'one of three is no majority')
  t.equal(c.gauge('retained_messages'), 2)
  t.strictSame(broken(net), [])
  t.end()
})

test('a node that joins late answers every cursor that others gave', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { maxPeerBatchBytes: 4000 }) as [ScriptedNode, ScriptedNode]
  const cursors: string[] = []
  for (let i = 0; i < 300; i++) {
    const node = i % 2 ? a : b
    node.publish(message(i % 3 ? 'a' : 'b', i))
    if (i % 10) continue
    net.pass(5)
    cursors.push(a.deliveries.get(a.poll('now', ['a']))?.cursor ?? '')
  }
  net.pass(20)
  const c = net.add('c', { founder: false })
  net.link(b, c)
  t.equal(c.refusals.get(c.poll('now', ['a'])), 'not_ready')
  net.until(() => c.engine.ready)
  t.strictSame(c.texts('b'), a.texts('b'))
  for (const cursor of cursors) t.strictSame(read(c, cursor), read(a, cursor))
  t.strictSame(broken(net), [])
  t.end()
})

test('a new node knows what was evicted before it joined', (t) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b'], { retentionCount: 5 }) as [ScriptedNode, ScriptedNode]
  const start = a.deliveries.get(a.poll('now', ['a']))?.cursor ?? ''
  for (let i = 0; i < 20; i++) a.publish(message('a', i))
  net.pass(20)
  const c = net.add('c', { founder: false, retentionCount: 5 })
  net.link(a, c)
  net.until(() => c.engine.ready)
  t.match(read(c, start), { gap: 'evicted', texts: [15, 16, 17, 18, 19] })
  t.strictSame(read(c, start), read(a, start))
  t.end()
})

test('after a partition, the minority gets the messages of the majority once, and drops its own', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  a.publish(message('a', 'before'))
  net.pass(10)
  const { cursor } = read(a, a.deliveries.get(a.poll('earliest', ['x']))?.cursor ?? '')
  for (const node of [a, b]) net.cut(node, c)
  const publisher = c.publish(message('a', 'minority'))
  net.until(() => a.view === 'ab' && !c.engine.ready)
  a.publish(message('a', 'majority'))
  net.pass(10)
  t.match(c.outcomes.get(publisher), { ok: false })
  t.equal(c.refusals.get(c.poll({ cursor }, ['a'])), 'not_ready')
  for (const node of [a, b]) net.heal(node, c)
  net.until(() => a.view === 'abc' && c.engine.ready)
  for (const node of [a, b, c]) t.strictSame(node.texts(), ['before', 'majority'])
  const missed = read(c, cursor)
  t.match(missed, { texts: ['majority'], gap: undefined })
  t.strictSame(read(a, missed.cursor).texts, [])
  t.strictSame(broken(net), [])
  t.end()
})

test('an unconfirmed publish has an unknown outcome, and a retry delivers it once', (t) => {
  const net = new ScriptedNetwork()
  const options = { publishTimeoutMs: 500, suspectTimeoutMs: 3000 }
  const [a, b, c] = net.start(['a', 'b', 'c'], options) as [ScriptedNode, ScriptedNode, ScriptedNode]
  for (const node of [a, b]) net.cut(node, c)
  const key = { key: 'k', digest: 'd' }
  const publisher = a.publish(message('a', 1, key))
  net.pass(600)
  t.match(a.outcomes.get(publisher), { ok: false, code: 'outcome_unknown', unknown: true })
  t.strictSame(a.texts(), [], 'nobody is shown what may be lost')
  net.until(() => a.view === 'ab')
  t.strictSame(a.texts(), [1])
  for (const node of [a, b]) net.heal(node, c)
  net.until(() => a.view === 'abc' && c.engine.ready)
  for (const node of [a, b, c]) {
    const again = node.publish(message('a', 1, key))
    net.pass(10)
    t.match(node.outcomes.get(again), { ok: true, duplicates: [true] })
    t.strictSame(node.texts(), [1])
  }
  t.strictSame(broken(net), [])
  t.end()
})

test('of two publishes with one key on two nodes, one is a duplicate', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const key = { key: 'k', digest: 'd' }
  const one = a.publish(message('a', 1, key))
  const two = b.publish(message('a', 1, key))
  const other = c.publish(message('a', 'other', { key: 'k', digest: 'e' }))
  net.pass(20)
  const first = a.outcomes.get(one)
  const second = b.outcomes.get(two)
  t.ok(first?.ok && second?.ok && first.ids[0] === second.ids[0])
  t.strictSame(first?.ok && second?.ok && [first.duplicates, second.duplicates].flat().sort(), [false, true])
  t.match(c.outcomes.get(other), { ok: false, code: 'key_conflict', unknown: false })
  for (const node of net.nodes) t.strictSame(node.texts(), [1])
  t.end()
})

test('maxUnacknowledgedBytes and maxQueue limit unconfirmed messages', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], { maxUnacknowledgedBytes: 1000 }) as [
    ScriptedNode,
    ScriptedNode,
    ScriptedNode,
  ]
  for (const node of [a, c]) net.cut(node, b)
  const publishers = [1, 2, 3, 4, 5, 6].map((text) => a.publish(message('a', text)))
  compare(t, a.gauge('unacknowledged_bytes'), '<=', 1000)
  const refused = publishers.filter((publisher) => a.outcomes.has(publisher))
  compare(t, refused.length, '>', 0)
  t.match(a.outcomes.get(refused[0] ?? {}), { ok: false, code: 'overloaded', unknown: false })
  net.until(() => a.view === 'ac')
  t.equal(a.texts().length, 6 - refused.length)
  t.equal(a.gauge('unacknowledged_bytes'), 0)
  t.end()
})

for (const limit of ['unacknowledged_bytes', 'publish_queue'])
  test(`small publishes of one user leave capacity in ${limit} for the others`, (t) => {
    const net = new ScriptedNetwork()
    const options = limit === 'publish_queue' ? { maxQueue: 100 } : { maxUnacknowledgedBytes: 100_000 }
    const [a, b, c] = net.start(['a', 'b', 'c'], options) as [ScriptedNode, ScriptedNode, ScriptedNode]
    net.lose = (_, __, { type }) => type === 'state' || type === 'synced'
    net.kill(c)
    net.until(() => a.state === 'frozen' || b.state === 'frozen')
    const frozen = a.state === 'frozen' ? a : b
    const publish = (principal: string) => frozen.outcomes.get(frozen.publish(message('a', 1), { principal }))
    for (let i = 0; i < 1000; i++) publish('eve')
    t.match(publish('eve'), { limit })
    t.equal(publish('bo'), undefined)
    t.end()
  })

test('unconfirmed messages cannot bring more channels than the memory holds', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], { maxMemory: 100_000 }) as [ScriptedNode, ScriptedNode, ScriptedNode]
  for (const node of [a, c]) net.cut(node, b)
  const publishers = Array.from({ length: 500 }, (_, i) => a.publish(message(`c${i}`, i)))
  t.match(a.outcomes.get(publishers.at(-1) ?? {}), { ok: false, limit: 'memory' })
  net.until(() => a.view === 'ac' && a.gauge('channels') > 0)
  compare(t, a.gauge('memory_bytes'), '<', 100_000)
  t.end()
})

test('unconfirmed messages without a new channel or key reserve no memory', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], { maxMemory: 100_000 }) as [ScriptedNode, ScriptedNode, ScriptedNode]
  a.publish(message('a', 0))
  net.until(() => a.texts().length === 1)
  for (const node of [a, c]) net.cut(node, b)
  for (let i = 0; i < 500; i++) a.publish(message('a', i))
  net.pass(100)
  const publisher = a.publish(message('new', 1, { tenant: 'other', key: 'k', digest: '' }))
  net.until(() => a.outcomes.has(publisher))
  t.match(a.outcomes.get(publisher), { ok: true })
  t.end()
})

test('a publish during a view change waits for the view, as many as maxQueue', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], { maxQueue: 2 }) as [ScriptedNode, ScriptedNode, ScriptedNode]
  net.lose = (_, __, { type }) => type === 'state' || type === 'synced'
  net.kill(c)
  net.until(() => a.state === 'frozen' || b.state === 'frozen')
  const frozen = a.state === 'frozen' ? a : b
  const publishers = [1, 2, 3].map((text) => frozen.publish(message('a', text)))
  t.match(frozen.outcomes.get(publishers[2] ?? {}), { ok: false, code: 'overloaded', limit: 'publish_queue' })
  compare(t, frozen.gauge('queued_bytes'), '>', 0)
  net.lose = () => false
  net.until(() => publishers.every((publisher) => frozen.outcomes.has(publisher)))
  t.strictSame(
    publishers.map((publisher) => frozen.outcomes.get(publisher)?.ok),
    [true, true, false],
  )
  t.strictSame(a.texts(), [1, 2])
  t.strictSame(b.texts(), [1, 2])
  t.end()
})

test('minReplicas refuses a publish if the view is too small, and its outcome is unknown if the view shrinks', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const refused = a.publish(message('a', 1), { minReplicas: 4 })
  t.match(a.outcomes.get(refused), { ok: false, code: 'too_few_replicas', unknown: false })
  net.lose = (_, to) => to === c
  const doubtful = a.publish(message('a', 2), { minReplicas: 3 })
  net.kill(c)
  net.until(() => a.outcomes.has(doubtful))
  t.match(a.outcomes.get(doubtful), { ok: false, code: 'too_few_replicas', unknown: true })
  net.until(() => b.view === 'ab')
  t.strictSame(b.texts(), [2], 'it was delivered all the same')
  t.end()
})

test('maxMembers limits the members of a cluster', (t) => {
  const net = new ScriptedNetwork()
  net.start(['a', 'b'], { maxMembers: 2 })
  for (const name of ['c', 'd', 'e']) {
    const node = net.add(name, { founder: false, maxMembers: 2 })
    for (const other of net.nodes) net.link(node, other)
  }
  net.pass(8000)
  for (const node of net.nodes) t.ok(node.engine.status(net.now).members.length <= 3, node.name)
  t.strictSame(broken(net), [])
  t.end()
})

test('a node that leaves confirms messages until the others have a view without it', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  net.step(c, { type: 'drain' })
  net.step(c, { type: 'leave' })
  const ms = net.ms
  const publisher = a.publish(message('a', 1))
  net.pass(10)
  t.match([a.outcomes.get(publisher), a.view, c.engine.hasLeft], [{ ok: true, replicas: 3 }, 'abc', false])
  net.until(() => a.view === 'ab' && b.view === 'ab')
  compare(t, net.ms - ms, '<', 600, 'long before it could be suspected')
  net.pass(50)
  t.ok(c.engine.hasLeft)
  t.equal(c.view, 'abc', 'it founds no view of its own')
  t.end()
})

test('a restarted node replaces its former incarnation in the view', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  a.publish(message('a', 1))
  net.pass(10)
  net.kill(b)
  const reborn = net.add('b', { founder: false })
  net.link(a, reborn)
  net.until(() => reborn.engine.ready && a.view === 'ab')
  t.strictSame(reborn.texts(), [1])
  const members = a.engine.status(net.now).members.map(({ name }) => name)
  t.strictSame(members, ['a', 'b'])
  t.end()
})

test('dead origins are forgotten when no cursor can need them', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c'], { retentionMs: 1000, maxObserverLagMs: 1000 }) as [
    ScriptedNode,
    ScriptedNode,
  ]
  b.publish(message('a', 1))
  net.pass(10)
  const { cursor } = read(a, a.deliveries.get(a.poll('earliest', ['x']))?.cursor ?? '')
  net.kill(b)
  net.pass(30_000)
  t.match(read(a, cursor).cursor, b.id, 'not before a later message: observers need it to read the new cursors')
  a.publish(message('other', 0))
  net.pass(500)
  t.match(read(a, cursor).cursor, b.id, 'nor while an observer may serve that lacks this message')
  net.pass(1500)
  t.match(read(a, cursor).cursor, b.id, 'nor while a cursor from before this message must get no gap')
  net.pass(1600)
  a.publish(message('a', 2))
  net.pass(10)
  const delivery = a.deliveries.get(a.poll('earliest', ['a']))
  t.notMatch(delivery?.cursor, b.id)
  t.match(cursor, b.id)
  t.strictSame(
    read(a, cursor),
    { texts: [2], cursor: delivery?.cursor, gap: undefined },
    'and cursors that name them still work',
  )
  t.strictSame(broken(net), [])
  t.end()
})

test('a node that restarts with its clock set back is admitted', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  a.publish(message('a', 1))
  net.pass(10)
  net.wallMs -= 60_000
  net.kill(b)
  const reborn = net.add('b', { founder: false })
  t.ok(reborn.id < b.id, `${reborn.id} sorts before ${b.id}`)
  net.link(a, reborn)
  net.until(() => reborn.engine.ready && a.view === 'ab')
  t.strictSame(reborn.texts(), [1])
  t.strictSame(broken(net), [])
  t.end()
})

test('a new node with the name of a running node stops, and causes no view change', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  const twin = net.add('a', { founder: false })
  for (const node of [a, b]) net.link(twin, node)
  net.pass(10_000)
  t.equal(twin.state, 'draining')
  t.ok(twin.reports.some(({ event }) => event === 'duplicate_node_name'))
  for (const node of [a, b]) t.equal(node.view, 'ab')
  t.equal(a.engine.status(net.now).counters['views'], 1, 'no view came and went for it')
  t.end()
})

test('a node whose name was taken while it was away leaves when it returns', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  for (const node of [b, c]) net.cut(a, node)
  net.until(() => b.view === 'bc' && !a.engine.ready)
  const twin = net.add('a', { founder: false })
  for (const node of [b, c]) net.link(twin, node)
  net.until(() => twin.engine.ready && b.view === 'abc')
  for (const node of [b, c]) net.heal(a, node)
  net.link(a, twin)
  net.until(() => a.state === 'draining')
  net.pass(5000)
  for (const node of [twin, b, c]) t.equal(node.view, 'abc')
  t.ok(twin.engine.ready)
  t.strictSame(broken(net), [])
  t.end()
})

test('records that are retained only for their keys are copied to a new node', (t) => {
  const net = new ScriptedNetwork()
  const limits = { retentionCount: 3 }
  const [a] = net.start(['a', 'b'], limits) as [ScriptedNode, ScriptedNode]
  for (let i = 0; i < 8; i++) a.publish(message('a', i, { key: `k${i}`, digest: 'd' }))
  net.pass(20)
  const sent: PeerMessage[] = []
  net.lose = (_, __, message) => {
    sent.push(message)
    return false
  }
  const c = net.add('c', { founder: false, ...limits })
  net.link(a, c)
  net.until(() => c.engine.ready)
  for (const message of sent) t.notOk(decode(encode(message)) instanceof PeerError, message.type)
  const again = c.publish(message('a', 0, { key: 'k0', digest: 'd' }))
  net.until(() => c.outcomes.has(again))
  t.match(c.outcomes.get(again), { ok: true, duplicates: [true] })
  t.end()
})

test('a lagging node reports no gap to a subscriber that comes from a faster one', (t) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  a.publish(message('a', 0))
  net.pass(10)
  for (const node of [b, c]) net.reject(node, a)
  // The lagging node does not notice that the others go on without it.
  a.isPaused = true
  const d = net.add('d', { founder: false })
  net.cut(a, d)
  net.link(b, d)
  net.until(() => d.engine.ready)
  d.publish(message('a', 1))
  net.pass(10)
  const { cursor } = read(d, d.deliveries.get(d.poll('earliest', ['a']))?.cursor ?? '')
  t.strictSame(read(a, cursor), { gap: undefined, texts: [], cursor })
  a.isPaused = false
  for (const node of [b, c, d]) net.heal(node, a)
  net.until(() => a.view === 'abcd' && a.engine.ready)
  t.match(read(a, cursor), { gap: undefined, texts: { length: 0 } }, 'nor after it has caught up')
  t.end()
})
