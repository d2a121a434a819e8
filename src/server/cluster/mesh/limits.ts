// The time limits and size limits of the links between nodes.

/**
 * The default limits of the peer port. The first three limits apply to unauthenticated peers, and the rest to all
 * peers.
 */
export const peerDefaults = {
  /**
   * The maximum number of bytes that a peer may send before it is authenticated. If it sends more, the connection is
   * closed with code 4400. The same limit applies to the peer's HTTP headers, with status 431.
   */
  maxPreauthBytes: 4096,
  /** The time limit for the whole handshake, after which the peer gets close code 4408. */
  preauthMs: 5000,
  /**
   * The maximum number of unauthenticated connections. At the limit, the node picks the remote address with the most
   * such connections, and closes that address's oldest connection with status 503 or close code 1013.
   */
  maxUnauthenticated: 64,
  /**
   * The maximum size of one frame, in bytes. A larger frame closes the link with code 1009. A frame must hold the
   * largest message that any node may accept (16 MiB), after 512 KiB of other messages. The rest is a margin for each
   * message's tenant, publisher, sender and position. The core does not count those bytes, and they can make a short
   * message more than ten times as large.
   */
  maxPeerFrameBytes: 24 * 2 ** 20,
  /**
   * The maximum number of WebSocket fragments in one frame. A frame with more fragments closes the link with code 1008.
   */
  maxFragments: 64,
  /**
   * The maximum size of a link's send queue, in bytes. If the queue grows larger, the link is closed with code 1013.
   */
  maxQueueBytes: 64 * 2 ** 20,
  /** While a link's send queue is larger than this, the ephemeral messages for its peer are dropped. */
  maxEphemeralQueueBytes: 2 ** 18,
  /** The maximum number of links that a node accepts. Further peers are refused with close code 1013. */
  maxLinks: 512,
  /** The maximum number of addresses that a node dials, including the `--join` addresses. */
  maxAddresses: 1024,
  /**
   * The maximum delay before the first attempt to restore a lost link. It is shorter than any process restart. So if
   * the peer has crashed, its port still refuses the connection, which reveals the crash immediately.
   */
  redialMs: 10,
  /** The delay before the second attempt to restore a lost link. */
  redialAgainMs: 80,
  /** The delay before the third attempt to restore a link. It doubles with each further attempt, up to `maxDialMs`. */
  minDialMs: 150,
  /**
   * The maximum delay between two connection attempts. It is well below the core's `bootstrapMs`, so that a cluster
   * finds a restarted node before that node concludes that it is alone.
   */
  maxDialMs: 1000,
  /** The interval between DNS lookups of the host names in `--join`. */
  resolveMs: 5000,
  /**
   * When a peer that already has a link dials again, the existing link is pinged. If no pong arrives within this time,
   * the new link replaces the existing link.
   */
  probeMs: 500,
  /** A link is replaced if nothing, not even a pong, arrives for this long. */
  silentMs: 8000,
  /**
   * After a reload has removed a secret or CA, a cluster member has this long to authenticate again on a new link. Its
   * old link is then closed with code 1013.
   */
  proveAgainMs: 3000,
  /** How long new connections are refused from a peer that has violated the protocol. */
  blockedMs: 10_000,
  /**
   * How long a peer is reported as incompatible after a protocol error has closed its link. This is longer than the ban
   * on reconnecting (`blockedMs`), so that the report does not flap if the next link fails in the same way.
   */
  incompatibleMs: 30_000,
  /** How long a closing link may take before its socket is destroyed. */
  closeMs: 1000,
  /**
   * Connections that are refused from the same address for the same reason are logged at most once in this interval.
   */
  reportMs: 60_000,
  /** True if links use only public APIs of Node.js. */
  standardSockets: false,
}

export type PeerOptions = Readonly<typeof peerDefaults>

/**
 * Returns the WebSocket options for both ends of a link. Compression is off, because a small frame could expand a
 * thousandfold.
 */
export const socketOptions = (options: PeerOptions) => ({
  perMessageDeflate: false,
  maxPayload: options.maxPeerFrameBytes,
  maxFragments: options.maxFragments,
  closeTimeout: options.closeMs,
})
