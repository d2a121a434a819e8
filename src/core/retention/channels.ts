// Retention: which committed messages each channel retains, and when they are evicted. The message store adds messages
// in log order. Each channel remembers its floor for each node that accepted messages. Every eviction that a subscriber
// could notice raises a floor. A subscriber whose cursor is below a floor receives a gap event, and so never misses a
// message silently.

import { Channel, channelsOf, retentionOf, SharedChannels } from '../channels/channel.js'
import { isJoined, isMarkerName, kindOf, lossTarget, markerName, namesIn, occupancyTenant } from '../channels/names.js'
import { type Marker, Purges } from '../channels/purges.js'
import { retainsOnlyNewest } from '../channels/retention-rules.js'
import { RevocationRow, RevocationTable } from '../channels/revocation-table.js'
import { rankOf } from '../channels/revocations.js'
import { detachString } from '../log/block.js'
import { byOrderPosition, compareOrderPositions, orderPositionOf } from '../log/lamport-order.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { ChannelRef, Entry, OriginLog, Run } from '../log/record-store.js'
import { Usage } from '../memory/usage.js'
import type { CoreOptions } from '../options.js'
import type { ChannelFloor } from '../peer-messages.js'
import { ChannelRegistry, removalWork } from './channel-registry.js'
import { DedupKeys, type Duplicate } from './dedup-keys.js'
import { LastValues } from './last-values.js'

/**
 * A channel remembers its own floors for this many retention periods. After that, they are merged into a coarser floor
 * of the `OriginLog`. A channel whose messages may outlive `--retention-seconds` remembers its floors for longer: the
 * longest age of any retention rule is added.
 */
const floorRetentions = 3
/** The number of channels that one sweep checks. The next sweep continues where the last one stopped. */
const sweepCount = 4000
/** How many of them one step checks. Each takes several cache misses, so all at once would delay messages. */
export const sweepCountPerStep = 500
/**
 * Called whenever an internal presence channel changes, which holds either a user's lease on a room or a room's member
 * list. `isRetained` is false if the channel no longer has a message.
 */
export type PresenceListener = (channel: Channel, isRetained: boolean) => void

/** Orders the last values of one channel. The highest one stays. */
const byPrecedence = (a: Entry, b: Entry): number => rankOf(a) - rankOf(b) || byOrderPosition(a, b)

/**
 * All channels of a store, with their retained messages. Each channel limits the number and age of its messages. Their
 * total size is limited across all channels, and `Eviction` chooses whose messages are evicted to free memory. Only
 * committed messages are retained.
 */
export class Channels extends ChannelRegistry {
  #dirty: Channel[] = []
  /**
   * The number of the current wake-up round, which each call of `drainDirty` increments. See
   * `Channel.lastChangedRound`.
   */
  #round = 1
  /**
   * A serial number for each bulk insertion or eviction of messages, so that one operation updates each channel only
   * once. See `Channel.lastVisitedPass`.
   */
  #pass = 1
  /** The channels from which messages were evicted since the last call of `#finishEviction`. */
  #evictedFrom: Channel[] = []
  /**
   * The messages that were evicted from all their channels since the last call of `#finishEviction`, and are waiting to
   * be freed.
   */
  #evicted: Entry[] = []
  readonly dedupKeys: DedupKeys
  readonly lastValues: LastValues
  readonly purges: Purges
  /** The retained revocations, which have no channels. */
  readonly #revocations: RevocationTable
  #revocationSweep: Iterator<Entry, undefined> | undefined
  /** The number of revocations that the current sweep has yet to check. */
  #revocationsLeft = 0
  /**
   * The discarded logs that still have records, each with the sequence number up to which its records must be removed.
   */
  readonly forgetting = new Map<OriginLog, number>()
  #sweep: IterableIterator<Channel> | undefined
  /** A placeholder channel for records whose message has been evicted, but whose idempotency key is still kept. */
  #placeholder: ChannelRef = { tenant: '', name: '\0' }
  /** The number of channels that the current sweep has yet to check. */
  #sweepLeft = 0
  /** The channel at which the sweep ran out of work budget, and with which it continues. */
  #interrupted: Channel | undefined
  /**
   * A listener that is called whenever a channel's floor rises. It forwards the new floor to the nodes that replicate
   * from this node.
   */
  floorListener: { onFloorRaised(channel: Channel, origin: OriginLog, seq: number): void } | undefined
  /** Callbacks that are invoked for each new message while an operator is measuring message rates. */
  readonly taps: ((entry: Entry) => void)[] = []
  count = 0

