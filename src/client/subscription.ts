import type { Entry, Event } from './core/event.js'
import { ClosedError } from './errors.js'
import { FailoverStream, type Status, type StreamSource } from './failover-stream.js'
import type { RetryableError } from './retryable-error.js'

/**
 * Events that were received but not read, and the position of the subscriber.
 * 1. `cursor` only passes events that were processed. An event counts as processed when the next one is requested.
 * After a crash, reading from `cursor` repeats at most one event and misses none.
 * 2. `end` is the position from which a new stream continues.
 */
export class Backlog {
  readonly #entries: Entry[] = []
  #events = 0
  #cursor: string
  #end: string
  #processing: string | undefined
  readonly #eventsMax: number

  constructor(from: string, eventsMax: number) {
    this.#cursor = from
    this.#end = from
    this.#eventsMax = eventsMax
  }

  get cursor(): string {
    return this.#cursor
  }

  get end(): string {
    return this.#end
  }

  /** True if no more events should be fetched. */
  get isFull(): boolean {
    return this.#events >= this.#eventsMax
  }

  add(entries: readonly Entry[]): void {
    for (const entry of entries) {
      this.#entries.push(entry)
      if (entry.event) this.#events++
      if (entry.cursor !== undefined) this.#end = entry.cursor
    }
  }

  take(): Event | undefined {
    this.#cursor = this.#processing ?? this.#cursor
    this.#processing = undefined
    for (;;) {
      const entry = this.#entries.shift()
      if (!entry) return undefined
      if (entry.event) {
        this.#events--
        this.#processing = entry.cursor
        return entry.event
      }
      this.#cursor = entry.cursor ?? this.#cursor
    }
  }
}

/** Stores a cursor, so that a subscription continues where it stopped before a restart. */
export interface Store {
  /** Returns the stored cursor, or nothing. */
  load(): string | undefined | null | Promise<string | undefined | null>
  /** Called with the latest cursor. The next call waits until this one is done. */
  save(cursor: string): void | Promise<void>
}

export interface SubscribeOptions {
  /**
   * Start position: `now` (default), `earliest` (the oldest kept message) or a cursor. A cursor in `store` has
   * priority.
   */
  readonly from?: string
  readonly store?: Store
  /** Closes the subscription when it aborts. */
  readonly signal?: AbortSignal
  /** Maximum unread messages. Beyond it, reading pauses; nothing is dropped. */
  readonly backlog?: number
  /** Adds `text` to each message: its JSON exactly as published, with numbers beyond 2^53 and repeated keys. */
  readonly text?: boolean
  /** Time limit in milliseconds for the first connection. Default: no limit. */
  readonly connectMs?: number
  /** Called when the connection changes. */
  readonly onStatus?: (status: Status) => void
}

/** Called for one event at a time. */
export type Handler = (event: Event) => void | Promise<void>

const backlogDefault = 1000

/**
 * Messages of some channels, in order: `for await (const event of subscription)`.
 * It continues at another node after a failure. It ends when closed, or with an error that every node would return.
 */
export class Subscription implements AsyncIterable<Event> {
  /** Resolves when the subscription has ended, or rejects with its error. */
  readonly done: Promise<void>
  readonly #stream: FailoverStream
  readonly #abort = new AbortController()
  readonly #options: SubscribeOptions
  #backlog: Backlog
  #error: unknown
  #isRead = false
  #wake = (): void => {}
  #resumeReading = (): void => {}
  #saved: string | undefined
  #saving: Promise<void> | undefined
  #isConnected = (): void => {}
  /** Resolves when the subscription is connected. No later message is missed. */
  readonly ready: Promise<void>

  /** Resolves when the stream has ended. */
  readonly #ended: Promise<void>

