// Keeps the room members among this node's subscribers present, by writing and renewing their leases. `Engine` calls it
// when a subscriber comes or goes, and several times a second. A member's lease runs for as long as any node serves it,
// and ends within a bounded time after that, even if its node dies.
import type { Channel } from '../channels/channel.js'
import { leaseDatabaseOf, leaseName, siblingName, splitPresenceName } from '../channels/names.js'
import type { NewMessage } from '../log/record.js'
import { detachString } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Membership, Poll, Subscriber } from '../step.js'
import type { OwnPublishes, Writer } from './own-publishes.js'
import { readState } from './states.js'

/** A lease is renewed when less than this fraction of its lifetime is left. */
const renewedBelow = 0.75

/**
 * A node that has taken no step for this long considers itself to have been paused. It is also the time that a node
 * allows, after a pause or a view change, for waiting requests and the leases of other nodes to arrive.
 */
export const settleMs = 1500

/** One session of a room member that has subscribers on this node, and whose lease this node therefore renews. */
interface Seat extends Writer {
  readonly key: string
  /** The database and the name of the channel that holds the session's lease. */
  readonly database: string
  readonly name: string
  entry: string
  readonly subscribers: Set<Subscriber>
  /**
   * The latest event that the lease does not reflect yet: a subscriber of the session has polled or connected
   * (`asked`), or has disconnected (`closed`).
   */
  news: 'asked' | 'closed' | 'shortened' | undefined
  /** When the lease is next checked for renewal. */
  dueMs: number
}

/**
 * The leases that this node renews. A lease is a message with a time to live, on a channel of its own. It belongs to a
 * session and not to a node or connection, so it needs no cleanup after a crash, and follows its client to another
 * node. If several nodes write it, the last write in the total order counts.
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

  /**
   * Returns how long a request that is being processed now may have waited, because the node was paused or not ready. A
   * lease is shortened by that time.
   */
  #requestAgeMs(nowMs: number): number {
    if (nowMs - this.#checkedMs > settleMs) return nowMs - this.#checkedMs
    return nowMs < this.#lastPause.settledMs ? nowMs - this.#lastPause.fromMs : 0
  }

  /**
   * True just after a long pause of this node. The requests that it reads then may come from members that have since
   * left through another node.
   */
  mayBeOutdated(nowMs: number): boolean {
    return this.#requestAgeMs(nowMs) > Math.min(this.options.presenceGraceMs, this.options.presenceTimeoutMs / 2)
  }

  /**
   * True if this lease's session has sent a leave. That is final, even if a renewal of the lease is ordered after it.
   */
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

  /**
   * Is called when any node has written this lease, or it has expired. If this node serves its session, the lease is
   * checked again.
   */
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

  /** Records that a subscriber is now a member of the rooms in its poll, and of no others. */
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

  /**
   * Ends a subscriber's memberships. `hasLeft` is true if the client disconnected, which shortens its leases. It is
   * false if this node is sending the client to another node.
   */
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
    // Remove polls that were answered, because no `cancel` input reports their end.
    for (const subscriber of subscribers) if (!subscriber.subscription) subscribers.delete(subscriber)
    const lease = this.find(database, name)?.ring.at(0)
    const leftMs = (lease?.expiresMs ?? nowMs) - nowMs
    const write = (ttlMs: number): void =>
      out.add(seat, { database, channel: name, head: '', tail: seat.entry, ttlMs: Math.ceil(ttlMs) })
    seat.news = undefined
    if (this.mayBeOutdated(nowMs)) {
      if (subscribers.size === 0) this.#seats.delete(seat.key)
    } else if (this.hasLeft(seat)) {
      // The session has left, although a proxy may keep its connection open. End its lease, because after a network
      // split the lease could outlive the record of the leave.
      if (leftMs > 0) write(1)
      this.#seats.delete(seat.key)
    } else if (subscribers.size > 0 || news === 'asked') {
      const ttlMs = presenceTimeoutMs - this.#requestAgeMs(nowMs)
      seat.dueMs = nowMs + leftMs - ttlMs * renewedBelow
      // A new token may carry new `info`, which others should see before the lease is due for renewal.
      if (news === 'asked' && lease?.tail !== seat.entry) seat.dueMs = nowMs
      if (seat.dueMs <= nowMs) write(ttlMs)
    } else if (news === 'closed' && leftMs > presenceGraceMs) {
      // A disconnect shortens the lease to the grace period instead of ending it. If the session is still connected to
      // another node, that node renews it.
      write(presenceGraceMs)
      seat.news = 'shortened'
    } else this.#seats.delete(seat.key)
  }
}
