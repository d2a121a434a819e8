// A node opens only the tenants of its clients, and says so when it cannot serve one.
import { test } from 'tap'
import { leaseTenantOf, patternName } from '../../../../src/core/channels/names.js'
import { tenantLimits } from '../../../../src/core/jetstream/jetstream-log.js'
import { outageMs } from '../../../../src/core/jetstream/reader.js'
import type { Announcement } from '../../../../src/core/jetstream-messages.js'
import { sizeOf } from '../../../../src/core/log/block.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { noInfo } from '../../../../src/core/status.js'
import type { Delivery, Subscribe, Subscriber } from '../../../../src/core/step.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { message, messageText, textsOf } from '../../../support/single-node.js'

const room = 'presence:room'
const forever = { waitMs: 1e9, isPush: true } as const

const publish = (node: JetStreamNode, tenant: string, principal?: string) => {
  const publisher = node.publish(message('a', 1, { tenant }), { principal })
  node.receiveEvents()
  return node.outcomes.get(publisher)
}

const join = (node: JetStreamNode, id: string, more: Partial<Subscribe> = {}): Subscriber =>
  node.poll('now', [room], { ...forever, memberships: [{ channel: room, id, entry: `{"id":"${id}"}` }], ...more })

const countsIn = (deliveries: readonly (Delivery | undefined)[] = []): number[] =>
  deliveries.flatMap((delivery) => delivery?.messages.map((list) => JSON.parse(messageText(list)).count) ?? [])

const gaugesOf = (node: JetStreamNode) => node.engine.status(node.now).gauges

test('a node reads only the tenants of its clients, however many there are', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.add('one'), site.add('two')]
  for (let i = 0; i < 100; i++) t.equal(publish(one, `tenant-${i}`)?.ok, true)
  site.pass(1000)
  t.strictSame(two.tenants, [])
  t.strictSame(site.add('three').tenants, [])
  t.strictSame(two.readPage('earliest', ['a'], { tenant: 'tenant-99' })?.messages.length, 1)
  t.strictSame(two.tenants, ['tenant-99'])
  t.end()
})

test('an idle tenant is closed, and has its messages, keys and producers when it is opened again', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const dedupKey = { user: '', key: 'producer', ackedBelow: 1 }
  const messages = [message('a', 1, { key: 'k' }), message('a', 2, { dedupKey, number: 1 })]
  const first = node.publish(messages)
  node.poll('now', ['a'], { ...forever, tenant: 'followed' })
  site.pass(tenantLimits.idleMs + 1000, 500)
  t.strictSame(node.tenants, ['followed'])
  t.strictSame([...node.link.readings.keys()], [])
  t.match(gaugesOf(node), { keys: 0, producers: 0, channels: 0, retained_bytes: 0 })
  const [again, next] = [node.publish(messages), node.publish(message('a', 3, { dedupKey, number: 2 }))]
  site.pass(500)
  t.strictSame(node.outcomes.get(again), { ...node.outcomes.get(first), duplicates: [true, true] })
  t.match(node.outcomes.get(next), { ok: true, duplicates: [false] })
  t.strictSame(node.texts(), [1, 2, 3])
  t.end()
})

test('a subscriber creates no stream, and misses nothing of the one that a publish creates later', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two, three] = [site.start('one'), site.start('two'), site.start('three')]
  const cursor = two.readPage('now', ['a'])?.cursor ?? ''
  const [poll, stream] = [two.poll('now', ['a'], { waitMs: 60_000 }), two.poll('now', ['a'], forever)]
  two.poll('now', [room], forever)
  site.pass(6000)
  t.equal(site.log.streams.size, 0)
  publish(one, 'main')
  const later = one.readPage('now', ['a'])?.cursor ?? ''
  const current = two.poll({ cursor: later }, ['a'], { waitMs: 60_000 })
  t.strictSame(
    three.readPage({ cursor: later }, ['a']),
    { messages: [], cursor: later },
    'a node that has not learned of it yet',
  )
  site.pass(200)
  t.strictSame(
    [two.deliveries.get(poll), ...(two.pushes.get(stream) ?? [])].map((each) => each && textsOf(each)),
    [[1], [1]],
  )
  t.equal(two.deliveries.get(current), undefined, 'a subscriber that has the first message does not get it again')
  t.match(site.add('four').readPage({ cursor }, ['a']), { messages: { length: 1 }, gap: undefined })
  t.end()
})

