// How the sender behind `useThrottledPublish` reacts to failures. The browser tests cover its normal use.
import { setImmediate as settle } from 'node:timers/promises'
import { RefusedError } from 'carillon/client'
import { test } from 'tap'
import type { Bus } from '../../../../src/sdk/client/public.js'
import { refusedPauseMs, Throttle } from '../../../../src/sdk/react/throttled-publish.js'

test('a refusal is reported once and pauses the sending, and an outage does neither', async (t) => {
  const refusal = new RefusedError('forbidden', 'no', 403, '')
  const failures = [refusal, refusal, new Error('unreachable'), undefined]
  const bus = { publish: async () => (failures[0] ? Promise.reject(failures.shift()) : {}) } as unknown as Bus
  const reports: unknown[] = []
  const throttle = new Throttle(bus, 'cursors', { intervalMs: 100, ttlMs: 1000, report: (each) => reports.push(each) })
  const timers = t.capture(globalThis, 'setTimeout', (resume: () => void) => resume())

  for (const x of [1, 2, 3, 4]) {
    throttle.publish({ x })
    await settle()
  }
  const pauses = timers().map(({ args }) => args[1])
  t.strictSame(pauses, [100, refusedPauseMs, 100, refusedPauseMs, 100, 100])
  t.strictSame(reports, [refusal])
})
