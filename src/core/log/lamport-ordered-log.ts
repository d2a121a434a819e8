// Holds one log for each origin, and tracks how far these logs have been committed, that is, merged into the single
// order that subscribers see.

import type { NodeId } from './node-id.js'
import { type LogEnd, type Position, type PositionSource, type SharedPosition, sharePosition } from './record.js'
import { type Entry, lastOf, noSlot, OriginLog, RecordStore, type Run } from './record-store.js'

/**
 * The logs of all origins known to this node. The set of origins changes only with the cluster's membership, so all
 * positions created in between share one array of ids. Positions leave out the retired origins (see `Retirement`).
 */
export class LamportOrderedLog {
  /** The origins of `ids`, followed by the retired origins. */
  origins: readonly OriginLog[] = []
  /** The ids of the origins that are not retired, in ascending order. */
  ids: readonly NodeId[] = []
  /** The last committed sequence number of each origin, in the order of `origins`. */
  committed: number[] = []
  lastTime = 0
  lastOrigin: NodeId | '' = ''
  /**
   * The Lamport time of the newest record in any dead node's log that has been discarded. A subscriber with an older
   * cursor may have missed messages, and is sent a gap event.
   */
  horizon = 0
  /**
   * The Lamport time of the last failure in which acknowledged messages may have been lost (the value of
   * `horizon` after that loss). A subscriber with an older cursor gets a gap event with the reason `data_lost`.
   */
  lossHorizon = 0
  /**
   * Returns the time of the cluster's clock in milliseconds, or 0 while this node's copy of that clock is not reliable.
   */
  clockMs = (): number => 0
  /** Returns when a last value expires, in whole milliseconds of the cluster's clock. */
  expiryOf = (entry: Entry): number => entry.lastValue?.untilMs ?? 0
  /** Returns the id of the history that the records belong to. On JetStream, that is the id of the only origin. */
  historyId = (): NodeId | undefined => this.ids[0]
  readonly records = new RecordStore()
  readonly #byId = new Map<NodeId, OriginLog>()
  /**
   * The retirements, with slots instead of ids, newest first. A retirement's `after` may name an origin that was
   * retired later, and in this order `withRetired` has already filled in that origin's sequence number.
   */
  #retirements: readonly (SlotSeq & { readonly after: readonly SlotSeq[] })[] = []
  /**
   * The position data of the most recently committed record. If the next record comes from the same origin node, it
   * shares this data, which saves memory.
   */
  #shared: { readonly origin: OriginLog; readonly positions: SharedPosition } | undefined

  get allIds(): Iterable<NodeId> {
    return this.origins.map(({ id }) => id)
  }

  get(id: NodeId): OriginLog | undefined {
    return this.#byId.get(id)
  }

  has(id: NodeId): boolean {
    return this.#byId.has(id)
  }

  received(id: NodeId): number {
    return this.#byId.get(id)?.received ?? 0
  }

  add(id: NodeId): OriginLog {
    return this.#byId.get(id) ?? this.#put(new OriginLog(id, this.records))
  }

  /**
   * Recreates the log of a node that has come back after its log was discarded. The new log continues after `seq`, the
   * last discarded sequence number.
   */
  reopen(id: NodeId, seq: number, nowMs: number): void {
    const origin = new OriginLog(id, this.records)
    origin.skip(seq, 0, nowMs)
    origin.committed = seq
    origin.floors.raise('evicted', seq)
    origin.forgotten = seq
    this.#put(origin)
  }

