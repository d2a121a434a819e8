// The interface between the pure core and NATS JetStream: the requests that `core/jetstream` emits, and the events with
// which `server/cluster/jetstream` responds.
import type { Refusal } from '../shared/errors.js'
import type { NodeId } from './log/node-id.js'
import type { Owned } from './log/record.js'
import type { EphemeralMessage, NodeInfo } from './peer-messages.js'

/** Maximum number of messages in a `JetStreamBatch`. */
export const maxMessages = 1000

/** The messages of one publish. They are stored as one message of the JetStream stream, so all are stored or none. */
export interface JetStreamBatch {
  /** Identifies the publish. The token stays the same when the request is retried. */
  readonly token: string
  /**
   * The sequence number of the last JetStream message that the publishing node had read. That node has checked
   * the batch's idempotency keys against all messages up to this number.
   */
  readonly seen: number
  readonly messages: readonly Owned[]
}

/** A message of the JetStream stream. */
export interface JetStreamMessage {
  readonly seq: number
  /** When the message was stored, in milliseconds by the clock of the NATS servers. */
  readonly storedMs: number
  /** The decoded messages, or undefined if another program stored this JetStream message. */
  readonly batch: JetStreamBatch | undefined
}

/**
 * A last value as it is saved outside the tenant's JetStream stream, with the place and the time that it had in that
 * stream.
 */
export interface SavedValue {
  readonly stream: NodeId
  readonly offset: number
  readonly storedMs: number
  readonly message: Owned
}

/** A message that a node receives while it follows the JetStream stream. */
export interface Delivery extends JetStreamMessage {
  /**
   * The consumer's delivery counter, starting at 1. A jump in this counter means that a message was lost in transit. A
   * jump only in `seq` means that a message was deleted from the JetStream stream.
   */
  readonly delivery: number
}

/**
 * Where a read begins: at a sequence number, or at the first message stored since `sinceMs`, by the clock of the NATS
 * servers.
 */
export type JetStreamStart = number | { readonly sinceMs: number }

/** The range of old messages that must be fetched next from a JetStream stream for a subscriber. */
export interface PageRange {
  readonly from: JetStreamStart
  /** The last JetStream stream sequence number that the subscriber needs. */
  readonly until: number
  /**
   * An optional filter for fetching old messages: the result needs to include only the JetStream messages on
   * these channels.
   */
  readonly channels: readonly string[] | undefined
  /**
   * An optional size hint for fetching old messages, in bytes. Fetching more is pointless, because it would not fit
   * into the subscriber's response.
   */
  readonly maxBytes?: number | undefined
  /** The sequence number of the latest purge, or 0. Messages that are missing before it were purged, and not lost. */
  readonly purgedBefore?: number | undefined
}

/**
 * One page of a requested range of JetStream messages, covering the sequence numbers from `start` to `end`. If
 * `start` is later than requested, the stream has deleted the messages before it. A page may have holes before
 * `purgedBefore`.
 */
export interface JetStreamPage {
  readonly start: number
  readonly end: number
  readonly messages: readonly JetStreamMessage[]
  /** The state of the JetStream stream just after this page of old messages was fetched from it. */
  readonly stream: JetStreamDescription
}

/** The state of a JetStream stream. */
export interface JetStreamDescription {
  /** The JetStream stream's id, which changes if the stream is deleted and created again. */
  readonly id: NodeId
  readonly name: string
  readonly first: number
  readonly last: number
  readonly messages: number
  readonly bytes: number
  /**
   * When the last message was stored, by the clock of the NATS servers. Negative if the JetStream stream has never had
   * a message.
   */
  readonly lastMs: number
  /** The time from the first message to the last. Present only if the size limit may be what deletes messages. */
  readonly spanMs?: number
  readonly replicas: number
  /** The JetStream stream's duplicate window: for this long, JetStream does not store the same publish twice. */
  readonly duplicateMs: number
  /** The age at which the JetStream stream deletes a message. */
  readonly maxAgeMs: number
  /** True if the JetStream stream holds the marker of a purge. Only the response to `open` says so. */
  readonly hasMarkers?: boolean
  /** True if the message `last` has been deleted, but earlier ones have not. Only the response to `open` says so. */
  readonly lacksLast?: boolean
}

