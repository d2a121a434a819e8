// Keeps exactly one authenticated WebSocket, a link, to each peer of this node.
//
// `Mesh` calls `Links` to send messages and to start or stop dialling. `Links` owns the peer port, the dialer and the
// handshake, and reports each new link, lost link and received message to the core. A link may lose messages when it is
// replaced, so the core retransmits whatever matters.

import { randomBytes } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import type { NodeId } from '../../../core/log/node-id.js'
import type { CounterValues } from '../../../core/metric-names.js'
import type { LinkMessage } from '../../../core/peer-messages.js'
import type { DialRefusal } from '../../../core/step.js'
import { AlignedInterval } from '../../runtime/clock.js'
import type { Tls } from '../../runtime/tls.js'
import type { ClusterTransportOptions } from '../transport.js'
import { encode } from '../wire/codec.js'
import { closeCodes, describeCloseCode, howToGrow, isResponse, PeerError } from '../wire/peer-error.js'
import { negotiateVersion, type Protocols } from '../wire/versions.js'
import { type DialFailure, dial } from './dial.js'
import { Dialer, type DialerDependencies, type DialOutcome } from './dialer.js'
import { HandshakeExchange, type Hello, nonceBytes, PeerHandshake, type Role } from './handshake.js'
import { checksUntilSilent, Link, type LinkEvents, type PeerConnection } from './link.js'
import { PeerListener, type UnauthenticatedPeer } from './listener.js'
import { RefusalLog } from './refusal-log.js'

export interface LinksOptions
  extends ClusterTransportOptions,
    Pick<DialerDependencies, 'options' | 'random' | 'resolve' | 'onOwnAddress'> {
  readonly cluster: string
  readonly protocols: Protocols
  /** True while this node admits no member. Observers and workers may still connect. */
  isClusterOfOne(): boolean
}

/** Reasons for a failed connection that occur in normal operation, and so are not logged. */
const unreported = new Set<number | string>([
  closeCodes.itself,
  closeCodes.doubled,
  closeCodes.goingAway,
  'ECONNREFUSED',
])

const alreadyLinked = new PeerError(closeCodes.doubled, 'linked already')

const admitsNoMember = new PeerError(closeCodes.clusterOfOne, `this node is a cluster of one: ${howToGrow}`)

/**
 * All links of a node to its peers.
 * 1. A peer has at most one link. If both nodes dial simultaneously, the link dialled by the node with the lower id is
 *    kept, unless that link is dead.
 * 2. A node dials a peer only if it has no link to that peer, or only a silent link. So when a peer dials again, its
 *    old link can be replaced without waiting for a TCP timeout.
 * 3. The accepting node decides last, by sending the final handshake frame. So the dialling node never has a link that
 *    the other node has refused.
 * 4. When a secret or CA is removed, all existing links are replaced by newly authenticated links.
 */
export class Links {
  readonly #links = new Map<NodeId, Link>()
  /** All open links, including those that were replaced but have not closed yet. */
  readonly #open = new Set<Link>()
  readonly #blockedUntil = new Map<NodeId, number>()
  /**
   * The peers with which an outgoing handshake is in progress. Tracking them prevents two links to a peer that is
   * reachable at two addresses.
   */
  readonly #inProgress = new Set<NodeId>()
  readonly #listener: PeerListener
  readonly #dialer: Dialer
  readonly #refusals: RefusalLog
  /** Incoming connections have a log of their own, so that strangers cannot displace the entries about known nodes. */
  readonly #incomingRefusals: RefusalLog
  readonly #abort = new AbortController()
  readonly #events: LinkEvents
  /** The frames and bytes sent to peers. A frame that goes to two peers counts twice. */
  readonly counters = { peer_frames_sent: 0, peer_bytes_sent: 0 } satisfies CounterValues
  #tls: Tls | undefined
  #trust: readonly string[]
  #trustRemovedMs = Number.NEGATIVE_INFINITY
  #checkTimer: AlignedInterval | undefined

