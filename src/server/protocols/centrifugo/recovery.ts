// Turns the position that a Centrifugo SDK remembers into the messages that it has missed. README.md has the design.
// This file does no I/O: `recover` yields the reads that it needs, so the simulator runs the same code as a node.

import { hash } from 'node:crypto'
import { identifyMessage } from '../../../core/log/cursor.js'
import type { DeliveredMessage, Delivery, From } from '../../../core/step.js'
import type { HttpOptions } from '../../http/limits.js'
import { parseFrom } from '../../http/start-position.js'

/** The offset of a client that has received no message since its epoch. No message has this offset. */
const atEpoch = 0

/**
 * What an SDK remembers of a channel. It takes `epoch` from the subscribe reply, and `offset` from each publication.
 */
export interface ClientPosition {
  /** The cursor at which the subscription began, or a keyword such as `last`. Empty means `earliest`. */
  readonly epoch: string
  /** The hash of the id of the last message that the client has received since, or `atEpoch`. */
  readonly offset: number
}

/** The most that one subscribe reply may carry, in messages and in bytes of their payloads and ids. */
export type RecoveryLimits = Pick<HttpOptions, 'maxRecoveryMessages' | 'maxRecoveryBytes'>

/** A request for one page of the channel. */
export interface Read {
  readonly from: From
  /** See `Subscriber.needsBarrier`. */
  readonly needsBarrier?: boolean
  /** See `Subscriber.barrierRetries`. */
  readonly barrierRetries?: number
  /** The size of the messages that the recovery has collected so far. */
  readonly collectedBytes?: number
}

/** The messages for a subscribe reply. */
export interface Backlog {
  /** The position before the first of the messages. */
  readonly epoch: string
  readonly messages: readonly DeliveredMessage[]
  /** The cursor after the messages, from which the subscription continues. */
  readonly cursor: string
}

/** Yields reads, and takes their results. The result of a read from an invalid cursor is undefined. */
export type Reads<Result> = Generator<Read, Result, Delivery | undefined>

/**
 * Returns the offset of the message with this id: a hash of the id, as a positive integer. It takes 13 hex digits (52
 * bits), so that JavaScript's numbers can hold it exactly, and adds 1, because 0 means "no message".
 */
export const computeOffset = (id: string): number =>
  1 + Number.parseInt(hash('sha256', identifyMessage(id)).slice(0, 13), 16)

/** How many of the newest messages are searched first. Most clients have missed only a few. */
const shortSearches = [8, 64]

/**
 * A crash can stall commits for 4 s, just when its clients come to recover. So a search waits at the read barrier for
 * that long, which is still less than the SDKs' timeout of 5 s.
 */
const barrierRetries = 3

/**
 * Searches the newest `count` messages for the message with this offset, and returns its id. The search includes the
 * most recently evicted message, because a client that has received it has missed only messages that are still
 * retained.
 */
function* findId(offset: number, count: number, needsBarrier: boolean): Reads<string | undefined> {
  let page = yield { from: { last: count }, needsBarrier, barrierRetries }
  let left = count
  while (page) {
    const ids = page.messages.map(({ id }) => id)
    if (page.evictedId) ids.unshift(page.evictedId)
    const found = ids.findLast((id) => computeOffset(id) === offset)
    left -= page.messages.length
    if (found || !page.more || left <= 0) return found
    page = yield { from: { cursor: page.cursor } }
  }
  return undefined
}

/** Returns the cursor that a position stands for, or undefined if the node does not have the client's last message. */
function* resolve(
  { epoch, offset }: ClientPosition,
  { maxRecoveryMessages }: RecoveryLimits,
): Reads<string | undefined> {
  if (offset === atEpoch) return epoch || 'earliest'
  for (const count of shortSearches) {
    const id = yield* findId(offset, count, false)
    if (id) return id
  }
  // The client may come from a node that has already committed a message which this node has not committed yet. So the
  // last search waits for the read barrier, after which this node has every acknowledged message.
  return yield* findId(offset, maxRecoveryMessages + 1, true)
}

/** Reads all messages after `start`. Returns undefined if some are missing, or if they exceed a limit. */
export function* readBacklog(start: string, limits: RecoveryLimits): Reads<Backlog | undefined> {
  const messages: DeliveredMessage[] = []
  const from = parseFrom(start)
  let collectedBytes = 0
  const hasCursor = typeof from === 'object' && 'cursor' in from
  let page = yield { from, needsBarrier: !hasCursor }
  for (; page && !page.gap; page = yield { from: { cursor: page.cursor }, collectedBytes }) {
    const { cursor, more } = page
    messages.push(...page.messages)
    for (const { id, head, tail, attributes = '' } of page.messages)
      collectedBytes += id.length + head.length + tail.length + attributes.length
    if (messages.length > limits.maxRecoveryMessages || collectedBytes > limits.maxRecoveryBytes) break
    if (more) continue
    return { epoch: messages.length > 0 ? start : cursor, messages, cursor }
  }
  return undefined
}

/** Returns all messages that a client at this position has missed, or undefined if it cannot be recovered. */
export function* recover(position: ClientPosition, limits: RecoveryLimits): Reads<Backlog | undefined> {
  const start = yield* resolve(position, limits)
  return start === undefined ? undefined : yield* readBacklog(start, limits)
}
