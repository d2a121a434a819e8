// The engine: the pure core of a node. `Node` and the simulator call `step` with one input and the time, and carry out
// the effects that it returns. The engine routes each input to the replicated log (the mesh, an observer's log or
// JetStream), to presence and to ephemeral messages. Given the same inputs, times and random numbers, it always returns
// the same effects.

import { displaced, overUserQuota, type Refusal } from '../shared/errors.js'
import type { Quota } from '../shared/quota.js'
import { outdated, stopping } from './admission.js'
import { Channel } from './channels/channel.js'
import {
  isMarkerName,
  isPresenceName,
  kindOf,
  leaseName,
  leaseTenantOf,
  occupancyTenant,
  presenceKindOf,
  publicTenantOf,
  siblingName,
} from './channels/names.js'
import type { Purges } from './channels/purges.js'
import type { Revocations } from './channels/revocations.js'
import { EphemeralMessages } from './ephemeral/ephemeral-messages.js'
import { NewestValues } from './ephemeral/newest-values.js'
import { freeUnusedMemory } from './log/arena.js'
import { joinMessages } from './log/block.js'
import type { Now } from './log/hybrid-logical-clock.js'
import { createNodeId, type NodeId } from './log/node-id.js'
import { lacksRooms } from './memory/presence-overflow.js'
import { costs, type Reclaimable, Usage } from './memory/usage.js'
import type { CounterValues, GaugeValues } from './metric-names.js'
import { OccupancyTracker } from './occupancy/tracker.js'
import { type CoreOptions, nextBeatMs, tracksOccupancy } from './options.js'
import { Leases } from './presence/leases.js'
import { OwnPublishes } from './presence/own-publishes.js'
import { Rooms } from './presence/rooms.js'
import type { LeaseSource, LogContext, ReplicatedLog } from './replicated-log.js'
import { Results } from './results.js'
import type { Channels, PresenceListener } from './retention/channels.js'
import { auditDedupRecords, auditPrincipals } from './retention/invariants.js'
import type { SavedState } from './retention/saved-state.js'
import type { CoreMemory, Status } from './status.js'
import type { Effect, Input, Membership, Publish, PublishEphemeral, Subscribe } from './step.js'

/**
 * A shared empty list, which `step` returns if it has no effects. Sharing it saves an allocation, so it must never be
 * modified.
 */
const nothing: Effect[] = []

/**
 * The interval of the periodic sweep. It removes expired messages and idle channels, and publishes the leases and
 * member lists of presence rooms.
 */
const sweepMs = 250

export interface EngineOptions extends Pick<LogContext, 'options' | 'random' | 'now'> {
  readonly Log: new (options: LogContext) => ReplicatedLog & LeaseSource
}

/**
 * The core of a node, as one synchronous state machine: an input and the time go in, effects come out. It has no clock,
 * timer or random numbers of its own, so the simulator runs the same code as production.
 */
export class Engine {
  readonly id: NodeId
  /** Undefined unless the options name channels or users to track, or channels to post as webhooks. */
  readonly occupancy: OccupancyTracker | undefined
  readonly #options: CoreOptions
  readonly #log: ReplicatedLog & LeaseSource
  readonly #results = new Results((effect) => this.#emit(effect))
  readonly #usage: Usage
  readonly #leases: Leases
  readonly #rooms: Rooms
  readonly #values: NewestValues
  readonly #ephemeral: EphemeralMessages
  readonly #ownPublishes = new OwnPublishes()
  #effects: Effect[] = nothing
  #nextSweepMs = Number.NEGATIVE_INFINITY

