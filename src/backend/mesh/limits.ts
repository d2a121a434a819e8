// The time limits and size limits of the links between nodes.

/**
 * The limits of the peer port, with their defaults. The first three apply to unauthenticated peers, and the rest to
 * all.
 */
export const peerDefaults = {
  /**
   * The most bytes that a peer may send before it is authenticated. More close the connection with code 4400. The same
   * limit applies to its HTTP headers, with status 431.
   */
  preauthBytes: 4096,
  /** The time limit for the whole handshake, after which the peer gets close code 4408. */
  preauthMs: 5000,
  /**
   * The most unauthenticated connections. At the limit, the oldest connection of the address that has the most is
   * closed, with status 503 or close code 1013.
   */
  unauthenticatedMax: 64,
  /** The most bytes in one frame. A larger frame closes the link with code 1009. */
  frameBytes: 4 * 2 ** 20,
  /** The most WebSocket fragments of one frame. More close the link with code 1008. */
  fragmentsMax: 64,
  /** The most unsent bytes on one link. More close the link with code 1013. */
  queueBytes: 64 * 2 ** 20,
  /** The most links of one node. Further peers get close code 1013. */
  linksMax: 512,
  /** The most addresses that a node dials, including those of `--join`. */
  addressesMax: 1024,
  /**
   * The longest delay before a lost link is dialled again. It is shorter than any restart, so if the peer has crashed,
   * the attempt is refused and the crash is detected at once.
   */
  redialMs: 10,
  /** The delay before the second attempt to restore a lost link. */
  redialAgainMs: 80,
  /** The delay before the third attempt to restore a link. It doubles with each further attempt, up to `dialMaxMs`. */
  dialMinMs: 150,
  /**
   * The longest delay between two attempts. It is well below `bootstrapMs` of the core, so that a cluster finds a
   * restarted node before that node concludes that it is alone.
   */
  dialMaxMs: 1000,
  /** The interval between DNS lookups of the host names in `--join`. */
  resolveMs: 5000,
  /**
   * How long an existing link may take to answer a ping when its peer dials again. If it does not answer, the new link
   * replaces it.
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
   * How long a peer counts as incompatible after a protocol error has closed its link. It is longer than `blockedMs`, so
   * that a lasting incompatibility shows again on the next link before this time is over.
   */
  incompatibleMs: 30_000,
  /** How long a closing link may take before its socket is destroyed. */
  closeMs: 1000,
  /**
   * Connections that are refused from the same address for the same reason are logged at most once in this interval.
   */
  reportMs: 60_000,
}

export type PeerOptions = Readonly<typeof peerDefaults>

/**
 * Returns the WebSocket options for both ends of a link. Compression is off, because a small frame could expand a
 * thousandfold.
 */
export const socketOptions = (options: PeerOptions) => ({
  perMessageDeflate: false,
  maxPayload: options.frameBytes,
  maxFragments: options.fragmentsMax,
  closeTimeout: options.closeMs,
})
