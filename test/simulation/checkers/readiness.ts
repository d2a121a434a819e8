import { coreDefaults } from '../../../src/core/options.js'
import type { Run } from '../run.js'
import { vectorOf } from './model.js'
import { Violation } from './violation.js'

const everyMs = 1000

/** What a member needs to notice that it is cut off, besides the suspicion time. */
const noticeMs = 1500

/**
 * Checks once a second that no ready node is deaf: it shows what was acknowledged more than `maxObserverLagMs` ago, and
 * the time in which a member notices a fault. Sides of a partition that both commit owe each other nothing.
 */
export const watchReadiness = (run: Run): void => {
  const { world, truth, facts, scenario } = run
  const { maxObserverLagMs, suspectTimeoutMs, retentionMs } = { ...coreDefaults, ...scenario.core }
  const check = (): void => {
    world.schedule.after(everyMs, check)
    const { nowMs, incarnations } = world
    const slowMs = Math.max(...world.hosts.map(({ slowestMs }) => slowestMs))
    const dueMs = nowMs - maxObserverLagMs - suspectTimeoutMs - noticeMs - 2 * slowMs
    const last = truth.payloads.flatMap(({ attempts }) => attempts).findLast((each) => each.acknowledgedMs < dueMs)
    if (!last?.origin || facts.mayLose(last.sentMs) || nowMs - last.sentMs > 4 * retentionMs) return
    if (facts.isCrowdedOut(last)) return
    // A member that wakes up takes itself for a part of its old view at first, and its observers believe it.
    if (world.members.some(({ acceptedAtMs, resumedMs }) => resumedMs > Math.max(acceptedAtMs, dueMs))) return
    for (const incarnation of incarnations) {
      if (incarnation.host.pausedUntilMs > nowMs || !incarnation.engine.ready) continue
      if (incarnation.host.isObserver) world.input(incarnation, { type: 'tick' })
      if (
        incarnation.alive &&
        incarnation.engine.ready &&
        (vectorOf(run.tip(incarnation)).vector.get(last.origin) ?? 0) < last.seq
      )
        throw new Violation('deaf', `${incarnation.host.name} is ready without ${last}`)
    }
  }
  check()
}
