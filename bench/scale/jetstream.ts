import { setTimeout as sleep } from 'node:timers/promises'
import { LocalCluster } from '../../src/node/local-cluster.js'
import { NatsServer } from '../../test/interop/jetstream/nats.js'
import { freePort, host } from '../../test/support/free-port.js'
import type { Row } from '../print-rows.js'
import { fill } from '../workload/fill.js'
import { statusOf } from '../workload/usage.js'
import { type Load, publishSteadily, rowOf, settleMs } from './live.js'

/** Duration of the idle measurement: a whole number of heartbeats. */
const idleMs = 3000
/** After this time, started workers publish. */
const lagMs = 2000

/** Measures nodes on one nats-server. `bytes/message` is its traffic to all nodes. */
export const measureOnJetStream = async (nodes: number, load: Load): Promise<Row> => {
  const monitor = `${host}:${await freePort()}`
  const server = new NatsServer({ name: 'nats', port: await freePort(), clusterPort: 0 }, [], `http: "${monitor}"`)
  let cluster: LocalCluster | undefined
  try {
    await server.start()
    cluster = await LocalCluster.start(nodes, { jetstream: server.url })
    const { urls, pids } = cluster
    const [first = ''] = urls
    const sentDuring = async (
      work: Promise<unknown>,
    ): Promise<{ bytes: number; seconds: number; published: number }> => {
      const counts = async (): Promise<readonly [bytes: number, published: number, ms: number]> => {
        const { out_bytes } = (await (await fetch(`http://${monitor}/varz`)).json()) as { readonly out_bytes: number }
        return [out_bytes, (await statusOf(first)).counters['published'] ?? 0, performance.now()]
      }
      const before = await counts()
      await work
      const after = await counts()
      return { bytes: after[0] - before[0], published: after[1] - before[1], seconds: (after[2] - before[2]) / 1000 }
    }
    // A node follows the stream of a database from the first message on.
    await Promise.all(urls.map((url) => fill({ database: 'main', prefix: 'first-', size: 200 }, url, [0], 1)))
    await sleep(settleMs)
    const idle = await sentDuring(sleep(idleMs))
    const idleBytes = idle.bytes / idle.seconds
    const working = publishSteadily({ urls, pids: [...pids, server.pid] }, load)
    // Measure in the middle of the load.
    const meanwhile = sleep(lagMs).then(() => sentDuring(sleep(load.seconds * 500)))
    const [result, sent] = await Promise.all([working, meanwhile])
    return {
      ...rowOf(nodes, result),
      'bytes/message': (sent.bytes - idleBytes * sent.seconds) / Math.max(1, sent.published),
      'nats-server us': result.cpuByNode?.[nodes] ?? 0,
      'idle bytes/s': idleBytes,
    }
  } finally {
    await cluster?.stop()
    await server.remove()
  }
}
