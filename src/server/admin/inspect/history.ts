// Implements `/history`, which shows the retained messages of a channel. It reads the channel like a subscriber, but
// also returns the time and the sender of each message.

import { isBinary } from '../../../core/log/record.js'
import type { Subscribe } from '../../../core/step.js'
import type { HistoryPage } from '../../../shared/inspection.js'
import type { PortContext } from '../../http/base-request.js'
import { readPage } from '../../http/read-page.js'
import { encodePayloadRest, encodePayloadStart } from '../../protocols/subscribing.js'

type HistoryQuery = Pick<Subscribe, 'tenant' | 'channels' | 'from' | 'limit'>

/**
 * Reads one page of a channel's history. Rejects with NodeError if the cursor is invalid, or if the node is not ready.
 */
export const readHistory = async (context: PortContext, node: string, query: HistoryQuery): Promise<HistoryPage> => {
  const { messages, gap, more, cursor } = await readPage(context, { ...query, needsBarrier: true })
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
