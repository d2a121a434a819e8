// Memory accounting: what channels, subscribers and messages cost, and whether there is capacity for more. Message
// stores and presence tracking check with this module before they allocate anything for a client. `shared/quota.ts` has
// the rule by which tenants and principals share each limit.
import { overQuota, overUserQuota, type Refusal } from '../../shared/errors.js'
import { Headroom, Quota, SharedLimit, shareLimits, UsageByPrincipal } from '../../shared/quota.js'
import { type Channel, Pattern, type WaitingSubscription } from '../channels/channel.js'
import { purgeLimits } from '../channels/purges.js'
import { Revocations } from '../channels/revocations.js'
import { QuietFloors } from '../log/quiet-floors.js'
import type { CoreOptions } from '../options.js'
import type { Subscriber } from '../step.js'
import { DedupQuota } from './dedup-quota.js'
import { Eviction } from './eviction.js'
import { HeavyPublisher } from './heavy-publisher.js'
import { PresenceOverflow } from './presence-overflow.js'

/**
 * The heap memory that each kind of object takes, in bytes, excluding the text of names and keys. Each value has a
 * margin for garbage, which `test/integration/server/node/memory-costs.test.ts` checks against measured memory.
 * `subscriber` excludes the connection, and `channel` includes `includedFloors` floors. `nameCharacter` is charged per
 * character of the channel names of a message that is on several channels.
 */
export const costs = {
  channel: 1000,
  message: 54,
  attributes: 100,
  nameCharacter: 5,
  /** A dedup key with its record, which lies mostly outside the heap, and without that record. */
  key: 330,
  keyHeap: 200,
  /** A revocation, whatever the length of its names. Revocations have their own quota, in addition to `maxMemory`. */
  revocation: 200,
  subscriber: 2880,
  subscription: 60,
  /** The heap memory, in bytes, of the link between a pattern subscription and one channel that it matches. */
  match: 50,
  origin: 110,
  floor: 110,
  /**
   * The heap memory, in bytes, of the bookkeeping object that tracks one publisher's retained messages and channels.
   */
  account: 800,
} as const

export const includedFloors = 4

/**
 * The fraction of `maxMemory` that retained messages may use before eviction starts. The fraction is fixed, so that
 * messages and subscribers never compete for memory.
 */
export const messageShare = 0.25

/** The fractions of the limits on memory and on channels that eviction keeps free for new channels. */
const reservedFree = { memory: 0.4, channels: 0.2 }

/**
 * The memory budgets for idempotency keys and for producers, as fractions of `maxMemory`. These budgets are in addition
 * to `maxMemory`. Half of their memory lies outside the JavaScript heap.
 */
const dedupShares = { keys: 0.25, producers: 0.1 }

/**
 * The maximum number of channel subscriptions of one user. It bounds the work for a publish, which visits all affected
 * subscriptions without yielding.
 */
export const maxSubscriptionsPerPrincipal = 250_000

/**
 * The fraction of its memory limit and connection limit that a node does not advertise as capacity for subscribers.
 * Clients vary in their resource needs, so a node starts to refuse some clients shortly before it reaches these limits.
 */
export const capacityMargin = 0.05

/** A resource that the node can reclaim from a user: a waiting poll, a push subscription, or a pattern. */
export type Reclaimable = WaitingSubscription | Channel

/**
 * Tracks the memory that a node holds for clients, and decides whether there is capacity for more. On JetStream, all
 * tenants share one instance.
 */
export class Usage {
  readonly channels: Quota<never>
  readonly subscriptions: Quota<Reclaimable>
  readonly dedupQuotas: { readonly keys: DedupQuota; readonly producers: DedupQuota }
  /** The heap memory of channels and subscribers, in bytes. */
  readonly memory: Quota<Reclaimable>
  readonly eviction: Eviction
  readonly heavyPublisher: HeavyPublisher
  readonly presenceOverflow: PresenceOverflow
  readonly revocations: Revocations
  readonly quietFloors = new QuietFloors()
  /** Limits the number of purge markers, and shares that limit between the callers that request purges. */
  readonly markers: SharedLimit
  /** The quota for last values, which the first `LastValues` creates. */
  lastValues: Quota<never> | undefined
  readonly subscribers: Quota<Reclaimable>
  /** The number of waiting subscribers that are not in `subscribers`. See `Subscriber.isInternal`. */
  internalSubscribers = 0
  readonly byPrincipal = new UsageByPrincipal<Reclaimable>()
  /**
   * Each user's presence leases and patterns. They cause work for as long as they exist, so their number is limited.
   */
  readonly maintenance = new UsageByPrincipal<Channel>()
  /** Shares the byte limit for unacknowledged messages fairly between users. */
  readonly unconfirmed: Headroom
  readonly #maxUserMemory: number
  /** The column of `byPrincipal` with the part of each user's `memory` that is for the channels that it has created. */
  readonly #createdColumn = this.byPrincipal.addColumn()

