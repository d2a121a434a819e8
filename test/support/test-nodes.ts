// Starts nodes in the test's own process. `node-processes.ts` starts them as processes. Both use `limits.ts`.

import { computeMajority } from '../../src/core/cluster/quorum.js'
import type { Status } from '../../src/core/status.js'
import { createNode, type Node, type NodeOptions, type Options } from '../../src/index.js'
import { isClusterOfOne } from '../../src/server/cluster/mesh/minimum.js'
import type { LimitOverrides } from '../../src/server/config/limits.js'
import { resolveOptions } from '../../src/server/config/validate.js'
import { startNode as start } from '../../src/server/node/create-node.js'
import type { NodeRuntime } from '../../src/server/node/node.js'
import { limitsEnv, testDefaults, withDefaults } from './limits.js'
import { ask, expectStatus, type Reply } from './request.js'
import { until } from './until.js'

export interface Teardown {
  teardown(end: () => unknown): void
}

/** Options of a node, and other values for its fixed limits. */
export type TestOptions = Partial<Options> & { readonly limits?: LimitOverrides }

export const secret = 'a secret that only the tests know'

const quiet = { logLevel: 'silent', drainTimeout: 0.2, suspectTimeout: testDefaults.suspectTimeout } as const
const freePorts = { listen: '127.0.0.1:0', peerListen: '127.0.0.1:0' }

/** Options for a test of a graceful shutdown, which the short default timeout could cut off. */
export const graceful = { drainTimeout: 60 } as const

/** Starts a node in this process on free ports. It closes when the test ends. */
export const startNode = async (t: Teardown, { limits, ...options }: TestOptions = {}): Promise<NodeRuntime> => {
  const node = await start({ ...quiet, ...freePorts, ...options }, { overrides: withDefaults(limits) })
  t.teardown(() => node.close())
  return node
}

/** Reloads secrets and certificates, like SIGHUP. The node keeps its peers, unless `given` has others. */
export const reload = async (node: NodeRuntime, { limits: _, ...given }: TestOptions): Promise<void> => {
  const { join, quorum } = node.config.options
  await node.reload(resolveOptions({ ...quiet, ...freePorts, join, quorum, ...given }))
}

export const namesInView = (node: NodeRuntime): readonly string[] => [...node.status().view.members].sort()

/** Waits until all nodes are ready and in one view without others. */
export const agreed = (nodes: readonly NodeRuntime[]): Promise<boolean> => {
  const all = nodes.map(({ name }) => name).sort()
  const agrees = (node: NodeRuntime): boolean => node.ready && namesInView(node).join() === all.join()
  return until(`one view of ${all}`, () => nodes.every(agrees))
}

/**
 * Returns the `join` list for a node that joins this one. A cluster of one is first reloaded with a quorum of 2, so it
 * keeps its messages, but does not serve until the other node is a member.
 */
export const joinList = (node: NodeRuntime): string[] => {
  const { options, secrets } = node.config
  if (isClusterOfOne(options)) node.applyConfig({ ...options, quorum: 2 }, secrets)
  return [node.address]
}

/** Starts nodes of one cluster, which join by the address of the first. */
export const startNodes = async (
  t: Teardown,
  count: number,
  options: TestOptions = {},
): Promise<readonly NodeRuntime[]> => {
  // The first node starts as a cluster of one, and so need not spend seconds on looking for a running cluster.
  const first = await startNode(t, { name: 'node-1', ...options, secret, quorum: 0 })
  const { quorum = computeMajority(count) } = options
  if (quorum > 1) first.applyConfig({ ...first.config.options, quorum }, first.config.secrets)
  const nodes = [first]
  for (let i = 2; i <= count; i++) {
    nodes.push(await startNode(t, { name: `node-${i}`, ...options, secret, quorum, join: [first.address] }))
  }
  await agreed(nodes)
  return nodes
}

/**
 * Starts a node with `createNode`, as an application does. It has no port by default, and closes when the test ends.
 */
export const embed = async (
  t: Teardown,
  { limits, ...options }: NodeOptions & Pick<TestOptions, 'limits'> = {},
): Promise<Node> => {
  // `createNode` has no parameter for limits. It reads them from the environment before it first yields.
  Object.assign(process.env, limitsEnv(limits))
  const starting = createNode({ ...quiet, ...options })
  Object.assign(process.env, limitsEnv())
  const node = await starting
  t.teardown(() => node.close())
  return node
}

/** Starts the members of one cluster, and waits until each sees all. */
export const embedCluster = async (t: Teardown, count: number, options: NodeOptions = {}): Promise<Node[]> => {
  const nodes: Node[] = []
  const quorum = computeMajority(count)
  for (let i = 1; i <= count; i++) {
    const join = nodes.map(({ address }) => address)
    nodes.push(await embed(t, { name: `node-${i}`, peerListen: '127.0.0.1:0', join, quorum, ...options }))
  }
  await until('one view', () => nodes.every(({ ready, peers }) => ready && peers.length === count))
  return nodes
}

/** Publishes one message. Throws unless the response has this status. */
export const publish = (node: NodeRuntime, channel: string, message: object, status = 200): Promise<Reply> =>
  expectStatus(ask(node.url, 'POST', '/main/bus/publish', { channel, message }), status)

export interface Batch {
  readonly messages: readonly { readonly channel: string; readonly message: { readonly [name: string]: unknown } }[]
  readonly cursor: string
  readonly gap?: boolean
}

export interface PollRequest {
  readonly channels: readonly string[]
  readonly cursor?: string
  readonly limit?: number
  readonly timeout?: number
}

export const poll = async (node: NodeRuntime, request: PollRequest): Promise<Batch> =>
  JSON.parse((await expectStatus(ask(node.url, 'POST', '/main/bus/poll', request))).text)

export const statusOf = async (node: NodeRuntime): Promise<Status> =>
  JSON.parse((await expectStatus(ask(node.url, 'GET', '/cluster'))).text)
