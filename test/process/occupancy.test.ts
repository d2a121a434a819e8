// The API of occupancy, through the client library. test/soak/occupancy.test.ts has the faults of real processes.
import { once } from 'node:events'
import { createServer } from 'node:net'
import tap, { test } from 'tap'
import { WebSocket } from 'ws'
import type { OccupancyTable } from '../../src/core/occupancy/table.js'
import { type OccupancyTracker, trackingLimits } from '../../src/core/occupancy/tracker.js'
import { signToken } from '../../src/index.js'
import { requestNode } from '../../src/sdk/client/direct-request.js'
import { ApiKey } from '../../src/server/auth/api-keys.js'
import type { NodeRuntime } from '../../src/server/node/node.js'
import { occupancyLimits } from '../../src/server/protocols/native/occupancy.js'
import { freePort, host } from '../support/free-port.js'
import { secrets, startWays } from '../support/kinds-of-nodes.js'
import { startProcess } from '../support/node-processes.js'
import {
  backendClaims,
  clientOf,
  connectUser,
  jwtSecret,
  transports,
  untilUserIs,
  watchAll,
} from '../support/occupancy.js'
import { agreed, embed, graceful, joinList, secret, startNode, startNodes } from '../support/test-nodes.js'
import { until, waitLimitMs } from '../support/until.js'

tap.jobs = 4

const tracking = { trackUsers: true, trackChannels: ['feed:*'], presenceTimeout: 6, presenceGrace: 1 }
const options = { ...tracking, auth: 'jwt', jwtSecret, secret } as const

const post = async (url: string, route: string, body: object, claims: object = backendClaims) => {
  const token = await signToken({ ...claims }, jwtSecret)
  const request = { path: `/main/bus/${route}`, body: JSON.stringify(body), token, timeoutMs: waitLimitMs }
  return JSON.parse((await requestNode(url, request)).text)
}

const names = (count: number, prefix: string): string[] => Array.from({ length: count }, (_, i) => prefix + i)

test('every transport counts, at a member, an observer and workers', async (t) => {
  const flags = ['--track-users', '--track-channels', 'feed:*', '--presence-timeout', '6', '--presence-grace', '1']
  const ways = await startWays(t, tracking, flags)
  const backends = [...new Set(ways.map(({ url }) => url))].map((url) => clientOf(t, [url], backendClaims))
  const watchers = backends.map((bus) => watchAll(t, bus))
  const users = await Promise.all(ways.map(({ name, url, transport }) => connectUser(t, [url], name, { transport })))
  for (const { shows } of watchers) await shows(ways.map(({ name }) => name))
  for (const user of users) user.subscribe({ channels: 'feed:all', patterns: 'feed:a*' }, () => {})
  for (const bus of backends) {
    const count = async () => Object.values((await bus.occupancy({ channels: ['feed:all', 'feed:a*'] })).channels)
    await t.resolves(until('all are counted', async () => `${await count()}` === '9,0'))
  }
  await Promise.all(users.map((user) => user.close()))
  for (const { shows } of watchers) await shows([])
})

test('a reload, a move, a pause between polls and a rolling restart cause no event', async (t) => {
  const slow = { ...options, presenceTimeout: 20, presenceGrace: 6 }
  const nodes: NodeRuntime[] = []
  for (const name of ['node-1', 'node-2', 'node-3']) {
    const join = nodes.map(({ address }) => address)
    nodes.push(await startNode(t, { ...slow, name, listen: `${host}:${await freePort()}`, join, quorum: 2 }))
  }
  await agreed(nodes)
  const urls = nodes.map(({ url }) => url)
  const backend = clientOf(t, urls, backendClaims)
  await untilUserIs(backend, 'nobody', 'offline')
  const users = await Promise.all(transports.map((transport) => connectUser(t, urls, transport, { transport })))
  const { shows, events } = watchAll(t, backend)
  await shows(transports)
  await users[0]?.close()
  await untilUserIs(backend, 'ws', 'offline')
  await connectUser(t, urls, 'ws')
  for (const node of nodes) node.http.server.move({ pushConnections: 9, polls: 9 })
  for (const [i, old] of nodes.entries()) {
    await old.close()
    const join = nodes.filter((node) => node !== old).map(({ address }) => address)
    nodes[i] = await startNode(t, { ...slow, name: old.name, listen: new URL(old.url).host, join })
    await agreed(nodes)
  }
  await post(urls[0] ?? '', 'poll', { channels: ['feed:slow'], timeout: 0.01 }, { sub: 'slow', subscribe: '*' })
  const last = await connectUser(t, urls, 'last')
  await shows([...transports, 'slow', 'last'])
  await last.close()
  await shows([...transports, 'slow'])
  await shows(transports)
  t.strictSame(
    events.filter((event) => /^-\w+$/.test(event)),
    ['-last', '-slow'],
  )
})

