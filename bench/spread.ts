import { setTimeout as sleep } from 'node:timers/promises'
import { clientFor } from '../src/cli/client.js'
import { Failure } from '../src/cli/failure.js'
import { print, say } from '../src/cli/terminal.js'
import type { Client, TransportName } from '../src/client/index.js'
import { LocalCluster } from '../src/node/local-cluster.js'
import { ClientCrowd } from './client-crowd.js'
import { about } from './report.js'
import { type Row, type Sample, Samples, spreadTable, unevennessOf } from './samples.js'
import { machine } from './workload/machine.js'
import { type Faults, keyOf } from './workload/sequence-check.js'

export interface SpreadFlags {
  /** Only the first number is used. */
  readonly nodes: readonly number[]
  readonly subscribers: number
  readonly transport: TransportName
  /** Longest time to watch after the last restart, in seconds. */
  readonly duration: number
  /** Messages per second. */
  readonly rate: number
  readonly database: string
  readonly json: boolean
}

/** Defaults of this benchmark. */
const usual = { nodes: [3], subscribers: 3000, duration: 120, rate: 0.5 }

const sampleMs = 250
const settleMs = 10_000
const finishMs = 30_000
/** Watching ends when the clients are distributed at least this evenly. */
const evenShare = 1.15

/** Publishes numbered messages, so that subscribers notice missing ones. */
class Counter {
  errors = 0
  last = 0
  readonly #timer: NodeJS.Timeout
  readonly #publishing = new Set<Promise<unknown>>()

  constructor(
    readonly client: Client,
    readonly channel: string,
    rate: number,
  ) {
    this.#timer = setInterval(() => this.#publish(), 1000 / rate)
  }

  async end(): Promise<void> {
    clearInterval(this.#timer)
    this.#publish()
    await Promise.all(this.#publishing)
  }

  #publish(): void {
    const publishing = this.client
      .publish(this.channel, { n: ++this.last })
      .catch(() => {
        this.errors++
      })
      .finally(() => this.#publishing.delete(publishing))
    this.#publishing.add(publishing)
  }
}

/** Restarts all nodes one by one and watches until the clients are distributed evenly, or until the time limit. */
const watch = async (crowd: ClientCrowd, nodes: LocalCluster, { duration }: SpreadFlags): Promise<Samples> => {
  const take = (): Sample => ({ atMs: performance.now(), connects: crowd.connects, ...crowd.at(nodes.urls) })
  const samples = new Samples(take)
  const timer = setInterval(() => samples.take(), sampleMs)
  try {
    samples.phase('before')
    await sleep(Math.min(settleMs, duration * 1000))
    for (const node of nodes.nodes) {
      samples.phase(`${node.name} restarts`)
      await node.kill('SIGTERM')
      await node.start()
      await nodes.formed()
    }
    const end = performance.now() + duration * 1000
    // Timers may fire slightly early.
    const isOver = (): boolean => end - performance.now() < sampleMs
    for (let second = 0; !isOver() && (second < 10 || unevennessOf(samples.take()) > evenShare); second += 10) {
      samples.phase(`${second} to ${second + 10} s after`)
      await sleep(Math.min(10_000, end - performance.now()))
    }
    samples.end()
    return samples
  } finally {
    clearInterval(timer)
  }
}

const finish = async (crowd: ClientCrowd, counter: Counter): Promise<Faults> => {
  await counter.end()
  const key = keyOf({ publisher: 0, channel: 0 })
  const end = performance.now() + finishMs
  while (crowd.missing(counter.last, key) > 0 && performance.now() < end) await sleep(sampleMs)
  const { faults } = crowd
  return {
    ...faults,
    lost: faults.lost + crowd.missing(counter.last, key),
    errors: faults.errors + counter.errors,
  }
}

const show = async (rows: readonly Row[], losses: Faults, flags: SpreadFlags): Promise<void> => {
  const on = machine()
  const { subscribers, transport } = flags
  const [nodes = 1] = flags.nodes
  if (flags.json) {
    await print(JSON.stringify({ machine: on, nodes, subscribers, transport, rows, losses }))
    return
  }
  const words = Object.entries(losses).map(([name, count]) => `${count} ${name}`)
  const head = `${subscribers} clients, ${transport}, ${nodes} nodes restarted one after the other`
  await print([about(on), head, '', ...spreadTable(rows), '', words.join(', ')].join('\n'))
}

/**
 * Measures how evenly clients are distributed before, during and after a rolling restart. Fails if a client lost
 * messages.
 */
export const spread = async (given: SpreadFlags, isAsked: (flag: string) => boolean): Promise<void> => {
  const asked = Object.entries(given).filter(([name, value]) => value !== undefined && isAsked(name))
  const flags: SpreadFlags = { ...given, ...usual, ...Object.fromEntries(asked) }
  if (!['poll', 'sse', 'ws'].includes(flags.transport))
    throw new Failure(2, 'with --spread the transport is poll, sse or ws')
  const { database, transport, subscribers: count, rate } = flags
  const nodes = await LocalCluster.start(flags.nodes[0] ?? 1)
  const kill = (): void => {
    nodes.kill()
    process.exit(130)
  }
  process.once('SIGINT', kill)
  const servers = nodes.urls
  const channel = `spread-${process.pid}`
  const publisher = clientFor({ servers, database })
  let crowd: ClientCrowd | undefined
  try {
    say(`carillon: ${count} clients come`)
    crowd = await ClientCrowd.connect({ servers, database, channel, count, transport })
    const counter = new Counter(publisher, channel, rate)
    const samples = await watch(crowd, nodes, flags)
    const losses = await finish(crowd, counter)
    await show(samples.rows, losses, flags)
    if (Object.values(losses).some((each) => each > 0)) throw new Failure(1, 'not every client got every message once')
  } finally {
    process.removeListener('SIGINT', kill)
    await Promise.all([crowd?.close(), publisher.close()])
    await nodes.stop()
  }
}
