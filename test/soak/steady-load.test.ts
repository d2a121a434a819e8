// Three nodes with a small heap take a steady load from the client library for several retention times, and are then
// restarted one by one. `CARILLON_SOAK_MINUTES=20` runs the long form, with the default retention time.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import tap, { test } from 'tap'
import { type TestProcess, TestProcesses } from '../support/node-processes.js'
import { until } from '../support/until.js'
import type { SteadyPlan, SteadyResult } from './steady-clients.js'

const durationMs = 60_000 * Number(process.env['CARILLON_SOAK_MINUTES'] ?? 3)
/** The run has four periods of one retention time. In the first, the memory fills. The last one ends with the restart. */
const periodMs = durationMs / 4
/** The rolling restart begins early enough to end under load. */
const restartAtMs = durationMs - Math.max(30_000, 0.05 * durationMs)
const windows = [periodMs, restartAtMs - periodMs].map((fromMs) => ({ fromMs, toMs: fromMs + periodMs }))

tap.setTimeout(durationMs + 300_000)

const mean = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0) / numbers.length

const readResidentBytes = async (node: TestProcess): Promise<number> =>
  (await node.status())?.gauges['resident_bytes'] ?? 0

test('a steady load neither fills the memory nor loses a message', { timeout: durationMs + 240_000 }, async (t) => {
  const heap = { NODE_OPTIONS: '--max-old-space-size=512 --max-semi-space-size=2' }
  const cluster = await TestProcesses.launch(3, ['--retention-seconds', `${periodMs / 1000}`], [], heap)
  t.teardown(() => cluster.stop())
  const workerData: SteadyPlan = { servers: cluster.urls, durationMs, windows }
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
  for (; elapsedMs() < restartAtMs && !hasEnded; await sleep(1000))
    samples.push({ atMs: elapsedMs(), bytes: Math.max(...(await Promise.all(cluster.nodes.map(readResidentBytes)))) })
  for (const node of hasEnded ? [] : cluster.nodes) {
    const counters = Object.entries((await node.status())?.counters ?? {})
    t.same(
      counters.filter(([name, count]) => /^limit_|^(keys|producers)_evicted/.test(name) && count > 0),
      [],
      `${node.name} has reached no limit`,
    )
    const stoppedMs = elapsedMs()
    await node.stop()
    node.start()
    await until(`${node.name} is back`, () => node.joined(3), 60_000)
    t.comment(`${node.name} was back after ${Math.round(elapsedMs() - stoppedMs)} ms`)
  }
  const [{ faults, missing, delays }] = await ended
  t.same({ faults, missing }, { faults: [], missing: 0 }, `no fault in ${Math.round(elapsedMs() / 1000)} s`)

  const [early, late] = windows.map(({ fromMs, toMs }, i) => {
    const mib = mean(samples.filter(({ atMs }) => fromMs <= atMs && atMs < toMs).map(({ bytes }) => bytes)) / 2 ** 20
    const delay = `p50 ${delays[i]?.p50Ms.toFixed(1)} ms, p99 ${delays[i]?.p99Ms.toFixed(1)} ms`
    t.comment(`from ${fromMs / 1000} s on: ${Math.round(mib)} MiB resident, ${delay}`)
    return mib
  })
  t.ok(Number(late) <= 1.2 * Number(early), 'the memory has stopped growing')
})
