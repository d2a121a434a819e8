// Which keys verify tokens, and how many verified tokens are cached.
import { test } from 'tap'
import { parseKeyFile, secretKeys } from '../../../../src/server/auth/keys.js'
import { maxCachedTokenBytes, TokenAuthenticator } from '../../../../src/server/auth/token-authenticator.js'
import { authDefaults } from '../../../../src/server/config/limits.js'
import { defaults } from '../../../../src/server/config/options.js'
import { ec, mint, secret } from '../../../support/auth-server.js'

test('a key of a set counts only if it is public, strong, and meant for such signatures', async (t) => {
  const { publicKey, privateKey } = ec()
  const jwk = publicKey.export({ format: 'jwk' })
  const rows: readonly (readonly [key: object, count: number])[] = [
    [{ ...jwk, use: 'sig', key_ops: ['verify'], alg: 'ES256' }, 1],
    [{ ...jwk, use: 'enc' }, 0],
    [{ ...jwk, key_ops: ['encrypt'] }, 0],
    [{ ...jwk, alg: 'ECDH-ES' }, 0],
    [{ ...jwk, x: 'broken' }, 0],
    [privateKey.export({ format: 'jwk' }), 0],
    [ec('P-384').publicKey.export({ format: 'jwk' }), 0],
    [{ kty: 'oct', k: 'c2VjcmV0' }, 0],
  ]
  for (const [key, count] of rows) {
    const source = parseKeyFile(JSON.stringify({ keys: [key, { ...jwk, kid: 'other' }] }), 'keys.json')
    t.equal((await source.keysFor({ alg: 'ES256' })).length, count + 1, JSON.stringify(key))
  }
})

test('the cache of tokens drops the oldest when it is full', async (t) => {
  const secrets = { secrets: [], apiKeys: [] }
  const authenticator = new TokenAuthenticator(
    { ...defaults, ...authDefaults },
    secretKeys([secret]),
    secrets,
    () => {},
  )
  const padding = 'x'.repeat(maxCachedTokenBytes / 4)
  const tokens = await Promise.all(['1', '2', '3'].map((sub) => mint({ sub, subscribe: '*', padding })))
  const caller = { permission: 'subscribe', tenant: 'main', address: '', clientAddress: '' } as const
  for (const i of [0, 1, 0, 1, 2, 0])
    await authenticator.admit({ ...caller, headers: { authorization: `Bearer ${tokens[i]}` } })
  t.equal(authenticator.counters().auth_checks, 4)
})
