// The lifecycle of channels: when a channel is created and removed, and which user is charged for it meanwhile.
// `Channels` extends this class with the messages that the channels retain.

import { overUserQuota, type Refusal } from '../../shared/errors.js'
import { type Channel, Pattern } from '../channels/channel.js'
import { Glob } from '../channels/glob.js'
import { isPatternName, kindOf, namesIn, plainName, presenceKindOf } from '../channels/names.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { Block } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import { Accounts } from '../memory/accounts.js'
import { costs, includedFloors, type Usage } from '../memory/usage.js'
import type { CoreOptions } from '../options.js'
import type { Subscribe } from '../step.js'
import { ChannelMap } from './channel-map.js'

/**
 * The work charged for removing a channel, for passing an eviction on to one matching pattern subscription, and for
 * passing over a message that has not expired. One unit of work is the removal of one message from one channel (see
 * `Eviction.work`).
 */
export const removalWork = { channel: 8, pattern: 1 / 8, passed: 1 / 8 }

/**
 * A pattern is kept for this long without subscribers. Otherwise each long poll would have to search for the matching
 * channels again.
 */
const patternIdleMs = 60_000

/**
 * Limits on the long-lived objects that one user may have at a node.
 * - `count`: leases plus pattern subscriptions. Both cause ongoing work, because the node renews each lease and tests
 *   new channels against each pattern.
 * - `withStates`: a higher limit on the same total, for presence states and records of leaving. It lets a user who has
 *   reached `count` still leave rooms.
 * - `overlappingPatterns`: patterns whose prefixes can all match the same channel.
 */
export const maintenanceLimits = { count: 1000, withStates: 4000, overlappingPatterns: 64 }

/**
 * Any part of a request that needs a channel to exist: a group of messages to be published, or a membership in a
 * presence room.
 */
type ChannelUser = Pick<Block, 'channel' | 'columns' | 'publisher'>

/** Creates and removes the channels of one store, within the quotas of their tenants and users. */
export abstract class ChannelRegistry extends ChannelMap {
  /**
   * The number of channels that retain messages or still remember evictions. Only these count towards the node's limit
   * on channels.
   */
  size = 0
  protected readonly accounts: Accounts
  protected nowMs = 0
  /** Channels that have neither messages nor subscribers any more, and are waiting to be removed. */
  readonly #removalQueue: Channel[] = []

