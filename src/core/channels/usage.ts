import type { Limit } from '../errors.js'
import type { Cursor } from '../log/cursor.js'
import type { ChannelRef } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Subscriber } from '../protocol.js'
import { ClaimBudget } from './claim-budget.js'

/**
 * Heap that each of these takes, in bytes, as `bench/compare/memory.ts` measures it. The texts of names and keys are
 * added. A subscriber includes its connection. `channel` has a margin for floors. `message` and `attributes` are estimates:
 * in a cluster, a message may need a position of its own. `nameCharacter` is for messages on several channels.
 */
export const costs = {
  channel: 900,
  message: 200,
  attributes: 100,
  nameCharacter: 5,
  key: 300,
  subscriber: 3000,
  subscription: 45,
  origin: 110,
} as const

/**
 * The part of `memoryBytes` for kept messages. Beyond it, the oldest are evicted. It is fixed, so messages never take
 * the room of subscribers, and subscribers never push out messages.
 */
const messageShare = 0.25

/** Keys and producers have budgets of these sizes beside `memoryBytes`. Half of their memory lies outside the heap. */
const claimShares = { keys: 0.25, producers: 0.1 }

/** What is counted of a subscription. */
interface Counted {
  readonly subscriber: Subscriber
  readonly channels: readonly ChannelRef[]
  readonly ahead: Cursor | undefined
}

/** Heap of a subscriber without its subscriptions. Its cursor counts if it names other origins than this node knows. */
const bytesOf = ({ subscriber, ahead }: Counted): number =>
  costs.subscriber + (subscriber.headBytes ?? 0) + (ahead ? ahead.origins.length * costs.origin : 0)

/**
 * A limit that several tenants share. Each may use a part of what the others leave. So there is always some room for
 * the next tenant, and a tenant alone has nearly all of the limit.
 */
export class SharedLimit {
  used = 0
  readonly #byTenant = new Map<string, number>()

  constructor(
    public max: number,
    /** From 0 to 1. */
    readonly share: number,
  ) {}

  get isUnused(): boolean {
    return this.#byTenant.size === 0
  }

  hasRoom(tenant: string, count = 1): boolean {
    return count <= this.roomFor(tenant)
  }

  /** Returns how much more this tenant may use. `outerRoom`: the same for the database in which a subject asks. */
  roomFor(tenant: string, outerRoom = Number.POSITIVE_INFINITY): number {
    const own = this.#byTenant.get(tenant) ?? 0
    const left = own + Math.min(this.max - this.used, outerRoom)
    return Math.ceil(left * this.share) - own
  }

  usedBy(tenant: string): number {
    return this.#byTenant.get(tenant) ?? 0
  }

  /** `count` is negative for what is given back. */
  add(tenant: string, count: number): void {
    if (count === 0) return
    const own = (this.#byTenant.get(tenant) ?? 0) + count
    this.used += count
    if (own > 0) this.#byTenant.set(tenant, own)
    else this.#byTenant.delete(tenant)
  }
}

/** A limit that databases share. The subjects of a database share its part in the same way. */
export class Quota {
  readonly byDatabase: SharedLimit
  /** By database, because equal subjects in different databases are different users. */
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

  /** `count` is negative for what is given back. `subjectCount` is for things that the database counts elsewhere. */
  add(database: string, subject: string | undefined, count: number, subjectCount = count): void {
    this.byDatabase.add(database, count)
    if (subject === undefined) return
    const subjects = this.#subjectsOf(database)
    subjects.add(subject, subjectCount)
    if (subjects.isUnused) this.#bySubject.delete(database)
    else this.#bySubject.set(database, subjects)
  }

  #subjectsOf(database: string): SharedLimit {
    return this.#bySubject.get(database) ?? new SharedLimit(Number.POSITIVE_INFINITY, this.#subjectShare)
  }
}

/** What a node keeps, and whether there is room for more. On JetStream, all databases share one. */
export class Usage {
  readonly channels: SharedLimit
  readonly subscriptions: SharedLimit
  readonly budgets: { readonly keys: ClaimBudget; readonly producers: ClaimBudget }
  /** Heap of channels and subscribers, in bytes. Beyond this limit nothing is added. */
  readonly memory: SharedLimit
  /** Heap of kept messages, in bytes, and its limit. */
  messageHeap = 0
  readonly messageHeapMax: number
  readonly #subscribers: Quota
  readonly #subscriptions: Quota
  readonly #memory: Quota

  constructor(options: CoreOptions) {
    const memoryBytes = options.memoryBytes || Number.POSITIVE_INFINITY
    this.messageHeapMax = memoryBytes * messageShare
    const createBudget = (kind: keyof typeof claimShares): ClaimBudget =>
      new ClaimBudget(kind, Math.min(options.keysMax, Math.floor((memoryBytes * claimShares[kind]) / costs.key)))
    this.budgets = { keys: createBudget('keys'), producers: createBudget('producers') }
    this.#subscribers = new Quota(options.subscribersMax, options)
    this.#subscriptions = new Quota(options.subscriptionsMax, options)
    this.#memory = new Quota(memoryBytes * (1 - messageShare), options)
    this.channels = new SharedLimit(options.channelsMax, options.databaseShare / 100)
    this.subscriptions = this.#subscriptions.byDatabase
    this.memory = this.#memory.byDatabase
  }

  /** Returns the limit that a subscriber would exceed with this many more channels. */
  limitFor({ identity, subscription }: Subscriber, database: string, channels: number): Limit | undefined {
    const subject = identity?.subject
    if (this.#memory.roomFor(database, subject) < 1) return 'memory'
    if (subscription === undefined && this.#subscribers.roomFor(database, subject) < 1) return 'subscribers'
    return this.#subscriptions.roomFor(database, subject) < channels ? 'subscriptions' : undefined
  }

  /** `count` is 1 for a subscriber that begins to wait, and -1 for one that ends. */
  countSubscriber(subscription: Counted, count: 1 | -1): void {
    const { subscriber, channels } = subscription
    const bytes = count * bytesOf(subscription)
    this.countSubscriptions(subscriber, channels[0]?.database ?? '', count * channels.length, count, bytes)
  }

  countSubscriptions({ identity }: Subscriber, database: string, count: number, subscribers = 0, bytes = 0): void {
    const subject = identity?.subject
    const heap = bytes + count * costs.subscription
    this.#subscribers.add(database, subject, subscribers)
    this.#subscriptions.add(database, subject, count)
    // The channels of a subject may exist only because it waits for them.
    this.#memory.add(database, subject, heap, heap + count * costs.channel)
  }
}
