import { jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'
import tap, { type Test } from 'tap'
import type { CoreOptions } from '../../../src/core/options.js'
import type { NodeRuntime } from '../../../src/node/node.js'
import type { Ground } from '../../integration/protocols/delivery/contract.js'
import { freePort } from '../../support/free-port.js'
import type { TestOptions } from '../../support/test-nodes.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { NatsServer } from './nats.js'

const place = { name: 'nats', port: await freePort(), clusterPort: 0 }
const server = new NatsServer(place, [place])
await server.start()
const connection = await connect({ servers: `127.0.0.1:${place.port}` })
tap.teardown(async () => {
  await connection.close()
  await server.remove()
})
const manager = await jetstreamManager(connection)
const prefixes = new Map<NodeRuntime, string>()
let sites = 0

/** Nodes on one NATS server. Each test has streams of its own. `core` replaces limits of all nodes. */
export const groundWith = (core: Partial<CoreOptions> = {}): Ground => {
  const startNodes = async (
    t: Test,
    count: number,
    { limits, ...options }: TestOptions,
  ): Promise<readonly NodeRuntime[]> => {
    const jetstreamPrefix = `site-${++sites}`
    const own = { jetstream: server.url, jetstreamPrefix, limits: { ...limits, core: { ...limits?.core, ...core } } }
    const nodes: NodeRuntime[] = []
    for (let i = 1; i <= count; i++) {
      const node = await startNode(t, { name: `node-${i}`, ...options, ...own })
      prefixes.set(node, jetstreamPrefix)
      nodes.push(node)
    }
    await until('they are ready', () => nodes.every(({ ready }) => ready))
    return nodes
  }
  return {
    startNodes,
    alone: async (t, options) => (await startNodes(t, 1, options))[0] as NodeRuntime,
    splits: false,
    forget: async (node, keep) => void (await manager.streams.purge(`${prefixes.get(node)}_main`, { keep })),
  }
}
