import { type Cursor, formatCursor, idOf, type OriginMark } from '../log/cursor.js'
import { bornAt, type NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Position } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { GapReason, Now } from '../protocol.js'
import { isPresenceName } from './names.js'

interface UnknownOrigin {
  readonly id: NodeId
  readonly seq: number
  mark: OriginMark
  /** True while this node may still learn of the origin. */
  inGracePeriod: boolean
}

/**
 * The position of a subscriber: a number for each known origin, by slot, and the numbers of origins that this node does
 * not know. The latter stay in the cursor, or messages would be delivered twice (R7).
 */
export class ReadPosition {
  /** Origins of the cursor that this node does not know. */
  readonly unknownOrigins: UnknownOrigin[] = []
  /** Why messages are missing that can never be delivered. The subscriber hears of it once. */
  missed: GapReason | undefined
  /** True if the subscriber has no cursor, so it cannot have missed anything. */
  isFresh = false
  /** True if it has no cursor, and wants its channels from their beginning. */
  isEarliest = false
  /** Only messages that are at most this old are read. */
  recentMs: number | undefined
  /** Only this many of the newest messages of each channel are read. */
  last: number | undefined
  /** The channels of its poll. Some of them may not exist. */
  names: readonly string[] | undefined
  /** See `Cursor`. */
  reported: Position | undefined
  /** The record at which a search of the log has stopped. */
  scanned: Entry | undefined
  /** True if messages may be left after those that were found last. */
  hasMore = false
  originsMax = Number.POSITIVE_INFINITY

  constructor(
    readonly orderedLog: OrderedLog,
    public time = 0,
    readonly seqs: number[] = orderedLog.ids.map(() => 0),
  ) {}

  static at(orderedLog: OrderedLog, cursor: Position | Cursor, unknownOrigins: UnknownOrigins): ReadPosition {
    const isOurs = cursor.origins === orderedLog.ids
    // A cursor that does not name a returned origin has read all that was forgotten of it.
    const seqs = isOurs ? cursor.seqs.slice() : orderedLog.origins.map(({ forgotten }) => forgotten)
    const reading = new ReadPosition(orderedLog, cursor.time, seqs)
    const { originsMax } = unknownOrigins.options
    reading.originsMax = originsMax
    if ('reported' in cursor) reading.reported = cursor.reported
    if (isOurs) return reading
    // Unknown origins beside known ones belong to the other side of a split, and nothing is missing.
    let isRelated = false
    cursor.origins.forEach((id, i) => {
      const seq = cursor.seqs[i] ?? 0
      const origin = orderedLog.get(id)
      const mark = 'marks' in cursor ? (cursor.marks[i] ?? 0) : 0
      if (origin) {
        reading.seqs[origin.slot] = seq
        // With mark 1, the subscriber has since moved to a cluster that was founded without this origin.
        isRelated ||= mark !== 1
      } else reading.#meet(id, seq, mark, unknownOrigins)
    })
    reading.#addForgotten(cursor.origins, unknownOrigins)
    // A cursor without space for all origins leaves out those whose gap was reported. So report them now.
    const isCrowded = reading.unknownOrigins.length + orderedLog.ids.length > originsMax
    // A gap stays due until one node knows all origins. An observer of the former cluster knows only the old ones.
    const isApart = !isRelated || ('marks' in cursor && cursor.marks.includes(2))
    for (const origin of reading.unknownOrigins) {
      if (isCrowded) origin.inGracePeriod = false
      if (origin.mark === 0 && (isCrowded || isApart)) origin.mark = 2
    }
    return reading
  }

