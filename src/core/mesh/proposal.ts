// The proposer's part of a view change: which members the next view should have, and which records they must all hold.
//
// `ViewChange` asks `TargetView` for the desired members, and creates a `Proposal` when they differ from the current
// view. The proposal collects the state of every member and computes the target: the union of all their logs. So no
// record that any surviving member holds is lost in a view change.

import { missing } from '../../shared/missing.js'
import type { FailureDetector, PeerState } from '../cluster/failure-detector.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd, Retirement } from '../log/record.js'
import type { CoreOptions } from '../options.js'
import {
  type ClosedLog,
  compareViews,
  type DeadEnd,
  type MemberState,
  type Roster,
  type State,
  type Sync,
  sameView,
  type View,
  type ViewId,
  viewText,
} from '../peer-messages.js'

/** True if a node with this current view has been through a view change. A node starts alone, with the ballot 0. */
const hasBeenInView = (view: ViewId): boolean => view.ballot > 0

/**
 * True if this peer is still an active member of `view`, together with the node `self`. That is no longer the case once
 * the peer leaves the view to catch up, or installs a later view without `self`.
 */
export const isFellowMember = ({ id, state }: PeerState, view: View, self: NodeId): boolean => {
  if (!view.members.includes(id)) return false
  const isStateOutdated = compareViews(state.view, view.id) < 0
  return isStateOutdated || (!state.isLagging && state.members.includes(self))
}

/**
 * Chooses the members of the next view: the nodes that can all reach each other. Nodes from outside the view are chosen
 * only when they and the members have copied nearly all of each other's records, because all members are blocked while
 * the view change copies the rest.
 */
export class TargetView {
  constructor(readonly members: FailureDetector) {}

  /**
   * Returns the ids of the nodes that the next view should contain, in ascending order and including this node.
   * `currentWith` lists the nodes outside the current view with which this node has nearly caught up. `isServing` is
   * true if clients would have to wait for the view change.
   */
  chooseMembers(view: View, currentWith: readonly NodeId[], nowMs: number, isServing: boolean): NodeId[] {
    const { self } = this.members
    const reachable = this.members.reachable(nowMs).filter((peer) => peer.mayJoin(nowMs))
    reachable.sort((a, b) => (a.id < b.id ? -1 : 1))
    const mates = reachable.filter((peer) => isFellowMember(peer, view, self))

    // Find the groups of outside nodes that are nearly caught up with this view, and this view with them.
    const ours = [{ id: self, currentWith }, ...mates.map(({ state }) => state)]
    const outsiders = reachable.filter((peer) => !mates.includes(peer))
    const caughtUpSides = groupSides(outsiders).filter((side) => {
      const theirs = side.map(({ state }) => state)
      return isCurrentWith(ours, theirs) && isCurrentWith(theirs, ours)
    })

    // Admit only one outside group of nodes per view change, because two such groups have not copied each other's
    // records. Nodes that have never been in a view are exempt, because they have no records of their own.
    const hasRecords = (side: readonly PeerState[]): boolean => side.some(({ state }) => hasBeenInView(state.view))
    const admittedSide = caughtUpSides.find(hasRecords)
    const guests = caughtUpSides.filter((side) => !isServing || side === admittedSide || !hasRecords(side)).flat()

    // Go through the candidates from oldest to newest, and take each one that can reach all those taken before.
    const chosen: PeerState[] = []
    for (const peer of reachable) {
      if (!mates.includes(peer) && !guests.includes(peer)) continue
      if (chosen.every((other) => this.members.areConnected(other, peer, nowMs))) chosen.push(peer)
    }
    return [self, ...chosen.map(({ id }) => id)].sort()
  }

  /** True if a member of the current view is alive and not excluded, but is missing from the `reached` nodes. */
  misses(view: View, reached: readonly NodeId[], nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = reached.includes(id) ? undefined : this.members.get(id)
      return peer && this.members.isAlive(peer, nowMs) && peer.mayJoin(nowMs)
    })
  }

  /** True if a live member of this node's view reports being in a different view. */
  isDivided(view: View, nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = this.members.get(id)
      return peer !== undefined && this.members.isAlive(peer, nowMs) && !sameView(peer.state.view, view.id)
    })
  }
}

