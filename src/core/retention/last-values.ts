// Last values. A last value is the newest message of a channel with a retention rule such as `sensor:*=newest:30d`.
//
// `Channels` stores these messages and reports them to this module. Last values are never evicted to free memory, so
// this module refuses new values that would exceed their share of the memory. When a node has died, this module copies
// the last values from its log for a live node to republish, and lists those copies in the order in which subscribers
// read them. The README has the rules.

import { joinRefusals, type Refusal } from '../../shared/errors.js'
import { Quota, shareLimits } from '../../shared/quota.js'
import type { Channel } from '../channels/channel.js'
import { NameIndex } from '../channels/name-index.js'
import { isJoined, isMarkerName, kindOf, namesIn } from '../channels/names.js'
import type { Marker, Purges } from '../channels/purges.js'
import { longestValueLifetimeMs, type Retention, valueLifetimeOf } from '../channels/retention-rules.js'
import { computeLifetimeMs, rankOf } from '../channels/revocations.js'
import { recordOverhead, splitAll } from '../log/block.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import { compareOrderPositions, orderPositionOf } from '../log/lamport-order.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { Block, LastValue, NewMessage, OrderPosition } from '../log/record.js'
import type { ChannelRef, Entry, OriginLog } from '../log/record-store.js'
import { costs, type Usage } from '../memory/usage.js'
import type { CoreOptions } from '../options.js'
import type { ChannelMap } from './channel-map.js'

/**
 * - `share`: the fraction of the channel memory limit, and of the channel count limit, that last values may use.
 * - `minBytes`: the minimum size that is charged for a payload, so that any value can be replaced by a deletion
 *   without needing more memory.
 */
export const lastValueLimits = { share: 0.5, minBytes: 512 }

const quotaFull: Refusal = {
  code: 'quota_exceeded',
  limit: 'last_values',
  reason:
    'the quota of this user or tenant for last values is full: store fewer or smaller values, or raise --retention-bytes and the heap',
}

const notSingleChannel: Refusal = {
  code: 'bad_request',
  reason: 'a last value (--channel-retention with an age) has one channel: publish one message for each channel',
}

/** Memory that is reserved for a last value from when this node accepts the value until it is committed. */
type Reservation = Pick<Entry, 'origin' | 'seq' | 'tenant' | 'publisher'> & { readonly bytes: number }

/** The channel of a last value, or the `RevocationRow` that stands for it. */
export type ValueHolder = ChannelRef & Pick<Channel, 'value'>

type ValueFinder = ChannelMap & { findValue(tenant: string, name: string): Entry | undefined }

/** Tracks the memory usage of the last values in one store, and indexes them. */
export class LastValues {
  /** The number of last values, including values that mark a deletion. */
  count = 0
  /** The channels with a value that is not in the state file yet. Undefined until that file is first saved. */
  changed: Set<ValueHolder> | undefined
  /** Called with the name of each channel whose value has expired. */
  onExpired: ((channel: string) => void) | undefined
  readonly #channels: ValueFinder
  readonly #purges: Purges
  readonly #hasRules: boolean
  readonly #quota: Quota<never>
  /** The longest age of a rule that has been shortened or removed, and when the last value of that rule expires. */
  readonly #formerRule = { ageMs: 0, untilMs: 0 }
  readonly #reservations = new Set<Reservation>()
  /**
   * The last values that were copied out of dead nodes' logs, sorted by the positions of the original messages in the
   * cluster-wide message order.
   */
  readonly #copies = new NameIndex<{ readonly name: string; readonly channel: Channel }>()

  /** Also creates the quota for last values, unless another store of this node already has. All stores share it. */
  constructor(channels: ValueFinder, options: CoreOptions, usage: Usage, purges: Purges) {
    const channelBytes = Math.min(usage.memory.max, options.maxChannels * costs.channel)
    this.#channels = channels
    this.#purges = purges
    this.#hasRules = longestValueLifetimeMs(options.channelRetention) > 0
    const maxBytes = Math.min(options.retentionBytes, options.maxLastValueBytes, channelBytes * lastValueLimits.share)
    usage.lastValues ??= new Quota(maxBytes, options, undefined, shareLimits.wideReserve)
    this.#quota = usage.lastValues
  }

  get isInUse(): boolean {
    return this.#hasRules || this.count > 0
  }

  /** How full the quota is, from 0 to 1. At 1, the heaviest publisher's new values are refused. */
  get usage(): number {
    this.#releaseCommitted()
    return this.#quota.usageBelow(shareLimits.wideReserve)
  }