  /** Other nodes may have forgotten an origin that this node still knows. Their cursors do not name it. */
  #addForgotten(named: readonly NodeId[], unknownOrigins: UnknownOrigins): void {
    const reached = (id: NodeId): number => this.seqs[this.orderedLog.get(id)?.slot ?? -1] ?? 0
    for (const { id, slot, committed } of this.orderedLog.origins)
      if (unknownOrigins.options.isOver?.(id, reached) && !named.includes(id)) this.seqs[slot] = committed
  }

  #meet(id: NodeId, seq: number, mark: OriginMark, unknownOrigins: UnknownOrigins): void {
    const originStatus = unknownOrigins.options.originStatus(id, seq)
    if (originStatus === 'missed') this.missed = 'evicted'
    if (originStatus === 'other_log' || originStatus === 'replaced') {
      this.missed = originStatus === 'replaced' ? 'unknown_origin' : originStatus
      // The time belongs to another order.
      this.time = 0
    }
    if (originStatus === 'beyond')
      this.unknownOrigins.push({ id, seq, mark, inGracePeriod: mark !== 1 && unknownOrigins.inGracePeriod(id) })
  }

  covers(entry: Entry): boolean {
    return (this.seqs[entry.origin.slot] ?? 0) >= entry.seq
  }

  /** True if the subscriber must get this message. A list of members that comes late is out of date. */
  wants(entry: Entry, nowMs: number): boolean {
    if (this.covers(entry) || entry.expiresMs <= nowMs) return false
    return entry.time >= this.time || !isPresenceName(entry.channel)
  }

  /** True if the subscriber has neither read this origin up to `seq`, nor heard that it is lost. */
  lacks({ id, slot }: OriginLog, seq: number): boolean {
    const { seqs, reported } = this
    return (seqs[slot] ?? 0) < seq && (reported?.seqs[reported.origins.indexOf(id)] ?? 0) < seq
  }

  /** True if the subscriber is ahead of this node in some way. */
  get isAhead(): boolean {
    const { lastTime, committed } = this.orderedLog
    return (
      this.unknownOrigins.length > 0 ||
      this.time > lastTime ||
      this.seqs.some((seq, slot) => seq > (committed[slot] ?? 0))
    )
  }

  /** True if the cursor comes from nodes that are unknown here, and the subscriber has not heard of the gap. */
  get hasNewGap(): boolean {
    return this.unknownOrigins.some(({ mark, inGracePeriod }) => mark === 2 && !inGracePeriod)
  }

  markGapReported(): void {
    for (const origin of this.unknownOrigins) if (!origin.inGracePeriod) origin.mark = 1
  }

  /** Moves the subscriber up to a position. Returns true if the subscriber was not ahead of it in any way. */
  merge(position: Position): boolean {
    const exact = position.origins === this.orderedLog.ids ? this.#mergeSlots(position.seqs) : this.#mergeIds(position)
    const same = exact && this.unknownOrigins.length === 0 && this.time <= position.time
    this.time = Math.max(this.time, position.time)
    return same
  }

  #mergeSlots(seqs: readonly number[]): boolean {
    let exact = true
    for (let slot = 0; slot < seqs.length; slot++) {
      const mine = this.seqs[slot] ?? 0
      const theirs = seqs[slot] ?? 0
      if (mine > theirs) exact = false
      else this.seqs[slot] = theirs
    }
    return exact
  }

  #mergeIds(position: Position): boolean {
    const seqs = this.orderedLog.ids.map(() => 0)
    position.origins.forEach((id, i) => {
      const origin = this.orderedLog.get(id)
      if (origin) seqs[origin.slot] = position.seqs[i] ?? 0
    })
    return this.#mergeSlots(seqs)
  }

  /** Moves the subscriber behind a message. Returns the id that this subscriber gets for it. */
  take(entry: Entry): string {
    const { position } = entry
    return position && this.merge(position) ? idOf(entry) : this.text()
  }

  /**
   * Returns the unknown origins for the next cursor. If there is no space for all, the oldest are left out whose gap
   * was reported. Should they return, their messages are delivered again.
   */
  #kept(): UnknownOrigin[] {
    const known = this.seqs.reduce((count, seq) => (seq > 0 ? count + 1 : count), 0)
    const excess = this.unknownOrigins.length + Math.max(1, known) - this.originsMax
    if (excess <= 0) return this.unknownOrigins
    const reported = this.unknownOrigins.filter(({ mark }) => mark === 1).sort((a, b) => (a.id < b.id ? -1 : 1))
    const dropped = new Set(reported.slice(0, excess))
    return this.unknownOrigins.filter((each) => !dropped.has(each))
  }

  cursor(): Cursor {
    const unknown = this.#kept().filter(({ seq, mark }) => seq > 0 || mark === 2)
    const components = unknown.map(({ id, seq, mark }): [NodeId, number, OriginMark] => [id, seq, mark])
    this.orderedLog.ids.forEach((id, slot) => {
      const seq = this.seqs[slot] ?? 0
      if (seq > 0) components.push([id, seq, 0])
    })
    // Even before the first message, a cursor names its cluster. After a restart of all nodes it then reveals the gap.
    const [oldest] = this.orderedLog.ids
    if (oldest && components.length === unknown.length && unknown.length < this.originsMax)
      components.push([oldest, 0, 0])
    components.sort((a, b) => (a[0] < b[0] ? -1 : 1))
    return {
      time: this.time,
      origins: components.map(([id]) => id),
      seqs: components.map(([, seq]) => seq),
      marks: components.map(([, , mark]) => mark),
    }
  }

  text(): string {
    return formatCursor(this.cursor())
  }
}

