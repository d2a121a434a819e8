// The fast path for delivering newly committed messages on a channel with few subscribers, such as the channel of one
// user.
//
// The general path, `Subscribers.wake`, groups the subscribers by their changed channels, and searches for each group's
// unread messages. That is efficient for a broadcast, but not for a thousand users who each receive a different
// message. The fast path simply takes the newest messages from the channel's buffer, and leaves every unusual case to
// the general path.

import type { Channel, WaitingSubscription } from '../channels/channel.js'
import { formatId } from '../log/cursor.js'
import type { Position } from '../log/record.js'
import type { DeliveredMessage, Delivery } from '../step.js'
import { type DeliveryBuilder, endsAt, toDelivered } from './delivery-builder.js'
import { findGap } from './gaps.js'
import type { ReadPosition } from './read-position.js'

/**
 * Size limits for the fast delivery path: the `subscribers` of the channel, the `channels` of each subscriber, and the
 * channel's new `messages`. These limits keep the work of the fast path within a constant factor of the work of
 * committing the messages.
 */
export const maxDirect = { subscribers: 4, channels: 32, messages: 32 }

/** Builds the deliveries to subscribers for one batch of newly committed messages. */
export class DirectPush {
  readonly #reading: ReadPosition
  /** The cursor after this batch of commits, which all deliveries share. */
  #cursor: string | undefined

  constructor(
    readonly builder: DeliveryBuilder,
    readonly before: Position,
  ) {
    this.#reading = builder.at(before)
  }

  /** Returns one delivery for all subscribers of a changed channel, or undefined if the fast path cannot serve them. */
  build(channel: Channel): Delivery | undefined {
    const { subscribers, ring } = channel
    if (subscribers.length > maxDirect.subscribers) return undefined
    const { orderedLog, options, results } = this.builder.context

    // Collect the unread messages, newest first.
    const messages: DeliveredMessage[] = []
    let bytes = 0
    for (let index = ring.length - 1; index >= 0; index--) {
      const entry = ring.at(index)
      if (!entry || this.#reading.covers(entry)) break
      bytes += entry.payloadBytes
      const isPlain = entry.channelRef === channel && !entry.lastValue?.original && entry.expiresMs > results.nowMs
      const isTooMuch = bytes > options.maxDeliveryBytes || messages.length === maxDirect.messages
      if (!isPlain || isTooMuch) return undefined
      const id = formatId(entry)
      this.#cursor ??= endsAt(orderedLog, entry, id) ? id : this.builder.atTip().format()
      messages.push(toDelivered(entry, id))
    }

    const { length } = messages
    if (length === 0 || length > options.maxPushBatch || findGap([channel], this.#reading)) return undefined
    const suitsAll = subscribers.every((each) => needsOnly(each, channel) && length <= each.limit)
    if (!suitsAll) return undefined
    return { messages: messages.reverse(), cursor: this.#cursor as string }
  }
}

/**
 * True if the only messages that this subscriber still needs are the new messages of `channel`. If another of the
 * subscriber's channels has changed too, the messages of both channels must be merged into one order.
 */
const needsOnly = ({ isBehind, ahead, gap, channels }: WaitingSubscription, channel: Channel): boolean => {
  if (isBehind || ahead || gap || channels.length > maxDirect.channels) return false
  return channels.every((each) => each === channel || each.lastChangedRound !== channel.lastChangedRound)
}
