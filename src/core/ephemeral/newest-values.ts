// Remembers the newest ephemeral message of each sender and channel, its *value*, until that expires. A subscriber that
// is new, or was away, reads the values that its `valuesCursor` does not cover.
import { SharedLimit } from '../../shared/quota.js'
import { Glob } from '../channels/glob.js'
import { NameIndex } from '../channels/name-index.js'
import { isPatternName, namesIn, plainName } from '../channels/names.js'
import type { RememberedValues, ValuesPage } from '../delivery/delivery-builder.js'
import type { CoreOptions } from '../options.js'
import type { Results } from '../results.js'
import type { Subscribe } from '../step.js'
import { type Arrival, toDelivered } from './arrival.js'
import { ephemeralLimits, sizeOfEphemeral } from './limits.js'
import { ValuesCursor } from './values-cursor.js'

/** The heap memory of a value beyond `sizeOfEphemeral`, if it is the only one of its channel. */
const valueBytes = 640

/** The bytes of a value in a page, apart from its payload. */
const frameBytes = 48

/** The values of one channel. */
interface ChannelValues {
  /** The tenant and the channel. See `keyOf`. */
  readonly name: string
  readonly channel: string
  readonly bySender: Map<string, Arrival>
}

/** A purge that has just been applied. It also covers the earlier messages that are still on their way to this node. */
interface RecentPurge {
  readonly tenant: string
  readonly glob: Pick<Glob, 'matches'>
  readonly ms: number
}

const keyOf = (tenant: string, channel: string): string => `${tenant}\0${channel}`

const hasExpired = ({ acceptedMs, message }: Arrival, nowMs: number): boolean => nowMs >= acceptedMs + message.ttlMs

const costOf = (value: Arrival | undefined): number => (value ? valueBytes + sizeOfEphemeral(value.message) : 0)

export class NewestValues implements RememberedValues {
  arrivals = 0
  readonly #channels = new Map<string, ChannelValues>()
  readonly #sorted = new NameIndex<ChannelValues>()
  readonly #byTenant: SharedLimit
  readonly #byUser: SharedLimit
  /** Oldest first. */
  #recentPurges: RecentPurge[] = []
  /** The channels that the current round of sweeps has not checked yet. */
  #unswept = this.#channels.values()

  constructor(
    private readonly options: CoreOptions,
    private readonly results: Pick<Results, 'nowMs' | 'work'>,
  ) {
    const { valuesShare, userValuesShare, minBytes, maxValuesBytes } = ephemeralLimits
    const share = (options.maxMemory || Number.POSITIVE_INFINITY) * valuesShare
    const maxBytes = Math.min(maxValuesBytes, Math.max(minBytes, share))
    this.#byTenant = new SharedLimit(maxBytes, options.maxTenantShare)
    this.#byUser = new SharedLimit(maxBytes, userValuesShare)
  }

  get bytes(): number {
    return this.#byTenant.used
  }

