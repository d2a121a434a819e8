// Purges. A purge is stored as one marker for each channel or pattern, which says that all earlier messages of those
// channels are deleted. A marker is a last value on an internal channel of the same tenant, so it is ordered,
// replicated and saved like any other. This file indexes the markers, and `Channels` removes the messages. The README
// has the rules.
import type { Refusal } from '../../shared/errors.js'
import type { SharedLimit } from '../../shared/quota.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import { orderPositionOf } from '../log/lamport-order.js'
import type { NewMessage } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { Subscribe } from '../step.js'
import { Glob } from './glob.js'
import { NameIndex } from './name-index.js'
import { isMarkerName, isPatternName, isPresenceName, markerName, plainName, targetOf } from './names.js'

/**
 * The limits on purges:
 * - `names`: the maximum number of channels and patterns in one purge.
 * - `count`: the maximum number of markers at a node.
 * - `perByte`: the maximum number of markers per byte of `maxMemory`. The lower of the two limits applies.
 */
export const purgeLimits = { names: 100, count: 100_000, perByte: 1 / 16_384 }

/** The channels to purge. Patterns have the form that `patternName` gives, and end in their only star. */
export type Selection = Pick<Subscribe, 'tenant' | 'channels'>

/**
 * Returns the markers that make up a purge. `keyOf` returns an idempotency key for each marker. Without the key, a
 * delayed retry of the purge would also delete messages that were published in the meantime.
 */
export const toMarkers = (
  { tenant, channels }: Selection,
  publisher = '',
  keyOf?: (name: string) => string,
): NewMessage[] =>
  channels.map((name) => ({
    tenant,
    channel: markerName(name),
    head: '',
    tail: '"purge":true}',
    publisher,
    ...(keyOf && { dedupKey: { user: publisher, key: keyOf(name), digest: 0 } }),
  }))

/** The latest purge of one channel, or of all channels that begin with `prefix`. */
export interface Marker {
  /** The key under which `Purges` indexes this marker. See `keyOf`. */
  readonly name: string
  readonly tenant: string
  /** The internal channel whose last value is this marker. */
  readonly channel: string
  readonly prefix: string
  readonly isPattern: boolean
  /** Messages before this Lamport time are purged. */
  time: number
  /**
   * A subscriber whose cursor is before this Lamport time may have missed a purged message. The value is normally
   * `time`. It is later if a purged message arrived, or was removed, after the marker was committed.
   */
  missedBefore: number
  /** When the marker expires, in milliseconds on the cluster's clock. It only grows. */
  untilMs: number
  /** How many stored records hold this marker. */
  records: number
}

/** The record of a marker. One from the state file has no `acceptedAtMs`. */
type MarkerRecord = Pick<Entry, 'tenant' | 'channel' | 'lastValue'> & Partial<Pick<Entry, 'acceptedAtMs'>>

const full: Refusal = {
  code: 'quota_exceeded',
  limit: 'purges',
  reason:
    'the quota of this caller for purges is full: use fewer and broader patterns, or raise --max-memory and the heap size',
}

const keyOf = (tenant: string, prefix: string, isPattern = false): string =>
  `${tenant}\0${prefix}${isPattern ? '\0' : ''}`

/** Returns the text before a pattern's star. A channel name is returned unchanged. */
const prefixOf = (name: string): string => (isPatternName(name) ? new Glob(plainName(name)).prefix : name)

/** Returns the key under which a marker counts towards the quota of the caller that requested the purge. */
const ownerOf = ({ tenant, publisher = '' }: Pick<NewMessage, 'tenant' | 'publisher'>): string =>
  `${tenant}\0${publisher}`

/** The markers of one message store. */
export class Purges {
  /** The number of stored markers. */
  count = 0
  /** The Lamport time of the latest purge, or 0. No marker can apply to a message with a later time. */
  latest = 0
  /** Increases with each purge that this node learns of. */
  version = 0
  /** The purges whose messages are still being removed, each with the name of the channel at which to continue. */
  readonly pending = new Map<Marker, string>()
  /** The markers that last longer at this node than the other nodes know. See `LastValues.extendMarker`. */
  readonly extended = new Set<Marker>()
  /** Called with the channel or pattern of each purge that this node learns of, and its `acceptedAtMs`. */
  onPurge: ((tenant: string, name: string, purgedMs: number | undefined) => void) | undefined
  readonly #byKey = new Map<string, Marker>()
  readonly #sorted = new NameIndex<Marker>()
  /**
   * The prefix lengths of all pattern markers so far. To find a channel's markers, its name is cut to each of these
   * lengths and looked up in `#byKey`.
   */
  readonly #lengths = new Set<number>()
  /**
   * The markers whose records are not stored. They stay in force until they expire. A node drops all its
   * records when it switches to another history, which may still hold the purged messages. Without the markers, the
   * node would deliver those messages again.
   */
  readonly #orphans = new Set<Marker>()

  /** `quota` counts the markers of each caller, in all stores of the node. */
  constructor(private readonly quota: SharedLimit) {}

  /** Returns a refusal unless there is capacity for these new markers. Other traffic cannot use up their quota. */
  checkCapacity(added: readonly NewMessage[]): Refusal | undefined {
    const first = added[0]
    if (!first) return undefined
    return added.length > this.quota.capacityFor(ownerOf(first)) ? full : undefined
  }

