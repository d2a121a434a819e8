import type { Limit } from '../errors.js'
import type { Position } from '../log/record.js'
import type { Resubscribe } from '../protocol.js'
import { type Channel, listedMax, type Subscription, TimeoutNode } from './channel.js'
import type { Channels } from './channels.js'

const bucketMs = 20
/** Polls that end in one step. Thousands may have begun at the same time, and other requests are served in between. */
const dueMax = 200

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
  change(stream: Subscription, { subscriber, database, add, remove }: Resubscribe): readonly Channel[] | Limit {
    const { usage } = this.channels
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

/**
 * Work that one step does for subscribers with answers of their own, in units of about 0.1 µs. Other requests are
 * served before the next step.
 */
const workMax = 50_000
const messageWork = 40
const originWork = 16
const leaveWork = 4
/** Leaving this many channels is a small part of an answer. */
const freeChannels = 16

/**
 * Subscribers that the next steps will answer, because thousands of them may need different answers to one publish.
 * Each is at the position up to which it has been offered all messages. The values are the channels that may have
 * changed since.
 */
export class PostponedSubscriptions extends Map<Subscription, readonly Channel[]> {
  work = 0

  get isOver(): boolean {
    return this.work > workMax
  }

  answered(channels: readonly Channel[], messages: number, origins = 0): void {
    this.work += channels.length + messages * messageWork + (messages + 1) * origins * originWork
  }

  /** A subscriber that is postponed again keeps its position and its turn. */
  postpone(subscription: Subscription, since: Position, changed: readonly Channel[]): void {
    const all = subscription.channels
    const earlier = this.get(subscription) ?? []
    if (earlier === all) return
    const isListed = all.length > listedMax && earlier.length + changed.length <= listedMax
    subscription.since ??= since
    this.set(subscription, isListed ? [...earlier, ...changed.filter((channel) => !earlier.includes(channel))] : all)
  }

  /** The stream has other channels now, so all of them must be read. */
  resubscribed(stream: Subscription): void {
    if (stream.since) this.set(stream, stream.channels)
  }

  /** Returns the position from which this subscriber goes on. */
  resume(subscription: Subscription): Position | undefined {
    const { since } = subscription
    if (since) this.delete(subscription)
    subscription.since = undefined
    return since
  }

  end(subscription: Subscription): void {
    this.resume(subscription)
    this.work += Math.max(0, subscription.channels.length - freeChannels) * leaveWork
  }
}
