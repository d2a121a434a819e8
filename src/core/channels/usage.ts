// Memory accounting: what channels, subscribers and messages cost, and whether there is room for more. Stores and
// presence ask here before they keep anything for a client. Each limit is shared among databases, and within a database
// among payers (token subjects), so that no single tenant or user can use up the room of the others.
import { overBudget, overQuota, type Refusal } from '../errors.js'
import type { Cursor } from '../log/cursor.js'
import type { ChannelRef } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Subscriber } from '../step.js'
import { ClaimBudget } from './claim-budget.js'
import { Eviction } from './eviction.js'

/**
 * The heap memory that each kind of object takes, in bytes, excluding the text of names and keys. The values were
 * measured with `bench/compare/memory.ts`, except `message` and `attributes`, which are estimates. `subscriber`
 * includes the connection, and `channel` includes a margin for eviction marks. `nameCharacter` is charged per character
 * of the channel names of a message that is on several channels.
 */
export const costs = {
  channel: 900,
  message: 200,
  attributes: 100,
  nameCharacter: 5,
  key: 300,
  subscriber: 3000,
  subscription: 45,
  /** The cost of recording that one pattern matches one channel. */
  match: 50,
  origin: 110,
  /** The cost of knowing what one publisher holds. */
  account: 800,
} as const

/**
 * The fraction of `memoryBytes` for retained messages, beyond which some are evicted. It is fixed, so that
 * messages and subscribers never compete for memory.
 */
const messageShare = 0.25

/** The fractions of the limits on memory and on channels that eviction keeps free for new channels. */
const keptFree = { memory: 0.4, channels: 0.2 }

/**
 * The memory budgets for idempotency keys and for producers, as fractions of `memoryBytes`. They come on top of
 * `memoryBytes`, not out of it. Half of this memory lies outside the heap.
 */
const claimShares = { keys: 0.25, producers: 0.1 }

/**
 * The last third of each limit is reserved for users who use at most 0.5% of that limit. Unlike a fixed quota per user,
 * this protects light users even if one user fills the memory through many nodes and workers.
 */
export const reserve = { share: 1 / 3, smallShare: 0.005, smallBytesMax: 2 ** 21, smallChannelsMin: 16 }

/**
 * The maximum number of channel subscriptions of one user. It bounds the work for a publish, which visits all affected
 * subscriptions without yielding.
 */
export const subscriptionsPerPayer = 250_000

/**
 * The fraction of its memory and of its connections that a node does not offer as room for subscribers. Clients differ
 * in what they need, so a node refuses some of them before it has quite reached these limits.
 */
export const roomMargin = 0.05

/** The memory, subscribers and subscriptions that the node holds on behalf of one user (the payer). */
interface PayerAccount {
  bytes: number
  subscribers: number
  subscriptions: number
  /**
   * The user's presence leases and pattern subscriptions. They cause ongoing work for as long as they exist, so their
   * number is limited too.
   */
  standing?: Set<ChannelRef>
}

/** The fields of a subscription that determine its memory cost. */
interface Counted {
  readonly subscriber: Subscriber
  readonly channels: readonly ChannelRef[]
  readonly ahead: Cursor | undefined
  readonly payer: string | undefined
}

/**
 * A limit that several tenants share. Each tenant may use the fraction `share` of what the other tenants have not
 * taken. So some room always remains for the next tenant, while a single tenant can use nearly the whole limit.
 */
export class SharedLimit {
  used = 0
  readonly #byTenant = new Map<string, number>()

  constructor(
    public max: number,
    /** The fraction, from 0 to 1, that one tenant may use of what the other tenants leave. */
    readonly share: number,
  ) {}

  get isUnused(): boolean {
    return this.#byTenant.size === 0
  }

