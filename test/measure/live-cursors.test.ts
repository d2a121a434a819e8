// Measures how many live cursors three nodes carry. docs/guides/live-cursors.md quotes the results, from Node.js 26.
//
// Every user has a token and a client of its own, and moves without a pause through the sender that the guide prints.
// Users are added in steps, until a step fails. They all run in this process, on the same machine as the nodes, so
// that limit is the machine's. Each step therefore also reports the CPU time of the nodes alone.
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { histogram, record } from '../../bench/histogram.js'
import { connect } from '../../src/client/index.js'
import { signToken } from '../../src/index.js'
import { blockWith } from '../interop/docs/markdown.js'
import { projectWith, toJavaScript } from '../interop/docs/project.js'
import { jwtSecret, secrets } from '../support/kinds-of-nodes.js'
import { TestProcesses } from '../support/node-processes.js'

const printed = (text: string): string => blockWith('docs/guides/live-cursors.md', text)

const boardSizes = [5, 20, 50]
const usersPerStep = 100
const usersMax = 3000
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

const startBoards = async (t: Test, boardSize: number) => {
  const folder = projectWith(t, {
    'carillon.toml': printed('publish-rate'),
    'sender.js': toJavaScript(printed('export function createCursorSender')),
  })
  const { createCursorSender } = await import(join(folder, 'sender.js'))
  const flags = ['--auth', 'jwt', '--quorum', '2', '--config', join(folder, 'carillon.toml')]
  const cluster = await TestProcesses.launch(3, flags, [], secrets)
  t.teardown(() => cluster.stop())
  const latencies = histogram()

  const addUser = async (index: number): Promise<void> => {
    const sub = `user-${index}`
    const channel = `board:${Math.floor(index / boardSize)}:cursors`
    const token = await signToken({ sub, subscribe: [channel], publish: [channel], sender: true }, jwtSecret)
    const bus = connect({ servers: [cluster.urls[index % 3] ?? ''], token, discover: false })
    t.teardown(() => bus.close())
    await bus.subscribe(channel, ({ message }) => message && record(latencies, performance.now() - message['x'])).ready
    const timer = setInterval(createCursorSender(bus, channel), 40, position)
    t.teardown(() => clearInterval(timer))
  }

  /** Measures the present load, reports it, and returns true if it holds. */
  const measure = async (users: number): Promise<boolean> => {
    const readNodesCpuNs = (): number => cluster.nodes.reduce((sum, { pid }) => sum + readCpuNs(pid), 0)
    await sleep(warmupMs)
    latencies.reset()
    const startNs = readNodesCpuNs()
    const startMs = performance.now()
    await sleep(durationMs)
    const cpuSeconds = (readNodesCpuNs() - startNs) / 1e9
    const seconds = (performance.now() - startMs) / 1000

    const deliveries = latencies.totalCount
    const share = deliveries / seconds / (users * positionsPerSecond * boardSize)
    const latencyMs = (percentile: number): number => Math.round(latencies.getValueAtPercentile(percentile) / 1000)
    const holds = share >= goal.share && latencyMs(99) <= goal.p99Ms
    const figures = [
      `${(deliveries / seconds).toFixed(0)} deliveries a second (${(100 * share).toFixed(0)}%)`,
      `p50 ${latencyMs(50)} ms, p99 ${latencyMs(99)} ms`,
      `nodes ${(cpuSeconds / seconds).toFixed(2)} cores`,
      `${((1e6 * cpuSeconds * boardSize) / deliveries).toFixed(0)} µs a position`,
      `${((1e6 * cpuSeconds) / deliveries).toFixed(1)} µs a delivery`,
    ]
    t.comment(`${users} users ${holds ? 'hold' : 'fail'}: ${figures.join(', ')}`)
    return holds
  }
  return { addUser, measure }
}

for (const boardSize of boardSizes) {
  test(`boards of ${boardSize} users, on Node.js ${process.version}`, async (t) => {
    const { addUser, measure } = await startBoards(t, boardSize)
    let users = 0
    while (users < usersMax) {
      // The users start at different moments. Positions that arrive together would be cheaper to replicate.
      for (let i = 0; i < usersPerStep; i++) await Promise.all([addUser(users++), sleep(7)])
      // A step gets a second chance, because one pause of the machine can spoil its latency.
      const holds = (await measure(users)) || (await measure(users))
      if (!holds) break
    }
    t.pass('measured')
  })
}
