// The data structures of one channel: its ring buffer of messages, its floors, and its waiting subscribers.
//
// A floor is the highest sequence number that the channel has evicted from the messages of one origin. A subscriber
// whose cursor is below a floor has missed messages. `Channels` creates and fills these objects, and `Subscribers`
// reads them.

import { type Cursor, formatId, type IdSource } from '../log/cursor.js'
import type { MergedFloor } from '../log/floors.js'
import type { QuietFloors } from '../log/quiet-floors.js'
import type { Mutable } from '../log/record.js'
import type { ChannelRef, Entry, OriginLog, RecordStore } from '../log/record-store.js'
import type { GapReason, Subscriber } from '../step.js'
import { Glob } from './glob.js'
import { hashText } from './hash-text.js'
import { plainName } from './names.js'
import { type Retention, retainsOnlyNewest } from './retention-rules.js'
import { RingBuffer } from './ring-buffer.js'

/**
 * A floor: `seq` is the highest sequence number of one origin node that the channel has evicted. `first`
 * is the lowest evicted sequence number that this node knows of, and `atMs` is the time of the last eviction.
 */
interface LocalFloor {
  first: number
  seq: number
  atMs: number
}

/** Identifies an evicted message. If another node has evicted it and sent its floor, only its id is known. */
type EvictedMessage =
  | ({ readonly kind: 'local' } & Mutable<IdSource>)
  | { readonly kind: 'copied'; readonly origin: OriginLog; readonly id: string }

/** One empty map that all channels without evicted messages share, to save memory. It is never changed. */
const noFloors = new Map<OriginLog, LocalFloor>()

const noPatterns: readonly Pattern[] = []

/** The lists of all channels that have never had a subscriber. `addSubscriber` replaces an empty list. */
const noSubscribers: WaitingSubscription[] = []
const noIndexes: number[] = []

/** Identifies a channel in `Floors.quiet`, which must not keep the names of purged channels. */
export const hashChannel = (tenant: string, name: string): number => hashText(`${tenant}\0${name}`)

/** One channel: its retained messages, its floors, and its waiting subscribers. */
export class Channel implements ChannelRef {
  readonly ring: RingBuffer
  floors = noFloors
  /** The waiting subscribers, in no particular order, so that adding or removing one takes constant time. */
  subscribers = noSubscribers
  /** For each entry of `subscribers`, the index of this channel in that subscriber's own list of channels. */
  #indexes = noIndexes
  /**
   * The number of the last wake-up round in which this channel changed. Each round wakes the subscribers of the changed
   * channels.
   */
  lastChangedRound = 0
  /**
   * The serial number of the last bulk insertion or eviction that affected this channel. It prevents one operation from
   * updating the channel twice.
   */
  lastVisitedPass = 0
  /**
   * True while the channel counts towards the node's limit on channels: from its first message until it retains no
   * messages and no longer remembers any evictions.
   */
  isCounted = false
  /**
   * True if the channel has lost its last subscriber and is queued for removal, which happens unless it is used again
   * first.
   */
  isQueuedForRemoval = false
  /** True if this object was removed from the node. A new channel may have the same name by now. */
  isRemoved = false
  /**
   * The subscription patterns that match this channel. The list is filled only while the channel retains messages or
   * remembers evictions, and may still contain patterns that were removed.
   */
  patterns = noPatterns
  /** The user whose request created this channel, and who is charged its `heapBytes`. See `Usage`. */
  principal: string | undefined
  heapBytes = 0
  /** The part of `heapBytes` that is charged for floors, as of the last sweep. */
  floorBytes = 0
  /** The publisher to whose account this channel is charged. See `Accounts`. */
  publisher: string | undefined
  /**
   * Until this time, in integer milliseconds, the channel is not removed even if it has neither messages nor
   * subscribers.
   */
  reservedUntilMs = 0
  /**
   * True while the channel holds a last value: a newest message that is retained as the channel's current state. The
   * channel then retains no other message.
   */
  hasValue = false
  /** The message that was evicted last from the channel, for as long as this node has its floor. */
  lastEvicted: EvictedMessage | undefined

  constructor(
    readonly tenant: string,
    readonly name: string,
    records: RecordStore,
    readonly retention: Retention,
  ) {
    this.ring = new RingBuffer(records)
  }

  /**
   * The floors that a subscriber's cursor is compared with to detect missed messages. The result is empty for a channel
   * that is configured to retain only its newest message, as long as it has one. Such a channel still updates `floors`,
   * because other nodes may have different retention rules.
   */
  get losses(): ReadonlyMap<OriginLog, LocalFloor> {
    const hasCurrentState = this.hasValue || (retainsOnlyNewest(this.retention) && this.ring.length > 0)
    return hasCurrentState ? noFloors : this.floors
  }

  get value(): Entry | undefined {
    return this.hasValue ? this.ring.at(0) : undefined
  }

  /**
   * True if this is a last-value channel under this node's retention rules: each message published through this node is
   * then retained as the channel's current value.
   */
  get isLastValue(): boolean {
    return this.hasValue || this.retention.kind === 'lastValue'
  }

