// The response types of `/clients`, `/top` and `/history`, with which an operator inspects users and channels. The
// node, the command line and the status page share these types. All times are in ISO 8601, and in UTC.

/** The default and the largest value of the parameter `limit`. */
export const rowLimits = {
  clients: [100, 1000],
  top: [10, 100],
  history: [100, 1000],
  revocations: [1000, 10_000],
} as const

/** The processes whose data a response includes. A worker is named after its node, as in `node-1 worker 2`. */
export interface Coverage {
  readonly answered: readonly string[]
  /** The nodes and workers whose data is missing from the response. */
  readonly missing: readonly string[]
}

/** An open push connection, or a long poll that is waiting. */
export interface ConnectedClient {
  readonly node: string
  readonly user?: string | undefined
  readonly address: string
  readonly tenant: string
  /**
   * How the client is connected: `ws`, `sse` or `poll`. The value is `embedded` if the client is the program in which
   * the node runs.
   */
  readonly transport: string
  /** The client's first few channels and patterns. `channel_count` gives their total number. */
  readonly channels: readonly string[]
  readonly channel_count: number
  readonly since: string
  /**
   * The number of bytes that the node has queued for this client, not counting bytes in the buffers of the operating
   * system.
   */
  readonly behind_bytes: number
  /**
   * True while the client is catching up on older messages, or while the node holds back new messages because the
   * client's socket buffer is full.
   */
  readonly behind: boolean
  /** When the node stops accepting the client's token. */
  readonly expires?: string | undefined
}

/**
 * An event that prevented a user from receiving messages. Identical events are merged into one entry, with their count
 * and the time of the latest occurrence.
 */
export interface ClientEvent extends Pick<ConnectedClient, 'node' | 'address' | 'tenant'> {
  readonly time: string
  /** The client's user id. It is missing if the client was refused before it was identified. */
  readonly user?: string | undefined
  readonly type: 'refusal' | 'gap' | 'disconnect'
  readonly reason: string
  readonly count: number
}

export interface ClientList extends Coverage {
  /**
   * The total number of clients that match the query, including those that the query's `limit` leaves out of the
   * response.
   */
  readonly total: number
  readonly clients: readonly ConnectedClient[]
  /**
   * Recent events that prevented the user from receiving messages, oldest first. Empty unless the query names a user.
   */
  readonly events: readonly ClientEvent[]
}

export const topKinds = ['channels', 'tenants', 'users'] as const
export const topOrders = ['rate', 'bytes', 'subscribers'] as const

/** The statistics of one channel, tenant or user. */
export interface TopRow {
  readonly tenant: string
  /** The name of the channel or user. Empty in the row for a tenant, and in the row for clients without a user. */
  readonly name: string
  /** The number of messages in the last second. */
  rate: number
  /** The number and the size of the retained messages. */
  messages: number
  bytes: number
  subscribers: number
}

export type TopRows = Readonly<Record<(typeof topKinds)[number], readonly TopRow[]>>

export interface Top extends Coverage, TopRows {}

/** One page of a channel's retained messages. */
export interface HistoryPage {
  readonly node: string
  /** When the node read this page of the channel's message history. */
  readonly time: string
  /** True if this page of the channel's history is incomplete, because messages before or within it were evicted. */
  readonly gap: boolean
  /** `text` is the JSON of the message as subscribers receive it. That of a `binary` message has its base64. */
  readonly messages: readonly {
    readonly time: string
    readonly sender?: string | undefined
    readonly text: string
    readonly binary?: true | undefined
  }[]
  /** The cursor of the next page, if there is one. */
  readonly next?: string | undefined
}

export interface RevocationList {
  readonly node: string
  /**
   * The total number of revocations that match the query, including those that the query's `limit` leaves out of the
   * response.
   */
  readonly total: number
  /**
   * The matching revocations of access. A revocation of the kind `tokens` refuses the tokens that are dated up to a
   * second after `time`: for its `channel` or `pattern`, or else for all channels. A ban without `until` lasts until it is lifted.
   */
  readonly revocations: readonly {
    readonly kind: 'tokens' | 'ban'
    readonly user: string
    readonly tenant: string
    readonly channel?: string
    readonly pattern?: string
    readonly time: string
    readonly until?: string | undefined
  }[]
}