test('a user creates and opens a limited number of tenants, and only it is refused', (t) => {
  const { createdPerPrincipal, openPerPrincipal, creationMs } = tenantLimits
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  for (let i = 0; i < createdPerPrincipal; i++) t.equal(publish(node, `own-${i}`, 'eve')?.ok, true)
  t.match(publish(node, 'more', 'eve'), { code: 'too_many_requests', reason: /may create at most/ })
  const member = join(node, 'eve', { tenant: 'more', subscriber: { principal: 'eve' } })
  site.pass(2000)
  t.match(node.refusals.get(member), { code: 'too_many_requests' })
  t.equal(site.log.streams.size, createdPerPrincipal)
  t.match([publish(node, 'more', 'ann'), publish(node, 'more', 'eve')], [{ ok: true }, { ok: true }])
  const read = (tenant: string, principal: string) =>
    node.refusals.get(node.poll('now', ['a'], { tenant, subscriber: { principal } }))
  for (let i = 0; i < openPerPrincipal; i++) t.equal(read(`read-${i}`, 'bob'), undefined)
  t.match(read('further', 'bob'), { code: 'too_many_requests', reason: /may open at most/ })
  t.equal(read('further', 'ann'), undefined)
  site.pass(creationMs + 1, creationMs / 4)
  site.pass(coreDefaults.pauseBacklogMs)
  t.match(publish(node, 'tomorrow', 'eve'), { ok: true })
  t.end()
})

test('a node refuses further tenants when it has too many open', (t) => {
  const node = new ScriptedJetStreamCluster().add('one')
  for (let i = 0; i <= tenantLimits.open; i++) node.poll('now', ['a'], { tenant: `tenant-${i}` })
  t.match([...node.refusals.values()], { length: 1, 0: { code: 'overloaded', limit: 'tenants' } })
  t.end()
})

test('each tenant has one presence leader, among the nodes that have it open', (t) => {
  const site = new ScriptedJetStreamCluster()
  const nodes = ['oldest', 'two', 'three'].map((name) => {
    site.pass(10)
    return site.add(name)
  })
  const [oldest, two, three] = nodes as [JetStreamNode, JetStreamNode, JetStreamNode]
  join(oldest, 'ann', { tenant: 'other' })
  join(two, 'bob')
  const watcher = three.poll('now', [room], forever)
  site.pass(3000)
  join(three, 'cy')
  site.pass(3000)
  t.strictSame(countsIn(three.pushes.get(watcher)), [1, 2])
  t.strictSame(oldest.tenants, ['other', 'other (presence)'])
  site.kill(two)
  site.pass(65_000, 250)
  t.equal(countsIn(three.pushes.get(watcher)).at(-1), 1, 'the next node takes over')
  t.end()
})

test('a tenant that is opened shows no member whose lease has ended meanwhile', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.add('one'), site.add('two')]
  join(one, 'ann')
  site.pass(2000)
  site.kill(one)
  site.pass(90_000, 500)
  const watcher = two.poll({ last: 1 }, [room])
  site.pass(2000)
  t.strictSame(countsIn([two.deliveries.get(watcher)]), [0])
  t.strictSame(two.tenants, ['main', 'main (presence)'], 'the leases have no leases of their own')
  t.end()
})

test('of nodes that load the leases together, only the oldest publishes lists', (t) => {
  for (let phaseMs = 0; phaseMs < 1000; phaseMs += 125) {
    const site = new ScriptedJetStreamCluster()
    const nodes = [site.add('one'), site.add('two'), site.add('three')]
    site.pass(2000 + phaseMs, 25)
    const deliver = site.log.onAnnouncement
    const delayed: Announcement[] = []
    site.log.onAnnouncement = (announcement) => delayed.push(announcement)
    for (const [i, node] of nodes.entries()) join(node, `user ${i}`)
    for (let ms = 0; ms < 1600; ms += 400) {
      site.pass(400, 25)
      for (const announcement of delayed.splice(0)) deliver(announcement)
    }
    const [oldest = ''] = nodes.map(({ engine }) => engine.id).sort()
    const writers = site.log.stream('main').messages.map(({ id }) => id.slice(0, oldest.length))
    t.strictSame(writers, [oldest])
  }
  t.end()
})

