import { test } from 'tap'
import { TrytondAuthenticator } from '../../../../../src/server/protocols/tryton/authenticator.js'
import { FairQueue, QueueFullError } from '../../../../../src/server/runtime/fair-queue.js'

test('a session that finds the queue of checks full gets 429, and is not logged as an outage of trytond', async (t) => {
  t.capture(FairQueue.prototype, 'run', () => Promise.reject(new QueueFullError()))
  const options = { authCacheTtl: 60, authTimeout: 1, maxSessionChecks: 2 }
  const authenticator = new TrytondAuthenticator('http://127.0.0.1:1', options, false, ({ event }) => t.fail(event))
  t.teardown(() => authenticator.close())
  const headers = { authorization: `Session ${Buffer.from(`ann:1:${'a'.repeat(64)}`).toString('base64')}` }
  const caller = { permission: 'subscribe', tenant: 'main', headers, address: '::1', clientAddress: '::1' } as const
  await t.rejects(async () => authenticator.admit(caller), { code: 'too_many_requests', limit: 'auth_connections' })
})
