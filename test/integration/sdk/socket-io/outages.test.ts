// The Socket.IO adapter and `attach` while their nodes cannot be reached.
import tap, { test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { host } from '../../../support/free-port.js'
import { TcpProxy } from '../../../support/tcp-proxy.js'
import { embed, embedCluster, secret } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { startServer, Visitor } from './servers.js'
import { checkTwoNodes, nodeOptions } from './two-nodes.js'

tap.jobs = 2

const portOf = (address: string): number => Number(address.split(':').at(-1))

test('the adapter and attach work at observers, also when their member is unreachable for a while', async (t) => {
  const [member] = await embedCluster(t, 2, { secret })
  const proxy = await TcpProxy.open(t)
  const port = portOf(member?.address ?? '')
  proxy.lay(port)
  const start = (name: string) => embed(t, { ...nodeOptions, name, secret, observe: [`${host}:${proxy.port}`] })
  const nodes = [await start('a'), await start('b')] as const
  await Promise.all(nodes.map((node) => node.whenReady()))
  await checkTwoNodes(t, nodes, async () => {
    proxy.lay(1)
    proxy.cut()
    await t.rejects(nodes[0].publish('other', {}, { timeoutMs: 1000 }), 'the member is unreachable')
    return () => proxy.lay(port)
  })
})

test('io.close() ends while the bus is unreachable, and accepts no client meanwhile', async (t) => {
  const node = await embed(t, { listen: `${host}:0` })
  // Without a limit of its own, `io.close()` would wait for this hour, and the test would time out.
  const bus = connect({ servers: [node.url], publishTimeoutMs: 3_600_000, onError: () => {} })
  t.teardown(() => bus.close())
  const server = await startServer(t, bus)
  server.io.of(/^\/team-\d$/)
  const visitor = await new Visitor(t).visit(server)
  await node.close()
  server.io.emit('e', 'never stored')
  const closed = server.io.close()
  const outcomes = ['/', '/team-1'].map((namespace) => {
    const client = new Visitor(t, namespace).aim(server.url).connect()
    return new Promise((resolve) => client.on('connect', () => resolve('accepted')).io.on('close', () => resolve('no')))
  })
  t.strictSame(await Promise.all(outcomes), ['no', 'no'])
  await closed
  await until('a disconnect', () => visitor.client.disconnected)
  t.notOk(server.io.httpServer.listening)
})
