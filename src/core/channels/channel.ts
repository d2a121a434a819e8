import { Int32Ring } from '../log/arena.js'
import type { Cursor } from '../log/cursor.js'
import { precedes } from '../log/lamport-order.js'
import type { ChannelRef, Entry, OriginLog, RecordStore } from '../log/record-store.js'
import type { GapReason, Subscriber } from '../protocol.js'
import { Glob } from './glob.js'
import { plainName } from './names.js'
import type { Retention } from './retention.js'

/** This many of the last records are checked one by one. */
const nearby = 4

/** The messages of one channel in their order, each once (I9). Both ends are fast. */
export class Ring {
  readonly #cells = new Int32Ring()

  constructor(readonly slabs: RecordStore) {}

  get length(): number {
    return this.#cells.length
  }

  at(index: number): Entry | undefined {
    const cell = this.#cells.at(index)
    return cell === undefined ? undefined : this.slabs.entry(cell)
  }

  insert(entry: Entry): void {
    const { length } = this
    const last = length > 0 ? this.at(length - 1) : undefined
    if (last === undefined || precedes(last, entry)) this.#cells.push(entry.cell)
    else this.#cells.insert(this.find(entry), entry.cell)
  }

  /** Removes a record of this ring. */
  remove(entry: Entry): void {
    // Usually the oldest record is removed.
    if (this.#cells.at(0) === entry.cell) this.#cells.shift()
    else this.#cells.remove(this.find(entry))
  }

  /** Returns the index of the first record that is not before `entry`. */
  find(entry: Entry): number {
    return this.search((candidate) => precedes(candidate, entry))
  }

  /** Returns the index of the first record with at least this time. */
  since(time: number): number {
    // Most subscribers are near the end.
    const { length } = this
    for (let index = length; index > 0 && index > length - nearby; index--)
      if ((this.at(index - 1)?.time ?? 0) < time) return index
    return this.search((candidate) => candidate.time < time)
  }

  /** Returns the index of the first record that is not below. All later ones must not be, either. */
  search(below: (entry: Entry) => boolean): number {
    let low = 0
    let high = this.length
    while (low < high) {
      const middle = (low + high) >> 1
      const entry = this.at(middle)
      if (entry !== undefined && below(entry)) low = middle + 1
      else high = middle
    }
    return low
  }
}

/** This channel has evicted all messages of an origin up to `seq`. This node knows of `first` and later ones. */
interface LocalFloor {
  first: number
  seq: number
  atMs: number
}

/** Shared by all channels without evicted messages. It stays empty. */
const noFloors = new Map<OriginLog, LocalFloor>()

const noPatterns: readonly Pattern[] = []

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
  /** The patterns that match it, while it is counted. Some of them may be gone. */
  patterns = noPatterns
  /** The payer whose request has created it, and the heap that is charged for it. See `Usage`. */
  owner: string | undefined
  heapBytes = 0
  /** Until this time it stays without messages and subscribers, in whole milliseconds. */
  reservedUntilMs = 0

  constructor(
    readonly database: string,
    readonly name: string,
    slabs: RecordStore,
    readonly retention: Retention,
  ) {
    this.ring = new Ring(slabs)
  }

