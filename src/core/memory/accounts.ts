// Tracks which retention rule and publisher each retained message and channel of a store belongs to. When memory is
// low, eviction picks the `--channel-retention` rule whose channels use the most memory, and then the publisher that
// uses the most in those channels. `Channels` reports every change to this module, and performs the evictions itself.

import { type Channel, retentionOf, SharedChannels } from '../channels/channel.js'
import type { Retention } from '../channels/retention-rules.js'
import { recordOverhead } from '../log/block.js'
import { earliestOf } from '../log/lamport-order.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { Entry } from '../log/record-store.js'
import type { Evictable, Retained } from './eviction.js'
import { Share } from './share.js'
import { costs, type Usage } from './usage.js'

/**
 * The newest messages of a store, up to this fraction of all retained messages, are not yet charged to their
 * publishers, like the admission window of W-TinyLFU (Einziger et al., 2017). Otherwise, one large message at a full
 * node could make its publisher the heaviest one, and be evicted before any subscriber has received it.
 */
export const recentShare = 1 / 8

/**
 * At most this fraction of a publisher's retained bytes is evicted in one go. Then the heaviest publisher is determined
 * again.
 */
export const runShare = 1 / 64

/**
 * A list of retained messages in the cluster-wide message order. The messages accepted by each node form a circular
 * linked list, whose links are stored in the records themselves. Adding or removing any message thus takes constant
 * time and allocates no heap memory.
 */
class MessageList {
  /** The oldest message in this list from each origin. */
  #heads: Entry[] = []

  get oldest(): Entry | undefined {
    return earliestOf(this.#heads)
  }

  get isEmpty(): boolean {
    return this.#heads.length === 0
  }

  /** Appends a message to the circular list of its origin. The newest message is the one before the head. */
  push(entry: Entry): void {
    const head = this.#heads.find(({ origin }) => origin === entry.origin)
    if (head) head.older.linkTo(entry)
    else this.#heads = this.#heads.concat(entry)
    entry.linkTo(head ?? entry)
  }

  /** Unlinks a message from its origin's circular list. If it was the head, the next message becomes the head. */
  remove(entry: Entry): void {
    const { older, newer } = entry
    const index = this.#heads.findIndex((head) => head.is(entry))
    older.linkTo(newer)
    if (newer.is(entry)) this.#heads.splice(index, 1)
    else if (index >= 0) this.#heads[index] = newer
  }
}

/** One tenant's memory usage for retained messages, in total and for each retention rule. */
interface TenantAccounts extends Retained {
  readonly name: string
  readonly rules: Map<Retention, RuleAccounts>
}

/** The memory usage of one tenant's channels that follow the same retention rule, and their publishers' accounts. */
interface RuleAccounts extends Retained {
  readonly retention: Retention
  readonly publishers: Map<string, Account>
}

const createShares = (whole: Retained, owner?: Evictable): Retained => ({
  bytes: new Share(whole.bytes, owner),
  heap: new Share(whole.heap, owner),
  channels: new Share(whole.channels, owner),
})

/**
 * The retained messages and channels of one publisher, within one tenant and retention rule. A channel belongs to the
 * publisher of its latest message.
 */
class Account implements Evictable {
  readonly shares: Retained
  readonly messages = new MessageList()
  /** The publisher's channels that have no messages left, in the order in which they became empty. */
  dead: { readonly channels: Set<Channel>; readonly share: Share<Evictable> } | undefined

  constructor(
    readonly accounts: Accounts,
    readonly tenant: TenantAccounts,
    readonly rule: RuleAccounts,
    readonly publisher: string,
  ) {
    this.shares = createShares(rule, this)
  }

  /**
   * Evicts this publisher's oldest message, and up to `maxBytes` bytes of its batch. Returns false if nothing is left.
   */
  evictOldest(maxBytes = 0): boolean {
    const { oldest } = this.messages
    // Only messages that are charged to a publisher's account can be evicted, and the newest messages are normally not
    // charged yet. Charge them now, because a publisher with many channels may have no older messages.
    if (!oldest) return this.accounts.chargeOldestRecent() > 0 || this.#evictUnderOtherRule()
    this.accounts.store.evict(oldest, Math.min(maxBytes, this.shares.bytes.amount * runShare))
    return true
  }

  /**
   * A message with several channels is charged under the rule with the longest age. So the messages that keep this
   * account's channels in use can be in the publisher's account under another rule.
   */
  #evictUnderOtherRule(): boolean {
    for (const { retention, publishers } of this.tenant.rules.values()) {
      const other = publishers.get(this.publisher)
      const mayHoldThem = other && !other.messages.isEmpty && retention.ageMs >= this.rule.retention.ageMs
      if (mayHoldThem) return other.evictOldest()
    }
    return false
  }

