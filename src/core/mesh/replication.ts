// Replication within one view: when a record is committed.
//
// `Replication` receives the records of the other members, and commits them and those of `OwnLog` in the order of
// (time, origin). A record is committed only when every member holds it, so an acknowledged message survives as long as
// one member does (rules R2, R3 and R5). `MeshLog` owns both classes.

import { missing } from '../../shared/missing.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import { blocksAfter, lastSeqOf, lastTimeOf } from '../log/block.js'
import { precedes } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import { type Entry, type OriginLog, type Run, sizeOfRun } from '../log/record-store.js'
import type { RecordBatch } from '../peer-messages.js'
import { MatrixClock } from './matrix-clock.js'
import type { OwnLog } from './own-log.js'
import { Replicator } from './replicator.js'

type ReplicationContext = MemberContext & { readonly own: OwnLog; readonly admission: { readonly size: number } }

/** Records that nobody waits for are committed once they have this size, so that no step gets long. */
export const maxPostponedBytes = 8192

const hasUncommitted = ({ committed, received }: OriginLog): boolean => committed < received

/** Returns the first record in the total order that these logs have not committed. It ignores the log `besides`. */
const findEarliestUncommitted = (origins: readonly OriginLog[], besides?: OriginLog): Entry | undefined => {
  let earliest: Entry | undefined
  for (const origin of origins) {
    if (origin === besides || !hasUncommitted(origin)) continue
    const head = origin.at(origin.committed + 1)
    if (head && (!earliest || precedes(head, earliest))) earliest = head
  }
  return earliest
}

/**
 * Replicates records among the members of one view. Members send each other their new records and report how far they
 * hold each log. The earliest uncommitted record is committed once all members hold it (rules R3 and R5).
 */
export class Replication {
  /** Sends this node's records and acknowledgements to the other members. Each view gets a new instance. */
  replicator: Replicator
  #matrixClock: MatrixClock
  /** The logs of the view's members. Within a view, no other log has uncommitted records. */
  #origins: readonly OriginLog[]
  /** False while nobody at this node waits for any uncommitted record. Their commit is then postponed. */
  #isAwaited = false
  readonly #send = (to: readonly NodeId[], batch: RecordBatch): void => this.mesh.send(to, batch)

  constructor(private readonly mesh: ReplicationContext) {
    const { origin, viewChange, options, now } = mesh
    this.#origins = [origin]
    this.#matrixClock = new MatrixClock([origin.id], origin.id, [0])
    this.replicator = new Replicator(viewChange.view, origin, 0, options, now.ms)
  }

  /** Starts replication in a new view. At this point, each log ends at the same record on all members. */
  begin(): void {
    const { orderedLog, origin, viewChange, options, now } = this.mesh
    const { view } = viewChange
    this.#origins = view.members.map((id) => orderedLog.add(id))
    this.#matrixClock = new MatrixClock(view.members, origin.id, this.#ackVector())
    this.replicator = new Replicator(view, origin, origin.received, options, now.ms)
  }

