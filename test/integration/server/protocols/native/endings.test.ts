// How a push connection, or the connection of a poll, is closed.
import { test } from 'tap'
import { portOf } from '../../../../support/node-client.js'
import { EventReader } from '../../../../support/push-clients.js'
import { RawConnection } from '../../../../support/raw-connection.js'
import { graceful, startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

const events = '/main/bus/events?channel=a'

test('a client that sends bytes behind its push connection and leaves is noticed without a heartbeat', async (t) => {
  const node = await startNode(t, { heartbeatInterval: 3600 })
  const reader = new EventReader(portOf(node), events)
  await reader.events.first(1)
  reader.socket.end('x'.repeat(2 ** 20))
  await until('the push connection is gone', () => node.status().gauges['streams'] === 0)
  t.pass()
})

// A proxy for HTTP/2 resets the stream of a page when the response breaks off, and drops what it has not passed on.
test('the connection stays open for a moment after `end`, also after a refusal', async (t) => {
  const node = await startNode(t, {
    maxStreamingConnections: 1,
    maxTenantShare: 100,
    limits: { http: { maxLinger: 0 } },
  })
  const open = () => new EventReader(portOf(node), events, ['Accept: text/event-stream'])
  const reader = open()
  await reader.events.first(1)
  const refused = open()
  await refused.events.find(({ type }) => type === 'end')
  const closedByNode = () => [...node.http.server.connections].filter(({ socket }) => socket.writableEnded)
  node.http.server.pushRegistry.drain()
  t.equal(closedByNode().length, 0)
  t.equal(node.http.server.connections.size, 2)
  await Promise.all([reader.closed, refused.closed])
  t.equal(reader.events.items.at(-1)?.type, 'end')
})

test('a stopping node closes the connection of a waiting poll', async (t) => {
  const node = await startNode(t, graceful)
  const connection = await RawConnection.open(portOf(node))
  connection.send('POST', '/main/bus/poll', '{"channels":["a"]}')
  await until('it waits', () => node.status().gauges['subscribers'] === 1)
  const closed = node.close()
  t.equal((await connection.reply()).headers.get('connection'), 'close')
  await closed
})
