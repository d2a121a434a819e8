// The bridge that publishes the notifications of Tryton's PostgreSQL database.
import { type Test, test } from 'tap'
import { lossTarget, markerName } from '../../../../../src/core/channels/names.js'
import type { Outcome, Publish } from '../../../../../src/core/step.js'
import { httpDefaults } from '../../../../../src/server/http/limits.js'
import type { ResultHandler } from '../../../../../src/server/http/node-handle.js'
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import {
  createBridges,
  DatabaseBridge,
  type DatabaseBridgeOptions,
  databaseBridgeDefaults,
} from '../../../../../src/server/protocols/tryton/database-bridge.js'
import type { Report } from '../../../../../src/shared/report.js'
import { compare } from '../../../../support/compare.js'
import { FakeNode } from '../../../../support/fake-node.js'
import { NodeClient } from '../../../../support/node-client.js'
import { ask } from '../../../../support/request.js'
import { startNode, startNodes } from '../../../../support/test-nodes.js'
import { until, waitLimitMs } from '../../../../support/until.js'
import { FakePostgres } from './fake-postgres.js'

const quick: DatabaseBridgeOptions = {
  ...databaseBridgeDefaults,
  checkMs: 20,
  coverMs: 0,
  reconnectMs: { first: 5, max: 20 },
}

interface Fixture {
  readonly postgres: FakePostgres
  readonly node: FakeNode
  readonly feed: DatabaseBridge
  readonly reports: Report[]
}

const start = async (t: Test, options: DatabaseBridgeOptions = quick, shared?: FakePostgres): Promise<Fixture> => {
  const postgres = shared ?? (await FakePostgres.start(t))
  const node = new FakeNode()
  const reports: Report[] = []
  const report = (each: Report): number => reports.push(each)
  const feed = new DatabaseBridge(postgres.url('my%20site'), {
    node,
    report,
    http: httpDefaults,
    random: () => 0.5,
    options,
  })
  t.teardown(() => feed.close())
  return { postgres, node, feed, reports }
}

const keysOf = ({ node }: Fixture): readonly unknown[] =>
  node.publishes.flatMap(({ messages }) => messages.flatMap(({ dedupKey }) => dedupKey?.key ?? []))

const listening = (all: Fixture): Promise<boolean> =>
  until('it listens', () => all.feed.status.state === 'listening' && all.postgres.listeners === 1)

test('a notification is published byte for byte, with its id as the key', async (t) => {
  const all = await start(t)
  const { postgres, node, feed } = all
  t.equal(feed.status.state, 'connecting')
  feed.start()
  await listening(all)
  postgres.send(
    '{"channel": "user:1", "unknown": 1, "message": {"type":"notification","title":"\\u00e9","message_id":"m-1","n":1.0}}',
  )
  await until('published', () => feed.status.published === 1)
  const [message] = node.publishes.at(-1)?.messages ?? []
  t.match(message, { tenant: 'my site', channel: 'user:1', dedupKey: { key: 'm-1' } })
  t.match(message, { head: '{"type":"notification","title":"\\u00e9","message_id":', tail: ',"n":1.0}' })
  t.match(node.publishes.at(-1), { minReplicas: 1 })
  t.match(feed.status, { state: 'listening', heard: 1, published: 1, losses: 0 })
})

test('invalid notifications are skipped and reported once', async (t) => {
  const all = await start(t)
  all.feed.start()
  await listening(all)
  for (const payload of ['', 'null', '[]', '{"channel":"a"}', '{"channel":"","message":{}}', '{"message":{}}']) {
    all.postgres.send(payload)
  }
  all.postgres.notify('a', { message_id: 'fine' })
  await until('all are received', () => all.feed.status.heard === 7)
  t.strictSame(keysOf(all), ['fine'])
  t.equal(all.feed.status.refused, 6)
  t.equal(all.reports.filter(({ event }) => event === 'tryton_refused').length, 1)
})

test('a lost connection is opened again', async (t) => {
  const all = await start(t)
  const { postgres, feed, reports } = all
  feed.start()
  for (let round = 1; round <= 3; round++) {
    await listening(all)
    postgres.notify('a', { message_id: `m-${round}` })
    await until('it is received', () => feed.status.heard === round)
    postgres.mode = 'refuses'
    postgres.cut()
    const seen = postgres.connections
    await until('it has tried', () => postgres.connections > seen + 3)
    t.equal(feed.status.last_loss, 'the database system is starting up')
    postgres.mode = 'fine'
  }
  await listening(all)
  t.strictSame(keysOf(all), ['m-1', 'm-2', 'm-3'])
  compare(t, feed.status.losses, '>', 9)
  t.equal(reports.filter(({ event }) => event === 'tryton_lost').length, 3, 'each loss is reported once')
  t.notMatch(JSON.stringify([reports, feed.status]), /secret/)
})

test('a bridge marks a loss when it starts to listen, unless another one has been listening', async (t) => {
  const first = await start(t)
  const { postgres } = first
  /** Starts a further bridge until it listens, and returns how many markers it has published. */
  const countMarkers = async (coverMs: number): Promise<number> => {
    const { feed, node } = await start(t, { ...quick, coverMs }, postgres)
    feed.start()
    await until('it listens', () => feed.status.state === 'listening')
    feed.close()
    return node.publishes.length
  }

  const { outcome } = first.node
  first.node.outcome = () => undefined
  first.feed.start()
  await listening(first)
  t.match(first.node.publishes, [{ messages: [{ tenant: 'my site', channel: markerName(lossTarget) }] }])
  t.equal(await countMarkers(100), 1, 'a bridge whose own marker is not stored covers nobody')

  const [marking] = first.node.publishes as [Publish]
  ;(marking.publisher as ResultHandler).settle({
    type: 'published',
    publisher: {},
    outcome: outcome(marking) as Outcome,
  })
  postgres.sendProbe("ask '; DROP TABLE res_user; --")
  t.equal(await countMarkers(waitLimitMs), 0)
  t.notMatch(postgres.queries.join(), 'DROP')

  first.node.draining = true
  t.equal(await countMarkers(100), 1, 'nor does a node that is stopping')
})

