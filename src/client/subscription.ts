import { Backlog } from './core/backlog.js'
import { CarillonError, ClosedError } from './core/errors.js'
import type { Event } from './core/event.js'
import { messageOf } from './core/failure.js'
import type { Interest, Status, Subscriber } from './core/feed.js'
import type { Input } from './core/machine.js'

/** Stores a cursor, so that a subscription continues where it stopped before a restart. */
export interface Store {
  /** Returns the stored cursor, or nothing. */
  load(): string | undefined | null | Promise<string | undefined | null>
  /** Called with the latest cursor. The next call waits until this one is done. */
  save(cursor: string): unknown
}

export interface SubscribeOptions {
  /**
   * `now` (default), `earliest` (the oldest kept message), `last` (the newest message of each channel), `last:50` (the
   * newest 50 of each), `last:90s` (those of the last 90 seconds) or a cursor. A cursor in `store` has priority.
   */
  readonly from?: string | undefined
  readonly store?: Store | undefined
  /** Closes the subscription when it aborts. */
  readonly signal?: AbortSignal | undefined
  /** Unread messages at which this subscription pauses. Nothing is lost, and the others go on. Default: 1,000. */
  readonly backlog?: number | undefined
  /** Adds `text` to each message: its JSON exactly as published, with numbers beyond 2^53 and repeated keys. */
  readonly text?: boolean | undefined
  /** Time limit in milliseconds for the first connection. Default: none. */
  readonly connectMs?: number | undefined
  /** Called when the subscription is connected, waits for a node, or has ended. */
  readonly onStatus?: ((status: Status) => unknown) | undefined
  /** Called once, after the last event from the past is processed and before the first new one is handed out. */
  readonly onCaughtUp?: (() => unknown) | undefined
  /** Gets the error that ends the subscription, and errors of its handler and its store, after which it goes on. */
  readonly onError?: ((error: CarillonError) => unknown) | undefined
}

/** Called for one event at a time. The next call waits for its promise. */
export type Handler<Events = Event> = (event: Events) => unknown

/** What a subscription needs of its client. */
export interface Owner {
  step(input: Input): void
  /** Passes the error to `onError`, or else to that of the client. `isHandled`: the console need not have it. */
  report(error: CarillonError, onError: SubscribeOptions['onError'], isHandled?: boolean): void
  /** How long `close` waits for the event that is being processed. */
  readonly closeMs: number
}

/** A promise with its two ends. A rejection that nobody awaits is fine, because `report` tells it. */
export const deferred = (): { readonly promise: Promise<void>; settle(error?: unknown): void } => {
  let settle = (_error?: unknown): void => {}
  const promise = new Promise<void>((resolve, reject) => {
    settle = (error) => (error ? reject(error) : resolve())
  })
  promise.catch(() => {})
  return { promise, settle }
}

/**
 * The messages and gaps of some channels, in order: `for await (const event of subscription)`. It continues through
 * failures of nodes and new tokens. It ends when it is closed, or with an error that every node would return.
 */
export class Subscription<Events = Event> implements AsyncIterable<Events>, AsyncDisposable {
  readonly #owner: Owner
  readonly #options: SubscribeOptions
  readonly #ready = deferred()
  readonly #done = deferred()
  #backlog: Backlog
  #subscriber: Subscriber | undefined
  /** `failed`: no more events come, and those in the backlog are still handed out. */
  #state: 'open' | 'failed' | 'closed' = 'open'
  #error: CarillonError | undefined
  #isRead = false
  #hasHandler = false
  #isCaughtUp = false
  /** True while the handler runs without having awaited anything. */
  #isInHandler = false
  /** Set from when an event is handed out until it is processed or given up. */
  #processing: ReturnType<typeof deferred> | undefined
  #wake = (): void => {}
  #saved: string | undefined
  #saving: Promise<void> | undefined
  #closing: Promise<void> | undefined
  readonly #abort = (): void => void this.close()

