// A node with a small heap takes a new channel for each message, for as long as the load lasts.
import { setTimeout as sleep } from 'node:timers/promises'
import tap from 'tap'
import { signToken } from '../../src/index.js'
import { Cli } from '../support/cli.js'
import { freePort, host } from '../support/free-port.js'
import { askAnew } from '../support/request.js'
import { until } from '../support/until.js'

const minutes = Number(process.env['MINUTES'] ?? 20)
const batchSize = 300
const batchesPerSecond = 10
const jwtSecret = 'k'.repeat(32)

tap.test('3,000 new channels a second, kept for 10 s, fit a heap of 192 MiB', async (t) => {
  const port = await freePort()
  const flags = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:0`, '--retention-seconds', '10']
  const env = { CARILLON_JWT_SECRET: jwtSecret, NODE_OPTIONS: '--max-old-space-size=192' }
  const node = new Cli(['start', '--tethered', '--auth', 'jwt', ...flags], env, 'tethered')
  t.teardown(() => node.kill())
  await until('the node is ready', async () => (await askAnew(port, '/readyz')).status === 200)
  const refusals = new Set<string>()
  const post = async (route: string, sub: string, body: object): Promise<string> => {
    const token = await signToken({ sub, publish: '*', subscribe: '*' }, jwtSecret)
    const { status, text } = await askAnew(port, `/main/bus/${route}`, body, token)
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
  t.notMatch(node.stderr, /messages_evicted/, 'each message was kept for its whole time')
})