/** The longest time for which a proposer keeps up one proposal. */
export const proposalLimitMs = ({ proposeMs, suspectTimeoutMs }: CoreOptions): number =>
  Math.max(10 * proposeMs, 2 * suspectTimeoutMs)

/** The highest sequence number that any member reports for one log, and a member that reports it. */
interface Furthest {
  readonly seq: number
  readonly by: NodeId
}

interface TargetLog {
  readonly origin: NodeId
  readonly held: Furthest
  readonly committed: Furthest
}

/**
 * The proposer's side of one attempt at a view change. It collects a `State` from every member, announces which records
 * all members must hold, and waits until they have fetched them. Any failure ends the whole attempt, and the next
 * attempt starts afresh with a higher ballot number.
 */
export class Proposal {
  readonly states = new Map<NodeId, State>()
  readonly synced = new Set<NodeId>()
  sync: Sync | undefined
  sentMs: number
  /** When a member last responded to this proposal. The proposal's timeouts are measured from this time. */
  lastResponseMs: number
  /** When the last member's state arrived, and the members began to copy the records that they lack. */
  concludedMs = Number.POSITIVE_INFINITY

  constructor(
    readonly id: ViewId,
    readonly members: readonly NodeId[],
    /** The proposed members that come from outside the proposer's view. */
    readonly guests: readonly NodeId[],
    readonly startedMs: number,
  ) {
    this.sentMs = startedMs
    this.lastResponseMs = startedMs
  }

  /** True if a response for the view `id` from the node `from` belongs to this proposal. */
  concerns(id: ViewId, from: NodeId): boolean {
    return sameView(this.id, id) && this.members.includes(from)
  }

  /** The members that have not yet responded to the current phase of the proposal. */
  get silent(): NodeId[] {
    const responded = this.sync ? this.synced : this.states
    return this.members.filter((id) => !responded.has(id))
  }

  /**
   * Returns the members that have not responded to the proposal in time. A member of the current view that is known to
   * be alive gets the longer timeout `suspectMs` (rule R9).
   */
  findOverdue(
    nowMs: number,
    options: CoreOptions,
    suspectMs: number,
    isLivingMember: (id: NodeId) => boolean,
  ): NodeId[] {
    if (nowMs - this.startedMs > proposalLimitMs(options)) return this.silent
    const { proposeMs } = options
    const waitedMs = nowMs - this.lastResponseMs
    const timeoutMs = this.sync ? 3 * proposeMs : proposeMs
    if (waitedMs <= timeoutMs) return []
    return this.silent.filter((id) => waitedMs > suspectMs || !isLivingMember(id))
  }

  /**
   * True if the copy phase of this view change has taken far longer than it should between nodes that have caught up,
   * for instance after a sudden burst of messages. The copy normally takes up to three round trips. The time that it
   * took to collect the members' states serves as the estimate of one round trip.
   */
  isCopySlow(nowMs: number, { proposeMs }: CoreOptions): boolean {
    const roundTripMs = this.concludedMs - this.startedMs
    return nowMs > this.concludedMs + proposeMs / 2 + 4 * roundTripMs
  }

