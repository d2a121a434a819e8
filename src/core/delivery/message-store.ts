// Combines an ordered log, its channels and their subscribers into one message store.

import { Channel } from '../channels/channel.js'
import type { MergedFloor } from '../log/floors.js'
import { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { Position } from '../log/record.js'
import { type Entry, lastOf, type OriginLog, type Run } from '../log/record-store.js'
import type { Floor } from '../peer-messages.js'
import { Channels } from '../retention/channels.js'
import type { Duplicate } from '../retention/dedup-keys.js'
import { auditChannels, auditCommitted, auditMemory } from '../retention/invariants.js'
import type { MessageStoreOptions } from './delivery-builder.js'
import { Subscribers } from './subscribers.js'

/**
 * A listener that is called for each commit, while the records still have their payloads. `Followers` implements it to
 * pass commits on to observers.
 */
export interface CommitListener {
  /** True while the commits are passed on to another node. */
  readonly hasFollowers: boolean
  commit(run: Run, nowMs: number): void
  /** Called after `commit` if the committed record has turned out to be a duplicate. */
  markDuplicate(): void
  /** Called when the log has changed by something other than a commit, so that observers must synchronize again. */
  restart(): void
}

/**
 * One totally ordered log of messages, with its channels and subscribers. A node in a mesh cluster has one store, and a
 * node backed by JetStream has one for each tenant.
 */
export class MessageStore {
  readonly orderedLog = new LamportOrderedLog()
  readonly channels: Channels
  readonly subscribers: Subscribers
  listener: CommitListener | undefined
  /**
   * True if message ages are measured by a clock that all nodes share. Otherwise an age is the difference between two
   * nodes' wall clocks, and is too unreliable for enforcing a time to live.
   */
  hasClusterClock = false

  constructor(readonly context: MessageStoreOptions) {
    const { orderedLog } = this
    const { options, usage, results, onPresence } = context
    this.channels = new Channels(orderedLog, options, usage, results.counters, onPresence)
    this.subscribers = new Subscribers({ ...context, orderedLog, channels: this.channels })
    this.channels.purges.onPurge = (tenant, name, purgedMs) => context.values?.erase(tenant, name, purgedMs)
    orderedLog.records.onFailure = (error) => results.reportInternalError(error)
  }

  /**
   * Returns the consecutive uncommitted records, starting at `first`, that can be committed as one batch. The batch
   * ends before the first record that `accepts` rejects. A record that may be a duplicate forms a batch of its own.
   */
  runAt(first: Entry, accepts?: (next: Entry) => boolean): Run {
    const mayGrow = first.origin.at(first.seq + 1)?.continues(first)
    if (!mayGrow || !this.channels.dedupKeys.areNew(first)) return [first]
    return first.runWhile(this.context.options.maxPeerBatchBytes, accepts)
  }

  /**
   * False for a single ordinary message that nothing at this node waits for. Every other kind of record changes state
   * that is used without a read, such as a ban or the state file.
   */
  isAwaited(run: Run): boolean {
    const channel = run[0].channelRef
    // `channel.patterns` is filled only while the channel retains messages, so an empty one may have unlisted readers.
    if (run.length > 1 || !(channel instanceof Channel) || channel.ring.length === 0) return true
    const isOrdinary = channel.retention.kind === 'history'
    const hasReaders = channel.subscribers.length > 0 || channel.patterns.length > 0
    return !isOrdinary || hasReaders || this.listener?.hasFollowers === true
  }

  /**
   * Adds a newly committed batch of messages to their channels, and returns undefined. There are three exceptions:
   * - The batch is a duplicate of a stored message. The batch is dropped, and the stored message is returned.
   * - The batch's payload is already gone. The batch is dropped as lost, so subscribers get a gap event.
   * - Storing the batch throws. The error is logged, and the batch is likewise dropped as lost.
   */
  commit(run: Run): Duplicate | undefined {
    const { results, options, ageMs } = this.context
    const messageAgeMs = Math.max(0, ageMs(run[0]))
    // A commit that nobody waits for may have been postponed.
    if (messageAgeMs < options.retentionMs && this.isAwaited(run)) results.deliveryTimes.add(messageAgeMs, run.length)
    // The time to live counts from the publish, however long the message took to reach this node.
    if (run[0].ttlMs !== undefined && this.hasClusterClock) {
      for (const entry of run) entry.acceptedAtMs = Math.min(entry.acceptedAtMs, results.nowMs - messageAgeMs)
    }
    results.counters.committed += run.length

    try {
      if (!run[0].hasPayload) return this.#dropAsLost(run)
      this.listener?.commit(run, results.nowMs)
      if (run[0].lastValue?.original) this.channels.lastValues.raiseFloorForCopy(run[0])
      const original = this.channels.retain(run, results.nowMs)
      if (original) this.listener?.markDuplicate()
      this.#enforceDedupQuotas()
      return original
    } catch (error) {
      results.reportInternalError(error)
      return this.#dropAsLost(run)
    }
  }

  /**
   * Drops a batch of messages that could not be stored because of a bug, and marks them as lost, so that subscribers
   * get a gap event. Observers are made to resynchronize, so that they learn of the loss too.
   */
  #dropAsLost(run: Run): undefined {
    const { origin, seq } = lastOf(run)
    origin.floors.raise('failed', seq)
    for (const entry of run) this.channels.abandon(entry)
    this.skip(origin, [], seq)
    this.listener?.restart()
  }

  /**
   * Adds a batch of messages that other nodes have already committed. Those nodes have checked them for duplicates, so
   * the check is not repeated.
   */
  adopt(run: Run): void {
    const { results } = this.context
    const { hasPayload, seq, origin } = run[0]
    try {
      // A record without a payload is either a duplicate or, up to `floors.failed`, a message that a bug has lost.
      const isLost = !hasPayload && seq <= origin.floors.failed
      if (isLost) this.#dropAsLost(run)
      else this.channels.adopt(run, results.nowMs)
      this.#enforceDedupQuotas()
    } catch (error) {
      results.reportInternalError(error)
      this.#dropAsLost(run)
    }
  }

  #enforceDedupQuotas(): void {
    const { usage, results } = this.context
    usage.dedupQuotas.keys.enforce(results)
    usage.dedupQuotas.producers.enforce(results)
  }

  /**
   * Records that other nodes have evicted messages that this node never received. `floors` gives the last evicted
   * sequence number for some channels, and `lost` gives one that applies to all channels.
   */
  skip(origin: OriginLog, floors: readonly Floor[], lost: number): void {
    for (const floor of floors) {
      origin.floors.raise('highestOfChannels', floor.seq)
      if (floor.kind === 'channel') {
        this.channels.applyFloor(origin, floor, this.context.results.nowMs)
      } else if (floor.kind === 'prefix' && this.subscribers.waiting === 0) {
        // Waiting subscribers are not checked against prefix floors. So while there are any, the last branch raises
        // the floor for all channels instead.
        origin.floors.addPrefix(floor.prefix, floor.seq)
      } else if (floor.kind === 'expired' && floor.fingerprint === this.channels.rules.fingerprint) {
        // The sender must have the same retention rules. Otherwise its floor `expired` may concern channels that are
        // long-lived here.
        this.#raiseSharedFloor(origin, 'expired', floor.seq)
      } else {
        this.#raiseSharedFloor(origin, 'evicted', floor.seq)
      }
    }
    this.#raiseSharedFloor(origin, 'evicted', lost)
  }

  /** Returns the floors of a log that cover many channels but not all, in the form in which `skip` accepts them. */
  sharedFloors({ floors }: OriginLog): Floor[] {
    const expired: Floor = { kind: 'expired', fingerprint: this.channels.rules.fingerprint, seq: floors.expired }
    const prefixes = floors.prefixes.map(({ prefix, seq }): Floor => ({ kind: 'prefix', prefix, seq }))
    return [expired, ...prefixes]
  }

  /** Raises a floor that many channels share to `seq`, and has all waiting subscribers checked for a gap. */
  #raiseSharedFloor(origin: OriginLog, floor: MergedFloor, seq: number): void {
    const hasRisen = origin.floors.raise(floor, seq)
    if (hasRisen) this.channels.markAllChanged()
  }

  /**
   * Records that any subscriber whose cursor is older than the Lamport time `horizon` may have missed messages.
   * `before` is the log position of the currently waiting subscribers. If it is older than `horizon`, they are marked
   * to be woken with a gap event.
   */
  raiseHorizon(horizon: number, before: Position, lossHorizon = 0): void {
    this.orderedLog.raiseHorizon(horizon, lossHorizon)
    if (before.time < horizon) this.channels.markAllChanged()
  }

  /**
   * Evicts old messages and removes idle channels. If `isNew` is false, only the work left over from the previous call
   * is done (see `Channels.sweep`).
   */
  sweep(nowMs: number, isNew: boolean): void {
    this.channels.expire(nowMs)
    this.channels.sweep(nowMs, isNew)
    // Purges come last, and get only the rest of the work budget. Otherwise a series of purges could use the whole
    // budget in every step, and no other message would expire.
    this.channels.applyPurges()
    this.subscribers.wake(this.orderedLog.position())
  }

  audit(): readonly string[] {
    return [...auditCommitted(this.orderedLog), ...auditChannels(this.channels), ...auditMemory(this.channels)]
  }
}
