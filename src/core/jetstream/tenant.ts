// One tenant on JetStream, while this node has it open. `JetStreamLog` passes each publish and poll here, where it is
// served from memory, served from the JetStream stream, queued or refused. A subscriber is refused rather than served
// from data that is known to be outdated.

import type { Refusal } from '../../shared/errors.js'
import { Admission, type PendingPublish, PendingPublishes, type PublishLog, stopping } from '../admission.js'
import {
  describeTenant,
  isMarkerName,
  isPatternName,
  isPresenceName,
  kindOf,
  occupancyTenant,
  publicTenantOf,
} from '../channels/names.js'
import {
  type JetStreamBatch,
  type JetStreamMessage,
  type LogRequest,
  markerAgeMsOf,
  type TenantEvent,
} from '../jetstream-messages.js'
import { detachBlock, sizeOfAll, splitAll } from '../log/block.js'
import type { Block } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { LogContext } from '../replicated-log.js'
import { OwnPublisher } from '../results.js'
import type { JetStreamStatus } from '../status.js'
import type { Outcome, Publish, Subscribe, Subscriber } from '../step.js'
import { Eraser } from './eraser.js'
import { HistoryScheduler } from './history/scheduler.js'
import { interruption, JetStreamReader, outageMs } from './reader.js'
import { RetransmissionTimeout } from './retransmission-timeout.js'
import type { SharedState } from './tenant-context.js'
import { type CommittedMessage, lostCursor, TenantLog } from './tenant-log.js'
import { ValueSaver } from './values.js'

/**
 * How long requests to join a presence room are refused after writing a presence lease to NATS has failed. The first
 * join after this time tries the write again.
 */
const joinPauseMs = 5000

/**
 * The time allowed for the responsible node to publish up-to-date member lists for a tenant's rooms, after it has
 * loaded the presence leases.
 */
const correctionMs = 500

/** A client that was refused is expected to retry, so it counts as waiting for the tenant for this long. */
const awaitedMs = 5000

/**
 * One open tenant on JetStream: its JetStream stream, the messages that this node retains in memory, and the publishes
 * in progress.
 */
export class JetStreamTenant {
  log: TenantLog
  readonly reader: JetStreamReader
  readonly history: HistoryScheduler
  readonly saver: ValueSaver
  readonly eraser = new Eraser(this)
  readonly admission: Admission
  /** The internal tenant that holds this tenant's presence leases. It is undefined until presence is used. */
  leases: JetStreamTenant | undefined
  /** When a client last used this tenant. Presence messages that the node publishes itself do not count as use. */
  usedMs: number
  /** When another node last asked this node to keep the tenant open as a standby. */
  standbyMs = Number.NEGATIVE_INFINITY
  readonly #stores: StoreRequests
  /** The arrival time of each poll that was postponed. */
  readonly #receivedMs = new WeakMap<Subscribe, number>()
  /**
   * True once this node has published to the tenant's JetStream stream, which proves that the stream has existed. The
   * node's internal presence messages may recreate a deleted stream only if this is true, because they must never
   * create a tenant's first stream.
   */
  #isWritten = false
  /**
   * Which subscribers this tenant was refusing at the last timer tick: all subscribers, or only members of presence
   * rooms. It is used to notice when refusals begin, because subscribers that are already waiting must then get the
   * error too.
   */
  #refused: 'all' | 'members' | undefined
  /**
   * The time until which polls that may return presence member lists are held back. While no node had the tenant
   * loaded, nobody removed expired members, so the stored lists may be out of date. The value is Infinity until the
   * presence leases are loaded, and 0 if polls need not wait.
   */
  #correctedMs = 0
  /**
   * This node publishes no presence member lists until this time. It is set if the leases were loaded just after a NATS
   * interruption, when other nodes' renewals may still be on their way.
   */
  #recoveredMs = 0

