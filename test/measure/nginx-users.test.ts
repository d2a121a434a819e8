// Measures how long 10,000 users take to connect through nginx, and to return after a restart of a node. nginx has the
// limits and the site of docs/operations/load-balancing.md, and the two workers that it has on a small machine.
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { eventSource, type PlainClient } from '../interop/proxies/plain-clients.js'
import { Site } from '../interop/tryton/site.js'
import { ProcessCluster } from '../support/node-processes.js'
import { readText } from '../support/paths.js'
import { until } from '../support/until.js'

const users = 10_000
/** Users that connect at the same moment. */
const wave = 100

test('the documented nginx holds 10,000 users, also through a restart of a node', async (t) => {
  const cluster = await ProcessCluster.launch(3, ['--trust-proxy', '127.0.0.1'])
  t.teardown(() => cluster.stop())
  const site = Site.bare(t)
  const limits = /^worker_rlimit_nofile[^`]*/m.exec(readText('docs/operations/load-balancing.md'))?.[0]
  const server = readText('docs/deploy/nginx.conf')
  const url = await site.nginx(cluster.urls, '', server, `worker_processes 2;\n${limits}`)
  const bus = connect({ servers: [url] })
  const clients: PlainClient[] = []
  t.teardown(async () => {
    for (const client of clients) client.close()
    await bus.close()
  })
  const untilAllHave = (n: string) =>
    until(`${clients.length} users have "${n}"`, () => clients.every(({ seen }) => seen.includes(n)))

  await bus.publish('news', { n: 'first' })
  const connectMs = performance.now()
  while (clients.length < users) {
    clients.push(...Array.from({ length: wave }, () => eventSource(url, 'news', 'earliest')))
    await untilAllHave('first')
  }
  t.comment(`all were connected after ${Math.round(performance.now() - connectMs)} ms`)
  t.notMatch(site.said, /worker_connections|open files/, 'nginx has reached no limit')
  const restartMs = performance.now()
  await cluster.nodes[0]?.stop()
  cluster.nodes[0]?.start()
  await cluster.joined()
  await bus.publish('news', { n: 'last' })
  await untilAllHave('last')
  t.comment(`all had a new message ${Math.round(performance.now() - restartMs)} ms after the restart began`)
  t.equal(clients.filter(({ seen }) => seen.join() === 'first,last').length, users, 'each message once')
  t.strictSame(clients.flatMap(({ errors }) => errors).slice(0, 3), [])
})
