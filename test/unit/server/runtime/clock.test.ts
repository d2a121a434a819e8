import { test } from 'tap'
import { AlignedInterval } from '../../../../src/server/runtime/clock.js'
import { stopClock } from '../../../support/clock.js'

test('an aligned interval runs at the multiples of its period, at least half a period apart', (t) => {
  const clock = stopClock(t)
  const timeouts = t.capture(globalThis, 'setTimeout', () => ({ unref() {} }))
  const dueMs: number[] = []
  clock.ms = 1020
  new AlignedInterval(() => dueMs.push(clock.ms), 100)
  for (const lateMs of [0, 60, 0, 0]) {
    const [run, delayMs] = timeouts.args()[0] as unknown as [() => void, number]
    clock.ms += delayMs + lateMs
    run()
  }
  t.strictSame(dueMs, [1100, 1260, 1400, 1500])
  t.end()
})
