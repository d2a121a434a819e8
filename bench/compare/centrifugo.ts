// `npm run compare -- centrifugo` and `fleet`: measure three nodes of Carillon and three of Centrifugo under the same
// loads. Each scenario gets a new cluster, and one cluster runs at a time. All users run in this process.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { missing } from '../../src/shared/missing.js'
import { positionsPerDevice, roomSize, upTo, workloads } from '../plan.js'
import {
  type Cluster,
  type RegionMap,
  startCarillon,
  startCentrifugo,
  type TimedMessage,
  type User,
} from './clusters.js'
import { type Figures, readCpuMs, readMemoryMiB, type Seconds } from './processes.js'

/** Measures a cluster, and returns the figures by their labels. */
export type Scenario = (crowd: Crowd, seconds: Seconds) => Promise<Record<string, number>>

/** The number of users who connect at the same moment. */
const wave = 100
/** How long a step waits for its last messages. Later ones count as lost. */
const drainMs = 5000

/** The users of one cluster, who are spread evenly over its nodes. */
export class Crowd {
  readonly users: User[] = []
  readonly maps: RegionMap[] = []
  #latenciesMs: number[] = []
  #stepStartMs = 0

  constructor(readonly cluster: Cluster) {}

  readonly #receive = ({ dueMs }: TimedMessage): void => {
    if (dueMs >= this.#stepStartMs) this.#latenciesMs.push(performance.now() - dueMs)
  }

  /** Connects more users, until there are `count`. */
  grow(count: number, chooseChannel: (user: number) => string): Promise<void> {
    return this.#fill(count, (id) => this.cluster.join(id % 3, chooseChannel(id), this.#receive))
  }