  constructor(
    readonly name: string,
    readonly shared: SharedState,
    readonly context: LogContext,
    /**
     * Who caused this tenant to be opened: the principal of the request or, for an internal presence tenant,
     * its parent tenant.
     */
    readonly chargedTo: string | JetStreamTenant | undefined,
  ) {
    this.usedMs = context.results.nowMs
    this.log = this.#createLog()
    this.saver = new ValueSaver(this)
    this.reader = new JetStreamReader(this)
    this.history = new HistoryScheduler(this)
    this.#stores = new StoreRequests(this)
    this.admission = new Admission({
      ...context,
      log: this.#stores,
      channels: () => this.log.store.channels,
      refusal: () => shared.outageRefusal ?? this.#refusal,
      isOpen: () => this.reader.isOpen,
      replicas: () => this.replicas,
      unconfirmedBytes: () => shared.unconfirmed.bytes,
      total: shared.unconfirmed,
    })
  }

  /**
   * The number of long polls and streaming subscriptions that are waiting in this tenant, including those that are
   * queued until the tenant is open.
   */
  get waiting(): number {
    const { queue } = this.admission
    return this.log.store.subscribers.waiting + queue.size - queue.publishes
  }

  /** True if clients are waiting for this tenant. All of them wait for the revocations. */
  get isAwaited(): boolean {
    if (this.chargedTo instanceof JetStreamTenant) return this.chargedTo.isAwaited
    return kindOf(this.name) === 'revocations' || this.context.results.nowMs < this.usedMs + awaitedMs
  }

  get nextMs(): number {
    return Math.min(this.#stores.nextMs, this.admission.nextMs, this.log.store.subscribers.nextMs)
  }

  /**
   * The refusal that subscribers get while this node lags behind the tenant's JetStream stream or cannot read it.
   * Undefined if subscribers can be served.
   */
  get failure(): Refusal | undefined {
    const { failure } = this.reader
    return failure === undefined
      ? this.shared.loading
      : notReady(`the tenant is not in sync with JetStream: ${failure}`)
  }

  /**
   * The fraction of the quota for last values that this tenant uses. While the tenant's last values are still loading,
   * their size is unknown, so the tenant counts as using the whole quota.
   */
  get valueShare(): number {
    const { hasValues, isLoaded, failure } = this.reader
    return hasValues && !isLoaded && !failure ? 1 : this.log.store.channels.lastValues.shareOf(this.name)
  }

  /**
   * True if this node is up to date on both the tenant and its presence leases, and so is able to publish the member
   * lists of its rooms.
   */
  get knowsLeases(): boolean {
    const { isLoaded, state, failure } = this.reader
    const { results, usage } = this.context
    if (results.nowMs < this.#recoveredMs || usage.presenceOverflow.lacksRecords(results.nowMs)) return false
    const isCurrent = isLoaded && state !== 'lost' && failure === undefined
    return isCurrent && this.leases?.reader.isSteady === true
  }

  /**
   * The error that a client's publish gets while this node cannot read the JetStream stream. The node's own presence
   * leases are still written: a client can retry at another node, but no other node would write these leases.
   */
  get #refusal(): Refusal | undefined {
    const { state, reason } = this.reader
    if (kindOf(this.name) === 'leases' && this.reader.isOpen) return undefined
    return state === 'lost' ? notReady(`JetStream did not accept the message: ${reason}`) : this.failure
  }

  /**
   * The refusal that room members get while their presence leases cannot be written, or undefined. Refusals begin
   * before the leases expire, so that no client drops out of a room without being told.
   */
  get leaseFailure(): Refusal | undefined {
    const { results, options } = this.context
    const { stalledMs, triedMs } = this.#stores
    const isStalled = triedMs - stalledMs > Math.min(outageMs, options.presenceTimeoutMs / 4)
    const isPaused = isStalled && results.nowMs < triedMs + joinPauseMs

    const { failure, state, reason, isOpen } = this.reader
    const hasFailedToOpen = state === 'lost' && !isOpen
    const why = hasFailedToOpen ? reason : failure
    if (why === undefined && !isPaused) return undefined
    return notReady(`JetStream cannot store presence leases: ${why ?? this.#stores.reason}`)
  }

  /**
   * The number of replicas that an acknowledged message has: a majority of the JetStream stream's replicas. It is
   * Infinity until the stream is open, so that `minReplicas` refuses nothing prematurely.
   */
  get replicas(): number {
    const { stream } = this.reader
    return stream ? Math.floor(stream.replicas / 2) + 1 : Number.POSITIVE_INFINITY
  }

  /**
   * Starts creating the tenant's JetStream stream if it has none. Returns a refusal if this user has reached the limit
   * on new streams.
   */
  #requireStream(principal: string | undefined): Refusal | undefined {
    const { reader } = this
    if (reader.state !== 'absent' || reader.isCreatingStream) return undefined
    const refusal = this.shared.chargeStream(publicTenantOf(this.name), principal)
    if (refusal) return refusal
    reader.isCreatingStream = true
    reader.check()
    return undefined
  }

