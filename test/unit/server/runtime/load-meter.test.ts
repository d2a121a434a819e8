// The load of a process, from the times of its event loop and of the kernel's scheduler.
import { test } from 'tap'
import { LoadMeter, readThreadTimes } from '../../../../src/server/runtime/load-meter.js'

test('the load is the larger of the time that the loop was active and that the thread was runnable', (t) => {
  let times = { activeMs: 1000, idleMs: 5000, runnableMs: 2000 }
  const meter = new LoadMeter(() => times)
  const measure = (activeMs: number, idleMs: number, runnableMs: number): number => {
    times = {
      activeMs: times.activeMs + activeMs,
      idleMs: times.idleMs + idleMs,
      runnableMs: times.runnableMs + runnableMs,
    }
    return meter.measure()
  }
  t.equal(measure(25, 75, 0), 0.25, "without the scheduler's times")
  t.equal(measure(25, 75, 75), 0.75, 'on crowded cores')
  t.equal(measure(90, 10, 30), 0.9, 'stopped by a CPU limit in the middle of its work')
  t.equal(measure(50, 50, 104), 1, 'with a late update of the scheduler')
  t.equal(measure(0, 0, 5), 0, 'before the event loop has started')
  t.end()
})

test('the runnable time is the sum of running and waiting, or 0 on a system that does not report them', (t) => {
  t.equal(readThreadTimes(() => '3000000 2000000 17\n').runnableMs, 5)
  t.equal(readThreadTimes(() => '').runnableMs, 0)
  t.end()
})
