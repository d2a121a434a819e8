import { setTimeout as sleep } from 'node:timers/promises'
import { jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'
import { type Test, test } from 'tap'
import type { JetStreamStart } from '../../../src/core/jetstream-messages.js'
import { connect as connectClient } from '../../../src/sdk/client/index.js'
import { createConsumerConfig, parseReplySubject } from '../../../src/server/cluster/jetstream/consumer.js'
import { loadNats, nanosPerMs } from '../../../src/server/cluster/jetstream/nats.js'
import { fetchPage } from '../../../src/server/cluster/jetstream/pages.js'
import { formatStreamName } from '../../../src/server/cluster/jetstream/streams.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { checkKeyConflicts, conflictSecret } from '../../support/key-conflicts.js'
import { production } from '../../support/limits.js'
import { ask, askAnew } from '../../support/request.js'
import { publish, startNode, type TestOptions } from '../../support/test-nodes.js'
import { until, waitLimitMs } from '../../support/until.js'
import { pollAt, publishTo } from '../../unit/server/cluster/log-contract/live.js'
import type { Page } from '../../unit/server/cluster/log-contract/world.js'
import { startNatsCluster } from './elections.js'
import { manage, type NatsServer, startNats, urlsOf } from './nats.js'

const channels = ['a']
const stream = formatStreamName('carillon', 'main')

const ready = (node: NodeRuntime): Promise<boolean> => until('it is ready', () => node.ready)

const trySend = (node: NodeRuntime, text: unknown, key?: string) =>
  publishTo(node, 'main', [key ? { channel: 'a', text, key } : { channel: 'a', text }])

/** Throws if the node refuses the message. */
const send = async (...given: Parameters<typeof trySend>) => {
  const published = await trySend(...given)
  if ('code' in published) throw new Error(`refused: ${published.code}`)
  return published
}

const read = async (node: NodeRuntime, from: string): Promise<Page> => {
  const page = await pollAt(node, 'main', channels, from)
  if ('code' in page) throw new Error(page.code)
  return page
}

const begin = async (
  t: Test,
  options: TestOptions = {},
): Promise<{ server: NatsServer; node: NodeRuntime; servers: readonly NatsServer[] }> => {
  const servers = await startNats(t)
  const [server] = servers as [NatsServer]
  const node = await startNode(t, { jetstream: server.url, name: 'node', ...options })
  await ready(node)
  return { server, servers, node }
}

test('without the NATS packages, the error says what to install', async (t) => {
  const missing = (): Promise<unknown> => Promise.reject(new Error('Cannot find package'))
  await t.rejects(loadNats(missing), {
    code: 'bad_option',
    message: /npm install @nats-io\/transport-node @nats-io\/jetstream/,
  })
})

test('the reply subjects of older and newer servers are parsed', (t) => {
  const expected = { seq: 12, delivery: 3, storedMs: 1700000000000, pending: 4 }
  t.strictSame(parseReplySubject('$JS.ACK.s.c.1.12.3.1700000000000000000.4'), expected)
  t.strictSame(parseReplySubject('$JS.ACK._.acc.s.c.1.12.3.1700000000000000000.4.x9'), expected)
  for (const bad of [undefined, '', '$JS.ACK.s.c', 'other.ACK.s.c.1.12.3.1700000000000000000.4'])
    t.equal(parseReplySubject(bad), undefined)
  t.end()
})

test('a page skips only messages that the leader lacks too, or that have expired', async (t) => {
  const servers = await startNats(t)
  const connection = await connect({ servers: servers.map(({ url }) => url) })
  t.teardown(() => connection.close())
  const manager = await jetstreamManager(connection)
  const access = { nats: await loadNats(), connection, manager }
  const hourMs = 3_600_000
  await manager.streams.add({ name: stream, subjects: ['a'], max_age: hourMs * nanosPerMs })
  for (let i = 0; i < 9; i++, await sleep(5)) await connection.request('a', '', { timeout: waitLimitMs })
  await manager.streams.purge(stream, { seq: 5 })
  const timeOf = async (seq: number) => ({ sinceMs: Number((await manager.streams.getMessage(stream, { seq }))?.time) })
  const add = manager.consumers.add.bind(manager.consumers)
  /** Reads as from a replica whose first message is `first`, and whose clock has advanced by `laterMs`. */
  const scan = (from: JetStreamStart, first: number, laterMs = 0) => {
    manager.consumers.add = async (name, { opt_start_time: _, ...config }) => ({
      ...(await add(name, { ...config, ...createConsumerConfig(first) })),
      created: new Date(Date.now() + laterMs).toISOString(),
    })
    return fetchPage({
      ...access,
      prefix: 'carillon',
      tenant: 'main',
      from,
      until: 9,
      channels: undefined,
      maxBytes: 9000,
    })
  }
  const behind = /not caught up/

  t.match(await scan(2, 5), { start: 5, end: 9 }, 'older messages were deleted')
  t.match(await scan(7, 7), { start: 7, end: 9 })
  t.match(await scan(await timeOf(7), 7), { start: 7, end: 9 })
  for (const from of [2, 5, 6, { sinceMs: 0 }, await timeOf(6)]) {
    await t.rejects(scan(from, 7), behind, 'the replica lacks some messages')
    await t.rejects(scan(from, 10, hourMs), behind, 'the replica lacks all messages')
    t.match(await scan(from, 7, hourMs - 1000), { start: 7, end: 9 }, 'the replica has expired them first')
  }
  await t.rejects(scan(10, 10), behind, 'the leader lacks the newest messages')

  await manager.streams.update(stream, { max_age: 0 })
  await t.rejects(scan(5, 7, hourMs), behind, 'nothing expires without a maximum age')
  for (const seq of [7, 9]) await manager.streams.deleteMessage(stream, seq)
  t.match(await scan(5, 5), { start: 5, end: 6 }, 'a page ends at a deletion')
  t.match(await scan(7, 7), { start: 8, end: 8 })
  t.match(await scan(9, 9), { start: 10, end: 9 })
  await t.rejects(scan(5, 6), behind, 'a deletion does not excuse other messages')
  await t.rejects(scan({ sinceMs: 0 }, 10), behind, 'nor an empty page of a read from a time')
  t.match(await scan({ sinceMs: Date.now() + hourMs }, 10), { start: 10, end: 9 }, 'no message is that new')

  const pull = connection.publish.bind(connection)
  let unroutedPulls = 1
  connection.publish = (subject, ...rest) =>
    pull(subject.includes('.MSG.NEXT.') && unroutedPulls-- > 0 ? 'no.responders' : subject, ...rest)
  t.match(await scan(5, 5), { start: 5 }, 'an unavailable consumer is tried again')
  unroutedPulls = 2
  await t.rejects(scan({ sinceMs: 0 }, 5), /unavailable/, 'and does not mean that the stream is empty')
})

test('a node refuses publishes while NATS is down, and continues afterwards', async (t) => {
  const { server, node } = await begin(t, { suspectTimeout: production.suspectTimeout })
  await send(node, 1)
  const { cursor } = await read(node, 'earliest')
  await send(node, 2)
  await server.end('SIGKILL')
  await until('it is not ready', () => !node.ready)
  const readiness = await ask(node.url, 'GET', '/readyz')
  t.match([readiness.status, readiness.text], [503, /NATS is unreachable/], 'it says why')
  t.notMatch((await publish(node, 'a', {}, 503)).text, /127\.0\.0\.1|localhost/, 'clients learn no address')
  t.match(await trySend(node, 'refused'), { code: 'not_ready', unknown: false })
  t.strictSame((await read(node, cursor)).texts, [2], 'cached messages are still served')
  await server.start()
  await ready(node)
  t.match(await trySend(node, 3), { replicas: 1 })
  t.strictSame((await read(node, cursor)).texts, [2, 3], 'delivery continues')
})

test('a publish to a paused server has an unknown outcome, and its retry is stored once', async (t) => {
  const { server, node } = await begin(t, { suspectTimeout: production.suspectTimeout, publishTimeout: 5 })
  await send(node, 1)
  const { cursor } = await read(node, 'earliest')
  await server.pause()
  t.match(await trySend(node, 2, 'k'), { code: 'outcome_unknown', unknown: true }, 'a publish in flight may be stored')
  await until('it is not ready', () => !node.ready)
  t.match(await trySend(node, 3), { code: 'not_ready', unknown: false })
  server.signal('SIGCONT')
  await ready(node)
  t.match(await trySend(node, 2, 'k'), { replicas: 1 }, 'again, with its key')
  t.strictSame((await read(node, cursor)).texts, [2], 'it is there once')
})

test('a node continues after its stream was deleted and created again', async (t) => {
  const { servers, node } = await begin(t)
  await send(node, 1)
  const { cursor } = await read(node, 'earliest')
  const manager = await manage(t, servers)
  await manager.streams.delete(stream)
  await until('it accepts messages again', async () => 'ids' in (await trySend(node, 'new')))
  const page = await read(node, cursor)
  t.match(page, { gap: 'unknown_cursor', texts: ['new'] })
  t.match(await read(node, page.cursor), { texts: { length: 0 }, gap: undefined }, 'the gap is reported once')
})

test('keys outlast the duplicate window of NATS, and foreign messages are skipped', async (t) => {
  const { servers, node } = await begin(t, { limits: { jetStream: { duplicateWindowMs: 100 } } })
  const first = await send(node, 1, 'k')
  const connection = await connect({ servers: `127.0.0.1:${servers[0]?.port}` })
  t.teardown(() => connection.close())
  await connection.request('carillon.db.main._', 'somebody else', { timeout: waitLimitMs })
  // After this, NATS has forgotten the key.
  await sleep(300)
  const other = await startNode(t, { jetstream: servers[0]?.url ?? '', name: 'other' })
  await ready(other)
  t.match(await trySend(other, 1, 'k'), { ids: first.ids, duplicates: [true] })
  t.match(await trySend(other, 2, 'k'), { code: 'key_conflict' })
  await send(other, 3)
  t.strictSame((await read(other, 'earliest')).texts, [1, 3], 'the foreign message is skipped')
})

test('a batch with conflicting keys reports what was stored', async (t) => {
  const withTokens = { auth: 'jwt', jwtSecret: conflictSecret }
  const { server, node } = await begin(t, withTokens)
  const other = await startNode(t, { ...withTokens, jetstream: server.url, name: 'other' })
  await ready(other)
  await checkKeyConflicts(t, [node.url, other.url])
})

test('a batch above the max_payload of NATS is refused as a whole', async (t) => {
  const { node } = await begin(t)
  const large = Array.from({ length: 3 }, (_, n) => ({ channel: 'a', text: `${n}`.repeat(500_000) }))
  t.match(await publishTo(node, 'main', large), { code: 'too_large', unknown: false })
  t.strictSame((await read(node, 'earliest')).texts, [], 'none of it is stored')

  const small = { channel: 'a', message: {}, key: 'k' }
  const post = async (...messages: object[]) => {
    const request = { method: 'POST', headers: { 'content-type': 'application/json' } }
    return (await fetch(`${node.url}/main/bus/publish`, { ...request, body: JSON.stringify({ messages }) })).json()
  }
  await post(small)
  const refusal = await post(
    small,
    { ...small, key: 'l' },
    { channel: 'a', message: { text: 'x'.repeat(2 ** 20 - 20) } },
  )
  const errors = { length: 1, 0: { index: 2, message: /max_payload/ } }
  t.match(refusal, { error: { errors } }, 'a message that is too large by itself is named, also after a duplicate')
})

test('three nodes can create the same tenant concurrently on a NATS cluster', async (t) => {
  const options = { jetstream: urlsOf((await startNatsCluster(t)).servers), jetstreamReplicas: 3 }
  const nodes = await Promise.all(['a', 'b', 'c'].map((name) => startNode(t, { ...options, name })))
  await Promise.all(nodes.map(ready))
  for (let i = 0; i < 10; i++) {
    const published = await Promise.all(nodes.map((node) => publishTo(node, `new-${i}`, [{ channel: 'a', text: i }])))
    t.match(published, [{ replicas: 2 }, { replicas: 2 }, { replicas: 2 }])
  }
})

test('a page ends when its messages have exactly the size that was asked for', async (t) => {
  const { servers, server, node } = await begin(t)
  for (const text of [1, 2, 3]) await send(node, text)
  const connection = await connect({ servers: server.url })
  t.teardown(() => connection.close())
  const access = { nats: await loadNats(), connection, manager: await manage(t, servers) }
  const range = { prefix: 'carillon', tenant: 'main', from: 1, until: 3, channels: undefined }
  // NATS counts subjects and headers, too. So this tries every size until a second message fits.
  for (let bytes = 100, end = 1; end === 1; bytes++)
    ({ end } = await fetchPage({ ...access, ...range, maxBytes: bytes }))
  t.pass()
})

test('the oldest messages can be read while each replica expires them on its own timer', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const config = { name: stream, subjects: ['a'], num_replicas: 3, max_age: 5000 * nanosPerMs }
  await until('the stream exists', () => manager.streams.add(config).catch(() => undefined))
  const connection = await connect({ servers: servers.map(({ url }) => url) })
  const publishing = setInterval(() => connection.publish('a'), 5)
  t.teardown(() => {
    clearInterval(publishing)
    return connection.close()
  })
  await until('messages expire', async () => (await manager.streams.info(stream)).state.first_seq > 1)
  // Like a node, create and read consumers on one connection. Another server may not know a new consumer yet.
  const access = { nats: await loadNats(), connection, manager: await jetstreamManager(connection) }
  const range = { prefix: 'carillon', tenant: 'main', from: 1, until: 1, channels: undefined, maxBytes: 1000 }
  const errors: string[] = []
  for (let i = 0; i < 100; i++, await sleep(20))
    await fetchPage({ ...access, ...range }).catch((error) => errors.push(String(error)))
  t.strictSame(errors, [])
})

