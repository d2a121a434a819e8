// Checks the member lists in a history for ghosts, false leaves and missing members.
import type { ConnectedPeriods, Span } from './connected-periods.js'
import type { MemberChange, MemberList } from './history.js'
import type { HistoryIndex } from './history-index.js'
import { type Finding, formatSeconds, type Violation, type ViolationKind } from './violation.js'

/** What nodes with the default options promise about presence, in milliseconds. */
export const presenceTimes = {
  /** Until a join is seen, or a leave that the member has sent. */
  join: 2000,
  /**
   * The longest time until a member is removed from the lists: after its connection has closed, and after its last poll
   * or the failure of its node.
   */
  leave: 12_000,
  expire: 62_000,
  /** A member that reconnects within this time must not be shown as having left. */
  reconnect: 8000,
  /** The longest time until all lists are correct after a network split has healed. */
  heal: 3000,
  /**
   * The longest time until all lists are correct after any other fault or view change. A new announcer removes nobody
   * at first.
   */
  recover: 13_000,
  /** Added to each limit, for a machine that also runs all nodes and clients. */
  slack: 5000,
}

const { slack } = presenceTimes

/** Follows the members and the lists of each watcher through a history. */
class RoomHistory {
  readonly violations: Violation[] = []
  checked = 0
  excused = 0
  /** When each present member first connected. */
  readonly #present = new Map<string, number>()
  /** The last close of each member that has no connection. */
  readonly #closed = new Map<string, MemberChange>()
  /** When the last lease of each member's closed connections ends. */
  readonly #goneAt = new Map<string, number>()
  /** When each member last took too long to reconnect, so that a leave was allowed. */
  readonly #lateAt = new Map<string, number>()
  readonly #lists = new Map<string, MemberList>()
  readonly #reported = new Set<string>()

  constructor(private readonly periods: ConnectedPeriods) {}

  change(change: MemberChange): void {
    const { member, phase, at } = change
    if (phase === 'connected') {
      if (this.#isAway(member, at)) this.#noteLate(member, at)
      this.#closed.delete(member)
      if (!this.#present.has(member)) this.#present.set(member, at)
    } else {
      this.#closed.set(member, change)
      this.#goneAt.set(member, Math.max(this.#goneAt.get(member) ?? 0, this.#leaseEndOf(change)))
      if (change.sendsLeave) for (const { to } of this.#disturbancesAt(at)) this.#noteLate(member, to)
    }
    if (phase === 'left') this.#present.delete(member)
  }

  show(list: MemberList): void {
    const before = this.#lists.get(list.watcher)
    this.#lists.set(list.watcher, list)
    if (!before) return
    this.#checkUntil(before, list.at)
    for (const member of before.members) if (!list.members.includes(member)) this.#checkLeave(list, member)
  }

  end(at: number): void {
    for (const list of this.#lists.values()) this.#checkUntil(list, at)
  }

  #noteLate(member: string, at: number): void {
    this.#lateAt.set(member, Math.max(at, this.#lateAt.get(member) ?? at))
  }

  #disturbancesAt(at: number): readonly Span[] {
    return this.periods.disturbances.filter(({ from, to }) => from <= at + presenceTimes.join && to >= at - slack)
  }

  #isAway(member: string, at: number): boolean {
    return at > (this.#closed.get(member)?.at ?? at) + presenceTimes.reconnect
  }

  /**
   * Reports a false leave if a watcher's list has dropped a member that was present all along. A list may be delayed,
   * but that cannot explain the absence of a member that is still present.
   */
  #checkLeave({ watcher, at }: MemberList, member: string): void {
    if (!this.#present.has(member)) return
    const from = at - presenceTimes.heal - slack
    const wasAway = this.#isAway(member, at) || (this.#lateAt.get(member) ?? Number.NEGATIVE_INFINITY) > from
    const isWiped = this.periods.wipes.some((wipe) => wipe.from <= at && wipe.to >= from)
    if (wasAway || isWiped || this.periods.mayBeSplit(from, at)) this.excused++
    else this.#report('false leave', at, watcher, member, 'leave, although it was present')
  }

  /** Checks a list for ghosts and missing members, given that its watcher kept showing it until `at`. */
  #checkUntil({ watcher, members, at: since }: MemberList, at: number): void {
    this.checked++
    for (const member of members) {
      const closed = this.#closed.get(member)
      if (closed?.phase === 'left' && this.#isOverdue(this.#goneAt.get(member) ?? 0, at))
        this.#report('ghost', at, watcher, member, `as present, although it left at ${formatSeconds(closed.at)}`)
    }
    for (const [member, joinedAt] of this.#present)
      if (!members.includes(member) && this.#isOverdue(Math.max(since, joinedAt) + presenceTimes.join, at))
        this.#report('false leave', at, watcher, member, `as absent, although it joined at ${formatSeconds(joinedAt)}`)
  }

  /** Any fault may lose a leave. A close takes the whole timeout only if the connection's own node may have missed it. */
  #leaseEndOf({ at, transport, sendsLeave, node }: MemberChange): number {
    const disturbances = this.#disturbancesAt(at)
    if (sendsLeave && disturbances.length === 0) return at + presenceTimes.join
    const isNoticed = transport !== 'poll' && disturbances.every((span) => this.periods.hasWorked(node, span))
    return at + (isNoticed ? presenceTimes.leave : presenceTimes.expire)
  }

  /**
   * True if a change that was due at `dueAt` should have been seen by `at`. A fault at `dueAt` may delay the change,
   * and one more fault may keep the watcher from receiving it. Further faults excuse nothing.
   */
  #isOverdue(dueAt: number, at: number): boolean {
    const after = (due: number, ms: number): number =>
      this.periods.disturbances.reduce((end, { from, to }) => (from <= due ? Math.max(end, to + ms) : end), due)
    return at > dueAt + slack && at > after(after(dueAt, presenceTimes.recover) + slack, presenceTimes.heal + slack)
  }

  #report(kind: ViolationKind, at: number, watcher: string, member: string, how: string): void {
    const key = JSON.stringify([watcher, member, how])
    if (this.#reported.has(key)) return
    this.#reported.add(key)
    this.violations.push({ kind, at, messages: [], what: `${watcher} saw ${member} ${how} (${formatSeconds(at)})` })
  }
}

/** Every watcher sees a member soon after it joins, without a break, and not long after it has left. */
export const presence = ({ presenceLines, periods, end }: HistoryIndex): Finding => {
  const rooms = new RoomHistory(periods)
  for (const line of presenceLines) {
    if (line.type === 'member') rooms.change(line)
    else rooms.show(line)
  }
  if (end?.complete) rooms.end(end.at)
  const { violations, checked, excused } = rooms
  return { violations, checked, excused: { 'leaves around a split, or a late reconnect or join': excused } }
}
