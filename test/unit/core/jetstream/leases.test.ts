// Presence and occupancy at a node whose copy of the leases is stale or incomplete.
import { test } from 'tap'
import { leaseTenantOf, occupancyTenant } from '../../../../src/core/channels/names.js'
import type { LogRequest } from '../../../../src/core/jetstream-messages.js'
import type { OccupancyTracker } from '../../../../src/core/occupancy/tracker.js'
import { membership, room } from '../../../scenarios/presence.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'

const options = { trackUsers: true }

const trackerOf = (node: JetStreamNode) => node.engine.occupancy as OccupancyTracker

/** Connects Ann, and returns a function that disconnects her. */
const connectAnn = (node: JetStreamNode): (() => void) => {
  const subscriber = node.poll('now', [room], { isPush: true, waitMs: 600_000, memberships: [membership('ann')] })
  const names = trackerOf(node).enter('main', [], 'ann')
  return () => {
    node.step({ type: 'cancel', subscriber })
    trackerOf(node).leave(names, false)
  }
}

const isListed = (node: JetStreamNode): boolean =>
  /"ann"/.test(`${node.readPage({ last: 1 }, [room])?.messages[0]?.tail}`) &&
  /"count":1/.test(`${node.readPage({ last: 1 }, [room])?.messages[0]?.tail}`)

for (const from of ['the same node', 'another node'])
  test(`a user stays present who reconnects from ${from} to a node whose consumers of leases are silent`, (t) => {
    const cluster = new ScriptedJetStreamCluster()
    const [a, b] = [cluster.start('a', options), cluster.start('b', options)]
    connectAnn(b)()
    const disconnect = connectAnn(from === 'another node' ? a : b)
    cluster.pass(35_000)
    const flow = cluster.log.deliver.bind(cluster.log)
    let isSilent = true
    cluster.log.deliver = (line) => {
      if (isSilent && line === b.link)
        for (const tenant of [leaseTenantOf('main'), occupancyTenant]) line.readings.delete(tenant)
      flow(line)
    }
    cluster.pass(100)
    disconnect()
    cluster.pass(2000)
    connectAnn(b)
    const absentMs = { presence: 0, occupancy: 0 }
    for (let ms = 0; ms < 25_000; ms += 250) {
      isSilent = ms < 11_000
      cluster.pass(250)
      if (!isListed(a)) absentMs.presence += 250
      if (ms > 2000 && !trackerOf(a).table.count('users:main', 'ann')) absentMs.occupancy += 250
    }
    t.strictSame(absentMs, { presence: 0, occupancy: 0 })
    t.end()
  })

/** Connects Ann to a new node, for which NATS takes 3 s to respond. Returns a function that disconnects her. */
const connectWhileLoading = (cluster: ScriptedJetStreamCluster): (() => void) => {
  // The node hears of no other node, so it preloads no tenant.
  cluster.log.onAnnouncement = () => {}
  const node = cluster.add('new', options)
  cluster.pass(5000)
  const disconnect = connectAnn(node)
  const { receiveEvents } = node
  node.receiveEvents = () => {}
  cluster.pass(3000)
  node.receiveEvents = receiveEvents
  cluster.pass(6000)
  return disconnect
}

test('a node that is still loading the leases tells a reconnect that times out from a closed tab', (t) => {
  const staysAfter = (hasFailedOver: boolean): boolean => {
    const cluster = new ScriptedJetStreamCluster()
    const [a, b] = [cluster.start('a', options), cluster.start('b', options)]
    if (hasFailedOver) connectAnn(b)
    cluster.pass(35_000)
    cluster.kill(b)
    cluster.pass(10_000)
    connectWhileLoading(cluster)()
    cluster.pass(20_000)
    return isListed(a)
  }
  t.strictSame([true, false].map(staysAfter), [true, false])
  t.end()
})

test('a member list that NATS stores after the list of the next presence leader is dropped', (t) => {
  const cluster = new ScriptedJetStreamCluster()
  const a = cluster.start('a')
  cluster.pass(1000)
  const b = cluster.start('b')
  const join = (node: JetStreamNode, id: string) =>
    node.poll('now', [room], { isPush: true, waitMs: 600_000, memberships: [membership(id)] })
  const ann = join(b, 'ann')
  cluster.pass(5000)
  const ask = cluster.log.handle.bind(cluster.log)
  const delayed: LogRequest[] = []
  cluster.log.handle = (line, request, fate) => {
    if (line === a.link && request.type === 'store' && request.tenant === 'main') delayed.push(request)
    else ask(line, request, fate)
  }
  join(b, 'bob')
  cluster.pass(1500)
  cluster.kill(a)
  join(b, 'cyd')
  cluster.pass(10_000)
  t.ok(delayed.length > 0, 'the first presence leader has written a list without Cyd')
  for (const request of delayed) ask(b.link, { ...request, ticket: 0 } as LogRequest)
  cluster.pass(3000)
  const counts = b.pushes.get(ann)?.flatMap(({ messages }) => messages.map(({ tail }) => JSON.parse(`{${tail}`).count))
  t.strictSame(counts, [1, 3])
  t.strictSame(b.engine.audit(), [])
  join(b, 'dan')
  cluster.pass(2000)
  t.match(b.pushes.get(ann)?.at(-1)?.messages, [{ tail: /"count":4/ }])
  t.end()
})

test('a new node waits for the renewal of leases that a full JetStream stream has dropped', (t) => {
  const cluster = new ScriptedJetStreamCluster()
  const a = cluster.start('a', options)
  connectAnn(a)
  cluster.pass(47_000)
  for (const stream of [leaseTenantOf('main'), occupancyTenant].map((tenant) => cluster.log.stream(tenant))) {
    stream.purge(stream.last)
    stream.isFull = true
  }
  const b = cluster.start('b', options)
  b.poll('now', [room], { isPush: true, waitMs: 600_000, memberships: [membership('ann', 'presence:other')] })
  const { table } = trackerOf(b)
  const knowsLeases: boolean[] = []
  const announce = cluster.log.onAnnouncement
  cluster.log.onAnnouncement = (announcement) => {
    if (announcement.name === 'b') knowsLeases.push(announcement.tenants.some((each) => each.knowsLeases))
    announce(announcement)
  }
  let offlineMs = 0
  for (let ms = 0; ms < 35_000; ms += 250) {
    cluster.pass(250)
    if (table.isSettled(b.now.ms) && table.count('users:main', 'ann') === 0) offlineMs += 250
  }
  t.strictSame([offlineMs, table.isCertain(b.now.ms)], [0, true])
  t.strictSame([knowsLeases.slice(0, 15).includes(true), knowsLeases.at(-1)], [false, true])
  t.end()
})
