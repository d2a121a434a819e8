// Admission control: decides whether a publish is refused, queued or appended to the log.
//
// The mesh and JetStream each own a `Admission` object, and pass it their log as a `PublishLog`. `Admission` checks
// limits, responds to duplicates with the id of the original message, keeps the requests of a producer in order, lets a
// user with much unconfirmed work wait, and tracks accepted publishes until they have a result. Every publisher gets
// exactly one outcome, at the latest after `publishTimeoutMs`.

import { internalError, joinRefusals, overloaded, type Refusal } from '../shared/errors.js'
import { missing } from '../shared/missing.js'
import { Headroom, shareLimits } from '../shared/quota.js'
import { isMarkerName, isPresenceName, kindOf, occupancyTenant } from './channels/names.js'
import { isBan } from './channels/revocations.js'
import { countAll, detachBlock, hasOwnBuffer, sizeOfAll, splitAll } from './log/block.js'
import { formatIds } from './log/cursor.js'
import { keepShapes } from './log/keep-shape.js'
import type { Block } from './log/record.js'
import { lastOf, type Run } from './log/record-store.js'
import type { CoreOptions } from './options.js'
import { PublishWindows, type WindowCharge } from './publish-window.js'
import type { Results } from './results.js'
import type { Channels } from './retention/channels.js'
import { type Duplicate, findConflicts } from './retention/dedup-keys.js'
import type { Outcome, Publish, Publisher, Subscribe, Subscriber } from './step.js'

/** A publish that this node has accepted, and whose messages are not all committed yet. */
export class PendingPublish {
  readonly publisher: Publisher
  readonly minReplicas: number
  /** The id of each message, or undefined while it is not committed. */
  readonly ids: (string | undefined)[]
  /** For each message, true if it is a duplicate of one that is already stored. */
  readonly duplicates: boolean[]
  /** The indexes of the messages that are not duplicates, and so are appended to the log. */
  readonly fresh: number[]
  /** The sequence number of this publish's first record in the node's log. Its other records follow consecutively. */
  firstSeq = 0
  /** How much this publish counts towards its user's limit on unconfirmed messages. Undefined without a user. */
  charge: WindowCharge | undefined
  next: PendingPublish | undefined
  previous: PendingPublish | undefined
  #hasFailed = false
  /**
   * For each message, the error to report if, at commit time, its idempotency key or producer sequence number turned
   * out to belong to a different message.
   */
  #conflicts: (Refusal | undefined)[] | undefined

  /**
   * Prepares the result of a publish. A duplicate gets the id of its original now, and all other messages are `fresh`.
   */
  constructor(
    { publisher, minReplicas, messages }: Pick<Publish, 'publisher' | 'minReplicas' | 'messages'>,
    readonly sinceMs: number,
    /** For each message, the stored message that it duplicates, if there is one. */
    repeats: readonly (Duplicate | undefined)[],
  ) {
    this.publisher = publisher
    this.minReplicas = minReplicas
    // Allocate the arrays at their final length, because V8 reserves 17 slots at the first push to an empty array.
    const length = countAll(messages)
    this.ids = new Array<string | undefined>(length)
    this.duplicates = new Array<boolean>(length)
    this.fresh = new Array<number>(length)
    let count = 0
    for (let i = 0; i < length; i++) {
      this.ids[i] = repeats[i]?.id
      this.duplicates[i] = repeats[i] !== undefined
      if (repeats[i]) continue
      this.fresh[count] = i
      count++
    }
    if (count < length) this.fresh.length = count
  }

  get lastSeq(): number {
    return this.firstSeq + this.fresh.length - 1
  }

  /**
   * Notes that a group of consecutive messages of this publish was committed. `index` is the position of the group's
   * first message among the publish's new messages. If that message turned out to be a duplicate, `first` describes the
   * original.
   */
  confirm(index: number, run: Run, first: Duplicate | undefined): void {
    const message = this.fresh[index] ?? missing()
    const ids = first ? [first.id] : formatIds(run)
    for (let i = 0; i < ids.length; i++) {
      const position = this.fresh[index + i] ?? missing()
      this.ids[position] = ids[i]
    }
    this.duplicates[message] = first !== undefined

    const { origin, seq } = lastOf(run)
    if (origin.floors.failed === seq) this.#hasFailed = true
    if (!first?.conflict) return
    this.#conflicts ??= new Array(this.ids.length)
    this.#conflicts[message] = first.conflict
  }

