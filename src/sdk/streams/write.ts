// The writing end of a resumable stream. It merges chunks into numbered messages, and publishes them without waiting
// for confirmations. The client keeps them in order, and retries them at other nodes.
import { abortWith, createRandomNumbers, getAbortReason, throwIfAborted } from '../client/portable.js'
import type { Bus } from '../client/public.js'
import { type Chunk, cancelPrefix, findObstacle, maxStreamSize, StreamError, type StreamMessage } from './format.js'
import { PendingChunks } from './pending.js'
import { type Writer, WriterGroup } from './writer-group.js'

export interface WriteOptions {
  /** How long chunks are gathered into one message, in milliseconds, from 1 to 1,000. Default: 100. */
  readonly mergeMs?: number | undefined
  /**
   * If false, the writer does not learn of {@link cancelStream}, and needs no permission to subscribe. Readers are
   * still told. Default: true.
   */
  readonly cancellable?: boolean | undefined
}

/** The result of {@link writeStream}. */
export interface StreamWriter<Item extends Chunk = Chunk> extends WritableStream<Item> {
  /** Aborts when the stream is cancelled or fails, with the error as its reason. Pass it to the model call. */
  readonly signal: AbortSignal
  /** Like `abort`, but also works while a pipe has locked the stream. Readers get the code `stream_aborted`. */
  fail(reason?: unknown): void
}

export const writerLimits = {
  /**
   * The most bytes of JSON for the chunks of one message. A write waits while this many characters are unsent. A message
   * cannot be split once it has its number, so its request must pass the 8 KiB that some firewalls allow. The client's
   * publish queue has room for 5,000 streams with `maxUnconfirmed` full messages each.
   */
  messageSize: 7000,
  /** The most messages of one stream that await their confirmation. Further chunks are merged meanwhile. */
  maxUnconfirmed: 2,
  /** A writer that has sent nothing for this long sends a message without chunks, to show that it is alive. */
  heartbeatMs: 5000,
  maxMergeMs: 1000,
  /** The TTL of a cancellation, and so how long a writer that subscribes late can still find it. */
  cancellationMs: 60_000,
  /** How long a writer tries to look up its own channel, and so how long that lookup can delay `close`. */
  lookupMs: 10_000,
}

/** Returns a random id of up to 14 characters. */
const createWriterId = (): string => {
  const numbers = createRandomNumbers(2)
  return numbers.map((number) => number.toString(36)).join('')
}

const isWorkerd = (): boolean => {
  const { navigator } = globalThis as { readonly navigator?: { readonly userAgent?: string } }
  return navigator?.userAgent === 'Cloudflare-Workers'
}

/** The underlying sink of the WritableStream that `writeStream` returns. */
class Sink implements Writer {
  readonly aborter = new AbortController()
  readonly #id = createWriterId()
  readonly #pending = new PendingChunks()
  #seq = 0
  /** The total length of all chunks so far. */
  #size = 0
  /** The state of the lookup that shows whether the channel was used before. */
  #lookup: 'due' | 'running' | 'ended' = 'due'
  #unconfirmed = 0
  #sentMs = performance.now()
  #hasSentChunk = false
  #hasEnded = false
  #isStored = false
  #wake = (): void => {}

  constructor(
    private readonly bus: Bus,
    readonly channel: string,
    private readonly group: WriterGroup,
  ) {}

  start(controller: { error(reason: unknown): void }): void {
    const { signal } = this.aborter
    // In workerd before the compatibility date 2026-11-17, `controller.error` makes `pipeTo` resolve as if everything
    // were stored. So in workerd, a failure shows in the next `write` or `close`, which does reject the pipe.
    if (!isWorkerd()) signal.addEventListener('abort', () => controller.error(getAbortReason(signal)))
    this.group.add(this)
  }

