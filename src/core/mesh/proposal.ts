// The proposer's part of a view change: which members the next view should have, and what they must all hold.
//
// `ViewChange` asks `TargetView` for the wanted members, and creates a `Proposal` when they differ from the current
// view. The proposal collects the state of every member and computes the target: the union of all their logs. So no
// record that any surviving member holds is lost in a view change.

import type { FailureDetector, PeerState } from '../cluster/failure-detector.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import type { CoreOptions } from '../options.js'
import {
  type ClosedLog,
  compareViews,
  type DeadEnd,
  type Roster,
  type State,
  type Sync,
  sameView,
  type View,
  type ViewId,
} from '../peer-messages.js'

/**
 * Limits for admitting a joining node that still lacks records and has stopped making progress. If it lacks at most
 * `few` records, it is admitted after `fewMs`, and otherwise only after `manyMs`. The reason is that all members are
 * blocked while the view change copies the missing records.
 */
const few = 2000
const fewMs = 500
const manyMs = 10_000

/**
 * Chooses the members of the next view: the nodes that can all reach each other, including new nodes that have copied
 * most records.
 */
export class TargetView {
  /**
   * For each joining node, the smallest number of records that it has lacked so far, and when it reached that number.
   */
  readonly #closest = new Map<NodeId, { readonly behind: number; readonly sinceMs: number }>()

  constructor(readonly members: FailureDetector) {}

  /**
   * Returns the ids of the wanted members in ascending order, including this node. `isReady` is true if this node has
   * all messages.
   */
  now(view: View, have: () => Map<NodeId, number>, nowMs: number, isReady: boolean): NodeId[] {
    const reachable = this.members.reachable(nowMs).filter((peer) => peer.mayJoin(nowMs))
    const chosen: PeerState[] = []
    let mine: Map<NodeId, number> | undefined
    for (const peer of reachable.sort((a, b) => (a.id < b.id ? -1 : 1))) {
      if (view.members.includes(peer.id)) this.#closest.delete(peer.id)
      else {
        mine ??= have()
        if (!this.#caughtUp(peer, mine, nowMs)) continue
      }
      if (chosen.every((other) => this.members.connected(other, peer, nowMs))) chosen.push(peer)
    }
    const ids = [this.members.self, ...chosen.map(({ id }) => id)].sort()
    // With `--min-members`, the first view creates a roster, and so founds a cluster. Joining nodes therefore form no
    // view among themselves: when they reached their real cluster, it would take them for another one and report a gap.
    if (isReady || (this.members.options.minMembers === 1 && !reachable.some(({ state }) => state.ready))) return ids
    // This node is still joining, so it proposes other members only if they include a ready node and that node's whole
    // view. Leaving out part of that view would split the cluster.
    const canJoin = ({ state }: PeerState): boolean => state.ready && state.members.every((id) => ids.includes(id))
    return chosen.some(canJoin) ? ids : [this.members.self]
  }

  #caughtUp(peer: PeerState, mine: Map<NodeId, number>, nowMs: number): boolean {
    const theirs = new Map(peer.state.have)
    const behind = missing([...mine], (id) => theirs.get(id) ?? 0) + missing(peer.state.have, (id) => mine.get(id) ?? 0)
    if (behind === 0) {
      // Record that the peer has caught up, backdated so that it still counts as caught up when it lacks a few records
      // again. Otherwise each new message would restart the wait for its admission.
      this.#closest.set(peer.id, { behind, sinceMs: nowMs - fewMs })
      return true
    }
    const closest = this.#closest.get(peer.id)
    if (closest && behind >= closest.behind) return nowMs - closest.sinceMs >= (behind <= few ? fewMs : manyMs)
    this.#closest.set(peer.id, { behind, sinceMs: nowMs })
    return false
  }

