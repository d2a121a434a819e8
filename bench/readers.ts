import { availableParallelism } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { Command } from 'commander'
import { numberFrom } from '../src/cli/flags.js'
import type { Options } from '../src/index.js'
import { LocalCluster } from '../src/node/local-cluster.js'
import { printRows, type Row } from './print-rows.js'
import { type Plan, planFor } from './workload/plan.js'
import { run, sum } from './workload/run.js'
import { statusOf } from './workload/usage.js'

const times = { size: 200, warmup: 10, duration: 10 }
const place = { database: 'main', prefix: 'c' }

/** Runs a plan on one new node. Its workers count, too. */
const measure = async (options: Partial<Options>, planOf: (url: string) => Plan): Promise<Row> => {
  const cluster = await LocalCluster.start(1, options)
  const [url = ''] = cluster.urls
  const workers = async (): Promise<number[]> => (await statusOf(url)).workers?.map(({ pid }) => pid) ?? []
  try {
    while ((await workers()).length < Number(options.workers ?? 0)) await sleep(200)
    const target = { urls: [url], pids: [...cluster.pids, ...(await workers())] }
    const result = await run(planOf(url), target, () => {}, new AbortController().signal)
    const { delivered, cpuPerMessage = 0, cpuByNode = [], memoryMiB = 0, faults } = result
    return {
      'delivered/s': delivered,
      'us/delivery': cpuPerMessage,
      'busiest process %': (100 * Math.max(...cpuByNode)) / cpuPerMessage,
      MiB: memoryMiB,
      faults: sum(Object.values(faults)),
    }
  } finally {
    await cluster.stop()
  }
}

/** Returns the mean time of a delivery over several runs. */
const costOf = (rows: readonly Row[]): number =>
  sum(rows.map((row) => Number(row['us/delivery']) * Number(row['delivered/s']))) /
  sum(rows.map((row) => Number(row['delivered/s'])))

/** The cases take turns, because the speed of a machine changes. */
const compare = async <Case>(title: string, cases: readonly Case[], of: (each: Case) => Promise<Row>) => {
  const rows: Row[] = []
  for (const each of [...cases, ...cases, ...cases]) rows.push(await of(each))
  printRows(title, rows)
  const [first = 0, second = 0] = cases.map((_, i) => costOf(rows.filter((_, at) => at % cases.length === i)))
  console.log(`A delivery of the second case costs ${(second / first).toFixed(2)} times as much.`)
}

const below = (end: number): number => Math.floor(Math.random() * end)

/** Subscribers choose among a million channels. Messages go to 2,000 of them, so each has about five subscribers. */
const compareChannels = (): Promise<void> => {
  const wishes = { workload: 'publish', transport: 'ws', channels: 2000, rate: 5000, ...times } as const
  const chosen = (): number[] => [...new Set(Array.from({ length: 1 + below(1000) }, () => below(1e6)))]
  const many = Array.from({ length: 10_000 }, chosen)
  const single = many.flat().flatMap((channel) => (channel < wishes.channels ? [[channel]] : []))
  return compare('The same deliveries', [single, many], async (subscribers) => ({
    subscriptions: sum(subscribers.map(({ length }) => length)),
    ...(await measure({ maxUrlBytes: 2 ** 16, maxHeaderBytes: 2 ** 17 }, (url) => {
      const plan = planFor(wishes, { urls: [url], workers: 1, ...place })
      const subscriptions = subscribers.map((channels) => ({ url, channels }))
      return { ...plan, jobs: plan.jobs.map((job) => ({ ...job, subscriptions })) }
    })),
  }))
}

const compareWorkers = (count: number): Promise<void> => {
  const wishes = { workload: 'fan-out', transport: 'sse', subscribers: 4000, rate: 0, ...times } as const
  const generators = Math.max(1, availableParallelism() - count - 1)
  return compare('Fan-out to 4,000 event streams', [0, count], async (workers) => ({
    workers,
    ...(await measure({ workers }, (url) => planFor(wishes, { urls: [url], workers: generators, ...place }))),
  }))
}

const program = new Command('bench:readers').description('Measures what a delivery costs on one node.')
program.command('channels').description('readers of one channel beside readers of up to 1,000').action(compareChannels)
program
  .command('workers')
  .description('one process beside several workers')
  .argument('[count]', 'workers', numberFrom(1, 256, true), 4)
  .action(compareWorkers)
await program.parseAsync()
// Idle keep-alive connections would delay the exit.
process.exit()
