// Attacks on one node with a heap of 192 MiB. All tests share it, so each attack must leave it as it was.
import { type Test, test } from 'tap'
import type { GaugeName } from '../../src/core/metric-names.js'
import type { Status } from '../../src/core/status.js'
import type { Limit } from '../../src/shared/errors.js'
import { compare } from '../support/compare.js'
import { limitsEnv } from '../support/limits.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { RawConnection } from '../support/raw-connection.js'
import { ask, expectStatus, type Reply } from '../support/request.js'
import { until } from '../support/until.js'

const env = { NODE_OPTIONS: '--max-old-space-size=192', ...limitsEnv({ core: { maxSubscriptions: 100_000 } }) }
const cluster = await ProcessCluster.launch(1, ['--max-channels', '5000', '--log-level', 'info'], [], env)
const [{ cli, port, url }] = cluster.nodes as [TestProcess]

const statusOf = async (): Promise<Status> => JSON.parse((await expectStatus(ask(url, 'GET', '/cluster'))).text)
const gauge = async (name: GaugeName): Promise<number> => (await statusOf()).gauges[name] ?? Number.NaN
const refusals = async (limit: Limit): Promise<number> => (await statusOf()).counters[`limit_${limit}`] ?? 0
const send = (path: string, body: unknown): Promise<Reply> => ask(url, 'POST', path, body)

/** Checks that another client can publish and read. */
const serves = async (t: Test): Promise<void> => {
  const published = await send('/main/bus/publish', { channel: 'others', message: {} })
  const read = await send('/main/bus/poll', { channels: ['others'], cursor: 'earliest', timeout: 0 })
  t.equal(published.status, 200, 'others are served')
  t.equal(read.status, 200, 'others are served')
}

/**
 * Opens idle connections, 1,000 per source address to stay below the per-address limit. Each connection sends one
 * request immediately, because the node closes a new connection that stays silent for `headerTimeoutMs`.
 */
const open = async (t: Test, count: number): Promise<RawConnection[]> => {
  const connections: RawConnection[] = []
  t.teardown(() => {
    for (const connection of connections) connection.close()
  })
  while (connections.length < count) {
    const connection = await RawConnection.open(port, `127.0.0.${2 + Math.floor(connections.length / 1000)}`)
    connections.push(connection)
    const { status, body } = await connection.send('GET', '/livez').reply()
    await expectStatus({ status, text: body })
  }
  return connections
}

const pollOf = (channels: readonly string[], timeout = 60): string => JSON.stringify({ channels, timeout })
const names = (count: number, of = ''): readonly string[] => Array.from({ length: count }, (_, i) => `${of} ${i}`)

test('what comes behind an SSE connection is not retained', async (t) => {
  const connection = await RawConnection.open(port)
  connection.send('GET', '/main/bus/events?channel=behind')
  await until('it begins', async () => connection.rest.includes('position'))
  const requests = Buffer.alloc(16 * 2 ** 20, 'GET /livez HTTP/1.1\r\nHost: h\r\n\r\n')
  const before = await gauge('resident_bytes')
  for (let i = 0; i < 32; i++) await new Promise((written) => connection.socket.write(requests, written))
  compare(t, await gauge('resident_bytes'), '<', before + 8 * requests.length)
  await serves(t)
  t.equal((await send('/main/bus/publish', { channel: 'behind', message: { comes: 'afterwards' } })).status, 200)
  await until('the push connection goes on', async () => connection.rest.includes('afterwards'))
  connection.close()
  await until('it is gone', async () => (await gauge('streams')) === 0)
})

test('subscriptions: polls on many channels are refused, and a message to all of them costs little', async (t) => {
  const connections = await open(t, 125)
  for (const [i, connection] of connections.entries())
    connection.send('POST', '/main/bus/poll', pollOf(['all', ...names(999, `${i % 25}`)]))
  const taken = async (): Promise<number> => (await gauge('subscribers')) + (await refusals('subscriptions'))
  await until('all are taken or refused', async () => (await taken()) === connections.length)
  compare(t, await refusals('subscriptions'), '>', 0)
  compare(t, await gauge('subscriptions'), '<=', 100_000)
  await serves(t)
  t.equal((await send('/main/bus/publish', { channel: 'all', message: {} })).status, 200)
  await until('all have a response', async () => (await gauge('subscriptions')) === 0)
  t.equal((await send('/main/bus/poll', { channels: ['a'], timeout: 0 })).status, 200)
})