test('after an outage of the database, subscribers receive a gap', async (t) => {
  const postgres = await FakePostgres.start(t)
  const node = await startNode(t, { trytonListen: [postgres.url('main')] })
  const server = new NodeClient(t, node)
  await until('it listens', () => node.status().feeds?.[0]?.state === 'listening')
  const before = await server.publish('user:1', {})
  const socket = server.socket('?channel=user:1')
  await socket.frames.first(1)

  postgres.cut()
  t.match(await socket.frames.nth(1), { type: 'gap', reason: 'data_lost' })
  postgres.notify('user:1', { message_id: 'after' })
  const poll = async (last_message: string) =>
    JSON.parse((await ask(node.url, 'POST', '/main/bus', { channels: ['user:1'], last_message })).text)
  const { gap, message } = await poll(before)
  t.equal(gap, true)
  postgres.notify('user:1', { message_id: 'later' })
  t.equal((await poll(message.message_id)).gap, undefined)
})

test('a notification on an ephemeral channel is not stored, and arrives once although two nodes listen', async (t) => {
  const postgres = await FakePostgres.start(t)
  const nodes = await startNodes(t, 2, {
    trytonListen: [postgres.url('main')],
    channelRetention: ['pos:*=ephemeral:1h'],
  })
  for (const node of nodes) await until('it listens', () => node.status().feeds?.[0]?.state === 'listening')
  const { frames } = new NodeClient(t, nodes[0] as NodeRuntime).socket('?channel=pos:1&channel=a')
  await frames.nth(0)
  for (const n of [1, 2]) postgres.notify('pos:1', { x: n, message_id: `m-${n}`, y: n })
  for (const node of nodes) await until('it has heard both', () => node.status().feeds?.[0]?.heard === 2)
  for (const node of nodes) await new NodeClient(t, node).publish('a', {})
  await until('the later messages arrive', () => frames.items.filter(({ channel }) => channel === 'a').length === 2)
  t.strictSame(
    frames.items.filter(({ channel }) => channel === 'pos:1').map((frame) => [frame['ephemeral'], frame['message']]),
    [1, 2].map((n) => [true, { x: n, y: n }]),
  )
})

test('a listener stays while the server refuses the connections of its probes', async (t) => {
  const all = await start(t, { ...databaseBridgeDefaults, coverMs: 0, probeMs: 20 })
  all.feed.start()
  await listening(all)
  all.postgres.mode = 'refuses'
  const seen = all.postgres.connections
  await until('it has tried', () => all.postgres.connections > seen + 3)
  t.match(all.feed.status, { state: 'listening', losses: 0, heard: 0 })
})

test('a silent database connection is replaced', async (t) => {
  const all = await start(t, { ...quick, responseTimeoutMs: 200, connectMs: 200 })
  const { postgres, feed } = all
  feed.start()
  await listening(all)
  await until('a heartbeat', () => postgres.queries.includes('SELECT 1'))
  postgres.mode = 'silent'
  await until(
    'a new connection times out, too',
    () => feed.status.losses >= 2 && feed.status.last_loss === 'timeout expired',
  )
  postgres.mode = 'fine'
  t.ok(await listening(all))
})

test('notifications after a long silence are dropped as outdated', async (t) => {
  const all = await start(t, { ...quick, checkMs: 60_000, staleMs: -1 })
  const { postgres, feed } = all
  feed.start()
  await listening(all)
  postgres.notify('a', { message_id: 'old' })
  await until('it is left', () => feed.status.losses > 0)
  t.equal(feed.status.heard, 0)
  t.equal(feed.status.last_loss, 'its waiting notifications may be outdated')
})

for (const [retentionMs, silenceMs, isOutdated] of [
  [1_200_000, 400_000, false],
  [1_200_000, 601_000, true],
  // With a short retention, the usual pause between two checks of the connection must not count as a silence.
  [2000, databaseBridgeDefaults.checkMs, false],
] as const) {
  const outcome = isOutdated ? 'dropped' : 'published'
  test(`a notification is ${outcome} after a silence of ${silenceMs} ms, with a retention of ${retentionMs} ms`, async (t) => {
    const postgres = await FakePostgres.start(t)
    const dependencies = { node: new FakeNode(), report: () => {}, http: httpDefaults, random: () => 0.5 }
    const feed = createBridges([postgres.url('site')], retentionMs, dependencies)[0] as DatabaseBridge
    t.teardown(() => feed.close())
    feed.start()
    await until('it listens', () => feed.status.state === 'listening')
    const now = performance.now.bind(performance)
    t.capture(performance, 'now', () => now() + silenceMs)
    postgres.notify('a', { message_id: 'm-1' })
    await until('it has decided', () => feed.status.heard + feed.status.losses > 0)
    t.equal(feed.status.heard, isOutdated ? 0 : 1)
  })
}

test('after close() there is no connection, and none is made', async (t) => {
  const all = await start(t)
  const { postgres, feed, reports } = all
  feed.start()
  await listening(all)
  feed.close()
  await until('gone', () => postgres.listeners === 0)
  t.equal(postgres.connections, 2, 'the listener and its probe')
  t.equal(reports.filter(({ event }) => event === 'tryton_lost').length, 0)
})
