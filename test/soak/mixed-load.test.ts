// Loads that a count of connections alone does not even out.
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { Prng } from '../../src/tools/verify/prng.js'
import { launch } from '../interop/browser/view.js'
import { startProxy } from '../interop/proxies/proxy.js'
import { Site } from '../interop/tryton/site.js'
import { Crowd, crowdKinds } from '../support/crowd.js'
import { ProcessCluster } from '../support/node-processes.js'
import { seed } from '../support/seed.js'
import { TcpProxy } from '../support/tcp-proxy.js'
import { startNodes } from '../support/test-nodes.js'
import { until } from '../support/until.js'
import { chooseCases } from './form.js'

const checkLongPolls = async (t: Test): Promise<void> => {
  const cluster = await ProcessCluster.launch(3)
  t.teardown(() => cluster.stop())
  const [first, , last] = cluster.nodes
  await last?.stop()
  const url = await startProxy(Site.bare(t), 'nginx', cluster.urls)
  const crowd = new Crowd(t, cluster.urls)
  await crowd.open(url, 270, [crowdKinds.ws, crowdKinds.eventSource, crowdKinds.longPoll])
  await until('all clients are connected', () => crowd.isReady)
  last?.start()
  await cluster.joined()
  const isEven = async (): Promise<boolean> => {
    await Promise.all([crowd.publish(), sleep(1000)])
    const members = (await first?.status())?.members ?? []
    t.comment(members.map(({ subscribers, polls }) => `${polls} polls of ${subscribers}`).join(', '))
    return members.filter(({ subscribers = 0, polls = 0 }) => polls <= 42 && subscribers - polls >= 50).length === 3
  }
  await until('push connections and polls are both even', isEven)
  await t.resolves(until('every client has every message once', () => crowd.wronged.length === 0))
}

const checkBrowsers = async (t: Test): Promise<void> => {
  const random = new Prng(`${seed}`)
  const nodes = await startNodes(t, 3, { corsOrigin: ['*'] })
  // Each client has a port of its own, because a browser shares the connections to one port.
  const ports = await Promise.all(Array.from({ length: 90 }, () => TcpProxy.open(t)))
  const chooseAmong = (count: number): void => {
    for (const port of ports) port.lay(nodes[random.below(count)]?.http.port ?? 0)
  }
  chooseAmong(2)
  const page = await (await launch(t)).newPage()
  await page.goto(`${nodes[0]?.url}/livez`)
  await page.evaluate(`import('/carillon.js').then(async ({ connect }) => {
    window.failures = []
    for (const port of [${ports.map(({ port }) => port)}]) {
      const bus = connect({ servers: ['http://127.0.0.1:' + port], transport: 'sse', discover: false })
      await bus.subscribe('a', () => {}).ready
      await bus.publish('b', {})
      setInterval(() => bus.publish('b', {}).catch((error) => failures.push(String(error))), 30000)
    }
  })`)
  const isEven = (): boolean => {
    chooseAmong(3)
    return nodes.every(({ http }) => http.server.subscribers >= 24)
  }
  await until('the load is even', isEven)
  t.strictSame(await page.evaluate('failures'), [])
}

const cases = {
  'behind nginx, a restarted node does not keep all long polls': checkLongPolls,
  'browsers that also publish spread behind a TCP balancer': checkBrowsers,
}

for (const [title, check] of chooseCases(Object.entries(cases))) test(title, check)
