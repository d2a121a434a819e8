// Replication within one view: how a message gets its position in the total order, and when it is committed.
//
// `OwnLog` stamps the messages that this node accepts with a Lamport time (Lamport, 1978), and responds to their
// publishers. `Replication` receives the records of the other members, and commits all records in the order of (time,
// origin). A record is committed only when every member holds it, so an acknowledged message survives as long as one
// member does (rules R2, R3 and R5). `MeshLog` owns both classes.

import { missing } from '../../shared/missing.js'
import { type PendingPublish, PendingPublishes, type PublishLog } from '../admission.js'
import { Channel } from '../channels/channel.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import { blocksAfter, countOf, lastSeqOf, lastTimeOf } from '../log/block.js'
import { formatPosition } from '../log/cursor.js'
import { earliestOf, precedes } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { Block, LogEnd } from '../log/record.js'
import { type Entry, lastOf, type OriginLog, type Run, sizeOfRun } from '../log/record-store.js'
import type { RecordBatch } from '../peer-messages.js'
import { completeDedupKeys, type Repeat } from '../retention/dedup-keys.js'
import { copyOf } from '../retention/last-values.js'
import type { Outcome, Publish } from '../step.js'
import { Replicator } from './replicator.js'

/**
 * Members take turns copying the last values of dead origins into their own logs. This is the length of one turn. If
 * two turns overlap, a few values are copied twice.
 */
const carryTurnMs = 2000

const timedOut: Outcome = {
  ok: false,
  code: 'outcome_unknown',
  reason: 'not confirmed by every member in time; it may still be delivered: retry with the same key',
  unknown: true,
}

/**
 * The log of the messages that this node has accepted. A publisher gets its result when every member of the view holds
 * its messages (rule R2).
 */
export class OwnLog implements PublishLog {
  readonly pending: PendingPublishes
  /**
   * The total size, in bytes, of the records from all origins that this node holds but has not committed. Above a
   * limit, publishes are refused.
   */
  uncommittedBytes = 0
  /** The sequence number of the newest record that `carryValues` has appended to this log. */
  #carriedSeq = 0

  constructor(private readonly mesh: MemberContext) {
    const { results, options } = mesh
    this.pending = new PendingPublishes({ results, timeoutMs: options.publishTimeoutMs, timedOut: () => timedOut })
  }

  /**
   * Appends the new messages of a publish to this node's log as one atomic batch. The publisher gets its result when
   * the batch is committed, or immediately for `ack: 'local'`.
   */
  append(publish: PendingPublish, blocks: readonly Block[], ack: Publish['ack']): void {
    const { origin, orderedLog, options } = this.mesh
    const count = publish.fresh.length
    publish.firstSeq = origin.received + 1
    const completeDedupKey = completeDedupKeys(orderedLog.seen(), Math.ceil(options.retentionMs))
    for (const block of blocks) {
      const dedupKey = completeDedupKey(block.dedupKey)
      for (const entry of this.#stamp(block)) entry.dedupKey = dedupKey
    }

    const first = count > 1 ? origin.at(publish.firstSeq) : undefined
    if (first) first.batchRemaining = count - 1

    // Acknowledge `ack: 'local'` immediately, unless `--quorum` is set. With that option, a node that turns out to be
    // partitioned from the majority drops the messages that only it holds, so the publish must wait for the other
    // members.
    if (ack === 'local' && this.mesh.options.quorum === 1) this.#confirmAtOnce(publish)
    else this.pending.add(publish)
  }

  /** Gives a block its Lamport times and sequence numbers, appends it to this node's log, and returns its records. */
  #stamp(block: Block): Run {
    const { origin, lamport, store, results } = this.mesh
    const { nowMs } = results
    const time = lamport.stamp(nowMs, countOf(block))
    const run = origin.append(block, origin.received + 1, time, nowMs, store.channels)
    for (const entry of run) {
      const { channelRef: channel } = entry
      if (channel instanceof Channel && channel.isLastValue && !block.lastValue)
        store.channels.lastValues.accept(entry, channel)
      this.uncommittedBytes += entry.size
    }
    return run
  }

  /**
   * If it is this member's turn, copies the last values of dead origins into this log, so that the logs of those
   * origins can be discarded. Only one frame of copies is uncommitted at a time, so that client publishes are not
   * delayed behind many copies. Purge markers that this member has extended are copied in the same way.
   */
  carryValues(): void {
    const { origin, viewChange, tombstones, detector, lamport, options, store, now } = this.mesh
    const { members } = viewChange.view
    const turn = Math.floor(lamport.clockMs(now.ms) / carryTurnMs)
    const isOwnTurn = members[turn % members.length] === origin.id
    const hasUncommittedCopies = origin.committed < this.#carriedSeq
    if (!isOwnTurn || hasUncommittedCopies || store.channels.lastValues.count === 0) return

    const dueLogs = tombstones.due(detector, members, members, now.ms)
    let bytes = 0
    for (const entry of store.channels.lastValues.toCarry(dueLogs)) {
      bytes += this.appendCopy(copyOf(entry, store.orderedLog, now.ms))
      this.#carriedSeq = origin.received
      if (bytes >= options.frameBytes) return
    }
  }

