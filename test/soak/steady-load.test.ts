// Three nodes with a small heap take a steady load from the client library for several retention times, and are then
// restarted one by one. `CARILLON_SOAK_MINUTES=20` runs the long form, with the default retention time.
import { setTimeout as sleep } from 'node:timers/promises'
import { build, type Histogram } from 'hdr-histogram-js'
import tap, { test } from 'tap'
import { createNetwork } from '../../bench/network.js'
import { Client } from '../../src/client/client.js'
import { outboxLimits } from '../../src/client/core/outbox.js'
import { type TestProcess, TestProcesses } from '../support/node-processes.js'
import { until } from '../support/until.js'

const durationMs = 60_000 * Number(process.env['CARILLON_SOAK_MINUTES'] ?? 3)
/** The run has four periods of one retention time. In the first, the memory fills. The last one ends with the restart. */
const periodMs = durationMs / 4
const restartAtMs = 0.95 * durationMs
const messagesPerSecond = 10_000
const subscribers = 1000
const text = 'x'.repeat(160)

tap.setTimeout(durationMs + 300_000)

/** A part of the run that is measured. */
interface Window {
  readonly fromMs: number
  readonly delays: Histogram
  readonly residentBytes: number[]
}

const mean = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0) / numbers.length

test('a steady load neither fills the memory nor loses a message', { timeout: durationMs + 240_000 }, async (t) => {
  process.env['NODE_OPTIONS'] = '--max-old-space-size=512 --max-semi-space-size=2'
  const cluster = await TestProcesses.launch(3, ['--retention-seconds', `${periodMs / 1000}`])
  t.teardown(() => cluster.stop())
  // With `ws` and `fetch`, 1,000 clients would fill the core of this process, and its delay would pass for that of the nodes.
  const network = createNetwork(() => {})
  const open = () => {
    const client = new Client({ servers: cluster.urls }, network)
    t.teardown(() => client.close())
    return client
  }

  let startMs = Number.POSITIVE_INFINITY
  const elapsedMs = (): number => performance.now() - startMs
  const windows = [periodMs, restartAtMs - periodMs].map(
    (fromMs): Window => ({ fromMs, delays: build({ useWebAssembly: false }), residentBytes: [] }),
  )
  const windowAt = (ms: number): Window | undefined =>
    windows.find(({ fromMs }) => fromMs <= ms && ms < fromMs + periodMs)

  // Message number n goes to subscriber n modulo 1,000, and is due at n / 10 ms.
  const faults: string[] = []
  let received = 0
  for (let i = 0; i < subscribers; i++) {
    let expected = i
    await open().subscribe(`user:${i}`, (event) => {
      const n = event.type === 'message' ? Number(event.message['n']) : Number.NaN
      if (n !== expected) faults.push(`subscriber ${i} expected ${expected}, and got ${JSON.stringify(event)}`)
      expected = n + subscribers
      received++
      const dueMs = (1000 * n) / messagesPerSecond
      windowAt(dueMs)?.delays.recordValue(Math.max(0, Math.round(1000 * (elapsedMs() - dueMs))))
    }).ready
  }

  const publisher = open()
  const total = (messagesPerSecond * durationMs) / 1000
  const refuse = (error: unknown): void => void faults.push(String(error))
  // The library queues a limited number of messages. Beyond that a program waits, and the delay counts as latency here.
  let confirmed = 0
  const confirm = (): void => void confirmed++
  const countDue = (): number =>
    Math.min(total, confirmed + outboxLimits.queueCount, (messagesPerSecond * elapsedMs()) / 1000)
  startMs = performance.now()
  const publishing = (async () => {
    for (let n = 0; n < total && faults.length === 0; await sleep(5))
      for (const due = countDue(); n < due; n++)
        publisher.publish(`user:${n % subscribers}`, { n, text }).then(confirm, refuse)
  })()

  const residentAt = async (node: TestProcess): Promise<number> => (await node.status())?.gauges['resident_bytes'] ?? 0
  for (; elapsedMs() < restartAtMs && faults.length === 0; await sleep(1000))
    windowAt(elapsedMs())?.residentBytes.push(Math.max(...(await Promise.all(cluster.nodes.map(residentAt)))))
  if (!t.same(faults.slice(0, 5), [], `no fault in ${Math.round(elapsedMs() / 1000)} s before the restart`)) return
  for (const node of cluster.nodes) {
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
  await publishing
  await until('every message has arrived', () => received >= total || faults.length > 0, 60_000)
  t.same([faults.slice(0, 5), received], [[], total])

  const [early, late] = windows.map(({ fromMs, delays, residentBytes }) => {
    const [mib, p99] = [mean(residentBytes) / 2 ** 20, delays.getValueAtPercentile(99) / 1000]
    t.comment(`from ${fromMs / 1000} s on: ${Math.round(mib)} MiB resident, p99 ${p99.toFixed(1)} ms`)
    return mib
  })
  t.ok(Number(late) <= 1.2 * Number(early), 'the memory has stopped growing')
})