test('the last heartbeat of a member, an observer and each worker says that it has stopped', async (t) => {
  const own = { ...options, ...graceful }
  const [survivor, member, other] = (await startNodes(t, 3, own)) as [NodeRuntime, NodeRuntime, NodeRuntime]
  const table = survivor.occupancy?.table as OccupancyTable
  const [apply, heartbeats] = [table.apply.bind(table), new Map<string, string | undefined>()]
  table.apply = (channel, nowMs) => {
    const tail = channel.ring.at(0)?.tail
    const isStaying = [survivor, other].some(({ id }) => channel.name.startsWith(id))
    if (tail?.startsWith('"') && !isStaying) heartbeats.set(channel.name, tail)
    apply(channel, nowMs)
  }
  const observer = await startNode(t, { ...own, observe: [survivor.address] })
  const flags = ['--join', survivor.address, '--workers', '2', '--auth', 'jwt', '--drain-timeout', '60']
  const workers = await startProcess(t, [...flags, '--track-users', '--track-channels', 'feed:*'], secrets)
  await until('all processes report', () => heartbeats.size === 5)
  // The first attempt is lost, as when a view change or a NATS election refuses it.
  for (const { occupancy } of [member, observer]) {
    const tracker = occupancy as OccupancyTracker
    tracker.report = () => {
      if (tracker.isStopping) Reflect.deleteProperty(tracker, 'report')
    }
  }
  await Promise.all([member.close(), observer.close(), workers.stop()])
  await until('two members are left', () => survivor.status().view.members.length === 2)
  t.strictSame([...heartbeats.values()], Array(5).fill('"stopped"'))
})

test('after a stop of all nodes, a watcher emits exactly the changes that it has missed', async (t) => {
  const own = { ...options, presenceTimeout: 12, listen: `${host}:${await freePort()}` }
  const first = await startNode(t, own)
  const backend = clientOf(t, [first.url], backendClaims)
  const { shows, events } = watchAll(t, backend)
  const users = [await connectUser(t, [first.url], 'ann'), await connectUser(t, [first.url], 'bo')]
  await shows(['ann', 'bo'])
  await first.close()
  for (const user of users) await user.close()
  await startNode(t, own)
  t.strictSame(await backend.occupancy({ users: [7], channels: ['feed:ann'] }), {
    channels: { 'feed:ann': 'unknown' },
    users: { 7: 'unknown' },
  })
  await connectUser(t, [first.url], 'cy')
  await shows(['ann', 'bo', 'cy'])
  await connectUser(t, [first.url], 'ann')
  await shows(['ann', 'cy'])
  t.strictSame(events.slice(4).sort(), ['+cy', '+feed:cy', '-bo', '-feed:bo'])
})

test('a token learns nothing about other tenants or channels', async (t) => {
  const { url } = await startNode(t, options)
  const claims = { sub: 'eve', occupancy: true, subscribe: 'feed:eve*' }
  const eve = clientOf(t, [url], claims)
  const forbidden = { name: 'RefusedError', code: 'forbidden' }
  await t.rejects(clientOf(t, [url], { subscribe: '*', publish: '*' }).occupancy({ users: ['a'] }), forbidden)
  await t.rejects(clientOf(t, [url], claims, { tenant: 'shop' }).watchUsers(() => {}).done, forbidden)
  await t.rejects(eve.occupancy({ channels: ['feed:eve', 'feed:ann'] }), forbidden)
  await t.rejects(eve.watchChannels('feed:*', () => {}).ready, forbidden)
  await connectUser(t, [url], 'eve', { tenant: 'shop' })
  await connectUser(t, [url], 'ann')
  await untilUserIs(eve, 'ann', 'online')
  await untilUserIs(eve, 'eve', 'offline')
  const { buckets, cursor } = await post(url, 'occupancy/watch', { kind: 'channels', pattern: 'feed:eve*' }, claims)
  t.strictSame(buckets, [])
  t.match(cursor, /^\w+\.0$/, 'the cursor has no digest')
  const watcher = eve.watchUsers(() => {})
  await watcher.ready
  await clientOf(t, [url], { revoke: true }).revoke('eve', { ban: 'forever' })
  await t.rejects(watcher.done, { code: 'unauthorized' })
  const keys = ['K admin', 'K occupancy', 'K publish=*'].map((line) => new ApiKey(line))
  t.equal(`${keys.map((key) => key.seesOccupancy)} ${keys[1]?.subscribe.isEmpty}`, 'false,true,false true')
})

