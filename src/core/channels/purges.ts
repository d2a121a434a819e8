// Purges. A purge is stored as one marker for each channel or pattern, which says that all earlier messages of those
// channels are deleted. A marker is a last value on an internal channel of the same tenant, so it is ordered,
// replicated and saved like any other. This file indexes the markers, and `Channels` removes the messages. The README
// has the rules.
import type { Refusal } from '../../shared/errors.js'
import type { SharedLimit } from '../../shared/quota.js'
import { orderPositionOf, ticksPerMs } from '../log/lamport-order.js'
import type { NewMessage } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { Subscribe } from '../step.js'
import { Glob } from './glob.js'
import { NameIndex } from './name-index.js'
import { isMarkerName, isPatternName, isPresenceName, markerName, plainName, targetOf } from './names.js'

/**
 * - `names`: the most channels and patterns in one purge.
 * - `count`, `perByte`: the most markers at a node, both as an absolute number and per byte of `maxMemory`.
 */
export const purgeLimits = { names: 100, count: 100_000, perByte: 1 / 16_384 }

/** The channels to purge. Patterns have the form that `patternName` gives, and end in their only star. */
export type Selection = Pick<Subscribe, 'tenant' | 'channels'>

/**
 * Returns the publishes that make up a purge. Each must be confirmed before the next is sent.
 *
 * The markers are written twice. A message with `ack: 'local'` may be confirmed while it is still on its way to this
 * node, and so be ordered after the first markers. This node commits those only once it has that message (rule R3), so
 * the second markers come later. `keyOf` makes an idempotency key, so that a delayed retry purges no later messages.
 */
export const toPublishes = (
  { tenant, channels }: Selection,
  publisher = '',
  keyOf?: (text: string) => string,
): NewMessage[][] =>
  ['first', 'second'].map((round) =>
    channels.map((name) => ({
      tenant,
      channel: markerName(name),
      head: '',
      tail: '"purge":true}',
      publisher,
      ...(keyOf && { dedupKey: { user: publisher, key: keyOf(round + name), digest: 0 } }),
    })),
  )

/** The latest purge of one channel, or of all channels that begin with `prefix`. */
export interface Marker {
  /** The key in the index. */
  readonly name: string
  readonly tenant: string
  readonly prefix: string
  readonly isPattern: boolean
  /** Messages before this Lamport time are purged. */
  time: number
  /** A cursor before this Lamport time may lack a purged message. It is later than `time` if one has arrived late. */
  missedBefore: number
  untilMs: number
  /** How many stored records hold this marker. */
  records: number
}

const full: Refusal = {
  code: 'quota_exceeded',
  limit: 'purges',
  reason: 'the quota of this caller for purges is full: use fewer and broader patterns, or raise the heap size',
}

const keyOf = (tenant: string, prefix: string, isPattern = false): string =>
  `${tenant}\0${prefix}${isPattern ? '\0' : ''}`

const prefixOf = (name: string): string => (isPatternName(name) ? new Glob(plainName(name)).prefix : name)

const ownerOf = ({ tenant, publisher = '' }: Pick<NewMessage, 'tenant' | 'publisher'>): string =>
  `${tenant}\0${publisher}`

/** The markers of one message store. */
export class Purges {
  /** The number of stored markers. */
  count = 0
  /** The Lamport time of the latest purge, or 0. Later messages need no lookup. */
  latest = 0
  /** Increases with each purge that this node learns of. */
  version = 0
  /** The purges whose messages are still being removed, each with the name of the channel at which to continue. */
  readonly pending = new Map<Marker, string>()
  readonly #byKey = new Map<string, Marker>()
  readonly #sorted = new NameIndex<Marker>()
  /** The lengths that the prefixes of patterns have had. A channel needs one lookup for each. */
  readonly #lengths = new Set<number>()
  /**
   * The markers without a record. An observer drops all its records when it moves to the other side of a partition, and
   * must not take purged messages from there.
   */
  readonly #orphans = new Set<Marker>()

  /** `quota` counts the markers of each caller, in all stores of the node. */
  constructor(private readonly quota: SharedLimit) {}

