// Runs one node under all attacks of `assault.ts`, and records what its normal clients experience.
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import type { Status } from '../../src/core/status.js'
import type { LimitOverrides } from '../../src/server/config/limits.js'
import { Inspector, inspectOption, type Memory } from '../support/inspector.js'
import { limitsEnv } from '../support/limits.js'
import { startProcess, type TestProcess } from '../support/node-processes.js'
import { secret } from '../support/test-nodes.js'
import { until } from '../support/until.js'
import type { AttackCounts, Order } from './attackers.js'
import { comeFirst, moveMainThread, moveTo, shareOut } from './cores.js'
import { type Latencies, NormalClients, normalClientPairs } from './normal-clients.js'

export interface Plan {
  /** The seconds of each stretch: quiet, then under attack. The first one is a warm-up. */
  readonly stretches: number
  readonly quietSeconds: number
  readonly attackSeconds: number
  /** An attack goes on until this is true. A slow machine needs more time to reach all limits. */
  readonly isEnough?: (counts: AttackCounts, status: Status) => boolean
  /** The number of polls that wait together and are abandoned together. */
  readonly polls: number
  /** Leaves out the attacks with costly requests. */
  readonly isFloodOnly?: boolean
  /** Assigns cores (see `cores.ts`). Only useful when nothing else runs: attackers would starve beside other tests. */
  readonly isAlone: boolean
}

export interface Stretch {
  readonly quiet: Latencies
  readonly attacked: Latencies
  readonly counts: AttackCounts
  /** Memory after the attack. */
  readonly memory: Memory
}

export interface Outcome {
  readonly stretches: readonly Stretch[]
  /** Lost, repeated and reordered messages, gaps and errors of the normal clients. */
  readonly faults: NormalClients['faults']
  /** The status after the well-behaved clients have gone as well. */
  readonly status: Status
  readonly log: string
}

const maxExtraSeconds = 90

interface Setup {
  readonly flags: readonly string[]
  readonly limits: LimitOverrides
  readonly env?: NodeJS.ProcessEnv
}

/** Short limits, so that the attacks reach them within seconds, and a publish rate for each client. */
const shortLimits: Setup = {
  flags: [
    '--cluster=test',
    '--publish-rate=100',
    '--publish-burst=500',
    '--retention-seconds=10',
    '--retention-count=150',
    '--retention-bytes=64MiB',
    '--max-channels=300',
  ],
  limits: { http: { maxPipeline: 32, headerTimeoutMs: 2000, bodyTimeoutMs: 3000, slowMs: 2000, writeTimeoutMs: 2000 } },
}

/** One node as a process, with an inspector. */
export interface AttackedNode {
  readonly process: TestProcess
  readonly inspector: Inspector
  status(): Promise<Status>
}

export const startAttackedNode = async (t: Test, { flags, limits, env }: Setup): Promise<AttackedNode> => {
  const own = { CARILLON_SECRET: secret, NODE_OPTIONS: `${env?.['NODE_OPTIONS'] ?? ''} ${inspectOption}` }
  const node = await startProcess(t, flags, { ...env, ...own, ...limitsEnv(limits) })
  const inspector = await Inspector.attach(t, node)
  await until('the node is ready', () => node.joined(1))
  return { process: node, inspector, status: () => until('the node reports its status', () => node.status()) }
}

/** Starts the process of `attackers.ts`, which then waits for orders. */
export const startAttackers = (t: Test, args: readonly string[] = []): ChildProcess => {
  const attackers = fork(new URL('./attackers.js', import.meta.url), args)
  t.teardown(() => void attackers.kill('SIGKILL'))
  return attackers
}

export const order = (attackers: ChildProcess, what: Order): void => {
  attackers.send(what)
}

export const countsAfter = async (attackers: ChildProcess, type: 'report' | 'stop'): Promise<AttackCounts> => {
  const counts = once(attackers, 'message')
  order(attackers, { type })
  return (await counts)[0]
}

