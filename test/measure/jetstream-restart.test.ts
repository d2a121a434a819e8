// Restarts two nodes in turn while their stream has a million recent messages, and measures how long clients of the
// library are held up.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { type Client, connect } from '../../src/sdk/client/index.js'
import { startNats, urlsOf } from '../interop/jetstream/nats.js'
import { freePort, host } from '../support/free-port.js'
import { TestProcess } from '../support/node-processes.js'
import { until } from '../support/until.js'

const total = 1_000_000
/** During the restarts, a further 2,000 messages a second are published. */
const load = { count: 100, pauseMs: 50 }

const publishBatch = (client: Client): Promise<unknown> =>
  Promise.all(Array.from({ length: load.count }, (_, n) => client.publish(`busy:${n}`, { text: 'x'.repeat(50) })))

test('a restarted node reads a million recent messages before it is ready, and loses none', async (t) => {
  const jetstream = urlsOf(await startNats(t))
  const createNode = async (name: string): Promise<TestProcess> => {
    const port = await freePort()
    const flags = ['--listen', `${host}:${port}`, '--name', name, '--jetstream', jetstream]
    const node = new TestProcess({ name, port, args: [...flags, '--retention-seconds', '900'] })
    t.teardown(() => node.kill())
    return node
  }
  const start = async (node: TestProcess): Promise<void> => {
    const startMs = performance.now()
    node.start()
    const status = await until('it is ready', () => node.status().then((each) => each?.ready && each))
    t.comment(`${node.name} was ready after ${((performance.now() - startMs) / 1000).toFixed(1)} s`)
    if (status.log.kind === 'jetstream') readAtReady.push(status.log.streams[0]?.committed ?? 0)
  }
  const open = (servers: readonly string[], discover = true): Client => {
    const client = connect({ servers, discover })
    t.teardown(() => client.close())
    return client
  }
  const readAtReady: number[] = []
  const nodes = [await createNode('a'), await createNode('b')]
  const urls = nodes.map(({ url }) => url)
  await Promise.all(nodes.map(start))

  // Only the first node has had a client when the restarts begin.
  const filler = open(urls.slice(0, 1), false)
  for (let n = 0; n < total; n += load.count) await publishBatch(filler)
  await filler.close()
  const clients = [open(urls.slice(0, 1)), open(urls.slice(0, 1))]
  const longestMs = { publish: 0, delivery: 0, newClient: 0 }
  const measure = async (what: keyof typeof longestMs, action: () => Promise<unknown>): Promise<void> => {
    const startMs = performance.now()
    await action()
    longestMs[what] = Math.max(longestMs[what], performance.now() - startMs)
  }
  const received: unknown[] = []
  await clients[1]?.subscribe<{ n: number; atMs: number }>('probe', ({ message }) => {
    received.push(message?.n ?? 'gap')
    if (message) longestMs.delivery = Math.max(longestMs.delivery, performance.now() - message.atMs)
  }).ready
  let [published, isRunning] = [0, true]
  const repeat = async (pauseMs: number, action: () => Promise<unknown>): Promise<void> => {
    for (; isRunning; await sleep(pauseMs)) await action()
  }
  const publishOnce = async (): Promise<void> => {
    const client = connect({ servers: urls })
    await client.publish('once', {}, { key: `key ${performance.now()}` }).finally(() => client.close())
  }
  const [publisher] = clients as [Client]
  const running = Promise.all([
    repeat(load.pauseMs, () => measure('publish', () => publishBatch(publisher))),
    repeat(20, () => measure('publish', () => publisher.publish('probe', { n: published++, atMs: performance.now() }))),
    // A new client chooses its node at random, so it also tries the node that is loading.
    repeat(100, () => measure('newClient', publishOnce)),
  ])
  await sleep(1000)
  readAtReady.length = 0
  for (const node of nodes) {
    await node.stop()
    await start(node)
  }
  await sleep(3000)
  isRunning = false
  await running
  await until('all messages have arrived', () => received.length >= published)
  for (const [what, ms] of Object.entries(longestMs)) t.comment(`longest wait, ${what}: ${ms.toFixed(0)} ms`)
  t.strictSame(
    received,
    Array.from({ length: published }, (_, n) => n),
  )
  t.ok(
    readAtReady.every((count) => count >= total / load.count),
    'a restarted node has read the million when it says ready',
  )
})