test('beside another node, a tenant that is opened shows no member whose lease has ended', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.add('one'), site.add('two'), site.add('three')]
  join(one, 'ann')
  site.pass(3000)
  site.kill(one)
  site.pass(90_000, 500)
  const watcher = two.poll({ last: 1 }, [room])
  site.pass(2000)
  t.strictSame(countsIn([two.deliveries.get(watcher)]), [0])
  t.end()
})

test('a node that has just started shows no member whose lease has ended before', (t) => {
  const counts = [61_000, 65_000, 75_000, 110_000, 200_000].flatMap((downMs) => {
    const site = new ScriptedJetStreamCluster()
    const one = site.add('one')
    join(one, 'ann')
    site.pass(2000)
    site.kill(one)
    site.pass(downMs, 500)
    const two = site.add('two')
    const watcher = two.poll({ last: 1 }, [room])
    site.pass(2000)
    return countsIn([two.deliveries.get(watcher)])
  })
  t.strictSame(counts, [0, 0, 0, 0, 0])
  t.end()
})

test('a node that opens a tenant just after an election waits for the leases that it has delayed', (t) => {
  for (const isNew of [false, true])
    for (let leaderlessMs = 12_000; leaderlessMs < 16_000; leaderlessMs += 700) {
      const site = new ScriptedJetStreamCluster()
      const [idle, node] = [site.add('idle'), site.add('one')]
      const [member, watcher] = [join(node, 'ann'), node.poll('now', [room], forever)]
      site.pass(15_000, 250)
      node.step({ type: 'cancel', subscriber: member })
      site.pass(1000)
      site.log.leaderless.add(leaseTenantOf('main'))
      join(node, 'ann')
      site.pass(leaderlessMs)
      site.log.leaderless.clear()
      const opener = isNew ? site.add('new') : idle
      site.pass(100)
      const late = opener.poll({ last: 1 }, [room])
      site.pass(20_000)
      const counts = countsIn([...(node.pushes.get(watcher) ?? []), opener.deliveries.get(late)])
      t.strictSame(counts, [1, 1], `${isNew ? 'a new' : 'an idle'} node after ${leaderlessMs} ms`)
    }
  t.end()
})

test('a node closes a tenant for which it is only the presence leader', (t) => {
  const site = new ScriptedJetStreamCluster()
  const one = site.start('one')
  site.pass(10)
  const two = site.add('two')
  const member = join(two, 'ann')
  site.pass(2 * tenantLimits.idleMs, 250)
  t.strictSame(one.tenants, [])
  t.strictSame(
    [...new Set(countsIn(two.pushes.get(member)))],
    [1],
    'and the first member of a tenant stays in its room',
  )
  t.end()
})

test('a member is refused if the leases get no stream, and others are served', (t) => {
  const site = new ScriptedJetStreamCluster()
  site.log.refusals.create.set(leaseTenantOf('main'), 'insufficient storage')
  const node = site.add('one')
  const [member, other] = [join(node, 'ann'), node.poll('now', ['a'], forever)]
  site.pass(1000)
  t.match(node.refusals.get(member), { code: 'not_ready', reason: /insufficient storage/ })
  t.equal(node.refusals.get(other), undefined)
  t.equal(node.engine.ready, true)
  t.equal(publish(node, 'main')?.ok, true)
  site.log.refusals.create.clear()
  const again = join(node, 'ann')
  site.pass(2000)
  t.strictSame(countsIn(node.pushes.get(again)), [1])
  t.end()
})

