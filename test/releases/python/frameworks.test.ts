// Django, FastAPI and Celery publish while a node is killed. No message may be lost, doubled or reordered.
import { cpSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { blockWith, readExample } from '../../interop/docs/markdown.js'
import { apiKey, secrets } from '../../support/kinds-of-nodes.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { fromRoot } from '../../support/paths.js'
import { expectStatus } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { startProgram, startWebServer } from './programs.js'

const gunicorn = 'gunicorn --preload --workers 2 --threads 4 --bind 127.0.0.1:PORT shop:with_django'
const userCount = 8
const ordersPerUser = 30

const createProject = (urls: readonly string[]) => {
  const folder = scratchFolder()
  cpSync(fromRoot('test/releases/python/shop.py'), join(folder, 'shop.py'))
  writeFileSync(
    join(folder, 'bus.py'),
    blockWith('docs/guides/python.md', 'SERVERS = ').replace(/\[.*\]/, JSON.stringify(urls)),
  )
  writeFileSync(join(folder, 'publishing.py'), readExample('python/django_publishing.py'))
  mkdirSync(join(folder, 'queue'))
  return { folder, env: { CARILLON_API_KEY: apiKey, QUEUE: join(folder, 'queue') } }
}

const startShop = async (t: Test) => {
  const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt'], [], secrets)
  t.teardown(() => cluster.stop())
  const bus = connect({ ...unhurried, servers: cluster.urls, token: apiKey, onError: () => {} })
  t.teardown(() => bus.close())
  const received: string[] = []
  await bus.subscribe('orders', ({ message }) => void received.push(`${message?.['name']}`)).ready

  /** Lets the users order concurrently, and kills a node meanwhile. Returns the orders of each user. */
  const orderAll = async (url: string): Promise<string[][]> => {
    const orders = Array.from({ length: userCount }, (_, user) =>
      Array.from({ length: ordersPerUser }, (_, n) => `${user}-${n}`),
    )
    const killing = until('the first orders arrive', () => received.length >= userCount).then(() =>
      cluster.nodes[0]?.kill(),
    )
    const order = async (names: readonly string[]): Promise<void> => {
      for (const [n, name] of names.entries()) {
        if (n === ordersPerUser / 2) await killing
        await expectStatus(fetch(`${url}/${name}`, { headers: { Connection: 'close' } }))
      }
    }
    await Promise.all(orders.map(order))
    await until('all orders arrive', () => new Set(received).size === userCount * ordersPerUser)
    await bus.publish('orders', { name: 'last' })
    await until('nothing else is on its way', () => received.includes('last'))
    t.strictSame(received.toSorted(), [...orders.flat(), 'last'].sort(), 'each message once')
    return orders
  }
  return { ...createProject(cluster.urls), received, orderAll }
}

for (const [name, command] of Object.entries({ Django: gunicorn, FastAPI: 'uvicorn --port PORT shop:with_fastapi' }))
  test(`${name} publishes each message once and in order while a node is killed`, async (t) => {
    const { folder, env, received, orderAll } = await startShop(t)
    const { server, url } = await startWebServer(t, command, folder, env)
    for (const names of await orderAll(`${url}/orders`))
      t.strictSame(
        received.filter((each) => names.includes(each)),
        names,
      )
    t.notMatch(server.stderr, /Traceback/)
  })

test("Celery's forked workers publish each message once while a node is killed", async (t) => {
  const { folder, env, orderAll } = await startShop(t)
  const command =
    'celery --app shop:celery worker --concurrency 3 --without-mingle --without-gossip --without-heartbeat'
  const worker = startProgram(t, command.split(' '), folder, env)
  const { url } = await startWebServer(t, gunicorn, folder, env)
  await orderAll(`${url}/later`)
  t.notMatch(worker.stderr, /Traceback/)
})

test("Django's lazy strings and pydantic's secrets raise TypeError", async (t) => {
  const { folder, env } = createProject(['http://127.0.0.1:2'])
  const { stdout } = await startProgram(t, ['python', join(folder, 'shop.py')], folder, env).ended
  t.match(stdout, /^channel must be .* not __proxy__\ntoken must be .* not SecretStr\n$/)
})
