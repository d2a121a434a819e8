// The messages of a resumable stream, and the rule by which a reader turns them back into chunks. They are ordinary
// messages on one channel, so nodes know nothing about streams. docs/reference/stream-format.md specifies them.
import type { BusEvent, History } from '../client/public.js'

/** One element of a stream: text, or a JSON object. Adjacent strings may be joined or split on their way. */
export type Chunk = string | object

/** A part of the JSON text of an object that is too large, or too deeply nested, for one message. */
export type Fragment = readonly [position: 'more' | 'last', text: string]

/** A message on a stream's channel. It comes from the writer, or else is a cancellation, which has only `cancel`. */
export interface StreamMessage {
  /** The random id of the writer. */
  readonly writer?: string
  /** The number of the message among those of its writer, from 0. */
  readonly seq?: number
  /** Absent in a heartbeat. */
  readonly chunks?: readonly (Chunk | Fragment)[]
  /** Present in the writer's last message. */
  readonly end?: 'done' | 'aborted' | 'too_large'
  readonly cancel?: true
}

/** The writer of the stream on the channel `x` learns of a cancellation through the channel `cancel:x`. */
export const cancelPrefix = 'cancel:'

/**
 * The largest total length of a stream's chunks, in UTF-16 code units. An object counts with its JSON text. A writer
 * fails beyond this size, and a reader assembles no larger object.
 */
export const maxStreamSize = 16 * 2 ** 20

export type StreamErrorCode =
  | 'stream_aborted'
  | 'stream_cancelled'
  | 'stream_abandoned'
  | 'stream_incomplete'
  | 'stream_not_found'
  | 'stream_too_large'
  | 'stream_malformed'
  | 'stream_channel_used'

const descriptions: Readonly<Record<StreamErrorCode, string>> = {
  stream_aborted: 'was aborted by its writer',
  stream_cancelled: 'was cancelled',
  stream_abandoned: 'has no writer any more: the writer has died, or cannot reach the cluster',
  stream_incomplete:
    'lacks a message: all nodes have restarted, the network was partitioned, or a node has refused the message',
  stream_not_found: 'did not begin in time, or has expired',
  stream_too_large: 'is larger than 16 MiB: store large files elsewhere, and send their URLs',
  stream_malformed: 'has fragments that do not form a JSON object: its writer does not follow the stream format',
  stream_channel_used: 'cannot be read, because its channel was used before: give each attempt a new channel',
}

/** Replaces the description of `stream_incomplete` if a node has reported that it removed messages. */
const removedDescription =
  'was evicted or purged, at least in part: load the stored result, and check --channel-retention'

/** A stream has not reached its end, and never will. Applications can rely on `code`. */
export class StreamError extends Error {
  override readonly name = 'StreamError'
  constructor(
    readonly code: StreamErrorCode,
    readonly channel: string,
    description: string = descriptions[code],
  ) {
    super(`the stream ${channel} ${description}`)
  }
}

const isRemoval = (gapReason: string | undefined): boolean => gapReason === 'evicted' || gapReason === 'purged'

/** Returns false for a cancellation, a foreign message, and a message whose `seq` is not a whole number from 0. */
const isFromWriter = (message: StreamMessage): message is StreamMessage & { writer: string; seq: number } => {
  const { writer, seq = -1 } = message
  return typeof writer === 'string' && Number.isSafeInteger(seq) && seq >= 0
}

const toOutcome = (end: unknown): 'done' | StreamErrorCode => {
  if (end === 'done') return 'done'
  return end === 'too_large' ? 'stream_too_large' : 'stream_aborted'
}

/** Returns the object in a JSON text, or undefined if the text is anything else. */
const parseObject = (json: string): object | undefined => {
  try {
    return json.trimStart().startsWith('{') ? JSON.parse(json) : undefined
  } catch {
    return undefined
  }
}

/**
 * Returns the error of a writer whose stream no reader would follow, because something precedes the stream on its
 * channel. `history` is the channel from `earliest`, read after the writer's first message was stored.
 */
