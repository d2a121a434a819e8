// A long poll: one request that waits until one of its subscriptions has a result.
//
// Each protocol extends `LongPoll`, and provides only the format of the response. Once one subscription has a result,
// the others are read without waiting, so that each gets a fresh cursor.
//
// Subscriptions are passed to the core a few at a time, and other clients are served in between. If the core cannot
// serve a subscription yet, the poll retries it later, unnoticed by the client.
import { performance } from 'node:perf_hooks'
import { parseCursor } from '../../core/log/cursor.js'
import type { TrackedName } from '../../core/occupancy/tracker.js'
import { coreDefaults } from '../../core/options.js'
import type { Delivery, Effect, From, Subscribe, Subscriber } from '../../core/step.js'
import type { Authorized } from './base-request.js'
import { createErrorResponse, type ErrorResponse } from './errors.js'
import type { ResultHandler } from './node-handle.js'
import type { HttpRequest } from './request.js'
import type { PollFormat } from './response.js'
import { findValuesCursor } from './start-position.js'

/** The limits and the waiting time that apply to every subscription of a poll. */
export type PollTerms = Pick<Subscribe, 'limit' | 'waitMs' | 'lenientMs' | 'bytes' | 'showsProvenance'>

/**
 * The field that every subscription in a long-poll request must have: the position in the message history at which it
 * starts to read.
 */
interface PollSubscribeRequest {
  readonly from: From
}

/** One empty array for all polls that have no subscriptions left to send, which saves memory. It is never changed. */
const noParts: never[] = []

/** The deadline of a poll after `stopWaiting`. It lies in the past, so no waiting time is left. */
const stoppedWaiting = 0

const backlogged = createErrorResponse('overloaded', 'the client has too many unread responses', {
  limit: 'outbound_total_bytes',
})

/** The latest result of `withValuesCursor` for each delivery. Polls share an encoded response only if they share that. */
const extendedDeliveries = new WeakMap<Delivery, Delivery>()

/** Appends a poll's `valuesCursor` to the cursor of its response, so that its next poll gets only newer values. */
const withValuesCursor = (delivery: Delivery, subscriber: Subscriber): Delivery => {
  const valuesCursor = delivery.valuesCursor ?? subscriber.valuesCursor
  if (!valuesCursor) return delivery
  const cursor = delivery.cursor + valuesCursor
  const latest = extendedDeliveries.get(delivery)
  const extended = latest?.cursor === cursor ? latest : { ...delivery, cursor }
  extendedDeliveries.set(delivery, extended)
  return extended
}

export abstract class LongPoll<Request extends PollSubscribeRequest> {
  readonly #parts: readonly PollPart<Request>[]
  /** The subscriptions of this poll that have not yet been passed to the core, in reverse order. */
  #due: PollPart<Request>[]
  #unsettled: number
  /** The deadline of the poll, in the time of `performance.now()`, or `stoppedWaiting`. */
  #untilMs: number
  #isScheduled = false

