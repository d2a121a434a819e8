// Remembers the observers that no running member reports any more, for as long as they may still serve clients.
// Without them, a purge or a revocation would report success while such an observer delivers what it has removed.
import type { MemberContext } from '../cluster/cluster-log.js'
import type { NodeId } from '../log/node-id.js'
import type { ObserverState } from '../peer-messages.js'
import type { AbsentObserver } from '../status.js'
import type { QuorumLease } from './quorum-lease.js'

/** The most observers that a member remembers. Beyond that, it forgets the one that has been absent for longest. */
export const maxRememberedObservers = 4096

interface Sighting {
  readonly observer: ObserverState
  /** The latest time at which the observer may have been following a member. */
  followedMs: number
}

export class AbsentObservers {
  /** By name and URL, so that a restarted observer replaces its former process. The least recently seen comes first. */
  readonly #sightings = new Map<string, Sighting>()

  constructor(
    private readonly mesh: MemberContext,
    private readonly lease: QuorumLease,
  ) {}

  /** The observers that have stopped, or that nobody reports although they may be running. */
  get all(): AbsentObserver[] {
    const present = new Set<NodeId>(this.mesh.allObservers.map(({ id }) => id))
    return [...this.#sightings.values()]
      .map(({ observer }) => ({ id: observer.id, name: observer.name, hasLeft: hasLeft(observer) }))
      .filter(({ id, hasLeft }) => hasLeft || !present.has(id))
  }

  /** Notes that these observers are following a member now. */
  recordFollowing(observers: readonly ObserverState[]): void {
    for (const observer of observers) {
      const key = `${observer.name}\0${observer.url}`
      this.#sightings.delete(key)
      this.#sightings.set(key, { observer, followedMs: this.mesh.now.ms })
    }
    for (const key of this.#sightings.keys()) {
      if (this.#sightings.size <= maxRememberedObservers) break
      this.#sightings.delete(key)
    }
  }

  /** Notes the current observers, and forgets those that must have stopped serving because of their lag. */
  check(): void {
    const { allObservers, options, now } = this.mesh
    this.recordFollowing(allObservers)

    const mayFollowMissingMember = this.#isMemberMissing
    for (const [key, sighting] of this.#sightings) {
      if (mayFollowMissingMember) sighting.followedMs = now.ms
      const lagSeconds = sighting.observer.info.settings.maxObserverLag
      const lagMs = lagSeconds ? 1000 * lagSeconds : options.maxObserverLagMs
      // The observer may have moved to a member that this node has yet to suspect.
      const servingMs = lagMs + options.suspectTimeoutMs
      // Only its source knows that an observer has left, and must know it for as long as other members list it.
      const rememberedMs = hasLeft(sighting.observer) ? 2 * servingMs : servingMs
      if (now.ms > sighting.followedMs + rememberedMs) this.#sightings.delete(key)
    }
  }

  /**
   * True if a member may be running out of reach. Refused connections prove nothing, because firewalls refuse too. A
   * member whose lease has ended does not count, because it tells its observers that it lags.
   */
  get #isMemberMissing(): boolean {
    const { detector, now } = this.mesh
    const silent = [...detector.all()].filter((peer) => !detector.isAlive(peer, now.ms))
    return silent.some(
      ({ id, superseded }) => !superseded && !detector.isDead(id, now.ms) && this.lease.servingMsOf(id) > 0,
    )
  }
}

/** An observer that stops lists itself as removed in its last report. */
const hasLeft = ({ id, info }: ObserverState): boolean => info.removed.includes(id)
