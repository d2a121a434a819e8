// Follows the JetStream stream of one tenant, and tracks how far this node's copy lags behind it. `JetStreamTenant`
// feeds the reader with the events from NATS, and asks it whether subscribers may be served. The reader passes on every
// stream message exactly once and in order, or reports the message as deleted.
import { describeTenant, kindOf } from '../channels/names.js'
import type {
  ConsumerStart,
  Delivery,
  JetStreamDescription,
  JetStreamStart,
  LogRequest,
  SavedValue,
  TenantEvent,
} from '../jetstream-messages.js'
import type { JetStreamStatus } from '../status.js'
import type { PageReader } from './page-queue.js'
import { RetransmissionTimeout } from './retransmission-timeout.js'
import type { TenantContext } from './tenant-context.js'
import { endOf } from './tenant-log.js'

/**
 * The NATS consumer is restarted if nothing has arrived from the server for this long. The server sends a message or a
 * heartbeat every second.
 */
const silentMs = 3500
/**
 * How often the JetStream stream's state is requested from NATS, to notice that the stream was replaced, has deleted
 * messages or has no leader. Streams of presence leases are checked more often: without a leader no lease can be
 * renewed, and such an outage must not remove users from rooms.
 */
const checkMs = { messages: 5000, leases: 1000 }
/** The initial and the maximum back-off before a failed JetStream stream is opened again. */
const pauseMs = { first: 250, most: 1000 }
/**
 * The thresholds for detecting an interruption of NATS. An interruption is assumed if a response about the JetStream
 * stream's state is more than `afterMs` late. Writes that it has delayed are expected to be stored within `recoveryMs`
 * after it ends.
 */
export const interruption = { afterMs: 1000, recoveryMs: 3000 }
/**
 * How long a node keeps serving subscribers from memory while it cannot read their JetStream stream. This is longer
 * than a leader election in NATS takes.
 */
export const outageMs = 15_000
/**
 * How much history a node reads when it loads a JetStream stream. It is longer than the retention period for two
 * reasons:
 * - To recognize a retained message as a duplicate, the node must also read the slightly older original.
 * - A Centrifugo client resumes from its last message, which may have expired while the client was away.
 */
const loadMs = (retentionMs: number): number => 1.5 * retentionMs + 60_000
/**
 * The time limit for a tenant's initial load from JetStream. After it, the node's readiness check counts the tenant as
 * unavailable.
 */
export const slowLoadMs = 2000

/**
 * A JetStream stream counts as deleted only when NATS has reported it as missing for this long. A NATS server that has
 * just started may not know of the stream yet.
 */
export const missingMs = 4000
/** A node's copy is stale if it is older than this, which is two heartbeats of the consumer. */
const staleMs = 2000
/**
 * A JetStream stream of at most this many bytes is loaded without pages. Even if all open tenants and their leases load
 * that much together, it fits into the buffer of NATS.
 */
export const maxUnpagedBytes = 4096

interface SavedValues {
  /**
   * The JetStream stream's last sequence number before the values were fetched. The values cover the messages up to
   * there.
   */
  readonly upTo: number
  /** The values by channel. */
  readonly values: Map<string, SavedValue>
  /** The values that are not restored yet, newest first. They are sorted once, because a load may skip many holes. */
  rest?: SavedValue[]
}

/** Another node that announces a different JetStream stream for this tenant than the one that this node reads. */
interface StreamConflict {
  readonly name: string
  /** The id of the other node's JetStream stream. */
  readonly id: string
  /** When the difference was first seen, and when it is forgotten unless the other node announces it again. */
  readonly sinceMs: number
  readonly untilMs: number
  /** True if this node has checked its own JetStream stream since `sinceMs`, and the two still differ. */
  isConfirmed?: true
}

interface JetStreamListener extends TenantContext {
  readonly isAwaited: boolean
  /** Called when the JetStream stream has been deleted, and possibly replaced by a new one. */
  reset(): void
  /** Called with each JetStream message in order. `ageMs` is the time since the stream stored it. */
  onMessage(message: Delivery, ageMs: number): void
  /**
   * Called when the JetStream stream's state has been checked or the stream has become unreadable, so that waiting
   * requests can be served or refused.
   */
  onStreamChanged(): void
}

