// The public `Subscription` class, which `Client.subscribe` creates. A subscription queues the events that arrive from
// a node, and hands them to the application one at a time, through `for await` or a handler. It advances and saves its
// cursor only after an event has been processed.

import { getErrorMessage } from '../../shared/error-message.js'
import { Backlog } from './core/backlog.js'
import { CarillonError, ClosedError, type RefusedError } from './core/errors.js'
import type { BusEvent, Message } from './core/event.js'
import type { ClientInput } from './core/machine.js'
import type { MultiplexedSubscriber, SubscriptionStatus, SubscriptionTarget } from './core/multiplexer-entry.js'
import { createDeferred } from './deferred.js'

// The Hermes engine lacks this symbol, without which no loop can read a subscription. Expo defines it in the same way.
if (!Symbol.asyncIterator) Reflect.set(Symbol, 'asyncIterator', Symbol.for('Symbol.asyncIterator'))

/**
 * Persistent storage for a subscription's cursor, so that the subscription resumes where it stopped when the
 * application restarts.
 */
export interface Store {
  /** Returns the saved cursor, or `undefined` or `null` if no cursor has been saved yet. */
  load(): string | undefined | null | Promise<string | undefined | null>
  /** Saves the latest cursor. If `save` returns a promise, it is not called again until that promise has settled. */
  save(cursor: string): unknown
}

export interface SubscribeOptions {
  /**
   * Where the subscription starts. A cursor saved in `store` overrides this option.
   * - `now` (default): only new messages.
   * - `earliest`: at the oldest retained message.
   * - `last`: with the newest message of each channel, and each sender's newest ephemeral message.
   * - `last:50`: with the newest 50 messages of each channel.
   * - `last:90s`: with the messages of the last 90 seconds.
   * - A cursor or message id: after that position.
   */
  readonly from?: string | undefined
  /** Persists the cursor, so that the subscription resumes after the application restarts. */
  readonly store?: Store | undefined
  /** The subscription is closed when this signal aborts. */
  readonly signal?: AbortSignal | undefined
  /**
   * The number of unprocessed messages at which the subscription stops fetching messages until the application catches
   * up. The remaining messages are fetched later, and other subscriptions are not affected. Default: 1,000.
   */
  readonly backlog?: number | undefined
  /**
   * If true, each message event also has the property `text`: the message's JSON exactly as published. Use it to
   * preserve numbers beyond 2^53 and repeated keys.
   */
  readonly text?: boolean | undefined
  /** How long the first connection may take, in milliseconds, before the subscription fails. Default: no limit. */
  readonly connectTimeoutMs?: number | undefined
  /** Called when the subscription's status changes to `connected`, `waiting` (for a retry) or `ended`. */
  readonly onStatus?: ((status: SubscriptionStatus) => unknown) | undefined
  /**
   * Called once, when all replayed (historical) events have been processed, and before the first live event is
   * delivered.
   */
  readonly onCaughtUp?: (() => unknown) | undefined
  /**
   * Called with an ephemeral message when it expires, unless its sender has replaced it with a later one. The argument
   * is the same object that the handler has received.
   */
  readonly onExpired?: ((message: Message) => unknown) | undefined
  /**
   * Called if the user has lost access to some of the subscription's channels or patterns, which `error.channels` lists.
   * The subscription continues with the others. By default, the error goes to `onError`.
   */
  readonly onRemoved?: ((error: RefusedError) => unknown) | undefined
  /**
   * Receives the subscription's errors. Default: the client's `onError`, which always gets the token errors that are
   * retried. A `for await` loop throws the error that ends it.
   *
   * | `code` | Cause | The subscription |
   * | --- | --- | --- |
   * | `handler_failed` | The handler or a callback threw | Continues with the next event |
   * | `transport_failed` | Connections open, but messages do not get through | Falls back to another transport |
   * | `token_failed` | The token function threw or timed out | Retries with back-off |
   * | `other_user` | The token function returned a token of another user | Waits for the client's own user |
   * | `unauthorized` | The token was refused | Retries, but ends if the token is fixed or the user is banned |
   * | `store_failed` | `load` or `save` threw | Ends after `load`, and continues after `save` |
   * | `forbidden` | The user may not subscribe | Ends |
   * | `bad_channel`, `bad_cursor`, `bad_request`, `too_large` | The subscription is invalid | Ends |
   * | `not_found` | A URL in `servers` has the wrong path | Ends, as do all others |
   */
  readonly onError?: ((error: CarillonError) => unknown) | undefined
}