  /**
   * Removes this publisher's empty channels, oldest first, while `isNeeded` returns true. Returns false if it has none.
   */
  dropDead(isNeeded: () => boolean): boolean {
    if (!this.dead?.channels.size) return false
    for (const channel of this.dead.channels) {
      this.accounts.store.drop(channel)
      if (!isNeeded()) break
    }
    return true
  }
}

/** Tracks the memory usage of each publisher in one message store. */
export class Accounts {
  readonly #tenants = new Map<string, TenantAccounts>()
  readonly #recent = { bytes: 0, heap: 0 }
  /**
   * True while this store is listed in `Eviction.uncharged`, because it may have messages that are not yet charged to
   * their publishers.
   */
  #isListed = false
  /** The total size of all retained messages (`bytes`), and the heap memory that they use (`#heap`). */
  bytes = 0
  #heap = 0

  constructor(
    private readonly usage: Usage,
    private readonly orderedLog: LamportOrderedLog,
    /**
     * Callbacks that free memory. `evict` evicts a message, together with up to `maxBytes` bytes of the following
     * messages in its batch. `drop` removes a channel that has no messages.
     */
    readonly store: { evict(entry: Entry, maxBytes: number): void; drop(channel: Channel): void },
  ) {}

  /**
   * Updates the memory accounting for messages: `count` is 1 when they are retained, and -1 when they are evicted.
   * Pinned messages (those never evicted to free memory) are skipped, because their memory is charged to their
   * channels.
   */
  countMessages(entries: readonly Entry[], count: 1 | -1): void {
    const charged: Entry[] = []
    for (const entry of entries) {
      if (entry.isPinned) continue
      const heap = count * heapOf(entry)
      this.#addTotal(count * entry.size, heap)
      // A new message starts among the recent messages, which are not charged to a publisher yet.
      if (count > 0 || entry.isRecent) this.#countRecent(entry, count, heap)
      else charged.push(entry)
    }
    this.#charge(charged, -1)
    if (!this.#isListed) this.usage.eviction.uncharged.push(this)
    this.#isListed = true
  }

  /**
   * Charges the oldest uncharged messages to their publisher, about `maxCount` at most, unless only the store's newest
   * messages (`recentShare`) are left. Returns the number of messages charged. If that is 0, the caller must remove
   * this store from `Eviction.uncharged`.
   */
  chargeNext(maxCount: number): number {
    const { bytes, heap } = this.#recent
    const excess = Math.max(bytes - this.bytes * recentShare, heap - this.#heap * recentShare)
    const count = excess > 0 ? this.chargeOldestRecent(Math.min(excess, maxCount * recordOverhead)) : 0
    this.#isListed = count > 0
    return count
  }

  /** Adds message bytes and heap bytes to the totals of this store and of the node. Negative amounts release them. */
  #addTotal(bytes: number, heap: number): void {
    this.bytes += bytes
    this.#heap += heap
    this.usage.eviction.total.bytes += bytes
    this.usage.eviction.total.heap += heap
  }

  #countRecent(entry: Entry, count: 1 | -1, heap: number): void {
    entry.isRecent = count > 0
    this.#recent.bytes += count * entry.size
    this.#recent.heap += heap
  }

  /**
   * Charges the oldest message that is not yet in a publisher's memory account to its publisher, together with up to
   * `maxBytes` bytes of the following messages in its batch. Only charged messages can be evicted to free memory.
   * Returns the number of messages charged.
   */
  chargeOldestRecent(maxBytes = 0): number {
    const oldest = earliestOf(this.orderedLog.origins.map((origin) => origin.oldestRecent()))
    const run = oldest?.runWhile(maxBytes, ({ isRecent }) => isRecent) ?? []
    for (const entry of run) this.#countRecent(entry, -1, -heapOf(entry))
    this.#charge(run, 1)
    return run.length
  }

