// The limits of ephemeral messages, and what one of them costs.
import type { EphemeralMessage } from '../peer-messages.js'

export const ephemeralLimits = {
  /** A busy node sends to other nodes this many times in a tick. That takes far fewer writes than a delivery. */
  sendsPerTick: 4,
  /** The time to live of a message whose publisher and retention rule give none. */
  defaultTtlMs: 5000,
  /** A message is not delivered as new when it has waited for this long in the queues of all nodes together. */
  maxAgeMs: 5000,
  /** The largest message that a client may publish, with the names of its channels. */
  maxMessageBytes: 2 ** 16,
  /** The messages for other nodes are sent before the next tick when they have reached this size. */
  maxFrameBytes: 2 ** 17,
  /** When a user's undelivered messages exceed this size, its oldest are dropped. */
  maxUserBytes: 2 ** 18,
  /**
   * The size of one delivery to a subscriber. It is above `maxUserBytes`, so that one user cannot displace the messages
   * of others, and far above a page of stored messages, because what does not fit is lost.
   */
  maxDeliveryBytes: 2 ** 19,
  /**
   * The undelivered messages and the sequence numbers of senders may each use this fraction of `maxMemory`, within
   * these bounds. That is in addition to `maxMemory`.
   */
  memoryShare: 1 / 64,
  minBytes: 2 ** 19,
  maxBytes: 2 ** 23,
  /** The remembered messages may use this fraction of `maxMemory` in addition, between `minBytes` and this size. */
  valuesShare: 1 / 8,
  maxValuesBytes: 2 ** 28,
  /** One user's remembered messages may use this fraction of the memory that those of the others leave free. */
  userValuesShare: 1 / 4,
  /** The remembered messages that one sweep checks for their expiry. */
  maxSweptValues: 5000,
  /** The last sequence number of a sender is remembered for at least this long, unless memory is short. */
  minRememberedMs: 60_000,
  /** The work of a delivery is counted in writes to a socket. This many bytes are as much work as one more write. */
  bytesPerWrite: 4096,
  /** A message may match several channels of a subscription. This many further matches are as much work as a write. */
  matchesPerWrite: 16,
  /** After each write, the node pauses its deliveries for this long, so that most of its time is left for other work. */
  nodePauseMs: 0.02,
  /** Shorter pauses are added up until they reach this length, because no timer could keep them. */
  minNodePauseMs: 1,
  /** After each write that a user has caused, that user's further messages wait for this long. */
  userPauseMs: 0.08,
  /** The most writes that the subscriptions of one user get in one round of deliveries. */
  maxSubscriberWrites: 1000,
}

/** The heap memory of a waiting message, or of a remembered sequence number, apart from its strings. */
export const overheadBytes = 128

export const sizeOfEphemeral = (message: EphemeralMessage): number => {
  const { tenant, channel, tail, attributes, principal } = message
  return overheadBytes + tenant.length + channel.length + tail.length + attributes.length + principal.length
}