  /** Returns a refusal unless there is capacity for these new markers. Other traffic cannot use up their quota. */
  checkCapacity(added: readonly NewMessage[]): Refusal | undefined {
    return added[0] && added.length > this.quota.capacityFor(ownerOf(added[0])) ? full : undefined
  }

  /** Notes that a record with a marker was stored, if `count` is 1, or removed, if it is -1. */
  update(entry: Entry, count: 1 | -1): void {
    const marker = this.#open(entry.tenant, targetOf(entry.channel))
    const { time } = orderPositionOf(entry)
    this.quota.add(ownerOf(entry), count)
    this.count += count
    marker.records += count
    marker.untilMs = Math.max(marker.untilMs, entry.lastValue?.untilMs ?? 0)
    this.#orphans[marker.records === 0 ? 'add' : 'delete'](marker)
    if (time <= marker.time) return
    marker.time = time
    marker.missedBefore = Math.max(marker.missedBefore, time)
    this.latest = Math.max(this.latest, time)
    this.version++
    this.pending.set(marker, marker.prefix)
  }

  #open(tenant: string, target: string): Marker {
    const prefix = prefixOf(target)
    const isPattern = isPatternName(target)
    const name = keyOf(tenant, prefix, isPattern)
    const known = this.#byKey.get(name)
    if (known) return known
    const marker = { name, tenant, prefix, isPattern, time: 0, missedBefore: 0, untilMs: 0, records: 0 }
    this.#byKey.set(name, marker)
    this.#sorted.add(marker)
    if (isPattern) this.#lengths.add(prefix.length)
    return marker
  }

  /**
   * Forgets the markers without a record that have expired by the cluster's clock. It also forgets those from the
   * future: they come from a former cluster whose clock was ahead, and would purge the new cluster's messages.
   */
  expire(clockMs: number): void {
    for (const marker of clockMs > 0 ? this.#orphans : []) {
      if (clockMs < marker.untilMs && marker.time <= clockMs * ticksPerMs) continue
      this.#orphans.delete(marker)
      this.#byKey.delete(marker.name)
      this.#sorted.delete(marker)
    }
  }

  /** Returns the Lamport time of the latest purge of exactly this channel or pattern, or 0. */
  timeOf(tenant: string, name: string): number {
    return this.#byKey.get(keyOf(tenant, prefixOf(name), isPatternName(name)))?.time ?? 0
  }

  /** Returns the latest marker that purges a channel's message with this Lamport time, if there is one. */
  covering(tenant: string, channel: string, time: number): Marker | undefined {
    if (time >= this.latest || isPresenceName(channel) || isMarkerName(channel)) return undefined
    const [latest] = this.#matching(tenant, channel).sort((a, b) => b.time - a.time)
    return latest && time < latest.time ? latest : undefined
  }

  #matching(tenant: string, channel: string): Marker[] {
    const lengths = [...this.#lengths].filter((length) => length <= channel.length)
    const keys = lengths.map((length) => keyOf(tenant, channel.slice(0, length), true))
    return [keyOf(tenant, channel), ...keys].flatMap((key) => this.#byKey.get(key) ?? [])
  }

  /** True while messages are still being removed from these channels or patterns. */
  isRemoving(selection: Selection): boolean {
    return this.pending.size > 0 && this.concerns(selection, (marker) => this.pending.has(marker))
  }

  /** True if `isWanted` accepts a marker that may concern one of a subscriber's channels or patterns. */
  concerns({ tenant, channels }: Selection, isWanted: (marker: Marker) => boolean): boolean {
    if (this.#byKey.size === 0) return false
    const prefixes = [...new Set(channels.filter(isPatternName).map(prefixOf))]
    // Pass over each marker only once, however many of the patterns overlap.
    for (const prefix of prefixes.filter(
      (each) => !prefixes.some((other) => other !== each && each.startsWith(other)),
    )) {
      const start = keyOf(tenant, prefix)
      for (const marker of this.#sorted.from(start)) {
        if (!marker.name.startsWith(start)) break
        if (isWanted(marker)) return true
      }
    }
    return channels.some((name) => this.#matching(tenant, prefixOf(name)).some(isWanted))
  }
}
