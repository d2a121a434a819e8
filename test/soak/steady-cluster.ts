// Three nodes with a small heap take a steady load from the client library, with tokens, for at least
// 4 × `--retention-seconds`. They are then restarted one by one under that load, and one is killed.
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import type { Test } from 'tap'
import { coreDefaults } from '../../src/core/options.js'
import { heapOption } from '../../src/server/runtime/supervised-process.js'
import { compare } from '../support/compare.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { until } from '../support/until.js'
import { chooseMinutes } from './form.js'
import type { SteadyPlan, SteadyResult } from './steady-clients.js'

const durationMs = 60_000 * chooseMinutes(3)
const quarterMs = durationMs / 4
const retentionMs = Math.min(quarterMs, coreDefaults.retentionMs)
/** The memory fills during the first quarter. The second and the fourth are compared. The last is the restart. */
const windows = [
  { fromMs: quarterMs, toMs: 2 * quarterMs },
  { fromMs: 3 * quarterMs, toMs: durationMs },
  { fromMs: durationMs, toMs: Number.POSITIVE_INFINITY },
]
/** A backlog of this many messages is a fifth of a second. */
const caughtUp = 2000

const mean = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0) / numbers.length

const readResidentBytes = async (node: TestProcess): Promise<number> =>
  (await node.status())?.gauges['resident_bytes'] ?? 0

export const loadCluster = async (t: Test): Promise<void> => {
  const [secret, apiKey] = [randomBytes(32).toString('hex'), randomBytes(24).toString('hex')]
  const heap = `--max-old-space-size=512 ${heapOption}`
  const env = { NODE_OPTIONS: heap, CARILLON_JWT_SECRET: secret, CARILLON_API_KEY: apiKey }
  const flags = ['--auth', 'jwt', '--retention-seconds', `${retentionMs / 1000}`]
  const cluster = await ProcessCluster.launch(3, flags, [], env)
  t.teardown(() => cluster.stop())
  const backlog = new Int32Array(new SharedArrayBuffer(4))
  const load = { subscribers: 1000, publishers: 1, tickMs: 5, tokenSeconds: 90 }
  const workerData: SteadyPlan = { ...load, servers: cluster.urls, secret, apiKey, backlog, windows }
  const clients = new Worker(new URL('./steady-clients.js', import.meta.url), { workerData })
  t.teardown(() => clients.terminate())
  await once(clients, 'message')
  const startMs = performance.now()
  const elapsedMs = (): number => performance.now() - startMs
  let hasEnded = false
  const ended = once(clients, 'message').finally(() => {
    hasEnded = true
  }) as Promise<[SteadyResult]>

  const samples: { readonly atMs: number; readonly bytes: number }[] = []
  for (; elapsedMs() < durationMs && !hasEnded; await sleep(1000))
    samples.push({ atMs: elapsedMs(), bytes: Math.max(...(await Promise.all(cluster.nodes.map(readResidentBytes)))) })
  const restart = async (node: TestProcess, how: 'stop' | 'kill'): Promise<void> => {
    const counters = Object.entries((await node.status())?.counters ?? {})
    t.same(
      counters.filter(([name, count]) => /^limit_|^(keys|producers)_evicted/.test(name) && count > 0),
      [],
      `${node.name} has reached no limit`,
    )
    const stoppedMs = elapsedMs()
    await node[how]()
    node.start()
    // Ask only once a second, because more frequent requests for the status would slow the joining node down.
    await until(`${node.name} is back`, () => sleep(1000).then(() => node.joined(3)))
    t.comment(`${node.name} was back ${Math.round(elapsedMs() - stoppedMs)} ms after a ${how}`)
    // On two cores, the copy takes CPU time from the clients. They must make up for that before the next restart.
    await until('the clients have caught up', () => hasEnded || Atomics.load(backlog, 0) < caughtUp)
  }
  for (const node of hasEnded ? [] : cluster.nodes) await restart(node, 'stop')
  // Kill the node that takes the publishes, because its crash leaves their outcome unknown.
  const statuses = await Promise.all(cluster.nodes.map((node) => node.status()))
  const published = statuses.map((status) => status?.members.find(({ self }) => self)?.published_per_second ?? 0)
  const busiest = cluster.nodes[published.indexOf(Math.max(...published))]
  if (busiest && !hasEnded) await restart(busiest, 'kill')
  clients.postMessage('stop')
  const [{ faults, missing, delays }] = await ended
  t.same({ faults, missing }, { faults: [], missing: 0 }, `no fault in ${Math.round(elapsedMs() / 1000)} s`)

  const [early, late] = windows.map(({ fromMs, toMs }, i) => {
    const mib = mean(samples.filter(({ atMs }) => fromMs <= atMs && atMs < toMs).map(({ bytes }) => bytes)) / 2 ** 20
    const memory = fromMs < durationMs ? `${Math.round(mib)} MiB resident` : 'restarts'
    const delay = `p50 ${delays[i]?.p50Ms.toFixed(1)} ms, p99 ${delays[i]?.p99Ms.toFixed(1)} ms`
    t.comment(`from ${fromMs / 1000} s on: ${memory}, ${delay}`)
    return mib
  })
  compare(t, Number(late), '<=', 1.2 * Number(early), 'the memory has stopped growing')
}
