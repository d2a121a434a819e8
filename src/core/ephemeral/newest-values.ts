// Remembers the newest ephemeral message of each sender and channel, its *value*, until that expires. A subscriber that
// is new, or was away, reads the values that its `valuesCursor` does not cover.
import { missing } from '../../shared/missing.js'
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
import { type Value, ValueIndex } from './value-index.js'
import { ValuesCursor } from './values-cursor.js'

/** The heap memory of a value beyond `sizeOfEphemeral`, if it is the only one of its channel. */
const valueBytes = 768

/** The bytes of a value in a page, apart from its payload. */
const frameBytes = 48

/** The values of one channel. */
interface ChannelValues {
  /** The tenant and the channel. See `keyOf`. */
  readonly name: string
  readonly channel: string
  readonly bySender: Map<string, Value>
}

/** A purge that has just been applied. It also covers the earlier messages that are still on their way to this node. */
interface RecentPurge {
  readonly tenant: string
  readonly glob: Pick<Glob, 'matches'>
  readonly ms: number
}

const keyOf = (tenant: string, channel: string): string => `${tenant}\0${channel}`

const toGlob = (name: string): Pick<Glob, 'matches'> =>
  isPatternName(name) ? new Glob(plainName(name)) : { matches: (channel) => channel === name }

const arrivalOf = ({ arrival }: Value): Arrival => arrival ?? missing()

const hasExpired = ({ acceptedMs, message }: Arrival, nowMs: number): boolean => nowMs >= acceptedMs + message.ttlMs

const costOf = (value: Arrival | undefined): number => (value ? valueBytes + sizeOfEphemeral(value.message) : 0)

/** Returns the test of whether a request follows a channel, and the work of one such test. */
const createSelector = ({ channels }: Subscribe): { isSelected(channel: string): boolean; readonly work: number } => {
  const names = new Set(channels)
  const globs = channels.filter(isPatternName).map(toGlob)
  return {
    isSelected: (channel) => names.has(channel) || globs.some((glob) => glob.matches(channel)),
    work: 1 + globs.length,
  }
}

export class NewestValues implements RememberedValues {
  arrivals = 0
  readonly #channels = new Map<string, ChannelValues>()
  readonly #sorted = new NameIndex<ChannelValues>()
  readonly #index = new ValueIndex()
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
    const { tenant, channel: names, producer, sequence, origin, serial } = arrival.message
    for (const channel of namesIn(names)) {
      if (this.#isPurged(arrival, channel)) continue
      const values = this.#channels.get(keyOf(tenant, channel))
      const previous = values?.bySender.get(producer)
      // `Sequences` does not compare messages that have different lists of channels.
      if (previous?.arrival && previous.arrival.message.sequence >= sequence) continue

      if (!this.#tryCharge(arrival, costOf(arrival) - costOf(previous?.arrival))) {
        if (values && previous) this.#delete(values, previous)
        continue
      }
      const target = values ?? this.#addChannel(tenant, channel)
      const value = { channel: target.channel, origin, serial, order: arrival.order, arrival }
      target.bySender.set(producer, value)
      this.#index.add(value)
      if (previous) this.#index.delete(previous)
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
    const values = { name: keyOf(tenant, channel), channel, bySender: new Map<string, Value>() }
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

  #delete(values: ChannelValues, value: Value): void {
    const arrival = arrivalOf(value)
    this.#tryCharge(arrival, -costOf(arrival))
    this.#index.delete(value)
    values.bySender.delete(arrival.message.producer)
    if (values.bySender.size > 0) return
    this.#channels.delete(values.name)
    this.#sorted.delete(values)
  }

  /** Yields the channels with values that have this name, or begin with the prefix of this pattern. */
  *#listCandidates(tenant: string, name: string): Generator<ChannelValues> {
    if (!isPatternName(name)) {
      const values = this.#channels.get(keyOf(tenant, name))
      if (values) yield values
      return
    }
    const prefix = keyOf(tenant, new Glob(plainName(name)).prefix)
    for (const values of this.#sorted.from(prefix)) {
      if (!values.name.startsWith(prefix)) return
      yield values
    }
  }

