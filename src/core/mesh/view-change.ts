// The protocol by which nodes agree on the members of the next view (rule R6). The README beside this file has a
// diagram.
//
// It is the flush protocol of virtual synchrony (Birman and Joseph, 1987), with ballots as in Paxos (Lamport, 1998). A
// proposer sends `propose`; each member stops appending records and responds with its `state`; the proposer announces
// in `sync` which records all members must hold; each member fetches the records that it lacks and responds with
// `synced`; then the proposer sends `install`. `MeshLog` passes these messages in and calls `tick`. When a view is
// installed, all of its members hold the same records.

import type { MemberContext } from '../cluster/cluster-log.js'
import type { PeerState } from '../cluster/failure-detector.js'
import {
  type Admissions,
  admit,
  assessQuorum,
  computeMajority,
  isForeignTo,
  type Quorum,
  type Voters,
} from '../cluster/quorum.js'
import type { NodeId } from '../log/node-id.js'
import {
  compareViews,
  type Direct,
  type Roster,
  type State,
  type Sync,
  sameView,
  type View,
  type ViewId,
} from '../peer-messages.js'
import { type CatchUp, collectDecisions, type Decision } from './catch-up.js'
import { isFellowMember, Proposal, proposalLimitMs, TargetView } from './proposal.js'

/** A difference between the view and the reachable nodes must last this long before a new view is proposed. */
const debounceMs = 100
/**
 * How long to wait before proposing a new view if a member is alive but unreachable. It is longer than `debounceMs`,
 * because a route through another node may soon be found.
 */
const searchMs = 500
/**
 * How long to wait before proposing a new view if a member reports being in a different view. The member's report may
 * simply be out of date. The duration of the last view change is added, because reports from distant nodes take about
 * that long to arrive.
 */
const dividedMs = 400
/** The minimum time between installing a view and proposing the next. */
const minViewAgeMs = 400
const resendMs = 60
/** The minimum time before a new proposal, after a member has rejected the last one. */
const retryAfterNackMs = 100
/** The minimum time before a new proposal, after a member has not responded to the last one in time. */
const retryAfterTimeoutMs = 20
/**
 * Normally the oldest node proposes a new view. The other nodes wait this long for each node that is older than they
 * are, and then propose it themselves.
 */
const rankMs = 1500
/**
 * The minimum age of a view before a new view is proposed for the sole purpose of discarding the logs of dead nodes.
 */
const forgetMs = 10_000
const minExcludeMs = 1000
const maxExcludeMs = 30_000

/**
 * What a node remembers about the last proposed view for which it held all required records, whether or not that view
 * was then installed.
 */
type AcceptedView = Pick<State, 'accepted' | 'closed' | 'roster'>

interface ViewChangeContext extends MemberContext {
  readonly catchUp: CatchUp
  readonly readiness: { readonly mayBootstrap: boolean }
  install(sync: Sync, decisions: readonly Decision[]): void
}

/**
 * Runs this node's side of view changes, both as proposer and as member. Every change of membership goes through this
 * protocol, whether a node starts, joins, crashes, pauses or returns. Once a node has accepted a proposal, it appends
 * no new records until a view is installed.
 */
export class ViewChange {
  view: View
  promised: ViewId
  /**
   * True while this node appends no records: from when it promises to join a proposed view, or leaves its view to catch
   * up, until it installs a view.
   */
  frozen = false
  /** True from when this node leaves its view to catch up with another view, until it installs a new view. */
  hasLeftView = false
  /**
   * True while this node has left its view to catch up and is not in a view change. It may then commit the copied
   * records as they arrive.
   */
  isCopying = false
  /** True if this node will join no further view, because it is stopping or another node has taken its name. */
  isOut = false
  /**
   * True if this process was paused for longer than the retention time. The members may have evicted records that it
   * has not received, so it needs a new view.
   */
  pausedTooLong = false
  /**
   * Set while this node cannot propose a view because it reaches too few members, or too few voting members. The value
   * is the number of members that it reaches.
   */
  tooFew: number | undefined
  #accepted: AcceptedView
  readonly #targetView: TargetView
  promisedMs = 0
  #installedMs = Number.NEGATIVE_INFINITY
  /** The duration of the last view change at this node, in milliseconds. */
  #changeMs = 0
  #proposal: Proposal | undefined
  #sync: Sync | undefined
  #decisions: readonly Decision[] = []
  #synced = false
  #ballot = 0
  #retryMs = 0
  #differsSinceMs: number | undefined
  #attempts = 0
  installs = 0