/**
 * Handles the events of a subscription, one at a time. If the handler returns a promise, the next event is delivered
 * only after that promise has settled.
 */
export type Handler<Events = BusEvent> = (event: Events) => unknown

/** The parts of `Client` that a subscription uses. */
export interface Owner {
  step(input: ClientInput): void
  /**
   * Passes an error to the given `onError`, or else to the client's `onError`. If neither exists, the error is logged
   * to the console, unless `isHandled` is true.
   */
  report(error: CarillonError, onError: SubscribeOptions['onError'], isHandled?: boolean): void
  /** Calls and awaits a listener of the application, and reports its failure. Never rejects. */
  call(name: string, listener: () => unknown, onError: SubscribeOptions['onError']): Promise<void>
  /** Returns the function through which a new subscription contributes to the client's connection status. */
  trackStatus(): (status: SubscriptionStatus) => void
  /** How many milliseconds `close` waits for the application to finish processing its current event. */
  readonly closeMs: number
}

/**
 * A subscription to one or more channels. It delivers messages in order, with a gap event wherever messages are
 * missing. Unless you passed a handler, read the events with a `for await` loop.
 *
 * The subscription survives node failures and token renewals. It ends only when it is closed, or on an error that
 * trying another node cannot fix.
 *
 * If a node hangs instead of closing the connection, the client leaves it within about 15 seconds, or after
 * `idleTimeoutMs` behind a single proxy.
 */
