// A long poll: one request that waits until one of its subscriptions has a result. Its other subscriptions are then read
// without waiting, which gives each a fresh cursor. A front end provides only the format of the response.
//
// The subscriptions go to the core in slices, between which other clients are served. If the core defers a
// subscription, it is sent again in the same way, and the client does not notice.
import { performance } from 'node:perf_hooks'
import type { ResultHandler } from '../core/bus.js'
import { parseCursor } from '../core/log/cursor.js'
import { coreDefaults } from '../core/options.js'
import type { Answer, Effect, From, Poll } from '../core/protocol.js'
import type { Authorized } from './bus-request.js'
import { type ErrorResponse, errorResponseOf } from './errors.js'
import type { HttpRequest } from './request.js'
import type { PollFormat } from './response.js'

/** What all subscriptions of a poll have in common. */
export type PollTerms = Pick<Poll, 'limit' | 'waitMs' | 'lenientMs' | 'bytes'>

/** What a client asks for in one subscription. */
interface Asked {
  readonly from: From
}

/** One subscription of a poll, as a subscriber of the core. */
class Part<Wanted extends Asked> implements ResultHandler {
  #subscription: object | undefined
  /** True if the core has let it wait since it was last sent, and has not deferred it. */
  hasWaited = false
  isSettled = false
  from: From
  /** Undefined until its rights are checked. */
  authorized: Authorized | undefined
  readonly payer: string | undefined

  constructor(
    private readonly poll: LongPoll<Wanted>,
    readonly wanted: Wanted,
    readonly headBytes: number,
  ) {
    this.from = wanted.from
    this.payer = poll.request.payer
  }

  get subscription(): object | undefined {
    return this.#subscription
  }

  set subscription(subscription: object | undefined) {
    this.#subscription = subscription
    this.hasWaited ||= subscription !== undefined
  }

  /** False if it has its result, or will get it in a moment: the answers of a large fan-out are handed over in slices. */
  get isOpen(): boolean {
    return !this.isSettled && !(this.hasWaited && this.#subscription === undefined)
  }

  settle(effect: Effect): void {
    if (!this.isSettled) this.poll.settle(this, effect)
  }
}

/** Shared by all polls that have nothing to send. It stays empty. */
const noParts: never[] = []

const backlogged = errorResponseOf('overloaded', 'too many responses are unread', { limit: 'outbound_total_bytes' })

export abstract class LongPoll<Wanted extends Asked> {
  readonly #parts: readonly Part<Wanted>[]
  /** The parts that must go to the core, the next one last. */
  #due: Part<Wanted>[]
  #unsettled: number
  /** The deadline of the poll, in the time of `performance.now()`. `stopWaiting` sets it to 0. */
  #untilMs: number
  #isScheduled = false

  constructor(
    readonly request: HttpRequest,
    all: readonly Wanted[],
    protected readonly terms: PollTerms,
  ) {
    this.#parts = all.map((wanted, i) => new Part(this, wanted, i === 0 ? request.headBytes : 0))
    this.#due = this.#parts.toReversed()
    this.#unsettled = all.length
    this.#untilMs = Math.ceil(performance.now() + terms.waitMs)
  }

  /** Returns what the client gets for a subscription. Throws BusError to refuse only that one. */
  protected abstract authorize(wanted: Wanted): Authorized
  /** Takes the result of a subscription. Returns true if the response has no room for further ones. */
  protected abstract take(wanted: Wanted, result: Answer | ErrorResponse): boolean
  /** Sends the response, if `take` has not. */
  protected respond(): void {}

  begin(): void {
    const { request } = this
    const { connections, workQueue } = request.context
    request.stream = this
    request.session.hasPolled = true
    if (workQueue.isBusy && connections.isBacklogged(request.client)) request.refuse(backlogged)
    else this.#send(this.terms.waitMs)
    // If the client has already closed its side of the connection, this ends the poll.
    request.connection.proceed()
  }

  /** True for the poll of a Tryton client without a valid id. An empty response gives it no cursor to continue from. */
  get hasNoPosition(): boolean {
    const from = this.#parts[0]?.wanted.from
    const hasCursor = typeof from === 'object' && 'cursor' in from
    return this.terms.lenientMs !== undefined && !(hasCursor && parseCursor(from.cursor, coreDefaults.cursorOriginsMax))
  }

  /** Hands one slice of the due subscriptions to the core. */
  #send(waitMs: number): void {
    const sliceEndMs = this.#due.length > 1 ? performance.now() + this.request.context.options.turnMs : 0
    for (let part = this.#due.pop(); part; part = this.#due.pop()) {
      if (part.isOpen) this.#poll(part, this.#untilMs === 0 ? 0 : waitMs)
      if (this.#due.length > 0 && performance.now() > sliceEndMs) break
    }
    if (this.#due.length > 0) this.#schedule()
    // Thousands of polls wait for long, and the garbage collector copies every object that they keep.
    else this.#due = noParts
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.request.context.workQueue.later(() => {
      this.#isScheduled = false
      this.#send(Math.max(0, Math.round(this.#untilMs - performance.now())))
    }, this.request.client)
  }

  /** The fields are listed one by one, because an object spread would take a large part of the time of a poll. */
  #poll(part: Part<Wanted>, waitMs: number): void {
    const { request, terms } = this
    try {
      part.authorized ??= this.authorize(part.wanted)
    } catch (error) {
      this.#finish(part, request.refusalOf(error))
      return
    }
    part.hasWaited = false
    request.context.bus.step({
      type: 'poll',
      subscriber: part,
      database: request.database,
      channels: part.authorized.channels,
      memberships: part.authorized.memberships,
      from: part.from,
      limit: terms.limit,
      waitMs,
      lenientMs: terms.lenientMs,
      bytes: terms.bytes,
    })
  }

  settle(part: Part<Wanted>, effect: Effect): void {
    if (effect.type === 'answer') this.#finish(part, effect.answer)
    else if (effect.type === 'refuse') this.#finish(part, errorResponseOf(effect.code, effect.reason, effect))
    else if (effect.type === 'deferred') {
      if (effect.cursor !== undefined) part.from = { cursor: effect.cursor }
      part.hasWaited = false
      if (this.#due === noParts) this.#due = []
      this.#due.push(part)
      this.#schedule()
    }
  }

  #finish(part: Part<Wanted>, result: Answer | ErrorResponse): void {
    part.isSettled = true
    this.#unsettled--
    const isFull = this.take(part.wanted, result)
    if (!isFull && this.#unsettled > 0) this.stopWaiting()
    else {
      this.close()
      this.respond()
    }
  }

  /** Answers now, as the timeout would. */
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

/** A poll for one subscription, whose rights are checked already. Polls that get the same answer share its bytes. */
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

  protected take(_: Asked, result: Answer | ErrorResponse): boolean {
    if ('status' in result) this.request.refuse(result)
    else this.request.deliver(result, this.format)
    return true
  }
}
