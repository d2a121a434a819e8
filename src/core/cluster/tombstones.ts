// Decides when the log of a dead node may be forgotten, and remembers enough about it to judge old cursors.
//
// Each restart of a node adds an origin, and a cursor has one number for every origin, so dead origins must go
// eventually (rule R8). `ViewChange` asks `expired` which origins this node can do without, and all members forget an
// origin in the same view. Afterwards, a subscriber that has missed any of its messages still receives a gap, and one
// that has read them all does not.
import type { NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { LogEnd } from '../log/record.js'
import type { OriginLog } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { DeadEnd } from '../peer-messages.js'
import type { FailureDetector } from './failure-detector.js'

/**
 * A dead origin is kept for this many retention times after its last record, because cursors may still name it for that
 * long.
 */
const lives = 4
/** The most forgotten origins whose last sequence number is remembered. */
const forgottenMax = 1024

/**
 * The part of a cursor's capacity that dead origins may take. It is a third, because three sides of a network split may
 * each know different ones.
 */
const deadShare = 1 / 3
/**
 * When dead origins exceed their share, they are reduced to this part of it, so that not every further restart needs a
 * view change.
 */
const keptShare = 3 / 4

/**
 * Once a record that follows a dead origin's end is this many retention times old, it is certainly evicted, and reveals
 * the gap by itself.
 */
const laterLives = 3

/** Where the log of a dead origin ends, and which records of other origins are known to come after that end. */
interface OriginEnd {
  readonly seq: number
  /**
   * For each member that has committed the whole dead log, the end of its own log at that moment. Its next record is
   * ordered after the dead log.
   */
  readonly after: Map<NodeId, number>
  /** The first committed record that is known to come after the dead log, and when this node noticed its commit. */
  later?: { readonly member: NodeId; readonly seq: number; readonly sinceMs: number }
}

/** Keeps the logs of dead nodes until no cursor needs them (rule R8). All members then drop them in one view change. */
export class Tombstones {
  /** The last sequence number of each forgotten origin. After a long network split, a cursor may name a higher one. */
  readonly #forgotten = new Map<NodeId, number>()
  readonly #ends = new Map<NodeId, OriginEnd>()

  constructor(
    readonly orderedLog: OrderedLog,
    readonly options: CoreOptions,
  ) {}

  /**
   * Compares a cursor's number for a forgotten origin with that origin's end: the subscriber has read all of it
   * (`known`), has `missed` some, or has read `beyond` what this cluster knew.
   */
  originStatus(id: NodeId, seq: number): 'known' | 'missed' | 'beyond' {
    const forgotten = this.#forgotten.get(id) ?? -1
    return seq > forgotten ? 'beyond' : seq < forgotten ? 'missed' : 'known'
  }

  /**
   * The forgotten origins with their last numbers, including those that have since returned. Joining nodes need them to
   * judge old cursors.
   */
  get forgotten(): readonly LogEnd[] {
    const returned = this.orderedLog.origins.filter(({ forgotten }) => forgotten > 0)
    return [...this.#forgotten, ...returned.map(({ id, forgotten }): LogEnd => [id, forgotten])]
  }

  /** Returns the sequence number up to which an origin is forgotten, or 0 if it is not. */
  forgottenOf(id: NodeId): number {
    return this.#forgotten.get(id) ?? 0
  }

  /**
   * Returns the sequence number up to which an origin's records need not be fetched, because they are either here or
   * forgotten.
   */
  held(id: NodeId): number {
    return Math.max(this.orderedLog.received(id), this.forgottenOf(id))
  }

  /**
   * Returns the origins that this node could forget in a view of the `proposed` members, each with the Lamport time of
   * its last record. All members must forget an origin together, because cursors from a node that has forgotten it look
   * incomplete to a node that has not.
   */
  expired(members: FailureDetector, view: readonly NodeId[], proposed: readonly NodeId[], nowMs: number): LogEnd[] {
    const atMs = nowMs - lives * this.options.retentionMs
    const isPresent = (id: NodeId): boolean => view.includes(id) || members.isAlive(members.get(id), nowMs)
    // True if some node has served clients in another view since this origin's last record. Those clients may not have
    // seen that record.
    const missed = ({ id, touchedMs }: OriginLog): boolean => members.servedOtherViews(id, touchedMs)
    const dead = this.orderedLog.origins.filter(
      ({ id, received, committed }) => committed === received && !isPresent(id),
    )
    const crowding = this.#crowding(dead)
    const mayForget = !members.mayLiveOutside(proposed, nowMs)
    // Observers forget an origin later than members do. Until then, they need a later record to see that a cursor
    // without this origin has read all of it.
    const isRead = (origin: OriginLog): boolean => !missed(origin) && (origin.received === 0 || this.#hasLater(origin))
    // A lagging observer may not know yet that this origin has died, and keeps serving clients for up to
    // `--observer-lag`.
    const isNews = ({ id }: OriginLog): boolean =>
      (this.#ends.get(id)?.later?.sinceMs ?? Number.NEGATIVE_INFINITY) > nowMs - this.options.observerLagMs
    const isOver = (origin: OriginLog): boolean =>
      crowding.has(origin)
        ? this.#hasLater(origin) || !missed(origin)
        : mayForget &&
          origin.touchedMs < atMs &&
          !origin.oldest() &&
          !isNews(origin) &&
          (this.#isGapRevealed(origin, nowMs) || isRead(origin))
    return dead.filter(isOver).map(({ id, time }) => [id, time])
  }

  /**
   * Returns the dead origins that must be forgotten early, with their messages. A node in a crash loop leaves more dead
   * origins than a cursor has room for, and the oldest of them go first.
   */
  #crowding(dead: readonly OriginLog[]): ReadonlySet<OriginLog> {
    const most = Math.floor(this.options.cursorOriginsMax * deadShare)
    const named = dead.filter(({ received }) => received > 0)
    if (named.length <= most) return new Set()
    named.sort((a, b) => a.time - b.time || (a.id < b.id ? -1 : 1))
    return new Set(named.slice(0, named.length - Math.floor(most * keptShare)))
  }

  /**
   * True if a record is committed that comes after this origin's end. A cursor that lacks the end also lacks that
   * record, which reveals the gap.
   */
  #hasLater({ id }: OriginLog): boolean {
    return this.#ends.get(id)?.later !== undefined
  }

  /**
   * True if a cursor that lacks the end of this origin gets a gap even after the origin is forgotten. Such a cursor
   * also lacks a later record of a member, which is evicted by now.
   */
  #isGapRevealed({ id }: OriginLog, nowMs: number): boolean {
    const later = this.#ends.get(id)?.later
    return later !== undefined && nowMs - later.sinceMs > laterLives * this.options.retentionMs
  }

  /**
   * True if this origin is being forgotten because no subscriber can have missed its end, so that forgetting it needs
   * no gap.
   */
  #isMissedByNone(origin: OriginLog | undefined, nowMs: number): boolean {
    const isEarly = origin === undefined || origin.touchedMs >= nowMs - lives * this.options.retentionMs
    return !isEarly && !this.#isGapRevealed(origin, nowMs)
  }

  /**
   * True if a subscriber has read all of a dead origin, although its cursor may not name it. That is so if the cursor
   * has `reached` a record that a member accepted after committing the whole dead log.
   */
  isOver(id: NodeId, reached: (member: NodeId) => number): boolean {
    const end = this.#ends.get(id)
    return end !== undefined && [...end.after].some(([member, seq]) => reached(member) > seq)
  }

  /**
   * The ends of all dead logs, for observers and joining nodes, which have not seen the views in which those origins
   * died.
   */
  get deadEnds(): readonly DeadEnd[] {
    return [...this.#ends].map(([id, { seq, after }]) => ({ id, seq, after: [...after] }))
  }

  /**
   * Adopts the ends of dead logs from another node, and drops those of the `known` origins. An end is ignored if this
   * node holds records beyond it.
   */
  learnEnds(known: readonly LogEnd[], ends: readonly DeadEnd[]): void {
    for (const [id] of known) this.#ends.delete(id)
    for (const { id, seq, after } of ends)
      if (this.orderedLog.received(id) <= seq) this.#ends.set(id, { seq, after: new Map(after) })
  }

  /** Looks for the first committed record after the end of each dead log. See `OriginEnd.later`. */
  findLaterRecords(nowMs: number): void {
    for (const end of this.#ends.values()) {
      if (end.later && this.orderedLog.has(end.later.member)) continue
      // The members are listed in the order in which they learned of this end, so the first match has the earliest
      // record.
      const [first] = [...end.after].filter(([member, seq]) => (this.orderedLog.get(member)?.committed ?? 0) > seq)
      if (first) end.later = { member: first[0], seq: first[1] + 1, sinceMs: nowMs }
    }
  }

  /**
   * Called when a view is installed. Every origin outside the view is now dead, and each member's next record comes
   * after its end.
   */
  begin(members: readonly NodeId[]): void {
    for (const { id, received } of this.orderedLog.origins) {
      if (members.includes(id)) {
        this.#ends.delete(id)
        continue
      }
      const known = this.#ends.get(id)
      const end = known?.seq === received ? known : { seq: received, after: new Map<NodeId, number>() }
      this.#ends.set(id, end)
      for (const member of members) if (!end.after.has(member)) end.after.set(member, this.orderedLog.received(member))
    }
  }

  /**
   * Removes a dead origin, and returns its log. If a subscriber may have missed its end, every cursor before the first
   * later record receives a gap from now on.
   */
  forget(id: NodeId, seq: number, nowMs: number): OriginLog | undefined {
    const origin = this.orderedLog.get(id)
    this.orderedLog.remove(id)
    const later = this.#ends.get(id)?.later
    const member = later && this.orderedLog.get(later.member)
    if (member && !this.#isMissedByNone(origin, nowMs)) member.evictedUpTo = Math.max(member.evictedUpTo, later.seq)
    this.#ends.delete(id)
    this.#forgotten.set(id, Math.max(seq, this.#forgotten.get(id) ?? 0))
    const [first] = this.#forgotten.keys()
    if (this.#forgotten.size > forgottenMax && first) this.#forgotten.delete(first)
    return origin
  }

  clear(): void {
    this.#forgotten.clear()
    this.#ends.clear()
  }

  /** Reopens a forgotten origin, because its node has returned after a very long absence or network split. */
  revive(id: NodeId, nowMs: number): void {
    const seq = this.forgottenOf(id)
    this.#forgotten.delete(id)
    if (seq > 0 && !this.orderedLog.has(id)) this.orderedLog.reopen(id, seq, nowMs)
  }

  /**
   * Records that other members had forgotten this origin up to `seq`, although this node may still keep such records.
   * Returns its log.
   */
  returned(id: NodeId, seq: number): OriginLog | undefined {
    const origin = this.orderedLog.get(id)
    if (!origin) return undefined
    origin.forgotten = Math.max(origin.forgotten, seq)
    origin.evictedUpTo = Math.max(origin.evictedUpTo, Math.min(seq, origin.committed))
    return origin
  }
}