  constructor(
    orderedLog: LamportOrderedLog,
    options: CoreOptions,
    usage = new Usage(options),
    readonly counters = { evicted: 0 },
    private readonly onPresence?: PresenceListener,
  ) {
    super(orderedLog, options, usage)
    this.purges = new Purges(usage.markers)
    this.#revocations = new RevocationTable(orderedLog.records)
    this.lastValues = new LastValues(this, options, usage, this.purges)
    this.dedupKeys = new DedupKeys({ orderedLog, quotas: usage.dedupQuotas, windowMs: options.retentionMs })
  }

  /** The total size of the retained messages, in bytes. */
  get bytes(): number {
    return this.accounts.bytes
  }

  /**
   * Releases this store's share of the node's quotas. It is called on JetStream, when a tenant is closed or its
   * JetStream stream was deleted.
   */
  close(): void {
    for (const origin of this.orderedLog.origins) this.dedupKeys.forget(origin, Number.POSITIVE_INFINITY)
    for (const channel of this.all()) {
      const { value } = channel
      if (value) this.lastValues.release(value)
      if (channel.isCounted) this.usage.channels.add(channel.tenant, -1)
      if (channel.retention.kind === 'presence') this.onPresence?.(channel, false)
      this.accounts.assign(channel, undefined)
      this.release(channel)
    }
    for (const entry of this.#revocations.entries()) this.#releaseRevocation(entry)
    this.accounts.close()
  }

  /** Returns the last value of a channel, which may be that of a revocation. */
  findValue(tenant: string, name: string): Entry | undefined {
    if (kindOf(tenant) === 'revocations') return this.usage.revocations.findRecord(name, this.orderedLog.records)
    return this.find(tenant, name)?.value
  }

  /** Returns the channels that have changed since the last call. */
  drainDirty(): readonly Channel[] {
    const dirty = this.#dirty
    if (dirty.length === 0) return dirty
    this.#dirty = []
    this.#round++
    return dirty
  }

  protected awaitsWake(channel: Channel): boolean {
    return channel.lastChangedRound === this.#round
  }

  /** Queues a channel for the next wake-up of subscribers, unless it has none or is already queued. */
  #markChanged(channel: Channel): void {
    if (channel.lastChangedRound === this.#round || channel.subscribers.length === 0) return
    channel.lastChangedRound = this.#round
    this.#dirty.push(channel)
  }

  /**
   * Marks a channel and its patterns as changed, so that their subscribers are woken. A local eviction does not need to
   * call this method: waiting subscribers have already received the evicted message, or are about to be woken for it.
   */
  #wake(channel: Channel): void {
    this.#markChanged(channel)
    for (const pattern of channel.patterns) this.#markChanged(pattern)
  }

