// Checks the presence member lists in a history for three errors: a member that is still listed after it has left (a
// stale member), a member that is dropped although it is present (a false leave), and a member that never appears.
import { missing } from '../../../shared/missing.js'
import type { ConnectedPeriods, Span } from './connected-periods.js'
import type { MemberChange, MemberList } from './history.js'
import type { HistoryIndex } from './history-index.js'
import { type Finding, formatSeconds, type Violation, type ViolationKind } from './violation.js'

/** The time limits for presence updates, in milliseconds, that nodes guarantee with the default options. */
export const presenceTimes = {
  /** The longest time until the member lists show that a member has joined, or that it has explicitly left. */
  join: 2000,
  /** The longest time until a member is removed from the lists after its connection has closed. */
  leave: 12_000,
  /** The same as `leave`, for a member that was long polling, whose node has failed, or that has just changed nodes. */
  expire: 62_000,
  /** For this long after a member has changed nodes, a closed connection counts as a failed attempt to reconnect. */
  failover: 10_000,
  /** A member that reconnects within this time must not be shown as having left. */
  reconnect: 8000,
  /** The longest time until all member lists are correct after a network partition has healed. */
  heal: 3000,
  /**
   * The time limit for all presence member lists to become correct after a fault or a cluster membership change, other
   * than a partition. The limit is long because one node publishes these lists, and a node that takes over this job
   * waits a while before it removes anyone.
   */
  recover: 13_000,
  /** Extra time that is added to each limit, because one busy machine runs all nodes and clients. */
  slack: 5000,
}

const { slack } = presenceTimes

/**
 * Replays the presence events of a history: tracks who is really in the room, and compares that with the member lists
 * that each watching client has received.
 */
class RoomHistory {
  readonly violations: Violation[] = []
  checked = 0
  tolerated = 0
  /** For each member that is currently in the presence room, the time at which it first connected. */
  readonly #present = new Map<string, number>()
  /** For each member that currently has no connection, the event that closed its last connection. */
  readonly #closed = new Map<string, MemberChange>()
  /**
   * For each member of the presence room, the time by which all of its closed connections must have expired. After that
   * time, only an open connection justifies listing the member.
   */
  readonly #expiresAt = new Map<string, number>()
  /**
   * For each member, the time until which the member lists may correctly have dropped it: because it reconnected too
   * late, or because a fault may have delayed the leave request of one of its closed connections.
   */
  readonly #absenceToleratedUntil = new Map<string, number>()
  readonly #lists = new Map<string, MemberList>()
  readonly #reported = new Set<string>()

  constructor(
    private readonly periods: ConnectedPeriods,
    private readonly isOccupancy: boolean,
  ) {}

