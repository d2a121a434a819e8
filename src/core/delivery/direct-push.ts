// The short way from a commit to the subscribers of a small channel, such as the channel of one user.
//
// `Subscribers.wake` normally groups the subscribers by their changed channels, and gives each group a read position.
// That suits a broadcast, but not for a thousand users who each get a message of their own. This file builds the
// same answer directly from the end of the channel's ring, and leaves every unusual case to the general way.

import type { Channel, WaitingSubscription } from '../channels/channel.js'
import { formatId } from '../log/cursor.js'
import type { Position } from '../log/record.js'
import type { DeliveredMessage, Delivery } from '../step.js'
import { type DeliveryBuilder, endsAt, toDelivered } from './delivery-builder.js'
import { findGap } from './gaps.js'
import type { ReadPosition } from './read-position.js'

/**
 * A channel is served directly if it has at most this many `subscribers`, each with at most this many `channels`, and
 * at most this many new `messages`. The work is thus bounded by a multiple of the commit's own work (promise 9).
 */
export const directMax = { subscribers: 4, channels: 32, messages: 32 }

/** Builds the answers for one batch of commits, all of which must have been made in the total order. */
export class DirectPush {
  readonly #reading: ReadPosition
  /** The cursor after the batch, which all answers share. */
  #cursor: string | undefined

  constructor(
    readonly builder: DeliveryBuilder,
    readonly before: Position,
  ) {
    this.#reading = builder.at(before)
  }

  /** Returns the answer for all subscribers of a changed channel, or undefined if they need the general way. */
  answer(channel: Channel): Delivery | undefined {
    const { subscribers, ring } = channel
    if (subscribers.length > directMax.subscribers) return undefined
    const { orderedLog, options, results } = this.builder.context
    const messages: DeliveredMessage[] = []
    let bytes = 0
    for (let index = ring.length - 1; index >= 0; index--) {
      const entry = ring.at(index)
      if (!entry || this.#reading.covers(entry)) break
      bytes += entry.contentBytes
      const isPlain = entry.channelRef === channel && !entry.lastValue?.original && entry.expiresMs > results.nowMs
      if (!isPlain || bytes > options.deliveryBytes || messages.length === directMax.messages) return undefined
      const id = formatId(entry)
      this.#cursor ??= endsAt(orderedLog, entry, id) ? id : this.builder.tip.text()
      messages.push(toDelivered(entry, id, false))
    }
    const { length } = messages
    if (length === 0 || length > options.streamBatchMax || findGap([channel], this.#reading)) return undefined
    if (!subscribers.every((each) => takesOnly(each, channel) && length <= each.limit)) return undefined
    return { messages: messages.reverse(), cursor: this.#cursor as string }
  }
}

/**
 * True if this subscriber lacks nothing but the new messages of `channel`. If another of its channels has changed too,
 * the messages of both must be merged into one order.
 */
const takesOnly = ({ isBehind, ahead, gap, channels }: WaitingSubscription, channel: Channel): boolean => {
  if (isBehind || ahead || gap || channels.length > directMax.channels) return false
  return channels.every((each) => each === channel || each.changedIn !== channel.changedIn)
}
