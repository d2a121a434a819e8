import { test } from 'tap'
import { ClientEvents, eventLimits } from '../../../../src/server/http/client-events.js'

const user = (user?: string, tenant = 'main') => ({ user, tenant, address: '192.0.2.1' })

test('a noisy user keeps a few short events, and pushes out nobody else', (t) => {
  const events = new ClientEvents()
  events.add('gap', 'evicted', user('ann'))
  for (let i = 0; i <= eventLimits.maxTotal; i++) events.add('refusal', `${i}`.padEnd(1000), user('eve'))
  t.equal(events.list('eve', undefined).length, eventLimits.maxPerUser)
  t.equal(events.list('eve', undefined)[0]?.reason.length, eventLimits.maxTextLength)
  t.equal(events.list('ann', undefined).length, 1)
  for (let i = 0; i < eventLimits.maxTotal; i++) events.add('gap', 'evicted', user(`${i}`))
  t.strictSame(events.list('ann', undefined), [], 'many users do')
  t.end()
})

test('the events of a user are those of one tenant, and the refusals of unknown clients', (t) => {
  const events = new ClientEvents()
  for (const tenant of ['main', 'other']) events.add('gap', 'evicted', user('ann', tenant))
  events.add('refusal', 'too many connections', user(undefined, ''))
  events.add('disconnect', 'closed', user())
  const found = events.list('ann', 'main').map(({ user, reason, count }) => `${user} ${reason} ${count}`)
  t.strictSame(found, ['ann evicted 1', 'undefined too many connections 1'])
  t.end()
})
