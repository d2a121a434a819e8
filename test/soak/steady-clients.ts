// The clients of the tests with a steady load: publishers and subscribers of the client library.
//
// They run in a worker thread, because tap tracks every promise of its own thread with async hooks. That made the
// clients too slow for the rate, and their growing backlog looked like a delay in the nodes.
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import { build } from 'hdr-histogram-js'
import { createNetwork } from '../../bench/network.js'
import { Client } from '../../src/sdk/client/client.js'
import { signToken } from '../../src/server/auth/sign-token.js'
import { until } from '../support/until.js'

/** The `workerData` of the thread. */
export interface SteadyPlan {
  readonly servers: readonly string[]
  readonly subscribers: number
  /** Must divide `subscribers`, so that each subscriber has one publisher, whose order it can check. */
  readonly publishers: number
  /** The publishers' pause, after which they send all messages that have become due. */
  readonly tickMs: number
  /** The shortest life of a token. The longest is a minute more. */
  readonly tokenSeconds: number
  /** The secret with which each subscriber's tokens are signed, and the API key of the publisher. */
  readonly secret: string
  readonly apiKey: string
  /** Shared memory in which the thread keeps the number of messages that are due, and have not arrived yet. */
  readonly backlog: Int32Array
  /** The parts of the run whose delays are measured, in milliseconds since the first publish. */
  readonly windows: readonly { readonly fromMs: number; readonly toMs: number }[]
}

/**
 * The thread posts `'started'` just before the first publish. It publishes until it receives any message or meets a
 * fault, and then posts this result.
 */
export interface SteadyResult {
  readonly published: number
  /** The number of tokens that subscribers have asked for. */
  readonly tokens: number
  /** The first few refusals, gaps, and messages that were out of order. */
  readonly faults: readonly string[]
  readonly missing: number
  /** For each window, the delay from the time at which a message was due until its delivery. */
  readonly delays: readonly { readonly p50Ms: number; readonly p99Ms: number }[]
}

const messagesPerSecond = 10_000
const text = 'x'.repeat(160)

const { servers, subscribers, publishers, tickMs, tokenSeconds, secret, apiKey, backlog, windows } =
  workerData as SteadyPlan
const histograms = windows.map(() => build({ useWebAssembly: false }))
// With `ws` and `fetch`, 1,000 clients would need more than the one core that a thread can use.
const network = createNetwork(() => {})
const faults: string[] = []
let received = 0
let tokens = 0
let startMs = 0
const elapsedMs = (): number => performance.now() - startMs

// Message number n goes to subscriber n modulo their number, and is due at n / 10 ms.
for (let i = 0; i < subscribers; i++) {
  let expected = i
  // Tokens expire all through the run, at different times.
  const token = () => {
    tokens++
    return signToken({ sub: `${i}`, subscribe: [`user:${i}`] }, secret, { expiresIn: tokenSeconds + (i % 60) })
  }
  await new Client({ servers, token }, network).subscribe(`user:${i}`, (event) => {
    const n = event.type === 'message' ? Number(event.message['n']) : Number.NaN
    if (n !== expected) faults.push(`subscriber ${i} expected ${expected}, and got ${JSON.stringify(event)}`)
    expected = n + subscribers
    received++
    const dueMs = (1000 * n) / messagesPerSecond
    const window = windows.findIndex(({ fromMs, toMs }) => fromMs <= dueMs && dueMs < toMs)
    histograms[window]?.recordValue(Math.max(0, Math.round(1000 * (elapsedMs() - dueMs))))
  }).ready
}

// An API key may see the addresses of the nodes, so discovery would lead a publisher past a proxy.
const discover = servers.length > 1
// Each publisher keeps to its schedule and never waits for confirmations. If the cluster cannot keep up, the library's
// queue fills, and the refused messages fail the test.
const clients = Array.from({ length: publishers }, () => new Client({ servers, token: apiKey, discover }, network))
const refuse = (error: unknown): void => void faults.push(String(error))
let published = 0
let isStopped = false
parentPort?.once('message', () => {
  isStopped = true
})
parentPort?.postMessage('started')
startMs = performance.now()
for (; !isStopped && faults.length === 0; await sleep(tickMs)) {
  for (const due = (messagesPerSecond * elapsedMs()) / 1000; published < due; published++)
    clients[published % publishers]?.publish(`user:${published % subscribers}`, { n: published, text }).catch(refuse)
  Atomics.store(backlog, 0, published - received)
}
await until('every message has arrived', () => received >= published || faults.length > 0).catch(refuse)

parentPort?.postMessage({
  published,
  tokens,
  faults: faults.slice(0, 5),
  missing: published - received,
  delays: histograms.map((histogram) => ({
    p50Ms: histogram.getValueAtPercentile(50) / 1000,
    p99Ms: histogram.getValueAtPercentile(99) / 1000,
  })),
} satisfies SteadyResult)
