import { test } from 'tap'
import { PendingPublish, PendingPublishes } from '../../src/core/admission.js'
import type { Results } from '../../src/core/results.js'
import type { Outcome } from '../../src/core/step.js'

test('a publish that has waited for its predecessor times out before the younger ones in front of it', (t) => {
  const ended: unknown[] = []
  const results = { published: (publisher: object) => ended.push(publisher) } as unknown as Results
  const pending = new PendingPublishes({ results, timeoutMs: 1000, timedOut: () => ({}) as Outcome })
  for (const sinceMs of [500, 100, 200, 600]) {
    const publish = { type: 'publish', publisher: { sinceMs }, messages: [], ack: 'all', minCopies: 1 } as const
    pending.add(new PendingPublish(publish, sinceMs, []))
  }
  t.equal(pending.nextMs, 1100)
  pending.expire(1200)
  t.strictSame(ended, [{ sinceMs: 100 }, { sinceMs: 200 }])
  t.equal(pending.nextMs, 1500)
  t.end()
})
