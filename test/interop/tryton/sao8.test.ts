import { type Test, test } from 'tap'
import { FakeTrytond } from '../../integration/server/protocols/tryton/fake-trytond.js'
import { Cli } from '../../support/cli.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { pages8 } from './pages8.js'
import { database, Site } from './site.js'
import { WebClient } from './web.js'

const token = 'a-token-for-tests'

/** Publishes each line of its input. */
const publisher = (t: Test, cluster: ProcessCluster, channel: string): ((message: object) => void) => {
  const args = ['publish', channel, '--tenant', database, '--server', cluster.urls.join(',')]
  const cli = new Cli(args, { CARILLON_TOKEN: token })
  t.teardown(() => cli.kill())
  return (message) => cli.process.stdin?.write(`${JSON.stringify(message)}\n`)
}

const notification = (title: string): object => ({ type: 'notification', title, body: 'to version 8', priority: 1 })

test('the web client of Tryton 8 authenticates with its cookie, and receives each notification once', async (t) => {
  const trytond = await FakeTrytond.start(t, 8, pages8)
  const site = Site.bare(t)
  const cluster = await ProcessCluster.launch(3, [
    '--auth',
    `trytond=${trytond.url}`,
    '--api-key-file',
    site.write('api-keys', `${token} publish=* subscribe=*`),
  ])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  const nginx = await site.nginx(cluster.urls, trytond.url)
  const web = await WebClient.open(nginx)
  t.teardown(() => web.close())
  await web.login()
  const subscribers = async (): Promise<number> => {
    const all = await Promise.all(cluster.nodes.map((node) => node.status()))
    return all.reduce((sum, status) => sum + (status?.gauges['subscribers'] ?? 0), 0)
  }
  await until('it waits', async () => (await subscribers()) === 1)
  const checks = trytond.asked.filter(({ body }) => body.includes('session_check'))
  t.ok(
    checks.some(({ headers }) => headers.cookie?.startsWith('tryton_session=admin:1:')),
    'trytond was asked about its cookie',
  )

  const publish = publisher(t, cluster, `client:${await web.busId()}`)
  const titles = Array.from({ length: 100 }, (_, n) => `notification ${n}`)
  for (const title of titles.slice(0, 50)) publish(notification(title))
  await web.shows('notification 25')
  await cluster.nodes[0]?.kill()
  for (const title of titles.slice(50)) publish(notification(title))
  await web.shows('notification 99')
  t.strictSame(
    (await web.shown()).map(({ title }) => title),
    titles,
    'all, once, in order, while a node is killed',
  )

  const ring = publisher(t, cluster, 'notification:1')
  ring({ type: 'user-notification', count: 7, content: [] })
  await until('the bell shows it', async () => (await web.bell()) === '7')
  t.comment(`a picture of the web client: ${await web.photograph('tryton-web-client-8')}`)
})