  /**
   * Returns the result for the publisher, given that `replicas` nodes hold the messages. The publish fails if a bug has
   * lost a message, a dedup key was reused, there are too few replicas, or a message was never committed here.
   */
  outcome(replicas: number): Outcome {
    const { ids, duplicates, minReplicas } = this
    if (this.#hasFailed) return { ok: false, ...internalError, unknown: true }

    const conflict = this.#conflicts && joinRefusals(this.#conflicts)
    // An idempotency key conflict fails the whole publish only if none of its messages was stored as new. Messages are
    // committed one by one, so others in the batch may already be stored when the conflict is found.
    if (conflict && !duplicates.includes(false)) return { ok: false, ...conflict, unknown: false }

    if (replicas < minReplicas) {
      const nodes = replicas === 1 ? 'node' : 'nodes'
      const reason = `held by ${replicas} ${nodes}, not ${minReplicas}: a node has left the view in the meantime`
      return { ok: false, code: 'too_few_replicas', reason, unknown: true }
    }

    if (ids.includes(undefined)) {
      const reason = 'the other nodes continued while this node was cut off: retry with the same key'
      return { ok: false, code: 'outcome_unknown', reason, unknown: true }
    }

    const stored = { ok: true, ids: ids as string[], replicas, duplicates } as const
    return conflict?.errors ? { ...stored, errors: conflict.errors } : stored
  }
}

interface PendingContext {
  readonly results: Results
  readonly options: Pick<CoreOptions, 'publishTimeoutMs' | 'minPublishWindow'>
  /** Returns the outcome for a publish that the log has not confirmed within the time limit. */
  readonly timedOut: (publish: PendingPublish) => Outcome
}

/** A linked list of the publishes that this node has accepted and not yet responded to, oldest first. */
export class PendingPublishes {
  first: PendingPublish | undefined
  size = 0
  readonly windows: PublishWindows
  #last: PendingPublish | undefined
  /**
   * The publishes that are out of arrival order in the list of pending publishes. They had to wait for their producer's
   * previous request, so they were added after newer publishes.
   */
  readonly #outOfOrder = new Set<PendingPublish>()
  #latestMs = Number.NEGATIVE_INFINITY

  constructor(private readonly context: PendingContext) {
    this.windows = new PublishWindows(context.options.minPublishWindow)
  }

