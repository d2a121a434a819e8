import { coreDefaults } from '../../src/core/options.js'
import { keptByAll, stillKept, unsettled } from './checkers/final-checks.js'
import { askEveryNode } from './checkers/final-publishes.js'
import { vectorOf } from './checkers/model.js'
import { Violation } from './checkers/violation.js'
import { Run } from './run.js'
import { type Scenario, scenarioOf } from './settings.js'
import { Trace } from './world/trace.js'

export interface Options {
  readonly seed: number
  readonly profile: string
  /** Instead of what the seed draws: when a failure is cut down, and in scenarios by hand. */
  readonly change?: Partial<Scenario>
  readonly verbose?: boolean
}

export interface Verdict {
  readonly seed: number
  readonly profile: string
  /** Undefined when all went well. */
  readonly rule?: string
  readonly message?: string
  readonly atMs: number
  readonly steps: number
  readonly hash: number
  readonly acknowledged: number
  readonly answers: number
  readonly gaps: number
  readonly installs: number
  readonly split: boolean
  readonly lines: readonly string[]
}

/** Clients go on publishing for a while after everything has healed: it must work again. */
const afterHealMs = 1500
/** By then the cluster must be one: the longest time out for a flapping node is 30 s. */
const settleMs = 60_000
const drainMs = 20_000
/** Members go on coming and leaving for this long, and then the lease of the last one ends. */
const presenceMs = 11_000
const stepMs = 200

export const simulate = (options: Options): Verdict => {
  const scenario: Scenario = { ...scenarioOf(options.seed, options.profile), ...options.change }
  const trace = new Trace(options.verbose ?? false)
  const run = new Run(scenario, trace)
  let failure: Violation | undefined
  try {
    unfold(run)
  } catch (error) {
    failure = error instanceof Violation ? error : new Violation('simulator', String((error as Error).stack ?? error))
  }
  return verdict(run, failure)
}

const unfold = (run: Run): void => {
  const { schedule } = run.world
  const { healMs, abandon } = run.scenario
  schedule.run(healMs)
  run.inject.heal(abandon)
  schedule.run(healMs + afterHealMs)
  run.publishing = false
  if (run.presence) schedule.run(healMs + presenceMs + run.presence.timeoutMs)
  settle(run, healMs + afterHealMs + settleMs)
  if (run.occupants) schedule.run(schedule.nowMs + (run.scenario.core.presenceTimeoutMs ?? 0))
  run.occupants?.finish()
  // A node refuses publishes for a moment after a pause, and a suspended machine may resume after the other faults end.
  const resumedMs = Math.max(...run.world.hosts.map(({ pausedUntilMs }) => pausedUntilMs))
  if (schedule.nowMs < resumedMs + coreDefaults.pauseBacklogMs + stepMs)
    schedule.run(resumedMs + coreDefaults.pauseBacklogMs + stepMs)
  const agree = askEveryNode(run)
  settle(run, schedule.nowMs + settleMs)
  agree()
  keptByAll(run)
  drain(run)
  const kept = keptByAll(run)
  run.features?.finish()
  run.lastValue?.finish()
  run.stateFiles?.finish()
  run.longLived?.finish()
  const alive = new Set(run.world.incarnations.map(({ id }) => id))
  for (const subscriber of [...run.subscribers, ...run.followers]) {
    subscriber.chain.finish(kept, subscriber.start === 'earliest')
    // Tryton's clients learn of a gap with the next message, and there may be none.
    if (subscriber.start !== 'recent') subscriber.chain.finishAll(alive)
  }
}

const settle = (run: Run, untilMs: number): void => {
  const { schedule } = run.world
  for (let why = unsettled(run); why !== undefined; why = unsettled(run)) {
    if (schedule.nowMs > untilMs) throw new Violation('C7', `not settled after ${settleMs} ms: ${why}`)
    schedule.run(schedule.nowMs + stepMs)
  }
}

/** All subscribers get to the end. */
const drain = (run: Run): void => {
  const { schedule } = run.world
  const [incarnation] = run.world.incarnations
  if (!incarnation) return
  const subscribers = [...run.subscribers, ...run.followers]
  for (const subscriber of subscribers) subscriber.drain()
  run.features?.drain()
  const untilMs = schedule.nowMs + drainMs
  const { vector: first } = vectorOf(run.tip(incarnation))
  for (;;) {
    // Dead origins may be forgotten meanwhile.
    const { vector: tip } = vectorOf(run.tip(incarnation))
    // Leases of presence and occupancy move the end of the log for ever. All messages lie before `first`.
    const vector = (run.occupants ?? run.presence) ? new Map([...first].filter(([origin]) => tip.has(origin))) : tip
    const kept = stillKept(run)
    const behind = subscribers.find((subscriber) => !subscriber.hasReached(vector, kept))
    if (!behind && (run.features?.hasEnded ?? true)) return
    if (!behind && schedule.nowMs > untilMs + settleMs) throw new Violation('C7', 'a pattern does not get to the end')
    if (behind && schedule.nowMs > untilMs)
      throw new Violation(
        'C7',
        `${behind.chain.name} does not get to the end: ${behind.chain.cursor} of ${run.tip(incarnation)}, without ${behind.chain.misses(kept)}`,
      )
    schedule.run(schedule.nowMs + stepMs)
  }
}

const verdict = (run: Run, failure: Violation | undefined): Verdict => {
  const { trace, world, views, scenario } = run
  const subscribers = [...run.subscribers, ...run.followers]
  const sum = (of: (subscriber: (typeof subscribers)[number]) => number): number =>
    subscribers.reduce((total, subscriber) => total + of(subscriber), 0)
  const plain = {
    seed: scenario.seed,
    profile: scenario.profile,
    atMs: world.nowMs,
    steps: world.steps,
    hash: trace.hash,
    acknowledged: run.acknowledged,
    answers: sum(({ chain }) => chain.answers),
    gaps: sum(({ chain }) => chain.gaps),
    installs: views.installs,
    split: views.split,
    lines: trace.lines,
  }
  return failure ? { ...plain, rule: failure.rule, message: failure.message } : plain
}
