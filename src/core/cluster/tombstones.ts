// Decides when the log of a dead node may be discarded ("forgotten"), and remembers enough about that log to check old
// cursors.
//
// Each incarnation of a node is an origin with its own log, and a cursor has one sequence number for every origin. So
// dead origins must be dropped eventually, or cursors would grow with every restart (rule R8). `ViewChange` calls
// `findExpired` to learn which origins this node no longer needs, and all members forget an origin in the same view.
// Afterwards, a subscriber that has missed any of the origin's messages still receives a gap event, and a subscriber
// that has read them all does not.
//
// With long-lived channels, a log must stay for much longer than cursors can afford to list it. The members therefore
// first retire the origin (see `Retirement`), and forget it only after the longest age of any channel.
import { RetentionRules } from '../channels/retention-rules.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd, Retirement } from '../log/record.js'
import type { OriginLog } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { DeadEnd } from '../peer-messages.js'
import type { FailureDetector } from './failure-detector.js'

/**
 * A dead node's log is kept for this many retention periods after its last record, because subscribers' cursors may
 * still refer to it.
 */
const originRetentions = 4
/** The maximum number of discarded logs whose last sequence number is remembered. */
const maxForgotten = 1024

/**
 * The fraction of a cursor's entries that the logs of dead nodes may take up. The rest is for the members, and for the
 * dead nodes that a lagging node has yet to forget.
 */
const deadShare = 1 / 3
/**
 * When dead nodes have left more logs than the limit (`deadShare`) allows, logs are discarded until their number is
 * this fraction of the limit. The headroom avoids another cleanup at every node restart.
 */
const targetShare = 3 / 4

/**
 * The number of retention periods after which a record has certainly been evicted. Once a record that follows a dead
 * node's log is this old, that log is no longer needed to detect missed messages: a subscriber that missed the end of
 * the log also missed the evicted record, and gets a gap event for it.
 */
const gapRetentions = 3

/** The last sequence number of a dead node's log, and which records of other nodes are known to be ordered after it. */
interface OriginEnd {
  readonly seq: number
  /**
   * For each member, the last sequence number of its own log at the moment when it had committed all of the dead node's
   * records. That member's next record is therefore ordered after all of them.
   */
  readonly after: Map<NodeId, number>
  /**
   * The first committed record that is known to be ordered after all of the dead node's records, and when this node
   * noticed its commit.
   */
  later?: { readonly member: NodeId; readonly seq: number; readonly sinceMs: number }
}

/** Keeps the logs of dead nodes until no cursor needs them (rule R8). All members then drop them in one view change. */
export class Tombstones {
  /** The last sequence number of each dead node's log that has been discarded. */
  readonly #forgotten = new Map<NodeId, number>()
  readonly #ends = new Map<NodeId, OriginEnd>()

  constructor(
    readonly orderedLog: LamportOrderedLog,
    readonly options: CoreOptions,
    private readonly rules = new RetentionRules(options),
  ) {}

  /**
   * Compares a cursor's sequence number for a discarded log with the last number of that log. The subscriber has read
   * the whole log (`known`), has `missed` some of it, or has read `beyond` the records that this cluster knew of.
   */
  originStatus(id: NodeId, seq: number): 'known' | 'missed' | 'beyond' {
    const forgotten = this.#forgotten.get(id) ?? -1
    if (seq > forgotten) return 'beyond'
    return seq < forgotten ? 'missed' : 'known'
  }

