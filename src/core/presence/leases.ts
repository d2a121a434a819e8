import type { Channel } from '../channels/channel.js'
import { leaseDatabaseOf, leaseName } from '../channels/names.js'
import { detachString } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Membership, Poll, Subscriber } from '../protocol.js'
import type { OwnPublishes, Writer } from './own-publishes.js'

/** A lease is renewed when less than this part of its time is left. */
const renewedBelow = 0.75

/** A member of one presence channel that has subscribers on this node. */
interface Seat extends Writer {
  readonly key: string
  /** The channel of its lease. */
  readonly database: string
  readonly name: string
  entry: string
  readonly subscribers: Set<Subscriber>
  /** What its subscribers did last, until the lease reflects it. */
  news: 'asked' | 'closed' | undefined
  /** When it is checked next. */
  dueMs: number
}

/**
 * Keeps the members of this node's subscribers present. A lease is a message with a time to live, on a channel of its
 * own. It belongs to a member and not to a node or connection, so it needs no cleanup after a crash, and several tabs
 * share it. The last lease in the order counts.
 */
export class Leases {
  readonly #seats = new Map<string, Seat>()
  readonly #bySubscriber = new WeakMap<Subscriber, readonly Seat[]>()

  constructor(
    private readonly options: CoreOptions,
    private readonly find: (database: string, name: string) => Channel | undefined,
  ) {}

  /** Some node has written this lease, or it is gone. */
  changed({ database, name }: Channel): void {
    const seat = this.#seats.get(`${database}\0${name}`)
    if (seat) seat.dueMs = 0
  }

  /** Returns how many of these memberships are joins: no node holds a lease for them, or is about to write one. */
  countJoins(database: string, memberships: readonly Membership[], nowMs: number): number {
    return memberships.filter(({ channel, id }) => {
      const lease = this.find(leaseDatabaseOf(database), leaseName(channel, id))
      return (lease?.ring.at(0)?.expiresMs ?? lease?.reservedUntilMs ?? 0) <= nowMs
    }).length
  }

  /** The subscriber is a member of these channels now, and of no others. */
  hold({ subscriber, database, memberships = [] }: Poll): void {
    this.release(subscriber, true)
    if (memberships.length === 0) return
    const seats = memberships.map((membership) => this.#seatOf(leaseDatabaseOf(database), membership))
    this.#bySubscriber.set(subscriber, seats)
    for (const seat of seats) {
      seat.subscribers.add(subscriber)
      this.#note(seat, 'asked')
    }
  }

  #seatOf(database: string, { channel, id, entry }: Membership): Seat {
    const key = detachString(`${database}\0${leaseName(channel, id)}`)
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

  /** Writes the leases that are due. */
  check(nowMs: number, out: OwnPublishes): void {
    for (const seat of this.#seats.values()) if (seat.dueMs <= nowMs && !seat.isWriting) this.#check(seat, nowMs, out)
  }

  #check(seat: Seat, nowMs: number, out: OwnPublishes): void {
    const { presenceTimeoutMs, presenceGraceMs } = this.options
    const { database, name, subscribers, news } = seat
    // A poll that has its answer is not cancelled.
    for (const subscriber of subscribers) if (!subscriber.subscription) subscribers.delete(subscriber)
    const lease = this.find(database, name)
    const leftMs = (lease?.ring.at(0)?.expiresMs ?? nowMs) - nowMs
    const write = (ttlMs: number): void =>
      out.add(seat, { database, channel: name, head: '', tail: seat.entry, ttlMs: Math.ceil(ttlMs) })
    seat.news = undefined
    if (subscribers.size > 0 || news === 'asked') {
      seat.dueMs = nowMs + leftMs - presenceTimeoutMs * renewedBelow
      // A new token may carry new `info`, which others should see before the lease is due for renewal.
      if (news === 'asked' && this.find(database, name)?.ring.at(0)?.tail !== seat.entry) seat.dueMs = nowMs
      if (seat.dueMs <= nowMs) write(presenceTimeoutMs)
    } else {
      // A close only shortens the lease. A node that has another subscriber of this member then renews it.
      if (news === 'closed' && leftMs > presenceGraceMs) write(presenceGraceMs)
      this.#seats.delete(seat.key)
    }
  }
}
