// Decides what a member copies from which node, so that it can take part in a new view without delaying the other
// members.
//
// Between view changes, a member copies records from the nodes outside its view. If those nodes form the cluster that
// this node has fallen behind, this node leaves its own view, stops serving clients, and commits the records as they
// arrive, like a learner in etcd. Its heartbeats report when it has caught up, and only then is it proposed for a view.
// During the view change, `ViewChange` calls `tryReachTarget` to copy the remaining records.

import { missing } from '../../shared/missing.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import type { PeerState } from '../cluster/failure-detector.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import type { OriginLog } from '../log/record-store.js'
import { compareViews, type MemberState, type Page, type Sync, sameView, type View } from '../peer-messages.js'
import { isFellowMember } from './proposal.js'

/**
 * What a view change has decided about one node's log, such as up to which record this node must copy it, and from
 * which member.
 */
export interface Decision {
  readonly id: NodeId
  /** The sequence number up to which every member must hold this log before the view begins. */
  readonly to: number
  /**
   * A member from which this log's records can be fetched, because it holds all of them up to the sequence number `to`.
   */
  readonly holder: NodeId
  /**
   * The highest sequence number of this log that any member has committed. Up to that number, it is already decided
   * which ids the messages have and which messages are duplicates.
   */
  readonly decided: number
  readonly decider: NodeId
  /**
   * True if this node's previous view was also the previous view of `decider`, the member that has committed the most
   * of this log. This node can then work out the commit order of the log's records by itself, and need not fetch that
   * order from `decider`.
   */
  readonly ours: boolean
  /**
   * True if the node that owns this log was a member of this node's previous view, and so could append records during
   * that view.
   */
  readonly wasMember?: boolean
}

/**
 * When two views that both serve clients discover each other, the smaller or less up-to-date view keeps serving for
 * this long before it catches up with the other view. After a short partition, the views merge within this time.
 */
const graceMs = 1000
/**
 * If the node from which a lagging node copies (its leader) falls silent and no other node is ready, the lagging node
 * waits this many times `suspectTimeoutMs` for it.
 */
const leaderTimeouts = 10

type CatchUpContext = MemberContext & {
  /**
   * Stops serving clients and leaves the current view, in order to copy the records of the larger or more up-to-date
   * view of `leader`.
   */
  leaveView(leader: PeerState): void
}

/** Decides whether this node lags behind another view, and copies the records that it lacks. */
export class CatchUp {
  /**
   * A ready node in the view that this node lags behind, and from which this node copies. While `leader` is set, this
   * node serves no clients and proposes no view.
   */
  leader: PeerState | undefined
  /** The time since which a larger or more up-to-date view than this node's own has been reachable. */
  #lesserSinceMs: number | undefined
  /** The members of the latest view known to have committed all records that this node has copied so far. */
  #committedBy: readonly NodeId[] | undefined
  /**
   * True once this node has held all records that a proposed view required. The other members may have counted it as a
   * replica since then, so it must never drop the records that it has copied.
   */
  #heldTarget = false
  /**
   * The nodes that have served clients without this node, and whose view has not merged with this node's view since.
   */
  readonly #apart = new Set<PeerState>()
  /**
   * The last states of the peers whose loss has been announced. The link to such a peer may look open for a while, and
   * each further announcement would restart the view change.
   */
  readonly #announced = new WeakSet<MemberState>()
  /** The sender of the latest page, if that page said that more records would follow. */
  #unfinished: NodeId | undefined
  /** The members that may have continued without this node while it was paused, until one has shown its state since. */
  #pause: { readonly members: readonly NodeId[]; readonly endMs: number } | undefined

  constructor(private readonly mesh: CatchUpContext) {}

