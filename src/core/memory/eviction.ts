// Decides whose messages are evicted when retained messages or their channels use too much memory. It picks the tenant
// that uses the most of the scarce resource, then the retention rule whose channels use the most in that tenant, and
// then the publisher that uses the most in those channels, unless a user of that tenant uses more. This module also
// limits the total removal work in one step, whatever the reason for a removal. On JetStream, all tenants share one
// instance.

import type { SharedLimit } from '../../shared/quota.js'
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import { Share } from './share.js'

/** The account of one publisher in one tenant. See `Accounts`. */
export interface Evictable {
  readonly tenant: { readonly name: string }
  readonly publisher: string
  readonly shares: Retained
  /**
   * Returns the largest account of the tenant's heaviest user, if that user's accounts under all retention rules
   * together use more than this one. Otherwise returns this account.
   */
  preferHeavierUser(resource: keyof Retained): Evictable
  /**
   * Evicts the publisher's oldest message, and up to `maxBytes` bytes of the messages that follow it in the same batch.
   * A call may only prepare that eviction. Returns false if there is nothing to evict.
   */
  evictOldest(maxBytes?: number): boolean
  /**
   * Removes the publisher's empty channels, oldest first, while `isNeeded` returns true. Returns false if the publisher
   * has no empty channels.
   */
  dropEmptyChannels(isNeeded: () => boolean): boolean
}

/**
 * The three resources that retained messages use, in bytes: the total message size, the heap memory of the messages,
 * and the heap memory of their channels.
 */
export type Retained = Readonly<Record<'bytes' | 'heap' | 'channels', Share<Evictable>>>

/**
 * A limit on channels that counts both kinds together: channels that retain messages, and channels that exist only
 * because they have subscribers.
 */
interface ChannelLimit {
  readonly limit: SharedLimit
  /** The number of bytes of channel memory that count as one unit of this limit, for converting between the two. */
  readonly unitBytes: number
  /**
   * Channels are evicted when less than this fraction of the limit is free. Eviction thus starts before any request has
   * to be refused.
   */
  readonly free: number
}

/**
 * When a limit on channels is nearly reached, the channels created by publishers are evicted only while they use more
 * than this fraction of the limit. Below that, the shortage is due to subscribers' channels. Channels without messages
 * (`empty`) have a much lower threshold, because removing them loses no messages.
 */
export const channelShares = { withMessages: 0.5, empty: 0.05 }

/**
 * An extra eviction rule for a nearly full limit on channels: when only the fraction `free` of the limit is left, any
 * publisher that alone uses more than the fraction `own` has its channels evicted. The publisher may have created those
 * channels through a less loaded node, which had no reason to refuse them.
 */
const lastResort = { free: 0.1, own: 0.25 }

/**
 * A publisher's new channels are not refused while eviction will make space for them. Eviction has fallen behind if
 * less than the fraction `free` of a limit is left, or if publishers' channels use more than the fraction `all`.
 */
const churnLimits = { free: 0.05, all: 0.6 }

/**
 * Per-publisher accounting of retained messages is on only while the messages use more than these fractions of their
 * memory limits. Leaving it off saves a fifth of the core's work on a node with spare capacity. The thresholds are low
 * enough for the accounting to catch up before a limit is reached. The heap threshold is the lower one, so that the
 * accounts fit into memory even if each message has a different publisher.
 */
const chargedFrom = { bytes: 0.75, heap: 0.05 }
/**
 * The work of attributing one message to its publisher's memory account. One unit of work is the removal of one message
 * from one channel (see `Eviction.work`).
 */
const chargeWork = 0.25

/**
 * If the memory of channels grows by this factor while a channel limit is nearly reached, eviction starts without
 * waiting for the next sweep.
 */
const urgentGrowth = 1.02

/**
 * While messages are being evicted to free memory, the node logs the evictions at most once in this many milliseconds.
 */
const reportMs = 60_000

/** The excess that a lowered limit may cause at one time, as a fraction of `maxUnacknowledgedBytes`. */
const shrinkShare = 0.5

/** If retained and staged messages do not fit together, each may use this fraction of their common limit. */
const stagingShare = 0.5