/** Waits until the node holds nothing for attackers, and their messages have expired. */
const settled = async (node: AttackedNode, connections: number): Promise<void> => {
  const left = async (): Promise<object> => {
    const { gauges, counters } = await node.status()
    return { connections: counters.http_connections, publishing: gauges.publishing, channels: gauges.channels }
  }
  const isSettled = async (): Promise<boolean> => {
    const { gauges, counters } = await node.status()
    const isGone = counters.http_connections === connections && gauges.publishing === 0
    return isGone && Number(gauges.channels) <= normalClientPairs
  }
  await until('the node has released everything', isSettled).catch(async () => {
    throw new Error(`the node still holds ${JSON.stringify(await left())}`)
  })
}

/** Buffers are freed some time after their last use. So a reading above the last one is repeated for a while. */
const memoryOf = async (node: AttackedNode, last: Memory | undefined): Promise<Memory> => {
  for (let triesLeft = 15; ; triesLeft--) {
    const memory = await node.inspector.memory()
    if (!last || triesLeft === 0 || bytesInUse(memory) <= 1.05 * bytesInUse(last)) return memory
    await sleep(1000)
  }
}

export const bytesInUse = ({ heapUsed, external }: Memory): number => heapUsed + external

const tell = ({ heapUsed, external, rss }: Memory): string =>
  [heapUsed, external, rss].map((bytes) => (bytes / 2 ** 20).toFixed(1)).join(' / ')

/** Runs a node under attack. Returns the experience of the well-behaved clients. */
export const attackNode = async (t: Test, plan: Plan): Promise<Outcome> => {
  const cores = plan.isAlone ? shareOut() : undefined
  if (cores) t.comment(`the node's main thread has core ${cores.node}, all others have ${cores.others}`)
  // Node and attackers are children of this process, so they inherit its cores.
  if (cores) moveTo(cores.others)
  const node = await startAttackedNode(t, shortLimits)
  await node.inspector.decodeSourceMaps()
  // New threads inherit the core of their parent, so the main thread is pinned last.
  if (cores) moveMainThread(cores.node, node.process.pid)
  const attackers = startAttackers(t, plan.isAlone ? ['yield'] : [])
  if (cores && !comeFirst()) t.comment('helper threads of the node can delay the measuring clients')
  const clients = await NormalClients.start(node.process.port)
  // Open clients would reconnect forever, and keep this process alive.
  t.teardown(() => clients.close())
  return await drive(t, node, attackers, clients, plan)
}

const drive = async (
  t: Test,
  node: AttackedNode,
  attackers: ChildProcess,
  clients: NormalClients,
  plan: Plan,
): Promise<Outcome> => {
  const { quietSeconds, attackSeconds, polls } = plan
  const { port, peerPort } = node.process
  const stretches: Stretch[] = []
  await sleep(1000)
  const { http_connections: connections = 0 } = (await node.status()).counters
  for (let i = 0; i < plan.stretches; i++) {
    clients.takeLatencies()
    await sleep(quietSeconds * 1000)
    const before = clients.takeLatencies()
    order(attackers, { type: 'begin', isFloodOnly: plan.isFloodOnly === true, target: { port, peerPort }, polls })
    await sleep(attackSeconds * 1000)
    const attacked = clients.takeLatencies()
    const isEnough = async (): Promise<boolean> =>
      plan.isEnough?.(await countsAfter(attackers, 'report'), await node.status()) ?? true
    for (let seconds = 0; seconds < maxExtraSeconds && !(await isEnough()); seconds++) await sleep(1000)
    const counts = await countsAfter(attackers, 'stop')
    await settled(node, connections)
    const memory = await memoryOf(node, stretches.at(-1)?.memory)
    // Reading the memory stops the node for a moment. That must not count as quiet time.
    await sleep(1000)
    t.comment(`stretch ${i + 1}: heap / buffers / rss ${tell(memory)} MiB`)
    stretches.push({ quiet: before, attacked, counts, memory })
  }
  await clients.stopPublishing()
  // Messages that never arrive count as lost in `faults`.
  await until('all messages have arrived', () => clients.hasReadAll).catch(() => {})
  const { faults } = clients
  clients.close()
  await settled(node, 0)
  return { stretches, faults, status: await node.status(), log: node.process.said }
}

/** The value below which this share of the samples stays. */
export const quantile = (list: readonly number[], share: number): number =>
  list.toSorted((a, b) => a - b)[Math.min(list.length - 1, Math.floor(list.length * share))] ?? Number.NaN