test('a member whose lease cannot be renewed is refused before it leaves', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const [member, watcher] = [join(node, 'ann'), node.poll('now', [room], forever)]
  site.pass(2000)
  site.log.refusals.store.set(leaseTenantOf('main'), 'the stream is sealed')
  site.pass(40_000, 250)
  t.match(node.refusals.get(member), { code: 'not_ready', reason: /leases.*sealed/ })
  t.equal(node.refusals.get(watcher), undefined)
  t.strictSame(countsIn(node.pushes.get(watcher)), [1])
  t.end()
})

test('nobody leaves while the leases have no leader', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const [member, watcher] = [join(node, 'ann'), node.poll('now', [room], forever)]
  site.pass(15_000, 250)
  node.step({ type: 'cancel', subscriber: member })
  site.pass(1000)
  site.log.leaderless.add(leaseTenantOf('main'))
  join(node, 'ann')
  site.pass(12_000)
  site.log.leaderless.clear()
  site.pass(20_000, 250)
  t.strictSame([...new Set(countsIn(node.pushes.get(watcher)))], [1])
  t.end()
})

test('a close during an election removes the member long before its lease would end', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const [member, watcher] = [join(node, 'ann'), node.poll('now', [room], forever)]
  site.pass(2000)
  site.log.leaderless.add(leaseTenantOf('main'))
  node.step({ type: 'cancel', subscriber: member })
  site.pass(12_000)
  site.log.leaderless.clear()
  site.pass(15_000)
  t.strictSame(countsIn(node.pushes.get(watcher)), [1, 0])
  t.end()
})

test('a node serves subscribers during an election, and refuses them when the stream stays away', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  for (const tenant of ['main', 'other']) publish(node, tenant)
  const stream = node.poll('now', ['a'], forever)
  site.pass(1000)
  site.log.leaderless.add('main')
  site.pass(outageMs - 1000)
  t.strictSame(node.texts(), [1])
  t.equal(node.refusals.size, 0)
  site.pass(2000)
  t.match(
    [node.refusals.get(stream), node.refusals.get(node.poll('now', ['a']))],
    [{ code: 'not_ready' }, { code: 'not_ready' }],
  )
  t.ok(node.engine.ready, 'it has another tenant')
  site.log.leaderless.add('other')
  site.pass(outageMs + 1000)
  t.match(node.engine.status(node.now), { ready: false, unready: /does not respond/ })
  site.log.leaderless.clear()
  site.pass(5000)
  t.equal(node.engine.ready, true)
  t.strictSame(node.texts(), [1])
  t.end()
})

test('after an outage, a node is ready only when it takes publishes again', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  publish(node, 'main')
  site.pass(1000)
  node.cut()
  site.pass(coreDefaults.suspectTimeoutMs + 1000)
  node.heal()
  t.equal(node.engine.ready, false)
  site.pass(100)
  t.equal(node.engine.ready, true)
  t.end()
})

test('a node stays ready while it connects to another server', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.start('one')
  site.pass(tenantLimits.greetingMs)
  node.cut()
  site.pass(2000)
  t.ok(node.engine.ready)
  site.pass(2000)
  t.notOk(node.engine.ready)
  t.end()
})

test("messages that arrive late have their age by the servers' clock", (t) => {
  const site = new ScriptedJetStreamCluster()
  site.log.stream('main')
  const [one, slow] = [site.start('one'), site.start('slow', { maxObserverLagMs: 2000 }, 3_600_000)]
  const stream = slow.poll('now', ['a'], forever)
  const arriveAfter = (ms: number): void => {
    one.publish([message('a', 'signal', { ttlMs: 300 }), message('a', ms)], { publisher: { isInProcess: true } })
    site.ms += ms
    slow.receiveEvents(1)
    slow.step({ type: 'tick' })
  }
  slow.receiveEvents()
  arriveAfter(100)
  arriveAfter(1600)
  t.strictSame(slow.pushes.get(stream)?.flatMap(textsOf), ['signal', 100, 1600])
  t.equal(slow.engine.ready, true)
  slow.receiveEvents()
  arriveAfter(2500)
  t.match([slow.refusals.get(stream), slow.engine.ready], [{ code: 'not_ready', reason: /behind/ }, false])
  site.pass(1000)
  t.ok(slow.engine.ready)
  t.end()
})