  constructor(
    readonly request: HttpRequest,
    all: readonly Request[],
    protected readonly terms: PollTerms,
  ) {
    // The request's head is charged to the memory quota only once, with the first subscription.
    this.#parts = all.map(
      (subscribeRequest, i) => new PollPart(this, subscribeRequest, i === 0 ? request.headBytes : 0, terms),
    )
    this.#due = this.#parts.toReversed()
    this.#unsettled = all.length
    this.#untilMs = Math.ceil(performance.now() + terms.waitMs)
  }

  /**
   * Checks the client's permissions for one subscription, and returns its channels. Throwing NodeError refuses only
   * that subscription.
   */
  protected abstract authorize(subscribeRequest: Request): Authorized
  /** Adds the result of one subscription to the response. Returns true if the response has reached its size limit. */
  protected abstract addResult(subscribeRequest: Request, result: Delivery | ErrorResponse): boolean
  /**
   * Sends the poll's response, built from the results that `addResult` has collected from its subscriptions. A subclass
   * whose `addResult` sends the response itself need not override this.
   */
  protected respond(): void {}

  /**
   * Starts the poll by passing its subscriptions to the core. If the node is busy and the client has too many unread
   * responses, the poll is refused instead.
   */
  begin(): void {
    const { request } = this
    const { workQueue } = request.context
    request.waiter = this
    if (request.reader) request.reader.hasPolled = true
    if (workQueue.isBusy && request.connection.isBacklogged) request.refuse(backlogged)
    else this.#send(this.terms.waitMs)
    // Make the connection check whether the client has already closed its sending side. If so, the poll is ended,
    // because the client has probably gone.
    request.connection.proceed()
  }

  /**
   * True if this long poll comes from a client of Tryton (an ERP system) that has sent no valid message id to resume
   * from. Load balancing must not end such a poll early, because the empty response has no message id either, so the
   * client could miss messages.
   */
  get hasNoPosition(): boolean {
    const from = this.#parts[0]?.subscribeRequest.from
    const hasCursor = typeof from === 'object' && 'cursor' in from
    const isOfTryton = this.terms.lenientMs !== undefined
    if (!isOfTryton) return false
    return !hasCursor || !parseCursor(from.cursor, coreDefaults.maxCursorOrigins)
  }

  get subscriptions(): readonly Authorized[] {
    return this.#parts.flatMap(({ authorized }) => authorized ?? [])
  }

  /** Passes pending subscriptions to the core until the time slice is used up, and schedules the rest for later. */
  #send(waitMs: number): void {
    const sliceEndMs = this.#due.length > 1 ? performance.now() + this.request.context.options.turnMs : 0
    for (let part = this.#due.pop(); part; part = this.#due.pop()) {
      // After `stopWaiting`, each subscription is read once more without waiting.
      if (part.isOpen) this.#poll(part, this.#untilMs === stoppedWaiting ? 0 : waitMs)
      if (this.#due.length > 0 && performance.now() > sliceEndMs) break
    }

    if (this.#due.length > 0) this.#schedule()
    // Replace the now empty list of pending subscriptions with a shared empty array. Thousands of polls wait for a long
    // time, and the garbage collector would have to copy an array for each.
    else this.#due = noParts
  }

  /** Queues a call of `#send` with the poll's remaining waiting time, unless one is already queued. */
  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.request.context.workQueue.defer(() => {
      this.#isScheduled = false
      this.#send(Math.max(0, Math.round(this.#untilMs - performance.now())))
    }, this.request.principal)
  }

  /**
   * Passes one subscription of this poll to the core. Its fields are copied one by one, because an object spread would
   * be a large part of a poll's CPU cost.
   */
  #poll(part: PollPart<Request>, waitMs: number): void {
    const { request, terms } = this
    try {
      part.authorized ??= this.authorize(part.subscribeRequest)
      // Only the first subscription counts the user as online, so that each poll counts as one connection.
      const isFirst = part === this.#parts[0]
      if (terms.waitMs > 0) part.occupied ??= request.occupy(part.authorized.channels, isFirst)
    } catch (error) {
      this.#finish(part, request.toRefusal(error))
      return
    }

    // The subscription waits no longer than its own tokens are valid.
    const untilMs = part.authorized.grant?.untilMs
    const validMs = untilMs === undefined ? waitMs : Math.max(0, Math.floor(untilMs - performance.now()))
    part.hasWaited = false
    request.context.node.step({
      type: 'subscribe',
      subscriber: part,
      tenant: request.tenant,
      channels: part.authorized.channels,
      memberships: part.authorized.memberships,
      from: part.from,
      limit: terms.limit,
      waitMs: Math.min(waitMs, validMs),
      lenientMs: terms.lenientMs,
      bytes: terms.bytes,
      showsProvenance: terms.showsProvenance,
    })
  }

  /**
   * Handles the core's result for one subscription. Messages or a refusal finish the subscription. If the core has
   * deferred it, it is passed to the core again later.
   */
  settle(part: PollPart<Request>, effect: Effect): void {
    // One step of the engine may commit both a revocation and later messages, as when a node catches up.
    if (effect.type === 'page') this.#finish(part, this.#findRevoked(part) ?? withValuesCursor(effect.delivery, part))
    else if (effect.type === 'refuse') this.#finish(part, createErrorResponse(effect.code, effect.reason, effect))
    else if (effect.type === 'deferred') {
      if (effect.cursor !== undefined) part.from = { cursor: effect.cursor }
      part.hasWaited = false
      if (this.#due === noParts) this.#due = []
      this.#due.push(part)
      this.#schedule()
    }
  }

  /**
   * Adds the result of one subscription to the response. Sends the response if it is full or all subscriptions have a
   * result. Otherwise the remaining subscriptions stop waiting, so that the response follows soon.
   */
  #finish(part: PollPart<Request>, result: Delivery | ErrorResponse): void {
    part.isSettled = true
    this.#unsettled--
    if ('gap' in result) this.request.reportGap(result.gap, part.authorized?.channels ?? [])
    const willPollAgain = !('status' in result) || result.status === 503
    this.#releaseOccupancy(part, willPollAgain)

    const isFull = this.addResult(part.subscribeRequest, result)
    if (!isFull && this.#unsettled > 0) this.stopWaiting()
    else {
      for (const each of this.#parts) this.#releaseOccupancy(each, true)
      this.close()
      this.respond()
    }
  }

  /** Stops counting a subscription for occupancy. `willPollAgain` is true if its client will poll again. */
  #releaseOccupancy(part: PollPart<Request>, willPollAgain: boolean): void {
    if (part.occupied) this.request.context.node.occupancy?.leave(part.occupied, willPollAgain, part.principal)
    part.occupied = undefined
  }

  /** Ends the subscriptions that a revocation covers. */
  checkRevocations(): void {
    for (const part of this.#parts) {
      const refusal = part.isSettled ? undefined : this.#findRevoked(part)
      if (!refusal) continue
      this.#finish(part, refusal)
      this.request.context.node.step({ type: 'cancel', subscriber: part })
    }
  }

  #findRevoked({ authorized }: PollPart<Request>): ErrorResponse | undefined {
    return authorized && this.request.findRevoked(authorized, authorized.grant ?? this.request.identity)
  }

  /** Responds to the poll now, as if its timeout had expired. */
  stopWaiting(): void {
    if (this.#untilMs === stoppedWaiting) return
    this.#untilMs = stoppedWaiting
    this.#due = this.#parts.toReversed()
    this.#schedule()
  }

  /** Cancels the subscriptions that have no result yet, without sending a response. */
  close(): void {
    this.#due = noParts
    for (const part of this.#parts) {
      if (part.isSettled) continue
      part.isSettled = true
      this.#releaseOccupancy(part, false)
      if (part.authorized) this.request.context.node.step({ type: 'cancel', subscriber: part })
    }
  }
}

