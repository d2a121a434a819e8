import { test } from 'tap'
import type { SessionVerdict } from '../../../src/server/protocols/tryton/session-check.js'
import { SessionCheck } from '../../../src/server/protocols/tryton/session-check.js'
import { Trytond } from '../../../src/server/protocols/tryton/trytond-client.js'
import { until } from '../../support/until.js'
import { login } from './login.js'
import { database, Site } from './site.js'

test('a real trytond validates sessions, and gives no verdict without its database', async (t) => {
  const site = await Site.found(t)
  const { url, service } = await site.trytond('trytond', {})
  const trytond = new Trytond(url)
  t.teardown(() => trytond.close())
  const session = (await login(url)).split(':').at(-1) ?? ''
  const made = 'x'.repeat(64)
  const never = new AbortController().signal

  const verdict = (key: string, name = database, sessions = new SessionCheck(trytond)): Promise<SessionVerdict> => {
    const credentials = { login: 'admin', user: 1, key, carrier: 'header' } as const
    return sessions.check({ database: name, credentials, address: '192.0.2.7' }, never)
  }

  t.equal(await verdict(session), 'valid')
  t.notMatch(service.said, /ERROR/, 'asking about a made-up session leaves no failed login in the log')
  t.equal(await verdict(made), 'invalid')
  await until('the log has the failed login of a client', () => /ERROR/.test(service.said))
  t.equal(await verdict(session, 'nope'), 'invalid', 'a database that does not exist')
  t.equal(await verdict(session, 'template0'), 'invalid', 'a database that nobody may connect to')
  t.equal(await verdict(session, 'postgres'), 'invalid', 'a database without Tryton')

  const knowing = new SessionCheck(trytond)
  t.equal(await verdict(session, database, knowing), 'valid')
  t.ok(await trytond.canUse(database, never))
  await site.endPostgres()
  for (const key of [session, made]) {
    for (const name of [database, 'nope']) {
      await t.rejects(verdict(key, name, knowing), /says nothing about a session/, `${name} without PostgreSQL`)
    }
  }
})
