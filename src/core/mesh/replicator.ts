// Sends the records of this node to the other members of a view, and retransmits unacknowledged records.
//
// `Replication` creates one `Replicator` for each view. Every frame also carries this node's ack vector, which
// acknowledges how far this node holds each member's log. The replicator guarantees that each member eventually
// receives every record without a hole, as long as any route to that member works.

import { missing } from '../../shared/missing.js'
import { countAll } from '../log/block.js'
import type { NodeId } from '../log/node-id.js'
import type { StampedBlock } from '../log/record.js'
import { type OriginLog, sizeOfRun } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { RecordBatch, View } from '../peer-messages.js'

/** Tracks, for one other member, which of this node's records have been sent to it and which it has acknowledged. */
interface ReplicationProgress {
  readonly peer: NodeId
  /** The sequence number of the last record that was sent to this member. */
  sent: number
  /** The sequence number of the last record that the member has acknowledged. */
  confirmed: number
  /**
   * When the member last made progress, or had nothing left to acknowledge. The timeout for a stalled member is
   * measured from this time.
   */
  lastProgressMs: number
  /**
   * Delays before this time do not count against the member, because this node was paused or had to find another route
   * to the member.
   */
  exemptUntilMs: number
  retryMs: number
  resentMs: number
  /**
   * True if the route to the member has changed since its last acknowledgement. Only the first route change restarts
   * the member's timeout.
   */
  rerouted: boolean
}

type SendBatch = (to: readonly NodeId[], batch: RecordBatch) => void

const maxRetryMs = 1000
/**
 * While records come at least this far apart on average, a turn of the event loop rarely brings two. Waiting for the end
 * of the turn would then save no frame.
 */
export const quietGapMs = 1
/** The weight of the latest gap in that average. */
const gapWeight = 1 / 16
/** A longer gap counts as this one, so that a burst after a pause is soon recognized. */
const maxGapMs = 4 * quietGapMs
/** The maximum number of records in one frame. */
const maxRecords = 2000

/**
 * Sends this node's records to the other members, and batches them adaptively, like Nagle's algorithm. When idle, a
 * record is sent immediately. Under load, records are held until the previous frame is acknowledged, so frames grow
 * with the load. Unacknowledged records are retransmitted one frame at a time.
 */
export class Replicator {
  readonly #members: ReplicationProgress[]
  /**
   * True if this node has received records since it last sent its ack vector, so other members may be waiting for the
   * acknowledgement.
   */
  #owesAckVector = true
  #flushedMs = Number.NEGATIVE_INFINITY
  /** The sequence number of the last record that was sent to all members. */
  #sent: number
  /** The average time between the steps that have brought records, and when the last one came. */
  #gapMs = maxGapMs
  #arrivedMs = Number.NEGATIVE_INFINITY

  /** Starts to track every other member of `view`. `origin` is this node's own log. */
  constructor(
    readonly view: View,
    readonly origin: OriginLog,
    /** The sequence number up to which all members already hold this node's records when the view begins. */
    held: number,
    readonly options: CoreOptions,
    nowMs: number,
  ) {
    this.#sent = held
    const start = {
      sent: held,
      confirmed: held,
      lastProgressMs: nowMs,
      exemptUntilMs: nowMs,
      retryMs: options.retransmitMs,
      resentMs: nowMs,
      rerouted: false,
    }
    this.#members = view.members.filter((id) => id !== origin.id).map((peer) => ({ peer, ...start }))
  }

