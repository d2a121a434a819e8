// When leases, states and lists are written, and who stays listed while a node cannot see renewals.
import { test } from 'tap'
import type { Channel } from '../../../../src/core/channels/channel.js'
import { joinPresenceName, kindOf, splitPresenceName } from '../../../../src/core/channels/names.js'
import { Revocations, toMessage } from '../../../../src/core/channels/revocations.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { Leases } from '../../../../src/core/presence/leases.js'
import { OwnPublishes, writeBudget } from '../../../../src/core/presence/own-publishes.js'
import type { OwnPublisher } from '../../../../src/core/results.js'
import type { Subscribe, Subscriber } from '../../../../src/core/step.js'
import {
  enter,
  leastDuring,
  leaveOf,
  listOf,
  membership,
  openTab,
  record,
  room,
  stateOf,
  withAnn,
} from '../../../scenarios/presence.js'
import { ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { compare } from '../../../support/compare.js'
import { message, SingleNode } from '../../../support/single-node.js'

/** Counts what the node commits from now on, by kind. Each of these messages is sent to the whole cluster. */
const countWrites = (node: SingleNode): Record<string, number> => {
  const counts: Record<string, number> = {}
  node.engine.channels[0]?.taps.push(({ tenant, channel }) => {
    const kind = kindOf(tenant) === 'leases' ? splitPresenceName(channel)[3] : 'list'
    counts[kind] = (counts[kind] ?? 0) + 1
  })
  return counts
}

/** A lease that another node has written, and does not renew. */
const leaseOf = (id: string, ttlMs: number, presenceSession = '') => ({
  ...record(joinPresenceName(room, id, presenceSession, 'lease'), JSON.stringify({ id })),
  ttlMs,
})

const pollAs = (node: SingleNode, id: string): Subscriber =>
  node.poll('now', [room], { waitMs: 0, memberships: [membership(id)] }).subscriber

const removeAnn = (node: SingleNode): void => {
  const limits = { lifetimeMs: 600_000, leewayMs: 10_000 }
  const removal = node.engine.revocations.create({ tenant: 'main', user: 'ann', target: room }, node.now.wall, limits)
  node.publish(toMessage(removal))
}

const idsOf = (node: SingleNode) => listOf(node)?.members?.map(({ id }) => id)

test('a member costs four leases, one list and one copy of its state a minute, however often it polls', (t) => {
  const [node] = withAnn()
  node.publish(stateOf('ann', { n: 1 }))
  node.pass(5000)
  const writes = countWrites(node)
  for (let i = 0; i < 120; i++, node.pass(1000)) pollAs(node, 'ann')
  t.strictSame(writes, { lease: 8, copy: 2, list: 2 })
  t.end()
})

test('a disconnect costs one lease and one list, and an empty room costs nothing', (t) => {
  const [node, subscriber] = withAnn()
  const writes = countWrites(node)
  node.step({ type: 'cancel', subscriber })
  node.pass(200_000)
  t.strictSame(writes, { lease: 1, list: 1 })
  t.end()
})

for (const [how, leave] of Object.entries({
  disconnects: (node: SingleNode) => node.step({ type: 'cancel', subscriber: openTab(node, 'tab') }),
  'gives up on a reconnect': (node: SingleNode) => {
    node.publish(leaseOf('ann', 45_000, 'tab'))
    node.step({ type: 'cancel', subscriber: openTab(node, 'tab') })
  },
  'stops polling': (node: SingleNode) => pollAs(node, 'ann'),
  leaves: (node: SingleNode) => openTab(node, 'tab') && node.publish(leaveOf('ann', 'tab')),
}))
  test(`a node forgets a member who ${how}`, (t) => {
    const node = new SingleNode()
    leave(node)
    node.pass(200_000)
    // A node asks this about each member that it remembers, whenever that member's lease is due.
    const calls = t.capture(Leases.prototype, 'hasLeft', Leases.prototype.hasLeft)
    node.pass(200_000)
    t.equal(calls().length, 0)
    t.end()
  })

test('a leave also ends the lease, which could otherwise outlast it', (t) => {
  const node = new SingleNode()
  openTab(node, 'tab')
  node.pass(12_000)
  const writes = countWrites(node)
  node.publish(leaveOf('ann', 'tab'))
  node.pass(30_000)
  openTab(node, 'tab')
  node.pass(2000)
  t.strictSame(writes, { left: 1, lease: 1, list: 1 })
  t.end()
})

test("a member's new info is listed without waiting for a renewal", (t) => {
  const [node] = withAnn()
  node.poll('now', [room], { memberships: [{ ...membership('ann'), entry: '{"id":"ann","info":1}' }] })
  node.pass(1000)
  t.strictSame(listOf(node)?.members, [{ id: 'ann', info: 1 }])
  t.end()
})

test("two nodes with different info for one member do not overwrite each other's leases in turn", (t) => {
  const [node] = withAnn()
  node.publish({ ...leaseOf('ann', 60_000), tail: '{"id":"ann","info":1}' })
  const writes = countWrites(node)
  node.pass(5000)
  t.strictSame(writes, { list: 1 })
  t.end()
})

test('a subscription that changes its rooms leaves the former ones', (t) => {
  const [node, subscriber] = withAnn()
  node.poll('now', ['a'], { subscriber, isPush: true, memberships: [] })
  node.pass(12_000)
  t.equal(listOf(node)?.count, 0)
  t.end()
})

test('a member that the balancer has moved keeps its whole lease', (t) => {
  const [node, subscriber] = withAnn()
  node.step({ type: 'cancel', subscriber, isMoved: true })
  t.equal(leastDuring(node, 30_000), 1)
  t.end()
})

const inTab = [{ ...membership('ann'), presenceSession: 'tab' }]

/** Returns a node that lists Ann because of a lease from another node, which has stopped or crashed. */
const afterFailure = (): SingleNode => {
  const node = new SingleNode()
  node.publish(leaseOf('ann', 45_000, 'tab'))
  node.pass(3000)
  return node
}

for (const attempts of [1, 3])
  test(`a member keeps its whole lease if it reconnects after a failure, and ${attempts} attempts time out`, (t) => {
    const node = afterFailure()
    for (let i = 0; i < attempts; i++) {
      const subscriber = openTab(node, 'tab')
      node.pass(1000)
      node.poll('now', [room], { subscriber, isPush: true, memberships: inTab })
      node.pass(8000)
      node.step({ type: 'cancel', subscriber })
    }
    t.equal(leastDuring(node, 30_000), 1)
    node.pass(32_000)
    t.equal(listOf(node)?.count, 0, 'it leaves within the timeout if it does not return')
    t.end()
  })

test('an attempt that times out keeps the lease, also if the previous one was long ago', (t) => {
  const node = afterFailure()
  for (let i = 0; i < 2; i++, node.pass(12_000)) node.step({ type: 'cancel', subscriber: openTab(node, 'tab') })
  t.equal(leastDuring(node, 5000), 1)
  t.end()
})

test('a reconnect that times out does not shorten the lease, however late the node gets to the lease', (t) => {
  const node = afterFailure()
  const subscriber = openTab(node, 'tab')
  node.pass(9900)
  node.step({ type: 'cancel', subscriber })
  node.ms += 1000
  t.equal(leastDuring(node, 30_000), 1)
  t.end()
})

for (const [what, connect] of Object.entries({
  'a reconnect that has lasted for the grace period': (node: SingleNode) => {
    const subscriber = openTab(node, 'tab')
    node.pass(6000)
    // A stream that catches up subscribes once for each page, which is not another attempt.
    node.poll('now', [room], { subscriber, isPush: true, memberships: inTab })
    node.pass(4000)
    return subscriber
  },
  'a stream that has replaced one at another node': (node: SingleNode) => {
    const subscriber = openTab(node, 'tab')
    node.pass(500)
    node.publish(leaseOf('ann', coreDefaults.presenceGraceMs, 'tab'))
    node.pass(500)
    return subscriber
  },
  'a stream that has replaced one at the same node': (node: SingleNode) => {
    const subscriber = openTab(node, 'tab')
    node.pass(11_000)
    node.step({ type: 'cancel', subscriber })
    return openTab(node, 'tab')
  },
  'a poll that follows one at another node': (node: SingleNode) =>
    node.poll('now', [room], { memberships: inTab }).subscriber,
}))
  test(`closing ${what} shortens the lease`, (t) => {
    const node = afterFailure()
    node.step({ type: 'cancel', subscriber: connect(node) })
    node.pass(12_000)
    t.equal(listOf(node)?.count, 0)
    t.end()
  })

test('a member that closes its connection between two polls keeps its whole lease', (t) => {
  const node = new SingleNode()
  const subscriber = pollAs(node, 'ann')
  node.pass(2500)
  node.step({ type: 'cancel', subscriber })
  t.equal(leastDuring(node, 30_000), 1)
  t.end()
})

test('a disconnect never makes a lease longer', (t) => {
  const [node, subscriber] = withAnn({ presenceTimeoutMs: 4000 })
  node.step({ type: 'cancel', subscriber })
  node.pass(5000)
  t.equal(listOf(node)?.count, 0)
  t.end()
})

test('a disconnect shortens a lease whose publish has an unknown outcome, and gives up when the lease ends', (t) => {
  const leases = new Leases(
    coreDefaults,
    () => undefined,
    () => {},
    new Revocations(0, 100),
  )
  /** Returns the lifetimes of the leases that are written at this time. None of them is confirmed. */
  const writtenAt = (nowMs: number) => {
    const out = new OwnPublishes()
    leases.check(nowMs, out)
    const publishes = out.drain()
    for (const { publisher } of publishes) (publisher as OwnPublisher).settle(false)
    return publishes.flatMap(({ messages }) => messages.map(({ ttlMs }) => ttlMs))
  }
  const subscriber = { subscription: {} }
  leases.setMemberships(
    { subscriber, tenant: 'main', memberships: [membership('ann')] } as Partial<Subscribe> as Subscribe,
    0,
  )
  t.strictSame(writtenAt(0), [60_000])
  leases.endMemberships(subscriber, true, 0)
  const retries = Array.from({ length: 100 }, (_, i) => writtenAt(1000 * (i + 1))).flat()
  t.strictSame(retries, Array(49).fill(10_000))
  t.end()
})

test('a lease whose publish has an unknown outcome is ended if it arrives after a removal', (t) => {
  const node = new SingleNode()
  const leases = new Leases(
    coreDefaults,
    () => undefined,
    () => {},
    node.engine.revocations,
  )
  const writtenAt = (nowMs: number) => {
    const out = new OwnPublishes()
    leases.check(nowMs, out)
    const publishes = out.drain()
    for (const { publisher } of publishes) (publisher as OwnPublisher).settle(false)
    return publishes.flatMap(({ messages }) => messages)
  }
  const answeredPoll = { subscriber: {}, tenant: 'main', memberships: [membership('ann')] }
  leases.setMemberships(answeredPoll as Partial<Subscribe> as Subscribe, 0)
  const [renewal] = writtenAt(0)
  t.strictSame(writtenAt(250), [])

  removeAnn(node)
  leases.wallMs = node.now.wall
  leases.onLeaseChanged({ tenant: renewal?.tenant, name: renewal?.channel } as Channel)
  t.match(writtenAt(500), [{ ttlMs: 1 }])
  t.end()
})

test('a subscription waits for the stored leases before it writes its own, but no longer than the grace period', (t) => {
  const leases = new Leases(
    coreDefaults,
    () => undefined,
    () => {},
    new Revocations(0, 100),
  )
  const request = { subscriber: { subscription: {} }, tenant: 'main', isPush: true, memberships: inTab }
  leases.setMemberships(request as Partial<Subscribe> as Subscribe, 0)
  const writesAt = (nowMs: number): boolean => {
    const out = new OwnPublishes()
    leases.check(nowMs, out, () => ({ isLoaded: false, isStale: false, lacksLeases: false }))
    return out.drain().length > 0
  }
  t.equal(Array.from({ length: 20 }, (_, i) => writesAt(1000 * i)).indexOf(true), 10)
  t.end()
})

/** Lets the time pass in which a node refuses every write after a pause. */
const passBacklog = (node: SingleNode): void => node.pass(coreDefaults.pauseBacklogMs + 10)

test('a state is refused after a pause beyond the grace period, or beyond half of the timeout', (t) => {
  const isTaken = (pauseMs: number, presenceTimeoutMs: number): boolean | undefined => {
    const [node] = withAnn({ presenceTimeoutMs })
    node.ms += pauseMs
    passBacklog(node)
    return node.publish(stateOf('ann', {}))?.ok
  }
  t.equal(isTaken(8500, 60_000), true)
  t.equal(isTaken(11_000, 60_000), false)
  t.equal(isTaken(6000, 10_000), false)
  t.end()
})

test('a subscription that outlasts a long pause of its node stays a member', (t) => {
  const [node] = withAnn()
  node.ms += 70_000
  t.equal(leastDuring(node, 30_000), 1)
  t.end()
})

test('after a pause, the state of a member without a lease is not refreshed, because it may have been erased', (t) => {
  const node = new SingleNode()
  node.pass(12_000)
  node.publish([leaseOf('bo', 59_000), stateOf('bo', { n: 1 })])
  node.pass(56_000)
  const writes = countWrites(node)
  node.ms += 5000
  node.pass(4000)
  t.strictSame(idsOf(node), ['bo'])
  t.equal(writes['copy'], undefined)
  t.end()
})

test('after a pause, a member keeps its state for the grace period, and then leaves', (t) => {
  const [node] = withAnn()
  node.publish([leaseOf('bo', 20_000), stateOf('bo', { n: 1 })])
  node.pass(2000)
  node.ms += 30_000
  node.pass(8000)
  t.strictSame(listOf(node)?.members?.[1]?.state, { n: 1 })
  node.pass(3000)
  t.strictSame(idsOf(node), ['ann'])
  t.end()
})

test('a pause does not delay a member who leaves explicitly', (t) => {
  const [node] = withAnn()
  node.ms += 8000
  passBacklog(node)
  node.publish(leaveOf('ann', ''))
  node.pass(2000)
  t.equal(listOf(node)?.count, 0)
  t.end()
})

test('a pause does not delay a member who is removed, also if its lease has expired meanwhile', (t) => {
  const node = new SingleNode()
  node.pass(20_000)
  node.publish(leaseOf('ann', 5000))
  node.pass(2000)
  node.ms += 8000
  passBacklog(node)
  node.pass(1000)
  t.strictSame(idsOf(node), ['ann'])
  removeAnn(node)
  node.pass(1500)
  t.strictSame(idsOf(node), [])
  t.end()
})

test('after a pause, the count of a large room neither drops nor includes users who were never counted', (t) => {
  const [node] = withAnn({ maxPresenceMembers: 2 })
  node.publish(['bo', 'cy'].map((id) => leaseOf(id, 5000)))
  node.pass(2000)
  node.publish(leaseOf('dan', 1000))
  node.ms += 8000
  node.pass(3000)
  t.strictSame(listOf(node), { count: 3 })
  node.publish([leaveOf('cy', ''), leaveOf('dan', '')])
  node.pass(2000)
  t.strictSame(listOf(node), { count: 2 }, 'the ids wait until all members have a lease')
  t.end()
})

test('a pause spares a member for its latest lease, although another presence session has ended before', (t) => {
  const [node] = withAnn()
  node.publish([leaseOf('bo', 5000, 'open'), leaseOf('bo', 500, 'closed')])
  node.pass(2000)
  node.ms += 8000
  t.equal(leastDuring(node, 5000), 2)
  t.end()
})

test('a member with a state is listed from the first sweep after its lease until the first after its end', (t) => {
  const [node] = withAnn()
  node.publish([leaseOf('bo', 3000), stateOf('bo', {})])
  node.pass(250)
  t.strictSame(idsOf(node), ['ann', 'bo'])
  node.pass(3000)
  t.strictSame(idsOf(node), ['ann'])
  t.end()
})

test('the state of a user who never joins is erased after the grace period', (t) => {
  const [node] = withAnn()
  node.publish(stateOf('bo', { n: 1 }))
  node.pass(11_000)
  node.publish(leaseOf('bo', 60_000))
  node.pass(2000)
  t.strictSame(listOf(node)?.members, [{ id: 'ann' }, { id: 'bo' }])
  t.end()
})

test('a resent state replaces the copy of an older one', (t) => {
  const [node] = withAnn()
  for (const n of [1, 2]) node.publish(record(joinPresenceName(room, 'ann', '', 'copy'), `${n} {"n":${n}}`))
  node.pass(2000)
  t.strictSame(listOf(node)?.members, [{ id: 'ann', state: { n: 2 }, state_version: 2 }])
  t.end()
})

test('a state in a new JetStream stream has a higher version than those in the deleted one', (t) => {
  const versionAt = (ms: number, updates: number): number => {
    const site = new ScriptedJetStreamCluster()
    site.ms = ms
    const node = site.start('one')
    node.poll('now', [room], { isPush: true, memberships: [membership('ann')] })
    for (let n = 0; n < updates; n++) node.publish(stateOf('ann', { n }))
    site.pass(3000)
    return Number(node.readPage({ last: 1 }, [room])?.messages[0]?.tail.match(/"state_version":(\d+)/)?.[1])
  }
  compare(t, versionAt(60_000, 1), '>', versionAt(1000, 5))
  t.end()
})

test('a room whose list cannot be read is reported, and does not stop the other rooms', (t) => {
  const [node] = withAnn()
  node.publish(message(room, 0, { tail: 'no JSON' }))
  enter(node, 'bo', 'presence:other')
  node.effects = []
  node.pass(5000)
  t.strictSame(
    node.effects.flatMap((each) => (each.type === 'report' ? each.report.event : [])),
    ['request_failed'],
  )
  t.equal(listOf(node, 'presence:other')?.count, 1)
  t.end()
})

test('leases are published in batches that fit into one NATS message', (t) => {
  const batchesOf = (count: number, bytes: number): number[] => {
    const out = new OwnPublishes()
    for (let i = 0; i < count; i++) out.add({ isWriting: false }, message('a', 'x'.repeat(bytes)))
    return out.drain().map(({ messages }) => messages.length)
  }
  t.strictSame(batchesOf(600, 1), [500, 100])
  t.strictSame(batchesOf(3, 100_000), [2, 1])
  t.end()
})

test('a subscription that starts without a cursor gets the current list, but no other old message', (t) => {
  const [node] = withAnn()
  node.publish(message('a', 1))
  node.effects = []
  node.poll('now', ['a', room, 'presence:empty'], { isPush: true })
  t.strictSame(
    node.effects.flatMap((each) => (each.type === 'push' ? each.delivery.messages[0]?.channel : [])),
    [room],
  )
  t.end()
})

test('a node that is stopping writes no leases', (t) => {
  const [node] = withAnn()
  const writes = countWrites(node)
  node.step({ type: 'drain', share: 0 })
  node.pass(30_000)
  t.strictSame(writes, {})
  t.end()
})

test('a lease that another node has shortened is renewed immediately, if its member is connected here', (t) => {
  const [node] = withAnn()
  node.publish(leaseOf('ann', 2000))
  t.equal(leastDuring(node, 5000), 1)
  t.end()
})

test('a disconnect shortens a lease only once, so that another node can keep the member', (t) => {
  const [node, subscriber] = withAnn()
  node.step({ type: 'cancel', subscriber })
  node.pass(260)
  node.publish(leaseOf('ann', 60_000))
  t.equal(leastDuring(node, 30_000), 1)
  t.end()
})

const roomsOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `${room}${i}`)