  constructor(
    readonly orderedLog: LamportOrderedLog,
    readonly options: CoreOptions,
    readonly usage: Usage,
  ) {
    super(orderedLog.records, options)
    this.accounts = new Accounts(usage, orderedLog, { evict: this.evict.bind(this), drop: this.#drop.bind(this) })
  }

  /** Evicts a message, together with up to `maxBytes` bytes of the following messages in its batch. */
  protected abstract evict(first: Entry, maxBytes?: number): void

  /** True if the channel has changed, and its subscribers have not been woken yet. */
  protected abstract awaitsWake(channel: Channel): boolean

  /**
   * Creates the channels that a request needs for its messages, rooms or patterns, and charges `principal` for as long
   * as they exist. If a limit would be exceeded, returns a refusal and creates nothing. The channels are created before
   * the request is committed, because thousands of uncommitted requests could otherwise overshoot the limits together.
   */
  reserve(
    tenant: string,
    items: readonly ChannelUser[],
    principal: string | undefined,
    nowMs: number,
  ): Refusal | undefined {
    this.nowMs = nowMs
    const names = this.#findUnadmitted(tenant, items)
    if (names.size === 0) return undefined

    const { usage, options } = this
    const bytes = names.size * costs.channel
    const needsMaintenance = kindOf(tenant) === 'leases' || [...names].some(isPatternName)
    let refusal: Refusal | undefined
    if (needsMaintenance && principal !== undefined) refusal = this.#checkMaintenance(principal, [...names])
    refusal ??= usage.check('memory', tenant, bytes, principal)
    refusal ??= usage.check('channels', tenant, names.size, principal)
    if (refusal && !usage.eviction.willFreeSpace(tenant, items[0]?.publisher, bytes)) return refusal

    for (const name of names) {
      const channel = this.getOrCreate(tenant, name)
      const reservedMs = isPatternName(name) ? patternIdleMs : options.publishTimeoutMs
      channel.reservedUntilMs = Math.ceil(nowMs + reservedMs)
      if (channel.principal === undefined) this.#chargeTo(principal, channel, needsMaintenance)
    }
    return undefined
  }

  /** Returns the names of those channels of a request that are neither counted nor reserved yet. */
  #findUnadmitted(tenant: string, items: readonly ChannelUser[]): Set<string> {
    const names = new Set<string>()
    for (const item of items) {
      for (const channel of item.columns?.channels ?? [item.channel]) {
        if (this.#isAdmitted(tenant, channel)) continue
        for (const name of namesIn(channel)) {
          if (!this.#isAdmitted(tenant, name)) names.add(name)
        }
      }
    }
    return names
  }

  /** Charges a channel to `principal` instead of its previous principal. */
  #chargeTo(principal: string | undefined, channel: Channel, needsMaintenance = false): void {
    const { channels, maintenance, byPrincipal } = this.usage
    const { tenant, heapBytes, principal: previous } = channel
    maintenance.untrack(previous, channel)
    byPrincipal.untrack(previous, channel)
    // The tenant's usage stays the same (the amount 0). Only the user's charge moves.
    this.usage.chargeChannel(channel, -heapBytes)
    channels.add(tenant, 0, previous, -1)

    channel.principal = principal
    this.usage.chargeChannel(channel, heapBytes)
    channels.add(tenant, 0, principal, 1)
    if (needsMaintenance) maintenance.track(principal, channel)
    if (channel instanceof Pattern) byPrincipal.track(principal, channel)
  }

  /** True if the channel is already counted or reserved. For a pattern, the call also extends the reservation. */
  #isAdmitted(tenant: string, name: string): boolean {
    const channel = this.find(tenant, name)
    if (channel instanceof Pattern) channel.reservedUntilMs = Math.ceil(this.nowMs + patternIdleMs)
    return channel !== undefined && (channel.isCounted || this.nowMs < channel.reservedUntilMs)
  }

  /** Returns a refusal if these new leases, states or patterns would take a user beyond `maintenanceLimits`. */
  #checkMaintenance(principal: string, names: readonly string[]): Refusal | undefined {
    const { overlappingPatterns } = maintenanceLimits
    const isJoin = names.some((name) => isPatternName(name) || presenceKindOf(name) === 'lease')
    const count = isJoin ? maintenanceLimits.count : maintenanceLimits.withStates
    const held = this.usage.maintenance.get(principal) ?? new Set()
    if (held.size + names.length > count)
      return overUserQuota(`a user has at most ${count} rooms, states and patterns at a node: unused ones soon expire`)

    const added = names.filter(isPatternName).map((name) => new Glob(plainName(name)))
    if (added.length === 0) return undefined
    const existing = [...held].flatMap((channel) => (channel instanceof Pattern ? channel.glob : []))
    const prefixes = [...added, ...existing].map(({ prefix }) => prefix)
    if (countOverlap(prefixes) <= overlappingPatterns) return undefined
    return overUserQuota(
      `at most ${overlappingPatterns} patterns of a user may overlap: use a longer prefix before the *`,
    )
  }

  protected addHeap(channel: Channel, bytes: number): void {
    channel.heapBytes += bytes
    this.usage.memory.add(channel.tenant, bytes)
    this.usage.chargeChannel(channel, bytes)
  }

  /**
   * Updates the charge for a channel's floors. A channel has a floor for each origin whose messages it has evicted, so
   * after many restarts the floors of a long-lived channel take several times the memory of the channel itself.
   */
  protected chargeFloors(channel: Channel): void {
    const { floors, floorBytes, publisher, lastEvicted } = channel
    // A floor from another node comes with the id of the last evicted message, as a string. Only this channel holds
    // that string, and it gets longer with each origin, so it is charged as well.
    const idBytes = lastEvicted?.kind === 'copied' ? lastEvicted.id.length : 0
    const bytes = Math.max(0, floors.size - includedFloors) * costs.floor + idBytes
    if (bytes === floorBytes || channel.isRemoved) return

    // The publisher's account must release exactly the amount that it was charged. So remove the channel from the
    // account with its old size, and add it again with its new size.
    this.accounts.assign(channel, undefined)
    channel.floorBytes = bytes
    this.accounts.assign(channel, publisher)
    this.addHeap(channel, bytes - floorBytes)
  }

  /** Returns the channel with this name. If there is none, creates it and charges its heap memory. */
  getOrCreate(tenant: string, name: string): Channel {
    const existing = this.find(tenant, name)
    if (existing) return existing
    const channel = this.add(tenant, name)
    this.addHeap(channel, costs.channel + name.length)
    return channel
  }

  /**
   * Finds or creates the channels of a subscriber. Idle channels are cleaned up first, because a cleanup afterwards
   * could remove the new channels, which have no subscribers yet.
   */
  getOrCreateAll({ tenant, channels }: Pick<Subscribe, 'tenant' | 'channels'>): Channel[] {
    this.removeIdle(2 * channels.length)
    return channels.map((name) => this.getOrCreate(tenant, name))
  }

