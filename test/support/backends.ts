// A storage backend as a test sees it, so that the same checks run on the mesh and on JetStream.
import type { NodeRuntime } from '../../src/server/node/node.js'
import { startNodes, type Teardown, type TestOptions } from './test-nodes.js'

export interface Backend {
  readonly name: string
  /** Starts a new cluster in this process, and waits until its nodes are ready. */
  startNodes(t: Teardown, count: number, options?: TestOptions): Promise<readonly NodeRuntime[]>
  /** Deletes all but the newest messages of the tenant `main` from the storage outside the nodes, if there is any. */
  trim(node: NodeRuntime, count: number): Promise<void>
}

export const mesh: Backend = { name: 'the mesh', startNodes, trim: () => Promise.resolve() }

/** Starts a cluster of one node. */
export const startAlone = async (t: Teardown, backend: Backend, options?: TestOptions): Promise<NodeRuntime> =>
  (await backend.startNodes(t, 1, options))[0] as NodeRuntime
