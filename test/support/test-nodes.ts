import type { LimitOverrides } from '../../src/config/limits.js'
import { resolveOptions } from '../../src/config/validate.js'
import type { Status } from '../../src/core/status.js'
import type { Options } from '../../src/index.js'
import { startNode as start } from '../../src/node/create-node.js'
import type { NodeRuntime } from '../../src/node/node.js'
import { ask, type Reply } from './request.js'
import { until } from './until.js'

interface Teardown {
  teardown(end: () => Promise<void>): void
}

/** Options of a node, and other values for its fixed limits. */
export type TestOptions = Partial<Options> & { readonly limits?: LimitOverrides }

export const secret = 'a secret that only the tests know'

const quiet = { listen: '127.0.0.1:0', peerListen: '127.0.0.1:0', logLevel: 'silent', drainTimeout: 0.2 } as const

/** Starts a node in this process on free ports. It closes when the test ends. */
export const startNode = async (t: Teardown, { limits, ...options }: TestOptions = {}): Promise<NodeRuntime> => {
  const node = await start({ ...quiet, ...options }, { overrides: limits })
  t.teardown(() => node.close())
  return node
}

/** Reloads secrets and certificates, like SIGHUP. */
export const reload = async (node: NodeRuntime, { limits: _, ...given }: TestOptions): Promise<void> => {
  await node.reload(resolveOptions({ ...quiet, ...given }))
}

export const namesInView = (node: NodeRuntime): readonly string[] => [...node.status().view.members].sort()

/** Waits until all nodes are ready and in one view without others. */
export const agreed = (nodes: readonly NodeRuntime[]): Promise<boolean> => {
  const all = nodes.map(({ name }) => name).sort()
  const agrees = (node: NodeRuntime): boolean => node.ready && namesInView(node).join() === all.join()
  return until(`one view of ${all}`, () => nodes.every(agrees))
}

/** Starts nodes of one cluster, which join by the address of the first. */
export const startNodes = async (
  t: Teardown,
  count: number,
  options: TestOptions = {},
): Promise<readonly NodeRuntime[]> => {
  const founder = await startNode(t, { name: 'node-1', ...options, secret })
  const nodes = [founder]
  for (let i = 2; i <= count; i++) {
    nodes.push(await startNode(t, { name: `node-${i}`, ...options, secret, join: [founder.address] }))
  }
  await agreed(nodes)
  return nodes
}

export const publish = (node: NodeRuntime, channel: string, message: object): Promise<Reply> =>
  ask(node.url, 'POST', '/main/bus/publish', { channel, message }, 30_000)

export interface Batch {
  readonly messages: readonly { readonly channel: string; readonly message: { readonly [name: string]: unknown } }[]
  readonly cursor: string
  readonly gap?: boolean
}

export interface PublishRequest {
  readonly channels: readonly string[]
  readonly cursor?: string
  readonly limit?: number
  readonly timeout?: number
}

export const poll = async (node: NodeRuntime, request: PublishRequest): Promise<Batch> => {
  const reply = await ask(node.url, 'POST', '/main/bus/poll', request, 20_000)
  if (reply.status !== 200) throw new Error(`${reply.status} ${reply.text}`)
  return JSON.parse(reply.text)
}

export const statusOf = async (node: NodeRuntime): Promise<Status> =>
  JSON.parse((await ask(node.url, 'GET', '/cluster')).text)
