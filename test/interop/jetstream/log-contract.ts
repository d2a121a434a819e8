// Three nodes on JetStream, for the contract of the log.
import type { Test } from 'tap'
import { formatStreamName } from '../../../src/server/cluster/jetstream/streams.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import type { TestOptions } from '../../support/test-nodes.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { ofAnotherMesh, pollAt, publishTo } from '../../unit/server/cluster/log-contract/live.js'
import { retentionCount, type World } from '../../unit/server/cluster/log-contract/world.js'
import { manage, type NatsServer, urlsOf } from './nats.js'

const count = 3

/** Nodes on these servers. `lose` breaks the servers and repairs them. */
export const onJetStream = async (
  t: Test,
  servers: readonly NatsServer[],
  given: TestOptions,
  lose: World['lose'],
): Promise<World> => {
  const options = { jetstream: urlsOf(servers), retentionCount, limits: { core: { heartbeatMs: 100 } }, ...given }
  const start = async (place: number) => {
    const node = await startNode(t, { ...options, name: `node-${place + 1}` })
    await until('the node is ready', () => node.ready)
    return node
  }
  const nodes = [await start(0), await start(1), await start(2)]
  const nodeOf = (place: number) => nodes[place] as NodeRuntime
  const manager = await manage(t, servers)
  return {
    nodes: count,
    keepsHistory: true,
    publish: (place, ...wanted) => publishTo(nodeOf(place), ...wanted),
    poll: (place, ...wanted) => pollAt(nodeOf(place), ...wanted),
    restart: async (place) => {
      await nodeOf(place).close()
      nodes[place] = await start(place)
    },
    lose,
    forget: async (tenant) => {
      await manager.streams.purge(formatStreamName('carillon', tenant))
      // A restart empties the caches of the nodes too.
      for (const place of nodes.keys()) {
        await nodeOf(place).close()
        nodes[place] = await start(place)
      }
    },
    foreign: { cursor: ofAnotherMesh(), reason: 'log_replaced' },
  }
}