/** Two nodes that follow one stream. The test decides when `slow` gets its events. */
const withSlowNode = () => {
  const site = new ScriptedJetStreamCluster()
  site.log.stream('main')
  const [one, slow] = [site.start('one'), site.start('slow', { maxObserverLagMs: 2000 })]
  site.pass(tenantLimits.greetingMs)
  return { site, one, slow }
}

test('a lagging node whose link falls silent becomes unready without waiting for an election', (t) => {
  const { site, one, slow } = withSlowNode()
  one.publish(message('a', 1))
  site.ms += 1500
  slow.receiveEvents(1)
  t.equal(slow.engine.ready, true)
  site.ms += 1000
  slow.step({ type: 'tick' })
  t.equal(slow.engine.ready, false)
  t.end()
})

test('a node is not ready after a slow reconnection, until it has read what was stored meanwhile', (t) => {
  const { site, one, slow } = withSlowNode()
  slow.cut()
  one.publish(message('a', 1))
  slow.heal()
  while (slow.link.events[0]?.type !== 'reading') slow.receiveEvents(1)
  site.log.deliver(slow.link)
  one.publish(message('a', 2))
  site.ms += 2500
  slow.receiveEvents(slow.link.events.length)
  t.equal(slow.engine.ready, false)
  site.pass(200)
  t.equal(slow.engine.ready, true)
  t.end()
})

test('subscribers that a proxy routes by tenant are not rebalanced', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.add('one'), site.add('two')]
  const weights = (): unknown[] => {
    site.pass(100)
    for (const node of [one, two])
      node.step({ type: 'info', info: { ...noInfo, weight: 1, subscribers: node.engine.waiting } })
    site.pass(2500)
    return one.engine.status(one.now).members.map(({ weight }) => weight)
  }
  for (let i = 0; i < 10; i++) one.poll('now', ['a'], forever)
  t.strictSame(weights(), [1, 1], 'a node without subscribers may be new')
  two.poll('now', ['a'], { ...forever, tenant: 'other' })
  t.strictSame(weights(), [0, 0])
  for (let i = 0; i < 2; i++) two.poll('now', ['a'], forever)
  t.strictSame(weights(), [1, 1])
  t.end()
})

test('subscribers are refused when their stream fails after that of the leases', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const [member, other] = [join(node, 'ann'), node.poll('now', ['a'], forever)]
  site.pass(2000)
  site.log.leaderless.add(leaseTenantOf('main'))
  site.pass(2000)
  site.log.leaderless.add('main')
  site.pass(outageMs + 1000)
  t.match([node.refusals.get(member), node.refusals.get(other)], [{ code: 'not_ready' }, { code: 'not_ready' }])
  t.end()
})

test('a member whose lease cannot be stored is refused before a short presence timeout removes it', (t) => {
  const site = new ScriptedJetStreamCluster()
  const presenceTimeoutMs = 12_000
  const node = site.add('one', { presenceTimeoutMs })
  const member = join(node, 'ann')
  site.pass(1000)
  site.log.refusals.store.set(leaseTenantOf('main'), 'the disk is full')
  site.pass(presenceTimeoutMs - 1000)
  t.match(node.refusals.get(member), { code: 'not_ready', reason: /cannot store presence leases/ })
  t.end()
})

for (const isFull of [false, true])
  test(`a publish looks at no other tenant, ${isFull ? 'also if the memory is full' : 'if there is capacity'}`, (t) => {
    const node = new ScriptedJetStreamCluster().add(
      'one',
      isFull ? { retentionBytes: 100 * sizeOf(message('a', 1)) } : {},
    )
    node.poll('now', ['a'], { tenant: 'idle' })
    for (let i = 0; i < 200; i++) publish(node, 'main')
    // Every loop over the open tenants begins with this call.
    const loops = t.capture(Map.prototype, 'values', Map.prototype.values)
    const outcome = publish(node, 'main')
    const isOverTenants = loops().some(({ receiver }) => (receiver as Map<unknown, unknown>).has('idle'))
    t.equal(outcome?.ok, true)
    t.equal(isOverTenants, false)
    t.end()
  })

