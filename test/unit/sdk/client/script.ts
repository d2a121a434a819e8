// The core of the client in virtual time, for tests that play its nodes by hand. Unlike in `world.ts`, nothing answers
// by itself and nothing is random: the client begins at server `a`, and each random delay is half of its range.
import { Backlog } from '../../../../src/sdk/client/core/backlog.js'
import type { CarillonError } from '../../../../src/sdk/client/core/errors.js'
import type { BusEvent } from '../../../../src/sdk/client/core/event.js'
import type { Failure, HttpReply } from '../../../../src/sdk/client/core/failure.js'
import { type ClientInput, ClientMachine } from '../../../../src/sdk/client/core/machine.js'
import type { MultiplexedSubscriber, SubscriptionStatus } from '../../../../src/sdk/client/core/multiplexer-entry.js'
import { type ConnectOptions, withDefaults } from '../../../../src/sdk/client/core/options.js'
import type { PublishCall, PublishOptions } from '../../../../src/sdk/client/core/outbox.js'
import type { ConnectEffect, FetchEffect } from '../../../../src/sdk/client/io.js'

export const [a, b, c] = ['http://a', 'http://b', 'http://c'] as const

/** The delay after a first failure. */
export const pauseMs = 125

export const notSent: Failure = { reason: 'connection refused' }
export const reset: Failure = { reason: 'the connection was reset', inDoubt: true }

export const errorFrame = (code: string, more: object = {}): object => ({
  type: 'error',
  error: { code, message: code },
  ...more,
})

export const messageFrame = (subscription: number, id: string, text = ''): object => ({
  type: 'message',
  subscription,
  channel: 'news',
  message: { message_id: id, text },
})

interface ClientFrame {
  readonly type?: string
  readonly subscription: number
  readonly channels: readonly string[]
  readonly from: string
  readonly tokens?: readonly string[]
  readonly id?: number
  readonly sequence?: number
}

/** A request or socket that the client has opened. */
export class Call {
  readonly server: string
  /** The last part of the path, such as `socket` or `publish`. */
  readonly route: string
  readonly token: string | undefined
  /** The frames that the client has sent on this socket. */
  readonly sent: ClientFrame[] = []
  isOpen = true

  constructor(
    private readonly script: Script,
    readonly effect: FetchEffect | ConnectEffect,
  ) {
    const { host, pathname } = new URL(effect.url)
    this.server = `http://${host}`
    this.route = pathname.replace(/.*\//, '')
    this.token = effect.type === 'connect' ? effect.token : effect.headers['authorization']?.replace('Bearer ', '')
  }

  get body(): ReturnType<typeof JSON.parse> {
    return JSON.parse((this.effect.type === 'fetch' && this.effect.body) || '{}')
  }

  get subscriptions(): readonly ClientFrame[] {
    return this.body.subscriptions ?? this.sent.filter(({ type }) => type === 'subscribe')
  }

  get channels(): readonly string[] {
    const channels = this.body.messages?.map(({ channel }: { channel: string }) => channel)
    return channels ?? this.subscriptions.flatMap(({ channels }) => channels)
  }

  open(): this {
    return this.#tell({ type: 'opened', io: this.effect.io })
  }

  progress(): this {
    return this.#tell({ type: 'progress', io: this.effect.io })
  }

  fail(failure = reset): this {
    return this.#tell({ type: 'failed', io: this.effect.io, failure })
  }

  reply(reply: HttpReply): this {
    return this.#tell({ type: 'response', io: this.effect.io, reply })
  }

  answer(body: object): this {
    return this.reply({ status: 200, text: JSON.stringify(body) })
  }

  /** Sends frames on a stream, or answers a poll with them. */
  send(...frames: readonly object[]): this {
    if (this.route === 'poll') return this.answer({ frames })
    return this.#tell({ type: 'frames', io: this.effect.io, texts: frames.map((frame) => JSON.stringify(frame)) })
  }

  /** Accepts all subscriptions, at the cursor `c0`. */
  accept(): this {
    if (this.route === 'socket') this.open()
    const type = this.route === 'poll' ? 'heartbeat' : 'subscribed'
    return this.send(...this.subscriptions.map(({ subscription }) => ({ type, subscription, cursor: 'c0' })))
  }

  /** Confirms a publish. Each message gets its channel as its id. */
  confirm(): this {
    return this.answer({ message_ids: this.channels, replicas: 1 })
  }

  #tell(input: ClientInput): this {
    this.script.step(input)
    return this
  }
}

/** What the application has learned about a publish or a revocation. */
class Result {
  value: unknown
  error: CarillonError | undefined
  readonly resolve = (value: unknown): void => void Object.assign(this, { value })
  readonly reject = (error: unknown): void => void Object.assign(this, { error })
}