test('subscribers get a gap when a server has lost its newest messages, as in a power failure', async (t) => {
  const { server, node } = await begin(t)
  await send(node, 1)
  await server.end('SIGTERM')
  const restore = server.backUp()
  await server.start()
  await until('it accepts messages again', async () => 'ids' in (await trySend(node, 2, 'k')))
  for (const text of [3, 4, 5]) await send(node, text)
  const { cursor } = await read(node, 'earliest')
  const client = connectClient({ servers: [node.url], discover: false })
  t.teardown(() => client.close())
  const events: unknown[] = []
  await client.subscribe('a', (event) => void events.push(event.message?.['n'] ?? 'gap')).ready
  await server.end()
  restore()
  await server.start()
  await until('the subscriber receives a gap', () => events.length > 0)
  await client.publish('a', { n: 6 })
  await until('the subscriber has the new message', () => events.includes(6))
  t.equal(events[0], 'gap')
  const later = await startNode(t, { jetstream: server.url, name: 'later' })
  await ready(later)
  const page = await read(later, cursor)
  t.match(page, { gap: 'unknown_cursor', texts: { length: 2 } }, 'a node that never had the lost messages')
  t.match(await read(later, page.cursor), { texts: { length: 0 }, gap: undefined }, 'the gap is reported once')
})

test('a publish that the stream refuses fails with the reason from NATS', async (t) => {
  const servers = await startNats(t)
  const manager = await manage(t, servers)
  const node = await startNode(t, { jetstream: urlsOf(servers) })
  await until('the node is ready', () => node.ready)
  const send = (text: string) => askAnew(node.http.port, '/main/bus/publish', { channel: 'a', message: { text } })
  t.match(await send('small'), { status: 200 })
  await manager.streams.update(stream, { max_msg_size: 1000 })
  t.match(await send('x'.repeat(2000)), { status: 413, text: /too_large/ })
  t.match(await send('small'), { status: 200 })
})