  /** Appends a copy of a last value, and returns its size in bytes. */
  appendCopy(copy: Block): number {
    return sizeOfRun(this.#stamp(copy))
  }

  /**
   * Acknowledges a publish with `ack: 'local'` before its commit. The ids are provisional: messages of other nodes may
   * still be ordered before them.
   */
  #confirmAtOnce({ publisher, ids, duplicates, fresh, firstSeq }: PendingPublish): void {
    const { orderedLog, origin, results } = this.mesh
    const { origins, seqs, time } = orderedLog.position()
    fresh.forEach((message, i) => {
      const own = seqs.map((seq, slot) => (slot === origin.slot ? firstSeq + i : seq))
      ids[message] = formatPosition({ time, origins, seqs: own })
    })
    results.published(publisher, { ok: true, ids: ids as string[], replicas: 1, duplicates })
  }

  /**
   * Called when consecutive records from one of this node's publishes are committed. If they are duplicates of an
   * earlier publish, `original` describes the original message.
   */
  committed(run: Run, original: Repeat | undefined): void {
    this.passed(run[0].seq - 1)
    const publish = this.pending.first
    if (!publish || run[0].seq < publish.firstSeq) return
    publish.confirm(run[0].seq - publish.firstSeq, run, original)
    if (lastOf(run).seq !== publish.lastSeq) return
    this.pending.settle(publish, publish.outcome(this.mesh.viewChange.view.members.length))
  }

  /**
   * Responds to the pending publishes whose records all have sequence numbers up to `seq`. This node will never commit
   * those records itself, because they were dropped, or another node has already committed and evicted them.
   */
  passed(seq: number): void {
    const { pending } = this
    while (pending.first && pending.first.lastSeq <= seq) pending.settle(pending.first, pending.first.outcome(1))
  }
}

