/**
 * Limits of the client port. They bound the memory that one client, and all clients together, can use. Each limit
 * names the status of the error response beyond it.
 */
export const httpDefaults = {
  /** One message, and the body of every request but a publish. 413 */
  bodyBytes: 2 ** 20,
  /** The body of a publish: many messages, each of at most `bodyBytes`. 413 */
  batchBytes: 8 * 2 ** 20,
  /** Bytes of all bodies and WebSocket messages that are being received. 503 */
  inboundBytes: 128 * 2 ** 20,
  /** Heap for large heads and parts of WebSocket messages. A node takes a quarter of `--max-memory` if that is more. 503 */
  requestMemoryBytes: 16 * 2 ** 20,
  /** Bytes of unread responses on all connections. Beyond this, connections that do not read at once are closed. */
  outboundTotalBytes: 256 * 2 ** 20,
  /** Messages in one publish. A message counts once for each of its channels. 400 */
  messagesPerRequest: 1000,
  /** Channels in one poll. 400 */
  channelsPerRequest: 1000,
  /** Patterns of one subscriber, and stars in a pattern. 400 */
  patternsPerRequest: 32,
  starsPerPattern: 8,
  /** The id of a member of a room, and its info as JSON. 400 */
  memberBytes: 128,
  infoBytes: 512,
  /** A member's poll waits half of this at most, and its event stream lasts twice as long. */
  presenceTimeoutMs: 60_000,
  /** Subscriptions on one connection, and their channels together. 400 */
  subscriptionsPerConnection: 1000,
  channelsPerConnection: 10_000,
  /** The largest `limit` of a poll. 400 */
  pollLimitMax: 1000,
  /** A channel's or a database's name in UTF-8. 400 */
  channelBytes: 256,
  /** An idempotency key in UTF-8. 400 */
  keyBytes: 256,
  /** Levels of objects and arrays in a body, the outermost included. 400 */
  jsonDepth: 64,
  /** Members, elements and escapes in a body. Any message of 1 MiB has fewer. 413 */
  jsonValues: 600_000,
  /** Request line and headers together. 431 */
  headerBytes: 16 * 1024,
  /** Header lines. 431 */
  headersMax: 100,
  /** The request's target. 431 */
  urlBytes: 8 * 1024,
  /** Time for the headers, from the first byte or, without one, from connecting. 408 */
  headerTimeoutMs: 10_000,
  /** Time for a whole request or WebSocket message, from the first byte. 408 */
  bodyTimeoutMs: 30_000,
  /** How often time limits are checked. A limit may take effect this much later. */
  checkMs: 5000,
  /** Idle connections are closed after this time. It is longer than in common proxies, which must close first. */
  keepAliveMs: 65_000,
  /**
   * Time to read a response, in addition to its length divided by `writeBytesPerSecond`. Then the connection is
   * closed.
   */
  writeTimeoutMs: 10_000,
  writeBytesPerSecond: 64 * 1024,
  /** How long to read on after an error response. A client that is still sending would lose the response otherwise. */
  lingerMs: 2000,
  /** Refused connections that are still read. Further ones are closed without a response. */
  lingerMax: 256,
  /** A refused body up to this size is read and dropped. With a larger one the connection is closed. */
  dropBytes: 64 * 1024,
  /** Client errors are logged once for each address in this time. */
  reportMs: 60_000,
  /** Open connections. 503 */
  connectionsMax: 48_000,
  /** Open connections from one address; those of trusted proxies count for the node only. 503 */
  connectionsPerAddressMax: 12_000,
  /**
   * Time per event-loop turn for deferred work: new connections, pipelined requests, closed connections, expired time
   * limits. See `WorkQueue`.
   */
  turnMs: 0.25,
  /** Publishes on one WebSocket that wait for a response. 429 */
  pipelineMax: 256,
  /** Messages that one client may publish each second. 0: no limit. 429 */
  publishRate: 0,
  /** Messages that one client may publish at once if there is a rate. 429 */
  publishBurst: 1000,
  /** How long a connection is held up by a publish that is refused for its rate. */
  publishPauseMs: 50,
  /** Clients tracked by the rate limit. Beyond this, the oldest entries are dropped. */
  publishClients: 65_536,
  /** Addresses and networks of the proxies whose X-Forwarded-For counts. */
  trustedProxies: [] as readonly string[],
  /** The number of proxies that every request passes, if their addresses are unknown. */
  proxyCount: 0,
  /** Maximum time that a poll waits. */
  longPollTimeoutMs: 300_000,
  /** How long a native poll without `timeout` waits. */
  pollTimeoutMs: 30_000,
  /** Maximum messages in the response to a native poll without `limit`. */
  pollLimit: 100,
  /** Percent of the streams and of `inboundBytes` that one database may use, of what other databases leave. */
  databaseShare: 90,
  /** The same for one subject within its database. */
  subjectShare: 90,
  /** Open streams. 503 */
  streamsMax: 12_000,
  /** Maximum time without data on a stream. */
  heartbeatMs: 25_000,
  /** How long a stream may have unsent bytes, in addition to their number divided by `writeBytesPerSecond`. */
  slowMs: 10_000,
  /** Bytes of messages that a blocked stream may miss before it is closed. */
  slowBytes: 2 ** 20,
  /** Bytes of messages that a stream reads at a time while it catches up. One message always fits. */
  pageBytes: 64 * 1024,
  /** A frame that a WebSocket client sends, or all fragments of one together; closed with 1009 */
  frameBytes: 8 * 2 ** 20,
  /** Fragments of one frame; closed with 1008 */
  fragmentsMax: 4096,
  /** When a stream ends, its client is told to reconnect after this time, or up to twice that. */
  retryMs: 1000,
  /** How often all streams are checked. */
  streamCheckMs: 1000,
  /** Tryton clients without a known id get the messages of this last period. */
  firstPollWindowMs: 5000,
  /** Use the fast path. Only tests turn it off. */
  fastPath: true,
  /** Use only documented functions of Node.js for client connections. */
  standardSockets: false,
  /** Origins whose pages may use this node (`https://example.org`), or `*` for all. */
  corsOrigins: [] as readonly string[],
  /** Host names for which a node answers without a token; `*` for any. 421 */
  allowedHosts: [] as readonly string[],
}

export type HttpOptions = Readonly<typeof httpDefaults>
