import { test } from 'tap'
import { maxListBytes } from '../../../../src/core/presence/rooms.js'
import { maintenanceLimits } from '../../../../src/core/retention/channel-registry.js'
import * as scenarios from '../../../scenarios/presence.js'
import { playAll } from '../../../scenarios/support/play.js'
import { SingleNode } from '../../../support/single-node.js'

const { enter, leastDuring, leaveOf, listOf, membership, room, stateOf } = scenarios

playAll(scenarios)

test('a list has its members in order, and says who joined and left', (t) => {
  const node = new SingleNode()
  const tabs = ['bo', 'ann', 'ann'].map((id) => enter(node, id))
  node.pass(2500)
  t.strictSame(listOf(node), { count: 2, members: [{ id: 'ann' }, { id: 'bo' }], joined: ['ann', 'bo'], left: [] })
  for (const subscriber of tabs.slice(0, 2)) node.step({ type: 'cancel', subscriber })
  node.pass(12_000)
  t.strictSame(
    listOf(node),
    { count: 1, members: [{ id: 'ann' }], joined: [], left: ['bo'] },
    'two tabs are one member',
  )
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('a member with polls stays for the timeout after the last one', (t) => {
  const node = new SingleNode()
  node.poll('now', [room], { waitMs: 0, memberships: [membership('ann')] })
  node.pass(2500)
  t.equal(leastDuring(node, 56_500), 1)
  node.pass(3000)
  t.equal(listOf(node)?.count, 0)
  t.end()
})

test('a large room has a count only, and lists its members again when it shrinks', (t) => {
  const node = new SingleNode({ maxPresenceMembers: 2 })
  const [subscriber = {}] = ['ann', 'bo', 'cy'].map((id) => enter(node, id))
  node.pass(2500)
  t.strictSame(listOf(node), { count: 3 })
  node.step({ type: 'cancel', subscriber })
  node.pass(12_000)
  t.strictSame(listOf(node)?.members, [{ id: 'bo' }, { id: 'cy' }])
  t.end()
})

test('a list that would be too large has a count only, and states outlast that', (t) => {
  const node = new SingleNode({ maxPresenceMembers: 1000 })
  const ids = ['ann', 'bo']
  for (const id of ids) enter(node, id)
  node.publish(ids.map((id) => stateOf(id, { text: 'x'.repeat(maxListBytes / 2) })))
  node.pass(200_000)
  t.strictSame(listOf(node), { count: 2 })
  node.publish(stateOf('ann', {}))
  node.pass(2000)
  t.match(listOf(node)?.members, [{ id: 'ann' }, { id: 'bo', state: { text: /^x+$/ } }])
  t.end()
})

test('a refused poll makes no member', (t) => {
  const node = new SingleNode()
  t.equal(node.poll({ cursor: 'nonsense' }, [room], { memberships: [membership('ann')] }).refusal, 'bad_cursor')
  node.pass(2500)
  t.equal(listOf(node), undefined)
  t.end()
})

test('members stay when the quota for channels refuses new ones', (t) => {
  const node = new SingleNode({ maxChannels: 3, maxTenantShare: 100 })
  enter(node, 'ann')
  node.pass(2500)
  for (let i = 0; i < 5; i++) enter(node, 'bo', `presence:${i}`)
  t.equal(leastDuring(node, 130_000), 1)
  t.end()
})

test('nothing is left of a room that everybody has left', (t) => {
  const node = new SingleNode({ retentionMs: 60_000 })
  node.step({ type: 'cancel', subscriber: enter(node, 'gone at once') })
  const subscriber = enter(node, 'ann')
  node.publish([stateOf('ann', {}), stateOf('never here', {}), leaveOf('never here', 'tab')])
  node.pass(2500)
  node.step({ type: 'cancel', subscriber })
  node.pass(400_000)
  t.strictSame(
    (['channels', 'memory_bytes'] as const).map((name) => node.gauge(name)),
    [0, 0],
  )
  t.end()
})

test('a paused node refuses a forwarded batch of states as a whole or not at all', (t) => {
  for (const [betweenMs, isStored] of [
    [1, false],
    [5000, true],
  ] as const) {
    const [node, observer] = [new SingleNode(), new SingleNode().engine.id]
    const forward = { type: 'forward', observer, number: 1, ageMs: 0, minReplicas: 1 } as const
    node.pass(12_000)
    node.ms += 30_000
    node.received(observer, { ...forward, messages: [stateOf('ann', {})], more: true })
    node.pass(betweenMs)
    node.received(observer, { ...forward, messages: [stateOf('bo', {})], more: false })
    const answers = node.effects.flatMap((each) =>
      each.type === 'send' && each.message.type === 'forwarded' ? each.message.outcome.ok : [],
    )
    t.strictSame(answers, [isStored])
  }
  t.end()
})

test('a busy room publishes one list a second', (t) => {
  const node = new SingleNode()
  const counts = new Set<number | undefined>()
  for (let i = 0; i < 40; i++) {
    enter(node, `user${i}`)
    node.pass(250)
    counts.add(listOf(node)?.count)
  }
  t.ok(counts.size <= 11, `${counts.size} lists in ten seconds`)
  t.end()
})

test("a state counts twice towards its user's limit, because the cluster keeps a copy of it", (t) => {
  const node = new SingleNode()
  const states = Array.from({ length: maintenanceLimits.withStates / 2 }, (_, i) => stateOf('ann', {}, `${room}${i}`))
  t.equal(node.publish(states, { principal: 'ann' })?.ok, true)
  t.match(node.publish(stateOf('ann', {}), { principal: 'ann' }), { limit: 'user_quota' })
  t.end()
})