  /** True if a member of the current view is alive and not excluded, but is missing from the `reached` nodes. */
  misses(view: View, reached: readonly NodeId[], nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = reached.includes(id) ? undefined : this.members.get(id)
      return peer && this.members.isAlive(peer, nowMs) && peer.mayJoin(nowMs)
    })
  }

  /** True if a live member of this node's view reports being in a different view. */
  divided(view: View, nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = this.members.get(id)
      return peer !== undefined && this.members.isAlive(peer, nowMs) && !sameView(peer.state.view, view.id)
    })
  }
}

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
  /** When a member last responded to this proposal. Time limits count from here. */
  movedMs: number

  constructor(
    readonly id: ViewId,
    readonly members: readonly NodeId[],
    readonly startedMs: number,
  ) {
    this.sentMs = startedMs
    this.movedMs = startedMs
  }

  /** The members that have not yet responded to the current phase of the proposal. */
  get silent(): NodeId[] {
    return this.members.filter((id) => !(this.sync ? this.synced.has(id) : this.states.has(id)))
  }

  /**
   * Returns the members that have not answered the proposal in time. A member of the current view that is known to be
   * alive gets the longer timeout `suspectMs` (rule R9).
   */
  overdue(nowMs: number, { proposeMs, suspectMs }: CoreOptions, isLivingMember: (id: NodeId) => boolean): NodeId[] {
    if (nowMs - this.startedMs > Math.max(10 * proposeMs, 2 * suspectMs)) return this.silent
    const waitedMs = nowMs - this.movedMs
    if (waitedMs <= (this.sync ? 3 * proposeMs : proposeMs)) return []
    return this.silent.filter((id) => waitedMs > suspectMs || !isLivingMember(id))
  }

  /**
   * Builds the `Sync` message, which says what records every member must hold, once all members have reported their
   * state. `ends` has the last sequence number of each dead node's log.
   */
  conclude(self: NodeId, ends: readonly DeadEnd[], roster: Roster): Sync {
    const states = [...this.states.values()]
    const time = Math.max(...states.map((state) => state.time))
    // Picks the member that has the most of a log. On a tie, this node is preferred.
    const further = (known: Furthest | undefined, seq: number, by: NodeId): Furthest =>
      !known || seq > known.seq || (seq === known.seq && by === self) ? { seq, by } : known
    const logs = new Map<NodeId, TargetLog>()
    for (const [id, { have, committed }] of this.states) {
      have.forEach(([origin, seq], i) => {
        const log = logs.get(origin)
        logs.set(origin, {
          origin,
          held: further(log?.held, seq, id),
          committed: further(log?.committed, committed[i] ?? 0, id),
        })
      })
    }
    const forgotten = this.#forgotten()
    // Select the logs that all members must hold: each member's own log, and the log of each dead node. A dead node's
    // log is left out if some member has already discarded that whole log.
    const wanted = [...logs.values()]
      .filter(({ origin, held }) => this.members.includes(origin) || held.seq > (forgotten.get(origin) ?? -1))
      .sort((a, b) => (a.origin < b.origin ? -1 : 1))
    const target = wanted.map(({ origin, held }): LogEnd => [origin, held.seq])
    const isInTarget = ([id]: LogEnd): boolean => wanted.some(({ origin }) => origin === id)
    const done = this.#done(target)
    this.sync = {
      type: 'sync',
      id: this.id,
      members: this.members,
      target,
      holders: wanted.map(({ held }) => held.by),
      decided: wanted.map(({ committed }) => committed.seq),
      deciders: wanted.map(({ committed }) => committed.by),
      views: this.members.map((id) => this.states.get(id)?.view ?? this.id),
      time,
      ready: states.some(({ ready }) => ready),
      forget: [...done, ...[...forgotten].filter((end) => !isInTarget(end))],
      // Rule R11: if acknowledged messages may have been lost, set the horizon later than every existing cursor. A
      // cursor that is older than the horizon gets a gap event, so all subscribers learn of the loss.
      horizon: Math.max(this.#horizon(done), roster.hasLoss ? time + 1 : 0),
      returned: [...forgotten].filter((end) => isInTarget(end) && !done.some(([gone]) => gone === end[0])),
      ends,
      closed: roster.nodes.length > 0 ? this.#closed(wanted) : [],
      roster,
    }
    return this.sync
  }

  /**
   * Returns the logs that are "closed", which means cut off at a fixed sequence number (rule R10, only with
   * `--min-members`). A node that was disconnected may hold records that the majority never received, and these are
   * dropped instead of being delivered late.
   *
   * As in Paxos (Lamport, 1998), the cut-off points come from the latest view that any member has accepted, because
   * that view may have been installed somewhere. A cut-off is lifted if a member holds records beyond it and has been
   * in a later view, since that view may have acknowledged those records.
   */
  #closed(logs: readonly TargetLog[]): ClosedLog[] {
    const states = [...this.states.values()]
    const latest = states.reduce((a, b) =>
      (compareViews(b.accepted, a.accepted) || compareViews(b.view, a.view)) > 0 ? b : a,
    )
    return logs.flatMap(({ origin, held, committed }) => {
      const isMember = this.members.includes(origin)
      const before = latest.closed.find((each) => each.origin === origin)
      if (before) {
        const end = Math.max(before.seq, committed.seq)
        const holders = states.filter(({ have }) => have.some(([id, seq]) => id === origin && seq > end))
        if (holders.every(({ view }) => compareViews(view, before.view) <= 0))
          return isMember ? { ...before, view: this.id } : before
      }
      return isMember ? [] : { origin, seq: held.seq, view: latest.accepted }
    })
  }

  /**
   * Returns, for each node whose log some member has discarded, the highest sequence number that any member has
   * discarded.
   */
  #forgotten(): Map<NodeId, number> {
    const greatest = new Map<NodeId, number>()
    for (const { forgotten } of this.states.values())
      for (const [id, seq] of forgotten) greatest.set(id, Math.max(seq, greatest.get(id) ?? 0))
    return greatest
  }

  /**
   * Returns the dead nodes' logs that the new view discards. A log is discarded if every ready member that has it
   * reports it as expired. Joining nodes are asked only if no ready member has the log.
   */
  #done(target: readonly LogEnd[]): LogEnd[] {
    const states = [...this.states.values()].map(({ ready, have, expired }) => ({
      ready,
      knows: new Set(have.map(([id]) => id)),
      expired: new Set(expired.map(([id]) => id)),
    }))
    return target.filter(([origin]) => {
      const all = states.filter(({ knows }) => knows.has(origin))
      const ready = all.filter((state) => state.ready)
      const isExpired = (ready.length > 0 ? ready : all).every(({ expired }) => expired.has(origin))
      return isExpired && !this.members.includes(origin)
    })
  }

  #horizon(done: readonly LogEnd[]): number {
    const ids = new Set(done.map(([id]) => id))
    const states = [...this.states.values()]
    const times = states.flatMap(({ expired }) => expired.filter(([id]) => ids.has(id)).map(([, time]) => time))
    return Math.max(...states.map(({ horizon }) => horizon), ...times)
  }
}

const missing = (theirs: readonly LogEnd[], mine: (id: NodeId) => number): number =>
  theirs.reduce((sum, [id, seq]) => sum + Math.max(0, seq - mine(id)), 0)
