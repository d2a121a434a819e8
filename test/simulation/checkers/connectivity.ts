import type { Host, Incarnation } from '../world/incarnation.js'
import { minPingTimeout } from '../world/network.js'
import type { World } from '../world/world.js'
import { Violation } from './violation.js'

interface View {
  readonly text: string
  readonly members: readonly string[]
}

/** After a fault nodes look for each other, and for ways around, for so long at the most. */
const searchMs = 1000

/** A shorter suspicion time leaves no time to try another way first: heartbeats and TCP's patience are too long for it. */
const minSuspectMs = 2000

/**
 * A whole view stays whole: once all nodes are in one view, and as long as each can talk to each other, directly or
 * over one neighbour, no view may leave a live node out. One cut link of three is no excuse, nor is an outage of less
 * than half the suspicion time, unless it lasts until connections time out.
 */
export class Reach {
  readonly #world: World
  readonly #viewOf: (incarnation: Incarnation) => View
  /** When a way was last cut or opened, or a node came, went or woke. */
  #changedMs = 0
  /** Between these a live node may be left out. */
  #excusedFromMs = 0
  #excusedToMs = 0

  constructor(world: World, viewOf: (incarnation: Incarnation) => View) {
    this.#world = world
    this.#viewOf = viewOf
  }

  /** A fault has begun or ended, or a node has come or gone. */
  changed(): void {
    const { nowMs, scenario } = this.#world
    const { suspectTimeoutMs = 3000 } = scenario.core
    const restMs = searchMs + suspectTimeoutMs
    const briefMs = Math.min(suspectTimeoutMs / 2, minPingTimeout * scenario.conditions.pingTimeoutMs)
    const isOutage = this.#excusedToMs === Number.POSITIVE_INFINITY
    const talk = this.#allTalk()
    if (!this.#isExcused) {
      // The end of a brief outage; or a new fault, which is an excuse only if it lasts, or follows soon after another.
      if (isOutage && talk) this.#excusedFromMs = this.#needsNewLink() ? nowMs : Number.POSITIVE_INFINITY
      else this.#excusedFromMs = nowMs < this.#changedMs + restMs ? nowMs : nowMs + (talk ? restMs : briefMs)
    }
    this.#excusedToMs = talk ? nowMs + restMs : Number.POSITIVE_INFINITY
    this.#changedMs = nowMs
  }

  /** True if all links of a node have timed out or are still cut. Its next attempt to dial may be seconds away. */
  #needsNewLink(): boolean {
    const { members, network } = this.#world
    return members.some(({ links }) => [...links.values()].every((link) => network.isCut(link)))
  }

  get #isExcused(): boolean {
    const { nowMs } = this.#world
    return nowMs >= this.#excusedFromMs && nowMs < this.#excusedToMs
  }

  /** A life is about to be in a view of these members. */
  installs(incarnation: Incarnation, members: readonly string[]): void {
    const { members: incarnations, scenario } = this.#world
    if ((scenario.core.suspectTimeoutMs ?? minSuspectMs) < minSuspectMs) return
    const left = incarnations.find(({ id, leaving }) => !leaving && !members.includes(id))
    if (!left || this.#isExcused || !this.isWhole) return
    throw new Violation(
      'whole',
      `${incarnation.host.name} leaves out ${left.host.name}, which all can reach, at ${Math.round(this.#world.nowMs)} ms`,
    )
  }

  get isWhole(): boolean {
    const { members: incarnations } = this.#world
    const [first] = incarnations
    if (!first) return false
    const { text, members } = this.#viewOf(first)
    return (
      members.length === incarnations.length &&
      incarnations.every((incarnation) => this.#viewOf(incarnation).text === text)
    )
  }

  #allTalk(): boolean {
    const { network } = this.#world
    const hosts = this.#world.hosts.filter(({ isObserver }) => !isObserver)
    if (!network.isSound) return false
    return hosts.every((a) => a.abandoned || (this.#runs(a) && hosts.every((b) => b.abandoned || this.#talk(a, b))))
  }

  #runs(host: Host): boolean {
    return (
      host.incarnation?.leaving === false &&
      host.slowMs === 0 &&
      !host.weakness &&
      host.pausedUntilMs <= this.#world.nowMs
    )
  }

  #talk(a: Host, b: Host): boolean {
    const { network } = this.#world
    const hosts = this.#world.hosts.filter(({ isObserver }) => !isObserver)
    const isOpen = (from: Host, to: Host): boolean => !network.blocked(from, to) && !network.blocked(to, from)
    return a === b || isOpen(a, b) || hosts.some((via) => via.incarnation && isOpen(a, via) && isOpen(via, b))
  }
}