/**
 * Follows a JetStream stream in order through a NATS consumer. If the consumer fails, a new one starts after the last
 * message read. A missing message is read again if it was lost in transit, or reported as a gap if the stream has
 * deleted it.
 *
 * A read has up to three phases: it fetches the saved values, loads the backlog, and then starts the consumer. The
 * first two go page by page through `PageQueue`, because NATS would send a consumer up to 32 MiB at a time.
 */
export class JetStreamReader implements PageReader {
  state: JetStreamStatus['state'] = 'opening'
  /**
   * The JetStream stream's state at the last check. Undefined before the first check, and if the tenant has no stream.
   */
  stream: JetStreamDescription | undefined
  /** True while this node tries to create the JetStream stream. */
  isCreatingStream = false
  /** The sequence number of the next JetStream message to read. */
  next = 0
  /** When the last successful request for the JetStream stream's state was sent. */
  checkedMs = Number.NEGATIVE_INFINITY
  /** This node has read all messages that were stored before this time, on its monotonic clock. */
  currentMs = 0
  /** True once the initial load of the JetStream stream has finished, or it is known that the tenant has no stream. */
  isLoaded = false
  /** Why the JetStream stream cannot be read at present. This text is included in the refusals that clients get. */
  reason = 'it has not been opened yet'
  /** True if a request to NATS has failed since the current consumer started. */
  #hasFailed = false
  /** The id of the current read, or 0 if there is none. Events from NATS that carry another id are ignored. */
  #epoch = 0
  /** The number of the last delivery from the current consumer. NATS numbers a consumer's deliveries from 1. */
  #lastDelivery = 0
  #lastReceivedMs = 0
  /** When the current read began, and when this node asked NATS to create its consumer. */
  #readMs = 0
  #consumerMs = 0
  #checkAtMs = Number.NEGATIVE_INFINITY
  #pauseMs = pauseMs.first
  /** When the pending `open` request was sent. Undefined if none is pending. */
  #openingMs: number | undefined
  /** The number of messages that were waiting when the current consumer started. */
  #pendingAtStart = Number.POSITIVE_INFINITY
  /**
   * The sequence number of the JetStream stream's last message when the current read began. The load waits for that
   * message, because a lagging replica may not count it in `#pendingAtStart`.
   */
  #lastAtRead = 0
  /** How far the clock of the NATS servers is ahead of this node's monotonic clock, in milliseconds. */
  #offsetMs = 0
  /** How old the latest new message was when it arrived at this node. */
  #lagMs = 0
  #steadyFromMs = 0
  /**
   * The sequence number up to which a load does not wait for messages, because the JetStream stream has deleted them. A
   * later message that the consumer does not deliver is merely delayed, because a replica may serve a consumer before
   * it has all messages. See `test/findings/nats-consumer-misses-confirmed-messages.sh`.
   */
  #deletedUpTo = 0
  /**
   * The sequence number of the first unread message at the last periodic check of the JetStream stream, or 0 if all
   * were read. If that message is still unread at the next check, the NATS consumer is stuck.
   */
  #stuckAt = 0
  /** The sequence number of the last message that this node had read when it sent the latest `open` request. */
  #readAtOpen = 0
  /**
   * The saved last values, while the JetStream stream is being loaded. They stand in for the messages that the load
   * skips.
   */
  #saved: SavedValues | undefined
  /** True if messages must be skipped, so that the saved last values must be fetched before the next read. */
  #needsValues = false
  /** Since when NATS has reported the JetStream stream as missing. Undefined if the last check has found it. */
  #missingMs: number | undefined
  /**
   * If the JetStream stream was full and has dropped presence leases: the time by which their owners will have renewed
   * them.
   */
  #completeFromMs = 0
  /** Requests the page for which this reader is waiting in `PageQueue`. Undefined if it is not waiting. */
  #queuedRequest: (() => void) | undefined
  #streamConflict: StreamConflict | undefined
  readonly #timeout = new RetransmissionTimeout()