export class Subscription<Events = BusEvent> implements AsyncIterable<Events>, AsyncDisposable {
  readonly #owner: Owner
  readonly #options: SubscribeOptions
  readonly #trackStatus: (status: SubscriptionStatus) => void
  readonly #ready = createDeferred()
  readonly #done = createDeferred()
  #backlog: Backlog
  #subscriber: MultiplexedSubscriber | undefined
  /**
   * The subscription's lifecycle state. After it has `failed`, no new events arrive, but events that were already
   * received are still delivered to the application.
   */
  #state: 'open' | 'failed' | 'closed' = 'open'
  #error: CarillonError | undefined
  #isRead = false
  #hasHandler = false
  #isCaughtUp = false
  /** True during the synchronous part of the handler, so that `close` can detect that the handler called it. */
  #isInHandler = false
  /** True while the application is processing an event. */
  #isProcessing = false
  #onProcessed = (): void => {}
  #wake = (): void => {}
  #saved: string | undefined
  #saving: Promise<void> | undefined
  #closing: Promise<void> | undefined
  readonly #abort = (): void => {
    void this.close()
  }

  /** Use `Client.subscribe` to create a subscription. @internal */
  constructor(owner: Owner, interest: SubscriptionTarget, options: SubscribeOptions, handler?: Handler<Events>) {
    this.#owner = owner
    this.#options = options
    this.#trackStatus = owner.trackStatus()
    this.#backlog = this.#createBacklog(options.from ?? 'now')
    options.signal?.addEventListener('abort', this.#abort)
    if (options.signal?.aborted) this.#abort()
    else void this.#start(interest)
    if (!handler) return
    this.#hasHandler = true
    this.#isRead = true
    this.#wake = bindContext(() => this.#handle(handler))
  }

  /** Keeps Vue from wrapping the subscription in a proxy, through which private fields cannot be read. @internal */
  get [Symbol.toStringTag](): string {
    return 'CarillonSubscription'
  }

  /**
   * Resolves when the subscription is established or closed. An established subscription receives every message that is
   * published afterwards. Rejects if the subscription ends with an error before it is established.
   */
  get ready(): Promise<void> {
    return this.#ready.promise
  }

  /**
   * Resolves when the subscription is closed and its cursor is saved. Rejects if the subscription ends with an error.
   */
  get done(): Promise<void> {
    return this.#done.promise
  }

  /**
   * The position after the last processed event. To resume later, pass this cursor as the option `from`. Until `ready`
   * resolves, it is the position from which the subscription was asked to start.
   */
  get cursor(): string {
    return this.#backlog.cursor
  }

  /**
   * Stops delivering events. Resolves when the handler has finished its current event and the cursor is saved, so that
   * `cursor` marks exactly where processing ended.
   */
  close(): Promise<void> {
    const isOwnHandler = this.#isInHandler
    this.#closing ??= this.#close()
    return isOwnHandler ? Promise.resolve() : this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /**
   * Iterates over the events. An event counts as processed when the loop requests the next event. Exiting the loop
   * closes the subscription. The last event then does not count as processed, because the loop body may have thrown.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<Events, void, void> {
    if (this.#isRead) throw new ClosedError('this subscription is being read already')
    this.#isRead = true
    try {
      do {
        for (let event = this.#beginProcessing(); event; event = this.#beginProcessing()) {
          yield event
          this.#markProcessed()
        }
      } while (await this.#waitForMore())
      if (this.#error) throw this.#error
    } finally {
      this.#endProcessing()
      await this.close()
    }
  }

  /**
   * Returns the next event and marks it as being processed. Returns undefined if the backlog is empty or the
   * subscription is closed.
   */
  #beginProcessing(): Events | undefined {
    while (this.#backlog.isNextExpired && this.#state !== 'closed') {
      const expired = this.#backlog.next as Message
      this.#backlog.markProcessed()
      void this.#owner.call('onExpired', () => this.#options.onExpired?.(expired), this.#options.onError)
    }
    const hasJustCaughtUp = !this.#isCaughtUp && this.#backlog.isCaughtUp
    if (hasJustCaughtUp && this.#state !== 'closed') {
      this.#isCaughtUp = true
      void this.#owner.call('onCaughtUp', () => this.#options.onCaughtUp?.(), this.#options.onError)
    }
    const event = this.#state === 'closed' ? undefined : this.#backlog.next
    this.#isProcessing = event !== undefined
    return event as Events | undefined
  }

  /** Resolves with true when the backlog or the state has changed, and with false if no further event can arrive. */
  #waitForMore(): Promise<boolean> {
    return new Promise((resolve) => {
      if (this.#state === 'open') this.#wake = () => resolve(true)
      else resolve(false)
    })
  }

  #createBacklog(cursor: string): Backlog {
    return new Backlog(cursor, Math.max(1, this.#options.backlog ?? 1000))
  }

  /** Loads the saved cursor, if there is a store, and then hands the subscription to the client's state machine. */
  async #start(interest: SubscriptionTarget): Promise<void> {
    const { store, text = false, connectTimeoutMs, onExpired } = this.#options
    try {
      const stored = store && (await store.load())
      if (stored && typeof stored !== 'string') throw new TypeError('a cursor is a string')
      if (stored) this.#backlog = this.#createBacklog(stored)
    } catch (cause) {
      const error = new CarillonError('store_failed', `the cursor could not be loaded: ${getErrorMessage(cause)}`, {
        cause,
      })
      // Report the error asynchronously, because `subscribe` may not have returned the subscription to its caller yet.
      queueMicrotask(() => this.#onStatus({ type: 'ended', error }))
      return
    }
    this.#saved = this.cursor
    if (this.#state !== 'open') return

    const received = (): void => {
      this.#wake()
      this.#save()
    }
    const changed = (status: SubscriptionStatus): void => this.#onStatus(status)
    this.#subscriber = {
      ...interest,
      backlog: this.#backlog,
      withText: text,
      reportsExpiry: onExpired !== undefined,
      connectTimeoutMs,
      onReceived: received,
      onStatus: changed,
      onRemoved: (error) => this.#onRemoved(error),
    }
    this.#owner.step({ type: 'subscribe', subscriber: this.#subscriber })
  }

  /**
   * Passes the waiting events to the application's handler. It bypasses the async iterator, so that a synchronous
   * handler costs no promise.
   */
  #handle(handler: Handler<Events>): void {
    if (this.#isProcessing) return
    for (let event = this.#beginProcessing(); event; event = this.#beginProcessing()) {
      const pending = this.#call(handler, event)
      if (pending) {
        void pending.then(() => this.#markProcessed()).then(this.#wake)
        return
      }
      this.#markProcessed()
    }
    if (this.#state === 'failed') void this.close()
  }

  /**
   * Calls the handler and reports its errors. Returns a promise, which never rejects, if the handler is not done yet.
   */
  #call(handler: Handler<Events>, event: Events): Promise<unknown> | undefined {
    this.#isInHandler = true
    try {
      const result = handler(event) as Partial<PromiseLike<unknown>> | undefined
      if (!result?.then) return undefined
      return Promise.resolve(result).catch(this.#reportFailure)
    } catch (cause) {
      this.#reportFailure(cause)
      return undefined
    } finally {
      this.#isInHandler = false
    }
  }

  readonly #reportFailure = (cause: unknown): void =>
    this.#report('handler_failed', 'the handler failed, and the subscription continues', cause)

  /** Moves the cursor past the current event, and resumes fetching if that makes room in a full backlog. */
  #markProcessed(): void {
    const wasFull = this.#backlog.isFull
    this.#backlog.markProcessed()
    const hasRoomAgain = wasFull && !this.#backlog.isFull
    if (hasRoomAgain && this.#state === 'open') this.#owner.step({ type: 'resume' })
    this.#save()
    this.#endProcessing()
  }

  #endProcessing(): void {
    this.#isProcessing = false
    this.#onProcessed()
  }

  /** Passes a new status to the application. If the status is a final error, the subscription fails. */
  #onStatus(status: SubscriptionStatus): void {
    if (this.#state !== 'open') return
    if (status.type === 'connected') this.#ready.settle()
    this.#notifyStatus(status)
    if (status.type !== 'ended' || !status.error) return

    const { onError } = this.#options
    this.#state = 'failed'
    this.#error = status.error
    this.#ready.settle(status.error)
    // Report the error that ended the subscription. If a `for await` loop is reading the subscription, the loop will
    // throw the error, so it need not also be logged to the console.
    const isReadByLoop = this.#isRead && !this.#hasHandler
    this.#owner.report(status.error, onError, isReadByLoop)
    this.#wake()
    if (!this.#isRead) void this.close()
  }

  #onRemoved(error: RefusedError): void {
    const { onRemoved, onError } = this.#options
    if (this.#state !== 'open') return
    if (onRemoved) void this.#owner.call('onRemoved', () => onRemoved(error), onError)
    else this.#owner.report(error, onError)
  }

  #notifyStatus(status: SubscriptionStatus): void {
    this.#trackStatus(status)
    void this.#owner.call('onStatus', () => this.#options.onStatus?.(status), this.#options.onError)
  }

  #report(code: string, what: string, cause: unknown): void {
    this.#owner.report(new CarillonError(code, `${what}: ${getErrorMessage(cause)}`, { cause }), this.#options.onError)
  }

  /** Calls the store's `save` repeatedly until the latest cursor is saved. Only one call runs at a time. */
  #save(): void {
    const { store } = this.#options
    if (!store || this.#saving) return
    // `#saved` is undefined until the stored cursor has been loaded. Saving earlier would overwrite that cursor.
    if (this.#saved === undefined || this.#saved === this.cursor) return

    const { cursor } = this
    this.#saving = Promise.resolve()
      .then(async () => {
        await store.save(cursor)
        this.#saved = cursor
      })
      .catch((cause) => this.#report('store_failed', 'the cursor could not be saved', cause))
      .then(() => {
        this.#saving = undefined
        if (cursor !== this.cursor) this.#save()
      })
  }

  async #close(): Promise<void> {
    const { signal, store } = this.#options
    this.#state = 'closed'
    signal?.removeEventListener('abort', this.#abort)
    if (this.#subscriber) this.#owner.step({ type: 'unsubscribe', subscriber: this.#subscriber })
    this.#wake()

    // Wait for the application to finish processing its current event, but with a timeout. The event's handler may
    // itself be awaiting `close`, which would otherwise be a deadlock.
    let timer: ReturnType<typeof setTimeout> | undefined
    await new Promise<void>((resolve) => {
      this.#onProcessed = resolve
      const mustWait = this.#isProcessing && (this.#hasHandler || store)
      if (mustWait) timer = setTimeout(resolve, this.#owner.closeMs)
      else resolve()
    })
    clearTimeout(timer)

    this.#save()
    while (this.#saving) await this.#saving
    if (!this.#error) this.#notifyStatus({ type: 'ended' })
    this.#ready.settle()
    this.#done.settle(this.#error)
  }
}

type NodeRuntime = {
  readonly versions?: { readonly node?: string }
  getBuiltinModule?(id: string): { readonly AsyncResource: { bind(work: () => void): () => void } } | undefined
}

/**
 * Binds `work` to the current stores of `AsyncLocalStorage`, where the runtime has them. Otherwise a handler would see
 * the stores of whichever caller opened the shared connection. `versions` is checked first, because the Edge Runtime of
 * Next.js has a `getBuiltinModule` that throws.
 */
const bindContext = (work: () => void): (() => void) => {
  const { process: runtime } = globalThis as { readonly process?: NodeRuntime }
  if (!runtime?.versions?.node) return work
  const asyncHooks = runtime.getBuiltinModule?.('node:async_hooks')
  return asyncHooks?.AsyncResource.bind(work) ?? work
}