  /**
   * Remembers a message as its sender's newest one on each of its channels. If there is no memory for it, the sender's
   * previous message is still forgotten, so that no subscriber gets a stale one.
   */
  add(arrival: Arrival): void {
    const { tenant, channel: names, producer, sequence } = arrival.message
    for (const channel of namesIn(names)) {
      if (this.#isPurged(arrival, channel)) continue
      const values = this.#channels.get(keyOf(tenant, channel))
      const previous = values?.bySender.get(producer)
      // `Sequences` does not compare messages that have different lists of channels.
      if (previous && previous.message.sequence >= sequence) continue

      if (this.#tryCharge(arrival, costOf(arrival) - costOf(previous))) {
        const { bySender } = values ?? this.#addChannel(tenant, channel)
        bySender.set(producer, arrival)
      } else if (values && previous) this.#delete(values, previous)
    }
  }

  #isPurged({ acceptedMs, message }: Arrival, channel: string): boolean {
    const latestMs = this.#recentPurges.at(-1)?.ms ?? Number.NEGATIVE_INFINITY
    if (acceptedMs >= latestMs) return false
    return this.#recentPurges.some(
      ({ tenant, glob, ms }) => acceptedMs < ms && tenant === message.tenant && glob.matches(channel),
    )
  }

  #addChannel(tenant: string, channel: string): ChannelValues {
    const values = { name: keyOf(tenant, channel), channel, bySender: new Map<string, Arrival>() }
    this.#channels.set(values.name, values)
    this.#sorted.add(values)
    return values
  }

  /** Charges a value's publisher, or refunds it if `bytes` is negative. Returns false if the bytes do not fit. */
  #tryCharge({ message: { tenant, principal } }: Arrival, bytes: number): boolean {
    if (bytes === 0) return true
    const userCapacity = principal === '' ? Number.POSITIVE_INFINITY : this.#byUser.capacityFor(principal)
    if (bytes > Math.max(0, Math.min(userCapacity, this.#byTenant.capacityFor(tenant)))) return false
    this.#byTenant.add(tenant, bytes)
    this.#byUser.add(principal, bytes)
    return true
  }

  #delete(values: ChannelValues, value: Arrival): void {
    this.#tryCharge(value, -costOf(value))
    values.bySender.delete(value.message.producer)
    if (values.bySender.size > 0) return
    this.#channels.delete(values.name)
    this.#sorted.delete(values)
  }

  /** Returns the channels with values that a channel's name or a pattern selects. */
  #select(tenant: string, name: string): ChannelValues[] {
    if (!isPatternName(name)) {
      const values = this.#channels.get(keyOf(tenant, name))
      return values ? [values] : []
    }
    const glob = new Glob(plainName(name))
    const prefix = keyOf(tenant, glob.prefix)
    const selected: ChannelValues[] = []
    for (const values of this.#sorted.from(prefix)) {
      if (!values.name.startsWith(prefix)) break
      if (glob.matches(values.channel)) selected.push(values)
      this.results.work++
    }
    return selected
  }

  /** Returns the values of a request's channels that `cursor` does not cover, and the origins of all its values. */
  #findUnread({ tenant, channels }: Subscribe, cursor: ValuesCursor) {
    const unread: (readonly [value: Arrival, channel: string])[] = []
    const origins = new Set<string>()
    for (const { channel, bySender } of channels.flatMap((name) => this.#select(tenant, name))) {
      this.results.work += bySender.size
      for (const value of bySender.values()) {
        if (hasExpired(value, this.results.nowMs)) continue
        origins.add(value.message.origin)
        if (!cursor.covers(value)) unread.push([value, channel])
      }
    }
    return { unread, origins }
  }

  /** Returns a subscriber's next page of at most `limit` values, or undefined if it has them all, or wants none. */
  read(request: Subscribe, limit: number): ValuesPage | undefined {
    const { subscriber, bytes: maxBytes = this.options.maxDeliveryBytes } = request
    if (subscriber.valuesCursor === undefined || this.#channels.size === 0) return undefined
    subscriber.seenArrivals = this.arrivals
    const cursor = new ValuesCursor(subscriber.valuesCursor)
    const { unread, origins } = this.#findUnread(request, cursor)
    if (unread.length === 0) return undefined

    // Each origin's messages have arrived in the order of their serial numbers, so the cursor skips none of the rest.
    unread.sort(([a], [b]) => a.order - b.order)
    const page = new Map<Arrival, Set<string>>()
    let bytes = 0
    let hasMore = false
    for (const [value, channel] of unread) {
      hasMore = !page.has(value) && (page.size >= limit || bytes >= maxBytes)
      if (hasMore) break
      page.set(value, (page.get(value) ?? new Set<string>()).add(channel))
      bytes += frameBytes + value.message.tail.length
    }

    const ephemeral = [...page].map(([value, names]) => toDelivered(value, [...names].sort(), this.results.nowMs))
    const valuesCursor = cursor.advance(page.keys()).prune(origins).toString()
    return { ephemeral, valuesCursor, ...(hasMore && { more: true }) }
  }

  /** Moves the cursor of a poll from `now` past the present values, or its next poll would get them. */
  skip(request: Subscribe): void {
    const { subscriber } = request
    if (subscriber.valuesCursor === undefined || this.#channels.size === 0) return
    const cursor = new ValuesCursor('')
    const { unread } = this.#findUnread(request, cursor)
    subscriber.valuesCursor = cursor.advance(unread.map(([value]) => value)).toString()
  }

  /** Erases the values of a purged channel or pattern. */
  erase(tenant: string, name: string): void {
    const glob = isPatternName(name) ? new Glob(plainName(name)) : { matches: (channel: string) => channel === name }
    this.#recentPurges.push({ tenant, glob, ms: this.results.nowMs })
    for (const values of this.#select(tenant, name)) {
      for (const value of values.bySender.values()) this.#delete(values, value)
    }
  }

  /** Frees the memory of some expired values. Each call continues where the previous one has stopped. */
  sweep(): void {
    const { nowMs } = this.results
    this.#recentPurges = this.#recentPurges.filter(({ ms }) => nowMs < ms + ephemeralLimits.maxAgeMs)
    let checked = 0
    while (checked < ephemeralLimits.maxSweptValues) {
      const { value: values } = this.#unswept.next()
      if (!values) {
        this.#unswept = this.#channels.values()
        return
      }
      checked += values.bySender.size
      for (const value of values.bySender.values()) if (hasExpired(value, nowMs)) this.#delete(values, value)
    }
  }
}
