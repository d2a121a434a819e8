// The replicated log on NATS JetStream. A node opens a tenant when a client first uses it, and closes the
// tenant when it has been idle. Loading a busy tenant takes seconds, so nodes also act as warm standbys for each other:
// they follow the tenants whose clients may fail over to them. If a proxy routes clients by tenant, there are no
// standbys, and a node's CPU and memory use depend only on the tenants of its own clients.

import { overloaded, overUserQuota, type Refusal } from '../../shared/errors.js'
import { stopping } from '../admission.js'
import { kindOf, leaseTenantOf, occupancyTenant, publicTenantOf, revocationTenant } from '../channels/names.js'
import type { MessageStore } from '../delivery/message-store.js'
import type { Announcement, LogEvent, LogRequest, OpenTenant, TenantEvent } from '../jetstream-messages.js'
import { detachString } from '../log/block.js'
import type { Now } from '../log/hybrid-logical-clock.js'
import type { NodeId } from '../log/node-id.js'
import type { CounterValues } from '../metric-names.js'
import { shownMs } from '../options.js'
import type { EphemeralMessage } from '../peer-messages.js'
import type { LeaseCopy } from '../presence/leases.js'
import type { LeaseSource, LogContext, LogInput, LogState, ReplicatedLog } from '../replicated-log.js'
import type { ExcludedMember } from '../status.js'
import { byName, type MemberStatus, noInfo, ownStatus } from '../status.js'
import type { Publish, Subscribe, Subscriber } from '../step.js'
import { PageQueue } from './page-queue.js'
import { outageMs } from './reader.js'
import { JetStreamTenant } from './tenant.js'
import type { SharedState } from './tenant-context.js'

export const tenantLimits = {
  /**
   * The maximum number of tenants that a node may have open. The node broadcasts all their names in one NATS message,
   * which is limited to 1 MiB.
   */
  open: 3000,
  /** The maximum number of tenants that may be open because of one user's requests. */
  openPerPrincipal: 100,
  /**
   * A user opens no further tenant while the tenants that it has opened use this fraction of the quota for last values.
   * Only open tenants count against that quota, so a user could otherwise fill many in turn, and then open them all.
   */
  valuesPerPrincipal: 0.1,
  /**
   * The number of JetStream streams that one user may create at a node within `creationMs`. It is limited because
   * streams are permanent, and NATS reserves their full size.
   */
  createdPerPrincipal: 20,
  creationMs: 86_400_000,
  /**
   * A tenant is closed after this long without requests or subscribers. By then, the presence leases of its users
   * have usually expired.
   */
  idleMs: 120_000,
  /**
   * The total JetStream stream size, in bytes, from which a node asks the other nodes to preload its clients' tenants
   * for failover. Below this size, another node can load the tenants on demand in about a second.
   */
  standbyBytes: 2 ** 22,
  /**
   * The number of loaded tenants at which a node stops preloading tenants for other nodes' failover. The remaining
   * capacity is kept for the tenants of its own clients.
   */
  standbyOpen: 2000,
  /** How long a starting node waits for the other nodes to respond to its first announcement. */
  greetingMs: 500,
  /**
   * How long a node waits before it takes over publishing a tenant's presence member lists, counted from its
   * announcement that it is able to. The wait lets the previous publisher see the announcement, and lets that node's
   * last lists arrive. If two nodes published concurrently, the less complete list could come last, and subscribers
   * would see a new member leave again.
   */
  takeoverMs: 500,
}

