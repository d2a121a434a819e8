// Runs a `Crowd` in a worker thread, and publishes to it at a steady pace.
//
// tap tracks every promise of its own thread with async hooks. There, thousands of clients saturate the event loop and
// miss their own timeouts, which looks like a fault of the nodes.
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import { Crowd } from '../support/crowd.js'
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
export type CrowdResult = Pick<Crowd, 'left' | 'mostMoves'>

const publishEveryMs = 3000

const { url, nodes, clients } = workerData as CrowdPlan
// The clients need no teardown, because their connections end with the thread.
const crowd = new Crowd({ teardown() {} }, nodes)
await crowd.open(url, clients)
await until('all clients are connected', () => crowd.isReady, 120_000)
let isOver = false
parentPort?.once('message', () => {
  isOver = true
})
parentPort?.postMessage('connected')
for (; !isOver; await sleep(publishEveryMs)) await crowd.publish()
await until('every client has every message once', () => crowd.wronged.length === 0, 60_000)
parentPort?.postMessage({ left: crowd.left, mostMoves: crowd.mostMoves } satisfies CrowdResult)
