import { setTimeout as sleep } from 'node:timers/promises'
import { LocalCluster } from '../../src/node/local-cluster.js'
import type { Row } from '../print-rows.js'
import { fill } from '../workload/fill.js'
import { clock } from '../workload/message.js'
import type { Job } from '../workload/plan.js'
import { Publisher } from '../workload/publisher.js'
import { createSubscriber, type Subscriber } from '../workload/subscriber.js'
import { statusOf } from '../workload/usage.js'
import { settleMs } from './live.js'

const publishers = 8
/** Messages per second of each. It limits how exactly a pause is known. */
const rate = 50

/** Returns the longest pause between two moments that overlaps the time from `from` to `to`, in milliseconds. */
export const longestGap = (moments: readonly number[], from: number, to: number): number => {
  const before = moments.findLast((at) => at <= from) ?? from
  const after = moments.find((at) => at >= to) ?? to
  const within = [before, ...moments.filter((at) => at > from && at < to), after]
  return Math.max(...within.slice(1).map((at, i) => at - (within[i] ?? at)))
}

/** Publishes steadily at one node and reads at another. Records each acknowledgement and delivery. */
class Watch {
  readonly acknowledged: number[] = []
  readonly delivered: number[] = []
  readonly #publishers: readonly Publisher[]
  readonly #subscriber: Subscriber

  constructor(publishUrl: string, readUrl: string) {
    const channels = Array.from({ length: publishers }, (_, i) => i)
    const subscription = { url: readUrl, channels }
    const job: Job = {
      ...{ database: 'main', prefix: `watch-${process.pid}-${Math.round(clock())}-`, size: 200, transport: 'sse' },
      ...{ subscriptions: [subscription], publications: [], retained: 0 },
    }
    this.#subscriber = createSubscriber(job, subscription, () => this.delivered.push(clock()))
    this.#publishers = channels.map((id) => {
      const publication = { id, url: publishUrl, channels: [id], rate }
      const onPublished = (): unknown => this.acknowledged.push(clock())
      return new Publisher({ job, publication, listeners: () => 0, onPublished, onError: () => {} })
    })
  }

  async start(): Promise<void> {
    await this.#subscriber.place()
    for (const each of this.#publishers) each.run()
  }

  /** Lost, repeated and unordered messages, and gaps. */
  get faults(): number {
    const { lost, doubled, disordered, gaps } = this.#subscriber.check.faults
    return lost + doubled + disordered + gaps
  }

  async end(): Promise<void> {
    await Promise.all(this.#publishers.map((each) => each.stop()))
    for (const each of [...this.#publishers, this.#subscriber]) each.close()
  }
}

/** New processes pause by themselves while they compile their code. */
const warmUpMs = 2500

/** Measures several times while clients publish at the first node and read at `readUrl`. Then stops the cluster. */
const watched = async (
  cluster: LocalCluster,
  readUrl: string,
  times: number,
  measure: (watch: Watch) => Promise<Row>,
): Promise<readonly Row[]> => {
  const watch = new Watch(cluster.urls[0] ?? '', readUrl)
  try {
    await watch.start()
    await sleep(warmUpMs)
    const rows: Row[] = []
    while (rows.length < times) rows.push(await measure(watch))
    return rows
  } finally {
    await watch.end()
    await cluster.stop()
  }
}

/** Longer than the promised half second. */
const windowMs = 1500

/** Kills the last node several times. Returns the longest pauses in milliseconds before, after and at its return. */
export const measureKills = async (nodes: number, kills: number): Promise<readonly Row[]> => {
  const cluster = await LocalCluster.start(nodes)
  const readUrl = cluster.urls[nodes > 2 ? 1 : 0] ?? ''
  return watched(cluster, readUrl, kills, async (watch) => {
    await sleep(settleMs)
    const calmAt = clock()
    await sleep(windowMs)
    const at = clock()
    // End the calm period here, before the kill has an effect.
    const before = longestGap(watch.acknowledged, calmAt, at)
    await cluster.nodes.at(-1)?.kill()
    await sleep(windowMs)
    const backAt = clock()
    await cluster.nodes.at(-1)?.start()
    await cluster.formed()
    await sleep(settleMs)
    return {
      nodes,
      'before ms': before,
      'acknowledged ms': longestGap(watch.acknowledged, at, at + windowMs),
      'delivered ms': longestGap(watch.delivered, at, at + windowMs),
      'return ms': longestGap(watch.acknowledged, backAt, clock() - settleMs / 2),
      faults: watch.faults,
    }
  })
}

const mib = 2 ** 20
const size = 1024
const keptChannels = Array.from({ length: 200 }, (_, i) => i)

/** Lets a third node join two that keep this many MiB of messages. Returns how long it took each time. */
export const measureJoins = async (keptMib: number, times: number): Promise<readonly Row[]> => {
  const bytes = Math.max(16, 2 * keptMib) * mib
  const options = { retentionCount: 1e6, retentionSeconds: 3600, retentionBytes: bytes, maxPeerQueueBytes: bytes }
  const cluster = await LocalCluster.start(3, options)
  const [first = '', second = ''] = cluster.urls
  const count = Math.ceil((keptMib * mib) / size / keptChannels.length)
  await fill({ database: 'main', prefix: 'kept-', size }, first, keptChannels, count)
  return watched(cluster, second, times, async (watch) => {
    const { gauges } = await statusOf(first)
    await cluster.nodes.at(-1)?.kill()
    await sleep(2 * settleMs)
    const at = clock()
    await cluster.nodes.at(-1)?.start()
    await cluster.formed()
    const joinedMs = clock() - at
    await sleep(settleMs)
    return {
      'MiB kept': (gauges['retained_bytes'] ?? 0) / mib,
      messages: gauges['retained_messages'] ?? 0,
      'joined ms': joinedMs,
      'pause of others ms': longestGap(watch.acknowledged, at, clock() - settleMs / 2),
    }
  })
}
