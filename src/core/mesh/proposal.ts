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
 * A joining node enters the view when it lacks no records, or has stopped getting closer. All members wait while the
 * view change copies the rest. So a node that lacks at most `few` records is admitted after `fewMs`, and any other only
 * after `manyMs`.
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
    if (isReady || !reachable.some(({ state }) => state.ready)) return ids
    // A joining node proposes a view only if that includes a ready node and all members of that node's view. Otherwise
    // it would split the cluster.
    const canJoin = ({ state }: PeerState): boolean => state.ready && state.members.every((id) => ids.includes(id))
    return chosen.some(canJoin) ? ids : [this.members.self]
  }

  #caughtUp(peer: PeerState, mine: Map<NodeId, number>, nowMs: number): boolean {
    const theirs = new Map(peer.state.have)
    const behind = missing([...mine], (id) => theirs.get(id) ?? 0) + missing(peer.state.have, (id) => mine.get(id) ?? 0)
    if (behind === 0) {
      // From now on the node counts as caught up while it lacks few records. Otherwise each new message would delay its
      // admission again.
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
 * The proposer's side of one attempt at a view change. It collects a `State` from every member, announces what all of
 * them must hold, and waits until they do. Any failure ends the whole attempt, and the next one starts afresh with a
 * higher ballot.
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
   * Returns the silent members whose time limit has passed. A live member of the current view gets the whole suspect
   * timeout (rule R9).
   */
  overdue(nowMs: number, { proposeMs, suspectMs }: CoreOptions, isLivingMember: (id: NodeId) => boolean): NodeId[] {
    if (nowMs - this.startedMs > Math.max(10 * proposeMs, 2 * suspectMs)) return this.silent
    const waitedMs = nowMs - this.movedMs
    if (waitedMs <= (this.sync ? 3 * proposeMs : proposeMs)) return []
    return this.silent.filter((id) => waitedMs > suspectMs || !isLivingMember(id))
  }

  /**
   * Computes the target of the view, once the states of all members have arrived. `ends` says where the logs of dead
   * origins end.
   */
  conclude(self: NodeId, ends: readonly DeadEnd[], roster: Roster): Sync {
    const states = [...this.states.values()]
    const time = Math.max(...states.map((state) => state.time))
    // If several members hold a log equally far, prefer this node as its holder.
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
    // The target includes the log of every member. The log of a dead origin is included only if it goes beyond what
    // some member has already forgotten.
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
      // Rule R11: if acknowledged messages may be lost, the horizon moves past all times so far, which gives every
      // existing cursor a gap.
      horizon: Math.max(this.#horizon(done), roster.hasLoss ? time + 1 : 0),
      returned: [...forgotten].filter((end) => isInTarget(end) && !done.some(([gone]) => gone === end[0])),
      ends,
      closed: roster.nodes.length > 0 ? this.#closed(wanted) : [],
      roster,
    }
    return this.sync
  }

  /**
   * Returns the logs that are closed under `--min-members` (rule R10). A node that was cut off may hold records that
   * the majority never received. They would be delivered late, so they are dropped. As in Paxos (Lamport, 1998), the
   * latest view that any member has accepted decides, because it may have been installed somewhere. Records stay if
   * their holder was in a later view than the one that closed their log, since that view may have acknowledged them.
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
   * Returns, for each origin that some member has forgotten, the highest sequence number up to which it is forgotten.
   */
  #forgotten(): Map<NodeId, number> {
    const greatest = new Map<NodeId, number>()
    for (const { forgotten } of this.states.values())
      for (const [id, seq] of forgotten) greatest.set(id, Math.max(seq, greatest.get(id) ?? 0))
    return greatest
  }

  /**
   * Returns the logs that the new view forgets: those that every member which knows them can do without. A joining node
   * has only copied a log, so its opinion counts only if no ready member knows that log.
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
