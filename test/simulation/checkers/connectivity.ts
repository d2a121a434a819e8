// Checks that no view excludes a running node while the network still connects all members.
import type { Host, Incarnation } from '../world/incarnation.js'
import { minPingTimeout } from '../world/network.js'
import type { World } from '../world/world.js'
import { Violation } from './violation.js'

interface View {
  readonly text: string
  readonly members: readonly string[]
}

/** After a fault, nodes need at most this long to reconnect, or to find a relay. */
const searchMs = 1000

/**
 * With a shorter suspect timeout, the check is off. Heartbeats and TCP's retransmissions then leave no time to try
 * another route.
 */
const minSuspectMs = 2000

/**
 * Once all members are in one view, no later view may exclude a running node, as long as each member can reach every
 * other one, directly or through one relay. So one cut link of three does not justify an exclusion. Nor does an outage
 * of less than half the suspect timeout, unless it lasts until connections time out.
 */
export class ConnectivityChecker {
  readonly #world: World
  readonly #viewOf: (incarnation: Incarnation) => View
  /** When a route was last cut or restored, or a node started, stopped or resumed. */
  #changedMs = 0
  /** The period in which a view may exclude a running node. */
  #mayExcludeFromMs = 0
  #mayExcludeToMs = 0

  constructor(world: World, viewOf: (incarnation: Incarnation) => View) {
    this.#world = world
    this.#viewOf = viewOf
  }

  /** Called when a fault begins or ends, and when a node starts or stops. */
  onChange(): void {
    const { nowMs, settings } = this.#world
    const { suspectTimeoutMs = 3000 } = settings.core
    const recoveryMs = searchMs + suspectTimeoutMs
    const briefMs = Math.min(suspectTimeoutMs / 2, minPingTimeout * settings.conditions.pingTimeoutMs)
    const isOutage = this.#mayExcludeToMs === Number.POSITIVE_INFINITY
    const isConnected = this.#areAllConnected()
    if (!this.#mayExclude) {
      // Either a brief outage ends, or a new fault begins. A new fault justifies an exclusion only if it lasts, or if
      // it follows soon after another one.
      if (isOutage && isConnected) this.#mayExcludeFromMs = this.#needsNewLink() ? nowMs : Number.POSITIVE_INFINITY
      else
        this.#mayExcludeFromMs =
          nowMs < this.#changedMs + recoveryMs ? nowMs : nowMs + (isConnected ? recoveryMs : briefMs)
    }
    this.#mayExcludeToMs = isConnected ? nowMs + recoveryMs : Number.POSITIVE_INFINITY
    this.#changedMs = nowMs
  }

  /** True if all links of a node have timed out or are still cut. Its next attempt to dial may be seconds away. */
  #needsNewLink(): boolean {
    const { members, network } = this.#world
    return members.some(({ links }) => [...links.values()].every((link) => network.isCut(link)))
  }

  get #mayExclude(): boolean {
    const { nowMs } = this.#world
    return nowMs >= this.#mayExcludeFromMs && nowMs < this.#mayExcludeToMs
  }

  /** Throws if this new view excludes a node that all members can reach. */
  checkNewView(incarnation: Incarnation, members: readonly string[]): void {
    const { members: incarnations, settings } = this.#world
    if ((settings.core.suspectTimeoutMs ?? minSuspectMs) < minSuspectMs) return
    const excluded = incarnations.find(({ id, leaving }) => !leaving && !members.includes(id))
    if (!excluded || this.#mayExclude || !this.isOneView) return
    const atMs = Math.round(this.#world.nowMs)
    throw new Violation(
      'needless exclusion',
      `${incarnation.host.name} excludes ${excluded.host.name}, which all members can reach, at ${atMs} ms`,
    )
  }

  /** True if all running members are in the same view, and that view has no other members. */
  get isOneView(): boolean {
    const { members: incarnations } = this.#world
    const [first] = incarnations
    if (!first) return false
    const { text, members } = this.#viewOf(first)
    return (
      members.length === incarnations.length &&
      incarnations.every((incarnation) => this.#viewOf(incarnation).text === text)
    )
  }

  #areAllConnected(): boolean {
    const { network } = this.#world
    const hosts = this.#world.hosts.filter(({ isObserver }) => !isObserver)
    if (!network.isReliable) return false
    return hosts.every(
      (a) => a.abandoned || (this.#isHealthy(a) && hosts.every((b) => b.abandoned || this.#areConnected(a, b))),
    )
  }

  #isHealthy(host: Host): boolean {
    return (
      host.incarnation?.leaving === false &&
      host.slowMs === 0 &&
      !host.weakness &&
      host.pausedUntilMs <= this.#world.nowMs
    )
  }

  /** True if the hosts have a route in both directions, directly or through one relay. */
  #areConnected(a: Host, b: Host): boolean {
    const { network } = this.#world
    const hosts = this.#world.hosts.filter(({ isObserver }) => !isObserver)
    const isOpen = (from: Host, to: Host): boolean => !network.isBlocked(from, to) && !network.isBlocked(to, from)
    return a === b || isOpen(a, b) || hosts.some((via) => via.incarnation && isOpen(a, via) && isOpen(via, b))
  }
}
