// Large responses arrive whole, and a client with much unread output gets no more for the time being.
import { once } from 'node:events'
import { test } from 'tap'
import type { Delivery } from '../../../../src/core/step.js'
import { NodeClient } from '../../../support/node-client.js'
import { startNode } from '../../../support/test-nodes.js'
import { TestServer } from '../../../support/test-server.js'

const tail = `,"x":"${'x'.repeat(2 ** 20)}"}`
const large: Delivery = {
  messages: [{ channel: 'a', head: '{"message_id":', tail, id: 'i' }],
  cursor: 'i',
}
const poll = '{"channels":["a"],"timeout":1}'

for (const fastPath of [true, false]) {
  test(`concurrent large responses arrive whole, ${fastPath ? 'on the fast path' : 'by node:http'}`, async (t) => {
    const server = await TestServer.set(t, { fastPath })
    server.node.onStep = (input) => {
      if (input.type === 'subscribe') server.node.answer(large)
    }
    const connections = await Promise.all(Array.from({ length: 8 }, () => server.open()))
    for (const connection of connections) connection.send('POST', '/main/bus/poll', poll)
    for (const connection of connections) t.ok((await connection.reply()).body.endsWith(`${tail}}],"cursor":"i"}`))
  })
}

test('a busy node refuses the poll of a client that leaves too much unread, and of no other', async (t) => {
  const server = await TestServer.set(t)
  const { connections, context } = server.server.server
  let isOver = false
  const keepBusy = (): void => void (isOver || context.workQueue.defer(keepBusy))
  keepBusy()
  t.teardown(() => {
    isOver = true
  })
  t.equal((await server.post('/main/bus/poll', '{"channels":["a"],"timeout":0}')).status, 200)
  connections.socketBuffers.isBacklogged = () => true
  t.match(await server.post('/main/bus/poll', poll), { status: 503, body: /outbound_total_bytes/ })
  t.equal(server.node.polls.length, 1)
})

test('a push connection waits while the socket buffers have no room, and then gets every message', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const { total } = server.node.http.server.connections.socketBuffers.usage
  const socket = server.socket('?channel=a')
  await socket.frames.nth(0)
  total.queuedBytes += 2 ** 30
  for (const n of [1, 2]) await server.publish('a', { n, tail: tail.slice(0, 100_000) })
  socket.ws.ping()
  await once(socket.ws, 'pong')
  t.equal(socket.frames.items.length, 1, 'nothing was written before the pong')
  total.queuedBytes -= 2 ** 30
  t.match((await socket.frames.first(3)).slice(1), [{ message: { n: 1 } }, { message: { n: 2 } }])
})
