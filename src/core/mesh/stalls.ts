// Leaves a member out of the view if it keeps pausing (rule R13).
//
// The failure detector needs one long silence, so it never excludes a member that pauses for two seconds of every three.
// Yet each such pause stalls all publishes. So every member counts the stalls of its peers, and its heartbeats name the
// peers that it blames. All members decide by those lists, so none proposes a view that another would undo.

import type { MemberContext } from '../cluster/cluster-log.js'
import type { PeerState } from '../cluster/failure-detector.js'
import type { NodeId } from '../log/node-id.js'

/**
 * - `timeoutShare`: a silence is a stall once it has lasted this share of `suspectTimeoutMs`, and at least `pauseMs`.
 * - `windowMs`: a peer is blamed for its second stall within this time.
 * - `probationMs`: the blame ends when the peer has not fallen silent for this long.
 */
export const stallLimits = { timeoutShare: 1 / 3, windowMs: 60_000, probationMs: 30_000 }

interface StallsContext extends MemberContext {
  readonly replication: { findLate(beforeMs: number): NodeId[] }
  readonly gossip: { scheduleHeartbeat(): void }
}

interface History {
  /** When the peer was last seen in a stall. */
  readonly stalledMs: number
  readonly isBlamed: boolean
}

export class Stalls {
  /** The nodes that the members leave out of their views, which may include this one. */
  leftOut: readonly NodeId[] = []
  /** The peers that have held up commits within the last `windowMs`. */
  readonly #histories = new Map<NodeId, History>()

  constructor(private readonly mesh: StallsContext) {}

  /** The peers that this node blames for repeated stalls. */
  get blamed(): NodeId[] {
    return [...this.#histories].filter(([, { isBlamed }]) => isBlamed).map(([id]) => id)
  }

  /** Forgets all stalls. Called if this node is paused or slow itself, because its peers then only seem silent. */
  clear(): void {
    this.#histories.clear()
  }

  /** The periodic check: records the current stalls, and decides whom to leave out. */
  check(): void {
    const { detector, gossip, results } = this.mesh
    const blamedBefore = this.blamed.join()
    if (detector.extensionMs > 0) this.clear()
    else this.#recordStalls()
    if (this.blamed.join() !== blamedBefore) gossip.scheduleHeartbeat()

    this.leftOut = this.#chooseLeftOut()
    for (const peer of detector.all()) {
      const isLeftOut = this.leftOut.includes(peer.id)
      if (isLeftOut && !peer.isLeftOut) results.report('member_stalled', { node: peer.id })
      peer.isLeftOut = isLeftOut
    }
  }

  #recordStalls(): void {
    const { detector, replication, viewChange, options, now } = this.mesh
    for (const [id, { stalledMs, isBlamed }] of this.#histories) {
      const calmMs = now.ms - stalledMs
      if (calmMs >= stallLimits.windowMs) this.#histories.delete(id)
      else if (isBlamed && calmMs >= stallLimits.probationMs) this.#histories.set(id, { stalledMs, isBlamed: false })
    }

    const minMs = Math.max(options.pauseMs, stallLimits.timeoutShare * options.suspectTimeoutMs)
    const isSilent = ({ aliveMs, lastReceivedMs }: PeerState): boolean =>
      Math.max(aliveMs, lastReceivedMs) < now.ms - minMs
    const late = viewChange.frozen ? [] : replication.findLate(now.ms - minMs)
    for (const peer of detector.all()) {
      const history = this.#histories.get(peer.id)
      // A peer outside the view stalls nobody, so its silence alone extends its probation.
      const isStalling = isSilent(peer) && (late.includes(peer.id) || history?.isBlamed)
      if (!isStalling) continue
      const isRepeat = history !== undefined && (history.isBlamed || history.stalledMs < now.ms - minMs)
      this.#histories.set(peer.id, { stalledMs: now.ms, isBlamed: isRepeat })
    }
  }

  /**
   * Returns the nodes that a quorum of the members blames. A member that a quorum blames has no say, so a quorum always
   * remains, and a node is taken back as soon as the others need it.
   */
  #chooseLeftOut(): NodeId[] {
    const { detector, viewChange, history, self, now } = this.mesh
    const { view } = viewChange
    const { quorum } = history
    const others = detector.listAlive(now.ms).filter(({ id }) => view.members.includes(id))
    const members = [{ id: self, blamed: this.blamed }, ...others.map(({ state }) => state)]
    const findBlamed = (judges: typeof members): NodeId[] => {
      const votes = Map.groupBy(
        judges.flatMap(({ blamed }) => blamed),
        (id) => id,
      )
      return [...votes].filter(([, { length }]) => length >= quorum).map(([id]) => id)
    }
    const suspects = findBlamed(members)
    return findBlamed(members.filter(({ id }) => !suspects.includes(id)))
  }
}
