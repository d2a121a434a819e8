// Measures what live cursors cost three nodes. docs/guides/live-cursors.md quotes the results, from Node.js 26.
//
// Every user has a token and a client of its own, and moves without a pause through the sender that the guide prints.
// All users run in this process, on the same machine as the nodes. So the latency includes their own delays, and the
// capacity is derived from the CPU time of the nodes, which a busy machine changes much less.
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

const loads = [
  { boardSize: 2, users: 120 },
  { boardSize: 5, users: 120 },
  { boardSize: 20, users: 120 },
  { boardSize: 50, users: 100 },
]
const warmupMs = 15_000
const durationMs = 20_000
/** What the guide's sender publishes for a pointer that never rests. */
const positionsPerSecond = 10
/** The share of its core that each node may use at the derived capacity. The rest is for a failover. */
const coreShare = 0.5

const readCpuNs = (pid: number): number =>
  readdirSync(`/proc/${pid}/task`).reduce(
    (sum, task) => sum + Number.parseInt(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8'), 10),
    0,
  )

const measure = async (t: Test, boardSize: number, users: number): Promise<void> => {
  const folder = projectWith(t, {
    'carillon.toml': printed('publish-rate'),
    'sender.js': toJavaScript(printed('export function createCursorSender')),
  })
  const { createCursorSender } = await import(join(folder, 'sender.js'))
  const flags = ['--auth', 'jwt', '--quorum', '2', '--config', join(folder, 'carillon.toml')]
  const cluster = await TestProcesses.launch(3, flags, [], secrets)
  t.teardown(() => cluster.stop())

  const latencies = histogram()
  const counts = { positions: 0, deliveries: 0, gaps: 0 }
  const senders: ((position: object) => void)[] = []
  for (let i = 0; i < users; i++) {
    const sub = `user-${i}`
    const channel = `board:${Math.floor(i / boardSize)}:cursors`
    const token = await signToken({ sub, subscribe: [channel], publish: [channel], sender: true }, jwtSecret)
    const bus = connect({ servers: [cluster.urls[i % 3] ?? ''], token, discover: false })
    t.teardown(() => bus.close())
    await bus.subscribe(channel, (event) => {
      if (event.type === 'gap') {
        counts.gaps++
        return
      }
      counts.deliveries++
      if (event.sender === sub) counts.positions++
      record(latencies, performance.now() - event.message['x'])
    }).ready
    senders.push(createCursorSender(bus, channel))
  }

  // The coordinate is a getter, so that it holds the time at which the position is published. The users start at
  // different moments, because positions that arrive together would be replicated together, which is cheaper.
  const position = {
    get x() {
      return Math.round(performance.now())
    },
    y: 480,
  }
  for (const send of senders) {
    const timer = setInterval(send, 40, position)
    t.teardown(() => clearInterval(timer))
    await sleep(7)
  }
  await sleep(warmupMs)

  const readNodesCpuNs = (): number => cluster.nodes.reduce((sum, { pid }) => sum + readCpuNs(pid), 0)
  latencies.reset()
  Object.assign(counts, { positions: 0, deliveries: 0, gaps: 0 })
  const startNs = readNodesCpuNs()
  const startMs = performance.now()
  await sleep(durationMs)
  const cpuSeconds = (readNodesCpuNs() - startNs) / 1e9
  const seconds = (performance.now() - startMs) / 1000

  const { positions, deliveries, gaps } = counts
  const cpuPerUser = (cpuSeconds / positions) * positionsPerSecond
  const latency = (percentile: number): string => (latencies.getValueAtPercentile(percentile) / 1000).toFixed(0)
  t.comment(
    `${(positions / seconds).toFixed(0)} positions and ${(deliveries / seconds).toFixed(0)} deliveries a second`,
  )
  t.comment(`latency: p50 ${latency(50)} ms, p99 ${latency(99)} ms`)
  t.comment(`CPU of all nodes: ${(cpuSeconds / seconds).toFixed(2)} cores`)
  t.comment(`CPU time: ${((1e6 * cpuSeconds) / positions).toFixed(0)} µs a position`)
  t.comment(`CPU time: ${((1e6 * cpuSeconds) / deliveries).toFixed(1)} µs a delivery`)
  t.comment(`moving users with ${coreShare} cores for each node: ${((3 * coreShare) / cpuPerUser).toFixed(0)}`)
  t.equal(gaps, 0, 'no user has received a gap')
}

for (const { boardSize, users } of loads)
  test(`${users} users on boards of ${boardSize}, on Node.js ${process.version}`, (t) => measure(t, boardSize, users))
