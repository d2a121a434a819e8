import { test } from 'tap'
import { toMessage } from '../../../../../src/core/channels/revocations.js'
import { TrytondAuthenticator } from '../../../../../src/server/protocols/tryton/authenticator.js'
import { SessionCheck } from '../../../../../src/server/protocols/tryton/session-check.js'
import { FairQueue, QueueFullError } from '../../../../../src/server/runtime/fair-queue.js'
import { SingleNode } from '../../../../support/single-node.js'

test('a session that finds the queue of checks full gets 429, and is not logged as an outage of trytond', async (t) => {
  t.capture(FairQueue.prototype, 'run', () => Promise.reject(new QueueFullError()))
  const options = { authCacheTtl: 60, authTimeout: 1, maxSessionChecks: 2 }
  const authenticator = new TrytondAuthenticator('http://127.0.0.1:1', options, false, ({ event }) => t.fail(event))
  t.teardown(() => authenticator.close())
  const headers = { authorization: `Session ${Buffer.from(`ann:1:${'a'.repeat(64)}`).toString('base64')}` }
  const caller = { permission: 'subscribe', tenant: 'main', headers, address: '::1', clientAddress: '::1' } as const
  await t.rejects(async () => authenticator.admit(caller), { code: 'too_many_requests', limit: 'auth_connections' })
})

test('after a removal, a cached session no longer permits the channel, and trytond is asked again', async (t) => {
  t.capture(SessionCheck.prototype, 'check', () => Promise.resolve('valid'))
  const options = { authCacheTtl: 60, authTimeout: 60, maxSessionChecks: 2 }
  const authenticator = new TrytondAuthenticator('http://127.0.0.1:1', options, false, () => {})
  t.teardown(() => authenticator.close())
  const node = new SingleNode()
  authenticator.enforce(node.engine.revocations)
  const headers = { authorization: `Session ${Buffer.from(`ann:1:${'a'.repeat(64)}`).toString('base64')}` }
  const caller = { permission: 'subscribe', tenant: 'main', headers, address: '::1', clientAddress: '::1' } as const
  const before = await authenticator.admit(caller)
  node.publish(toMessage({ kind: 'tokens', tenant: 'main', user: '1', target: 'chat', atMs: 1, untilMs: 9e12 }))
  t.throws(() => before.authorizeChannels(['chat:7'], 'main'), { code: 'forbidden' })
  for (const _ of [1, 2]) t.ok((await authenticator.admit(caller)).authorizeChannels(['chat:7'], 'main'))
  t.equal(authenticator.counters().auth_checks, 2)
})
