// Tests a React component. It needs jsdom, @testing-library/react and @testing-library/dom.
// @vitest-environment jsdom
import { cleanup, render, screen } from '@testing-library/react'
import { CarillonProvider, useSubscription } from 'carillon/react'
import { afterEach, test } from 'vitest'
import { announceShipment } from './orders.js'
import { startNode } from './start-node.js'

afterEach(cleanup)

function Shipments() {
  const { messages, isLoading } = useSubscription('user:42')
  if (isLoading) return <p>Connecting</p>
  return <p>Shipped: {messages.length}</p>
}

test('a shipment appears', async () => {
  const node = await startNode()
  render(
    <CarillonProvider bus={node} user="42">
      <Shipments />
    </CarillonProvider>,
  )
  await screen.findByText('Shipped: 0')

  await announceShipment(node, '42', 17)

  await screen.findByText('Shipped: 1')
})
