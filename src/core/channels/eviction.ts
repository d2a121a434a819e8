// Decides who gives way when retained messages or their channels take too much memory: the database that holds most of
// the scarce resource, and within it the publisher that holds most. It also limits how much one step removes, for
// whatever reason. On JetStream, all databases share one instance.
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import { Share } from './share.js'

/** The account of one publisher in one database. See `Accounts`. */
export interface Evictable {
  readonly database: { readonly name: string }
  readonly publisher: string
  /** Takes one step towards evicting the publisher's oldest message. Returns false if there is none. */
  evictOldest(): boolean
  /** Removes channels without messages, the oldest first, while that is needed. Returns false if there are none. */
  dropDead(isNeeded: () => boolean): boolean
}

/** The three resources that retained messages take, in bytes: their size, their heap, and the heap of their channels. */
export type Retained = Readonly<Record<'bytes' | 'heap' | 'channels', Share<Evictable>>>

/** A limit that the channels of retained messages share with those of subscribers. */
interface ChannelLimit {
  readonly limit: { readonly max: number; readonly share: number; roomFor(database: string): number }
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

/** If channels grow by this factor while they are scarce, room is made without waiting for the next sweep. */
const urgentGrowth = 1.02

/** While publishers have to give way, the node logs that at most once in this many milliseconds. */
const reportMs = 60_000

export class Eviction implements Retained {
  readonly bytes = new Share<Evictable>()
  readonly heap = new Share<Evictable>()
  readonly channels = new Share<Evictable>()
  /** The part of `channels` that has no messages left. */
  readonly dead = new Share<Evictable>()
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
    while (this.excess > this.options.unacknowledgedBytes || (this.excess > 0 && this.mayContinue())) {
      const { largest } = this.total.bytes > this.options.retentionBytes ? this.bytes : this.heap
      if (!largest?.evictOldest()) return
      this.#loser = largest
    }
  }

  /**
   * Makes room for new channels. The largest holder first loses its dead channels, and then its oldest messages, which
   * leaves more channels dead. But no message goes while the dead channels of others take much room.
   */
  fitChannels(): void {
    for (let account = this.channels.largest; account; account = this.channels.largest) {
      const { name } = account.database
      this.#fitted = this.channels.amount
      const isNeeded = (): boolean => this.#isCrowded(name, channelShares.dead) && this.mayContinue()
      if (!isNeeded()) return
      if (account.dropDead(isNeeded)) continue
      if (this.#isCrowded(name, channelShares.dead, this.dead) && this.dead.largest?.dropDead(isNeeded)) continue
      if (!this.#isCrowded(name, channelShares.withMessages) || !account.evictOldest()) return
      this.#loser = account
      this.work++
    }
  }

  /** Must be called for each channel that gets its first message. */
  channelAdded(database: string): void {
    this.isBehind ||=
      this.channels.amount > this.#fitted * urgentGrowth && this.#isCrowded(database, channelShares.dead)
  }

  /** Tells the operator who has lost messages before their time. */
  report(results: Pick<Results, 'nowMs' | 'report'>): void {
    if (!this.#loser || results.nowMs < this.#reportedMs + reportMs) return
    results.report('messages_evicted', { database: this.#loser.database.name, subject: this.#loser.publisher })
    this.#reportedMs = results.nowMs
    this.#loser = undefined
  }

  /** True if a limit is scarce for this database, and these channels of publishers take more than `fraction` of it. */
  #isCrowded(database: string, fraction: number, channels = this.channels): boolean {
    return this.channelLimits.some(({ limit, unitBytes, free }) => {
      const whole = limit.max * limit.share
      return limit.roomFor(database) < whole * free && channels.amount / unitBytes > whole * fraction
    })
  }
}
