// The states of members and their versions. The record of an update holds only the state. The record of a copy begins
// with the version of its update and a space. The announcer writes copies, and so does a client that repeats a state.
import { ticksPerMs } from '../log/lamport-order.js'
import { bornAt, isStreamId, type NodeId } from '../log/node-id.js'
import type { Entry } from '../log/record-store.js'

/** The state of a member that one record holds. */
export interface State {
  /** The version of its update: see `computeVersion`. */
  readonly version: number
  /** A JSON object. It is empty once the member has left. */
  readonly text: string
  readonly record: Entry
}

/**
 * Returns the version of the update with this origin and Lamport time. On JetStream, times begin anew with each stream,
 * so its creation time is added. Otherwise a client would repeat its state of a lost stream over later updates.
 */
export const computeVersion = (origin: NodeId | undefined, time: number): number =>
  origin && isStreamId(origin) ? bornAt(origin) * ticksPerMs + time : time

/** A client may send a copy, so its version is capped: later updates must be able to win. */
export const readState = (record: Entry, isCopy: boolean): State => {
  const { tail, origin, time } = record
  const version = computeVersion(origin.id, time)
  if (!isCopy) return { version, text: tail, record }
  return { version: Math.min(Number.parseInt(tail, 10), version), text: tail.slice(tail.indexOf(' ') + 1), record }
}
