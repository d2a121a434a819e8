// The lookup of a node's channels by tenant and name, and the links between patterns and the channels that they
// match.

import { Channel, Pattern } from '../channels/channel.js'
import { NameIndex } from '../channels/name-index.js'
import { isMarkerName, isPatternName, kindOf } from '../channels/names.js'
import { PatternIndex } from '../channels/patterns.js'
import { RetentionRules } from '../channels/retention-rules.js'
import { detachString } from '../log/block.js'
import type { RecordStore } from '../log/record-store.js'
import { costs } from '../memory/usage.js'
import type { CoreOptions } from '../options.js'
import type { Subscribe } from '../step.js'

/**
 * The cost of linking a channel to a pattern that matches it, in units of the per-step work budget. Comparing one name
 * costs one unit.
 */
const linkWork = 4

class TenantChannels {
  /** All channels of this tenant by name, including its patterns. */
  readonly channels = new Map<string, Channel>()
  /**
   * A sorted index in which a new pattern subscription searches for matching channels. It lists the channels that
   * retain messages or remember evictions. Undefined for the internal tenant that stores presence data, which has no
   * pattern subscriptions.
   */
  readonly names: NameIndex<Channel> | undefined
  readonly patterns = new PatternIndex()

  /** `name` must be a copy made by `detachString`. A substring of a request would keep that whole request in memory. */
  constructor(readonly name: string) {
    this.names = kindOf(name) === 'leases' ? undefined : new NameIndex()
  }
}

/** Looks up channels by name or by pattern, and finds the patterns that match a channel. */
export abstract class ChannelMap {
  readonly #tenants = new Map<string, TenantChannels>()
  /** The tenant that was looked up last, which is cached because most nodes have only one. */
  #recent: TenantChannels | undefined
  readonly #records: RecordStore
  readonly rules: RetentionRules

  constructor(records: RecordStore, options: CoreOptions) {
    this.#records = records
    this.rules = new RetentionRules(options)
  }

  /** Charges heap memory to this channel and its principal, or releases it if `bytes` is negative. */
  protected abstract addHeap(channel: Channel, bytes: number): void

