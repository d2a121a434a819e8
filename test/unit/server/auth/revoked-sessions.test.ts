// Which connections of a login session a revocation ends. Unlike a token, a session has no time of issue.
import { test } from 'tap'
import { toMessage } from '../../../../src/core/channels/revocations.js'
import { ApiKeyAuthenticator } from '../../../../src/server/auth/api-keys.js'
import { SessionAuthenticator } from '../../../../src/server/auth/sessions.js'
import { SingleNode } from '../../../support/single-node.js'

test('a session that connects after a revocation stays until the next one in its tenant', async (t) => {
  const node = new SingleNode()
  const revokeIn = (tenant: string): unknown =>
    node.publish(toMessage({ kind: 'tokens', user: 'ann', tenant, atMs: node.ms++, untilMs: 9e12 }))
  const options = { authCacheTtl: 60, authTimeout: 60, tlsCert: '' }
  const lookUp = () => ({ sub: 'ann', publish: '*' })
  const authenticator = new ApiKeyAuthenticator([], new SessionAuthenticator(lookUp, options, () => {}))
  authenticator.enforce(node.engine.revocations)
  const caller = { permission: 'publish', tenant: 'main', headers: {}, address: '', clientAddress: '' } as const
  const before = await authenticator.admit(caller)
  revokeIn('main')
  t.throws(() => authenticator.admit({ ...caller, known: before }), /revoked/)
  t.throws(() => authenticator.confirm(before, 'main'), /revoked/)
  const after = await authenticator.admit(caller)
  revokeIn('other')
  t.doesNotThrow(() => authenticator.confirm(after, 'main'))
  revokeIn('main')
  t.throws(() => authenticator.confirm(after, 'main'), /revoked/)
})