  /**
   * Notifies the memory accounting, presence tracking and the matching patterns that a channel has gained or lost
   * messages.
   */
  #onContentChanged(channel: Channel, hasLost: boolean): void {
    const { last } = channel.ring
    if (!last) channel.hasValue = false
    // A pinned message is never evicted to free memory, so its channel is in no publisher's account.
    const isPinned = last && (channel.retention.kind === 'presence' || last.lastValue)
    const publisher = last?.publisher ?? channel.publisher ?? ''
    this.accounts.assign(channel, isPinned ? undefined : publisher)
    // Notify presence tracking that this presence channel has changed. Skip the notification while the channel briefly
    // holds two messages: the older one is about to be evicted, and that eviction calls this method again.
    if (channel.retention.kind === 'presence' && channel.ring.length < 2)
      this.onPresence?.(channel, channel.ring.length > 0)
    if (!hasLost) return
    for (const pattern of channel.patterns) pattern.inheritFloors(channel)
  }

  /**
   * Adds a run of committed messages to their channels. If deduplication finds that the batch repeats a stored message,
   * adds nothing and returns that message. Only a batch of one message can be a duplicate (see `MessageStore.runAt`).
   */
  retain(run: Run, nowMs: number): Duplicate | undefined {
    this.nowMs = nowMs
    const original = this.dedupKeys.admit(run[0], nowMs)
    if (original) this.#discard(run[0])
    else this.#insert(run)
    return original
  }

  /**
   * Adds a batch of messages that another node has already committed. That node has checked them for duplicates, so the
   * check is not repeated.
   */
  adopt(run: Run, nowMs: number): void {
    this.nowMs = nowMs
    this.dedupKeys.retain(run[0])
    if (run[0].hasPayload) this.#insert(run)
    else this.#discard(run[0])
  }

  /**
   * Drops a committed message that is not retained, also if `retain` has thrown an exception partway. The message's
   * idempotency key is released, so that a retry is not dropped as a duplicate.
   */
  abandon(entry: Entry): void {
    if (entry.isRetained) return
    for (const name of namesIn(entry.channel)) {
      const channel = this.find(entry.tenant, name)
      if (!channel) continue
      channel.ring.remove(entry)
      this.accounts.assign(channel, undefined)
    }
    this.dedupKeys.release(entry)
    entry.origin.drop(entry.seq)
  }

  /**
   * Adds a run of messages to their channels and to the memory accounting. Then evicts whatever they replace or push
   * out, and the new messages themselves if they are already purged or too old.
   */
  #insert(run: Run): void {
    const { origin, seq, acceptedAtMs, lastValue } = run[0]
    // A last value is always a run of its own.
    if (lastValue && kindOf(run[0].tenant) === 'revocations') {
      this.#insertRevocation(run[0])
      return
    }

    const overflowing = this.usage.presenceOverflow.isFull
      ? run.filter((entry) => this.#addsPresence(entry))
      : undefined
    const channels = this.#fillRings(run)

    // Replace the publisher's name in the records with the equal string that the channel already holds. Each request
    // brings its own copy of the name, so the node would otherwise keep one extra string for each request whose
    // messages it retains.
    const sharedPublisher = channels[0]?.publisher === run[0].publisher ? channels[0].publisher : run[0].publisher
    for (const entry of run) {
      entry.publisher = sharedPublisher
      entry.isRetained = true
      entry.isPinned = lastValue !== undefined || channelsOf(entry)[0]?.retention.kind === 'presence'
    }
    origin.onRetained(seq)
    this.#chargeMessages(run)
    this.dedupKeys.retainRun(run)

    // Evict the messages that the new ones replace, or push out of a full channel.
    try {
      for (const channel of channels) {
        if (channel.hasValue || lastValue) this.#retainLatest(channel)
        while (channel.ring.length > channel.retention.count) this.#evictFrom(channel, channel.ring.at(0) as Entry)
      }
    } finally {
      this.#finishEviction()
    }

    // A restored value, or a message of another history, may be covered by a purge that is already known.
    const { time } = lastValue?.original ?? run[0]
    if (time <= this.purges.latest) this.#purgeNew(run)

    // Immediately evict messages that are already older than the retention time. They come from a node that was cut
    // off for long, and other nodes may have evicted them already.
    const ageMs = this.nowMs - acceptedAtMs
    const shortestAgeMs = this.rules.ages.at(-1) as number
    if (ageMs > shortestAgeMs && !lastValue) {
      for (const entry of run) {
        if (entry.isRetained && ageMs > retentionOf(entry).ageMs) this.evict(entry)
      }
    }

    if (overflowing) this.#evictPresence(overflowing)
    this.usage.eviction.evictToLimit()
    this.#evictExcessChannels()
  }

  /** Retains a revocation. If there is one with the same names, removes the one that has less precedence. */
  #insertRevocation(entry: Entry): void {
    const stored = this.findValue(entry.tenant, entry.channel)
    this.usage.revocations.add(entry, this.#revocations)
    this.lastValues.register(entry)
    entry.isPinned = true
    if (stored) this.evict(byPrecedence(stored, entry) < 0 ? stored : entry)
  }

  /** Undoes `#insertRevocation`. It raises no floor, because no subscriber can miss a revocation. */
  #releaseRevocation(entry: Entry): void {
    this.usage.eviction.work += removalWork.channel
    this.lastValues.changed?.delete(entry.channelRef as RevocationRow)
    this.lastValues.unregister(entry)
    this.usage.revocations.remove(entry, this.#revocations)
    entry.isRetained = false
  }

  /** True for a presence record of a room that replaces no other record, and that no client of this node waits for. */
  #addsPresence({ tenant, channel: name }: Entry): boolean {
    if (tenant === occupancyTenant || this.rules.of(tenant, name).kind !== 'presence') return false
    const channel = this.find(tenant, name)
    if (!channel) return true
    return channel.ring.length === 0 && channel.subscribers.length === 0 && this.nowMs >= channel.reservedUntilMs
  }

  /** Evicts presence records that do not fit into the memory. See `PresenceOverflow`. */
  #evictPresence(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (!entry.isRetained) continue
      const channel = entry.channelRef as Channel
      this.evict(entry)
      this.dropIfUnused(channel)
      this.usage.presenceOverflow.onEvicted(this.nowMs)
    }
  }

  /** Channels are normally evicted in the sweep, but a copy from a larger node creates them much faster than that. */
  #evictExcessChannels(): void {
    const { eviction } = this.usage
    if (eviction.hasExcessChannels) eviction.evictChannelsToLimit()
  }

  /**
   * Inserts a batch of records into the message buffers of their channels, and returns those channels. A channel may
   * appear in the result more than once.
   */
  #fillRings(run: Run): Channel[] {
    const channels: Channel[] = []
    const pass = this.#pass
    this.#pass++
    for (const entry of run) {
      const { channelRef } = entry
      if (channelRef instanceof Channel && channelRef.lastVisitedPass === pass) channelRef.ring.push(entry)
      else this.#addToRings(entry, pass, channels)
    }
    for (const tap of this.taps) {
      for (const entry of run) tap(entry)
    }
    return channels
  }

  /**
   * Appends a message to the buffer of each channel that it was published to, and updates those channels'
   * bookkeeping. The channels are appended to the output array `channels`.
   */
  #addToRings(entry: Entry, pass: number, channels: Channel[]): void {
    const { channelRef } = entry
    // Look up or create the record's channel, unless that was already done when the record arrived and the channel
    // still exists.
    if (!(channelRef instanceof Channel) || channelRef.isRemoved) entry.channelRef = this.#getOrCreateFor(entry)
    for (const channel of channelsOf(entry)) {
      this.countChannel(channel)
      channel.ring.push(entry)
      // The remaining messages of the batch need no further bookkeeping.
      channel.lastVisitedPass = pass
      this.#wake(channel)
      this.#onContentChanged(channel, false)
      channels.push(channel)
    }
  }

  /**
   * Evicts all messages that are older than the channel's newest last value (a message marked to be retained as the
   * channel's current state). The last value itself is evicted if an ordinary message follows it. This node's own
   * retention settings are ignored, so that all nodes retain the same value.
   */
  #retainLatest(channel: Channel): void {
    const { ring } = channel
    const entries = Array.from({ length: ring.length }, (_, index) => ring.at(index) as Entry)
    entries.sort(byPrecedence)
    const latest = entries.pop() as Entry
    channel.hasValue = latest.lastValue !== undefined
    // An ordinary message evicts the channel's last value (a message retained as the channel's current state), if there
    // is one. Earlier ordinary messages stay.
    if (!channel.hasValue) {
      const valueIndex = entries.findLastIndex(({ lastValue }) => lastValue)
      entries.splice(valueIndex + 1)
    }

    for (const entry of entries) {
      // A last value is republished as a copy when the node that accepted it has died. If the copy replaces the
      // original here, a subscriber that has not received the original may skip the copy too. So mark the original's
      // sequence number as evicted, which gives that subscriber a gap event. Nobody subscribes to purge markers.
      const { origin, seq } = entry
      const isReplacedByCopy = compareOrderPositions(entry, orderPositionOf(latest)) === 0
      if (isReplacedByCopy && !isMarkerName(channel.name)) origin.floors.raise('evicted', seq)
      this.#evictFrom(channel, entry)
    }
  }

  /**
   * Removes those messages of `run` that an existing purge covers, because they were published before the purge but
   * reached this node after it. If `run` is itself a purge marker, this starts to remove the purged messages.
   */
  #purgeNew(run: Run): void {
    for (const entry of run) {
      if (entry.channel === markerName(lossTarget)) this.markAllChanged()
      if (!entry.isRetained) continue
      for (const channel of channelsOf(entry)) {
        const marker = this.purges.findCovering(channel.tenant, channel.name, orderPositionOf(entry).time)
        if (!marker) continue
        this.#recordLateLoss(marker)
        this.#purge(channel, entry)
      }
    }
    this.applyPurges()
  }

  /**
   * Records that a purge has removed a message later than the purge was committed. Subscribers whose cursors are
   * already past the marker may have missed that message too, so their gaps must also get the reason `purged`.
   */
  #recordLateLoss(marker: Marker | undefined): void {
    if (marker) marker.missedBefore = Math.max(marker.missedBefore, this.orderedLog.lastTime + 1)
  }

  /** Continues to remove the messages of recent purges, within the step's work budget. */
  applyPurges(): void {
    const { pending } = this.purges
    for (const [marker, from] of pending) {
      pending.delete(marker)
      for (const channel of this.sortedFrom(marker.tenant, from)) {
        const isCovered = marker.isPattern ? channel.name.startsWith(marker.prefix) : channel.name === marker.prefix
        if (!isCovered) break
        const isDone = this.#purgeChannel(channel, marker)
        if (isDone) continue
        // The work budget is used up. The purge moves to the end of the queue, so that a large purge does not delay
        // the other purges.
        pending.set(marker, channel.name)
        return
      }
    }
  }

  /**
   * Removes a channel's messages that are older than the purge marker. Returns false if the step's work budget runs
   * out before the channel is done.
   */
  #purgeChannel(channel: Channel, marker: Marker): boolean {
    const { eviction } = this.usage
    while (eviction.mayContinue()) {
      eviction.work++
      const entry = channel.ring.at(0)
      // Purges do not apply to presence channels, whose messages are pinned.
      if (!entry || channel.retention.kind === 'presence') return true
      if (orderPositionOf(entry).time >= marker.time) return true
      if (this.orderedLog.lastTime > marker.time) this.#recordLateLoss(marker)
      this.#purge(channel, entry)
    }
    return false
  }

  /** Removes a purged message from one channel. A message with several channels stays in the other channels. */
  #purge(channel: Channel, entry: Entry): void {
    const { lastValue, origin, seq, expiresMs } = entry
    // `#evictFrom` raises no floor for a last value with a TTL, because it assumes that a newer value has replaced it.
    // A purged value has no replacement, so raise the floor here. Subscribers that missed the value then get a gap.
    if (lastValue && !lastValue.original && expiresMs > this.nowMs) this.#raiseFloor(channel, origin, seq, this.nowMs)
    if (channelsOf(entry).length === 1) this.#expire(entry)
    else this.#evictFrom(channel, entry)
    this.#finishEviction()
  }

  /** Finds or creates the channel of a record, or all its channels if it was published to several. */
  #getOrCreateFor({ tenant, channel }: Entry): Channel | SharedChannels {
    if (!isJoined(channel)) return this.getOrCreate(tenant, channel)
    const channels = namesIn(channel).map((name) => this.getOrCreate(tenant, name))
    return new SharedChannels(channels[0]?.tenant ?? '', channel, channels)
  }

  /** Adds newly retained messages to the memory accounting. */
  #chargeMessages(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (entry.lastValue) this.lastValues.charge(entry)
      if (entry.isPinned) this.addHeap(entry.channelRef as Channel, entry.size)
      else this.count++
    }
    this.accounts.chargeMessages(entries)
  }

  /** Removes evicted messages from the memory accounting. */
  #releaseMessages(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (entry.lastValue) {
        this.lastValues.release(entry)
        this.lastValues.extendMarker(entry, orderPositionOf(entry).time, this.orderedLog.expiryOf(entry))
      }
      if (entry.isPinned) this.addHeap(entry.channelRef as Channel, -entry.size)
      else this.count--
    }
    this.accounts.releaseMessages(entries)
  }

  /**
   * Evicts a message from all its channels, together with as many following messages of its batch as `maxBytes` and the
   * step's work budget allow. Exceptions are caught and logged: all nodes evict the same message at about the same
   * time, so an uncaught exception would crash the whole cluster.
   */
  protected evict(first: Entry, maxBytes = 0): void {
    if (first.channelRef instanceof RevocationRow) {
      this.#releaseRevocation(first)
      this.#discard(first)
      return
    }

    const { eviction } = this.usage
    const evicted: Entry[] = []
    const evictOne = (entry: Entry): void => {
      evicted.push(entry)
      for (const channel of channelsOf(entry)) this.#evictFrom(channel, entry)
    }
    const retention = retentionOf(first)
    const isAlike = (next: Entry): boolean =>
      next.isRetained && !next.isPinned && next.isRecent === first.isRecent && retentionOf(next) === retention

    try {
      evictOne(first)
      first.runWhile(maxBytes, (next) => {
        if (!isAlike(next) || !eviction.mayContinue()) return false
        evictOne(next)
        return true
      })
      this.#finishEviction()
    } catch (error) {
      // Drop the messages without the usual bookkeeping, and report a gap on all channels instead.
      const { origin } = first
      origin.records.onFailure(error)
      this.#drainEvicted()
      for (const entry of evicted) {
        if (entry.isRetained) this.#releaseMessages([entry])
        entry.isRetained = false
        this.abandon(entry)
        origin.floors.raise('evicted', entry.seq)
      }
      this.markAllChanged()
    }
  }

  /**
   * Removes a message from one channel, and raises the channel's floor, so that subscribers who missed the message get
   * a gap event. A message with a time to live does not raise the floor if it has expired or was replaced by a newer
   * message. The caller must call `#finishEviction` afterwards.
   */
  #evictFrom(channel: Channel, entry: Entry): void {
    this.usage.eviction.work += 1 + Math.floor(channel.patterns.length * removalWork.pattern)
    channel.ring.remove(entry)

    const isReplaced = entry.isPinned || (retainsOnlyNewest(channel.retention) && channel.ring.length > 0)
    // The channel need not record this eviction if the message belongs to a log that the cluster has discarded, or is a
    // last value that was copied out of a dead node's log. Subscribers who missed such a message receive a gap event
    // anyway.
    const { origin, seq, lastValue } = entry
    const isReportedAnyway =
      origin.isDiscarded ||
      (lastValue && (lastValue.original || seq <= Math.max(origin.floors.evicted, origin.floors.expired)))
    const isLoss = entry.ttlMs === undefined || (entry.expiresMs > this.nowMs && !isReplaced)
    if (isLoss && !isReportedAnyway) {
      this.#raiseFloor(channel, entry.origin, entry.seq, this.nowMs)
      channel.setLastEvicted(entry)
    } else if (isLoss) {
      origin.floors.raise('unattributed', seq)
    }

    if (channel.lastVisitedPass !== this.#pass) this.#evictedFrom.push(channel)
    channel.lastVisitedPass = this.#pass

    // A message with several channels is freed only when its last channel evicts it.
    const { channelRef } = entry
    if (channelRef instanceof SharedChannels) {
      channelRef.channels.delete(channel)
      if (channelRef.channels.size > 0) return
    }
    if (!entry.isPinned) this.counters.evicted++
    this.#evicted.push(entry)
  }

  /** Frees the messages that `#evictFrom` has removed, and updates each of their channels and accounts once. */
  #finishEviction(): void {
    if (this.#evictedFrom.length === 0) return
    const { channels, evicted } = this.#drainEvicted()
    // Update the accounts first, so that no message is evicted a second time if the code below throws.
    this.#releaseMessages(evicted)
    for (const entry of evicted) entry.isRetained = false
    for (const channel of channels) this.#onContentChanged(channel, true)
    for (const entry of evicted) this.#discard(entry)
  }

  /**
   * Returns the messages that `#evictFrom` has removed and their channels, and empties both lists for the next round.
   */
  #drainEvicted(): { channels: Channel[]; evicted: Entry[] } {
    const evicted = { channels: this.#evictedFrom, evicted: this.#evicted }
    this.#evictedFrom = []
    this.#evicted = []
    this.#pass++
    return evicted
  }

  /** Frees a message that no channel retains. If it is a dedup record, only its payload is freed. */
  #discard(entry: Entry): void {
    if (!entry.isDedupRecord) {
      entry.origin.drop(entry.seq)
      return
    }
    entry.freePayload()
    entry.publisher = ''
    // Point the record at a placeholder channel. A reference to its real channel would keep that channel in memory
    // after its removal, without the memory being accounted for.
    if (this.#placeholder.tenant !== entry.tenant) this.#placeholder = { tenant: entry.tenant, name: '\0' }
    entry.channelRef = this.#placeholder
  }

  /**
   * Returns the oldest message of a log that is subject to the age limit `ageMs`, which must be one of
   * `RetentionRules.ages`. A message that is already older than `ageMs` is skipped if its channel has a longer age
   * limit. `mayPass` is called before each skip, and ends the search by returning false.
   */
  oldest(origin: OriginLog, ageMs: number, mayPass = () => true): Entry | undefined {
    const isOutliving = (entry: Entry): boolean =>
      retentionOf(entry).ageMs > ageMs && entry.acceptedAtMs <= this.nowMs - ageMs && mayPass()
    return origin.oldest(this.rules.ages.indexOf(ageMs), isOutliving)
  }

  /** Evicts the messages that have reached the age of their channels, and forgets expired idempotency keys. */
  expire(nowMs: number): void {
    this.nowMs = nowMs
    const { eviction } = this.usage
    this.purges.expire(this.orderedLog.clockMs())
    this.removeForgotten()

    const mayPass = (): boolean => {
      eviction.work += removalWork.passed
      return eviction.mayContinue()
    }
    for (const ageMs of this.rules.ages) {
      for (const origin of this.orderedLog.origins) {
        let entry = this.oldest(origin, ageMs, mayPass)
        while (entry && entry.acceptedAtMs <= nowMs - ageMs) {
          if (!eviction.mayContinue()) return
          if (ageMs >= this.options.retentionMs) origin.floors.raise('aged', entry.seq)
          this.evict(entry, Number.POSITIVE_INFINITY)
          entry = this.oldest(origin, ageMs, mayPass)
        }
      }
    }

    this.dedupKeys.expire(nowMs, eviction)
  }

  /**
   * Applies a floor received from another node. It says that a channel has evicted the messages of one node's log up to
   * the sequence number `floor.seq`.
   */
  applyFloor(origin: OriginLog, floor: Omit<ChannelFloor, 'kind'>, nowMs: number): void {
    const channel = this.getOrCreate(floor.tenant, floor.channel)
    const knownSeq = channel.floors.get(origin)?.seq ?? 0
    if (floor.id && floor.seq > knownSeq) channel.lastEvicted = { kind: 'copied', origin, id: detachString(floor.id) }
    this.#raiseFloor(channel, origin, floor.seq, nowMs)
    this.#recordLateLoss(this.purges.findCovering(floor.tenant, floor.channel, 0))
    this.countChannel(channel)
    this.#wake(channel)
    this.#onContentChanged(channel, true)
    this.#evictExcessChannels()
  }

  #raiseFloor(channel: Channel, origin: OriginLog, seq: number, nowMs: number): void {
    channel.raiseFloor(origin, seq, nowMs)
    origin.floors.raise('highestOfChannels', seq)
    this.floorListener?.onFloorRaised(channel, origin, seq)
  }

  /** Marks all channels as changed, so all subscribers are checked. */
  markAllChanged(): void {
    for (const channel of this.all()) this.#markChanged(channel)
  }

  /**
   * Runs the periodic sweep on the next few channels. It removes their expired messages, merges their old floors into a
   * floor shared by all channels, and removes idle channels. If `isNew` is false, it only finishes the work left over
   * from the previous sweep.
   */
  sweep(nowMs: number, isNew = true): void {
    this.nowMs = nowMs
    const { rules, options } = this
    const { quietFloors } = this.usage
    const mergeBeforeMs = nowMs - floorRetentions * options.retentionMs
    const sharedFloor = rules.ordinaryFloor
    if (isNew) {
      this.removeIdle(sweepCount)
      this.#sweepLeft = sweepCount
      this.#revocationsLeft = sweepCount
    }
    this.#sweepRevocations()

    this.#sweep ??= this.all()
    const leftForLater = Math.max(0, this.#sweepLeft - sweepCountPerStep)
    for (; this.#sweepLeft > leftForLater && this.usage.eviction.mayContinue(); this.#sweepLeft--) {
      const channel: Channel | undefined = this.#interrupted ?? this.#sweep.next().value
      this.#interrupted = undefined
      if (!channel) {
        this.#sweep = undefined
        this.#sweepLeft = 0
        return
      }
      // Skip a channel that has subscribers but no messages and no record of past evictions, because nothing in it can
      // expire.
      if (!channel.isCounted && channel.subscribers.length > 0 && channel.isEmpty) continue

      const hasRemovedPatterns = channel.patterns.some(({ isRemoved }) => isRemoved)
      if (hasRemovedPatterns) channel.patterns = channel.patterns.filter(({ isRemoved }) => !isRemoved)
      const isDone = this.#dropExpired(channel, nowMs)
      if (!isDone) this.#interrupted = channel
      if (rules.isLongLived(channel.retention))
        channel.mergeFloors(mergeBeforeMs - rules.ages[0], 'evicted', quietFloors)
      else channel.mergeFloors(mergeBeforeMs, sharedFloor, quietFloors)
      channel.markOldValue(mergeBeforeMs - options.retentionMs, sharedFloor)
      this.dropIfUnused(channel)
      this.chargeFloors(channel)
    }
    if (this.#sweepLeft > 0) this.usage.eviction.isBehind = true
  }

  /** Removes the expired ones among the next few revocations. */
  #sweepRevocations(): void {
    for (; this.#revocationsLeft > 0 && this.usage.eviction.mayContinue(); this.#revocationsLeft--) {
      this.#revocationSweep ??= this.#revocations.entries()
      const { value } = this.#revocationSweep.next()
      if (!value) {
        this.#revocationSweep = undefined
        this.#revocationsLeft = 0
        return
      }
      this.#expireIfDue(value)
    }
  }

  /**
   * Does for one channel's last value what `sweep` would do later: evicts the value if it has expired, or calls
   * `Channel.markOldValue` if it has not.
   */
  sweepValue({ tenant, channel }: Pick<Entry, 'tenant' | 'channel'>): void {
    const value = this.findValue(tenant, channel)
    if (value) this.#expireIfDue(value)
    const oldUntilMs = this.nowMs - (floorRetentions + 1) * this.options.retentionMs
    this.find(tenant, channel)?.markOldValue(oldUntilMs, this.rules.ordinaryFloor)
  }

  #expireIfDue(value: Entry): void {
    if (this.orderedLog.expiryOf(value) <= this.orderedLog.clockMs()) this.#expire(value)
  }

  #expire(entry: Entry): void {
    if (entry.lastValue) this.lastValues.onExpired?.(entry.channel)
    this.evict(entry)
  }

  /**
   * Evicts a channel's expired messages, oldest first. Returns false if the step's work budget runs out before the
   * channel is done.
   *
   * Two kinds of message outlive their time to live, because they must still override older copies that are
   * appended later. A presence message is retained for `lifetimeMs`, and a last value until its own expiry time.
   */
  #dropExpired({ ring, retention }: Channel, nowMs: number): boolean {
    for (let entry = ring.at(0); entry; entry = ring.at(0)) {
      const endMs = retention.kind === 'presence' ? entry.acceptedAtMs + retention.lifetimeMs : entry.expiresMs
      const isLive = entry.lastValue ? this.orderedLog.expiryOf(entry) > this.orderedLog.clockMs() : endMs > nowMs
      if (isLive) break
      if (!this.usage.eviction.mayContinue()) return false
      this.#expire(entry)
    }
    return true
  }

  /**
   * Removes the messages and idempotency keys of one node's log, up to `seq`, because the cluster has agreed to discard
   * that log. Work that exceeds the current step's budget continues in later steps. The channels' floors for that log
   * are removed later, by the periodic sweep.
   */
  forget(origin: OriginLog, seq = Number.POSITIVE_INFINITY): void {
    // Drop uncommitted records directly from the log, because no channel holds them yet.
    for (const unseen of origin.between(origin.committed, seq)) origin.drop(unseen.seq)
    this.forgetting.set(origin, seq)
    this.removeForgotten()
  }

  /**
   * Continues removing the records of discarded logs (see `forget`), within this step's work budget. If `isBounded` is
   * false, the budget is ignored and all those records are removed.
   */
  removeForgotten(isBounded = true): void {
    const { eviction } = this.usage
    for (const [origin, seq] of this.forgetting) {
      for (const entry of origin.between(0, seq)) {
        if (isBounded && !eviction.mayContinue()) return
        eviction.work++
        if (entry.isRetained) this.evict(entry)
        this.dedupKeys.release(entry)
      }
      this.forgetting.delete(origin)
    }
  }
}