/**
 * A long poll with a single subscription, whose permissions are already checked. Polls that receive the same messages
 * and cursor share one encoded response.
 */
export class PollOfOne extends LongPoll<PollSubscribeRequest & { readonly authorized: Authorized }> {
  constructor(
    request: HttpRequest,
    authorized: Authorized,
    from: From,
    terms: PollTerms,
    private readonly format: PollFormat,
  ) {
    super(request, [{ authorized, from }], terms)
  }

  protected authorize({ authorized }: { readonly authorized: Authorized }): Authorized {
    return authorized
  }

  protected addResult(_: PollSubscribeRequest, result: Delivery | ErrorResponse): boolean {
    if ('status' in result) this.request.refuse(result)
    else this.request.deliver(result, this.format)
    return true
  }
}

/** One subscription within a long poll. The core treats each of them as a separate subscriber. */
class PollPart<Request extends PollSubscribeRequest> implements ResultHandler {
  #subscription: object | undefined
  /**
   * True while this subscription is registered in the core as waiting for messages. It is reset when the core asks for
   * the subscription to be retried later, and on each such retry.
   */
  hasWaited = false
  isSettled = false
  from: From
  needsBarrier: boolean
  valuesCursor: string | undefined
  seenArrivals: number | undefined
  /** The channels that the client may read in this subscription. Undefined until its permissions have been checked. */
  authorized: Authorized | undefined
  occupied: readonly TrackedName[] | undefined
  readonly principal: string | undefined

  constructor(
    private readonly poll: LongPoll<Request>,
    readonly subscribeRequest: Request,
    private readonly requestBytes: number,
    { waitMs, lenientMs }: PollTerms,
  ) {
    const { from } = subscribeRequest
    this.from = from
    // Tryton's clients get no ephemeral messages.
    this.valuesCursor = lenientMs === undefined ? findValuesCursor(from) : undefined
    // A poll that waits at a cursor gets each message as soon as it is committed, so it needs no read barrier.
    const hasCursor = typeof from === 'object' && 'cursor' in from
    const isTailing = lenientMs !== undefined || (waitMs > 0 && hasCursor)
    this.needsBarrier = from !== 'now' && !isTailing
    this.principal = poll.request.memoryPrincipal
  }

  /** What the memory quota charges for the request's head and for the subscription's tokens. */
  get headBytes(): number {
    return this.requestBytes + (this.authorized?.grant?.heapBytes ?? 0)
  }

  get subscription(): object | undefined {
    return this.#subscription
  }

  set subscription(subscription: object | undefined) {
    this.#subscription = subscription
    this.hasWaited ||= subscription !== undefined
  }

  /**
   * True while this subscription is still waiting for messages. It turns false as soon as a result exists, even if that
   * result is still queued for delivery, as happens when a message has many subscribers.
   */
  get isOpen(): boolean {
    const hasResult = this.hasWaited && this.#subscription === undefined
    return !this.isSettled && !hasResult
  }

  settle(effect: Effect): void {
    if (!this.isSettled) this.poll.settle(this, effect)
  }
}