  constructor(private readonly dependencies: LinksOptions) {
    const { options, step, report, tls } = dependencies
    this.#tls = tls
    this.#trust = listTrusted(dependencies.secrets, tls)
    // Every connection attempt adds a listener to this signal, so turn off the warning about too many listeners.
    setMaxListeners(0, this.#abort.signal)
    this.#refusals = new RefusalLog(options.reportMs, report)
    this.#incomingRefusals = new RefusalLog(options.reportMs, report)

    this.#listener = new PeerListener(dependencies, {
      onAccepted: (peer) => this.#accept(peer),
      onRefused: (from, reason, code) => this.#incomingRefusals.add(from, reason, code),
    })
    this.#dialer = new Dialer({
      ...dependencies,
      isLinked: (peer) => this.#links.has(peer),
      cannotJoin: (peer) => !dependencies.self.observes && this.#links.get(peer)?.peer.observes === true,
      blockedMs: (peer) => this.#blockedMs(peer),
      connect: (address, ip) => this.#connect(address, ip),
    })

    this.#events = {
      onMessage: ({ peer }, message) => {
        if (message.type === 'survey') dependencies.onSurvey?.(peer.id, message)
        else step({ type: 'received', from: peer.id, message })
      },
      onPartialFrame: ({ peer }) => step({ type: 'receiving', from: peer.id }),
      onProtocolError: ({ peer }, { code, reason }) => this.hangup(peer.id, code, reason),
      onOverflow: ({ peer }) => report({ event: 'peer_too_slow', detail: { peer: peer.name, id: peer.id } }),
      onClose: (link, code) => this.#onClose(link, code),
    }
  }

  listen(addresses: readonly string[], port: number): Promise<{ port: number }> {
    if (this.dependencies.secrets.length === 0 && !this.dependencies.tls?.peerCa)
      this.dependencies.report({ event: 'peer_secret_missing', detail: { host: addresses.join() } })
    return this.#listener.listen(addresses, port)
  }

  /**
   * Applies reloaded secrets and certificates. If a secret or CA was removed, all peers must authenticate again on new
   * links.
   */
  applyConfig(tls: Tls | undefined): void {
    if (tls) {
      this.#listener.applyConfig(tls)
      // Merge the new TLS settings into the old ones. A worker's `isLocal` flag is not read from any file, so replacing
      // the settings would lose it.
      this.#tls = { ...this.#tls, ...tls }
    }

    const before = this.#trust
    this.#trust = listTrusted(this.dependencies.secrets, this.#tls)
    const isAllStillTrusted = before.every((credential) => this.#trust.includes(credential))
    if (isAllStillTrusted) return

    this.#trustRemovedMs = performance.now()
    this.dependencies.report({ event: 'peer_trust_removed', detail: { links: this.#links.size } })
    for (const link of this.#open) link.endMs = Math.min(link.endMs, this.#endMsFor(link.peer.observes))
    this.#replaceLinks()
  }

  /**
   * Returns the deadline for closing a link after a secret or CA was removed. Links between cluster members get a grace
   * period in which to be replaced, because a member that lost all its links would be partitioned from the cluster.
   * Links to observers are closed immediately.
   */
  #endMsFor(isObserver: boolean): number {
    const { self, options } = this.dependencies
    const graceMs = isObserver || self.observes ? 0 : options.proveAgainMs
    return this.#trustRemovedMs + graceMs
  }

  /** Sets the addresses of `--join` or `--observe`, which are dialled until a reload removes them. */
  setSeeds(addresses: readonly string[]): void {
    this.#dialer.setSeeds(addresses)
  }

  /** The addresses of `--join` or `--observe` that lead to no link, each with its last error. */
  get unreached(): readonly DialRefusal[] {
    return this.#dialer.unreached
  }

  /** Dials this peer, and redials whenever its link is lost, until `forget` is called. */
  dial(peer: NodeId, address: string): void {
    if (peer !== this.dependencies.self.id && address !== this.dependencies.self.address)
      this.#dialer.addAdvertised(peer, address)
  }

  /** Stops dialling this peer. An open link stays until the peer closes it. */
  forget(peer: NodeId): void {
    this.#dialer.forget(peer)
  }

  /** The nodes and workers to which this node has a link. */
  get peers(): readonly NodeId[] {
    return [...this.#links.keys()]
  }

  /** Sends a message to those of the given peers that have a link. The message is encoded only once. */
  send(to: readonly NodeId[], message: LinkMessage): void {
    const { options, report } = this.dependencies
    // Ephemeral messages must not delay the records on a slow link, or make its queue overflow.
    const isEphemeral = (message.type === 'relay' ? message.message : message).type === 'ephemeral'
    let bytes: Uint8Array | undefined
    for (const peer of to) {
      const link = this.#links.get(peer)
      if (!link || (isEphemeral && link.queuedBytes > options.maxEphemeralQueueBytes)) continue
      bytes ??= encode(message)
      // The peer would close the link on receiving a larger frame, and again after each retransmission.
      if (bytes.length > options.maxPeerFrameBytes) {
        report({ event: 'peer_frame_too_large', detail: { type: message.type, bytes: bytes.length } })
        return
      }
      this.#countFrame(link.send(bytes))
    }
  }

  /** Drops the link to this peer and discards its send queue. The peer is then dialled again. */
  reconnect(peer: NodeId): void {
    this.#links.get(peer)?.destroy()
  }

  /** Closes the link of a peer that has violated the protocol, and refuses that peer for a while. */
  hangup(peer: NodeId, code: number, reason: string): void {
    const now = performance.now()
    for (const [id, until] of this.#blockedUntil) if (until <= now) this.#blockedUntil.delete(id)
    this.#blockedUntil.set(peer, now + this.dependencies.options.blockedMs)

    const link = this.#links.get(peer)
    if (!link) return
    this.#refusals.add(link.peer.address, reason, code)
    this.#dialer.markIncompatible(peer, reason)
    link.abort(code)
    this.#unlink(link, code)
  }

  /** Returns the current links, the dialled addresses, and the numbers of unauthenticated and refused connections. */
  status() {
    return {
      links: [...this.#links.values()].map(({ peer, queuedBytes }) => ({ ...peer, queued: queuedBytes })),
      addresses: this.#dialer.all,
      unauthenticated: this.#listener.unauthenticated,
      refused: this.#refusals.count + this.#incomingRefusals.count,
    }
  }

  /** Closes all links. Resolves when every socket is closed. */
  async close(): Promise<void> {
    this.#abort.abort()
    this.#dialer.close()
    for (const link of this.#open) link.close(closeCodes.goingAway, 'going away')
    await Promise.all([this.#listener.close(), ...[...this.#open].map(({ closed }) => closed)])
  }

  /**
   * Runs the handshake with an incoming peer. Returns a function that refuses the peer, for use if the handshake takes
   * too long.
   */
  #accept({ socket, raw, from, announced, sinceMs, release }: UnauthenticatedPeer): (refusal: PeerError) => void {
    const { options, protocols } = this.dependencies
    const agreed = negotiateVersion(protocols, announced)
    const handshake = this.#createHandshake('accept', agreed instanceof PeerError ? protocols.max : agreed)

    const exchange = new HandshakeExchange({
      socket,
      raw,
      handshake,
      options,
      on: {
        onHello: (hello) => this.#reasonToRefuse(hello),
        admit: (hello, decide) => this.#admit(hello.id, decide),
        onAuthenticated: (connection) => {
          release()
          this.#addLink(connection, sinceMs)
        },
        onRefused: ({ code, reason }) => {
          if (!unreported.has(code)) this.#incomingRefusals.add(from, reason, code)
        },
      },
    })

    if (agreed instanceof PeerError) exchange.refuse(agreed)
    return (refusal) => exchange.refuse(refusal)
  }

  /**
   * Dials an address once, and adds the link if the handshake succeeds. The attempt is given up as soon as the peer's
   * hello shows that it already has a working link, or that another attempt to reach it is in progress.
   */
  async #connect(address: string, ip?: string): Promise<DialOutcome> {
    const sinceMs = performance.now()
    let reached: Hello | undefined
    let isInProgress = false

    const failure = await dial({
      ...this.dependencies,
      address,
      ip,
      tls: this.#tls,
      signal: this.#abort.signal,
      handshake: (protocol) => this.#createHandshake('dial', protocol),
      onHello: (hello) => {
        reached = hello
        const old = this.#links.get(hello.id)
        const hasWorkingLink = old !== undefined && !old.isQuiet && !old.isOutdated
        const refusal = this.#reasonToRefuse(hello)
        if (refusal) return refusal
        if (hasWorkingLink || this.#inProgress.has(hello.id)) return alreadyLinked

        isInProgress = true
        this.#inProgress.add(hello.id)
        // The old link to this peer was authenticated before a secret or CA was removed. Close it now, or the peer
        // would keep it and refuse the new link. The interruption is short, because the new link needs only one more
        // round trip.
        if (old?.isOutdated) old.abort(closeCodes.doubled)
        return undefined
      },
      onAuthenticated: (connection) => this.#onDialled(connection, sinceMs),
    })

    if (isInProgress && reached) this.#inProgress.delete(reached.id)
    return this.#classifyAttempt(address, reached, failure)
  }

  #createHandshake(role: Role, protocol: number): PeerHandshake {
    const { self, cluster, secrets } = this.dependencies
    const { id, name, address, observes = false } = self
    const hello = { cluster, id, name, address, observes, nonce: randomBytes(nonceBytes) }
    return new PeerHandshake({ role, self: hello, secrets, protocol })
  }

  /**
   * Returns a reason to refuse this peer before it has authenticated itself, or undefined if the handshake may
   * continue.
   */
  #reasonToRefuse({ id: peer, observes }: Hello): PeerError | undefined {
    const { self, options, isClusterOfOne } = this.dependencies
    if (peer === self.id) return new PeerError(closeCodes.itself, 'itself')
    if (!observes && !self.observes && isClusterOfOne()) return admitsNoMember
    if (this.#blockedMs(peer) > 0) return new PeerError(closeCodes.tryLater, 'blocked after a protocol error')
    if (this.#links.size >= options.maxLinks && !this.#links.has(peer))
      return new PeerError(closeCodes.tryLater, 'too many links')
    return undefined
  }

  /**
   * Decides whether to accept an incoming link from a peer that may already have a link.
   * - If the peer dialled the old link, the new link wins, because a peer dials again only if its link is dead.
   * - If this node dialled the old link, both may have dialled simultaneously. The link dialled by the node with the
   *   lower id wins.
   * - Before the old link is kept, a ping checks that it still works.
   */
  #admit(peer: NodeId, decide: (refusal?: PeerError) => void): void {
    const old = this.#links.get(peer)
    const newLinkWins = !old?.peer.dialled || old.isQuiet || peer < this.dependencies.self.id
    if (newLinkWins) decide()
    else old.probe((alive) => decide(alive ? alreadyLinked : undefined))
  }

  /**
   * Decides whether to keep a link that this node has dialled. If both nodes have dialled each other simultaneously,
   * the link dialled by the node with the lower id is kept.
   */
  #onDialled(connection: PeerConnection, sinceMs: number): void {
    const { socket, peer } = connection
    const old = this.#links.get(peer.id)
    const oldLinkWins = old?.open && !old.isQuiet && peer.id < this.dependencies.self.id
    if (oldLinkWins) socket.close(closeCodes.doubled)
    else this.#addLink(connection, sinceMs)
  }

  /**
   * Classifies a connection attempt for the dialer, and logs unusual failures. `reached` is the peer's hello, if it has
   * sent one.
   */
  #classifyAttempt(address: string, reached: Hello | undefined, failure: DialFailure | undefined): DialOutcome {
    if (reached?.id === this.dependencies.self.id) return { type: 'self' }
    const isLinked = !failure || failure.code === closeCodes.doubled
    if (reached && isLinked) return { type: 'found', peer: reached.id, own: reached.address === address }
    const { code = closeCodes.goingAway, reason = describeCloseCode(code) } = failure ?? {}
    if (code === 'ECONNREFUSED') return { type: 'nobody', reason }
    // A stopping node ends its own attempts.
    if (unreported.has(code) || this.#abort.signal.aborted) return { type: 'failed', reason }

    this.#refusals.add(address, reason, code)
    return { type: isResponse(code) ? 'refused' : 'failed', reason }
  }

  /** Counts a sent frame of this size. A size of 0 means that nothing was sent. */
  #countFrame(bytes: number): void {
    if (bytes > 0) this.counters.peer_frames_sent++
    this.counters.peer_bytes_sent += bytes
  }

  #blockedMs(peer: NodeId): number {
    return Math.max(0, (this.#blockedUntil.get(peer) ?? 0) - performance.now())
  }

  /**
   * Creates a link from a connection that both nodes have authenticated and decided to keep. `sinceMs` is the time when
   * the connection was opened.
   */
  #addLink(connection: PeerConnection, sinceMs: number): void {
    if (this.#abort.signal.aborted) {
      connection.socket.terminate()
      return
    }

    // A connection that was opened before a secret or CA was removed may have been authenticated with it.
    const { id, name, address, observes, dialled, protocol } = connection.peer
    const isOutdated = sinceMs <= this.#trustRemovedMs
    const endMs = isOutdated ? this.#endMsFor(observes) : Number.POSITIVE_INFINITY
    if (endMs <= performance.now()) {
      connection.socket.close(closeCodes.tryLater)
      return
    }

    const old = this.#links.get(id)
    const link = new Link(connection, this.dependencies.options, this.#events)
    link.endMs = endMs
    this.#open.add(link)
    this.#checkTimer ??= new AlignedInterval(
      () => this.#checkLinks(),
      this.dependencies.options.silentMs / checksUntilSilent,
    )
    if (old) {
      old.close(closeCodes.doubled, '')
      this.#unlink(old, closeCodes.doubled)
    }
    this.#links.set(id, link)

    const isAmongMembers = !observes && !this.dependencies.self.observes
    if (isAmongMembers) this.dial(id, address)
    this.#dialer.onLinked(id)
    this.dependencies.report({ event: 'linked', detail: { peer: name, id, address, dialled, protocol } })
    if (isAmongMembers || this.#mayFollow(link)) this.dependencies.step({ type: 'linked', peer: id })
  }

  /**
   * True if this node is an observer and may copy messages from the peer of this link. It copies only from nodes that
   * it reaches through `--observe`.
   */
  #mayFollow({ peer: { id, address, dialled } }: Link): boolean {
    return this.dependencies.self.observes === true && (dialled || this.#dialer.isSeed(id, address))
  }

  /** Removes a peer's current link, and tells the log and the core. */
  #unlink(link: Link, code: number): void {
    const { id, name } = link.peer
    this.#links.delete(id)
    this.dependencies.report({ event: 'unlinked', detail: { peer: name, id, code } })
    this.dependencies.step({ type: 'unlinked', peer: id })
  }

  /**
   * Handles a link whose socket has closed. If the peer has no other link, it is dialled again. The periodic check
   * stops with the last link.
   */
  #onClose(link: Link, code: number): void {
    const { id } = link.peer
    this.#open.delete(link)

    if (this.#links.get(id) === link && code === closeCodes.badFrame)
      this.#dialer.markIncompatible(id, 'it cannot read a frame of this node')
    if (this.#links.get(id) === link) this.#unlink(link, code)
    if (!this.#links.has(id)) this.#dialer.onUnlinked(id)

    if (this.#open.size > 0) return
    this.#checkTimer?.stop()
    this.#checkTimer = undefined
  }

  #checkLinks(): void {
    for (const link of this.#open) link.check()
    this.#replaceLinks()
  }

  /**
   * Closes the links whose deadline for authenticating again has passed. Dials a replacement for each link that is
   * silent or must authenticate again.
   */
  #replaceLinks(): void {
    const nowMs = performance.now()
    for (const link of this.#open) if (link.endMs <= nowMs) link.abort(closeCodes.tryLater)
    for (const [peer, link] of this.#links) {
      if (link.needsReplacement && this.#blockedMs(peer) === 0) this.#dialer.redial(peer)
    }
  }
}

/**
 * Lists the credentials by which this node authenticates peers: its secrets, and the certificates of `--peer-ca`. If a
 * reload removes an item from this list, connected peers must authenticate again. Having no secret, which admits
 * everyone, counts as an item too, so adding the first secret has the same effect.
 */
const listTrusted = (secrets: readonly Uint8Array[], tls: Tls | undefined): readonly string[] => [
  ...(secrets.length === 0 ? ['everyone'] : secrets.map((secret) => Buffer.from(secret).toString('hex'))),
  ...(tls?.peerCa?.match(/-----BEGIN .*?-----END /gs) ?? []),
]
