import { once } from 'node:events'
import { createServer, type RequestListener, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { createNode, type Node, type NodeOptions } from '../../src/index.js'
import { until } from './until.js'

interface Teardown {
  teardown(end: () => unknown): void
}

/** Starts a node as a program does. It closes when the test ends. */
export const embed = async (t: Teardown, options: NodeOptions = {}): Promise<Node> => {
  const node = await createNode({ logLevel: 'silent', drainTimeout: 0.2, ...options })
  t.teardown(() => node.close())
  return node
}

/** Starts the members of one cluster, and waits until each sees all. */
export const embedCluster = async (t: Teardown, count: number, options: NodeOptions = {}): Promise<Node[]> => {
  const nodes: Node[] = []
  for (let i = 1; i <= count; i++) {
    const join = nodes.map(({ address }) => address)
    nodes.push(await embed(t, { name: `node-${i}`, peerListen: '127.0.0.1:0', join, ...options }))
  }
  await until('one view', () => nodes.every(({ ready, peers }) => ready && peers.length === count))
  return nodes
}

/** Starts the HTTP server of a program on a free port. */
export const serve = async (
  t: Teardown,
  given: RequestListener | Server = (_request, response) => response.end('the program'),
): Promise<{ readonly server: Server; readonly host: string }> => {
  const server = typeof given === 'function' ? createServer(given) : given
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  return { server, host: `127.0.0.1:${(server.address() as AddressInfo).port}` }
}
