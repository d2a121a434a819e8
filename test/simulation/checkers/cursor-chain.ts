// Checks everything that one subscriber receives: each message once or a gap, in order, and with cursors that only
// advance. Most of the file decides whether a lost majority or an eviction permits an exception.
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Delivery } from '../../../src/core/step.js'
import { type Attempt, type Model, parsePosition, precedes, type Vector } from './model.js'
import { type Rule, Violation } from './violation.js'

/** A cursor, and the time at which a node issued it. */
export interface IssuedCursor {
  readonly text: string
  readonly atMs: number
}

/** The state of a node at the moment when it emitted a delivery. */
export interface NodeSnapshot {
  readonly by: NodeId
  readonly atMs: number
  /** The messages that the node retained. Only set if the delivery has a gap, or its cursor has a hash of floors. */
  readonly retained?: ReadonlySet<Attempt>
  /** How far the node had committed. Set together with `retained`. */
  readonly tip?: Vector
}

/** A client may disconnect in the middle of a delivery, and then resume from the id of its last processed message. */
interface ProcessedDelivery extends NodeSnapshot {
  readonly processedCount: number
  readonly cursor: string
}

/** What the checkers need to know about the run. */
export interface RunFacts {
  readonly model: Model
  /** See `Views.mayHaveLostSince`. */
  readonly mayHaveLostSince: (ms: number) => boolean
  /** True if these attempts have the same dedup key, and the later one must be recognized as a duplicate. */
  readonly mustDeduplicate: (one: Attempt, other: Attempt) => boolean
  /** See `Views.lossTime`. */
  readonly lossTime: () => number
  /** See `Views.formerMembers`. */
  readonly formerMembers: ReadonlySet<NodeId>
  /** True if this node is an observer that has not learned yet that its cluster has been replaced. */
  readonly followsFormerCluster: (node: NodeId) => boolean
  /** True if other tenants have messages. The floors that their old messages leave apply to all channels. */
  readonly hasOtherTenants: boolean
  readonly nowMs: () => number
  readonly retentionMs: number
  /** True if the retention settings allow any message of this run to be evicted. */
  readonly mayEvict: () => boolean
  /** True if this attempt's origin may be forgotten early, because many other origins have later records. */
  readonly isCrowdedOut: (attempt: Attempt) => boolean
  /** See `Views.removalsBefore`. */
  readonly removalsBefore: (node: NodeId, dead: NodeId) => ReadonlyMap<NodeId, number>
}

/**
 * The deliveries of one subscriber that always resumes from its last cursor. Each delivery must account for every
 * record between the previous cursor and the new one: the record is delivered, or a gap is reported.
 */
export class CursorChain {
  cursor: string | undefined
  gaps = 0
  deliveries = 0
  readonly seen = new Set<Attempt>()
  readonly #facts: RunFacts
  readonly #channels: ReadonlySet<string>
  /** The highest sequence number of each origin that the subscriber's cursors have named. */
  readonly #vector = new Map<NodeId, number>()
  /** The subscriber is owed no messages up to this position. */
  #start: Vector = new Map()
  /** True once `#start` is known. From then on, every record must be accounted for. */
  #hasStart = false
  /** The latest delivered message in the total order. */
  #last: Attempt | undefined
  /** When the current cursor was issued. */
  #issuedMs = 0
  /** The Lamport time of the cursor. */
  #time = 0
  /** The subscriber must receive all messages that are sent from this time on. */
  #startMs = Number.POSITIVE_INFINITY
  /** When the last gap was reported. */
  #gapMs = Number.NEGATIVE_INFINITY
  /** The losses up to this position have been reported as a gap, and the cursor records that. */
  #reported: Vector = new Map()
  #horizon = 0
  /** What the node had already evicted when this chain began without a cursor. Any later eviction needs a gap. */
  #evictedAtStart: ReadonlySet<Attempt> = new Set()
  #seenBeforeLastChange: readonly Attempt[] = []
  readonly #repeatable = new Set<Attempt>()
  /** Messages that were skipped as duplicates. Another attempt with the same dedup key must be delivered instead. */
  readonly #skippedDuplicates: Attempt[] = []
  /** Messages that were reported as a gap, because the node had evicted them or belonged to another history. */
  readonly #evicted = new Set<Attempt>()