  /** Indexes a marker's record that was stored, and returns its marker. */
  add(entry: Entry): Marker {
    const marker = this.learn(entry, orderPositionOf(entry).time)
    this.quota.add(ownerOf(entry), 1)
    this.count++
    marker.records++
    this.#orphans.delete(marker)
    return marker
  }

  /** Undoes `add` for a record that was removed. Its purge stays in force until the marker expires. */
  remove(entry: Entry): void {
    const marker = this.learn(entry, orderPositionOf(entry).time)
    this.quota.add(ownerOf(entry), -1)
    this.count--
    marker.records--
    if (marker.records === 0) this.#orphans.add(marker)
  }

  /** Puts the purge with this Lamport time into force, whether or not its record is stored. */
  learn({ tenant, channel, lastValue, acceptedAtMs }: MarkerRecord, time: number): Marker {
    const marker = this.#getOrCreateMarker(tenant, channel)
    marker.untilMs = Math.max(marker.untilMs, lastValue?.untilMs ?? 0)
    if (marker.records === 0) this.#orphans.add(marker)

    // Only a purge that is later than the known one has further messages to remove.
    if (time <= marker.time) return marker
    marker.time = time
    marker.missedBefore = Math.max(marker.missedBefore, time)
    this.latest = Math.max(this.latest, time)
    this.version++
    this.pending.set(marker, marker.prefix)
    this.onPurge?.(tenant, targetOf(channel), acceptedAtMs)
    return marker
  }

  /** Returns the marker with this internal channel, and creates one with the time 0 if there is none. */
  #getOrCreateMarker(tenant: string, channel: string): Marker {
    const target = targetOf(channel)
    const prefix = prefixOf(target)
    const isPattern = isPatternName(target)
    const name = keyOf(tenant, prefix, isPattern)
    const existing = this.#byKey.get(name)
    if (existing) return existing

    const marker = { name, tenant, channel, prefix, isPattern, time: 0, missedBefore: 0, untilMs: 0, records: 0 }
    this.#byKey.set(name, marker)
    this.#sorted.add(marker)
    if (isPattern) this.#lengths.add(prefix.length)
    return marker
  }

  /**
   * Forgets each marker that has no record any more and has expired by the cluster's clock. Such a marker is also
   * forgotten if its time lies in the future. It then comes from a former cluster whose clock was ahead, and would
   * purge the new cluster's messages. `clockMs` is 0 while the cluster's clock is unknown.
   */
  expire(clockMs: number): void {
    if (clockMs <= 0) return
    for (const marker of this.#orphans) {
      const hasExpired = clockMs >= marker.untilMs
      const isInFuture = marker.time > clockMs * ticksPerMs
      if (!hasExpired && !isInFuture) continue
      this.#orphans.delete(marker)
      this.extended.delete(marker)
      this.#byKey.delete(marker.name)
      this.#sorted.delete(marker)
    }
  }

  /** Returns the Lamport time of the latest purge of exactly this channel or pattern, or 0. */
  timeOf(tenant: string, name: string): number {
    const key = keyOf(tenant, prefixOf(name), isPatternName(name))
    return this.#byKey.get(key)?.time ?? 0
  }

  /** Returns the latest marker that purges a channel's message with this Lamport time, if there is one. */
  findCovering(tenant: string, channel: string, time: number): Marker | undefined {
    if (time >= this.latest || isPresenceName(channel) || isMarkerName(channel)) return undefined
    const [latest] = this.#findMatching(tenant, channel).sort((a, b) => b.time - a.time)
    return latest && time < latest.time ? latest : undefined
  }

  /** Returns the marker of this channel, and the markers of all patterns that match it. */
  #findMatching(tenant: string, channel: string): Marker[] {
    const lengths = [...this.#lengths].filter((length) => length <= channel.length)
    const patternKeys = lengths.map((length) => keyOf(tenant, channel.slice(0, length), true))
    const keys = [keyOf(tenant, channel), ...patternKeys]
    return keys.flatMap((key) => this.#byKey.get(key) ?? [])
  }

  /** True while messages are still being removed from these channels or patterns. */
  isRemoving(selection: Selection): boolean {
    return this.pending.size > 0 && this.hasMarkerFor(selection, (marker) => this.pending.has(marker))
  }

  /**
   * True if `isWanted` returns true for any marker that may apply to the selected channels, or to a channel that one of
   * the selected patterns matches.
   */
  hasMarkerFor({ tenant, channels }: Selection, isWanted: (marker: Marker) => boolean): boolean {
    if (this.#byKey.size === 0) return false

    // Check the markers whose target starts with the prefix of a selected pattern: for the pattern `a.*`, these include
    // the markers of `a.b` and `a.b.*`. If both `a.*` and `a.b.*` are selected, only `a.*` is searched, so that no
    // marker is checked twice.
    const prefixes = [...new Set(channels.filter(isPatternName).map(prefixOf))]
    const hasShorterPrefix = (prefix: string): boolean =>
      prefixes.some((other) => other !== prefix && prefix.startsWith(other))
    for (const prefix of prefixes) {
      if (hasShorterPrefix(prefix)) continue
      const start = keyOf(tenant, prefix)
      for (const marker of this.#sorted.from(start)) {
        if (!marker.name.startsWith(start)) break
        if (isWanted(marker)) return true
      }
    }

    // Check the markers that cover a whole selected channel or pattern: the marker of `a.*` covers `a.b` and `a.b.*`.
    return channels.some((name) => this.#findMatching(tenant, prefixOf(name)).some(isWanted))
  }
}