test('any connection makes its user online, but an API key or a short poll does not', async (t) => {
  const apiKey = 'a'.repeat(32)
  const { url } = await startNode(t, { ...options, apiKey })
  const backend = clientOf(t, [url], {}, { token: apiKey })
  const { events, ready } = watchAll(t, backend)
  await ready
  await backend.subscribe('news', () => {}).ready
  await clientOf(t, [url], { subscribe: '*' }).subscribe('news', () => {}).ready
  await post(url, 'poll', { channels: ['feed:1'], timeout: 0 }, { sub: 'bo', subscribe: '*' })
  await t.rejects(post(url, 'poll', { channels: ['feed:1'], cursor: 'x' }, { sub: 'cy', subscribe: '*' }))
  const authorization = `Bearer ${await signToken({ sub: '__proto__', publish: '*' }, jwtSecret)}`
  const socket = new WebSocket(`${url}/main/bus/socket`, { headers: { authorization } })
  await untilUserIs(backend, '__proto__', 'online')
  await until('the event', () => events.length > 0)
  socket.close()
  await until('the second event', () => events.length > 1)
  t.strictSame(events, ['+__proto__', '-__proto__'])
})

test('errors say what to do', async (t) => {
  const [plain, tracked] = [await embed(t, {}), await embed(t, tracking)]
  await t.rejects(plain.occupancy({ users: ['a'] }), { code: 'bad_request', message: /--track-users/ })
  await t.rejects(plain.occupancy({ channels: ['a'] }), /--track-channels/)
  await t.rejects(tracked.watchChannels('*', () => {}, { onError() {} }).done, /--track-channels/)
  await t.rejects(tracked.occupancy({ users: ['a'] }), /without --auth/)
  const channels = names(occupancyLimits.maxNames, 'feed:')
  await t.resolves(tracked.occupancy({ channels }))
  await t.rejects(tracked.occupancy({ channels, users: [1] }), /at most 1000/)
  await t.rejects(tracked.occupancy({ users: [''] }), /sub of a token/)
  await t.rejects(tracked.occupancy({ user: 'a' } as never), TypeError)
  t.throws(() => tracked.watchUsers({} as never), TypeError)
  const { url } = await startNode(t, options)
  await t.rejects(post(url, 'occupancy/watch', {}), /kind must be/)
  for (const cursor of ['1', '1.zz', '1.-1', 'now'])
    await t.rejects(post(url, 'occupancy/watch', { kind: 'users', cursor }), { code: 'bad_cursor' }, cursor)
})

test('an embedded node pages a large state, and its watcher outlasts a failing handler', async (t) => {
  const node = await embed(t, { ...tracking, presenceTimeout: 60 })
  const groups = names((2 * occupancyLimits.maxWorkPerTurn) / 1000, 'feed:').map((prefix) => names(1000, `${prefix}:`))
  await Promise.all(groups.map((channels) => node.subscribe(channels, () => {}).ready))
  for (const channels of groups)
    await until('the counts', async () =>
      Object.values((await node.occupancy({ channels })).channels).every((n) => n === 1),
    )
  const [seen, errors, stop] = [[] as string[], [] as string[], new AbortController()]
  const watcher = node.watchChannels(
    'feed:*',
    ({ channel }) => seen.push(channel) === 1 && Promise.reject(new Error('no')),
    {
      onError: ({ code }) => errors.push(code),
      signal: stop.signal,
    },
  )
  await watcher.ready
  t.equal(seen.length, groups.flat().length)
  stop.abort()
  await watcher.done
  t.strictSame(errors, ['handler_failed'])
  let calls = 0
  const closing = node.watchChannels('feed:*', (): unknown => ++calls && closing.close())
  await closing.done
  await node.occupancy({})
  t.equal(calls, 1)
})