  /**
   * Passes a publish on to admission, or refuses it. A client's publish creates the tenant's JetStream stream if there
   * is none. `sinceMs` is when the publish arrived, if it has been queued before.
   */
  publish(publish: Publish, sinceMs?: number): void {
    const isOwn = publish.publisher instanceof OwnPublisher
    // The node's own presence messages must not create a tenant's first JetStream stream. Only a client may.
    const awaitsClient = isOwn && !this.#isWritten && this.name !== occupancyTenant
    let refusal: Refusal | undefined
    if (!awaitsClient) refusal = this.#requireStream(publish.principal) ?? this.saver.check(publish)

    if (!isOwn) this.usedMs = this.context.results.nowMs
    this.#isWritten ||= this.reader.isOpen
    if (refusal) this.context.results.refuse(publish, refusal)
    else this.admission.publish(publish, sinceMs)
  }

  /**
   * Handles a poll, which replaces the subscriber's previous one. The poll is refused if the tenant is out of sync,
   * postponed while the data that it needs is loading, and otherwise served.
   */
  subscribe(request: Subscribe): void {
    const { subscriber, memberships } = request
    const { subscribers } = this.log.store
    const leases = memberships?.length ? this.leases : undefined
    this.usedMs = this.context.results.nowMs
    this.admission.queue.remove(subscriber)
    this.history.cancel(subscriber)

    let refusal = this.failure
    if (!refusal && leases) refusal = this.#prepareJoin(leases, subscriber.principal)
    if (refusal) {
      subscribers.reject(request, refusal)
      return
    }

    const awaitsLeases = leases !== undefined && !(this.reader.isOpen && leases.reader.isOpen)
    const awaitsLists = this.#correctedMs > 0 && mayGetLists(request)
    if (!this.reader.isLoaded || awaitsLeases || awaitsLists) {
      this.#postpone(request)
      return
    }

    // Each of these two calls takes care of the request itself if it cannot be served now.
    if (subscribers.awaitsPurge(request)) return
    if (subscribers.openPatterns(request)) this.#serve(request)
  }

