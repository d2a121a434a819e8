import { test } from 'tap'
import { ProcessCluster } from '../../support/node-processes.js'
import { startProxy } from '../proxies/proxy.js'
import { Site } from '../tryton/site.js'
import { clients, pythons, runCases } from './python.js'

test('clients avoid a node with another JWT secret, both directly and behind nginx and HAProxy', async (t) => {
  const SECRET = 'the secret that signs the tokens of this test'
  const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt'], [], { CARILLON_JWT_SECRET: SECRET })
  t.teardown(() => cluster.stop())
  await cluster.nodes[2]?.stop()
  cluster.nodes[2]?.start({ CARILLON_JWT_SECRET: 'an old secret that only one node still has' })
  await cluster.joined()
  const routes = [cluster.urls.join(',')]
  for (const proxy of ['nginx', 'haproxy'] as const) routes.push(await startProxy(Site.bare(t), proxy, cluster.urls))
  for (const CLIENT of clients)
    await t.test(CLIENT, (t) =>
      runCases(t, pythons.oldest(), 'odd_node.py', { ROUTES: routes.join(' '), SECRET, CLIENT }),
    )
})
