// Opens and reopens the connections of one incarnation, with the backoff and timeouts of a real node.
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Host, Incarnation } from './incarnation.js'
import type { Link } from './link.js'
import type { Network } from './network.js'

interface Target {
  readonly host: Host
  /** The nodes that are expected at this address. Empty for an address to join. */
  readonly peers: Set<NodeId>
  /** True for an address from `--join`. */
  seed: boolean
  attempts: number
  busy: boolean
  /** How the last attempt ended. Undefined until the first attempt has ended. */
  result: 'refused' | 'other' | undefined
  notBeforeMs: number
}

const firstRetryMs = 30
const lastRetryMs = 800
const handshakeTimeoutMs = 1000
/** How long a node does not dial a peer whose link it has closed on purpose. */
const hangupBackoffMs = 4000
/** The longest interval between two DNS lookups. */
const resolveMs = 500

/** Maintains a connection to every address that an incarnation knows, as `Links` does in a real node. */
export class Dialer {
  readonly #targets = new Map<Host, Target>()
  /** True if the node joins by a DNS name. Only then does its engine get `dialled` inputs. */
  #isNamed = false
  /** The last `dialled` input, as JSON. */
  #lastReported = JSON.stringify({ refusals: [], isUndecided: false })

  constructor(
    readonly incarnation: Incarnation,
    readonly network: Network,
    readonly random: () => number,
    seeds: readonly Host[],
  ) {
    for (const host of seeds) this.#attempt(this.#getOrCreateTarget(host, true))
  }

