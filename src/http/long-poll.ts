// A long poll: one request that waits until one of its subscriptions has a result.
//
// Each protocol extends `LongPoll`, and provides only the format of the response. Once one subscription has a result,
// the others are read without waiting, so that each gets a fresh cursor. Subscriptions are passed to the core a few at
// a time, and other clients are served in between. If the core postpones a subscription, it is passed in again later,
// unnoticed by the client.
import { performance } from 'node:perf_hooks'
import { parseCursor } from '../core/log/cursor.js'
import { coreDefaults } from '../core/options.js'
import type { Delivery, Effect, From, Poll } from '../core/step.js'
import type { ResultHandler } from './bus.js'
import type { Authorized } from './bus-request.js'
import { createErrorResponse, type ErrorResponse } from './errors.js'
import type { HttpRequest } from './request.js'
import type { PollFormat } from './response.js'

/** The limits and the waiting time that apply to every subscription of a poll. */
export type PollTerms = Pick<Poll, 'limit' | 'waitMs' | 'lenientMs' | 'bytes'>

/** What every subscription of a poll must have: the position from which it reads. */
interface Asked {
  readonly from: From
}

/** One empty array for all polls that have no subscriptions left to send, which saves memory. It is never changed. */
const noParts: never[] = []

const backlogged = createErrorResponse('overloaded', 'the client has too many unread responses', {
  limit: 'outbound_total_bytes',
})

export abstract class LongPoll<Wanted extends Asked> {
  readonly #parts: readonly PollPart<Wanted>[]
  /** The subscriptions that still have to be sent to the core, with the next one at the end. */
  #due: PollPart<Wanted>[]
  #unsettled: number
  /** The deadline of the poll, in the time of `performance.now()`. `stopWaiting` sets it to 0. */
  #untilMs: number
  #isScheduled = false

  constructor(
    readonly request: HttpRequest,
    all: readonly Wanted[],
    protected readonly terms: PollTerms,
  ) {
    this.#parts = all.map((wanted, i) => new PollPart(this, wanted, i === 0 ? request.headBytes : 0))
    this.#due = this.#parts.toReversed()
    this.#unsettled = all.length
    this.#untilMs = Math.ceil(performance.now() + terms.waitMs)
  }

  /**
   * Checks the client's permissions for one subscription, and returns its channels. Throwing BusError refuses only that
   * subscription.
   */
  protected abstract authorize(wanted: Wanted): Authorized
  /** Adds the result of one subscription to the response. Returns true if the response has reached its size limit. */
  protected abstract take(wanted: Wanted, result: Delivery | ErrorResponse): boolean
  /** Sends the collected response. A subclass that responds in `take` need not override this. */
  protected respond(): void {}

  begin(): void {
    const { request } = this
    const { connections, workQueue } = request.context
    request.stream = this
    if (request.reader) request.reader.hasPolled = true
    if (workQueue.isBusy && connections.isBacklogged(request.principal)) request.refuse(backlogged)
    else this.#send(this.terms.waitMs)
    // Let the connection check its input. If the client has already closed its sending side, that check ends the poll.
    request.connection.proceed()
  }

  /**
   * True for the poll of a Tryton client that has no valid message id. Load balancing must not end such a poll early,
   * because the empty response would give the client no cursor to continue from.
   */
  get hasNoPosition(): boolean {
    const from = this.#parts[0]?.wanted.from
    const hasCursor = typeof from === 'object' && 'cursor' in from
    return this.terms.lenientMs !== undefined && !(hasCursor && parseCursor(from.cursor, coreDefaults.cursorOriginsMax))
  }

  get subscriptions(): readonly Authorized[] {
    return this.#parts.flatMap(({ authorized }) => authorized ?? [])
  }