  /** Creates the node's id, its replicated log of the class `Log`, and the tracking of presence and occupancy. */
  constructor({ options, random, now, Log }: EngineOptions) {
    this.id = createNodeId(now.wall, random)
    this.#options = options
    this.#usage = new Usage(options)

    const find = (tenant: string, name: string) => this.#log.storeOf(tenant)?.channels.find(tenant, name)
    const chargeRoom = (principal: string | undefined, tenant: string, name: string): void =>
      this.#rooms.charge(principal, tenant, name, this.#ownPublishes)
    this.#leases = new Leases(options, find, chargeRoom, this.#usage.revocations)
    this.#rooms = new Rooms(options, this.#results, this.#leases, (tenant) => this.#log.isPresenceLeader(tenant))

    const onPresence: PresenceListener = (channel, isRetained) => {
      if (channel.tenant === occupancyTenant) {
        this.occupancy?.onLeaseChanged(channel, this.#results.nowMs)
        return
      }
      this.#leases.onLeaseChanged(channel)
      this.#rooms.onChannelChanged(channel, isRetained)
    }
    const shared = { results: this.#results, usage: this.#usage, onPresence, resume: this.#subscribe.bind(this) }
    const onEphemeral: LogContext['onEphemeral'] = (messages, from) => this.#ephemeral.receive(messages, from)
    this.#values = new NewestValues(options, this.#results)
    const context = { self: this.id, options, random, now, onEphemeral, values: this.#values, ...shared }
    this.#log = new Log(context)
    this.#ephemeral = new EphemeralMessages(this.#log, context)
    if (this.#log.isStarting) this.#rooms.startComplete(now.ms)

    const lacksLeases = () => this.#log.leasesOf(occupancyTenant)?.lacksLeases === true
    if (tracksOccupancy(options) || options.postsMessages)
      this.occupancy = new OccupancyTracker(this.id, options, this.#log.isObserver, lacksLeases)
  }

  /** True if this node has caught up with the cluster, and accepts requests. */
  get ready(): boolean {
    return this.#log.unready === undefined
  }

  /** True if the node can serve polls, which on JetStream is possible even while the node is not ready. */
  get serves(): boolean {
    return this.#log.serves
  }

  /** The number of open polls and push subscriptions. */
  get waiting(): number {
    return this.#log.stores.reduce((sum, { subscribers }) => sum + subscribers.waiting, 0)
  }

  /**
   * How much work the last call of `step` did, in serving subscribers and in evicting data. See `Results.work` and
   * `Eviction.work` for the units.
   */
  get work(): number {
    return this.#results.work + this.#usage.eviction.work
  }

  /** The current limit on retained messages, in bytes. The input `retain` changes it. */
  get retentionLimit(): number {
    return this.#usage.eviction.maxBytes
  }

  /** True if the engine needs the input `load`. That happens only in a step, so it takes no timer. */
  get needsLoad(): boolean {
    return this.#ephemeral.needsLoad
  }

  /** After the input `leave`, true once the other nodes no longer need this node's acknowledgements. */
  get hasLeft(): boolean {
    return this.#log.hasLeft
  }

  /** When the engine next needs a `tick`, by the monotonic clock. */
  get wakeAt(): number {
    if (this.#usage.eviction.isBehind) return this.#results.nowMs
    return Math.min(this.#log.nextMs, this.#ephemeral.nextMs, this.#nextSweepMs)
  }

  /**
   * Processes one input, and returns the effects that the caller must carry out.
   *
   * Invalid input from a client or peer does not throw, and neither does a bug that affects only one request or message
   * (see `Results.reportInternalError`). Any other bug throws or emits the effect `stop`. The state may then be
   * inconsistent, so `step` must not be called again.
   */
  step(input: Input, now: Now): readonly Effect[] {
    freeUnusedMemory()
    this.#effects = nothing
    this.#results.begin(now.ms, this.#options)
    this.#usage.eviction.work = 0
    if (input.type === 'tick') this.#leases.wallMs = now.wall
    this.#log.begin(now, input)
    this.#ephemeral.begin(now)

    this.#handle(input, now.ms)

    // If the input was admitted beyond a shared limit, reclaim that capacity from the heaviest user.
    const { memory, subscribers, subscriptions } = this.#usage
    if (memory.pendingReclaim) this.#reclaim(memory)
    if (subscribers.pendingReclaim) this.#reclaim(subscribers)
    if (subscriptions.pendingReclaim) this.#reclaim(subscriptions)

    this.#log.end()
    return this.#effects
  }

  /**
   * Adds an effect to the step's result. The first effect is put into a one-element array literal, because V8 would
   * reserve 17 slots on a push to an empty array.
   */
  #emit(effect: Effect): void {
    if (this.#effects.length === 0) this.#effects = [effect]
    else this.#effects.push(effect)
  }

  /** Passes an input to the log, and also to presence and occupancy where it concerns them. */
  #handle(input: Input, nowMs: number): void {
    const log = this.#log
    switch (input.type) {
      case 'publish':
        this.#publish(input)
        break
      case 'publishEphemeral':
        this.#publishEphemeral(input)
        break
      case 'eraseValues':
        for (const name of input.channels) this.#values.erase(input.tenant, name)
        break
      case 'subscribe':
        this.#subscribe(input)
        break
      case 'cancel':
        log.cancel(input.subscriber)
        this.#leases.endMemberships(input.subscriber, this.ready && !input.isMoved, nowMs)
        break
      case 'tick':
        log.handle(input)
        this.#ephemeral.flush()
        this.#tick(nowMs)
        break
      case 'read':
        // The log has done all that is needed at the beginning of the step.
        break
      case 'load':
        this.#ephemeral.onLoad(input.load)
        break
      case 'retain':
        this.#usage.eviction.limitTo(input.bytes)
        this.#usage.heavyPublisher.reclaim(input.reclaimedBytes ?? 0)
        break
      case 'drain':
        // This is the last chance to write the heartbeat `stopped`, because a draining log refuses all publishes.
        this.#publishOccupancy(nowMs)
        if (!log.draining) log.handle(input)
        for (const { subscribers } of log.stores) subscribers.end(input.share)
        break
      default:
        log.handle(input)
    }
  }

  /**
   * Checks a publish against the publisher's memory quota, and passes it to the log. The quota is charged here, at
   * the node that the client is connected to, because the log does not know the principal of a message.
   */
  #publish(publish: Publish): void {
    const { messages } = publish
    const refusal = this.#log.draining ? stopping : this.#admit(publish)
    if (refusal) {
      this.#results.refuse(publish, refusal)
    } else if (kindOf(messages[0]?.tenant ?? '') === 'leases') {
      const checked = messages.map((each) => this.#leases.preferLaterCopy(each))
      this.#log.publish({ ...publish, messages: checked })
    } else if (messages.length === 1) {
      this.#log.publish(publish)
    } else {
      const blocks = joinMessages(messages, this.#options.maxPeerBatchBytes)
      this.#log.publish({ ...publish, messages: blocks })
    }
  }

  /** Responds to a publish of ephemeral messages immediately, because no other node confirms them. */
  #publishEphemeral(publish: PublishEphemeral): void {
    const refusal = this.#ephemeral.publish(publish)
    if (refusal) {
      this.#results.refuse(publish, refusal)
      return
    }
    const outcome = { ok: true, ids: publish.messages.map(() => ''), replicas: 0, duplicates: [] } as const
    this.#emit({ type: 'published', publisher: publish.publisher, outcome })
  }

  /**
   * Checks a publish against the quotas, and reserves memory for its channels. If the publish updates a user's presence
   * state, memory is also reserved for the channel to which the cluster will later copy that state.
   */
  #admit({ messages, principal }: Publish): Refusal | undefined {
    const tenant = messages[0]?.tenant ?? ''
    // Purge markers have a quota of their own, which the log checks.
    if (principal !== undefined && isMarkerName(messages[0]?.channel ?? '')) return undefined
    if (kindOf(tenant) !== 'leases')
      return principal === undefined ? undefined : this.#reserve(tenant, messages, principal)

    // The publish is a presence change, such as a state update or a leave.
    if (this.#leases.mayBeOutdated(this.#results.nowMs)) return outdated
    if (this.#ownPublishes.isOverBudget(principal)) return overUserQuota('too many presence changes: retry later')
    for (const { channel } of messages) this.#rooms.charge(principal, tenant, channel, this.#ownPublishes)
    const updates = messages.filter(({ channel }) => presenceKindOf(channel) === 'update')
    const copies = updates.map(({ channel }) => ({ channel: siblingName(channel, 'copy') }))
    return this.#reserve(tenant, [...messages, ...copies], principal)
  }

  /**
   * Passes a poll to the log, and makes its subscriber a member of the rooms that it names. An exception fails only
   * this subscriber.
   */
  #subscribe(request: Subscribe): void {
    const log = this.#log
    try {
      const effectsBefore = this.#effects.length
      const refusal = log.draining ? stopping : this.#reserveRooms(request)
      if (refusal) {
        log.cancel(request.subscriber)
        this.#results.refuse(request, refusal)
      } else {
        log.subscribe(request)
      }

      if (!request.memberships) return
      // The subscriber joins its presence rooms only if the log has not refused the request either.
      const wasRefused = this.#effects.slice(effectsBefore).some(({ type }) => type === 'refuse')
      if (!wasRefused) this.#leases.setMemberships(request, this.#results.nowMs)
    } catch (error) {
      log.cancel(request.subscriber)
      this.#results.reportInternalError(error, [request.subscriber])
    }
  }

  /**
   * Frees capacity after a request was admitted although a shared limit was reached. It does so by ending subscriptions
   * and pattern subscriptions of the user who consumes the most.
   */
  #reclaim(quota: Quota<Reclaimable>): void {
    const maxWork = this.#results.work + this.#options.maxStepWork
    for (const held of quota.reclaim()) {
      if (!(held instanceof Channel)) {
        this.#handle({ type: 'cancel', subscriber: held.subscriber }, this.#results.nowMs)
        this.#emit({ type: 'refuse', subscriber: held.subscriber, ...displaced })
      }
      const channels = held instanceof Channel ? [held] : held.channels
      for (const channel of channels) this.#log.storeOf(channel.tenant)?.channels.reclaim(channel)
      if (this.#results.work > maxWork) return
    }
  }

  /** Reserves the channels for the leases and member lists of a poll's rooms. Returns a refusal if a quota is full. */
  #reserveRooms({ subscriber: { principal }, tenant, channels, memberships }: Subscribe): Refusal | undefined {
    const mayLackRoom = this.#usage.presenceOverflow.lacksRecords(this.#results.nowMs) && channels.some(isPresenceName)
    if (mayLackRoom) return lacksRooms
    if (!memberships) return undefined
    const leases = memberships.map((membership) => ({ channel: leaseName(membership) }))
    return this.#reserve(leaseTenantOf(tenant), leases, principal) ?? this.#reserve(tenant, memberships, principal)
  }

  #reserve(tenant: string, items: readonly { readonly channel: string }[], principal?: string): Refusal | undefined {
    if (!this.#log.serves) return undefined
    const store = this.#log.storeOf(tenant, true, principal)
    return store?.channels.reserve(tenant, items, principal, this.#results.nowMs)
  }

  /**
   * Does the work that is due every `sweepMs`. In between, it only continues a sweep, and ends the polls that are due.
   */
  #tick(nowMs: number): void {
    if (nowMs < this.#nextSweepMs) {
      if (this.#usage.eviction.isBehind) this.#sweep(nowMs, false)
      this.#expirePolls(nowMs)
      return
    }
    this.#nextSweepMs = nextBeatMs(nowMs, sweepMs)
    this.#ownPublishes.repay()
    this.#ephemeral.expire()
    this.#sweep(nowMs, true)
    this.#expirePolls(nowMs)
    if (this.ready || this.#log.isStarting) this.#publishPresence(nowMs)
    this.#publishOccupancy(nowMs)
  }

  #expirePolls(nowMs: number): void {
    for (const { subscribers } of this.#log.stores) subscribers.expire(nowMs)
  }

  /**
   * Removes expired data, and then evicts data that exceeds the memory limits, as far as the step's work budget allows.
   */
  #sweep(nowMs: number, isNew: boolean): void {
    const { eviction, heavyPublisher, presenceOverflow } = this.#usage
    eviction.isBehind = false
    for (const store of this.#log.stores) store.sweep(nowMs, isNew)
    this.#log.staging?.evictToLimit()
    eviction.evictToLimit()
    eviction.evictChannelsToLimit()
    heavyPublisher.shrink(this.#results)
    eviction.report(this.#results)
    presenceOverflow.report(this.#results)
  }

  /**
   * Publishes the presence leases that are due and, if this node is the presence leader, the member lists that have
   * changed.
   */
  #publishPresence(nowMs: number): void {
    this.#endRevokedLeases(nowMs)
    this.#leases.check(nowMs, this.#ownPublishes, (tenant) => this.#log.leasesOf(tenant))
    // Do not publish presence member lists just after this process was paused for long. Another node has probably taken
    // over that job, and this node's outdated lists would show users who have left.
    const term = this.#leases.mayBeOutdated(nowMs) ? undefined : this.#log.presenceTerm
    this.#rooms.publishLists(term, nowMs, this.#ownPublishes)
    for (const publish of this.#ownPublishes.drain()) this.#log.publish(publish)
  }

  /**
   * Ends the leases of the users who have just been removed from their rooms. Each node checks the sessions that it
   * serves, because there may be no presence leader at the moment. The leader also ends those that no node serves,
   * and the next leader does so if it fails first.
   */
  #endRevokedLeases(nowMs: number): void {
    const isLeader = ({ tenant }: { readonly tenant: string }): boolean =>
      this.#log.presenceTerm !== undefined && this.#log.isPresenceLeader(publicTenantOf(tenant))
    this.#leases.endAwaited(isLeader, nowMs)

    const { leaving } = this.revocations
    if (leaving.size === 0) return
    for (const [user, version] of leaving) {
      for (const lease of this.#rooms.leasesOf(user)) {
        this.#leases.onLeaseChanged(lease)
        if (isLeader(lease)) this.#leases.endIfRevoked(lease, version)
        else this.#leases.awaitEnd(lease, version)
      }
    }
    if (this.#log.presenceTerm !== undefined) this.#rooms.recheckExtensions()
    leaving.clear()
  }

  /** Removes expired occupancy leases, and publishes those of this process that have changed or are due. */
  #publishOccupancy(nowMs: number): void {
    this.occupancy?.table.sweep(nowMs)
    if (!this.occupancy || !this.#log.serves) return
    this.occupancy.report(nowMs, this.#ownPublishes)
    for (const publish of this.#ownPublishes.drain()) this.#log.publish(publish)
  }

  /** Returns the memory that the core holds, from which the node computes the input `retain`. */
  measureMemory(): CoreMemory {
    const { memory, eviction, dedupQuotas, heavySubscriberBytes, heavyPublisher } = this.#usage
    const { stores, staging, pages } = this.#log
    const recordStores = stores.map(({ orderedLog }) => orderedLog.records).concat(staging?.records ?? [])
    const messages = stores.reduce((sum, { channels }) => sum + channels.count, 0)
    // The tables already include `costs.message`. The remaining heap holds attributes and publishers' accounts.
    const extraHeapBytes = Math.max(0, eviction.total.heap - messages * costs.message)
    const pageBytes = pages?.bytes ?? 0
    const dedupBytes = (dedupQuotas.keys.used + dedupQuotas.producers.used) * costs.keyHeap
    const revocationBytes = this.revocations.count * costs.revocation + this.revocations.nameBytes
    return {
      retainedBytes: eviction.total.bytes + eviction.stagedBytes,
      tableBytes: recordStores.reduce((sum, { tableBytes }) => sum + tableBytes, 0),
      contentBytes: recordStores.reduce((sum, { arena }) => sum + arena.residentBytes, extraHeapBytes + pageBytes),
      clientBytes: memory.used + dedupBytes + revocationBytes + this.#ephemeral.bytes,
      heavySubscriberBytes,
      heavyPublisherBytes: heavyPublisher.measure(),
    }
  }

  /** Returns the node's state, counters and gauges, for `/cluster` and the metrics. */
  status(now: Now): Status {
    const { counters, gauges, ...state } = this.#log.status(now)
    const subscribers = (gauges.subscribers ?? 0) - this.#usage.internalSubscribers
    const { publishTimes, deliveryTimes } = this.#results
    const { keys, producers } = this.#usage.dedupQuotas
    const evicted: CounterValues = { keys_evicted: keys.evicted, producers_evicted: producers.evicted }
    return {
      id: this.id,
      name: this.#options.name,
      ready: this.ready,
      ...(this.#log.unready !== undefined && { unready: this.#log.unready }),
      ...state,
      counters: { ...this.#results.counters, ...evicted, ...counters },
      gauges: { ...this.#gauges(), ...gauges, subscribers },
      times: { publish: publishTimes.data(), delivery: deliveryTimes.data() },
    }
  }

  /** Returns the gauges that all kinds of log have: the node's limits, and its usage over all message stores. */
  #gauges(): GaugeValues {
    const { subscriptions, memory, eviction, dedupQuotas, memoryCapacity, subscribers } = this.#usage
    const { maxMemory, maxChannels } = this.#options
    const gauges = {
      subscriptions: subscriptions.used,
      memory_bytes: memory.used + eviction.total.heap,
      capacity_memory: memoryCapacity,
      capacity_subscribers: subscribers.minCapacity,
      max_memory: maxMemory,
      max_channels: maxChannels,
      max_retained_bytes: eviction.maxBytes,
      keys: dedupQuotas.keys.dedupRecords,
      producers: dedupQuotas.producers.dedupRecords,
      streams: 0,
      channels: 0,
      retained_messages: 0,
      retained_bytes: 0,
      record_table_bytes: 0,
      last_values_usage: 0,
      revocations_usage: this.revocations.usage,
      purges_usage: this.#usage.markers.usageBelow(0),
    } satisfies GaugeValues

    for (const { subscribers, channels } of this.#log.stores) {
      gauges.streams += subscribers.pushCount
      gauges.channels += channels.size
      gauges.retained_messages += channels.count
      gauges.retained_bytes += channels.bytes
      gauges.record_table_bytes += channels.orderedLog.records.tableBytes
      gauges.last_values_usage = Math.max(gauges.last_values_usage, channels.lastValues.usage)
    }
    return gauges
  }

  countJoins(tenant: string, memberships: readonly Membership[], now: Now): number {
    return this.#leases.countJoins(tenant, memberships, now.ms)
  }

  get durable(): SavedState | undefined {
    return this.#log.durable
  }

  get revocations(): Revocations {
    return this.#usage.revocations
  }

  /** See `ReplicatedLog.checkedWallMs`. It is the time of the last step. */
  get checkedWallMs(): number | undefined {
    return this.#log.checkedWallMs
  }

  /** Returns the purge markers of the tenant's message store, or undefined if the tenant is not open at this node. */
  purgesOf(tenant: string): Purges | undefined {
    return this.#log.storeOf(tenant)?.channels.purges
  }

  /**
   * The channels of each message store. Code outside the core may read them between two calls of `step`, to serve an
   * operator's query.
   */
  get channels(): readonly Channels[] {
    return this.#log.stores.map(({ channels }) => channels)
  }

  /** Returns a description of each broken invariant. This is slow, and meant for the simulator and for debugging. */
  audit(): readonly string[] {
    const shared = [auditDedupRecords, auditPrincipals].flatMap((audit) => audit(this.channels, this.#usage))
    return [...this.#log.audit(), ...this.#log.stores.flatMap((store) => store.audit()), ...shared]
  }
}