  /** The reachable nodes that are not active members of this node's view. */
  get #outsiders(): PeerState[] {
    const { detector, viewChange, self, now } = this.mesh
    return detector.reachable(now.ms).filter((peer) => !isFellowMember(peer, viewChange.view, self))
  }

  /**
   * The nodes outside this node's view whose records this node has almost finished copying. See
   * `MemberState.currentWith`.
   */
  get currentWith(): NodeId[] {
    const { receiver, now } = this.mesh
    const isCurrent = (peer: PeerState): boolean =>
      (!peer.state.ready && this.#findLogsAhead(peer).length === 0) ||
      now.ms < (receiver.transfers.get(peer.id)?.currentUntilMs ?? 0)
    return this.#outsiders.filter(isCurrent).map(({ id }) => id)
  }

  /** Returns the logs in which this peer is ahead of this node, each with the peer's last sequence number. */
  #findLogsAhead({ state }: PeerState): LogEnd[] {
    return state.have.filter(([id, seq]) => id !== this.mesh.self && this.mesh.staging.endOf(id) < seq)
  }

  /** Decides whether this node lags behind another view, and opens and closes transfers accordingly. */
  check(): void {
    const { viewChange, receiver, staging, detector, isCaughtUp, self } = this.mesh
    if (isCaughtUp) {
      for (const peer of detector.all()) {
        const servesSeparately = peer.linked && peer.state.ready && !isFellowMember(peer, viewChange.view, self)
        if (servesSeparately && !this.#announced.has(peer.state)) this.#apart.add(peer)
      }
    }

    const outsiders = this.#outsiders
    const leader = this.#chooseLeader(outsiders)
    if (viewChange.isBusyWithout(leader)) return
    const wasCopying = leader === this.leader && viewChange.isCopying
    this.leader = leader
    if (leader && !wasCopying) {
      this.mesh.leaveView(leader)
      staging.drop()
      receiver.transfers.clear()
    }

    // Copy from the chosen sources. Close all other transfers, and drop what was copied from nodes that are gone.
    const sources = leader ? [leader] : this.#chooseSources(outsiders)
    const isWanted = (id: NodeId): boolean => sources.some((peer) => peer.id === id)
    const isGone = (id: NodeId): boolean => !isWanted(id) && !outsiders.includes(detector.get(id) as PeerState)
    for (const id of staging.ids) this.#dropIf(id, (senders) => senders.some(isGone))
    for (const id of receiver.transfers.keys()) {
      if (!isWanted(id)) receiver.transfers.delete(id)
    }
    for (const peer of sources) this.#copyFrom(peer)
  }

  /** Must be called when this process resumes after a pause that was long enough for the others to exclude it. */
  onResumed(nowMs: number): void {
    const { viewChange, self, minimum } = this.mesh
    const others = viewChange.view.members.filter((id) => id !== self)
    const members = [...new Set([...(this.#pause?.members ?? []), ...others])]
    if (members.length > 0 && minimum === 1) this.#pause = { members, endMs: nowMs }
  }

  /**
   * Returns true, once, if all nodes have ended that could say what the others accepted while this node was paused.
   * Subscribers must then get a gap. Frames that were sent before the pause prove nothing, and arrive within `pauseMs`.
   */
  detectLossInPause(): boolean {
    if (!this.#pause) return false
    const { members, endMs } = this.#pause
    const { detector, options } = this.mesh
    const wasWithThem = ({ id, state }: PeerState): boolean =>
      members.includes(id) || state.have.some(([origin]) => members.includes(origin))
    const witnesses = [...detector.all()].filter((peer) => wasWithThem(peer) && this.#mayRun(peer))
    const hasFreshState = witnesses.some(({ aliveMs }) => aliveMs > endMs + options.pauseMs)
    if (hasFreshState || witnesses.length === 0) this.#pause = undefined
    return witnesses.length === 0
  }

  #mayRun({ id, superseded, refused }: PeerState): boolean {
    return !superseded && !refused && !this.mesh.detector.isDead(id, this.mesh.now.ms)
  }

  /**
   * Returns true, once, if another view has reported records that this node lacks, and no node that could supply them
   * is left. Subscribers must then get a gap. With a minimum above 1, rule R11 decides that instead.
   *
   * A silent node may be behind a network partition, and deliver its records later. So it counts as running until it is
   * restarted, removed or forgotten, except for a node that has stopped serving clients because it lacks those records.
   */
  detectLoss(): boolean {
    const { detector, tombstones, viewChange, minimum, now, self } = this.mesh
    if (this.#apart.size === 0 || this.leader || minimum > 1) return false

    const mayRun = (peer: PeerState): boolean => this.#mayRun(peer)
    const running = viewChange.hasLeftView ? detector.reachable(now.ms) : [...detector.all()].filter(mayRun)
    const isHeld = ([origin, seq]: LogEnd): boolean =>
      seq <= tombstones.heldUpTo(origin) ||
      running.some(({ state }) => state.have.some(([id, end]) => id === origin && end >= seq))
    // Every member of a view holds what that view has acknowledged, so one surviving member is enough.
    const survives = (member: NodeId): boolean => member === self || running.some(({ id }) => id === member)

    // A view's records are lost if none of its members is left, and the copy from it was unfinished or has holes.
    const lost = [...this.#apart].filter(({ id, state }) => {
      if (state.members.some(survives)) return false
      return id === this.#unfinished || !state.have.every(isHeld)
    })
    for (const peer of lost) {
      this.#apart.delete(peer)
      this.#announced.add(peer.state)
    }
    return lost.length > 0
  }

  /** Returns the ready node whose view this node must join before it may serve clients, if there is one. */
  #chooseLeader(outsiders: readonly PeerState[]): PeerState | undefined {
    const { isCaughtUp, serves, viewChange, orderedLog, self, now } = this.mesh
    const { leader } = this
    // A node that has a roster must not copy from a ready node that has no roster yet. Such a node was just started
    // without `--join`, which makes it ready immediately. Copying from it would be mistaken for a merge with a separate
    // cluster, and be reported to subscribers as message loss.
    const mayLead = ({ roster }: MemberState): boolean =>
      roster.nodes.length > 0 || viewChange.roster.nodes.length === 0
    const ready = outsiders.filter(({ state }) => state.ready && mayLead(state))
    ready.sort((a, b) => this.#countSide(b) - this.#countSide(a))
    const isRival = ({ state }: PeerState): boolean => !state.members.includes(leader?.id ?? self)

    // Keep copying from the same node, unless a separate group of nodes, from another side of a network partition, has
    // more members than that node's view.
    if (leader && ready.includes(leader))
      return ready.find((peer) => isRival(peer) && this.#countSide(peer) > this.#countSide(leader)) ?? leader

    // A node that has lost its leader, or is still joining, copies from the largest view.
    if (leader || !isCaughtUp) {
      if (ready[0]) return ready[0]
      return leader && this.#awaits(leader) ? leader : undefined
    }

    // A node without `--join` whose first view change has failed may hold a cluster's records by now. If it went on alone
    // with those, every subscriber would get a gap. So it catches up instead, once the cluster has shown by a later view
    // that it is still running.
    const isCopy = ({ id, received }: OriginLog): boolean => id !== self && received > 0
    const holdsCopy = viewChange.view.id.ballot === 0 && orderedLog.origins.some(isCopy)
    const survivor = ready.find(({ state }) => compareViews(state.view, viewChange.promised) > 0)
    if (holdsCopy && survivor) return survivor

    const betterPeer = ready.find((peer) => isRival(peer) && this.#isGreater(peer))
    if (!betterPeer) {
      this.#lesserSinceMs = undefined
      return undefined
    }
    this.#lesserSinceMs ??= now.ms
    // Normally a node that discovers a better view waits for a grace period before it leaves its own view to catch up.
    // Do not wait if this node is not serving clients, or if it can commit nothing because its fellow members have
    // formed a view without it.
    const isStuck = !serves || viewChange.view.members.includes(betterPeer.id)
    const isGraceOver = now.ms - this.#lesserSinceMs >= graceMs
    return isStuck || isGraceOver ? betterPeer : undefined
  }

  /**
   * True if this node should keep waiting for its leader (the node from which it copies), although the leader is
   * unreachable.
   */
  #awaits(leader: PeerState): boolean {
    const { isCaughtUp, viewChange, detector, options, now } = this.mesh
    const mayReturn =
      leader.state.ready && detector.isRunning(leader, now.ms, leaderTimeouts * options.suspectTimeoutMs)
    if (!mayReturn) return false
    // A node that was started without `--join` cannot discard the records that it has copied in order to join a
    // cluster. If it went on alone with that partial copy, it would have to report a gap, and after reconnecting, every
    // subscriber of the cluster would receive that gap.
    if (isCaughtUp && viewChange.view.id.ballot === 0) return true
    // Wait for a silent leader while its link is open, because its heartbeats may be queued behind a large message.
    // Also wait a moment for a closed link to be restored, because going on alone would cause a gap.
    if (leader.linked) return !detector.isAlive(leader, now.ms)
    return now.ms - leader.lastReceivedMs < options.suspectTimeoutMs
  }

  /** Returns how many live nodes are ready in the same view as this peer. */
  #countSide({ state: { view } }: PeerState): number {
    const { detector, now } = this.mesh
    return detector.listAlive(now.ms).filter(({ state }) => state.ready && sameView(state.view, view)).length
  }

  /** True if the view of this peer has more nodes than this node's view, or as many nodes and more records. */
  #isGreater(peer: PeerState): boolean {
    const { detector, viewChange, staging, self, now } = this.mesh
    const mates = detector.listAlive(now.ms).filter((each) => isFellowMember(each, viewChange.view, self))
    const moreNodes = this.#countSide(peer) - (mates.length + 1)
    if (moreNodes !== 0) return moreNodes > 0

    const theirs = new Map(peer.state.have)
    const ids = new Set([...theirs.keys(), ...this.mesh.orderedLog.allIds])
    let moreRecords = 0
    for (const id of ids) moreRecords += (theirs.get(id) ?? 0) - staging.endOf(id)
    return moreRecords > 0
  }

  /**
   * Returns the nodes to copy from: one ready node of each other view, and every remaining node that has records which
   * this node lacks.
   */
  #chooseSources(outsiders: readonly PeerState[]): PeerState[] {
    const { transfers } = this.mesh.receiver
    // Within a view, prefer a node from which a transfer is already running.
    const runningFirst = outsiders.toSorted((a, b) => Number(transfers.has(b.id)) - Number(transfers.has(a.id)))
    const firstOf = ({ state: { view } }: PeerState): PeerState | undefined =>
      runningFirst.find(({ state }) => state.ready && sameView(state.view, view))
    return outsiders.filter((peer) => {
      const first = firstOf(peer)
      return first ? first === peer : this.#findLogsAhead(peer).length > 0
    })
  }

  /**
   * Opens a transfer from this peer, unless a suitable transfer is already open. The log of a ready peer is tailed
   * indefinitely. From any other peer, only the records that it has now are copied, because that peer may itself be
   * copying from this node.
   */
  #copyFrom(peer: PeerState): void {
    const { receiver, staging } = this.mesh
    const until = peer.state.ready ? [] : this.#findLogsAhead(peer)
    // The buffer for copied records can fill up if two groups of nodes keep failing to merge into one view. In that
    // case, empty the buffer and start copying again.
    if (peer.state.ready && staging.isFull) {
      for (const id of staging.ids) this.#dropIf(id, () => true)
    }
    if (this.#isRunning(peer.id, 'join', until)) return
    const isLagging = this.leader !== undefined
    receiver.open(peer.id, 'join', staging.logEnds(isLagging), until)
  }

  /**
   * True if this node is already receiving a transfer from the peer that has the given purpose and will copy the
   * logs at least up to the sequence numbers in `until`.
   */
  #isRunning(peer: NodeId, purpose: 'join' | 'sync', until: readonly LogEnd[]): boolean {
    const request = this.mesh.receiver.transfers.get(peer)?.request
    if (request?.purpose !== purpose) return false
    const copiesAllLogs = request.until.length === 0
    const wantsAllLogs = until.length === 0
    if (copiesAllLogs !== wantsAllLogs) return false
    const ends = new Map(request.until)
    return until.every(([id, seq]) => seq <= (ends.get(id) ?? 0))
  }

  /**
   * Drops the buffered copies of records that `Staging.dropIf` selects. If any are dropped, closes all catch-up
   * transfers, so that copying restarts after the records that remain.
   */
  #dropIf(id: NodeId, isUseless: (senders: readonly NodeId[], undecided: number) => boolean): void {
    if (this.mesh.staging.dropIf(id, isUseless)) this.mesh.receiver.transfers.clear()
  }

  /**
   * Processes a received catch-up page. If this node is lagging and not in a view change, the page's records are
   * committed immediately.
   */
  onPage(from: NodeId, page: Page): void {
    const { receiver, staging, viewChange, clock, orderedLog } = this.mesh
    const { leader } = this
    const isCommitting = from === leader?.id && viewChange.isCopying
    const result = receiver.onPage(from, page, isCommitting)
    if (result === 'broken') this.check()
    if (result !== 'accepted') return
    this.#unfinished = page.remaining > 0 ? from : undefined
    if (!isCommitting || !staging.hasWholeBatches) return

    staging.commit()
    for (const { time } of orderedLog.origins) clock.witness(time)

    // If the leader's view shares no member with the view from which the earlier records came, no single view is known
    // to have committed all copied records.
    const { members } = leader.state
    const isRelated = this.#committedBy?.some((id) => members.includes(id)) ?? true
    this.#committedBy = isRelated ? members : []
  }

  /**
   * If all records that the new view requires have arrived, moves them into the log and returns true. Otherwise
   * requests the missing records and returns false.
   */
  tryReachTarget(sync: Sync, decisions: readonly Decision[]): boolean {
    const { clock, staging, tombstones, receiver, self, now } = this.mesh
    for (const [id] of sync.target) tombstones.revive(id, now.ms)

    // Determine which records are missing, and from which member to request them.
    const wants = new Map<NodeId, { have: LogEnd[]; until: LogEnd[] }>()
    for (const decision of decisions) {
      const { id, to, decided, decider, holder } = decision
      const after = this.#usableUpTo(decision, sync)
      if (after >= to) continue
      // Request committed records from a node that has committed them, because a node that merely holds them does not
      // know their place in the commit order.
      const peer = after < decided ? decider : holder
      // If this node holds the remaining records itself, nothing is left to fetch. A transfer from itself would never end.
      if (peer === self) continue
      const { have = [], until = [] } = wants.get(peer) ?? {}
      wants.set(peer, { have: [...have, [id, after]], until: [...until, [id, to]] })
    }
    for (const [peer, { have, until }] of wants) {
      if (!this.#isRunning(peer, 'sync', until)) receiver.open(peer, 'sync', have, until)
    }

    // Having all records is not enough: also wait until each transfer has reported what each channel has
    // evicted, which it does after sending the records.
    const isOwed = [...receiver.transfers.values()].some(
      ({ request, isComplete }) => request.purpose === 'sync' && !isComplete,
    )
    if (wants.size > 0 || isOwed) return false

    staging.move(sync.target)
    // Advance the Lamport clock past these records now, even though the view may never be installed. If the other
    // nodes fail, this node is left alone with the records, and its new records must sort after them.
    clock.witness(sync.time)
    const hasRecords = sync.target.some(([, seq]) => seq > 0)
    if (sync.members.length > 1 && hasRecords) this.#heldTarget = true
    return true
  }

  /**
   * Returns the sequence number up to which this node has this log's records in a form that the new view can use. A
   * record that was committed in a different view counts only if this node also knows the position that it was given in
   * that view.
   */
  #usableUpTo({ id, to, decided, ours }: Decision, { members, target, forget }: Sync): number {
    const { orderedLog, staging, tombstones } = this.mesh
    const origin = orderedLog.get(id)
    let usableUpTo = tombstones.heldUpTo(id)
    if (origin && !ours) {
      for (const entry of origin.between(origin.committed, decided)) {
        if (!entry.positionSource) usableUpTo = Math.min(usableUpTo, entry.seq - 1)
      }
    }

    // Discard copied records whose sender is not in the new view. The log positions that the sender gave them may refer
    // to messages that no member of the new view has. That also holds for copies of records that this node has already,
    // because those would take over the positions.
    const isForeign = (senders: readonly NodeId[]): boolean => senders.some((sender) => !members.includes(sender))
    if (staging.hasCopiesUpTo(id, to)) this.#dropIf(id, isForeign)
    if (usableUpTo < to) this.#dropIf(id, (senders, undecided) => isForeign(senders) || undecided <= decided)
    // A member may have given up this view change, committed further records in another view, and then sent those.
    if (staging.hasPositionBeyond(id, decided, to, new Map([...forget, ...target]))) this.#dropIf(id, () => true)
    return staging.endOf(id, usableUpTo)
  }

  /**
   * Called at the start of a view change, with the members of the proposed view. Closes the transfers of any
   * earlier view change, and drops copied records that the new view cannot use.
   */
  begin(members: readonly NodeId[]): void {
    const { transfers } = this.mesh.receiver
    for (const [id, { request }] of transfers) {
      if (request.purpose === 'sync') transfers.delete(id)
    }
    // Drop copied records that none of the new members has committed. Skip this if the view contains only this node,
    // which then keeps the copied records and continues fetching.
    if (members.length > 1) this.dropOrphans(members)
  }

  /**
   * Called when a view with these members is installed. Closes the transfers from the members, because normal
   * replication takes over.
   */
  onInstalled(members: readonly NodeId[]): void {
    const { receiver } = this.mesh
    this.leader = undefined
    if (this.#pause?.members.some((id) => members.includes(id))) this.#pause = undefined
    for (const id of members) receiver.transfers.delete(id)
    for (const peer of this.#apart) {
      const hasMerged = peer.state.members.some((id) => members.includes(id))
      if (hasMerged) this.#apart.delete(peer)
    }
    receiver.resetProgress()
  }

  /**
   * Drops the uncommitted records of nodes that are not in the new view. Such records can only be the first part of a
   * batch, and no member has the rest of that batch.
   */
  dropUncommitted(members: readonly NodeId[]): void {
    for (const origin of this.mesh.orderedLog.origins) {
      if (members.includes(origin.id) || origin.received === origin.committed) continue
      origin.truncate()
      this.#dropIf(origin.id, () => true)
      this.mesh.receiver.transfers.clear()
    }
  }

  /**
   * Drops all records that this joining node has copied, unless one of `members` has committed all of them. If no
   * member has, the rest of the copied log is lost, and keeping the partial copy would hide that loss from subscribers.
   */
  dropOrphans(members: readonly NodeId[]): void {
    if (this.#heldTarget) return
    const committedBy = this.#committedBy
    if (this.mesh.isCaughtUp || !committedBy) return
    const hasWitness = members.some((id) => committedBy.includes(id))
    if (hasWitness) return
    this.#committedBy = undefined
    this.mesh.clear()
  }
}

/**
 * Returns, for each origin node, the last sequence number that this node holds, including copied records that are not
 * in the log yet.
 */
export const collectLogEnds = ({ orderedLog, staging }: MemberContext): LogEnd[] =>
  [...new Set([...orderedLog.allIds, ...staging.ids])].map((id) => [id, staging.endOf(id)])

/**
 * Returns what the view change has decided about each log, according to its `sync` message. `self` is this node, and
 * `view` is the view that this node installed last.
 */
export const collectDecisions = (sync: Sync, view: View, self: NodeId): Decision[] => {
  const views = new Map(sync.members.map((id, i) => [id, sync.views[i]]))
  return sync.target.map(([id, to], i) => {
    const decider = sync.deciders[i] ?? missing()
    const theirs = views.get(decider)
    const ours = theirs !== undefined && sameView(theirs, views.get(self) ?? view.id)
    const wasMember = view.members.includes(id)
    return {
      id,
      to,
      holder: sync.holders[i] ?? missing(),
      decided: sync.decided[i] ?? missing(),
      decider,
      ours,
      wasMember,
    }
  })
}
