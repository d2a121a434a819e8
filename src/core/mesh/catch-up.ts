// Fetches the records that this node lacks from other nodes, so that it can take part in a new view.
//
// `MeshLog` calls `ahead` outside of view changes, to copy the bulk of the records while the members keep working.
// `ViewChange` calls `target` during a view change, to copy the rest. Fetched records wait in `Staging` and enter the
// log only when the whole target is here (rule R6), so a log never holds a message without the ones before it.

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
   * True if the member that committed furthest was in this node's previous view. This node then arrives at the same
   * order from its own records, and need not fetch their positions.
   */
  readonly ours: boolean
  /** True if the origin was a member of this node's previous view, so that its log could grow in that view. */
  readonly wasMember?: boolean
}

/** A request for records is sent again if no response has arrived for this long. */
const patienceMs = 300

/** Fetches missing records: before a view change from nodes of other views, and during it up to the agreed target. */
export class CatchUp {
  /**
   * Eviction marks (floors) that came with fetched records, and take effect when those are committed. Until then, they
   * are passed on to nodes that copy from this one.
   */
  readonly held: HeldFloors[] = []
  readonly #mesh: MemberContext
  #askedMs = Number.NEGATIVE_INFINITY
  #asked: NodeId | undefined
  #targetMs = Number.NEGATIVE_INFINITY
  /** The number of unanswered requests to each node. A response from any other node is ignored. */
  readonly #expected = new Map<NodeId, number>()
  /**
   * The nodes that were in the view of every sender so far, and so have committed all that this joining node has
   * copied.
   */
  #committedBy: readonly NodeId[] | undefined
  /**
   * True once this node has held the whole target of a view. The members may have counted it as a replica since then,
   * so it must never drop its copies.
   */
  #heldTarget = false

  constructor(mesh: MemberContext) {
    this.#mesh = mesh
  }

  /**
   * Called when a change to a view with these members begins. Responses to earlier requests are ignored from now on,
   * because their senders may not be among the members.
   */
  begin(members: readonly NodeId[]): void {
    this.#expected.clear()
    // A joining node that proposes a view of only itself keeps its copies, and goes on fetching.
    if (members.length > 1) this.dropOrphans(members)
  }

  /**
   * Applies the fetched eviction marks, but only up to the committed records, because later records may still arrive
   * (invariant I7).
   */
  applyFloors(): void {
    for (const { origin, floors, lost } of this.held.splice(0)) {
      const { committed } = origin
      const reached = floors.map((floor) => ({ ...floor, seq: Math.min(floor.seq, committed) }))
      this.#mesh.store.skip(origin, reached, Math.min(lost, committed))
    }
  }

  /**
   * Drops the uncommitted records of origins outside the new view. Such records can only be the start of a batch whose
   * rest no member holds.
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
   * Copies records from nodes of other views in advance, one node at a time, so that the view change has little left to
   * copy.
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
   * Stages the records of a response. Returns true if this frame ends the response, so that the next request can be
   * sent.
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
   * For records that this node holds but has not committed, adopts the positions that the sender gave them at its
   * commit.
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
   * Moves the target of a view into the log and returns true, if all of it is here. Otherwise requests the missing
   * records.
   */
  target(sync: Sync, decisions: readonly Decision[]): boolean {
    const { orderedLog, lamport, staging, tombstones, now } = this.#mesh
    for (const [id] of sync.target) tombstones.revive(id, now.ms)
    const wants = this.#missing(decisions)
    if (wants.size === 0) {
      this.held.push(...staging.commit(orderedLog, sync.target, now.ms))
      // This node may soon be the last one that holds these records. So its Lamport clock must pass them even if this
      // view is never installed.
      lamport.witness(sync.time)
      this.#heldTarget ||= sync.members.length > 1 && sync.target.some(([, seq]) => seq > 0)
      return true
    }
    const isLate = now.ms - this.#targetMs >= patienceMs
    if (isLate) {
      this.#targetMs = now.ms
      this.#expected.clear()
    }
    // Keep at most one request open at each node. If every response triggered requests to all nodes, their number would
    // double in each round.
    for (const [peer, list] of wants) if (!this.#expected.has(peer)) this.#ask(peer, list)
    return false
  }

  /**
   * Lists the missing ranges by the node to ask. Committed records must come from the node that committed them, since
   * only it has their positions.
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
   * Moves the records that were fetched in advance into the log. Returns them as decided, because all members of their
   * sender's view have committed them.
   */
  adopt(): readonly Decision[] {
    const { orderedLog, staging, lamport, self, now } = this.#mesh
    const ends = staging.decided()
    this.held.push(...staging.commit(orderedLog, ends, now.ms))
    for (const [id] of ends) lamport.witness(orderedLog.get(id)?.time ?? 0)
    return ends.map(([id, to]) => ({ id, to, holder: id, decided: to, decider: self, ours: false }))
  }

  /**
   * Drops everything that this joining node has copied, if none of these members has committed it. A partial copy is
   * unsafe on its own: it may hold half a batch, or a reply without the message that caused it.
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
   * Returns the sequence number up to which this log is ready for the new view. A record that another view has
   * committed counts only if its position is known here.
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

/** Returns how far this node holds the log of each origin, including fetched records that are still staged. */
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