  write(chunk: Chunk): Promise<void> | undefined {
    try {
      this.#add(chunk)
    } catch (error) {
      this.fail(error)
      throw error
    }
    if (this.#pending.size >= writerLimits.messageSize) return this.#sendFullMessages()
    // The first chunk does not wait for the next tick, so that readers see the start of a response early.
    const hasFirstChunk = !this.#hasSentChunk && this.#pending.size > 0
    if (hasFirstChunk && this.#maySend) this.#send()
    return undefined
  }

  /** Adds a chunk to the pending ones. Throws if the stream has failed, or if the chunk is invalid or too large. */
  #add(chunk: Chunk): void {
    throwIfAborted(this.aborter.signal)
    const sizeBefore = this.#pending.size
    this.#pending.add(chunk)
    this.#size += this.#pending.size - sizeBefore
    if (this.#size <= maxStreamSize) return

    this.#send('too_large')
    throw new StreamError('stream_too_large', this.channel)
  }

  async close(): Promise<void> {
    this.#send('done')
    // Wait for the node's response to the subscription for cancellations. Otherwise a missing permission would go
    // unnoticed in short streams, and fail only long streams.
    await this.group.firstStatus
    await this.#waitUntil(() => this.#unconfirmed === 0 && this.#lookup === 'ended')
    this.group.remove(this)
    this.#isStored = true
  }

  /** Resolves when every message is stored or has failed, so that a serverless function may end. */
  async abort(reason: unknown): Promise<void> {
    this.fail(reason)
    while (this.#unconfirmed > 0) await this.#waitForChange()
  }

  tick(nowMs: number): void {
    const isDue = this.#pending.size > 0 || nowMs - this.#sentMs >= writerLimits.heartbeatMs
    if (isDue && this.#maySend) this.#send()
  }

  /**
   * Ends the stream as aborted. If a node has refused the message with the number `refusedSeq`, the abort takes that
   * message's place, so that readers report `stream_aborted` instead of a missing message.
   */
  fail(reason?: unknown, refusedSeq?: number): void {
    if (this.#isStored || this.aborter.signal.aborted) return
    // The reason is not published, because it may hold details that readers must not see.
    if (refusedSeq === undefined) this.#send('aborted')
    else this.#publish(refusedSeq, '', 'aborted')
    this.group.remove(this)
    abortWith(this.aborter, reason)
    this.#wake()
  }

  get #maySend(): boolean {
    return this.#unconfirmed < writerLimits.maxUnconfirmed
  }

  async #sendFullMessages(): Promise<void> {
    while (this.#pending.size >= writerLimits.messageSize) {
      await this.#waitUntil(() => this.#maySend)
      this.#send()
    }
  }

  /** Resolves when the condition holds. Rejects when the stream fails. */
  async #waitUntil(condition: () => boolean): Promise<void> {
    const { signal } = this.aborter
    while (!signal.aborted && !condition()) await this.#waitForChange()
    throwIfAborted(signal)
  }

  /** Resolves when a message is confirmed, the lookup ends, or the stream fails. */
  #waitForChange(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve
    })
  }

  /** Publishes the next message, with as many pending chunks as fit. Without chunks and `end`, it is a heartbeat. */
  #send(end?: StreamMessage['end']): void {
    if (this.#hasEnded) return
    const { messageSize } = writerLimits
    const seq = this.#seq++
    const chunks = this.#pending.dequeue(messageSize)
    // The chunks of finished writes may need several messages, and precede the end. Those of a waiting write do not.
    const isEndDelayed = end !== undefined && this.#pending.size > 0 && this.#pending.size < messageSize
    this.#publish(seq, chunks, isEndDelayed ? undefined : end)
    if (isEndDelayed) this.#send(end)
  }

  /** Publishes one message. `chunks` has the elements of a JSON array, and may be empty. */
  #publish(seq: number, chunks: string, end: StreamMessage['end']): void {
    let fields = `"writer":"${this.#id}","seq":${seq}`
    if (chunks !== '') {
      fields += `,"chunks":[${chunks}]`
      this.#hasSentChunk = true
    }
    if (end) {
      fields += `,"end":"${end}"`
      this.#hasEnded = true
    }

    this.#sentMs = performance.now()
    this.#unconfirmed++
    this.bus
      .publishText(this.channel, `{${fields}}`)
      .then(this.#onPublishSettled, (error) => this.#onPublishFailed(seq, error))
  }

  /**
   * Fails the stream if readers would not follow it. This runs once the first message is stored, so that the channel's
   * order shows what came before the stream. If the lookup fails, as without the permission to subscribe, the stream
   * goes on.
   */
  async #checkChannel(): Promise<void> {
    this.#lookup = 'running'
    const timeout = new AbortController()
    const abortLookup = (): void => timeout.abort()
    const timer = setTimeout(abortLookup, writerLimits.lookupMs)
    this.aborter.signal.addEventListener('abort', abortLookup)
    const history = await this.bus
      .history<StreamMessage>(this.channel, { signal: timeout.signal })
      .catch(() => undefined)
    clearTimeout(timer)

    const code = history && findObstacle(this.#id, history)
    if (code) this.fail(new StreamError(code, this.channel))
    this.#lookup = 'ended'
    this.#wake()
  }

  /** Fails the stream, because the message with the number `seq` could not be published. */
  #onPublishFailed(seq: number, error: Error): void {
    const refusedSeq = error.name === 'RefusedError' ? seq : undefined
    this.fail(error, refusedSeq)
    this.#onPublishSettled()
  }

  readonly #onPublishSettled = (): void => {
    this.#unconfirmed--
    if (this.#lookup === 'due' && !this.aborter.signal.aborted) void this.#checkChannel()
    this.#wake()
  }
}

