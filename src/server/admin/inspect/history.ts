// Implements `/history`, which shows the retained messages of a channel. It reads the channel like a subscriber, but
// also returns the time and the sender of each message.

import type { Delivery, Subscribe } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { NodeError } from '../../../shared/errors.js'
import type { HistoryPage } from '../../../shared/inspection.js'
import type { PortContext } from '../../http/base-request.js'
import type { ResultHandler } from '../../http/node-handle.js'

type HistoryQuery = Pick<Subscribe, 'tenant' | 'channels' | 'from' | 'limit'>

/** Reads one page of the channel from the core without waiting, and repeats the read if the core defers it. */
const read = ({ node, workQueue }: PortContext, query: HistoryQuery): Promise<Delivery> =>
  new Promise((resolve, reject) => {
    const poll = (from: Subscribe['from']): void =>
      node.step({ type: 'subscribe', subscriber, ...query, from, waitMs: 0, showsProvenance: true })
    const subscriber: ResultHandler = {
      needsBarrier: true,
      settle: (effect) => {
        if (effect.type === 'page') resolve(effect.delivery)
        if (effect.type === 'refuse') reject(new NodeError(effect.code, effect.reason, effect))
        if (effect.type === 'deferred')
          workQueue.defer(() => poll(effect.cursor ? { cursor: effect.cursor } : query.from))
      },
    }
    poll(query.from)
  })

/**
 * Reads one page of a channel's history. Rejects with NodeError if the cursor is invalid, or if the node is not ready.
 */
export const readHistory = async (context: PortContext, node: string, query: HistoryQuery): Promise<HistoryPage> => {
  const { messages, gap, more, cursor } = await read(context, query)
  const nowMs = Date.now()
  return {
    node,
    time: new Date(nowMs).toISOString(),
    gap: gap !== undefined,
    messages: messages.map(({ head, id, tail, provenance }) => {
      // The JSON is stored in two parts, between which the message id belongs.
      const bytes: ByteString = head === '' ? `{"message_id":"${id}",${tail}` : `${head}"${id}"${tail}`
      return {
        time: new Date(nowMs - (provenance?.ageMs ?? 0)).toISOString(),
        sender: provenance?.publisher || undefined,
        text: Buffer.from(bytes, 'latin1').toString(),
      }
    }),
    next: more && cursor,
  }
}
