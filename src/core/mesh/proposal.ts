// The proposer's part of a view change: which members the next view should have, and which records they must all hold.
//
// `ViewChange` asks `TargetView` for the desired members, and creates a `Proposal` when they differ from the current
// view. The proposal collects the state of every member and computes the target: all that any member has committed,
// and all that the members of the latest view hold. So no acknowledged record is lost in a view change.

import { missing } from '../../shared/missing.js'
import type { FailureDetector, PeerState } from '../cluster/failure-detector.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd, Retirement } from '../log/record.js'
import type { CoreOptions } from '../options.js'
import {
  compareViews,
  type DeadEnd,
  laterView,
  type Propose,
  type Roster,
  type State,
  type Sync,
  sameView,
  type TargetLog,
  type View,
  type ViewId,
} from '../peer-messages.js'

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
 * Chooses the members of the next view: the nodes that can all reach each other. A node from outside the view is chosen
 * only when it has copied nearly all records, because all members are blocked while the view change copies the rest.
 */
export class TargetView {
  constructor(readonly members: FailureDetector) {}

  /** Returns the ids of the nodes that the next view should contain, in ascending order and including this node. */
  chooseMembers(view: View, nowMs: number): NodeId[] {
    const { self } = this.members
    const reachable = this.members.reachable(nowMs).filter((peer) => peer.mayJoin(nowMs))
    reachable.sort((a, b) => (a.id < b.id ? -1 : 1))
    const mates = reachable.filter((peer) => isFellowMember(peer, view, self))
    const sources = [self, ...mates.map(({ id }) => id)]
    const guests = reachable.filter(({ state }) => state.currentWith.some((id) => sources.includes(id)))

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

/**
 * The proposer's side of one attempt at a view change. It collects a `State` from every member, announces which records
 * all members must hold, and waits until they have fetched them. Any failure ends the whole attempt, and the next
 * attempt starts afresh with a higher ballot number.
 */
export class Proposal {
  readonly states = new Map<NodeId, State>()
  readonly synced = new Set<NodeId>()
  readonly id: ViewId
  readonly members: readonly NodeId[]
  sync: Sync | undefined
  sentMs: number
  /** When a member last responded to this proposal. The proposal's timeouts are measured from this time. */
  lastResponseMs: number
  /** When the last member's state arrived, and the members began to copy the records that they lack. */
  concludedMs = Number.POSITIVE_INFINITY

  constructor(
    readonly request: Propose,
    /** The proposed members that come from outside the proposer's view. */
    readonly guests: readonly NodeId[],
    readonly startedMs: number,
  ) {
    this.id = request.id
    this.members = request.members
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
    const committedIn = states.map((state) => state.committedIn).reduce(laterView)
    const logs = this.#collectLogs(self, states.map(({ roster }) => roster.view).reduce(laterView, committedIn))
    const forgotten = this.#collectForgotten()

    // Select the logs that all members must hold: each member's own log, and the log of each dead node. A dead node's
    // log is left out if some member has already discarded that whole log.
    const wanted = [...logs.values()]
      .filter(({ id, to }) => this.members.includes(id) || to > (forgotten.get(id) ?? -1))
      .sort((a, b) => (a.id < b.id ? -1 : 1))
    const target = wanted.map(({ id, to }): LogEnd => [id, to])
    const isInTarget = ([id]: LogEnd): boolean => wanted.some((log) => log.id === id)
    const toDiscard = this.#logsVotedForByAll(target, ({ expired }) => expired.map(([id]) => id))
    const isToDiscard = ([id]: LogEnd): boolean => toDiscard.some(([gone]) => gone === id)

    this.sync = {
      type: 'sync',
      id: this.id,
      members: this.members,
      logs: wanted,
      committedIn,
      starts: [...this.states].map(([id, { highestSeq }]) => [id, highestSeq]),
      time,
      forget: [...toDiscard, ...[...forgotten].filter((end) => !isInTarget(end))],
      // Rule R11: if acknowledged messages may have been lost, set the horizon later than every existing cursor. A
      // cursor that is older than the horizon gets a gap event, so all subscribers learn of the loss.
      horizon: Math.max(this.#computeHorizon(toDiscard), roster.hasLoss ? time + 1 : 0),
      lossHorizon: roster.hasLoss ? time + 1 : Math.max(...states.map(({ lossHorizon }) => lossHorizon)),
      returned: [...forgotten].filter((end) => isInTarget(end) && !isToDiscard(end)),
      ends,
      retired: this.#collectRetirements(target, time),
      roster,
    }
    return this.sync
  }

  /**
   * Finds, for each log, the members that hold and have committed the most of it. As in Viewstamped Replication (Liskov
   * and Cowling, 2012), uncommitted records count only at the members that have accepted the `latest` view. Any others
   * were accepted by a node that this view has excluded, and would be delivered out of order (rule R10).
   */
  #collectLogs(self: NodeId, latest: ViewId): Map<NodeId, TargetLog> {
    const logs = new Map<NodeId, TargetLog>()
    const add = (by: NodeId, id: NodeId, held: number, committed: number): void => {
      let log = logs.get(id) ?? { id, to: 0, holder: self, decided: 0, decider: self }
      if (held > log.to) log = { ...log, to: held, holder: by }
      if (committed > log.decided) log = { ...log, decided: committed, decider: by }
      logs.set(id, log)
    }
    for (const [by, { have, committed, roster, forgotten }] of this.states) {
      have.forEach(([id, held], i) => {
        const seq = committed[i] ?? missing()
        add(by, id, sameView(roster.view, latest) ? held : seq, seq)
      })
      // The discarded log of a node that returns was committed, too.
      for (const [id, seq] of forgotten) {
        if (this.members.includes(id)) add(by, id, seq, seq)
      }
    }
    return logs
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
   * Returns the dead nodes' logs that every member lists in `votesOf`, if that member has the log. New nodes are asked
   * only if no other member has the log.
   */
  #logsVotedForByAll(target: readonly LogEnd[], votesOf: (state: State) => readonly NodeId[]): LogEnd[] {
    const states = [...this.states.values()].map((state) => ({
      isNew: state.view.ballot === 0,
      knows: new Set(state.have.map(([id]) => id)),
      votes: new Set(votesOf(state)),
    }))
    return target.filter(([origin]) => {
      const all = states.filter(({ knows }) => knows.has(origin))
      const established = all.filter(({ isNew }) => !isNew)
      const voters = established.length > 0 ? established : all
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
