import { isLeaseDatabase, publicDatabaseOf } from '../channels/names.js'
import type { LogContext } from '../engine.js'
import type { Refusal } from '../errors.js'
import type { NodeId } from '../log/node-id.js'
import type { NewMessage } from '../log/record.js'
import { detachMessage, sizeOfAll } from '../log/record-store.js'
import type { Now, Outcome, Poll, StreamStatus, Subscriber } from '../protocol.js'
import { type PendingPublish, PendingPublishes, Publishing, type PublishLog, stopping } from '../publishing.js'
import { History, unreadable } from './history.js'
import type { Batch, DatabaseEvent, LogRequest, StreamMessage } from './port.js'
import { type CommittedMessage, StreamLog } from './stream-log.js'
import { StreamReader } from './stream-reader.js'

/** A cursor of a newer stream gets a gap only if the stream of this node was checked this recently. */
const freshMs = 500

/** What all databases of a node share. */
interface SharedState {
  readonly now: Now
  readonly away: Refusal | undefined
  readonly unconfirmedBytes: number
}

/** One database: its stream, the messages that this node keeps, and the publishes under way. */
export class Database {
  order: StreamLog
  readonly follow: StreamReader
  readonly history: History
  readonly publishing: Publishing
  readonly #stores: StoreRequests

  constructor(
    readonly name: string,
    readonly log: SharedState,
    readonly context: LogContext,
  ) {
    this.order = new StreamLog('' as NodeId, context)
    this.follow = new StreamReader(this)
    this.history = new History(this)
    this.#stores = new StoreRequests(this)
    this.publishing = new Publishing({
      ...context,
      log: this.#stores,
      channels: () => this.order.store.channels,
      refusal: () => log.away ?? this.#refusal,
      isOpen: () => this.follow.isLoaded,
      copies: () => this.#copies,
      unconfirmedBytes: () => log.unconfirmedBytes,
    })
  }

  /** Polls without an answer. */
  get waiting(): number {
    const { queue } = this.publishing
    return this.order.store.subscribers.waiting + this.history.waiting + queue.size - queue.publishes
  }

  /** Size of the messages that wait to be stored. */
  get unconfirmedBytes(): number {
    return this.#stores.bytes + this.publishing.queue.bytes
  }

  get nextMs(): number {
    return Math.min(this.follow.nextMs, this.#stores.nextMs, this.publishing.nextMs, this.history.nextMs)
  }

  get #refusal(): Refusal | undefined {
    const { state, reason } = this.follow
    return state === 'lost'
      ? { code: 'not_ready', reason: `JetStream does not take the message: ${reason}` }
      : undefined
  }