/** The replicated log on NATS JetStream, with one JetStream stream for each tenant. */
export class JetStreamLog implements ReplicatedLog, LeaseSource, SharedState {
  draining = false
  /**
   * True while this node is starting. Start-up ends when the node has heard from the other nodes, and has loaded the
   * tenants that they want it to hold ready for failover.
   */
  isStarting = true
  info = noInfo
  readonly durable = undefined
  readonly isObserver = false
  /** No node waits for another's acknowledgements, so a node can leave immediately. */
  readonly hasLeft = true
  /**
   * A value whose change makes the node republish all presence member lists. The mesh needs that, but on
   * JetStream all nodes read the same JetStream stream, so the value is constant.
   */
  readonly presenceTerm = ''
  readonly counters = { views: 0, stream_fetches: 0, stream_restarts: 0, stream_holes: 0 } satisfies CounterValues
  readonly unconfirmed = { bytes: 0 }
  readonly pages: PageQueue
  /** The open tenants by name, including the internal tenants that hold presence leases. */
  readonly #tenants = new Map<string, JetStreamTenant>()
  /**
   * The tenants that the current engine step has used. Only these tenants are checked at the end of the step, so that a
   * step does not get slower as more tenants are open.
   */
  #usedInStep: JetStreamTenant[] = []
  /** The earliest timer deadline among the tenants that the current engine step has not touched. */
  #nextMs = Number.POSITIVE_INFINITY
  /** The tenant of each subscriber's latest request, so that a cancellation can be routed to it. */
  readonly #tenantBySubscriber = new WeakMap<Subscriber, JetStreamTenant>()
  /** For each user, the tenants whose JetStream streams that user has created since `sinceMs`. */
  #created = { sinceMs: 0, byPrincipal: new Map<string, Set<string>>() }
  readonly #nodes = new KnownNodes(this)
  now: Now
  #number = 0
  #leaving = false
  /** Why and since when NATS has been unreachable. Undefined while this node is connected. */
  #outage: { readonly reason: string; readonly sinceMs: number } | undefined
  #wasConnected = false
  /** The end time of the last NATS outage that was long enough to make this node report not-ready. */
  #outageMs = Number.NEGATIVE_INFINITY
  #connectedMs = Number.POSITIVE_INFINITY
  /** The tenants that this node must still catch up on before its start is complete. */
  readonly #awaited = new Set<JetStreamTenant>()

  constructor(readonly context: LogContext) {
    this.now = context.now
    this.pages = new PageQueue(context.results)
    this.#outage = { reason: 'no connection has succeeded yet', sinceMs: Number.NEGATIVE_INFINITY }
  }

