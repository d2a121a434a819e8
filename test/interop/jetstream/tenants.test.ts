// What applications see of tenants that are opened on demand, on a real NATS server.
import { type Test, test } from 'tap'
import { type BusEvent, connect } from '../../../src/sdk/client/index.js'
import { pageLimits } from '../../../src/server/cluster/jetstream/pages.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { startServer, Visitor } from '../../integration/sdk/socket-io/servers.js'
import { poll, startNode, type TestOptions } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { manage, type NatsServer, startNats, urlsOf } from './nats.js'
import { routeByTenant } from './routing.js'

const range = (count: number, from = 0): number[] => Array.from({ length: count }, (_, i) => from + i)

const start = async (t: Test, servers: readonly NatsServer[], options: TestOptions = {}): Promise<NodeRuntime> => {
  const node = await startNode(t, { jetstream: urlsOf(servers), ...options })
  await until('it is ready', () => node.ready)
  return node
}

const clientOf = (t: Test, { url }: { readonly url: string }, tenant = 'main') => {
  const client = connect({ servers: [url], tenant, discover: false })
  t.teardown(() => client.close())
  return client
}

const openAt = (node: NodeRuntime): string[] => {
  const { log } = node.status()
  return log.kind === 'jetstream' ? log.streams.map(({ tenant }) => tenant) : []
}

const numbersOf = (events: readonly BusEvent[]): unknown[] => events.map((event) => event.message?.['n'] ?? 'gap')

test('behind nginx, each tenant is open at one node, nobody is moved, and any node takes over', async (t) => {
  const servers = await startNats(t)
  const limits = { monitor: { checkMs: 100, skewMs: 1000 }, core: { heartbeatMs: 50 } }
  const nodes = await Promise.all(['a', 'b', 'c', 'd'].map((name) => start(t, servers, { name, limits })))
  const proxy = {
    url: await routeByTenant(
      t,
      nodes.map(({ url }) => url),
    ),
  }
  const tenants = range(70).map((n) => `tenant-${n}`)
  const clients = tenants.map((tenant) => clientOf(t, proxy, tenant))
  const events: BusEvent[] = []
  // One large tenant makes the load uneven.
  const subscribers = [...clients, ...range(40).map(() => clientOf(t, proxy, 'tenant-0'))]
  await Promise.all(subscribers.map((client) => client.subscribe('a', (event) => void events.push(event)).ready))
  t.strictSame(await (await manage(t, servers)).streams.names().next(), [], 'subscribers create no stream')
  await Promise.all(clients.map((client) => client.publish('a', { n: 1 })))
  await until('all have the first message', () => events.length === subscribers.length)
  t.strictSame(nodes.flatMap(openAt).sort(), tenants.toSorted())
  const isSettled = (node: NodeRuntime): boolean => node.status().members.every(({ weight }) => weight === 0)
  await until('no node takes part in balancing', () =>
    nodes.every((node) => isSettled(node) && !node.status().gauges['skew']),
  )
  t.strictSame(
    nodes.map((node) => node.status().skew),
    Array(4).fill(undefined),
  )
  await nodes.find((node) => openAt(node).includes('tenant-0'))?.close()
  await Promise.all(clients.map((client) => client.publish('a', { n: 2 })))
  await until('all have the second message', () => events.length >= 2 * subscribers.length)
  t.strictSame(numbersOf(events).sort(), [...subscribers.map(() => 1), ...subscribers.map(() => 2)])
})

