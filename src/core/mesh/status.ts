import type { NodeId } from '../log/node-id.js'
import type { MemberStatus } from '../protocol.js'
import type { LogState } from '../replicated-log.js'
import { type Member, sameView, viewText } from './member.js'
import type { MeshLog } from './mesh-log.js'

export const statusOf = (mesh: MeshLog, nowMs: number): LogState => {
  const { draining, viewChange, publishing, readiness, clocks, otherObservers: observers, store } = mesh
  const { refusals } = readiness.dialled
  const { aheadSeconds } = clocks
  const { id, members } = viewChange.view
  return {
    state: draining ? 'draining' : !mesh.serves ? 'joining' : viewChange.frozen ? 'frozen' : 'ready',
    view: { id: viewText(id), members: members.map((member) => mesh.nameOf(member)) },
    members: memberStatuses(mesh, nowMs),
    ...(refusals.length > 0 && { refusals }),
    ...(aheadSeconds !== undefined && { clockAheadSeconds: aheadSeconds }),
    log: { kind: 'mesh' },
    ...(observers.length > 0 && { observers }),
    counters: { views: viewChange.installs },
    gauges: {
      subscribers: store.subscribers.waiting,
      publishing: publishing.size,
      unacknowledged_bytes: mesh.own.uncommittedBytes,
      queued_bytes: publishing.queue.bytes,
      staged_bytes: mesh.staging.bytes,
      observers: observers.length,
    },
  }
}

/** Returns all known nodes, sorted by name. */
const memberStatuses = (mesh: MeshLog, nowMs: number): MemberStatus[] => {
  const { self: id, members, options, waiting: subscribers } = mesh
  const { name, address, url } = options
  const heard = new Set(members.heard(nowMs))
  const alive = [id, ...members.living(nowMs).map((peer) => peer.id)]
  const unheard = alive.filter((other) => other !== id && !heard.has(other))
  const ready = mesh.refusal === undefined
  const mine = { self: true, state: 'alive', inView: true, lag: 0, heardMs: 0, unheard } as const
  const others = [...members.all()].filter(({ superseded }) => !superseded)
  const statuses = others.map((peer) => memberStatus(mesh, peer, nowMs, alive))
  return [{ id, name, address, url, ready, subscribers, ...mine }, ...statuses].sort((a, b) =>
    a.name < b.name ? -1 : 1,
  )
}

const memberStatus = (mesh: MeshLog, peer: Member, nowMs: number, alive: readonly NodeId[]): MemberStatus => {
  const { id, state, aliveMs, hears } = peer
  const { name, address, url, ready, subscribers } = state
  return {
    id,
    name,
    address,
    url,
    self: false,
    state: stateOf(mesh, peer, nowMs),
    ready,
    inView: mesh.viewChange.view.members.includes(id),
    lag: mesh.replication.replicator.lag(id),
    subscribers,
    heardMs: Math.round(nowMs - aliveMs),
    unheard: alive.includes(id) ? alive.filter((other) => other !== id && !hears.has(other)) : [],
  }
}

const stateOf = ({ members, viewChange }: MeshLog, peer: Member, nowMs: number): MemberStatus['state'] => {
  if (members.isAlive(peer, nowMs)) return sameView(peer.state.view, viewChange.view.id) ? 'alive' : 'apart'
  return peer.state.leaving || peer.refused ? 'down' : 'suspect'
}
