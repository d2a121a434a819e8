import type { NodeId } from '../log/node-id.js'

/**
 * Which member holds which records, in one view. `rows[j][k]` is how far member j holds the log of member k. It never
 * decreases (I5). A row counts only once this node holds j's own log up to it (R3), so it knows all earlier records of
 * j.
 */
export class MatrixClock {
  readonly #index: ReadonlyMap<NodeId, number>
  readonly #rows: number[][]
  readonly #pending: number[][]
  readonly #me: number

  constructor(
    readonly members: readonly NodeId[],
    self: NodeId,
    start: readonly number[],
  ) {
    this.#index = new Map(members.map((id, i) => [id, i]))
    this.#rows = members.map(() => start.slice())
    this.#pending = members.map(() => start.slice())
    this.#me = this.indexOf(self)
  }

  indexOf(id: NodeId): number {
    return this.#index.get(id) ?? -1
  }

  has(id: NodeId): boolean {
    return this.#index.has(id)
  }

  /** Returns how far `member` holds the log of `origin`, as far as is known. */
  of(member: NodeId, origin: NodeId): number {
    return this.#rows[this.indexOf(member)]?.[this.indexOf(origin)] ?? 0
  }

  note(from: NodeId, row: readonly number[]): void {
    const pending = this.#pending[this.indexOf(from)]
    if (pending) raise(pending, row)
  }

  /** Counts rows whose sender's log is held far enough by now. Returns true if there were any. */
  settle(have: (id: NodeId) => number): boolean {
    let changed = false
    for (let j = 0; j < this.members.length; j++) {
      const id = this.members[j]
      const pending = this.#pending[j]
      const row = this.#rows[j]
      if (j === this.#me || !id || !pending || !row) continue
      if (have(id) < (pending[j] ?? 0)) continue
      if (raise(row, pending)) changed = true
    }
    return changed
  }

  /** True if all other members hold this record. */
  allHold(origin: NodeId, seq: number): boolean {
    // A node alone needs no confirmation.
    if (this.members.length === 1) return true
    const k = this.indexOf(origin)
    for (let j = 0; j < this.members.length; j++) if (j !== this.#me && (this.#rows[j]?.[k] ?? 0) < seq) return false
    return true
  }
}

const raise = (row: number[], by: readonly number[]): boolean => {
  let raised = false
  for (let k = 0; k < row.length; k++) {
    const value = by[k] ?? 0
    if (value <= (row[k] ?? 0)) continue
    row[k] = value
    raised = true
  }
  return raised
}
