import type { Repeat } from '../channels/claims.js'
import { ticksPerMs } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Entry } from '../log/record-store.js'
import type { LogEnd, Sync } from '../peer-messages.js'
import type { CatchUp, Decision } from './catch-up.js'
import type { MemberContext } from './cluster-log.js'
import type { OwnLog, Replication } from './replication.js'
import { intern, uncommitted } from './state-transfer.js'

interface InstallContext extends MemberContext {
  readonly own: OwnLog
  readonly catchUp: CatchUp
  readonly replication: Replication
}

/** R6, the end of a view change: all members hold the target, and commit it in the same order. */
export const install = (mesh: InstallContext, sync: Sync, decisions: readonly Decision[]): void => {
  const { orderedLog, lamport, store, tombstones, own, catchUp, now } = mesh
  const { members, ends } = sync
  const before = orderedLog.position()
  checkTarget(mesh, sync)
  for (const id of members) orderedLog.add(id)
  // A joining node may have copied an origin that the members have forgotten since. Its ids must not name that origin.
  if (!mesh.isCaughtUp) forget(mesh, sync, sync.target)
  // The holes of closed logs are passed last. Nodes know their times differently, so ids would differ otherwise.
  const open = decisions.map((decision) => dropClosed(orderedLog, sync, decision))
  merge(mesh, open)
  passEnds(orderedLog, decisions)
  catchUp.dropUncommitted(members)
  own.passed(mesh.origin.committed)
  catchUp.applyFloors()
  if (!mesh.isCaughtUp) tombstones.learnEnds([], ends)
  for (const [id, seq] of sync.returned) {
    const origin = tombstones.returned(id, seq)
    if (origin) store.channels.forget(origin, seq)
  }
  forget(mesh, sync)
  tombstones.begin(members)
  store.raiseHorizon(sync.horizon, before)
  lamport.witness(Math.max(sync.time, sync.horizon))
  lamport.advanceClock(sync.time / ticksPerMs, now.ms)
  own.uncommittedBytes = 0
  mesh.replication.begin(sync.target)
  store.subscribers.wake(before)
}

const forget = ({ tombstones, store, now }: InstallContext, sync: Sync, except: readonly LogEnd[] = []): void => {
  for (const [id, seq] of sync.forget) {
    const isKept = sync.members.includes(id) || except.some(([kept]) => kept === id)
    const origin = isKept ? undefined : tombstones.forget(id, seq, now.ms)
    if (origin) store.channels.forget(origin)
  }
}

/**
 * A node that joins commits what it has fetched, in the order of the nodes that sent it. So the view change has little
 * left to do, and the members wait for it only briefly. Nobody reads from this node yet.
 */
export const adoptFetched = (mesh: InstallContext): void => {
  merge(mesh, mesh.catchUp.adopt())
  mesh.catchUp.applyFloors()
}

/** R10. The records leave holes, so no number is used twice. Returns the decision without them. */
const dropClosed = (orderedLog: OrderedLog, { closed }: Sync, decision: Decision): Decision => {
  const { id, decided, to } = decision
  const end = Math.min(to, Math.max(closed.find(({ origin }) => origin === id)?.seq ?? to, decided))
  for (const { origin, seq } of orderedLog.get(id)?.between(end, to) ?? []) origin.drop(seq)
  return { ...decision, to: end }
}

/** I2: no member has committed more than the target, and all of the target is here. */
const checkTarget = ({ orderedLog, results }: InstallContext, sync: Sync): void => {
  const target = new Map([...sync.forget, ...sync.target])
  const forgotten = new Set(sync.forget.map(([id]) => id))
  for (const { id, committed, received } of orderedLog.origins) {
    const to = target.get(id) ?? 0
    if (committed > to || (received < to && !forgotten.has(id)))
      results.report('invariant_broken', {
        invariant: `I2: ${id} committed ${committed}, target ${to}, held ${received}`,
      })
  }
}

/**
 * Commits all records that any member held before the view, in the same order on every node. First come the records
 * that members of this node's old view committed, in the order of their keys. Then come those that other views
 * committed, with the positions and keys that were decided there. The rest comes last.
 */
const merge = (mesh: InstallContext, decisions: readonly Decision[]): void => {
  const { orderedLog, store } = mesh
  const byId = new Map(decisions.map((decision) => [decision.id, decision]))
  const entries = uncommitted(orderedLog.origins, byId)
  const isOurs = ({ origin, seq, positionSource }: Entry): boolean => {
    const decision = byId.get(origin.id)
    return positionSource === undefined && decision?.ours === true && seq <= decision.decided
  }
  const confirm = (entry: Entry, first: Repeat | undefined): void => {
    if (entry.origin === mesh.origin) mesh.own.committed(entry, first)
  }
  const commit = (entry: Entry): void => {
    const inOrder = orderedLog.inOrder(entry)
    if (inOrder) for (const { id, to } of decisions) passHoles(orderedLog, id, to, entry.time)
    orderedLog.advance(entry)
    entry.positionSource = inOrder ? orderedLog.positionSourceOf(entry) : orderedLog.cut(entry)
    confirm(entry, store.commit(entry))
  }
  const decided = entries.filter(({ positionSource }) => positionSource !== undefined)
  for (const entry of entries.filter(isOurs)) commit(entry)
  for (const entry of decided) {
    if (entry.position) entry.positionSource = intern(entry.position, orderedLog.ids)
    orderedLog.advance(entry)
    store.adopt(entry)
    confirm(entry, undefined)
  }
  // Some decided records were evicted before this node could copy them. The ids of the rest must cover those, too.
  for (const { id, to, decided } of decisions)
    passHoles(orderedLog, id, Math.min(to, decided), Number.POSITIVE_INFINITY)
  for (const entry of entries) if (entry.positionSource === undefined) commit(entry)
  passEnds(orderedLog, decisions)
}

const passEnds = (orderedLog: OrderedLog, decisions: readonly Decision[]): void => {
  for (const { id, to } of decisions) {
    const origin = orderedLog.get(id)
    if (origin) orderedLog.advanceTo(origin, Math.min(to, origin.received))
  }
}

/** Moves the order over records that were evicted elsewhere, as soon as it reaches them. */
const passHoles = (orderedLog: OrderedLog, id: NodeId, to: number, time: number): void => {
  const origin = orderedLog.get(id)
  if (origin === undefined) return
  const end = Math.min(to, origin.received)
  const seq = (origin.next(origin.committed, end)?.seq ?? end + 1) - 1
  if (seq > origin.committed && origin.timeAt(seq) <= time) orderedLog.advanceTo(origin, seq)
}