  #getOrCreateTarget(host: Host, seed: boolean): Target {
    const known = this.#targets.get(host)
    if (known) return known
    const target = { host, peers: new Set<NodeId>(), seed, attempts: 0, busy: false, result: undefined, notBeforeMs: 0 }
    this.#targets.set(host, target)
    return target
  }

  isSeed(host: Host): boolean {
    return this.#targets.get(host)?.seed === true
  }

  /** Joins by a DNS name. Each lookup returns a random subset of these hosts, which may be only the node's own. */
  join(hosts: readonly Host[], isResolved = false): void {
    const { incarnation, network } = this
    this.#isNamed = true
    if (isResolved) {
      const found = hosts.filter(() => network.isHealed || this.random() < 0.5)
      for (const [host, target] of this.#targets)
        if (target.peers.size === 0 && !found.includes(host)) this.#targets.delete(host)
      for (const host of found) {
        if (host === incarnation.host) continue
        const target = this.#getOrCreateTarget(host, true)
        target.seed = true
        this.#attempt(target)
      }
    }
    this.#notifyEngine(!isResolved)
    network.schedule.after(resolveMs * this.random(), () =>
      network.whenRunning(incarnation, () => this.join(hosts, true)),
    )
  }

  /** The hosts that refused the last attempt, and have not connected to this node since. */
  get refusedBy(): readonly Host[] {
    const refusing = [...this.#targets.values()].filter((each) => each.result === 'refused' && !this.#isLinked(each))
    return refusing.map(({ host }) => host)
  }

  /** Called when a link opens. That clears the refusal of its host, as in a real node. */
  onLinkOpened(): void {
    for (const target of this.#targets.values()) if (this.#isLinked(target)) target.result = 'other'
    if (this.#isNamed) this.#notifyEngine()
  }

  #notifyEngine(isUndecided = false): void {
    const seeds = [...this.#targets.values()].filter(({ seed }) => seed)
    const refusals = this.refusedBy.map(({ address }) => ({ address, reason: 'bad_secret' }))
    const dialled = {
      refusals,
      isUndecided: isUndecided || seeds.some((each) => each.result === undefined && !this.#isLinked(each)),
    }
    const text = JSON.stringify(dialled)
    if (text === this.#lastReported) return
    this.#lastReported = text
    this.network.input(this.incarnation, { type: 'dialled', ...dialled })
  }

  dial(host: Host, peer: NodeId): void {
    const target = this.#getOrCreateTarget(host, false)
    target.peers.add(peer)
    this.#attempt(target)
  }

  forget(host: Host, peer: NodeId): void {
    const target = this.#targets.get(host)
    if (!target) return
    target.peers.delete(peer)
    if (target.peers.size === 0 && !target.seed) this.#targets.delete(host)
  }

  hangup(peer: NodeId): void {
    const link = this.incarnation.links.get(peer)
    if (!link) return
    const { host } = link.ends[link.sideOf(this.incarnation) === 0 ? 1 : 0].incarnation
    const target = this.#targets.get(host)
    if (target) target.notBeforeMs = this.network.schedule.nowMs + hangupBackoffMs
    link.close(this.incarnation, true)
  }

  onLinkClosed({ host }: Incarnation): void {
    const target = this.#targets.get(host)
    if (!target) return
    target.attempts = 0
    this.#scheduleRetry(target)
  }

  /** Opens a second connection beside a silent link. The new one replaces the link if that is still silent then. */
  redial(quiet: Link): void {
    const { incarnation, network } = this
    const { host } = quiet.ends[quiet.sideOf(incarnation) === 0 ? 1 : 0].incarnation
    if (network.isBlocked(incarnation.host, host) || network.isBlocked(host, incarnation.host)) return
    network.schedule.after(network.delayMs(incarnation.host, host) * 2, () =>
      network.whenRunning(incarnation, () => {
        const remote = host.incarnation
        if (remote && this.#canConnect(remote)) network.connect(incarnation, remote)
      }),
    )
  }

  #isRefusedBy(host: Host): boolean {
    return host.incarnation !== undefined && this.incarnation.host.refusals + host.refusals > 0
  }

  #canConnect(remote: Incarnation): boolean {
    const { incarnation, network } = this
    if (this.#isRefusedBy(remote.host)) return false
    return network.schedule.nowMs >= remote.host.pausedUntilMs && !incarnation.leaving && !remote.leaving
  }

  #scheduleRetry(target: Target): void {
    if (target.busy) return
    target.busy = true
    const { schedule } = this.network
    const backoffMs = Math.min(lastRetryMs, firstRetryMs * 2 ** target.attempts++) * (0.5 + this.random())
    schedule.at(Math.max(schedule.nowMs + backoffMs, target.notBeforeMs), () =>
      this.network.whenRunning(this.incarnation, () => {
        target.busy = false
        this.#attempt(target)
      }),
    )
  }

  #isLinked({ host }: Target): boolean {
    for (const link of this.incarnation.links.values())
      if (link.ends[0].incarnation.host === host || link.ends[1].incarnation.host === host) return true
    return false
  }

  #attempt(target: Target): void {
    const { incarnation, network } = this
    if (target.busy || this.#isLinked(target) || this.#targets.get(target.host) !== target) return
    target.busy = true
    const oneWayMs = network.delayMs(incarnation.host, target.host)
    const cut = network.isBlocked(incarnation.host, target.host) || network.isBlocked(target.host, incarnation.host)
    const lateMs = cut ? handshakeTimeoutMs : oneWayMs * 2
    network.schedule.after(lateMs, () =>
      network.whenRunning(incarnation, () => {
        target.busy = false
        target.result = !cut && this.#isRefusedBy(target.host) ? 'refused' : 'other'
        if (!cut) this.#finishHandshake(target)
        if (this.#isNamed) this.#notifyEngine()
        if (!this.#isLinked(target)) this.#scheduleRetry(target)
      }),
    )
  }

  #finishHandshake(target: Target): void {
    const { incarnation, network } = this
    const remote = target.host.incarnation
    if (remote === undefined) {
      for (const peer of [...target.peers]) network.input(incarnation, { type: 'refused', peer })
    } else if (this.#canConnect(remote)) network.connect(incarnation, remote)
  }
}