  /** Use `Client.subscribe` to create a subscription. */
  constructor(owner: Owner, interest: Interest, options: SubscribeOptions, handler?: Handler<Events>) {
    this.#owner = owner
    this.#options = options
    this.#backlog = this.#backlogFrom(options.from ?? 'now')
    options.signal?.addEventListener('abort', this.#abort)
    if (options.signal?.aborted) this.#abort()
    else void this.#start(interest)
    if (handler) void this.#handle(handler)
  }

  /** Resolves when the subscription misses no new message, or is closed. Rejects if it ends with an error before. */
  get ready(): Promise<void> {
    return this.#ready.promise
  }

  /** Resolves when the subscription is closed and its cursor is saved. Rejects if it ends with an error. */
  get done(): Promise<void> {
    return this.#done.promise
  }

  /** A subscription from here gets exactly the events that are not processed. It is `from` until `ready`. */
  get cursor(): string {
    return this.#backlog.cursor
  }

  /**
   * Hands out no more events. Resolves when the event in the handler is processed and the cursor is saved, so `cursor`
   * is where the work ended.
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
   * Hands out the events. An event counts as processed when the loop asks for the next one. Leaving the loop closes the
   * subscription, and its last event does not count, because the loop may have failed.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<Events, void, void> {
    if (this.#isRead) throw new ClosedError('this subscription is being read already')
    this.#isRead = true
    try {
      while (this.#state !== 'closed') {
        const event = this.#backlog.next
        if (!this.#isCaughtUp && this.#backlog.isCaughtUp) {
          this.#isCaughtUp = true
          this.#notify('onCaughtUp', () => this.#options.onCaughtUp?.())
        } else if (event) {
          this.#processing = deferred()
          yield event as Events
          this.#processed()
        } else if (this.#state === 'failed') break
        else
          await new Promise<void>((resolve) => {
            this.#wake = resolve
          })
      }
      if (this.#error) throw this.#error
    } finally {
      this.#endProcessing()
      await this.close()
    }
  }

  #backlogFrom(cursor: string): Backlog {
    return new Backlog(cursor, Math.max(1, this.#options.backlog ?? 1000))
  }

  async #start(interest: Interest): Promise<void> {
    const { store, text = false, connectMs } = this.#options
    try {
      const stored = store && (await store.load())
      if (stored && typeof stored !== 'string') throw new TypeError('a cursor is a string')
      if (stored) this.#backlog = this.#backlogFrom(stored)
    } catch (cause) {
      const error = new CarillonError('store_failed', `the cursor could not be loaded: ${messageOf(cause)}`, { cause })
      // The caller may not have the subscription yet.
      queueMicrotask(() => this.#changed({ type: 'ended', error }))
      return
    }
    this.#saved = this.cursor
    if (this.#state !== 'open') return
    const received = (): void => {
      this.#wake()
      this.#save()
    }
    const changed = (status: Status): void => this.#changed(status)
    this.#subscriber = { ...interest, backlog: this.#backlog, withText: text, connectMs, received, changed }
    this.#owner.step({ type: 'subscribe', subscriber: this.#subscriber })
  }

  async #handle(handler: Handler<Events>): Promise<void> {
    this.#hasHandler = true
    try {
      for await (const event of this) {
        // The event takes a few microtasks to get here, in which another handler may call `close`.
        if (this.#state === 'closed') break
        try {
          await this.#call(handler, event)
        } catch (cause) {
          this.#report('handler_failed', 'the handler failed, and the subscription goes on', cause)
        }
      }
    } catch {
      // The error that ends the subscription is reported when it happens.
    }
  }

  #call(handler: Handler<Events>, event: Events): unknown {
    this.#isInHandler = true
    try {
      return handler(event)
    } finally {
      this.#isInHandler = false
    }
  }

  #processed(): void {
    const wasFull = this.#backlog.isFull
    this.#backlog.processed()
    if (wasFull && !this.#backlog.isFull && this.#state === 'open') this.#owner.step({ type: 'resume' })
    this.#save()
    this.#endProcessing()
  }

  #endProcessing(): void {
    this.#processing?.settle()
    this.#processing = undefined
  }

  #changed(status: Status): void {
    if (this.#state !== 'open') return
    if (status.type === 'connected') this.#ready.settle()
    this.#tell(status)
    if (status.type !== 'ended' || !status.error) return
    const { onError } = this.#options
    this.#state = 'failed'
    this.#error = status.error
    this.#ready.settle(status.error)
    // A loop gets the error as an exception.
    this.#owner.report(status.error, onError, this.#isRead && !this.#hasHandler)
    this.#wake()
    if (!this.#isRead) void this.close()
  }

  #tell(status: Status): void {
    this.#notify('onStatus', () => this.#options.onStatus?.(status))
  }

  #notify(name: string, listener: () => unknown): void {
    const call = async (): Promise<unknown> => await listener()
    call().catch((cause) => this.#report('handler_failed', `${name} failed`, cause))
  }

  #report(code: string, what: string, cause: unknown): void {
    this.#owner.report(new CarillonError(code, `${what}: ${messageOf(cause)}`, { cause }), this.#options.onError)
  }

  /** Saves the cursor until the saved one is the latest. Only one call of `save` runs at a time. */
  #save(): void {
    const { store } = this.#options
    if (!store || this.#saving || this.#saved === undefined || this.#saved === this.cursor) return
    const { cursor } = this
    const saved = (isSaved: boolean): void => {
      this.#saving = undefined
      if (isSaved) this.#saved = cursor
      if (cursor !== this.cursor) this.#save()
    }
    this.#saving = Promise.resolve()
      .then(() => store.save(cursor))
      .then(
        () => saved(true),
        (cause) => {
          this.#report('store_failed', 'the cursor could not be saved', cause)
          saved(false)
        },
      )
  }

  async #close(): Promise<void> {
    const { signal, store } = this.#options
    this.#state = 'closed'
    signal?.removeEventListener('abort', this.#abort)
    if (this.#subscriber) this.#owner.step({ type: 'unsubscribe', subscriber: this.#subscriber })
    this.#wake()
    // The code that processes the event may itself await `close`, so the wait has a limit.
    const processing = this.#hasHandler || store ? this.#processing?.promise : undefined
    let timer: ReturnType<typeof setTimeout> | undefined
    await new Promise<void>((resolve) => {
      if (processing) timer = setTimeout(resolve, this.#owner.closeMs)
      void Promise.resolve(processing).then(resolve)
    })
    clearTimeout(timer)
    this.#save()
    while (this.#saving) await this.#saving
    if (!this.#error) this.#tell({ type: 'ended' })
    this.#ready.settle()
    this.#done.settle(this.#error)
  }
}
