/**
 * Limits of the peer port with their defaults. The number at the end is the close code or HTTP status.
 * The first group applies to unauthenticated peers, the rest to all.
 */
export const peerDefaults = {
  /** Maximum bytes before a peer has proven the secret; the same limit applies to its headers. 4400, 431 */
  preauthBytes: 4096,
  /** Time limit for the whole handshake. 4408 */
  preauthMs: 5000,
  /** Maximum unauthenticated peers. Then the oldest of the address with the most connections is closed. 503, 1013 */
  unauthenticatedMax: 64,
  /** Maximum bytes of one frame. 1009 */
  frameBytes: 4 * 2 ** 20,
  /** Maximum WebSocket fragments of one frame. 1008 */
  fragmentsMax: 64,
  /** Maximum unsent bytes of one link. Beyond it, the link is closed. 1013 */
  queueBytes: 64 * 2 ** 20,
  /** Maximum links. 1013 */
  linksMax: 512,
  /** Maximum addresses to dial, including those of `--join`. */
  addressesMax: 1024,
  /**
   * Longest delay before a lost link is dialled again. A restart takes longer, so a refused connection means that the
   * peer is dead.
   */
  redialMs: 10,
  /** Delay before the second attempt. */
  redialAgainMs: 80,
  /** Delay before the third attempt. It doubles with each further one, up to the maximum. */
  dialMinMs: 150,
  dialMaxMs: 3000,
  /** Interval between DNS lookups of the names in `--join`. */
  resolveMs: 5000,
  /** Time limit for an old link to answer a ping when the same peer dials again. */
  probeMs: 500,
  /** A link is replaced if nothing, not even a pong, arrives for this long. */
  silentMs: 8000,
  /** Time limit for a member to prove itself on a new link, after a reload has removed a secret or a CA. 1013 */
  proveAgainMs: 3000,
  /** How long a peer that broke the protocol is blocked. */
  blockedMs: 10_000,
  /** Time limit for closing a link. After it, the socket is destroyed. */
  closeMs: 1000,
  /** The same refusal of one address is logged at most once per interval. */
  reportMs: 60_000,
}

export type PeerOptions = Readonly<typeof peerDefaults>

/**
 * Options for both ends of a link. Compression is off, because a small frame could expand a thousandfold.
 * The types of ws do not include `closeTimeout` yet.
 */
export const socketOptions = (options: PeerOptions) => ({
  perMessageDeflate: false,
  maxPayload: options.frameBytes,
  maxFragments: options.fragmentsMax,
  closeTimeout: options.closeMs,
})