/** How far the wall clocks of two nodes may differ. */
const skewMs = 5000
const seenMax = 1024

/**
 * What a cursor's number says about an origin. `known`: the subscriber has all its messages. `missed`: it lacks some.
 * `beyond`: this node knows less than the cursor. `other_log` and `replaced`: the origin will not return, so the next
 * cursor does not name it.
 */
export type OriginStatus = 'known' | 'missed' | 'beyond' | 'other_log' | 'replaced'

interface UnknownOriginsOptions {
  /** Compares the number of a cursor with what this node remembers of a forgotten origin. */
  readonly originStatus: (id: NodeId, seq: number) => OriginStatus
  /** When this node's view began, by the earliest clock of all nodes. */
  readonly viewSince: () => number
  /** The latest time that any node's clock shows. */
  readonly latestMs: (now: Now) => number
  /** How long a node may need to learn of a new one. */
  readonly graceMs: number
  /** The node knows all members that there were at this time, by its monotonic clock. */
  readonly currentMs?: () => number
  readonly originsMax: number
  /** True if a subscriber at these numbers has read all messages of this dead origin. */
  readonly isOver?: (id: NodeId, reached: (member: NodeId) => number) => boolean
}

/**
 * Decides about origins in a cursor that this node does not know. Most belong to a former cluster or another one, and
 * the subscriber hears of the gap. A slow node may also get a cursor from a node that is ahead. So an origin that is
 * younger than the view may still become known, and gets some time.
 */
export class UnknownOrigins {
  readonly #seenMs = new Map<NodeId, number>()
  #now: Now = { ms: 0, wall: 0 }

  constructor(readonly options: UnknownOriginsOptions) {}

  begin(now: Now): void {
    this.#now = now
  }

  inGracePeriod(id: NodeId): boolean {
    const { viewSince, latestMs, graceMs, currentMs } = this.options
    const bornMs = bornAt(id)
    // The origin is older than the view, or its clock was ahead.
    if (bornMs < viewSince() - skewMs || bornMs > latestMs(this.#now) + skewMs) return false
    if (!this.#seenMs.has(id)) this.see(id, this.#now.ms)
    const seenMs = this.#seenMs.get(id) ?? 0
    return this.#now.ms - seenMs < graceMs && !(currentMs && currentMs() > seenMs)
  }

  /** Starts the grace period of an origin at this time. */
  see(id: NodeId, ms: number): void {
    const [oldest] = this.#seenMs.keys()
    if (this.#seenMs.size >= seenMax && oldest) this.#seenMs.delete(oldest)
    this.#seenMs.set(id, ms)
  }
}
