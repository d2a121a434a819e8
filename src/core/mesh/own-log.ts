// The log of the messages that this node accepts. `OwnLog` stamps each of them with a Lamport time (Lamport, 1978), and
// responds to its publisher when `Replication` has committed it.

import { type PendingPublish, PendingPublishes, type PublishLog } from '../admission.js'
import { Channel } from '../channels/channel.js'
import { kindOf } from '../channels/names.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import { countOf } from '../log/block.js'
import type { Block } from '../log/record.js'
import { lastOf, type Run, sizeOfRun } from '../log/record-store.js'
import { completeDedupKeys, type Duplicate } from '../retention/dedup-keys.js'
import { copyOf } from '../retention/last-values.js'
import type { Outcome } from '../step.js'

/**
 * Members take turns copying the last values of dead origins into their own logs. This is the length of one turn. If
 * two turns overlap, a few values are copied twice.
 */
const copyTurnMs = 2000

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
  /** The highest sequence number that this node has used. Its log ends earlier while records of it are dropped. */
  highestSeq = 0
  /** The sequence number of the newest record that `copyValuesForward` has appended to this log. */
  #copiedSeq = 0

  constructor(private readonly mesh: MemberContext) {
    const { results, options } = mesh
    this.pending = new PendingPublishes({ results, options, timedOut: () => timedOut })
  }

  /**
   * Appends the new messages of a publish to this node's log as one atomic batch. The publisher gets its result when
   * the batch is committed.
   */
  append(publish: PendingPublish, blocks: readonly Block[]): void {
    const { origin, orderedLog, options } = this.mesh
    const count = publish.fresh.length
    publish.firstSeq = origin.received + 1
    const completeDedupKey = completeDedupKeys(orderedLog.committedTime(), Math.ceil(options.retentionMs))
    for (const block of blocks) {
      const dedupKey = completeDedupKey(block.dedupKey)
      for (const entry of this.#stamp(block)) entry.dedupKey = dedupKey
    }

    const first = count > 1 ? origin.at(publish.firstSeq) : undefined
    if (first) first.batchRemaining = count - 1
    this.pending.add(publish)
  }

  /** Gives a block its Lamport times and sequence numbers, appends it to this node's log, and returns its records. */
  #stamp(block: Block): Run {
    const { origin, clock, store, results } = this.mesh
    const { nowMs } = results
    const time = clock.stamp(nowMs, countOf(block))
    const run = origin.append(block, origin.received + 1, time, nowMs, store.channels)
    this.highestSeq = origin.received
    const isNewRevocation = kindOf(block.tenant) === 'revocations' && !block.lastValue
    for (const entry of run) {
      const { channelRef: channel } = entry
      if (isNewRevocation) store.channels.lastValues.acceptRevocation(entry)
      else if (channel instanceof Channel && channel.isLastValue && !block.lastValue)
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
  copyValuesForward(): void {
    const { origin, viewChange, tombstones, detector, clock, options, store, now } = this.mesh
    const { members } = viewChange.view
    const turn = Math.floor(clock.clockMs(now.ms) / copyTurnMs)
    const isOwnTurn = members[turn % members.length] === origin.id
    const hasUncommittedCopies = origin.committed < this.#copiedSeq
    if (!isOwnTurn || hasUncommittedCopies || store.channels.lastValues.count === 0) return

    const dueLogs = tombstones.findDue(detector, members, members, now.ms)
    let bytes = 0
    for (const entry of store.channels.lastValues.findValuesToCopy(dueLogs)) {
      bytes += this.appendCopy(copyOf(entry, store.orderedLog, now.ms))
      this.#copiedSeq = origin.received
      if (bytes >= options.maxPeerBatchBytes) return
    }
  }

  /** Appends a copy of a last value, and returns its size in bytes. */
  appendCopy(copy: Block): number {
    return sizeOfRun(this.#stamp(copy))
  }

  /**
   * Called when consecutive records from one of this node's publishes are committed. If they are duplicates of an
   * earlier publish, `original` describes the original message.
   */
  onCommitted(run: Run, original: Duplicate | undefined): void {
    this.settleUpTo(run[0].seq - 1)
    const publish = this.pending.first
    if (!publish || run[0].seq < publish.firstSeq) return
    publish.confirm(run[0].seq - publish.firstSeq, run, original)
    if (lastOf(run).seq !== publish.lastSeq) return
    this.pending.settle(publish, publish.outcome(this.mesh.viewChange.view.members.length))
  }

  /**
   * Responds to the pending publishes whose records all have sequence numbers up to `seq`. This node will never commit
   * those records, because a view change has dropped them.
   */
  settleUpTo(seq: number): void {
    const { pending } = this
    while (pending.first && pending.first.lastSeq <= seq) pending.settle(pending.first, pending.first.outcome(1))
  }
}
