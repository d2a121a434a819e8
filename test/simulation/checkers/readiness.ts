// Checks the guarantee "any ready node can serve any client": a node that reports itself ready is not far behind.
import { coreDefaults } from '../../../src/core/options.js'
import type { Run } from '../run.js'
import { parsePosition } from './model.js'
import { Violation } from './violation.js'

const everyMs = 1000

/** How long a member may need to notice that it is partitioned, in addition to the suspect timeout. */
const noticeMs = 1500

/**
 * Checks once a second that every ready node has committed the old acknowledged messages. A message is old after
 * `maxObserverLagMs` plus the time in which a member notices a fault. The check is skipped after a majority has
 * lost its memory, when two histories may exist.
 */
export const watchReadiness = (run: Run): void => {
  const { world, model, facts, settings } = run
  const { maxObserverLagMs, suspectTimeoutMs, retentionMs } = { ...coreDefaults, ...settings.core }
  const check = (): void => {
    world.schedule.after(everyMs, check)
    const { nowMs, incarnations } = world
    const slowMs = Math.max(...world.hosts.map(({ slowestMs }) => slowestMs))
    const dueMs = nowMs - maxObserverLagMs - suspectTimeoutMs - noticeMs - 2 * slowMs
    const last = model.payloads.flatMap(({ attempts }) => attempts).findLast((each) => each.acknowledgedMs < dueMs)
    if (!last?.origin || facts.mayHaveLostSince(last.sentMs) || nowMs - last.sentMs > 4 * retentionMs) return
    if (facts.isCrowdedOut(last)) return
    // A member that resumes from a pause assumes at first that it is still in its old view, and so do its observers.
    if (world.members.some(({ startedMs, resumedMs }) => resumedMs > Math.max(startedMs, dueMs))) return
    for (const incarnation of incarnations) {
      if (incarnation.host.pausedUntilMs > nowMs || !incarnation.engine.ready) continue
      if (incarnation.host.isObserver) world.input(incarnation, { type: 'tick' })
      if (
        incarnation.alive &&
        incarnation.engine.ready &&
        (parsePosition(run.tip(incarnation)).vector.get(last.origin) ?? 0) < last.seq
      )
        throw new Violation('stale read', `${incarnation.host.name} is ready without ${last}`)
    }
  }
  check()
}
