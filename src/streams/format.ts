// The messages of a resumable stream, and the rule by which a reader turns them back into chunks. They are ordinary
// messages on one channel, so nodes know nothing about streams. docs/reference/stream-format.md specifies them.

/** A piece of a stream: text, or a JSON object. Adjacent strings may be joined or split on their way. */
export type Chunk = string | object

/** A message on a stream's channel. It comes from the writer, or else is a cancellation, which has only `cancel`. */
export interface StreamMessage {
  /** The random id of the writer. */
  readonly writer?: string
  /** The number of the message among those of its writer, from 0. */
  readonly seq?: number
  /** Absent in a heartbeat. */
  readonly chunks?: readonly Chunk[]
  /** Present in the writer's last message. */
  readonly end?: 'done' | 'aborted'
  readonly cancel?: true
}

/** The writer of the stream on the channel `x` learns of a cancellation through the channel `cancel:x`. */
export const cancelPrefix = 'cancel:'

const descriptions = {
  stream_aborted: 'was aborted by its writer',
  stream_cancelled: 'was cancelled',
  stream_abandoned: 'has no writer any more: the writer has died, or cannot reach the cluster',
  stream_incomplete: 'was evicted or purged, at least in part: load the stored result, and check --channel-retention',
  stream_not_found: 'did not begin in time, or has expired',
} as const

export type StreamErrorCode = keyof typeof descriptions

/** A stream has not reached its end, and never will. Applications can rely on `code`. */
export class StreamError extends Error {
  override readonly name = 'StreamError'
  constructor(
    readonly code: StreamErrorCode,
    readonly channel: string,
  ) {
    super(`the stream ${channel} ${descriptions[code]}`)
  }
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
  #hasGap = false

  get hasBegun(): boolean {
    return this.#next > 0
  }

  /** The error to report if no further message arrives. After a gap, the stream's end may have been lost. */
  get silence(): StreamErrorCode {
    if (!this.hasBegun) return 'stream_not_found'
    return this.#hasGap ? 'stream_incomplete' : 'stream_abandoned'
  }

  /** Returns the chunks of the stream's next message, and undefined for any other message. */
  take({ writer, seq, chunks, end, cancel }: StreamMessage): readonly Chunk[] | undefined {
    if (cancel === true) {
      this.#finish('stream_cancelled')
      return undefined
    }

    // Ignore foreign messages, and the messages of a second writer.
    if (typeof writer !== 'string' || typeof seq !== 'number') return undefined
    this.#writer ??= writer
    if (writer !== this.#writer) return undefined
    // Ignore a duplicate. Both sides of a network partition may have accepted a retried message.
    if (seq < this.#next) return undefined

    if (seq !== this.#next) {
      this.#finish('stream_incomplete')
      return undefined
    }

    this.#next++
    this.#hasGap = false
    if (end !== undefined) this.#finish(end === 'done' ? end : 'stream_aborted')
    return Array.isArray(chunks) ? chunks : []
  }

  /** Notes a gap. Once the stream has begun, the next message's `seq` shows whether anything was lost. */
  takeGap(reason: string): void {
    this.#hasGap = true
    // If the channel's first messages are gone, the next message may come from a writer that was not the first.
    const wereMessagesRemoved = reason === 'evicted' || reason === 'purged'
    if (!this.hasBegun && wereMessagesRemoved) this.#finish('stream_incomplete')
  }

  #finish(outcome: 'done' | StreamErrorCode): void {
    this.outcome ??= outcome
  }
}