  constructor(private readonly mesh: ViewChangeContext) {
    this.#targetView = new TargetView(mesh.detector)
    this.view = { id: { ballot: 0, proposer: mesh.self }, members: [mesh.self] }
    this.promised = this.view.id
    const roster = { founder: mesh.self, view: this.view.id, nodes: [], hasLoss: false }
    this.#accepted = { accepted: this.view.id, closed: [], roster }
  }

  get roster(): Roster {
    return this.#accepted.roster
  }

  /** How many nodes a view needs: a majority of the roster, and at least this node's minimum. */
  get quorum(): number {
    const { detector, minimum } = this.mesh
    const remaining = this.roster.nodes.filter(({ id }) => !detector.hasDeparted(id))
    return Math.max(minimum, computeMajority(remaining.length))
  }

  get #nowMs(): number {
    return this.mesh.now.ms
  }

  /** How long each older node has to propose a view first. Slow nodes would otherwise keep outbidding each other. */
  get #turnMs(): number {
    return rankMs + this.mesh.detector.extensionMs
  }

  /** True while a view change is running or imminent. `tick` must then be called more often. */
  get busy(): boolean {
    return this.frozen || this.#differsSinceMs !== undefined
  }

  /** Leaves the current view and abandons any view change in progress, in order to catch up with `leader`. */
  leaveView(leader: PeerState): void {
    // This node is about to copy from a separately founded cluster, so subscribers must be told that they may have
    // missed messages (rule R11). Record that now: if the node being copied crashes, the next view change cannot tell
    // which cluster the copied records came from.
    if (isForeignTo(leader.state.roster, { view: this.view.id, roster: this.roster })) this.#recordLoss()
    this.frozen = true
    this.hasLeftView = true
    this.isCopying = true
    this.#proposal = undefined
    this.#sync = undefined
    this.#synced = false
  }

  /** Starts a view change after which every subscriber with an existing cursor receives a gap. */
  announceLoss(): void {
    this.#recordLoss()
    if (!this.isOut) this.#propose(this.#wantedMembers)
  }

  #recordLoss(): void {
    this.#accepted = { ...this.#accepted, roster: { ...this.roster, hasLoss: true } }
  }

  /**
   * True if this node is in a view change that it must not abandon yet. `leader` is the node from which it would
   * otherwise catch up. This node may abandon the view change once `leader` has moved on to a later view, or the
   * view change has taken a long time.
   */
  isBusyWithout(leader: PeerState | undefined): boolean {
    const { options, catchUp, detector, self } = this.mesh
    if (!this.frozen || this.isCopying) return false
    if (leader && compareViews(leader.state.view, this.promised) > 0) return false
    // If this node is able to propose a view itself, it does not abandon the stalled view change, because
    // `#replaceStalledProposal` will soon make that proposal.
    const mayPropose = !leader && !catchUp.leader && this.tooFew === undefined
    // Once a joining node has told the proposer that it holds all records (`synced`), it waits longer for the new view.
    // If it gave up, the members would install the view anyway, and could commit nothing without its acknowledgements.
    const isAlive = (id: NodeId): boolean => id === self || detector.isAlive(detector.get(id), this.#nowMs)
    const isCountedOn = this.hasLeftView && this.#synced && this.#sync?.members.every(isAlive)
    const limitMs = isCountedOn ? proposalLimitMs(options) : 2 * options.proposeMs
    return mayPropose || this.#proposal !== undefined || this.#nowMs - this.promisedMs < limitMs
  }

  /** The members that the next view should have, in ascending order and including this node. */
  get #wantedMembers(): NodeId[] {
    const { catchUp, serves, isCaughtUp, readiness, minimum, self } = this.mesh
    // The first view creates a roster of voters, and so founds a cluster. Joining nodes therefore form no view among
    // themselves. Otherwise, when they reached their real cluster, it would treat them as a separate cluster and report
    // a gap.
    if (minimum > 1 && !isCaughtUp && !readiness.mayBootstrap) return [self]
    const chosen = this.#targetView.chooseMembers(this.view, catchUp.currentWith, this.#nowMs, serves)
    const hasNewcomers = chosen.some((id) => !this.view.members.includes(id))
    if (minimum === 1 || !hasNewcomers) return chosen
    const admitted = this.admissionsAmong(chosen).admitted.map(({ id }) => id)
    return admitted.includes(self) ? admitted.sort() : [self]
  }

  /**
   * Returns how many of these nodes should propose a view before this node does. Lagging nodes are not counted, because
   * they propose no views.
   */
  #rankAmong(ids: readonly NodeId[]): number {
    const { detector, self } = this.mesh
    return ids.filter((id) => id < self && !detector.get(id)?.state.isLagging).length
  }

  /**
   * Runs the timers for this node's current role: proposer, lagging node, member in a view change, or member of a view.
   */
  tick(): void {
    if (this.isOut) return
    if (this.#proposal) this.#continueProposal(this.#proposal)
    else if (this.mesh.catchUp.leader) this.onFetched()
    else if (this.frozen) this.#replaceStalledProposal()
    else this.#proposeIfNeeded()
  }

  /** Compares the view with the reachable nodes without waiting for the next tick, because a node has come or gone. */
  check(): void {
    if (!this.frozen && !this.#proposal && !this.isOut) this.#proposeIfNeeded()
  }

  /**
   * Proposes a new view if one has been needed for long enough, usually because the reachable nodes differ from the
   * members. Younger nodes wait longer, so that normally only the oldest node proposes.
   */
  #proposeIfNeeded(): void {
    const mesh = this.mesh
    const wanted = this.#wantedMembers
    const differs = wanted.length !== this.view.members.length || wanted.some((id, i) => id !== this.view.members[i])
    const divided = this.#targetView.isDivided(this.view, this.#nowMs)
    // A node that was partitioned or paused needs a new view even if the list of members is unchanged. It may have
    // missed messages, and only a view change makes it fetch them.
    const wasAway = this.pausedTooLong || this.tooFew !== undefined
    const isOldest = wanted[0] === mesh.self
    const needsNewView = differs || divided || wasAway || (isOldest && this.#mayForget())
    if (!needsNewView) {
      this.#differsSinceMs = undefined
      this.#attempts = 0
      return
    }

    this.#differsSinceMs ??= this.#nowMs
    const delayMs = this.#targetView.misses(this.view, wanted, this.#nowMs) ? searchMs : debounceMs
    // A node normally delays its view proposal, so that older members propose first. Skip the delay if this node was
    // paused or disconnected and the list of members is unchanged, because then no other node knows that a new view is
    // needed.
    const rank = wasAway && !differs ? 0 : this.#rankAmong(wanted)
    const settleMs = differs ? delayMs : dividedMs + this.#changeMs
    // Each older node gets its turn to propose first, and the turns grow longer with each failed attempt.
    const timeoutMs = settleMs + rank * this.#turnMs * (1 + this.#attempts)
    const mayPropose = this.#nowMs - this.#installedMs >= minViewAgeMs && this.#nowMs >= this.#retryMs
    if (mayPropose && this.#nowMs - this.#differsSinceMs >= timeoutMs) this.#propose(wanted)
  }

  /**
   * True if a view change is needed just to clean up: to take a departed node off the list of voters, or to retire or
   * discard dead nodes' logs. Discarding logs is tried at most once per retention period, because other members may
   * still need them.
   */
  #mayForget(): boolean {
    const { options, tombstones, detector } = this.mesh
    const members = this.view.members
    // Change the view without delay if a voting node has left or was removed. Only a view change takes it off the
    // roster of voters, and until then it counts as a node that may have voted elsewhere.
    if (this.roster.nodes.some(({ id }) => detector.hasDeparted(id))) return true
    const restMs = Math.max(forgetMs, options.retentionMs)
    if (this.#nowMs - this.#installedMs <= restMs) return false
    if (tombstones.findExpired(detector, members, members, this.#nowMs).length > 0) return true
    return tombstones.proposeRetirements(detector, members, members, this.#nowMs).length > 0
  }

  /**
   * Called while this node is blocked in a view change and has no proposal of its own running. If the proposer seems to
   * be gone, this node proposes a view itself.
   */
  #replaceStalledProposal(): void {
    const mesh = this.mesh
    const isOwnProposal = this.promised.proposer === mesh.self
    if (isOwnProposal && this.#nowMs < this.#retryMs) return
    const wanted = this.#wantedMembers
    const timeoutMs = isOwnProposal ? 0 : 2 * mesh.options.proposeMs + this.#rankAmong(wanted) * this.#turnMs
    if (this.#nowMs - this.promisedMs < timeoutMs) this.onFetched()
    else this.#propose(wanted)
  }

  /**
   * Starts a view change to these members, with a higher ballot than any seen so far. If they are not a quorum, only
   * records that in `tooFew`.
   */
  #propose(members: readonly NodeId[]): void {
    const mesh = this.mesh
    if (members.length < mesh.minimum || this.quorumWith(members).awaited.length > 0) {
      this.tooFew = members.length
      return
    }

    this.#attempts++
    this.#ballot = Math.max(this.#ballot, this.promised.ballot, this.view.id.ballot) + 1
    const id = { ballot: this.#ballot, proposer: mesh.self }
    const isGuest = (peer: PeerState): boolean =>
      members.includes(peer.id) && !isFellowMember(peer, this.view, mesh.self)
    const guests = [...mesh.detector.all()].filter(isGuest).map((peer) => peer.id)
    const proposal = new Proposal(id, members, guests, this.#nowMs)
    mesh.results.report('view_proposed', { view: id.ballot, members })
    this.#promise(id, members)
    this.#proposal = proposal
    this.#broadcast({ type: 'propose', id, members }, proposal)
    this.onState(mesh.self, this.#describeState(id, members))
  }

  /**
   * Checks whether this node and the nodes in `ids` form a quorum. `states` are their responses to the proposal. If
   * `states` is omitted, their states are taken from gossip, which may be one heartbeat old.
   */
  quorumWith(ids: readonly NodeId[], states?: ReadonlyMap<NodeId, State>): Quorum {
    const { self, detector } = this.mesh
    const { view } = this
    // True if a member is in `ids` or is leaving, and has not moved on to a later view.
    const staysInView = (id: NodeId): boolean => {
      const gossiped = detector.get(id)?.state
      const latest = id === self ? this.#accepted.accepted : (states?.get(id)?.accepted ?? gossiped?.view)
      return (gossiped?.leaving || ids.includes(id)) && sameView(latest ?? view.id, view.id)
    }
    return assessQuorum(this.#listVoters(ids, states), {
      isHandedOver: view.id.ballot > 0 && view.members.every(staysInView),
      hasDeparted: (id) => detector.hasDeparted(id),
    })
  }

  /** Decides which of this node and these others may be members, given the size limit of a cluster (rule R12). */
  admissionsAmong(candidates: readonly NodeId[]): Admissions {
    return admit(this.#listVoters(candidates), (id) => this.mesh.detector.hasDeparted(id))
  }

  #listVoters(ids: readonly NodeId[], states?: ReadonlyMap<NodeId, State>): Voters {
    const { self, options, minimum, detector } = this.mesh
    const others = ids.flatMap((id) => {
      const gossiped = detector.get(id)?.state
      return gossiped ? { ...gossiped, ...states?.get(id), id } : []
    })
    return [{ id: self, name: options.name, view: this.view.id, roster: this.roster, minimum }, ...others]
  }

  /** Promises to join the proposed view `id`: stops appending records, and abandons any earlier view change. */
  #promise(id: ViewId, members: readonly NodeId[]): void {
    this.mesh.catchUp.begin(members)
    this.promised = id
    this.frozen = true
    this.isCopying = false
    this.promisedMs = this.#nowMs
    this.#proposal = undefined
    this.#sync = undefined
    this.#synced = false
    this.#ballot = Math.max(this.#ballot, id.ballot)
  }

  #broadcast(message: Direct, { members }: Proposal): void {
    const others = members.filter((id) => id !== this.mesh.self)
    if (others.length > 0) this.mesh.send(others, message)
  }

  /**
   * Handles a proposal for the view `id`. Responds with `nack` if this node rejects it or has promised to join a later
   * view. Otherwise promises to join, and responds with this node's state.
   */
  onPropose(from: NodeId, id: ViewId, members: readonly NodeId[]): void {
    if (from !== id.proposer) return
    if (!members.includes(this.mesh.self) || !members.includes(from)) return
    if (this.mesh.detector.get(from)?.superseded) return

    const isOutsideViewChange = !this.frozen || this.isCopying
    // Reject the proposed view if this node has announced that it is leaving, or if `#rejects` finds another reason.
    // When other nodes compute a quorum, they assume that a leaving node never joins another view.
    if (this.isOut || (isOutsideViewChange && this.#rejects(from, members))) {
      this.mesh.send([from], { type: 'nack', id, ballot: 0 })
      return
    }

    const order = compareViews(id, this.promised)
    if (order < 0) {
      this.mesh.send([from], { type: 'nack', id, ballot: this.promised.ballot })
      return
    }
    // Ignore a repeated proposal for a view change that this node has already finished or abandoned.
    if (order === 0 && isOutsideViewChange) return
    if (order > 0) this.#promise(id, members)
    if (!this.#sync) this.mesh.send([from], this.#describeState(id, members))
  }

  /**
   * True if this node rejects a proposal from the node `from`. It does so if:
   * - this node is lagging, and either the proposal omits its leader (the node from which it copies), or this node is
   *   no longer nearly caught up with that leader; or
   * - the proposer is temporarily excluded from views; or
   * - the proposal omits a reachable member that is older than the proposer. This rule does not protect a member that
   *   has just been late with its acknowledgements, unless the proposer has been late more recently; otherwise the
   *   healthy proposer would end up alone; or
   * - the proposer is still joining, and omits a reachable member that is ready.
   */
  #rejects(from: NodeId, members: readonly NodeId[]): boolean {
    const { leader, currentWith } = this.mesh.catchUp
    if (leader) return !members.includes(leader.id) || !currentWith.includes(leader.id)
    const peer = this.mesh.detector.get(from)
    if (peer?.isExcluded(this.#nowMs) && this.tooFew === undefined) return true

    const isJoining = !peer?.state.ready && !this.view.members.includes(from)
    const recentMs = Math.max(this.#nowMs - this.mesh.options.suspectTimeoutMs, peer?.lateMs ?? this.#nowMs)
    return this.view.members.some((id) => {
      const member = this.mesh.detector.get(id)
      if (!member || members.includes(id)) return false
      const isLate = member.lateMs > recentMs
      const outranksProposer = (id < from && !isLate) || (isJoining && member.state.ready)
      if (!outranksProposer || !member.mayJoin(this.#nowMs)) return false
      // This node may be waiting longer for the member, because it is slow itself. The proposer need not do so, too.
      const isSilent = this.#nowMs - member.lastReceivedMs >= this.mesh.options.suspectTimeoutMs
      if (isSilent) return false
      return isFellowMember(member, this.view, this.mesh.self) && this.mesh.detector.isDirect(member, this.#nowMs)
    })
  }

  /**
   * Abandons this node's proposal, because a member has rejected it. `ballot` is that of the competing proposal that
   * the member has promised to join, or 0 if it had another reason.
   */
  onNack(from: NodeId, id: ViewId, ballot: number): void {
    const proposal = this.#proposal
    if (!proposal?.concerns(id, from)) return
    this.#ballot = Math.max(this.#ballot, ballot)
    // No competing proposal explains the rejection, so the member would probably reject the next proposal too.
    if (ballot < id.ballot) this.mesh.detector.get(from)?.onRejection(this.#nowMs, minExcludeMs, maxExcludeMs)
    this.#abandon(retryAfterNackMs)
  }

  /**
   * Collects a member's response to this node's proposal. Once all members have responded, sends them `sync`, which
   * says what records they must hold.
   */
  onState(from: NodeId, state: State): void {
    const proposal = this.#proposal
    if (!proposal?.concerns(state.id, from) || proposal.sync) return
    proposal.states.set(from, state)
    proposal.lastResponseMs = this.#nowMs
    if (proposal.silent.length > 0) return

    const { self, tombstones, isCaughtUp, minimum } = this.mesh
    const { roster, awaited } = this.quorumWith(proposal.members, proposal.states)
    // Abandon the proposal if the members' responses show that there is no quorum after all. Unlike gossip, the
    // responses can reveal that absent nodes may have formed a later view.
    if (awaited.length > 0) {
      this.tooFew = proposal.members.length
      this.#abandon(minViewAgeMs)
      return
    }

    const hasLoss = roster.hasLoss || proposal.hasOrphans
    const nodes = minimum === 1 ? [] : roster.nodes
    const ends = isCaughtUp ? tombstones.deadEnds : []
    const sync = proposal.conclude(self, ends, { founder: roster.founder, view: proposal.id, nodes, hasLoss })
    proposal.sentMs = this.#nowMs
    proposal.concludedMs = this.#nowMs
    this.#broadcast(sync, proposal)
    this.onSync(self, sync)
  }

  /** Handles the proposer's `sync`, which says what records the promised view requires, and starts to fetch them. */
  onSync(from: NodeId, sync: Sync): void {
    if (!this.frozen || from !== sync.id.proposer || !sameView(sync.id, this.promised)) return
    if (!sync.members.includes(this.mesh.self) || !sync.members.includes(from)) return
    // This node has abandoned the view change. Say so, or the members would stay frozen until the proposal times out.
    if (this.isCopying) {
      this.mesh.send([from], { type: 'nack', id: sync.id, ballot: 0 })
      return
    }
    if (!this.#sync) {
      this.#sync = sync
      this.#decisions = collectDecisions(sync, this.view, this.mesh.self)
    }
    this.#fetchAndConfirm()
  }

  /**
   * Checks again whether this node has all records that the proposed view requires, and requests any that are missing.
   * Called when fetched records arrive, and periodically in case a request was lost.
   */
  onFetched(): void {
    if (!this.#synced) this.#fetchAndConfirm()
  }

  /** Requests the records that the proposed view still requires. Once all are here, tells the proposer (`synced`). */
  #fetchAndConfirm(): void {
    const sync = this.#sync
    if (!sync) return
    if (!this.#synced) this.#synced = this.mesh.catchUp.tryReachTarget(sync, this.#decisions)
    if (!this.#synced) return
    this.#accepted = { accepted: sync.id, closed: sync.closed, roster: sync.roster }
    if (sync.id.proposer === this.mesh.self) this.onSynced(this.mesh.self, sync.id)
    else this.mesh.send([sync.id.proposer], { type: 'synced', id: sync.id })
  }

  /**
   * Notes that a member holds all records that this node's proposal requires. Installs the view once all members do.
   */
  onSynced(from: NodeId, id: ViewId): void {
    const proposal = this.#proposal
    if (!proposal?.concerns(id, from) || !proposal.sync) return
    proposal.synced.add(from)
    proposal.lastResponseMs = this.#nowMs
    if (proposal.silent.length > 0) return
    this.#broadcast({ type: 'install', id }, proposal)
    this.onInstall(this.mesh.self, id)
  }

  /**
   * Installs the proposed view, provided that this node has fetched all its records. Called when the proposer sends
   * `install`, or when a batch from another member shows that the view has begun.
   */
  onInstall(from: NodeId, id: ViewId): void {
    const sync = this.#sync
    if (!sync || !this.#synced) return
    if (!sameView(id, sync.id) || !sync.members.includes(from)) return

    this.view = { id: sync.id, members: sync.members }
    this.frozen = false
    this.hasLeftView = false
    this.pausedTooLong = false
    this.tooFew = undefined
    const closed = sync.closed.filter(({ origin }) => !sync.members.includes(origin))
    const nodes = sync.roster.nodes.map((node) => ({ ...node, isNew: false }))
    this.#accepted = { accepted: id, closed, roster: { ...sync.roster, nodes, hasLoss: false } }

    this.#proposal = undefined
    this.#sync = undefined
    this.#installedMs = this.#nowMs
    this.#changeMs = this.#nowMs - this.promisedMs
    this.#differsSinceMs = undefined
    this.#attempts = 0
    this.installs++

    for (const id of sync.members) this.mesh.detector.get(id)?.readmit()
    this.mesh.install(sync, this.#decisions)
  }

  /** Abandons this node's proposal if members are overdue. Otherwise repeats its last message to the silent members. */
  #continueProposal(proposal: Proposal): void {
    const { options, detector, serves } = this.mesh
    const isLivingMember = (id: NodeId): boolean =>
      this.view.members.includes(id) && detector.isAlive(detector.get(id), this.#nowMs)
    const { guests } = proposal
    // If clients are waiting and the view change takes too long to copy records, continue without the joining nodes
    // (`guests`). Even if the node that is still copying is an existing member, it is copying records that the joining
    // nodes brought, since the existing members already had nearly the same records.
    const isSlow = serves && guests.length > 0 && proposal.isCopySlow(this.#nowMs, options)
    const overdue = isSlow ? guests : proposal.findOverdue(this.#nowMs, options, detector.suspectMs, isLivingMember)
    if (overdue.length > 0) {
      for (const id of overdue) {
        const maxMs = serves && guests.includes(id) ? maxExcludeMs : minExcludeMs
        detector.get(id)?.exclude(this.#nowMs, minExcludeMs, maxMs)
      }
      this.mesh.results.report('view_abandoned', { view: proposal.id.ballot, silent: overdue })
      this.#abandon(retryAfterTimeoutMs)
      return
    }

    this.onFetched()
    if (this.#nowMs - proposal.sentMs < resendMs) return
    proposal.sentMs = this.#nowMs
    const silent = proposal.silent.filter((id) => id !== this.mesh.self)
    const { id } = proposal
    if (silent.length > 0) this.mesh.send(silent, proposal.sync ?? { type: 'propose', id, members: proposal.members })
  }

  /** Drops this node's proposal. The next one waits for a random time between `minMs` and twice as long. */
  #abandon(minMs: number): void {
    this.#proposal = undefined
    this.#retryMs = this.#nowMs + minMs * (1 + this.mesh.random())
  }

  /**
   * Temporarily excludes these members from views if they are alive but do not acknowledge records, because they would
   * block every publish (rule R9).
   */
  excludeStalled(ids: readonly NodeId[]): void {
    // Do not exclude slow members during a view change, or if the remaining members would be too few to form a view.
    // With too few members, the slow member would stay in the view anyway, and would be excluded again and again.
    if (this.frozen || this.tooFew !== undefined) return
    for (const id of ids) {
      const peer = this.mesh.detector.get(id)
      if (!peer?.mayJoin(this.#nowMs) || !this.mesh.detector.isAlive(peer, this.#nowMs)) continue
      if (!sameView(peer.state.view, this.view.id)) continue
      peer.exclude(this.#nowMs, minExcludeMs, maxExcludeMs)
      this.mesh.results.report('member_stalled', { node: id })
    }
  }

  /**
   * Returns this node's response to a proposal with these members: how far this node holds and has committed each log.
   */
  #describeState(id: ViewId, members: readonly NodeId[]): State {
    const { orderedLog, clock, tombstones, isCaughtUp, now } = this.mesh
    return {
      type: 'state',
      id,
      view: this.view.id,
      hasLeftView: this.hasLeftView,
      have: orderedLog.logEnds(),
      committed: orderedLog.committed.slice(),
      // A joining node reports the time of its newest record instead of the current time, because its clock is not
      // synchronized with the cluster yet.
      time: isCaughtUp ? clock.at(now.ms) : clock.time,
      ready: isCaughtUp,
      expired: tombstones.findExpired(this.mesh.detector, this.view.members, members, now.ms),
      retired: [
        ...tombstones.retired,
        ...tombstones.proposeRetirements(this.mesh.detector, this.view.members, members, now.ms),
      ],
      horizon: orderedLog.horizon,
      lossHorizon: orderedLog.lossHorizon,
      forgotten: tombstones.forgotten,
      ...this.#accepted,
    }
  }
}