  get stores(): readonly MessageStore[] {
    return [...this.#tenants.values()].map(({ log }) => log.store)
  }

  storeOf(tenant: string, open = false, principal?: string): MessageStore | undefined {
    const found = open ? this.#useTenant(tenant, principal) : this.#tenants.get(tenant)
    return found instanceof JetStreamTenant ? found.log.store : undefined
  }

  /**
   * True if this node should publish the presence member lists of this tenant. That is the job of the oldest node
   * that is up to date on the tenant's presence leases. As a side effect, this opens the leases if necessary.
   */
  isPresenceLeader(name: string): boolean {
    const tenant = this.#tenants.get(name)
    if (tenant && !tenant.leases) this.#useTenant(leaseTenantOf(name))
    if (!tenant?.knowsLeases || !this.#nodes.isOldest(name, this.now.ms)) return false
    const candidateMs = this.#nodes.candidateSinceMs.get(name)
    if (candidateMs === undefined) this.#nodes.announceSoon()
    const sinceMs = candidateMs ?? this.now.ms
    return this.now.ms >= sinceMs + this.takeoverMs
  }

  leasesOf(tenant: string): LeaseCopy | undefined {
    return this.#tenants.get(tenant)?.reader
  }

  get takeoverMs(): number {
    return this.#nodes.isAlone(this.now.ms) ? 0 : tenantLimits.takeoverMs
  }

  isInterrupted(name: string): boolean {
    return this.#nodes.isInterrupted(name, this.now.ms)
  }

  /**
   * Why the node is not ready, or undefined if it is ready. The node stays ready during a short reconnection to NATS,
   * and as long as it can serve at least one of its tenants.
   */
  get unready(): string | undefined {
    if (this.draining) return 'this node is stopping'
    if (this.#isLongOutage) return this.outageRefusal?.reason
    const { loading } = this
    if (loading) return loading.reason
    if (this.isStarting) return 'this node is asking the other nodes for their tenants'

    let reason: string | undefined
    for (const { name, failure, reader, usedMs, standbyMs } of this.#tenants.values()) {
      // Ignore tenants that this node has loaded only so that other nodes' clients can fail over to it. Their state
      // does not affect this node's own clients.
      const isOnlyStandby = standbyMs - usedMs > tenantLimits.idleMs
      if (kindOf(name) !== 'public' || isOnlyStandby) continue
      // After a NATS outage, a JetStream stream accepts no publishes until this node has reopened it.
      const isReopened = reader.checkedMs >= this.#outageMs
      if (!failure && !reader.loadsSlowly && isReopened) return undefined
      reason ??= `${name}: ${failure?.reason ?? 'the tenant is still being loaded from JetStream'}`
    }
    return reason
  }

  get #isLongOutage(): boolean {
    return this.#outage !== undefined && this.now.ms - this.#outage.sinceMs >= this.context.options.suspectTimeoutMs
  }

  /** True if this node might admit a banned user: it has not loaded the revocations, or has fallen behind them. */
  get #lacksRevocations(): boolean {
    if (!this.context.options.hasUsers) return false
    const reader = this.#tenants.get(revocationTenant)?.reader
    return !reader?.isLoaded || reader.failure !== undefined || reader.currentMs < this.#outageMs
  }

  /** The refusal for all clients while this node lacks the revocations, or is still loading other nodes' tenants. */
  get loading(): Refusal | undefined {
    if (this.#lacksRevocations) {
      const cause = this.#tenants.get(revocationTenant)?.reader.reason || 'in progress'
      return (
        this.outageRefusal ?? { code: 'not_ready', reason: `this node has not loaded the revocations yet (${cause})` }
      )
    }
    if (this.#awaited.size === 0) return undefined
    return { code: 'not_ready', reason: 'this node is still loading the tenants of the other nodes from JetStream' }
  }

  /** The refusal that every publish gets while NATS is unreachable. Undefined while this node is connected. */
  get outageRefusal(): Refusal | undefined {
    return this.#outage && { code: 'not_ready', reason: `NATS is unreachable: ${this.#outage.reason}` }
  }

  get serves(): boolean {
    return this.#wasConnected && !this.draining && !this.#lacksRevocations
  }

  get ephemeralRefusal(): Refusal | undefined {
    if (this.draining) return stopping
    const reason = this.unready
    return reason === undefined ? this.outageRefusal : { code: 'not_ready', reason }
  }

  /** NATS passes a node's messages to all other nodes, so a node sends only those of its own clients. */
  forwardsEphemeral(): boolean {
    return false
  }

  forwardEphemeral(messages: readonly EphemeralMessage[]): void {
    this.sendRequest({ type: 'ephemeral', broadcast: { from: this.context.self, messages } })
  }

  get nextMs(): number {
    let nextMs = Math.min(this.#nextMs, this.#nodes.nextMs)
    for (const tenant of this.#usedInStep) nextMs = Math.min(nextMs, tenant.nextMs)
    return nextMs
  }

  begin(now: Now): void {
    this.#nextMs = this.nextMs
    this.now = now
    this.#usedInStep = []
  }

  end(): void {
    for (const { log } of this.#usedInStep) log.store.orderedLog.records.endStep()
  }

  nextRequestId(): number {
    this.#number++
    return this.#number
  }

  /**
   * Passes a publish to its tenant, which is opened if necessary. Refuses the publish if the tenant cannot be opened.
   */
  publish(publish: Publish): void {
    const tenant = this.#useTenant(publish.messages[0]?.tenant ?? '', publish.principal)
    if (tenant instanceof JetStreamTenant) tenant.publish(publish)
    else this.context.results.refuse(publish, tenant)
  }

  /** Passes a poll to its tenant, which is opened if necessary. Refuses the poll if the tenant cannot be opened. */
  subscribe(request: Subscribe): void {
    const tenant = this.#useTenant(request.tenant, request.subscriber.principal)
    if (tenant instanceof JetStreamTenant) {
      this.#tenantBySubscriber.set(request.subscriber, tenant)
      tenant.subscribe(request)
    } else {
      this.context.results.refuse(request, tenant)
    }
  }

  cancel(subscriber: Subscriber): void {
    this.#tenantBySubscriber.get(subscriber)?.cancel(subscriber)
  }

  /** Asks each tenant to refresh the cursors of those `subscribers` that belong to it. */
  #refreshCursors(subscribers: readonly Subscriber[]): void {
    for (const tenant of this.#tenants.values()) {
      const own = subscribers.filter((subscriber) => this.#tenantBySubscriber.get(subscriber) === tenant)
      tenant.log.store.subscribers.refreshCursors(own)
    }
  }

  /** Returns the tenant, and opens it on first use. Returns a refusal if the tenant cannot be opened. */
  #useTenant(name: string, principal?: string): JetStreamTenant | Refusal {
    const tenant = this.#tenants.get(name) ?? this.#open(name, principal)
    if (tenant instanceof JetStreamTenant) this.#usedInStep.push(tenant)
    return tenant
  }

  /** Opens a tenant for the user `principal`. Returns a refusal if NATS is unreachable or too many tenants are open. */
  #open(name: string, principal: string | undefined): JetStreamTenant | Refusal {
    const hasParent = kindOf(name) === 'leases' && name !== occupancyTenant
    if (!hasParent) return this.outageRefusal ?? this.#checkCapacity(principal) ?? this.#add(name, principal)
    // The presence leases of a tenant are opened whenever that tenant is open, and count against no limit.
    const parent = this.#useTenant(publicTenantOf(name), principal)
    return parent instanceof JetStreamTenant ? this.#add(name, parent) : parent
  }

  /**
   * Creates a tenant, and starts to load its JetStream stream. `chargedTo` is the user that has caused this or, for an
   * internal tenant of presence leases, the parent tenant.
   */
  #add(name: string, chargedTo: string | JetStreamTenant | undefined): JetStreamTenant {
    const tenant = new JetStreamTenant(detachString(name), this, this.context, chargedTo)
    this.#tenants.set(tenant.name, tenant)
    if (chargedTo instanceof JetStreamTenant) chargedTo.leases = tenant
    tenant.reader.open()
    return tenant
  }

  /** Returns a refusal if this user, or the node as a whole, may not open another tenant. */
  #checkCapacity(principal: string | undefined): Refusal | undefined {
    const { open, openPerPrincipal, valuesPerPrincipal } = tenantLimits
    const openedByUser = [...this.#tenants.values()].filter(
      ({ chargedTo }) => principal !== undefined && chargedTo === principal,
    )
    if (openedByUser.length >= openPerPrincipal)
      return overUserQuota(
        `a user may open at most ${openPerPrincipal} tenants at a node: unused ones close in two minutes`,
      )

    const valueShare = openedByUser.reduce((sum, tenant) => sum + tenant.valueShare, 0)
    if (valueShare >= valuesPerPrincipal)
      return overUserQuota(
        "this user's other tenants are still loading, or have many last values: unused ones close in two minutes",
      )

    if (this.#publicTenants.length < open) return undefined
    return overloaded('tenants', `a node has at most ${open} tenants open: route them over more nodes`)
  }

  /**
   * Counts the creation of a tenant's JetStream stream against the user's daily limit. Returns a refusal if the limit
   * is reached. Requests without a user have no limit.
   */
  chargeStream(tenant: string, principal: string | undefined): Refusal | undefined {
    const { createdPerPrincipal, creationMs } = tenantLimits
    if (principal === undefined) return undefined
    const isNewPeriod = this.now.ms - this.#created.sinceMs > creationMs
    if (isNewPeriod) this.#created = { sinceMs: this.now.ms, byPrincipal: new Map() }

    const created = this.#created.byPrincipal.get(principal) ?? new Set()
    if (created.size >= createdPerPrincipal && !created.has(tenant))
      return overUserQuota(
        `a user may create at most ${createdPerPrincipal} tenants a day: publish first with an API key`,
      )
    created.add(tenant)
    this.#created.byPrincipal.set(principal, created)
    return undefined
  }

  /** The open tenants, without the internal tenants that hold presence leases or revocations. */
  get #publicTenants(): readonly JetStreamTenant[] {
    return [...this.#tenants.values()].filter(({ name }) => kindOf(name) === 'public')
  }

  #sum(of: (tenant: JetStreamTenant) => number): number {
    let sum = 0
    for (const tenant of this.#tenants.values()) sum += of(tenant)
    return sum
  }

  /** Passes an input of the engine to its handler. */
  handle(input: LogInput): void {
    if (input.type === 'log') this.#onEvent(input.event)
    else if (input.type === 'tick') this.#tick()
    else if (input.type === 'refreshCursors') this.#refreshCursors(input.subscribers)
    else if (input.type === 'info') this.info = input.info
    else if (input.type === 'drain') this.#drain()
    else if (input.type === 'leave') this.#leave()
  }

  /**
   * Handles an event from NATS: a change of the connection, an announcement, or an event for one tenant.
   */
  #onEvent(event: LogEvent): void {
    switch (event.type) {
      case 'connected':
        if (this.#wasConnected && this.#isLongOutage) this.#outageMs = this.now.ms
        this.#outage = undefined
        this.#wasConnected = true
        this.#connectedMs = this.now.ms
        this.#nodes.announce(this.now.ms)
        this.pages.onConnected()
        for (const { reader } of this.#useAllTenants()) reader.open()
        if (this.context.options.hasUsers) this.#useTenant(revocationTenant)
        break
      case 'disconnected':
        this.#outage = { reason: event.reason, sinceMs: this.#outage?.sinceMs ?? this.now.ms }
        for (const { reader } of this.#useAllTenants()) reader.markLost(event.reason)
        break
      case 'announcement':
        this.#onAnnouncement(event.announcement)
        break
      case 'ephemeral': {
        const { from, messages } = event.broadcast
        if (from !== this.context.self) this.context.onEphemeral(messages, from)
        break
      }
      default:
        this.pages.onEvent(event)
        this.#dispatchToTenant(event)
    }
  }

  /**
   * Records another node's announcement, checks that both nodes use the same JetStream streams, and preloads that
   * node's tenants if it asks for a standby.
   */
  #onAnnouncement(announcement: Announcement): void {
    if (announcement.id === this.context.self) return
    this.#nodes.onAnnouncement(announcement, this.now.ms)
    for (const { name, stream } of announcement.tenants) {
      this.#tenants.get(name)?.reader.compare(announcement.name, stream)
    }
    if (announcement.needsStandby) this.#standBy(announcement)
  }

  /**
   * Opens the tenants that another node's clients use, and keeps them open so that those clients can fail over to this
   * node.
   */
  #standBy({ tenants }: Announcement): void {
    if (this.#nodes.isRouted(this.#publicTenants)) return
    for (const { name, isUsed, hasStream } of tenants) {
      const isNew = !this.#tenants.has(name)
      const isOverLimit = isNew && this.#tenants.size >= tenantLimits.standbyOpen
      if (!isUsed || !hasStream || isOverLimit) continue

      const tenant = this.#useTenant(name)
      if (!(tenant instanceof JetStreamTenant)) continue
      if (isNew) tenant.usedMs = Number.NEGATIVE_INFINITY
      tenant.standbyMs = this.now.ms
      if (this.isStarting && !tenant.reader.isLoaded) this.#awaited.add(tenant)
    }
    // Refuse the requests that are already queued, so that their clients try another node.
    for (const tenant of this.#awaited) tenant.onStreamChanged()
  }

  /** Passes an event from NATS to its tenant, unless that tenant has been closed. */
  #dispatchToTenant(event: TenantEvent): void {
    const tenant = this.#tenants.get(event.tenant)
    if (!tenant) return
    const wasCreatingStream = tenant.reader.isCreatingStream
    this.#usedInStep.push(tenant)
    tenant.onEvent(event)
    // Announce a newly created JetStream stream immediately, because subscribers at other nodes may be waiting for it.
    if (wasCreatingStream && tenant.reader.stream) this.#nodes.announceSoon()
  }

  #useAllTenants(): readonly JetStreamTenant[] {
    this.#usedInStep = [...this.#tenants.values()]
    return [...this.#usedInStep]
  }

  /** Runs the timers of all tenants, closes the idle tenants, and checks whether start-up is complete. */
  #tick(): void {
    this.#nodes.tick(this.now.ms)
    this.pages.tick()
    this.#nextMs = Number.POSITIVE_INFINITY
    for (const tenant of this.#useAllTenants()) tenant.tick()
    for (const tenant of this.#publicTenants) {
      const idleMs = this.now.ms - Math.max(tenant.usedMs, tenant.standbyMs)
      const isBusy = tenant.admission.size > 0 || tenant.saver.isBehind || tenant.eraser.pending.size > 0
      if (idleMs > tenantLimits.idleMs && !isBusy) this.#close(tenant)
    }
    if (this.isStarting) this.#continueStart()
  }

  /**
   * Ends start-up once the other nodes have had time to announce their tenants, and this node has loaded those tenants.
   */
  #continueStart(): void {
    for (const tenant of this.#awaited) {
      // During start-up, stop waiting for an unreadable JetStream stream, unless another node has recently asked this
      // node to load it as a standby. Otherwise one stream that no node can read would keep this node from serving the
      // other tenants.
      const isAbandoned = this.now.ms - tenant.standbyMs > this.context.options.suspectTimeoutMs
      const isHopeless = isAbandoned && tenant.reader.failure
      if (tenant.reader.isSteady || isHopeless) this.#awaited.delete(tenant)
    }

    const hasGreeted = !this.#outage && this.now.ms >= this.#connectedMs + tenantLimits.greetingMs
    if (hasGreeted && this.#awaited.size === 0) this.isStarting = false
  }

  /** Closes a tenant and its presence leases: ends its publishes and subscriptions, and stops its NATS consumer. */
  #close(tenant: JetStreamTenant): void {
    if (tenant.leases) this.#close(tenant.leases)
    tenant.admission.expire(Number.POSITIVE_INFINITY)
    tenant.reset()
    for (const reader of [tenant.reader, tenant.history, tenant.saver]) this.pages.cancel(reader)
    this.#tenants.delete(tenant.name)
    this.#awaited.delete(tenant)
    this.sendRequest({ type: 'close', tenant: tenant.name })
  }

  #drain(): void {
    for (const tenant of this.#tenants.values()) tenant.drain()
    this.draining = true
  }

  #leave(): void {
    for (const { admission } of this.#tenants.values()) admission.expire(Number.POSITIVE_INFINITY)
    this.#leaving = true
    this.#nodes.announce(this.now.ms)
  }

  sendRequest(request: LogRequest): void {
    this.context.results.emit({ type: 'log', request })
  }

  /** The announcement with which this node tells the other nodes its address, load and open tenants. */
  get announcement(): Announcement {
    const { self, options } = this.context
    const { name, url } = options
    const ready = this.unready === undefined
    const isUsed = ({ usedMs }: JetStreamTenant): boolean => this.now.ms - usedMs <= tenantLimits.idleMs
    const tenants = this.#publicTenants.map((tenant) => {
      const { name, reader, knowsLeases } = tenant
      return {
        name,
        hasStream: reader.stream !== undefined,
        stream: reader.state === 'lost' ? '' : (reader.stream?.id ?? ''),
        knowsLeases,
        isUsed: isUsed(tenant) && !tenant.failure,
      }
    })

    const usedBytes = this.#sum((tenant) => (isUsed(tenant) ? (tenant.reader.stream?.bytes ?? 0) : 0))
    const isRouted = this.#nodes.isRouted(this.#publicTenants)
    const needsStandby = !isRouted && usedBytes >= tenantLimits.standbyBytes
    // If a proxy seems to route clients by tenant, announce a weight of 0, which takes this node out of load balancing.
    // A client that this node disconnected to balance load would only be routed back to it.
    const info = isRouted ? { ...this.info, processes: 0, weight: 0 } : this.info
    return { id: self, name, url, ready, leaving: this.#leaving, info, needsStandby, tenants }
  }

  get #state(): LogState['state'] {
    if (this.draining) return 'draining'
    if (this.unready === undefined) return 'ready'
    return this.#wasConnected ? 'frozen' : 'joining'
  }

