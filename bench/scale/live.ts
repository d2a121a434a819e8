import { setTimeout as sleep } from 'node:timers/promises'
import { LocalCluster } from '../../src/node/local-cluster.js'
import type { Row } from '../print-rows.js'
import { planFor } from '../workload/plan.js'
import { type Result, run } from '../workload/run.js'
import type { Target } from '../workload/usage.js'

export interface Load {
  /** Messages per second. */
  readonly rate: number
  readonly seconds: number
}

/** Pause after nodes have formed a cluster. */
export const settleMs = 500

/** Publishes messages of 200 bytes at a steady rate through the first server. */
export const publishSteadily = (target: Target, { rate, seconds }: Load): Promise<Result> => {
  const wishes = {
    ...({ workload: 'publish', transport: 'poll' } as const),
    ...{ rate, size: 200, duration: seconds, warmup: 3, through: 1 },
  }
  const places = { urls: target.urls, workers: 1, database: 'main', prefix: `scale-${process.pid}-` }
  return run(planFor(wishes, places), target, () => {}, new AbortController().signal)
}

/** CPU time is for one message: of the accepting node, and the mean of the others. */
export const rowOf = (nodes: number, { cpuByNode = [], wireBytes = 0, publish, published, faults }: Result): Row => {
  const others = cpuByNode.slice(1, nodes)
  return {
    nodes,
    'published/s': published,
    'accepting us': cpuByNode[0] ?? 0,
    'other us': others.reduce((sum, each) => sum + each, 0) / Math.max(1, others.length),
    'p50 ms': publish?.p50 ?? 0,
    'p99 ms': publish?.p99 ?? 0,
    'bytes/message': wireBytes * (nodes - 1),
    faults: Object.values(faults).reduce((sum, each) => sum + each, 0),
  }
}

export const measureLive = async (nodes: number, load: Load): Promise<Row> => {
  const cluster = await LocalCluster.start(nodes)
  try {
    await sleep(settleMs)
    return rowOf(nodes, await publishSteadily(cluster, load))
  } finally {
    await cluster.stop()
  }
}
