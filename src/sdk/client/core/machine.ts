// The client library's state machine. It does no I/O itself: it takes inputs, and returns effects for `Client` to
// perform.

import { ApiCall, type ApiRequest } from './api-call.js'
import { Discovery } from './discovery.js'
import { EphemeralSender, type OpenSocket, type ReportError } from './ephemeral.js'
import { ClosedError } from './errors.js'
import type { Frame } from './event.js'
import { Multiplexer, type PageState } from './multiplexer.js'
import type { MultiplexedSubscriber } from './multiplexer-entry.js'
import { type ClientEffect, type ClientTime, Network, type NetworkInput } from './network.js'
import type { ClientOptions } from './options.js'
import { Outbox, type PublishCall } from './outbox.js'
import { PublishSocket } from './publish-socket.js'
import { Tokens } from './tokens.js'

/**
 * The state machine's inputs that stand for calls by the application, such as a publish. They are acted on at the next
 * `tick` input, so that calls made together can share one request.
 */
type UserInput =
  | { readonly type: 'subscribe' | 'unsubscribe'; readonly subscriber: MultiplexedSubscriber }
  /**
   * Tells the state machine that a subscription's full backlog has free space again, so that the subscription can
   * resume.
   */
  | { readonly type: 'resume' }
  | { readonly type: 'check'; readonly renewsToken?: true }
  | { readonly type: 'page'; readonly state: PageState }
  | { readonly type: 'publish'; readonly publish: PublishCall }
  | { readonly type: 'cancel'; readonly publish: PublishCall; readonly reason: unknown }
  | { readonly type: 'call'; readonly request: ApiRequest }
  /**
   * The input that closes the client's state machine, which rejects all unfinished publishes. `Client` has already
   * closed its subscriptions by then.
   */
  | { readonly type: 'close' }

export type ClientInput =
  | UserInput
  | NetworkInput
  | { readonly type: 'token'; readonly call: number; readonly token: unknown }
  | { readonly type: 'tokenFailed'; readonly call: number; readonly error: unknown }
  | { readonly type: 'tick' }

/**
 * The client as a pure state machine, without clock, timer, socket or promise: `step(input, now)` returns the I/O to
 * perform. An input only updates the state. Each component (subscriptions, publishing, discovery) then compares its
 * state with the desired state, and acts on the difference.
 */
export class ClientMachine {
  readonly #network: Network
  readonly #tokens: Tokens
  readonly #multiplexer: Multiplexer
  readonly #publishSocket: PublishSocket
  readonly #outbox: Outbox
  /**
   * A separate publish queue for presence requests (state updates and leaves). Nodes do not accept presence requests in
   * a batch with ordinary messages, and presence requests must not wait behind ordinary messages.
   */
  readonly #presenceOutbox: Outbox
  readonly #ephemeral: EphemeralSender
  /** Carries the ephemeral messages of a client without subscriptions. */
  readonly #ephemeralSocket: PublishSocket
  readonly #discovery: Discovery
  #calls: ApiCall[] = []