  constructor(readonly tenant: JetStreamListener) {}

  /**
   * True if the JetStream stream exists and its initial load is complete, so that this node can recognize duplicate
   * publishes.
   */
  get isOpen(): boolean {
    return this.isLoaded && this.stream !== undefined
  }

  /** True if the tenant may have last values, which must be saved and restored. Revocations and purge markers count. */
  get hasValues(): boolean {
    const { name, log } = this.tenant
    return kindOf(name) === 'revocations' || log.store.channels.lastValues.isInUse || this.stream?.hasMarkers === true
  }

  get isAwaited(): boolean {
    return this.tenant.isAwaited
  }

  /** The size of the unread messages, if they are as large as the stream's average message. */
  get remainingBytes(): number {
    const { first = 1, last = 0, bytes = 0 } = this.stream ?? {}
    const unread = last + 1 - Math.max(first, this.next)
    return unread > 0 ? (bytes * unread) / (last + 1 - first) : 0
  }

  /** The current time by the clock of the NATS servers. */
  get serverMs(): number {
    return this.#nowMs + this.#offsetMs
  }

  /**
   * The reason why subscribers must be refused, or undefined if they can be served. A node that lags too far behind the
   * JetStream stream refuses them, because they would believe that they are up to date.
   */
  get failure(): string | undefined {
    if (this.conflict) return this.conflict
    if (!this.isLoaded) return this.state === 'lost' ? this.reason : undefined
    const { maxObserverLagMs } = this.tenant.context.options
    const behindMs = this.#nowMs - this.currentMs
    // No messages are arriving. If this node was keeping up with the JetStream stream, assume a NATS leader election,
    // during which nothing is stored, and allow extra time. If the node was already lagging, allow none: a congested
    // link is more likely, and the stream keeps growing.
    const waitLimitMs = this.#lagMs < interruption.afterMs ? outageMs : 0
    const isRecent = behindMs <= Math.max(waitLimitMs, maxObserverLagMs)
    if (isRecent && this.#lagMs <= maxObserverLagMs) return undefined
    return this.state === 'lost' ? this.reason : `this node is ${(behindMs / 1000).toFixed(1)} s behind`
  }

  /**
   * An error message if another node uses a different JetStream stream for this tenant. This node must then refuse the
   * tenant, because its subscribers would miss the other node's messages.
   */
  get conflict(): string | undefined {
    const rival = this.#streamConflict
    if (!rival?.isConfirmed) return undefined
    const isResolved = rival.untilMs < this.#nowMs || rival.id === this.stream?.id
    if (isResolved) return undefined
    return `node ${rival.name} uses another stream for ${this.tenant.name}: connect all nodes to one JetStream domain`
  }

  /**
   * Compares this node's JetStream stream with the stream `id` that the node `name` announces. If they differ,
   * remembers that node as a rival, and asks NATS for the stream's state. If they still differ after that check, this
   * node refuses the tenant (see `conflict`).
   */
  compare(name: string, id: string): void {
    if (id === '' || id === this.stream?.id) return
    // A rival that has not expired keeps its start time and its confirmation.
    const earlier =
      this.#streamConflict && this.#streamConflict.untilMs >= this.#nowMs
        ? this.#streamConflict
        : { sinceMs: this.#nowMs }
    this.#streamConflict = { ...earlier, name, id, untilMs: this.#nowMs + silentMs }
    this.check()
  }

  /** True if NATS says that the JetStream stream is missing, but has not said so for long enough to be believed. */
  get mayExist(): boolean {
    return this.#missingMs !== undefined && this.checkedMs < this.#missingMs + missingMs
  }

  /** True if the JetStream stream is open, but this node's copy was last known to be complete over `staleMs` ago. */
  get isStale(): boolean {
    return this.isOpen && this.#nowMs - this.currentMs > staleMs
  }

  get lacksLeases(): boolean {
    return this.#nowMs < this.#completeFromMs
  }

  /** True if the initial load has been running for so long that the waiting clients are better off at another node. */
  get loadsSlowly(): boolean {
    return !this.isLoaded && this.state === 'loading' && this.#nowMs - this.#readMs > slowLoadMs
  }

  /** True if this node is up to date with the JetStream stream, and NATS has not been interrupted recently. */
  get isSteady(): boolean {
    const isCurrent = this.state === 'absent' || (this.state === 'following' && this.#lagMs < interruption.afterMs)
    return isCurrent && !this.#isOverdue && !this.lacksLeases && this.#nowMs >= this.#steadyFromMs
  }

  get #isOverdue(): boolean {
    return this.#nowMs > this.checkedMs + this.#checkMs + interruption.afterMs
  }

  get #checkMs(): number {
    return kindOf(this.tenant.name) === 'leases' ? checkMs.leases : checkMs.messages
  }

  get #nowMs(): number {
    return this.tenant.context.results.nowMs
  }

