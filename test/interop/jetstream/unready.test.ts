import { once } from 'node:events'
import { test } from 'tap'
import { WebSocket } from 'ws'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

test('without NATS, a node ends only the streaming connections that it has refused', async (t) => {
  const servers = await startNats(t)
  const node = await startNode(t, { jetstream: urlsOf(servers), suspectTimeout: 0.5 })
  await until('the node is ready', () => node.ready)
  const open = async (): Promise<WebSocket> => {
    const socket = new WebSocket(`${node.url}/main/bus/socket`)
    t.teardown(() => socket.terminate())
    await once(socket, 'open')
    return socket
  }
  const [quiet, publisher, subscriber] = [await open(), await open(), await open()]
  await servers[0]?.end()
  await until('the node is not ready', () => !node.ready)
  publisher.send('{"type":"publish","id":1,"channel":"a","message":{}}')
  subscriber.send('{"type":"subscribe","subscription":1,"channels":["a"]}')
  await Promise.all([once(publisher, 'close'), once(subscriber, 'close')])
  t.equal(quiet.readyState, WebSocket.OPEN)
})