  #put(origin: OriginLog): OriginLog {
    this.#byId.set(origin.id, origin)
    this.assignSlots()
    return origin
  }

  /** Removes an origin's log, if it exists, and gives the remaining logs new slots. */
  remove(id: NodeId): void {
    const origin = this.#byId.get(id)
    if (!origin) return
    origin.slot = noSlot
    this.#byId.delete(id)
    this.assignSlots()
  }

  /** Assigns the slots anew. Must be called after an origin's `retirement` or `isRetired` has changed. */
  assignSlots(): void {
    this.origins = [...this.#byId.values()].sort((a, b) => Number(a.isRetired) - Number(b.isRetired) || byId(a, b))
    this.ids = this.origins.filter(({ isRetired }) => !isRetired).map((origin) => origin.id)
    this.committed = this.origins.map((origin) => origin.committed)
    this.origins.forEach((origin, slot) => {
      origin.slot = slot
    })

    const toSlot = ([id, seq]: LogEnd): SlotSeq => ({ slot: this.get(id)?.slot ?? noSlot, seq })
    this.#retirements = this.origins
      .flatMap(({ retirement }) => retirement ?? [])
      .sort((a, b) => b.lastTime - a.lastTime)
      .map(({ id, seq, after }) => ({ slot: this.get(id)?.slot ?? noSlot, seq, after: after.map(toSlot) }))
    this.#shared = undefined
  }

  /**
   * Adds the retired origins to a position, which is given as one sequence number for each slot. A retired origin's log
   * counts as read if the position has passed a record that follows that whole log (see `Retirement.after`). Returns
   * `seqs` itself if no origin has been retired.
   */
  withRetired(seqs: readonly number[]): readonly number[] {
    if (this.#retirements.length === 0) return seqs
    const all = this.committed.slice().fill(0)
    for (let slot = 0; slot < seqs.length; slot++) all[slot] = seqs[slot] as number
    for (const { slot, seq, after } of this.#retirements) {
      if (isPassed(after, all)) all[slot] = Math.max(seq, all[slot] as number)
    }
    return all
  }

  /** The inverse of `withRetired`: the result has 0 for each retired origin that the other numbers imply. */
  withoutRetired(seqs: readonly number[]): readonly number[] {
    if (this.#retirements.length === 0) return seqs
    const listed = seqs.slice()
    for (const { slot, seq, after } of this.#retirements) {
      const isRetired = slot >= this.ids.length
      if (isRetired && seqs[slot] === seq && isPassed(after, seqs)) listed[slot] = 0
    }
    return listed
  }

  /** Returns a position that lists all origins, including the retired ones. */
  positionWith(time: number, seqOf: (origin: OriginLog) => number): Position {
    const origins = this.origins.toSorted(byId)
    return { time, origins: origins.map(({ id }) => id), seqs: origins.map(seqOf) }
  }

  /**
   * Raises `horizon` to this Lamport time. Subscribers with an older cursor are then told that they may have missed
   * messages.
   */
  raiseHorizon(time: number, lossTime = 0): void {
    this.horizon = Math.max(this.horizon, time)
    this.lossHorizon = Math.max(this.lossHorizon, Math.min(lossTime, time))
    this.advanceTime(this.horizon)
  }

  /** Advances the log's time: every record up to this Lamport time is either committed or no longer exists. */
  advanceTime(time: number): void {
    if (this.lastTime >= time) return
    this.lastTime = time
    this.lastOrigin = ''
  }

  /**
   * Returns, for each origin node, the last sequence number that this node holds. An incomplete batch at the end of a
   * log is not counted.
   */
  logEnds(): LogEnd[] {
    return this.origins.map((origin) => [origin.id, origin.completeUpTo] as const)
  }

  /**
   * Returns the Lamport time up to which every record is committed. This can be lower than the time of the last
   * committed record, because an uncommitted record from another node can have the same time.
   */
  committedTime(): number {
    let time = this.lastTime
    for (const origin of this.origins) {
      const next = origin.committed < origin.received ? origin.at(origin.committed + 1) : undefined
      if (next && next.time <= time) time = next.time - 1
    }
    return time
  }

  /** True if `entry` comes after all committed records. */
  isInOrder(entry: Entry): boolean {
    return entry.time > this.lastTime || (entry.time === this.lastTime && entry.origin.id > this.lastOrigin)
  }

  /**
   * Commits consecutive records of one node as the next records in the order that subscribers see. Their log position
   * is `position` if given, and is otherwise computed from what has been committed so far.
   */
  commit(run: Run, position?: PositionSource): void {
    this.advance(lastOf(run))
    const positionSource = position ?? this.positionSourceOf(lastOf(run))
    for (const entry of run) entry.positionSource = positionSource
  }

  /** Marks a record as committed, and moves the end of the total order to the record. */
  advance(entry: Entry): void {
    this.advanceTo(entry.origin, entry.seq)
    this.lastTime = entry.time
    this.lastOrigin = entry.origin.id
  }

  /**
   * Marks all records of an origin up to `seq` as committed, including records that another node evicted before this
   * node could copy them.
   */
  advanceTo(origin: OriginLog, seq: number): void {
    if (seq <= origin.committed) return
    origin.committed = seq
    this.committed[origin.slot] = seq
    if (this.#shared?.origin !== origin) this.#shared = undefined
  }

  position(): Position {
    return { time: this.lastTime, origins: this.ids, seqs: this.committed.slice(0, this.ids.length) }
  }

  /**
   * Returns the current log position in the compact form that is stored with a newly committed record. Consecutive
   * records from the same node share one such object.
   */
  positionSourceOf(entry: Entry): PositionSource {
    if (this.#shared?.origin !== entry.origin) {
      const seqs = this.committed.slice(0, this.ids.length)
      this.#shared = { origin: entry.origin, positions: sharePosition(this.ids, seqs) }
    }
    return this.#shared.positions
  }
}

const byId = (a: OriginLog, b: OriginLog): number => (a.id < b.id ? -1 : 1)

/** A sequence number in the log that has this slot. The slot is `noSlot` if the log is unknown. */
interface SlotSeq {
  readonly slot: number
  readonly seq: number
}

/** True if the position `seqs` is beyond any of the sequence numbers in `after`. */
const isPassed = (after: readonly SlotSeq[], seqs: readonly number[]): boolean => {
  for (const { slot, seq } of after) {
    if (slot !== noSlot && (seqs[slot] as number) > seq) return true
  }
  return false
}
