// Turns the position that a Centrifugo SDK remembers into the messages that it has missed. README.md has the design.
// This file does no I/O: `recover` yields the reads that it needs, so the simulator runs the same code as a node.

import { hash } from 'node:crypto'
import { identifyMessage, originMarks, parseCursor } from '../../core/log/cursor.js'
import type { DeliveredMessage, Delivery, From } from '../../core/step.js'
import type { HttpOptions } from '../../http/limits.js'
import { parseFrom } from '../../http/start-position.js'

/**
 * What an SDK remembers of a channel. It takes `epoch` from the subscribe reply, and `offset` from each publication.
 */
export interface ClientPosition {
  /** The cursor at which the subscription began, or a keyword such as `last`. Empty means `earliest`. */
  readonly epoch: string
  /** The hash of the id of the last message that the client has received since, or 0 if there was none. */
  readonly offset: number
}

/** The most that one subscribe reply may carry, in messages and in bytes of their payloads and ids. */
export type RecoveryLimits = Pick<HttpOptions, 'recoveryMessages' | 'recoveryBytes'>

/** A request for one page of the channel. */
export interface Read {
  readonly from: From
  /** See `Subscriber.needsBarrier`. */
  readonly needsBarrier?: boolean
  /** The size of the messages that the recovery has collected so far. */
  readonly heldBytes?: number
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

/** Returns the offset of the message with this id: a positive integer that JavaScript's numbers can hold exactly. */
export const computeOffset = (id: string): number =>
  1 + Number.parseInt(hash('sha256', identifyMessage(id)).slice(0, 13), 16)

/** How many of the newest messages are searched first. Most clients have missed only a few. */
const shortSearches = [8, 64]

/**
 * Searches the newest `count` messages for the one with this offset, and returns its id. The message that was evicted
 * last counts, too: its client has missed nothing but retained messages.
 */
function* findId(offset: number, count: number, needsBarrier: boolean): Reads<string | undefined> {
  let page = yield { from: { last: count }, needsBarrier }
  for (let left = count; page; page = yield { from: { cursor: page.cursor } }) {
    const ids = [...(page.evictedId ? [page.evictedId] : []), ...page.messages.map(({ id }) => id)]
    const found = ids.findLast((id) => computeOffset(id) === offset)
    left -= page.messages.length
    if (found || !page.more || left <= 0) return found
  }
  return undefined
}

/** Returns the cursor that a position stands for, or undefined if the node does not have the client's last message. */
function* resolve({ epoch, offset }: ClientPosition, { recoveryMessages }: RecoveryLimits): Reads<string | undefined> {
  if (offset === 0) return epoch || 'earliest'
  for (const count of shortSearches) {
    const id = yield* findId(offset, count, false)
    if (id) return id
  }
  // The client may come from a node that committed its last message sooner than this one, so wait for the barrier.
  return yield* findId(offset, recoveryMessages + 1, true)
}

/** Reads all messages after `start`. Returns undefined if some are missing, or if they exceed a limit. */
export function* readBacklog(start: string, limits: RecoveryLimits): Reads<Backlog | undefined> {
  const messages: DeliveredMessage[] = []
  const from = parseFrom(start)
  let heldBytes = 0
  let page = yield { from, needsBarrier: typeof from === 'string' || !('cursor' in from) }
  for (; page && !page.gap; page = yield { from: { cursor: page.cursor }, heldBytes }) {
    const { cursor, more } = page
    messages.push(...page.messages)
    for (const { id, head, tail, attributes = '' } of page.messages)
      heldBytes += id.length + head.length + tail.length + attributes.length
    if (messages.length > limits.recoveryMessages || heldBytes > limits.recoveryBytes) break
    if (more) continue
    // A node that has just started postpones the gap for a cursor of another cluster. That is no recovery either.
    if (parseCursor(cursor, Number.POSITIVE_INFINITY)?.marks.includes(originMarks.gapPending)) break
    return { epoch: messages.length > 0 ? start : cursor, messages, cursor }
  }
  return undefined
}

/** Returns all messages that a client at this position has missed, or undefined if it cannot be recovered. */
export function* recover(position: ClientPosition, limits: RecoveryLimits): Reads<Backlog | undefined> {
  const start = yield* resolve(position, limits)
  return start === undefined ? undefined : yield* readBacklog(start, limits)
}

/** The position that a subscription has sent to its client: the epoch of its reply, and its latest offset. */
export interface SentPosition extends ClientPosition {
  /** The cursor that this position stands for, once the client has been told to subscribe again. */
  readonly cursor?: string | undefined
}

/**
 * Like `recover`, for a subscribe command that replaces a subscription on the same connection. A client at another
 * position than `sent` has discarded a reply, or has yet to process messages that a recovery would repeat.
 */
export function* resume(
  position: ClientPosition,
  sent: SentPosition,
  limits: RecoveryLimits,
): Reads<Backlog | undefined> {
  const { epoch, offset, cursor } = sent
  if (position.epoch !== epoch || position.offset !== offset) return undefined
  if (cursor === undefined) return yield* recover(position, limits)
  // Later messages follow as pushes. In the reply, they would need another confirmation, forever on a busy channel.
  const page = yield { from: { cursor } }
  return page && !page.gap ? { epoch: cursor, messages: [], cursor } : undefined
}

/**
 * True if no push may follow the reply to this recovery until the client has subscribed again from the reply's
 * position. An SDK may discard a late reply, and still take the offset of a push. That offset would hide what the reply
 * has said.
 */
export const needsConfirmation = (missed: Backlog | undefined): boolean => !missed || missed.messages.length > 0
