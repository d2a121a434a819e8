import type { NodeId } from './node-id.js'

/**
 * A message without its id: a JSON object with one character per byte (latin1), which is cheaper to keep and write than
 * bytes. Usually `head` is empty and `tail` follows the opening brace. The id and a comma are put before it. If the
 * object had its own `message_id`, or was empty, the id stands between `head` and `tail`. The core never parses the
 * text. A record without `tail` is kept only for its key.
 */
export interface MessageBody {
  readonly head: string
  readonly tail: string
}

/**
 * Content that is still in the buffer of its request, one character per byte. It is valid only during the current step,
 * because the next request overwrites it.
 */
export interface Piece {
  readonly length: number
  readonly bytes: Uint8Array
  toString(): string
}

/** A new message. The API has checked its names, and that its content is one JSON object. */
export interface NewMessage {
  readonly database: string
  /** One name, or several: see `joinNames`. */
  readonly channel: string
  /** As in `MessageBody`. */
  readonly head: string
  readonly tail: string | Piece
  /** Idempotency key, 1 to 256 bytes. It is unique within the database. */
  readonly key?: string
  /** A digest of channel and content, present with `key`. It tells whether a key is used again for another message. */
  readonly digest?: string
  /** The trace that the publisher named. See `traceparentOf`. */
  readonly traceparent?: string
  /** Nobody receives the message when it is older. Its loss is no gap. */
  readonly ttlMs?: number
}

/** A message that is valid after the current step. */
export interface OwnedMessage extends NewMessage {
  readonly tail: string
}

/** What the accepting node adds to a record. */
export interface Terms {
  /** With a key: this node knew all records up to this Lamport time, and none of them held the key any more. */
  readonly seen?: number
  /** With a key: how long this record holds it, in milliseconds. */
  readonly holdMs?: number
  /** In the first record of a batch: the number of records that follow. */
  readonly more?: number
}

/** An accepted message with its number in the log of its node, and its Lamport time. */
export interface Record extends OwnedMessage, Terms {
  readonly seq: number
  readonly time: number
}

/** A position in the order: for each origin, the number of its last record before it. Ids are ascending. */
export interface Position {
  /** Lamport time of the latest record at or before the position. */
  readonly time: number
  readonly origins: readonly NodeId[]
  readonly seqs: readonly number[]
}

/** A value that gets its fields one by one. Optional fields are faster to add than to spread. */
export type Unfinished<T> = { -readonly [Name in keyof T]: T[Name] }

/** A record for a node that missed it, with its age. It has a position if the sender has committed it. */
export interface ReplicatedRecord extends Record {
  readonly ageMs: number
  readonly position?: Position
}
