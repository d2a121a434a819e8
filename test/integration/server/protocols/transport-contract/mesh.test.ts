// Runs the contract of the transports on the mesh, where messages can also be late.
import { test } from 'tap'
import { mesh } from '../../../../support/backends.js'
import { host } from '../../../../support/free-port.js'
import { TcpProxy } from '../../../../support/tcp-proxy.js'
import { agreed, secret, startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { checkTransports, send, subscribeAll, wideWindow } from './contract.js'

test('every transport meets its contract on the mesh', (t) => checkTransports(t, mesh))

test('a message from the other side of a partition arrives once, and is marked as late', async (t) => {
  const mainland = await startNode(t, { name: 'mainland', secret, limits: { http: wideWindow } })
  const proxy = await TcpProxy.open(t)
  const join = [`${host}:${proxy.port}`]
  const island = await startNode(t, { name: 'island', secret, join, limits: { core: { bootstrapMs: 100 } } })
  await until('the island is ready', () => island.ready)
  await send(island, 'a', 'island')
  // The second message of a millisecond sorts after every first one.
  await send(mainland, 'b', 'mainland')
  await send(mainland, 'a', 'mainland')
  const subscribers = subscribeAll(t, { node: mainland, channels: ['a'], from: 'earliest' })
  for (const each of subscribers) await each.numbers(1)
  proxy.lay(Number(mainland.address.split(':')[1]))
  await agreed([mainland, island])
  for (const each of subscribers) {
    const { name, bare } = each.transport
    t.strictSame(await each.numbers(2), ['mainland', 'island'], name)
    if (!bare) t.has(each.received('message'), [{ late: false }, { late: true }], name)
  }
})