  /** Returns the fraction of the quota that a tenant uses. */
  shareOf(tenant: string): number {
    return this.#quota.usedBy(tenant) / this.#quota.max
  }

  /**
   * Returns a refusal unless there is capacity to retain all last values in one publish. The refusal names the values
   * that do not fit, so the rest of a batch can be published again without them.
   */
  check(blocks: readonly Block[]): Refusal | undefined {
    if (!this.isInUse) return undefined
    this.#releaseCommitted()
    const tenant = blocks[0]?.tenant ?? ''
    const publisher = blocks[0]?.publisher ?? ''
    const isLastValue = (channel: string): boolean => namesIn(channel).some((name) => this.#isLastValue(tenant, name))
    const hasLastValues = blocks.some(({ channel, columns }) => (columns?.channels ?? [channel]).some(isLastValue))
    if (!hasLastValues) return undefined

    let bytes = 0
    const refusals = splitAll(blocks).map(({ channel, head, tail, attributes }) => {
      if (!isLastValue(channel)) return undefined
      if (isJoined(channel)) return notSingleChannel
      const value = { channel, attributes, payloadBytes: head.length + tail.length }
      const growth = growthOf(value, this.#channels.find(tenant, channel))
      if (growth > 0 && !this.#admits(tenant, bytes + growth, principalOf({ tenant, publisher }))) return quotaFull
      bytes += growth
      return undefined
    })
    return joinRefusals(refusals)
  }

  /**
   * True if `principal` may store `bytes` more of last values. Last values are never evicted, so the node cannot take
   * memory back from the heaviest publisher. Instead, the quota has a reserve that the heaviest publisher cannot use.
   * A publisher that holds much less may use part of that reserve.
   */
  #admits(tenant: string, bytes: number, principal: string): boolean {
    const quota = this.#quota
    if (quota.admits(tenant, bytes, principal)) return true
    return (
      quota.hasReserveAfter(tenant, bytes, shareLimits.narrowReserve) &&
      quota.hasHeavier(quota.usedByPrincipal(principal) + bytes)
    )
  }

  /** Releases the reservations of committed values, which `charge` has counted by now. */
  #releaseCommitted(): void {
    for (const reservation of this.#reservations) {
      const { origin, seq } = reservation
      if (seq > origin.committed && !origin.isDiscarded) break
      this.#reservations.delete(reservation)
      this.#quota.add(reservation.tenant, -reservation.bytes, principalOf(reservation))
    }
  }

  #isLastValue(tenant: string, name: string): boolean {
    return this.#channels.find(tenant, name)?.isLastValue ?? this.#channels.rules.of(tenant, name).kind === 'lastValue'
  }

