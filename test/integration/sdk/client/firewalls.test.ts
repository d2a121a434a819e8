// The client behind proxies that let only some requests or frames through.
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/browser.js'
import { publish, startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { UnrulyProxy } from '../../../support/unruly-proxy.js'
import { until } from '../../../support/until.js'

const patient = { ...unhurried, backoff: { firstMs: 5, maxMs: 50 } }

test('a message arrives through a proxy that closes a WebSocket at a compressed frame', async (t) => {
  const node = await startNode(t)
  const proxy = await UnrulyProxy.start(t, node.url, { webSockets: 'close at a compressed frame' })
  const errors: string[] = []
  // The entry point for browsers uses the built-in WebSocket, which offers compression.
  const bus = connect({ ...patient, servers: [proxy.url], onError: ({ code }) => errors.push(code) })
  t.teardown(() => bus.close())
  const transports: string[] = []
  const received: unknown[] = []
  bus.subscribe('news', ({ message }) => received.push(message), {
    onStatus: (status) => status.type === 'connected' && transports.push(status.transport),
  })
  await until('the subscription is established', () => transports.length > 0)

  await publish(node, 'news', { text: 'x'.repeat(600) })
  await until('the message arrives', () => received.length > 0)
  t.strictSame([errors, transports.at(-1)], [['transport_failed'], 'ws'])
})
