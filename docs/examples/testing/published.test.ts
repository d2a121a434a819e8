// Checks what the application publishes.
import { expect, test } from 'vitest'
import { announceShipment } from './orders.js'
import { startNode } from './start-node.js'

test('a shipment is announced to its customer, and to nobody else', async () => {
  const node = await startNode()

  await announceShipment(node, '42', 17)

  const { messages } = await node.history({ patterns: ['*'] })
  expect(messages).toMatchObject([{ channel: 'user:42', message: { type: 'shipped', order: 17 } }])
})
