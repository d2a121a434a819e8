import { type ChildProcess, fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { LimitOverrides } from '../../src/config/limits.js'
import type { Status } from '../../src/core/status.js'
import { freePort, host } from '../support/free-port.js'
import { ask } from '../support/request.js'
import { until } from '../support/until.js'
import type { AttackCounts, Order } from './attackers.js'
import { comeFirst, moveMainThread, moveTo, shareOut } from './cores.js'
import { Inspector, type Memory } from './inspector.js'
import { type Latencies, NormalClients, normalClientPairs } from './normal-clients.js'

/** From source in tests, built otherwise. */
export const program = (path: string): string => fileURLToPath(new URL(`${path}.js`, import.meta.url))

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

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
  readonly say: (line: string) => void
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
  /** Memory after the well-behaved clients have gone as well. */
  readonly status: Status
  readonly log: string
}

const extraSecondsMax = 90

interface Setup {
  readonly flags: readonly string[]
  readonly limits: LimitOverrides
}

/** Short limits, so that a soak takes no minutes, and the publish rate of a client. */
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
  limits: { http: { pipelineMax: 32, headerTimeoutMs: 2000, bodyTimeoutMs: 3000, slowMs: 2000, writeTimeoutMs: 2000 } },
}

/** One node as a process with an inspector. */
export class AttackedNode {
  readonly #process: ChildProcess
  inspector!: Inspector
  log = ''

  private constructor(
    readonly port: number,
    readonly peerPort: number,
    readonly adminPort: number,
    { flags, limits }: Setup,
    variables: NodeJS.ProcessEnv,
  ) {
    const own = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:${peerPort}`]
    const args = [
      JSON.stringify(limits),
      '--log-format',
      'json',
      '--admin-listen',
      `${host}:${adminPort}`,
      ...own,
      ...flags,
    ]
    const node = [`--inspect=${host}:0`, program('../support/start-with-limits')]
    const env = { ...process.env, ...variables, CARILLON_SECRET: 'a secret that only the tests know' }
    this.#process = spawn(process.execPath, [...node, ...args], { env, stdio: ['ignore', 'ignore', 'pipe'] })
    this.#process.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.log += text
    })
  }

  /** Pins its main thread to this core, if one is given. */
  static async launch(setup: Setup, env: NodeJS.ProcessEnv, core?: string): Promise<AttackedNode> {
    const node = new AttackedNode(await freePort(), await freePort(), await freePort(), setup, env)
    try {
      const url = await until('the inspector', () => /ws:\/\/\S+/.exec(node.log)?.[0])
      node.inspector = await Inspector.attach(url)
      const isReady = async (): Promise<boolean> => (await node.status().catch(() => undefined))?.ready === true
      await until('it is ready', isReady)
    } catch (error) {
      await node.kill()
      throw new Error(`the node did not start:\n${node.log}`, { cause: error })
    }
    // New threads inherit the core of their parent, so the main thread is pinned last.
    if (core !== undefined && node.#process.pid !== undefined) moveMainThread(core, node.#process.pid)
    return node
  }

  async status(): Promise<Status> {
    return JSON.parse((await ask(`http://${host}:${this.adminPort}`, 'GET', '/cluster', undefined)).text)
  }

  async kill(): Promise<void> {
    this.inspector?.close()
    if (this.#process.exitCode !== null || this.#process.signalCode !== null) return
    this.#process.kill('SIGKILL')
    await once(this.#process, 'exit')
  }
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
  await until('all is given back', isSettled).catch(async () => {
    throw new Error(`after three minutes, the node still holds ${JSON.stringify(await left())}`)
  })
}

/** Buffers are freed some time after their last use. So a reading above the last one is repeated for a while. */
const memoryOf = async (node: AttackedNode, last: Memory | undefined): Promise<Memory> => {
  for (let triesLeft = 15; ; triesLeft--) {
    const memory = await node.inspector.memory()
    if (!last || triesLeft === 0 || bytesInUse(memory) <= 1.05 * bytesInUse(last)) return memory
    await pause(1000)
  }
}

export const bytesInUse = ({ heapUsed, external }: Memory): number => heapUsed + external

const tell = ({ heapUsed, external, rss }: Memory): string =>
  [heapUsed, external, rss].map((bytes) => (bytes / 2 ** 20).toFixed(1)).join(' / ')

/** Runs a node under attack. Returns the experience of the well-behaved clients. */
export const soak = async (plan: Plan): Promise<Outcome> => {
  const cores = plan.isAlone ? shareOut() : undefined
  plan.say(
    cores
      ? `the node's main thread has core ${cores.node}, all others have ${cores.others}`
      : 'cores are not shared out',
  )
  // Node and attackers are children of this process, so they inherit its cores.
  if (cores) moveTo(cores.others)
  const node = await AttackedNode.launch(shortLimits, {}, cores?.node)
  const attackers = fork(program('./attackers'), plan.isAlone ? ['yield'] : [])
  if (cores && !comeFirst()) plan.say('helper threads of the node can delay the measuring clients')
  let clients: NormalClients | undefined
  try {
    clients = await NormalClients.start(node.port)
    return await drive(node, attackers, clients, plan)
  } finally {
    // Open clients would connect again for ever, and keep this process alive.
    clients?.close()
    attackers.kill('SIGKILL')
    await node.kill()
  }
}

const drive = async (
  node: AttackedNode,
  attackers: ChildProcess,
  clients: NormalClients,
  plan: Plan,
): Promise<Outcome> => {
  const { quietSeconds, attackSeconds, polls, say } = plan
  const { port, peerPort } = node
  const stretches: Stretch[] = []
  await pause(1000)
  const { http_connections: connections = 0 } = (await node.status()).counters
  for (let i = 0; i < plan.stretches; i++) {
    clients.takeLatencies()
    await pause(quietSeconds * 1000)
    const before = clients.takeLatencies()
    order(attackers, { type: 'begin', isFloodOnly: plan.isFloodOnly === true, target: { port, peerPort }, polls })
    await pause(attackSeconds * 1000)
    const attacked = clients.takeLatencies()
    const isEnough = async (): Promise<boolean> =>
      plan.isEnough?.(await countsAfter(attackers, 'report'), await node.status()) ?? true
    for (let seconds = 0; seconds < extraSecondsMax && !(await isEnough()); seconds++) await pause(1000)
    const counts = await countsAfter(attackers, 'stop')
    await settled(node, connections)
    const memory = await memoryOf(node, stretches.at(-1)?.memory)
    // Reading the memory stops the node for a moment. That must not count as quiet time.
    await pause(1000)
    say(`stretch ${i + 1}: heap / buffers / rss ${tell(memory)} MiB`)
    stretches.push({ quiet: before, attacked, counts, memory })
  }
  await clients.stopPublishing()
  await until('all is read', () => clients.hasReadAll).catch(() => {})
  const { faults } = clients
  clients.close()
  await settled(node, 0)
  return { stretches, faults, status: await node.status(), log: node.log }
}

/** The value below which this share of the samples stays. */
export const quantile = (list: readonly number[], share: number): number =>
  list.toSorted((a, b) => a - b)[Math.min(list.length - 1, Math.floor(list.length * share))] ?? Number.NaN
