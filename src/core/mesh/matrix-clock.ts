// Tracks how far each member of a view holds the log of each other member. `Replication` commits a record when all
// members hold it.

import { missing } from '../../shared/missing.js'
import type { NodeId } from '../log/node-id.js'

/**
 * A matrix clock (Wuu and Bernstein, 1984): `ackVectors[j][k]` is the last sequence number of member k's log that
 * member j has acknowledged. Entries never decrease (invariant I5).
 *
 * An acknowledgement from j takes effect only after this node has received all records that j had written when it sent
 * the acknowledgement (rule R3). Otherwise a record from j with an earlier Lamport time could still be in transit.
 */
export class MatrixClock {
  readonly #index: ReadonlyMap<NodeId, number>
  readonly #ackVectors: number[][]
  readonly #pending: number[][]
  readonly #me: number

  constructor(
    readonly members: readonly NodeId[],
    self: NodeId,
    start: readonly number[],
  ) {
    this.#index = new Map(members.map((id, i) => [id, i]))
    this.#ackVectors = members.map(() => start.slice())
    this.#pending = members.map(() => start.slice())
    this.#me = this.indexOf(self)
  }

  indexOf(id: NodeId): number {
    return this.#index.get(id) ?? -1
  }

  has(id: NodeId): boolean {
    return this.#index.has(id)
  }

  /** Returns the sequence number up to which `member` is known to hold the log of `origin`. */
  of(member: NodeId, origin: NodeId): number {
    return this.#ackVectors[this.indexOf(member)]?.[this.indexOf(origin)] ?? missing()
  }

  record(from: NodeId, ackVector: readonly number[]): void {
    const pending = this.#pending[this.indexOf(from)]
    if (pending) mergeInto(pending, ackVector)
  }

  /**
   * Applies each member's pending ack vector, provided that this node has received all records that the member had
   * written when it sent the vector. `logs` are those of the members. Returns true if any entry has advanced.
   */
  applyAckVectors(logs: readonly { readonly received: number }[]): boolean {
    let changed = false
    for (let member = 0; member < this.members.length; member++) {
      const log = logs[member]
      const pending = this.#pending[member]
      const ackVector = this.#ackVectors[member]
      if (member === this.#me || !log || !pending || !ackVector) continue
      if (log.received < (pending[member] ?? missing())) continue
      if (mergeInto(ackVector, pending)) changed = true
    }
    return changed
  }

  /** True if every other member has reported that it holds this record. */
  allHold(origin: NodeId, seq: number): boolean {
    // In a view with a single member, there are no acknowledgements to wait for.
    if (this.members.length === 1) return true
    const originIndex = this.indexOf(origin)
    for (let member = 0; member < this.members.length; member++) {
      if (member === this.#me) continue
      const acknowledged = this.#ackVectors[member]?.[originIndex] ?? missing()
      if (acknowledged < seq) return false
    }
    return true
  }
}

/** Raises each entry of `ackVector` to the same entry of `by`. Returns true if any entry has changed. */
const mergeInto = (ackVector: number[], by: readonly number[]): boolean => {
  let raised = false
  for (let k = 0; k < ackVector.length; k++) {
    const value = by[k] ?? missing()
    if (value <= (ackVector[k] ?? missing())) continue
    ackVector[k] = value
    raised = true
  }
  return raised
}