  /** Passes pending subscriptions to the core until the time slice is used up, and schedules the rest for later. */
  #send(waitMs: number): void {
    const sliceEndMs = this.#due.length > 1 ? performance.now() + this.request.context.options.turnMs : 0
    for (let part = this.#due.pop(); part; part = this.#due.pop()) {
      if (part.isOpen) this.#poll(part, this.#untilMs === 0 ? 0 : waitMs)
      if (this.#due.length > 0 && performance.now() > sliceEndMs) break
    }
    if (this.#due.length > 0) this.#schedule()
    // Release the array, because thousands of polls wait for a long time, and the garbage collector copies every object
    // that they keep.
    else this.#due = noParts
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.request.context.workQueue.defer(() => {
      this.#isScheduled = false
      this.#send(Math.max(0, Math.round(this.#untilMs - performance.now())))
    }, this.request.principal)
  }

  /**
   * Passes one subscription to the core. The fields of the input are listed one by one, because an object spread would
   * be a large part of a poll's CPU cost.
   */
  #poll(part: PollPart<Wanted>, waitMs: number): void {
    const { request, terms } = this
    try {
      part.authorized ??= this.authorize(part.wanted)
    } catch (error) {
      this.#finish(part, request.toRefusal(error))
      return
    }
    part.hasWaited = false
    request.context.bus.step({
      type: 'poll',
      subscriber: part,
      tenant: request.tenant,
      channels: part.authorized.channels,
      memberships: part.authorized.memberships,
      from: part.from,
      limit: terms.limit,
      waitMs,
      lenientMs: terms.lenientMs,
      bytes: terms.bytes,
    })
  }

  settle(part: PollPart<Wanted>, effect: Effect): void {
    if (effect.type === 'answer') this.#finish(part, effect.delivery)
    else if (effect.type === 'refuse') this.#finish(part, createErrorResponse(effect.code, effect.reason, effect))
    else if (effect.type === 'deferred') {
      if (effect.cursor !== undefined) part.from = { cursor: effect.cursor }
      part.hasWaited = false
      if (this.#due === noParts) this.#due = []
      this.#due.push(part)
      this.#schedule()
    }
  }

  #finish(part: PollPart<Wanted>, result: Delivery | ErrorResponse): void {
    part.isSettled = true
    this.#unsettled--
    if ('gap' in result) this.request.reportGap(result.gap, part.authorized?.channels ?? [])
    const isFull = this.take(part.wanted, result)
    if (!isFull && this.#unsettled > 0) this.stopWaiting()
    else {
      this.close()
      this.respond()
    }
  }

  /** Responds to the poll now, as if its timeout had expired. */
  stopWaiting(): void {
    if (this.#untilMs === 0) return
    this.#untilMs = 0
    this.#due = this.#parts.toReversed()
    this.#schedule()
  }

  close(): void {
    this.#due = noParts
    for (const part of this.#parts) {
      if (part.isSettled) continue
      part.isSettled = true
      if (part.authorized) this.request.context.bus.step({ type: 'cancel', subscriber: part })
    }
  }
}

/**
 * A poll with a single subscription whose permissions are already checked. Polls that get the same delivery share the
 * bytes of their response.
 */
export class PollOfOne extends LongPoll<Asked & { readonly authorized: Authorized }> {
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

  protected take(_: Asked, result: Delivery | ErrorResponse): boolean {
    if ('status' in result) this.request.refuse(result)
    else this.request.deliver(result, this.format)
    return true
  }
}

/** One subscription of a poll. The core sees it as a subscriber of its own. */
class PollPart<Wanted extends Asked> implements ResultHandler {
  #subscription: object | undefined
  /**
   * True if the core has made this subscription wait for messages. It is reset when the core postpones the
   * subscription, and when the subscription is passed to the core again.
   */
  hasWaited = false
  isSettled = false
  from: From
  /** The channels that the client may read in this subscription. Undefined until its permissions have been checked. */
  authorized: Authorized | undefined
  readonly principal: string | undefined

  constructor(
    private readonly poll: LongPoll<Wanted>,
    readonly wanted: Wanted,
    readonly headBytes: number,
  ) {
    this.from = wanted.from
    this.principal = poll.request.memoryPrincipal
  }

  get subscription(): object | undefined {
    return this.#subscription
  }

  set subscription(subscription: object | undefined) {
    this.#subscription = subscription
    this.hasWaited ||= subscription !== undefined
  }

  /**
   * False if this subscription has its result, or if the core has produced the result but not delivered it yet. That
   * delay occurs when a message has many subscribers, because their results are delivered in batches.
   */
  get isOpen(): boolean {
    return !this.isSettled && !(this.hasWaited && this.#subscription === undefined)
  }

  settle(effect: Effect): void {
    if (!this.isSettled) this.poll.settle(this, effect)
  }
}
