// The transport of a cluster whose nodes replicate directly to each other. It carries out the core's network requests
// by calling `Links`.
import { Engine } from '../../../core/engine.js'
import type { NodeId } from '../../../core/log/node-id.js'
import { MeshLog } from '../../../core/mesh/mesh-log.js'
import { ObserverLog } from '../../../core/observer/observer-log.js'
import type { CoreOptions } from '../../../core/options.js'
import type { Survey } from '../../../core/peer-messages.js'
import type { DialRefusal, Effect } from '../../../core/step.js'
import { type Address, parseAddress } from '../../runtime/address.js'
import { clock, random } from '../../runtime/clock.js'
import { resolveAddresses } from '../../runtime/listening.js'
import type { Tls } from '../../runtime/tls.js'
import type { ClusterTransport, ClusterTransportOptions } from '../transport.js'
import { protocols } from '../wire/versions.js'
import { hasHostName, isTemporary, resolveHost } from './dialer.js'
import type { PeerOptions } from './limits.js'
import { Links } from './links.js'
import { checkRoom, computeMinimum, isClusterOfOne, type PeerSettings } from './minimum.js'

export interface MeshOptions extends PeerSettings {
  readonly cluster: string
  /**
   * The peer addresses of `--observe`. If there are any, this node is an observer: it copies messages from those nodes
   * without being a cluster member.
   */
  readonly observe: readonly string[]
  /** The address on which the peer port listens, or undefined if this node opens no peer port. */
  readonly listen: Address | undefined
  readonly limits: PeerOptions
}

/** The transport for a cluster that replicates between its own nodes. */
export class Mesh implements ClusterTransport {
  readonly #dependencies: ClusterTransportOptions
  #options: MeshOptions
  readonly #links: Links
  /** The host names of `--join` or `--observe` whose last DNS lookup failed, each with its error. */
  readonly #unknownNames = new Map<string, unknown>()
  /** The addresses that have turned out to lead to this node, such as its host name. */
  readonly #ownAddresses = new Set<string>()

  constructor(options: MeshOptions, dependencies: ClusterTransportOptions) {
    this.#options = options
    this.#dependencies = dependencies
    this.#links = new Links({
      ...dependencies,
      self: this.#observes ? Object.assign(dependencies.self, { observes: true }) : dependencies.self,
      cluster: options.cluster,
      options: options.limits,
      protocols,
      random,
      resolve: (name) => this.#resolve(name),
      isClusterOfOne: () => isClusterOfOne(this.#options),
      onOwnAddress: (address) => {
        this.#ownAddresses.add(address)
        this.#updateMinimum()
      },
    })
  }

  get counters(): Links['counters'] {
    return this.#links.counters
  }

  get warnings(): readonly string[] {
    return [...this.#unknownNames.keys()].map((name) => this.#warningFor(name))
  }

  get unreached(): readonly DialRefusal[] {
    return this.#links.unreached
  }

  get isFounder(): boolean {
    return isClusterOfOne(this.#options) && this.#joinAddresses.length === 0 && !this.#observes
  }

  get #minimum(): number {
    return this.#computeMinimum(this.#options)
  }

  #computeMinimum(settings: PeerSettings): number {
    const isOwn = (address: string): boolean =>
      address === this.#dependencies.self.address || this.#ownAddresses.has(address)
    return computeMinimum(settings, isOwn)
  }

  get #observes(): boolean {
    return this.#options.observe.length > 0
  }

  /**
   * The addresses from `--observe`, or else from `--join`, with this node's own address filtered out. There are two exceptions:
   * - A DNS name is kept, because it may also resolve to other nodes.
   * - A worker process keeps the address, because it really belongs to the main process, to which the worker must
   *   connect.
   */
  get #joinAddresses(): readonly string[] {
    const { join, observe, listen } = this.#options
    const ownAddress = listen && this.#dependencies.self.address
    return (this.#observes ? observe : join).filter((other) => other !== ownAddress || hasHostName(other))
  }

  async listen(): Promise<Address | undefined> {
    const peer = this.#options.listen
    if (!peer) return undefined
    const bound = await this.#links.listen(await resolveAddresses(peer.host), peer.port)
    return { ...peer, port: bound.port }
  }

  createEngine(options: CoreOptions): Engine {
    const Log = this.#observes ? ObserverLog : MeshLog
    return new Engine({ options: { ...options, quorum: this.#minimum }, random, now: clock.now(), Log })
  }

  applyConfig(tls: Tls | undefined): void {
    this.#links.applyConfig(tls)
  }

  checkPeers(settings: PeerSettings, others: readonly string[]): void {
    const minimum = this.#computeMinimum(settings)
    if (!this.#observes && minimum < this.#minimum) checkRoom(minimum, others)
  }

  applyPeers({ join, quorum }: PeerSettings): void {
    this.#options = { ...this.#options, join, quorum }
    const isListed = (name: string): boolean =>
      this.#joinAddresses.some((address) => parseAddress(address)?.host === name)
    for (const name of this.#unknownNames.keys()) if (!isListed(name)) this.#unknownNames.delete(name)
    this.#updateMinimum()
    this.start()
  }

  start(): void {
    this.#links.setSeeds(this.#joinAddresses)
  }

  #updateMinimum(): void {
    this.#dependencies.step({ type: 'minimum', minimum: this.#minimum })
  }

  /** Carries out a network request of the core. Other effects are ignored. */
  execute(effect: Effect): void {
    switch (effect.type) {
      case 'send':
        this.#links.send(effect.to, effect.message)
        break
      case 'dial':
        this.#links.dial(effect.peer, effect.address)
        break
      case 'forget':
        this.#links.forget(effect.peer)
        break
      case 'reconnect':
        this.#links.reconnect(effect.peer)
        break
      case 'hangup':
        this.#links.hangup(effect.peer, effect.code, effect.reason)
        break
      default:
    }
  }

  sendSurvey(survey: Survey, to?: NodeId): void {
    this.#links.send(to ? [to] : this.#links.peers, survey)
  }

  close(): Promise<void> {
    return this.#links.close()
  }

  /**
   * Looks up the IP addresses of a host name. A failure becomes a warning until a later lookup succeeds, and is logged
   * once.
   */
  async #resolve(name: string): Promise<readonly string[]> {
    try {
      const ips = await resolveHost(name)
      this.#unknownNames.delete(name)
      return ips
    } catch (error) {
      const isNew = !this.#unknownNames.has(name)
      this.#unknownNames.set(name, error)
      if (isNew) this.#dependencies.report({ event: 'dns_lookup_failed', detail: { reason: this.#warningFor(name) } })
      throw error
    }
  }

  /** Returns the warning for a host name that does not resolve, and says whether this node is alone because of that. */
  #warningFor(name: string): string {
    const isKnown = (address: string): boolean => !this.#unknownNames.has(parseAddress(address)?.host ?? '')
    const waits = isTemporary(this.#unknownNames.get(name))
    const isAlone = this.#links.peers.length === 0 && (waits || !this.#joinAddresses.some(isKnown))
    const option = this.#observes ? '--observe' : '--join'
    const effect = waits ? 'waits for a DNS server' : 'has no other address to try'
    const consequence = isAlone ? `; this node ${effect}` : ''
    return `${name} does not resolve${consequence}: check ${option} and DNS`
  }
}