/** Opens a stream on which Eve joins these rooms. */
const enterAll = (node: SingleNode, rooms: readonly string[], info = 0): Subscriber => {
  const memberships = rooms.map((name) => ({ ...membership('eve', name), entry: JSON.stringify({ id: 'eve', info }) }))
  return node.poll('now', rooms, { subscriber: { principal: 'eve' }, isPush: true, memberships }).subscriber
}

/** The units that a user may spend in this many seconds. */
const budgetFor = (seconds: number): number => writeBudget.burst + 4 * seconds * writeBudget.perSweep

for (const change of ['reconnects', 'changes its info'])
  test(`a user who ${change} all the time causes only as many leases as it pays for`, (t) => {
    const [node, ann] = withAnn()
    const rooms = roomsOf(500)
    const writes = countWrites(node)
    for (let i = 0; i < 12; i++) {
      const subscriber = enterAll(node, rooms, change === 'reconnects' ? 0 : i)
      node.pass(250)
      node.step({ type: 'cancel', subscriber })
      if (change === 'reconnects') node.pass(250)
    }
    // A paid disconnect allows a free renewal.
    compare(t, writes['lease'] ?? 0, '<', change === 'reconnects' ? 2 * budgetFor(6) : budgetFor(3))
    node.step({ type: 'cancel', subscriber: ann })
    node.pass(12_000)
    t.equal(listOf(node)?.count, 0, 'other users are not delayed')
    t.end()
  })

