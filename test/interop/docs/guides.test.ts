// Runs the longer Node.js examples of the guides, including the failures that each must survive.
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { Cli } from '../../support/cli.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { readExample } from './markdown.js'
import { projectWith } from './project.js'

const secret = 'a secret that is long enough to sign tokens'

const startScript = (t: Test, path: string, ...args: string[]): Cli => {
  const script = new Cli([path, ...args], {}, undefined, process.execPath)
  t.teardown(() => script.kill())
  return script
}

/** Prints the type of each frame, or the number in a message. It refreshes each token over 2 s before it expires. */
const subscriber = `${readExample('clients/subscriber.js')}
  import { signToken } from 'carillon'
  const [channel, ...servers] = process.argv.slice(2)
  const sign = () => signToken({ sub: 'ann', subscribe: 'orders' }, '${secret}', { expiresIn: 5 })
  const getToken = async () => ({ token: await sign(), expiresIn: 2 })
  const onFrame = ({ type, message }) => type === 'heartbeat' || console.log(message?.n ?? type)
  await subscribe({ servers, channels: [channel], getToken, onFrame })`

test('the example subscriber', async (t) => {
  const folder = projectWith(t, { 'main.js': subscriber, 'jwt-secret': secret })
  const flags = ['--auth', 'jwt', '--jwt-secret-file', join(folder, 'jwt-secret'), '--jwt-leeway', '0']
  // A majority remains when both nodes of the subscriber crash.
  const cluster = await ProcessCluster.launch(5, flags)
  t.teardown(() => cluster.stop())
  const [other] = cluster.nodes
  const used = cluster.nodes.slice(-2)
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
