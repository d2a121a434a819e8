import { randomBytes } from 'node:crypto'
import type { WebSocket } from 'ws'
import type { NodeId } from '../../core/log/node-id.js'
import type { Tls } from '../../runtime/tls.js'
import type { BackendOptions } from '../backend.js'
import { closeCodes, isAnswer, meaningOf, PeerError } from '../wire/peer-error.js'
import { agree, type Protocols } from '../wire/protocol.js'
import { dial, type Failure } from './dial.js'
import type { Outcome } from './dialer.js'
import { Handshake, HandshakeSession, type Hello, nonceBytes, type Role } from './handshake.js'
import type { PeerOptions } from './limits.js'
import type { Link, PeerInfo } from './link.js'
import type { UnauthenticatedPeer } from './listener.js'

/** Which side dialled, and the agreed protocol. */
export type LinkOrigin = Pick<PeerInfo, 'dialled' | 'protocol'>

export interface LinkAcceptorDependencies extends Pick<BackendOptions, 'self' | 'secrets' | 'tls'> {
  readonly cluster: string
  readonly options: PeerOptions
  readonly protocols: Protocols
  readonly links: ReadonlyMap<NodeId, Link>
  readonly signal: AbortSignal
  /** Returns how long this peer is still blocked. */
  blockedMs(peer: NodeId): number
  /** Called when both sides are authenticated and keep this link. Its connection began at `sinceMs`. */
  met(hello: Hello, socket: WebSocket, how: LinkOrigin, sinceMs: number): void
  refused(from: string, reason: string, code: number | string): void
}

/** Normal outcomes that are not reported. */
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
  /** Peers with a handshake in progress that this side dialled. Prevents two links if a peer has two addresses. */
  readonly #inProgress = new Set<NodeId>()

  constructor(dependencies: LinkAcceptorDependencies) {
    this.#dependencies = dependencies
    this.tls = dependencies.tls
  }

  /** Runs the handshake. Returns a function that refuses the peer, for when it takes too long. */
  accept({ socket, raw, from, announced, sinceMs, release }: UnauthenticatedPeer): (refusal: PeerError) => void {
    const { options, protocols, met, refused } = this.#dependencies
    const agreed = agree(protocols, announced)
    const protocol = agreed instanceof PeerError ? protocols.max : agreed
    const handshake = this.#handshake('accept', protocol)
    const greeting = new HandshakeSession({
      socket,
      raw,
      handshake,
      options,
      on: {
        met: (hello) => this.#reasonToRefuse(hello.id),
        admit: (hello, decide) => this.#admit(hello.id, decide),
        greeted: (hello) => {
          release()
          met(hello, socket, { dialled: false, protocol }, sinceMs)
        },
        refused: ({ code, reason }) => {
          if (!unreported.has(code)) refused(from, reason, code)
        },
      },
    })
    if (agreed instanceof PeerError) greeting.refuse(agreed)
    return (refusal) => greeting.refuse(refusal)
  }

  async dial(address: string, ip?: string): Promise<Outcome> {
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
        // The peer would prefer an old link that answers. The new one is only one round trip away now.
        if (greeting && old?.isOutdated) old.cut(closeCodes.doubled)
        return refusal
      },
      greeted: (hello, socket, protocol) => this.#accepted(hello, socket, protocol, sinceMs),
    })
    if (greeting && reached) this.#inProgress.delete(reached.id)
    return this.#outcome(address, reached, failure)
  }

  #handshake(role: Role, protocol: number): Handshake {
    const { self, cluster, secrets } = this.#dependencies
    const { id, name, address, observes = false } = self
    const own = { cluster, id, name, address, observes, nonce: randomBytes(nonceBytes) }
    return new Handshake({ role, self: own, secrets, protocol })
  }

  /** Returns a reason to refuse this peer before any proof, or undefined. */
  #reasonToRefuse(peer: NodeId): PeerError | undefined {
    const { self, links, options } = this.#dependencies
    if (peer === self.id) return new PeerError(closeCodes.itself, 'itself')
    if (this.#dependencies.blockedMs(peer) > 0) return new PeerError(closeCodes.tryLater, 'kept away')
    if (links.size >= options.linksMax && !links.has(peer)) return new PeerError(closeCodes.tryLater, 'too many links')
    return undefined
  }

  /**
   * Decides as the accepting side. A node dials only without a working link, so an old link that it dialled is dead.
   * An old link that this side dialled may work if both dialled at once. If it is the one to keep, it is tested with
   * a ping.
   */
  #admit(peer: NodeId, decide: (refusal?: PeerError) => void): void {
    const old = this.#dependencies.links.get(peer)
    if (!old?.partner.dialled || old.isQuiet || peer < this.#dependencies.self.id) decide()
    else old.probe((alive) => decide(alive ? alreadyLinked : undefined))
  }

  /** Decides as the dialling side. If both sides dialled and accepted, the link that the lower id dialled stays. */
  #accepted(hello: Hello, socket: WebSocket, protocol: number, sinceMs: number): void {
    const { links, self, met } = this.#dependencies
    const old = links.get(hello.id)
    if (old?.open && !old.isQuiet && hello.id < self.id) socket.close(closeCodes.doubled)
    else met(hello, socket, { dialled: true, protocol }, sinceMs)
  }

  #outcome(address: string, reached: Hello | undefined, failure: Failure | undefined): Outcome {
    if (reached?.id === this.#dependencies.self.id) return { type: 'self' }
    if (reached && (!failure || failure.code === closeCodes.doubled)) {
      return { type: 'found', peer: reached.id, own: reached.address === address }
    }
    if (!failure || unreported.has(failure.code))
      return { type: failure?.code === 'ECONNREFUSED' ? 'nobody' : 'failed' }
    const reason = failure.reason ?? meaningOf(failure.code)
    this.#dependencies.refused(address, reason, failure.code)
    return isAnswer(failure.code) ? { type: 'refused', reason } : { type: 'failed' }
  }
}