  /** Derives all of the node's quotas and memory budgets from its options. A `maxMemory` of 0 means no limit. */
  constructor(options: CoreOptions) {
    const maxMemory = options.maxMemory || Number.POSITIVE_INFINITY
    const createBudget = (kind: keyof typeof dedupShares): DedupQuota =>
      new DedupQuota(kind, Math.min(options.maxKeys, Math.floor((maxMemory * dedupShares[kind]) / costs.key)))
    this.#maxUserMemory = options.maxUserMemory
    this.dedupQuotas = { keys: createBudget('keys'), producers: createBudget('producers') }
    this.subscribers = new Quota(options.maxSubscribers, options, this.byPrincipal)
    this.subscriptions = new Quota(options.maxSubscriptions, options, this.byPrincipal)
    this.memory = new Quota(maxMemory * (1 - messageShare), options, this.byPrincipal, shareLimits.wideReserve)
    this.channels = new Quota(options.maxChannels, options)
    this.presenceOverflow = new PresenceOverflow(this.memory, options)
    this.unconfirmed = new Headroom(options.maxUnacknowledgedBytes)
    this.revocations = new Revocations(maxMemory, options.maxTenantShare)
    const maxMarkers = Math.min(purgeLimits.count, Math.floor(maxMemory * purgeLimits.perByte))
    this.markers = new SharedLimit(maxMarkers, options.maxTenantShare / 100)
    const maxMessageHeap = Math.min(maxMemory * messageShare, options.maxMessages * costs.message)
    this.eviction = new Eviction(options, maxMessageHeap, [
      { limit: this.memory, unitBytes: 1, free: reservedFree.memory },
      { limit: this.channels, unitBytes: costs.channel, free: reservedFree.channels },
    ])
    this.heavyPublisher = new HeavyPublisher({
      eviction: this.eviction,
      dedupQuotas: Object.values(this.dedupQuotas),
      keyBytes: costs.key,
      maxPublisherMemory: options.maxPublisherMemory,
    })
  }

  /** An estimate of how many more subscribers of any tenant fit into the memory, for load balancing. */
  get memoryCapacity(): number {
    const { memory } = this
    const bytes = Number.isFinite(memory.max) ? memory.minCapacity - memory.max * capacityMargin : memory.max
    return Math.floor(bytes / (costs.subscriber + costs.channel))
  }

