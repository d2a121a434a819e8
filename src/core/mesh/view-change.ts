// The protocol by which nodes agree on the members of the next view (rule R6). The README beside this file has a
// diagram.
//
// It is the flush protocol of virtual synchrony (Birman and Joseph, 1987), with ballots as in Paxos (Lamport, 1998). A
// proposer sends `propose`; each member stops appending records and responds with its `state`; the proposer announces
// in `sync` which records all members must hold; each member fetches the records that it lacks and responds with
// `synced`; then the proposer sends `install`. `MeshLog` passes these messages in and calls `tick`. When a view is
// installed, all of its members hold the same records.

import type { PeerState } from '../cluster/failure-detector.js'
import type { NodeId } from '../log/node-id.js'
import {
  compareViews,
  type Direct,
  laterView,
  type Propose,
  type State,
  type Sync,
  sameView,
  type View,
  type ViewId,
} from '../peer-messages.js'
import { belongsTo, hasMembers, type Standing, shareHistory } from './history.js'
import { isFellowMember, Proposal, proposalLimitMs, TargetView } from './proposal.js'
import {
  baseOf,
  type Changing,
  isChanging,
  type Role,
  toCopying,
  toLeaving,
  toNormal,
  toPromised,
  toSynced,
  toSyncing,
  toWaiting,
  withoutProposal,
} from './role.js'
import { beginSync, type SyncContext, trySync } from './view-sync.js'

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

interface ViewChangeContext extends SyncContext {
  readonly standing: Standing
  readonly own: { readonly highestSeq: number }
  /** Called when this node can no longer serve in its view. */
  onLeftView(): void
  /**
   * Commits the records with which a new view begins, and resumes publishing. `promisedMs` is when this node agreed to
   * join that view, and `previous` is the view that it replaces.
   */
  install(sync: Sync, promisedMs: number, previous: View): void
}

/**
 * Runs this node's side of view changes, both as proposer and as member. Every change of membership goes through this
 * protocol, whether a node starts, joins, crashes, pauses or returns.
 */
export class ViewChange {
  role: Role
  /** The view that this node has installed last. */
  view: View
  promised: ViewId
  installs = 0
  readonly #targetView: TargetView
  #installedMs = Number.NEGATIVE_INFINITY
  /** The duration of the last view change at this node, in milliseconds. */
  #changeMs = 0
  #ballot = 0
  #retryMs = 0
  #differsSinceMs: number | undefined
  #attempts = 0

  constructor(private readonly mesh: ViewChangeContext) {
    this.#targetView = new TargetView(mesh.detector)
    this.role = { name: hasMembers(mesh.history.roster) ? 'normal' : 'waiting' }
    this.view = this.#initialView
    this.promised = this.view.id
  }