  /**
   * Returns a copy of the message that is marked as a last value, with an expiry time counted from `clockMs`. If the
   * channel is not a last-value channel, the message is returned unchanged. JetStream uses this method instead of
   * `accept`, because there a message becomes a record only when it is committed. A purge marker lasts for at least
   * `jetStreamAgeMs`, so that it hides the purged messages for as long as the JetStream stream may hold them.
   */
  mark<Message extends NewMessage>(message: Message, clockMs: number, jetStreamAgeMs: number): Message {
    const { tenant, channel } = message
    if (!this.#isLastValue(tenant, channel)) return message
    const replaced = this.#channels.find(tenant, channel)?.value
    const untilMs = computeExpiryMs(message, clockMs, this.#channels.rules.of(tenant, channel), replaced)
    const hiddenMs = isMarkerName(channel) ? Math.ceil(clockMs + jetStreamAgeMs) : 0
    return { ...message, lastValue: { untilMs: Math.max(untilMs, hiddenMs) } }
  }

  /** Marks a newly accepted record as a last value, and reserves memory for the record until it is committed. */
  accept(entry: Entry, channel: Channel): void {
    const { origin, seq, time, publisher } = entry
    entry.lastValue = { untilMs: computeExpiryMs(entry, time / ticksPerMs, channel.retention, channel.value) }
    const bytes = growthOf(entry, channel)
    this.#reservations.add({ origin, seq, tenant: channel.tenant, publisher, bytes })
    this.#quota.add(channel.tenant, bytes, principalOf(entry))
  }

  /** Marks a newly accepted revocation as a last value. It has no channel, and a quota of its own. */
  acceptRevocation(entry: Entry): void {
    const retention = this.#channels.rules.of(entry.tenant, entry.channel)
    entry.lastValue = { untilMs: computeExpiryMs(entry, entry.time / ticksPerMs, retention, undefined) }
  }

  /** Counts a last value that is now retained. For a revocation, nothing else is needed, because nobody subscribes to it. */
  register(entry: Entry): void {
    this.count++
    this.changed?.add(entry.channelRef as ValueHolder)
    entry.origin.lastValueSeqs.add(entry.seq)
  }

  /** Undoes `register`. */
  unregister(entry: Entry): void {
    this.count--
    entry.origin.lastValueSeqs.delete(entry.seq)
  }

  /** Counts and indexes a last value that was added to its channel. Purges have a quota of their own. */
  charge(entry: Entry): void {
    const channel = entry.channelRef as Channel
    this.register(entry)
    if (isMarkerName(channel.name)) this.#indexMarker(entry)
    else this.#quota.add(entry.tenant, costOf(entry), principalOf(entry))

    const original = entry.lastValue?.original
    if (original) this.#copies.add({ name: keyOf(original.time, original.origin.id), channel })
  }

  /** Undoes `charge` for a last value that was removed from its channel. */
  release(entry: Entry): void {
    const channel = entry.channelRef as Channel
    this.unregister(entry)
    if (isMarkerName(channel.name)) this.#purges.remove(entry)
    else this.#quota.add(entry.tenant, -costOf(entry), principalOf(entry))

    const original = entry.lastValue?.original
    if (original) this.#copies.delete({ name: keyOf(original.time, original.origin.id), channel })
  }

  /** Indexes a marker's record. The node that has accepted the marker may have had shorter rules than this node. */
  #indexMarker(entry: Entry): void {
    const marker = this.#purges.add(entry)
    const lifetimeMs = valueLifetimeOf((entry.channelRef as Channel).retention) ?? 0
    const purgedMs = Math.ceil(marker.time / ticksPerMs)
    const formerUntilMs = Math.min(purgedMs + this.#formerRule.ageMs, this.#formerRule.untilMs)
    this.#purges.extended.delete(marker)
    this.#extend(marker, Math.max(purgedMs + lifetimeMs, formerUntilMs), entry)
  }

  /**
   * Makes all markers last for the age of a saved value, if the current rules give it a shorter age. Its rule may have
   * been in force until `clockMs`, so a stopped node may hold other values of that rule, which this node never had.
   */
  recordFormerRule({ tenant, channel, lastValue }: ValueCopy, clockMs: number): void {
    if (isMarkerName(channel) || kindOf(tenant) === 'revocations') return
    const ageMs = lastValue.untilMs - Math.ceil(lastValue.original.time / ticksPerMs)
    const lifetimeMs = valueLifetimeOf(this.#channels.rules.of(tenant, channel)) ?? 0
    if (ageMs <= Math.max(lifetimeMs, this.#formerRule.ageMs)) return
    this.#formerRule.ageMs = ageMs
    this.#formerRule.untilMs = Math.ceil(clockMs) + ageMs
  }

  /**
   * If a purge covers the value with this Lamport time, makes its marker last until the value would have expired, and
   * returns true. A value keeps the age of the rule under which it was accepted, so a stopped or partitioned node may
   * hold it for much longer than the current rules suggest.
   */
  extendMarker({ tenant, channel }: Pick<NewMessage, 'tenant' | 'channel'>, time: number, untilMs: number): boolean {
    const marker = this.#purges.findCovering(tenant, channel, time)
    if (marker) this.#extend(marker, untilMs, this.#recordOf(marker))
    return marker !== undefined
  }

  /** Postpones the expiry of a marker, and of its record if there is one, to at least `untilMs`. */
  #extend(marker: Marker, untilMs: number, record: Entry | undefined): void {
    marker.untilMs = Math.max(marker.untilMs, untilMs)
    if (!record?.lastValue || record.lastValue.untilMs >= marker.untilMs) return
    record.lastValue = { ...record.lastValue, untilMs: marker.untilMs }
    this.changed?.add(record.channelRef as Channel)
    this.#purges.extended.add(marker)
  }

  #recordOf({ tenant, channel }: Marker): Entry | undefined {
    return this.#channels.find(tenant, channel)?.value
  }

  /**
   * Yields the records that a member must append again as copies: the markers that it has extended, so that all nodes
   * keep them for as long, and the values in these dead nodes' logs, so that they survive when those logs are
   * discarded.
   */
  *findValuesToCopy(origins: readonly OriginLog[]): Generator<Entry> {
    for (const marker of this.#purges.extended) {
      const record = this.#recordOf(marker)
      if (record) yield record
    }
    for (const origin of origins) {
      for (const seq of origin.lastValueSeqs) yield origin.at(seq) as Entry
    }
  }

  /**
   * True if the last value at `position` would be new to its channel at this node. It is not new if the channel
   * already has that value or a later message, or was purged after `position`.
   */
  lacks(value: Pick<NewMessage, 'tenant' | 'channel' | 'tail'>, position: OrderPosition): boolean {
    const { tenant, channel } = value
    if (this.#purges.findCovering(tenant, channel, position.time)) return false
    const last = this.#channels.findValue(tenant, channel) ?? this.#channels.find(tenant, channel)?.ring.last
    if (!last) return true
    const order = rankOf(last) - rankOf(value) || compareOrderPositions(orderPositionOf(last), position)
    return order < 0
  }

  /**
   * Called when a republished copy of a last value is committed. The copy may bring a value that this node never had,
   * for example from a state file. A copy is delivered at the position of its original, so subscribers whose cursors
   * are past that position will never receive it. This method raises a floor, so that they get a gap instead.
   */
  raiseFloorForCopy(copy: Entry): void {
    const { origin, seq, tenant } = copy
    const floor = this.#channels.rules.ordinaryFloor
    if (isMarkerName(copy.channel)) return
    if (kindOf(tenant) === 'revocations') return
    if (this.lacks(copy, orderPositionOf(copy))) origin.floors.raise(floor, seq)
  }

  /**
   * Yields the last values that were copied out of dead nodes' logs, in the order of their original messages, starting
   * after the given Lamport time and node id. If the node id is omitted, all values with exactly that Lamport time are
   * skipped.
   */
  *copiesAfter(time: number, origin = '~'): Generator<Entry, undefined> {
    for (const { channel } of this.#copies.from(`${keyOf(time, origin)}\0`)) yield channel.value as Entry
  }
}

/** Returns when a value expires that is accepted at `clockMs`, and replaces the value `replaced`. */
const computeExpiryMs = (
  value: Pick<NewMessage, 'tenant' | 'channel' | 'tail' | 'publisher'>,
  clockMs: number,
  retention: Retention,
  replaced: Entry | undefined,
): number => {
  const acceptedMs = Math.ceil(clockMs)
  const revocationMs = computeLifetimeMs(value)
  if (revocationMs !== undefined) return acceptedMs + revocationMs

  // The new value must not expire before the value that it replaces, even if this node's retention rule has a shorter
  // age. Otherwise a node that was disconnected could bring the replaced value back.
  const lifetimeMs = valueLifetimeOf(retention) ?? 0
  return Math.max(acceptedMs + lifetimeMs, replaced?.lastValue?.untilMs ?? 0)
}

/** A copy of a last value. It names the order position of its original, and its `ttlMs` is the time that remains. */
export type ValueCopy = NewMessage & { readonly lastValue: Required<LastValue> }

/**
 * Returns a last value as a message that can be appended to another log. The copy records the position of the original,
 * and keeps the value's expiry time.
 */
export const copyOf = (entry: Entry, log: LamportOrderedLog, nowMs: number): ValueCopy => {
  const { tenant, channel, head, tail, publisher, attributes, origin, seq, time, expiresMs, lastValue } = entry
  const original = lastValue?.original ?? { seq, time, origin: { id: origin.id } }
  const ttl = Number.isFinite(expiresMs) && { ttlMs: Math.max(0, Math.floor(expiresMs - nowMs)) }
  const content = { head, tail, ...(attributes && { attributes }) }
  return { tenant, channel, publisher, ...content, ...ttl, lastValue: { untilMs: log.expiryOf(entry), original } }
}

/** Returns a string sort key for a record. Comparing two keys gives the cluster-wide order of their messages. */
const keyOf = (time: number, origin: string): string => String(time).padStart(16, '0') + origin

const principalOf = ({ tenant, publisher }: Pick<Entry, 'tenant' | 'publisher'>): string => `${tenant}\0${publisher}`

type Sized = Pick<Entry, 'channel' | 'payloadBytes' | 'attributes'>

/**
 * Returns the bytes that a last value counts towards the memory limit for last values. The payload size is rounded up
 * to a power of two, so that a value of about the same size can replace it even when the limit is reached.
 */
export const costOf = ({ channel, payloadBytes, attributes = '' }: Sized): number => {
  const bytes = Math.max(lastValueLimits.minBytes, payloadBytes + attributes.length)
  return costs.channel + recordOverhead + channel.length + 2 ** Math.ceil(Math.log2(bytes))
}

/** Returns how many more bytes of the quota a channel needs if `value` replaces its current last value. */
const growthOf = (value: Sized, channel: Channel | undefined): number => {
  const replacedBytes = channel?.value ? costOf(channel.value) : 0
  return Math.max(0, costOf(value) - replacedBytes)
}