export class Eviction implements Retained {
  readonly bytes = new Share<Evictable>()
  readonly heap = new Share<Evictable>()
  readonly channels = new Share<Evictable>()
  /** The heap memory of the channels that have no messages left. It is included in the total, `channels`. */
  readonly emptyChannels = new Share<Evictable>()
  /**
   * The stores that may have messages which are not yet charged to their publishers. Those messages must be charged
   * before the heaviest publisher can be determined.
   */
  readonly uncharged: { chargeNext(maxCount: number): number }[] = []
  /**
   * The total size and heap memory of all retained messages, in bytes, including recent messages that are not yet
   * charged to a publisher.
   */
  readonly total = { bytes: 0, heap: 0 }
  /** The copied messages that are about to be retained, and so share the limit. `Staging` sets it. */
  stagedBytes = 0
  /** The current retention limit, in bytes. Retained messages share it with the copies that wait in staging. */
  maxBytes: number
  /** The work that the current step has spent on removals. One unit is the removal of one message from one channel. */
  work = 0
  /**
   * True if a step ended before it had removed everything that is due for removal. The engine then requests an
   * immediate tick.
   */
  isBehind = false
  /** The account from which a message was most recently evicted. It is cleared once `report` has logged it. */
  #lastEvictedAccount: Evictable | undefined
  /**
   * The heap memory, in bytes, of the channels that are charged to publishers, as of the last check by
   * `evictChannelsToLimit`.
   */
  #checkedChannelBytes = 0
  #reportedMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly options: CoreOptions,
    private readonly maxHeap: number,
    private readonly channelLimits: readonly ChannelLimit[],
  ) {
    this.maxBytes = options.retentionBytes
  }

  /**
   * Moves the limit on retained messages towards `bytes`. One call adds little to `excess`, because a large excess
   * would make the node refuse publishes.
   */
  limitTo(bytes: number): void {
    const lowest = Math.min(
      this.maxBytes,
      this.total.bytes + this.stagedBytes - this.options.maxUnacknowledgedBytes * shrinkShare,
    )
    this.maxBytes = Math.max(bytes, lowest)
    if (this.excess > 0) this.isBehind = true
  }

  /**
   * The number of bytes by which retained messages currently exceed their limits, because eviction has not caught up
   * yet.
   */
  get excess(): number {
    const { bytes, heap } = this.total
    return Math.max(0, bytes - this.#maxRetainedBytes, heap - this.maxHeap)
  }

  get #maxRetainedBytes(): number {
    return Math.max(this.maxBytes * stagingShare, this.maxBytes - this.stagedBytes)
  }

  /** The limit on `stagedBytes`. */
  get maxStagedBytes(): number {
    return Math.max(this.maxBytes * stagingShare, this.maxBytes - this.total.bytes)
  }

  /** True if there are more channels than a limit allows. Only those that other nodes have accepted can cause that. */
  get hasExcessChannels(): boolean {
    for (const { limit } of this.channelLimits) {
      if (limit.used > limit.max) return true
    }
    return false
  }

  /**
   * Must be called before each removal. Returns false if the step's work budget is used up, so that the removal has to
   * wait for a later step.
   */
  mayContinue(): boolean {
    if (this.work < this.options.maxStepWork) return true
    this.isBehind = true
    return false
  }

  /**
   * Evicts retained messages until they fit within the memory limits, or the step's work budget is used up. Any
   * remaining excess counts towards `maxUnacknowledgedBytes`, which applies backpressure to publishers. If the excess
   * outgrows the limit for `maxUnacknowledgedBytes` too, the work budget is ignored, because a long step is better than
   * running out of memory. That can happen while a node replicates from a node with more memory.
   */
  evictToLimit(): void {
    const { total } = this
    const maxBytes = this.#maxRetainedBytes
    const hasSpareBytes = total.bytes < maxBytes * chargedFrom.bytes
    const hasSpareHeap = total.heap < this.maxHeap * chargedFrom.heap
    if (hasSpareBytes && hasSpareHeap) return
    while (this.#chargeAll() && this.excess > 0 && this.#mayEvict()) {
      const account = this.chooseAccount(total.bytes > maxBytes ? 'bytes' : 'heap')
      if (!account?.evictOldest(this.excess)) return
      this.#lastEvictedAccount = account
    }
  }

  /** Returns the account that is evicted from next when this resource is scarce. */
  chooseAccount(resource: keyof Retained): Evictable | undefined {
    return this[resource].largest?.preferHeavierUser(resource)
  }

  #mayEvict(): boolean {
    return this.excess > this.options.maxUnacknowledgedBytes || this.mayContinue()
  }

  /**
   * Attributes retained messages to their publishers' memory accounts, so that the heaviest publisher can be chosen for
   * eviction. The newest messages are exempt. Returns false if the work has to continue in a later engine step.
   */
  #chargeAll(): boolean {
    while (this.uncharged.length > 0) {
      if (!this.#mayEvict()) return false
      const maxCount = (this.options.maxStepWork - this.work) / chargeWork
      const count = this.uncharged.at(-1)?.chargeNext(maxCount)
      if (count) this.work += count * chargeWork
      else this.uncharged.pop()
    }
    return true
  }

  /**
   * Frees capacity for new channels. The heaviest publisher first loses its empty channels, and then its oldest
   * messages, which empties more channels. However, no message is evicted while other publishers' empty channels still
   * use significant capacity. The work budget is ignored while there are excess channels.
   */
  evictChannelsToLimit(): void {
    for (let account = this.chooseAccount('channels'); account; account = this.chooseAccount('channels')) {
      const { name } = account.tenant
      this.#checkedChannelBytes = this.channels.amount
      const isNeeded = (): boolean =>
        this.#isCrowded(name, channelShares.empty) && (this.hasExcessChannels || this.mayContinue())
      if (!isNeeded()) return

      // Remove empty channels first: the heaviest publisher's own, and then those of other publishers.
      if (account.dropEmptyChannels(isNeeded)) continue
      const hasManyEmptyChannels = this.#isCrowded(name, channelShares.empty, this.emptyChannels)
      if (hasManyEmptyChannels && this.emptyChannels.largest?.dropEmptyChannels(isNeeded)) continue

      const mustEvictMessages =
        this.#isCrowded(name, channelShares.withMessages) ||
        this.#isCrowded(name, lastResort.own, account.shares.channels, lastResort.free)
      if (!mustEvictMessages || !this.#evictOldest(account)) return
    }
  }

  /**
   * Removes a publisher's empty channels while `isNeeded` returns true. If it has none, evicts its oldest message,
   * which may empty a channel. Returns false if the publisher has nothing left to evict.
   */
  evictChannels(account: Evictable, isNeeded: () => boolean): boolean {
    return account.dropEmptyChannels(() => isNeeded() && this.mayContinue()) || this.#evictOldest(account)
  }

  #evictOldest(account: Evictable): boolean {
    if (!account.evictOldest()) return false
    this.#lastEvictedAccount = account
    this.work++
    return true
  }

  /**
   * True if eviction will free `bytes` for new channels by removing this publisher's own oldest channels, before anyone
   * else runs out of capacity.
   */
  willFreeSpace(tenant: string, publisher: string | undefined, bytes: number): boolean {
    const largest = this.chooseAccount('channels')
    const isHeaviest = largest?.tenant.name === tenant && largest.publisher === publisher
    if (!isHeaviest) return false
    const willBeEvicted = this.#isCrowded(tenant, lastResort.own, largest.shares.channels)
    if (!willBeEvicted) return false

    // Eviction makes space in time only if it has not fallen behind.
    if (this.#isCrowded(tenant, churnLimits.all)) return false
    return this.channelLimits.every(({ limit, unitBytes }) =>
      limit.hasReserveAfter(tenant, bytes / unitBytes, churnLimits.free),
    )
  }

  /**
   * Requests an immediate eviction pass if channel memory has grown quickly while a limit on channels is nearly
   * reached. Must be called whenever a channel gets its first message.
   */
  onChannelAdded(tenant: string): void {
    if (this.isBehind) return
    const hasGrownQuickly = this.channels.amount > this.#checkedChannelBytes * urgentGrowth
    this.isBehind = hasGrownQuickly && this.#isCrowded(tenant, channelShares.empty)
  }

  /** Logs which publisher's messages were evicted early to free memory. */
  report(results: Pick<Results, 'nowMs' | 'report'>): void {
    if (!this.#lastEvictedAccount || results.nowMs < this.#reportedMs + reportMs) return
    results.report('messages_evicted', {
      tenant: this.#lastEvictedAccount.tenant.name,
      user: this.#lastEvictedAccount.publisher,
    })
    this.#reportedMs = results.nowMs
    this.#lastEvictedAccount = undefined
  }

  /**
   * True if this tenant has nearly reached a limit on channels, and the channels charged to publishers (whose memory is
   * `channels`) use more than `fraction` of that limit.
   */
  #isCrowded(tenant: string, fraction: number, channels = this.channels, maxFree = 1): boolean {
    return this.channelLimits.some(({ limit, unitBytes, free }) => {
      const whole = limit.max * limit.share
      const isNearlyFull = limit.capacityFor(tenant) < whole * Math.min(free, maxFree)
      return isNearlyFull && channels.amount / unitBytes > whole * fraction
    })
  }
}
