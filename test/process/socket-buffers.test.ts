// Clients that do not read must not fill the kernel's socket buffers, which count against a node's container.
import type { Socket } from 'node:net'
import { type Test, test } from 'tap'
import { compare } from '../support/compare.js'
import { apiKey, ContainerNode, inLanes } from '../support/container-node.js'
import { expectStatus } from '../support/request.js'
import { startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const mib = 512
/** The fixed share, and half of the shared memory, which is nearly free here. */
const budgetMib = 0.05 * mib + 180 / 2
const text = 'x'.repeat(50_000)
const messageCount = 100

const start = async (t: Test, hasTls: boolean): Promise<ContainerNode> => {
  const node = await ContainerNode.start(t, { mib, hasTls })
  for (let n = 0; n < messageCount; n++)
    await expectStatus(await node.post(apiKey, 'publish', { channel: 'history', message: { text, n } }))
  return node
}

/** Subscribes to the history, and reads only one chunk each time that `read` is called, like a phone on a slow link. */
const openSlowReader = async (node: ContainerNode) => {
  const socket = await node.openUnreadHistory('phone', 'history')
  let tail = ''
  const read = (): boolean => {
    tail = tail.slice(-1000) + (socket.read() ?? '')
    return tail.includes(`"n":${messageCount - 1}`)
  }
  return { socket, read }
}

const attacks: Record<string, (node: ContainerNode, n: number) => Promise<Socket>> = {
  'strangers that pipeline requests': (node) => node.openUnread(2000),
  'strangers whose connections the node closes': (node) => node.openUnread(20, { closes: true }),
  'one user who replays a channel': (node) => node.openUnreadHistory('eve', 'history'),
}

for (const hasTls of [false, true]) {
  for (const [name, attack] of Object.entries(attacks)) {
    test(`${name} stay within the budget, and a slow reader catches up${hasTls ? ', with TLS' : ''}`, async (t) => {
      const node = await start(t, hasTls)
      const phone = await openSlowReader(node)
      let peakMib = 0
      await inLanes(300, 8, async (n) => {
        await attack(node, n)
        if (n % 10 === 0) peakMib = Math.max(peakMib, node.socketMib)
      })

      await until('the phone has the last message', () => {
        peakMib = Math.max(peakMib, node.socketMib)
        return phone.read() || phone.socket.destroyed
      })
      t.comment(`the buffers held up to ${Math.round(peakMib)} MiB`)
      t.notOk(phone.socket.destroyed, 'the phone has kept its connection')
      compare(t, peakMib, '>', 1, 'the attack has an effect')
      compare(t, peakMib, '<', budgetMib)
    })
  }
}

test('the buffers may use the free memory from the start, when all clients catch up', async (t) => {
  const node = await startNode(t)
  compare(t, node.http.server.connections.socketBuffers.spareBytes, '>', 0)
})

test('a user gets large messages while fifty users who do not read are still connected', async (t) => {
  const node = await ContainerNode.start(t, { mib, hasTls: false, limits: { http: { slowMs: 600_000 } } })
  await inLanes(350, 8, (n) => node.openUnreadHistory(`user ${n % 50}`, 'history'))
  for (let n = 0; n < messageCount; n++)
    await expectStatus(await node.post(apiKey, 'publish', { channel: 'history', message: { text, n } }))
  compare(t, node.socketMib, '<', budgetMib)

  let received = ''
  const socket = await node.subscribe('ann', ['light'])
  socket?.on('data', (chunk: string) => {
    received += chunk
  })
  await expectStatus(await node.post(apiKey, 'publish', { channel: 'light', message: { text, n: 'last' } }))
  await until('the message arrives', () => received.includes('"n":"last"'))
  compare(t, Number((await node.status()).counters['http_connections']), '>', 50)
})
