import type { NodeId } from '../log/node-id.js'
import {
  type FetchRequest,
  type FetchResponse,
  type LogEnd,
  type Sync,
  sameView,
  type ViewId,
} from '../peer-messages.js'
import type { MemberContext } from './cluster-log.js'
import type { Member } from './failure-detector.js'
import type { HeldFloors } from './state-transfer.js'

/** What a view change decided about one log, as seen by this node. */
export interface Decision {
  readonly id: NodeId
  /** All members will hold the log up to here. */
  readonly to: number
  readonly holder: NodeId
  /** Some member has committed the log up to here, so ids and keys are decided. */
  readonly decided: number
  readonly decider: NodeId
  /** True if the decider was in this node's old view. The same records then give the same order, without a request. */
  readonly ours: boolean
}

export const decisionsOf = (sync: Sync, view: ViewId): Decision[] => {
  const views = new Map(sync.members.map((id, i) => [id, sync.views[i]]))
  return sync.target.map(([id, to], i) => {
    const decider = sync.deciders[i] ?? id
    const theirs = views.get(decider)
    const ours = theirs !== undefined && sameView(theirs, view)
    return { id, to, holder: sync.holders[i] ?? id, decided: sync.decided[i] ?? 0, decider, ours }
  })
}

/** A request is repeated if it brings nothing for this long. */
const patienceMs = 300

/** Fetches missing records: before a view change from nodes of other views, and during it up to the target. */
export class CatchUp {
  /** Floors of records that are in the log and not yet committed. Nodes that copy from this one need them. */
  readonly held: HeldFloors[] = []
  readonly #mesh: MemberContext
  #askedMs = Number.NEGATIVE_INFINITY
  #asked: NodeId | undefined
  #targetMs = Number.NEGATIVE_INFINITY
  /** Number of open requests for each node. Responses without a request are ignored. */
  readonly #expected = new Map<NodeId, number>()
  /** Nodes that know all that this one has copied. It matters while this node joins. */
  #committedBy: readonly NodeId[] | undefined
  /** True once this node has held all messages of a view. Others may have counted it as a copy since then. */
  #heldTarget = false

  constructor(mesh: MemberContext) {
    this.#mesh = mesh
  }

  /**
   * A change to a view with these members begins. Late responses to earlier requests no longer count, because their
   * senders may take no part.
   */
  begin(members: readonly NodeId[]): void {
    this.#expected.clear()
    // A node that is alone for now goes on copying.
    if (members.length > 1) this.dropOrphans(members)
  }

  /** Applies the floors to records that are committed by now. Later records may still arrive (I7). */
  applyFloors(): void {
    for (const { origin, floors, lost } of this.held.splice(0)) {
      const { committed } = origin
      const reached = floors.map((floor) => ({ ...floor, seq: Math.min(floor.seq, committed) }))
      this.#mesh.store.skip(origin, reached, Math.min(lost, committed))
    }
  }

  /** Nodes outside the view can leave only the start of a batch behind, and no node has the rest. */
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

  /** Copies records of other views ahead, from one node at a time, so the view change has little left to copy. */
  ahead(): void {
    const { staging, members, options, viewChange, isCaughtUp, now } = this.#mesh
    if (now.ms - this.#askedMs < patienceMs || staging.bytes > options.retentionBytes) return
    const outsiders = members.reachable(now.ms).filter((peer) => !sameView(peer.state.view, viewChange.view.id))
    // Another node that joins has only a part.
    const sources = outsiders.filter((peer) => isCaughtUp || peer.state.ready)
    const best = sources.map((peer) => ({ peer, wants: this.#wants(peer) })).filter(({ wants }) => wants.length > 0)
    best.sort((a, b) => Number(b.peer.state.ready) - Number(a.peer.state.ready))
    const [first] = best
    if (!first) return
    this.#askedMs = now.ms
    this.#asked = first.peer.id
    this.#ask(first.peer.id, first.wants)
  }

  #wants(peer: Member): FetchRequest['wants'] {
    return peer.state.have.flatMap(([origin, to]) => {
      const after = this.#reach(origin)
      return origin !== this.#mesh.self && after < to ? [{ origin, after, to }] : []
    })
  }

  /** Takes a response. Returns true if it ends the request, so the next one can be sent. */
  take(from: NodeId, copies: FetchResponse): boolean {
    const { staging, tombstones, members, self, now } = this.#mesh
    if (!this.#expected.has(from)) return false
    const view = members.get(from)?.state.members ?? []
    this.#committedBy = this.#committedBy?.filter((id) => view.includes(id)) ?? view
    this.#settle(copies)
    if (copies.origin !== self) staging.add(copies, tombstones.held(copies.origin), now.ms, from)
    if (from === this.#asked) this.#askedMs = copies.last ? Number.NEGATIVE_INFINITY : now.ms
    if (copies.last) this.#answered(from)
    else this.#targetMs = now.ms
    return copies.last
  }

  /** For records that are held and not committed: adopts the positions that another node gave them. */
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

  /** Moves the target into the log if all of it is here. Otherwise requests the rest. */
  target(sync: Sync, decisions: readonly Decision[]): boolean {
    const { orderedLog, lamport, staging, tombstones, now } = this.#mesh
    for (const [id] of sync.target) tombstones.revive(id, now.ms)
    const wants = this.#missing(decisions)
    if (wants.size === 0) {
      this.held.push(...staging.commit(orderedLog, sync.target, now.ms))
      // This node holds these records now, and may soon be the last one. So they count even if this view never begins.
      lamport.witness(sync.time)
      this.#heldTarget ||= sync.members.length > 1 && sync.target.some(([, seq]) => seq > 0)
      return true
    }
    const isLate = now.ms - this.#targetMs >= patienceMs
    if (isLate) {
      this.#targetMs = now.ms
      this.#expected.clear()
    }
    // Send one request at a time to each node. If each response led to requests to all, they would double each round.
    for (const [peer, list] of wants) if (!this.#expected.has(peer)) this.#ask(peer, list)
    return false
  }

  /** Decided records come from the node that committed them, all others from any node that holds them. */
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
   * Moves what another node has sent ahead into the log. Returns decisions for it: all members of that node's view have
   * committed it.
   */
  adopt(): readonly Decision[] {
    const { orderedLog, staging, lamport, self, now } = this.#mesh
    const ends = staging.decided()
    this.held.push(...staging.commit(orderedLog, ends, now.ms))
    for (const [id] of ends) lamport.witness(orderedLog.get(id)?.time ?? 0)
    return ends.map(([id, to]) => ({ id, to, holder: id, decided: to, decider: self, ours: false }))
  }

  /**
   * Drops what this node has copied while it joins, if none of these members has committed it. A part is no use without
   * the rest: a batch could be incomplete, or an answer without its question.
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

  /** Returns how far this log is ready for the view. Records that others have committed must have their positions. */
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

/** Returns how far each log is held, with records that are fetched and not yet in the log. */
export const reachOf = ({ orderedLog, staging }: MemberContext): LogEnd[] => {
  const ids = new Set([...orderedLog.ids, ...staging.ids()])
  return [...ids].map((id) => [id, staging.reach(id, orderedLog.received(id))])
}
