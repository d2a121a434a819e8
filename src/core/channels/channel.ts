import type { OriginLog } from '../log/origin-log.js'
import { type ChannelRef, detachString } from '../log/store/entry.js'
import type { RecordStore } from '../log/store/record-store.js'
import { Ring } from '../log/store/ring.js'
import type { Poll } from '../protocol.js'
import type { Subscription } from './subscription.js'

/** This channel has evicted all messages of an origin up to `seq`. */
interface LocalFloor {
  seq: number
  atMs: number
}

/** Shared by all channels without evicted messages. It stays empty. */
const noFloors = new Map<OriginLog, LocalFloor>()

/** One channel: its messages, what was evicted, and its subscribers. */
export class Channel implements ChannelRef {
  readonly ring: Ring
  floors = noFloors
  /** In no order. Adding and removing one takes the same time, however many there are. */
  subscribers: Subscription[] = []
  /** For each of them, the index of this channel among the subscriber's channels. */
  #indexes: number[] = []
  /** True if a message was added or evicted since subscribers were last checked. */
  dirty = false
  /** True if it counts as one of the channels of this node. */
  isCounted = false
  /** True if it will be removed, unless it is used again. */
  isReleased = false
  /** True if the channel was removed. Another one may have its name now. */
  gone = false

  constructor(
    readonly database: string,
    readonly name: string,
    slabs: RecordStore,
  ) {
    this.ring = new Ring(slabs)
  }

  /** True if it has had no messages for a while. */
  get isEmpty(): boolean {
    return this.ring.length === 0 && this.floors.size === 0
  }

  /** Returns the place of the new subscriber. `index`: the index of this channel among the subscriber's channels. */
  join(subscriber: Subscription, index: number): number {
    // Most channels have one subscriber, and V8 reserves 17 places when it pushes to an empty array.
    if (this.subscribers.length === 0) {
      this.subscribers = [subscriber]
      this.#indexes = [index]
      return 0
    }
    this.#indexes.push(index)
    return this.subscribers.push(subscriber) - 1
  }

  /** The last subscriber takes the place. */
  leave(place: number): void {
    const last = this.subscribers.pop()
    const index = this.#indexes.pop()
    if (!last || index === undefined || place === this.subscribers.length) return
    this.subscribers[place] = last
    this.#indexes[place] = index
    last.moved(index, place)
  }

  /** The subscriber at this place has given the channel another index. */
  reindex(place: number, index: number): void {
    this.#indexes[place] = index
  }

  raise(origin: OriginLog, seq: number, nowMs: number): void {
    if (this.floors.size === 0) this.floors = new Map()
    const floor = this.floors.get(origin)
    if (floor) {
      floor.seq = Math.max(floor.seq, seq)
      floor.atMs = nowMs
    } else this.floors.set(origin, { seq, atMs: nowMs })
  }

  /**
   * Moves old floors to the origin, where they count for all channels. That may report too many gaps, but never too
   * few.
   */
  fold(atMs: number): void {
    for (const [origin, floor] of this.floors) {
      if (floor.atMs > atMs) continue
      origin.evictedUpTo = Math.max(origin.evictedUpTo, floor.seq)
      this.forget(origin)
    }
  }

  /** Forgets what was evicted of this origin. */
  forget(origin: OriginLog): void {
    this.floors.delete(origin)
    if (this.floors.size === 0) this.floors = noFloors
  }
}

interface Database {
  /** A copy, because the name in a request would keep the whole request in memory. */
  readonly name: string
  readonly channels: Map<string, Channel>
}

/** Channels by database, then by name: no key has to be put together to look for one. */
export class ChannelMap {
  readonly #databases = new Map<string, Database>()
  /** The database that was used last. */
  #recent: Database | undefined;

  *all(): IterableIterator<Channel> {
    for (const { channels } of this.#databases.values()) yield* channels.values()
  }

  find(database: string, name: string): Channel | undefined {
    return this.#of(database)?.channels.get(name)
  }

  those({ database, channels: names }: Pick<Poll, 'database' | 'channels'>): Channel[] {
    // Most requests name one channel. Waiting polls keep this list, and V8 reserves 17 places when it pushes to an
    // empty one.
    const [first = ''] = names
    if (names.length === 1) {
      const only = this.find(database, first)
      return only ? [only] : []
    }
    const found: Channel[] = []
    for (const name of names) {
      const channel = this.find(database, name)
      if (channel) found.push(channel)
    }
    return found
  }

  protected add(database: string, name: string, records: RecordStore): Channel {
    const { name: own, channels } = this.#of(database) ?? this.#begin(detachString(database))
    const channel = new Channel(own, detachString(name), records)
    channels.set(channel.name, channel)
    return channel
  }

  protected delete({ database, name }: Channel): void {
    const channels = this.#of(database)?.channels
    channels?.delete(name)
    if (channels?.size !== 0) return
    this.#databases.delete(database)
    this.#recent = undefined
  }

  #of(name: string): Database | undefined {
    if (this.#recent?.name !== name) this.#recent = this.#databases.get(name)
    return this.#recent
  }

  #begin(name: string): Database {
    const database = { name, channels: new Map<string, Channel>() }
    this.#databases.set(name, database)
    return database
  }
}