  /** The room of the tenant that uses most, which is the first to be refused. */
  get leastRoom(): number {
    const most = [...this.#byTenant.values()].reduce((a, b) => Math.max(a, b), 0)
    return shareRoom(this.max - this.used, most, this.share)
  }

  hasRoom(tenant: string, count = 1): boolean {
    return count <= this.roomFor(tenant)
  }

  /**
   * Returns how much more this tenant may use. If the tenant is a subject, `outerRoom` is the room that its database
   * has left.
   */
  roomFor(tenant: string, outerRoom = Number.POSITIVE_INFINITY): number {
    return shareRoom(Math.min(this.max - this.used, outerRoom), this.usedBy(tenant), this.share)
  }

  /**
   * True if using `count` more would reach into the part that is reserved for light users: the last third of either the
   * whole limit or this tenant's share.
   */
  isScarce(tenant: string, count: number): boolean {
    const room = this.roomFor(tenant)
    const isScarceForAll = this.max - this.used - count < this.max * reserve.share
    return isScarceForAll || room - count < (room + this.usedBy(tenant)) * reserve.share
  }

  usedBy(tenant: string): number {
    return this.#byTenant.get(tenant) ?? 0
  }

  /** Adds `count` to a tenant's usage. A negative count releases it. */
  add(tenant: string, count: number): void {
    if (count === 0) return
    const own = (this.#byTenant.get(tenant) ?? 0) + count
    this.used += count
    if (own > 0) this.#byTenant.set(tenant, own)
    else this.#byTenant.delete(tenant)
  }
}

/** A limit on two levels: databases share the whole, and the subjects of each database share that database's part. */
export class Quota {
  readonly byDatabase: SharedLimit
  /** The usage of each token subject, by database. The same subject name in two databases means two different users. */
  readonly #bySubject = new Map<string, SharedLimit>()
  readonly #subjectShare: number

  constructor(max: number, { databaseShare, subjectShare }: Pick<CoreOptions, 'databaseShare' | 'subjectShare'>) {
    this.byDatabase = new SharedLimit(max, databaseShare / 100)
    this.#subjectShare = subjectShare / 100
  }

  roomFor(database: string, subject: string | undefined): number {
    const room = this.byDatabase.roomFor(database)
    return subject === undefined ? room : Math.min(room, this.#subjectsOf(database).roomFor(subject, room))
  }

  /** Adds `count` to the usage of a database and of one of its subjects. A negative count releases it. */
  add(database: string, subject: string | undefined, count: number): void {
    this.byDatabase.add(database, count)
    if (subject === undefined) return
    const subjects = this.#subjectsOf(database)
    subjects.add(subject, count)
    if (subjects.isUnused) this.#bySubject.delete(database)
    else this.#bySubject.set(database, subjects)
  }

  #subjectsOf(database: string): SharedLimit {
    return this.#bySubject.get(database) ?? new SharedLimit(Number.POSITIVE_INFINITY, this.#subjectShare)
  }
}

/**
 * Tracks the memory that a node holds for clients, and decides whether there is room for more. On JetStream, all
 * databases share one instance.
 */
export class Usage {
  readonly channels: SharedLimit
  readonly subscriptions: SharedLimit
  readonly budgets: { readonly keys: ClaimBudget; readonly producers: ClaimBudget }
  /** The heap memory of channels and subscribers, in bytes. At its limit, new ones are refused. */
  readonly memory: SharedLimit
  readonly eviction: Eviction
  readonly #subscribers: SharedLimit
  /** The fraction, from 0 to 1, of a database's subscriber quota that one user may take. */
  readonly #payerShare: number
  readonly #accounts = new Map<string, PayerAccount>()

  constructor(options: CoreOptions) {
    const memoryBytes = options.memoryBytes || Number.POSITIVE_INFINITY
    const createBudget = (kind: keyof typeof claimShares): ClaimBudget =>
      new ClaimBudget(kind, Math.min(options.keysMax, Math.floor((memoryBytes * claimShares[kind]) / costs.key)))
    this.budgets = { keys: createBudget('keys'), producers: createBudget('producers') }
    this.#subscribers = new SharedLimit(options.subscribersMax, options.databaseShare / 100)
    this.subscriptions = new SharedLimit(options.subscriptionsMax, options.databaseShare / 100)
    this.#payerShare = options.subjectShare / 100
    this.memory = new SharedLimit(memoryBytes * (1 - messageShare), options.databaseShare / 100)
    this.channels = new SharedLimit(options.channelsMax, options.databaseShare / 100)
    this.eviction = new Eviction(options, memoryBytes * messageShare, [
      { limit: this.memory, unitBytes: 1, free: keptFree.memory },
      { limit: this.channels, unitBytes: costs.channel, free: keptFree.channels },
    ])
  }

  /** An estimate of how many more subscribers of any database fit into the limits, for load balancing. */
  get room(): number {
    const { memory } = this
    const bytes = Number.isFinite(memory.max) ? memory.leastRoom - memory.max * roomMargin : memory.max
    return Math.min(this.#subscribers.leastRoom, Math.floor(bytes / (costs.subscriber + costs.channel)))
  }

  /**
   * Checks whether the node may allocate `bytes` more memory and `newChannels` more channels for the account `payer`.
   * Returns a refusal, or undefined if there is room.
   */
  checkMemory(database: string, payer: string | undefined, bytes: number, newChannels = 0): Refusal | undefined {
    const { memory, channels } = this
    const own = payer === undefined ? 0 : bytes + (this.#accounts.get(payer)?.bytes ?? 0)
    if (own > Math.min(memory.max * reserve.smallShare, reserve.smallBytesMax) && memory.isScarce(database, bytes))
      return overBudget('memory is scarce, and this subject holds much of it: use fewer channels, or wait')
    const fewChannels = Math.max(channels.max * reserve.smallShare, reserve.smallChannelsMin)
    if (newChannels > 0 && own > fewChannels * costs.channel && channels.isScarce(database, newChannels))
      return overBudget('channels are scarce, and this subject holds many of them: use fewer channels, or wait')
    return memory.hasRoom(database, bytes) ? undefined : overQuota('memory', '')
  }

  /**
   * Returns a refusal if a limit forbids this subscriber to wait on this many channels, or undefined if it may wait.
   */
  checkSubscriber({ payer }: Subscriber, database: string, channels: number): Refusal | undefined {
    const { subscribers = 0, subscriptions = 0 } = (payer !== undefined && this.#accounts.get(payer)) || {}
    const share = payer === undefined ? 1 : this.#payerShare
    const reason = 'too many polls and streams wait'
    if (shareRoom(this.#subscribers.roomFor(database), subscribers, share) < 1) return overQuota('subscribers', reason)
    if (shareRoom(this.subscriptions.roomFor(database), subscriptions, share) < channels)
      return overQuota('subscriptions', reason)
    if (payer !== undefined && subscriptions + channels > subscriptionsPerPayer)
      return overBudget(`a subject follows at most ${subscriptionsPerPayer} channels at a node: give each user a sub`)
    return this.checkMemory(database, payer, costs.subscriber + channels * costs.subscription)
  }

  /** Updates all counts for a subscriber: `count` is 1 when it starts to wait, and -1 when it stops. */
  countSubscriber(subscription: Counted, count: 1 | -1): void {
    const { channels, payer } = subscription
    const database = channels[0]?.database ?? ''
    const bytes = bytesOf(subscription) + channels.length * costs.subscription
    this.#subscribers.add(database, count)
    this.subscriptions.add(database, count * channels.length)
    this.memory.add(database, count * bytes)
    // Also charge the payer for the subscriber's channels, because they may exist only for this subscriber.
    this.charge(payer, count * (bytes + channels.length * costs.channel), count, count * channels.length)
  }

  /** Adds memory, subscribers and subscriptions to a payer's account. Negative amounts release them. */
  charge(payer: string | undefined, bytes: number, subscribers = 0, subscriptions = 0): void {
    if (payer === undefined) return
    const account = this.#accounts.get(payer) ?? { bytes: 0, subscribers: 0, subscriptions: 0 }
    account.subscribers += subscribers
    account.subscriptions += subscriptions
    account.bytes += bytes
    if (account.bytes > 0) this.#accounts.set(payer, account)
    else this.#accounts.delete(payer)
  }

  /**
   * Returns the set of presence leases and patterns that count against this user's limit. The caller adds to and
   * removes from it.
   */
  standingOf(payer: string | undefined): Set<ChannelRef> | undefined {
    const account = payer === undefined ? undefined : this.#accounts.get(payer)
    if (account) account.standing ??= new Set()
    return account?.standing
  }
}

/**
 * Returns the heap memory of a subscriber, excluding its channel subscriptions. If the subscriber's cursor is ahead of
 * this node's log, the cursor has to be kept in memory, and its size is included.
 */
const bytesOf = ({ subscriber, ahead }: Counted): number =>
  costs.subscriber + (subscriber.headBytes ?? 0) + (ahead ? ahead.origins.length * costs.origin : 0)

/**
 * Returns how much more a tenant may take, if it already holds `own` and is entitled to the fraction `share` of `own +
 * free`.
 */
const shareRoom = (free: number, own: number, share: number): number => Math.ceil((own + free) * share) - own
