import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Status } from '../src/core/protocol.js'
import { type Counts, Generators, reportMs } from './generators.js'
import { histogram, type Times, timesOf, unpack } from './histogram.js'
import { credentialsOf } from './http-client.js'
import type { Faults } from './message.js'
import type { Amounts, Plan } from './plan.js'

export const sum = (values: readonly number[]): number => values.reduce((all, each) => all + each, 0)

/** The measured servers. */
export interface Target {
  readonly urls: readonly string[]
  /** Process ids of the nodes, if this command started them. */
  readonly pids: readonly number[]
}

/** Resources that the nodes have used so far. */
interface Usage {
  /** By node, with its workers. Undefined if the usage of one is unknown, as for nodes on other machines. */
  readonly processes: readonly ProcessUsage[] | undefined
  /** Bytes sent between the nodes. Undefined if the cluster has other nodes or one does not report them. */
  readonly peerBytes: number | undefined
  /** Open connections of each node. Undefined if one does not report them. */
  readonly clients: readonly number[] | undefined
}

interface ProcessUsage {
  readonly cpuMs: number
  readonly memoryMiB: number
}

/** Unit of the times in /proc/PID/stat on Linux. */
const ticksPerSecond = 100

/** Includes the children of the process, such as workers. Throws on systems other than Linux. */
const usageOfProcess = (pid: number): ProcessUsage => {
  // Skip the process name, which may contain spaces and brackets.
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .replace(/^.*\)\s/s, '')
    .split(' ')
  const resident = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]
  const ticks = Number(fields[11]) + Number(fields[12])
  // Some kernels lack this list.
  const list = `/proc/${pid}/task/${pid}/children`
  const children = (existsSync(list) && readFileSync(list, 'utf8').match(/\d+/g)) || []
  const others = children.map(Number).map(usageOfProcess)
  return {
    cpuMs: (ticks / ticksPerSecond) * 1000 + sum(others.map(({ cpuMs }) => cpuMs)),
    memoryMiB: Number(resident) / 1024 + sum(others.map(({ memoryMiB }) => memoryMiB)),
  }
}

const statusOf = async (url: string): Promise<Status> =>
  (await (await fetch(`${url}/cluster`, { headers: credentialsOf() })).json()) as Status

const trafficOf = async (urls: readonly string[]): Promise<Omit<Usage, 'processes'>> => {
  try {
    const statuses = await Promise.all(urls.map(statusOf))
    const counted = (name: string): number[] => statuses.map(({ counters }) => counters[name] ?? Number.NaN)
    const members = statuses.filter(({ observer }) => !observer).length
    const isWhole = statuses.every(({ view }) => view.members.length === members)
    // The request for the status has a connection, too.
    const clients = counted('http_connections').map((count) => count - 1)
    return { clients, peerBytes: isWhole ? sum(counted('peer_bytes_sent')) : undefined }
  } catch {
    return { clients: undefined, peerBytes: undefined }
  }
}

const processesOf = (pids: readonly number[]): Usage['processes'] => {
  try {
    return pids.length > 0 ? pids.map(usageOfProcess) : undefined
  } catch {
    return undefined
  }
}

/** Returns the CPU time of these processes and their children, or undefined if it is unknown. */
export const cpuMsOf = (pids: readonly number[]): number | undefined =>
  processesOf(pids)?.reduce((all, { cpuMs }) => all + cpuMs, 0)

const usageOf = async ({ urls, pids }: Target): Promise<Usage> => ({
  ...(await trafficOf(urls)),
  processes: processesOf(pids),
})

/** Results of one interval. */
export interface Moment {
  readonly seconds: number
  /** Messages per second. */
  readonly published: number
  readonly delivered: number
  readonly times: Times | undefined
  /** CPU time of all nodes in microseconds per delivery, or per publish without subscribers. */
  readonly cpuPerMessage: number | undefined
}