  /** Starts to create the JetStream streams that a room member needs. Returns a refusal if the member cannot join. */
  #prepareJoin(leases: JetStreamTenant, principal: string | undefined): Refusal | undefined {
    return leases.leaseFailure ?? this.#requireStream(principal) ?? leases.#requireStream(principal)
  }

  /** Serves a poll from the ring buffers if they have all its messages, and otherwise from the JetStream stream. */
  #serve(request: Subscribe): void {
    const { reader, log } = this
    const { subscribers } = log.store
    const start = log.findHistoryStart(request, reader.stream?.first ?? 1)
    const isLost = reader.endsBefore(log.lastRead)
    const isCursorAhead = log.sawNewerStream || isLost
    const receivedMs = this.#receivedMs.get(request) ?? Number.POSITIVE_INFINITY

    if (isCursorAhead && reader.checkedMs < receivedMs) {
      // The cursor names a newer JetStream stream or a later message than this node knows of. Check the stream again
      // before reporting a gap, because another node may have just created the stream or written to it.
      this.#postpone(request)
      reader.check()
    } else if (log.sawNewerStream && reader.mayExist) {
      this.#postpone(request)
    } else if (isLost) {
      this.subscribe({ ...request, from: { cursor: lostCursor } })
    } else if (!start) {
      subscribers.subscribe(request)
    } else {
      const isWithinQuota = subscribers.park(request)
      if (isWithinQuota) this.history.read(request, start)
    }
  }

  /** Postpones a poll until the JetStream stream is loaded, or refuses it if loading has failed. */
  #postpone(request: Subscribe): void {
    const { subscribers } = this.log.store
    const { state, reason } = this.reader
    if (state === 'lost') {
      subscribers.reject(request, notReady(`JetStream cannot provide the stream: ${reason}`))
      return
    }
    const receivedMs = this.#receivedMs.get(request) ?? this.context.results.nowMs
    this.#receivedMs.set(request, receivedMs)
    subscribers.cancel(request.subscriber)
    this.admission.queue.enqueueSubscribe(request, receivedMs)
  }

  cancel(subscriber: Subscriber): void {
    this.admission.queue.remove(subscriber)
    this.history.cancel(subscriber)
    this.log.store.subscribers.cancel(subscriber)
  }

  /**
   * Passes an event from NATS to all parts of the tenant, and then delivers any new messages to waiting subscribers.
   */
  onEvent(event: TenantEvent): void {
    const { log } = this
    const before = log.store.orderedLog.position()
    const wasOpen = this.reader.isOpen

    this.reader.onEvent(event)
    this.#stores.onEvent(event)
    this.history.onEvent(event)
    this.eraser.onEvent(event)
    this.saver.onEvent(event)
    this.saver.send()

    // The event may have reset the tenant, which replaces its log.
    if (log === this.log) log.store.subscribers.wake(before, true)
    // If the JetStream stream has just finished loading, resume the polls that were waiting for it. Do so after `wake`
    // has pushed the loaded messages to subscribers. In the opposite order, the resumed polls would get those messages
    // twice.
    if (!wasOpen && this.reader.isOpen) this.onStreamChanged()
  }

  /**
   * Runs the timers of all parts of the tenant, and makes waiting subscribers poll again when their result may change.
   */
  tick(): void {
    const { nowMs } = this.context.results
    this.reader.tick()
    this.#stores.retry(nowMs)
    this.history.tick()
    this.eraser.tick()
    this.saver.send()
    this.admission.expire(nowMs)
    if (this.waiting > 0) this.usedMs = nowMs

    // When refusals begin, the subscribers that are already waiting must get the error too.
    const refused = this.#whoIsRefused()
    if (refused && refused !== this.#refused) this.log.deferAll()
    this.#refused = refused

    // Resume the polls that were held back until the presence member lists were up to date.
    const areListsCorrected = this.#correctedMs !== 0 && nowMs >= this.#correctedMs
    if (areListsCorrected) {
      this.#correctedMs = 0
      this.onStreamChanged()
    }
  }

  #whoIsRefused(): 'all' | 'members' | undefined {
    if (this.failure) return 'all'
    return this.leases?.leaseFailure ? 'members' : undefined
  }

  drain(): void {
    for (const { request } of this.admission.queue.drain()) this.context.results.refuse(request, stopping)
    this.history.endAll(stopping)
  }

  /**
   * Commits the next message of the JetStream stream, which was stored `ageMs` ago. Schedules the saving of its last
   * values and the erasure for its purges, and acknowledges the publish if it came from this node.
   */
  onMessage(message: JetStreamMessage, ageMs: number): void {
    const committed = this.log.commit(message, ageMs, this.shared.now)
    const messages = message.batch?.messages ?? []
    // A member list from the initial load may be out of date, so hold back the polls that could return it.
    const isMemberList = kindOf(this.name) !== 'leases' && isPresenceName(messages[0]?.channel ?? '')
    if (isMemberList && !this.reader.isLoaded) this.#correctedMs = Number.POSITIVE_INFINITY

    for (const [i, { channel, lastValue }] of messages.entries()) {
      if (!lastValue) continue
      this.saver.onCommitted(channel, message.storedMs)
      // If a retry has stored a marker twice, only the first purges. NATS must keep the messages between the two.
      const isNewMarker = isMarkerName(channel) && !committed[i]?.first
      if (isNewMarker) this.eraser.onMarkerCommitted(channel, message.seq, ageMs)
    }

    if (message.batch) this.#stores.onCommitted(message.batch, committed)
  }

  /**
   * Discards all state after the JetStream stream was deleted. Each subscription is ended with its last cursor, and the
   * subscriber receives a gap when it resumes from that cursor.
   */
  reset(): void {
    this.history.endAll(notReady('the stream was deleted'))
    this.log.store.subscribers.end()
    this.log.store.channels.close()
    this.eraser.pending.clear()
    this.#stores.pending.expire(Number.POSITIVE_INFINITY)
    this.log = this.#createLog()
  }

  #createLog(): TenantLog {
    const log = new TenantLog(this.context, () => this.reader.serverMs)
    log.store.channels.lastValues.onExpired = (channel) => this.saver.onCommitted(channel, 0)
    log.store.orderedLog.expiryOf = (entry) => this.#expiryOf(entry)
    return log
  }

  /** Returns when a last value expires. A purge marker lasts longer if the JetStream stream's age has been raised. */
  #expiryOf({ channel, lastValue, acceptedAtMs }: Entry): number {
    const untilMs = lastValue?.untilMs ?? 0
    if (!isMarkerName(channel)) return untilMs
    const storedMs = this.reader.serverMs - (this.context.results.nowMs - acceptedAtMs)
    return Math.max(untilMs, storedMs + markerAgeMsOf(this.reader.stream))
  }

  /**
   * Retries the queued requests after the JetStream stream's state has changed. Polls are resubmitted through the
   * engine, which also checks and renews their presence room memberships.
   */
  onStreamChanged(): void {
    const awaitedLeases = this.#correctedMs === Number.POSITIVE_INFINITY
    const hasLoadedLeases = awaitedLeases && (this.shared.isPresenceLeader(this.name) || this.knowsLeases)
    if (hasLoadedLeases) {
      // After a NATS interruption, wait before publishing presence member lists. Other nodes may still be writing
      // delayed lease renewals for their users, who would otherwise seem to have left. Every node waits for the same
      // duration.
      const waitMs = this.shared.isInterrupted(this.name) ? interruption.recoveryMs : 0
      this.#recoveredMs = this.context.results.nowMs + waitMs
      this.#correctedMs = this.#recoveredMs + this.shared.takeoverMs + correctionMs
    }

    for (const { request, sinceMs } of this.admission.queue.drain()) {
      if (request.type === 'subscribe') this.context.resume(request)
      else this.publish(request, sinceMs)
    }
    if (this.chargedTo instanceof JetStreamTenant) this.chargedTo.onStreamChanged()
  }

  /** Describes the tenant's JetStream stream, and how far this node has read it, for `/cluster`. */
  status(): JetStreamStatus {
    const { stream, state, next, isSteady: steady } = this.reader
    const { name = '', first = 0, last = 0, messages = 0, bytes = 0, replicas = 0 } = stream ?? {}
    const committed = Math.max(0, next - 1)
    const lag = Math.max(0, last - committed)
    return {
      tenant: describeTenant(this.name),
      stream: name,
      state,
      steady,
      first,
      last,
      messages,
      bytes,
      replicas,
      committed,
      lag,
    }
  }
}

