// Evaluates the load step of `--overload`. The first half of that step offers a multiple of the cluster's capacity, and
// the second half immediately follows with half the capacity. The generators count events over time, and this file
// derives the goodput and the recovery time from those counts.

import { sum, upTo } from './plan.js'

/**
 * The events that a generator counts. An operation is a publish or, in the workloads `connect` and `catch-up`, a
 * subscriber that connects, catches up and disconnects.
 *
 * These events are counted at the time when they happen:
 * - `offered`: an operation was started. A message may then still wait in the queue of the client library.
 * - `sent`: a message was written to a node, for the first time or as a retry, or a subscriber began to connect.
 * - `confirmed`: an operation succeeded.
 * - `shed`: a node rejected a request or a connection because of its `queue_delay` limit. The client may retry.
 *
 * These events are counted at the planned start time of their operation:
 * - `timely`, `slow`: a confirmation or a delivery arrived within `--max-p99`, or later.
 * - `skipped`: the generator never started the operation.
 * - `rejected`, `unknown`: a publish failed. Its message was certainly not stored, or its outcome is unknown.
 */
const events = ['offered', 'sent', 'confirmed', 'shed', 'timely', 'slow', 'skipped', 'rejected', 'unknown'] as const
export type LoadEvent = (typeof events)[number]

/** The number of equal intervals into which the timeline of a load step is divided. */
export const intervals = 400

/**
 * How often each event occurred in each interval. An extra last element counts the events after the end of the step.
 */
export type Timeline = Record<LoadEvent, number[]>

export const createTimeline = (): Timeline =>
  Object.fromEntries(events.map((event) => [event, upTo(intervals + 1).fill(0)])) as Timeline

/** Returns how often the named events occurred in all generators, from the interval `from` up to but excluding `to`. */
export const countEvents = (all: readonly Timeline[], names: readonly LoadEvent[], from = 0, to?: number): number =>
  sum(all.flatMap((timeline) => names.flatMap((name) => timeline[name].slice(from, to))))

/** The index of the first interval after the overload, when the load has dropped to half the capacity. */
const drop = intervals / 2
/** A recovery counts only if the cluster stays healthy for at least the last fifth of the time after the overload. */
const recoveryIntervalsMax = drop * 0.8

/**
 * Returns the number of intervals from the end of the overload until the cluster recovered, or undefined if it did not.
 * The cluster has recovered at the first interval that has no slow operation, and after which no operation fails and
 * p99 stays within the limit. As in the rate search, 1 % of operations may be slow, so that one short pause of the
 * machine does not count as a relapse.
 */
const findRecovery = (all: readonly Timeline[]): number | undefined =>
  upTo(recoveryIntervalsMax).find((i) => {
    const count = (names: readonly LoadEvent[], to?: number): number => countEvents(all, names, drop + i, to)
    const isTimely = count(['timely'], drop + i + 1) > 0 && count(['slow'], drop + i + 1) === 0
    return isTimely && count(['skipped', 'rejected', 'unknown']) === 0 && count(['slow']) * 99 <= count(['timely'])
  })

export type OverloadResult = Readonly<ReturnType<typeof judgeOverload>>

/**
 * Returns the result of an overload at `rate` that lasted `seconds`. `offered`, `sent` and `goodput` are operations per
 * second during the overload. The totals also cover the time after the overload. `recoveryMs` is null if the cluster
 * did not recover.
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
