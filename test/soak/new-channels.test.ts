// A node with a small heap takes a new channel for each message, for as long as the load lasts.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { signToken } from '../../src/index.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { chooseMinutes } from './form.js'

/** The channels of the short form would exceed the heap if the node did not free them. */
const minutes = chooseMinutes(1.5)
const batchSize = 300
const batchesPerSecond = 10
const jwtSecret = 'k'.repeat(32)

test('3,000 new channels a second, retained for 10 s, fit a heap of 192 MiB', async (t) => {
  const env = { CARILLON_JWT_SECRET: jwtSecret, NODE_OPTIONS: '--max-old-space-size=192' }
  const cluster = await ProcessCluster.launch(1, ['--auth', 'jwt', '--retention-seconds', '10'], [], env)
  t.teardown(() => cluster.stop())
  const [node] = cluster.nodes as [TestProcess]
  const refusals = new Set<string>()
  const post = async (route: string, sub: string, body: object): Promise<string> => {
    const token = await signToken({ sub, publish: '*', subscribe: '*' }, jwtSecret)
    const { status, text } = await askAnew(node.port, `/main/bus/${route}`, body, token)
    if (status !== 200) refusals.add(`${route}: ${status} ${text}`)
    return text
  }
  const startMs = performance.now()
  const batches = minutes * 60 * batchesPerSecond
  for (let batch = 0; batch < batches; batch++) {
    await sleep(Math.max(0, startMs + (batch * 1000) / batchesPerSecond - performance.now()))
    const messages = Array.from({ length: batchSize }, () => ({ channel: `job:${crypto.randomUUID()}`, message: {} }))
    await post('publish', 'backend', { messages })
    const channels = Array.from({ length: 200 }, (_, i) => `inbox:${batch}:${i}`)
    if (batch % 50 === 0) await post('poll', `reader ${batch}`, { channels, timeout: 0.01 })
  }
  t.comment(`${Math.round((batches * batchSize * 1000) / (performance.now() - startMs))} channels a second`)
  t.strictSame([...refusals], [])
  t.notMatch(node.said, /messages_evicted/, 'each message was retained for its whole time')
})
