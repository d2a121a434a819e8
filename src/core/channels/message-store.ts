import { auditChannels, auditCommitted, auditMemory } from '../invariants.js'
import { OrderedLog } from '../log/ordered-log.js'
import type { Position } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { Floor } from '../peer-messages.js'
import type { MessageStoreOptions } from './answer-builder.js'
import { Channels } from './channels.js'
import type { Repeat } from './claims.js'
import { Subscribers } from './subscribers.js'

/** Is called for each record that is committed, while it still has its content. */
export interface CommitListener {
  commit(entry: Entry, nowMs: number): void
  /** The last one repeats a key. */
  repeats(): void
  /** The log has changed in another way than by a commit. */
  restart(): void
}

/** Messages in one order, with their channels and subscribers. */
export class MessageStore {
  readonly orderedLog = new OrderedLog()
  readonly channels: Channels
  readonly subscribers: Subscribers
  listener: CommitListener | undefined
  /** False if `ageMs` compares wall clocks, which may be far apart. */
  hasClusterClock = false

  constructor(readonly context: MessageStoreOptions) {
    const { orderedLog } = this
    this.channels = new Channels(
      orderedLog,
      context.options,
      context.usage,
      context.results.counters,
      context.onPresence,
    )
    this.subscribers = new Subscribers({ ...context, orderedLog, channels: this.channels })
    orderedLog.slabs.onFailure = (error) => context.results.contain(error)
  }

  /** Keeps a record that is now in the order, unless it repeats another message. That one is then returned. */
  commit(entry: Entry): Repeat | undefined {
    const { results, options, ageMs } = this.context
    const age = Math.max(0, ageMs(entry))
    if (age < options.retentionMs) results.deliveryTimes.add(age)
    // The time to live counts from the publish, however long the message took to come here.
    if (entry.ttlMs !== undefined && this.hasClusterClock) entry.bornMs = Math.min(entry.bornMs, results.nowMs - age)
    results.counters.committed++
    try {
      if (entry.contentBytes === 0) return this.#lose(entry)
      this.listener?.commit(entry, results.nowMs)
      const first = this.channels.keep(entry, results.nowMs)
      if (first) this.listener?.repeats()
      this.#enforceBudgets()
      return first
    } catch (error) {
      results.contain(error)
      return this.#lose(entry)
    }
  }

  /** A bug keeps this message from its subscribers, so they receive a gap. Observers learn of it when they follow again. */
  #lose(entry: Entry): undefined {
    const { origin, seq } = entry
    origin.failedSeq = Math.max(origin.failedSeq, seq)
    this.channels.abandon(entry)
    this.skip(origin, [], seq)
    this.listener?.restart()
  }

  /** Adds a message that other nodes have committed. What they decided about its key stands. */
  adopt(entry: Entry): void {
    const { results } = this.context
    try {
      if (entry.contentBytes === 0 && entry.seq <= entry.origin.failedSeq) this.#lose(entry)
      else this.channels.adopt(entry, results.nowMs)
      this.#enforceBudgets()
    } catch (error) {
      results.contain(error)
      this.#lose(entry)
    }
  }

  #enforceBudgets(): void {
    const { usage, results } = this.context
    usage.budgets.keys.enforce(results)
    usage.budgets.producers.enforce(results)
  }

  /** Other nodes evicted messages that never came here: those below the floors, and all up to `lost`. */
  skip(origin: OriginLog, floors: readonly Floor[], lost: number): void {
    for (const floor of floors) this.channels.raise(origin, floor, this.context.results.nowMs)
    if (lost <= origin.evictedUpTo) return
    origin.evictedUpTo = lost
    this.channels.touchAll()
  }

  /** Cursors older than `horizon` get a gap from now on, and so do the subscribers that have been waiting at `before`. */
  raiseHorizon(horizon: number, before: Position): void {
    this.orderedLog.raiseHorizon(horizon)
    if (before.time < horizon) this.channels.touchAll()
  }

  /** Evicts old messages and removes idle channels. */
  sweep(nowMs: number): void {
    this.channels.expire(nowMs)
    this.channels.tidy(nowMs)
    this.subscribers.wake(this.orderedLog.position())
  }

  audit(): readonly string[] {
    return [...auditCommitted(this.orderedLog), ...auditChannels(this.channels), ...auditMemory(this.orderedLog)]
  }
}