  /**
   * The id and last discarded sequence number of every discarded log, even if its node has since returned. Joining
   * nodes need these to tell whether an old cursor has missed messages.
   */
  get forgotten(): readonly LogEnd[] {
    const returned = this.orderedLog.origins.filter(({ forgotten }) => forgotten > 0)
    return [...this.#forgotten, ...returned.map(({ id, forgotten }): LogEnd => [id, forgotten])]
  }

  /** Returns the last sequence number of this node id's discarded log, or 0 if its log has not been discarded. */
  forgottenOf(id: NodeId): number {
    return this.#forgotten.get(id) ?? 0
  }

  /**
   * Returns the sequence number up to which this log's records need not be fetched, because this node either holds them
   * or has deliberately discarded them.
   */
  heldUpTo(id: NodeId): number {
    return Math.max(this.orderedLog.received(id), this.forgottenOf(id))
  }

  /**
   * Returns the dead nodes whose logs this node is ready to discard in a view of the `proposed` members, each with the
   * Lamport time of its last record. All members must discard a log together. Otherwise cursors from a member without
   * the log would look incomplete to a member that still has it.
   */
  findExpired(
    detector: FailureDetector,
    view: readonly NodeId[],
    proposed: readonly NodeId[],
    nowMs: number,
  ): LogEnd[] {
    const withoutValues = this.findDue(detector, view, proposed, nowMs).filter(
      ({ lastValueSeqs }) => lastValueSeqs.size === 0,
    )
    return withoutValues.map(({ id, time }) => [id, time])
  }

  /**
   * Returns the dead nodes' logs that are due to be discarded, including logs whose last values must first be copied to
   * a live member's log.
   */
  findDue(detector: FailureDetector, view: readonly NodeId[], proposed: readonly NodeId[], nowMs: number): OriginLog[] {
    const oldBeforeMs = nowMs - originRetentions * this.options.retentionMs
    const dead = this.#dead(detector, view, nowMs)
    const crowding = this.#findExcess(dead)
    const mayForget = !detector.mayLiveOutside(proposed, nowMs)

    // True if subscribers of long-lived channels may still return with cursors that need this log.
    const isNeeded = ({ time, retirement }: OriginLog): boolean =>
      this.rules.hasLongLived && this.#ageMsOf(Math.max(time, retirement?.time ?? 0)) <= this.rules.ages[0]

    const mayDiscard = (origin: OriginLog): boolean => {
      // With too many dead logs, the oldest ones go early.
      if (crowding.has(origin)) return true
      // Otherwise a log goes only when no outside node may be running, and nothing needs the log any longer.
      if (!mayForget) return false
      // The log must be old, and have no retained message left.
      const isOldAndEmpty = origin.lastAppendMs < oldBeforeMs && !origin.oldest()
      if (!isOldAndEmpty) return false
      if (isNeeded(origin)) return false
      if (this.#hasDiedRecently(origin, nowMs)) return false
      return origin.received === 0 || this.#isGapRevealed(origin, nowMs)
    }
    return dead.filter(mayDiscard)
  }

  /** The retirements that the members have agreed on. */
  get retired(): Retirement[] {
    return this.orderedLog.origins.flatMap(({ retirement }) => retirement ?? [])
  }

  /**
   * Returns the retirements that this node proposes for a view of the `proposed` members. Every node that serves
   * clients must be able to tell from a later record that a cursor has read the retired log.
   */
  proposeRetirements(
    detector: FailureDetector,
    view: readonly NodeId[],
    proposed: readonly NodeId[],
    nowMs: number,
  ): Retirement[] {
    if (!this.rules.hasLongLived || detector.mayLiveOutside(proposed, nowMs)) return []
    return this.#dead(detector, view, nowMs).flatMap((origin) => {
      const { id, received: seq, time: lastTime, retirement } = origin
      const end = this.#ends.get(id)
      if (retirement || seq === 0 || !end?.later) return []
      const isOld = this.#ageMsOf(lastTime) > originRetentions * this.options.retentionMs
      if (!isOld || this.#hasDiedRecently(origin, nowMs)) return []
      return { id, seq, after: [...end.after], lastTime, time: 0 }
    })
  }

  /**
   * Applies the retirements of a view. An origin whose node has returned is listed in cursors again. It keeps its
   * retirement, which is needed to read the cursors that were issued in between.
   */
  retire(retirements: readonly Retirement[]): void {
    for (const retirement of retirements) {
      const { id, seq } = retirement
      const origin = this.orderedLog.get(id)
      if (!origin) continue
      origin.retirement = retirement
      origin.isRetired = origin.received === seq && this.#ends.get(id)?.seq === seq
    }
    if (retirements.length > 0) this.orderedLog.assignSlots()
  }

  #dead(detector: FailureDetector, view: readonly NodeId[], nowMs: number): OriginLog[] {
    const isPresent = (id: NodeId): boolean => view.includes(id) || detector.isAlive(detector.get(id), nowMs)
    return this.orderedLog.origins.filter(({ id, received, committed }) => committed === received && !isPresent(id))
  }

