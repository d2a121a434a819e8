import type { NodeId } from '../log/node-id.js'
import type { FailureDetector } from './failure-detector.js'
import { type Member, sameView } from './member.js'
import type { LogEnd } from './message.js'
import type { View } from './view-change.js'

/**
 * A new node joins the view when it lacks nothing, or comes no closer for a while. The view change copies the rest, and
 * all members wait for that. So the time is short only for a node that lacks few records.
 */
const few = 2000
const fewMs = 500
const manyMs = 10_000

const missing = (theirs: readonly LogEnd[], mine: (id: NodeId) => number): number =>
  theirs.reduce((sum, [id, seq]) => sum + Math.max(0, seq - mine(id)), 0)

/**
 * Chooses the members that the next view should have: all nodes that can reach each other. A new node joins once it has
 * copied most messages.
 */
export class TargetView {
  /** For each new node, the fewest records that it lacked, and since when. */
  readonly #closest = new Map<NodeId, { readonly behind: number; readonly sinceMs: number }>()

  constructor(readonly members: FailureDetector) {}

  /** Returns the ids in ascending order, with the id of this node. `isReady`: it has all messages. */
  now(view: View, have: () => Map<NodeId, number>, nowMs: number, isReady: boolean): NodeId[] {
    const reachable = this.members.reachable(nowMs).filter((peer) => peer.mayJoin(nowMs))
    const chosen: Member[] = []
    let mine: Map<NodeId, number> | undefined
    for (const peer of reachable.sort((a, b) => (a.id < b.id ? -1 : 1))) {
      if (view.members.includes(peer.id)) this.#closest.delete(peer.id)
      else {
        mine ??= have()
        if (!this.#caughtUp(peer, mine, nowMs)) continue
      }
      if (chosen.every((other) => this.members.connected(other, peer, nowMs))) chosen.push(peer)
    }
    const ids = [this.members.self, ...chosen.map(({ id }) => id)].sort()
    if (isReady || !reachable.some(({ state }) => state.ready)) return ids
    // A node that joins waits for a ready one, which has the messages, and for all members of that node's view.
    const canJoin = ({ state }: Member): boolean => state.ready && state.members.every((id) => ids.includes(id))
    return chosen.some(canJoin) ? ids : [this.members.self]
  }

  #caughtUp(peer: Member, mine: Map<NodeId, number>, nowMs: number): boolean {
    const theirs = new Map(peer.state.have)
    const behind = missing([...mine], (id) => theirs.get(id) ?? 0) + missing(peer.state.have, (id) => mine.get(id) ?? 0)
    if (behind === 0) {
      // It stays caught up while it lacks few records. Otherwise each new message would delay the view again.
      this.#closest.set(peer.id, { behind, sinceMs: nowMs - fewMs })
      return true
    }
    const closest = this.#closest.get(peer.id)
    if (closest && behind >= closest.behind) return nowMs - closest.sinceMs >= (behind <= few ? fewMs : manyMs)
    this.#closest.set(peer.id, { behind, sinceMs: nowMs })
    return false
  }

  /** True if a member is alive and wanted, and cannot be reached. */
  misses(view: View, reached: readonly NodeId[], nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = reached.includes(id) ? undefined : this.members.get(id)
      return peer && this.members.isAlive(peer, nowMs) && peer.mayJoin(nowMs)
    })
  }

  /** True if a member reports another view than this node. */
  divided(view: View, nowMs: number): boolean {
    return view.members.some((id) => {
      const peer = this.members.get(id)
      return peer !== undefined && this.members.isAlive(peer, nowMs) && !sameView(peer.state.view, view.id)
    })
  }
}
