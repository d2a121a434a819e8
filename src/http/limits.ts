// The limits and timeouts of the client port, with their defaults.

/**
 * The limits and settings of the client port, with their defaults. The limits bound the memory and time that one
 * client, and all clients together, can take.
 */
export const httpDefaults = {
  /** The most bytes in one message, and in the body of any request other than a publish. More get status 413. */
  bodyBytes: 2 ** 20,
  /** The most bytes in the body of a publish, which may hold many messages. More get status 413. */
  batchBytes: 8 * 2 ** 20,
  /**
   * The most bytes in all bodies and WebSocket messages that are still arriving. Beyond them, requests get status 503.
   */
  inboundBytes: 128 * 2 ** 20,
  /**
   * The heap for large request heads and fragments of WebSocket messages. A node uses a quarter of `--max-memory` if
   * that is more. Beyond it, requests get status 503.
   */
  requestMemoryBytes: 16 * 2 ** 20,
  /**
   * The most bytes of unread responses on all connections. Beyond them, the clients that leave most unread are
   * disconnected.
   */
  outboundTotalBytes: 256 * 2 ** 20,
  /** The most messages in one publish, where a message counts once for each of its channels. More get status 400. */
  messagesPerRequest: 1000,
  /** The most channels in one poll or subscription. More get status 400. */
  channelsPerRequest: 1000,
  /** The most patterns in one subscription, and below it the most stars in one pattern. More get status 400. */
  patternsPerRequest: 32,
  starsPerPattern: 8,
  /** The most bytes in the id of a room member, and below it in the member's `info` as JSON. More get status 400. */
  memberBytes: 128,
  infoBytes: 512,
  /**
   * How long a room member stays present without a sign of life. A member's poll waits at most half as long, and its
   * event stream ends after twice as long.
   */
  presenceTimeoutMs: 60_000,
  /**
   * The most subscriptions on one connection, and below it the most channels in all of them. More get the error
   * `bad_request`.
   */
  subscriptionsPerConnection: 1000,
  channelsPerConnection: 10_000,
  /** The largest `limit` that a poll may ask for. A larger one gets status 400. */
  pollLimitMax: 1000,
  /** The most bytes of UTF-8 in the name of a channel or a database. More get status 400. */
  channelBytes: 256,
  /** The most bytes of UTF-8 in an idempotency key. More get status 400. */
  keyBytes: 256,
  /** The deepest nesting of objects and arrays in a body, counting the outermost. A deeper body gets status 400. */
  jsonDepth: 64,
  /**
   * The most properties, array elements and escapes in a body. No message of 1 MiB has this many. More get status 413.
   */
  jsonValues: 600_000,
  /** The most bytes in the request line and the headers together. More get status 431. */
  headerBytes: 16 * 1024,
  /** The most header lines in a request. More get status 431. */
  headersMax: 100,
  /** The most bytes in a request's URL. More get status 431. */
  urlBytes: 8 * 1024,
  /**
   * The time limit for a request's headers, from its first byte, or for a new connection from when it opened. After it,
   * the client gets status 408.
   */
  headerTimeoutMs: 10_000,
  /**
   * The time limit for a whole request or WebSocket message, from its first byte. After it, the client gets status 408.
   */
  bodyTimeoutMs: 30_000,
  /** How often the time limits of connections are checked. A limit may therefore take effect up to this much later. */
  checkMs: 5000,
  /**
   * An idle connection is closed after this time. It is longer than the defaults of common proxies, because the proxy
   * must be the one that closes first.
   */
  keepAliveMs: 65_000,
  /**
   * The time that a client has to read a response, plus its length divided by `writeBytesPerSecond`. A slower client is
   * disconnected.
   */
  writeTimeoutMs: 10_000,
  writeBytesPerSecond: 64 * 1024,
  /**
   * How long the node keeps reading after it has closed its side of a connection. A client that is still sending would
   * otherwise lose the last response.
   */
  lingerMs: 2000,
  /**
   * The most closed connections that linger at the same time. Any further one is closed as soon as its last bytes are
   * sent.
   */
  lingerMax: 256,
  /**
   * The body of a refused request is read and discarded up to this size, to keep the connection usable. With a larger
   * body, the connection is closed.
   */
  dropBytes: 64 * 1024,
  /** Each kind of client error is logged at most once per address in this time. */
  reportMs: 60_000,
  /** The most open connections. Further ones get status 503. */
  connectionsMax: 48_000,
  /** The most open connections from one address, except for trusted proxies. Further ones get status 503. */
  connectionsPerAddressMax: 12_000,
  /**
   * The time in each event-loop turn for deferred work, such as new connections, pipelined requests and expired time
   * limits. See `WorkQueue`.
   */
  turnMs: 0.25,
  /**
   * The most publishes on one WebSocket that may await their response. Further ones get the error `too_many_requests`.
   */
  pipelineMax: 256,
  /**
   * The messages that one client may publish per second, or 0 for no limit. Beyond the rate, publishes get status 429.
   */
  publishRate: 0,
  /** With a `publishRate`, the most messages that one client may publish in a burst. */
  publishBurst: 1000,
  /**
   * How long a connection is paused after a publish was refused for its rate, which slows down clients that retry
   * immediately.
   */
  publishPauseMs: 50,
  /** The most clients whose publish rate is tracked. Beyond that, the least recently active ones are forgotten. */
  publishClients: 65_536,
  /** The addresses and networks of the proxies whose `X-Forwarded-For` is trusted. */
  trustedProxies: [] as readonly string[],
  /**
   * The number of proxies that every request passes through. It replaces `trustedProxies` if their addresses are
   * unknown.
   */
  proxyCount: 0,
  /** The longest time that any poll waits for messages. */
  longPollTimeoutMs: 300_000,
  /** How long a poll of the native interface waits if it names no `timeout`. */
  pollTimeoutMs: 30_000,
  /** The most messages in the response to a poll of the native interface that names no `limit`. */
  pollLimit: 100,
  /**
   * The percentage of the limits on streams and `inboundBytes` that one database may use, of what the other databases
   * leave free.
   */
  databaseShare: 90,
  /** The percentage of its database's share that one token subject may use, of what the other subjects leave free. */
  subjectShare: 90,
  /** The most open event streams and WebSockets. Further ones get status 503. */
  streamsMax: 12_000,
  /** The longest time without data on a stream. After it, the node sends a heartbeat. */
  heartbeatMs: 25_000,
  /**
   * How long a stream may have unsent bytes, plus their number divided by `writeBytesPerSecond`. A slower subscriber is
   * disconnected.
   */
  slowMs: 10_000,
  /** A stream whose socket is full is closed once it has missed this many bytes of messages. */
  slowBytes: 2 ** 20,
  /**
   * The bytes of messages that a stream reads at a time while it catches up. A larger message is still sent, on its
   * own.
   */
  pageBytes: 64 * 1024,
  /**
   * The most bytes in a message that a WebSocket client sends, counting all of its fragments. More close the socket
   * with code 1009.
   */
  frameBytes: 8 * 2 ** 20,
  /** The most fragments of one WebSocket message. More close the socket with code 1008. */
  fragmentsMax: 4096,
  /**
   * When an event stream ends, its client is told to reconnect after a random delay between this time and twice as
   * much.
   */
  retryMs: 1000,
  /** How often all streams are checked for heartbeats, slow clients and expired tokens. */
  streamCheckMs: 1000,
  /** A Tryton client that polls without a known message id gets the messages of this many recent milliseconds. */
  firstPollWindowMs: 5000,
  /** Whether common requests are parsed without node:http. Only tests turn this off. */
  fastPath: true,
  /** If true, client connections use only documented functions of Node.js, which is slower. */
  standardSockets: false,
  /** The origins whose pages may use this node, such as `https://example.org`, or `*` for all. */
  corsOrigins: [] as readonly string[],
  /** The host names under which a node answers requests without a token, or `*` for any. Other names get status 421. */
  allowedHosts: [] as readonly string[],
}

export type HttpOptions = Readonly<typeof httpDefaults>