  /**
   * JetStream acknowledges a message when the majority of its servers have it. Until the stream is open, their number
   * is unknown, and so no reason to refuse.
   */
  get #copies(): number {
    const { stream } = this.follow
    return stream ? Math.floor(stream.replicas / 2) + 1 : Number.POSITIVE_INFINITY
  }

  poll(poll: Poll): void {
    const { results } = this.context
    const { subscribers } = this.order.store
    this.publishing.queue.remove(poll.subscriber)
    this.history.cancel(poll.subscriber)
    const { isLoaded, state, reason, checkedMs, stream } = this.follow
    if (!isLoaded) {
      subscribers.cancel(poll.subscriber)
      if (state === 'lost') results.refuse(poll, unreadable(reason))
      else this.publishing.queue.addPoll(poll, results.nowMs)
      return
    }
    if (!subscribers.openPatterns(poll)) return
    const start = this.order.before(poll, stream?.first ?? 1)
    const isNewer = this.order.takeNewer() && results.nowMs - checkedMs > freshMs
    // A stream that reads from the rings keeps its subscription, so that no quota can refuse it a second time.
    if (isNewer || start) subscribers.cancel(poll.subscriber)
    if (isNewer) {
      this.follow.open()
      results.refuse(poll, { code: 'not_ready', reason: 'the cursor names a newer stream; this node looks for it now' })
    } else if (!start) subscribers.poll(poll)
    else if (state === 'lost') results.refuse(poll, unreadable(reason))
    else this.history.read(poll, start)
  }

  cancel(subscriber: Subscriber): void {
    this.publishing.queue.remove(subscriber)
    this.history.cancel(subscriber)
    this.order.store.subscribers.cancel(subscriber)
  }

  heard(event: DatabaseEvent): void {
    const { order } = this
    const before = order.store.orderedLog.position()
    this.follow.heard(event)
    this.#stores.heard(event)
    this.history.heard(event)
    if (order === this.order) order.store.subscribers.wake(before)
  }

  lose(reason: string): void {
    this.follow.lose(reason)
    if (!this.follow.isLoaded) this.#refuseQueued(unreadable(reason))
  }

  tick(): void {
    const { nowMs } = this.context.results
    this.follow.tick()
    this.#stores.retry(nowMs)
    this.history.tick()
    if (!this.follow.isLoaded && this.follow.state === 'lost') this.#refuseQueued(unreadable(this.follow.reason))
    this.publishing.expire(nowMs)
  }

  drain(): void {
    this.#refuseQueued(stopping)
    this.history.endAll(stopping)
  }

  take(message: StreamMessage, ageMs: number): void {
    const committed = this.order.take(message, ageMs, this.log.now)
    if (message.batch) this.#stores.committed(message.batch, committed, this.#copies)
  }

  /** Subscribers get their last cursor, and hear of the gap when they return with it. */
  begin(stream: NodeId): void {
    this.order.store.subscribers.end()
    this.order.store.channels.close()
    this.history.endAll({ code: 'not_ready', reason: 'the stream was deleted and created again' })
    this.#stores.pending.expire(Number.POSITIVE_INFINITY)
    this.order = new StreamLog(stream, this.context)
  }

  loaded(): void {
    for (const { request, sinceMs } of this.publishing.queue.takeAll())
      if (request.type === 'poll') this.poll(request)
      else this.publishing.publish(request, sinceMs)
  }

  #refuseQueued(refusal: Refusal): void {
    for (const { request } of this.publishing.queue.takeAll()) this.context.results.refuse(request, refusal)
  }

  status(): StreamStatus {
    const { stream, state, next, restarts, holes } = this.follow
    const { name = '', first = 0, last = 0, messages = 0, bytes = 0, replicas = 0 } = stream ?? {}
    const committed = Math.max(0, next - 1)
    const seen = { committed, lag: Math.max(0, last - committed), fetches: this.history.fetches, restarts, holes }
    const database = isLeaseDatabase(this.name) ? `${publicDatabaseOf(this.name)} (presence)` : this.name
    return { database, stream: name, state, first, last, messages, bytes, replicas, ...seen }
  }
}

/** Pause before a request that certainly failed is sent again. */
const retryMs = 200

/** A request to store one publish. */
interface StoreRequest {
  readonly publish: PendingPublish
  readonly request: Extract<LogRequest, { is: 'store' }>
  readonly bytes: number
  /** It was answered, but the messages may be stored all the same. */
  maybeStored: boolean
  /** When it is sent again. */
  retryAtMs: number
  /** Why the last attempt failed. */
  reason: string
}

/**
 * Stores publishes in the stream, and repeats requests that failed. A publish gets its result when its message is read
 * back, because only the order tells which keys are repeated.
 */
class StoreRequests implements PublishLog {
  readonly pending: PendingPublishes
  bytes = 0
  readonly #requests = new Map<number, StoreRequest>()
  /** Those that certainly failed, or may have, and are sent again after a pause. */
  readonly #retries = new Set<StoreRequest>()
  #number = 0

  constructor(readonly database: Database) {
    const { results, options } = database.context
    const timedOut = (publish: PendingPublish) => this.#timedOut(publish)
    this.pending = new PendingPublishes({ results, timeoutMs: options.publishTimeoutMs, timedOut })
  }