test('when the memory is full, the largest tenants lose messages in turn', (t) => {
  const node = new ScriptedJetStreamCluster().add('one', { retentionBytes: 240 * sizeOf(message('a', 1)) })
  const fill = (count: number, ...tenants: string[]): void => {
    for (let i = 0; i < count; i++) for (const tenant of tenants) publish(node, tenant)
  }
  const kept = (): number[] => node.engine.channels.map(({ count }) => count)
  fill(110, 'aaaa', 'bbbb')
  fill(20, 'cccc', 'dddd', 'eeee', 'ffff')
  const [a = 0, b = 0, ...small] = kept()
  t.strictSame(small, [20, 20, 20, 20])
  t.equal(a, 80)
  t.equal(b, 80)
  t.end()
})

test('the limit on unconfirmed messages applies to all tenants together', (t) => {
  const node = new ScriptedJetStreamCluster().add('one')
  publish(node, 'open')
  for (const tenant of ['open', 'next']) node.publish(message('a', 1, { tenant }))
  t.equal(gaugesOf(node).unacknowledged_bytes, 2 * sizeOf(message('a', 1)))
  node.receiveEvents()
  t.equal(gaugesOf(node).unacknowledged_bytes, 0)
  t.end()
})

test('trusted clients create and open any number of tenants', (t) => {
  const node = new ScriptedJetStreamCluster().add('one')
  for (let i = 0; i <= tenantLimits.createdPerPrincipal; i++) t.equal(publish(node, `own-${i}`)?.ok, true)
  for (let i = 0; i <= tenantLimits.openPerPrincipal; i++) node.poll('now', ['a'], { tenant: `read-${i}` })
  t.equal(node.refusals.size, 0)
  t.end()
})

test('a user at its limit may still join rooms in the tenants that it has created', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  for (let i = 0; i < tenantLimits.createdPerPrincipal; i++) publish(node, `own-${i}`, 'eve')
  const member = join(node, 'eve', { tenant: 'own-0', subscriber: { principal: 'eve' } })
  site.pass(2000, 250)
  t.strictSame(countsIn(node.pushes.get(member)), [1])
  t.end()
})

test('no leases are opened for a tenant that cannot be opened', (t) => {
  const node = new ScriptedJetStreamCluster().add('one')
  node.cut()
  t.match(node.refusals.get(join(node, 'ann')), { code: 'not_ready', reason: /NATS is unreachable: the link is cut/ })
  t.strictSame(node.tenants, [])
  t.end()
})

test('a pattern, too, gets no member whose lease has ended while the tenant was closed', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.add('one'), site.add('two')]
  join(one, 'ann')
  site.pass(2000)
  site.kill(one)
  site.pass(90_000, 1000)
  const watcher = two.poll({ last: 1 }, [patternName('*')])
  const other = two.poll('now', ['a'])
  site.pass(300)
  t.strictSame([two.deliveries.has(other), two.deliveries.has(watcher)], [true, false], 'other channels do not wait')
  site.pass(2000)
  t.strictSame(countsIn([two.deliveries.get(watcher)]), [0])
  t.end()
})

test('a node announces a new stream, and answers a new node, without waiting for its next announcement', (t) => {
  const site = new ScriptedJetStreamCluster()
  const one = site.add('one')
  site.pass(1100)
  const deliver = site.log.onAnnouncement
  let count = 0
  site.log.onAnnouncement = (announcement) => {
    if (announcement.name === 'one') count++
    deliver(announcement)
  }
  const countAfter = (cause: () => unknown): number => {
    count = 0
    cause()
    one.receiveEvents()
    if (one.engine.wakeAt <= site.ms) one.step({ type: 'tick' })
    return count
  }
  const causes = [() => site.add('two'), () => publish(one, 'main'), () => publish(one, 'main')]
  t.strictSame([...causes, () => site.nodes[1]?.heal()].map(countAfter), [1, 1, 0, 0])
  t.end()
})

