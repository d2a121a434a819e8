// Applies the records that an observer receives from its source to the observer's message store.

import { missing } from '../../shared/missing.js'
import type { ClusterLog } from '../cluster/cluster-log.js'
import { blocksAfter, lastSeqOf } from '../log/block.js'
import type { NodeId } from '../log/node-id.js'
import { type LogEnd, type Position, type PositionSource, type StampedBlock, sharePosition } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { Committed, Following } from '../peer-messages.js'

/**
 * An observer's copy of the log. It holds only committed records, and never moves backwards, except when it drops
 * everything to start over. Each response from the followed node becomes visible to subscribers atomically.
 */
export class FollowedLog {
  /**
   * The log position just before the commits that have not been delivered to waiting subscribers yet. See
   * `Subscribers.wake`.
   */
  #unwoken: { readonly before: Position; isInOrder: boolean } | undefined

  constructor(private readonly log: ClusterLog) {}

  /**
   * Commits all staged records together, after the followed node has sent everything that this observer lacked.
   * Returns false if records are still missing.
   */
  begin(following: Following): boolean {
    const { orderedLog, tombstones, store, staging } = this.log
    const { committed, lost, forgotten, horizon, time, deadEnds } = following
    const lacksRecords = committed.some(([id, seq]) => staging.endOf(id) < seq)
    if (lacksRecords) return false

    const before = orderedLog.position()
    // Moving up to sequence number 0 moves no records. It only creates each log that this observer does not have yet.
    staging.move(committed.map(([id]) => [id, 0]))
    staging.commit()
    staging.finish()
    committed.forEach(([id], i) => {
      const origin = orderedLog.add(id)
      store.skip(origin, [], Math.min(lost[i] ?? missing(), origin.committed))
    })

    // Adopt what the members have decided about the logs of dead nodes.
    const named = new Set(committed.map(([id]) => id))
    for (const [id, seq] of forgotten) this.#forget(id, seq, named.has(id))
    tombstones.learnEnds(committed, deadEnds)
    tombstones.retire(following.retired)
    store.raiseHorizon(horizon, before, following.lossHorizon)

    orderedLog.advanceTime(time)
    store.subscribers.wake(before)
    return true
  }

  /**
   * Discards a dead node's log up to `seq`, as the members have done. `isNamed` is true if the dead node has come back,
   * so that the node which this observer follows still lists the log. The records after `seq` are then kept.
   */
  #forget(id: NodeId, seq: number, isNamed: boolean): void {
    const { orderedLog, tombstones, store } = this.log
    const existing = orderedLog.get(id)
    if (existing && existing.forgotten >= seq) return
    const isKept = isNamed || orderedLog.received(id) > seq
    const origin = isKept ? tombstones.onReturned(id, seq) : tombstones.forget(id, seq)
    if (origin) store.channels.forget(origin, isKept ? seq : undefined)
  }

  /**
   * Commits the records that the followed node has just committed. Returns false if this observer lacks earlier
   * records. The caller must call `wake` in the same step.
   */
  onCommitted({ before, runs }: Committed, nowMs: number): boolean {
    const { orderedLog, tombstones, store } = this.log
    const lacksRecords = before.some(([id, seq]) => tombstones.heldUpTo(id) < seq)
    const lacksLogs = runs.some(({ origin }) => !orderedLog.has(origin))
    if (lacksRecords || lacksLogs) return false
    if (runs.length === 0) return true

    const ids = before.map(([id]) => id)
    const seqs = before.map(([, seq]) => seq)
    const isAtSamePosition = this.#isAt(before, runs[0]?.records[0]?.time ?? 0)
    if (store.subscribers.waiting > 0) this.#unwoken ??= { before: orderedLog.position(), isInOrder: true }
    if (this.#unwoken && !isAtSamePosition) this.#unwoken.isInOrder = false

    for (const { origin: id, records } of runs) {
      const origin = orderedLog.add(id)
      const slot = ids.indexOf(id)
      const position = isAtSamePosition ? undefined : sharePosition(ids, seqs)
      for (const block of records) seqs[slot] = lastSeqOf(block)
      for (const block of blocksAfter(records, origin.received)) this.#commit(origin, block, position, nowMs)
    }
    return true
  }

  /**
   * Delivers to the waiting subscribers all messages that `onCommitted` has committed since the last call of this
   * method.
   */
  wake(): void {
    if (this.#unwoken) this.log.store.subscribers.wake(this.#unwoken.before, this.#unwoken.isInOrder)
    this.#unwoken = undefined
  }

  /**
   * True if this observer's log is at exactly `position`, where the member's log was before it committed the incoming
   * records. The ids of those records can then be computed from the observer's own log.
   */
  #isAt(position: readonly LogEnd[], time: number): boolean {
    const { ids, committed, lastTime } = this.log.orderedLog
    if (position.length !== ids.length || lastTime > time) return false
    return position.every(([id, seq], i) => id === ids[i] && seq === committed[i])
  }

  /**
   * Stores records that the members have committed. A record that arrives without a payload was a duplicate publish,
   * and only advances the log position.
   */
  #commit(origin: OriginLog, block: StampedBlock, position: PositionSource | undefined, nowMs: number): void {
    const { orderedLog, store } = this.log
    let first: Entry | undefined = origin.append(block, block.seq, block.time, nowMs, store.channels)[0]
    while (first) {
      const run = store.runAt(first)
      orderedLog.commit(run, position)
      if (block.tail.length === 0) store.adopt(run)
      else store.commit(run)
      first = origin.next(origin.committed)
    }
  }
}