/**
 * Opens a stream of strings or JSON objects on `channel`, which must be new. Any number of readers can read it from its
 * start with `readStream`, while it is written and for as long as it is retained.
 *
 * The first chunk is sent immediately, and later ones are merged. `close` resolves when everything is stored. The
 * stream must be closed or aborted, as `pipeTo` does, because it sends heartbeats until then. It fails with
 * `StreamError` (`stream_cancelled` after {@link cancelStream}, `stream_channel_used`, or `stream_too_large` beyond
 * 16 MiB), or with the error of a publish.
 *
 * Requires the permission to publish to `channel`, and to subscribe to the pattern `cancel:*`. A used channel is
 * noticed only with the permission to subscribe to `channel`.
 *
 * @example
 * ```ts
 * import { writeStream } from 'carillon/streams'
 *
 * // Each stream needs a new channel. Pass its name to the readers.
 * const channel = `response:alice:${crypto.randomUUID()}`
 * const writer = writeStream(bus, channel).getWriter()
 * await writer.write('Hello, ')
 * await writer.write('world!')
 * await writer.close()
 * ```
 */
export const writeStream = <Item extends Chunk = Chunk>(
  bus: Bus,
  channel: string,
  { mergeMs = 100, cancellable = true }: WriteOptions = {},
): StreamWriter<Item> => {
  if (typeof channel !== 'string') throw new TypeError('channel must be a name')
  const isMergeInRange = mergeMs >= 1 && mergeMs <= writerLimits.maxMergeMs
  if (!isMergeInRange) throw new TypeError(`mergeMs must be from 1 to ${writerLimits.maxMergeMs}`)

  const group = WriterGroup.getOrCreate(bus, mergeMs, cancellable)
  const sink = new Sink(bus, channel, group)
  const fail = (reason?: unknown): void => sink.fail(reason)
  return Object.assign(new WritableStream<Item>(sink), { signal: sink.aborter.signal, fail })
}

/**
 * Cancels the stream on `channel`, from any process. Its writer's `signal` aborts, and its readers get the code
 * `stream_cancelled` after the chunks so far. A stream that has ended is not affected. Rejects like `publish`, and is
 * safe to retry. Requires the permission to publish to `channel` and to `cancel:<channel>`.
 */
export const cancelStream = async (bus: Bus, channel: string): Promise<void> => {
  const message: StreamMessage = { cancel: true }
  await Promise.all([
    bus.publish(channel, message),
    bus.publish(`${cancelPrefix}${channel}`, message, { ttlMs: writerLimits.cancellationMs }),
  ])
}