type ReplicationContext = MemberContext & { readonly own: OwnLog }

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
  readonly #send = (to: readonly NodeId[], batch: RecordBatch): void => this.mesh.send(to, batch)

  constructor(private readonly mesh: ReplicationContext) {
    const { origin, viewChange, options, now } = mesh
    this.#origins = [origin]
    this.#matrixClock = new MatrixClock([origin.id], origin.id, [0])
    this.replicator = new Replicator(viewChange.view, origin, 0, options, now.ms)
  }

  /**
   * Starts replication in a new view. `target` gives the last sequence number of each log, which is the same on all
   * members at this point.
   */
  begin(target: readonly LogEnd[]): void {
    const { orderedLog, origin, viewChange, options, now } = this.mesh
    const { view } = viewChange
    const reach = new Map(target)
    const start = view.members.map((id) => reach.get(id) ?? 0)
    this.#origins = view.members.map((id) => orderedLog.add(id))
    this.#matrixClock = new MatrixClock(view.members, origin.id, start)
    this.replicator = new Replicator(view, origin, reach.get(origin.id) ?? 0, options, now.ms)
  }

  /**
   * Appends the records in a member's batch, and processes the acknowledgements that came with it. If any part of the
   * batch is invalid, the link is closed instead.
   */
  receive(from: NodeId, batch: RecordBatch): void {
    const { orderedLog, lamport, own, store, results, now } = this.mesh
    const origin = orderedLog.get(from)
    if (!origin || !this.#matrixClock.has(from)) return
    const fault = this.#findViolation(origin, batch, now.ms)
    if (fault) {
      results.hangup(from, fault)
      return
    }

    for (const block of blocksAfter(batch.records, origin.received)) {
      if (block.seq !== origin.received + 1) break
      const run = origin.append(block, block.seq, block.time, now.ms, store.channels)
      own.uncommittedBytes += sizeOfRun(run)
      lamport.witness(origin.time)
    }

    // Schedule an acknowledgement even if this node already had all of these records. The sender probably repeated them
    // because the previous acknowledgement was lost.
    if (batch.records.length > 0) this.replicator.touch()
    this.#takeAckVector(from, batch.ackVector, now.ms)
    this.commit()
  }

  /**
   * Enters a member's acknowledgements into the matrix clock, and tells the replicator how far the member holds this
   * node's log.
   */
  #takeAckVector(from: NodeId, ackVector: readonly number[], nowMs: number): void {
    const { orderedLog, origin } = this.mesh
    this.#matrixClock.note(from, ackVector)
    const hasAdvanced = this.#matrixClock.applyAckVectors((id) => orderedLog.received(id))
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

    const { lamport } = this.mesh
    // Accept the records' timestamp if it is plausible by the cluster's clock, or else by the wall clock of any node.
    // The first messages of a new cluster can arrive before this node knows the cluster's clock.
    const isAdmitted = lamport.admits(time, nowMs) || lamport.admits(time, nowMs, this.mesh.latestMs)
    return isAdmitted ? undefined : 'a clock that is hours ahead'
  }

  /**
   * Commits records in Lamport order for as long as all members hold the next one (rule R5), and wakes their
   * subscribers.
   */
  commit(): void {
    const { orderedLog, store } = this.mesh
    let next = this.#nextRun()
    if (!next) return
    // Copy the log position from before these commits only if subscribers are waiting. Nothing else needs it, and the
    // copy takes time.
    const before = store.subscribers.waiting > 0 ? orderedLog.position() : undefined
    while (next) {
      this.#commitRun(next)
      next = this.#nextRun()
    }
    if (before) store.subscribers.wake(before, true)
  }

  /**
   * Returns the next records to commit, provided that all members hold them. The records are consecutive and belong to
   * one publish batch. Checking the first record is enough, because a batch is committed only when all members hold all
   * of it.
   */
  #nextRun(): Run | undefined {
    const heads = this.#origins.map((origin) => origin.at(origin.committed + 1))
    const first = earliestOf(heads)
    if (!first || !this.#mayCommit(first)) return undefined
    if (first.seq === first.origin.received) return [first]

    // The run must end before the next record of any other log.
    const rival = earliestOf(heads.filter((head) => head !== first))
    const precedesRival = rival && ((next: Entry) => precedes(next, rival))
    return this.mesh.store.runAt(first, precedesRival)
  }

  /**
   * True if every member holds this record. The first record of a batch is not committed until all members hold the
   * whole batch, which makes the batch atomic.
   */
  #mayCommit({ origin, seq: first, batchRemaining }: Entry): boolean {
    const seq = first + batchRemaining
    return origin.received >= seq && this.#matrixClock.allHold(origin.id, seq)
  }

  /**
   * Commits a run of records, adds them to their channels, and confirms them to the publisher if they are this node's.
   */
  #commitRun(run: Run): void {
    const entry = run[0]
    const { orderedLog, store, own, origin, results } = this.mesh
    if (!orderedLog.inOrder(entry))
      results.stopBroken(`I4: ${entry.origin.id} ${entry.seq} comes after a later one was committed`)
    own.uncommittedBytes -= sizeOfRun(run)
    orderedLog.commit(run)
    const original = store.commit(run)
    if (entry.origin === origin) own.committed(run, original)
  }

  /** Sends this node's new records and acknowledgements to the other members, if a send is due. */
  flush(): void {
    const { now } = this.mesh
    if (this.replicator.nextMs <= now.ms) this.replicator.flush(this.#ackVector(), now.ms, this.#send)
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

/**
 * A matrix clock (Wuu and Bernstein, 1984): `ackVectors[j][k]` is the last sequence number of member k's log that
 * member j has acknowledged. Entries never decrease (invariant I5).
 *
 * An acknowledgement from j takes effect only after this node has received all records that j had written when it sent
 * the acknowledgement (rule R3). Otherwise a record from j with an earlier Lamport time could still be in transit.
 */
class MatrixClock {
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

  note(from: NodeId, ackVector: readonly number[]): void {
    const pending = this.#pending[this.indexOf(from)]
    if (pending) raise(pending, ackVector)
  }

  /**
   * Applies each member's pending ack vector, provided that this node has received all records that the member had
   * written when it sent the vector. Returns true if any entry of the matrix clock has advanced.
   */
  applyAckVectors(receivedOf: (id: NodeId) => number): boolean {
    let changed = false
    for (let member = 0; member < this.members.length; member++) {
      const id = this.members[member]
      const pending = this.#pending[member]
      const ackVector = this.#ackVectors[member]
      if (member === this.#me || !id || !pending || !ackVector) continue
      if (receivedOf(id) < (pending[member] ?? missing())) continue
      if (raise(ackVector, pending)) changed = true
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
const raise = (ackVector: number[], by: readonly number[]): boolean => {
  let raised = false
  for (let k = 0; k < ackVector.length; k++) {
    const value = by[k] ?? missing()
    if (value <= (ackVector[k] ?? missing())) continue
    ackVector[k] = value
    raised = true
  }
  return raised
}
