import type { NodeId } from './node-id.js'

/**
 * A message without its id: a JSON object with one character per byte (latin1), which is cheaper to keep and write than
 * bytes. Usually `head` is empty and `tail` follows the opening brace. The id and a comma are put before it. If the
 * object had its own `message_id`, or was empty, the id stands between `head` and `tail`. The core never parses the
 * text. A record without `tail` is kept only for its claim.
 */
export interface MessageBody {
  readonly head: string
  readonly tail: string
}

/** What a piece needs of a Buffer. The status page imports these types, and has none of Node.js. */
interface Bytes extends Uint8Array {
  toString(encoding?: 'latin1', from?: number, end?: number): string
  copy(target: Uint8Array, at: number, from: number, end: number): number
}

/**
 * Content that is still in the buffer where it arrived or is stored, so that it travels from a request to the store and
 * to the peers without becoming a string. It is valid only until the next step, which may overwrite the buffer.
 */
export class Piece {
  constructor(
    readonly bytes: Bytes,
    readonly at: number,
    readonly length: number,
  ) {}

  toString(): string {
    return this.bytes.toString('latin1', this.at, this.at + this.length)
  }
}

/** An idempotency key, or a producer. The numbered messages of one request share one object. See `Claims`. */
export interface Claim {
  /** The subject of the publisher's token, or the empty string. Each subject has its own keys and producers. */
  readonly subject: string
  /** The idempotency key, or the id of the producer. */
  readonly key: string
  /** Present for a key: 31 bits of a hash of the channel and the content. It reveals a key that is used twice. */
  readonly digest?: number | undefined
  /** The producer will never repeat a number below this one. */
  readonly settled?: number | undefined
  /** The accepting node had committed all records up to this Lamport time, and none of them held the claim. */
  readonly seen?: number | undefined
  /** How long the record holds the claim, in milliseconds. */
  readonly holdMs?: number | undefined
}

/** A new message. The API has checked its names, and that its content is one JSON object. */
export interface NewMessage {
  readonly database: string
  /** One name, or several: see `joinNames`. */
  readonly channel: string
  /** As in `MessageBody`. */
  readonly head: string
  readonly tail: string | Piece
  /** Lets the cluster recognize the message if it is published again. */
  readonly claim?: Claim
  /** Its number among the messages of the producer that `claim` names. */
  readonly number?: number
  /** Further members of the JSON object that subscribers receive, each after a comma. The core never reads them. */
  readonly attributes?: string
  /** Nobody receives the message when it is older. Its loss is no gap. */
  readonly ttlMs?: number
}

/** A message that is valid after the current step. */
export interface OwnedMessage extends NewMessage {
  readonly tail: string
}

/** What the accepting node adds to a record. */
export interface Terms {
  /** In a copy of a holder: all messages of its producer from this number up to its own are stored. */
  readonly since?: number
  /** In a copy of a holder: this many of those messages directly precede it in the order, so their ids follow from its own. */
  readonly run?: number
  /** In the first record of a batch: the number of records that follow. */
  readonly more?: number
}

/** An accepted message with its number in the log of its node, and its Lamport time. */
export interface BorrowedRecord extends NewMessage, Terms {
  readonly seq: number
  readonly time: number
}

/** A record that is valid after the current step. */
export interface Record extends BorrowedRecord {
  readonly tail: string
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