/** What a node broadcasts about itself to the other nodes that use the same JetStream log. */
export interface Announcement {
  readonly id: NodeId
  readonly name: string
  readonly url: string
  readonly ready: boolean
  readonly leaving: boolean
  readonly info: NodeInfo
  /** True if the other nodes should keep this node's tenants open, so that they can take over its clients quickly. */
  readonly needsStandby: boolean
  readonly tenants: readonly OpenTenant[]
}

/** The ephemeral messages that a node sends to all others. NATS does not store them. */
export interface EphemeralBroadcast {
  readonly from: NodeId
  readonly messages: readonly EphemeralMessage[]
}

/** Describes one tenant that a node has loaded, in that node's announcement to the other nodes. */
export interface OpenTenant {
  readonly name: string
  readonly hasStream: boolean
  /**
   * The id of the JetStream stream that the node reads, or '' if it reads none. It tells other nodes that the first
   * publish has created the stream, and lets them check that they use the same one.
   */
  readonly stream: string
  /**
   * True if the node has read the tenant's current presence leases, and so is able to publish the rooms' member lists.
   */
  readonly knowsLeases: boolean
  /**
   * True if the node serves this tenant and has recently had a client of the tenant. False if it only keeps the tenant
   * loaded as a standby for other nodes.
   */
  readonly isUsed: boolean
}

/**
 * Requests from the core to JetStream. The comment on each request names the events that are sent in response. `close`,
 * `announce` and `ephemeral` get no response.
 */
export type LogRequest =
  /**
   * Looks up the tenant's JetStream stream, and creates a missing stream only if `creates` is set. The response is
   * `opened` or `open_failed`.
   */
  | { readonly type: 'open'; readonly tenant: string; readonly creates: boolean }
  /** Stops reading the JetStream stream of a tenant that the node has closed. */
  | { readonly type: 'close'; readonly tenant: string }
  /**
   * Follows the JetStream stream from a sequence number or a time. The response is `reading` followed by any number of
   * `arrived` events, and by `broken` or `gone` if the consumer ends.
   */
  | {
      readonly type: 'read'
      readonly tenant: string
      /** Identifies this `read` request, so that late events from earlier `read` requests can be ignored. */
      readonly epoch: number
      readonly from: JetStreamStart
    }
  /**
   * Fetches one page of the messages that a `read` would deliver. Unlike a `read`, it makes NATS send a bounded number
   * of bytes. The response is `loaded` or `broken`.
   */
  | { readonly type: 'load'; readonly tenant: string; readonly epoch: number; readonly from: JetStreamStart }
  /** Stores a batch as one JetStream message. The response is `stored` or `store_failed`. */
  | {
      readonly type: 'store'
      readonly tenant: string
      readonly ticket: number
      /** JetStream recognizes a repeated request by this id. */
      readonly id: string
      readonly batch: JetStreamBatch
    }
  /** Fetches one page of old messages. The response is `fetched` or `fetch_failed`. */
  | ({ readonly type: 'fetch'; readonly tenant: string; readonly fetch: number } & PageRange)
  /** Saves each of these last values, unless one is saved that it does not replace. The response is `saved`. */
  | {
      readonly type: 'save'
      readonly tenant: string
      readonly ticket: number
      readonly values: readonly SavedValue[]
      /** The channels whose saved value is deleted if it has expired by `serverMs`. */
      readonly expired: readonly string[]
      /** For each of `expired`, the offset before which the saved value is deleted in any case, because of a purge. */
      readonly purgedBefore: readonly number[]
      /** The current time by the clock of the NATS servers, in milliseconds since 1970. */
      readonly serverMs: number
    }
  /** Fetches one page of the saved values. `from` is 1 for the first page. The response is `restored` or `broken`. */
  | { readonly type: 'restore'; readonly tenant: string; readonly epoch: number; readonly from: number }
  /** Deletes the messages before each of these markers from the subjects of its channels. The response is `erased`. */
  | {
      readonly type: 'erase'
      readonly tenant: string
      readonly stream: NodeId
      readonly markers: readonly (readonly [channel: string, seq: number])[]
    }
  | { readonly type: 'announce'; readonly announcement: Announcement }
  | { readonly type: 'ephemeral'; readonly broadcast: EphemeralBroadcast }

/** Events from JetStream. */
export type LogEvent =
  | { readonly type: 'connected' }
  | { readonly type: 'disconnected'; readonly reason: string }
  | { readonly type: 'announcement'; readonly announcement: Announcement }
  | { readonly type: 'ephemeral'; readonly broadcast: EphemeralBroadcast }
  | TenantEvent

