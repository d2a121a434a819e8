import type { NodeId } from '../log/node-id.js'
import type { CoreOptions } from '../options.js'
import {
  type ClosedLog,
  compareViews,
  type DeadEnd,
  type LogEnd,
  type Roster,
  type State,
  type Sync,
  sameView,
  type View,
  type ViewId,
} from '../peer-messages.js'
import type { FailureDetector, Member } from './failure-detector.js'

/**
 * A new node joins the view when it lacks nothing, or comes no closer for a while. The view change copies the rest, and
 * all members wait for that. So the time is short only for a node that lacks few records.
 */
const few = 2000
const fewMs = 500
const manyMs = 10_000

const missing = (theirs: readonly LogEnd[], mine: (id: NodeId) => number): number =>
  theirs.reduce((sum, [id, seq]) => sum + Math.max(0, seq - mine(id)), 0)

/**
 * Chooses the members that the next view should have: all nodes that can reach each other. A new node joins once it has
 * copied most messages.
 */
export class TargetView {
  /** For each new node, the fewest records that it lacked, and since when. */
  readonly #closest = new Map<NodeId, { readonly behind: number; readonly sinceMs: number }>()

  constructor(readonly members: FailureDetector) {}

  /** Returns the ids in ascending order, with the id of this node. `isReady`: it has all messages. */
  now(view: View, have: () => Map<NodeId, number>, nowMs: number, isReady: boolean): NodeId[] {
    const reachable = this.members.reachable(nowMs).filter((peer) => peer.mayJoin(nowMs))
    const chosen: Member[] = []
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
    // A node that joins waits for a ready one, which has the messages, and for all members of that node's view.
    const canJoin = ({ state }: Member): boolean => state.ready && state.members.every((id) => ids.includes(id))
    return chosen.some(canJoin) ? ids : [this.members.self]
  }

  #caughtUp(peer: Member, mine: Map<NodeId, number>, nowMs: number): boolean {
    const theirs = new Map(peer.state.have)
    const behind = missing([...mine], (id) => theirs.get(id) ?? 0) + missing(peer.state.have, (id) => mine.get(id) ?? 0)
    if (behind === 0) {
      // It stays caught up while it lacks few records. Otherwise each new message would delay the view again.
      this.#closest.set(peer.id, { behind, sinceMs: nowMs - fewMs })
      return true
    }
    const closest = this.#closest.get(peer.id)
    if (closest && behind >= closest.behind) return nowMs - closest.sinceMs >= (behind <= few ? fewMs : manyMs)
    this.#closest.set(peer.id, { behind, sinceMs: nowMs })
    return false
  }

  /** True if a member is alive and wanted, and cannot be reached. */
  misses(view: View, reached: readonly NodeId[], nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = reached.includes(id) ? undefined : this.members.get(id)
      return peer && this.members.isAlive(peer, nowMs) && peer.mayJoin(nowMs)
    })
  }

  /** True if a member reports another view than this node. */
  divided(view: View, nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = this.members.get(id)
      return peer !== undefined && this.members.isAlive(peer, nowMs) && !sameView(peer.state.view, view.id)
    })
  }
}

/** The greatest number that members report for a log, and one of them. */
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
 * The proposer's side of a view change. It collects a STATE message from every member, announces what all must hold,
 * and waits until they do. Any failure ends the whole proposal. The next one has a higher ballot and starts from the
 * beginning.
 */
export class Proposal {
  readonly states = new Map<NodeId, State>()
  readonly synced = new Set<NodeId>()
  sync: Sync | undefined
  sentMs: number
  /** When the last response arrived. */
  movedMs: number

  constructor(
    readonly id: ViewId,
    readonly members: readonly NodeId[],
    readonly startedMs: number,
  ) {
    this.sentMs = startedMs
    this.movedMs = startedMs
  }

  /** Returns the members that have not answered the current step. */
  get silent(): NodeId[] {
    return this.members.filter((id) => !(this.sync ? this.synced.has(id) : this.states.has(id)))
  }

  /** Returns the silent nodes whose time is over. A member of the current view gets the whole suspicion time (R9). */
  overdue(nowMs: number, { proposeMs, suspectMs }: CoreOptions, isLivingMember: (id: NodeId) => boolean): NodeId[] {
    if (nowMs - this.startedMs > Math.max(10 * proposeMs, 2 * suspectMs)) return this.silent
    const waitedMs = nowMs - this.movedMs
    if (waitedMs <= (this.sync ? 3 * proposeMs : proposeMs)) return []
    return this.silent.filter((id) => waitedMs > suspectMs || !isLivingMember(id))
  }

  /** All states are here. Returns the target of the view. `ends`: what this node knows of dead origins. */
  conclude(self: NodeId, ends: readonly DeadEnd[], roster: Roster): Sync {
    const states = [...this.states.values()]
    const time = Math.max(...states.map((state) => state.time))
    // Of equal numbers, that of this node wins.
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
    // All records of members are needed. Of dead nodes, only records after the forgotten ones are new.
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
      // R11: a horizon beyond all times so far gives every existing cursor a gap.
      horizon: Math.max(this.#horizon(done), roster.hasLoss ? time + 1 : 0),
      returned: [...forgotten].filter((end) => isInTarget(end) && !done.some(([gone]) => gone === end[0])),
      ends,
      closed: roster.nodes.length > 0 ? this.#closed(wanted) : [],
      roster,
    }
    return this.sync
  }

  /**
   * R10: a node that was cut off may hold records that the majority never got. They would come late, so they are dropped.
   * As in Paxos, the latest view that any member has accepted decides, because it may have begun somewhere. Records
   * stay if their holder was in a later view than the one that closed their log: that view may have acknowledged them.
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

  /** Returns for each forgotten log the greatest number up to which any member has forgotten it. */
  #forgotten(): Map<NodeId, number> {
    const greatest = new Map<NodeId, number>()
    for (const { forgotten } of this.states.values())
      for (const [id, seq] of forgotten) greatest.set(id, Math.max(seq, greatest.get(id) ?? 0))
    return greatest
  }

  /**
   * A log is forgotten once every member that knows it can do without it. A node that joins has copied it from another
   * one, so it decides only if no other member knows the log.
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
