import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Delivery } from '../../../src/core/step.js'
import { type Attempt, precedes, type Truth, type Vector, vectorOf } from './model.js'
import { Violation } from './violation.js'

/** A cursor, and when a node gave it. */
export interface Issued {
  readonly text: string
  readonly atMs: number
}

/** The node and time of an answer. With a gap or a hash of floors, also the messages that the node kept. */
export interface Given {
  readonly by: NodeId
  readonly atMs: number
  readonly kept?: ReadonlySet<Attempt>
  /** How far the node had committed, if `kept` is given. */
  readonly tip?: Vector
}

/** Of an answer, the first `taken` messages were processed, and this cursor is kept. */
interface Taken extends Given {
  readonly taken: number
  readonly cursor: string
}

/** What a chain needs to know of the run. */
export interface RunFacts {
  readonly truth: Truth
  /** Was the cluster partitioned at this moment, or at any time after it? */
  readonly splitSince: (ms: number) => boolean
  /** The same, or all ready nodes have died since then. */
  readonly mayLose: (ms: number) => boolean
  /** True if this is an observer, and the member that it last began to follow is not in a view with this live origin. */
  readonly isOnOtherSide: (observer: NodeId, origin: NodeId) => boolean
  /** Two tries with one key of which only one may come, whatever the clocks say. */
  readonly mustRepeat: (one: Attempt, other: Attempt) => boolean
  /** When the last of all members died. */
  readonly amnesiaMs: () => number
  /** See `Views.hasSurvivorOutside`. */
  readonly isUnknownToSurvivor: (attempt: Attempt) => boolean
  /** See `Views.lossTime`. */
  readonly lossTime: () => number
  /** The members that had died by then. */
  readonly former: ReadonlySet<NodeId>
  /** True if other tenants have messages. Their old floors count for all channels. */
  readonly isShared: boolean
  readonly nowMs: () => number
  readonly retentionMs: number
  readonly quorum: number
  /** Can it be that anything was evicted? */
  readonly evicts: () => boolean
  /** May this origin be forgotten early, since many others have said something later? */
  readonly isCrowdedOut: (attempt: Attempt) => boolean
  /** See `Views.removalsBefore`. */
  readonly removalsBefore: (node: NodeId, dead: NodeId) => ReadonlyMap<NodeId, number>
  /** Have there been more origins than a cursor can name? */
  readonly isCrowded: () => boolean
}

/**
 * One cursor chain, and what it has been given. Every answer must account for every record between the cursor that was
 * sent and the one that came back: given, or behind a gap that was told (C2); in order (C3, C4); cursors only grow (C5).
 */
export class Chain {
  cursor: string | undefined
  gaps = 0
  answers = 0
  readonly seen = new Set<Attempt>()
  #unknownGaps = 0
  readonly #facts: RunFacts
  readonly #channels: ReadonlySet<string>
  readonly #vector = new Map<NodeId, number>()
  /** The chain owes no messages before this position. */
  #start: Vector = new Map()
  /** Everything after `#start` is accounted for; not so while it has no cursor. */
  #based = false
  #last: Attempt | undefined
  /** When its cursor was given. */
  #issuedMs = 0
  /** The Lamport time of its cursor, and when a node first gave it. */
  #time = 0
  #timeMs = Number.POSITIVE_INFINITY
  /** The chain must get all messages that are sent from this time on. */
  #basedMs = Number.POSITIVE_INFINITY
  /** When it was last told of a gap. */
  #gapMs = Number.NEGATIVE_INFINITY
  /** A gap has told it of the losses up to here, and its cursor remembers that. */
  #reported: Vector = new Map()
  #horizon = 0
  /** What the node had already evicted when this chain began without a cursor. Any later eviction needs a gap. */
  #goneAtStart: ReadonlySet<Attempt> = new Set()
  /** Origins that are no longer in its cursor. */
  readonly #leftOut = new Set<NodeId>()
  /** Skipped, as they repeat a key: then the one that has it must come. */
  readonly #repeats: Attempt[] = []
  /** Skipped behind a gap, because the node had evicted them. The other side of a partition may still keep them. */
  readonly #evicted = new Set<Attempt>()

  constructor(
    facts: RunFacts,
    readonly name: string,
    channels: readonly string[],
  ) {
    this.#facts = facts
    this.#channels = new Set(channels)
  }

