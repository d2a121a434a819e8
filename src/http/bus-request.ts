import type { IncomingHttpHeaders } from 'node:http'
import { publishedBody } from '../api/publish.js'
import type { Action, ApiRequest, PollCommand, PollFormat, PublishCommand, PublishFormat } from '../api/request.js'
import type { ResultHandler } from '../core/bus.js'
import { BusError } from '../core/errors.js'
import type { Answer, Effect } from '../core/protocol.js'
import { JsonReader } from '../json/reader.js'
import { type AuthRequest, anonymous, type Identity, type Kind } from './access/authenticator.js'
import { Body, mustWait } from './body.js'
import type { Connection } from './connection.js'
import type { ServerContext } from './context.js'
import { type ErrorResponse, errorResponseFor, errorResponseOf } from './errors.js'
import { senderOf } from './inbound.js'

/**
 * One request to the bus. All requests take the same way: `authenticate`, the action of their route (`api/publish.ts`,
 * `api/poll.ts`), `publish` or `poll`, and `settle` with the result of the core. Three subclasses receive the request
 * and send the response: one each for node:http, the fast path and WebSocket.
 * 1. It is answered at most once. Results that come later, or after the connection has closed, are dropped.
 * 2. `isPolling` is true while the core may hold it as a subscriber. Then `abandon` must tell the core.
 */
export abstract class BusRequest implements ApiRequest, ResultHandler {
  /** Belongs to the core. */
  subscription?: object | undefined
  identity: Identity = anonymous
  answered = false
  protected isPolling = false
  /** True while it waits for its turn. */
  isQueued = false
  /** The received part of its body, or a copy of the whole while the client is being authenticated. */
  protected body: Body | undefined
  #format: PublishFormat | PollFormat = 'one'

  constructor(
    readonly context: ServerContext,
    readonly connection: Connection,
    readonly headers: IncomingHttpHeaders,
    public database = '',
  ) {}

  get account(): Connection {
    return this.connection
  }

  /** Sends a successful response. */
  protected abstract succeed(body: string): void
  /** Sends the result of a poll, which `subscribers` clients get. */
  protected abstract deliver(answer: Answer, format: PollFormat, subscribers: number): void
  /** Sends an error response. */
  abstract refuse(response: ErrorResponse): void
  /** Stops reading requests while this one waits for its turn. */
  protected pauseReading(): void {}
  protected resumeReading(): void {}

  get waits(): boolean {
    return this.isPolling
  }

  /** True if the connection is closed after this response: the server stops, or other processes have fewer clients. */
  protected get isClosing(): boolean {
    return this.context.bus.draining || this.context.connections.isClosing || this.connection.isLeaving
  }

  get clientAddress(): string {
    return this.context.trustedProxies.clientOf({ headers: this.headers, address: this.connection.address })
  }

  /** Returns the identity of the client, or throws or rejects with a BusError. */
  protected authenticate(kind: Kind): Identity | Promise<Identity> {
    const { authenticator } = this.context
    return authenticator ? authenticator.admit(this.authRequest(kind)) : anonymous
  }

  protected authRequest(kind: Kind): AuthRequest {
    const { database, headers, clientAddress, connection } = this
    return { kind, database, headers, address: connection.address, clientAddress }
  }

  protected newBody(maxBytes: number): Body {
    return new Body(maxBytes, this.context.inbound, senderOf(this))
  }

  /** A request never passes an earlier one of its connection that waits for its turn. */
  protected mustWait(bodyBytes: number): boolean {
    return this.connection.deferred > 0 || mustWait(bodyBytes, this.context.workQueue)
  }

  /** Handles the request when the client is known and the whole body has arrived. */
  protected handle(action: Action): void {
    const { connection, context } = this
    if (!this.mustWait(this.body?.size ?? 0)) {
      this.#run(action)
      return
    }
    connection.deferred++
    this.isQueued = true
    this.pauseReading()
    context.workQueue.later(() => {
      connection.deferred--
      this.isQueued = false
      this.#run(action)
      this.resumeReading()
    })
  }

  #run(action: Action): void {
    if (!this.body || this.answered) return
    try {
      action(this, new JsonReader(this.body.take(), this.context.options))
      this.connection.finishIfDue()
    } catch (error) {
      this.fail(error)
    } finally {
      this.dropBody()
    }
  }

  protected dropBody(): void {
    this.body?.release()
    this.body = undefined
  }

  /** Throws BusError if the client may not publish to one of the channels, or publishes too fast. */
  publish({ messages, ack, minCopies, format }: PublishCommand): void {
    const { publishRate, bus, options } = this.context
    const { identity } = this
    if (identity.checkPublish) for (const { channel } of messages) identity.checkPublish(channel)
    if (options.publishRate > 0) publishRate.charge(messages.length, identity, this.clientAddress)
    this.#format = format
    bus.step({ type: 'publish', publisher: this, messages, ack, minCopies })
  }

  /** Polls wait for their turn while many large responses are written. */
  poll(command: PollCommand): void {
    const { responseQueue } = this.context
    if (!responseQueue.isBusy) {
      this.#startPoll(command)
      return
    }
    this.pauseReading()
    this.isQueued = true
    responseQueue.wait({
      start: () => {
        this.isQueued = false
        this.#startPoll(command)
        this.connection.finishIfDue()
        this.resumeReading()
      },
      fail: (error) => {
        this.fail(error)
        this.resumeReading()
      },
    })
  }

  /** The input is written out, because a spread costs more than the rest of a repeated poll. */
  #startPoll({ database, channels, from, limit, waitMs, lenientMs, format }: PollCommand): void {
    if (this.answered) return
    this.#format = format
    this.isPolling = true
    this.context.bus.step({ type: 'poll', subscriber: this, database, channels, from, limit, waitMs, lenientMs })
  }

  settle(effect: Effect): void {
    this.isPolling = false
    if (effect.type === 'answer') this.deliver(effect.answer, this.#format as PollFormat, effect.subscribers.length)
    else if (effect.type === 'refuse') this.refuse(errorResponseOf(effect.code, effect.reason, effect))
    else if (effect.type === 'published') {
      const { outcome } = effect
      if (outcome.ok) this.succeed(publishedBody(this.#format as PublishFormat, outcome))
      else this.refuse(errorResponseOf(outcome.code, outcome.reason, outcome))
    }
  }

  /** Answers with an error. Anything but a BusError is a bug, which is logged. */
  fail(error: unknown): void {
    this.isPolling = false
    if (!(error instanceof BusError)) this.context.counters.internalError(error)
    this.refuse(errorResponseFor(error))
  }

  /** The connection has closed, or will not carry the response. */
  abandon(): void {
    this.answered = true
    this.dropBody()
    if (!this.isPolling) return
    this.isPolling = false
    this.context.bus.step({ type: 'cancel', subscriber: this })
  }
}