  /**
   * Creates the state machine. `random` returns a number in [0, 1), and `createId` a globally unique string. Throws
   * TypeError for invalid servers or an invalid token.
   */
  constructor(
    options: ClientOptions,
    random: () => number,
    private readonly createId: () => string,
    onPublishRetry: (reason: string) => void = () => {},
    report: ReportError = () => {},
  ) {
    const network = new Network(options, random)
    this.#network = network
    this.#tokens = new Tokens(network)
    const onRefused = (frame: Frame, socket: OpenSocket): void => this.#ephemeral.onErrorFrame(frame, socket)
    this.#multiplexer = new Multiplexer(network, this.#tokens, onRefused)
    this.#ephemeralSocket = new PublishSocket(network, () => undefined, onRefused)
    // A subscriber waits for its own WebSocket. Otherwise each client would open a second one in a reconnect storm.
    const select: PublishSocket['select'] = (attempt, size) =>
      this.#multiplexer.isEmpty ? this.#ephemeralSocket.select(attempt, size) : undefined
    this.#ephemeral = new EphemeralSender(
      network,
      this.#tokens,
      new Outbox(network, this.#tokens, createId, () => {}, 0, { select }),
      createId,
      report,
    )
    this.#tokens.listSubscribed = () => this.#multiplexer.names
    // During a replay, the response to a publish would wait behind megabytes of messages.
    const findShared = () => (this.#multiplexer.isReplaying ? undefined : this.#multiplexer.socket)
    this.#publishSocket = new PublishSocket(network, findShared)
    this.#outbox = new Outbox(network, this.#tokens, createId, onPublishRetry, options.lingerMs, this.#publishSocket)
    this.#presenceOutbox = new Outbox(network, this.#tokens, createId, () => {})
    this.#discovery = new Discovery(network, this.#tokens, this.#multiplexer)
  }

  /** When the next `tick` is due. Infinity if the client has nothing to do. */
  get wakeAt(): number {
    return this.#network.wakeAt
  }

  /** True if there are no subscriptions and no pending calls, so that nothing must keep the process alive. */
  get isIdle(): boolean {
    return (
      this.#multiplexer.isEmpty &&
      this.#outbox.isEmpty &&
      this.#presenceOutbox.isEmpty &&
      this.#ephemeral.outbox.isEmpty &&
      this.#calls.length === 0
    )
  }

  /** URLs of the nodes that the client may use. */
  get servers(): readonly string[] {
    return this.#network.pool.urls
  }

  /** Applies one input at the time `now`, and returns the effects that `Client` must perform. */
  step(input: ClientInput, now: ClientTime): readonly ClientEffect[] {
    const network = this.#network
    network.now.ms = now.ms
    network.now.wall = now.wall

    if ('io' in input) {
      // Most network inputs are ordinary messages, after which there is nothing to evaluate.
      const wasRoutine = network.receive(input)
      if (!wasRoutine) this.#evaluate()
    } else if (input.type === 'token') {
      this.#tokens.onResult(input.call, input.token)
      this.#evaluate()
    } else if (input.type === 'tokenFailed') {
      this.#tokens.onFailure(input.call, input.error)
      this.#evaluate()
    } else if (input.type === 'tick') {
      this.#evaluate()
    } else {
      this.#handleUserInput(input)
    }
    return network.effects.splice(0)
  }

  /** Records a call of the application, and requests an immediate `tick`, in which the call is acted on. */
  #handleUserInput(input: UserInput): void {
    const network = this.#network
    switch (input.type) {
      case 'publish': {
        const outbox = input.publish.presence ? this.#presenceOutbox : this.#outbox
        if (input.publish.options.ephemeral) {
          // A message that is already on the WebSocket leaves nothing to do in a tick.
          const isSent = this.#ephemeral.add(input.publish, this.#selectEphemeralSocket())
          if (isSent) return
        } else outbox.add(input.publish)
        break
      }
      case 'cancel':
        this.#outbox.cancel(input.reason, input.publish)
        this.#ephemeral.cancel(input.reason, input.publish)
        break
      case 'subscribe':
        this.#multiplexer.add(input.subscriber)
        break
      case 'unsubscribe':
        this.#multiplexer.remove(input.subscriber)
        break
      case 'resume':
        this.#multiplexer.scheduleReview()
        break
      case 'check':
        this.#multiplexer.check()
        this.#abortPublishSockets()
        this.#tokens.retryMs = 0
        if (input.renewsToken) this.#tokens.requestNewer()
        break
      case 'page':
        this.#multiplexer.setPage(input.state)
        if (input.state !== 'active') this.#abortPublishSockets()
        break
      case 'call':
        this.#calls.push(new ApiCall(network, this.#tokens, input.request, this.createId()))
        break
      default:
        this.#close()
    }
    network.wakeAt = network.now.ms
  }

  /** Returns the WebSocket on which an ephemeral message can go immediately, if there is one. */
  #selectEphemeralSocket(): OpenSocket | undefined {
    const mayUseOwn = this.#ephemeral.outbox.isEmpty && !this.#tokens.isSuspended
    return this.#multiplexer.socket ?? (mayUseOwn ? this.#ephemeralSocket.selectUnconfirmed() : undefined)
  }

  #abortPublishSockets(): void {
    this.#publishSocket.abort()
    this.#ephemeralSocket.abort()
  }

  #close(): void {
    for (const call of this.#calls) call.cancel()
    this.#outbox.cancel(new ClosedError())
    this.#presenceOutbox.cancel(new ClosedError())
    this.#ephemeral.outbox.cancel(new ClosedError())
    this.#publishSocket.close()
    this.#ephemeralSocket.close()
    this.#discovery.close()
  }

  /** Lets each component act on its state. The components register their next deadlines in `network.wakeAt`. */
  #evaluate(): void {
    const network = this.#network
    network.wakeAt = Number.POSITIVE_INFINITY
    network.expire()

    this.#multiplexer.evaluate()
    this.#outbox.evaluate()
    this.#presenceOutbox.evaluate()
    this.#ephemeral.outbox.evaluate()
    if (this.#calls.length > 0) this.#evaluateCalls()
    this.#discovery.evaluate(!this.#outbox.isEmpty)

    // Cancel the state machine's wake-up timer if there are no subscriptions and no pending publishes. A subscription
    // that has just ended may have left a deadline behind.
    if (this.isIdle) network.wakeAt = Number.POSITIVE_INFINITY
    this.#publishSocket.evaluate()
    this.#ephemeralSocket.evaluate()
    network.scheduleTimeouts()
  }

  #evaluateCalls(): void {
    const earlierBans = new Map<string, unknown>()
    for (const call of this.#calls) call.evaluate(earlierBans)
    this.#calls = this.#calls.filter(({ isOver }) => !isOver)
  }
}