  /**
   * True if the channel has evicted a message that is newer than `entry`. That happens when a channel has several
   * publishers, and one publisher's messages are evicted early to free memory.
   */
  hasLostAfter(entry: Entry): boolean {
    const isLater = ([origin, { seq }]: [OriginLog, LocalFloor]): boolean => {
      if (origin.timeAt(seq) < entry.time) return false
      const { position } = entry
      const seqAtEntry = position?.seqs[position.origins.indexOf(origin.id)] ?? 0
      return seqAtEntry < seq
    }
    return this.losses.size > 0 && [...this.losses].some(isLater)
  }

  /** True if the channel retains no messages and remembers no evictions. */
  get isEmpty(): boolean {
    return this.ring.length === 0 && this.floors.size === 0
  }

  /**
   * Adds a waiting subscriber, and returns its index in `subscribers`. `index` is the index of this channel in the
   * subscriber's own list.
   */
  addSubscriber(subscriber: WaitingSubscription, index: number): number {
    // Most channels have one subscriber, so create arrays of exactly that size. V8 reserves 17 slots at the first push
    // to an empty array.
    if (this.subscribers.length === 0) {
      this.subscribers = [subscriber]
      this.#indexes = [index]
      return 0
    }
    this.#indexes.push(index)
    this.subscribers.push(subscriber)
    return this.subscribers.length - 1
  }

  /** Removes the subscriber at this index in constant time, by moving the last subscriber into the vacated slot. */
  removeSubscriber(slot: number): void {
    const last = this.subscribers.pop()
    const index = this.#indexes.pop()
    if (!last || index === undefined || slot === this.subscribers.length) return
    this.subscribers[slot] = last
    this.#indexes[slot] = index
    last.setSlot(index, slot)
  }

  /** Records that this channel has evicted the messages of `origin` from `first` up to `seq`. */
  raiseFloor(origin: OriginLog, seq: number, atMs: number, first = seq): void {
    if (this.floors.size === 0) this.floors = new Map()
    const floor = this.floors.get(origin)
    if (floor) {
      floor.seq = Math.max(floor.seq, seq)
      floor.first = Math.min(floor.first, first)
      floor.atMs = Math.max(floor.atMs, atMs)
    } else {
      this.floors.set(origin, { first, seq, atMs })
    }
  }

  get evictedId(): string | undefined {
    const { lastEvicted } = this
    if (!lastEvicted) return undefined
    return lastEvicted.kind === 'copied' ? lastEvicted.id : formatId(lastEvicted)
  }

  /** Sets `lastEvicted`. It reuses the object, because a full channel evicts a message for each new one. */
  setLastEvicted({ origin, seq, time, positionSource }: Entry): void {
    if (this.lastEvicted?.kind !== 'local') this.lastEvicted = { kind: 'local', origin, seq, time, positionSource }
    const last = this.lastEvicted
    last.origin = origin
    last.seq = seq
    last.time = time
    last.positionSource = positionSource
  }

  /**
   * Frees memory by removing this channel's floors that last changed before `atMs`. Each is merged into a floor of its
   * log that many channels share. Merging may cause false reports of missed messages, but never hides a real loss.
   */
  mergeFloors(atMs: number, into: MergedFloor, quietFloors: QuietFloors): void {
    for (const [origin, floor] of this.floors) {
      const isRecent = floor.atMs > atMs
      if (isRecent && !origin.isDiscarded) continue
      const { floors } = origin
      const id = this.lastEvicted?.origin === origin ? this.evictedId : undefined
      floors.merge(into, floor.seq)
      quietFloors.add({ floors, channelHash: hashChannel(this.tenant, this.name), seq: floor.seq, id })
      this.deleteFloor(origin)
    }
  }

  /**
   * If the channel's last value was published at or before `acceptedAtMs`, marks its sequence number as evicted,
   * although the value stays stored. A subscriber whose cursor is before the value then receives a gap event. Such an
   * old cursor is unreliable: the subscriber may have missed a deletion, or may have already received the value from a
   * node that has discarded the value's log.
   */
  markOldValue(acceptedAtMs: number, into: MergedFloor): void {
    const { value } = this
    if (!value || value.acceptedAtMs > acceptedAtMs || value.lastValue?.original) return
    value.origin.floors.raise(into, value.seq)
  }

  /** Forgets which sequence numbers this channel has evicted from the given node's log. */
  deleteFloor(origin: OriginLog): void {
    this.floors.delete(origin)
    if (this.lastEvicted?.origin === origin) this.lastEvicted = undefined
    if (this.floors.size === 0) this.floors = noFloors
  }
}

/**
 * A subscription pattern such as `orders.*`, represented as a channel without messages. It has its own subscribers, and
 * inherits the floors of the channels that it matches. So waiting, quotas and the detection of missed messages use the
 * same code as for plain channels.
 */
export class Pattern extends Channel {
  readonly glob: Glob
  /**
   * The channels that this pattern matches. Only channels that retain messages, or remember having evicted some, are
   * included.
   */
  readonly channels = new Set<Channel>()
  /**
   * The channel name at which this pattern's search for matching channels resumes in the next engine step. Undefined
   * once the search is complete.
   */
  searchFrom: string | undefined
  /** True if all channels that this pattern has matched so far are last-value channels. */
  isAllLastValue = true

