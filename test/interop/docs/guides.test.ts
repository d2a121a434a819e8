// Runs the longer Node.js examples of the guides, including the failures that each must survive.
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { Cli } from '../../support/cli.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { blockWith } from './markdown.js'
import { projectWith } from './project.js'

const secret = 'a secret that is long enough to sign tokens'

const startScript = (t: Test, path: string, ...args: string[]): Cli => {
  const script = new Cli([path, ...args], {}, undefined, process.execPath)
  t.teardown(() => script.kill())
  return script
}

/** Prints the type of each frame, or the number in a message. It refreshes each token over 2 s before it expires. */
const subscriber = `${blockWith('docs/guides/writing-a-client.md', 'runConnection')}
  import { signToken } from 'carillon'
  const [channel, ...servers] = process.argv.slice(2)
  const sign = () => signToken({ sub: 'ann', subscribe: 'orders' }, '${secret}', { expiresIn: 5 })
  const getToken = async () => ({ token: await sign(), expiresIn: 2 })
  const onFrame = ({ type, message }) => type === 'heartbeat' || console.log(message?.n ?? type)
  await subscribe({ servers, channels: [channel], getToken, onFrame })`

test('the example subscriber', async (t) => {
  const folder = projectWith(t, { 'main.js': subscriber, 'jwt-secret': secret })
  const flags = ['--auth', 'jwt', '--jwt-secret-file', join(folder, 'jwt-secret'), '--jwt-leeway', '0']
  const cluster = await ProcessCluster.launch(3, flags)
  t.teardown(() => cluster.stop())
  const [other, ...used] = cluster.nodes
  const servers = used.map(({ url }) => url.replace('http', 'ws'))
  const token = await signToken({ sub: 'backend', publish: '*' }, secret)
  const bus = connect({ servers: [other?.url ?? ''], token, discover: false })
  t.teardown(() => bus.close())

  await t.test('stops at a permanent error', async (t) => {
    for (const channel of ['forbidden', '']) {
      const { code, stderr } = await startScript(t, join(folder, 'main.js'), channel, ...servers).ended
      t.equal(code, 1)
      t.match(stderr, /^Error: .*(subscribe|channel)/m)
    }
  })

  await t.test('loses nothing through crashes and token refreshes', async (t) => {
    const script = startScript(t, join(folder, 'main.js'), 'orders', ...servers)
    const lines = (): string[] => script.stdout.split('\n').slice(0, -1)
    const connections = (): number => lines().filter((line) => line === 'subscribed').length
    const published: string[] = []
    const publish = async (): Promise<void> => {
      await bus.publish('orders', { n: published.length })
      published.push(`${published.length}`)
    }
    const publishFor = async (ms: number): Promise<void> => {
      for (const end = performance.now() + ms; performance.now() < end; await sleep(50)) await publish()
    }
    const receivesAll = async (message: string): Promise<void> => {
      await until(message, () => lines().includes(`${published.length - 1}`))
      const events = lines().filter((line) => line !== 'subscribed' && line !== 'caught_up')
      t.strictSame(events, published, message)
    }

    await until('the subscription is active', () => connections() === 1)
    await Promise.all(used.map((node) => node.kill()))
    await publish()
    for (const node of used) node.start()
    await cluster.joined()
    await receivesAll('the first message was published while the subscriber was disconnected')

    const before = connections()
    await publishFor(7000)
    await receivesAll('two tokens have expired')
    t.equal(connections(), before, 'and were refreshed without a reconnect')

    for (const node of used) {
      await Promise.all([publishFor(2000), sleep(500).then(() => node.kill())])
      node.start()
      await cluster.joined()
    }
    await receivesAll('each of its nodes has crashed')
  })
})

test('the design for a SaaS product isolates customers and projects, and can remove access', async (t) => {
  const apiKey = 'the-key-of-the-backend'
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret: secret, apiKey })
  const example = blockWith('docs/guides/channels-and-permissions.md', 'createToken')
    .replace('http://127.0.0.1:7400', url)
    .replace("'jwt-secret'", "new URL('jwt-secret', import.meta.url)")
    .replace('process.env.CARILLON_API_KEY', `'${apiKey}'`)
  const folder = projectWith(t, { 'backend.js': example, 'jwt-secret': secret })
  const { createToken, busFor } = await import(join(folder, 'backend.js'))
  const user = { id: 42, customerId: 1, projectIds: [7] }
  const connectTo = (tenant: string) => {
    const bus = connect({ servers: [url], tenant, token: () => createToken(user), onError: () => {} })
    t.teardown(() => bus.close())
    return bus
  }
  const bus = connectTo('customer-1')
  const forbidden = { code: 'forbidden' }
  await t.rejects(connectTo('customer-2').subscribe('announcements').ready, forbidden, 'another customer')
  await t.rejects(bus.subscribe('project:70:tasks').ready, forbidden, 'another project')
  await t.rejects(bus.publish('project:7:tasks', {}), forbidden, 'a channel of the backend')
  await t.resolves(bus.publish('project:7:typing', {}))
  await t.resolves(bus.presence('project:7', { member: '42' }).ready)

  const received: unknown[] = []
  const news = bus.subscribe('announcements', ({ message }) => void received.push(message?.['customerId']))
  const tasks = bus.subscribe('project:7:tasks')
  await Promise.all([news.ready, tasks.ready])
  user.projectIds = [8]
  await t.resolves(bus.subscribe('project:8:tasks').ready, 'new access needs no reload')
  await t.rejects(tasks.done, forbidden, 'a token refresh removes access')

  const current = bus.subscribe('project:8:tasks')
  await current.ready
  user.projectIds = []
  await busFor(1).revoke('42')
  await t.rejects(current.done, forbidden, 'a revocation removes access')
  for (const customerId of [2, 1]) await busFor(customerId).publish('announcements', { customerId })
  await until('the announcement', () => received.length > 0)
  t.strictSame(received, [1], 'the other subscriptions continue, within their tenant')
})
