// Bounds for how long a member serves users after a quorum has excluded it, like a leader lease in Raft.
//
// An excluded member commits nothing, but it could still serve its history to a user who has since been revoked, as
// when it resumes after a pause. So a member with users serves only while a quorum has recently listed it. The other
// members thus know when it cannot be serving any more, and a revocation need not wait for its confirmation.
import type { MemberContext } from '../cluster/cluster-log.js'
import type { NodeId } from '../log/node-id.js'

/** In a healthy cluster, the latest heartbeat of a member may be this many intervals old. */
const slackHeartbeats = 2

export class QuorumLease {
  /** The latest time at which a quorum is known not to have excluded this node. */
  #confirmedMs: number
  #installedMs: number

  constructor(private readonly mesh: MemberContext) {
    this.#confirmedMs = mesh.now.ms
    this.#installedMs = mesh.now.ms
  }

  /**
   * For how long the cluster may have gone on without this node. The lease ends at `--suspect-timeout`. Observers add
   * this time to their own lag, also in a cluster without users.
   */
  get behindMs(): number {
    const { minimum, options, now } = this.mesh
    if (minimum === 1) return 0
    return Math.max(0, now.ms - this.#confirmedMs - slackHeartbeats * options.heartbeatMs)
  }

  /**
   * Renews the lease from the members' latest heartbeats. Their age is measured by the cluster's clock, because they
   * may have waited in a socket.
   */
  renew(): void {
    const { viewChange, history, detector, clockMs, self, now } = this.mesh
    const sentMs = viewChange.view.members.flatMap((id) => {
      const peer = detector.get(id)
      if (!peer?.state.members.includes(self)) return []
      return Math.min(peer.aliveMs, now.ms - (clockMs - peer.state.clocks.clusterMs))
    })
    // Together with this node, these members are a quorum. So every view without this node contains one of them.
    const quorumMs = sentMs.sort((a, b) => b - a)[history.quorum - 2]
    if (quorumMs !== undefined) this.#confirmedMs = Math.max(this.#confirmedMs, quorumMs)
  }

  /** Called for a new view, to which this node has agreed at `promisedMs`. */
  onInstalled(promisedMs: number): void {
    this.#confirmedMs = Math.max(this.#confirmedMs, promisedMs)
    this.#installedMs = this.mesh.now.ms
  }

  /**
   * Returns for how much longer another member may serve users with a lease that this node has renewed. That is
   * Infinity for a member of the view, and wherever leases prove nothing.
   */
  servingMsOf(id: NodeId): number {
    const { needsLease, viewChange, detector, options, info, now } = this.mesh
    const settings = detector.get(id)?.state.info.settings ?? info.settings
    const isExcluded = viewChange.installs > 0 && !viewChange.view.members.includes(id)
    if (!needsLease || !isExcluded) return Number.POSITIVE_INFINITY

    // One more heartbeat interval allows for the difference between two readings of the cluster's clock.
    const timeoutMs = settings.suspectTimeoutMs ?? options.suspectTimeoutMs
    const leaseMs = timeoutMs + (slackHeartbeats + 1) * options.heartbeatMs
    return Math.max(0, Math.ceil(this.#installedMs + leaseMs - now.ms))
  }
}
