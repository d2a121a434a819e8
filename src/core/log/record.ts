// The types that describe a message on its way into the log, and positions in that log.
//
// A client's message arrives as a `NewMessage`. The engine joins the messages of one request into a `Block`. A block
// whose messages have their sequence numbers and Lamport times is a `StampedBlock`, which is what nodes send each
// other. A stored record is read through an `Entry` (see record-store.ts).
import type { ByteString } from '../../shared/byte-string.js'
import type { NodeId } from './node-id.js'

/**
 * A message's JSON object, split into `head` and `tail` at the point where its `message_id` is inserted on delivery.
 *
 * Usually `head` is empty and `tail` is everything after the opening brace, so the id becomes the first property. If
 * the object is empty or has a `message_id` of its own, the id goes between `head` and `tail`. The core never
 * parses a client's JSON. It parses only its own messages, such as member lists and occupancy leases.
 *
 * A binary message has an empty `head`, and its `tail` is `binaryMark` followed by the bytes. So the log, the peer
 * protocol and the stored formats treat both kinds alike, and no payload is empty.
 */
export interface MessageBody {
  readonly head: ByteString
  readonly tail: ByteString
}

/** The first character of a binary message's `tail`. No JSON text contains it. */
export const binaryMark = '\0'

export const isBinary = ({ tail }: Pick<MessageBody, 'tail'>): boolean => tail.charCodeAt(0) === 0

/** Returns the bytes of a binary message. */
export const bytesIn = ({ tail }: Pick<MessageBody, 'tail'>): ByteString => tail.slice(binaryMark.length)

/** Returns the JSON object of a message that is not binary, without the field `message_id` that subscribers get. */
export const formatWithoutId = ({ head, tail }: MessageBody): ByteString => {
  if (head === '') return `{${tail}`
  const before = head.slice(0, -'"message_id":'.length)
  const after = tail.replace(/^\s*,/, '')
  return after === tail ? before.replace(/,\s*$/, '') + tail : before + after
}

/**
 * The subset of `Buffer` that `ByteSlice` needs. It is declared here because the browser code of the status page
 * imports this file's types, and cannot use Node.js types.
 */
interface Bytes extends Uint8Array {
  toString(encoding?: 'latin1' | 'utf8', from?: number, end?: number): string
  copy(target: Uint8Array, at: number, from: number, end: number): number
}

/**
 * A view of a payload in the buffer where it arrived or is stored. It lets a payload travel from a request to the store
 * and to the peers without becoming a string. It is valid only until the next step, which may overwrite the buffer.
 */
export class ByteSlice {
  constructor(
    readonly bytes: Bytes,
    readonly at: number,
    readonly length: number,
  ) {}

  slice(from: number, end: number): ByteSlice {
    return new ByteSlice(this.bytes, this.at + from, end - from)
  }

  toString(): ByteString {
    return this.bytes.toString('latin1', this.at, this.at + this.length)
  }
}

/**
 * Identifies a message across retries: an idempotency key, or the id of a producer (a client that numbers its
 * messages). All of a producer's messages in one request share one such object. See `DedupKeys`.
 */
export interface DedupKey {
  /**
   * The user that published the message: the `sub` claim of its token, or the empty string. Idempotency keys and
   * producer ids are scoped to this user.
   */
  readonly user: string
  /** The idempotency key, or the id of the producer. */
  readonly key: string
  /**
   * Present only for an idempotency key: 31 bits of a hash of the channel and the payload. It reveals a key that is
   * reused for a different message.
   */
  readonly digest?: number | undefined
  /**
   * The producer has received the results for all its messages with a sequence number below this value, and will never
   * send them again.
   */
  readonly ackedBelow?: number | undefined
  /**
   * The Lamport time up to which the node that accepted the message has already searched for an earlier message with
   * the same idempotency key, without finding one.
   */
  readonly keyCheckedUpTo?: number | undefined
  /**
   * The deduplication window: for this many milliseconds after the publish, a message with the same key counts as a
   * duplicate.
   */
  readonly windowMs?: number | undefined
}

/**
 * A message that a client has published. The front end has checked its names, and that its payload is one JSON object,
 * or is marked as binary.
 */
export interface NewMessage {
  readonly tenant: string
  /** The name of the channel, or several names that `joinNames` has joined into one string. */
  readonly channel: string
  /**
   * The part of the message's JSON before the point where the message id is inserted. `tail` is the rest. See
   * `MessageBody`.
   */
  readonly head: ByteString
  readonly tail: ByteString | ByteSlice
  /**
   * The user named by the publisher's token or API key, which lets every node attribute its memory usage to publishers.
   * All messages without a user are attributed to a single publisher.
   */
  readonly publisher?: string
  /**
   * The idempotency key or producer id, by which the cluster recognizes the message as a duplicate if it is published
   * again.
   */
  readonly dedupKey?: DedupKey
  /** The sequence number that the producer (named by `dedupKey`) has assigned to this message. */
  readonly number?: number
  /**
   * JSON properties that subscribers receive beside the message, such as `traceparent`, each preceded by a comma. The
   * core never reads them.
   */
  readonly attributes?: ByteString
  /** The time to live in milliseconds. An expired message is skipped, and no gap is reported. */
  readonly ttlMs?: number
  /**
   * Present if the channel keeps this message as its last value. The cluster member that accepts the message fills in
   * this field.
   */
  readonly lastValue?: LastValue
}

