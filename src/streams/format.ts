// The messages of a resumable stream, and the rule by which a reader turns them back into chunks. They are ordinary
// messages on one channel, so nodes know nothing about streams. docs/reference/stream-format.md specifies them.

/** A piece of a stream: text, or a JSON object. Adjacent strings may be joined or split on their way. */
export type Chunk = string | object

/** A message on a stream's channel: either one of its writer, or a cancellation, which has only `cancel`. */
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

/** A writer learns of a cancellation through the channel whose name is this prefix and its own channel. */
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
 * Follows the first writer of a channel, and accepts its messages only in an unbroken sequence. The sequence numbers
 * decide, because a gap event is neither certain after a restart of the cluster, nor proof that this stream lost
 * something.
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

  /** What it means if no further message arrives. */
  get silence(): StreamErrorCode {
    if (!this.hasBegun) return 'stream_not_found'
    return this.#hasGap ? 'stream_incomplete' : 'stream_abandoned'
  }

  /** Returns the chunks of the stream's next message, and undefined for any other message. */
  take({ writer, seq, chunks, end, cancel }: StreamMessage): readonly Chunk[] | undefined {
    if (cancel === true) return this.#finish('stream_cancelled')
    if (typeof writer !== 'string' || typeof seq !== 'number') return undefined
    this.#writer ??= writer
    // Both sides of a partition may have accepted a retried message.
    if (writer !== this.#writer || seq < this.#next) return undefined
    if (seq !== this.#next) return this.#finish('stream_incomplete')
    this.#next++
    this.#hasGap = false
    if (end !== undefined) this.#finish(end === 'done' ? end : 'stream_aborted')
    return Array.isArray(chunks) ? chunks : []
  }

  takeGap(reason: string): void {
    this.#hasGap = true
    // The channel's first messages are gone. Whichever writer comes next may not be the first.
    if (!this.hasBegun && (reason === 'evicted' || reason === 'purged')) this.#finish('stream_incomplete')
  }

  #finish(outcome: 'done' | StreamErrorCode): undefined {
    this.outcome ??= outcome
  }
}
