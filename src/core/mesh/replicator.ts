import type { NodeId } from '../log/node-id.js'
import type { BorrowedRecord } from '../log/record.js'
import type { OriginLog } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Batch, View } from '../peer-messages.js'

interface Progress {
  readonly peer: NodeId
  /** The last of our records that was sent. */
  sent: number
  /** The last record that the member has confirmed, and since when that has not changed. */
  confirmed: number
  stillMs: number
  retryMs: number
  resentMs: number
  /** True if the route to the member has changed since its last confirmation. */
  rerouted: boolean
}

const retryMostMs = 1000
/** Records in one frame. */
const recordsMax = 2000

/**
 * Sends the records of this node and its row to the members of one view, always together. A record alone is sent at
 * once. Under load, records wait for the confirmation of the last frame, and then a little for the next records of the
 * same publishers. So frames grow with the load. Unconfirmed records are sent again, one frame at a time.
 */
export class Replicator {
  readonly #members: Progress[]
  /** True if others may wait for the row of this node. */
  #owesRow = true
  #flushedMs = Number.NEGATIVE_INFINITY
  /** When a member last confirmed records, and how many records are likely to come together after that. */
  #confirmedMs = Number.NEGATIVE_INFINITY
  #expected = 0
  /** The last record that was sent to all members, and how many were sent with it. */
  #sent: number
  #sentTogether = 0

  constructor(
    readonly view: View,
    readonly origin: OriginLog,
    /** All members hold our records up to this one. */
    held: number,
    readonly options: CoreOptions,
    nowMs: number,
  ) {
    this.#sent = held
    const start = {
      sent: held,
      confirmed: held,
      stillMs: nowMs,
      retryMs: options.retransmitMs,
      resentMs: nowMs,
      rerouted: false,
    }
    this.#members = view.members.filter((id) => id !== origin.id).map((peer) => ({ peer, ...start }))
  }

  /** Sends the row soon, with or without records. */
  touch(): void {
    this.#owesRow = true
  }

  /** When `flush` is needed next. */
  get nextMs(): number {
    return this.#members.length === 0 ? Number.POSITIVE_INFINITY : Math.min(this.#rowMs, this.#recordsMs)
  }

  get #isConfirmed(): boolean {
    return this.#members.every(({ sent, confirmed }) => confirmed >= sent)
  }

  /** Others wait for the row, so it goes at once. Among several busy nodes, it waits a little for other rows. */
  get #rowMs(): number {
    if (!this.#owesRow) return Number.POSITIVE_INFINITY
    return this.#isConfirmed ? 0 : this.#flushedMs + this.options.coalesceMs / 2
  }

  get #recordsMs(): number {
    const waiting = this.#waiting
    if (waiting === 0) return Number.POSITIVE_INFINITY
    if (!this.#isConfirmed) return this.#flushedMs + this.options.gatherMs
    return waiting < this.#expected ? this.#confirmedMs + this.options.coalesceMs : 0
  }

  /** New records that were not sent. */
  get #waiting(): number {
    return this.origin.received - this.#sent
  }

  /** Returns the new records as frames, with the members that need them. */
  flush(row: readonly number[], nowMs: number, send: (to: readonly NodeId[], batch: Batch) => void): void {
    if (nowMs < this.nextMs) return
    this.#owesRow = false
    this.#flushedMs = nowMs
    if (this.#waiting > 0) this.#sentTogether = this.#waiting
    this.#sent = this.origin.received
    for (const [sent, members] of this.#groups()) {
      let from = sent
      const to = members.map(({ peer }) => peer)
      do {
        const records = this.#records(from + 1)
        send(to, { type: 'batch', view: this.view.id, row, first: from + 1, records })
        from += records.length
        if (records.length === 0) break
      } while (from < this.origin.received)
      for (const member of members) member.sent = from
    }
  }

  #groups(): Map<number, Progress[]> {
    const groups = new Map<number, Progress[]>()
    for (const member of this.#members) {
      const group = groups.get(member.sent)
      if (group) group.push(member)
      else groups.set(member.sent, [member])
    }
    return groups
  }

  #records(first: number): BorrowedRecord[] {
    const records: BorrowedRecord[] = []
    let bytes = 0
    for (let seq = first; seq <= this.origin.received && records.length < recordsMax; seq++) {
      const entry = this.origin.at(seq)
      if (entry === undefined) break
      bytes += entry.size
      if (records.length > 0 && bytes > this.options.frameBytes) break
      try {
        records.push(entry.borrow())
      } catch (error) {
        entry.fail(error)
        records.push(entry.borrow())
      }
    }
    return records
  }

  confirm(peer: NodeId, seq: number, nowMs: number): void {
    const member = this.#member(peer)
    if (!member || seq <= member.confirmed) return
    member.confirmed = seq
    member.sent = Math.max(member.sent, seq)
    member.stillMs = nowMs
    member.retryMs = this.options.retransmitMs
    member.resentMs = nowMs
    member.rerouted = false
    this.#confirmedMs = nowMs
    // Publishers that get their result now are likely to publish again.
    this.#expected = this.#waiting + this.#sentTogether
  }

  /** The link is new, so frames on the old one are lost. The pauses between retries start again, too. */
  relinked(peer: NodeId, nowMs: number): void {
    const member = this.#member(peer)
    if (!member) return
    member.sent = member.confirmed
    member.retryMs = this.options.retransmitMs
    member.resentMs = nowMs
    this.#owesRow = true
  }

  /** The route to this member has changed. It gets unconfirmed records again, and once the full time to confirm. */
  rerouted(peer: NodeId, nowMs: number): void {
    const member = this.#member(peer)
    if (!member) return
    this.relinked(peer, nowMs)
    if (member.rerouted) return
    member.rerouted = true
    member.stillMs = nowMs
  }

  /** Sends records again that were not confirmed for a while. */
  retransmit(row: readonly number[], nowMs: number, send: (to: readonly NodeId[], batch: Batch) => void): void {
    for (const member of this.#members) {
      if (member.confirmed >= member.sent) {
        member.stillMs = nowMs
        member.resentMs = nowMs
      } else if (nowMs - member.resentMs >= member.retryMs) {
        member.resentMs = nowMs
        member.retryMs = Math.min(retryMostMs, member.retryMs * 2)
        const records = this.#records(member.confirmed + 1)
        send([member.peer], { type: 'batch', view: this.view.id, row, first: member.confirmed + 1, records })
      }
    }
  }

  /** Returns members that have confirmed nothing for this long, although they should have. */
  stalled(nowMs: number, longMs: number): NodeId[] {
    return this.#members
      .filter(({ confirmed, sent, stillMs }) => confirmed < sent && nowMs - stillMs >= longMs)
      .map(({ peer }) => peer)
  }

  /** This node was paused, so the silence of the others does not count. */
  resetTimers(nowMs: number): void {
    for (const member of this.#members) member.stillMs = nowMs
  }

  lag(peer: NodeId): number {
    const member = this.#member(peer)
    return member ? this.origin.received - member.confirmed : 0
  }

  #member(peer: NodeId): Progress | undefined {
    return this.#members.find((member) => member.peer === peer)
  }
}
