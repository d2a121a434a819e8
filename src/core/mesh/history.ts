// Which history a member's records belong to, and which nodes may continue that history (rules R10 to R12, and R14).
//
// A history is one order of messages. It begins when a node founds a cluster, or when a view is formed that may lack
// acknowledged messages. Within a history, what one node has committed is a prefix of what another has, so a node can
// catch up from its own position. Records of different histories are never mixed.

import type { MemberContext } from '../cluster/cluster-log.js'
import { type Admissions, admit, assessQuorum, computeMajority, type Quorum, type Voters } from '../cluster/quorum.js'
import { createNodeId, type NodeId } from '../log/node-id.js'
import {
  compareViews,
  type HistoryId,
  type MemberState,
  type Roster,
  type State,
  type Sync,
  sameView,
  type ViewId,
} from '../peer-messages.js'

/** The part of a node's state by which it is compared with other nodes. */
export type Standing = Pick<MemberState, 'history' | 'roster' | 'view' | 'hasQuorum'>

/** True if the node's records are a prefix of this history. That includes a history whose first view it has accepted. */
export const belongsTo = (node: Pick<Standing, 'history' | 'roster'>, history: HistoryId): boolean =>
  node.history === history || node.roster.history === history

export const shareHistory = (a: Standing, b: Standing): boolean => belongsTo(a, b.history) || belongsTo(b, a.history)

/**
 * True if `b` must copy from `a`. Within a history, the later view is ahead. Of two histories, that of a serving
 * majority wins, then one that has had members, and then the older one.
 */
export const outranks = (a: Standing, b: Standing): boolean => {
  if (shareHistory(a, b)) return compareViews(a.view, b.view) > 0
  if (a.hasQuorum !== b.hasQuorum) return a.hasQuorum
  if (hasMembers(a.roster) !== hasMembers(b.roster)) return hasMembers(a.roster)
  return a.history < b.history
}

export const hasMembers = ({ nodes }: Roster): boolean => nodes.length > 0

export class History {
  /** The history of the committed records. Until the node has one, this is the node's own id. */
  id: HistoryId
  /** The roster of the latest view whose records this node has held completely. */
  roster: Roster
  /** The latest view whose commits this node has made or copied. */
  committedIn: ViewId

  constructor(private readonly mesh: MemberContext) {
    this.id = mesh.self
    this.committedIn = { ballot: 0, proposer: mesh.self }
    this.roster = { history: mesh.self, view: this.committedIn, nodes: [], hasLoss: false }
  }

  /** The latest view for which this node has held all records, whether or not that view was then installed. */
  get accepted(): ViewId {
    return this.roster.view
  }

  /** True if this node has founded its history or has accepted one of its views, and so has more than a partial copy. */
  get isComplete(): boolean {
    return this.roster.history !== this.mesh.self
  }

  /** Returns the id of a history that begins now. Ids sort by age. Rounding up keeps it apart from this node's id. */
  createId(): HistoryId {
    return createNodeId(Math.floor(this.mesh.clockMs) + 1, this.mesh.random)
  }

  /** Begins a history. A cluster of one needs no view change to become its only member. */
  found(): void {
    const { self, options, minimum } = this.mesh
    this.id = this.createId()
    const nodes = minimum === 1 ? [{ id: self, name: options.name, isNew: false, isGone: false }] : []
    this.roster = { ...this.roster, history: this.id, nodes }
  }

  /** Forgets the history. With `mayHaveMessages`, this node's next view owes all subscribers a gap. */
  discard(mayHaveMessages: boolean): void {
    const hasLoss = this.roster.hasLoss || mayHaveMessages
    const { id, committedIn, roster } = new History(this.mesh)
    Object.assign(this, { id, committedIn, roster: { ...roster, hasLoss } })
  }

  recordCommits(view: ViewId): void {
    if (compareViews(view, this.committedIn) > 0) this.committedIn = view
  }

  accept({ roster }: Sync): void {
    this.roster = roster
  }

  onInstalled(): void {
    const nodes = this.roster.nodes.filter(({ isGone }) => !isGone).map((node) => ({ ...node, isNew: false }))
    this.id = this.roster.history
    this.roster = { ...this.roster, nodes, hasLoss: false }
    this.committedIn = this.accepted
  }

  /** How many nodes a view needs: a majority of the roster, and at least this node's minimum. */
  get quorum(): number {
    const { detector, minimum } = this.mesh
    const remaining = this.roster.nodes.filter(({ id }) => !detector.hasDeparted(id))
    return Math.max(minimum, computeMajority(remaining.length))
  }

  /**
   * Checks whether this node and the nodes in `ids` form a quorum. `states` are their responses to a proposal. If
   * `states` is omitted, their states are taken from gossip, which may be one heartbeat old.
   */
  quorumWith(ids: readonly NodeId[], states?: ReadonlyMap<NodeId, State>): Quorum {
    const { self, detector } = this.mesh
    const { view } = this.mesh.viewChange
    // True if a member is in `ids` or is leaving, and has not moved on to a later view.
    const staysInView = (id: NodeId): boolean => {
      const gossiped = detector.get(id)?.state
      const latest = id === self ? this.accepted : (states?.get(id)?.roster.view ?? gossiped?.view)
      return (gossiped?.leaving || ids.includes(id)) && sameView(latest ?? view.id, view.id)
    }
    return assessQuorum(this.#listVoters(ids, states), {
      isHandedOver: view.id.ballot > 0 && view.members.every(staysInView),
      hasDeparted: (id) => detector.hasDeparted(id),
      hasLeft: (id) => detector.get(id)?.state.leaving === true,
    })
  }

  /** Decides which of this node and these others may be members, given the size limit of a cluster (rule R12). */
  admissionsAmong(candidates: readonly NodeId[]): Admissions {
    return admit(this.#listVoters(candidates), (id) => this.mesh.detector.hasDeparted(id))
  }

  /** Lists this node, and those of `ids` that belong to its history. A response to a proposal proves that. */
  #listVoters(ids: readonly NodeId[], states?: ReadonlyMap<NodeId, State>): Voters {
    const { self, options, minimum, detector, viewChange } = this.mesh
    const others = ids.flatMap((id) => {
      const gossiped = detector.get(id)?.state
      const isVoter = gossiped && (states?.has(id) || belongsTo(gossiped, this.id))
      return isVoter ? { ...gossiped, ...states?.get(id), id } : []
    })
    return [{ id: self, name: options.name, view: viewChange.view.id, roster: this.roster, minimum }, ...others]
  }
}