  /**
   * Adds messages to their publishers' accounts, or removes them. Consecutive messages of one publisher are handled in
   * a single update.
   */
  #charge(entries: readonly Entry[], count: 1 | -1): void {
    let i = 0
    while (i < entries.length) {
      const { tenant, publisher } = entries[i] as Entry
      const retention = retentionOf(entries[i] as Entry)
      const isAlike = (entry: Entry): boolean =>
        entry.publisher === publisher && entry.tenant === tenant && retentionOf(entry) === retention
      const account = this.#findOrAddAccount({ tenant, retention }, publisher)
      const { messages, shares } = account
      const wasEmpty = messages.isEmpty

      let bytes = 0
      let heap = 0
      for (; i < entries.length; i++) {
        const entry = entries[i] as Entry
        if (!isAlike(entry)) break
        if (count > 0) messages.push(entry)
        else messages.remove(entry)
        bytes += entry.size
        heap += heapOf(entry)
      }

      // The account's own heap memory is added with its first message, and released with its last message.
      if (wasEmpty || messages.isEmpty) this.#addTotal(0, count * costs.account)
      shares.bytes.add(count * bytes)
      shares.heap.add(count * heap)
      this.#closeIfEmpty(account)
    }
  }

  /**
   * Charges a channel's memory to a publisher, or to nobody if `publisher` is undefined. Must be called whenever the
   * channel's latest message changes.
   */
  assign(channel: Channel, publisher: string | undefined): void {
    if (channel.publisher === publisher && channel.ring.length > 1) return
    const previous = channel.publisher === undefined ? undefined : this.#findOrAddAccount(channel, channel.publisher)
    const next = publisher === undefined ? undefined : this.#findOrAddAccount(channel, publisher)
    channel.publisher = next?.publisher

    // A channel without messages is also listed in `dead`, from which channels are removed first.
    if (previous?.dead?.channels.delete(channel)) previous.dead.share.add(-costs.channel)
    if (next && channel.ring.length === 0) {
      next.dead ??= { channels: new Set(), share: new Share<Evictable>(this.usage.eviction.dead, next) }
      next.dead.channels.add(channel)
      next.dead.share.add(costs.channel)
    }

    if (next) this.#countChannel(next, channel, 1)
    if (previous) this.#countChannel(previous, channel, -1)
  }

  /** Adds a channel's memory to a publisher's account if `count` is 1, or subtracts it if `count` is -1. */
  #countChannel(account: Account, { tenant, name, floorBytes }: Channel, count: 1 | -1): void {
    const { channels } = account.shares
    const isFirst = channels.amount === 0
    channels.add(count * (costs.channel + name.length + floorBytes))
    // An account exists as long as it has channels, even without messages. So the account's own overhead is charged
    // with its first channel, and released with its last channel.
    const wasLast = channels.amount === costs.account
    if (isFirst || wasLast) {
      channels.add(count * costs.account)
      this.usage.memory.add(tenant, count * costs.account)
    }
    this.#closeIfEmpty(account)
  }

  /**
   * Returns a publisher's account within a tenant and retention rule, and creates whichever of the three is missing.
   */
  #findOrAddAccount({ tenant: name, retention }: Pick<Channel, 'tenant' | 'retention'>, publisher: string): Account {
    let tenant = this.#tenants.get(name)
    let rule = tenant?.rules.get(retention)
    const existing = rule?.publishers.get(publisher)
    if (existing) return existing

    tenant ??= { name, rules: new Map(), ...createShares(this.usage.eviction) }
    rule ??= { retention, publishers: new Map(), ...createShares(tenant) }
    const account = new Account(this, tenant, rule, publisher)
    this.#tenants.set(name, tenant)
    tenant.rules.set(retention, rule)
    rule.publishers.set(publisher, account)
    return account
  }

  /** Deletes an account that has neither messages nor channels, and its rule and tenant if they are then empty too. */
  #closeIfEmpty({ messages, shares, tenant, rule, publisher }: Account): void {
    if (!messages.isEmpty || shares.channels.amount > 0) return
    rule.publishers.delete(publisher)
    if (rule.publishers.size === 0) tenant.rules.delete(rule.retention)
    if (tenant.rules.size === 0) this.#tenants.delete(tenant.name)
  }

  /** Subtracts all of this store's messages from the node's memory accounting, because the store is being discarded. */
  close(): void {
    const { uncharged } = this.usage.eviction
    if (this.#isListed) uncharged.splice(uncharged.indexOf(this), 1)
    this.#isListed = false
    this.#addTotal(-this.bytes, -this.#heap)
    for (const { bytes, heap } of this.#tenants.values()) {
      if (bytes.amount > 0) bytes.add(-bytes.amount)
      if (heap.amount > 0) heap.add(-heap.amount)
    }
  }
}

/** Returns an estimate of the heap memory that a retained message uses, in bytes. */
const heapOf = ({ attributes, channelRef }: Entry): number => {
  const nameBytes = channelRef instanceof SharedChannels ? costs.nameCharacter * channelRef.name.length : 0
  const attributeBytes = attributes === undefined ? 0 : costs.attributes + attributes.length
  return costs.message + nameBytes + attributeBytes
}