  /** When the oldest pending publish reaches its time limit. */
  get nextMs(): number {
    return (this.#oldest?.sinceMs ?? Number.POSITIVE_INFINITY) + this.context.options.publishTimeoutMs
  }

  /** The pending publish that arrived first. It is the first in the list, unless an overtaken publish is older. */
  get #oldest(): PendingPublish | undefined {
    let oldest = this.first
    if (this.#outOfOrder.size === 0) return oldest
    for (const each of this.#outOfOrder) {
      if (!oldest || each.sinceMs < oldest.sinceMs) oldest = each
    }
    return oldest
  }

  /** Appends a publish to the list, and notes whether it arrived before a publish that is already listed. */
  add(publish: PendingPublish): void {
    if (publish.sinceMs < this.#latestMs) this.#outOfOrder.add(publish)
    else this.#latestMs = publish.sinceMs
    publish.previous = this.#last
    if (this.#last) this.#last.next = publish
    else this.first = publish
    this.#last = publish
    this.size++
    if (publish.charge) this.windows.add(publish.charge)
  }

  /** Removes a publish from the list, and sends its outcome to the publisher. */
  settle(publish: PendingPublish, outcome: Outcome): void {
    const { previous, next } = publish
    if (previous) previous.next = next
    else this.first = next
    if (next) next.previous = previous
    else this.#last = previous
    publish.next = undefined
    publish.previous = undefined
    this.#outOfOrder.delete(publish)
    this.size--
    if (publish.charge) this.windows.remove(publish.charge, this.context.results.nowMs)
    this.context.results.settlePublish(publish.publisher, outcome, publish.sinceMs)
  }

  /** Ends each publish that has reached its time limit, with the outcome that `timedOut` returns. */
  expire(nowMs: number): void {
    let oldest = this.#oldest
    while (oldest && this.nextMs <= nowMs) {
      this.settle(oldest, this.context.timedOut(oldest))
      oldest = this.#oldest
    }
  }
}

/** The log to which accepted publishes are appended: the node's own log in a mesh, or a JetStream stream. */
export interface PublishLog {
  readonly pending: PendingPublishes
  /** True if `append` must also be called for a publish that has only duplicates. */
  readonly settlesDuplicates?: true
  /**
   * Appends `blocks`, the messages of a publish that are not duplicates. `all` includes the duplicates. The payloads
   * are valid only during this call.
   */
  append(publish: PendingPublish, blocks: readonly Block[], all: readonly Block[]): void
}

interface AdmissionContext {
  readonly options: CoreOptions
  readonly results: Results
  readonly log: PublishLog
  channels(): Channels
  /** Returns the reason why the log currently refuses all publishes, or undefined if the log accepts publishes. */
  refusal(): Refusal | undefined
  /** False while the log cannot append, as during a view change. Publishes are queued meanwhile. */
  isOpen(): boolean
  /** Returns the number of nodes that will hold a message once it is acknowledged. */
  replicas(): number
  /** Returns the total size of the messages that are queued or await confirmation. */
  unconfirmedBytes(): number
  /**
   * A counter of queued message bytes that several queues share, so that a log with many queues knows their total size.
   */
  readonly total?: { bytes: number }
}

export const stopping: Refusal = { code: 'draining', reason: 'this node is stopping' }
/**
 * The refusal for a request that may have waited through a pause of this node. Unlike other overload refusals, it names
 * no limit, because no limit was reached.
 */
export const outdated = overloaded(undefined, 'this node was paused, so the request may be stale: retry it')
const waitedTooLong: Refusal = {
  code: 'not_ready',
  reason: 'this node could not accept the request in time; nothing was published',
}

const queueFull = overloaded('publish_queue', 'too many publishes are waiting for this node to accept them')

const windowFull = overloaded(
  'publish_queue',
  'this publisher has sent more than the cluster could store in time; nothing was published: keep fewer requests in flight',
)

const outOfOrder = overloaded(
  'publish_queue',
  'the previous request of this producer is not stored: retry that request first, or raise acked_below',
)

/**
 * Limits for "early" requests, which arrive before the same producer's previous request is stored: how long each may
 * wait, how many may wait, and which share of `maxUnacknowledgedBytes` they may take.
 */
export const earlyLimits = { waitMs: 1000, count: 256, bytesShare: 0.125 }

/**
 * Handles a publish in one of three ways: refuses it, queues it until the log or its user's window has room, or appends
 * it to the log.
 */
export class Admission {
  readonly queue: RequestQueue
  /**
   * Publish requests that arrived before the same producer's previous request was stored. They wait here until it is.
   */
  readonly #early = new RequestQueue(earlyLimits.waitMs)
  /**
   * This node's count of committed records when it last checked the out-of-order producer requests in `#early`. Only a
   * new commit can unblock those requests, so they are not checked again until the count changes.
   */
  #checkedAt = 0
  /** The publishes that wait for room in their user's window, by user. No queue is empty. */
  readonly #waiting = new Map<string, RequestQueue>()
  /** The total bytes of the publishes that have not been appended to the log yet: those in `queue` and `#waiting`. */
  readonly #queued: { bytes: number }
  readonly #queueHeadroom: Headroom
  readonly #earlyHeadroom = new Headroom(earlyLimits.count)

  constructor(private readonly context: AdmissionContext) {
    this.#queued = context.total ?? { bytes: 0 }
    this.queue = new RequestQueue(context.options.publishTimeoutMs, this.#queued)
    this.#queueHeadroom = new Headroom(context.options.maxQueue)
  }

  /** The number of publishes that are queued or await confirmation. */
  get size(): number {
    let size = this.queue.publishes + this.#early.size + this.context.log.pending.size
    for (const waiting of this.#waiting.values()) size += waiting.size
    return size
  }

  /** The size of the publishes that wait for the log or for a window, including those of queues that share `total`. */
  get queuedBytes(): number {
    return this.#queued.bytes
  }

  get nextMs(): number {
    const { log, results } = this.context
    if (this.#early.size > 0 && results.counters.committed !== this.#checkedAt) return 0
    let nextMs = Math.min(this.queue.nextMs, this.#early.nextMs, log.pending.nextMs)
    if (this.#waiting.size === 0) return nextMs
    for (const [user, waiting] of this.#waiting) {
      if (log.pending.windows.hasRoomForWaiting(user, results.nowMs)) return 0
      nextMs = Math.min(nextMs, waiting.nextMs)
    }
    return nextMs
  }

  /** Admits a publish, unless it must first wait for its user's window. `sinceMs` is when the publish first arrived. */
  publish(publish: Publish, sinceMs = this.context.results.nowMs): void {
    const { log, results } = this.context
    const user = windowUserOf(publish)
    const mustWait =
      user !== undefined && (this.#waiting.has(user) || !log.pending.windows.hasRoom(user, results.nowMs))
    if (mustWait) this.#waitForWindow(publish, sinceMs, user)
    else this.#admit(publish, sinceMs, user)
  }

  /** Queues a publish behind the others of its user. All checks that take time for each message are left for later. */
  #waitForWindow(publish: Publish, sinceMs: number, user: string): void {
    const { results, options } = this.context
    const refusal = this.context.refusal() ?? this.#checkBytes(publish)
    if (refusal) {
      results.refuse(publish, refusal)
      return
    }
    const waiting = this.#waiting.getOrInsertComputed(
      user,
      () => new RequestQueue(options.publishTimeoutMs, this.#queued),
    )
    waiting.enqueuePublish(publish, sinceMs)
  }

  /** Fails the publishes that have waited too long for a window, and admits those that fit. Returns true if any does. */
  #resumeWaiting(nowMs: number): boolean {
    const { log, results } = this.context
    let hasResumed = false
    for (const [user, waiting] of this.#waiting) {
      for (const { request } of waiting.dequeueExpired(nowMs)) results.refuse(request, windowFull)
      while (waiting.size > 0 && log.pending.windows.hasRoomForWaiting(user, results.nowMs)) {
        const { request, sinceMs } = waiting.dequeueOldest()
        this.#admit(request as Publish, sinceMs, user, true)
        hasResumed = true
      }
      if (waiting.size === 0) this.#waiting.delete(user)
    }
    return hasResumed
  }

  /**
   * Checks a publish for duplicates and against the limits. Then refuses it, appends it to the log, or lets it wait for
   * its producer's previous request or for the log to open. `hasWaited` is true if it has waited for the window of `user`.
   */
  #admit(publish: Publish, sinceMs: number, user: string | undefined, hasWaited = false): void {
    const { results } = this.context
    const { dedupKeys } = this.context.channels()
    let repeats: readonly (Duplicate | undefined)[] = []
    let refusal: Refusal | undefined = internalError
    try {
      // Only a request with idempotency keys, or a producer's retry, has to be checked for duplicates message by
      // message.
      const areAllNew = publish.messages.every((block) => dedupKeys.areNew(block))
      const messages = areAllNew ? undefined : splitAll(publish.messages)
      if (messages) repeats = messages.map((message) => dedupKeys.find(message, results.nowMs))
      const conflict = messages && joinRefusals(findConflicts(messages, repeats))
      const stale = results.isStale(publish.publisher, sinceMs) ? outdated : undefined
      refusal = this.context.refusal() ?? stale ?? conflict ?? this.#findRefusal(publish, hasWaited)
    } catch (error) {
      results.reportInternalError(error)
    }

    if (refusal) results.refuse(publish, refusal)
    else if (this.#isEarly(publish)) this.#waitForPrevious(publish, sinceMs)
    else if (this.context.isOpen())
      this.#append(publish, new PendingPublish(publish, sinceMs, repeats), user, hasWaited)
    else if (this.#queueHeadroom.tryAcquire(publish.principal, 1, this.queue.size))
      this.queue.enqueuePublish(publish, sinceMs)
    else results.refuse(publish, queueFull)
  }

  /**
   * True if the producer's previous message is not stored yet. A request may overtake its predecessor in transit, and
   * must then wait to preserve the producer's order.
   */
  #isEarly({ messages }: Publish): boolean {
    const first = messages.find(({ dedupKey }) => dedupKey?.ackedBelow !== undefined)
    if (!first?.dedupKey) return false
    const { tenant, dedupKey, number = 0 } = first
    const isPreviousAcked = number <= (dedupKey.ackedBelow ?? missing())
    if (isPreviousAcked) return false
    return !this.context.channels().dedupKeys.has(tenant, dedupKey, number - 1)
  }

  /** Queues a publish until its producer's previous request is stored, or refuses it if that queue has no room. */
  #waitForPrevious(publish: Publish, sinceMs: number): void {
    const { results, options } = this.context
    const user = userOf(publish)
    const userBytes = this.#early.bytesOf(user)
    // Limit each user to a fraction of the queue space that other users are not using. Otherwise one large request
    // could fill the whole queue.
    const availableBytes = options.maxUnacknowledgedBytes * earlyLimits.bytesShare - (this.#early.bytes - userBytes)
    const userShare = user === undefined ? 1 : 1 - shareLimits.wideReserve
    const fits = userBytes + sizeOfAll(publish.messages) <= availableBytes * userShare
    if (fits && this.#earlyHeadroom.tryAcquire(user, 1, this.#early.size)) this.#early.enqueuePublish(publish, sinceMs)
    else results.refuse(publish, outOfOrder)
  }

  #checkBytes({ messages, principal }: Publish): Refusal | undefined {
    const { usage } = this.context.channels()
    const used = this.context.unconfirmedBytes() + usage.eviction.excess
    if (usage.unconfirmed.tryAcquire(principal, sizeOfAll(messages), used)) return undefined
    return overloaded('unacknowledged_bytes', 'too many messages are waiting for replication, or for free memory')
  }

  /**
   * Returns the refusal for a publish that would exceed a limit of this node, or undefined if there is capacity. The
   * bytes of a publish that has waited for its window were admitted on arrival.
   */
  #findRefusal(publish: Publish, hasWaited: boolean): Refusal | undefined {
    const { messages, minReplicas } = publish
    const { results } = this.context
    const channels = this.context.channels()
    const replicas = this.context.replicas()
    if (replicas < minReplicas)
      return { code: 'too_few_replicas', reason: `the view has ${replicas} of ${minReplicas} nodes` }
    const tooManyBytes = hasWaited ? undefined : this.#checkBytes(publish)
    if (tooManyBytes) return tooManyBytes

    // Skip the channel limits for the internal messages of presence rooms (leases and member lists). The limits were
    // already checked when each user joined the room. Also, one batch of these messages covers many users, and a
    // refusal would affect them all.
    const tenant = messages[0]?.tenant ?? ''
    const channel = messages[0]?.channel ?? ''
    if (kindOf(tenant) === 'leases' || isPresenceName(channel)) return undefined

    // Revocations and purges have their own memory limits. Otherwise a user could prevent them by filling the node's
    // memory.
    const listAdded = () => splitAll(messages).filter((each) => !channels.findValue(tenant, each.channel))
    if (kindOf(tenant) === 'revocations')
      return channels.usage.revocations.checkCapacity(listAdded(), splitAll(messages).some(isBan))
    if (isMarkerName(channel)) {
      const added = listAdded()
      const refusal = channels.purges.checkCapacity(added)
      if (refusal) return refusal
      // Create the channels now, because a record becomes a last value only if its channel exists. A refused request
      // must create none, because these channels count towards no other quota.
      for (const each of added) channels.getOrCreate(tenant, each.channel)
      return undefined
    }

    return channels.lastValues.check(messages) ?? channels.reserve(tenant, messages, undefined, results.nowMs)
  }

  /**
   * Appends the messages of a publish that are not duplicates to the log. If all are duplicates, it usually responds
   * immediately.
   */
  #append(publish: Publish, pending: PendingPublish, user: string | undefined, hasWaited: boolean): void {
    const { results, log } = this.context
    const { duplicates, sinceMs } = pending
    if (publish.messages[0]?.tenant !== occupancyTenant) results.counters.published += pending.fresh.length
    const hasRepeats = pending.fresh.length < duplicates.length
    const fresh = hasRepeats ? splitAll(publish.messages).filter((_, i) => !duplicates[i]) : publish.messages
    if (user !== undefined) pending.charge = log.pending.windows.createCharge(user, fresh, hasWaited, results.nowMs)
    if (fresh.length > 0 || log.settlesDuplicates) log.append(pending, fresh, publish.messages)
    else results.settlePublish(publish.publisher, pending.outcome(this.context.replicas()), sinceMs)
  }

  /** Handles the queued publishes, now that the log is open again. */
  resume(): void {
    for (const { request, sinceMs } of this.queue.drain()) {
      if (request.type === 'publish') this.publish(request, sinceMs)
    }
  }

  /**
   * Fails the publishes that have waited too long, and resumes those that were waiting for their producer's previous
   * request or for a window, if they may continue now. Returns true if any publish was resumed.
   */
  expire(nowMs: number): boolean {
    const { log, results } = this.context
    log.pending.expire(nowMs)
    for (const { request } of this.queue.dequeueExpired(nowMs)) results.refuse(request, waitedTooLong)
    for (const { request } of this.#early.dequeueExpired(nowMs)) results.refuse(request, outOfOrder)

    this.#checkedAt = results.counters.committed
    const due = this.#early.dequeue((each) => each.type === 'publish' && !this.#isEarly(each))
    for (const { request, sinceMs } of due) this.#admit(request as Publish, sinceMs, windowUserOf(request as Publish))
    return this.#resumeWaiting(nowMs) || due.length > 0
  }
}

/**
 * Returns the user whose quota is charged while a publish waits for the same producer's previous request. There is no
 * such user if an observer or a worker has forwarded the publish.
 */
const userOf = ({ principal, messages: [first] }: Publish): string | undefined =>
  principal ?? (first?.publisher && `${first.tenant}\0${first.publisher}`)

/** Returns the user whose window a publish takes. Presence and occupancy have their own budget, and must not be late. */
const windowUserOf = (publish: Publish): string | undefined =>
  kindOf(publish.messages[0]?.tenant ?? '') === 'leases' ? undefined : userOf(publish) || undefined

interface QueuedRequest {
  readonly request: Subscribe | Publish
  readonly sinceMs: number
  readonly bytes: number
}

/** A queue of requests that wait until the log can accept them, in order of arrival, each with a time limit. */
class RequestQueue {
  /**
   * The queued requests. The key of a poll is its subscriber, so that a disconnect can find and remove the poll. The
   * key of a publish is the request object itself.
   */
  readonly #requests = new Map<Subscriber | Publish, QueuedRequest>()
  /** The number of queued publishes. */
  publishes = 0
  /** The total size of the messages in the queued publishes. */
  bytes = 0

  constructor(
    readonly timeoutMs: number,
    private readonly total = { bytes: 0 },
  ) {}

  get size(): number {
    return this.#requests.size
  }

  /** When the oldest queued request reaches its time limit. */
  get nextMs(): number {
    if (this.size === 0) return Number.POSITIVE_INFINITY
    const [oldest] = this.#requests.values()
    return oldest ? oldest.sinceMs + this.timeoutMs : Number.POSITIVE_INFINITY
  }

  /**
   * Returns the total size of one user's queued publishes, in bytes. This method scans the whole queue, so use it only
   * on a short queue.
   */
  bytesOf(user: string | undefined): number {
    let sum = 0
    for (const { request, bytes } of this.#requests.values()) {
      if (request.type === 'publish' && userOf(request) === user) sum += bytes
    }
    return sum
  }

  enqueueSubscribe(request: Subscribe, sinceMs: number): void {
    this.#requests.set(request.subscriber, { request, sinceMs, bytes: 0 })
  }

  /** Queues a publish. Payloads that point into a reusable buffer are copied, so that they outlast the current step. */
  enqueuePublish(publish: Publish, sinceMs: number): void {
    const messages = publish.messages.map((block) => (hasOwnBuffer(block) ? block : detachBlock(block)))
    const request = { ...publish, messages }
    const bytes = sizeOfAll(request.messages)
    this.#requests.set(request, { request, sinceMs, bytes })
    this.publishes++
    this.bytes += bytes
    this.total.bytes += bytes
  }

  /** Removes a queued publish, or the queued poll of a subscriber. */
  remove(key: Subscriber | Publish): void {
    const queued = this.#requests.get(key)
    if (!queued) return
    this.#requests.delete(key)
    this.bytes -= queued.bytes
    this.total.bytes -= queued.bytes
    if (queued.request.type === 'publish') this.publishes--
  }

  dequeue(isDue: (request: Subscribe | Publish) => boolean): readonly QueuedRequest[] {
    const due = [...this.#requests].filter(([, { request }]) => isDue(request))
    for (const [key] of due) this.remove(key)
    return due.map(([, queued]) => queued)
  }

  dequeueOldest(): QueuedRequest {
    const [key, queued] = this.#requests.entries().next().value ?? missing()
    this.remove(key)
    return queued
  }

  drain(): readonly QueuedRequest[] {
    return this.dequeueExpired(Number.POSITIVE_INFINITY)
  }

  /** Removes and returns the requests that have reached their time limit, oldest first. */
  dequeueExpired(nowMs: number): readonly QueuedRequest[] {
    const expired: QueuedRequest[] = []
    for (const [key, queued] of this.#requests) {
      if (queued.sinceMs + this.timeoutMs > nowMs) break
      this.remove(key)
      expired.push(queued)
    }
    return expired
  }
}

keepShapes(new PendingPublish({ publisher: {}, minReplicas: 0, messages: [] }, Number.EPSILON, []))