/** The delay before a store request that has definitely failed is sent again. */
const retryMs = 200

/**
 * A node's own lease counts as written this long after NATS has confirmed it, even if the node has not read it back.
 * Otherwise a silent consumer would keep the node from writing that lease again.
 */
const unreadMs = 1000

/** A request to store one publish in the JetStream stream. */
interface StoreRequest {
  readonly publish: PendingPublish
  readonly request: Extract<LogRequest, { type: 'store' }>
  readonly bytes: number
  /** The channels whose last values must be saved before the publish is acknowledged. */
  readonly channels: readonly string[]
  /** The number of attempts that may have stored the messages, which is all that have not definitely failed. */
  attempts: number
  /** True if this is a lease that NATS has confirmed. See `unreadMs`. */
  isUnread?: true
  /** When the request is due to be sent again. */
  retryAtMs: number
  /** Why the last attempt failed. */
  reason: string
}

/**
 * Stores publishes in the JetStream stream, and retries failed requests. A publish is acknowledged only when this node
 * reads it back from the stream, because only the stream's order shows whether a message is a duplicate.
 */
class StoreRequests implements PublishLog {
  readonly pending: PendingPublishes
  /** The first attempt of a retried publish may have stored a last value without saving it. */
  readonly settlesDuplicates = true
  readonly #requests = new Map<number, StoreRequest>()
  /** The requests whose last attempt has failed, and that will be sent again after a pause. */
  readonly #retries = new Set<StoreRequest>()
  /** The requests that await a response, oldest first. All are sent again if the oldest gets none by `#overdueMs`. */
  readonly #inFlight = new Set<StoreRequest>()
  #overdueMs = Number.POSITIVE_INFINITY
  readonly #timeout = new RetransmissionTimeout()
  /**
   * When the current wait for a successful write to JetStream began: the send time of the first request since the last
   * success, or Infinity if there is none. `triedMs` is when the latest request was sent, and `reason` is the cause of
   * the latest failure.
   */
  stalledMs = Number.POSITIVE_INFINITY
  triedMs = 0
  reason = ''

