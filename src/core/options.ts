/**
 * Options of the core, in milliseconds, bytes or counts. `config/limits.ts` sets some of them from the
 * public options. The simulator sets them directly.
 */
export const coreDefaults = {
  name: 'node',
  /** host:port for other nodes. */
  address: '127.0.0.1:7500',
  /** Base URL for clients. */
  url: 'http://127.0.0.1:7400',
  /** An observer that is further behind the members serves no clients. Nor does a database on JetStream. */
  observerLagMs: 10_000,
  /**
   * True if there is no other node to join. The node is then ready at once. Otherwise it waits for a ready node, for up
   * to `bootstrapMs`.
   */
  founder: true,
  /** No view has fewer members. A node that reaches fewer serves no clients. */
  minMembers: 1,
  bootstrapMs: 2000,
  heartbeatMs: 250,
  /** A peer becomes suspect after this silence. */
  suspectMs: 3000,
  /** A node that was silent for this time is gone for good. Before that, it may be cut off and serve clients. */
  goneMs: 86_400_000,
  /** How long the status shows a node that has stopped cleanly. */
  leftMs: 180_000,
  /**
   * How long new records wait for further ones after a confirmation. Timers round it to whole milliseconds. A record
   * alone does not wait.
   */
  coalesceMs: 1.5,
  /** How long new records wait for the confirmation of earlier ones. */
  gatherMs: 10,
  /** Minimum time between two frames for observers. All records that are committed meanwhile go together. */
  observerPauseMs: 8,
  retransmitMs: 100,
  /** How far the wall clocks of nodes may differ before it is reported. */
  clockToleranceMs: 30_000,
  /** A view change waits this long for a new or dead node. A living member gets `suspectMs`. */
  proposeMs: 1000,
  publishTimeoutMs: 10_000,
  retentionCount: 1000,
  /** Rules that replace `retentionCount`. See `parseRetentionRule`. */
  channelRetention: [] as readonly string[],
  retentionMs: 300_000,
  retentionBytes: 256 * 2 ** 20,
  /** Publishes are refused if more bytes than this wait for confirmation. */
  unacknowledgedBytes: 64 * 2 ** 20,
  /** Maximum number of publishes that wait for a view. */
  queueMax: 10_000,
  /** Heap for channels, polls and streams, beyond which new ones are refused; 0 sets no limit. */
  memoryBytes: 0,
  subscribersMax: 100_000,
  /** Channels of all polls and streams that wait: each subscriber counts once for each of its channels. */
  subscriptionsMax: 10_000_000,
  channelsMax: 1_000_000,
  /** Percent of each limit that one database may use, of the part that other databases leave. */
  databaseShare: 90,
  /** The same for the polls and streams of one subject, as tokens name it. */
  subjectShare: 90,
  keysMax: 1_000_000,
  membersMax: 64,
  cursorOriginsMax: 256,
  /** Maximum size of the messages in one answer, and in one frame between nodes. One message always fits. */
  answerBytes: 2 ** 18,
  frameBytes: 256 * 1024,
  /** Maximum number of messages that a stream gets at once. The rest follows immediately. */
  streamBatchMax: 1000,
  /** The work after which a step defers the rest of a request, or further subscribers. See `Results.work`. */
  stepWorkMax: 10_000,
  /** Beyond this many channels of patterns, reading the log is faster than merging their rings. */
  patternChannelsMax: 256,
  /** Channels from which one `last` takes messages. */
  lastChannelsMax: 10_000,
  /** A member stays this long after the last sign of its client, and this long after its connection has closed. */
  presenceTimeoutMs: 60_000,
  presenceGraceMs: 10_000,
  /** A list with more members has their count only. */
  presenceMembersMax: 100,
}

export type CoreOptions = Readonly<typeof coreDefaults>

/** Returns how long the status shows a node after its last sign of life. */
export const shownMs = (hasLeft: boolean, { leftMs, goneMs }: CoreOptions): number =>
  hasLeft ? Math.min(leftMs, goneMs) : goneMs