  /**
   * Starts counting a channel towards the node's limit on channels. A channel counts from its first message until it
   * has no messages and its record of evictions has expired. A channel that has only ever had subscribers does not
   * count.
   */
  protected countChannel(channel: Channel): void {
    if (channel.isCounted) return
    channel.isCounted = true
    channel.reservedUntilMs = 0
    this.index(channel)
    this.size++
    this.usage.eviction.onChannelAdded(channel.tenant)
    this.usage.channels.add(channel.tenant, 1)
  }

  /**
   * Marks a channel for removal after its last subscriber has left. Removal is spread over time, because one poll may
   * have a thousand channels.
   */
  scheduleRemoval(channel: Channel): void {
    if (channel instanceof Pattern) {
      channel.reservedUntilMs = Math.ceil(this.nowMs + patternIdleMs)
      // A pattern cannot be reclaimed while it has subscribers, and a failed attempt removes it from the user's
      // holdings. List the pattern again, so that its memory can be reclaimed now.
      this.usage.byPrincipal.track(channel.principal, channel)
    }
    if (channel.subscribers.length > 0 || !channel.isEmpty || channel.isQueuedForRemoval) return
    channel.isQueuedForRemoval = true
    this.#removalQueue.push(channel)
  }

  /**
   * Immediately removes a channel or pattern, unless it is in use, to reclaim its memory for another user. If a
   * pattern's remaining subscribers all belong to other users, the first of those users is charged for the pattern
   * from now on. The pattern's memory can then be reclaimed from that user.
   */
  reclaim(channel: Channel): void {
    if (channel instanceof Pattern) {
      const { subscribers } = channel
      const isUsedByOwner = subscribers.some(({ principal }) => principal === channel.principal)
      if (subscribers.length === 0) channel.reservedUntilMs = 0
      else if (!isUsedByOwner) this.#chargeTo(subscribers[0]?.principal, channel, true)
    }
    this.dropIfUnused(channel)
  }

  /**
   * Removes up to `count` idle channels. `getOrCreateAll` removes two for each channel that it opens, so that removal
   * outpaces creation.
   */
  protected removeIdle(count: number): void {
    for (let i = 0; i < count; i++) {
      const channel = this.#removalQueue.pop()
      if (!channel) return
      channel.isQueuedForRemoval = false
      this.dropIfUnused(channel)
    }
  }

  /**
   * Cleans up a channel that has no messages and no longer remembers any evictions. The channel stops counting towards
   * the limit on channels, and is deleted unless it has subscribers.
   */
  protected dropIfUnused(channel: Channel): void {
    const hasContent = !(channel.isEmpty || channel instanceof Pattern)
    const isReserved = this.nowMs < channel.reservedUntilMs
    if (hasContent || isReserved || channel.isRemoved) return

    if (channel.isCounted) {
      channel.isCounted = false
      this.usage.eviction.work += removalWork.channel + channel.patterns.length
      this.accounts.assign(channel, undefined)
      this.unindex(channel)
      this.size--
      this.usage.channels.add(channel.tenant, -1)
    }

    if (channel.subscribers.length > 0) return
    channel.isRemoved = true
    this.delete(channel)
    this.release(channel)
  }

  /**
   * Removes a channel that has no messages, even if it still remembers evictions. Its floors are merged into coarser
   * ones that cover several channels, so subscribers still learn of missed messages.
   */
  #drop(channel: Channel): void {
    // Waiting subscribers are not checked against the coarser floors, so the channel keeps its own until they are woken.
    if (this.awaitsWake(channel)) {
      this.accounts.assign(channel, undefined)
      return
    }
    for (const [origin, { seq }] of channel.floors) {
      origin.floors.addRemovedChannel(channel.tenant, channel.name, seq)
      channel.deleteFloor(origin)
    }
    channel.reservedUntilMs = 0
    this.dropIfUnused(channel)
  }

  /** Releases all memory and quota that a channel is charged for. */
  protected release(channel: Channel): void {
    this.#chargeTo(undefined, channel)
    this.addHeap(channel, -channel.heapBytes)
  }
}

/**
 * Returns the largest number of these pattern prefixes that a single channel name can start with. For example, the
 * result for `a`, `ab` and `c` is 2.
 */
const countOverlap = (prefixes: readonly string[]): number => {
  // In sorted order, each prefix follows its own prefixes. `chain` holds the current prefix and all of its prefixes.
  const chain: string[] = []
  let most = 0
  for (const prefix of prefixes.toSorted()) {
    while (!prefix.startsWith(chain.at(-1) ?? '')) chain.pop()
    chain.push(prefix)
    most = Math.max(most, chain.length)
  }
  return most
}
