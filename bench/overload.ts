// Evaluates the step of `--overload`. Its first half offers a multiple of the capacity, and its second half offers half
// the capacity, with no pause in between. The generators count events over time, and this file derives the goodput and
// the recovery time from their counts.

import { sum, upTo } from './plan.js'

/**
 * What a generator counts. An operation is a publish, or a visit in `connect` and `catch-up`.
 *
 * These count at the time at which they happen:
 * - `offered`: an operation was started. A message may then still wait in the queue of the client library.
 * - `sent`: a message was written to a node, for the first time or as a retry, or a visit began to connect.
 * - `confirmed`: an operation succeeded.
 * - `shed`: a node rejected a request or a connection at its limit `queue_delay`. The client may retry it.
 *
 * These count at the planned time of their operation:
 * - `timely`, `slow`: a confirmation or a delivery arrived within `--max-p99`, or later.
 * - `skipped`: the generator never started the operation.
 * - `rejected`, `unknown`: a publish failed. Its message was not stored, or it may have been.
 */
const events = ['offered', 'sent', 'confirmed', 'shed', 'timely', 'slow', 'skipped', 'rejected', 'unknown'] as const
export type LoadEvent = (typeof events)[number]

/** The number of equal intervals into which a timeline divides its step. */
export const intervals = 400

/** How often each event occurred in each interval. One further element counts what happened after the step's end. */
export type Timeline = Record<LoadEvent, number[]>

export const createTimeline = (): Timeline =>
  Object.fromEntries(events.map((event) => [event, upTo(intervals + 1).fill(0)])) as Timeline

/** Returns how often these events occurred in all generators, from the interval `from` up to before `to`. */
export const countEvents = (all: readonly Timeline[], names: readonly LoadEvent[], from = 0, to?: number): number =>
  sum(all.flatMap((timeline) => names.flatMap((name) => timeline[name].slice(from, to))))

/** The interval at whose start the load drops. */
const drop = intervals / 2
/** A recovery counts only if it holds for at least the last fifth of the time at the lower load. */
const recoveryIntervalsMax = drop * 0.8

/**
 * Returns the number of intervals from the drop of the load to the recovery, or undefined if there was none. The
 * recovery is the first interval without any slow operation from which on no operation fails and p99 is within the
 * limit. The search allows the same 1 % of slow operations, so one short pause of the machine is no relapse.
 */
const findRecovery = (all: readonly Timeline[]): number | undefined =>
  upTo(recoveryIntervalsMax).find((i) => {
    const count = (names: readonly LoadEvent[], to?: number): number => countEvents(all, names, drop + i, to)
    const isTimely = count(['timely'], drop + i + 1) > 0 && count(['slow'], drop + i + 1) === 0
    return isTimely && count(['skipped', 'rejected', 'unknown']) === 0 && count(['slow']) * 99 <= count(['timely'])
  })

export type OverloadResult = Readonly<ReturnType<typeof judgeOverload>>

/**
 * Returns the result of an overload at `rate`, which lasted `seconds`. `offered`, `sent` and `goodput` are operations
 * per second during the overload. The totals also cover the time after it. `recoveryMs` is null without a recovery.
 */
export const judgeOverload = (all: readonly Timeline[], capacity: number, rate: number, seconds: number) => {
  const perSecond = (name: LoadEvent): number => countEvents(all, [name], 0, drop) / seconds
  const total = (name: LoadEvent): number => countEvents(all, [name])
  const goodput = perSecond('confirmed')
  const rates = { capacity, rate, offered: perSecond('offered'), sent: perSecond('sent'), goodput }
  const totals = { skipped: total('skipped'), rejected: total('rejected'), unknown: total('unknown') }
  const recovery = findRecovery(all)
  const recoveryMs = recovery === undefined ? null : (recovery * seconds * 1000) / drop
  return { ...rates, goodputShare: goodput / capacity, ...totals, shed: total('shed'), seconds, recoveryMs }
}
