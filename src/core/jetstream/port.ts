import type { Refusal } from '../errors.js'
import type { NodeId } from '../log/node-id.js'
import type { OwnedMessage } from '../log/record.js'
import type { NodeInfo } from '../peer-messages.js'

/** Maximum number of messages in a `Batch`. */
export const messagesMax = 1000

/** The messages of one publish. They are stored as one message of the stream, so all are stored or none. */
export interface Batch {
  /** Identifies the publish. It stays the same when the request is repeated. */
  readonly token: string
  /** The last message of the stream that the sender had read. It knew all keys up to there. */
  readonly seen: number
  readonly messages: readonly OwnedMessage[]
}

/** A message of the stream. */
export interface StreamMessage {
  readonly seq: number
  /** When it was stored, by the clock of the servers, in milliseconds. */
  readonly storedMs: number
  /** Undefined if another program stored the message. */
  readonly batch: Batch | undefined
}

/** A message that a node receives while it follows the stream. */
export interface Delivery extends StreamMessage {
  /** Counts the messages of a reading from 1. A missing number was lost on the way. A missing `seq` was deleted. */
  readonly delivery: number
}

/** Where a read begins: at a sequence number, or at the first message since a time of the servers' clock. */
export type StreamStart = number | { readonly sinceMs: number }

/** The part of a stream that a subscriber wants next. */
export interface PageRange {
  readonly from: StreamStart
  /** The last sequence number of interest. */
  readonly until: number
  /** If present, the page may leave out stream messages that are on none of these channels. */
  readonly channels: readonly string[] | undefined
  /** If present, the page should be no larger, because so much may already fill the answer. */
  readonly bytes?: number | undefined
}

/** The beginning of a `PageRange`. The stream has all messages from `start` to `end`, and lacks those before `start`. */
export interface Page {
  readonly start: number
  readonly end: number
  readonly packets: readonly StreamMessage[]
  /** The state of the stream after the page was read. */
  readonly stream: Stream
}

/** The state of a stream. */
export interface Stream {
  /** Changes when the stream is deleted and created again. */
  readonly id: NodeId
  readonly name: string
  readonly first: number
  readonly last: number
  readonly messages: number
  readonly bytes: number
  /** When the last message was stored, by the clock of the servers. Negative if there never was one. */
  readonly lastMs: number
  readonly replicas: number
  /** For this long, JetStream does not store the same publish twice. */
  readonly duplicateMs: number
}

/** What a node announces to the others on the same log. */
export interface Announcement {
  readonly id: NodeId
  readonly name: string
  readonly url: string
  readonly ready: boolean
  readonly leaving: boolean
  readonly info: NodeInfo
  readonly databases: readonly OpenDatabase[]
}

/** A database that a node has open. */
export interface OpenDatabase {
  readonly name: string
  /** Tells the nodes whose subscribers wait for the first publish that the stream exists now. */
  readonly hasStream: boolean
  /** True if the node knows the current leases, so that it could publish the lists of presence. */
  readonly knowsLeases: boolean
}

/** Requests of the core to JetStream. Each is answered by one event, named in its comment. `close` and `announce` have none. */
export type LogRequest =
  /** Finds the stream of the database. A missing stream is created only with `creates`. `opened`, `unopened` */
  | { readonly is: 'open'; readonly database: string; readonly creates: boolean }
  /** Ends the reading of a database that the node has closed. */
  | { readonly is: 'close'; readonly database: string }
  /** Delivers all messages from a number or time on, including new ones. `reading`, `arrived`…, `broken` */
  | {
      readonly is: 'read'
      readonly database: string
      /** Number of the reading. Events of earlier readings are ignored. */
      readonly epoch: number
      readonly from: StreamStart
    }
  /** `stored`, `unstored` */
  | {
      readonly is: 'store'
      readonly database: string
      readonly ticket: number
      /** JetStream recognizes a repeated request by this id. */
      readonly id: string
      readonly batch: Batch
    }
  /** Fetches one page of old messages. `fetched`, `unfetched` */
  | ({ readonly is: 'fetch'; readonly database: string; readonly fetch: number } & PageRange)
  | { readonly is: 'announce'; readonly announcement: Announcement }

/** Events from JetStream. */
export type LogEvent =
  | { readonly is: 'connected' }
  | { readonly is: 'away'; readonly reason: string }
  | { readonly is: 'heard'; readonly announcement: Announcement }
  | DatabaseEvent

export type DatabaseEvent = { readonly database: string } /** `stream` is undefined if the database has none. */ & (
  | { readonly is: 'opened'; readonly stream: Stream | undefined }
  | { readonly is: 'unopened'; readonly reason: string }
  /** A reading begins at `from` or the next message that exists. `pending` messages are stored already. */
  | {
      readonly is: 'reading'
      readonly epoch: number
      readonly stream: NodeId
      readonly from: number
      readonly pending: number
      /** The time at which the reading began, by the clock of the servers. */
      readonly serverMs: number
    }
  | { readonly is: 'arrived'; readonly epoch: number; readonly packets: readonly Delivery[] }
  /** There was no new message for a while. `delivery`: number of the last one. */
  | { readonly is: 'idle'; readonly epoch: number; readonly delivery: number }
  | { readonly is: 'broken'; readonly epoch: number; readonly reason: string }
  /** Stored as message `seq`, perhaps by an earlier request with the same id. */
  | { readonly is: 'stored'; readonly ticket: number; readonly seq: number }
  | {
      readonly is: 'unstored'
      readonly ticket: number
      readonly reason: string
      /** True if the message is certainly not stored. */
      readonly sure: boolean
      /** Present if it is useless to try again. */
      readonly code?: Refusal['code']
    }
  | { readonly is: 'fetched'; readonly fetch: number; readonly page: Page }
  | { readonly is: 'unfetched'; readonly fetch: number; readonly reason: string }
)

// A replica may serve a reading before it has all messages: `findings/nats-consumer-misses-confirmed-messages.sh`.

/** Returns the last message that the stream may have deleted. A later one that does not come at once is only late. */
export const deletedUpTo = ({ first, last, messages }: Stream): number => (messages > last - first ? first - 1 : last)

/**
 * Returns the first sequence number of the stream messages that may have the same idempotency key or producer's number
 * as this one, and that its sender had not read. Equals `seq` if there are none.
 */
export const unseenFrom = ({ seq, batch }: StreamMessage): number => (batch ? batch.seen + 1 : seq)
