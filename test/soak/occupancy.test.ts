// Occupancy through the faults of real processes: three members, one of them with workers, and an observer, behind
// HAProxy. The tests in test/slow-unit/core/occupancy check the deadlines.
// This one prints how long each step took.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { startProxy } from '../interop/proxies/proxy.js'
import { Site } from '../interop/tryton/site.js'
import { freePort, host } from '../support/free-port.js'
import { ProcessCluster, TestProcess } from '../support/node-processes.js'
import {
  backendClaims,
  clientOf,
  connectUser,
  jwtSecret,
  transports,
  untilUserIs,
  watchAll,
} from '../support/occupancy.js'
import { ask } from '../support/request.js'
import { until } from '../support/until.js'

test('a watcher is correct after each fault, and users who stay cause no event', async (t) => {
  const flags = [
    '--auth',
    'jwt',
    '--jwt-leeway',
    '0',
    '--track-users',
    '--track-channels',
    'feed:*',
    '--trust-proxy',
    host,
  ]
  const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_JWT_SECRET: jwtSecret }, (name) =>
    name === 'node-2' ? ['--workers', '2'] : [],
  )
  t.teardown(() => cluster.stop())
  const [first, second, third] = cluster.nodes as [TestProcess, TestProcess, TestProcess]
  const [port, peers] = [await freePort(), cluster.nodes.map(({ peerPort }) => `${host}:${peerPort}`)]
  const own = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:0`, '--observe', peers.join()]
  const observer = new TestProcess({ name: 'observer', port, args: [...flags, ...own], env: first.env })
  t.teardown(() => observer.kill())
  const nodes = [...cluster.nodes, observer]
  const start = async (...some: TestProcess[]): Promise<void> => {
    for (const node of some) node.start()
    const isReady = async (url: string) => (await ask(url, 'GET', '/readyz').catch(() => undefined))?.status === 200
    for (const { url } of some) await until(`${url} is ready`, () => isReady(url))
  }
  await start(observer)
  const proxy = await startProxy(Site.bare(t), 'haproxy', cluster.urls)
  const backend = clientOf(t, [proxy], backendClaims)
  const watchers = [backend, clientOf(t, [observer.url], backendClaims)].map((bus) => watchAll(t, bus))
  const stayers: string[] = []
  for (const [i, servers] of [[proxy], [proxy], [second.url, observer.url], [first.url, observer.url]].entries())
    for (const transport of transports) {
      stayers.push(`stays-${i}-${transport}`)
      await connectUser(t, servers, `stays-${i}-${transport}`, { transport })
    }
  await untilUserIs(backend, 'nobody', 'offline')

  /** Each fault calls `leave`, which disconnects a user on each transport of each node. */
  const faults: Record<string, (leave: () => Promise<unknown>) => Promise<void>> = {
    'a rolling restart': async (leave) => {
      await leave()
      for (const node of nodes) await node.stop().then(() => start(node))
      t.comment('an absent user is now', (await backend.occupancy({ users: ['nobody'] })).users)
    },
    kills: async (leave) => {
      await Promise.all([second.kill(), observer.kill()])
      await leave()
      await untilUserIs(backend, 'nobody', 'unknown')
      await start(second, observer)
    },
    'a pause': async (leave) => {
      third.pause()
      await leave()
      await sleep(20_000)
      third.resume()
    },
    'a stop of all nodes': async (leave) => {
      await Promise.all(nodes.map((node) => node.stop()))
      await leave()
      await start(...nodes)
    },
  }
  for (const [name, fault] of Object.entries(faults)) {
    const ways = nodes.flatMap(({ name, url }) =>
      transports.map((transport) => ({ id: name + transport, url, transport })),
    )
    const users = await Promise.all(ways.map(({ id, url, transport }) => connectUser(t, [url], id, { transport })))
    for (const { shows } of watchers) await shows([...stayers, ...ways.map(({ id }) => id)])
    await fault(() => Promise.all(users.map((user) => user.close())))
    const endMs = performance.now()
    for (const { shows } of watchers) await shows(stayers)
    t.comment(`correct ${Math.round(performance.now() - endMs)} ms after ${name}`)
    for (const { events } of watchers)
      t.strictSame(
        events.splice(0).filter((event) => /^-.*stays/.test(event)),
        [],
        name,
      )
  }
})