  constructor(tenant: string, name: string, records: RecordStore, retention: Retention) {
    super(tenant, name, records, retention)
    this.glob = new Glob(plainName(name))
    this.searchFrom = this.glob.prefix
  }

  /**
   * Copies a matching channel's floors to this pattern, so that the pattern's subscribers learn when they have missed
   * messages on that channel.
   */
  inheritFloors({ losses }: Channel): void {
    if (losses.size === 0) return
    for (const [origin, { first, seq, atMs }] of losses) this.raiseFloor(origin, seq, atMs, first)
  }
}

/**
 * The channels of a message that was published to several channels together. The message is stored once, and stays in
 * memory as long as any of these channels retains it.
 */
export class SharedChannels implements ChannelRef {
  /** The channels that still retain this message, out of the several channels that it was published to. */
  readonly channels: Set<Channel>
  /** The rule with the longest age among the message's channels. */
  readonly retention: Retention

  constructor(
    readonly tenant: string,
    /** The names of all the message's channels, joined by `joinNames`. */
    readonly name: string,
    readonly all: readonly Channel[],
  ) {
    this.channels = new Set(all)
    this.retention = all.map(({ retention }) => retention).reduce((a, b) => (b.ageMs > a.ageMs ? b : a))
  }
}

/** Returns the rule that decides how long this retained message stays, and whose share of the memory it uses. */
export const retentionOf = ({ channelRef }: Entry): Retention => (channelRef as Channel | SharedChannels).retention

/** Returns the channels that currently retain this message. */
export const channelsOf = ({ channelRef }: Entry): readonly Channel[] =>
  channelRef instanceof SharedChannels ? [...channelRef.channels] : [channelRef as Channel]

/** The group to which `groupAudiences` has assigned a subscription so far. */
export interface SubscriberGroup {
  readonly channels: readonly Channel[]
  readonly subscriptions: WaitingSubscription[]
  moveSubscriber(channel: Channel): SubscriberGroup
}

/**
 * A node of a circular linked list that groups polls with nearly the same timeout. Subscriptions extend this class
 * instead of being wrapped in it, which saves one object per subscription.
 */
export class TimeoutNode {
  next: TimeoutNode = this
  previous: TimeoutNode = this
}

/**
 * A subscriber that waits for messages: either a long poll that has no response yet, or a subscription on a push
 * connection. The subscriber has read everything that this node has committed, so its position need not be stored. The
 * exception is a subscriber whose cursor is ahead of this node: that cursor is stored in `ahead`.
 */
export class WaitingSubscription extends TimeoutNode {
  /**
   * The reason for a gap that this subscriber has not been told about yet, or undefined if there is none. The gap is
   * reported together with the subscriber's next message.
   */
  gap: GapReason | undefined
  /**
   * True while the subscriber is catching up on missed messages, or was deferred to a later step. The subscriber
   * receives no new messages until it has polled again.
   */
  isBehind = false
  /**
   * The user who is charged for this subscription. The value is copied from the subscriber, because the token of a
   * push connection may be replaced while the subscription exists.
   */
  readonly principal: string | undefined
  /** True for a push subscription that waits like a poll, because its cursor is ahead of this node's log. */
  isPushAhead = false
  /** A temporary mark that `groupAudiences` uses while it groups the subscribers of changed channels. */
  group: SubscriberGroup | undefined
  /**
   * This subscription's index in its channel's `subscribers` array, if it has exactly one channel. With several
   * channels, `#slots` holds one index for each.
   */
  #slot = 0
  #slots: number[] | undefined

  constructor(
    readonly subscriber: Subscriber,
    readonly channels: readonly Channel[],
    readonly limit: number,
    /** The time at which a poll times out and receives an empty response. */
    readonly untilMs: number,
    readonly isLenient: boolean,
    readonly ahead: Cursor | undefined,
    readonly isPush = false,
  ) {
    super()
    this.principal = subscriber.principal
  }

  /** True for a push subscription that has received all messages that this node has committed. */
  get isCurrent(): boolean {
    return this.isPush && !this.isBehind
  }

  /** Adds this subscription to the subscriber list of each of its channels, and remembers its index in each list. */
  attach(): void {
    const { channels } = this
    const [only] = channels
    if (only && channels.length === 1) this.#slot = only.addSubscriber(this, 0)
    else this.#slots = channels.map((channel, index) => channel.addSubscriber(this, index))
    this.subscriber.subscription = this
  }

  detach(): void {
    const { channels } = this
    for (let index = 0; index < channels.length; index++) channels[index]?.removeSubscriber(this.#slotIn(index))
    this.subscriber.subscription = undefined
  }

  /** Records that this subscription is now at position `slot` in the `subscribers` array of its `index`-th channel. */
  setSlot(index: number, slot: number): void {
    if (this.#slots) this.#slots[index] = slot
    else this.#slot = slot
  }

  #slotIn(index: number): number {
    return this.#slots?.[index] ?? this.#slot
  }
}