  constructor(
    facts: RunFacts,
    readonly name: string,
    channels: readonly string[],
  ) {
    this.#facts = facts
    this.#channels = new Set(channels)
  }

  /** Sets the position after which the subscriber must miss nothing. */
  startAt(cursor: string, atMs: number): void {
    this.#issuedMs = atMs
    const { vector, time, reported, horizon } = parsePosition(cursor)
    this.#reported = reported
    this.#horizon = horizon
    this.#time = time
    this.#vector.clear()
    for (const [origin, seq] of vector) this.#vector.set(origin, seq)
    this.#start = vector
    this.#hasStart = true
    this.#startMs = atMs
  }

  /** Checks a delivery, and advances the chain to its cursor. */
  accept(delivery: Delivery, { processedCount, cursor, by, atMs, retained, tip }: ProcessedDelivery): void {
    this.deliveries++
    const { vector, time, reported, horizon } = parsePosition(cursor)
    if (this.#hasStart && !delivery.gap && horizon > Math.max(time, this.#horizon))
      this.#fail('unreported gap', 'passes losses of forgotten origins without a gap')
    for (const [origin, seq] of reported)
      if (this.#hasStart && !delivery.gap && seq > (this.#reported.get(origin) ?? 0))
        this.#fail('unreported gap', `passes losses of ${origin} without a gap`)
    const processed = delivery.messages
      .slice(0, processedCount)
      .map((delivered) => ({ delivered, attempt: this.#facts.model.getAttempt(delivered) }))
    if (delivery.gap) this.#checkGap(delivery.gap.reason, by, atMs, retained)
    if (delivery.gap && delivery.gap.reason !== 'evicted') this.#changeHistory(vector)
    if (delivery.gap && retained) this.#recordEvicted(vector, retained)
    const fresh = new Set(processed.map(({ attempt }) => attempt))
    for (const { delivered, attempt } of processed) {
      if (!this.#channels.has(delivered.channel) || attempt.payload.channel !== delivered.channel)
        this.#fail('bad response', `receives ${attempt} on the wrong channel ${delivered.channel}`)
      this.#checkMessage(attempt, delivery.gap !== undefined)
      this.#checkId(attempt, delivered.id)
    }
    this.#advanceVector(vector, fresh, delivery.gap !== undefined)
    if (this.#hasStart && !delivery.gap && delivery.messages.length === 0 && !delivery.more)
      this.#checkNoneForgotten(vector, by, atMs)
    this.#reported = reported
    this.#horizon = horizon
    this.cursor = cursor
    this.#issuedMs = atMs
    this.#time = time
    if (this.#hasStart) return
    const isEvicted = (attempt: Attempt): boolean =>
      attempt.seq <= (tip?.get(attempt.origin as NodeId) ?? 0) && !retained?.has(attempt)
    if (parsePosition(cursor).hasHash)
      this.#evictedAtStart = new Set(this.#facts.model.positionedAttempts().filter(isEvicted))
    this.#startAtCurrentCursor()
  }

  /** After this kind of gap, the cursor leaves out what it has read in another history, whose order no longer counts. */
  #changeHistory(vector: Vector): void {
    // A subscriber that goes to another history and back may receive messages again. It has had two gaps by then.
    for (const attempt of this.#seenBeforeLastChange) this.#repeatable.add(attempt)
    this.#seenBeforeLastChange = [...this.seen]
    this.#last = undefined
    for (const [origin, seq] of this.#vector) this.#vector.set(origin, Math.min(seq, vector.get(origin) ?? 0))
  }

  /** Checks that a message has one id for all subscribers. The part after `..` belongs to the subscriber's cursor. */
  #checkId(attempt: Attempt, id: string): void {
    const [messageId] = id.split('..')
    attempt.id ??= messageId
    if (attempt.id !== messageId)
      this.#fail('id mismatch', `receives ${attempt} as ${id}, and another as ${attempt.id}`)
  }

  #recordEvicted(vector: Vector, retained: ReadonlySet<Attempt>): void {
    for (const [origin, to] of vector)
      for (let seq = (this.#vector.get(origin) ?? 0) + 1; seq <= to; seq++) {
        const attempt = this.#facts.model.at(origin, seq)
        if (attempt && !retained.has(attempt)) this.#evicted.add(attempt)
      }
  }

  #fail(rule: Rule, detail: string): never {
    throw new Violation(rule, `${this.name} ${detail}; cursor ${this.cursor}`)
  }

  /**
   * Checks that a gap is justified: there must be a record that the cursor does not cover, and that the node does not
   * retain. A gap is also allowed if all nodes that knew an origin are unreachable or have crashed, because no node can
   * then know whether the subscriber has received all of its records.
   */
  #checkGap(reason: string, by: NodeId, atMs: number, retained: ReadonlySet<Attempt> = new Set()): void {
    this.gaps++
    this.#gapMs = atMs
    const { model, mayHaveLostSince } = this.#facts
    if (!this.#hasStart) return
    if (reason !== 'evicted' && mayHaveLostSince(this.#issuedMs)) return
    // An observer briefly served this subscriber the messages of the former cluster. The new cluster cannot know
    // whether those were all. If the former cluster had no messages yet, only the cursor's text names one of its nodes.
    const named = [...this.#vector.keys(), ...(this.cursor ? parsePosition(this.cursor).vector.keys() : [])]
    if (reason !== 'evicted' && named.some((id) => this.#facts.formerMembers.has(id))) return
    // After a majority has lost its state, no node can know what is missing, so every subscriber receives a gap.
    if (this.#time < this.#facts.lossTime()) return
    // In the other direction, such an observer cannot know a cursor of the new cluster.
    if (reason === 'unknown_cursor' && this.#facts.followsFormerCluster(by)) return
    if (reason !== 'evicted') this.#fail('false gap', `receives a gap (${reason}), although no majority was lost`)
    if (this.#facts.hasOtherTenants && this.#facts.nowMs() > this.#facts.retentionMs) return
    for (const origin of model.origins)
      for (const attempt of model.after(origin, this.#vector.get(origin) ?? 0))
        if (attempt ? !retained.has(attempt) : model.mayHaveUnknownMessage(origin)) return
    if (this.#isBelowCopiedFloor(by, retained)) return
    this.#fail('false gap', `receives a gap (${reason}), although nothing is missing`)
  }

  /**
   * When a log is discarded early, a member's first record after the removal of that log's node becomes a floor. A node
   * that joins later copies the floor without the name of the log (see `Floors.addProxy`). So it cannot tell
   * whether a cursor below that record has read the whole log.
   */
  #isBelowCopiedFloor(by: NodeId, retained: ReadonlySet<Attempt>): boolean {
    const { model, isCrowdedOut, removalsBefore } = this.#facts
    return [...model.origins].some((dead) => {
      const last = model.lastOf(dead)
      if (!last || retained.has(last) || !isCrowdedOut(last)) return false
      return [...removalsBefore(by, dead)].some(([member, removedMs]) => {
        const first = model.after(member, 0).find((attempt) => attempt && attempt.sentMs >= removedMs)
        return first !== undefined && first.seq > (this.#vector.get(member) ?? 0)
      })
    })
  }

  #checkMessage(attempt: Attempt, gap: boolean): void {
    const { origin, seq } = attempt
    attempt.seen = true
    if (attempt.refused) this.#fail('phantom', `receives ${attempt}, which was refused`)
    if (origin === undefined) this.#fail('phantom', `receives ${attempt}, which no node has accepted`)
    if (this.seen.has(attempt) && !this.#repeatable.delete(attempt))
      this.#fail('duplicated', `receives ${attempt} twice`)
    if (seq <= (this.#vector.get(origin) ?? 0))
      this.#fail('behind cursor', `receives ${attempt}, which its cursor covers`)
    if (this.#last && precedes(attempt, this.#last))
      this.#fail('out of order', `receives ${attempt} after ${this.#last}`)
    this.#last = attempt
    if (this.#hasStart && !gap) this.#checkCauses(attempt)
    this.#checkStoredOnce(attempt)
    this.seen.add(attempt)
  }

  /** Checks that the subscriber already has every message that the accepting node had committed before this one. */
  #checkCauses(attempt: Attempt): void {
    for (const [origin, seq] of attempt.deps ?? [])
      for (let i = (this.#vector.get(origin) ?? 0) + 1; i <= seq; i++) {
        const cause = this.#facts.model.at(origin, i)
        if (!cause || !this.#channels.has(cause.payload.channel) || this.seen.has(cause)) continue
        // The attempt may have been sent to an observer that then followed another history.
        if (attempt.isForwarded && this.#facts.mayHaveLostSince(cause.sentMs)) continue
        if (i <= (this.#reported.get(origin) ?? 0) || this.#evictedAtStart.has(cause)) continue
        if (!this.#mayBeDuplicate(cause) && !this.#mayForget(origin, i) && !this.#assumeDiscarded(cause))
          this.#fail('causality', `receives ${attempt} before ${cause}, which caused it`)
      }
  }

  /** Checks that at most one of the attempts with the same dedup key is delivered. */
  #checkStoredOnce(attempt: Attempt): void {
    for (const other of attempt.rivals)
      if (this.seen.has(other) && this.#facts.mustDeduplicate(attempt, other))
        this.#fail('stored twice', `receives ${attempt} and ${other}, which have the same key`)
  }

  #mayBeDuplicate(attempt: Attempt): boolean {
    return attempt.rivals.length > 0
  }

  /**
   * The majority discards what a node has accepted while it was partitioned. Returns true if that may
   * have happened to this attempt, and then marks it as refused, so that it must never be delivered or acknowledged.
   */
  #assumeDiscarded(attempt: Attempt): boolean {
    const isKnown = attempt.seen || attempt.deliveredBy.size > 0 || attempt.replicaSets.length > 0
    attempt.refused ||= !isKnown
    return attempt.refused
  }

  /** Checks that the cursor has only advanced, and that it has skipped no message without a gap. */
  #advanceVector(vector: Vector, fresh: ReadonlySet<Attempt>, gap: boolean): void {
    for (const [origin, seq] of this.#vector) {
      const now = vector.get(origin)
      if ((now ?? 0) < seq && !this.#mayForget(origin, seq))
        this.#fail('bad cursor', `goes back from ${seq} to ${now} in ${origin}`)
    }
    for (const [origin, seq] of vector) {
      const from = this.#vector.get(origin) ?? 0
      if (this.#hasStart && !gap) this.#checkNoneSkipped(origin, from, seq, fresh)
      if (seq > from) this.#vector.set(origin, seq)
    }
    for (const attempt of fresh)
      if ((this.#vector.get(attempt.origin ?? ('' as NodeId)) ?? 0) < attempt.seq)
        this.#fail('bad cursor', `has a cursor that does not cover ${attempt}`)
  }

  /** True if this origin has been silent long enough to be forgotten. */
  #mayForget(origin: NodeId, seq: number): boolean {
    const { model, nowMs, retentionMs, isCrowdedOut } = this.#facts
    const last = model.at(origin, seq)
    return !last || nowMs() - last.sentMs > 4 * retentionMs * 0.999 || isCrowdedOut(last)
  }

  /** Checks that each record that the cursor has just passed is among the `fresh` ones, or may be skipped. */
  #checkNoneSkipped(origin: NodeId, from: number, to: number, fresh: ReadonlySet<Attempt>): void {
    for (let seq = from + 1; seq <= to; seq++) {
      const attempt = this.#facts.model.at(origin, seq)
      if (!attempt || !this.#channels.has(attempt.payload.channel) || fresh.has(attempt)) continue
      // The origin was forgotten before the subscriber began. An observer that is behind still names it.
      if (from === 0 && this.#startMs - attempt.sentMs > 4 * this.#facts.retentionMs) continue
      const isForgotten = attempt.time <= this.#horizon && this.#mayForget(origin, seq)
      if (isForgotten || this.#evictedAtStart.has(attempt) || seq <= (this.#reported.get(origin) ?? 0))
        this.#evicted.add(attempt)
      else if (this.#mayBeDuplicate(attempt)) this.#skippedDuplicates.push(attempt)
      else if (!this.#assumeDiscarded(attempt)) this.#fail('unreported gap', `has missed ${attempt} without a gap`)
    }
  }

  /**
   * Checks an empty delivery. The subscriber must have every message that this node has delivered to anyone since the
   * previous cursor, even if the node has forgotten that message's origin.
   */
  #checkNoneForgotten(vector: Vector, by: NodeId, atMs: number): void {
    for (const attempt of this.#facts.model.deliveredBetween(by, this.#issuedMs, atMs)) {
      const { origin, seq, payload } = attempt
      if (!origin || !this.#channels.has(payload.channel) || this.seen.has(attempt) || this.#mayBeDuplicate(attempt))
        continue
      if (seq <= (vector.get(origin) ?? 0) || seq <= (this.#vector.get(origin) ?? 0)) continue
      this.#fail('unreported gap', `has missed ${attempt}, which ${by} has forgotten`)
    }
  }

  #startAtCurrentCursor(): void {
    this.#start = new Map(this.#vector)
    this.#hasStart = true
    this.#startMs = this.#issuedMs
  }

  /** True if the cursor has reached this position. */
  hasReached(vector: Vector): boolean {
    for (const [origin, seq] of vector) if ((this.#vector.get(origin) ?? 0) < seq) return false
    return true
  }

  /**
   * True if the subscriber has received all of these messages that it is owed. This replaces `hasReached` for a
   * subscriber that gets no cursor from an empty response.
   */
  hasReceivedAll(retained: readonly Attempt[]): boolean {
    return this.findMissing(retained) === undefined
  }

  findMissing(retained: readonly Attempt[]): Attempt | undefined {
    return this.#hasStart ? retained.find((attempt) => !this.#isAccountedFor(attempt)) : undefined
  }

  #isAccountedFor(attempt: Attempt): boolean {
    if (!this.#channels.has(attempt.payload.channel) || this.seen.has(attempt)) return true
    return this.#isBeforeStart(attempt) || this.#hasSeenRival(attempt)
  }

  /** Checks at the end of a run that every message that is still retained was delivered, even if a gap was reported. */
  checkRetainedDelivered(retained: readonly Attempt[], earliest: boolean): void {
    for (const attempt of retained) {
      if (!this.#channels.has(attempt.payload.channel) || this.seen.has(attempt)) continue
      if (this.#hasSeenRival(attempt) || (this.#evicted.has(attempt) && this.#facts.mayHaveLostSince(attempt.sentMs)))
        continue
      if (earliest || (this.#hasStart && !this.#isBeforeStart(attempt)))
        this.#fail('unreported gap', `never received ${attempt}, which is retained`)
    }
    if (this.gaps > 0) return
    for (const attempt of this.#skippedDuplicates)
      if (!attempt.rivals.some((other) => this.seen.has(other) || this.#isBeforeStart(other)))
        for (const each of [attempt, ...attempt.rivals])
          if (!this.#assumeDiscarded(each))
            this.#fail('unreported gap', `received neither ${attempt} nor any other attempt with its key`)
  }

  /**
   * Checks at the end of a run that a message was delivered or reported as a gap if a surviving node has had it, or if
   * it was lost with the whole cluster.
   */
  checkNoneMissed(alive: ReadonlySet<NodeId>): void {
    const fromMs = Math.max(this.#startMs, this.#gapMs)
    for (const attempt of this.#facts.model.positionedAttempts()) {
      const isOwed = attempt.sentMs > fromMs && this.#channels.has(attempt.payload.channel)
      if (!isOwed || this.seen.has(attempt) || this.#mayBeDuplicate(attempt)) continue
      if (attempt.replicaSets.some((members) => members.some((id) => alive.has(id))))
        this.#fail('never delivered', `received neither ${attempt} nor a gap`)
      if (Number.isFinite(attempt.acknowledgedMs))
        this.#fail('unreported restart', `received neither ${attempt}, which was acknowledged, nor a gap`)
    }
  }

  /**
   * Two histories may each accept the same key. A subscriber that has received one message may skip the other.
   */
  #hasSeenRival(attempt: Attempt): boolean {
    return this.#facts.mayHaveLostSince(attempt.sentMs) && attempt.rivals.some((other) => this.seen.has(other))
  }

  #isBeforeStart({ origin, seq }: Attempt): boolean {
    return origin !== undefined && seq <= (this.#start.get(origin) ?? 0)
  }
}
