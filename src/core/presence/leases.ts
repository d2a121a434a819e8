import type { Channel } from '../channels/channel.js'
import { leaseDatabaseOf, leaseName, siblingName, splitPresenceName } from '../channels/names.js'
import type { NewMessage } from '../log/record.js'
import { detachString } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Membership, Poll, Subscriber } from '../step.js'
import type { OwnPublishes, Writer } from './own-publishes.js'
import { readState } from './states.js'

/** A lease is renewed when less than this part of its time is left. */
const renewedBelow = 0.75

/**
 * A node that takes no step for this long was paused. The same time after a pause or a view change is enough to read
 * the requests that have waited, and to get the leases of other nodes into the order.
 */
export const settleMs = 1500

/** A session in one presence channel that has subscribers on this node. */
interface Seat extends Writer {
  readonly key: string
  /** The channel of its lease. */
  readonly database: string
  readonly name: string
  entry: string
  readonly subscribers: Set<Subscriber>
  /** What its subscribers did last, until the lease reflects it. `shortened`: the lease of a close is under way. */
  news: 'asked' | 'closed' | 'shortened' | undefined
  /** When it is checked next. */
  dueMs: number
}

/**
 * Keeps the members of this node's subscribers present. A lease is a message with a time to live, on a channel of its
 * own. It belongs to a session and not to a node or connection, so it needs no cleanup after a crash, and follows its
 * client to another node. The last lease in the order counts.
 */
export class Leases {
  readonly #seats = new Map<string, Seat>()
  readonly #bySubscriber = new WeakMap<Subscriber, readonly Seat[]>()
  #checkedMs = Number.POSITIVE_INFINITY
  #lastPause = { fromMs: 0, settledMs: Number.NEGATIVE_INFINITY }

  constructor(
    private readonly options: CoreOptions,
    private readonly find: (database: string, name: string) => Channel | undefined,
  ) {}

  /** How long a request may have waited: in its socket while the node was paused, or in a seat while it was not ready. */
  #requestAgeMs(nowMs: number): number {
    if (nowMs - this.#checkedMs > settleMs) return nowMs - this.#checkedMs
    return nowMs < this.#lastPause.settledMs ? nowMs - this.#lastPause.fromMs : 0
  }

  /** True just after a long pause. Requests may then come from members that have since left at another node. */
  mayBeOutdated(nowMs: number): boolean {
    return this.#requestAgeMs(nowMs) > Math.min(this.options.presenceGraceMs, this.options.presenceTimeoutMs / 2)
  }

  /** True if the session of this lease has left. That is final, whatever the order of its leases and its tombstone. */
  hasLeft({ database, name }: Pick<Channel, 'database' | 'name'>): boolean {
    return (this.find(database, siblingName(name, 'left'))?.ring.length ?? 0) > 0
  }

  /**
   * Returns the message to publish in place of a client's. A repeated state replaces the member's copy, which after two
   * timeouts is all that is left of an update. So if that copy has a later state, it is published again instead.
   */
  keepLaterCopy(message: NewMessage): NewMessage {
    const { database, channel, tail } = message
    const record = splitPresenceName(channel)[3] === 'copy' ? this.find(database, channel)?.ring.at(0) : undefined
    const kept = record && readState(record, true)
    // An erased state does not count, because a member that returns may repeat any state that it knows.
    if (!kept?.text || kept.version <= Number.parseInt(tail as string, 10)) return message
    return { ...message, tail: `${kept.version} ${kept.text}` }
  }

  /** Some node has written this lease, or it is gone. */
  changed({ database, name }: Channel): void {
    const seat = this.#seats.get(`${database}\0${name}`)
    if (seat) seat.dueMs = 0
  }

  /** Returns how many of these memberships are joins: no node holds a lease for them, or is about to write one. */
  countJoins(database: string, memberships: readonly Membership[], nowMs: number): number {
    return memberships.filter((membership) => {
      const lease = this.find(leaseDatabaseOf(database), leaseName(membership))
      return (lease?.ring.at(0)?.expiresMs ?? lease?.reservedUntilMs ?? 0) <= nowMs
    }).length
  }

