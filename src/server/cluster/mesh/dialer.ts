// Decides when this node dials each peer address, and reports the results to the core.
//
// The addresses come from `--join` and from gossip. The dialer resolves host names, retries with exponential back-off,
// and never gives up on an address of `--join`. It reports a refused TCP connection, which suggests that the peer's
// process has ended. It also reports a rejected handshake, so that a new node does not start a second cluster next to
// one that has rejected it.
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import type { NodeId } from '../../../core/log/node-id.js'
import type { DialRefusal } from '../../../core/step.js'
import { parseAddress } from '../../runtime/address.js'
import type { ClusterTransportOptions } from '../transport.js'
import type { PeerOptions } from './limits.js'

/** Resolves a host name to all its IP addresses. */
export type Resolve = (host: string) => Promise<readonly string[]>

/** The result of one attempt to connect to an address. */
export type DialOutcome =
  /**
   * A peer has responded at the address, and now has a link to this node. `own` is true if the peer advertises this
   * address itself, rather than being reached through an alias or a load balancer.
   */
  | { readonly type: 'found'; readonly peer: NodeId; readonly own: boolean }
  | { readonly type: 'self' }
  /** The TCP connection was refused, so no process listens at the address. */
  | { readonly type: 'nobody'; readonly reason: string }
  /** A server has responded at the address, but has rejected this node. */
  | { readonly type: 'refused'; readonly reason: string }
  | { readonly type: 'failed'; readonly reason: string }

interface DialTarget {
  readonly address: string
  /** True if the address is in `--join` or `--observe`. */
  seed: boolean
  /** The IP address to dial, if `address` has a host name. Each IP address of a host name is a separate dial target. */
  readonly ip: string | undefined
  /** The peer that was last reached at this address, or that advertises this address. */
  peer: NodeId | undefined
  /**
   * True if the peer advertises this address itself. Only then does a refused TCP connection prove that the peer's
   * process has ended.
   */
  own: boolean
  /** True if the peer that was at this address has left or was removed, and no other has been found there since. */
  isVacated: boolean
  /** The number of connection attempts since this address last had a link. */
  attempts: number
  dialling: boolean
  /** True once the first connection attempt has ended, with any result. */
  isTried: boolean
  /** The result of the last attempt, unless the address has had a link since. */
  outcome: DialOutcome | undefined
  timer: NodeJS.Timeout | undefined
}

const unresolvable = 'the name does not resolve: check it, and DNS'
const undialable = 'a WebSocket cannot connect to that address: use one without an IPv6 zone'

const vacated = 'its node is no longer a member, and no replacement listens there'

const observerOnly = 'it is an observer: --join needs the address of a member'

export interface DialerDependencies extends Pick<ClusterTransportOptions, 'step' | 'self'> {
  readonly options: PeerOptions
  readonly random: () => number
  isLinked(peer: NodeId): boolean
  /**
   * True if this node cannot join the cluster through this peer, because the peer is only an observer and this node is
   * configured as a full member.
   */
  cannotJoin(peer: NodeId): boolean
  /** Returns the remaining time, in milliseconds, for which this peer is blocked after a protocol violation. */
  blockedMs(peer: NodeId): number
  connect(address: string, ip?: string): Promise<DialOutcome>
  readonly resolve: Resolve
  /** Called when an address has turned out to lead to this node itself. */
  onOwnAddress(address: string): void
}

/**
 * Schedules the connection attempts to peers. A new address is dialled immediately. After a link is lost, two attempts
 * follow quickly, and later ones become rarer but never stop. An address is not dialled while its peer has a link.
 */
export class Dialer {
  readonly #targets = new Map<string, DialTarget>()
  /**
   * The peers whose links were recently closed by a protocol error, each with a timer that removes the peer from this
   * map.
   */
  readonly #incompatible = new Map<NodeId, { readonly reason: string; readonly timer: NodeJS.Timeout }>()
  #closed = false
  /** True if one of the dialled addresses has turned out to be this node's own. */
  #hasFoundSelf = false
  /**
   * The last report to the core about addresses that have rejected this node, as JSON. It is kept so that only changes
   * are reported.
   */
  #reported = JSON.stringify([[], false])
  /** The host names in `--join` whose first DNS lookup has not finished yet. */
  readonly #unresolved = new Set<string>()
  /** The host names in `--join` whose last DNS lookup has failed temporarily. */
  readonly #failing = new Set<string>()
  #seeds: readonly string[] = []
  #resolveTimer: NodeJS.Timeout | undefined

  constructor(private readonly dependencies: DialerDependencies) {}

