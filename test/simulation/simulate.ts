// The entry point of the simulator. `simulate` runs one seed through its phases, and returns the verdict.
import { coreDefaults } from '../../src/core/options.js'
import { checkFinalState, findDivergence, retainedByAll } from './checkers/final-checks.js'
import { publishAtEveryNode } from './checkers/final-publishes.js'
import { parsePosition } from './checkers/model.js'
import { type Rule, Violation } from './checkers/violation.js'
import { Run } from './run.js'
import { drawSettings, type Settings } from './settings.js'
import { Trace } from './world/trace.js'

export interface Options {
  readonly seed: number
  readonly profile: string
  /** Replaces settings that the seed has drawn. `minimize` uses this to omit faults. */
  readonly change?: Partial<Settings>
  readonly verbose?: boolean
}

export interface Verdict {
  readonly seed: number
  readonly profile: string
  /** The check that has failed, or undefined if all have passed. */
  readonly rule?: Rule
  readonly message?: string
  readonly atMs: number
  readonly steps: number
  readonly hash: number
  readonly acknowledged: number
  readonly deliveries: number
  readonly gaps: number
  readonly installs: number
  readonly hasLostMajority: boolean
  readonly lines: readonly string[]
}

/** Clients keep publishing for this long after the faults have ended. */
const afterHealMs = 1500
/** The cluster must converge within this time. A flapping node is excluded for at most 30 s. */
const settleMs = 60_000
const drainMs = 20_000
/** Tabs keep joining and leaving for this long after the faults have ended. Then the last lease must expire. */
const presenceMs = 11_000
const stepMs = 200

export const simulate = (options: Options): Verdict => {
  const settings: Settings = { ...drawSettings(options.seed, options.profile), ...options.change }
  const trace = new Trace(options.verbose ?? false)
  const run = new Run(settings, trace)
  let failure: Violation | undefined
  try {
    runPhases(run)
  } catch (error) {
    failure = error instanceof Violation ? error : new Violation('simulator', String((error as Error).stack ?? error))
  }
  return createVerdict(run, failure)
}

const runPhases = (run: Run): void => {
  const { schedule } = run.world
  const { healMs, abandon } = run.settings

  // Clients publish and subscribe while the faults happen.
  schedule.run(healMs)

  // The faults end, and the cluster must converge.
  run.faultInjector.heal(abandon)
  schedule.run(healMs + afterHealMs)
  run.publishing = false
  if (run.presence) schedule.run(healMs + presenceMs + run.presence.timeoutMs)
  awaitConvergence(run, healMs + afterHealMs + settleMs)
  if (run.occupants) schedule.run(schedule.nowMs + (run.settings.core.presenceTimeoutMs ?? 0))
  run.occupants?.finish()

  // Every node must accept a publish.
  // A node refuses publishes for a moment after a pause, and a suspended machine may resume after the other faults end.
  const resumedMs = Math.max(...run.world.hosts.map(({ pausedUntilMs }) => pausedUntilMs))
  if (schedule.nowMs < resumedMs + coreDefaults.pauseBacklogMs + stepMs)
    schedule.run(resumedMs + coreDefaults.pauseBacklogMs + stepMs)
  const checkAgreement = publishAtEveryNode(run)
  awaitConvergence(run, schedule.nowMs + settleMs)
  checkAgreement()

  // Every node must deliver the ephemeral messages of every node.
  run.ephemeral?.checkHealthy()

  // All nodes must retain the same messages, and every subscriber must have received them.
  checkFinalState(run)
  drain(run)
  const retained = checkFinalState(run)
  run.features?.finish()
  run.lastValue?.finish()
  run.stateFiles?.finish()
  run.longLived?.finish()
  const alive = new Set(run.world.incarnations.map(({ id }) => id))
  for (const subscriber of [...run.subscribers, ...run.pushSubscribers]) {
    subscriber.chain.checkRetainedDelivered(retained, subscriber.start === 'earliest')
    // Tryton's clients learn of a gap with the next message, and there may be none.
    if (subscriber.start !== 'recent') subscriber.chain.checkNoneMissed(alive)
  }
}

const awaitConvergence = (run: Run, untilMs: number): void => {
  const { schedule } = run.world
  for (let why = findDivergence(run); why !== undefined; why = findDivergence(run)) {
    if (schedule.nowMs > untilMs)
      throw new Violation('stuck', `the cluster has not converged after ${settleMs} ms: ${why}`)
    schedule.run(schedule.nowMs + stepMs)
  }
}

/** Runs until all subscribers have reached the end of the log. */
const drain = (run: Run): void => {
  const { schedule } = run.world
  const [incarnation] = run.world.incarnations
  if (!incarnation) return
  const subscribers = [...run.subscribers, ...run.pushSubscribers]
  for (const subscriber of subscribers) subscriber.drain()
  run.features?.drain()
  const untilMs = schedule.nowMs + drainMs
  const { vector: first } = parsePosition(run.tip(incarnation))
  for (;;) {
    // Dead origins may be forgotten meanwhile.
    const { vector: tip } = parsePosition(run.tip(incarnation))
    // Leases of presence and occupancy keep advancing the end of the log. All messages lie before `first`.
    const vector = (run.occupants ?? run.presence) ? new Map([...first].filter(([origin]) => tip.has(origin))) : tip
    const retained = retainedByAll(run)
    const behind = subscribers.find((subscriber) => !subscriber.hasReached(vector, retained))
    if (!behind && (run.features?.hasEnded ?? true)) return
    if (!behind && schedule.nowMs > untilMs + settleMs)
      throw new Violation('stuck', 'a subscriber of a pattern does not reach the end of the log')
    if (behind && schedule.nowMs > untilMs) {
      const { chain } = behind
      const progress = `${chain.cursor} of ${run.tip(incarnation)}, without ${chain.findMissing(retained)}`
      throw new Violation('stuck', `${chain.name} does not reach the end of the log: ${progress}`)
    }
    schedule.run(schedule.nowMs + stepMs)
  }
}

const createVerdict = (run: Run, failure: Violation | undefined): Verdict => {
  const { trace, world, views, settings } = run
  const subscribers = [...run.subscribers, ...run.pushSubscribers]
  const sum = (of: (subscriber: (typeof subscribers)[number]) => number): number =>
    subscribers.reduce((total, subscriber) => total + of(subscriber), 0)
  const plain = {
    seed: settings.seed,
    profile: settings.profile,
    atMs: world.nowMs,
    steps: world.steps,
    hash: trace.hash,
    acknowledged: run.acknowledged,
    deliveries: sum(({ chain }) => chain.deliveries),
    gaps: sum(({ chain }) => chain.gaps),
    installs: views.installs,
    hasLostMajority: views.mayHaveLostSince(0),
    lines: trace.lines,
  }
  return failure ? { ...plain, rule: failure.rule, message: failure.message } : plain
}
