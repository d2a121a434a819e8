// What a benchmark derives from an overload and from a kill: goodput, recovery, excused messages and reconnect times.
import { test } from 'tap'
import { createFaultCounts, SequenceCheck } from '../../../bench/message.js'
import { createTimeline, evaluateOverload, intervals, type LoadEvent, type Timeline } from '../../../bench/overload.js'
import { measureReconnect } from '../../../bench/subscriber.js'

/** A count for each interval of 100 ms from one second of the step up to another. The load drops at 20 s. */
type Stretch = readonly [event: LoadEvent, from: number, to: number, count: number]

const fillTimeline = (...stretches: readonly Stretch[]): Timeline => {
  const timeline = createTimeline()
  for (const [event, from, to, count] of stretches) timeline[event].fill(count, from * 10, to * 10)
  return timeline
}

const judge = (...timelines: readonly Timeline[]) => evaluateOverload(timelines, 1000, 3000, intervals / 20)

test('rates cover only the overload, and all generators', (t) => {
  const timeline = fillTimeline(
    ['offered', 0, 20, 100],
    ['sent', 0, 20, 60],
    ['confirmed', 0, 20, 40],
    ['confirmed', 20, 40, 500],
    ['skipped', 0, 20, 50],
    ['rejected', 19, 21, 1],
  )
  const expected = { offered: 2000, sent: 1200, goodput: 800, goodputShare: 0.8, skipped: 20_000, rejected: 40 }
  t.hasStrict(judge(timeline, timeline), expected)
  t.end()
})

test('a recovery lasts to the end, with no failure and with p99 within the limit', (t) => {
  const recover = (...stretches: readonly Stretch[]): number | null =>
    judge(fillTimeline(['timely', 0, 40, 50]), fillTimeline(...stretches)).recoveryMs
  t.equal(recover(['slow', 0, 20, 50], ['rejected', 0, 20, 50]), 0)
  t.equal(recover(['slow', 0, 23, 1]), 3000, 'the 1 % of slow operations does not shorten it')
  t.equal(recover(['slow', 0, 23, 50], ['slow', 30, 30.5, 5]), 3000, 'a short pause is no relapse')
  t.equal(recover(['slow', 0, 23, 50], ['slow', 30, 32, 50]), 12_000, 'a long one is')
  for (const event of ['skipped', 'rejected', 'unknown'] as const) t.equal(recover([event, 29, 30, 1]), 10_000, event)
  t.equal(recover(['slow', 0, 37, 50]), null, 'too late to tell')
  t.equal(recover(['skipped', 40, 41, 1]), null, 'the generator did not finish')
  t.equal(judge(createTimeline()).recoveryMs, null, 'nothing was confirmed')
  t.end()
})

test('only the messages whose publish failed may be missing', (t) => {
  const faults = createFaultCounts()
  const check = new SequenceCheck([0, 1], faults)
  const failed = new Map([[0, new Set([2, 3, 5, 7, 10])]])
  // Message 5 had an unknown outcome and arrives. It must not make up for the loss of 6, nor lane 0 for lane 1.
  for (const n of [1, 4, 5, 8]) check.record([0, n, 0])
  check.countMissing([8, 2])
  check.discountFailedPublishes(failed)
  check.discountFailedPublishes(failed)
  t.strictSame(faults, { ...createFaultCounts(), lost: 3 })
  check.hasGap = true
  check.record([0, 11, 0])
  check.discountFailedPublishes(failed)
  t.strictSame(faults, { ...createFaultCounts(), lost: 3, evicted: 1 })
  t.end()
})

test('only the subscribers of the killed node have a reconnect time', (t) => {
  const measure = (times: Record<string, number>): readonly number[] => {
    const subscribed = Object.entries(times).map(([server, at]) => ({ server, at }))
    return measureReconnect({ subscribed }, { server: 'killed', at: 100 })
  }
  t.strictSame(measure({ killed: 1, a: 130, b: 900 }), [30])
  t.strictSame(measure({ a: 1, killed: 101, b: 150 }), [50], 'its last response was read after the kill')
  t.strictSame(measure({ killed: 1 }), [Number.POSITIVE_INFINITY], 'not back')
  t.strictSame(measure({ killed: 1, a: 50 }), [], 'moved before the kill')
  t.strictSame(measure({ a: 1, b: 150 }), [])
  t.end()
})