  /**
   * Builds the `Sync` message, which says what records every member must hold, once all members have reported their
   * state. `ends` has the last sequence number of each dead node's log.
   */
  conclude(self: NodeId, ends: readonly DeadEnd[], roster: Roster): Sync {
    const states = [...this.states.values()]
    const time = Math.max(...states.map((state) => state.time))
    const logs = this.#collectLogs(self)
    const forgotten = this.#collectForgotten()

    // Select the logs that all members must hold: each member's own log, and the log of each dead node. A dead node's
    // log is left out if some member has already discarded that whole log.
    const wanted = [...logs.values()]
      .filter(({ origin, held }) => this.members.includes(origin) || held.seq > (forgotten.get(origin) ?? -1))
      .sort((a, b) => (a.origin < b.origin ? -1 : 1))
    const target = wanted.map(({ origin, held }): LogEnd => [origin, held.seq])
    const isInTarget = ([id]: LogEnd): boolean => wanted.some(({ origin }) => origin === id)
    const toDiscard = this.#logsVotedForByAll(target, ({ expired }) => expired.map(([id]) => id))
    const isToDiscard = ([id]: LogEnd): boolean => toDiscard.some(([gone]) => gone === id)

    this.sync = {
      type: 'sync',
      id: this.id,
      members: this.members,
      target,
      holders: wanted.map(({ held }) => held.by),
      decided: wanted.map(({ committed }) => committed.seq),
      deciders: wanted.map(({ committed }) => committed.by),
      views: this.members.map((id) => orderOf(id, this.states.get(id))),
      time,
      ready: states.some(({ ready }) => ready),
      forget: [...toDiscard, ...[...forgotten].filter((end) => !isInTarget(end))],
      // Rule R11: if acknowledged messages may have been lost, set the horizon later than every existing cursor. A
      // cursor that is older than the horizon gets a gap event, so all subscribers learn of the loss.
      horizon: Math.max(this.#computeHorizon(toDiscard), roster.hasLoss ? time + 1 : 0),
      lossHorizon: roster.hasLoss ? time + 1 : Math.max(...states.map(({ lossHorizon }) => lossHorizon)),
      returned: [...forgotten].filter((end) => isInTarget(end) && !isToDiscard(end)),
      ends,
      retired: this.#collectRetirements(target, time),
      closed: roster.nodes.length > 0 ? this.#collectClosedLogs(wanted) : [],
      roster,
    }
    return this.sync
  }

  /** Finds, for each log, the member that holds the most of it, and the member that has committed the most of it. */
  #collectLogs(self: NodeId): Map<NodeId, TargetLog> {
    // On a tie, this node is preferred.
    const further = (furthest: Furthest | undefined, seq: number, by: NodeId): Furthest => {
      if (!furthest || seq > furthest.seq) return { seq, by }
      return seq === furthest.seq && by === self ? { seq, by } : furthest
    }
    const logs = new Map<NodeId, TargetLog>()
    for (const [id, { have, committed }] of this.states) {
      have.forEach(([origin, seq], i) => {
        const log = logs.get(origin)
        logs.set(origin, {
          origin,
          held: further(log?.held, seq, id),
          committed: further(log?.committed, committed[i] ?? missing(), id),
        })
      })
    }
    return logs
  }

  /**
   * True if a proposed member has copied records from a cluster of which no node is in the proposed view. Such a copy
   * may lack that cluster's last messages, so subscribers must get a gap.
   */
  get hasOrphans(): boolean {
    const states = [...this.states.values()]
    // If no proposed member is ready, report no orphaned logs yet, because the members may still find the cluster from
    // which they copied those logs. If they do not, one of them founds a new cluster and reports the possible message
    // loss then.
    if (!states.some(({ ready }) => ready)) return false
    // A log belongs to this cluster if a proposed member wrote it, or if an established member holds or once held it.
    const established = states.filter(({ ready, view }) => ready && hasBeenInView(view))
    const establishedLogs = established.flatMap(({ have, forgotten }) => [...have, ...forgotten])
    const clusterOrigins = new Set([...this.members, ...establishedLogs.map(([id]) => id)])
    return states.some(({ have }) => have.some(([id, seq]) => seq > 0 && !clusterOrigins.has(id)))
  }

