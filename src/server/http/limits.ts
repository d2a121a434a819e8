// The limits and timeouts of the client port, with their defaults.
import { maxGrantBytes } from '../../shared/token-limits.js'
import { sheddingDefaults } from '../runtime/work-queue.js'

/**
 * The limits and settings of the client port, with their defaults. The limits bound the memory and time that one
 * client, and all clients together, can take.
 */
export const httpDefaults = {
  /**
   * The maximum size in bytes of one message, and of the body of any request other than a publish. A larger one gets
   * status 413.
   */
  maxMessageBytes: 2 ** 20,
  /**
   * The maximum size in bytes of the body of a publish, which may hold many messages. A larger body gets status 413.
   */
  maxBatchBytes: 8 * 2 ** 20,
  /**
   * The maximum total size of all request bodies and WebSocket messages that are still arriving. Above it, requests get
   * status 503.
   */
  maxInboundBytes: 128 * 2 ** 20,
  /**
   * The maximum heap memory for large request headers, fragments of WebSocket messages, and buffered input from clients
   * that have not authenticated yet. A node raises this to a quarter of `--max-memory` if that is larger. When the
   * memory is used up, the heaviest client gets status 503, or loses connections.
   */
  maxRequestMemoryBytes: 16 * 2 ** 20,
  /**
   * The budget of `SocketBuffers` for the output that the kernel has not taken yet, on all connections. What WebSocket
   * compression keeps is a part of this memory.
   */
  maxOutboundTotalBytes: 256 * 2 ** 20,
  /** The budget of `SocketBuffers` for the data in the kernel's buffers, which a node derives from its memory. */
  maxSocketBufferBytes: Number.POSITIVE_INFINITY,
  /**
   * The maximum number of messages in one publish, where a message counts once for each of its channels. A larger batch
   * gets status 400.
   */
  maxMessagesPerRequest: 1000,
  /** The maximum number of channels in one poll or subscription. A request with more gets status 400. */
  maxChannelsPerRequest: 1000,
  /** The maximum number of channel patterns in one subscription. A request with more gets status 400. */
  maxPatternsPerRequest: 32,
  /** The maximum number of `*` wildcards in one channel pattern. A pattern with more gets status 400. */
  maxStarsPerPattern: 8,
  /** The maximum length in bytes of the id under which a client joins a presence room. A longer id gets status 400. */
  maxMemberBytes: 128,
  /**
   * The maximum size in bytes of `info`, the JSON profile that a client shows to other members of a presence room. A
   * larger one gets status 400.
   */
  maxInfoBytes: 512,
  /**
   * How long a member of a presence room stays listed without proof that it is still connected. A new request is such
   * proof. So the node ends a member's long poll after at most half this time, and makes a member's SSE connection
   * reconnect after twice this time.
   */
  presenceTimeoutMs: 60_000,
  /** The maximum number of subscriptions on one connection. A further one gets the error `bad_request`. */
  maxSubscriptionsPerConnection: 1000,
  /**
   * The maximum total number of channels in all subscriptions of one connection. A subscription that exceeds it gets
   * the error `bad_request`.
   */
  maxChannelsPerConnection: 10_000,
  /** The largest `limit` that a poll may ask for. A larger one gets status 400. */
  maxPollLimit: 1000,
  /** The maximum length of a channel or tenant name, in bytes of UTF-8. A longer name gets status 400. */
  maxChannelBytes: 256,
  /** The maximum length of an idempotency key, in bytes of UTF-8. A longer key gets status 400. */
  maxKeyBytes: 256,
  /** The deepest nesting of objects and arrays in a body, counting the outermost. A deeper body gets status 400. */
  maxJsonDepth: 64,
  /**
   * The maximum number of JSON properties, array elements and string escapes in a body. A body with more gets status
   * 413. The default is high enough for any message of 1 MiB.
   */
  maxJsonValues: 600_000,
  /** The maximum total size in bytes of the request line and the headers. A larger request gets status 431. */
  maxHeaderBytes: 16 * 1024,
  /** The maximum number of header lines in a request. A request with more gets status 431. */
  maxHeaders: 100,
  /** The maximum length in bytes of a request's URL. A longer URL gets status 431. */
  maxUrlBytes: 8 * 1024,
  /**
   * The time limit for receiving a request's headers. It starts with the request's first byte, or when a new connection
   * opens. A slower client gets status 408. A Centrifugo client has the same time again to authenticate.
   */
  headerTimeoutMs: 10_000,
  /**
   * The time limit for a whole request or WebSocket message, from its first byte. After it, the client gets status 408.
   */
  bodyTimeoutMs: 30_000,
  /** How often the time limits of connections are checked. A limit may therefore take effect up to this much later. */
  checkMs: 5000,
  /**
   * The idle timeout of keep-alive connections while the node is not ready. It is short, because a client that reuses
   * such a connection wastes an attempt on this node.
   */
  unreadyKeepAliveMs: 1000,
  /**
   * An idle connection is closed after this time. It is longer than the defaults of common proxies, because the proxy
   * must be the one that closes first.
   */
  keepAliveTimeoutMs: 65_000,
  /** The base time that a client has to read a response. A slower client is disconnected. */
  writeTimeoutMs: 10_000,
  /**
   * The lowest reading speed that is accepted, in bytes per second. The time that a response takes at this speed is
   * added to `writeTimeoutMs`.
   */
  minWriteBytesPerSecond: 64 * 1024,
  /**
   * How long the node keeps reading after it has closed its side of a connection. A client that is still sending would
   * otherwise lose the last response.
   */
  lingerMs: 2000,
  /**
   * The maximum number of closing connections from which the node still reads and discards input, so that a TCP reset
   * does not destroy their last response (see `lingerMs`). Any further connection is closed fully as soon as its last
   * bytes are sent.
   */
  maxLinger: 256,
  /**
   * The body of a refused request is read and discarded up to this size, to keep the connection usable. With a larger
   * body, the connection is closed.
   */
  maxDropBytes: 64 * 1024,
  /** Each kind of client error is logged at most once per address in this time. */
  reportMs: 60_000,
  /** The maximum number of open connections. Further connections get status 503. */
  maxConnections: 48_000,
  /**
   * The limits of `ConnectionMemory`, which a node derives from its memory. While the port has `maxUserConnections`
   * user connections, a request on a new connection gets status 503.
   */
  maxUserConnections: Number.POSITIVE_INFINITY,
  connectionReserveBytes: Number.POSITIVE_INFINITY,
  /**
   * The maximum number of open connections from one address. Further connections get status 503. Behind a trusted
   * proxy, it limits the connections of a forwarded address that have not shown a valid token.
   */
  maxConnectionsPerAddress: 12_000,
  /**
   * How many connections above `maxConnections` or `maxConnectionsPerAddress` stay open until their request has
   * arrived, so that a full node still responds to health checks. If there are more, the oldest is closed.
   */
  maxExcess: 256,
  /**
   * The time in each event-loop turn for deferred work, such as new connections, pipelined requests and expired time
   * limits. See `WorkQueue`.
   */
  turnMs: 0.25,
  shedding: sheddingDefaults,
  /**
   * The maximum number of publishes in flight on one WebSocket. Further publishes get the error `too_many_requests`.
   * Those of a Centrifugo client wait instead.
   */
  maxPipeline: 256,
  /**
   * The messages that one client may publish per second, or 0 for no limit. Beyond the rate, publishes get status 429.
   */
  publishRate: 0,
  /** The maximum number of messages that one client may publish in a burst, if `publishRate` is set. */
  publishBurst: 1000,
  /**
   * The number of bytes that count as one message for the publish rate limit. A request is charged by its size or by
   * its number of messages, whichever is more.
   */
  publishUnitBytes: 4096,
  /**
   * How long a connection is paused after a publish was refused for its rate, which slows down clients that retry
   * immediately.
   */
  publishPauseMs: 50,
  /**
   * The maximum number of clients whose publish rate is tracked. Beyond that, the least recently active clients are
   * forgotten.
   */
  maxPublishClients: 65_536,
  /** The addresses and networks of the proxies whose `X-Forwarded-For` is trusted. */
  trustProxy: [] as readonly string[],
  /**
   * The number of proxies that every request passes through. It replaces `trustProxy` if their addresses are
   * unknown.
   */
  proxyHops: 0,
  /** The longest time that any poll waits for messages. */
  longPollTimeoutMs: 300_000,
  /** How long a long poll of Carillon's own HTTP API waits for messages if the request has no `timeout`. */
  pollTimeoutMs: 30_000,
  /** The maximum number of messages in the response to a poll that specifies no `limit`. */
  defaultPollLimit: 100,
  /**
   * The most that one tenant may use of `maxStreamingConnections` and of `maxInboundBytes`, as a percentage of what the
   * other tenants leave free.
   */
  maxTenantShare: 90,
  /** The maximum number of open SSE and WebSocket connections. Further ones get status 503. */
  maxStreamingConnections: 12_000,
  /** The longest time without data on a push connection. After it, the node sends a heartbeat. */
  heartbeatIntervalMs: 25_000,
  /**
   * How long a push connection's client may leave data unread before it is disconnected as too slow. The limit is
   * extended by the time that reading this data would take at `minWriteBytesPerSecond`.
   */
  slowMs: 10_000,
  /**
   * Messages are skipped while a push connection's send buffer is full. Once more than this many bytes have been
   * skipped, the connection is closed.
   */
  maxSkippedBytes: 2 ** 20,
  /**
   * How many bytes of stored messages are fetched at a time for a subscription that is catching up. A larger message is
   * still sent, on its own.
   */
  maxPageBytes: 64 * 1024,
  /**
   * The maximum size in bytes of a message from a WebSocket client, counting all of its fragments. A larger message
   * closes the socket with code 1009.
   */
  maxClientFrameBytes: 8 * 2 ** 20,
  /**
   * The maximum size in bytes of a message from a Centrifugo client that has not authenticated yet. After
   * authentication, the limit grows by `maxMessageBytes`. A larger message closes the socket with code 1009.
   */
  maxConnectBytes: 64 * 1024,
  /**
   * The maximum size in bytes of a Centrifugo client's first message, once the connect command at its start has
   * succeeded. centrifuge-js sends all its subscriptions in that message. The default suffices for
   * `maxSubscriptionsPerConnection` subscribe commands, each with the longest channel, token and cursor.
   */
  maxReconnectBytes: 13 * 2 ** 20,
  /** The maximum size in bytes of a subscription token. */
  maxSubscriptionTokenBytes: maxGrantBytes,
  /** The most subscription tokens of one subscription or publish. Each channel is looked up in all of them. */
  maxSubscriptionTokens: 256,
  /** How long a Centrifugo client waits for the error if the token of its connect command is refused. */
  refusedTokenMs: 1000,
  /**
   * The most messages that a Centrifugo client can recover. A client that has missed more is told `recovered: false`.
   */
  maxRecoveryMessages: 1000,
  /**
   * The most bytes that a Centrifugo client can recover. The reply is one WebSocket message, which some SDKs limit to 1
   * MiB.
   */
  maxRecoveryBytes: 512 * 1024,
  /**
   * When the node tells a Centrifugo client to subscribe again, the client has this long to do so, counted from when it
   * has read that instruction. After this time, the node makes the client reconnect.
   */
  resubscribeMs: 5000,
  /** The maximum number of fragments of one WebSocket message. A message with more closes the socket with code 1008. */
  maxFragments: 4096,
  /** Whether WebSocket clients may negotiate `permessage-deflate`. */
  compression: true,
  /** The patterns of `--delta-channels`, and the rules of `--channel-retention`. See `DeltaChannels`. */
  deltaChannels: [] as readonly string[],
  channelRetention: [] as readonly string[],
  /**
   * How many bytes are compressed in a second, which takes about a fifth of a core. A message counts once for all
   * subscribers that share its frame. Further messages are sent without compression.
   */
  maxCompressedBytesPerSecond: 8 * 2 ** 20,
  /**
   * When an SSE connection ends, its client is told to reconnect after a random delay between this time and twice this
   * time.
   */
  retryMs: 1000,
  /** How often all push connections are checked for heartbeats, slow clients and expired tokens. */
  pushCheckMs: 1000,
  /**
   * How far back in time, in milliseconds, a poll starts if it comes from a client of Tryton (an ERP system) and names
   * no known message id to resume from.
   */
  firstPollWindowMs: 300_000,
  /** The same for popups, if that poll also names a chat. See `server/protocols/tryton/poll.ts`. */
  chatPopupWindowMs: 5000,
  /**
   * How long such a poll with a chat waits for a message, before it gets a position instead. It is not 0, because the
   * desktop client stops listening if the response overtakes the start of its thread, and because a client that drops
   * the position would poll in a tight loop.
   */
  positionWaitMs: 100,
  /** Whether common requests are parsed without node:http. Only tests turn this off. */
  fastPath: true,
  /** If true, client connections use only documented functions of Node.js, which is slower. */
  standardSockets: false,
  /** If true, the demo at `/example` is served even with access control. */
  example: false,
  /**
   * The ids that this node accepts when a client names the cluster that it expects. The first is the current id, which
   * the node tells to clients. The others date from before a secret rotation. See `identifyCluster`.
   */
  clusterIds: [] as readonly string[],
  /** The origins whose pages may use this node, such as `https://example.org`, or `*` for all. */
  corsOrigins: [] as readonly string[],
  /** The host names for which a node serves requests without a token, or `*` for any. Other names get status 421. */
  allowHost: [] as readonly string[],
}

/**
 * Returns `maxClientFrameBytes` for a `maxBatchBytes`. The JavaScript client sends publishes of up to 64 KiB as frames
 * without knowing the node's limit, and one that is too large must not cost it the socket.
 */
export const computeMaxFrameBytes = (maxBatchBytes: number): number => Math.max(maxBatchBytes, 2 ** 16)

export type HttpOptions = Readonly<typeof httpDefaults>
