import { type Test, test } from 'tap'
import { ShardedTimer, shardLimits } from '../../../../src/server/runtime/sharded-timer.js'
import { stopClock } from '../../../support/clock.js'

const { count, itemsPerTick } = shardLimits
const slotMs = 10
const periodMs = count * slotMs

/** Starts a timer. `tick` runs its next tick, and returns the time of that tick with the shards that it has visited. */
const setUp = (t: Test, items: number) => {
  const clock = stopClock(t)
  const startMs = clock.ms
  let next = { run: () => {}, dueMs: 0 }
  t.capture(globalThis, 'setTimeout', (run: () => void, ms: number) => {
    next = { run, dueMs: clock.ms + ms }
    return { unref() {} }
  })
  let visited: readonly number[] = []
  const check = (_: number, shards: readonly number[]): void => {
    visited = shards
  }
  new ShardedTimer(periodMs, { countItems: () => items, check })
  return (lateMs = 0) => {
    clock.ms = next.dueMs + lateMs
    next.run()
    return [clock.ms - startMs, visited] as const
  }
}

const range = (from: number, length: number): number[] => Array.from({ length }, (_, i) => (from + i) % count)

test('few items are visited together, once in each period', (t) => {
  const tick = setUp(t, itemsPerTick)
  for (const periods of [1, 2]) t.strictSame(tick(), [periods * periodMs, range(0, count)])
  t.end()
})

test('more items take more ticks', (t) => {
  const tick = setUp(t, itemsPerTick + 1)
  for (const half of [2, 3, 4]) t.strictSame(tick(), [(half * periodMs) / 2, range((half * count) / 2, count / 2)])
  t.end()
})

test('a late tick visits each missed shard once, and the later ticks keep their times', (t) => {
  const tick = setUp(t, 10 * count * itemsPerTick)
  t.strictSame(tick(), [periodMs, [0]])
  t.strictSame(tick(2.5 * slotMs), [periodMs + 3.5 * slotMs, [1, 2, 3]])
  t.strictSame(tick(), [periodMs + 4 * slotMs, [4]])
  t.strictSame(tick(3 * periodMs), [4 * periodMs + 5 * slotMs, range(6, count)])
  t.end()
})