/** Returns a node with rooms that each have 99 members with a large `info`. */
const withFullRooms = (rooms: readonly string[]): SingleNode => {
  const node = new SingleNode()
  const entryOf = (id: number): string => JSON.stringify({ id: `${id}`, info: 'x'.repeat(500) })
  for (const channel of rooms) {
    const memberships = Array.from({ length: 99 }, (_, id) => ({ channel, id: `${id}`, entry: entryOf(id) }))
    node.poll('now', [channel], { isPush: true, memberships })
  }
  node.pass(3000)
  return node
}

test('a user pays for the lists that its states cause, and is refused while it is over budget', (t) => {
  const rooms = roomsOf(60)
  const node = withFullRooms(rooms)
  const update = (id: string, name: string) => node.publish(stateOf(id, { at: node.ms }, name), { principal: id })
  const writes = countWrites(node)
  for (let i = 0; i < 6; i++, node.pass(1000)) for (const name of rooms) update('0', name)
  // A list of 50 kB for 100 records costs more than 19 units.
  compare(t, writes['list'] ?? 0, '<=', budgetFor(6) / 19)
  t.match(rooms.map((name) => update('0', name)).at(-1), { code: 'too_many_requests', limit: 'user_quota' })
  t.equal(update('1', `${room}0`)?.ok, true)
  node.pass(1000)
  t.equal(update('0', `${room}0`)?.ok, true, 'the debt is repaid')
  t.end()
})

