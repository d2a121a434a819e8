// The last step of a view change: every member commits the records that nobody had committed, in the same order.

import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import type { LogEnd } from '../log/record.js'
import type { Sync } from '../peer-messages.js'
import type { OwnLog } from './own-log.js'
import type { SyncContext } from './view-sync.js'

interface InstallContext extends SyncContext {
  readonly own: OwnLog
}

/**
 * Installs a new view (rule R6). By now, every member holds exactly the records that the view requires. `isFirst` is
 * true for this node's first view in its history.
 */
export const install = (mesh: InstallContext, sync: Sync, isFirst: boolean): void => {
  const { orderedLog, clock, store, tombstones, own, replication, staging, receiver, now } = mesh
  const target = sync.logs.map(({ id, to }): LogEnd => [id, to])
  checkTarget(mesh, sync, target)

  // Message ids list all logs but the retired ones. So that all nodes compute the same ids, first apply what earlier
  // views have agreed on about dead nodes, which a joining node has missed.
  forget(mesh, sync, target)
  if (isFirst) tombstones.learnEnds([], sync.ends)
  tombstones.retire(sync.retired.filter(({ time }) => time < sync.time))
  replication.commitUpTo(target)

  // A returning member never uses the sequence numbers of its dropped records again. They count as committed
  // at the view's time, so that no cursor for an earlier time covers them.
  const before = orderedLog.position()
  for (const [id, seq] of sync.starts) {
    const origin = orderedLog.add(id)
    if (seq > origin.received) origin.skip(seq, sync.time, now.ms)
    orderedLog.advanceTo(origin, seq)
  }
  own.settleUpTo(mesh.origin.committed)
  staging.finish()

  // Apply what the members have now agreed on about the logs of dead and returned nodes.
  for (const [id, seq] of sync.returned) {
    const origin = tombstones.onReturned(id, seq)
    if (origin) store.channels.forget(origin, seq)
  }
  forget(mesh, sync)
  tombstones.recordDeadEnds(sync.members)
  tombstones.retire(sync.retired)
  store.raiseHorizon(sync.horizon, before, sync.lossHorizon)
  if (!sync.roster.hasLoss) checkCopiedIds(mesh)

  // Start the new view.
  staging.clear()
  receiver.resetProgress()
  clock.witness(Math.max(sync.time, sync.horizon))
  clock.advanceClock(sync.time / ticksPerMs, now.ms)
  own.uncommittedBytes = 0
  replication.begin()
  store.subscribers.wake(before)
}

/** Discards the dead nodes' logs that `sync.forget` lists, except the logs in `except`. */
const forget = ({ tombstones, store }: InstallContext, sync: Sync, except: readonly LogEnd[] = []): void => {
  for (const [id, seq] of sync.forget) {
    const isKept = sync.members.includes(id) || except.some(([kept]) => kept === id)
    const origin = isKept ? undefined : tombstones.forget(id, seq)
    if (origin) store.channels.forget(origin)
  }
}

/** Checks invariant I2: this node holds all records that the new view requires, and has committed none beyond them. */
const checkTarget = ({ orderedLog, results }: InstallContext, sync: Sync, target: readonly LogEnd[]): void => {
  const ends = new Map([...sync.forget, ...target])
  const forgotten = new Set(sync.forget.map(([id]) => id))
  for (const { id, committed, received } of orderedLog.origins) {
    const to = ends.get(id) ?? 0
    const lacksRecords = received < to && !forgotten.has(id)
    if (committed > to || lacksRecords)
      results.stopBroken(`I2: ${id} committed ${committed}, target ${to}, held ${received}`)
  }
}

/**
 * Checks invariant I13: no id that this node has copied covers a record that the view lacks. A client that resumed from
 * such an id would silently skip that record.
 */
const checkCopiedIds = ({ staging, orderedLog, results }: InstallContext): void => {
  for (const [id, seq] of staging.covered) {
    const committed = orderedLog.get(id)?.committed ?? seq
    if (committed < seq) results.stopBroken(`I13: an id covers ${id} ${seq}, but the view ends at ${committed}`)
  }
}
