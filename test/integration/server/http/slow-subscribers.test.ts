// A subscriber that reads too slowly is disconnected, and one that only pauses misses nothing.
import { test } from 'tap'
import { NodeClient } from '../../../support/node-client.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const filler = 'x'.repeat(60_000)
/** Longer than any test, so a closed connection was not closed by this limit. */
const never = 600

/** Publishes until the push connection's buffer is full. */
const fill = async (server: NodeClient, channel: string, isFull: () => Promise<boolean>): Promise<string[]> => {
  const ids: string[] = []
  await until('the push connections are full', async () => {
    for (let i = 0; i < 10; i++) ids.push(await server.publish(channel, { n: ids.length, filler }))
    return isFull()
  })
  return ids
}

test('a client that does not read is disconnected, and can resume without loss', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      limits: { http: { slowMs: never * 1000, maxSkippedBytes: 100_000 } },
      retentionCount: 10_000,
    }),
  )
  const slow = server.events('channel=a')
  const socket = server.socket('?channel=a')
  await Promise.all([slow.events.first(1), socket.frames.first(1)])
  slow.socket.pause()
  socket.ws.pause()
  const ids = await fill(server, 'a', async () => (await server.count('streams_slow')) === 2)
  await until('they are gone', async () => (await server.count('streams')) === 0)
  slow.socket.resume()
  await slow.closed
  const last = slow.events.items.at(-1)?.id ?? ''
  const rest = ids.slice(ids.indexOf(last) + 1)
  t.not(rest.length, 0, 'it has not had all')
  const again = server.events('channel=a', [`Last-Event-ID: ${last}`])
  const got = await again.events.first(rest.length + 1)
  t.strictSame(
    got.slice(1).map(({ id }) => id),
    rest,
  )
})

test('a client that reads too slowly is disconnected after a time limit', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      limits: { http: { slowMs: 100, pushCheckMs: 50, minWriteBytesPerSecond: 2 ** 30, maxSkippedBytes: 2 ** 30 } },
    }),
  )
  const slow = server.events('channel=a')
  await slow.events.first(1)
  slow.socket.pause()
  await fill(server, 'a', async () => (await server.count('streams_slow')) === 1)
  t.equal(await server.count('streams'), 0)
})

test('a client that pauses misses nothing, and uses no memory meanwhile', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      limits: { http: { slowMs: never * 1000, maxSkippedBytes: 2 ** 30 } },
      retentionCount: 10_000,
    }),
  )
  const slow = server.events('channel=a&channel=b')
  const quick = server.events('channel=a&channel=b')
  await Promise.all([slow.events.first(1), quick.events.first(1)])
  slow.socket.pause()
  const ids: string[] = []
  // More bytes than the system buffers for a connection that nobody reads.
  for (let n = 0; n < 400; n++) ids.push(await server.publish(n % 2 ? 'a' : 'b', { n, filler }))
  await quick.events.first(401)
  slow.socket.resume()
  for (let n = 0; n < 3; n++) ids.push(await server.publish('a', { n }))
  const got = await slow.events.first(404)
  t.strictSame(
    got.slice(1).map(({ id }) => id),
    ids,
  )
  t.equal(await server.count('streams_slow'), 0)
})

test('a WebSocket client that does not read its responses is not read either', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      limits: { http: { slowMs: 100, pushCheckMs: 50, minWriteBytesPerSecond: 2 ** 30 } },
    }),
  )
  const socket = server.socket()
  await socket.opened
  socket.ws.pause()
  const request = JSON.stringify({ type: 'publish', id: 'x'.repeat(250) })
  await until('it is cut', async () => {
    if (socket.ws.bufferedAmount < 2 ** 20) for (let i = 0; i < 1000; i++) socket.ws.send(request)
    return (await server.count('streams_slow')) === 1
  })
})
