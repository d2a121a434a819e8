// Decides when a member may serve clients, and which node founds a new cluster.

import type { MemberContext } from '../cluster/cluster-log.js'
import type { Refusal } from '../errors.js'
import type { CoreOptions } from '../options.js'
import { type NamedNode, sameView } from '../peer-messages.js'
import type { Dialled } from '../step.js'
import type { CatchUp } from './catch-up.js'

/**
 * If a ready peer falls silent, a starting node waits this many times `suspectMs` for the peer before it founds a
 * cluster of its own.
 */
const silences = 10

export const tooFewMembers = (count: number, { minMembers }: CoreOptions): Refusal => ({
  code: 'not_ready',
  reason: `this node has ${count} of the ${minMembers} members that --min-members demands`,
})

const lagging: Refusal = { code: 'not_ready', reason: 'this node has fallen behind its cluster' }

const awaiting = (nodes: readonly NamedNode[]): Refusal => {
  const names = nodes.map(({ name }) => name)
  const reason =
    `too few members remember the latest messages (--min-members), so this node waits for ${names.join(' and ')}. ` +
    `To go on without ${nodes.length > 1 ? 'them' : 'that node'}, run: carillon remove ${names.join(' ')}`
  return { code: 'not_ready', reason }
}

type ReadinessContext = MemberContext & { readonly catchUp: CatchUp }

/**
 * A node is ready when it has founded a cluster, or has joined a view with a ready member and so holds all messages. If
 * no node is ready, the oldest one founds the cluster, unless some other node has refused its connection.
 */
export class Readiness {
  dialled: Dialled = { refusals: [], isUndecided: false }
  /** The absent nodes that must return, or be removed, before this node can become ready. See `Quorum.awaited`. */
  awaited: readonly NamedNode[] = []
  readonly #mesh: ReadinessContext
  readonly #startedMs: number
  #hadPeer = false

  constructor(mesh: ReadinessContext) {
    this.#mesh = mesh
    this.#startedMs = mesh.now.ms
  }

  /**
   * True if there is no sign of an unknown node at the addresses in `--join`. A node that rejects our connection, or is
   * connected but has not sent its state yet, may belong to a running cluster, so this node must not found a second
   * one.
   */
  get #isAlone(): boolean {
    const { detector } = this.#mesh
    const { refusals, isUndecided } = this.dialled
    return refusals.length === 0 && !isUndecided && detector.links.every((id) => detector.get(id))
  }

  /**
   * Stops or resumes serving clients. The node stops while its view has fewer members than `--min-members`, or while
   * the nodes that it should join reject its connections. Rejections count only until this node first has a peer,
   * because one misconfigured new node must not stop a running cluster.
   */
  checkService(): void {
    const { viewChange, options, isCaughtUp, notCaughtUp, catchUp } = this.#mesh
    const { length } = viewChange.view.members
    const members = Math.min(length, viewChange.tooFew ?? length)
    this.#hadPeer ||= length > 1
    const isRefused = isCaughtUp && !this.#hadPeer && this.dialled.refusals.length > 0
    const lack = members < options.minMembers ? this.#explainLack(members) : undefined
    if (!lack) this.awaited = []
    // A node that has stepped out of its view serves nobody until it is in a new one, even if its leader has gone.
    const outside = viewChange.hasSteppedOut ? (isCaughtUp ? lagging : notCaughtUp) : undefined
    this.#mesh.setUnavailable(
      isRefused ? notCaughtUp : this.awaited.length > 0 || !catchUp.leader ? (lack ?? outside) : outside,
    )
  }

  #explainLack(count: number): Refusal {
    const { viewChange, detector, options, now, self } = this.#mesh
    const reachable = [self, ...detector.reachable(now.ms).map(({ id }) => id)]
    this.awaited = reachable.length < options.minMembers ? [] : viewChange.quorumWith(reachable).awaited
    return this.awaited.length > 0 ? awaiting(this.awaited) : tooFewMembers(count, options)
  }

  /** Updates the readiness of this node. Returns true if it has just founded a cluster, as its first ready node. */
  check(): boolean {
    this.checkService()
    const { detector, options, viewChange, now, self } = this.#mesh
    if (this.#mesh.isCaughtUp || viewChange.frozen) return false
    const { view } = viewChange
    const alive = detector.living(now.ms)
    const ready = alive.filter((peer) => peer.state.ready)
    // A ready node that has fallen silent may still be running. Founding a cluster without it could create a second
    // one.
    const mayReturn = [...detector.all()].some(
      (peer) => peer.state.ready && !peer.superseded && detector.showsLife(peer, now.ms, silences * options.suspectMs),
    )
    if (ready.length > 0 || mayReturn)
      this.#mesh.isCaughtUp = ready.some(({ id, state }) => view.members.includes(id) && sameView(state.view, view.id))
    else if (now.ms - this.#startedMs >= options.bootstrapMs && this.#isAlone) {
      if (!alive.every(({ id }) => id > self)) return false
      this.#mesh.catchUp.dropOrphans([])
      this.#mesh.isCaughtUp = true
      return true
    }
    return false
  }
}
