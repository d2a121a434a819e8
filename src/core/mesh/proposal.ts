import type { NodeId } from '../log/node-id.js'
import type { DeadEnd } from '../observer/message.js'
import type { CoreOptions } from '../options.js'
import type { LogEnd, State, Sync, ViewId } from './message.js'

/** The greatest number that members report for a log, and one of them. */
interface Furthest {
  readonly seq: number
  readonly by: NodeId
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
  conclude(self: NodeId, ends: readonly DeadEnd[]): Sync {
    const states = [...this.states.values()]
    // Of equal numbers, that of this node wins.
    const further = (known: Furthest | undefined, seq: number, by: NodeId): Furthest =>
      !known || seq > known.seq || (seq === known.seq && by === self) ? { seq, by } : known
    const logs = new Map<NodeId, { origin: NodeId; held: Furthest; committed: Furthest }>()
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
      time: Math.max(...states.map(({ time }) => time)),
      ready: states.some(({ ready }) => ready),
      forget: [...done, ...[...forgotten].filter((end) => !isInTarget(end))],
      horizon: this.#horizon(done),
      returned: [...forgotten].filter((end) => isInTarget(end) && !done.some(([gone]) => gone === end[0])),
      ends,
    }
    return this.sync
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
