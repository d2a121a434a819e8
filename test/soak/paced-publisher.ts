// A publisher of the client library that keeps to its schedule, and never waits for confirmations. It runs in a worker
// thread, because tap's async hooks would make it too slow.
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import { createNetwork } from '../../bench/network.js'
import { Client } from '../../src/sdk/client/client.js'

/** The `workerData` of the thread. */
export interface PacedPlan {
  readonly servers: readonly string[]
  readonly perSecond: number
  readonly bytes: number
  readonly channels: number
}

/** The thread replies to each message with what has happened since the previous one. */
export interface PacedResult {
  /** The number of all messages that were confirmed so far. */
  readonly confirmed: number
  readonly faults: readonly string[]
  readonly longestMs: number
}

const { servers, perSecond, bytes, channels } = workerData as PacedPlan
const client = new Client(
  { servers, discover: false },
  createNetwork(() => {}),
)
const text = 'x'.repeat(bytes - 20)
let confirmed = 0
let faults: string[] = []
let longestMs = 0

parentPort?.on('message', () => {
  parentPort?.postMessage({
    confirmed,
    faults: faults.slice(0, 5),
    longestMs: Math.round(longestMs),
  } satisfies PacedResult)
  faults = []
  longestMs = 0
})

const startMs = performance.now()
for (let n = 0; ; await sleep(5)) {
  const sentMs = performance.now()
  const confirm = (): void => {
    confirmed++
    longestMs = Math.max(longestMs, performance.now() - sentMs)
  }
  for (; n < (perSecond * (sentMs - startMs)) / 1000; n++)
    client.publish(`user:${n % channels}`, { n, text }).then(confirm, (error) => faults.push(String(error)))
}
