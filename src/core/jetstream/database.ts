import type { Refusal } from '../errors.js'
import type { NodeId } from '../log/node-id.js'
import type { Poll, StreamStatus, Subscriber } from '../protocol.js'
import { Publishing, stopping } from '../publishing.js'
import type { LogContext } from '../replicated-log.js'
import { History, unreadable } from './history.js'
import type { JetStreamLog } from './jetstream-log.js'
import type { DatabaseEvent, StreamMessage } from './port.js'
import { StoreRequests } from './store-requests.js'
import { StreamLog } from './stream-log.js'
import { StreamReader } from './stream-reader.js'

/** A cursor of a newer stream gets a gap only if the stream of this node was checked this recently. */
const freshMs = 500

/** One database: its stream, the messages that this node keeps, and the publishes under way. */
export class Database {
  order: StreamLog
  readonly follow: StreamReader
  readonly history: History
  readonly publishing: Publishing
  readonly #stores: StoreRequests

  constructor(
    readonly name: string,
    readonly log: JetStreamLog,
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
   * JetStream acknowledges a message when the majority of its servers have it. Until the stream is open, their number is
   * unknown, and so no reason to refuse.
   */
  get #copies(): number {
    const { stream } = this.follow
    return stream ? Math.floor(stream.replicas / 2) + 1 : Number.POSITIVE_INFINITY
  }

  poll(poll: Poll): void {
    const { results } = this.context
    const { subscribers } = this.order.store
    this.cancel(poll.subscriber)
    const { isLoaded, state, reason, checkedMs, stream } = this.follow
    if (!isLoaded) {
      if (state === 'lost') results.refuse(poll, unreadable(reason))
      else this.publishing.queue.addPoll(poll, results.nowMs)
      return
    }
    const start = this.order.before(poll, stream?.first ?? 1)
    if (this.order.takeNewer() && results.nowMs - checkedMs > freshMs) {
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

  /** `ageMs`: time since the message was stored. */
  take(message: StreamMessage, ageMs: number): void {
    const committed = this.order.take(message, ageMs, this.log.now)
    if (message.batch) this.#stores.committed(message.batch, committed, this.#copies)
  }

  /** Another stream replaces this one. Subscribers get their last cursor, and hear of the gap when they return with it. */
  begin(stream: NodeId): void {
    this.order.store.subscribers.end()
    this.order.store.channels.close(this.name)
    this.history.endAll({ code: 'not_ready', reason: 'the stream was deleted and created again' })
    this.#stores.pending.expire(Number.POSITIVE_INFINITY)
    this.order = new StreamLog(stream, this.context)
  }

  /** All messages are read that were in the stream when the reading began. */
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
    return { database: this.name, stream: name, state, first, last, messages, bytes, replicas, ...seen }
  }
}