/** Where a record lies in the cluster-wide order of messages, and in the log of the node that accepted it. */
export interface OrderPosition {
  readonly time: number
  readonly origin: { readonly id: NodeId }
  readonly seq: number
}

/**
 * The additional fields of a message that its channel keeps as a last value, for subscribers that arrive later. See
 * `LastValues`.
 */
export interface LastValue {
  /** When the last value expires, in integer milliseconds of the cluster's clock. */
  readonly untilMs: number
  /**
   * The position in the message order at which a channel's last value was first published. Present only if this record
   * is a copy, made to preserve the value when a dead node's log is discarded.
   */
  readonly original?: OrderPosition
}

/**
 * Consecutive messages that differ only in their channel and payload. The core accepts, stores and sends messages only
 * in this form, and a single message is a block of length one. `channel` and `number` are those of the first message,
 * and the producer's sequence numbers count up from there. `tail` holds the concatenated payloads.
 */
export interface Block extends NewMessage {
  /**
   * The channel and the payload length of each message, present only if this object holds several messages. It then has
   * no `head`, no idempotency key and no last value.
   */
  readonly columns?: { readonly channels: readonly string[]; readonly lengths: readonly number[] }
}

/**
 * A message, or group of messages, whose payload is a string and not a view into a reusable buffer. It therefore stays
 * valid after the current engine step.
 */
export type Owned<Kind extends NewMessage = NewMessage> = Omit<Kind, 'tail'> & { readonly tail: ByteString }

/**
 * Consecutive records with their sequence numbers and Lamport times, in the form in which one node sends them to
 * another. The payload may point into a buffer that is reused after the current engine step.
 */
export interface StampedBlock extends Block {
  /** The sequence number and the Lamport time of the first record. Both rise by one with each further record. */
  readonly seq: number
  readonly time: number
  /**
   * The start of a range of producer sequence numbers: all of the producer's messages from this number up to the
   * record's own number are known to be stored. It is sent along when the record is copied to another node, so that the
   * receiver can detect duplicates.
   */
  readonly since?: number
  /**
   * The number of messages from the same producer that were committed directly before this record. Their ids can be
   * computed from this record's id. Present only together with `since`.
   */
  readonly preceding?: number
  /**
   * The number of further records in the atomic publish batch that the first record begins. Absent if that record
   * begins no batch.
   */
  readonly batchRemaining?: number
  /**
   * Used in catch-up pages: the integer milliseconds since some node accepted the messages. A missing age counts as 0.
   */
  readonly ageMs?: number
  /**
   * Where these records lie in the commit order. Present only when they are sent to a node that is catching up, and
   * only if the sender has committed them.
   */
  readonly position?: PositionSource
}

/**
 * A position in the total order, as a version vector: for each origin, the sequence number of its last record up to
 * that point. The origins ascend by id.
 */
export interface Position {
  /** The Lamport time of the latest record at or before this position. */
  readonly time: number
  readonly origins: readonly NodeId[]
  readonly seqs: readonly number[]
}

/**
 * A log position that is shared by consecutively committed records of one origin node: the list of all origins,
 * followed by each origin's committed sequence number. The records' positions differ only in their own sequence number,
 * which each record stores anyway.
 */
export type SharedPosition = readonly [origins: readonly NodeId[], ...seqs: number[]]

/**
 * The stored form of a committed record's log position: either the full position, or a `SharedPosition`, which several
 * adjacent records share to save memory.
 */
export type PositionSource = Position | SharedPosition

/**
 * Packs a log position (the ids of all nodes' logs, and the committed sequence number of each) into one flat array,
 * which consecutive records can share. It uses `concat` because a spread would make V8 reserve unused slots.
 */
export const sharePosition = (origins: readonly NodeId[], seqs: readonly number[]): SharedPosition =>
  ([origins] as unknown[]).concat(seqs) as unknown as SharedPosition

export const isShared = (source: PositionSource | undefined): source is SharedPosition => Array.isArray(source)

/**
 * Makes the properties of a type writable, for code that adds optional properties one by one because that is faster
 * than a spread.
 */
export type Mutable<T> = { -readonly [Name in keyof T]: T[Name] }

/** The id of a node's log, paired with the last sequence number of that log that is held or committed. */
export type LogEnd = readonly [origin: NodeId, seq: number]

/**
 * The members' agreement that cursors no longer list a dead node, although its messages are still retained. A cursor
 * has read that node's log up to `seq` if it has passed any of the other logs' sequence numbers in `after`.
 */
export interface Retirement {
  readonly id: NodeId
  readonly seq: number
  readonly after: readonly LogEnd[]
  /** The Lamport time of the record `seq`. */
  readonly lastTime: number
  /** The Lamport time of the agreement, or 0 for a member's proposal. */
  readonly time: number
}
