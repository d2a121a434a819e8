// An ephemeral message at one node, and the form in which subscribers get it.
import { isJoined } from '../channels/names.js'
import { onChannels } from '../delivery/delivery-builder.js'
import type { NodeId } from '../log/node-id.js'
import type { EphemeralMessage } from '../peer-messages.js'
import type { DeliveredEphemeral } from '../step.js'

/** A message at this node. `acceptedMs` is the latest time of this node's clock at which it may have been published. */
export interface Arrival {
  readonly message: EphemeralMessage
  /** The node that has sent the message, or undefined for a client of this node. */
  readonly from: NodeId | undefined
  readonly acceptedMs: number
  /** The number of ephemeral messages that have arrived at this node, up to this one. */
  readonly order: number
}

/** Returns a message as the subscribers of `followed` see it. They never learn the names of its other channels. */
export const toDelivered = (
  { message, acceptedMs }: Arrival,
  followed: readonly string[],
  nowMs: number,
): DeliveredEphemeral => {
  const { channel, tail, attributes, producer, sequence } = message
  const ttlMs = Math.max(1, Math.round(acceptedMs + message.ttlMs - nowMs))
  const delivered = { channel, tail, attributes, producer, sequence, ttlMs }
  return isJoined(channel) ? onChannels(delivered, followed) : delivered
}
