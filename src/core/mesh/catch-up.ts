// Fetches the records that this node lacks from other nodes, so that it can take part in a new view (a new membership
// of the cluster).
//
// `MeshLog` calls `prefetch` outside of view changes, to copy the bulk of the records while the members keep working.
// `ViewChange` calls `target` during a view change, to copy the rest. Fetched records wait in `Staging`, and enter the
// log only when all required records have arrived (rule R6). So a log never holds a message without the ones before it.

import type { MemberContext } from '../cluster/cluster-log.js'
import type { PeerState } from '../cluster/failure-detector.js'
import type { HeldFloors } from '../cluster/state-transfer.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import { type FetchRequest, type FetchResponse, type Sync, sameView, type View } from '../peer-messages.js'

/** What a view change has decided about the log of one origin, from the point of view of this node. */
export interface Decision {
  readonly id: NodeId
  /** The sequence number up to which every member must hold this log before the view begins. */
  readonly to: number
  /** A member that holds the log up to `to`, and can send its records. */
  readonly holder: NodeId
  /**
   * The highest sequence number that any member has committed. Up to there, message ids and duplicates are already
   * decided.
   */
  readonly decided: number
  readonly decider: NodeId
  /**
   * True if this node and `decider`, the member that has committed the most of this log, were in the same previous
   * view. This node then computes the same order by itself, and need not fetch the records' positions.
   */
  readonly ours: boolean
  /**
   * True if the node that owns this log was a member of this node's previous view, and so could append records during
   * that view.
   */
  readonly wasMember?: boolean
}

/** A request for records is sent again if no response has arrived for this long. */
const patienceMs = 300

/**
 * Fetches the records that this node lacks: in advance from nodes that it is about to join, and then during the view
 * change, until it holds everything that the new view requires.
 */
export class CatchUp {
  /**
   * The eviction marks that came with fetched records, which say how far the sender's channels have evicted messages.
   * They take effect here once the records are committed. Until then, they are only passed on to nodes that copy from
   * this node.
   */
  readonly held: HeldFloors[] = []
  readonly #mesh: MemberContext
  #askedMs = Number.NEGATIVE_INFINITY
  #asked: NodeId | undefined
  #targetMs = Number.NEGATIVE_INFINITY
  /**
   * The number of unanswered fetch requests to each node. A response from a node that is not in this map is ignored.
   */
  readonly #expected = new Map<NodeId, number>()
  /**
   * The nodes that have committed everything that this joining node has copied so far. It is the intersection of the
   * member lists of all nodes that it has copied from.
   */
  #committedBy: readonly NodeId[] | undefined
  /**
   * True once this node has held all records that a proposed view required. The other members may have counted it as a
   * replica since then, so it must never drop the records that it has copied.
   */
  #heldTarget = false

  constructor(mesh: MemberContext) {
    this.#mesh = mesh
  }

  /**
   * Called when a change to a view with these members begins. From now on, responses to earlier fetch requests are
   * ignored, because their senders may not be in the new view.
   */
  begin(members: readonly NodeId[]): void {
    this.#expected.clear()
    // Drop copied records that none of the new members has committed. Skip this if the view contains only this node,
    // which then keeps its copies and goes on fetching.
    if (members.length > 1) this.dropOrphans(members)
  }

  /**
   * Applies the eviction marks that came with fetched records. Each mark is capped at the last committed sequence
   * number, because records beyond that may still arrive (invariant I7).
   */
  applyFloors(): void {
    for (const { origin, floors, lost } of this.held.splice(0)) {
      const { committed } = origin
      const reached = floors.map((floor) => ({ ...floor, seq: Math.min(floor.seq, committed) }))
      this.#mesh.store.skip(origin, reached, Math.min(lost, committed))
    }
  }

  /**
   * Drops the uncommitted records of nodes that are not in the new view. Such records can only be the first part of a
   * batch, and no member has the rest of that batch.
   */
  dropUncommitted(members: readonly NodeId[]): void {
    const { orderedLog, staging } = this.#mesh
    for (const origin of orderedLog.origins) {
      if (members.includes(origin.id) || origin.received === origin.committed) continue
      origin.cut()
      staging.drop(origin.id)
    }
  }