  get #initialView(): View {
    return { id: { ballot: 0, proposer: this.mesh.self }, members: [this.mesh.self] }
  }

  /** True while replication is suspended, because this node is between two views or outside any (rule R4). */
  get frozen(): boolean {
    const { role } = this
    return role.name === 'leaving' ? !role.isReplicating : role.name !== 'normal'
  }

  /** True if this node is in a view in which it may serve clients, also while that view is being changed. */
  get hasQuorum(): boolean {
    return baseOf(this.role).name === 'normal' && this.view.members.length >= this.mesh.minimum
  }

  /** The node from which this node copies, also while it enters that node's view. */
  get source(): PeerState | undefined {
    const base = baseOf(this.role)
    return base.name === 'copying' ? base.source : undefined
  }

  get #proposal(): Proposal | undefined {
    return isChanging(this.role) ? this.role.proposal : undefined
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

  /** Stops serving until this node is in a new view. */
  wait(): void {
    if (this.role.name !== 'waiting') this.#leaveView(toWaiting(this.role))
  }

  /** Stops serving, in order to catch up with `source`. */
  copyFrom(source: PeerState): void {
    this.#leaveView(toCopying(this.role, source))
    this.mesh.staging.drop()
  }

  /** Joins no further view, because this node is stopping. */
  leave(): void {
    if (this.role.name !== 'leaving') this.#leaveView(toLeaving(this.role))
  }

  /** Returns to the view of a node that has just started. Called when this node discards its records. */
  forgetView(): void {
    this.view = this.#initialView
  }

  #leaveView(role: Role): void {
    this.role = role
    this.mesh.receiver.transfers.clear()
    this.mesh.sender.endSyncs()
    this.mesh.onLeftView()
  }

  /**
   * True if this node may now copy from `source`, or from no node. A view change is abandoned for that only once
   * `source` has moved on, or the view change has taken a long time.
   */
  mayTurnTo(source: PeerState | undefined): boolean {
    const { role } = this
    if (!isChanging(role)) return role.name !== 'leaving'
    if (source && !shareHistory(source.state, this.mesh.standing)) return true
    if (source && compareViews(source.state.view, this.promised) > 0) return true
    return !role.proposal && this.#nowMs - role.sinceMs >= this.#patienceMs(role)
  }

  /** Returns how long this node waits for the proposer of its view change. */
  #patienceMs(role: Changing): number {
    const { options, detector, self } = this.mesh
    const isAlive = (id: NodeId): boolean => id === self || detector.isAlive(detector.get(id), this.#nowMs)
    if (!isAlive(this.promised.proposer)) return 0
    // If a joining node gave up after `synced`, the members would install the view anyway, and could commit nothing.
    const isCountedOn = role.name === 'synced' && role.from.name === 'copying' && role.sync.members.every(isAlive)
    return isCountedOn ? proposalLimitMs(options) : 2 * options.proposeMs
  }

  /** The members that the next view should have, in ascending order and including this node. */
  get #wantedMembers(): NodeId[] {
    const { history, self } = this.mesh
    const chosen = this.#targetView.chooseMembers(this.view, this.#nowMs)
    if (chosen.every((id) => this.view.members.includes(id))) return chosen
    const admitted = history.admissionsAmong(chosen).admitted.map(({ id }) => id)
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

  /** Runs the timers of this node's current role. */
  tick(): void {
    const { role } = this
    if (!isChanging(role)) this.check()
    else if (role.proposal) this.#continueProposal(role.proposal)
    else if (role.from.name !== 'copying') this.#replaceStalledProposal(role)
    this.onFetched()
  }

  /** Compares the view with the reachable nodes. A node with a partial copy proposes nothing, and only joins views. */
  check(): void {
    const { name } = this.role
    if (name === 'normal' || (name === 'waiting' && this.mesh.isCaughtUp)) this.#proposeIfNeeded()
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
    const wasAway = this.role.name === 'waiting'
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
    const { options, tombstones, detector, history } = this.mesh
    const members = this.view.members
    // Change the view without delay if a voting node has left or was removed. Only a view change takes it off the
    // roster of voters, and until then it counts as a node that may have voted elsewhere.
    if (history.roster.nodes.some(({ id }) => detector.hasDeparted(id))) return true
    const restMs = Math.max(forgetMs, options.retentionMs)
    if (this.#nowMs - this.#installedMs <= restMs) return false
    if (tombstones.findExpired(detector, members, members, this.#nowMs).length > 0) return true
    return tombstones.proposeRetirements(detector, members, members, this.#nowMs).length > 0
  }

  /**
   * Called while this node is blocked in a view change and has no proposal of its own running. If the proposer seems to
   * be gone, this node proposes a view itself.
   */
  #replaceStalledProposal(role: Changing): void {
    const wanted = this.#wantedMembers
    const turnMs = role.sinceMs + this.#patienceMs(role) + this.#rankAmong(wanted) * this.#turnMs
    const dueMs = this.promised.proposer === this.mesh.self ? this.#retryMs : turnMs
    if (this.#nowMs >= dueMs) this.#propose(wanted)
  }

  /** Starts a view change to these members, with a higher ballot than any seen so far. Waits if they are no quorum. */
  #propose(members: readonly NodeId[]): void {
    const { history, minimum, detector, results, self } = this.mesh
    if (members.length < minimum || history.quorumWith(members).awaited.length > 0) {
      this.wait()
      return
    }

    this.#attempts++
    const id = { ballot: Math.max(this.#ballot, history.committedIn.ballot) + 1, proposer: self }
    const isGuest = (peer: PeerState): boolean => members.includes(peer.id) && !isFellowMember(peer, this.view, self)
    const guests = [...detector.all()].filter(isGuest).map((peer) => peer.id)
    const proposal = new Proposal({ type: 'propose', id, members, history: history.id }, guests, this.#nowMs)
    results.report('view_proposed', { view: id.ballot, members })
    this.#promise(id, proposal)
    this.#broadcast(proposal.request, proposal)
    this.onState(self, this.#describeState(id, members))
  }

  /** Promises to join the proposed view `id`: stops appending records, and abandons any earlier view change. */
  #promise(id: ViewId, proposal?: Proposal): void {
    this.role = toPromised(this.role, this.#nowMs, proposal)
    this.promised = id
    this.#ballot = Math.max(this.#ballot, id.ballot)
    this.mesh.receiver.endSyncs()
    this.mesh.sender.endSyncs()
  }

  #broadcast(message: Direct, { members }: Proposal): void {
    const others = members.filter((id) => id !== this.mesh.self)
    if (others.length > 0) this.mesh.send(others, message)
  }

  /**
   * Handles a proposal for the view `id`. Responds with `nack` if this node rejects it or has promised to join a later
   * view. Otherwise promises to join, and responds with this node's state.
   */
  onPropose(from: NodeId, request: Propose): void {
    const { id, members } = request
    const { detector, history, self } = this.mesh
    if (from !== id.proposer) return
    if (!members.includes(self) || !members.includes(from)) return
    if (detector.get(from)?.superseded) return

    if (this.#rejects(from, request)) {
      this.mesh.send([from], { type: 'nack', id, ballot: 0 })
      return
    }
    const latest = laterView(this.promised, history.committedIn)
    const order = compareViews(id, latest)
    if (order < 0) {
      this.mesh.send([from], { type: 'nack', id, ballot: latest.ballot })
      return
    }

    if (order > 0) {
      history.id = request.history
      this.#promise(id)
    }
    if (this.role.name === 'promised') this.mesh.send([from], this.#describeState(id, members))
  }

  /**
   * True if this node rejects a proposal from the node `from`. It does so if:
   * - the view would continue another history; or
   * - this node has announced that it is leaving, because other nodes' quorums rely on that; or
   * - this node copies, and either the proposal omits its source, or this node is no longer nearly caught up; or
   * - this node serves, and the proposer is outside its view or is temporarily excluded from views; or
   * - the proposal omits a reachable member that is older than the proposer. This rule does not protect a member that
   *   has just been late with its acknowledgements, unless the proposer has been late more recently; otherwise the
   *   healthy proposer would end up alone.
   */
  #rejects(from: NodeId, { members, history }: Propose): boolean {
    const { role } = this
    if (role.name === 'leaving' || !belongsTo(this.mesh.standing, history)) return true
    if (isChanging(role)) return false
    if (role.name === 'copying') return !this.mesh.catchUp.currentWith.some((id) => members.includes(id))
    const peer = this.mesh.detector.get(from)
    const isUnwelcome = !this.view.members.includes(from) || peer?.isExcluded(this.#nowMs)
    if (role.name === 'normal' && isUnwelcome) return true

    const recentMs = Math.max(this.#nowMs - this.mesh.options.suspectTimeoutMs, peer?.lateMs ?? this.#nowMs)
    return this.view.members.some((id) => {
      const member = this.mesh.detector.get(id)
      if (!member || members.includes(id)) return false
      const isLate = member.lateMs > recentMs
      const outranksProposer = id < from && !isLate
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

    const { self, tombstones, history } = this.mesh
    const { nodes, awaited, hasLoss, isFork } = history.quorumWith(proposal.members, proposal.states)
    // Abandon the proposal if the members' responses show that there is no quorum after all. Unlike gossip, the
    // responses can reveal that absent nodes may have formed a later view.
    if (awaited.length > 0) {
      this.#abandon(minViewAgeMs)
      this.wait()
      return
    }

    // A member may have accepted the first view of a new history, which may then have been installed elsewhere.
    const isContested = proposal.states
      .values()
      .some(({ roster }) => hasMembers(roster) && roster.history !== history.id)
    const historyId = isFork || isContested ? history.createId() : history.id
    const sync = proposal.conclude(self, tombstones.deadEnds, { history: historyId, view: proposal.id, nodes, hasLoss })
    proposal.sentMs = this.#nowMs
    proposal.concludedMs = this.#nowMs
    this.#broadcast(sync, proposal)
    this.onSync(self, sync)
  }

  /** Handles the proposer's `sync`, which says what records the promised view requires, and starts to fetch them. */
  onSync(from: NodeId, sync: Sync): void {
    if (from !== sync.id.proposer || !sameView(sync.id, this.promised) || sameView(sync.id, this.view.id)) return
    if (!sync.members.includes(this.mesh.self) || !sync.members.includes(from)) return
    const { role } = this
    // This node has abandoned the view change. Say so, or the members would stay frozen until the proposal times out.
    if (!isChanging(role)) this.mesh.send([from], { type: 'nack', id: sync.id, ballot: 0 })
    if (role.name === 'synced') this.#confirm(sync)
    if (role.name !== 'promised') return

    const isBehind = beginSync(this.mesh, sync)
    this.role = toSyncing(role, sync, isBehind)
    if (isBehind) this.mesh.onLeftView()
    this.onFetched()
  }

  /**
   * Requests the records that the proposed view still requires. Once all are here, tells the proposer (`synced`). Called
   * when fetched records arrive, and periodically in case a request was lost.
   */
  onFetched(): void {
    const { role } = this
    if (role.name !== 'syncing' || !trySync(this.mesh, role.sync)) return
    this.role = toSynced(role)
    this.mesh.history.accept(role.sync)
    this.#confirm(role.sync)
  }

  #confirm({ id }: Sync): void {
    if (id.proposer === this.mesh.self) this.onSynced(id.proposer, id)
    else this.mesh.send([id.proposer], { type: 'synced', id })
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
    const { role, view: previous } = this
    if (role.name !== 'synced') return
    const { sync, sinceMs } = role
    if (!sameView(id, sync.id) || !sync.members.includes(from)) return

    this.role = toNormal(role)
    this.view = { id, members: sync.members }
    this.mesh.history.onInstalled()
    this.#installedMs = this.#nowMs
    this.#changeMs = this.#nowMs - sinceMs
    this.#differsSinceMs = undefined
    this.#attempts = 0
    this.installs++

    for (const id of sync.members) this.mesh.detector.get(id)?.readmit()
    this.mesh.install(sync, sinceMs, previous)
  }

  /** Abandons this node's proposal if members are overdue. Otherwise repeats its last message to the silent members. */
  #continueProposal(proposal: Proposal): void {
    const { options, detector, serves } = this.mesh
    const isLivingMember = (id: NodeId): boolean =>
      this.view.members.includes(id) && detector.isAlive(detector.get(id), this.#nowMs)
    const { guests } = proposal
    // If clients are waiting and the view change takes too long to copy records, continue without the joining nodes
    // (`guests`).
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

    if (this.#nowMs - proposal.sentMs < resendMs) return
    proposal.sentMs = this.#nowMs
    const silent = proposal.silent.filter((id) => id !== this.mesh.self)
    if (silent.length > 0) this.mesh.send(silent, proposal.sync ?? proposal.request)
  }

  /** Drops this node's proposal. The next one waits for a random time between `minMs` and twice as long. */
  #abandon(minMs: number): void {
    this.role = withoutProposal(this.role)
    this.#retryMs = this.#nowMs + minMs * (1 + this.mesh.random())
  }

  /**
   * Temporarily excludes these members from views if they are alive but do not acknowledge records, because they would
   * block every publish (rule R9).
   */
  excludeStalled(ids: readonly NodeId[]): void {
    if (this.frozen) return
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
    const { orderedLog, clock, tombstones, history, own, isCaughtUp, now } = this.mesh
    return {
      type: 'state',
      id,
      view: this.view.id,
      committedIn: history.committedIn,
      roster: history.roster,
      highestSeq: own.highestSeq,
      have: orderedLog.logEnds(),
      committed: orderedLog.committed.slice(),
      // A joining node reports the time of its newest record instead of the current time, because its clock is not
      // synchronized with the cluster yet.
      time: isCaughtUp ? clock.at(now.ms) : clock.time,
      expired: tombstones.findExpired(this.mesh.detector, this.view.members, members, now.ms),
      retired: [
        ...tombstones.retired,
        ...tombstones.proposeRetirements(this.mesh.detector, this.view.members, members, now.ms),
      ],
      horizon: orderedLog.horizon,
      lossHorizon: orderedLog.lossHorizon,
      forgotten: tombstones.forgotten,
    }
  }
}
