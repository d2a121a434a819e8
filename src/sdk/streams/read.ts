// The reading end of a resumable stream: a subscription from the channel's first message, and a timer that tells a
// silent writer from a dead one.
import { abortWith, getAbortReason, throwIfAborted } from '../client/portable.js'
import type { Bus, BusEvent, History, Subscription, SubscriptionStatus } from '../client/public.js'
import { type Chunk, Sequence, type StreamMessage } from './format.js'

export interface ReadOptions {
  /** How long to wait for the stream's first message, in milliseconds. Default: 30 s. */
  readonly startTimeoutMs?: number | undefined
  /** Stops reading, and fails the stream with the signal's reason. The writer goes on. */
  readonly signal?: AbortSignal | undefined
}

export const readerLimits = {
  /**
   * After this long without a message, the writer counts as dead. That is five heartbeats, which leaves the writer time
   * to fail over from a hung node.
   */
  silenceMs: 25_000,
  /** After an outage, a reader waits at least this long for a message, because the writer may be reconnecting too. */
  graceMs: 15_000,
  /** How often a reader checks for silence. */
  checkMs: 1000,
  /** If no live message follows the replay for this long, a reader asks a node whether the replayed ones are old. */
  quietMs: 500,
  /** How long a reader waits before it asks that again. A living writer sends a heartbeat meanwhile. */
  ageCheckIntervalMs: 6000,
}

type StreamEvent = BusEvent<StreamMessage>

/**
 * The underlying source of the ReadableStream that `readStream` returns. A ReadableStream discards its queued chunks
 * when it fails. But it calls `pull` only when its queue is empty, so throwing from `pull` loses no chunk.
 */
class Source<Item extends Chunk> {
  readonly #sequence = new Sequence()
  /** Aborting this ends the subscription, and makes a waiting `pull` throw the abort's reason. */
  readonly #stopped = new AbortController()
  #subscription: Subscription<StreamEvent> | undefined
  #events: AsyncIterator<StreamEvent> | undefined
  #timer: ReturnType<typeof setInterval> | undefined
  /** Since when the application has been waiting without a message of the writer, if it is waiting. */
  #waitingSinceMs: number | undefined
  /** When the grace period ends. It has no end while the reader is offline. */
  #graceEndMs: number | 'offline' = 0
  #isProbing = false
  #isCaughtUp = false
  /** When the reader may next ask whether the replayed messages are old: never, once a live message has arrived. */
  #nextAgeCheckMs: number | 'never' = 0

  constructor(
    private readonly bus: Bus,
    private readonly channel: string,
    private readonly startTimeoutMs: number,
    signal: AbortSignal | undefined,
  ) {
    signal?.addEventListener('abort', () => this.cancel(getAbortReason(signal)), { signal: this.#stopped.signal })
    if (signal?.aborted) this.cancel(getAbortReason(signal))
  }

  /** Waits for the next message that has chunks or ends the stream, and passes its content to the controller. */
  async pull(controller: { enqueue(chunk: Item): void; close(): void }): Promise<void> {
    const { signal } = this.#stopped
    const sequence = this.#sequence
    throwIfAborted(signal)
    this.#events ??= this.#subscribe()

    let chunks: readonly Chunk[] = []
    this.#waitingSinceMs = performance.now()
    while (chunks.length === 0 && !sequence.outcome) {
      const { done, value: event } = await this.#events.next()
      throwIfAborted(signal)
      if (done) throw Object.assign(new Error('the client is closed'), { code: 'closed' })
      chunks = this.#handleEvent(event)
    }
    this.#waitingSinceMs = undefined
    for (const chunk of chunks) controller.enqueue(chunk as Item)

    if (sequence.outcome === 'done') {
      this.cancel(undefined)
      controller.close()
    } else if (sequence.outcome) {
      this.cancel(sequence.createError(sequence.outcome, this.channel))
      // If chunks were just queued, the next `pull` throws instead, after the application has read those chunks.
      if (chunks.length === 0) throwIfAborted(signal)
    }
  }

  /** Returns the chunks of an event. Each message of the writer, even a heartbeat, ends the current silence. */
  #handleEvent(event: StreamEvent): readonly Chunk[] {
    if (event.type === 'gap') {
      this.#sequence.handleGap(event.reason)
      return []
    }
    const chunks = this.#sequence.handleMessage(event.message)
    if (!chunks) return []
    this.#waitingSinceMs = performance.now()
    if (this.#isCaughtUp) this.#nextAgeCheckMs = 'never'
    return chunks
  }

  cancel(reason: unknown): void {
    abortWith(this.#stopped, reason)
  }

  /** Called at the first read, so that a stream that nobody reads holds no subscription and no timer. */
  #subscribe(): AsyncIterator<StreamEvent> {
    this.#subscription = this.bus.subscribe<StreamMessage>(this.channel, {
      from: 'earliest',
      signal: this.#stopped.signal,
      connectTimeoutMs: Math.max(this.startTimeoutMs, readerLimits.silenceMs),
      onStatus: (status) => this.#onStatus(status),
      onCaughtUp: () => {
        this.#isCaughtUp = true
      },
      onError: () => {},
    })
    this.#timer = setInterval(() => void this.#check(), readerLimits.checkMs)
    return this.#subscription[Symbol.asyncIterator]()
  }

