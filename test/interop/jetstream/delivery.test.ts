import { jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'
import tap, { type Test } from 'tap'
import type { Node } from '../../../src/node/node.js'
import { delivers } from '../../protocols/delivery/contract.js'
import { hasFeatures } from '../../protocols/delivery/features.js'
import { freePort } from '../../support/free-port.js'
import type { TestOptions } from '../../support/test-nodes.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { NatsServer } from './nats.js'

tap.setTimeout(240_000)

const place = { name: 'nats', port: await freePort(), clusterPort: 0 }
const server = new NatsServer(place, [place])
await server.start()
const connection = await connect({ servers: `127.0.0.1:${place.port}` })
tap.teardown(async () => {
  await connection.close()
  await server.remove()
})
const manager = await jetstreamManager(connection)
const prefixes = new Map<Node, string>()
let sites = 0

/** Each test has streams of its own. */
const startNodes = async (t: Test, count: number, options: TestOptions): Promise<readonly Node[]> => {
  const logPrefix = `site-${++sites}`
  const nodes: Node[] = []
  for (let i = 1; i <= count; i++) {
    const node = await startNode(t, {
      name: `node-${i}`,
      ...options,
      jetstream: server.url,
      jetstreamPrefix: logPrefix,
    })
    prefixes.set(node, logPrefix)
    nodes.push(node)
  }
  await until('they are ready', () => nodes.every(({ ready }) => ready))
  return nodes
}
const alone = async (t: Test, options: TestOptions): Promise<Node> => (await startNodes(t, 1, options))[0] as Node
const forget = async (node: Node, keep: number): Promise<void> => {
  await manager.streams.purge(`${prefixes.get(node)}_main`, { keep })
}
const ground = { alone, startNodes, splits: false, forget }
hasFeatures(ground)
delivers(ground)