  *all(): IterableIterator<Channel> {
    for (const { channels } of this.#tenants.values()) yield* channels.values()
  }

  /** Returns the public tenants that retain messages or remember evictions. */
  listTenants(): string[] {
    const isUsed = ({ name, names }: TenantChannels): boolean =>
      kindOf(name) === 'public' && names?.from('').next().done === false
    return [...this.#tenants.values()].filter(isUsed).map(({ name }) => name)
  }

  find(tenant: string, name: string): Channel | undefined {
    return this.#findTenant(tenant)?.channels.get(name)
  }

  /** Returns the channel of this name and the patterns that match it, as far as they have subscribers. */
  findSubscribed(tenant: string, name: string): Channel[] {
    const found: Channel[] = this.#findTenant(tenant)?.patterns.findMatching(name) ?? []
    const channel = this.find(tenant, name)
    if (channel) found.push(channel)
    return found.filter(({ subscribers }) => subscribers.length > 0)
  }

  /** Returns those of the named channels and patterns that exist at this node. */
  findAll({ tenant, channels: names }: Pick<Subscribe, 'tenant' | 'channels'>): Channel[] {
    // Handle the common case of one channel with an array literal, because waiting polls keep the returned array.
    // Pushing to an empty array would make V8 reserve 17 slots.
    const [first = ''] = names
    if (names.length === 1) {
      const only = this.find(tenant, first)
      return only ? [only] : []
    }
    const found: Channel[] = []
    for (const name of names) {
      const channel = this.find(tenant, name)
      if (channel) found.push(channel)
    }
    return found
  }

  /**
   * Continues the search for the channels that a new pattern matches, with at most `maxWork` units of work. Returns the
   * work done.
   */
  search(pattern: Pattern, maxWork: number): number {
    const { tenant, glob, searchFrom } = pattern
    if (searchFrom === undefined) return 0
    let work = 0
    for (const channel of this.#findTenant(tenant)?.names?.from(searchFrom) ?? []) {
      if (!channel.name.startsWith(glob.prefix)) break
      pattern.searchFrom = channel.name
      if (work > 0 && work >= maxWork) return work
      // Matching a name costs one unit of work, plus one for every 32 characters.
      work += 1 + (channel.name.length >> 5)
      if (!glob.matches(channel.name) || pattern.channels.has(channel)) continue

      const livePatterns = channel.patterns.filter(({ isRemoved }) => !isRemoved)
      channel.patterns = [...livePatterns, pattern]
      work += linkWork + channel.patterns.length
      this.#link(pattern, channel)
    }
    pattern.searchFrom = undefined
    return work
  }

  /** Yields a tenant's channels that retain messages or floors, in the order of their names, starting at `name`. */
  protected sortedFrom(tenant: string, name: string): Iterable<Channel> {
    return this.#findTenant(tenant)?.names?.from(name) ?? []
  }

  /** Adds a matching channel to a pattern, which inherits the channel's floors and is charged for the link's memory. */
  #link(pattern: Pattern, channel: Channel): void {
    pattern.channels.add(channel)
    pattern.isAllLastValue &&= channel.isLastValue
    pattern.inheritFloors(channel)
    this.addHeap(pattern, costs.match)
  }

  /** Creates and registers a channel, or a pattern if the name is that of a pattern. It must not exist yet. */
  protected add(tenant: string, name: string): Channel {
    const tenantChannels = this.#findTenant(tenant) ?? this.#addTenant(detachString(tenant))
    const { name: tenantName, channels, patterns } = tenantChannels
    const Kind = isPatternName(name) ? Pattern : Channel
    const channel = new Kind(tenantName, detachString(name), this.#records, this.rules.of(tenantName, name))
    channels.set(channel.name, channel)
    if (channel instanceof Pattern) patterns.add(channel)
    return channel
  }

  /**
   * Links a channel to the pattern subscriptions that match it. Called when the channel gets its first message or
   * floor, so that its name is matched once and not for every message. The internal channel that stores a purge
   * marker is skipped, so that subscribers of `*` do not receive the marker.
   */
  protected index(channel: Channel): void {
    if (isMarkerName(channel.name)) return
    const tenant = this.#findTenant(channel.tenant)
    const patterns = tenant?.patterns.findMatching(channel.name) ?? []
    tenant?.names?.add(channel)
    if (patterns.length > 0) channel.patterns = patterns.slice()
    for (const pattern of patterns) this.#link(pattern, channel)
  }

  /** Undoes `index`: removes a channel from the sorted name index, and from the patterns that match it. */
  protected unindex(channel: Channel): void {
    if (isMarkerName(channel.name)) return
    this.#findTenant(channel.tenant)?.names?.delete(channel)
    for (const pattern of channel.patterns) {
      const wasLinked = pattern.channels.delete(channel)
      if (wasLinked) this.addHeap(pattern, -costs.match)
    }
    channel.patterns = []
  }

  /** Removes a channel or pattern from the map, and its tenant too if that has no other channel. */
  protected delete(channel: Channel): void {
    const tenant = this.#findTenant(channel.tenant)
    tenant?.channels.delete(channel.name)
    if (channel instanceof Pattern) {
      tenant?.patterns.delete(channel)
      channel.channels.clear()
    }
    if (tenant?.channels.size !== 0) return
    this.#tenants.delete(tenant.name)
    this.#recent = undefined
  }

  #findTenant(name: string): TenantChannels | undefined {
    if (this.#recent?.name !== name) this.#recent = this.#tenants.get(name)
    return this.#recent
  }

  #addTenant(name: string): TenantChannels {
    const tenant = new TenantChannels(name)
    this.#tenants.set(name, tenant)
    return tenant
  }
}
