import tap, { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { Crowd, crowdKinds } from '../../support/crowd.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'

tap.jobs = 2

/** A plain round robin over the first `count` nodes. */
const roundRobin = (mode: 'tcp' | 'http', count: number): string => `
defaults
    mode ${mode}
    timeout connect 1s
    timeout client 330s
    timeout server 330s
    retries 5
    option redispatch 1
    ${mode === 'http' ? 'option forwardfor' : ''}
listen carillon
    bind 127.0.0.1:8080
    balance roundrobin
${Array.from({ length: count }, (_, i) => `    server node-${i} 127.0.0.1:740${i}\n`).join('')}`

test('long polls behind a TCP balancer move to a node that joins', async (t) => {
  const cluster = await ProcessCluster.launch(3)
  t.teardown(() => cluster.stop())
  const [first, , last] = cluster.nodes
  await last?.stop()
  const url = await Site.bare(t).haproxy(cluster.urls, '', roundRobin('tcp', 3))
  const crowd = new Crowd(t, cluster.urls)
  await crowd.open(url, 90, [crowdKinds.longPoll, crowdKinds.tryton, crowdKinds.eventSource])
  await until('all clients are connected', () => crowd.isReady)
  await crowd.publish()
  last?.start()
  await cluster.joined()
  const isEven = async () => (await first?.status())?.members.every(({ subscribers = 0 }) => subscribers >= 24)
  await until('the load is even', isEven)
  await crowd.publish()
  await until('every client has every message once', () => crowd.wronged.length === 0)
  t.strictSame(crowd.left, [])
})

test('clients that connect one after another do not fall into step with a round robin', async (t) => {
  const nodes = await startNodes(t, 2, { balance: 'off' })
  const urls = nodes.map(({ url }) => url)
  const url = await Site.bare(t).haproxy([...urls, ...urls], '', roundRobin('http', 2))
  for (let i = 0; i < 60; i++) {
    const bus = connect({ servers: [url] })
    t.teardown(() => bus.close())
    await bus.subscribe('a', () => {}).ready
  }
  const counts = nodes.map(({ http }) => http.server.subscribers)
  t.ok(Math.min(...counts) >= 12, `${counts}`)
})
