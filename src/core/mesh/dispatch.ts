import type { NodeId } from '../log/node-id.js'
import { adoptFetched } from './install-view.js'
import { sameView } from './member.js'
import type { MeshLog } from './mesh-log.js'
import type { Batch, Direct, FetchResponse, MemberMessage } from './message.js'
import { isInOrder } from './staging.js'
import { serve } from './state-transfer.js'

/**
 * Passes a message from the link of `from` to the part that handles it. Relayed messages go one hop: this node passes on
 * only those of the link's own peer.
 */
export const dispatch = (mesh: MeshLog, from: NodeId, message: MemberMessage): void => {
  const { members, now, results, self } = mesh
  members.heardFrom(from, now.ms)
  if (message.type !== 'relay') {
    if (message.type !== 'heartbeat') members.noteRoute(from, true, now.ms)
    take(mesh, from, message)
  } else if (message.to === self) {
    members.noteRoute(message.from, false, now.ms)
    take(mesh, message.from, message.message)
  } else if (message.from === from && members.get(message.to)?.linked)
    results.emit({ type: 'send', to: [message.to], message })
}

const take = (mesh: MeshLog, from: NodeId, message: Direct): void => {
  const { viewChange, catchUp } = mesh
  switch (message.type) {
    case 'heartbeat':
      mesh.gossip.receive(from, message)
      viewChange.check()
      break
    case 'batch':
      takeBatch(mesh, from, message)
      break
    case 'propose':
      viewChange.onPropose(from, message.id, message.members)
      break
    case 'nack':
      viewChange.onNack(from, message.id, message.ballot)
      break
    case 'state':
      viewChange.onState(from, message)
      break
    case 'sync':
      viewChange.onSync(from, message)
      break
    case 'synced':
      viewChange.onSynced(from, message.id)
      break
    case 'install':
      viewChange.onInstall(from, message.id)
      break
    case 'want':
      for (const copies of serve(mesh, message.wants, viewChange.frozen, catchUp.held)) mesh.send([from], copies)
      break
    case 'copies':
      takeCopies(mesh, from, message)
      break
    case 'leave':
      takeLeave(mesh, from)
      break
    default:
      message satisfies never
  }
}

const takeBatch = (mesh: MeshLog, from: NodeId, batch: Batch): void => {
  const { viewChange, replication } = mesh
  // A member speaks in the view that this node still waits for. That proves that all members hold the target.
  if (!sameView(batch.view, viewChange.view.id)) viewChange.onInstall(from, batch.view)
  if (!sameView(batch.view, viewChange.view.id) || viewChange.pausedTooLong || viewChange.frozen) return
  replication.receive(from, batch)
}

const takeCopies = (mesh: MeshLog, from: NodeId, copies: FetchResponse): void => {
  const { catchUp, viewChange, lamport, members, now, results } = mesh
  const peerClockMs = members.get(from)?.state.clocks.clusterMs
  if (!isInOrder(copies) || !lamport.admits(copies.time, now.ms, peerClockMs)) {
    results.hangup(from, 'copies out of order')
    return
  }
  const last = catchUp.take(from, copies)
  if (viewChange.frozen) viewChange.fetched()
  else if (last) {
    if (!mesh.isCaughtUp && viewChange.view.members.length === 1) adoptFetched(mesh)
    catchUp.ahead()
  }
}

const takeLeave = ({ members, gossip, viewChange, now }: MeshLog, from: NodeId): void => {
  const peer = members.get(from)
  peer?.update({ ...peer.state, leaving: true, counter: Number.MAX_SAFE_INTEGER }, now.ms)
  gossip.touch()
  viewChange.check()
}