test('a batch for subscribers with different channels keeps nobody else waiting', async (t) => {
  const connections = await open(t, 90)
  const all = names(1000)
  for (const [i, connection] of connections.entries())
    connection.send('POST', '/main/bus/poll', pollOf(all.filter((_, k) => k !== i)))
  await until('all wait', async () => (await gauge('subscribers')) === 90)
  const batch = send('/main/bus/publish', { messages: all.map((channel) => ({ channel, message: {} })) })
  await serves(t)
  t.equal((await batch).status, 200)
  const replies = await Promise.all(connections.map((connection) => connection.reply()))
  for (const { body } of replies) t.equal(JSON.parse(body).messages.length, 100, 'as many as it requested')
  await until('none waits', async () => (await gauge('subscribers')) === 0)
})

test('polls that end in the same moment are taken up to a limit, and all have a response', async (t) => {
  const [refused, bytes] = [await refusals('subscriptions'), await gauge('memory_bytes')]
  const channels = names(12)
  const connections = await open(t, 10_000)
  // On a slow machine, the moment may come before the limit is reached. The next round then has more time.
  for (let ms = 2000; (await refusals('subscriptions')) === refused; ms *= 2) {
    const endMs = performance.now() + ms
    for (const connection of connections) {
      const poll = pollOf(channels, Math.max(0, Math.round(endMs - performance.now())) / 1000)
      connection.send('POST', '/crowd/bus/poll', poll)
    }
    await serves(t)
    await until('the moment has come', async () => performance.now() > endMs && (await gauge('subscribers')) === 0)
    const replies = await Promise.all(connections.map((connection) => connection.reply()))
    const unexpected = replies.filter(({ status }) => ![200, 429, 503].includes(status))
    t.strictSame(unexpected.slice(0, 3), [], 'each poll is served or refused')
  }
  await until('the memory returns', async () => (await gauge('memory_bytes')) < bytes + 65_536)
})

test('channels: a tenant that creates ever new ones loses its own, and leaves capacity for others', async (t) => {
  t.equal((await send('/modest/bus/publish', { channel: 'old', message: { is: 'kept' } })).status, 200)
  for (let batch = 0; batch < 100; batch++) {
    const messages = names(500, `${batch}`).map((channel) => ({ channel, message: {} }))
    t.equal((await send('/greedy/bus/publish', { messages })).status, 200)
  }
  compare(t, await gauge('channels'), '<=', 5000)
  t.match((await send('/modest/bus/poll', { channels: ['old'], cursor: 'earliest', timeout: 0 })).text, /kept/)
  t.equal((await send('/modest/bus/publish', { channel: 'new', message: {} })).status, 200)
  await serves(t)
})

test('memory: subscribers and channels are refused before the heap is full, and then taken again', async (t) => {
  const connections = await open(t, 15_000)
  // A subscriber keeps its head. With this one, the memory is full before the connections are used up.
  const cookie = `Cookie: a=${'x'.repeat(3500)}`
  for (const [i, connection] of connections.entries()) {
    connection.send('POST', '/main/bus/poll', pollOf(['a']), [cookie])
    // The node would shed a flood of new subscribers before its memory is full.
    if (i % 200 === 0)
      await until('taken or refused', async () => (await gauge('subscribers')) + (await refusals('memory')) > i)
  }
  await until('refused', async () => (await refusals('memory')) > 0)
  await serves(t)
  t.equal((await send('/modest/bus/publish', { channel: 'newer', message: {} })).status, 200, 'others have capacity')
  // The room that is left may hold a few channels, but not a subscriber.
  const refused = await send('/main/bus/publish', { message: {}, channels: names(10, 'new') })
  t.match(refused, { status: 503, text: /memory/ })
  const keyed = await send('/main/bus/publish', { message: {}, channel: 'others', key: 'first' })
  t.equal(keyed.status, 200, 'keys have a budget of their own')
  for (const connection of connections) connection.close()
  const isTaken = async (): Promise<boolean> =>
    (await send('/main/bus/publish', { channel: 'new', message: {}, key: 'new' })).status === 200
  await until('there is capacity again', isTaken)
})

test('the node has not crashed, and said at the start that its limits exceed the memory', async (t) => {
  t.match(cli.stderr, /limits_exceed_memory/)
  t.equal(cli.process.exitCode, null)
  await cli.kill()
})
