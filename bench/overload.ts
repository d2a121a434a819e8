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
 * For each kind of event, its count in each time interval of the load step. An extra last element counts the events
 * that happened after the step had ended.
 */
export type Timeline = Record<LoadEvent, number[]>

export const createTimeline = (): Timeline =>
  Object.fromEntries(events.map((event) => [event, upTo(intervals + 1).fill(0)])) as Timeline

/**
 * Returns the total count of the named events over all load generators, in the time intervals with indexes from `from`
 * up to but excluding `to`.
 */
export const countEvents = (all: readonly Timeline[], names: readonly LoadEvent[], from = 0, to?: number): number =>
  sum(all.flatMap((timeline) => names.flatMap((name) => timeline[name].slice(from, to))))

/** The index of the first interval after the overload, when the load has dropped to half the capacity. */
const drop = intervals / 2
/**
 * The cluster counts as recovered from an overload only if it stays healthy for at least the last fifth of the
 * observation period that follows the overload.
 */
const maxRecoveryIntervals = drop * 0.8

/**
 * Returns how many time intervals the cluster needed to recover after the overload ended, or undefined if it never
 * recovered. Recovery is the first interval without a slow operation, provided that afterwards no operation fails and
 * p99 latency stays within the limit. Using p99 keeps one short pause of the machine from counting as a relapse.
 */
const findRecovery = (all: readonly Timeline[]): number | undefined =>
  upTo(maxRecoveryIntervals).find((i) => {
    const count = (names: readonly LoadEvent[], to?: number): number => countEvents(all, names, drop + i, to)
    const isTimely = count(['timely'], drop + i + 1) > 0 && count(['slow'], drop + i + 1) === 0
    if (!isTimely) return false

    const hasLaterFailure = count(['skipped', 'rejected', 'unknown']) > 0
    const staysWithinP99 = count(['slow']) * 99 <= count(['timely'])
    return !hasLaterFailure && staysWithinP99
  })

export type OverloadResult = Readonly<ReturnType<typeof evaluateOverload>>

/**
 * Returns the result of an overload test that applied `rate` for `seconds`. `offered`, `sent` and `goodput` are the
 * operations started, sent and successfully completed per second of overload. The total counts also include the
 * recovery phase. `recoveryMs` is null if the cluster did not recover.
 */
export const evaluateOverload = (all: readonly Timeline[], capacity: number, rate: number, seconds: number) => {
  const perSecond = (name: LoadEvent): number => countEvents(all, [name], 0, drop) / seconds
  const total = (name: LoadEvent): number => countEvents(all, [name])
  const goodput = perSecond('confirmed')
  const rates = { capacity, rate, offered: perSecond('offered'), sent: perSecond('sent'), goodput }
  const totals = { skipped: total('skipped'), rejected: total('rejected'), unknown: total('unknown') }
  const recovery = findRecovery(all)
  const recoveryMs = recovery === undefined ? null : (recovery * seconds * 1000) / drop
  return { ...rates, goodputShare: goodput / capacity, ...totals, shed: total('shed'), seconds, recoveryMs }
}
