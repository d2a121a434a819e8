// Brings a member's log to the state with which a proposed view begins (rule R6).
//
// `Sync` divides each log into two parts. Some member has committed the first part, which is thereby final, and this
// node commits it too. Nobody has committed the rest, which this node only stores until the view is installed. So an
// uncommitted record never has an id, and a log has holes only where it is committed.

import type { MemberContext } from '../cluster/cluster-log.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import { type Sync, sameView } from '../peer-messages.js'
import type { History } from './history.js'
import type { Replication } from './replication.js'

export interface SyncContext extends MemberContext {
  readonly history: History
  readonly replication: Replication
}

/**
 * Commits the records that other members have committed in this node's own view. It holds all of those, and computes
 * the same ids for them. Returns true if commits remain that it must copy.
 */
export const beginSync = (mesh: SyncContext, sync: Sync): boolean => {
  const { viewChange, replication, tombstones, orderedLog, now } = mesh
  const decided = sync.logs.map(({ id, decided }): LogEnd => [id, decided])
  if (sameView(sync.committedIn, viewChange.view.id)) replication.commitUpTo(decided)
  for (const { id } of sync.logs) {
    tombstones.revive(id, now.ms)
    orderedLog.add(id)
  }
  return decided.some(([id, seq]) => orderedLog.add(id).committed < seq)
}

/**
 * If all records that the view requires have arrived, moves them into the log, drops all others, and returns true.
 * Otherwise requests the missing records and returns false.
 */
export const trySync = (mesh: SyncContext, sync: Sync): boolean => {
  const { clock, staging, receiver, orderedLog, history } = mesh
  const hasAllRecords = !requestMissing(mesh, sync)
  // A transfer reports what each channel has evicted only after it has sent the records.
  const lacksFloors = receiver.transfers.values().some(({ request, isComplete }) => request.view && !isComplete)
  if (!hasAllRecords || lacksFloors) return false

  receiver.transfers.clear()
  staging.commit(sync.logs.map(({ id, decided }) => [id, decided]))
  history.recordCommits(sync.committedIn)
  // Records beyond the target were accepted by a node that the majority had excluded (rule R10), or are the first part
  // of a batch whose rest no member has.
  const target = new Map(sync.logs.map(({ id, to }) => [id, to]))
  for (const origin of orderedLog.origins) origin.truncate(target.get(origin.id) ?? 0)
  staging.move([...target])
  // The view may never be installed, but this node's later records must sort after these all the same.
  clock.witness(sync.time)
  return true
}

/** Requests the records that this node lacks, and returns true if there are any. */
const requestMissing = (mesh: SyncContext, sync: Sync): boolean => {
  const { staging, receiver, orderedLog } = mesh
  const wants = new Map<NodeId, { have: LogEnd[]; until: LogEnd[] }>()
  for (const { id, to, holder, decided, decider } of sync.logs) {
    // Copies from an earlier transfer are useless if their sender had committed more or less than is decided now.
    if (staging.dropUnlessCommittedUpTo(id, decided)) receiver.transfers.clear()
    const { committed, received } = orderedLog.add(id)
    // Only a node that has committed a record knows its id, so a decided record is fetched even if it is held here.
    const decidedUpTo = staging.endOf(id, committed)
    const isDeciding = decidedUpTo < decided
    const after = isDeciding ? decidedUpTo : Math.max(decidedUpTo, staging.endOf(id, received))
    if (after >= to) continue
    const peer = isDeciding ? decider : holder
    const { have = [], until = [] } = wants.get(peer) ?? {}
    wants.set(peer, { have: [...have, [id, after]], until: [...until, [id, to]] })
  }

  for (const [peer, { have, until }] of wants) {
    const request = receiver.transfers.get(peer)?.request
    const isRunning = request?.view && until.every(([id]) => request.until.some(([each]) => each === id))
    if (!isRunning) receiver.open(peer, 'sync', have, until, sync.id)
  }
  return wants.size > 0
}
