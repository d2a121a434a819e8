// The error codes of the client API, and the refusals and outcomes that the core returns.

/** Error codes of the client API. `http/errors.ts` gives each its HTTP status. */
export type Code =
  | 'bad_request'
  | 'bad_json'
  | 'bad_channel'
  | 'bad_cursor'
  | 'bad_key'
  | 'unauthorized'
  | 'forbidden'
  | 'not_found'
  | 'method_not_allowed'
  | 'timeout'
  | 'key_conflict'
  | 'too_large'
  | 'unsupported_media_type'
  | 'unsupported_encoding'
  | 'headers_too_large'
  | 'wrong_host'
  | 'expectation_failed'
  | 'upgrade_required'
  | 'too_many_requests'
  | 'quota_exceeded'
  | 'not_ready'
  | 'draining'
  | 'auth_unavailable'
  | 'overloaded'
  | 'too_few_replicas'
  | 'outcome_unknown'
  | 'moved'
  | 'wrong_cluster'
  | 'node_running'
  | 'bad_option'
  | 'internal'

/** The name of a limit that was reached, as it appears in error responses and in the node's counters. */
export type Limit =
  | 'connections'
  | 'connections_per_address'
  | 'pipeline'
  | 'queue_delay'
  | 'subscribers'
  | 'subscriptions'
  | 'streaming_connections'
  | 'channels'
  | 'user_quota'
  | 'memory'
  | 'tenants'
  | 'history'
  | 'last_values'
  | 'revocations'
  | 'publish_rate'
  | 'auth_connections'
  | 'publish_queue'
  | 'unacknowledged_bytes'
  | 'inbound_bytes'
  | 'request_memory'
  | 'outbound_total_bytes'

/** Why one message of a batch is refused. `index` is its position in the request, from 0. */
export interface MessageError {
  readonly index: number
  readonly code: Code
  readonly message: string
}

/** Optional details of an error, which are passed on to the client. */
export interface ErrorDetails {
  readonly limit?: Limit | undefined
  /** The number of seconds after which a retry may succeed. It becomes the header `Retry-After`. */
  readonly retryAfterSeconds?: number | undefined
  readonly errors?: readonly MessageError[] | undefined
}

/**
 * The error codes with which the core refuses a request. Between nodes, a code or the name of a limit is sent as its
 * index in its list, so new entries must be added at the end.
 */
export const refusalCodes = [
  'not_ready',
  'draining',
  'overloaded',
  'too_few_replicas',
  'key_conflict',
  'outcome_unknown',
  'internal',
  'too_many_requests',
  'bad_request',
  'bad_cursor',
  'too_large',
  'quota_exceeded',
] as const satisfies readonly Code[]

export const refusalLimits = [
  undefined,
  'channels',
  'publish_queue',
  'unacknowledged_bytes',
  'memory',
  'user_quota',
  'subscribers',
  'subscriptions',
  'tenants',
  'history',
  'last_values',
  'revocations',
] as const satisfies readonly (Limit | undefined)[]

/** The core's reason for refusing a request, with a text for the client. */
export interface Refusal {
  readonly code: (typeof refusalCodes)[number]
  readonly reason: string
  readonly limit?: (typeof refusalLimits)[number]
  /** The messages of a batch that have caused the refusal. */
  readonly errors?: readonly MessageError[]
}

/** The result of a publish: the ids of its messages, or why it failed. */
export type Outcome =
  | {
      readonly ok: true
      readonly ids: readonly string[]
      readonly replicas: number
      /** For each message, true if it was a duplicate. Its id is then that of the original message. */
      readonly duplicates: readonly boolean[]
      /**
       * The messages that were not stored, if only part of a batch was. A concurrent request used the same idempotency
       * keys for different content, so the listed messages count as duplicates of that request's messages.
       */
      readonly errors?: readonly MessageError[]
    }
  /**
   * A failed publish. If `unknown` is true, the messages may still be delivered, so the client should retry with the
   * same idempotency key. Otherwise nothing was published.
   */
  | (Refusal & { readonly ok: false; readonly unknown: boolean })

export const keyConflict: Refusal = {
  code: 'key_conflict',
  reason: 'the key or sequence number was used before for another message: a retry must have the same bytes',
}

export const ackedNumber: Refusal = {
  code: 'key_conflict',
  reason: 'a message with this sequence number is stored already, and it is below the acked_below of its producer',
}

export const internalError: Refusal = {
  code: 'internal',
  reason: "internal server error; the node's log has the details",
}

export const overloaded = (limit: Refusal['limit'], reason: string): Refusal => ({ code: 'overloaded', reason, limit })

/**
 * Combines the refusals of a request's messages, given in their order, into one refusal. Returns undefined if no
 * message is refused. For a batch, the refusal lists every refused message.
 */
export const joinRefusals = (refusals: readonly (Refusal | undefined)[]): Refusal | undefined => {
  const first = refusals.find(Boolean)
  if (!first || refusals.length === 1) return first
  const errors = refusals.flatMap((each, index) => (each ? { index, code: each.code, message: each.reason } : []))
  return { ...first, errors }
}

/** An error with a stable code, for invalid input from a user or a peer. Bugs throw ordinary errors instead. */
export class BusError extends Error {
  override readonly name = 'BusError'
  readonly limit: Limit | undefined
  readonly retryAfterSeconds: number | undefined
  declare errors?: readonly MessageError[]
  constructor(
    readonly code: Code,
    message: string,
    options: ErrorOptions & ErrorDetails = {},
  ) {
    // Skip capturing the stack trace, which costs more than serving a request. Only an error about an invalid option
    // gets a stack trace, to help debug the calling program.
    const stackTraceLimit = Reflect.get(Error, 'stackTraceLimit')
    if (code !== 'bad_option') Reflect.set(Error, 'stackTraceLimit', 0)
    super(message, options)
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
    this.limit = options.limit
    this.retryAfterSeconds = options.retryAfterSeconds
  }
}

/**
 * A hint that is appended to the error text when a node-wide limit is hit. It explains why a client can be refused
 * before the whole limit is used.
 */
export const shareHint = 'each tenant and each user has a quota within this limit'

/** Returns the error for a request that is refused because a limit shared by all users has been reached. */
export const overQuota = (limit: Refusal['limit']): Refusal =>
  overloaded(limit, `${limit === 'memory' ? 'the memory is full' : `there are too many ${limit}`}; ${shareHint}`)

/**
 * Returns the refusal for a user who has used up their own quota. The HTTP status is 429 and not 503, so that proxies
 * do not mark the node as unhealthy.
 */
export const overUserQuota = (reason: string): Refusal => ({ code: 'too_many_requests', reason, limit: 'user_quota' })

/**
 * The error with which a node ends a subscription, streaming connection or upload in order to free capacity for another
 * user. It goes to the user who consumes the most of that capacity.
 */
export const displaced = overUserQuota(
  'this node is at capacity, and has disconnected its heaviest user: use fewer connections or channels, or retry later',
)