  constructor(readonly tenant: JetStreamTenant) {
    const { results, options } = tenant.context
    const timedOut = (publish: PendingPublish) => this.#abandon(publish)
    this.pending = new PendingPublishes({ results, options, timedOut })
  }

  /** When the next retry of a failed store request is due. */
  get nextMs(): number {
    let nextMs = this.#overdueMs
    for (const { retryAtMs } of this.#retries) nextMs = Math.min(nextMs, retryAtMs)
    return nextMs
  }

  /**
   * Sends a publish to NATS as one batch. `blocks` are its new messages, and `all` also includes its duplicates. A
   * publish that consists only of duplicates needs no request.
   */
  append(publish: PendingPublish, blocks: readonly Block[], all: readonly Block[]): void {
    const { name, context, reader, shared, log, saver } = this.tenant
    const { lastValues } = log.store.channels
    const hasValues = reader.hasValues || isMarkerName(all[0]?.channel ?? '')
    const channels = hasValues ? all.flatMap(({ channel, columns }) => columns?.channels ?? channel) : []
    this.pending.add(publish)
    if (blocks.length === 0) {
      this.#acknowledge(publish, channels)
      saver.send()
      return
    }

    // Store the messages individually rather than as blocks, because a read of old messages must be able to select
    // single messages.
    const messages = splitAll(blocks).map(detachBlock)
    const jetStreamAgeMs = markerAgeMsOf(reader.stream)
    const marked = hasValues
      ? messages.map((message) => lastValues.mark(message, reader.serverMs, jetStreamAgeMs))
      : messages

    const ticketNumber = shared.nextRequestId()
    // The token lets this node recognize the batch when it reads it back, and lets NATS recognize a retry.
    const token = `${context.self}${ticketNumber}`
    const batch = { token, seen: reader.next - 1, messages: marked }
    const request = { type: 'store', tenant: name, ticket: ticketNumber, id: token, batch } as const
    const bytes = sizeOfAll(blocks)
    publish.firstSeq = ticketNumber
    const stored = { publish, request, bytes, channels, attempts: 0, retryAtMs: 0, reason: '' }
    this.#requests.set(ticketNumber, stored)
    shared.unconfirmed.bytes += bytes
    this.#send(stored)
  }

  /** Sends a store request to NATS, for the first time or as a retry, and starts waiting for the response. */
  #send(stored: StoreRequest): void {
    const { results } = this.tenant.context
    if (this.#inFlight.size === 0) this.#overdueMs = results.nowMs + this.#timeout.ms
    this.#inFlight.add(stored)
    stored.attempts++
    this.triedMs = results.nowMs
    this.stalledMs = Math.min(this.stalledMs, results.nowMs)
    results.emit({ type: 'log', request: stored.request })
  }

  /**
   * Stops waiting for the response to a request. If it was the oldest request, restarts the timeout for the others.
   * `isStored` is true if the request has succeeded, so that its latency can adjust that timeout.
   */
  #stopWaiting(stored: StoreRequest, isStored: boolean): void {
    const { nowMs } = this.tenant.context.results
    const [oldest] = this.#inFlight
    if (isStored) this.#timeout.observe(nowMs - stored.publish.sinceMs)
    this.#inFlight.delete(stored)
    if (stored !== oldest) return
    this.#overdueMs = this.#inFlight.size > 0 ? nowMs + this.#timeout.ms : Number.POSITIVE_INFINITY
  }