  /**
   * Returns the logs that are "closed", which means cut off at a fixed sequence number (rule R10).
   * A node that was disconnected may hold records that the majority never received, and these are
   * dropped instead of being delivered late.
   *
   * As in Paxos (Lamport, 1998), the cut-off points come from the latest view that any member has accepted, because
   * that view may have been installed somewhere. A cut-off is lifted if a member holds records beyond it and has been
   * in a later view, since that view may have acknowledged those records.
   */
  #collectClosedLogs(logs: readonly TargetLog[]): ClosedLog[] {
    const states = [...this.states.values()]
    const latest = states.reduce((a, b) => {
      const order = compareViews(b.accepted, a.accepted) || compareViews(b.view, a.view)
      return order > 0 ? b : a
    })
    return logs.flatMap(({ origin, held, committed }) => {
      const isMember = this.members.includes(origin)
      const earlierClosing = latest.closed.find((each) => each.origin === origin)
      // A log that was closed earlier stays closed, unless a member of a later view holds records beyond its end.
      if (earlierClosing) {
        const end = Math.max(earlierClosing.seq, committed.seq)
        const holders = states.filter(({ have }) => have.some(([id, seq]) => id === origin && seq > end))
        const staysClosed = holders.every(({ view }) => compareViews(view, earlierClosing.view) <= 0)
        if (staysClosed) return isMember ? { ...earlierClosing, view: this.id } : earlierClosing
      }
      // Close the log of every other absent node at the last record that any member holds.
      return isMember ? [] : { origin, seq: held.seq, view: latest.accepted }
    })
  }

  /**
   * Returns, for each node whose log some member has discarded, the highest sequence number that any member has
   * discarded.
   */
  #collectForgotten(): Map<NodeId, number> {
    const greatest = new Map<NodeId, number>()
    for (const { forgotten } of this.states.values()) {
      for (const [id, seq] of forgotten) greatest.set(id, Math.max(seq, greatest.get(id) ?? 0))
    }
    return greatest
  }

  /**
   * Returns the dead nodes' logs that every ready member lists in `votesOf`, if that member has the log. Joining nodes
   * are asked only if no ready member has the log.
   */
  #logsVotedForByAll(target: readonly LogEnd[], votesOf: (state: State) => readonly NodeId[]): LogEnd[] {
    const states = [...this.states.values()].map((state) => ({
      ready: state.ready,
      knows: new Set(state.have.map(([id]) => id)),
      votes: new Set(votesOf(state)),
    }))
    return target.filter(([origin]) => {
      const all = states.filter(({ knows }) => knows.has(origin))
      const ready = all.filter((state) => state.ready)
      const voters = ready.length > 0 ? ready : all
      const isAgreed = voters.every(({ votes }) => votes.has(origin))
      return isAgreed && !this.members.includes(origin)
    })
  }

  /** Returns the retirements that any member knows of, and those that all members propose. */
  #collectRetirements(target: readonly LogEnd[], time: number): Retirement[] {
    const agreed = new Map(this.#logsVotedForByAll(target, ({ retired }) => retired.map(({ id }) => id)))
    const all = [...this.states.values()].flatMap(({ retired }) => retired)
    const added = all.filter(({ id, seq }) => agreed.get(id) === seq).map((each) => ({ ...each, time }))
    // An earlier agreement has a time above 0. It comes last, so that it wins over a new entry for the same node.
    const earlier = all.filter((each) => each.time > 0)
    const byId = new Map([...added, ...earlier].map((each) => [each.id, each]))
    return [...byId.values()]
  }

  /** Returns the new `Sync.horizon`, given the logs that this view change discards. */
  #computeHorizon(discardedLogs: readonly LogEnd[]): number {
    const discardedIds = new Set(discardedLogs.map(([id]) => id))
    const states = [...this.states.values()]
    const discarded = states.flatMap(({ expired }) => expired).filter(([id]) => discardedIds.has(id))
    const times = discarded.map(([, time]) => time)
    return Math.max(...states.map(({ horizon }) => horizon), ...times)
  }
}

/**
 * Returns the id of the view that ordered a member's committed records. A member that has left its view gets a
 * placeholder id that is unique to that member. See `Sync.views`.
 */
const orderOf = (id: NodeId, state: State | undefined): ViewId =>
  state && !state.hasLeftView ? state.view : { ballot: 0, proposer: id }

/** Groups nodes by their view. A lagging node has left its view, and so forms a group of its own. */
const groupSides = (peers: readonly PeerState[]): PeerState[][] => {
  const sides = new Map<string, PeerState[]>()
  for (const peer of peers) {
    const key = peer.state.isLagging ? peer.id : viewText(peer.state.view)
    const side = sides.get(key) ?? []
    side.push(peer)
    sides.set(key, side)
  }
  return [...sides.values()]
}

type Currency = Pick<MemberState, 'id' | 'currentWith'>

/** True if every node in the group `side` has copied nearly all records of at least one node in the group `other`. */
const isCurrentWith = (side: readonly Currency[], other: readonly Currency[]): boolean =>
  side.every(({ currentWith }) => other.some(({ id }) => currentWith.includes(id)))
