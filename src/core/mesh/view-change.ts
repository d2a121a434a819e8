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
import { type CatchUp, type Decision, decisionsOf, reachOf } from './catch-up.js'
import type { MemberContext } from './cluster-log.js'
import { Proposal, TargetView } from './proposal.js'
import { assessQuorum, type Quorum } from './quorum.js'

/** A difference between the view and the reachable nodes must last this long before it counts. */
const settleMs = 100
/** The same if a living member cannot be reached. There may soon be a way through another node. */
const searchMs = 500
/** The same for a member that reports another view. Its report may be older than the view. */
const dividedMs = 400
/** Minimum time between two views. */
const holdMs = 400
const resendMs = 60
/** The oldest node proposes. Each younger one waits this much longer, in case the older ones cannot. */
const rankMs = 1500
/** Minimum time before a view change that only forgets dead nodes. */
const forgetMs = 10_000
const excludeLeastMs = 1000
const excludeMostMs = 30_000

/** What a node remembers of the last view whose messages it has held, whether or not that view was installed. */
type Accepted = Pick<State, 'accepted' | 'closed' | 'roster'>

interface ViewChangeContext extends MemberContext {
  readonly catchUp: CatchUp
  install(sync: Sync, decisions: readonly Decision[]): void
}

/**
 * R6, agreed views: propose, state, sync, install. Members come and go only this way, whether they start, join, crash,
 * pause or return. After its STATE message, a node accepts nothing until a view is installed.
 */
export class ViewChange {
  view: View
  promised: ViewId
  frozen = false
  /** True if this node proposes no more views: it stops, or another node has its name. */
  isOut = false
  /** This node was paused for so long that the others may have evicted what it still receives in this view. */
  pausedTooLong = false
  /** Set while this node would propose a view, but has too few members, or too few with a vote: at most this many. */
  tooFew: number | undefined
  #accepted: Accepted
  readonly #mesh: ViewChangeContext
  readonly #targetView: TargetView
  #promisedMs = 0
  #installedMs = Number.NEGATIVE_INFINITY
  #proposal: Proposal | undefined
  #sync: Sync | undefined
  #decisions: readonly Decision[] = []
  #synced = false
  #ballot = 0
  #retryMs = 0
  #differsSinceMs: number | undefined
  #attempts = 0
  installs = 0

  constructor(mesh: ViewChangeContext) {
    this.#mesh = mesh
    this.#targetView = new TargetView(mesh.members)
    this.view = { id: { ballot: 0, proposer: mesh.self }, members: [mesh.self] }
    this.promised = this.view.id
    this.#accepted = { accepted: this.view.id, closed: [], roster: { founder: mesh.self, nodes: [], hasLoss: false } }
  }

  get roster(): Roster {
    return this.#accepted.roster
  }