  #retryAt(stored: StoreRequest, ms: number): void {
    stored.retryAtMs = ms
    this.#retries.add(stored)
  }

  /**
   * Completes the publish that a batch belongs to, now that this node has read the batch back from the JetStream
   * stream.
   */
  onCommitted({ token }: JetStreamBatch, messages: readonly CommittedMessage[]): void {
    const { self } = this.tenant.context
    if (!token.startsWith(self)) return
    const ticket = Number(token.slice(self.length))
    const stored = this.#requests.get(ticket)
    if (!stored) return

    this.stalledMs = Number.POSITIVE_INFINITY
    for (const [i, { entry, first }] of messages.entries()) stored.publish.confirm(i, [entry], first)
    this.#remove(stored, true)
    this.#acknowledge(stored.publish, stored.channels)
  }

  /**
   * Responds to the publisher as soon as the last values of `channels` are saved. If NATS refuses to save some of them,
   * the response has an error for each such message, or fails as a whole.
   */
  #acknowledge(publish: PendingPublish, channels: readonly string[]): void {
    const { name, saver, replicas } = this.tenant
    // The messages of a revocation or of a purge make up one request, which must fail if any of them is not saved.
    const isOneRequest = kindOf(name) === 'revocations' || isMarkerName(channels[0] ?? '')
    saver.settleWhenSaved(publish, channels, (refusal) => {
      const outcome = publish.outcome(replicas)
      if (!refusal || !outcome.ok) {
        this.pending.settle(publish, outcome)
      } else if (refusal.errors && !isOneRequest) {
        const errors = [...(outcome.errors ?? []), ...refusal.errors]
        this.pending.settle(publish, { ...outcome, errors })
      } else {
        this.pending.settle(publish, { ok: false, ...refusal, unknown: true })
      }
    })
  }

  /** Handles the response of NATS to a store request, and ignores all other events. */
  onEvent(event: TenantEvent): void {
    if (event.type !== 'stored' && event.type !== 'store_failed') return
    const stored = this.#requests.get(event.ticket)
    if (!stored || stored.isUnread) return
    this.#stopWaiting(stored, event.type === 'stored')
    if (event.type === 'store_failed') this.#onStoreFailed(stored, event)
    else this.#onStored(stored, event.seq)
  }

  /** Notes that NATS has stored a batch under the sequence number `seq`. This node has not read the batch back yet. */
  #onStored(stored: StoreRequest, seq: number): void {
    const { name, context, reader } = this.tenant
    this.#retries.delete(stored)
    const isOwnLease = kindOf(name) === 'leases' && stored.publish.publisher instanceof OwnPublisher
    if (isOwnLease) {
      stored.isUnread = true
      this.#retryAt(stored, context.results.nowMs + unreadMs)
    }
    // If NATS says that it stored the batch at a sequence number that this node has already read past, check whether
    // the JetStream stream was deleted and recreated. In the original stream, this node would already have seen the
    // batch.
    if (seq < reader.next) reader.open()
  }

  /**
   * Schedules a retry of a failed store request. `sure` means that this attempt has definitely stored nothing. The
   * publish is refused instead if the error is permanent (it has a `code`) and no attempt can have stored it.
   */
  #onStoreFailed(stored: StoreRequest, event: Extract<TenantEvent, { type: 'store_failed' }>): void {
    const { reason, sure, code, oversized = [] } = event
    stored.reason = reason
    this.reason = reason
    if (sure) stored.attempts--
    const isFinal = code !== undefined && stored.attempts === 0
    if (!isFinal) {
      this.#retryAt(stored, this.tenant.context.results.nowMs + retryMs)
      return
    }

    // The batch lacks the duplicates of the publish, so its indexes differ from those that the client knows.
    const indexes = stored.publish.fresh.filter((_, i) => oversized.includes(i))
    const errors = indexes.map((index) => ({ index, code, message: reason }))
    this.#settle(stored, { ok: false, code, reason, unknown: false, ...(errors.length > 0 && { errors }) })
  }

  /** Sends again the store requests that have failed or got no response in time, once their retry is due. */
  retry(nowMs: number): void {
    const duplicateMs = this.tenant.reader.stream?.duplicateMs ?? 0
    if (nowMs >= this.#overdueMs) {
      this.#timeout.double()
      for (const stored of this.#inFlight) {
        this.#stopWaiting(stored, false)
        this.#retryAt(stored, nowMs)
      }
    }

    for (const stored of this.#retries) {
      if (stored.retryAtMs > nowMs) continue
      this.#retries.delete(stored)
      // Retry a request that may already be stored only within the first half of the JetStream stream's duplicate
      // window. Once that window has passed, JetStream would store the request a second time.
      const isRecognized = nowMs - stored.publish.sinceMs <= duplicateMs / 2
      if (stored.isUnread) this.#settle(stored, { ok: true, ids: [], duplicates: [], replicas: this.tenant.replicas })
      else if (isRecognized || stored.attempts === 0) this.#send(stored)
    }
  }

  #settle(stored: StoreRequest, outcome: Outcome): void {
    this.#remove(stored)
    this.pending.settle(stored.publish, outcome)
  }

  /** Forgets a store request, so that it is not retried and its bytes no longer count as unconfirmed. */
  #remove(stored: StoreRequest, isStored = false): void {
    if (this.#inFlight.has(stored)) this.#stopWaiting(stored, isStored)
    this.#requests.delete(stored.publish.firstSeq)
    this.#retries.delete(stored)
    this.tenant.shared.unconfirmed.bytes -= stored.bytes
  }

  /**
   * Gives up on a publish that has timed out, and returns its outcome: a definite failure if no attempt can have stored
   * it, and otherwise `outcome_unknown`.
   */
  #abandon(publish: PendingPublish): Outcome {
    const { saver } = this.tenant
    const stored = this.#requests.get(publish.firstSeq)
    const awaitedSave = saver.waiters.delete(publish)
    const cause = awaitedSave ? saver.reason : stored?.reason
    const hasFailed = stored !== undefined && this.#retries.has(stored) && stored.attempts === 0
    if (stored) this.#remove(stored)

    const why = cause ? ` (${cause})` : ''
    if (hasFailed) {
      const reason = `JetStream did not accept the message${why}; nothing was published`
      return { ok: false, code: 'not_ready', reason, unknown: false }
    }
    const reason = `JetStream has not confirmed the message in time${why}; it may still be delivered: retry with the same key`
    return { ok: false, code: 'outcome_unknown', reason, unknown: true }
  }
}

const mayGetLists = ({ channels }: Subscribe): boolean =>
  channels.some((name) => isPresenceName(name) || isPatternName(name))

const notReady = (reason: string): Refusal => ({ code: 'not_ready', reason })