export const findObstacle = (
  writer: string,
  { messages, gap }: History<BusEvent<StreamMessage>>,
): StreamErrorCode | undefined => {
  for (const { message } of messages) {
    if (message.cancel === true) return 'stream_cancelled'
    if (!isFromWriter(message)) continue
    if (message.writer !== writer) return 'stream_channel_used'
    // If the writer's first message is still there, the removed messages were older than the stream. Otherwise the
    // stream itself has lost its start, which does not stop a writer: its application may still save the result.
    const followsRemovedMessages = message.seq === 0 && isRemoval(gap?.reason)
    return followsRemovedMessages ? 'stream_channel_used' : undefined
  }
  return undefined
}

/**
 * Follows the first writer of a channel, and accepts its messages only in an unbroken sequence. Loss is detected by the
 * sequence numbers instead of gap events. A restart of the whole cluster loses messages without a gap, and a gap does
 * not prove that this stream has lost anything.
 */
export class Sequence {
  /** Set once no further chunk will follow. */
  outcome: 'done' | StreamErrorCode | undefined
  #writer: string | undefined
  #next = 0
  /** The reason of a gap since the writer's last message. */
  #gapReason: string | undefined
  /** The JSON text so far of an object that arrives in fragments. */
  #json: string | undefined

  get hasBegun(): boolean {
    return this.#next > 0
  }

  /** The error to report if no further message arrives. After a gap, the stream's end may have been lost. */
  get silence(): StreamErrorCode {
    if (!this.hasBegun) return 'stream_not_found'
    return this.#gapReason === undefined ? 'stream_abandoned' : 'stream_incomplete'
  }

  /** Returns the error for an outcome. It blames eviction only if a node has reported one. */
  createError(code: StreamErrorCode, channel: string): StreamError {
    const wasRemoved = code === 'stream_incomplete' && isRemoval(this.#gapReason)
    return new StreamError(code, channel, wasRemoved ? removedDescription : undefined)
  }

  /** Returns the chunks of the stream's next message, and undefined for any other message. */
  handleMessage(message: StreamMessage): readonly Chunk[] | undefined {
    if (message.cancel === true) {
      this.#finish('stream_cancelled')
      return undefined
    }

    // Ignore foreign messages, and the messages of a second writer.
    if (!isFromWriter(message)) return undefined
    const { writer, seq, chunks, end } = message
    this.#writer ??= writer
    if (writer !== this.#writer) return undefined
    // Ignore a duplicate. A retried message is stored again if its dedup key has expired or was lost.
    if (seq < this.#next) return undefined

    if (seq !== this.#next) {
      this.#finish('stream_incomplete')
      return undefined
    }

    this.#next++
    this.#gapReason = undefined
    const complete = Array.isArray(chunks) ? this.#assemble(chunks) : []
    if (end === 'done' && this.#json !== undefined) this.#finish('stream_malformed')
    if (end !== undefined) this.#finish(toOutcome(end))
    return complete
  }

  /** Returns the chunks of a message, with each object that the message completes in place of its fragments. */
  #assemble(elements: readonly Chunk[]): readonly Chunk[] {
    if (this.#json === undefined && !elements.some(Array.isArray)) return elements

    const chunks: Chunk[] = []
    for (const element of elements) {
      if (Array.isArray(element)) this.#addFragment(element, chunks)
      else if (this.#json === undefined) chunks.push(element)
      else this.#finish('stream_malformed')
      if (this.outcome) break
    }
    return chunks
  }

  /** Adds a fragment to the unfinished object. The last fragment appends that object to `chunks`. */
  #addFragment([position, text]: readonly unknown[], chunks: Chunk[]): void {
    const isKnownPosition = position === 'more' || position === 'last'
    if (!isKnownPosition || typeof text !== 'string') {
      this.#finish('stream_malformed')
      return
    }

    this.#json = (this.#json ?? '') + text
    if (this.#json.length > maxStreamSize) {
      this.#finish('stream_too_large')
      return
    }
    if (position === 'more') return

    const object = parseObject(this.#json)
    this.#json = undefined
    if (object) chunks.push(object)
    else this.#finish('stream_malformed')
  }

  /** Notes a gap. Once the stream has begun, the next message's `seq` shows whether anything was lost. */
  handleGap(reason: string): void {
    if (!isRemoval(this.#gapReason)) this.#gapReason = reason
    // If the channel's first messages are gone, the next message may come from a writer that was not the first.
    if (!this.hasBegun && isRemoval(reason)) this.#finish('stream_incomplete')
  }

  #finish(outcome: 'done' | StreamErrorCode): void {
    this.outcome ??= outcome
  }
}
