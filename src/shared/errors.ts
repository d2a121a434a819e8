// The table of error codes, and the errors, refusals and outcomes that carry them.

/** How an error is sent. To add an error, add a row to `errorTable`, and to docs/reference/http-api.md. */
interface ErrorRow {
  /** The HTTP status. */
  readonly status: number
  /** True if the condition is temporary, so that a client should send the same request again. */
  readonly retry?: true
  /** The close code of a native WebSocket that ends with this error. The default is that of `bad_request`. */
  readonly close?: number
  /** The number under which nodes send the error to each other. Only the core's refusals have one. Never reuse one. */
  readonly wire?: number
}

export const errorTable = {
  bad_request: { status: 400, close: 4400, wire: 8 },
  bad_json: { status: 400 },
  bad_channel: { status: 400 },
  bad_cursor: { status: 400, wire: 9 },
  bad_key: { status: 400 },
  unauthorized: { status: 401, close: 4401 },
  forbidden: { status: 403, close: 4403 },
  not_found: { status: 404 },
  method_not_allowed: { status: 405 },
  timeout: { status: 408, retry: true, close: 4408 },
  key_conflict: { status: 409, wire: 4 },
  node_running: { status: 409 },
  too_large: { status: 413, wire: 10 },
  unsupported_media_type: { status: 415 },
  unsupported_encoding: { status: 415 },
  expectation_failed: { status: 417 },
  wrong_host: { status: 421 },
  upgrade_required: { status: 426 },
  too_many_requests: { status: 429, retry: true, close: 4429, wire: 7 },
  quota_exceeded: { status: 429, wire: 11 },
  headers_too_large: { status: 431 },
  bad_option: { status: 500 },
  internal: { status: 500, retry: true, close: 1013, wire: 6 },
  not_ready: { status: 503, retry: true, close: 1013, wire: 0 },
  draining: { status: 503, retry: true, close: 1001, wire: 1 },
  auth_unavailable: { status: 503, retry: true, close: 1013 },
  overloaded: { status: 503, retry: true, close: 1013, wire: 2 },
  too_few_replicas: { status: 503, retry: true, wire: 3 },
  outcome_unknown: { status: 503, retry: true, wire: 5 },
  moved: { status: 503, retry: true, close: 1001 },
  wrong_cluster: { status: 503, retry: true },
} as const satisfies Record<string, ErrorRow>

/** An error code of the client API. */
export type Code = keyof typeof errorTable

export const errorRowOf = (code: Code): ErrorRow => errorTable[code]

/**
 * The name of a limit that was reached, as it appears in error responses and in the node's counters: a limit of the
 * core (`refusalLimits`), or one of the client port.
 */
export type Limit =
  | NonNullable<Refusal['limit']>
  | 'connections'
  | 'connections_per_address'
  | 'connection_memory'
  | 'pipeline'
  | 'queue_delay'
  | 'throttled'
  | 'streaming_connections'
  | 'publish_rate'
  | 'auth_connections'
  | 'inbound_bytes'
  | 'request_memory'
  | 'outbound_total_bytes'

/** Why one message of a batch is refused. `index` is its position in the request, from 0. */
export interface MessageError {
  readonly index: number
  readonly code: Code
  readonly message: string
  /** If a revocation has caused the refusal, the number of seconds after which a new token is not covered by it. */
  readonly retry_after?: number | undefined
  /** If the message is `too_large`, the limit in bytes. */
  readonly max_bytes?: number | undefined
}

/** Optional details of an error, which are passed on to the client. */
export interface ErrorDetails {
  readonly limit?: Limit | undefined
  /** The number of seconds after which a retry may succeed. It becomes the header `Retry-After`. */
  readonly retryAfterSeconds?: number | undefined
  readonly errors?: readonly MessageError[] | undefined
  /** The channels and patterns of a subscription that the client may not read or join. */
  readonly channels?: readonly string[] | undefined
  /** The limit that a message or a body has exceeded, if it is a number of bytes. */
  readonly maxBytes?: number | undefined
}

/** An error code with which the core refuses a request. */
type RefusalCode = { [code in Code]: (typeof errorTable)[code] extends { wire: number } ? code : never }[Code]

/** The codes of refusals, each at the index under which nodes send it. */
export const refusalCodes = (Object.keys(errorTable) as Code[])
  .filter((code): code is RefusalCode => 'wire' in errorTable[code])
  .sort((a, b) => errorTable[a].wire - errorTable[b].wire)

/** The limits that a refusal may name. Nodes send one as its index, so new entries must be added at the end. */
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
  'purges',
] as const

/** The core's reason for refusing a request, with a text for the client. */
export interface Refusal {
  readonly code: RefusalCode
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
export class NodeError extends Error {
  override readonly name = 'NodeError'
  readonly limit: Limit | undefined
  retryAfterSeconds: number | undefined
  declare errors?: readonly MessageError[]
  declare channels?: readonly string[]
  declare maxBytes?: number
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

/** Returns the error for a message or a body that has more than `maxBytes`. Clients read that limit from a field. */
export const createSizeError = (message: string, maxBytes: number): NodeError => {
  const error = new NodeError('too_large', message)
  error.maxBytes = maxBytes
  return error
}

/** Throws NodeError `bad_option`, for an option, or a file that it names, with which a node must not run. */
export const refuseOption = (message: string): never => {
  throw new NodeError('bad_option', message)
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
 * The error with which a node ends a subscription, push connection or upload in order to free capacity for another
 * user. It goes to the user who consumes the most of that capacity.
 */
export const displaced = overUserQuota(
  'this node is at capacity, and has disconnected its heaviest user: use fewer connections or channels, or retry later',
)