  /** The floors that mean a gap. Replaced states have floors too, because other nodes may have other rules. */
  get losses(): ReadonlyMap<OriginLog, LocalFloor> {
    return this.retention.isState && this.ring.length > 0 ? noFloors : this.floors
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

  raise(origin: OriginLog, seq: number, atMs: number, first = seq): void {
    if (this.floors.size === 0) this.floors = new Map()
    const floor = this.floors.get(origin)
    if (floor) {
      floor.seq = Math.max(floor.seq, seq)
      floor.first = Math.min(floor.first, first)
      floor.atMs = Math.max(floor.atMs, atMs)
    } else this.floors.set(origin, { first, seq, atMs })
  }

  /** Moves old floors to the origin, where they count for all channels. That may add gaps, but hides none. */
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

/**
 * A pattern is a channel without messages. It has subscribers and the highest floors of its channels, so waiting,
 * quotas and gaps work as they do by name.
 */
export class Pattern extends Channel {
  readonly glob: Glob
  /** The counted channels that it matches. */
  readonly channels = new Set<Channel>()
  /** The name at which the search for its channels continues. Undefined once the search is complete. */
  searchFrom: string | undefined

  constructor(database: string, name: string, records: RecordStore) {
    super(database, name, records, { count: 0, isState: false })
    this.glob = new Glob(plainName(name))
    this.searchFrom = this.glob.prefix
  }

  /** Takes over what one of its channels has lost. */
  cover({ losses }: Channel): void {
    if (losses.size === 0) return
    for (const [origin, { first, seq, atMs }] of losses) this.raise(origin, seq, atMs, first)
  }
}

/** Where a message on several channels is. It is stored once, and kept while one of these rings holds it. */
export class SharedChannels implements ChannelRef {
  /** Those of `all` whose rings still hold the message. */
  readonly channels: Set<Channel>

  constructor(
    readonly database: string,
    /** See `joinNames`. */
    readonly name: string,
    readonly all: readonly Channel[],
  ) {
    this.channels = new Set(all)
  }
}

/** Returns the channels whose rings hold a kept message. */
export const channelsOf = ({ channelRef }: Entry): readonly Channel[] =>
  channelRef instanceof SharedChannels ? [...channelRef.channels] : [channelRef as Channel]

/** A node in a list of polls with nearly the same timeout. A subscription is its own node, to save an object. */
export class TimeoutNode {
  next: TimeoutNode = this
  last: TimeoutNode = this
}

/**
 * A subscriber that waits for messages: a poll until it is answered, or a stream. It is at the end of the order of this
 * node, so it needs no position of its own. A poll from a node that is further has one: `ahead`.
 */
export class Subscription extends TimeoutNode {
  /** A gap that is reported with the next message. */
  gap: GapReason | undefined
  /** True if it reads what it has missed, or was deferred. It is offered no messages until it has polled again. */
  isBehind = false
  /** A copy, because a stream may get another token. */
  readonly payer: string | undefined
  /** Only while a step looks for the subscribers of changed channels. */
  group: AudienceGroup | undefined
  /** Its place among the subscribers of its first channel, and among those of each channel if it has several. */
  #place = 0
  #places: number[] | undefined

  constructor(
    readonly subscriber: Subscriber,
    readonly channels: readonly Channel[],
    readonly limit: number,
    /** When a poll is answered at the latest. */
    readonly untilMs: number,
    readonly lenient: boolean,
    readonly ahead: Cursor | undefined,
    readonly isStream = false,
  ) {
    super()
    this.payer = subscriber.payer
  }

  /** True for a stream that has received everything so far. */
  get isCurrent(): boolean {
    return this.isStream && !this.isBehind
  }

  join(): void {
    const { channels } = this
    const [only] = channels
    if (only && channels.length === 1) this.#place = only.join(this, 0)
    else this.#places = channels.map((channel, index) => channel.join(this, index))
    this.subscriber.subscription = this
  }

  leave(): void {
    const { channels } = this
    for (let index = 0; index < channels.length; index++) channels[index]?.leave(this.#placeIn(index))
    this.subscriber.subscription = undefined
  }

  /** Its place in the channel with this index has changed. */
  moved(index: number, place: number): void {
    if (this.#places) this.#places[index] = place
    else this.#place = place
  }

  #placeIn(index: number): number {
    return this.#places?.[index] ?? this.#place
  }
}

/** Subscribers to which the same has happened: in these of their channels, and in no others. */
export interface Audience {
  readonly channels: readonly Channel[]
  readonly subscriptions: readonly Subscription[]
}

/** Up to this many changed channels are listed for a subscriber. Longer lists would take too much memory. */
const listedMax = 16

/** Subscribers of the same changed channels. */
class AudienceGroup implements Audience {
  readonly subscriptions: Subscription[] = []
  size = 0
  /** Takes over the subscribers that also have this channel. */
  #next: { readonly channel: Channel; readonly group: AudienceGroup } | undefined

  constructor(
    private readonly changed: ReadonlySet<Channel>,
    /** The changed channels of these subscribers. Undefined if they are too many to list. */
    private listed: readonly Channel[] | undefined,
  ) {}

  get channels(): readonly Channel[] {
    return this.listed ?? this.subscriptions[0]?.channels.filter((channel) => this.changed.has(channel)) ?? []
  }

  /** Returns the group of a subscriber of this one that also has `channel`. */
  with(channel: Channel): AudienceGroup {
    if (this.#next?.channel !== channel) {
      const listed = this.listed && this.listed.length < listedMax ? [...this.listed, channel] : undefined
      // Most subscribers with many changed channels are soon alone.
      if (this.size === 1) {
        this.listed = listed
        return this
      }
      this.#next = { channel, group: new AudienceGroup(this.changed, listed) }
    }
    const { group } = this.#next
    this.size--
    group.size++
    return group
  }
}

/**
 * Returns each subscriber of the changed channels once. The cost depends on the changes only, and not on how many other
 * channels a subscriber has.
 */
export const audiencesOf = (changed: readonly Channel[]): readonly Audience[] => {
  const [only] = changed
  if (only && changed.length === 1) return [{ channels: changed, subscriptions: only.subscribers.slice() }]
  const start = new AudienceGroup(new Set(changed), [])
  const found: Subscription[] = []
  for (const channel of changed)
    for (const subscription of channel.subscribers) {
      if (!subscription.group) found.push(subscription)
      subscription.group = (subscription.group ?? start).with(channel)
    }
  const groups = new Set<AudienceGroup>()
  for (const subscription of found) {
    const { group } = subscription
    subscription.group = undefined
    group?.subscriptions.push(subscription)
    if (group) groups.add(group)
  }
  return [...groups]
}