  get all(): readonly { readonly address: string; readonly peer: NodeId | undefined; readonly attempts: number }[] {
    return [...this.#targets.values()].map(({ address, peer, attempts }) => ({ address, peer, attempts }))
  }

  /** True if an address of `--join` or `--observe` leads to this peer. */
  isSeed(peer: NodeId, address: string): boolean {
    return [...this.#targets.values()].some(
      (target) => target.seed && (target.peer === peer || target.address === address),
    )
  }

  /** The addresses of `--join` or `--observe` that lead to no link, each with its last error. */
  get unreached(): DialRefusal[] {
    return this.#seeds.flatMap((address) => {
      if (!canDial(address)) return { address, reason: undialable }
      const targets = [...this.#targets.values()].filter((target) => target.address === address)
      if (targets.length === 0 && !this.#unresolved.has(address)) return { address, reason: unresolvable }
      return targets.flatMap(({ ip, outcome, isVacated }) => {
        if (!outcome || !('reason' in outcome)) return []
        // The usual reason tells the operator to start the node, which is wrong after `carillon remove`.
        const reason = isVacated && outcome.type === 'nobody' ? vacated : outcome.reason
        return { address: ip ? `${address} (${ip})` : address, reason }
      })
    })
  }

  /**
   * Sets the addresses of `--join` or `--observe`. Host names are looked up at regular intervals, because one name may
   * stand for all nodes of a cluster. A former address is still dialled if a peer advertises it.
   */
  setSeeds(addresses: readonly string[]): void {
    const added = addresses.filter((address) => !this.#seeds.includes(address))
    this.#seeds = addresses
    for (const name of added.filter(hasHostName)) this.#unresolved.add(name)
    for (const name of this.#failing) if (!addresses.includes(name)) this.#failing.delete(name)
    for (const target of this.#targets.values()) {
      const isSeed = addresses.includes(target.address)
      if (target.seed && !isSeed && !(target.own && target.peer)) this.#remove(target)
      target.seed = isSeed
    }

    if (addresses.length > 0)
      this.#resolveTimer ??= setInterval(() => this.#explore(), this.dependencies.options.resolveMs)
    this.#explore()
    for (const address of added) if (!hasHostName(address)) this.#add(address, true)
    this.#report()
  }

  #explore(): void {
    for (const name of this.#seeds.filter(hasHostName)) void this.#lookUp(name)
    this.#dialShared()
  }

  /**
   * Dials again those `--join` addresses that may be load balancers, even if this node already has a link to a peer
   * behind them. Another attempt may reach a different node. Otherwise groups of nodes could fail to find each other,
   * and remain separate clusters.
   */
  #dialShared(): void {
    const { self, connect, isLinked } = this.dependencies
    if (self.observes) return
    for (const { seed, own, peer, address, ip } of this.#targets.values()) {
      const mayBeLoadBalancer = seed && !own
      if (mayBeLoadBalancer && peer && isLinked(peer)) void connect(address, ip)
    }
  }

  /**
   * Resolves a host name, and dials each of its IP addresses. An IP address that has disappeared from DNS is no longer
   * dialled, unless a node was found at that address.
   */
  async #lookUp(address: string): Promise<void> {
    const host = parseAddress(address)?.host ?? ''
    // `ips` is undefined after a temporary DNS failure, and empty if the name does not exist.
    const ips = await this.dependencies
      .resolve(host)
      .catch((error): string[] | undefined => (isTemporary(error) ? undefined : []))
    this.#unresolved.delete(address)
    // A reload may have removed the name meanwhile.
    if (!this.#seeds.includes(address)) this.#failing.delete(address)
    else if (ips) {
      this.#failing.delete(address)
      for (const target of this.#targets.values()) {
        if (target.address !== address || !target.ip) continue
        const isRemovedFromDns = !ips.includes(target.ip)
        if (isRemovedFromDns && !target.peer) this.#remove(target)
      }
      for (const ip of ips) this.#add(address, true, ip)
    } else {
      this.#failing.add(address)
    }

    if (!this.#closed) this.#report()
  }

  /**
   * Records the address that a peer advertises, and dials it. If two peers advertise the same address, it is assumed to
   * belong to the peer that started later.
   */
  addAdvertised(peer: NodeId, address: string): void {
    const target = this.#targets.get(address) ?? this.#add(address, false)
    if (!target) return
    const belongsToLaterPeer = target.peer !== undefined && target.peer > peer
    if (belongsToLaterPeer) return

    this.#assign(target, peer, true)
    if (!target.dialling && !target.timer) this.#schedule(target, 0)
  }

  /**
   * Stops dialling a peer that is gone. An address of `--join` is still dialled, because another node may start there.
   */
  forget(peer: NodeId): void {
    for (const target of this.#targetsOf(peer)) {
      target.peer = undefined
      target.isVacated = true
      if (!target.seed) this.#remove(target)
    }
  }

  /** Records that a peer has a link, so its addresses are not dialled any more, and their back-off is reset. */
  onLinked(peer: NodeId): void {
    for (const target of this.#targetsOf(peer)) {
      target.attempts = 0
      target.isTried = true
      target.outcome = undefined
      this.#cancel(target)
    }
    this.#report()
  }

  /**
   * Marks a peer as refusing this node, after a protocol error has closed the link between them. The mark stays even if
   * a new link opens, because the handshake also succeeds between nodes that cannot parse each other's later frames.
   */
  markIncompatible(peer: NodeId, error: string): void {
    clearTimeout(this.#incompatible.get(peer)?.timer)
    const timer = setTimeout(() => this.#clearIncompatible(peer), this.dependencies.options.incompatibleMs).unref()
    const reason = `a protocol error closed the link (${error}): compare the versions of the two nodes`
    this.#incompatible.set(peer, { reason, timer })
    this.#report()
  }

  #clearIncompatible(peer: NodeId): void {
    if (this.#incompatible.delete(peer)) this.#report()
  }

  /** Schedules new attempts at the addresses of a peer whose link was lost. */
  onUnlinked(peer: NodeId): void {
    for (const target of this.#targetsOf(peer)) if (!target.dialling) this.#retry(target)
  }

  /** Dials a replacement link to a peer whose current link is silent or must be authenticated again. */
  redial(peer: NodeId): void {
    for (const target of this.#targetsOf(peer)) if (!target.dialling) void this.#dialReplacement(target, peer)
  }

  /**
   * Makes one attempt to replace an existing link to a peer with a new connection. If the TCP connection is refused,
   * the core is told that the peer's process has ended.
   */
  async #dialReplacement({ address, ip, own }: DialTarget, peer: NodeId): Promise<void> {
    const outcome = await this.dependencies.connect(address, ip)
    const hasPeerEnded = outcome.type === 'nobody' && own
    if (hasPeerEnded && !this.#closed) this.dependencies.step({ type: 'refused', peer })
  }

  close(): void {
    this.#closed = true
    clearInterval(this.#resolveTimer)
    for (const target of this.#targets.values()) this.#cancel(target)
    this.#targets.clear()
  }

  #targetsOf(peer: NodeId): DialTarget[] {
    return [...this.#targets.values()].filter((target) => target.peer === peer)
  }

  /**
   * Adds an address and dials it immediately. Returns undefined if it is already listed or invalid, or if the list is
   * full. `seed` is true for an address of `--join` or `--observe`.
   */
  #add(address: string, seed: boolean, ip?: string): DialTarget | undefined {
    const key = keyOf(address, ip)
    const isFull = this.#targets.size >= this.dependencies.options.maxAddresses
    if (this.#closed || isFull) return undefined
    if (this.#targets.has(key) || !canDial(address)) return undefined

    const initial = { own: false, attempts: 0, dialling: false, isTried: false, outcome: undefined, timer: undefined }
    const target: DialTarget = { address, seed, ip, peer: undefined, isVacated: false, ...initial }
    this.#targets.set(key, target)
    this.#report()
    this.#schedule(target, 0)
    return target
  }

  #remove(target: DialTarget): void {
    this.#cancel(target)
    this.#targets.delete(keyOf(target.address, target.ip))
    this.#report()
  }

  /**
   * Tells the core which addresses have rejected this node, and whether it is still unknown if a cluster exists.
   * Nothing is sent if both are unchanged.
   */
  #report(): void {
    const targets = [...this.#targets.values()]
    const seeds = targets.filter(({ seed }) => seed)

    // Report an error only if all `--join` addresses lead to observers, through which a node cannot join. Reaching some
    // observers is normal, because one DNS name may cover both members and observers.
    const leadsToNoMember = ({ peer, isTried }: DialTarget): boolean =>
      peer ? this.dependencies.cannotJoin(peer) : isTried
    const hasNoMember = !this.#hasFoundSelf && seeds.every(leadsToNoMember)
    const refusals = targets.flatMap(({ address, seed, peer, outcome }): DialRefusal[] => {
      const error = peer && this.#incompatible.get(peer)
      if (error) return [{ address, reason: error.reason }]
      const isObserverOnly = seed && peer && hasNoMember
      if (isObserverOnly) return [{ address, reason: observerOnly }]
      return outcome?.type === 'refused' ? [{ address, reason: outcome.reason }] : []
    })

    // A host name whose DNS lookup fails temporarily may belong to a running cluster, so this node waits for DNS. It
    // stops waiting once it has found any peer, because some resolvers also report a temporary failure for the name of
    // a stopped container.
    const awaitsDns = this.#failing.size > 0 && targets.every(({ peer }) => !peer)
    // Until every `--join` address has been tried, this node does not know whether a cluster exists. Other addresses do
    // not matter here, because they can only have been learned from an existing cluster.
    const isUndecided = this.#unresolved.size > 0 || awaitsDns || seeds.some(({ isTried }) => !isTried)

    const report = JSON.stringify([refusals, isUndecided])
    if (report === this.#reported) return
    this.#reported = report
    this.dependencies.step({ type: 'dialled', refusals, isUndecided })
  }

  #cancel(target: DialTarget): void {
    clearTimeout(target.timer)
    target.timer = undefined
  }

  /** Records which peer is at a target's address. A different peer resets the back-off. */
  #assign(target: DialTarget, peer: NodeId, own: boolean): void {
    if (target.peer !== peer) target.attempts = 0
    target.peer = peer
    target.own = own
    target.isVacated = false
  }

  #schedule(target: DialTarget, ms: number): void {
    this.#cancel(target)
    target.timer = setTimeout(() => {
      target.timer = undefined
      void this.#dial(target)
    }, ms)
  }

  #retry(target: DialTarget): void {
    this.#schedule(target, computeBackoffMs(target.attempts, this.dependencies.options, this.dependencies.random()))
  }

  /**
   * Makes one connection attempt, unless the target's peer has a link. The attempt is postponed while that peer is
   * blocked.
   */
  async #dial(target: DialTarget): Promise<void> {
    const { peer } = target
    if (peer !== undefined && this.dependencies.isLinked(peer)) return
    const blockedMs = peer === undefined ? 0 : this.dependencies.blockedMs(peer)
    if (blockedMs > 0) {
      this.#schedule(target, blockedMs)
      return
    }

    target.dialling = true
    target.attempts++
    const outcome = await this.dependencies.connect(target.address, target.ip)
    target.dialling = false

    const isStillTarget = this.#targets.get(keyOf(target.address, target.ip)) === target
    if (isStillTarget) this.#handleOutcome(target, outcome)
  }

  /**
   * Records the result of an attempt, and schedules the next one unless the peer now has a link. If nothing listens at
   * the peer's own address, tells the core that the peer's process has ended.
   */
  #handleOutcome(target: DialTarget, outcome: DialOutcome): void {
    target.isTried = true
    target.outcome = outcome
    if (outcome.type === 'self') {
      this.#hasFoundSelf = true
      this.dependencies.onOwnAddress(target.address)
    }

    // Stop dialling an address that leads to this node itself, unless it comes from `--join`. A `--join` address may be
    // a load balancer, which can route the next attempt to another node.
    if (outcome.type === 'self' && !target.seed) {
      this.#remove(target)
      return
    }
    if (outcome.type === 'found') this.#assign(target, outcome.peer, outcome.own && !target.ip)
    this.#report()

    const { peer } = target
    if (peer !== undefined && this.dependencies.isLinked(peer)) {
      target.attempts = 0
      return
    }
    this.#retry(target)

    const hasPeerEnded = outcome.type === 'nobody' && target.own
    if (!hasPeerEnded || peer === undefined) return
    this.#clearIncompatible(peer)
    this.dependencies.step({ type: 'refused', peer })
  }
}

const keyOf = (address: string, ip: string | undefined): string => (ip ? `${address} ${ip}` : address)

/** True if an address can be dialled. Addresses from gossip are untrusted, and may be any string. */
const canDial = (address: string): boolean => parseAddress(address) !== undefined && URL.canParse(`ws://${address}/`)

/**
 * Returns the delay before the next connection attempt, with exponential back-off. `random`, from 0 to 1, adds jitter,
 * so that nodes do not all dial at the same moment.
 */
export const computeBackoffMs = (attempts: number, options: PeerOptions, random: number): number => {
  if (attempts === 0) return options.redialMs * random
  if (attempts === 1) return options.redialAgainMs * (0.75 + random / 2)
  const full = Math.min(options.maxDialMs, options.minDialMs * 2 ** Math.min(attempts - 2, 30))
  return full * (0.5 + random / 2)
}

/** True if a DNS lookup has failed without an answer, as opposed to the answer that the name does not exist. */
export const isTemporary = (error: unknown): boolean => (error as NodeJS.ErrnoException).code !== 'ENOTFOUND'

export const resolveHost: Resolve = async (host) => {
  const found = await lookup(host, { all: true })
  return [...new Set(found.map(({ address }) => address))]
}

/** True if the host of this address is a DNS name, which may stand for several nodes. */
export const hasHostName = (address: string): boolean => isIP(parseAddress(address)?.host ?? '') === 0
