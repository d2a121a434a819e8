import type { Channels } from './channels/channels.js'
import type { Repeat } from './channels/claims.js'
import { isLeaseDatabase, isPresenceName } from './channels/names.js'
import { reserve } from './channels/usage.js'
import { internalError, overloaded, type Refusal } from './errors.js'
import { idOf } from './log/cursor.js'
import type { NewMessage } from './log/record.js'
import { detachMessage, type Entry, sizeOfAll } from './log/record-store.js'
import type { CoreOptions } from './options.js'
import type { Outcome, Poll, Publish, Publisher, Subscriber } from './protocol.js'
import type { Results } from './results.js'

/** One accepted publish that has no result yet. */
export class PendingPublish {
  readonly publisher: Publisher
  readonly minCopies: number
  /** For each message its id, as far as it is known. */
  readonly ids: (string | undefined)[]
  /** For each message, whether it repeats a known key. */
  readonly duplicates: boolean[]
  /** Indexes of the messages that are new and go to the log. */
  readonly fresh: number[]
  /** Number of its first record in the log of this node. The others follow without a gap. */
  firstSeq = 0
  next: PendingPublish | undefined
  previous: PendingPublish | undefined
  #failure: Refusal | undefined

  constructor(
    { publisher, minCopies, messages }: Publish,
    readonly sinceMs: number,
    /** For each message, the stored one that it repeats. */
    repeats: readonly (Repeat | undefined)[],
  ) {
    this.publisher = publisher
    this.minCopies = minCopies
    // V8 reserves 17 places when it pushes to an empty array, so set the lengths.
    this.ids = new Array<string | undefined>(messages.length)
    this.duplicates = new Array<boolean>(messages.length)
    this.fresh = new Array<number>(messages.length)
    let i = 0
    let count = 0
    for (const holder of repeats) {
      this.ids[i] = holder?.id
      this.duplicates[i] = holder !== undefined
      if (!holder) this.fresh[count++] = i
      i++
    }
    if (count < i) this.fresh.length = count
  }

  get lastSeq(): number {
    return this.firstSeq + this.fresh.length - 1
  }

  /** The new message number `index` is in the order. `first` is the message whose key it repeats, if it does. */
  confirm(index: number, entry: Entry, first: Repeat | undefined): void {
    const message = this.fresh[index] ?? 0
    this.ids[message] = first?.id ?? idOf(entry)
    this.duplicates[message] = first !== undefined
    if (first?.conflict) this.#failure = first.conflict
    if (entry.origin.failedSeq === entry.seq) this.#failure = internalError
  }

  outcome(copies: number): Outcome {
    const { ids, duplicates, minCopies } = this
    if (this.#failure) return { ok: false, ...this.#failure, unknown: this.#failure === internalError }
    if (copies < minCopies) {
      const reason = `held by ${copies} node${copies === 1 ? '' : 's'}, not ${minCopies}: the view has shrunk meanwhile`
      return { ok: false, code: 'too_few_copies', reason, unknown: true }
    }
    if (!ids.includes(undefined)) return { ok: true, ids: ids as string[], copies, duplicates }
    const reason = 'the other nodes went on while this node was away: retry with the same key'
    return { ok: false, code: 'outcome_unknown', reason, unknown: true }
  }
}

interface PendingContext {
  readonly results: Results
  readonly timeoutMs: number
  /** The result of a publish that the log has not confirmed in time. */
  readonly timedOut: (publish: PendingPublish) => Outcome
}

/** The accepted publishes of this node that have no result yet, the oldest first. */
export class PendingPublishes {
  first: PendingPublish | undefined
  size = 0
  #last: PendingPublish | undefined
  readonly #context: PendingContext

  constructor(context: PendingContext) {
    this.#context = context
  }

  /** When the oldest publish times out. */
  get nextMs(): number {
    return this.first ? this.first.sinceMs + this.#context.timeoutMs : Number.POSITIVE_INFINITY
  }

