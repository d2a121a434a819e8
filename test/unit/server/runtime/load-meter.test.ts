// The load of a process, from the times of its event loop and of the kernel's scheduler.
import { test } from 'tap'
import { LoadMeter, readThreadTimes, type ThreadTimes } from '../../../../src/server/runtime/load-meter.js'

test('the load is the larger of what the event loop and the scheduler report', (t) => {
  const totals = { activeMs: 1000, idleMs: 5000, runningMs: 900, waitingMs: 300 }
  const meter = new LoadMeter(() => ({ ...totals }))
  const measure = (times: Partial<ThreadTimes>): number => {
    for (const [name, ms] of Object.entries(times)) totals[name as keyof ThreadTimes] += ms
    return meter.measure()
  }
  t.equal(measure({ activeMs: 25, idleMs: 75 }), 0.25, "without the scheduler's times")
  t.equal(measure({ activeMs: 25, idleMs: 75, runningMs: 25, waitingMs: 25 }), 0.75, 'on crowded cores')
  t.equal(measure({ activeMs: 90, idleMs: 10, runningMs: 30 }), 0.9, 'stopped by a CPU limit during its work')
  t.equal(measure({ activeMs: 50, idleMs: 50, runningMs: 20, waitingMs: 70 }), 1, 'at most 1')
  t.equal(measure({ runningMs: 5 }), 0, 'before the event loop has started')
  t.end()
})

test("the scheduler's times are read in milliseconds, and are 0 on a system that does not report them", (t) => {
  t.has(
    readThreadTimes(() => '3000000 2000000 17\n'),
    { runningMs: 3, waitingMs: 2 },
  )
  t.has(
    readThreadTimes(() => ''),
    { runningMs: 0, waitingMs: 0 },
  )
  t.end()
})