test('a new node reads old messages by subject, by scans and by time', async (t) => {
  const servers = await startNats(t)
  const options = { retentionSeconds: 1, jetstreamRetentionSeconds: 600 }
  const bus = clientOf(t, await start(t, servers, { name: 'writes', ...options }))
  const names = range(pageLimits.maxChannels).map((n) => `unused:${n}`)
  for (const n of range(600)) {
    if (n % 50 === 0) await bus.publish('quiet ä.*>', { n }, { key: `${n}` })
    await bus.publish(n === 333 ? ['busy', 'quiet ä.*>'] : 'busy', { n })
  }
  const node = await start(t, servers, { name: 'reads', ...options, limits: { core: { retentionBytes: 1 } } })
  const read = async (channels: readonly string[], from: string) =>
    numbersOf((await clientOf(t, node).history(channels, { from })).messages)
  const quiet = [...range(12).map((n) => 50 * n), 333].sort((a, b) => a - b)
  t.strictSame(await read(['quiet ä.*>'], 'earliest'), quiet)
  t.equal(node.status().counters['stream_fetches'], 1)
  t.strictSame(await read(['quiet ä.*>', ...names], 'earliest'), quiet)
  t.strictSame(await read(['quiet ä.*>'], 'last:8'), quiet.slice(-8))
  t.strictSame(await read(['busy'], 'last:300'), range(300, 300))
  t.strictSame(await read(['busy'], 'last:600s'), range(600))
})

test('a connected subscriber gets a burst that is larger than its ring', async (t) => {
  const node = await start(t, await startNats(t), { retentionCount: 10 })
  const bus = clientOf(t, node)
  const events: BusEvent[] = []
  await bus.subscribe('a', (event) => void events.push(event)).ready
  await Promise.all(range(3000).map((n) => bus.publish('a', { n })))
  await until('all have arrived', () => events.length >= 3000)
  t.strictSame(numbersOf(events), range(3000))
})

test('a new status is not replaced by an old one after the stream of the leases was lost', async (t) => {
  const servers = await startNats(t)
  const bus = clientOf(t, await start(t, servers))
  const room = bus.presence('room', { member: 'ann' })
  // Versions are places in the stream, so those of the next stream are lower than these.
  for (const n of range(20)) await room.update({ n })
  await until('the old status is listed', () => room.members[0]?.state?.['n'] === 19)
  const { streams } = await manage(t, servers)
  for (const name of await streams.names().next()) if (name !== 'carillon_main') await streams.delete(name)
  await room.update({ n: 'new' })
  // Each list gives the library a chance to repeat what it takes for the latest status.
  for (const count of [2, 3, 4]) {
    bus.presence('room', { member: `guest ${count}` })
    await until('the next list', () => room.count === count)
  }
  t.strictSame(room.members[0], { id: 'ann', state: { n: 'new' } })
})

test('leases need little capacity, and a member is refused if there is none', async (t) => {
  const servers = await startNats(t)
  const options = { jetstreamStorage: 'memory', jetstreamRetentionBytes: 118 * 2 ** 20 } as const
  const node = await start(t, servers, options)
  const room = clientOf(t, node).presence('room', { member: 'ann' })
  await until('the member is listed', () => room.members.length === 1)
  await clientOf(t, node, 'second').publish('a', {})
  const body = JSON.stringify({ channels: ['presence:room'], member: 'bob', timeout: 0 })
  const headers = { 'content-type': 'application/json' }
  const response = await fetch(`${node.url}/second/bus/poll`, { method: 'POST', headers, body })
  t.match([response.status, await response.text()], [503, /presence leases: insufficient/])
  t.ok(node.ready)
  t.equal((await poll(await start(t, servers, { name: 'later' }), { channels: ['presence:room'] })).messages.length, 1)
})

test('a new Socket.IO server recovers a client from the stream', async (t) => {
  const servers = await startNats(t)
  const first = await startServer(t, clientOf(t, await start(t, servers, { name: 'a' })))
  const visitor = await new Visitor(t).visit(first)
  await visitor.cut()
  first.io.emit('e', 'missed')
  const node = await start(t, servers, { name: 'b', limits: { core: { retentionBytes: 1 } } })
  await visitor.visit(await startServer(t, clientOf(t, node)))
  t.equal(visitor.client.recovered, true)
  t.strictSame(await visitor.upTo('missed'), ['missed'])
})
