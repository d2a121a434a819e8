import { setTimeout as sleep } from 'node:timers/promises'
import { histogram, type Times, timesOf, unpack } from './histogram.js'
import type { Amounts, Plan } from './plan.js'
import type { Faults } from './sequence-check.js'
import { cpuMsOf, sum, type Target, type Usage, usageOf } from './usage.js'
import { type Counts, tellEveryMs } from './worker-messages.js'
import { Workers } from './workers.js'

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
  /** Time from the planned sending until delivery. For `catch-up`, the duration of one request. */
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
  /** Load of the busiest worker, from 0 to 1. Near 1, the worker limits the result. */
  readonly workerBusy: number
  readonly moments: readonly Moment[]
}

/** Adds up the counts of the workers. */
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
  const workers = new Workers(jobs, (counts) => {
    for (const tally of tallies) tally.add(counts)
  })
  signal.addEventListener('abort', () => workers.end(), { once: true })
  try {
    await workers.prepare(jobs)
    workers.run()
    await sleep(warmup * 1000)
    const before = await usageOf(target)
    const total = new Tally()
    const moments: Moment[] = []
    const start = performance.now()
    const end = start + duration * 1000
    let last = start
    let lastCpuMs = cpuMsOf(target.pids)
    // In a shorter interval, a worker may have reported nothing.
    while (end - last > tellEveryMs * intervalShare) {
      const interval = new Tally()
      tallies = [total, interval]
      await sleep(Math.min(tellEveryMs, end - last))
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
      workerBusy: total.busy,
      moments,
      ...costOf(before, await usageOf(target), total, nodes),
      faults: await workers.finish(),
    }
  } finally {
    workers.end()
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
