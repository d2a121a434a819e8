// Decides when a member may serve clients, and which node founds a new cluster.

import type { Refusal } from '../../shared/errors.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import type { PeerState } from '../cluster/failure-detector.js'
import { computeMajority } from '../cluster/quorum.js'
import type { NodeId } from '../log/node-id.js'
import type { NamedNode } from '../peer-messages.js'
import type { Dialled } from '../step.js'
import { hasMembers } from './history.js'
import { stallLimits } from './stalls.js'

/**
 * If a ready peer falls silent, a starting node waits this many times `suspectTimeoutMs` for the peer before it founds
 * a cluster of its own.
 */
const silenceTimeouts = 10

const notReady = (reason: string): Refusal => ({ code: 'not_ready', reason })

export const tooFewMembers = (count: number, quorum: number): Refusal =>
  notReady(`this node has ${count} of the ${quorum} members that it needs`)

const tooFewVotes = notReady('this node reaches too few members that have the latest messages')

const lagging = notReady('this node has fallen behind its cluster')

const leftOut = notReady(
  `this node keeps pausing, so its cluster goes on without it until it has kept up for ${stallLimits.probationMs / 1000} s`,
)

/** Adds the absent nodes that a quorum needs to a refusal, and says how to continue without them. */
const awaiting = ({ reason }: Refusal, nodes: readonly NamedNode[]): Refusal => {
  const names = nodes.map(({ name }) => name)
  const remedy = `If ${nodes.length > 1 ? 'they have' : 'it has'} stopped for good, start replacements and run: carillon remove ${names.join(' ')}`
  return notReady(`${reason}, so it waits for ${names.join(' and ')}. ${remedy}`)
}

/** Returns the refusal of a node for which a cluster of this size has no room. */
const noRoom = (size: number): Refusal =>
  notReady(
    `the cluster has ${size} nodes, and a further one needs a higher minimum. On every node, list all ${size + 1} in ` +
      `--join or set --quorum ${computeMajority(size + 1)}, and reload. To replace a dead node, use carillon remove`,
  )

/**
 * Tracks whether this node is ready, which it is in a view that has a quorum. If no node has a history, the oldest node
 * founds the cluster, unless some other node has refused its connection.
 */
export class Readiness {
  dialled: Dialled = { refusals: [], isUndecided: false }
  /** The absent nodes that must return, or be removed, before this node can become ready. See `Quorum.awaited`. */
  awaited: readonly NamedNode[] = []
  readonly #startedMs: number
  #hadPeer = false

  constructor(private readonly mesh: MemberContext) {
    this.#startedMs = mesh.now.ms
  }

  /**
   * True if there is no sign of an unknown node at the addresses in `--join`. A node that rejects our connection, or is
   * connected but has not sent its state yet, may belong to a running cluster, so this node must not found a second
   * cluster.
   */
  get #isAlone(): boolean {
    const { detector } = this.mesh
    const { refusals, isUndecided } = this.dialled
    return refusals.length === 0 && !isUndecided && detector.links.every((id) => detector.get(id))
  }

  /**
   * Stops or resumes serving clients. The node stops serving while it has no quorum, or while the other nodes of its
   * cluster refuse its connections.
   */
  check(): void {
    const { viewChange, history, notCaughtUp } = this.mesh
    if (viewChange.view.members.length > 1) this.#hadPeer = true
    this.awaited = viewChange.hasQuorum ? [] : history.quorumWith(this.#reachable).awaited
    // A cluster of one does not serve if others refuse it. But one faulty node must not stop a cluster that has shrunk.
    const isRefused = !this.#hadPeer && this.dialled.refusals.length > 0
    if (isRefused) this.mesh.setUnavailable(notCaughtUp)
    else this.mesh.setUnavailable(viewChange.hasQuorum ? undefined : this.#explain())
  }

  /** Returns the most informative reason why this node is in no view with a quorum. */
  #explain(): Refusal {
    const { viewChange, isCaughtUp, notCaughtUp, stalls, self } = this.mesh
    if (!viewChange.source?.state.hasQuorum || this.awaited.length > 0) return this.#explainNoQuorum()
    if (stalls.leftOut.includes(self)) return leftOut
    return this.#explainNoRoom() ?? (isCaughtUp ? lagging : notCaughtUp)
  }

  /** This node and the nodes that it reaches. */
  get #reachable(): NodeId[] {
    const { detector, now, self } = this.mesh
    return [self, ...detector.reachable(now.ms).map(({ id }) => id)]
  }

  /** Returns a refusal if the cluster is too large to admit this node. */
  #explainNoRoom(): Refusal | undefined {
    const { history, self } = this.mesh
    const { size, excess } = history.admissionsAmong(this.#reachable)
    return excess.some(({ id }) => id === self) ? noRoom(size) : undefined
  }

  #explainNoQuorum(): Refusal {
    const { quorum } = this.mesh.history
    const { length } = this.#reachable
    const tooFew = tooFewMembers(Math.min(length, quorum - 1), quorum)
    if (this.awaited.length === 0) return tooFew
    return awaiting(length < quorum ? tooFew : tooFewVotes, this.awaited)
  }

  /** True if this node has searched for `bootstrapMs` without finding a cluster, and is the oldest running node. */
  get mayBootstrap(): boolean {
    const { detector, options, now, self } = this.mesh
    // A ready node that has fallen silent may still be running. Founding a cluster without it could create a second
    // one.
    const waitMs = silenceTimeouts * options.suspectTimeoutMs
    const mayReturn = (peer: PeerState): boolean =>
      peer.state.ready && !peer.superseded && detector.isRunning(peer, now.ms, waitMs)
    if ([...detector.all()].some(mayReturn)) return false

    const hasSearched = now.ms - this.#startedMs >= options.bootstrapMs && this.#isAlone
    return hasSearched && detector.listAlive(now.ms).every(({ id, state }) => id > self && !hasMembers(state.roster))
  }
}