  /** Suspends the check for silence while the subscription is offline, and for a grace period after it reconnects. */
  #onStatus({ type }: SubscriptionStatus): void {
    if (type === 'ended') clearInterval(this.#timer)
    else if (type === 'waiting') this.#graceEndMs = 'offline'
    else if (this.#graceEndMs === 'offline') this.#graceEndMs = performance.now() + readerLimits.graceMs
  }

  /** Returns true if the application has waited this long for a message, and no grace period is running. */
  #hasWaited(durationMs: number): boolean {
    if (this.#waitingSinceMs === undefined || this.#graceEndMs === 'offline') return false
    return performance.now() >= Math.max(this.#waitingSinceMs + durationMs, this.#graceEndMs)
  }

  /**
   * Fails the stream if its writer has been silent for too long, either while this reader waited or before it began.
   */
  async #check(): Promise<void> {
    if (this.#isProbing) return
    const { hasBegun } = this.#sequence
    const { silenceMs, quietMs } = readerLimits
    const limitMs = hasBegun ? silenceMs : this.startTimeoutMs
    const isAgeCheckDue = this.#nextAgeCheckMs !== 'never' && performance.now() >= this.#nextAgeCheckMs
    const mayBeOld = hasBegun && isAgeCheckDue && this.#hasWaited(quietMs)

    this.#isProbing = true
    if (this.#hasWaited(limitMs)) await this.#confirmSilence(limitMs)
    else if (mayBeOld && (await this.#lacksRecentMessages())) await this.#confirmSilence(quietMs)
    this.#isProbing = false
  }

  /**
   * Asks a node whether the writer's last message is too old. The node's clock decides, because the reader's may be
   * wrong.
   */
  async #lacksRecentMessages(): Promise<boolean> {
    this.#nextAgeCheckMs = performance.now() + readerLimits.ageCheckIntervalMs
    const recent = await this.#lookUp(`last:${Math.ceil(readerLimits.silenceMs / 1000)}s`)
    return recent?.messages.length === 0
  }

  /** Returns the channel's messages from a position, or undefined if no node has responded. */
  #lookUp(from: string | undefined): Promise<History | undefined> {
    return this.bus.history(this.channel, { from, signal: this.#stopped.signal }).catch(() => undefined)
  }

  /**
   * Fails the stream after a silence of `durationMs`. The silence may be that of this reader's node or network, so a
   * node must first confirm that there is no newer message.
   */
  async #confirmSilence(durationMs: number): Promise<void> {
    const newer = await this.#lookUp(this.#subscription?.cursor)
    if (!newer) {
      // No node has responded, so this reader is offline, and the silence says nothing about the writer.
      if (this.#graceEndMs !== 'offline') this.#graceEndMs = performance.now() + readerLimits.graceMs
    } else if (newer.messages.length === 0 && this.#hasWaited(durationMs)) {
      this.cancel(this.#sequence.createError(this.#sequence.silence, this.channel))
    }
  }
}

/**
 * Reads the stream on `channel` from its start, whenever it began. The result yields every chunk once and then ends,
 * or it fails: with `StreamError` if the stream cannot be completed, or with the error of its subscription. It
 * survives the loss of a node, and waits while the client is offline.
 *
 * Cancelling the result, as by leaving a loop, stops only this reader. Requires the permission to subscribe to
 * `channel`.
 *
 * @example
 * ```ts
 * import { readStream } from 'carillon/streams'
 *
 * try {
 *   for await (const text of readStream(bus, 'response:alice:1')) console.log(text)
 * } catch (error) {
 *   console.error('The response is incomplete:', error)
 * }
 * ```
 */
export const readStream = <Item extends Chunk = string>(
  bus: Bus,
  channel: string,
  { startTimeoutMs = 30_000, signal }: ReadOptions = {},
): ReadableStream<Item> & AsyncIterable<Item> => {
  if (typeof channel !== 'string') throw new TypeError('channel must be a name')
  if (!(startTimeoutMs > 0)) throw new TypeError('startTimeoutMs must be above 0')
  const stream = new ReadableStream<Item>(new Source<Item>(bus, channel, startTimeoutMs, signal), { highWaterMark: 0 })
  // Safari's streams cannot be iterated.
  if (!Reflect.has(stream, Symbol.asyncIterator)) Reflect.set(stream, Symbol.asyncIterator, () => iterate(stream))
  return stream as ReadableStream<Item> & AsyncIterable<Item>
}

async function* iterate<Item>(stream: ReadableStream<Item>): AsyncGenerator<Item> {
  const reader = stream.getReader()
  try {
    for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value
  } finally {
    await reader.cancel()
  }
}