export interface Result extends Amounts, Omit<Moment, 'times'> {
  readonly nodes: number
  /** Time from the planned sending until delivery. For `catch-up` and `connect`, the duration of one request. */
  readonly delivery: Times | undefined
  /** Time from the planned sending until the acknowledgement. */
  readonly publish: Times | undefined
  /** Like `cpuPerMessage`, for each node. */
  readonly cpuByNode: readonly number[] | undefined
  /** Bytes sent between nodes per message and receiving node. */
  readonly wireBytes: number | undefined
  readonly memoryMiB: number | undefined
  /** Open connections of each node at the end. */
  readonly clients: readonly number[] | undefined
  readonly faults: Faults
  /** Load of the busiest generator, from 0 to 1. Near 1, the generator limits the result. */
  readonly generatorBusy: number
  readonly moments: readonly Moment[]
}

/** Adds up the counts of the generators. */
class Tally {
  published = 0
  delivered = 0
  busy = 0
  readonly delivery = histogram()
  readonly publish = histogram()

  add(counts: Counts): void {
    this.published += counts.published
    this.delivered += counts.delivered
    this.busy = Math.max(this.busy, counts.busy)
    this.delivery.add(unpack(counts.delivery))
    this.publish.add(unpack(counts.publish))
  }
}

/** Timers fire slightly late, so the last interval is shorter. */
const intervalShare = 0.8

/** Runs one workload. */
export const run = async (
  plan: Plan,
  target: Target,
  onMoment: (moment: Moment) => void,
  signal: AbortSignal,
): Promise<Result> => {
  const { amounts, jobs, warmup, duration } = plan
  let tallies: readonly Tally[] = []
  const generators = new Generators(jobs, (counts) => {
    for (const tally of tallies) tally.add(counts)
  })
  signal.addEventListener('abort', () => generators.end(), { once: true })
  try {
    await generators.prepare(jobs)
    generators.run()
    await sleep(warmup * 1000)
    const before = await usageOf(target)
    const total = new Tally()
    const moments: Moment[] = []
    const start = performance.now()
    const end = start + duration * 1000
    let last = start
    let lastCpuMs = cpuMsOf(target.pids)
    // In a shorter interval, a generator may have reported nothing.
    while (end - last > reportMs * intervalShare) {
      const interval = new Tally()
      tallies = [total, interval]
      await sleep(Math.min(reportMs, end - last))
      const now = performance.now()
      const cpuMs = cpuMsOf(target.pids)
      const { published, delivered, delivery, publish } = interval
      const messages = delivered || published
      const moment = {
        seconds: (now - start) / 1000,
        published: (published * 1000) / (now - last),
        delivered: (delivered * 1000) / (now - last),
        times: timesOf(amounts.subscribers > 0 ? delivery : publish),
        cpuPerMessage:
          messages === 0 || cpuMs === undefined || lastCpuMs === undefined
            ? undefined
            : ((cpuMs - lastCpuMs) * 1000) / messages,
      }
      moments.push(moment)
      onMoment(moment)
      last = now
      lastCpuMs = cpuMs
    }
    tallies = []
    const seconds = (last - start) / 1000
    const nodes = target.urls.length
    return {
      ...amounts,
      nodes,
      seconds,
      published: total.published / seconds,
      delivered: total.delivered / seconds,
      delivery: timesOf(total.delivery),
      publish: timesOf(total.publish),
      generatorBusy: total.busy,
      moments,
      ...costOf(before, await usageOf(target), total, nodes),
      faults: await generators.finish(),
    }
  } finally {
    generators.end()
  }
}

type Cost = Pick<Result, 'cpuPerMessage' | 'cpuByNode' | 'wireBytes' | 'memoryMiB' | 'clients'>

const costOf = (before: Usage, after: Usage, { delivered, published }: Tally, nodes: number): Cost => {
  const messages = delivered || published
  const cpuByNode =
    messages === 0
      ? undefined
      : after.processes?.map(({ cpuMs }, i) => ((cpuMs - (before.processes?.[i]?.cpuMs ?? 0)) * 1000) / messages)
  const sent = nodes < 2 || published === 0 ? Number.NaN : (after.peerBytes ?? Number.NaN) - (before.peerBytes ?? 0)
  return {
    clients: after.clients,
    cpuByNode,
    cpuPerMessage: cpuByNode && sum(cpuByNode),
    wireBytes: Number.isNaN(sent) ? undefined : sent / published / (nodes - 1),
    memoryMiB: after.processes && sum(after.processes.map(({ memoryMiB }) => memoryMiB)),
  }
}
