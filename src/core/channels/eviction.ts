// Decides who gives way when retained messages or their channels take too much memory: the tenant that holds most of
// the scarce resource, and within it the publisher that holds most. It also limits how much one step removes, for
// whatever reason. On JetStream, all tenants share one instance.
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import { Share } from './share.js'

/** The account of one publisher in one tenant. See `Accounts`. */
export interface Evictable {
  readonly tenant: { readonly name: string }
  readonly publisher: string
  readonly shares: Retained
  /**
   * Takes one step towards evicting the publisher's oldest message, and up to `bytesMax` of its run. Returns false if
   * there is none.
   */
  evictOldest(bytesMax?: number): boolean
  /** Removes channels without messages, the oldest first, while that is needed. Returns false if there are none. */
  dropDead(isNeeded: () => boolean): boolean
}

/** The three resources that retained messages take, in bytes: their size, their heap, and the heap of their channels. */
export type Retained = Readonly<Record<'bytes' | 'heap' | 'channels', Share<Evictable>>>

/** A limit that the channels of retained messages share with those of subscribers. */
interface ChannelLimit {
  readonly limit: { readonly max: number; readonly share: number; capacityFor(tenant: string): number }
  /** The bytes that correspond to one unit of the limit. */
  readonly unitBytes: number
  /** Channels give way when less than this fraction of the limit is free, which is before any request is refused. */
  readonly free: number
}

/**
 * Channels give way only while they hold more than this fraction of a scarce limit. Below it, subscribers have caused
 * the shortage. A channel without messages goes much sooner, because its removal loses nothing.
 */
export const channelShares = { withMessages: 0.5, dead: 0.05 }

/**
 * When only the fraction `free` of a limit is left, a publisher also gives way if it alone holds more than `own`. It may
 * have created its channels at an emptier node, which had no reason to refuse them.
 */
const lastResort = { free: 0.1, own: 0.25 }

/**
 * Messages are charged to their publishers only while they take more than these fractions of their limits, which saves a
 * node with capacity a fifth of the core's work. Charging begins early enough to be complete when a limit is reached,
 * and for the heap so early that the accounts fit even if each message has a publisher of its own.
 */
const chargedFrom = { bytes: 0.75, heap: 0.2 }
/** The work of charging one message, in the units of `Eviction.work`. */
const chargeWork = 0.25

/** If channels grow by this factor while they are scarce, capacity is made without waiting for the next sweep. */
const urgentGrowth = 1.02

/** While publishers have to give way, the node logs that at most once in this many milliseconds. */
const reportMs = 60_000

export class Eviction implements Retained {
  readonly bytes = new Share<Evictable>()
  readonly heap = new Share<Evictable>()
  readonly channels = new Share<Evictable>()
  /** The part of `channels` that has no messages left. */
  readonly dead = new Share<Evictable>()
  /** The stores that may have messages to charge to their publishers before the largest account can be chosen. */
  readonly uncharged: { chargeNext(countMax: number): number }[] = []
  /** The size and the heap of all retained messages, including the recent ones that are in no account yet. */
  readonly total = { bytes: 0, heap: 0 }
  /** The work that the current step has spent on removals. One unit is one message that leaves one ring. */
  work = 0
  /** True if a step has left something that is due for removal. The engine then asks for a tick immediately. */
  isBehind = false
  /** The account from which a message was most recently evicted. It is cleared once `report` has logged it. */
  #loser: Evictable | undefined
  /** The heap of channels when `fitChannels` last looked at it. */
  #fitted = 0
  #reportedMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly options: CoreOptions,
    private readonly heapMax: number,
    private readonly channelLimits: readonly ChannelLimit[],
  ) {}

  /** The bytes by which retained messages exceed their limits until eviction has caught up. */
  get excess(): number {
    const { bytes, heap } = this.total
    return Math.max(0, bytes - this.options.retentionBytes, heap - this.heapMax)
  }

  /** Must be asked before each removal. Returns false if the removal has to wait for a later step. */
  mayContinue(): boolean {
    if (this.work < this.options.stepWorkMax) return true
    this.isBehind = true
    return false
  }

  /**
   * Evicts messages until they fit their limits. The excess counts as unacknowledged, which slows publishers down. If it
   * still outgrows that limit, as it may while a node copies from a larger one, a long step is better than a crash.
   */
  fitMessages(): void {
    const { total, options } = this
    if (total.bytes < options.retentionBytes * chargedFrom.bytes && total.heap < this.heapMax * chargedFrom.heap) return
    while (this.#chargeAll() && this.excess > 0 && this.#mayFit()) {
      const { largest } = total.bytes > options.retentionBytes ? this.bytes : this.heap
      if (!largest?.evictOldest(this.excess)) return
      this.#loser = largest
    }
  }

  #mayFit(): boolean {
    return this.excess > this.options.unacknowledgedBytes || this.mayContinue()
  }

  /** Brings the accounts up to date. Returns false if that has to continue in a later step. */
  #chargeAll(): boolean {
    while (this.uncharged.length > 0) {
      if (!this.#mayFit()) return false
      const count = this.uncharged.at(-1)?.chargeNext((this.options.stepWorkMax - this.work) / chargeWork)
      if (count) this.work += count * chargeWork
      else this.uncharged.pop()
    }
    return true
  }

  /**
   * Makes space for new channels. The largest holder first loses its dead channels, and then its oldest messages, which
   * leaves more channels dead. But no message goes while the dead channels of others take much capacity.
   */
  fitChannels(): void {
    for (let account = this.channels.largest; account; account = this.channels.largest) {
      const { name } = account.tenant
      this.#fitted = this.channels.amount
      const isNeeded = (): boolean => this.#isCrowded(name, channelShares.dead) && this.mayContinue()
      if (!isNeeded()) return
      if (account.dropDead(isNeeded)) continue
      if (this.#isCrowded(name, channelShares.dead, this.dead) && this.dead.largest?.dropDead(isNeeded)) continue
      const mustGiveWay =
        this.#isCrowded(name, channelShares.withMessages) ||
        this.#isCrowded(name, lastResort.own, account.shares.channels, lastResort.free)
      if (!mustGiveWay || !account.evictOldest()) return
      this.#loser = account
      this.work++
    }
  }

  /** Must be called for each channel that gets its first message. */
  channelAdded(tenant: string): void {
    this.isBehind ||= this.channels.amount > this.#fitted * urgentGrowth && this.#isCrowded(tenant, channelShares.dead)
  }

  /** Tells the operator who has lost messages before their time. */
  report(results: Pick<Results, 'nowMs' | 'report'>): void {
    if (!this.#loser || results.nowMs < this.#reportedMs + reportMs) return
    results.report('messages_evicted', { tenant: this.#loser.tenant.name, user: this.#loser.publisher })
    this.#reportedMs = results.nowMs
    this.#loser = undefined
  }

  /** True if a limit is scarce for this tenant, and these channels of publishers take more than `fraction` of it. */
  #isCrowded(tenant: string, fraction: number, channels = this.channels, freeMax = 1): boolean {
    return this.channelLimits.some(({ limit, unitBytes, free }) => {
      const whole = limit.max * limit.share
      return (
        limit.capacityFor(tenant) < whole * Math.min(free, freeMax) && channels.amount / unitBytes > whole * fraction
      )
    })
  }
}
