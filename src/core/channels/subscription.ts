import type { Limit } from '../errors.js'
import type { Cursor } from '../log/cursor.js'
import type { Position } from '../log/record.js'
import type { GapReason, Resubscribe, Subscriber } from '../protocol.js'
import type { AudienceGroup } from './audiences.js'
import type { Channel } from './channel.js'
import type { Channels } from './channels.js'

const bucketMs = 20
/** Polls that end in one step. Thousands may have begun at the same time, and other requests are served in between. */
const dueMax = 200

/** A place in a list of subscribers with nearly the same timeout. A waiting poll is one itself, which saves an object. */
class TimeoutNode {
  next: TimeoutNode = this
  last: TimeoutNode = this
}

/**
 * A subscriber that waits for messages: a poll until it is answered, or a stream. It stands at the end of the order as this
 * node shows it, so it needs no position of its own. A poll from a node that is further has one: `ahead`.
 */
export class Subscription extends TimeoutNode {
  /** A gap that is reported with the next message. */
  gap: GapReason | undefined
  /** A stream that still reads what it has missed. It is told nothing until it has all. */
  isBehind = false
  /** It has yet to be offered the messages since this position, because earlier steps had too much to do. */
  since: Position | undefined
  /** Only while a step looks for the subscribers of changed channels. */
  group: AudienceGroup | undefined
  /** Its place among the subscribers of its first channel, and among those of each channel if it has several. */
  #place = 0
  #places: number[] | undefined

  constructor(
    readonly subscriber: Subscriber,
    /** Polls with the same channels share one list. A stream has its own. */
    readonly channels: Channel[],
    readonly limit: number,
    /** When a poll is answered at the latest. */
    readonly untilMs: number,
    readonly lenient: boolean,
    readonly ahead: Cursor | undefined,
    readonly isStream = false,
  ) {
    super()
  }

  /** True for a stream that has been told everything so far. */
  get isCurrent(): boolean {
    return this.isStream && !this.isBehind && this.since === undefined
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

  add(channel: Channel): void {
    this.#places ??= [this.#place]
    this.#places.push(channel.join(this, this.channels.length))
    this.channels.push(channel)
  }

  /** For a stream: one channel less. The last one takes its index. */
  remove(index: number): void {
    const { channels } = this
    channels[index]?.leave(this.#placeIn(index))
    const last = channels.pop()
    const place = this.#places?.pop() ?? this.#place
    if (!last || index === channels.length) return
    channels[index] = last
    this.moved(index, place)
    last.reindex(place, index)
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

/** The start and end of such a list. */
class Bucket extends TimeoutNode {
  constructor(readonly number: number) {
    super()
  }
}

const link = (before: TimeoutNode, after: TimeoutNode): void => {
  before.next = after
  after.last = before
}

/** Waiting polls by their timeout, and streams. Adding and removing one takes the same time, however many there are. */
export class Timeouts {
  readonly #buckets = new Map<number, Bucket>()
  /** Streams have no timeout. */
  readonly #streams = new Bucket(Number.POSITIVE_INFINITY)
  streams = 0
  /** The bucket that was used last, because most polls wait equally long. Only this one may be empty. */
  #recent: Bucket | undefined
  #soonest = Number.POSITIVE_INFINITY
  size = 0

  /** When `due` should be called next, by the monotonic clock. It may be early, but never late. */
  get nextMs(): number {
    return this.#soonest * bucketMs
  }

  add(subscription: Subscription): void {
    const bucket = subscription.isStream ? this.#streams : this.#bucketOf(subscription)
    link(bucket.last, subscription)
    link(subscription, bucket)
    this.size++
    if (subscription.isStream) this.streams++
    else if (bucket.number < this.#soonest) this.#soonest = bucket.number
  }

  #bucketOf({ untilMs }: Subscription): Bucket {
    const number = Math.ceil(untilMs / bucketMs)
    const old = this.#recent
    if (old?.number === number) return old
    if (old && old.next === old) this.#buckets.delete(old.number)
    const bucket = this.#buckets.get(number) ?? new Bucket(number)
    this.#buckets.set(number, bucket)
    this.#recent = bucket
    return bucket
  }

  remove(subscription: Subscription): void {
    const { last, next } = subscription
    if (next === subscription) return
    link(last, next)
    link(subscription, subscription)
    this.size--
    if (subscription.isStream) this.streams--
    if (next === last && next instanceof Bucket && next !== this.#recent) this.#buckets.delete(next.number)
  }

  /** Returns some of the polls that have timed out. They must be removed before the next call. */
  due(nowMs: number): Subscription[] {
    if (nowMs < this.nextMs) return []
    const subscribers: Subscription[] = []
    let soonest = Number.POSITIVE_INFINITY
    for (const [number, bucket] of this.#buckets) {
      if (number * bucketMs > nowMs) soonest = Math.min(soonest, number)
      else
        for (const subscription of members(bucket)) {
          if (subscribers.length === dueMax) return subscribers
          subscribers.push(subscription)
        }
    }
    this.#soonest = soonest
    return subscribers
  }

  allPolls(): Subscription[] {
    return [...this.#buckets.values()].flatMap((bucket) => [...members(bucket)])
  }

  allStreams(): Subscription[] {
    return [...members(this.#streams)]
  }
}

/** Buckets contain only waiting polls. */
function* members(bucket: Bucket): Generator<Subscription> {
  for (let at = bucket.next; at !== bucket; at = at.next) yield at as Subscription
}

/** All polls and streams that wait, with their channels and their limits. */
export class WaitingList extends Timeouts {
  constructor(readonly channels: Channels) {
    super()
  }

  override add(subscription: Subscription): void {
    subscription.join()
    super.add(subscription)
    this.channels.usage.countSubscriber(subscription, 1)
  }

  override remove(subscription: Subscription): void {
    this.channels.usage.countSubscriber(subscription, -1)
    subscription.leave()
    super.remove(subscription)
    for (const channel of subscription.channels) this.channels.release(channel)
  }

  /** Changes the channels of a stream. Returns the new ones, or the limit that they would exceed. */
  change(stream: Subscription, { subscriber, add, remove }: Resubscribe): readonly Channel[] | Limit {
    const { usage } = this.channels
    const database = stream.channels[0]?.database ?? ''
    const isNew = (name: string): boolean => {
      const channel = this.channels.find(database, name)
      return channel === undefined || !stream.channels.includes(channel)
    }
    const names = add.filter(isNew)
    const limit = names.length > 0 ? usage.limitFor(subscriber, database, names.length) : undefined
    if (limit) return limit
    const added = this.channels.openAll({ database, channels: names })
    for (const channel of added) stream.add(channel)
    usage.countSubscriptions(subscriber, database, added.length)
    for (const name of remove) this.#leave(stream, this.channels.find(database, name))
    return added
  }

  #leave(stream: Subscription, channel: Channel | undefined): void {
    const index = channel ? stream.channels.indexOf(channel) : -1
    if (!channel || index < 0) return
    stream.remove(index)
    this.channels.usage.countSubscriptions(stream.subscriber, channel.database, -1)
    this.channels.release(channel)
  }
}
