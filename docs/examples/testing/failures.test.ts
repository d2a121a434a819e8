// Provokes an outage and a gap.
import { expect, test } from 'vitest'
import { announceShipment } from './orders.js'
import { startNode } from './start-node.js'

test('an outage does not fail the shipment', async () => {
  const node = await startNode()
  await node.close()

  expect(await announceShipment(node, '42', 17)).toBe(false)
})

test('a subscriber that has missed a message receives a gap', async () => {
  const node = await startNode({ retentionCount: 1 })
  const { cursor } = await node.history('user:42')
  await announceShipment(node, '42', 17)
  await announceShipment(node, '42', 18)

  const events: string[] = []
  node.subscribe('user:42', ({ type }) => events.push(type), { from: cursor })

  await expect.poll(() => events).toEqual(['gap', 'message'])
})
