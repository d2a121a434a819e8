import { ticksPerMs } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { MeshLog } from './mesh-log.js'
import type { LogEnd, MemberState, State, ViewId } from './message.js'

/** Describes this node to the others, in heartbeats. */
export const memberState = (mesh: MeshLog, hears: readonly NodeId[], counter: number): MemberState => {
  const { self, options, lamport, viewChange, now } = mesh
  const { name, address, url } = options
  const { id: view, members } = viewChange.view
  const ready = mesh.isCaughtUp && !mesh.draining
  const own = { id: self, name, address, url, counter, ready, leaving: viewChange.isOut }
  // A node that joins may hold copies from a former cluster with a later clock. Others check them against this time.
  const heldMs = mesh.isCaughtUp ? 0 : lamport.time / ticksPerMs
  const clocks = { wallMs: now.wall, clusterMs: Math.max(lamport.clockMs(now.ms), heldMs) }
  return { ...own, view, members, hears, have: reachOf(mesh), subscribers: mesh.waiting, clocks }
}

/** Describes what this node holds, during a change to a view with these members. */
export const viewState = (mesh: MeshLog, id: ViewId, members: readonly NodeId[]): State => {
  const { orderedLog, lamport, tombstones, isCaughtUp, now } = mesh
  return {
    type: 'state',
    id,
    view: mesh.viewChange.view.id,
    have: orderedLog.reach(),
    committed: orderedLog.committed.slice(),
    // The clock of a node that is not ready does not count yet.
    time: isCaughtUp ? lamport.at(now.ms) : lamport.time,
    ready: isCaughtUp,
    expired: tombstones.expired(mesh, members),
    horizon: orderedLog.horizon,
    forgotten: tombstones.forgotten,
  }
}

/** Returns how far each log is held, with records that are fetched and not yet in the log. */
export const reachOf = ({ orderedLog, staging }: MeshLog): LogEnd[] => {
  const ids = new Set([...orderedLog.ids, ...staging.ids()])
  return [...ids].map((id) => [id, staging.reach(id, orderedLog.received(id))])
}