  /** Connects more devices, until there are `count`. They are spread evenly over the regions, which have one map each. */
  async growFleet(count: number): Promise<void> {
    const { maps, cluster } = this
    while (maps.length < workloads.fleet.subscribers)
      maps.push(await cluster.openMap(maps.length % 3, maps.length, this.#receive))
    await this.#fill(count, (id) => (maps[id % maps.length] ?? missing()).addDevice(id % 3, id))
  }

  async #fill(count: number, connect: (id: number) => Promise<User>): Promise<void> {
    while (this.users.length < count) {
      const ids = upTo(Math.min(wave, count - this.users.length)).map((i) => this.users.length + i)
      this.users.push(...(await Promise.all(ids.map(connect))))
    }
  }

  /**
   * Sends `rate` messages a second, in groups of `burst`. Each must reach `recipients` users. A latency counts from the
   * time at which the message was due, and is infinite for a lost message.
   */
  async measure(load: Load, seconds: number): Promise<Step> {
    const { rate, burst = 1, recipients, send } = load
    const count = Math.ceil(rate * seconds)
    const cpuBeforeMs = readCpuMs(this.cluster.pids)
    this.#latenciesMs = []
    this.#stepStartMs = performance.now()
    for (let n = 0; n < count; n++) {
      const dueMs = this.#stepStartMs + ((n - (n % burst)) * 1000) / rate
      const waitMs = dueMs - performance.now()
      if (waitMs > 0) await sleep(waitMs)
      // A generator that is behind must still let its users receive.
      else if (n % 1000 === 0) await sleep(0)
      send(n, Math.min(dueMs, performance.now()))
    }

    const deliveries = count * recipients
    const deadlineMs = performance.now() + drainMs
    while (this.#latenciesMs.length < deliveries && performance.now() < deadlineMs) await sleep(10)
    const cpuUs = ((readCpuMs(this.cluster.pids) - cpuBeforeMs) * 1000) / count
    const sorted = Float64Array.from(this.#latenciesMs).sort()
    const percentile = (share: number): number => sorted[Math.floor(deliveries * share)] ?? Number.POSITIVE_INFINITY
    return { cpuUs, p50Ms: percentile(0.5), p99Ms: percentile(0.99), lost: deliveries - sorted.length }
  }
}

interface Load {
  readonly rate: number
  readonly burst?: number
  readonly recipients: number
  /** Sends the message with this number. */
  send(n: number, dueMs: number): void
}

interface Step {
  /** The CPU time of all server processes for each message sent. */
  readonly cpuUs: number
  readonly p50Ms: number
  readonly p99Ms: number
  /** The number of deliveries that did not arrive within `drainMs`. */
  readonly lost: number
}

const labelStep = (name: string, { cpuUs, p50Ms, p99Ms, lost }: Step): Record<string, number> => ({
  [`${name}: CPU µs per message`]: cpuUs,
  [`${name}: latency p50, ms`]: p50Ms,
  [`${name}: latency p99, ms`]: p99Ms,
  [`${name}: lost deliveries`]: lost,
})

/** A backend sends messages of about 200 bytes to 1,000 users, each on a private channel. */
const measureNotifications: Scenario = async (crowd, { warmup, duration }) => {
  const users = 1000
  const text = 'x'.repeat(164)
  await crowd.grow(users, (user) => `user:${user}`)
  // A message enters at any node, whichever node its user has.
  const send: Load['send'] = (n, dueMs) =>
    void crowd.cluster.publish((n >> 1) % 3, `user:${n % users}`, { dueMs, text })
  const steady = { rate: 2000, recipients: 1, send }
  await crowd.measure(steady, warmup)
  return {
    ...labelStep('500 notifications a second', await crowd.measure({ ...steady, rate: 500 }, duration)),
    ...labelStep('2,000 notifications a second', await crowd.measure(steady, duration)),
    ...labelStep('the same in bursts of 1,000', await crowd.measure({ ...steady, burst: 1000 }, duration)),
  }
}

const positionsPerUser = 10
/** The search for a capacity raises the rate by this much, until the p99 latency exceeds `maxP99Ms`. */
const rateStep = 1000
const maxP99Ms = 100
/** The search ends here, because all devices are sockets of this process. */
const maxRate = 30_000

/** Measures the lowest rate, and then searches for the highest. `name` says what is sent. */
const measureCapacity = async (
  name: string,
  measureRate: (rate: number, seconds: number) => Promise<Step>,
  { warmup, duration }: Seconds,
): Promise<Record<string, number>> => {
  // A rate gets a second attempt, so that one pause of the machine does not end the search.
  const isSustained = async (rate: number): Promise<boolean> => {
    const attempt = async () => (await measureRate(rate, duration / 2)).p99Ms <= maxP99Ms
    return (await attempt()) || attempt()
  }

  await measureRate(rateStep, warmup)
  const step = await measureRate(rateStep, duration)
  let capacity = 0
  while (capacity < maxRate && (await isSustained(capacity + rateStep))) capacity += rateStep
  return {
    ...labelStep(`1,000 ${name} a second`, step),
    [`most ${name} a second with p99 up to ${maxP99Ms} ms`]: capacity,
  }
}

/** Users in rooms of ten each send ten positions a second to their room, as with live cursors. */
const measureRooms: Scenario = (crowd, timing) => {
  const measureRate = async (rate: number, seconds: number): Promise<Step> => {
    const users = rate / positionsPerUser
    await crowd.grow(users, (user) => `room:${Math.floor(user / roomSize)}`)
    // The prime keeps the users of one room from sending at the same moment.
    const send: Load['send'] = (n, dueMs) => crowd.users[(n * 7919) % users]?.send({ dueMs, text: '' })
    return crowd.measure({ rate, recipients: roomSize, send }, seconds)
  }
  return measureCapacity('cursor positions', measureRate, timing)
}

/** Devices each send two positions of 13 bytes a second on a channel of their own, which one map follows. */
const measureFleet: Scenario = (crowd, timing) => {
  const measureRate = async (rate: number, seconds: number): Promise<Step> => {
    const devices = rate / positionsPerDevice
    await crowd.growFleet(devices)
    const send: Load['send'] = (n, dueMs) => crowd.users[n % devices]?.send({ dueMs, text: '' })
    return crowd.measure({ rate, recipients: 1, send }, seconds)
  }
  return measureCapacity('device positions', measureRate, timing)
}

/** Separates the fixed cost of an idle cluster from the cost of each connection. */
const measureIdle: Scenario = async (crowd, { warmup, duration }) => {
  const connections = 10_000
  const { pids } = crowd.cluster
  // By default, this covers two of Centrifugo's pings, which come every 25 seconds.
  const idleSeconds = 5 * duration
  const measureCpuMsPerSecond = async (): Promise<number> => {
    await sleep(warmup * 1000)
    const beforeMs = readCpuMs(pids)
    await sleep(idleSeconds * 1000)
    return (readCpuMs(pids) - beforeMs) / idleSeconds
  }

  const emptyCpuMs = await measureCpuMsPerSecond()
  const emptyMiB = readMemoryMiB(pids)
  const beforeMs = readCpuMs(pids)
  await crowd.grow(connections, (user) => `user:${user}`)
  const connectMs = readCpuMs(pids) - beforeMs
  const fullCpuMs = await measureCpuMsPerSecond()
  return {
    'no connections: CPU ms per second': emptyCpuMs,
    'no connections: memory, MiB': emptyMiB,
    'each of 10,000 connections: CPU µs to connect': (connectMs * 1000) / connections,
    'each of 10,000 connections: CPU µs per idle second': ((fullCpuMs - emptyCpuMs) * 1000) / connections,
    'each of 10,000 connections: memory, KiB': ((readMemoryMiB(pids) - emptyMiB) * 1024) / connections,
  }
}

export const runScenario = async (
  start: (folder: string) => Promise<Cluster>,
  scenario: Scenario,
  seconds: Seconds,
) => {
  const folder = mkdtempSync(join(tmpdir(), 'compare-'))
  const crowd = new Crowd(await start(folder))
  try {
    return await scenario(crowd, seconds)
  } finally {
    await Promise.all([...crowd.users, ...crowd.maps].map((client) => client.close()))
    await crowd.cluster.stop()
    rmSync(folder, { recursive: true, force: true })
  }
}

export const scenarios = { centrifugo: [measureNotifications, measureRooms, measureIdle], fleet: [measureFleet] }

export const compareWithCentrifugo = async (name: keyof typeof scenarios, seconds: Seconds): Promise<Figures> => {
  const rows = new Map<string, number[]>()
  for (const scenario of scenarios[name]) {
    const theirs = await runScenario(startCentrifugo, scenario, seconds)
    const ours = await runScenario(startCarillon, scenario, seconds)
    for (const [label, figure] of Object.entries(ours)) rows.set(label, [figure, theirs[label] ?? Number.NaN])
  }
  return { head: ['Three nodes', 'Carillon', 'Centrifugo with Redis'], rows }
}
