// Runs a part of a `Crowd` in a worker thread.
//
// tap tracks every promise of its own thread with async hooks. There, thousands of clients saturate the event loop and
// miss their own timeouts, which looks like a fault of the nodes.
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import { Crowd } from '../support/crowd.js'
import { until } from '../support/until.js'

/** The `workerData` of the thread. The clients connect to `url`, and the watcher of their rooms to `nodes`. */
export interface CrowdPlan {
  readonly url: string
  readonly nodes: readonly string[]
  readonly clients: number
  /** The number of the first client, which determines its member name and room. */
  readonly first: number
}

/**
 * The thread first posts `'connected'`. Whenever it then receives the number of published messages, it posts this result
 * as soon as every client has each of them exactly once, and throws if that does not happen.
 */
export type CrowdResult = Pick<Crowd, 'left' | 'mostMoves'>

const { url, nodes, clients, first } = workerData as CrowdPlan
// The clients need no teardown, because their connections end with the thread.
const crowd = new Crowd({ teardown() {} }, nodes)
await crowd.open(url, clients, undefined, first)
await until('all clients are connected', () => crowd.isReady, 120_000)
parentPort?.on('message', async (published: number) => {
  crowd.published = published
  await until('every client has every message once', () => sleep(100).then(() => crowd.wronged.length === 0), 60_000)
  parentPort?.postMessage({ left: crowd.left, mostMoves: crowd.mostMoves } satisfies CrowdResult)
})
parentPort?.postMessage('connected')
