// The limits and timeouts of the core, with their defaults.

/**
 * Options of the core, in milliseconds, bytes or counts. `server/config/limits.ts` sets some of them from the
 * public options. The simulator sets them directly.
 */
export const coreDefaults = {
  name: 'node',
  /** The `host:port` at which other nodes connect to this node. */
  address: '127.0.0.1:7500',
  /** Base URL for clients. */
  url: 'http://127.0.0.1:7400',
  /**
   * An observer refuses clients while it lags behind the cluster by more than this. On JetStream, the same limit
   * applies to a node's lag behind a tenant's JetStream stream.
   */
  maxObserverLagMs: 10_000,
  /**
   * True if no other nodes are configured, so that this node starts a new cluster immediately. If false, it first waits
   * up to `bootstrapMs` to find an existing cluster.
   */
  founder: true,
  /**
   * True for a worker process (`--workers`). A worker copies messages from its node's main process, as an observer node
   * would, but is not listed as a node.
   */
  isWorker: false,
  /** True if the node authenticates clients. On JetStream, only such a node reads the revocations. */
  hasUsers: false,
  /**
   * The minimum: the fewest members with which this node serves, until the input `minimum` changes it. A view also needs
   * a majority of the previous members. With 1, the node is a cluster of one, and its shell must link it to no member.
   */
  quorum: 1,
  bootstrapMs: 2000,
  heartbeatMs: 250,
  /** A peer that has been silent for this long is suspected to have failed. */
  suspectTimeoutMs: 3000,
  /**
   * A running node takes several steps a second. If more than this time passes between two, its process was paused, and
   * it must not suspect its peers for being silent meanwhile.
   */
  pauseMs: 1000,
  /** After a longer pause than this, the node refuses the publishes that have waited for it. See `Results.isStale`. */
  stalePauseMs: 1000,
  /**
   * For how long after a pause of more than `stalePauseMs` the node keeps refusing publishes. During this time it reads
   * the requests that have waited in its sockets, and cannot tell them from new requests.
   */
  pauseBacklogMs: 1000,
  /**
   * The log of a node that has been silent for this long may be discarded. Until then, the cluster assumes that the
   * node may return with records. The node stays in the roster until an operator removes it.
   */
  deadNodeTimeoutMs: 86_400_000,
  /** How long the status shows a node that has stopped cleanly. */
  leftMs: 180_000,
  /**
   * The longest time that a node delays replicating new records while it waits for its peers to acknowledge earlier
   * ones.
   */
  gatherMs: 10,
  /** The minimum time between two frames to an observer. All records committed in between are sent together. */
  observerPauseMs: 8,
  retransmitMs: 100,
  /** The maximum difference between the wall clocks of nodes before the clock skew is reported. */
  clockToleranceMs: 30_000,
  /**
   * How long a membership change waits for a response from a node that is new or believed dead. For a member that is
   * known to be alive, the timeout is `suspectTimeoutMs` instead.
   */
  proposeMs: 1000,
  publishTimeoutMs: 10_000,
  retentionCount: 1000,
  /** Rules that override `retentionCount` for matching channels. See `parseRetentionRule`. */
  channelRetention: [] as readonly string[],
  retentionMs: 300_000,
  /**
   * `--jetstream-retention-seconds`: how long the messages of a channel stay readable in the JetStream stream, unless
   * the channel's retention rule has an age. 0 means that `retentionMs` applies.
   */
  jetStreamRetentionMs: 0,
  /** The most bytes of messages that are retained. The input `retain` lowers it while other things need the memory. */
  retentionBytes: 256 * 2 ** 20,
  /** This many bytes of copied messages may wait in staging without counting against `retentionBytes`. */
  stagingAllowanceBytes: 2 ** 20,
  /** Limits the quota for last values, which is otherwise as large as `retentionBytes`. */
  maxLastValueBytes: Number.POSITIVE_INFINITY,
  /**
   * Publishes are refused while more than this many bytes of messages wait for acknowledgement by the other members.
   */
  maxUnacknowledgedBytes: 64 * 2 ** 20,
  /** The unconfirmed work that one user may always have: two full batches. See `core/publish-window.ts`. */
  minPublishWindow: 2000,
  /**
   * The maximum number of publishes that may be queued while the node is joining the cluster, or while the cluster's
   * membership is changing.
   */
  maxQueue: 10_000,
  /** The heap memory that channels and subscribers may use before new ones are refused. 0 means no limit. */
  maxMemory: 0,
  /** The most messages that the node retains, however small they are. `maxMemory` may allow fewer. */
  maxMessages: Number.POSITIVE_INFINITY,
  /** A user whose subscriptions are charged this much of `maxMemory` may not subscribe to more. */
  maxUserMemory: Number.POSITIVE_INFINITY,
  /** How many bytes of channels and dedup keys one user may keep while the memory for messages is full. */
  maxPublisherMemory: Number.POSITIVE_INFINITY,
  maxSubscribers: 100_000,
  /** The maximum number of subscriptions, where each waiting subscriber counts once for each of its channels. */
  maxSubscriptions: 10_000_000,
  maxChannels: 1_000_000,
  /**
   * The percentage of a node-wide limit that one tenant may use. The percentage is taken of the capacity that the other
   * tenants leave free, not of the whole limit.
   */
  maxTenantShare: 90,
  maxKeys: 1_000_000,
  maxMembers: 64,
  maxCursorOrigins: 256,
  /** The maximum total size of the messages in one response to a subscriber. A single larger message is still sent. */
  maxDeliveryBytes: 2 ** 18,
  /** The maximum total size of the messages in one frame between nodes. A single larger message is still sent. */
  maxPeerBatchBytes: 512 * 1024,
  /**
   * The maximum number of messages in one batch to a push connection. Further messages follow immediately in the
   * next batch.
   */
  maxPushBatch: 1000,
  /**
   * The maximum work that one engine step may spend on subscribers, in the units of `Results.work` (records skipped and
   * names compared). The remaining subscribers are served in later steps.
   */
  maxStepWork: 10_000,
  /**
   * If a subscriber's patterns match more channels than this, its messages are found by scanning the whole log. That is
   * then faster than merging the message lists of all matching channels.
   */
  maxPatternChannels: 256,
  /** The maximum number of channels from which one request with `from=last` may take messages. */
  maxLastChannels: 10_000,
  /**
   * A room member stays listed for `presenceTimeoutMs` after its client was last seen, and for `presenceGraceMs` after
   * its connection has closed.
   */
  presenceTimeoutMs: 60_000,
  presenceGraceMs: 10_000,
  /**
   * The maximum number of members that a presence room lists by id. For a larger room, subscribers receive only the
   * number of members.
   */
  maxPresenceMembers: 100,
  /** The patterns of the channels whose subscribers are counted for occupancy. */
  trackChannels: [] as readonly string[],
  trackUsers: false,
  /** True if messages are posted as webhooks. The leases of occupancy then elect the node that sends them. */
  postsMessages: false,
}

export type CoreOptions = Readonly<typeof coreDefaults>

/** Returns how long the status still shows a node after the node was last seen, in milliseconds. */
export const shownMs = (hasLeft: boolean, { leftMs, deadNodeTimeoutMs }: CoreOptions): number =>
  hasLeft ? Math.min(leftMs, deadNodeTimeoutMs) : deadNodeTimeoutMs

/**
 * Returns the first multiple of `periodMs` after the time `afterMs`. All periodic work of a node is due at such times, so
 * that it shares the wake-ups of the heartbeats.
 */
export const nextBeatMs = (afterMs: number, periodMs: number): number => (Math.floor(afterMs / periodMs) + 1) * periodMs

export const tracksOccupancy = (options: Pick<CoreOptions, 'trackUsers' | 'trackChannels'>): boolean =>
  options.trackUsers || options.trackChannels.length > 0
