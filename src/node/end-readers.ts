import { setTimeout as sleep } from 'node:timers/promises'
import type { Input } from '../core/protocol.js'

/** One poll or stream ends in this time, in groups with a pause between them. */
const subscriberMs = 5
const groupMs = 50

/**
 * Stops new requests, and ends polls and streams a few at a time, for at most `limitMs`. Their clients connect to other
 * nodes, which accept only one connection in each turn of their event loops.
 */
export const endSubscribers = async (count: number, step: (input: Input) => void, limitMs: number): Promise<void> => {
  for (let left = Math.min(count * subscriberMs, limitMs) / groupMs; left > 1; left--) {
    step({ type: 'drain', share: 1 / left })
    await sleep(groupMs)
  }
  step({ type: 'drain' })
}
