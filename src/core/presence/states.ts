// Reads the presence state of a room member, and its version. A state is stored in two forms. An `update` record holds
// only the state's JSON. A `copy` record holds the version of the original update, a space, and the JSON. Copies are
// written by the node that publishes member lists, and by clients that resend a state.
import type { ByteString } from '../../shared/byte-string.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import { isJetStreamId, type NodeId, startTimeOf } from '../log/node-id.js'
import type { Entry } from '../log/record-store.js'

/** A room member's presence state, as read from one record. */
export interface PresenceState {
  /** The version of the update that set this state. See `computeVersion`. */
  readonly version: number
  /** The presence state as a JSON object, or the empty string once the member has left. */
  readonly text: ByteString
  readonly record: Entry
}

/**
 * Returns the version of a presence state update, which is normally its Lamport time. On JetStream, Lamport times
 * restart with each new JetStream stream, so its creation time is added. Otherwise a state that a client resends from a
 * deleted JetStream stream would override newer updates.
 */
export const computeVersion = (origin: NodeId | undefined, time: number): number =>
  origin && isJetStreamId(origin) ? startTimeOf(origin) * ticksPerMs + time : time

/**
 * Reads a room member's presence state from a stored message. A republished state carries a version number that may
 * come from a client, so that number is capped at the version of the message itself. Otherwise a huge version could
 * block all later updates.
 */
export const readState = (record: Entry, isCopy: boolean): PresenceState => {
  const { tail, origin, time } = record
  const version = computeVersion(origin.id, time)
  if (!isCopy) return { version, text: tail, record }
  const claimedVersion = Number.parseInt(tail, 10)
  const text = tail.slice(tail.indexOf(' ') + 1)
  return { version: Math.min(claimedVersion, version), text, record }
}
