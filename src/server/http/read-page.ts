// Reads messages from the core for the node's own use, with the time and the sender of each.
import type { Delivery, Subscribe } from '../../core/step.js'
import { NodeError } from '../../shared/errors.js'
import type { PortContext } from './base-request.js'
import type { ResultHandler } from './node-handle.js'

export type PageQuery = Pick<Subscribe, 'tenant' | 'channels' | 'from' | 'limit' | 'bytes'> & {
  /** How long to wait for a message. The messages that end such a wait have no `provenance`. Default: 0. */
  readonly waitMs?: number
  /** True if the page must have all messages that have been acknowledged. See `ReadBarrier`. */
  readonly needsBarrier?: boolean
  /** See `Subscriber.isInternal`. */
  readonly isInternal?: boolean
}

export type PageContext = Pick<PortContext, 'node' | 'workQueue'>

/** Reads one page, and repeats the read if the core defers it. Rejects with NodeError if the core refuses it. */
export const readPage = (
  { node, workQueue }: PageContext,
  { waitMs = 0, needsBarrier = false, isInternal = false, ...query }: PageQuery,
): Promise<Delivery> =>
  new Promise((resolve, reject) => {
    const poll = (from: Subscribe['from']): void =>
      node.step({ type: 'subscribe', subscriber, ...query, from, waitMs, showsProvenance: true })
    const subscriber: ResultHandler = {
      needsBarrier,
      isInternal,
      settle: (effect) => {
        if (effect.type === 'page') resolve(effect.delivery)
        if (effect.type === 'refuse') reject(new NodeError(effect.code, effect.reason, effect))
        if (effect.type === 'deferred')
          workQueue.defer(() => poll(effect.cursor ? { cursor: effect.cursor } : query.from))
      },
    }
    poll(query.from)
  })
