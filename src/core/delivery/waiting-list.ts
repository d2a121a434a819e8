// Keeps track of all waiting polls and push subscriptions. A timing wheel finds the polls whose timeout has passed.
import { TimeoutNode, type WaitingSubscription } from '../channels/channel.js'
import type { Channels } from '../retention/channels.js'

const bucketMs = 20
/**
 * The maximum number of polls that are timed out in one engine step. Thousands may expire together, and other requests
 * must be served in between.
 */
const maxDue = 200
/**
 * The maximum total number of channels across the polls that are timed out in one step (see `maxDue`), because each
 * poll has to be removed from each of its channels.
 */
const maxDueChannels = 10_000

/** The sentinel of a circular linked list, which holds the polls whose timeouts fall into the same 20 ms. */
class TimeoutBucket extends TimeoutNode {
  constructor(readonly number: number) {
    super()
  }
}

const link = (before: TimeoutNode, after: TimeoutNode): void => {
  before.next = after
  after.previous = before
}

/**
 * All waiting polls, indexed by their timeout, and all push subscriptions. Adding or removing a subscription takes
 * constant time.
 */
export class Timeouts {
  readonly #buckets = new Map<number, TimeoutBucket>()
  /** Push subscriptions never time out, so they have a list of their own. */
  readonly #pushSubscriptions = new TimeoutBucket(Number.POSITIVE_INFINITY)
  /** The number of push subscriptions. */
  pushCount = 0
  /**
   * The bucket that was used last, which is cached because most polls wait equally long. It is the only bucket that may
   * be empty.
   */
  #recent: TimeoutBucket | undefined
  #soonest = Number.POSITIVE_INFINITY
  size = 0

  /** When `due` should be called next, by the monotonic clock. The time may be too early, but is never too late. */
  get nextMs(): number {
    return this.#soonest * bucketMs
  }

  /** Appends a subscription to the list of its timeout bucket, or to the list of push subscriptions. */
  add(subscription: WaitingSubscription): void {
    const bucket = subscription.isPush ? this.#pushSubscriptions : this.#getOrCreateBucket(subscription)
    link(bucket.previous, subscription)
    link(subscription, bucket)
    this.size++
    if (subscription.isPush) this.pushCount++
    else if (bucket.number < this.#soonest) this.#soonest = bucket.number
  }

  /** Finds or creates the bucket for a poll's timeout. Deletes the previously used bucket if it has become empty. */
  #getOrCreateBucket({ untilMs }: WaitingSubscription): TimeoutBucket {
    const number = Math.ceil(untilMs / bucketMs)
    const previous = this.#recent
    if (previous?.number === number) return previous
    if (previous && previous.next === previous) this.#buckets.delete(previous.number)
    const bucket = this.#buckets.get(number) ?? new TimeoutBucket(number)
    this.#buckets.set(number, bucket)
    this.#recent = bucket
    return bucket
  }

  /** Unlinks a subscription from its list, and deletes its bucket if that is then empty. */
  remove(subscription: WaitingSubscription): void {
    const { previous, next } = subscription
    // A subscription that links to itself is in no list.
    if (next === subscription) return
    link(previous, next)
    link(subscription, subscription)
    this.size--
    if (subscription.isPush) this.pushCount--
    const isBucketEmpty = next === previous && next instanceof TimeoutBucket
    if (isBucketEmpty && next !== this.#recent) this.#buckets.delete(next.number)
  }

  /**
   * Returns some of the polls that have timed out. The caller must remove these polls before it calls this method
   * again.
   */
  due(nowMs: number): WaitingSubscription[] {
    if (nowMs < this.nextMs) return []
    const subscribers: WaitingSubscription[] = []
    let channels = 0
    let soonest = Number.POSITIVE_INFINITY
    for (const [number, bucket] of this.#buckets) {
      if (number * bucketMs > nowMs) {
        soonest = Math.min(soonest, number)
        continue
      }
      for (const subscription of members(bucket)) {
        if (subscribers.length === maxDue || channels >= maxDueChannels) return subscribers
        channels += subscription.channels.length
        subscribers.push(subscription)
      }
    }
    this.#soonest = soonest
    return subscribers
  }

  allPolls(): WaitingSubscription[] {
    return [...this.#buckets.values()].flatMap((bucket) => [...members(bucket)])
  }

  allPushSubscriptions(): WaitingSubscription[] {
    return [...members(this.#pushSubscriptions)]
  }
}

/** Yields the subscriptions in a bucket's list, without the bucket itself. */
function* members(bucket: TimeoutBucket): Generator<WaitingSubscription> {
  for (let at = bucket.next; at !== bucket; at = at.next) yield at as WaitingSubscription
}

/**
 * Adds and removes waiting subscriptions, and keeps the timing wheel, the channels' subscriber lists and the node's
 * quotas consistent.
 */
export class WaitingList extends Timeouts {
  constructor(readonly channels: Channels) {
    super()
  }

  override add(subscription: WaitingSubscription): void {
    subscription.attach()
    super.add(subscription)
    this.channels.usage.chargeSubscriber(subscription)
  }

  /**
   * Removes a subscription from its quotas, channels and timeout bucket. Channels that are left unused are released.
   */
  override remove(subscription: WaitingSubscription): void {
    this.channels.usage.releaseSubscriber(subscription)
    subscription.detach()
    super.remove(subscription)
    for (const channel of subscription.channels) this.channels.scheduleRemoval(channel)
  }
}
