// JetStream as a backend for the checks that also run on the mesh.
import { historyLimits } from '../../../src/core/jetstream/history/limits.js'
import type { CoreOptions } from '../../../src/core/options.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import type { Backend } from '../../support/backends.js'
import { startNode, type Teardown } from '../../support/test-nodes.js'
import { until, waitLimitMs } from '../../support/until.js'
import { manage, startNats, urlsOf } from './nats.js'

// A node refuses a read that has queued for a page of the stream for 3 s. These checks do not retry, and are not about
// that limit.
historyLimits.waitMs = waitLimitMs

/** Starts one NATS server, and returns two backends on it. Each cluster gets streams of its own. */
export const startJetStreamBackends = async (t: Teardown): Promise<readonly Backend[]> => {
  const servers = await startNats(t)
  const manager = await manage(t, servers)
  const prefixes = new Map<NodeRuntime, string>()
  let clusters = 0
  const createBackend = (name: string, core: Partial<CoreOptions>): Backend => ({
    name,
    startNodes: async (t, count, { limits, ...options } = {}) => {
      const own = {
        jetstream: urlsOf(servers),
        jetstreamPrefix: `cluster-${++clusters}`,
        limits: { ...limits, core: { ...limits?.core, ...core } },
      }
      const nodes: NodeRuntime[] = []
      for (let i = 1; i <= count; i++) nodes.push(await startNode(t, { name: `node-${i}`, ...options, ...own }))
      for (const node of nodes) prefixes.set(node, own.jetstreamPrefix)
      await until('the nodes are ready', () => nodes.every(({ ready }) => ready))
      return nodes
    },
    trim: async (node, keep) => void (await manager.streams.purge(`${prefixes.get(node)}_main`, { keep })),
  })
  // Without a cache, a node evicts each message as soon as it is committed, so every read goes to the stream.
  return [createBackend('JetStream', {}), createBackend('JetStream without a cache', { retentionBytes: 1 })]
}
