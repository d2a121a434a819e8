// Decides when a member may serve clients, and which node founds a new cluster.

import type { Refusal } from '../../shared/errors.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import type { PeerState } from '../cluster/failure-detector.js'
import { computeMajority } from '../cluster/quorum.js'
import type { NodeId } from '../log/node-id.js'
import { type NamedNode, sameView } from '../peer-messages.js'
import type { Dialled } from '../step.js'
import type { CatchUp } from './catch-up.js'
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

type ReadinessContext = MemberContext & { readonly catchUp: CatchUp }

/**
 * Tracks whether this node is ready. A node is ready when it has founded a cluster, or has joined a view with a ready
 * member and so holds all messages. If no node is ready, the oldest node founds the cluster, unless some other node has
 * refused its connection.
 */
export class Readiness {
  dialled: Dialled = { refusals: [], isUndecided: false }
  /** The absent nodes that must return, or be removed, before this node can become ready. See `Quorum.awaited`. */
  awaited: readonly NamedNode[] = []
  readonly #startedMs: number
  #hadPeer = false

  constructor(private readonly mesh: ReadinessContext) {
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
  checkService(): void {
    const { viewChange, minimum } = this.mesh
    const { length } = viewChange.view.members
    if (length > 1) this.#hadPeer = true
    const hasQuorum = viewChange.tooFew === undefined && length >= minimum
    const lack = hasQuorum ? undefined : this.#explainNoQuorum(Math.min(length, viewChange.tooFew ?? length))
    if (!lack) this.awaited = []
    this.mesh.setUnavailable(this.#chooseRefusal(lack))
  }

  /** Returns the most informative reason to refuse clients, if there is any. `lack` is set if the quorum is missing. */
  #chooseRefusal(lack: Refusal | undefined): Refusal | undefined {
    const { viewChange, isCaughtUp, notCaughtUp, catchUp, stalls, self } = this.mesh
    if (isCaughtUp && this.#isRefused) return notCaughtUp

    const isCopying = catchUp.leader !== undefined && this.awaited.length === 0
    if (lack && !isCopying) return lack

    // A node that has left its view to catch up serves no clients until it is in a new view, even if the node from
    // which it was copying is gone.
    if (!viewChange.hasLeftView) return undefined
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
    const { viewChange, minimum, self } = this.mesh
    if (minimum === 1) return undefined
    const { size, excess } = viewChange.admissionsAmong(this.#reachable)
    return excess.some(({ id }) => id === self) ? noRoom(size) : undefined
  }

  /**
   * True if this node must not serve clients on its own, because other nodes refuse its connections. However, one
   * faulty new node must not stop a running cluster. So a rejected handshake counts only until this node has had its
   * first peer, and if two nodes cannot parse each other's frames, only the younger node stops serving.
   */
  get #isRefused(): boolean {
    const { viewChange, detector, self } = this.mesh
    if (viewChange.view.members.some((id) => detector.get(id)?.linked)) return false
    return this.dialled.refusals.some(({ incompatible }) => (incompatible ? incompatible < self : !this.#hadPeer))
  }

  /** Returns the refusal for a node that has only `count` members, too few for a quorum. Also updates `awaited`. */
  #explainNoQuorum(count: number): Refusal {
    const { viewChange } = this.mesh
    const { quorum } = viewChange
    const reachable = this.#reachable
    this.awaited = viewChange.quorumWith(reachable).awaited
    const tooFew = tooFewMembers(Math.min(count, quorum - 1), quorum)
    if (this.awaited.length === 0) return tooFew
    return awaiting(reachable.length < quorum ? tooFew : tooFewVotes, this.awaited)
  }

  /** Updates the readiness of this node. Returns true if it has just founded a cluster, as its first ready node. */
  check(): boolean {
    this.checkService()
    const { detector, viewChange, now } = this.mesh
    if (this.mesh.isCaughtUp || viewChange.frozen) return false
    if (this.mayBootstrap) {
      // This node may hold a partial copy of the logs of a cluster that has since died. The list of members that could
      // complete the copy is empty, because this node founds the new cluster alone. So any such copy is dropped.
      this.mesh.catchUp.dropOrphans([])
      this.mesh.isCaughtUp = true
      return true
    }

    // This node has caught up once it shares a view with a ready member.
    const { view } = viewChange
    const isReadyMember = ({ id, state }: PeerState): boolean =>
      state.ready && view.members.includes(id) && sameView(state.view, view.id)
    this.mesh.isCaughtUp = detector.listAlive(now.ms).some(isReadyMember)
    return false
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

    const hasSearched = !this.#isNew && this.#isAlone
    return hasSearched && detector.listAlive(now.ms).every(({ id }) => id > self)
  }

  /** True during the first `bootstrapMs`, in which a running cluster and this node are expected to find each other. */
  get #isNew(): boolean {
    return this.mesh.now.ms - this.#startedMs < this.mesh.options.bootstrapMs
  }

  /**
   * True while this newly started node may still be found and admitted by the cluster to which it belonged before its
   * restart. A node without `--join` serves clients immediately, and during this time must not report messages as lost,
   * because the other members may still have them.
   */
  get expectsCluster(): boolean {
    const { detector, options, now } = this.mesh
    if (this.#hadPeer || options.address === '') return false
    return this.#isNew || detector.listAlive(now.ms).some(({ state }) => state.ready)
  }
}