test('a node waits while it is behind the cursor of a watcher', async (t) => {
  const node = await startNode(t, options)
  await connectUser(t, [node.url], 'ann')
  await untilUserIs(clientOf(t, [node.url], backendClaims), 'ann', 'online')
  const version = (node.occupancy?.table.version ?? 0) + 1
  const watch = (cursor: string, timeout: number) =>
    post(node.url, 'occupancy/watch', { kind: 'users', cursor, timeout })
  t.ok(Number.parseInt((await watch(`${version.toString(36)}.0`, 30)).cursor, 36) >= version)
  t.match(await watch('zzzzzzzzzzzz.0', 0.1), { buckets: [{ active: ['ann'] }] }, 'but not for ever')
})

test('a waiting watch neither spins nor examines unchanged names again', async (t) => {
  const node = await startNode(t, options)
  await connectUser(t, [node.url], 'ann')
  await untilUserIs(clientOf(t, [node.url], backendClaims), 'nobody', 'offline')
  const table = node.occupancy?.table as OccupancyTable
  const watch = (cursor: string) => post(node.url, 'occupancy/watch', { kind: 'users', cursor, timeout: 1 })
  const { cursor } = await watch('')
  const digests = t.capture(table, 'digest', table.digest)
  await watch(cursor)
  t.equal(digests.calls.filter((call) => 'returned' in call && call.returned !== 0).length, 1)
  const checks = t.capture(table, 'isCurrent', table.isCurrent)
  await watch('zzzzzzzzzzzz.1')
  t.ok(checks.calls.length < 100)
})

test('a poll counts its user once, however many subscriptions it has', async (t) => {
  const node = await startNode(t, options)
  const bus = await connectUser(t, [node.url], 'ann', { transport: 'poll' })
  bus.subscribe('feed:2', () => {})
  const counts = () =>
    `${node.occupancy?.table.count('users:main', 'ann')} ${node.status().gauges['subscribers']} ${node.occupancy?.table.count('channels:main', 'feed:2')}`
  await t.resolves(until('one user with two subscriptions', () => counts() === '1 2 1'))
})

test('nobody is offline while a node has other tracking options', async (t) => {
  const [node] = (await startNodes(t, 2, options)) as [NodeRuntime]
  const backend = clientOf(t, [node.url], backendClaims)
  await untilUserIs(backend, 'ann', 'offline')
  const other = await startNode(t, { ...options, trackUsers: false, join: joinList(node) })
  await until('the mismatch', () => node.health.hasTrackingMismatch)
  await untilUserIs(backend, 'ann', 'unknown')
  t.match(await post(node.url, 'occupancy/watch', { kind: 'users' }), { complete: false })
  await other.close()
  await untilUserIs(backend, 'ann', 'offline')
})

test('a user who churns through names is refused on every transport, and nobody else is', async (t) => {
  const { url } = await startNode(t, { ...options, presenceTimeout: 300 })
  const eve = { sub: 'eve', subscribe: '*' }
  for (const prefix of names(trackingLimits.perPrincipal / 1000, 'feed:'))
    await post(url, 'poll', { channels: names(999, `${prefix}:`), timeout: 0.001 }, eve)
  const channels = names(9, 'feed:')
  await t.rejects(post(url, 'poll', { channels, timeout: 1 }, eve), /tracked subscriptions/)
  for (const transport of ['ws', 'sse'] as const) {
    const status = new Promise((onStatus) => clientOf(t, [url], eve, { transport }).subscribe(channels, { onStatus }))
    t.match(await status, { type: 'waiting', reason: /tracked subscriptions/ })
    await connectUser(t, [url], transport, { transport })
  }
})

test('queries fail over from a node that does not respond', async (t) => {
  const { url } = await startNode(t, options)
  const port = await freePort()
  const hung = createServer((socket) => socket.on('error', () => {}).resume())
  await once(hung.listen(port, host), 'listening')
  t.teardown(() => void hung.close())
  const servers = [`http://${host}:${port}`, url]
  const clients = names(12, '').map(() => clientOf(t, servers, backendClaims))
  await t.resolves(Promise.all(clients.map((bus) => bus.occupancy({ users: ['ann'] }))))
  const alone = clientOf(t, servers.slice(0, 1), backendClaims)
  await t.rejects(alone.occupancy({}, { timeoutMs: 300 }), { name: 'UnreachableError' })
})
