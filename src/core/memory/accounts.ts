// Tracks which retention rule and publisher each retained message and channel of a store belongs to. When memory is
// low, eviction picks the `--channel-retention` rule whose channels use the most memory, and then the publisher that
// uses the most in those channels. `Channels` reports every change to this module, and performs the evictions itself.

import { isBackend } from '../../shared/publishers.js'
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
  emptyChannels: { readonly channels: Set<Channel>; readonly share: Share<Evictable> } | undefined

  constructor(
    readonly accounts: Accounts,
    readonly tenant: TenantAccounts,
    readonly rule: RuleAccounts,
    readonly publisher: string,
  ) {
    this.shares = createShares(rule, this)
  }

  /**
   * Without this, each rule that a user may publish to would give it as much memory as all users of another rule have
   * together. Only the heaviest user of each rule is examined.
   */
  preferHeavierUser(resource: keyof Retained): Evictable {
    if (this.tenant.rules.size === 1) return this
    const rules = [...this.tenant.rules.values()]
    const amountOf = ({ shares }: Evictable): number => shares[resource].amount

    let heaviest = { account: this as Evictable, total: amountOf(this) }
    for (const rule of rules) {
      const user = rule[resource].findLargestChild(({ publisher }) => !isBackend(publisher))
      if (!user) continue
      const accounts = rules.flatMap(({ publishers }) => publishers.get(user.publisher) ?? [])
      const total = accounts.reduce((sum, account) => sum + amountOf(account), 0)
      if (total <= heaviest.total) continue
      const account = accounts.reduce((largest, each) => (amountOf(each) > amountOf(largest) ? each : largest))
      heaviest = { account, total }
    }
    return heaviest.account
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
  dropEmptyChannels(isNeeded: () => boolean): boolean {
    if (!this.emptyChannels?.channels.size) return false
    for (const channel of this.emptyChannels.channels) {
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
   * Counts newly retained messages. They start among the recent messages, which are not charged to a publisher yet.
   * Pinned messages (those never evicted to free memory) are skipped, because their memory is charged to their
   * channels.
   */
  chargeMessages(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (entry.isPinned) continue
      const heap = heapOf(entry)
      this.#addTotal(entry.size, heap)
      this.#enterRecent(entry, heap)
    }
    this.#listAsUncharged()
  }

  /** Undoes `chargeMessages` for evicted messages, and removes them from their publishers' accounts. */
  releaseMessages(entries: readonly Entry[]): void {
    const charged: Entry[] = []
    for (const entry of entries) {
      if (entry.isPinned) continue
      const heap = heapOf(entry)
      this.#addTotal(-entry.size, -heap)
      if (entry.isRecent) this.#leaveRecent(entry, heap)
      else charged.push(entry)
    }
    this.#forEachAccount(charged, this.#releaseFrom)
    this.#listAsUncharged()
  }

  #listAsUncharged(): void {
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

  #enterRecent(entry: Entry, heap: number): void {
    entry.isRecent = true
    this.#recent.bytes += entry.size
    this.#recent.heap += heap
  }

  #leaveRecent(entry: Entry, heap: number): void {
    entry.isRecent = false
    this.#recent.bytes -= entry.size
    this.#recent.heap -= heap
  }

  /**
   * Charges the oldest message that is not yet in a publisher's memory account to its publisher, together with up to
   * `maxBytes` bytes of the following messages in its batch. Only charged messages can be evicted to free memory.
   * Returns the number of messages charged.
   */
  chargeOldestRecent(maxBytes = 0): number {
    const oldest = earliestOf(this.orderedLog.origins.map((origin) => origin.oldestRecent()))
    const run = oldest?.runWhile(maxBytes, ({ isRecent }) => isRecent) ?? []
    for (const entry of run) this.#leaveRecent(entry, heapOf(entry))
    this.#forEachAccount(run, this.#chargeTo)
    return run.length
  }

  /** Calls `update` once for each group of consecutive messages that belong to the same account. */
  #forEachAccount(entries: readonly Entry[], update: (account: Account, messages: readonly Entry[]) => void): void {
    let start = 0
    while (start < entries.length) {
      const { tenant, publisher } = entries[start] as Entry
      const retention = retentionOf(entries[start] as Entry)
      const isAlike = (entry: Entry | undefined): boolean =>
        entry?.publisher === publisher && entry.tenant === tenant && retentionOf(entry) === retention
      let end = start + 1
      while (isAlike(entries[end])) end++
      update(this.#getOrCreateAccount({ tenant, retention }, publisher), entries.slice(start, end))
      start = end
    }
  }

  /** Adds messages to an account. The account's own heap memory is added with its first message. */
  readonly #chargeTo = ({ messages, shares }: Account, entries: readonly Entry[]): void => {
    if (messages.isEmpty) this.#addTotal(0, costs.account)
    for (const entry of entries) messages.push(entry)
    shares.bytes.add(sumOf(entries, sizeOf))
    shares.heap.add(sumOf(entries, heapOf))
  }

  /** Removes messages from an account. The account's own heap memory is released with its last message. */
  readonly #releaseFrom = (account: Account, entries: readonly Entry[]): void => {
    const { messages, shares } = account
    for (const entry of entries) messages.remove(entry)
    if (messages.isEmpty) this.#addTotal(0, -costs.account)
    shares.bytes.add(-sumOf(entries, sizeOf))
    shares.heap.add(-sumOf(entries, heapOf))
    this.#deleteIfEmpty(account)
  }

  /**
   * Charges a channel's memory to a publisher, or to nobody if `publisher` is undefined. Must be called whenever the
   * channel's latest message changes.
   */
  assign(channel: Channel, publisher: string | undefined): void {
    if (channel.publisher === publisher && channel.ring.length > 1) return
    const previous = channel.publisher === undefined ? undefined : this.#getOrCreateAccount(channel, channel.publisher)
    const next = publisher === undefined ? undefined : this.#getOrCreateAccount(channel, publisher)
    channel.publisher = next?.publisher

    // A channel without messages is also listed in `emptyChannels`, from which channels are removed first.
    if (previous?.emptyChannels?.channels.delete(channel)) previous.emptyChannels.share.add(-costs.channel)
    if (next && channel.ring.length === 0) {
      next.emptyChannels ??= {
        channels: new Set(),
        share: new Share<Evictable>(this.usage.eviction.emptyChannels, next),
      }
      next.emptyChannels.channels.add(channel)
      next.emptyChannels.share.add(costs.channel)
    }

    if (next) this.#chargeChannel(next, channel)
    if (previous) this.#releaseChannel(previous, channel)
  }

  /**
   * Adds a channel's memory to a publisher's account. An account exists as long as it has channels, even without
   * messages. So the account's own overhead is charged with its first channel.
   */
  #chargeChannel({ shares }: Account, channel: Channel): void {
    const isFirst = shares.channels.amount === 0
    shares.channels.add(bytesOfChannel(channel))
    if (!isFirst) return
    shares.channels.add(costs.account)
    this.usage.memory.add(channel.tenant, costs.account)
  }

  /** Undoes `#chargeChannel`. The account's own overhead is released with its last channel. */
  #releaseChannel(account: Account, channel: Channel): void {
    const { channels } = account.shares
    channels.add(-bytesOfChannel(channel))
    const wasLast = channels.amount === costs.account
    if (wasLast) {
      channels.add(-costs.account)
      this.usage.memory.add(channel.tenant, -costs.account)
    }
    this.#deleteIfEmpty(account)
  }

  /**
   * Returns a publisher's account within a tenant and retention rule, and creates whichever of the three is missing.
   */
  #getOrCreateAccount({ tenant: name, retention }: Pick<Channel, 'tenant' | 'retention'>, publisher: string): Account {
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
  #deleteIfEmpty({ messages, shares, tenant, rule, publisher }: Account): void {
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

const bytesOfChannel = ({ name, floorBytes }: Channel): number => costs.channel + name.length + floorBytes

const sumOf = (entries: readonly Entry[], measure: (entry: Entry) => number): number =>
  entries.reduce((sum, entry) => sum + measure(entry), 0)

const sizeOf = ({ size }: Entry): number => size

/** Returns an estimate of the heap memory that a retained message uses, in bytes. */
const heapOf = ({ attributes, channelRef }: Entry): number => {
  const nameBytes = channelRef instanceof SharedChannels ? costs.nameCharacter * channelRef.name.length : 0
  const attributeBytes = attributes === undefined ? 0 : costs.attributes + attributes.length
  return costs.message + nameBytes + attributeBytes
}