  /** The memory that the subscriptions and patterns of heavy users are charged, in bytes. */
  get heavySubscriberBytes(): number {
    const bytes = this.memory.heavyUsers.reduce((sum, principal) => sum + this.#subscriberBytesOf(principal), 0)
    // Users are also charged for channels that they share, so the charges can exceed the memory in use.
    return Math.min(bytes, this.memory.used)
  }

  #subscriberBytesOf(principal: string): number {
    return this.memory.usedByPrincipal(principal) - this.byPrincipal.amountOf(principal, this.#createdColumn)
  }

  /** Charges a channel's principal for `bytes` more of that channel's memory. A negative amount releases memory. */
  chargeChannel(channel: Channel, bytes: number): void {
    const { tenant, principal } = channel
    this.memory.add(tenant, 0, principal, bytes)
    if (principal !== undefined && !(channel instanceof Pattern))
      this.byPrincipal.add(principal, this.#createdColumn, bytes)
  }

  /**
   * Returns a refusal unless `principal` may use `amount` more of a limit. The refusal has HTTP status 429 if only this
   * user is refused, and 503 if the node is full. See `Quota.add` for `charged`.
   */
  check(limit: QuotaName, tenant: string, amount: number, principal?: string, charged = amount): Refusal | undefined {
    if (this[limit].admits(tenant, amount, principal, charged)) return undefined
    if (amount > this[limit].capacityFor(tenant)) return overQuota(limit)
    return overUserQuota(
      `the node is short of ${limit}, and this user is over its quota: use fewer channels, or retry later`,
    )
  }

  /**
   * Returns a refusal if a limit forbids this subscriber to wait on this many channels, or undefined if it may wait.
   */
  checkSubscriber(subscriber: Subscriber, tenant: string, channels: number): Refusal | undefined {
    const { principal, headBytes = 0, isInternal } = subscriber
    if (isInternal) return undefined
    if (this.subscriptions.usedByPrincipal(principal) + channels > maxSubscriptionsPerPrincipal)
      return overUserQuota(
        `a user may subscribe to at most ${maxSubscriptionsPerPrincipal} channels at a node: give each user a sub`,
      )
    const bytes = costs.subscriber + channels * costs.subscription
    const charged = bytes + headBytes + channels * costs.channel
    return (
      this.#checkUserMemory(principal, charged) ??
      this.check('subscribers', tenant, 1, principal) ??
      this.check('subscriptions', tenant, channels, principal) ??
      this.check('memory', tenant, bytes, principal, charged)
    )
  }

  /**
   * Returns a refusal if this subscriber's user lacks the memory quota for these patterns. There are two cases:
   * - A pattern is still searching for its matching channels, which needs free memory.
   * - A new subscriber joins a pattern that is charged to another user. The subscriber needs quota for an equal share
   *   of that pattern. Otherwise a few users could keep a large pattern alive by reconnecting in turn.
   */
  checkPatterns(
    { principal, subscription }: Subscriber,
    tenant: string,
    patterns: readonly Pattern[],
  ): Refusal | undefined {
    const isNewSubscriber = !subscription
    let sharedBytes = 0
    if (isNewSubscriber) {
      for (const pattern of patterns) {
        if (pattern.principal !== principal) sharedBytes += pattern.heapBytes / Math.max(1, pattern.subscribers.length)
      }
    }
    const isSearching = patterns.some(({ searchFrom }) => searchFrom !== undefined)
    const needsMemory = isSearching || sharedBytes > 0
    if (!needsMemory) return undefined
    return this.#checkUserMemory(principal, sharedBytes) ?? this.check('memory', tenant, 1, principal, 1 + sharedBytes)
  }

  /** Returns a refusal if `bytes` more would take a user beyond the memory that is reserved for its subscriptions. */
  #checkUserMemory(principal: string | undefined, bytes: number): Refusal | undefined {
    if (principal === undefined || this.#subscriberBytesOf(principal) + bytes <= this.#maxUserMemory) return undefined
    return overUserQuota("this user's subscriptions take too much memory: use fewer channels, and give each user a sub")
  }

  /** Charges a subscriber that starts to wait to all quotas. */
  chargeSubscriber(subscription: WaitingSubscription): void {
    if (subscription.subscriber.isInternal) {
      this.internalSubscribers++
      return
    }
    const { channels, principal } = subscription
    const tenant = channels[0]?.tenant ?? ''
    this.subscribers.add(tenant, 1, principal)
    this.subscriptions.add(tenant, channels.length, principal)
    this.memory.add(tenant, bytesOf(subscription), principal, chargeOf(subscription))
    this.byPrincipal.track(principal, subscription)
  }

  /** Undoes `chargeSubscriber` for a subscriber that has stopped waiting. */
  releaseSubscriber(subscription: WaitingSubscription): void {
    if (subscription.subscriber.isInternal) {
      this.internalSubscribers--
      return
    }
    const { channels, principal } = subscription
    const tenant = channels[0]?.tenant ?? ''
    this.subscribers.add(tenant, -1, principal)
    this.subscriptions.add(tenant, -channels.length, principal)
    this.memory.add(tenant, -bytesOf(subscription), principal, -chargeOf(subscription))
    this.byPrincipal.untrack(principal, subscription)
  }
}

export type QuotaName = 'memory' | 'channels' | 'subscribers' | 'subscriptions'

/**
 * Returns the heap memory of a subscriber and its subscriptions. If the subscriber's cursor is ahead of this node's
 * log, the cursor has to be kept in memory, and its size is included.
 */
const bytesOf = ({ subscriber, channels, ahead }: WaitingSubscription): number =>
  costs.subscriber +
  (subscriber.headBytes ?? 0) +
  channels.length * costs.subscription +
  (ahead ? ahead.origins.length * costs.origin : 0)

/**
 * Returns the memory that a subscriber's principal is charged, in bytes. The amount includes the subscriber's channels,
 * which may exist only for this subscriber.
 */
export const chargeOf = (subscription: WaitingSubscription): number =>
  bytesOf(subscription) + subscription.channels.length * costs.channel
