import { test } from 'tap'
import { NodeClient } from '../../support/node-client.js'
import { ask, expectStatus } from '../../support/request.js'
import { poll, publish, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats } from './nats.js'

test('two nodes on one server share one order, and report their stream', async (t) => {
  const [server] = await startNats(t)
  const log = server?.url ?? ''
  const [one, two] = [
    await startNode(t, { jetstream: log, name: 'one' }),
    await startNode(t, { jetstream: log, name: 'two' }),
  ]
  await until('both are ready', () => one.ready && two.ready)
  const waiting = poll(two, { channels: ['a'], cursor: 'now', timeout: 10 })
  await until('it waits', () => two.status().gauges['subscribers'] === 1)
  const first = await publish(one, 'a', { n: 1 })
  t.match(JSON.parse(first.text), { message_id: String, replicas: 1 }, first.text)
  t.equal((await waiting).cursor, JSON.parse(first.text).message_id)
  for (let n = 2; n < 30; n++) await publish(n % 2 ? one : two, 'a', { n })
  const all = await until('all of it', async () => {
    const batch = await poll(two, { channels: ['a'], cursor: 'earliest' })
    return batch.messages.length === 29 && batch
  })
  t.strictSame(
    all.messages.map(({ message }) => message['n']),
    Array.from({ length: 29 }, (_, i) => i + 1),
  )
  t.match(one.status().log, {
    kind: 'jetstream',
    state: 'connected',
    streams: [{ tenant: 'main', state: 'following' }],
  })
  // The nodes discover each other by periodic announcements, which may come after all of the above.
  await until('one knows of both', () => one.status().view.members.join() === 'one,two')
  t.equal((await ask(one.url, 'GET', '/readyz')).status, 200)
})

test('nodes whose clocks are an hour ahead of the servers keep messages and keys', async (t) => {
  const [server] = await startNats(t)
  const log = server?.url ?? ''
  const systemNow = Date.now
  t.teardown(() => {
    Date.now = systemNow
  })
  Date.now = () => systemNow() + 3_600_000
  for (const name of ['follows', 'reads at its start']) {
    const node = await startNode(t, { jetstream: log, name })
    await until('it is ready', () => node.ready)
    const send = () =>
      expectStatus(ask(node.url, 'POST', '/main/bus/publish', { channel: 'a', message: { n: 1 }, key: 'k' }))
    await send()
    t.match(JSON.parse((await send()).text), { duplicate: true }, name)
    t.equal((await poll(node, { channels: ['a'], cursor: 'earliest' })).messages.length, 1, name)
    t.equal(node.status().gauges['keys'], 1, name)
  }
})

test('a WebSocket accepts further requests while its node still reads the stream', async (t) => {
  const [server] = await startNats(t)
  const testServer = new NodeClient(t, await startNode(t, { jetstream: server?.url ?? '' }))
  await until('it is ready', () => testServer.node.ready)
  const client = testServer.socket('?channel=a')
  await Promise.all([1, 2].map((subscription) => client.send({ type: 'subscribe', subscription, channels: ['b'] })))
  t.match(await client.frames.nth(0), { type: 'subscribed', channels: ['a'] })
  for (const subscription of [1, 2])
    t.match(await client.frames.nth(subscription), { type: 'subscribed', subscription })
})