test('a node remembers at most 4,096 others, and still receives the announcements of those that it knows', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  const announcements: Announcement[] = []
  site.log.onAnnouncement = (announcement) => announcements.push(announcement)
  site.pass(2000)
  const hear = (i: number, ready: boolean): void => {
    const name = `other-${i}`
    const announcement = { ...(announcements[0] as Announcement), id: name as NodeId, name, ready }
    node.step({ type: 'log', event: { type: 'announcement', announcement } })
  }
  for (let i = 0; i <= 4096; i++) hear(i, false)
  hear(0, true)
  const others = node.engine.status(node.now).members.filter(({ self }) => !self)
  t.equal(others.length, 4096)
  t.match(others[0], { name: 'other-0', ready: true })
  t.end()
})

test('a tenant stays open while one of its publishes has no outcome', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one', { publishTimeoutMs: 2 * tenantLimits.idleMs })
  publish(node, 'main')
  site.log.refusals.store.set('main', 'no capacity')
  const publisher = node.publish(message('a', 2))
  site.pass(tenantLimits.idleMs + 5000, 1000)
  site.log.refusals.store.clear()
  site.pass(1000)
  t.equal(node.outcomes.get(publisher)?.ok, true)
  t.end()
})

test('a node asks for a tick when a poll ends, in whichever tenant it waits', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.start('one')
  site.pass(1000, 250)
  node.poll('now', ['a'], { waitMs: 40 })
  t.equal(node.engine.wakeAt, site.ms + 40)
  t.end()
})

test('a subscriber that polls twice while its tenant opens gets only the answer to its second poll', (t) => {
  const site = new ScriptedJetStreamCluster()
  publish(site.add('other'), 'main')
  const node = site.add('one')
  const subscriber = node.poll('earliest', ['a'])
  node.poll('now', ['a'], { subscriber, waitMs: 60_000 })
  site.pass(1000)
  t.equal(node.deliveries.get(subscriber), undefined)
  t.equal(gaugesOf(node)['subscribers'], 1)
  t.end()
})

test('a waiting subscriber that joins a room counts once while the leases are opened', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  publish(node, 'main')
  join(node, 'ann', { subscriber: node.poll('now', ['a'], forever) })
  t.equal(gaugesOf(node)['subscribers'], 1)
  t.end()
})

test('the status of the log has a reason only while the node is not ready', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  t.match(node.engine.status(node.now).log, { reason: /asking the other nodes/ })
  site.pass(1000)
  t.equal('reason' in node.engine.status(node.now).log, false)
  t.end()
})

test('a node is ready immediately after a brief reconnection', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  publish(node, 'main')
  site.pass(1000, 250)
  node.cut()
  site.pass(100)
  node.heal()
  t.equal(node.engine.ready, true)
  t.end()
})

test('a node does not look for a stream that another node has not found either', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = [site.start('one'), site.start('two')]
  site.pass(2000)
  two.heal()
  one.receiveEvents(one.link.events.length)
  t.strictSame(one.link.events, [])
  t.end()
})

test('a dead node with subscribers does not indicate that a proxy routes clients by tenant', (t) => {
  const site = new ScriptedJetStreamCluster()
  const [one, two] = ['one', 'two'].map((tenant) => {
    const node = site.add(tenant)
    node.poll('now', ['a'], { ...forever, tenant })
    node.step({ type: 'info', info: { ...noInfo, subscribers: 1, weight: 1 } })
    return node
  }) as [JetStreamNode, JetStreamNode]
  const weight = () => one.engine.status(one.now).members.find(({ self }) => self)?.weight
  site.pass(2000, 250)
  t.equal(weight(), 0)
  site.kill(two)
  site.pass(4000, 250)
  t.equal(weight(), 1)
  t.end()
})

test('a node is not ready if its only tenant fails, even if it can still read the leases', (t) => {
  const site = new ScriptedJetStreamCluster()
  const node = site.add('one')
  join(node, 'ann')
  site.pass(2000, 250)
  site.log.leaderless.add('main')
  site.pass(outageMs + 10_000, 500)
  t.equal(node.engine.ready, false)
  t.end()
})
