// What a port counts and logs about its clients' errors.
import { test } from 'tap'
import { Counters } from '../../../../src/server/http/counters.js'
import { createErrorResponse } from '../../../../src/server/http/errors.js'
import type { Report } from '../../../../src/shared/report.js'
import { stopClock } from '../../../support/clock.js'

const ann = { user: 'ann', address: '10.0.0.1', tenant: 'main' }

const createCounters = () => {
  const reports: Report[] = []
  return { counters: new Counters(1000, (report) => reports.push(report)), reports }
}

test('refusals are counted, logged unless the node is at fault, and kept for their user if they concern one', (t) => {
  const { counters, reports } = createCounters()
  for (const code of ['moved', 'not_ready', 'forbidden'] as const)
    counters.recordRefusal(createErrorResponse(code, 'why'), ann)
  counters.recordRefusal(createErrorResponse('not_found', 'why'), { ...ann, tenant: '' })
  counters.recordRefusal(createErrorResponse('overloaded', 'why', { limit: 'connections' }), { ...ann, tenant: '' })
  t.strictSame([...counters.refusals.keys()], ['not_ready', 'forbidden', 'not_found', 'overloaded'])
  t.strictSame([...counters.limits], [['connections', 1]])
  t.strictSame(
    reports.map(({ detail }) => detail?.['what']),
    ['forbidden', 'not_found', 'connections'],
  )
  t.strictSame(
    counters.events.list('ann', 'main').map(({ reason }) => reason),
    ['not_ready: why', 'forbidden: why', 'overloaded (limit connections): why'],
  )
  t.end()
})

test('an error is logged once in an interval, and for a limited number of addresses', (t) => {
  const clock = stopClock(t)
  const { counters, reports } = createCounters()
  const cutOff = (address: string): unknown[] => {
    reports.length = 0
    counters.recordDisconnect('tls', address)
    return reports.map(({ detail }) => detail?.['unreported'])
  }
  t.equal(Array.from({ length: 2000 }, (_, n) => cutOff(`${n}`)).flat().length, 1024)
  t.equal(counters.disconnects.get('tls'), 2000)
  counters.expire(clock.ms)
  t.strictSame(cutOff('0'), [])
  clock.ms += 1000
  t.strictSame(cutOff('0'), [1])
  counters.expire(clock.ms)
  t.strictSame(cutOff('new'), [0])
  t.end()
})

test('an internal error is logged with its stack, and free descriptors are not logged', (t) => {
  const { counters, reports } = createCounters()
  const error = new Error('a bug')
  counters.checkDescriptors()
  counters.reportInternalError(error)
  t.strictSame(reports, [{ event: 'http_internal_error', detail: { error: error.stack } }])
  t.end()
})

test('events are merged only if their type, reason and tenant are equal', (t) => {
  const { events } = createCounters().counters
  events.add('gap', 'why', ann)
  events.add('disconnect', 'why', ann)
  events.add('gap', 'why', { ...ann, tenant: 'shop' })
  events.add('gap', 'why', ann)
  for (const type of ['gap', 'refusal'] as const) events.add(type, 'why', { ...ann, user: undefined })
  t.strictSame(
    events.list('ann', 'main').map(({ user, type, count }) => `${user} ${type} ${count}`),
    ['ann disconnect 1', 'ann gap 2', 'undefined refusal 1'],
  )
  t.end()
})
