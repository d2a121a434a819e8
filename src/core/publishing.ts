import type { Channels } from './channels/channels.js'
import { keyConflict, overloaded, overQuota, type Refusal } from './errors.js'
import type { NewMessage } from './log/record.js'
import { detachMessage, sizeOfAll } from './log/store/entry.js'
import type { CoreOptions } from './options.js'
import { PendingPublish, type PendingPublishes } from './pending-publishes.js'
import type { Poll, Publish, Subscriber } from './protocol.js'
import type { Results } from './results.js'

/** Where accepted publishes go. */
export interface PublishLog {
  readonly pending: PendingPublishes
  /** Takes the `fresh` messages of a publish. They are only valid during this call. */
  append(publish: PendingPublish, messages: readonly NewMessage[], ack: Publish['ack']): void
}

interface PublishingContext {
  readonly options: CoreOptions
  readonly results: Results
  readonly log: PublishLog
  channels(): Channels
  /** Why the log takes no publishes now. */
  refusal(): Refusal | undefined
  /** Publishes wait while this is false. */
  isOpen(): boolean
  /** Nodes that will hold a message. */
  copies(): number
  /** Size of all messages that wait in the queue or for confirmation. */
  unconfirmedBytes(): number
}

export const stopping: Refusal = { code: 'draining', reason: 'this node is stopping' }
const late: Refusal = {
  code: 'not_ready',
  reason: 'this node could not take the request in time; nothing was published',
}

/** The way of a publish into the log: it is refused, or waits until the log is open, or is appended. */
export class Publishing {
  readonly queue: RequestQueue
  readonly #context: PublishingContext

  constructor(context: PublishingContext) {
    this.#context = context
    this.queue = new RequestQueue(context.options.publishTimeoutMs)
  }

  /** Publishes without a result. */
  get size(): number {
    return this.queue.publishes + this.#context.log.pending.size
  }

  get nextMs(): number {
    return Math.min(this.queue.nextMs, this.#context.log.pending.nextMs)
  }

  publish(publish: Publish, sinceMs = this.#context.results.nowMs): void {
    const { results, options } = this.#context
    const refusal = this.#context.refusal() ?? this.#refusalOf(publish)
    if (refusal) results.refuse(publish, refusal)
    else if (this.#context.isOpen()) this.#append(publish, sinceMs)
    else if (this.queue.size < options.queueMax) this.queue.addPublish(publish, sinceMs)
    else results.refuse(publish, overloaded('publish_queue', 'too many publishes wait until this node can take them'))
  }

  /** Returns why this publish cannot be accepted, if there is a reason. */
  #refusalOf({ messages, minCopies }: Publish): Refusal | undefined {
    const { options, results } = this.#context
    const channels = this.#context.channels()
    const copies = this.#context.copies()
    if (copies < minCopies) return { code: 'too_few_copies', reason: `the view has ${copies} of ${minCopies} nodes` }
    if (this.#context.unconfirmedBytes() + sizeOfAll(messages) > options.unacknowledgedBytes)
      return overloaded('unacknowledged_bytes', 'too many messages wait for confirmation by the other nodes')
    let newKeys = 0
    let hasConflict = false
    for (const { database, key, digest } of messages) {
      if (key === undefined) continue
      const holder = channels.keyed(database, key, results.nowMs)
      if (!holder) newKeys++
      else if (holder.extra.digest !== digest) hasConflict = true
    }
    const limit = channels.reserve(messages, newKeys, results.nowMs)
    if (limit) return overQuota(limit, 'there are too many channels')
    return hasConflict ? keyConflict : undefined
  }

  #append(publish: Publish, sinceMs: number): void {
    const { results, log } = this.#context
    const pending = new PendingPublish(publish, sinceMs, this.#context.channels(), results.nowMs)
    results.counters.published += pending.fresh.length
    if (pending.fresh.length > 0) log.append(pending, publish.messages, publish.ack)
    else results.published(publish.publisher, pending.outcome(this.#context.copies()), sinceMs)
  }

  /** The log is open: takes the publishes that waited for that. */
  release(): void {
    for (const { request, sinceMs } of this.queue.takeAll())
      if (request.type === 'publish') this.publish(request, sinceMs)
  }

  expire(nowMs: number): void {
    this.#context.log.pending.expire(nowMs)
    for (const { request } of this.queue.takeExpired(nowMs)) this.#context.results.refuse(request, late)
  }
}

interface QueuedRequest {
  readonly request: Poll | Publish
  readonly sinceMs: number
  readonly bytes: number
}

/** Requests that arrived before the log could take them, in order of arrival. */
export class RequestQueue {
  /** Polls by their subscribers, which may cancel them. */
  readonly #requests = new Map<Subscriber | Publish, QueuedRequest>()
  /** How many of them are publishes, and the size of their messages. */
  publishes = 0
  bytes = 0

  constructor(readonly timeoutMs: number) {}

  get size(): number {
    return this.#requests.size
  }

  /** When the oldest request times out. */
  get nextMs(): number {
    const [oldest] = this.size > 0 ? this.#requests.values() : []
    return oldest ? oldest.sinceMs + this.timeoutMs : Number.POSITIVE_INFINITY
  }

  addPoll(poll: Poll, sinceMs: number): void {
    this.#requests.set(poll.subscriber, { request: poll, sinceMs, bytes: 0 })
  }

  addPublish(publish: Publish, sinceMs: number): void {
    const request = { ...publish, messages: publish.messages.map(detachMessage) }
    const bytes = sizeOfAll(request.messages)
    this.#requests.set(request, { request, sinceMs, bytes })
    this.publishes++
    this.bytes += bytes
  }

  /** Removes the poll of this subscriber, or a publish. */
  remove(key: Subscriber | Publish): void {
    const queued = this.#requests.get(key)
    if (!queued) return
    this.#requests.delete(key)
    this.bytes -= queued.bytes
    if (queued.request.type === 'publish') this.publishes--
  }

  takeAll(): readonly QueuedRequest[] {
    return this.takeExpired(Number.POSITIVE_INFINITY)
  }

  takeExpired(nowMs: number): readonly QueuedRequest[] {
    const expired: QueuedRequest[] = []
    for (const [key, queued] of this.#requests) {
      if (queued.sinceMs + this.timeoutMs > nowMs) break
      this.remove(key)
      expired.push(queued)
    }
    return expired
  }
}
