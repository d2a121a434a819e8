// The limits and timeouts of the core, with their defaults.

/**
 * Options of the core, in milliseconds, bytes or counts. `config/limits.ts` sets some of them from the
 * public options. The simulator sets them directly.
 */
export const coreDefaults = {
  name: 'node',
  /** The `host:port` at which other nodes connect to this node. */
  address: '127.0.0.1:7500',
  /** Base URL for clients. */
  url: 'http://127.0.0.1:7400',
  /**
   * An observer that lags behind the members by more than this refuses clients. So does a database that lags behind its
   * JetStream stream.
   */
  observerLagMs: 10_000,
  /**
   * True if the node has no other node to join, and so is ready immediately. Otherwise it waits up to `bootstrapMs` for
   * a ready node before it founds a cluster.
   */
  founder: true,
  /** The minimum number of members in a view. A node that reaches fewer serves no clients. */
  minMembers: 1,
  bootstrapMs: 2000,
  heartbeatMs: 250,
  /** A peer that has been silent for this long is suspected to have failed. */
  suspectMs: 3000,
  /**
   * A node that has been silent for this long is forgotten. Until then, it may merely be cut off, and still be serving
   * clients.
   */
  goneMs: 86_400_000,
  /** How long the status shows a node that has stopped cleanly. */
  leftMs: 180_000,
  /**
   * After an acknowledgement, how long new records wait for further ones, so that they share a frame. A record on an
   * idle node is sent without delay.
   */
  coalesceMs: 1.5,
  /** The longest time that new records are held back while earlier ones are still unacknowledged. */
  gatherMs: 10,
  /** The minimum time between two frames to an observer. All records committed in between are sent together. */
  observerPauseMs: 8,
  retransmitMs: 100,
  /** How far the wall clocks of nodes may differ before it is reported. */
  clockToleranceMs: 30_000,
  /**
   * How long a view change waits for an answer from a new or dead node. A member that is known to be alive gets
   * `suspectMs`.
   */
  proposeMs: 1000,
  publishTimeoutMs: 10_000,
  retentionCount: 1000,
  /** Rules of the form `PATTERN=COUNT` or `PATTERN=newest`, which override `retentionCount` for matching channels. */
  channelRetention: [] as readonly string[],
  retentionMs: 300_000,
  retentionBytes: 256 * 2 ** 20,
  /**
   * Publishes are refused while more than this many bytes of messages wait for acknowledgement by the other members.
   */
  unacknowledgedBytes: 64 * 2 ** 20,
  /** The maximum number of publishes that may wait while the node has no view, or the view is changing. */
  queueMax: 10_000,
  /** The heap memory that channels, polls and streams may use before new ones are refused. 0 means no limit. */
  memoryBytes: 0,
  subscribersMax: 100_000,
  /** The maximum number of subscriptions, where each waiting poll or stream counts once for each of its channels. */
  subscriptionsMax: 10_000_000,
  channelsMax: 1_000_000,
  /**
   * The percentage of a shared limit that one database may use, measured against what the other databases leave free.
   */
  databaseShare: 90,
  /** The percentage of a database's room for polls and streams that one token subject may use. */
  subjectShare: 90,
  keysMax: 1_000_000,
  membersMax: 64,
  cursorOriginsMax: 256,
  /** Maximum size of the messages in one answer, and in one frame between nodes. One message always fits. */
  answerBytes: 2 ** 18,
  frameBytes: 256 * 1024,
  /** The maximum number of messages in one batch to a stream. Further messages follow immediately in the next batch. */
  streamBatchMax: 1000,
  /**
   * The work budget of one step, in the units of `Results.work`. When it is used up, remaining subscribers are deferred
   * to later steps.
   */
  stepWorkMax: 10_000,
  /**
   * If a subscriber's patterns match more channels than this, it reads by scanning the log, which is then faster than
   * merging the channels' rings.
   */
  patternChannelsMax: 256,
  /** The maximum number of channels from which one request with `from=last` may take messages. */
  lastChannelsMax: 10_000,
  /**
   * A room member stays listed for `presenceTimeoutMs` after the last sign of its client, and for `presenceGraceMs`
   * after its connection has closed.
   */
  presenceTimeoutMs: 60_000,
  presenceGraceMs: 10_000,
  /** A room with more members than this is announced with their count only, and without their ids. */
  presenceMembersMax: 100,
}

export type CoreOptions = Readonly<typeof coreDefaults>

/** Returns how long the status shows a node after its last sign of life. */
export const shownMs = (hasLeft: boolean, { leftMs, goneMs }: CoreOptions): number =>
  hasLeft ? Math.min(leftMs, goneMs) : goneMs