  /** Records that a member has connected, closed a connection or left, and updates the deadlines for that member. */
  handleMemberChange(change: MemberChange): void {
    const { member, phase, at } = change
    if (phase === 'connected') {
      if (this.#hasMissedReconnect(member, at)) this.#tolerateAbsenceUntil(member, at)
      this.#closed.delete(member)
      if (!this.#present.has(member)) this.#present.set(member, at)
    } else {
      this.#closed.set(member, change)
      const expiresAt = this.#expiresAt.get(member) ?? 0
      this.#expiresAt.set(member, Math.max(expiresAt, this.#computeRemovalDeadline(change)))
      if (change.sendsLeave && !this.isOccupancy) {
        for (const { to } of this.#findDisturbances(at)) this.#tolerateAbsenceUntil(member, to)
      }
    }
    if (phase === 'left') this.#present.delete(member)
  }

  /**
   * Handles a watcher's new member list. Checks the watcher's previous list for the time in which it was shown, and
   * checks that each member that the new list drops was allowed to be dropped.
   */
  handleMemberList(list: MemberList): void {
    const before = this.#lists.get(list.watcher)
    this.#lists.set(list.watcher, list)
    if (!before) return
    this.#checkUntil(before, list.at)
    for (const member of before.members) if (!list.members.includes(member)) this.#checkLeave(list, member)
  }

  /** Checks each watcher's last member list at the end of the run. */
  end(at: number): void {
    for (const list of this.#lists.values()) this.#checkUntil(list, at)
  }

  #tolerateAbsenceUntil(member: string, at: number): void {
    this.#absenceToleratedUntil.set(member, Math.max(at, this.#absenceToleratedUntil.get(member) ?? at))
  }

  /** Returns the faults and membership changes that may have delayed a join or leave that was sent at time `at`. */
  #findDisturbances(at: number): readonly Span[] {
    return this.periods.disturbances.filter(({ from, to }) => from <= at + presenceTimes.join && to >= at - slack)
  }

  /** True if, at time `at`, the member has had no connection for longer than the time allowed for reconnecting. */
  #hasMissedReconnect(member: string, at: number): boolean {
    return at > (this.#closed.get(member)?.at ?? at) + presenceTimes.reconnect
  }

  /**
   * Reports a violation (a "false leave") if a client's presence list has dropped a member that never left the room.
   * Delayed updates are no explanation, because even an outdated list would still contain that member.
   */
  #checkLeave({ watcher, at }: MemberList, member: string): void {
    if (!this.#present.has(member)) return
    const from = at - presenceTimes.heal - slack
    const toleratedUntil = this.#absenceToleratedUntil.get(member) ?? Number.NEGATIVE_INFINITY
    const wasAway = this.#hasMissedReconnect(member, at) || toleratedUntil > from
    const isWiped = this.periods.totalOutages.some((wipe) => wipe.from <= at && wipe.to >= from)
    if (wasAway || isWiped || this.periods.mayBePartitioned(from, at)) this.tolerated++
    else this.#report('false leave', at, watcher, member, 'leave, although it was present')
  }

  /**
   * Checks a member list that a watcher saw unchanged until `at`. The list must not include a member that left long ago
   * (a stale member), nor lack a member that joined long ago.
   */
  #checkUntil({ watcher, members, at: since }: MemberList, at: number): void {
    this.checked++
    for (const member of members) {
      const closed = this.#closed.get(member)
      if (closed?.phase === 'left' && this.#isOverdue(this.#expiresAt.get(member) ?? missing(), at))
        this.#report('stale member', at, watcher, member, `as present, although it left at ${formatSeconds(closed.at)}`)
    }

    for (const [member, joinedAt] of this.#present) {
      const dueAt = Math.max(since, joinedAt) + presenceTimes.join
      if (!members.includes(member) && this.#isOverdue(dueAt, at))
        this.#report('false leave', at, watcher, member, `as absent, although it joined at ${formatSeconds(joinedAt)}`)
    }
  }

  /**
   * Returns the deadline for removing a member from the presence lists after its connection has closed. The deadline is
   * shortest after an explicit leave, unless a fault may have lost the leave request. It is longer after a plain
   * disconnect, and longest (the full expiry timeout) if the node may not have noticed the disconnect.
   */
  #computeRemovalDeadline({ at, transport, sendsLeave, node, sinceFailoverMs }: MemberChange): number {
    if (this.isOccupancy) {
      // If a node fails before it has reported a channel as vacated, the channel stays occupied for the presence
      // timeout.
      const failures = this.periods.disturbances.filter(({ from }) => from <= at + presenceTimes.expire)
      return Math.max(at, ...failures.map(({ to }) => to)) + presenceTimes.expire
    }
    const disturbances = this.#findDisturbances(at)
    if (sendsLeave && disturbances.length === 0) return at + presenceTimes.join
    const followsFailover = sinceFailoverMs !== undefined && sinceFailoverMs <= presenceTimes.failover
    if (transport === 'poll' || node === undefined || followsFailover) return at + presenceTimes.expire
    const isNoticed = disturbances.every((span) => this.periods.wasServing(node, span))
    return at + (isNoticed ? presenceTimes.leave : presenceTimes.expire)
  }

  /**
   * True if, by time `at`, a client that watches the presence room should have seen a member list change whose normal
   * deadline is `dueAt`. Up to two faults extend the deadline: one that delays the change itself, and one that delays
   * its delivery to the client.
   */
  #isOverdue(dueAt: number, at: number): boolean {
    const extendDeadline = (due: number, ms: number): number =>
      this.periods.disturbances.reduce((end, { from, to }) => (from <= due ? Math.max(end, to + ms) : end), due)
    const isPastNormalDeadline = at > dueAt + slack
    if (!isPastNormalDeadline) return false

    const changedBy = extendDeadline(dueAt, presenceTimes.recover) + slack
    const deliveredBy = extendDeadline(changedBy, presenceTimes.heal + slack)
    return at > deliveredBy
  }

  /** Records a violation, unless the same problem (`how`) was already recorded for this watcher and member. */
  #report(kind: ViolationKind, at: number, watcher: string, member: string, how: string): void {
    const key = JSON.stringify([watcher, member, how])
    if (this.#reported.has(key)) return
    this.#reported.add(key)
    const what = `${watcher} saw ${member} ${how} (${formatSeconds(at)})`
    this.violations.push({ kind: this.isOccupancy ? 'wrong occupancy' : kind, at, messages: [], what })
  }
}

/**
 * Checks that every watcher of the room sees a member soon after it joins, keeps seeing it while it is present, and
 * stops seeing it soon after it has left. With `isOccupancy`, the watchers' lists of occupied channels are checked
 * instead of their member lists.
 */
export const checkPresence = ({ presenceLines, periods, end }: HistoryIndex, isOccupancy = false): Finding => {
  const rooms = new RoomHistory(periods, isOccupancy)
  for (const line of presenceLines) {
    if (line.type === 'member') rooms.handleMemberChange(line)
    else {
      const listsOccupancy = line.isOccupancy ?? false
      if (listsOccupancy === isOccupancy) rooms.handleMemberList(line)
    }
  }
  if (end?.complete) rooms.end(end.at)
  const { violations, checked, tolerated } = rooms
  return {
    violations,
    checked,
    tolerated: {
      [`${isOccupancy ? 'vacated channels' : 'leaves'} during a partition, or a late reconnect or join`]: tolerated,
    },
  }
}

/**
 * Applies the rules of `checkPresence` to channel occupancy. Each member of the room also subscribes to a channel of
 * its own, and watchers must see that channel as occupied while the member is present.
 */
export const checkOccupancy = (index: HistoryIndex): Finding => checkPresence(index, true)
