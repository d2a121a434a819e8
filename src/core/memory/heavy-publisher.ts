// Keeps the channels and dedup keys of one user from displacing the messages of others.
//
// Channels and dedup keys share their memory with messages, but `Eviction` compares publishers only by their messages.
// A user could otherwise fill the memory with empty channels and keys, and let other publishers pay for them. So the
// user who has the most may use memory that is free, but gives it back before a message is evicted for its sake.
// `server/node/memory-budget.ts` decides how much that is.

import { isBackend } from '../../shared/publishers.js'
import type { Results } from '../results.js'
import type { DedupAccount, DedupQuota } from './dedup-quota.js'
import type { Evictable, Eviction } from './eviction.js'

/** An account below this fraction of `maxPublisherMemory` is not examined, which keeps the search short. */
export const examinedShare = 1 / 16

/** The most dedup keys that are evicted before the user's keys are compared with its channels again. */
const maxKeysPerEviction = 1000

/** The channels and dedup keys of one user in one tenant. */
interface PublisherUsage {
  readonly tenant: string
  /** One account for each retention rule. */
  readonly channels: Evictable[]
  /** The accounts of its idempotency keys and of its producers. */
  readonly keys: DedupAccount[]
}

interface HeavyPublisherContext {
  readonly eviction: Eviction
  readonly dedupQuotas: readonly DedupQuota[]
  /** The memory of one dedup key, in bytes. */
  readonly keyBytes: number
  readonly maxPublisherMemory: number
}

export class HeavyPublisher {
  /** The user who is giving memory back, and how many bytes it may keep. */
  #shrinking: { readonly usage: PublisherUsage; readonly maxBytes: number } | undefined

  constructor(private readonly context: HeavyPublisherContext) {}

  /**
   * Returns the memory of the heaviest user's channels and dedup keys that must not cost anybody a message, in bytes.
   * Beside a backend of its own tenant, that is all of it. Beside any other publisher, the user has a fair claim to as
   * much memory as that publisher's messages take.
   */
  measure(): number {
    const usage = this.#findHeaviest()
    if (!usage) return 0
    const bytes = this.#bytesOf(usage)
    const nextToEvict = this.context.eviction.chooseAccount('bytes')
    if (!nextToEvict) return bytes

    const isOwnBackend = nextToEvict.tenant.name === usage.tenant && isBackend(nextToEvict.publisher)
    return isOwnBackend ? bytes : Math.max(0, bytes - nextToEvict.shares.bytes.amount)
  }

  /** Begins to take this many bytes from the heaviest user. `shrink` does the work. */
  reclaim(bytes: number): void {
    const usage = bytes > 0 ? this.#findHeaviest() : undefined
    this.#shrinking = usage && { usage, maxBytes: this.#bytesOf(usage) - bytes }
    if (usage) this.context.eviction.isBehind = true
  }

  /** Removes the user's oldest channels or dedup keys, whichever take more, as far as the step's work budget allows. */
  shrink(results: Pick<Results, 'nowMs' | 'report'>): void {
    if (!this.#shrinking) return
    const { usage, maxBytes } = this.#shrinking
    const { eviction, keyBytes } = this.context
    const excessBytes = (): number => this.#bytesOf(usage) - maxBytes

    while (excessBytes() > 0) {
      if (!eviction.mayContinue()) return
      const channels = largestOf(usage.channels, channelBytesOf)
      const keys = largestOf(usage.keys, ({ size }) => size)
      const hasMoreKeys = keys && keys.size * keyBytes > (channels ? channelBytesOf(channels) : 0)
      if (hasMoreKeys) {
        const count = Math.min(Math.ceil(excessBytes() / keyBytes), maxKeysPerEviction)
        keys.quota.evictOldest(keys, count, results)
        eviction.work += count
        continue
      }
      const hasEvicted = channels && eviction.evictChannels(channels, () => excessBytes() > 0)
      if (!hasEvicted) break
    }
    this.#shrinking = undefined
  }

  #findHeaviest(): PublisherUsage | undefined {
    const { eviction, dedupQuotas, keyBytes, maxPublisherMemory } = this.context
    const minBytes = maxPublisherMemory * examinedShare
    const holders = new Map<string, PublisherUsage>()
    const getOrCreate = (tenant: string, user: string): PublisherUsage => {
      const name = `${tenant}\0${user}`
      const usage = holders.get(name) ?? { tenant, channels: [], keys: [] }
      holders.set(name, usage)
      return usage
    }

    for (const account of eviction.channels.ownersAbove(minBytes)) {
      if (!isBackend(account.publisher)) getOrCreate(account.tenant.name, account.publisher).channels.push(account)
    }
    for (const budget of dedupQuotas) {
      for (const account of budget.accountsAbove(minBytes / keyBytes)) {
        if (!isBackend(account.user)) getOrCreate(account.tenant, account.user).keys.push(account)
      }
    }
    return largestOf([...holders.values()], (usage) => this.#bytesOf(usage))
  }

  #bytesOf({ channels, keys }: PublisherUsage): number {
    const channelBytes = channels.reduce((sum, account) => sum + channelBytesOf(account), 0)
    const keyCount = keys.reduce((sum, { size }) => sum + size, 0)
    return channelBytes + keyCount * this.context.keyBytes
  }
}

const channelBytesOf = ({ shares }: Evictable): number => shares.channels.amount

const largestOf = <Item>(items: readonly Item[], sizeOf: (item: Item) => number): Item | undefined =>
  items.reduce((largest, item) => (largest && sizeOf(largest) >= sizeOf(item) ? largest : item), items[0])