  constructor(source: StreamSource, options: SubscribeOptions, handler?: Handler) {
    this.#options = options
    this.#backlog = new Backlog(options.from ?? 'now', options.backlog ?? backlogDefault)
    const isReady = new Promise<void>((resolve) => {
      this.#isConnected = resolve
    })
    for (const signal of [source.signal, options.signal]) this.#follow(signal)
    this.#stream = new FailoverStream({
      ...source,
      withText: options.text === true,
      connectMs: options.connectMs,
      signal: this.#abort.signal,
      from: () => this.#backlog.end,
      receive: (entries) => this.#receive(entries),
      reportStatus: (status) => options.onStatus?.(status),
    })
    this.#ended = this.#run()
    this.ready = Promise.race([isReady, this.#ended])
    this.done = handler ? this.#handle(handler) : this.#ended
    // Errors are also thrown where events are read, so unhandled rejections of these promises are ignored.
    for (const promise of [this.#ended, this.ready]) promise.catch(() => {})
  }

  /**
   * Position of the subscriber. A subscription from here returns exactly the unprocessed events. It is `now` until
   * `ready`.
   */
  get cursor(): string {
    return this.#backlog.cursor
  }

  /** Stops reading. Unread messages are dropped; a subscription from `cursor` returns them again. */
  close(): Promise<void> {
    this.#abort.abort()
    this.#resumeReading()
    this.#wake()
    return this.#ended.catch(() => {})
  }

  /** The current server. */
  get server(): string | undefined {
    return this.#stream.server
  }

  /** Switches to another node if the subscription uses this one. */
  leave(server: string, trouble?: RetryableError): void {
    this.#stream.leave(server, trouble)
  }

  /**
   * Reads the events. Only one loop may do so. Leaving it closes the subscription, and its last event does not count
   * as processed.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<Event, void, void> {
    if (this.#isRead) throw new ClosedError('this subscription is being read already')
    this.#isRead = true
    try {
      for (;;) {
        const event = this.#abort.signal.aborted && !this.#error ? undefined : this.#backlog.take()
        this.#saveCursor()
        if (!this.#backlog.isFull) this.#resumeReading()
        if (event) yield event
        else if (this.#error) throw this.#error
        else if (this.#abort.signal.aborted) return
        else
          await new Promise<void>((resolve) => {
            this.#wake = resolve
          })
      }
    } finally {
      await this.close()
    }
  }

  async #handle(handler: Handler): Promise<void> {
    for await (const event of this) await handler(event)
  }

  #follow(signal: AbortSignal | undefined): void {
    if (signal?.aborted) this.#abort.abort()
    const follow = (): void => void this.close()
    signal?.addEventListener('abort', follow, { once: true, signal: this.#abort.signal })
  }

  async #run(): Promise<void> {
    const { store, from = 'now' } = this.#options
    try {
      const stored = await store?.load()
      if (stored) this.#backlog = new Backlog(stored, this.#options.backlog ?? backlogDefault)
      this.#saved = stored ?? from
      await this.#stream.run()
      await this.#saving
    } catch (error) {
      this.#error = error
      throw error
    } finally {
      this.#abort.abort()
      this.#wake()
    }
  }

  async #receive(entries: readonly Entry[]): Promise<void> {
    this.#backlog.add(entries)
    this.#isConnected()
    this.#wake()
    if (this.#backlog.isFull && !this.#abort.signal.aborted)
      await new Promise<void>((resolve) => {
        this.#resumeReading = resolve
      })
  }

  /** Saves the cursor if it has changed. Only one call of `save` runs at a time. */
  #saveCursor(): void {
    const { store } = this.#options
    const { cursor } = this.#backlog
    if (!store || this.#saving || cursor === this.#saved || this.#saved === undefined) return
    this.#saved = cursor
    this.#saving = Promise.resolve(store.save(cursor)).then(
      () => {
        this.#saving = undefined
        this.#saveCursor()
      },
      (error) => {
        this.#error = error
        this.#abort.abort()
        this.#wake()
      },
    )
  }
}
