// The users of live-cursors.test.ts. They need a process of their own, because tap's async hooks slow every promise.
//
// Every user has a token and a client, and moves without a pause. Users are added in steps until a step fails, and each
// step prints one line.
import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createHistogram, record } from '../../bench/histogram.js'
import { signToken } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'

export interface Plan {
  readonly nodes: readonly { readonly url: string; readonly pid: number }[]
  readonly jwtSecret: string
  /** The path of the guide's sender. */
  readonly sender: string
  readonly boardSize: number
}

const usersPerStep = 100
const maxUsers = 3000
const warmupMs = 8000
const durationMs = 10_000

/** What the guide's sender publishes for a pointer that never rests. */
const positionsPerSecond = 10

/** A step holds if this share of the positions is delivered, within this latency at the 99th percentile. */
const goal = { share: 0.9, p99Ms: 100 }

const readCpuNs = (pid: number): number =>
  readdirSync(`/proc/${pid}/task`).reduce(
    (sum, task) => sum + Number.parseInt(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8'), 10),
    0,
  )

/** The coordinate is a getter, so that it holds the time at which the position is published. */
const position = {
  get x() {
    return Math.round(performance.now())
  },
  y: 480,
}

const { nodes, jwtSecret, sender, boardSize }: Plan = JSON.parse(process.argv[2] ?? '')
const { createCursorSender } = await import(sender)
const latencies = createHistogram()

const addUser = async (index: number): Promise<void> => {
  const sub = `user-${index}`
  const channel = `board:${Math.floor(index / boardSize)}:cursors`
  const token = await signToken({ sub, subscribe: [channel], publish: [channel], sender: true }, jwtSecret)
  const bus = connect({ servers: [nodes[index % nodes.length]?.url ?? ''], token, discover: false })
  await bus.subscribe(channel, ({ message }) => message && record(latencies, performance.now() - message['x'])).ready
  setInterval(createCursorSender(bus, channel), 40, position)
}

/** Measures the present load, prints it, and returns true if it holds. */
const measure = async (users: number): Promise<boolean> => {
  const readNodesCpuNs = (): number => nodes.reduce((sum, { pid }) => sum + readCpuNs(pid), 0)
  await sleep(warmupMs)
  latencies.reset()
  const nodesStartNs = readNodesCpuNs()
  const ownStartNs = readCpuNs(process.pid)
  const startMs = performance.now()
  await sleep(durationMs)
  const nodesSeconds = (readNodesCpuNs() - nodesStartNs) / 1e9
  const ownSeconds = (readCpuNs(process.pid) - ownStartNs) / 1e9
  const seconds = (performance.now() - startMs) / 1000

  const deliveries = latencies.totalCount
  const share = deliveries / seconds / (users * positionsPerSecond * boardSize)
  const latencyMs = (percentile: number): number => Math.round(latencies.getValueAtPercentile(percentile) / 1000)
  const holds = share >= goal.share && latencyMs(99) <= goal.p99Ms
  const figures = [
    `${(deliveries / seconds).toFixed(0)} deliveries a second (${(100 * share).toFixed(0)}%)`,
    `p50 ${latencyMs(50)} ms, p99 ${latencyMs(99)} ms`,
    `nodes ${(nodesSeconds / seconds).toFixed(2)} cores, users ${(ownSeconds / seconds).toFixed(2)} cores`,
    `${((1e6 * nodesSeconds * boardSize) / deliveries).toFixed(0)} µs a position`,
    `${((1e6 * nodesSeconds) / deliveries).toFixed(1)} µs a delivery`,
  ]
  console.log(`${users} users ${holds ? 'hold' : 'fail'}: ${figures.join(', ')}`)
  return holds
}

for (let users = 0; users < maxUsers; ) {
  // The users start at different moments. Positions that arrive together would be cheaper to replicate.
  for (let i = 0; i < usersPerStep; i++) await Promise.all([addUser(users++), sleep(7)])
  // A step gets a second chance, because one pause of the machine can spoil its latency.
  const holds = (await measure(users)) || (await measure(users))
  if (!holds) break
}
process.exit()
