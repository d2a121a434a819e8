import { precedes } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { OriginLog } from '../log/origin-log.js'
import { type Entry, entryOf } from '../log/store/entry.js'
import { MatrixClock } from './matrix-clock.js'
import type { MeshLog } from './mesh-log.js'
import type { Batch, LogEnd } from './message.js'
import { Replicator } from './replicator.js'

/**
 * Replicates messages between the members of one view. Members send each other their new records and report what they
 * hold. The first record in the order is committed once all members hold it (R3, R5).
 */
export class Replication {
  /** Sends the records of this node, and what it holds. There is a new one for each view. */
  replicator: Replicator
  readonly #mesh: MeshLog
  #matrixClock: MatrixClock
  /** The logs of the members. Only they have records to commit. */
  #origins: readonly OriginLog[]
  readonly #send = (to: readonly NodeId[], batch: Batch): void => this.#mesh.send(to, batch)

  constructor(mesh: MeshLog) {
    const { origin, viewChange, options, now } = mesh
    this.#mesh = mesh
    this.#origins = [origin]
    this.#matrixClock = new MatrixClock([origin.id], origin.id, [0])
    this.replicator = new Replicator(viewChange.view, origin, 0, options, now.ms)
  }

  /** Starts a view. All members hold exactly `target`. */
  begin(target: readonly LogEnd[]): void {
    const { orderedLog, origin, viewChange, options, now } = this.#mesh
    const { view } = viewChange
    const reach = new Map(target)
    const start = view.members.map((id) => reach.get(id) ?? 0)
    this.#origins = view.members.map((id) => orderedLog.add(id))
    this.#matrixClock = new MatrixClock(view.members, origin.id, start)
    this.replicator = new Replicator(view, origin, reach.get(origin.id) ?? 0, options, now.ms)
  }

  /** Takes a frame as a whole, or rejects all of it if a part breaks the rules. */
  receive(from: NodeId, batch: Batch): void {
    const { orderedLog, lamport, own, store, results, now } = this.#mesh
    const origin = orderedLog.get(from)
    if (!origin || !this.#matrixClock.has(from)) return
    const fault = this.#fault(origin, batch, now.ms)
    if (fault) {
      results.hangup(from, fault)
      return
    }
    for (const record of batch.records) {
      if (record.seq !== origin.received + 1) continue
      const channel = store.channels.find(record.database, record.channel)
      const entry = entryOf(origin, record.seq, record.time, record, now.ms, channel)
      origin.append(entry)
      own.uncommittedBytes += entry.size
      lamport.witness(record.time)
    }
    // Confirm records that were held before, too: they came again because the last confirmation was lost.
    if (batch.records.length > 0) this.replicator.touch()
    this.#count(from, batch.row, now.ms)
    this.commit()
  }

  #count(from: NodeId, row: readonly number[], nowMs: number): void {
    const { orderedLog, origin } = this.#mesh
    this.#matrixClock.note(from, row)
    if (!this.#matrixClock.settle((id) => orderedLog.received(id))) return
    this.replicator.confirm(from, this.#matrixClock.of(from, origin.id), nowMs)
  }

  #fault(origin: OriginLog, { first, row, records }: Batch, nowMs: number): string | undefined {
    const own = this.#mesh.origin
    if (row.length !== this.#origins.length) return 'a row of another length than the view'
    if ((row[this.#matrixClock.indexOf(own.id)] ?? 0) > own.received) return 'a row that holds more than was ever sent'
    let time = 0
    for (const [i, record] of records.entries()) {
      if (record.seq !== first + i) return 'records with a hole'
      if (record.time <= Math.max(time, record.seq > origin.received ? origin.time : 0)) return 'records out of order'
      time = record.time
    }
    const { lamport, clocks } = this.#mesh
    // The first messages of a new cluster can arrive before its clock is known here. It shows the time of some node.
    const isAdmitted = lamport.admits(time, nowMs) || lamport.admits(time, nowMs, clocks.latestMs)
    return isAdmitted ? undefined : 'a clock that is hours ahead'
  }

  /** R5: commits records in order, as far as all members hold them. */
  commit(): void {
    const { orderedLog, store } = this.#mesh
    let next = this.#next()
    if (!next) return
    // The position before is needed only for waiting subscribers, and most publishes have none.
    const before = store.subscribers.waiting > 0 ? orderedLog.position() : undefined
    for (; next; next = this.#next()) this.#commitOne(next)
    if (before) store.subscribers.wake(before)
  }

  #next(): Entry | undefined {
    let least: Entry | undefined
    for (const origin of this.#origins) {
      if (origin.committed >= origin.received) continue
      const entry = origin.at(origin.committed + 1)
      if (entry && (least === undefined || precedes(entry, least))) least = entry
    }
    return least && this.#mayCommit(least) ? least : undefined
  }

  /** The first record of a batch waits until all members hold the last one. */
  #mayCommit({ origin, seq: first, more }: Entry): boolean {
    const seq = first + more
    return origin.received >= seq && this.#matrixClock.allHold(origin.id, seq)
  }

  #commitOne(entry: Entry): void {
    const { orderedLog, store, own, origin, results } = this.#mesh
    if (!orderedLog.inOrder(entry)) {
      const invariant = `I4: ${entry.origin.id} ${entry.seq} comes after a later one was shown`
      results.report('invariant_broken', { invariant })
    }
    own.uncommittedBytes -= entry.size
    orderedLog.advance(entry)
    entry.positionSource = orderedLog.positionSourceOf(entry)
    const first = store.commit(entry)
    if (entry.origin === origin) own.committed(entry, first)
  }

  /** Sends new records, if it is time. */
  flush(): void {
    const { now } = this.#mesh
    if (this.replicator.nextMs <= now.ms) this.replicator.flush(this.#row(), now.ms, this.#send)
  }

  /** Sends records again that may be lost, and reports once more what this node holds. */
  resend(): void {
    this.replicator.retransmit(this.#row(), this.#mesh.now.ms, this.#send)
  }

  #row(): number[] {
    return this.#origins.map((origin) => origin.received)
  }
}
