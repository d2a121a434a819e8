// The backpressure of the purge route, on a node whose removals end when the test says so.
import { setImmediate } from 'node:timers/promises'
import { test } from 'tap'
import type { Surveys } from '../../../../src/server/admin/inspect/surveys.js'
import { purgeRoute, removalLimits } from '../../../../src/server/admin/purge.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import type { HttpRequest } from '../../../../src/server/http/request.js'
import type { HttpServer } from '../../../../src/server/http/server.js'
import { JsonReader } from '../../../../src/server/json/reader.js'

test("a caller's further purges wait until its earlier ones are removed, and do not delay other callers", async (t) => {
  const begun: string[] = []
  let isRemoving = true
  const node = {
    step: ({ publisher }: { publisher: { settle(effect: object): void } }) =>
      publisher.settle({ type: 'published', outcome: { ok: true, duplicates: [false] } }),
    report: ({ detail }: { detail: { by: string } }) => begun.push(detail.by),
    status: () => ({}),
    purgesOf: () => ({ isRemoving: () => isRemoving, timeOf: () => 1 }),
  }
  const surveys = { define: () => async () => ({ answered: [], missing: [], values: [] }) }
  const route = purgeRoute({ context: { node } } as unknown as HttpServer, surveys as unknown as Surveys)
  const purge = (user: string) =>
    new Promise((respond, fail) => {
      const refuse = ({ status }: { status: number }) => respond(status)
      const request = { tenant: 'main', principal: user, identity: { user }, context: { options: httpDefaults } }
      const body = new JsonReader(Buffer.from('{"patterns":["u:*"]}'), httpDefaults)
      route.handle({ ...request, respond, refuse, fail } as unknown as HttpRequest, body)
    })
  const calls = [...Array.from({ length: removalLimits.maxQueued / 2 + 1 }, () => purge('eve')), purge('ann')]
  await setImmediate()
  t.strictSame(begun, ['eve', 'eve', 'ann'])
  t.equal(await calls.at(-2), 429, 'half of the queue is for others')
  isRemoving = false
  await Promise.all(calls)
  t.equal(await purge('eve'), 200)
})