  /** Notes that a step has brought records, from a publisher or from another member. */
  onRecords(nowMs: number): void {
    const gapMs = Math.min(maxGapMs, nowMs - this.#arrivedMs)
    this.#gapMs += gapWeight * (gapMs - this.#gapMs)
    this.#arrivedMs = nowMs
  }

  /** True if a frame that is due is sent in the same step. A busy node first reads all its input. */
  get isQuiet(): boolean {
    return this.#gapMs >= quietGapMs
  }

  /** Makes the next flush send this node's acknowledgements, even if there are no new records to send. */
  scheduleAck(): void {
    this.#owesAckVector = true
  }

  /**
   * The time at which `flush` should be called next, where 0 means immediately. Other members need the ack vector to
   * commit, so it never waits. New records wait while the previous frame is unacknowledged.
   */
  get nextMs(): number {
    if (this.#members.length === 0) return Number.POSITIVE_INFINITY
    if (this.#owesAckVector) return 0
    if (this.origin.received === this.#sent) return Number.POSITIVE_INFINITY
    return this.#isConfirmed ? 0 : this.#flushedMs + this.options.gatherMs
  }

  get #isConfirmed(): boolean {
    return this.#members.every(({ sent, confirmed }) => confirmed >= sent)
  }

  /**
   * Sends this node's new records and its acknowledgements (`ackVector`) by calling `send` for each frame. Members that
   * need the same records share a frame.
   */
  flush(ackVector: readonly number[], nowMs: number, send: SendBatch): void {
    if (nowMs < this.nextMs) return
    this.#owesAckVector = false
    this.#flushedMs = nowMs
    this.#sent = this.origin.received
    for (const members of this.#groupBySent()) {
      let from = members[0]?.sent ?? missing()
      const to = members.map(({ peer }) => peer)
      do {
        const records = this.#collectFrame(from + 1)
        send(to, { type: 'batch', view: this.view.id, ackVector, first: from + 1, records })
        from += countAll(records)
        if (records.length === 0) break
      } while (from < this.origin.received)
      for (const member of members) member.sent = from
    }
  }

  /** Groups the members by the last record that was sent to them. Unless a link was replaced, there is one group. */
  #groupBySent(): ReplicationProgress[][] {
    const members = this.#members
    if (members.every(({ sent }) => sent === members[0]?.sent)) return [members]
    return [...Map.groupBy(members, ({ sent }) => sent).values()]
  }

  /** Returns the records for one frame, starting at the sequence number `first`. */
  #collectFrame(first: number): StampedBlock[] {
    const records: StampedBlock[] = []
    const end = first + maxRecords
    let room = this.options.maxPeerBatchBytes
    let entry = this.origin.at(first)
    while (entry && entry.seq < end && (entry.size <= room || records.length === 0)) {
      const run = entry.runWhile(room, ({ seq }) => seq < end)
      try {
        records.push(entry.borrow(run))
      } catch (error) {
        for (const each of run) each.fail(error)
        records.push(...run.map((each) => each.borrow()))
      }
      room -= sizeOfRun(run)
      entry = this.origin.at(entry.seq + run.length)
    }
    return records
  }

  /** Notes that a member has acknowledged this node's records up to `seq`, and restarts that member's timeouts. */
  confirm(peer: NodeId, seq: number, nowMs: number): void {
    const member = this.#member(peer)
    if (!member || seq <= member.confirmed) return
    member.confirmed = seq
    member.sent = Math.max(member.sent, seq)
    member.lastProgressMs = nowMs
    member.retryMs = this.options.retransmitMs
    member.resentMs = nowMs
    member.rerouted = false
  }

  /**
   * Called when the link to a member was replaced. Frames on the old link are lost, so the records that the member has
   * not acknowledged are sent again.
   */
  onRelinked(peer: NodeId, nowMs: number): void {
    const member = this.#member(peer)
    if (!member) return
    member.sent = member.confirmed
    member.retryMs = this.options.retransmitMs
    member.resentMs = nowMs
    this.#owesAckVector = true
  }

  /**
   * Called when messages to a member start taking a different route, directly or through a relay. Resends the records
   * that the member has not acknowledged, and restarts its timeout, but only for the first route change.
   */
  onRerouted(peer: NodeId, nowMs: number): void {
    const member = this.#member(peer)
    if (!member) return
    this.onRelinked(peer, nowMs)
    if (member.rerouted) return
    member.rerouted = true
    member.lastProgressMs = nowMs
    member.exemptUntilMs = nowMs
  }

  /**
   * Retransmits to each member the first frame of the records that it has not acknowledged, with exponential back-off.
   */
  retransmit(ackVector: readonly number[], nowMs: number, send: SendBatch): void {
    for (const member of this.#members) {
      if (member.confirmed >= member.sent) {
        member.lastProgressMs = nowMs
        member.resentMs = nowMs
      } else if (nowMs - member.resentMs >= member.retryMs) {
        member.resentMs = nowMs
        member.retryMs = Math.min(maxRetryMs, member.retryMs * 2)
        const records = this.#collectFrame(member.confirmed + 1)
        send([member.peer], { type: 'batch', view: this.view.id, ackVector, first: member.confirmed + 1, records })
      }
    }
  }

  /** The members that have not acknowledged all records that were sent to them. */
  get unconfirmed(): NodeId[] {
    return this.#members.filter(({ confirmed, sent }) => confirmed < sent).map(({ peer }) => peer)
  }

  /**
   * Returns the members that block the commit of this node's records. A member does so if it has acknowledged nothing
   * for `longMs`, or if it lags by `longMs` while at least half of the view keeps up. If fewer members keep up, the
   * cause is more likely this node itself.
   */
  findStalled(nowMs: number, longMs: number): NodeId[] {
    const keepingUp = this.#members.filter((member) => !this.#isOld(member, nowMs - longMs / 2)).length
    const isHalfKeepingUp = 2 * (keepingUp + 1) >= this.view.members.length
    const isStalled = (member: ReplicationProgress): boolean => {
      if (member.confirmed >= member.sent) return false
      const hasNoProgress = nowMs - member.lastProgressMs >= longMs
      const isLagging = nowMs - member.exemptUntilMs >= longMs && this.#isOld(member, nowMs - longMs)
      return hasNoProgress || (isHalfKeepingUp && isLagging)
    }
    return this.#members.filter(isStalled).map(({ peer }) => peer)
  }

  /** True if the oldest record that this member has not acknowledged was accepted before `beforeMs`. */
  #isOld({ confirmed }: ReplicationProgress, beforeMs: number): boolean {
    const unacknowledged = this.origin.at(confirmed + 1)
    return unacknowledged !== undefined && unacknowledged.acceptedAtMs < beforeMs
  }

  /**
   * Restarts the members' acknowledgement timeouts after this process was paused, because it could not read
   * acknowledgements during the pause.
   */
  resetTimers(nowMs: number): void {
    for (const member of this.#members) {
      member.lastProgressMs = nowMs
      member.exemptUntilMs = nowMs
    }
  }

  lag(peer: NodeId): number {
    const member = this.#member(peer)
    return member ? this.origin.received - member.confirmed : 0
  }

  #member(peer: NodeId): ReplicationProgress | undefined {
    return this.#members.find((member) => member.peer === peer)
  }
}
