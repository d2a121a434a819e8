// The interface through which one process of a node with `--workers` reads the state of the node's other processes, and
// delegates work to them. `server/node/workers.ts` implements it for the main process, and `server/node/worker.ts` for
// a worker.
import type { Moves } from '../../core/balancer.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { Refusal } from '../../shared/errors.js'
import type { Health } from '../http/node-handle.js'
import type { Snapshot } from './metrics.js'

export interface Siblings {
  /** The combined state of all processes, which status requests show instead of this process's own state. */
  readonly wholeNode: Snapshot | undefined
  /**
   * Why the node is not ready even though this process is ready: either the main process is not ready, or no worker is
   * ready.
   */
  readonly unready: Refusal | undefined
  /** In a worker, true if the main process has been silent for so long that the node needs a restart. */
  readonly isMainHung?: boolean
  /**
   * The node's health as reported by the main process, such as whether the node is full or has an auth configuration
   * mismatch. Present only in worker processes, which cannot determine the health themselves.
   */
  readonly health?: Health
  /** Resolves with the process metrics of all processes of the node, as one JSON string per process. */
  readonly collectMetrics: () => Promise<readonly string[]>
  /** In the main process, tells the workers to disconnect this many subscribers. */
  readonly move?: (moves: Moves) => void
  /** In a worker, asks the main process to make all nodes forget a crashed node. */
  readonly removeNode?: (id: NodeId) => void
}
