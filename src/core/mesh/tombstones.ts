import type { NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { OriginLog } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { DeadEnd, LogEnd } from '../peer-messages.js'
import type { FailureDetector } from './failure-detector.js'

/** A dead origin is remembered for this many retention times, because cursors may name it for so long. */
const lives = 4
/** Maximum number of forgotten origins that are remembered. */
const forgottenMax = 1024

/** Dead origins may take this share of a cursor. Three sides of a split may each remember others. */
const deadShare = 1 / 3
/** Above that share, origins are forgotten down to this part of it, so not every dead node needs a view change. */
const keptShare = 3 / 4

/** An origin is forgotten once a later record of another one is this many retention times old. */
const laterLives = 3

/** The end of the log of a dead origin. */
interface End {
  readonly seq: number
  /**
   * Members that had committed all of it, with the ends of their own logs at that time. Their next records come after
   * it.
   */
  readonly after: Map<NodeId, number>
  /** The first such later record, and since when it is committed here. */
  later?: { readonly member: NodeId; readonly seq: number; readonly sinceMs: number }
}

/** R8: the logs of dead nodes are kept until no cursor needs them. Then all members drop them in one view change. */
export class Tombstones {
  /** How far each origin was forgotten. After a long split, a subscriber may know more of it. */
  readonly #forgotten = new Map<NodeId, number>()
  readonly #ends = new Map<NodeId, End>()

  constructor(
    readonly orderedLog: OrderedLog,
    readonly options: CoreOptions,
  ) {}

  /** Compares a cursor with what is forgotten: the subscriber had all of it, missed some, or knows more. */
  originStatus(id: NodeId, seq: number): 'known' | 'missed' | 'beyond' {
    const forgotten = this.#forgotten.get(id) ?? -1
    return seq > forgotten ? 'beyond' : seq < forgotten ? 'missed' : 'known'
  }

  /** Returns forgotten origins, with those that have returned. New nodes need them to read old cursors. */
  get forgotten(): readonly LogEnd[] {
    const returned = this.orderedLog.origins.filter(({ forgotten }) => forgotten > 0)
    return [...this.#forgotten, ...returned.map(({ id, forgotten }): LogEnd => [id, forgotten])]
  }

  /** Returns up to which record an origin is forgotten, or 0. */
  forgottenOf(id: NodeId): number {
    return this.#forgotten.get(id) ?? 0
  }

  /** Returns up to which record nothing has to be fetched: it is here, or forgotten. */
  held(id: NodeId): number {
    return Math.max(this.orderedLog.received(id), this.forgottenOf(id))
  }

  /**
   * Returns the origins that this node can forget in a view with the `proposed` members, and the times of their last
   * records. All nodes must forget an origin together: the cursors of a node that has forgotten it look incomplete to a
   * node that has not.
   */
  expired(members: FailureDetector, view: readonly NodeId[], proposed: readonly NodeId[], nowMs: number): LogEnd[] {
    const atMs = nowMs - lives * this.options.retentionMs
    const isPresent = (id: NodeId): boolean => view.includes(id) || members.isAlive(members.get(id), nowMs)
    // Other nodes served clients in another view, and may not have known the end of this origin.
    const missed = ({ id, touchedMs }: OriginLog): boolean => members.servedOtherViews(id, touchedMs)
    const dead = this.orderedLog.origins.filter(
      ({ id, received, committed }) => committed === received && !isPresent(id),
    )
    const crowding = this.#crowding(dead)
    const mayForget = !members.mayLiveOutside(proposed, nowMs)
    // Observers forget an origin later than members. Until then, a later record shows them that a cursor has read it.
    const isRead = (origin: OriginLog): boolean => !missed(origin) && (origin.received === 0 || this.#hasLater(origin))
    // An observer that lags may not know of the death yet, and serves for this long.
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
   * A node that restarts again and again leaves more dead origins than cursors have room for. Those that have been
   * silent for longest are then forgotten early, with their messages.
   */
  #crowding(dead: readonly OriginLog[]): ReadonlySet<OriginLog> {
    const most = Math.floor(this.options.cursorOriginsMax * deadShare)
    const named = dead.filter(({ received }) => received > 0)
    if (named.length <= most) return new Set()
    named.sort((a, b) => a.time - b.time || (a.id < b.id ? -1 : 1))
    return new Set(named.slice(0, named.length - Math.floor(most * keptShare)))
  }

  /** True if cursors that lack the end of this origin also lack a later record, which reveals the gap. */
  #hasLater({ id }: OriginLog): boolean {
    return this.#ends.get(id)?.later !== undefined
  }

  /**
   * True if cursors that never knew the end of this origin hear of a gap anyway. They also lack a later record of a
   * member, which is evicted by now.
   */
  #isGapRevealed({ id }: OriginLog, nowMs: number): boolean {
    const later = this.#ends.get(id)?.later
    return later !== undefined && nowMs - later.sinceMs > laterLives * this.options.retentionMs
  }

  /** True if this origin is forgotten because nobody has missed its end. See `expired`. */
  #isMissedByNone(origin: OriginLog | undefined, nowMs: number): boolean {
    const isEarly = origin === undefined || origin.touchedMs >= nowMs - lives * this.options.retentionMs
    return !isEarly && !this.#isGapRevealed(origin, nowMs)
  }

  /**
   * True if a subscriber at these numbers has read all of this dead origin: it knows a later record of a member that
   * had committed all of it.
   */
  isOver(id: NodeId, reached: (member: NodeId) => number): boolean {
    const end = this.#ends.get(id)
    return end !== undefined && [...end.after].some(([member, seq]) => reached(member) > seq)
  }

  /** For observers: they see no views, and learn the ends from the node that they follow. */
  get deadEnds(): readonly DeadEnd[] {
    return [...this.#ends].map(([id, { seq, after }]) => ({ id, seq, after: [...after] }))
  }

  /** Takes over the ends that another node knows. An end is ignored if this node has later records. */
  learnEnds(known: readonly LogEnd[], ends: readonly DeadEnd[]): void {
    for (const [id] of known) this.#ends.delete(id)
    for (const { id, seq, after } of ends)
      if (this.orderedLog.received(id) <= seq) this.#ends.set(id, { seq, after: new Map(after) })
  }

  /** Finds for each dead origin a record that came after it. */
  findLaterRecords(nowMs: number): void {
    for (const end of this.#ends.values()) {
      if (end.later && this.orderedLog.has(end.later.member)) continue
      // The members are in the order in which they met its end. The record of the first one is the earliest.
      const [first] = [...end.after].filter(([member, seq]) => (this.orderedLog.get(member)?.committed ?? 0) > seq)
      if (first) end.later = { member: first[0], seq: first[1] + 1, sinceMs: nowMs }
    }
  }

  /** Starts a view. All its members have committed the same records. */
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

  /** Forgets an origin. From now on, a cursor without the later record hears of a gap, if a subscriber may have one. */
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

  /** Takes an origin back: its node was away for very long, or was on the other side of a long split. */
  revive(id: NodeId, nowMs: number): void {
    const seq = this.forgottenOf(id)
    this.#forgotten.delete(id)
    if (seq > 0 && !this.orderedLog.has(id)) this.orderedLog.reopen(id, seq, nowMs)
  }

  /** Other members have forgotten this origin up to a record that may still be kept here. */
  returned(id: NodeId, seq: number): OriginLog | undefined {
    const origin = this.orderedLog.get(id)
    if (!origin) return undefined
    origin.forgotten = Math.max(origin.forgotten, seq)
    origin.evictedUpTo = Math.max(origin.evictedUpTo, Math.min(seq, origin.committed))
    return origin
  }
}