  /** Starts at a cursor, or where the node is. */
  base(cursor: string, atMs: number): void {
    this.#issuedMs = atMs
    const { vector, time, reported, horizon } = vectorOf(cursor)
    this.#reported = reported
    this.#horizon = horizon
    this.#reach(time, atMs)
    this.#vector.clear()
    for (const [origin, seq] of vector) this.#vector.set(origin, seq)
    this.#start = vector
    this.#based = true
    this.#basedMs = atMs
  }

  accept(delivery: Delivery, { taken, cursor, by, atMs, kept, tip }: Taken): void {
    this.answers++
    const { vector, time, reported, horizon } = vectorOf(cursor)
    if (this.#based && !delivery.gap && horizon > Math.max(time, this.#horizon))
      this.#fail('gap', 'passes losses of forgotten origins without a gap')
    for (const [origin, seq] of reported)
      if (this.#based && !delivery.gap && seq > (this.#reported.get(origin) ?? 0))
        this.#fail('gap', `passes losses of ${origin} without a gap`)
    const given = delivery.messages
      .slice(0, taken)
      .map((delivered) => ({ delivered, attempt: this.#facts.truth.of(delivered) }))
    if (delivery.gap) this.#gap(delivery.gap.reason, by, atMs, kept)
    if (delivery.gap && kept) this.#noteEvicted(vector, kept)
    const fresh = new Set(given.map(({ attempt }) => attempt))
    for (const { delivered, attempt } of given) {
      if (!this.#channels.has(delivered.channel) || attempt.payload.channel !== delivered.channel)
        this.#fail('C2', `${attempt} on ${delivered.channel}`)
      // After a restart of all nodes with clocks that were set back, the cursor says that its gap is about to come.
      const hasGap = this.gaps > 0 || cursor.includes('~~')
      if (this.#facts.quorum > 1 && !hasGap && this.#last && precedes(attempt, this.#last))
        this.#fail('majority', `is given ${attempt} after ${this.#last}, without a gap`)
      this.#give(attempt, delivered.late, delivery.gap !== undefined)
    }
    this.#grow(vector, fresh, delivery.gap !== undefined)
    if (this.#based && !delivery.gap && delivery.messages.length === 0 && !delivery.more)
      this.#forgotten(vector, by, atMs)
    this.#reported = reported
    this.#horizon = horizon
    this.cursor = cursor
    this.#issuedMs = atMs
    this.#reach(time, atMs)
    if (this.#based) return
    const isGone = (attempt: Attempt): boolean =>
      attempt.seq <= (tip?.get(attempt.origin as NodeId) ?? 0) && !kept?.has(attempt)
    if (vectorOf(cursor).hasHash) this.#goneAtStart = new Set(this.#facts.truth.stamped().filter(isGone))
    this.#rebase()
  }

  #noteEvicted(vector: Vector, kept: ReadonlySet<Attempt>): void {
    for (const [origin, to] of vector)
      for (let seq = (this.#vector.get(origin) ?? 0) + 1; seq <= to; seq++) {
        const attempt = this.#facts.truth.at(origin, seq)
        if (attempt && !kept.has(attempt)) this.#evicted.add(attempt)
      }
  }

  #reach(time: number, atMs: number): void {
    if (time <= this.#time) return
    this.#time = time
    this.#timeMs = this.#facts.truth.firstGiven(time, atMs)
  }

  #fail(rule: string, detail: string): never {
    throw new Violation(rule, `${this.name} ${detail}; cursor ${this.cursor}`)
  }

  /**
   * Behind a gap something is missing: a record that its cursor does not cover, and that the node has not kept. Where all
   * that knew an origin are out of reach, or dead, nobody can tell whether the subscriber has had all of it.
   */
  #gap(reason: string, by: NodeId, atMs: number, kept: ReadonlySet<Attempt> = new Set()): void {
    this.gaps++
    if (reason === 'unknown_cursor') this.#unknownGaps++
    this.#gapMs = atMs
    const { truth, mayLose, splitSince, isCrowdedOut } = this.#facts
    if (!this.#based) return
    // A borrowed cursor may owe its subscriber a gap from before.
    const sinceMs = this.cursor?.includes('~~') ? 0 : this.#basedMs
    if (reason === 'unknown_cursor' && mayLose(sinceMs)) return
    // An observer served it the former cluster for a moment. The new one cannot know whether that was all. If that
    // cluster had no messages yet, only the cursor names it.
    const named = [...this.#vector.keys(), ...(this.cursor ? vectorOf(this.cursor).vector.keys() : [])]
    if (reason === 'unknown_cursor' && named.some((id) => this.#facts.former.has(id)) && this.#unknownGaps === 1) return
    // After a majority has lost its memory, nobody can tell what is missing, so everyone gets a gap.
    if (this.#time < this.#facts.lossTime()) return
    if (splitSince(this.#basedMs) && truth.stamped().some(isCrowdedOut)) return
    if (this.#facts.isShared && this.#facts.nowMs() > this.#facts.retentionMs) return
    for (const origin of truth.origins)
      for (const attempt of truth.after(origin, this.#vector.get(origin) ?? 0))
        if (attempt ? !kept.has(attempt) : truth.mayHide(origin)) return
    if (reason === 'evicted' && this.#isBelowCopiedFloor(by, kept)) return
    this.#fail('gap', `is told of a gap (${reason}), and nothing is missing`)
  }

  /**
   * When a log is discarded early, a member's first record after the removal of that log's node becomes a floor. A node
   * that joins later copies the floor without the name of the log (see `Floors.addProxy`). So it cannot tell
   * whether a cursor below that record has read the whole log.
   */
  #isBelowCopiedFloor(by: NodeId, kept: ReadonlySet<Attempt>): boolean {
    const { truth, isCrowdedOut, removalsBefore } = this.#facts
    return [...truth.origins].some((dead) => {
      const last = truth.lastOf(dead)
      if (!last || kept.has(last) || !isCrowdedOut(last)) return false
      return [...removalsBefore(by, dead)].some(([member, removedMs]) => {
        const first = truth.after(member, 0).find((attempt) => attempt && attempt.sentMs >= removedMs)
        return first !== undefined && first.seq > (this.#vector.get(member) ?? 0)
      })
    })
  }

  #give(attempt: Attempt, late: boolean, gap: boolean): void {
    const { origin, seq } = attempt
    attempt.seen = true
    if (attempt.refused) this.#fail('C6', `is given ${attempt}, which was refused`)
    if (origin === undefined) this.#fail('C6', `is given ${attempt}, which was never stamped`)
    if (!this.#mayReturn(attempt, origin)) {
      if (this.seen.has(attempt)) this.#fail('C2', `is given ${attempt} twice`)
      if (seq <= (this.#vector.get(origin) ?? 0)) this.#fail('C4', `is given ${attempt}, which its cursor covers`)
    }
    this.#order(attempt, late)
    if (this.#based && !gap) this.#causes(attempt)
    this.#once(attempt)
    this.seen.add(attempt)
  }

  #order(attempt: Attempt, late: boolean): void {
    const last = this.#last
    const behind = last !== undefined && precedes(attempt, last)
    if (!behind) this.#last = attempt
    if (this.#facts.splitSince(Math.min(attempt.sentMs, last?.sentMs ?? attempt.sentMs))) {
      if (behind && !late && attempt.time < last.time) this.#fail('C3', `gets ${attempt} late, unmarked`)
    } else if (behind) this.#fail('C3', `is given ${attempt} after ${last}`)
    else if (late && !this.#facts.splitSince(this.#timeMs) && !this.#beginsInOldOrder)
      this.#fail('C3', `is told that ${attempt} is late, without a partition`)
  }

  /** A subscriber without a cursor waits at the time of its observer. New members may have an earlier clock. */
  get #beginsInOldOrder(): boolean {
    return this.cursor === undefined && this.#facts.amnesiaMs() > 0
  }

  /** C4: what the node had shown when it took this has come before. */
  #causes(attempt: Attempt): void {
    for (const [origin, seq] of attempt.deps ?? [])
      for (let i = (this.#vector.get(origin) ?? 0) + 1; i <= seq; i++) {
        const cause = this.#facts.truth.at(origin, i)
        if (!cause || !this.#channels.has(cause.payload.channel) || this.seen.has(cause)) continue
        // An observer may have come from the other side of a partition, or all members have restarted.
        if (attempt.isForwarded && this.#facts.mayLose(cause.sentMs)) continue
        if (i <= (this.#reported.get(origin) ?? 0) || this.#goneAtStart.has(cause)) continue
        if (!this.#excused(cause) && !this.#mayForget(origin, i) && !this.#isDropped(cause))
          this.#fail('C4', `is given ${attempt} before ${cause}, which caused it`)
      }
  }

  /** Of several tries with one key it is given one. */
  #once(attempt: Attempt): void {
    for (const other of attempt.rivals)
      if (this.seen.has(other) && this.#facts.mustRepeat(attempt, other))
        this.#fail('C10', `is given ${attempt} and ${other}, which have one key`)
  }

  #excused(attempt: Attempt): boolean {
    return attempt.rivals.length > 0
  }

  /** A majority drops what a node accepted while it was cut off. Then nobody may ever get it, or be told that it is stored. */
  #isDropped(attempt: Attempt): boolean {
    const isKnown = attempt.seen || attempt.shownBy.size > 0 || attempt.states.length > 0
    attempt.refused ||= this.#facts.quorum > 1 && !isKnown
    return attempt.refused
  }

  #grow(vector: Vector, fresh: ReadonlySet<Attempt>, gap: boolean): void {
    for (const [origin, seq] of this.#vector) {
      const now = vector.get(origin)
      if (now === undefined && this.#mayLeaveOut()) this.#leftOut.add(origin)
      else if ((now ?? 0) < seq && !this.#mayForget(origin, seq))
        this.#fail('C5', `goes back from ${seq} to ${now} in ${origin}`)
    }
    for (const [origin, seq] of vector) {
      const from = this.#vector.get(origin) ?? 0
      if (this.#based && !gap) this.#account(origin, from, seq, fresh)
      if (seq > from) this.#vector.set(origin, seq)
    }
    for (const attempt of fresh)
      if ((this.#vector.get(attempt.origin ?? ('' as NodeId)) ?? 0) < attempt.seq)
        this.#fail('C5', `has a cursor that does not cover ${attempt}`)
  }

  /** True if this origin has been silent long enough to be forgotten. */
  #mayForget(origin: NodeId, seq: number): boolean {
    const { truth, nowMs, retentionMs, isCrowdedOut } = this.#facts
    const last = truth.at(origin, seq)
    return !last || nowMs() - last.sentMs > 4 * retentionMs * 0.999 || isCrowdedOut(last)
  }

  /** After a gap, a cursor without space for all origins leaves out those that the subscriber was told of. */
  #mayLeaveOut(): boolean {
    return this.gaps > 0 && this.#facts.isCrowded() && this.#facts.splitSince(this.#basedMs)
  }

  /**
   * One side of a partition had to forget this origin early, because cursors have no space for so many restarts. The
   * other side has kept it, so its messages may come again.
   */
  #mayReturn(attempt: Attempt, origin: NodeId): boolean {
    return this.#leftOut.has(origin) || (this.#facts.splitSince(attempt.sentMs) && this.#facts.isCrowdedOut(attempt))
  }

  #account(origin: NodeId, from: number, to: number, fresh: ReadonlySet<Attempt>): void {
    for (let seq = from + 1; seq <= to; seq++) {
      const attempt = this.#facts.truth.at(origin, seq)
      if (!attempt || !this.#channels.has(attempt.payload.channel) || fresh.has(attempt)) continue
      // The id of a later message may name a forgotten origin, after the subscriber has received that gap.
      if (this.#gapMs > attempt.sentMs && this.#mayReturn(attempt, origin)) continue
      // The origin was forgotten before the subscriber began. An observer that is behind still names it.
      if (from === 0 && this.#basedMs - attempt.sentMs > 4 * this.#facts.retentionMs) continue
      const isForgotten = attempt.time <= this.#horizon && this.#mayForget(origin, seq)
      if (isForgotten || this.#goneAtStart.has(attempt) || seq <= (this.#reported.get(origin) ?? 0))
        this.#evicted.add(attempt)
      else if (this.#excused(attempt)) this.#repeats.push(attempt)
      else if (!this.#isDropped(attempt)) this.#fail('C2', `has lost ${attempt} without a word`)
    }
  }

  /** An empty answer: what the node has shown since this cursor was given must be accounted for, forgotten or not. */
  #forgotten(vector: Vector, by: NodeId, atMs: number): void {
    for (const attempt of this.#facts.truth.shownBetween(by, this.#issuedMs, atMs)) {
      const { origin, seq, payload } = attempt
      if (!origin || !this.#channels.has(payload.channel) || this.seen.has(attempt) || this.#excused(attempt)) continue
      if (seq <= (vector.get(origin) ?? 0) || seq <= (this.#vector.get(origin) ?? 0)) continue
      // An observer that changes sides in a partition drops its copy. The cursor is still before this message, so
      // `#account` and `finishAll` demand the message or a gap once the partition has healed.
      if (this.#facts.splitSince(attempt.sentMs) && this.#facts.isOnOtherSide(by, origin)) continue
      this.#fail('C2', `has lost ${attempt}, which ${by} has forgotten`)
    }
  }

  #rebase(): void {
    this.#start = new Map(this.#vector)
    this.#based = true
    this.#basedMs = this.#issuedMs
  }

  /** Does its cursor account for all of this? */
  reaches(vector: Vector): boolean {
    for (const [origin, seq] of vector) if ((this.#vector.get(origin) ?? 0) < seq) return false
    // Such a cursor is still owed a gap.
    return !this.cursor?.includes('~~')
  }

  /** Has it been given all of these that are its business? All that a subscriber without cursors in empty answers can reach. */
  has(kept: readonly Attempt[]): boolean {
    return this.misses(kept) === undefined
  }

  misses(kept: readonly Attempt[]): Attempt | undefined {
    return this.#based ? kept.find((attempt) => !this.#settled(attempt)) : undefined
  }

  #settled(attempt: Attempt): boolean {
    if (!this.#channels.has(attempt.payload.channel) || this.seen.has(attempt)) return true
    return this.#isBefore(attempt) || this.#hasRepeat(attempt)
  }

  /** At the end: what is still kept on its channels must have been given to it, gap or no gap. */
  finish(kept: readonly Attempt[], earliest: boolean): void {
    for (const attempt of kept) {
      if (!this.#channels.has(attempt.payload.channel) || this.seen.has(attempt)) continue
      if (this.#hasRepeat(attempt) || (this.#evicted.has(attempt) && this.#facts.splitSince(attempt.sentMs))) continue
      if (earliest || (this.#based && !this.#isBefore(attempt))) this.#fail('C2', `never got ${attempt}, which is kept`)
    }
    if (this.gaps > 0) return
    for (const attempt of this.#repeats)
      if (!attempt.rivals.some((other) => this.seen.has(other) || this.#isBefore(other)))
        for (const each of [attempt, ...attempt.rivals])
          if (!this.#isDropped(each)) this.#fail('C2', `got neither ${attempt} nor any other with its key`)
  }

  /** At the end: it was given all that a living node holds, and all that died with the whole cluster, or told of a gap. */
  finishAll(alive: ReadonlySet<NodeId>): void {
    const fromMs = Math.max(this.#basedMs, this.#gapMs)
    for (const attempt of this.#facts.truth.stamped()) {
      const isMine = attempt.sentMs > fromMs && this.#channels.has(attempt.payload.channel)
      if (!isMine || this.seen.has(attempt) || this.#excused(attempt)) continue
      if (attempt.states.some((members) => members.some((id) => alive.has(id))))
        this.#fail('forgotten', `was never given ${attempt}, nor told of a gap`)
      if (this.#facts.quorum > 1 && Number.isFinite(attempt.acknowledgedMs))
        this.#fail('majority', `was never given ${attempt}, which was acknowledged, nor told of a gap`)
      if (attempt.acknowledgedMs <= this.#facts.amnesiaMs() && !this.#facts.isUnknownToSurvivor(attempt))
        this.#fail('restart', `was never given ${attempt}, which died with all members, nor told of a gap`)
    }
  }

  /** Both sides of a partition may accept one key. A subscriber that got one message may skip the other. */
  #hasRepeat(attempt: Attempt): boolean {
    return this.#facts.splitSince(attempt.sentMs) && attempt.rivals.some((other) => this.seen.has(other))
  }

  #isBefore({ origin, seq }: Attempt): boolean {
    return origin !== undefined && seq <= (this.#start.get(origin) ?? 0)
  }
}