  get #nowMs(): number {
    return this.#mesh.now.ms
  }

  /** True during a change. `tick` is then needed more often. */
  get busy(): boolean {
    return this.frozen || this.#differsSinceMs !== undefined
  }

  tick(): void {
    if (this.isOut) return
    if (this.#proposal) this.#drive(this.#proposal)
    else if (this.frozen) this.#rescue()
    else this.#watch()
  }

  /** Checks the members at once, because a node came or went. */
  check(): void {
    if (!this.frozen && !this.#proposal && !this.isOut) this.#watch()
  }

  #watch(): void {
    const mesh = this.#mesh
    const want = this.#targetView.now(this.view, () => new Map(reachOf(mesh)), this.#nowMs, mesh.isCaughtUp)
    const differs = want.length !== this.view.members.length || want.some((id, i) => id !== this.view.members[i])
    const divided = this.#targetView.divided(this.view, this.#nowMs)
    // A node that was cut off may lack messages, even if all members seem to be back. Only a new view proves otherwise.
    const wasAway = this.pausedTooLong || this.tooFew !== undefined
    if (!differs && !divided && !wasAway && !(want[0] === mesh.self && this.#mayForget())) {
      this.#differsSinceMs = undefined
      this.#attempts = 0
      return
    }
    this.#differsSinceMs ??= this.#nowMs
    const settle = this.#targetView.misses(this.view, want, this.#nowMs) ? searchMs : settleMs
    // Older members go first, unless only this node knows that a view is needed.
    const rank = wasAway && !differs ? 0 : want.indexOf(mesh.self)
    const patience = (differs ? settle : dividedMs) + rank * rankMs * (1 + this.#attempts)
    const mayPropose = this.#nowMs - this.#installedMs >= holdMs && this.#nowMs >= this.#retryMs
    if (mayPropose && this.#nowMs - this.#differsSinceMs >= patience) this.#propose(want)
  }

  /** At most once in a retention time, because other members may still need the same logs. */
  #mayForget(): boolean {
    const { options, tombstones, members } = this.#mesh
    const ids = this.view.members
    // A removed node leaves the roster only with a view. Until then the cluster would count with its old size.
    if (this.roster.nodes.some(({ id }) => members.isGone(id, this.#nowMs))) return true
    const restMs = Math.max(forgetMs, options.retentionMs)
    return this.#nowMs - this.#installedMs > restMs && tombstones.expired(members, ids, ids, this.#nowMs).length > 0
  }

  /** This node is frozen by a proposal of another one, which may be gone. */
  #rescue(): void {
    const mesh = this.#mesh
    const mine = this.promised.proposer === mesh.self
    if (mine && this.#nowMs < this.#retryMs) return
    const want = this.#targetView.now(this.view, () => new Map(reachOf(mesh)), this.#nowMs, mesh.isCaughtUp)
    const patience = mine ? 0 : 2 * mesh.options.proposeMs + want.indexOf(mesh.self) * rankMs
    if (this.#nowMs - this.#promisedMs < patience) this.fetched()
    else this.#propose(want)
  }

  #propose(members: readonly NodeId[]): void {
    const mesh = this.#mesh
    if (members.length < mesh.options.minMembers || this.quorumWith(members).awaited.length > 0) {
      this.tooFew = Math.min(members.length, mesh.options.minMembers - 1)
      return
    }
    this.#attempts++
    this.#ballot = Math.max(this.#ballot, this.promised.ballot, this.view.id.ballot) + 1
    const id = { ballot: this.#ballot, proposer: mesh.self }
    const proposal = new Proposal(id, members, this.#nowMs)
    mesh.results.report('view_proposed', { view: id.ballot, members })
    this.#promise(id, members)
    this.#proposal = proposal
    this.#broadcast({ type: 'propose', id, members }, proposal)
    this.onState(mesh.self, this.#describe(id, members))
  }

  /**
   * Assesses a view of this node and these members. `states` are their answers to the proposal. Without them, the
   * states come from gossip, which may be a heartbeat old.
   */
  quorumWith(ids: readonly NodeId[], states?: ReadonlyMap<NodeId, State>): Quorum {
    const { self, options, members } = this.#mesh
    const { view, roster } = this
    const others = ids.flatMap((id) => {
      const known = members.get(id)?.state
      return known ? { ...known, ...states?.get(id), id } : []
    })
    const staysInView = (id: NodeId): boolean => {
      const known = members.get(id)?.state
      const latest = id === self ? this.#accepted.accepted : (states?.get(id)?.accepted ?? known?.view)
      return (known?.leaving || ids.includes(id)) && sameView(latest ?? view.id, view.id)
    }
    return assessQuorum([{ id: self, name: options.name, view: view.id, roster }, ...others], {
      minMembers: options.minMembers,
      isHandedOver: view.members.length >= options.minMembers && view.members.every(staysInView),
      isGone: (id) => members.isGone(id, this.#nowMs),
    })
  }

  #promise(id: ViewId, members: readonly NodeId[]): void {
    this.#mesh.catchUp.begin(members)
    this.#mesh.staging.begin(members)
    this.promised = id
    this.frozen = true
    this.#promisedMs = this.#nowMs
    this.#proposal = undefined
    this.#sync = undefined
    this.#synced = false
    this.#ballot = Math.max(this.#ballot, id.ballot)
  }

  #broadcast(message: Direct, { members }: Proposal): void {
    const others = members.filter((id) => id !== this.#mesh.self)
    if (others.length > 0) this.#mesh.send(others, message)
  }

  onPropose(from: NodeId, id: ViewId, members: readonly NodeId[]): void {
    if (from !== id.proposer || !members.includes(this.#mesh.self) || !members.includes(from)) return
    if (this.#mesh.members.get(from)?.superseded) return
    // The goodbye of a node tells the others that it takes part in no later view. `quorumWith` relies on that.
    if (this.isOut || (!this.frozen && this.#rejects(from, members))) {
      this.#mesh.send([from], { type: 'nack', id, ballot: 0 })
      return
    }
    const order = compareViews(id, this.promised)
    if (order < 0) this.#mesh.send([from], { type: 'nack', id, ballot: this.promised.ballot })
    if (order < 0 || (order === 0 && !this.frozen)) return
    if (order > 0) this.#promise(id, members)
    if (!this.#sync) this.#mesh.send([from], this.#describe(id, members))
  }

  /** True if the proposer is excluded, or leaves out a reachable member that is older or, unlike it, ready. */
  #rejects(from: NodeId, members: readonly NodeId[]): boolean {
    const peer = this.#mesh.members.get(from)
    if (peer && this.#nowMs < peer.excludedUntilMs && this.tooFew === undefined) return true
    const isJoining = !peer?.state.ready && !this.view.members.includes(from)
    return this.view.members.some((id) => {
      const member = this.#mesh.members.get(id)
      return (
        (id < from || (isJoining && member?.state.ready)) &&
        !members.includes(id) &&
        member?.mayJoin(this.#nowMs) &&
        this.#mesh.members.direct(member, this.#nowMs)
      )
    })
  }

  onNack(from: NodeId, id: ViewId, ballot: number): void {
    const proposal = this.#proposal
    if (!proposal || !sameView(proposal.id, id) || !proposal.members.includes(from)) return
    this.#ballot = Math.max(this.#ballot, ballot)
    if (ballot < id.ballot) this.#mesh.members.get(from)?.rejected(this.#nowMs, excludeLeastMs, excludeMostMs)
    this.#abandon(100)
  }

  onState(from: NodeId, state: State): void {
    const proposal = this.#proposal
    if (!proposal || proposal.sync || !sameView(proposal.id, state.id) || !proposal.members.includes(from)) return
    proposal.states.set(from, state)
    proposal.movedMs = this.#nowMs
    if (proposal.silent.length > 0) return
    const { self, tombstones, isCaughtUp, options } = this.#mesh
    const { roster, awaited } = this.quorumWith(proposal.members, proposal.states)
    // The answers can show what gossip could not: that a later view may exist, whose members are absent.
    if (awaited.length > 0) {
      this.tooFew = options.minMembers - 1
      this.#abandon(holdMs)
      return
    }
    const sync = proposal.conclude(self, isCaughtUp ? tombstones.deadEnds : [], roster)
    proposal.sentMs = this.#nowMs
    this.#broadcast(sync, proposal)
    this.onSync(self, sync)
  }

  onSync(from: NodeId, sync: Sync): void {
    if (!this.frozen || from !== sync.id.proposer || !sameView(sync.id, this.promised)) return
    if (!sync.members.includes(this.#mesh.self) || !sync.members.includes(from)) return
    if (!this.#sync) {
      this.#sync = sync
      this.#decisions = decisionsOf(sync, this.view.id)
    }
    this.#progress()
  }

  /** Looks whether the target is complete: more records have arrived, or should be requested again. */
  fetched(): void {
    if (!this.#synced) this.#progress()
  }

  #progress(): void {
    const sync = this.#sync
    if (!sync) return
    this.#synced ||= this.#mesh.catchUp.target(sync, this.#decisions)
    if (!this.#synced) return
    this.#accepted = { accepted: sync.id, closed: sync.closed, roster: sync.roster }
    if (sync.id.proposer === this.#mesh.self) this.onSynced(this.#mesh.self, sync.id)
    else this.#mesh.send([sync.id.proposer], { type: 'synced', id: sync.id })
  }

  onSynced(from: NodeId, id: ViewId): void {
    const proposal = this.#proposal
    if (!proposal?.sync || !sameView(proposal.id, id) || !proposal.members.includes(from)) return
    proposal.synced.add(from)
    proposal.movedMs = this.#nowMs
    if (proposal.silent.length > 0) return
    this.#broadcast({ type: 'install', id }, proposal)
    this.onInstall(this.#mesh.self, id)
  }

  /** Installs the view when the proposer says so, or when a member already speaks in it. */
  onInstall(from: NodeId, id: ViewId): void {
    const sync = this.#sync
    if (!sync || !this.#synced || !sameView(id, sync.id) || !sync.members.includes(from)) return
    this.view = { id: sync.id, members: sync.members }
    this.frozen = false
    this.pausedTooLong = false
    this.tooFew = undefined
    const closed = sync.closed.filter(({ origin }) => !sync.members.includes(origin))
    this.#accepted = { accepted: id, closed, roster: { ...sync.roster, hasLoss: false } }
    this.#proposal = undefined
    this.#sync = undefined
    this.#installedMs = this.#nowMs
    this.#differsSinceMs = undefined
    this.#attempts = 0
    this.installs++
    for (const id of sync.members) this.#mesh.members.get(id)?.settled()
    this.#mesh.install(sync, this.#decisions)
  }

  #drive(proposal: Proposal): void {
    const { options, members } = this.#mesh
    const isLivingMember = (id: NodeId): boolean =>
      this.view.members.includes(id) && members.isAlive(members.get(id), this.#nowMs)
    const overdue = proposal.overdue(this.#nowMs, options, isLivingMember)
    if (overdue.length > 0) {
      for (const id of overdue) members.get(id)?.exclude(this.#nowMs, excludeLeastMs, excludeLeastMs)
      this.#mesh.results.report('view_abandoned', { view: proposal.id.ballot, silent: overdue })
      this.#abandon(20)
      return
    }
    this.fetched()
    if (this.#nowMs - proposal.sentMs < resendMs) return
    proposal.sentMs = this.#nowMs
    const silent = proposal.silent.filter((id) => id !== this.#mesh.self)
    const { id } = proposal
    if (silent.length > 0) this.#mesh.send(silent, proposal.sync ?? { type: 'propose', id, members: proposal.members })
  }

  #abandon(leastMs: number): void {
    this.#proposal = undefined
    this.#retryMs = this.#nowMs + leastMs * (1 + this.#mesh.random())
  }

  /** Excludes living members for a while that are in this view and do not keep up (R9). */
  stalled(ids: readonly NodeId[]): void {
    // Without enough members for a smaller view, an exclusion would only be renewed for ever.
    if (this.frozen || this.tooFew !== undefined) return
    for (const id of ids) {
      const peer = this.#mesh.members.get(id)
      if (!peer?.mayJoin(this.#nowMs) || !this.#mesh.members.isAlive(peer, this.#nowMs)) continue
      if (!sameView(peer.state.view, this.view.id)) continue
      peer.exclude(this.#nowMs, excludeLeastMs, excludeMostMs)
      this.#mesh.results.report('member_stalled', { node: id })
    }
  }

  /** Describes what this node holds, during a change to a view with these members. */
  #describe(id: ViewId, members: readonly NodeId[]): State {
    const { orderedLog, lamport, tombstones, isCaughtUp, now } = this.#mesh
    return {
      type: 'state',
      id,
      view: this.view.id,
      have: orderedLog.reach(),
      committed: orderedLog.committed.slice(),
      // The clock of a node that is not ready does not count yet.
      time: isCaughtUp ? lamport.at(now.ms) : lamport.time,
      ready: isCaughtUp,
      expired: tombstones.expired(this.#mesh.members, this.view.members, members, now.ms),
      horizon: orderedLog.horizon,
      forgotten: tombstones.forgotten,
      ...this.#accepted,
    }
  }
}