  /** When the next request is sent again. */
  get nextMs(): number {
    let nextMs = Number.POSITIVE_INFINITY
    for (const { retryAtMs } of this.#retries) nextMs = Math.min(nextMs, retryAtMs)
    return nextMs
  }

  append(publish: PendingPublish, messages: readonly NewMessage[]): void {
    const { name, context, follow } = this.database
    const fresh = publish.fresh.map((i) => detachMessage(messages[i] as NewMessage))
    const number = ++this.#number
    const token = `${context.self}${number}`
    const batch = { token, seen: follow.next - 1, messages: fresh }
    const request = { is: 'store', database: name, ticket: number, id: token, batch } as const
    const bytes = sizeOfAll(messages)
    publish.firstSeq = number
    this.#requests.set(number, { publish, request, bytes, maybeStored: false, retryAtMs: 0, reason: '' })
    this.pending.add(publish)
    this.bytes += bytes
    context.results.emit({ type: 'log', request })
  }

  /** The messages of a batch were read from the stream. */
  committed({ token }: Batch, messages: readonly CommittedMessage[], copies: number): void {
    const { self } = this.database.context
    const stored = token.startsWith(self) ? this.#requests.get(Number(token.slice(self.length))) : undefined
    if (!stored) return
    for (const [i, { entry, first }] of messages.entries()) stored.publish.confirm(i, entry, first)
    this.#settle(stored, stored.publish.outcome(copies))
  }

  heard(event: DatabaseEvent): void {
    if (event.is !== 'stored' && event.is !== 'unstored') return
    const stored = this.#requests.get(event.ticket)
    if (!stored) return
    if (event.is === 'unstored') this.#failed(stored, event)
    else {
      this.#retries.delete(stored)
      stored.maybeStored = true
      // The request would have ended with the message that this node read, so this message is in another stream.
      if (event.seq < this.database.follow.next) this.database.follow.open()
    }
  }

  #failed(stored: StoreRequest, { reason, sure, code }: Extract<DatabaseEvent, { is: 'unstored' }>): void {
    stored.reason = reason
    stored.maybeStored ||= !sure
    if (code !== undefined && !stored.maybeStored) this.#settle(stored, { ok: false, code, reason, unknown: false })
    else {
      stored.retryAtMs = this.database.context.results.nowMs + retryMs
      this.#retries.add(stored)
    }
  }

  retry(nowMs: number): void {
    const { results } = this.database.context
    const duplicateMs = this.database.follow.stream?.duplicateMs ?? 0
    for (const stored of this.#retries) {
      if (stored.retryAtMs > nowMs) continue
      this.#retries.delete(stored)
      // JetStream recognizes a repeated request only for a while.
      const isRecognized = nowMs - stored.publish.sinceMs <= duplicateMs / 2
      if (stored.maybeStored && !isRecognized) continue
      results.emit({ type: 'log', request: stored.request })
    }
  }

  #settle(stored: StoreRequest, outcome: Outcome): void {
    this.#remove(stored)
    this.pending.settle(stored.publish, outcome)
  }

  #remove(stored: StoreRequest): void {
    this.#requests.delete(stored.publish.firstSeq)
    this.#retries.delete(stored)
    this.bytes -= stored.bytes
  }

  #timedOut({ firstSeq }: PendingPublish): Outcome {
    const stored = this.#requests.get(firstSeq)
    const hasFailed = stored !== undefined && this.#retries.has(stored) && !stored.maybeStored
    if (stored) this.#remove(stored)
    const why = stored?.reason ? ` (${stored.reason})` : ''
    if (hasFailed) {
      const reason = `JetStream does not take the message${why}; nothing was published`
      return { ok: false, code: 'not_ready', reason, unknown: false }
    }
    const reason = `JetStream has not confirmed the message in time${why}; it may yet be delivered: retry with the same key`
    return { ok: false, code: 'outcome_unknown', reason, unknown: true }
  }
}
