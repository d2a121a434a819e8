import { type Subscription, TimeoutNode } from './channel.js'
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
}