export class Script {
  readonly machine: ClientMachine
  readonly calls: Call[] = []
  /** The argument `isRefused` of each call of the token function. */
  readonly tokenCalls: boolean[] = []
  /** The argument `channels` of the latest call of the token function. */
  wanted: readonly string[] = []
  readonly reports: CarillonError[] = []
  readonly troubles: string[] = []
  #ms = 0
  /** How far the wall clock is ahead of the monotonic clock. */
  skewMs = 0
  #isInTurn = false

  constructor(options: Partial<ConnectOptions> = {}, mayPublishFrames?: () => boolean) {
    let producers = 0
    this.machine = new ClientMachine(
      { ...withDefaults({ servers: [a, b], discover: false, ...options }), firstServer: a, mayPublishFrames },
      () => 0.5,
      () => `producer${producers++}`,
      (reason) => this.troubles.push(reason),
      (error) => this.reports.push(error),
    )
  }

  get last(): Call {
    return this.calls.at(-1) as Call
  }

  get openCalls(): readonly Call[] {
    return this.calls.filter(({ isOpen }) => isOpen)
  }

  callsTo(route: string): readonly Call[] {
    return this.calls.filter((call) => call.route === route)
  }

  lastTo(route: string): Call {
    return this.callsTo(route).at(-1) as Call
  }

  #findCall(io: number): Call {
    return this.calls.findLast(({ effect }) => effect.io === io) as Call
  }

  step(input: ClientInput): void {
    for (const effect of this.machine.step(input, { ms: this.#ms, wall: this.#ms + this.skewMs })) {
      if (effect.type === 'notify') effect.notify()
      else if (effect.type === 'report') this.reports.push(effect.error)
      else if (effect.type === 'getToken') {
        this.tokenCalls.push(effect.isRefused)
        this.wanted = effect.channels
      } else if (effect.type === 'abort') this.#findCall(effect.io).isOpen = false
      else if (effect.type === 'send') this.#findCall(effect.io).sent.push(JSON.parse(effect.text))
      else this.calls.push(new Call(this, effect))
    }
    if (!this.#isInTurn && this.machine.wakeAt <= this.#ms) this.step({ type: 'tick' })
  }

  /** Makes the application's calls in one turn of the event loop. */
  together<Value>(act: () => Value): Value {
    this.#isInTurn = true
    const value = act()
    this.#isInTurn = false
    this.step({ type: 'tick' })
    return value
  }

  /** Lets time pass until the condition holds, but at most `maxMs`. Returns the time that has passed. */
  runUntil(isDone: () => unknown, maxMs = 10_000_000): number {
    const startMs = this.#ms
    while (!isDone() && this.#ms < startMs + maxMs) {
      this.#ms = Math.min(this.machine.wakeAt, startMs + maxMs)
      if (this.#ms === this.machine.wakeAt) this.step({ type: 'tick' })
    }
    return this.#ms - startMs
  }

  run(ms: number): void {
    this.runUntil(() => false, ms)
  }

  /** Lets time pass until a request is open, and returns the length of the pause. */
  awaitRetry(): number {
    return this.runUntil(() => this.last.isOpen)
  }

  /** Lets time pass until the client gives a request up, and returns how long that took. */
  awaitEnd(call = this.last): number {
    return this.runUntil(() => !call.isOpen)
  }

  giveToken(token: unknown, call = this.tokenCalls.length): void {
    this.step({ type: 'token', call, token })
  }

  failToken(call = this.tokenCalls.length): void {
    this.step({ type: 'tokenFailed', call, error: new Error('no issuer') })
  }

  subscribe(channel = 'news', more: Partial<MultiplexedSubscriber> = {}) {
    const statuses: SubscriptionStatus[] = []
    const { backlog = new Backlog('now', 1000) } = more
    const subscriber: MultiplexedSubscriber = {
      channels: [channel],
      backlog,
      withText: false,
      connectTimeoutMs: undefined,
      onReceived: () => {},
      onStatus: (status) => statuses.push(status),
      ...more,
    }
    /** Processes all events that have arrived, and returns them. */
    const take = (): BusEvent[] => {
      const events: BusEvent[] = []
      for (; backlog.next; backlog.markProcessed()) events.push(backlog.next)
      this.step({ type: 'resume' })
      return events
    }
    this.step({ type: 'subscribe', subscriber })
    const close = (): void => this.step({ type: 'unsubscribe', subscriber })
    return { backlog, statuses, types: () => statuses.map(({ type }) => type), take, close }
  }

  publish(channel = 'news', options: PublishOptions = {}, more: Partial<PublishCall> = {}): Result & PublishCall {
    const publish = Object.assign(new Result(), { channel, payload: '{}', options }, more)
    this.step({ type: 'publish', publish })
    return publish
  }

  revoke(timeoutMs = 30_000, user = 'ann', ban?: string): Result {
    const request = Object.assign(new Result(), {
      route: '/revoke',
      fields: { user, ban },
      expects: 'answered',
      waitMs: 8000,
      timeoutMs,
    })
    this.step({ type: 'call', request })
    return request
  }
}
