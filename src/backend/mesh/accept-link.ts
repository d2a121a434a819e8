// Runs the handshake on incoming and outgoing connections, and decides which of two connections to the same peer stays.
import { randomBytes } from 'node:crypto'
import type { NodeId } from '../../core/log/node-id.js'
import type { Tls } from '../../runtime/tls.js'
import type { BackendOptions } from '../backend.js'
import { closeCodes, describeCloseCode, isAnswer, PeerError } from '../wire/peer-error.js'
import { agree, type Protocols } from '../wire/versions.js'
import { type DialFailure, dial } from './dial.js'
import type { DialOutcome } from './dialer.js'
import { HandshakeExchange, type Hello, nonceBytes, PeerHandshake, type Role } from './handshake.js'
import type { PeerOptions } from './limits.js'
import type { Link, PeerConnection } from './link.js'
import type { UnauthenticatedPeer } from './listener.js'

export interface LinkAcceptorDependencies extends Pick<BackendOptions, 'self' | 'secrets' | 'tls'> {
  readonly cluster: string
  readonly options: PeerOptions
  readonly protocols: Protocols
  readonly links: ReadonlyMap<NodeId, Link>
  readonly signal: AbortSignal
  /** Returns for how many more milliseconds this peer is blocked for having violated the protocol. */
  blockedMs(peer: NodeId): number
  /**
   * Called when both nodes are authenticated and have decided to keep this link. `sinceMs` is the time when the
   * connection was opened.
   */
  met(connection: PeerConnection, sinceMs: number): void
  refused(from: string, reason: string, code: number | string): void
}

/** Reasons for a failed connection that occur in normal operation, and so are not logged. */
const unreported = new Set<number | string>([
  closeCodes.itself,
  closeCodes.doubled,
  closeCodes.goingAway,
  'ECONNREFUSED',
])

const alreadyLinked = new PeerError(closeCodes.doubled, 'linked already')

/** Runs handshakes in both directions and decides which connections become links. */
export class LinkAcceptor {
  readonly #dependencies: LinkAcceptorDependencies
  tls: Tls | undefined
  /**
   * The peers with which an outgoing handshake is in progress. Tracking them prevents two links to a peer that is
   * reachable at two addresses.
   */
  readonly #inProgress = new Set<NodeId>()

  constructor(dependencies: LinkAcceptorDependencies) {
    this.#dependencies = dependencies
    this.tls = dependencies.tls
  }

  /**
   * Runs the handshake with an incoming peer. Returns a function that refuses the peer, for use if the handshake takes
   * too long.
   */
  accept({ socket, raw, from, announced, sinceMs, release }: UnauthenticatedPeer): (refusal: PeerError) => void {
    const { options, protocols, met, refused } = this.#dependencies
    const agreed = agree(protocols, announced)
    const handshake = this.#handshake('accept', agreed instanceof PeerError ? protocols.max : agreed)
    const greeting = new HandshakeExchange({
      socket,
      raw,
      handshake,
      options,
      on: {
        met: (hello) => this.#reasonToRefuse(hello.id),
        admit: (hello, decide) => this.#admit(hello.id, decide),
        greeted: (connection) => {
          release()
          met(connection, sinceMs)
        },
        refused: ({ code, reason }) => {
          if (!unreported.has(code)) refused(from, reason, code)
        },
      },
    })
    if (agreed instanceof PeerError) greeting.refuse(agreed)
    return (refusal) => greeting.refuse(refusal)
  }

  async dial(address: string, ip?: string): Promise<DialOutcome> {
    const sinceMs = performance.now()
    let reached: Hello | undefined
    let greeting = false
    const failure = await dial({
      ...this.#dependencies,
      address,
      ip,
      tls: this.tls,
      handshake: (protocol) => this.#handshake('dial', protocol),
      met: (hello) => {
        reached = hello
        const old = this.#dependencies.links.get(hello.id)
        const taken = (old !== undefined && !old.isQuiet && !old.isOutdated) || this.#inProgress.has(hello.id)
        const refusal = this.#reasonToRefuse(hello.id) ?? (taken ? alreadyLinked : undefined)
        greeting = refusal === undefined
        if (greeting) this.#inProgress.add(hello.id)
        // Close the outdated link now, or the peer would keep it and refuse the new link. The interruption is short,
        // because the new link needs only one more round trip.
        if (greeting && old?.isOutdated) old.abort(closeCodes.doubled)
        return refusal
      },
      greeted: (connection) => this.#accepted(connection, sinceMs),
    })
    if (greeting && reached) this.#inProgress.delete(reached.id)
    return this.#outcome(address, reached, failure)
  }

  #handshake(role: Role, protocol: number): PeerHandshake {
    const { self, cluster, secrets } = this.#dependencies
    const { id, name, address, observes = false } = self
    const own = { cluster, id, name, address, observes, nonce: randomBytes(nonceBytes) }
    return new PeerHandshake({ role, self: own, secrets, protocol })
  }

  /**
   * Returns a reason to refuse this peer before it has authenticated itself, or undefined if the handshake may
   * continue.
   */
  #reasonToRefuse(peer: NodeId): PeerError | undefined {
    const { self, links, options } = this.#dependencies
    if (peer === self.id) return new PeerError(closeCodes.itself, 'itself')
    if (this.#dependencies.blockedMs(peer) > 0)
      return new PeerError(closeCodes.tryLater, 'blocked after a protocol error')
    if (links.size >= options.linksMax && !links.has(peer)) return new PeerError(closeCodes.tryLater, 'too many links')
    return undefined
  }

  /**
   * Decides whether to accept an incoming link when a link to that peer may already exist. If the peer dialled the old
   * link, that link must be dead, or the peer would not dial again. If this node dialled it, both nodes may have
   * dialled at once, and the link dialled by the lower node id wins. If that is the old link, a ping first checks that
   * it still works.
   */
  #admit(peer: NodeId, decide: (refusal?: PeerError) => void): void {
    const old = this.#dependencies.links.get(peer)
    if (!old?.peer.dialled || old.isQuiet || peer < this.#dependencies.self.id) decide()
    else old.probe((alive) => decide(alive ? alreadyLinked : undefined))
  }

  /**
   * Decides whether to keep a link that this node has dialled. If both nodes have dialled each other at once, the link
   * dialled by the node with the lower id is kept.
   */
  #accepted(connection: PeerConnection, sinceMs: number): void {
    const { links, self, met } = this.#dependencies
    const old = links.get(connection.peer.id)
    if (old?.open && !old.isQuiet && connection.peer.id < self.id) connection.socket.close(closeCodes.doubled)
    else met(connection, sinceMs)
  }

  #outcome(address: string, reached: Hello | undefined, failure: DialFailure | undefined): DialOutcome {
    if (reached?.id === this.#dependencies.self.id) return { type: 'self' }
    if (reached && (!failure || failure.code === closeCodes.doubled)) {
      return { type: 'found', peer: reached.id, own: reached.address === address }
    }
    if (!failure || unreported.has(failure.code))
      return { type: failure?.code === 'ECONNREFUSED' ? 'nobody' : 'failed' }
    const reason = failure.reason ?? describeCloseCode(failure.code)
    this.#dependencies.refused(address, reason, failure.code)
    return isAnswer(failure.code) ? { type: 'refused', reason } : { type: 'failed' }
  }
}
