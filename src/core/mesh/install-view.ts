// The last step of a view change: every member commits the agreed set of records, in the same order.

import type { MemberContext } from '../cluster/cluster-log.js'
import { toRuns, uncommitted } from '../cluster/staging.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import { type Entry, lastOf } from '../log/record-store.js'
import type { Sync } from '../peer-messages.js'
import type { Duplicate } from '../retention/dedup-keys.js'
import type { CatchUp, Decision } from './catch-up.js'
import type { OwnLog } from './own-log.js'
import type { Replication } from './replication.js'

interface InstallContext extends MemberContext {
  readonly own: OwnLog
  readonly catchUp: CatchUp
  readonly replication: Replication
}

/**
 * Installs a new view (rule R6). By now, every member holds all records that the view requires, and each member commits
 * them in the same order.
 */
export const install = (mesh: InstallContext, sync: Sync, decisions: readonly Decision[]): void => {
  const { orderedLog, clock, store, tombstones, own, catchUp, now } = mesh
  const { members, ends } = sync
  const before = orderedLog.position()
  checkTarget(mesh, sync)
  for (const id of members) orderedLog.add(id)

  // On a joining node, first discard the logs of dead nodes that the members have discarded since this node copied
  // them. Message ids list all logs, so this node's ids would otherwise differ from the members' ids.
  if (!mesh.isCaughtUp) forget(mesh, sync, sync.target)
  // A new node learns from the members where the dead nodes' logs end. A node without `--join` counts as caught up from
  // its start, so it does this in its first view.
  if (!mesh.isCaughtUp || mesh.viewChange.installs === 1) tombstones.learnEnds([], ends)
  // Message ids leave out retired logs. So that all nodes compute the same ids, apply the retirements of earlier views
  // before committing the remaining records, and those of this view afterwards.
  tombstones.retire(sync.retired.filter(({ time }) => time < sync.time))

  // Drop the records that a node accepted while it was partitioned from the majority. `advanceToEnds` skips their
  // sequence numbers later, after all other records are committed. Nodes disagree on the timestamps of the dropped
  // records, so skipping them earlier would give other messages different ids on different nodes.
  const trimmedDecisions = decisions.map((decision) => dropClosed(orderedLog, sync, decision))
  mesh.staging.releaseMoved()
  merge(mesh, trimmedDecisions)
  advanceToEnds(orderedLog, decisions)
  catchUp.dropUncommitted(members)
  own.settleUpTo(mesh.origin.committed)
  mesh.staging.finish()
  catchUp.onInstalled(members)

  // Apply what the members have agreed on about the logs of dead and returned nodes.
  for (const [id, seq] of sync.returned) {
    const origin = tombstones.onReturned(id, seq)
    if (origin) store.channels.forget(origin, seq)
  }
  forget(mesh, sync)
  tombstones.recordDeadEnds(members)
  tombstones.retire(sync.retired)
  store.raiseHorizon(sync.horizon, before, sync.lossHorizon)

  // Start the new view.
  clock.witness(Math.max(sync.time, sync.horizon))
  clock.advanceClock(sync.time / ticksPerMs, now.ms)
  own.uncommittedBytes = 0
  mesh.replication.begin(sync.target)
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

/**
 * Drops the records that a partitioned node accepted after the majority had formed a view without it (rule R10). Their
 * sequence numbers stay unused. Returns a copy of `decision` whose end, `to`, lies before the dropped records.
 */
const dropClosed = (orderedLog: LamportOrderedLog, { closed }: Sync, decision: Decision): Decision => {
  const { id, decided: committedUpTo, to } = decision
  // A closed log ends at the sequence number that the majority has fixed. Any other log keeps all its records.
  const closedAt = closed.find(({ origin }) => origin === id)?.seq ?? to
  // A record that some member has committed is never dropped.
  const end = Math.min(to, Math.max(closedAt, committedUpTo))
  const origin = orderedLog.get(id)
  if (origin) {
    for (const { seq } of origin.between(end, to)) origin.drop(seq)
  }
  return { ...decision, to: end }
}

/**
 * Checks invariant I2: this node holds all records that the new view requires (`sync.target`), and has committed none
 * beyond them.
 */
const checkTarget = ({ orderedLog, results }: InstallContext, sync: Sync): void => {
  const target = new Map([...sync.forget, ...sync.target])
  const forgotten = new Set(sync.forget.map(([id]) => id))
  for (const { id, committed, received } of orderedLog.origins) {
    const to = target.get(id) ?? 0
    const lacksRecords = received < to && !forgotten.has(id)
    if (committed > to || lacksRecords)
      results.stopBroken(`I2: ${id} committed ${committed}, target ${to}, held ${received}`)
  }
}

/**
 * Commits every record that any member held before the new view, in three passes, so that all nodes give it the same
 * id:
 * 1. records that a member of this node's previous view has committed, in Lamport order;
 * 2. records that another view has committed, with the positions and duplicates that were decided there;
 * 3. records that nobody has committed yet, in Lamport order.
 */
const merge = (mesh: InstallContext, decisions: readonly Decision[]): void => {
  const { orderedLog, store } = mesh
  const byId = new Map(decisions.map((decision) => [decision.id, decision]))
  const entries = uncommitted(orderedLog.origins, byId)
  const isCommittedByOwnView = ({ origin, seq, positionSource }: Entry): boolean => {
    const decision = byId.get(origin.id)
    return positionSource === undefined && decision?.ours === true && seq <= decision.decided
  }
  const confirmIfOwn = (entry: Entry, first: Duplicate | undefined): void => {
    if (entry.origin === mesh.origin) mesh.own.onCommitted([entry], first)
  }
  const commit = (entry: Entry, logs = decisions): void => {
    const isInOrder = orderedLog.isInOrder(entry)
    if (isInOrder) {
      for (const { id, to } of logs) skipHoles(orderedLog, id, to, entry.time)
    }
    orderedLog.advance(entry)
    entry.positionSource = isInOrder ? orderedLog.positionSourceOf(entry) : orderedLog.positionOfLate(entry)
    confirmIfOwn(entry, store.commit([entry]))
  }
  const committedElsewhere = entries.filter(({ positionSource }) => positionSource !== undefined)

  // Pass 1. While committing the records left over from the previous view, skip over missing (evicted) records only in
  // the logs of that view's members. A message id contains the position in every log, so skipping in other logs would
  // give a message a different id here than at the member that committed it first.
  const ofMembers = decisions.filter(({ wasMember }) => wasMember)
  for (const entry of entries.filter(isCommittedByOwnView)) commit(entry, ofMembers)

  // Pass 2. These records came with their positions, and have already been checked for duplicates.
  for (const run of toRuns(committedElsewhere)) {
    orderedLog.advance(lastOf(run))
    store.adopt(run)
    for (const entry of run) confirmIfOwn(entry, undefined)
  }

  // Pass 3. First skip the sequence numbers of records that other nodes committed and evicted before this node could
  // copy them. The ids of the records that are committed next must come after those numbers.
  for (const { id, to, decided } of decisions)
    skipHoles(orderedLog, id, Math.min(to, decided), Number.POSITIVE_INFINITY)
  for (const entry of entries) {
    if (entry.positionSource === undefined) commit(entry)
  }
  advanceToEnds(orderedLog, decisions)
}

/** Marks each log as committed up to the end that the view requires, including evicted and dropped records. */
const advanceToEnds = (orderedLog: LamportOrderedLog, decisions: readonly Decision[]): void => {
  for (const { id, to } of decisions) {
    const origin = orderedLog.get(id)
    if (origin) orderedLog.advanceTo(origin, Math.min(to, origin.received))
  }
}

/**
 * Advances a log's committed position past missing records, which another node has evicted, provided that their Lamport
 * time is at most `time`.
 */
const skipHoles = (orderedLog: LamportOrderedLog, id: NodeId, to: number, time: number): void => {
  const origin = orderedLog.get(id)
  if (origin === undefined) return
  const end = Math.min(to, origin.received)
  const next = origin.next(origin.committed, end)
  const seq = next ? next.seq - 1 : end
  if (seq > origin.committed && origin.timeAt(seq) <= time) orderedLog.advanceTo(origin, seq)
}