  /** The subscriber is a member of these channels now, and of no others. */
  hold({ subscriber, database, memberships = [] }: Poll): void {
    this.release(subscriber, true)
    if (memberships.length === 0) return
    const seats = memberships.map((membership) => this.#openSeat(leaseDatabaseOf(database), membership))
    this.#bySubscriber.set(subscriber, seats)
    for (const seat of seats) {
      seat.subscribers.add(subscriber)
      this.#note(seat, 'asked')
    }
  }

  #openSeat(database: string, membership: Membership): Seat {
    const { entry } = membership
    const key = detachString(`${database}\0${leaseName(membership)}`)
    const seat = this.#seats.get(key) ?? {
      key,
      database: key.slice(0, database.length),
      name: key.slice(database.length + 1),
      entry,
      subscribers: new Set<Subscriber>(),
      news: undefined,
      dueMs: 0,
      isWriting: false,
    }
    seat.entry = entry
    this.#seats.set(key, seat)
    return seat
  }

  /** `hasLeft`: the client went away. Otherwise this node sends it away, and it will return at another one. */
  release(subscriber: Subscriber, hasLeft: boolean): void {
    const seats = this.#seats.size > 0 ? this.#bySubscriber.get(subscriber) : undefined
    if (!seats) return
    this.#bySubscriber.delete(subscriber)
    for (const seat of seats) {
      if (seat.subscribers.delete(subscriber) && hasLeft) this.#note(seat, 'closed')
    }
  }

  #note(seat: Seat, news: Seat['news']): void {
    seat.news = news
    seat.dueMs = 0
  }

  /** Writes the leases that are due. It is called several times a second while the node is ready. */
  check(nowMs: number, out: OwnPublishes): void {
    if (nowMs - this.#checkedMs > settleMs) this.#lastPause = { fromMs: this.#checkedMs, settledMs: nowMs + settleMs }
    this.#checkedMs = nowMs
    for (const seat of this.#seats.values()) if (seat.dueMs <= nowMs && !seat.isWriting) this.#check(seat, nowMs, out)
  }

  #check(seat: Seat, nowMs: number, out: OwnPublishes): void {
    const { presenceTimeoutMs, presenceGraceMs } = this.options
    const { database, name, subscribers } = seat
    const news = seat.news === 'shortened' && seat.hasFailed ? 'closed' : seat.news
    // A poll that has its answer is not cancelled.
    for (const subscriber of subscribers) if (!subscriber.subscription) subscribers.delete(subscriber)
    const lease = this.find(database, name)?.ring.at(0)
    const leftMs = (lease?.expiresMs ?? nowMs) - nowMs
    const write = (ttlMs: number): void =>
      out.add(seat, { database, channel: name, head: '', tail: seat.entry, ttlMs: Math.ceil(ttlMs) })
    seat.news = undefined
    if (this.mayBeOutdated(nowMs)) {
      if (subscribers.size === 0) this.#seats.delete(seat.key)
    } else if (this.hasLeft(seat)) {
      // A proxy may keep the connection open. After a network split, its last lease could outlive the tombstone.
      if (leftMs > 0) write(1)
      this.#seats.delete(seat.key)
    } else if (subscribers.size > 0 || news === 'asked') {
      const ttlMs = presenceTimeoutMs - this.#requestAgeMs(nowMs)
      seat.dueMs = nowMs + leftMs - ttlMs * renewedBelow
      // A new token may carry new `info`, which others should see before the lease is due for renewal.
      if (news === 'asked' && lease?.tail !== seat.entry) seat.dueMs = nowMs
      if (seat.dueMs <= nowMs) write(ttlMs)
    } else if (news === 'closed' && leftMs > presenceGraceMs) {
      // A close only shortens the lease. A node that has another subscriber of this session then renews it. The seat
      // stays until the write has succeeded, or a fault would keep the member for the rest of its timeout.
      write(presenceGraceMs)
      seat.news = 'shortened'
    } else this.#seats.delete(seat.key)
  }
}
