// The claims without which, or with which, a correctly signed token is refused.
import { test } from 'tap'
import { createTokenRoute, signToken } from '../../../../src/sdk/token/index.js'
import { parseKeyFile, secretKeys } from '../../../../src/server/auth/keys.js'
import type { Permissions } from '../../../../src/server/auth/permissions.js'
import { SessionAuthenticator } from '../../../../src/server/auth/sessions.js'
import { SignerClock, signerClockLimits } from '../../../../src/server/auth/signer-clock.js'
import { authDefaults } from '../../../../src/server/config/limits.js'
import { defaults } from '../../../../src/server/config/options.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import type { AuthRequest } from '../../../../src/server/http/access/authenticator.js'
import { createAuthenticator } from '../../../../src/server/node/node.js'
import { missing } from '../../../../src/shared/missing.js'
import type { Report } from '../../../../src/shared/report.js'
import { type Claims, ec, mint, pemOf, secret } from '../../../support/auth-server.js'

const caller: AuthRequest = { permission: 'connect', tenant: 'main', headers: {}, address: '', clientAddress: '' }

const createGuard = (options = {}, jwt = secretKeys([secret])) => {
  const reports: Report[] = []
  const all = { ...defaults, ...authDefaults, auth: 'jwt', ...options }
  const guard =
    createAuthenticator(all, { secrets: [], apiKeys: [], jwt }, (report) => reports.push(report)) ?? missing()
  const admit = async (claims: Claims, signing = {}) => {
    const authorization = `Bearer ${await mint({ sub: 'ann', ...claims }, signing)}`
    return (await guard.admit({ ...caller, headers: { authorization } })) as Permissions
  }
  return { guard, admit, reports }
}

test('a public key verifies only tokens of the expected audience', async (t) => {
  const { publicKey, privateKey } = ec()
  const keys = parseKeyFile(pemOf(publicKey), 'keys')
  const signing = { key: privateKey, alg: 'ES256' }
  for (const aud of ['the-wiki', ['the-wiki'], ''])
    await t.rejects(createGuard({}, keys).admit({ aud, admin: true }, signing), /claim aud.* --jwt-audience/)
  await t.resolves(createGuard({}, keys).admit({}, signing))
  await t.resolves(createGuard({}, keys).admit({ aud: null }, signing))
  await t.resolves(createGuard({ jwtAudience: 'push' }, keys).admit({ aud: 'push' }, signing))
  await t.rejects(createGuard({ jwtAudience: 'push' }, keys).admit({ aud: 'the-wiki' }, signing), /claim aud/)
  await t.resolves(createGuard().admit({ aud: 'authenticated' }), 'a shared secret belongs to one application')

  const provider = { auth: 'jwt', jwksUrl: 'https://example.org/keys' }
  t.throws(() => resolveOptions(provider), /jwksUrl needs --jwt-audience/)
  t.ok(resolveOptions({ ...provider, jwtAudience: 'push' }))
})

test("an identity provider's claim admin makes no admin of the cluster", async (t) => {
  const { publicKey, privateKey } = ec()
  const { admit } = createGuard({}, parseKeyFile(pemOf(publicKey), 'keys'))
  const permissions = await admit({ admin: true, subscribe: 'news' }, { key: privateKey, alg: 'ES256' })
  t.match(permissions, { isAdmin: false, mayRevoke: false, subscribe: { all: ['news'] } })
  t.match(await createGuard().admit({ admin: true }), { isAdmin: true, mayRevoke: true }, 'with the shared secret')
})

test('a user ID with a wildcard gets no token and no access', async (t) => {
  const sub = '*@example.org'
  await t.rejects(createGuard().admit({ sub, subscribe: [`user:${sub}`] }), /sub must not contain \*/)
  await t.rejects(signToken({ sub }, secret), { name: 'TypeError', message: /sub must not contain \*/ })

  const route = createTokenRoute({ secret, user: () => ({ sub, subscribe: [`user:${sub}`] }) })
  t.equal((await route(new Request('http://localhost', { method: 'POST' }))).status, 403)

  const reports: Report[] = []
  const options = { authCacheTtl: 30, authTimeout: 3600, tlsCert: '' }
  const sessions = new SessionAuthenticator(
    () => ({ sub }),
    options,
    (report) => reports.push(report),
  )
  await t.rejects(async () => sessions.admit(caller), { code: 'auth_unavailable' })
  t.match(reports, [{ detail: { reason: /sub must not contain \*/ } }])
})

test("a user ID with a colon is refused only if another user's permission would cover its channels", async (t) => {
  const { admit } = createGuard()
  for (const claim of ['subscribe', 'publish'])
    await t.rejects(admit({ sub: 'ann:b', [claim]: 'response:ann:b:*' }), /sub must not contain :/)
  await t.resolves(admit({ sub: 'ann', subscribe: ['response:ann:*'] }))
  await t.resolves(admit({ sub: 'urn:user:7', subscribe: ['user:urn:user:7', 'news:*'] }))
})

test('a token needs iat, and our signers always set it', async (t) => {
  for (const iat of [undefined, null]) {
    await t.rejects(createGuard().admit({ iat }), { user: 'ann', message: /no claim iat: add the time of issue/ })
    const [, payload = ''] = (await signToken({ iat }, secret)).split('.')
    t.type(JSON.parse(Buffer.from(payload, 'base64url').toString()).iat, 'number')
  }
  await t.rejects(signToken({ iat: 'now' }, secret), /iat claim must be a number/)
})

test('a misspelt lifetime is refused', async (t) => {
  const misspelt = { expires: 60, keyId: undefined }
  await t.rejects(signToken({}, secret, misspelt), /signToken has no option expires: it has expiresIn/)
  t.throws(() => createTokenRoute({ secret, user: () => 'ann', ...misspelt }), /createTokenRoute has no option expires/)
})

test('a claim that is null counts as absent', async (t) => {
  const nulls = { publish: null, tenants: null, jti: null, info: null, admin: null }
  const identity = await createGuard().admit({ ...nulls, subscribe: ['news'] })
  t.strictSame([identity.publish.all, identity.subscribe.all, identity.tenants.all], [[], ['news'], ['main']])
})

test('tokens from the future are logged once, and count even while they are refused', async (t) => {
  const { guard, admit, reports } = createGuard()
  const dated = (seconds: number) => admit({ iat: Date.now() / 1000 + seconds })
  await dated(0.5)
  t.strictSame([guard.signerAheadMs, reports], [0, []])
  await dated(9)
  await t.rejects(dated(100), /iat is in the future/)
  t.ok(guard.signerAheadMs > 10_000)
  t.match(reports, { length: 1, 0: { event: 'signer_clock_ahead', detail: { reason: /up to \d s ahead/ } } })
})

test('a skew counts for a while after each token, and only within its limit', (t) => {
  const { memoryMs, maxAheadMs } = signerClockLimits
  const clock = new SignerClock()
  clock.observe(8000, memoryMs - 1)
  clock.observe(5000, memoryMs - 1)
  clock.observe(3000, memoryMs)
  clock.observe(maxAheadMs + 1, memoryMs)
  const aheadAt = (ms: number) => clock.getAheadMs(ms)
  t.strictSame([2 * memoryMs - 1, 2 * memoryMs, 3 * memoryMs].map(aheadAt), [8000, 3000, 0])
  t.end()
})
