// Runs a `Crowd` in a worker thread, and keeps publishing to it.
//
// tap tracks every promise of its own thread with async hooks. There, thousands of clients saturate the event loop and
// miss their own timeouts, which looks like a fault of the nodes.
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import { createNetwork } from '../../bench/network.js'
import { Crowd, createKinds } from '../support/crowd.js'
import { until } from '../support/until.js'

/** The `workerData` of the thread. The clients connect to `url`, and the publisher to `nodes`. */
export interface CrowdPlan {
  readonly url: string
  readonly nodes: readonly string[]
  readonly clients: number
}

/**
 * The thread posts `'connected'`, and publishes until it receives any message. It posts this result when every client
 * has every message exactly once, and throws if that does not happen.
 */
export interface CrowdResult extends Pick<Crowd, 'left' | 'maxMoves'> {
  /** The longest time for which this thread has served no client. It tells a slow test from a fault of the nodes. */
  readonly stallMs: number
}

const pauseMs = 3000

const { url, nodes, clients } = workerData as CrowdPlan
// The clients need no teardown, because their connections end with the thread.
const crowd = new Crowd({ teardown() {} }, nodes)

/**
 * Publishes a message, waits for its delivery, and pauses. A fixed rate would saturate this thread on a slow machine,
 * and its clients would miss their own timeouts.
 */
const broadcast = async (): Promise<void> => {
  await crowd.publish()
  await until('every client has every message once', () => sleep(100).then(() => crowd.wronged.length === 0))
  await sleep(pauseMs)
}

// With `ws` and `fetch`, a reconnect of all clients blocks this thread for longer than their timeout.
const kinds = createKinds(createNetwork(() => {}))
const stalls = monitorEventLoopDelay()
stalls.enable()
await crowd.open(url, clients, Object.values(kinds))
await until('all clients are connected', () => crowd.isReady)
await broadcast()
let isOver = false
parentPort?.once('message', () => {
  isOver = true
})
parentPort?.postMessage('connected')
while (!isOver) await broadcast()
await until('every client has every message once', () => crowd.wronged.length === 0)
const stallMs = Math.round(stalls.max / 1e6)
parentPort?.postMessage({ left: crowd.left, maxMoves: crowd.maxMoves, stallMs } satisfies CrowdResult)
