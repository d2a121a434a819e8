// Implements `/history`, which shows the retained messages of a channel. It reads the channel like a subscriber, but
// also returns the time and the sender of each message.

import { isBinary } from '../../../core/log/record.js'
import type { Delivery, Subscribe } from '../../../core/step.js'
import { NodeError } from '../../../shared/errors.js'
import type { HistoryPage } from '../../../shared/inspection.js'
import type { PortContext } from '../../http/base-request.js'
import type { ResultHandler } from '../../http/node-handle.js'
import { encodePayloadRest, encodePayloadStart } from '../../protocols/subscribing.js'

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
    messages: messages.map((message) => ({
      time: new Date(nowMs - (message.provenance?.ageMs ?? 0)).toISOString(),
      sender: message.provenance?.publisher || undefined,
      text: Buffer.from(encodePayloadStart(message) + encodePayloadRest(message), 'latin1').toString(),
      binary: isBinary(message) || undefined,
    })),
    next: more && cursor,
  }
}