/** An event from JetStream that concerns one tenant. */
export type TenantEvent = { readonly tenant: string } & TenantEventDetails

/** Where a new consumer starts. */
export interface ConsumerStart {
  readonly epoch: number
  readonly stream: NodeId
  /** Delivery starts at this sequence number, or at the next message that exists. */
  readonly from: number
  /** The number of messages that were already waiting to be delivered. */
  readonly pending: number
  /** The time at which the read began, by the clock of the NATS servers. */
  readonly serverMs: number
}

type TenantEventDetails =
  /** The response to an `open` request. `stream` is undefined if the tenant has no JetStream stream. */
  | { readonly type: 'opened'; readonly stream: JetStreamDescription | undefined }
  | { readonly type: 'open_failed'; readonly reason: string }
  /** The response to a `read` request. */
  | ({ readonly type: 'reading' } & ConsumerStart)
  /** The response to a `load` request, with the first of the `pending` messages. */
  | ({ readonly type: 'loaded'; readonly messages: readonly Delivery[] } & ConsumerStart)
  | { readonly type: 'arrived'; readonly epoch: number; readonly messages: readonly Delivery[] }
  /**
   * A heartbeat from the server, sent when there are no new messages. `delivery` is the counter of the last delivered
   * message.
   */
  | { readonly type: 'idle'; readonly epoch: number; readonly delivery: number }
  /** The consumer no longer exists, usually because its server has stopped. The JetStream stream itself may be fine. */
  | { readonly type: 'consumerLost'; readonly epoch: number }
  | { readonly type: 'broken'; readonly epoch: number; readonly reason: string }
  /**
   * Reports that JetStream has stored the batch under the sequence number `seq`. An earlier attempt with the same
   * message id may have stored it.
   */
  | { readonly type: 'stored'; readonly ticket: number; readonly seq: number }
  | {
      readonly type: 'store_failed'
      readonly ticket: number
      readonly reason: string
      /** True if the failed request has definitely not stored the message. False if the outcome is unknown. */
      readonly sure: boolean
      /** The error code for the client, present only if a retry cannot succeed. */
      readonly code?: Refusal['code']
      /** The indexes of the batch's messages that NATS would refuse even alone. */
      readonly oversized?: readonly number[]
    }
  | { readonly type: 'fetched'; readonly fetch: number; readonly page: JetStreamPage }
  | { readonly type: 'fetch_failed'; readonly fetch: number; readonly reason: string }
  | {
      readonly type: 'saved'
      readonly ticket: number
      readonly failure?: string
      /** The channels whose values NATS will not take until an operator acts, each with the reason. */
      readonly refused?: ReadonlyMap<string, string>
    }
  | { readonly type: 'erased'; readonly failure?: string }
  /** `next` is where the next page begins, and is absent from the last page. */
  | {
      readonly type: 'restored'
      readonly epoch: number
      readonly values: readonly SavedValue[]
      readonly next?: number
    }

/** How far the clocks of the NATS servers may differ. */
const serverSkewMs = 5000

/**
 * True if `value` is newer than the `saved` value of its channel. Within one JetStream stream, the higher offset is
 * newer. So is a value that was stored much later, whatever its offset, because a single NATS server reuses the
 * sequence numbers that it has lost in a power failure. Between two streams, the value of the newer stream wins.
 */
export const replaces = (value: SavedValue, saved: SavedValue): boolean =>
  value.stream === saved.stream
    ? value.offset > saved.offset || value.storedMs > saved.storedMs + serverSkewMs
    : value.stream > saved.stream

/** True if messages after the JetStream stream's first have been deleted, by a purge or by an operator. */
export const hasHoles = ({ first, last, messages }: JetStreamDescription): boolean => messages <= last - first

/**
 * Returns the first JetStream stream sequence number that the duplicate check of this message did not cover, because
 * the publishing node had not read that far. Any message between that number and this message may have the same
 * idempotency key. If the node had read the whole stream, the result is this message's own `seq`.
 */
export const unseenFrom = ({ seq, batch }: JetStreamMessage): number => (batch ? batch.seen + 1 : seq)

/** NATS may delete a message this long after the message has reached the JetStream stream's maximum age. */
const expiryLagMs = 60_000

/**
 * Returns how long the marker of a purge must last, so that no purged message of this stream becomes readable again.
 */
export const markerAgeMsOf = (stream: JetStreamDescription | undefined): number => (stream?.maxAgeMs ?? 0) + expiryLagMs