  add(publish: PendingPublish): void {
    publish.previous = this.#last
    if (this.#last) this.#last.next = publish
    else this.first = publish
    this.#last = publish
    this.size++
  }

  settle(publish: PendingPublish, outcome: Outcome): void {
    const { previous, next } = publish
    if (previous) previous.next = next
    else this.first = next
    if (next) next.previous = previous
    else this.#last = previous
    publish.next = undefined
    publish.previous = undefined
    this.size--
    this.#context.results.published(publish.publisher, outcome, publish.sinceMs)
  }

  expire(nowMs: number): void {
    for (let { first } = this; first && this.nextMs <= nowMs; first = this.first)
      this.settle(first, this.#context.timedOut(first))
  }
}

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

const outOfOrder = overloaded(
  'publish_queue',
  'the previous request of this producer is not stored: repeat that first, or settle it',
)

/** How long a request waits for the previous one of its producer, and which part of the queue such requests may take. */
export const earlyLimits = { waitMs: 1000, count: 256, bytesShare: 0.125 }

/** The way of a publish into the log: it is refused, or waits until the log is open, or is appended. */
export class Publishing {
  readonly queue: RequestQueue
  /** Requests that a producer has sent without waiting for the result of its previous one, which is not stored yet. */
  readonly #early = new RequestQueue(earlyLimits.waitMs)
  /** The number of committed records when those requests were last checked. */
  #checkedAt = 0
  readonly #context: PublishingContext

  constructor(context: PublishingContext) {
    this.#context = context
    this.queue = new RequestQueue(context.options.publishTimeoutMs)
  }

  /** Publishes without a result. */
  get size(): number {
    return this.queue.publishes + this.#early.size + this.#context.log.pending.size
  }

  get nextMs(): number {
    const { log, results } = this.#context
    if (this.#early.size > 0 && results.counters.committed !== this.#checkedAt) return 0
    return Math.min(this.queue.nextMs, this.#early.nextMs, log.pending.nextMs)
  }

  publish(publish: Publish, sinceMs = this.#context.results.nowMs): void {
    const { results, options } = this.#context
    const { claims } = this.#context.channels()
    let repeats: readonly (Repeat | undefined)[] = []
    let refusal: Refusal | undefined = internalError
    try {
      repeats = publish.messages.map((message) => claims.find(message, results.nowMs))
      const conflict = repeats.find((repeat) => repeat?.conflict)?.conflict
      refusal = this.#context.refusal() ?? conflict ?? this.#refusalOf(publish)
    } catch (error) {
      results.contain(error)
    }
    if (refusal) results.refuse(publish, refusal)
    else if (this.#isEarly(publish)) this.#postpone(publish, sinceMs)
    else if (this.#context.isOpen()) this.#append(publish, sinceMs, repeats)
    else if (this.queue.size < options.queueMax) this.queue.addPublish(publish, sinceMs)
    else results.refuse(publish, overloaded('publish_queue', 'too many publishes wait until this node can take them'))
  }

  /** A request may overtake the previous one of its producer, or outlive it. Neither must change the order. */
  #isEarly({ messages }: Publish): boolean {
    const { database = '', claim, number = 0 } = messages.find(({ claim }) => claim?.settled !== undefined) ?? {}
    if (!claim || number <= (claim.settled ?? 0)) return false
    return !this.#context.channels().claims.has(database, claim, number - 1)
  }

  #postpone(publish: Publish, sinceMs: number): void {
    const { results, options } = this.#context
    const bytes = this.#early.bytes + sizeOfAll(publish.messages)
    if (this.#early.size < earlyLimits.count && bytes <= options.unacknowledgedBytes * earlyLimits.bytesShare)
      this.#early.addPublish(publish, sinceMs)
    else results.refuse(publish, outOfOrder)
  }

  /** Returns why this publish cannot be accepted, if there is a reason. */
  #refusalOf({ messages, minCopies }: Publish): Refusal | undefined {
    const { options, results } = this.#context
    const channels = this.#context.channels()
    const copies = this.#context.copies()
    if (copies < minCopies) return { code: 'too_few_copies', reason: `the view has ${copies} of ${minCopies} nodes` }
    const [bytes, max] = [sizeOfAll(messages), options.unacknowledgedBytes]
    const room = max - this.#context.unconfirmedBytes()
    if (bytes > room || (room < max * reserve.share && bytes > max * reserve.smallShare))
      return overloaded('unacknowledged_bytes', 'too many messages wait for confirmation by the other nodes')
    // Leases and lists were admitted when their members joined. A refusal here would hit all members of the batch.
    const [{ database = '', channel = '' } = {}] = messages
    if (isLeaseDatabase(database) || isPresenceName(channel)) return undefined
    return channels.reserve(database, messages, undefined, results.nowMs)
  }

  #append(publish: Publish, sinceMs: number, repeats: readonly (Repeat | undefined)[]): void {
    const { results, log } = this.#context
    const pending = new PendingPublish(publish, sinceMs, repeats)
    results.counters.published += pending.fresh.length
    if (pending.fresh.length > 0) log.append(pending, publish.messages, publish.ack)
    else results.published(publish.publisher, pending.outcome(this.#context.copies()), sinceMs)
  }

  /** The log is open: takes the publishes that waited for that. */
  release(): void {
    for (const { request, sinceMs } of this.queue.takeAll())
      if (request.type === 'publish') this.publish(request, sinceMs)
  }

  /** Ends requests that have waited too long. Returns true if it has resumed some whose predecessor is stored now. */
  expire(nowMs: number): boolean {
    const { log, results } = this.#context
    log.pending.expire(nowMs)
    for (const { request } of this.queue.takeExpired(nowMs)) results.refuse(request, late)
    for (const { request } of this.#early.takeExpired(nowMs)) results.refuse(request, outOfOrder)
    this.#checkedAt = results.counters.committed
    const due = this.#early.take((each) => each.type === 'publish' && !this.#isEarly(each))
    for (const { request, sinceMs } of due) this.publish(request as Publish, sinceMs)
    return due.length > 0
  }
}

interface QueuedRequest {
  readonly request: Poll | Publish
  readonly sinceMs: number
  readonly bytes: number
}

/** Requests that arrived before the log could take them, in order of arrival. */
class RequestQueue {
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

  take(isDue: (request: Poll | Publish) => boolean): readonly QueuedRequest[] {
    const due = [...this.#requests].filter(([, { request }]) => isDue(request))
    for (const [key] of due) this.remove(key)
    return due.map(([, queued]) => queued)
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