  /**
   * True if the log's node died so recently that a lagging observer may not know it yet. Such an observer keeps serving
   * clients for up to `--max-observer-lag`.
   */
  #hasDiedRecently({ id }: OriginLog, nowMs: number): boolean {
    const later = this.#ends.get(id)?.later
    return later !== undefined && later.sinceMs > nowMs - this.options.maxObserverLagMs
  }

  /**
   * Returns the age of a Lamport time by the cluster's clock. Unlike a local timestamp, it survives rolling restarts.
   */
  #ageMsOf(time: number): number {
    return this.orderedLog.clockMs() - time / ticksPerMs
  }

  /**
   * Returns the dead nodes' logs that must be discarded early, oldest first, even if they still have messages. This
   * happens when a node in a crash loop leaves more logs than fit into a cursor.
   */
  #findExcess(dead: readonly OriginLog[]): ReadonlySet<OriginLog> {
    const maxDead = Math.floor(this.options.maxCursorOrigins * deadShare)
    const listedInCursors = dead.filter(({ received }) => received > 0)
    if (listedInCursors.length <= maxDead) return new Set()
    listedInCursors.sort((a, b) => a.time - b.time || (a.id < b.id ? -1 : 1))
    const keptCount = Math.floor(maxDead * targetShare)
    return new Set(listedInCursors.slice(0, listedInCursors.length - keptCount))
  }

  /**
   * True if a subscriber that missed the end of this dead node's log will get a gap event even after the log is
   * discarded. That is so once a later record, which the subscriber has also missed, is old enough to have been
   * evicted.
   */
  #isGapRevealed({ id }: OriginLog, nowMs: number): boolean {
    const later = this.#ends.get(id)?.later
    return later !== undefined && nowMs - later.sinceMs > gapRetentions * this.options.retentionMs
  }

  /**
   * True if a subscriber has read the whole log of the dead node `id`, even if its cursor has no entry for that log.
   * This is known if the subscriber has read a record that some member accepted after committing that whole log.
   * `reached` returns the cursor's sequence number for a member.
   */
  hasReadAll(id: NodeId, reached: (member: NodeId) => number): boolean {
    const end = this.#ends.get(id)
    return end !== undefined && [...end.after].some(([member, seq]) => reached(member) > seq)
  }

  /**
   * The last sequence number of each dead node's log. This list is sent to observers and joining nodes, which did not
   * see the view changes that removed the dead nodes.
   */
  get deadEnds(): readonly DeadEnd[] {
    return [...this.#ends].map(([id, { seq, after }]) => ({ id, seq, after: [...after] }))
  }

  /**
   * Updates this node's table of the last sequence number in each dead node's log. Deletes the entries for the logs in
   * `known`, and adds `ends`, the entries received from another node. A received entry is ignored if this node holds
   * later records of that log.
   */
  learnEnds(known: readonly LogEnd[], ends: readonly DeadEnd[]): void {
    for (const [id] of known) this.#ends.delete(id)
    for (const { id, seq, after } of ends) {
      if (this.orderedLog.received(id) <= seq) this.#ends.set(id, { seq, after: new Map(after) })
    }
  }

  /**
   * For each dead node's log, looks for the first committed record that is ordered after the whole log. See
   * `OriginEnd.later`.
   */
  findLaterRecords(nowMs: number): void {
    for (const end of this.#ends.values()) {
      if (end.later && this.orderedLog.has(end.later.member)) continue
      // Find a member that has a committed record after the dead node's log. Members are listed in the order in which
      // they learned of the death, so the first match has the earliest such record.
      const first = [...end.after].find(([member, seq]) => (this.orderedLog.get(member)?.committed ?? 0) > seq)
      if (!first) continue
      const [member, seq] = first
      end.later = { member, seq: seq + 1, sinceMs: nowMs }
    }
  }

  /**
   * Records where the log of each dead node ends. Called when a view is installed: every node that is not one of the
   * view's `members` now counts as dead. Also notes how far each member's own log has got, because the member's next
   * record is ordered after the dead node's whole log (see `OriginEnd.after`).
   */
  recordDeadEnds(members: readonly NodeId[]): void {
    for (const { id, received, isRetired } of this.orderedLog.origins) {
      if (members.includes(id)) {
        this.#ends.delete(id)
        continue
      }

      // An entry from an earlier view remains valid if the log still ends at the same record.
      const previous = this.#ends.get(id)
      const isEndUnchanged = previous?.seq === received
      const end = isEndUnchanged ? previous : { seq: received, after: new Map<NodeId, number>() }
      this.#ends.set(id, end)

      // A retired log needs no entries for new members: its retirement already names the records that follow it.
      if (isRetired && isEndUnchanged) continue
      for (const member of members) {
        if (!end.after.has(member)) end.after.set(member, this.orderedLog.received(member))
      }
    }
  }

  /**
   * Removes a dead node's log from this node, and returns it. From now on, every cursor that has not reached the first
   * record after that log, and does not name the log, gets a gap event.
   */
  forget(id: NodeId, seq: number): OriginLog | undefined {
    const origin = this.orderedLog.get(id)
    this.orderedLog.remove(id)
    const later = this.#ends.get(id)?.later
    const member = seq > 0 && later && this.orderedLog.get(later.member)
    // Replace the log by a floor at that later record.
    if (member) member.floors.addProxy(id, later.seq)

    this.#ends.delete(id)
    // Remember where the log ended, so that old cursors can be checked. Only the newest such entries are kept.
    this.#forgotten.set(id, Math.max(seq, this.#forgotten.get(id) ?? 0))
    const [oldestId] = this.#forgotten.keys()
    if (this.#forgotten.size > maxForgotten && oldestId) this.#forgotten.delete(oldestId)
    return origin
  }

  clear(): void {
    this.#forgotten.clear()
    this.#ends.clear()
  }

  /** Recreates a discarded log, because its node has returned after a very long absence or network partition. */
  revive(id: NodeId, nowMs: number): void {
    const seq = this.forgottenOf(id)
    this.#forgotten.delete(id)
    if (seq > 0 && !this.orderedLog.has(id)) this.orderedLog.reopen(id, seq, nowMs)
  }

  /**
   * Notes that other members have discarded this log up to `seq`, although this node may still hold those records.
   * Returns the log, if this node has it.
   */
  onReturned(id: NodeId, seq: number): OriginLog | undefined {
    const origin = this.orderedLog.get(id)
    if (!origin) return undefined
    origin.forgotten = Math.max(origin.forgotten, seq)
    origin.floors.raise('evicted', Math.min(seq, origin.committed))
    return origin
  }
}