  /** Describes this node, the other nodes and the open JetStream streams, for `/cluster` and the metrics. */
  status(now: Now): LogState {
    const { unready } = this
    const members = this.#nodes.statuses(now.ms)
    const inView = members.filter((member) => member.in_view).map(({ name }) => name)
    const streams = [...this.#tenants.values()].map((tenant) => tenant.status())
    const warnings = this.#publicTenants.flatMap(({ reader }) => reader.conflict ?? [])

    return {
      ...(warnings.length > 0 && { warnings }),
      state: this.#state,
      view: { id: 'jetstream', members: inView },
      members,
      ...(!this.#outage && { excluded_members: this.#nodes.listSilent(now.ms, this.#connectedMs) }),
      log: {
        kind: 'jetstream',
        state: this.outageRefusal ? 'away' : 'connected',
        ...(unready !== undefined && { reason: unready }),
        streams,
      },
      counters: this.counters,
      gauges: {
        subscribers: this.#sum(({ waiting }) => waiting),
        publishing: this.#sum(({ admission }) => admission.size),
        unacknowledged_bytes: this.unconfirmed.bytes,
        queued_bytes: 0,
        staged_bytes: 0,
        stream_lag: streams.reduce((sum, { lag }) => sum + lag, 0),
      },
    }
  }

  audit(): readonly string[] {
    return []
  }
}

/** The interval between a node's announcements, as a multiple of `heartbeatMs`. */
const heartbeatsPerAnnouncement = 4
/** The maximum number of other nodes whose announcements are remembered. */
const maxOthers = 4096

interface RemoteNode {
  announcement: Announcement
  /** The tenants that the node had open when it last announced itself, by name. */
  tenants: ReadonlyMap<string, OpenTenant>
  lastSeenMs: number
  /** True once this node has logged that the other node has gone silent. */
  isLost?: true
}

/**
 * Tracks the other nodes that use the same JetStream streams, by their announcements. The list is used to balance
 * clients, and to choose which node publishes each tenant's member lists.
 */
class KnownNodes {
  /**
   * For each tenant, the time since which this node has been a candidate for publishing the member lists of the
   * tenant's presence rooms.
   */
  candidateSinceMs: ReadonlyMap<string, number> = new Map()
  readonly #others = new Map<NodeId, RemoteNode>()
  #announcedMs = Number.NEGATIVE_INFINITY

  constructor(readonly log: JetStreamLog) {}

  get nextMs(): number {
    return this.#announcedMs + heartbeatsPerAnnouncement * this.log.context.options.heartbeatMs
  }

  /** Sends this node's announcement, and notes for which tenants it offers to publish the presence member lists. */
  announce(nowMs: number): void {
    const { announcement } = this.log
    const offered = announcement.tenants.filter(({ knowsLeases }) => knowsLeases && announcement.ready)
    this.candidateSinceMs = new Map(offered.map(({ name }) => [name, this.candidateSinceMs.get(name) ?? nowMs]))
    this.#announcedMs = nowMs
    this.log.sendRequest({ type: 'announce', announcement })
  }

  announceSoon(): void {
    this.#announcedMs = Number.NEGATIVE_INFINITY
  }

  /** If an announcement is due, sends it, and logs or forgets the nodes that have gone silent. */
  tick(nowMs: number): void {
    if (nowMs < this.nextMs) return
    this.announce(nowMs)

    // Forget the nodes that have been silent for long, and the silent ones that an operator has removed.
    const { options } = this.log.context
    const announced = [...this.#others.values()].map(({ announcement }) => announcement)
    const removed = [this.log, ...announced].flatMap(({ info }) => info.removed)
    for (const [id, other] of this.#others) {
      if (this.#isAlive(other, nowMs)) continue
      this.#reportLoss(other)
      const isExpired = nowMs - other.lastSeenMs >= shownMs(other.announcement.leaving, options)
      if (isExpired || removed.includes(id)) this.#others.delete(id)
    }
  }

  #isAlive({ announcement, lastSeenMs }: RemoteNode, nowMs: number): boolean {
    return !announcement.leaving && nowMs - lastSeenMs < this.log.context.options.suspectTimeoutMs
  }

  /**
   * Logs that another node has gone silent, unless this node cannot reach NATS itself, in which case the silence means
   * nothing.
   */
  #reportLoss(other: RemoteNode): void {
    const { leaving, name } = other.announcement
    if (leaving || other.isLost || this.log.outageRefusal) return
    other.isLost = true
    this.log.context.results.report('member_lost', { name, reason: 'it is silent' })
  }

  /** Stores the latest announcement of another node, as a sign that the node is alive. */
  onAnnouncement(announcement: Announcement, nowMs: number): void {
    // A restarted node has the same name and a newer id, and replaces the entry of its previous incarnation.
    for (const [id, other] of this.#others) {
      const isPrevious = other.announcement.name === announcement.name && id < announcement.id
      if (!isPrevious) continue
      this.#reportLoss(other)
      this.#others.delete(id)
    }

    const tenants = new Map(announcement.tenants.map((tenant) => [tenant.name, tenant]))
    const isNew = !this.#others.has(announcement.id)
    if (isNew && this.#others.size >= maxOthers) return
    this.#others.set(announcement.id, { announcement, tenants, lastSeenMs: nowMs })
    // Respond promptly to a new node's announcement. Presence member lists are published by the oldest node, and until
    // the new node hears from another, it would believe that it is the oldest.
    if (isNew) this.announceSoon()
  }

  isAlone(nowMs: number): boolean {
    return ![...this.#others.values()].some((other) => this.#isAlive(other, nowMs))
  }

  /**
   * True if this node is the oldest one that can publish the tenant's presence member lists. To qualify, a node must be
   * alive, ready, and up to date on the tenant's presence leases.
   */
  isOldest(tenant: string, nowMs: number): boolean {
    for (const [id, other] of this.#others) {
      const isAble = other.announcement.ready && other.tenants.get(tenant)?.knowsLeases
      if (id < this.log.context.self && isAble && this.#isAlive(other, nowMs)) return false
    }
    return true
  }

  /** True if other live nodes have this tenant open, but none of them is up to date on its presence leases. */
  isInterrupted(tenant: string, nowMs: number): boolean {
    const alive = [...this.#others.values()].filter((other) => this.#isAlive(other, nowMs))
    const open = alive.flatMap(({ tenants }) => tenants.get(tenant) ?? [])
    return open.length > 0 && !open.some(({ knowsLeases }) => knowsLeases)
  }

  /**
   * True if a proxy seems to route clients by tenant. This is assumed if other nodes have subscribers too, but most of
   * this node's subscribers belong to tenants that have clients only here. A subscriber that was disconnected to
   * balance load would then be routed straight back.
   */
  isRouted(tenants: readonly JetStreamTenant[]): boolean {
    const others = [...this.#others.values()].filter(
      (other) => other.announcement.info.subscribers > 0 && this.#isAlive(other, this.log.now.ms),
    )
    if (others.length === 0) return false

    let inSharedTenants = 0
    let inOwnTenants = 0
    for (const { name, waiting } of tenants) {
      const isShared = others.some((other) => other.tenants.get(name)?.isUsed === true)
      if (isShared) inSharedTenants += waiting
      else inOwnTenants += waiting
    }
    return inOwnTenants > inSharedTenants
  }

  /**
   * Returns the nodes that have fallen silent, and for how much longer each may serve users. A node that cannot read a
   * JetStream stream refuses its subscribers after `outageMs`, and it was connected at most until its next announcement
   * was due. Silence counts only from `connectedMs`, since when this node has been listening.
   */
  listSilent(nowMs: number, connectedMs: number): ExcludedMember[] {
    const { heartbeatMs, maxObserverLagMs } = this.log.context.options
    const maxServingMs = heartbeatsPerAnnouncement * heartbeatMs + Math.max(outageMs, maxObserverLagMs)
    const silent = [...this.#others].filter(([, other]) => !this.#isAlive(other, nowMs))
    return silent.map(([id, { lastSeenMs }]) => {
      const silentMs = nowMs - Math.max(lastSeenMs, connectedMs)
      return { id, servingMs: Math.max(0, Math.ceil(maxServingMs - silentMs)) }
    })
  }

  /** Returns the status of this node and of every other known node, sorted by name. */
  statuses(nowMs: number): MemberStatus[] {
    const describe = ({ id, name, url, ready, info }: Announcement): MemberStatus => {
      return { id, name, address: '', url, ready, ...info, ...ownStatus }
    }
    const others = [...this.#others.values()].map((other): MemberStatus => {
      const inView = this.#isAlive(other, nowMs)
      const liveness = inView ? 'alive' : 'suspect'
      const state = other.announcement.leaving ? 'left' : liveness
      return {
        ...describe(other.announcement),
        self: false,
        state,
        in_view: inView,
        heard_ms: Math.round(nowMs - other.lastSeenMs),
      }
    })
    return [describe(this.log.announcement), ...others].sort(byName)
  }
}