  /**
   * Appends the records in a member's batch, and processes the acknowledgements that came with it. If any part of the
   * batch is invalid, the link is closed instead.
   */
  receive(from: NodeId, batch: RecordBatch): void {
    const { orderedLog, clock, own, admission, store, results, now } = this.mesh
    const origin = orderedLog.get(from)
    if (!origin || !this.#matrixClock.has(from)) return
    const fault = this.#findViolation(origin, batch, now.ms)
    if (fault) {
      results.disconnect(from, fault)
      return
    }

    for (const block of blocksAfter(batch.records, origin.received)) {
      if (block.seq !== origin.received + 1) break
      const run = origin.append(block, block.seq, block.time, now.ms, store.channels)
      own.uncommittedBytes += sizeOfRun(run)
      clock.witness(origin.time)
      this.#isAwaited ||= store.isAwaited(run)
    }

    // Schedule an acknowledgement even if this node already had all of these records. The sender probably repeated them
    // because the previous acknowledgement was lost.
    const hasRecords = batch.records.length > 0
    if (hasRecords) this.replicator.scheduleAck()
    this.#onAckVector(from, batch.ackVector, now.ms)
    this.flushIfQuiet(hasRecords)
    if (this.#isAwaited || admission.size > 0 || own.uncommittedBytes > maxPostponedBytes) this.commit()
  }

  /** Sends due frames in this step unless the node is busy. Only steps with records count towards being busy. */
  flushIfQuiet(hasRecords: boolean): void {
    if (hasRecords) this.replicator.onRecords(this.mesh.now.ms)
    if (this.replicator.isQuiet) this.flush()
  }

  /**
   * Enters a member's acknowledgements into the matrix clock, and tells the replicator how far the member holds this
   * node's log.
   */
  #onAckVector(from: NodeId, ackVector: readonly number[], nowMs: number): void {
    const { origin } = this.mesh
    this.#matrixClock.record(from, ackVector)
    const hasAdvanced = this.#matrixClock.applyAckVectors(this.#origins)
    if (!hasAdvanced) return
    this.replicator.confirm(from, this.#matrixClock.of(from, origin.id), nowMs)
  }

  /** Returns how a batch violates the protocol, or undefined if it is valid. */
  #findViolation(origin: OriginLog, { first, ackVector, records }: RecordBatch, nowMs: number): string | undefined {
    const own = this.mesh.origin
    if (ackVector.length !== this.#origins.length) return 'an ack vector whose length differs from the size of the view'
    const acknowledged = ackVector[this.#matrixClock.indexOf(own.id)] ?? missing()
    if (acknowledged > own.received) return 'an acknowledgement of more messages than were ever sent'

    // The blocks must follow each other without a hole, and their times must rise beyond the end of the origin's log.
    let seq = first - 1
    let time = 0
    for (const block of records) {
      if (block.seq !== seq + 1) return 'records with a hole'
      seq = lastSeqOf(block)
      const firstNewTime = block.time + Math.max(0, origin.received + 1 - block.seq)
      const isBeforeLogEnd = seq > origin.received && firstNewTime <= origin.time
      if (block.time <= time || isBeforeLogEnd) return 'records out of order'
      time = lastTimeOf(block)
    }

    return this.mesh.clock.isPlausible(time, nowMs) ? undefined : 'a clock that is hours ahead'
  }

  /**
   * Commits records in Lamport order for as long as all members hold the next one (rule R5), and wakes their
   * subscribers. The remaining records are committed as soon as possible, because the caller may wait for them.
   */
  commit(): void {
    if (!this.mesh.viewChange.frozen) this.#commitWhile(this.#origins, this.#isHeldByAll)
    this.#isAwaited = this.#origins.some(hasUncommitted)
  }

  /**
   * Commits the records that nobody has waited for. Committing several together is much cheaper, and leaves the CPU to
   * the nodes that deliver them. To the protocol, the delay is the same as that of late acknowledgements.
   */
  commitPostponed(): void {
    if (!this.#isAwaited) this.commit()
  }

  /** Commits records in Lamport order up to these ends, on which a view change has decided. */
  commitUpTo(ends: readonly LogEnd[]): void {
    const endOf = new Map(ends)
    this.#commitWhile(this.mesh.orderedLog.origins, ({ origin, seq }) => seq <= (endOf.get(origin.id) ?? 0))
  }

  #commitWhile(origins: readonly OriginLog[], mayCommit: (first: Entry) => boolean): void {
    const { orderedLog, store } = this.mesh
    let next = this.#nextRun(origins, mayCommit)
    if (!next) return
    // Copy the log position from before these commits only if subscribers are waiting. Nothing else needs it, and the
    // copy takes time.
    const before = store.subscribers.waiting > 0 ? orderedLog.position() : undefined
    while (next) {
      this.#commitRun(next)
      next = this.#nextRun(origins, mayCommit)
    }
    if (before) store.subscribers.wake(before, true)
  }

  /**
   * Returns the next records to commit, provided that the first of them may be committed. The records are consecutive
   * and belong to one publish batch. Checking the first record is enough, because all members hold all of its batch.
   */
  #nextRun(origins: readonly OriginLog[], mayCommit: (first: Entry) => boolean): Run | undefined {
    const first = findEarliestUncommitted(origins)
    if (!first || !mayCommit(first)) return undefined
    if (first.seq === first.origin.received) return [first]

    // The run must end before the next record of any other log.
    const rival = findEarliestUncommitted(origins, first.origin)
    const precedesRival = rival && ((next: Entry) => precedes(next, rival))
    return this.mesh.store.runAt(first, precedesRival)
  }

  /**
   * True if every member holds this record. The first record of a batch is not committed until all members hold the
   * whole batch, which makes the batch atomic.
   */
  readonly #isHeldByAll = ({ origin, seq: first, batchRemaining }: Entry): boolean => {
    const seq = first + batchRemaining
    return origin.received >= seq && this.#matrixClock.allHold(origin.id, seq)
  }

  /**
   * Commits a run of records, adds them to their channels, and confirms them to the publisher if they are this node's.
   */
  #commitRun(run: Run): void {
    const entry = run[0]
    const { orderedLog, store, own, origin, results } = this.mesh
    if (!orderedLog.isInOrder(entry))
      results.stopBroken(`I4: ${entry.origin.id} ${entry.seq} comes after a later one was committed`)
    own.uncommittedBytes -= sizeOfRun(run)
    orderedLog.commit(run)
    const original = store.commit(run)
    if (entry.origin === origin) own.onCommitted(run, original)
  }

  /** When `flush` is next due. A frozen node sends nothing, because its logs may no longer be those of its view. */
  get nextMs(): number {
    return this.mesh.viewChange.frozen ? Number.POSITIVE_INFINITY : this.replicator.nextMs
  }

  /** Sends this node's new records and acknowledgements to the other members, if a send is due. */
  flush(): void {
    const { now } = this.mesh
    if (this.nextMs <= now.ms) this.replicator.flush(this.#ackVector(), now.ms, this.#send)
  }

  /** Retransmits the records that a member has not acknowledged for a while, in case they were lost. */
  resend(): void {
    this.replicator.retransmit(this.#ackVector(), this.mesh.now.ms, this.#send)
  }

  /**
   * Returns the other members that have not yet acknowledged a record which this node has held since before `beforeMs`.
   */
  findLate(beforeMs: number): NodeId[] {
    const isLate = (id: NodeId, origin: OriginLog): boolean => {
      const unacknowledged = origin.at(this.#matrixClock.of(id, origin.id) + 1)
      return unacknowledged !== undefined && unacknowledged.acceptedAtMs < beforeMs
    }
    const others = this.#matrixClock.members.filter((id) => id !== this.mesh.self)
    return others.filter((id) => this.#origins.some((origin) => isLate(id, origin)))
  }

  #ackVector(): number[] {
    return this.#origins.map((origin) => origin.received)
  }
}