  get #isReading(): boolean {
    return this.state === 'loading' || this.state === 'following'
  }

  /**
   * True if NATS must have lost message `seq`, which a subscriber has received from another node. The message counts as
   * lost if the JetStream stream ended before `seq` when last checked, and this node has not read it either. The result
   * is always false for a stream with several replicas, where a new leader may merely be lagging.
   */
  endsBefore(seq: number): boolean {
    return this.stream?.replicas === 1 && seq > Math.max(this.stream.last, this.next - 1)
  }

  /**
   * Sends an `open` request, which asks NATS for the JetStream stream's state. Unlike `check`, this method sends the
   * request even if an earlier `open` request is still in flight.
   */
  open(): void {
    if (this.#openingMs === undefined) this.#readAtOpen = this.next - 1
    this.#openingMs = this.#nowMs
    const { name } = this.tenant
    // Try to create the JetStream stream of revocations before believing that there is none, which would admit banned
    // users.
    this.#sendRequest({ type: 'open', tenant: name, creates: this.isCreatingStream || kindOf(name) === 'revocations' })
  }

  /** Requests the JetStream stream's state from NATS now, unless such a request is already in flight. */
  check(): void {
    if (this.#openingMs === undefined) this.open()
  }

  #sendRequest(request: LogRequest): void {
    this.tenant.context.results.emit({ type: 'log', request })
  }

  /** Marks the JetStream stream as unreadable, abandons its consumer, and schedules the next attempt with back-off. */
  markLost(reason: string): void {
    const { name, context } = this.tenant
    if (this.state !== 'lost') context.results.report('stream_lost', { tenant: describeTenant(name), reason })
    this.state = 'lost'
    this.reason = reason
    this.#openingMs = undefined
    this.isCreatingStream = false
    this.#abandonRead()
    this.#checkAtMs = this.#nowMs + this.#pauseMs
    this.#pauseMs = Math.min(pauseMs.most, 2 * this.#pauseMs)
    this.tenant.onStreamChanged()
  }

  /**
   * Handles a failed request to NATS by marking the JetStream stream as lost. If the stream is not loaded yet, the
   * first failure is only retried, because a new stream may still be electing its leader.
   */
  #onFailure(reason: string): void {
    if (this.isOpen || this.#hasFailed) this.markLost(reason)
    else this.#openAgain()
    this.#hasFailed = true
  }

  /**
   * Abandons the current consumer, and opens the JetStream stream again. If the stream was never loaded, queued polls
   * and publishes keep waiting instead of being refused.
   */
  #openAgain(): void {
    this.#abandonRead()
    this.state = this.isOpen ? 'lost' : 'opening'
    this.open()
  }

  /** Ignores all further events of the current read, and no longer waits for a slot. */
  #abandonRead(): void {
    this.#epoch = 0
    this.#queuedRequest = undefined
    this.tenant.shared.pages.cancel(this)
  }

  /**
   * Runs the reader's timers: repeats a request that NATS has not responded to, detects a silent consumer, and checks
   * the JetStream stream's state periodically. The engine calls this method four times a second.
   */
  tick(): void {
    const nowMs = this.#nowMs
    // A reader that waits for a slot expects nothing from NATS.
    const isExpecting = this.#isReading && !this.#queuedRequest
    const isRestarting = isExpecting && this.isLoaded && this.state === 'loading'
    const awaitsConsumer = !this.#needsValues && this.#pendingAtStart === Number.POSITIVE_INFINITY
    if (isRestarting && awaitsConsumer && nowMs >= this.#consumerMs + this.#timeout.ms) {
      this.#timeout.double()
      this.#startRead()
    } else if (this.#openingMs !== undefined) {
      if (nowMs >= this.#openingMs + silentMs) this.#onFailure('NATS does not respond')
    } else if (isExpecting && nowMs >= this.#lastReceivedMs + silentMs) {
      this.#onFailure('the log is silent')
    } else if (nowMs >= this.#checkAtMs) {
      this.open()
    }
  }

  /** Passes an event from NATS to its handler. Events of an abandoned read, which have an old `epoch`, are ignored. */
  onEvent(event: TenantEvent): void {
    if ('epoch' in event && event.epoch !== this.#epoch) return
    switch (event.type) {
      case 'opened':
        this.#onOpened(event.stream)
        break
      case 'open_failed':
      case 'broken':
        this.#onFailure(event.reason)
        break
      case 'consumerLost':
        this.#restartConsumer()
        break
      case 'restored':
        this.#onRestored(event)
        break
      case 'loaded':
        this.#onPage(event)
        break
      case 'reading':
        if (this.#onConsumerStarted(event)) this.#finishLoading()
        break
      case 'arrived':
        if (this.#onMessages(event.messages)) this.#finishLoading()
        break
      case 'idle':
        this.#lastReceivedMs = this.#nowMs
        // Restart the consumer if the server has delivered more messages than have arrived. Also restart it if it goes
        // idle during the initial load, which means that the JetStream stream has deleted the messages that were still
        // pending.
        if (event.delivery > this.#lastDelivery || this.state === 'loading') this.#restartConsumer()
        else if (this.next > (this.stream?.last ?? 0)) this.#updateLag(0)
        break
      default:
    }
  }

  /**
   * Handles the response to an `open` request: the JetStream stream's current state, or undefined if NATS has no such
   * stream. Discards this node's copy if the stream was deleted or replaced, and then continues to read.
   */
  #onOpened(stream: JetStreamDescription | undefined): void {
    if (this.#openingMs === undefined) return
    // A stream that has only just gone missing is treated as unreadable, and not yet as deleted.
    const wasMissing = this.#missingMs !== undefined
    if (stream) this.#missingMs = undefined
    else this.#missingMs ??= this.#nowMs
    const isBrieflyMissing = this.#missingMs !== undefined && this.#nowMs < this.#missingMs + missingMs
    if (this.stream && isBrieflyMissing) {
      this.markLost('the stream does not exist')
      return
    }

    // Record the check. A late response means that NATS was interrupted, and needs time to recover.
    if (this.isLoaded && this.#isOverdue) this.#steadyFromMs = this.#nowMs + interruption.recoveryMs
    this.checkedMs = this.#openingMs
    this.#openingMs = undefined
    this.#checkAtMs = this.#nowMs + this.#checkMs
    this.reason = ''

    // Treat the JetStream stream as replaced if it now ends before a message that this node has read. After a power
    // failure, a single NATS server may lose its newest messages and reuse their sequence numbers. A stream that was
    // missing may have been restored from a backup. In other cases, a new leader is merely lagging.
    const mayLoseMessages = stream?.replicas === 1 || wasMissing
    const hasShrunk = stream !== undefined && mayLoseMessages && stream.last < this.#readAtOpen
    const isReplaced = this.stream?.id !== stream?.id || hasShrunk
    if (this.stream && isReplaced) this.#forgetStream(this.stream)

    if (stream) this.#follow(stream)
    else this.#awaitStream()
    this.#confirmStreamConflict()
    this.tenant.onStreamChanged()
  }

  /**
   * Settles a suspected conflict with another node, once this node has checked its own JetStream stream again. Logs the
   * conflict if the two nodes still use different streams, and otherwise forgets it.
   */
  #confirmStreamConflict(): void {
    const { name, context } = this.tenant
    if (!this.#streamConflict || this.#streamConflict.isConfirmed) return
    if (this.checkedMs < this.#streamConflict.sinceMs) return
    this.#streamConflict.isConfirmed = true
    if (this.conflict) context.results.report('stream_lost', { tenant: name, reason: this.conflict })
    else this.#streamConflict = undefined
  }

  /** Logs that the JetStream stream was deleted or replaced, and discards everything that was read from it. */
  #forgetStream({ name }: JetStreamDescription): void {
    this.tenant.context.results.report('stream_replaced', {
      tenant: describeTenant(this.tenant.name),
      stream: name,
    })
    this.stream = undefined
    this.isLoaded = false
    this.next = 0
    this.#saved = undefined
    this.#abandonRead()
    this.tenant.reset()
  }

  /**
   * Serves this tenant as empty, because NATS has no JetStream stream for it yet. When that stream is created, this
   * node reads the stream from its first message.
   */
  #awaitStream(): void {
    this.state = 'absent'
    this.isLoaded = true
    this.next = 1
    this.#hasFailed = false
    this.#updateLag(0)
    if (this.isCreatingStream) this.open()
  }

  /**
   * Stores the state that NATS has reported for an existing JetStream stream, and makes sure that a consumer reads it.
   */
  #follow(stream: JetStreamDescription): void {
    const isNew = this.stream === undefined
    this.stream = stream
    this.isCreatingStream = false
    if (isNew) {
      this.isLoaded = false
      this.tenant.log.adopt(stream.id)
      this.#startRead()
    } else if (this.#isReading) {
      this.#restartIfNextIsDeleted(stream)
    } else {
      this.#startRead()
    }
  }

  /**
   * Restarts the consumer if NATS seems to have deleted the next unread message, because the new consumer shows which
   * message comes next. A message also counts as deleted if it is unread at two checks in a row.
   */
  #restartIfNextIsDeleted(stream: JetStreamDescription): void {
    const hasUnread = stream.last >= this.next
    const isStuck = hasUnread && this.#stuckAt === this.next
    this.#stuckAt = hasUnread ? this.next : 0
    const isNextDeleted = isStuck || stream.first > this.next
    if (this.state === 'following' && isNextDeleted) this.#restartConsumer()
  }

  /**
   * Begins a new read of the JetStream stream. Fetches the saved last values first if the read may skip messages, and
   * otherwise begins with the messages.
   */
  #startRead(): void {
    this.#abandonRead()
    this.state = 'loading'
    this.#readMs = this.#nowMs
    // Note which messages the load must wait for: those up to the stream's last one, except the deleted ones.
    const { first = 1, last: upTo = 0, lacksLast } = this.stream ?? {}
    this.#deletedUpTo = lacksLast ? upTo : first - 1
    this.#lastAtRead = upTo

    // Restoring also creates the JetStream stream of saved values. For revocations it is therefore done even if there
    // are none yet: NATS limits the number of streams, and tenants could otherwise use them all before the first ban.
    const isFirstLoad = this.next === 0
    const mayHaveSaved = upTo > 0 || kindOf(this.tenant.name) === 'revocations'
    const mustRestore = this.#needsValues || (isFirstLoad && mayHaveSaved)
    if (this.hasValues && mustRestore) {
      this.#needsValues = true
      this.#saved = { upTo, values: new Map() }
      this.#restore(1)
    } else {
      this.#readMessages()
    }
  }

  /** Prepares for the response to the next request of this read, and returns the id for that request. */
  #beginRequest(): number {
    this.#epoch = this.tenant.shared.nextRequestId()
    this.#lastDelivery = 0
    this.#lastReceivedMs = this.#nowMs
    this.#consumerMs = this.#nowMs
    this.#pendingAtStart = Number.POSITIVE_INFINITY
    return this.#epoch
  }

  /** Sends the request for a page, as soon as `PageQueue` has a slot for it. */
  #requestPage(createRequest: (epoch: number) => LogRequest): void {
    const { pages } = this.tenant.shared
    this.#queuedRequest = () => {
      const epoch = this.#beginRequest()
      pages.occupy(epoch)
      this.#sendRequest(createRequest(epoch))
    }
    if (pages.admit(this)) this.onSlotFree()
  }

  onSlotFree(): void {
    const request = this.#queuedRequest
    this.#queuedRequest = undefined
    request?.()
  }

  #restore(from: number): void {
    this.#requestPage((epoch) => ({ type: 'restore', tenant: this.tenant.name, epoch, from }))
  }

  /** Collects one page of saved last values. Requests the `next` page, or the messages after the last page. */
  #onRestored({ values, next }: Extract<TenantEvent, { type: 'restored' }>): void {
    this.#lastReceivedMs = this.#nowMs
    for (const value of values) {
      if (value.stream === this.stream?.id) this.#saved?.values.set(value.message.channel, value)
    }
    this.#needsValues = next !== undefined
    if (next === undefined) this.#readMessages()
    else this.#restore(next)
  }

  /** Loads the first page of the backlog, or starts the consumer if there is too little for a page. */
  #readMessages(): void {
    const { last = 0, bytes = 0 } = this.stream ?? {}
    const hasBacklog = last >= this.next && bytes > maxUnpagedBytes
    if (hasBacklog) this.#loadPage()
    else this.#startConsumer()
  }

  #loadPage(): void {
    this.#requestPage((epoch) => ({ type: 'load', tenant: this.tenant.name, epoch, from: this.#start }))
  }

  /** Handles a page of the backlog. After the last page the consumer starts, and it decides when the load has ended. */
  #onPage(page: Extract<TenantEvent, { type: 'loaded' }>): void {
    const { messages, pending } = page
    if (!this.#onConsumerStarted(page) || !this.#onMessages(messages)) return
    const hasMore = messages.length > 0 && messages.length < pending
    if (hasMore) this.#loadPage()
    else this.#startConsumer()
  }

  #startConsumer(): void {
    this.#sendRequest({ type: 'read', tenant: this.tenant.name, epoch: this.#beginRequest(), from: this.#start })
  }

  /** Where the next request begins: at the next unread message or, for the first load, at a point in time. */
  get #start(): JetStreamStart {
    if (this.next > 0) return this.next
    // Compute the start time from the timestamp of the JetStream stream's last message, and not from this node's clock,
    // which may be wrong.
    const { retentionMs } = this.tenant.context.options
    return { sinceMs: Math.max(0, (this.stream?.lastMs ?? 0) - loadMs(retentionMs)) }
  }

  /** Starts a new consumer after the last message read, because a message or the previous consumer was lost. */
  #restartConsumer(): void {
    this.tenant.shared.counters.stream_restarts++
    this.#startRead()
  }

  /**
   * Handles the confirmation that NATS has created the consumer, which starts at the sequence number `from` and has
   * `pending` messages to deliver. Also estimates the clock of the NATS servers from `serverMs`. Returns false if the
   * read begins again.
   */
  #onConsumerStarted({ stream, from, pending, serverMs }: ConsumerStart): boolean {
    this.#pendingAtStart = pending
    this.#timeout.observe(this.#nowMs - this.#consumerMs)
    // Assume that the NATS server read its clock just after the request was sent, not when the response arrived. The
    // response may have been queued behind many messages, and using its arrival time would make all those messages seem
    // younger than they are.
    this.#offsetMs = serverMs - this.#consumerMs
    if (stream !== this.stream?.id) {
      this.#openAgain()
      return false
    }
    this.#lastReceivedMs = this.#nowMs
    return this.#skipTo(from)
  }

  /**
   * Passes the consumer's messages to the tenant in order, without repeats. Restarts the consumer if a hole in the
   * delivery numbers shows that a message was lost in transit. Returns false if the read begins again.
   */
  #onMessages(messages: readonly Delivery[]): boolean {
    this.#lastReceivedMs = this.#nowMs
    for (const message of messages) {
      if (message.delivery <= this.#lastDelivery) continue
      const isOneLost = message.delivery > this.#lastDelivery + 1
      if (isOneLost || this.next === 0) {
        this.#restartConsumer()
        return false
      }
      this.#lastDelivery = message.delivery

      if (message.seq < this.next) continue
      if (!this.#skipTo(message.seq)) return false
      this.next = message.seq + 1
      const ageMs = this.#measureAge(message)
      this.#updateLag(ageMs)
      this.tenant.onMessage(message, ageMs)
    }
    return true
  }

  /**
   * Returns the age of a message by the clock of the NATS servers. Also corrects this node's estimate of that clock if
   * the age is impossible. An age is impossible if it is negative, or if it dates the message before a check at which
   * the JetStream stream did not yet contain it.
   */
  #measureAge({ seq, storedMs }: Delivery): number {
    const maxAgeMs = seq > (this.stream?.last ?? 0) ? this.#nowMs - this.checkedMs : Number.POSITIVE_INFINITY
    const ageMs = Math.max(0, Math.min(this.serverMs - storedMs, maxAgeMs))
    this.#offsetMs = storedMs + ageMs - this.#nowMs
    return ageMs
  }

  /**
   * Updates this node's lag behind the JetStream stream, given that it has now read every message older than `ageMs`.
   * The old messages that are read during the initial load do not count as lag.
   */
  #updateLag(ageMs: number): void {
    this.currentMs = Math.max(this.currentMs, this.#nowMs - ageMs)
    if (this.state !== 'loading') this.#lagMs = ageMs
  }

  /**
   * Skips ahead to `seq`, because the unread messages before it are old or deleted, and restores the last values among
   * them. Returns false if the read must begin again, because those values have not been fetched.
   */
  #skipTo(seq: number): boolean {
    if (seq <= this.next) return true
    const { log, shared } = this.tenant
    if (this.hasValues && seq - 1 > (this.#saved?.upTo ?? 0)) {
      this.#needsValues = true
      this.#openAgain()
      return false
    }

    // A full JetStream stream may have dropped live leases. Their owners write each again within half of the presence
    // timeout.
    if (kindOf(this.tenant.name) === 'leases' && this.stream?.spanMs !== undefined)
      this.#completeFromMs = this.#nowMs + this.tenant.context.options.presenceTimeoutMs / 2 - this.stream.spanMs

    if (this.next === 0) log.origin.floors.raise('aged', endOf(seq - 1))
    else shared.counters.stream_holes += seq - this.next
    this.next = seq
    log.restore(this.#dequeueSaved(endOf(seq - 1)), seq - 1)
    log.skipTo(seq - 1)
    return true
  }

  /** Yields the saved values up to this offset that have not been taken yet. */
  *#dequeueSaved(offset: number): Generator<SavedValue> {
    const saved = this.#saved
    if (!saved) return
    saved.rest ??= [...saved.values.values()].sort((a, b) => b.offset - a.offset)
    for (let oldest = saved.rest.at(-1); oldest && oldest.offset <= offset; oldest = saved.rest.at(-1)) {
      saved.rest.pop()
      yield oldest
    }
  }

  /**
   * Switches from loading to following, provided that all messages that existed when the read began have been read or
   * skipped. Otherwise the load continues.
   */
  #finishLoading(): void {
    if (this.state !== 'loading' || this.#lastDelivery < this.#pendingAtStart) return
    const hasPassed = this.#skipTo(this.#deletedUpTo + 1)
    if (!hasPassed || this.next <= this.#lastAtRead) return

    this.#saved = undefined
    this.#updateLag(this.#nowMs - this.checkedMs)
    // Start with a nonzero lag, because the messages that were stored during the initial load are still unread.
    this.#lagMs = this.#nowMs - this.currentMs
    this.state = 'following'
    this.#pauseMs = pauseMs.first
    this.#hasFailed = false
    this.isLoaded = true
  }
}