  /**
   * Looks up the values of a request's channels that `cursor` does not cover, and returns them in the order of their
   * arrival. Returns undefined if those channels have too many values for one step.
   */
  #findByName({ tenant, channels }: Subscribe, cursor: ValuesCursor): Value[] | undefined {
    const { results } = this
    const maxWork = results.work + this.options.maxStepWork
    const unread: Value[] = []
    for (const name of channels) {
      const glob = toGlob(name)
      for (const { channel, bySender } of this.#listCandidates(tenant, name)) {
        const isMatch = glob.matches(channel)
        const work = isMatch ? bySender.size : 1
        if (results.work + work > maxWork) return undefined
        results.work += work
        if (!isMatch) continue
        for (const value of bySender.values()) if (!cursor.covers(value)) unread.push(value)
      }
    }
    return unread.sort((a, b) => a.order - b.order)
  }

  /**
   * Returns a subscriber's next page of at most `limit` values, or undefined if it has them all, or wants none. A page
   * is empty if the step's work has gone into the values of other channels.
   */
  read(request: Subscribe, limit: number): ValuesPage | undefined {
    const { subscriber } = request
    if (subscriber.valuesCursor === undefined || this.#channels.size === 0) return undefined
    subscriber.seenArrivals = this.arrivals
    const cursor = new ValuesCursor(subscriber.valuesCursor)
    const candidates = this.#findByName(request, cursor) ?? this.#index.after(cursor)
    const { page, visited, hasMore } = this.#fillPage(request, limit, candidates)
    if (visited.length === 0 && !hasMore) return undefined

    const valuesCursor = cursor.advance(visited).prune(this.#index.origins).toString()
    if (page.size === 0 && !hasMore) {
      subscriber.valuesCursor = valuesCursor
      return undefined
    }
    const ephemeral = [...page].map(([arrival, names]) => toDelivered(arrival, [...names].sort(), this.results.nowMs))
    return { ephemeral, valuesCursor, ...(hasMore && { more: true }) }
  }

  /**
   * Takes candidates until the page is full, or the step's work is used up. Each origin's messages have arrived in the
   * order of their serial numbers, so a cursor that covers the visited candidates skips none of the rest.
   */
  #fillPage(request: Subscribe, limit: number, candidates: Iterable<Value>) {
    const { results, options } = this
    const { tenant, bytes: maxBytes = options.maxDeliveryBytes } = request
    const maxWork = results.work + options.maxStepWork
    const selector = createSelector(request)
    const page = new Map<Arrival, Set<string>>()
    const visited: Value[] = []
    let bytes = 0
    for (const value of candidates) {
      const { arrival, channel, order } = value
      const isFull = page.size >= limit || bytes >= maxBytes || results.work >= maxWork
      // A cursor cannot stand between two channels of one message.
      if (isFull && order !== visited.at(-1)?.order) return { page, visited, hasMore: true }
      visited.push(value)
      results.work += selector.work

      const isWanted = arrival?.message.tenant === tenant && selector.isSelected(channel)
      if (!isWanted || hasExpired(arrival, results.nowMs)) continue
      page.getOrInsertComputed(arrival, () => new Set()).add(channel)
      bytes += frameBytes + arrival.message.tail.length
    }
    return { page, visited, hasMore: false }
  }

  /** Moves the cursor of a poll from `now` past the present values, or its next poll would get them. */
  skip(request: Subscribe): void {
    const { subscriber } = request
    if (subscriber.valuesCursor === undefined || this.#channels.size === 0) return
    const cursor = new ValuesCursor('')
    subscriber.valuesCursor = cursor.advance(this.#findByName(request, cursor) ?? this.#index.latest).toString()
  }

  /**
   * Erases the values of a purged channel or pattern. A node may learn of a purge long after `purgedMs`, as when it opens
   * a tenant on JetStream, and then keeps the values that are clearly newer.
   */
  erase(tenant: string, name: string, purgedMs = this.results.nowMs): void {
    const { nowMs } = this.results
    const glob = toGlob(name)
    const untilMs = purgedMs + ephemeralLimits.maxAgeMs
    if (nowMs < untilMs) this.#recentPurges.push({ tenant, glob, ms: nowMs })

    const candidates = [...this.#listCandidates(tenant, name)]
    this.results.work += candidates.length
    for (const values of candidates.filter(({ channel }) => glob.matches(channel))) {
      for (const value of values.bySender.values()) {
        if (arrivalOf(value).acceptedMs < untilMs) this.#delete(values, value)
      }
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
      for (const value of values.bySender.values()) if (hasExpired(arrivalOf(value), nowMs)) this.#delete(values, value)
    }
  }
}