test('joins are charged for their lists', (t) => {
  const rooms = roomsOf(60)
  const node = withFullRooms(rooms)
  enterAll(node, rooms)
  node.pass(500)
  t.match(node.publish(stateOf('eve', {}, rooms[0]), { principal: 'eve' }), { limit: 'user_quota' })
  t.end()
})

test('a user who returns after its lease has expired pays for a join', (t) => {
  const node = new SingleNode()
  const subscriber = enterAll(node, [room])
  node.pass(1000)
  node.step({ type: 'cancel', subscriber })
  node.pass(coreDefaults.presenceGraceMs + 2000)
  const charges = t.capture(OwnPublishes.prototype, 'charge')
  enterAll(node, [room])
  node.pass(500)
  t.ok(charges().some(({ args }) => args[0] === 'eve'))
  t.end()
})

test('a user who stays pays nothing for the renewals of its lease', (t) => {
  const node = new SingleNode()
  enterAll(node, [room])
  node.pass(1000)
  const charges = t.capture(OwnPublishes.prototype, 'charge')
  for (let i = 0; i < 40; i++, node.pass(1000)) enterAll(node, [room])
  t.equal(charges().filter(({ args }) => args[0] === 'eve').length, 0)
  t.end()
})

test('a user who is over budget still joins, stays, and leaves within the timeout', (t) => {
  t.capture(OwnPublishes.prototype, 'isOverBudget', () => true)
  const node = new SingleNode()
  const subscriber = enterAll(node, ['presence:other'])
  enterAll(node, [room], 1)
  node.pass(2500)
  enterAll(node, [room], 2)
  node.step({ type: 'cancel', subscriber })
  t.equal(leastDuring(node, 58_000), 1)
  t.strictSame(listOf(node)?.members, [{ id: 'eve', info: 2 }])
  t.equal(listOf(node, 'presence:other')?.count, 0)
  t.end()
})

test('a user who updates its state in one large room many times a second stays within its budget', (t) => {
  const node = withFullRooms([room])
  const outcomes = new Set<boolean | undefined>()
  for (let n = 0; n < 200; n++, node.pass(20)) outcomes.add(node.publish(stateOf('0', { n }), { principal: '0' })?.ok)
  t.strictSame([...outcomes], [true])
  t.end()
})

test('the cost of one change and the debt of one user are limited, and a trusted client has no debt', (t) => {
  const { burst, maxCharge, maxDebt, perSweep } = writeBudget
  const sweepsAfter = (changes: number, principal?: string): number => {
    const out = new OwnPublishes()
    for (let i = 0; i < changes; i++) out.charge(principal, 1e6, 1e9)
    let sweeps = 0
    for (; out.isOverBudget(principal); sweeps++) out.repay()
    return sweeps
  }
  t.equal(sweepsAfter(burst / maxCharge - 1, 'eve'), 0)
  t.equal(sweepsAfter(burst / maxCharge, 'eve'), 1)
  t.equal(sweepsAfter(10_000, 'eve'), Math.ceil((maxDebt - burst) / perSweep))
  t.equal(sweepsAfter(10_000), 0)
  t.end()
})