  #reach(id: NodeId): number {
    return this.#mesh.staging.reach(id, this.#mesh.tombstones.held(id))
  }

  /**
   * Copies records in advance from nodes that are outside this node's current view, asking one node at a time. The view
   * change that merges them then has little left to copy.
   */
  prefetch(): void {
    const { staging, detector, options, viewChange, isCaughtUp, now } = this.#mesh
    if (now.ms - this.#askedMs < patienceMs || staging.bytes > options.retentionBytes) return
    const outsiders = detector.reachable(now.ms).filter((peer) => !sameView(peer.state.view, viewChange.view.id))
    // A joining node copies only from ready nodes, because another joining node holds only a part of the records.
    const sources = outsiders.filter((peer) => isCaughtUp || peer.state.ready)
    const best = sources.map((peer) => ({ peer, wants: this.#wants(peer) })).filter(({ wants }) => wants.length > 0)
    best.sort((a, b) => Number(b.peer.state.ready) - Number(a.peer.state.ready))
    const [first] = best
    if (!first) return
    this.#askedMs = now.ms
    this.#asked = first.peer.id
    this.#ask(first.peer.id, first.wants)
  }

  #wants(peer: PeerState): FetchRequest['wants'] {
    return peer.state.have.flatMap(([origin, to]) => {
      const after = this.#reach(origin)
      return origin !== this.#mesh.self && after < to ? [{ origin, after, to }] : []
    })
  }

  /**
   * Buffers the records of a fetch response in `Staging`. Returns true if this frame is the last of the response, so
   * that the next fetch request can be sent.
   */
  take(from: NodeId, copies: FetchResponse): boolean {
    const { staging, tombstones, detector, self, now } = this.#mesh
    if (!this.#expected.has(from)) return false
    const view = detector.get(from)?.state.members ?? []
    this.#committedBy = this.#committedBy?.filter((id) => view.includes(id)) ?? view
    this.#settle(copies)
    if (copies.origin !== self) staging.add(copies, tombstones.held(copies.origin), now.ms, from)
    if (from === this.#asked) this.#askedMs = copies.last ? Number.NEGATIVE_INFINITY : now.ms
    if (copies.last) this.#answered(from)
    else this.#targetMs = now.ms
    return copies.last
  }

  /**
   * Handles fetched records that this node already holds but has not committed: gives them the log positions that the
   * sender assigned, and drops those that the sender has evicted.
   */
  #settle({ origin: id, after, to, records, floors, lost }: FetchResponse): void {
    const origin = this.#mesh.orderedLog.get(id)
    if (!origin || Math.max(after, origin.committed) >= origin.received) return
    const copies = new Map(records.map((copy) => [copy.seq, copy]))
    const end = Math.min(to, origin.received)
    for (const entry of origin.between(Math.max(after, origin.committed), end)) {
      const copy = copies.get(entry.seq)
      if (entry.positionSource) continue
      if (!copy) origin.drop(entry.seq)
      else if (copy.position) entry.decide(copy)
    }
    this.held.push({ origin, floors: floors.filter(({ seq }) => seq > origin.committed), lost: Math.min(lost, end) })
  }

  /**
   * If all records that the new view requires have arrived, moves them into the log and returns true. Otherwise
   * requests the missing records and returns false.
   */
  target(sync: Sync, decisions: readonly Decision[]): boolean {
    const { orderedLog, lamport, staging, tombstones, now } = this.#mesh
    for (const [id] of sync.target) tombstones.revive(id, now.ms)
    const wants = this.#missing(decisions)
    if (wants.size === 0) {
      this.held.push(...staging.commit(orderedLog, sync.target, now.ms))
      // Advance the Lamport clock past these records now, even though the view may never be installed. If the other
      // nodes fail, this node is left alone with the records, and its new records must sort after them.
      lamport.witness(sync.time)
      this.#heldTarget ||= sync.members.length > 1 && sync.target.some(([, seq]) => seq > 0)
      return true
    }
    const isLate = now.ms - this.#targetMs >= patienceMs
    if (isLate) {
      this.#targetMs = now.ms
      this.#expected.clear()
    }
    // Send a fetch request only to nodes that have none outstanding. If every response triggered requests to all nodes,
    // the number of requests would double in each round.
    for (const [peer, list] of wants) if (!this.#expected.has(peer)) this.#ask(peer, list)
    return false
  }

  /**
   * Returns the ranges of records that this node still lacks, grouped by the node to ask. Committed records are
   * requested from the node that committed them, since only that node has their log positions.
   */
  #missing(decisions: readonly Decision[]): Map<NodeId, FetchRequest['wants'][number][]> {
    const wants = new Map<NodeId, FetchRequest['wants'][number][]>()
    for (const decision of decisions) {
      const after = this.#settled(decision)
      const { id, to, decided, decider, holder } = decision
      if (after >= to) continue
      const [peer, end] = after < decided ? [decider, decided] : [holder, to]
      const list = wants.get(peer) ?? []
      list.push({ origin: id, after, to: end })
      wants.set(peer, list)
    }
    return wants
  }

  /**
   * Moves the prefetched records that their senders had committed into the log. Returns a `Decision` for each log that
   * marks these records as already ordered.
   */
  adopt(): readonly Decision[] {
    const { orderedLog, staging, lamport, self, now } = this.#mesh
    const ends = staging.decided()
    this.held.push(...staging.commit(orderedLog, ends, now.ms))
    for (const [id] of ends) lamport.witness(orderedLog.get(id)?.time ?? 0)
    return ends.map(([id, to]) => ({ id, to, holder: id, decided: to, decider: self, ours: false }))
  }

  /**
   * Drops everything that this joining node has copied, unless one of `members` has committed all of it. Without such a
   * member, the copy cannot be completed, and may hold half a batch, or a reply without the message that caused it.
   */
  dropOrphans(members: readonly NodeId[]): void {
    const { staging, isCaughtUp } = this.#mesh
    if (this.#heldTarget) return
    const committedBy = this.#committedBy
    if (isCaughtUp || !committedBy || members.some((id) => committedBy.includes(id))) return
    this.#committedBy = undefined
    this.#mesh.clear()
    staging.clear()
    this.held.length = 0
  }

  /**
   * Returns the sequence number up to which this node has what the new view needs of this log. A record that was
   * committed in a different view counts only if this node also knows the position that it was given there.
   */
  #settled({ id, decided, ours }: Decision): number {
    const { orderedLog, staging } = this.#mesh
    const origin = orderedLog.get(id)
    if (ours) return this.#reach(id)
    for (const entry of origin?.between(origin.committed, decided) ?? [])
      if (!entry.positionSource) return entry.seq - 1
    staging.dropUndecided(id, decided)
    return this.#reach(id)
  }

  #answered(holder: NodeId): void {
    const left = (this.#expected.get(holder) ?? 1) - 1
    if (left > 0) this.#expected.set(holder, left)
    else this.#expected.delete(holder)
  }

  #ask(holder: NodeId, wants: FetchRequest['wants']): void {
    this.#expected.set(holder, (this.#expected.get(holder) ?? 0) + 1)
    this.#mesh.send([holder], { type: 'want', wants })
  }
}

/**
 * Returns, for each origin node, the last sequence number that this node holds, including fetched records that are not
 * in the log yet.
 */
export const collectLogEnds = ({ orderedLog, staging }: MemberContext): LogEnd[] => {
  const ids = new Set([...orderedLog.ids, ...staging.ids()])
  return [...ids].map((id) => [id, staging.reach(id, orderedLog.received(id))])
}

export const collectDecisions = (sync: Sync, view: View): Decision[] => {
  const views = new Map(sync.members.map((id, i) => [id, sync.views[i]]))
  return sync.target.map(([id, to], i) => {
    const decider = sync.deciders[i] ?? id
    const theirs = views.get(decider)
    const ours = theirs !== undefined && sameView(theirs, view.id)
    const wasMember = view.members.includes(id)
    return { id, to, holder: sync.holders[i] ?? id, decided: sync.decided[i] ?? 0, decider, ours, wasMember }
  })
}
