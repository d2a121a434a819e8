// Whom the authenticators admit, and for how long, without a server around them.
import { createSecretKey, generateKeyPairSync } from 'node:crypto'
import { decodeProtectedHeader, jwtVerify } from 'jose'
import { test } from 'tap'
import { toMessage } from '../../../../src/core/channels/revocations.js'
import { ApiKey, ApiKeyAuthenticator } from '../../../../src/server/auth/api-keys.js'
import { sign } from '../../../../src/server/auth/jwt.js'
import { KeysUnavailable, secretKeys } from '../../../../src/server/auth/keys.js'
import { readRevokedTokens } from '../../../../src/server/auth/revoked-tokens.js'
import type { KeySource } from '../../../../src/server/auth/secrets.js'
import { type Authenticate, SessionAuthenticator } from '../../../../src/server/auth/sessions.js'
import { signToken } from '../../../../src/server/auth/sign-token.js'
import { TokenAuthenticator } from '../../../../src/server/auth/token-authenticator.js'
import type { AuthRequest } from '../../../../src/server/http/access/authenticator.js'
import { NodeError } from '../../../../src/shared/errors.js'
import type { Report } from '../../../../src/shared/report.js'
import { secret } from '../../../support/auth-server.js'
import { stopClock } from '../../../support/clock.js'
import { SingleNode } from '../../../support/single-node.js'

const apiKey = 'a-key-of-a-server'
const ann = { sub: 'ann', subscribe: '*' }
const caller: AuthRequest = { permission: 'connect', tenant: 'main', headers: {}, address: '', clientAddress: '' }
const bearing = (token: string) => ({ headers: { authorization: `Bearer ${token}` } })
const signed = async (claims: object = {}) => bearing(await signToken({ ...ann, ...claims }, secret))
const foreignPage = { host: 'site', origin: 'http://other' }

const withTokens = (jwt = secretKeys([secret])) => {
  const reports: Report[] = []
  const secrets = { secrets: [Buffer.from('peers')], apiKeys: [`${apiKey} subscribe=*`], jwt }
  const options = {
    jwtCookie: 'jwt',
    jwtIssuer: '',
    jwtAudience: '',
    maxTokenLifetime: 86_400,
    jwtLeeway: 0,
    ticketTimeout: 30,
  }
  const users = new TokenAuthenticator(options, jwt, secrets, (report) => reports.push(report))
  const guard = new ApiKeyAuthenticator(secrets.apiKeys, users)
  const admit = async (request: Partial<AuthRequest>) => guard.admit({ ...caller, ...request })
  return { guard, admit, secrets, reports }
}

const withSessions = (authenticate: Authenticate, authCacheTtl = 30) => {
  const reports: Report[] = []
  const options = { authCacheTtl, authTimeout: 3600, tlsCert: '' }
  const guard = new SessionAuthenticator(authenticate, options, (report) => reports.push(report))
  return { admit: async (request: Partial<AuthRequest> = {}) => guard.admit({ ...caller, ...request }), reports }
}

test('claims of the wrong form are refused, and explained', async (t) => {
  const { admit } = withTokens()
  await t.rejects(admit(await signed({ subscribe: ['a', 1] })), /must be a list of patterns/)
  const iat = Math.floor(Date.now() / 1000)
  const admitUnchecked = (claims: object) =>
    admit(bearing(sign({ subscribe: '*', iat, exp: iat + 60, ...claims }, Buffer.from(secret), {})))
  await t.rejects(admitUnchecked({ sender: true }), /sender needs a claim sub/)
  for (const sub of ['api-key', 'api-key:shop', 'no-sub:1']) await t.rejects(admitUnchecked({ sub }), /reserved/)
})

test('a user may connect without any permission, but a token without a user needs one', async (t) => {
  const { admit } = withTokens()
  await t.resolves(admit(await signed({ subscribe: [] })))
  await t.resolves(admit(await signed({ sub: undefined, subscribe: [], publish: 'a' })))
  await t.rejects(admit(await signed({ sub: undefined, subscribe: [] })), { code: 'forbidden' })
})

test('the refusal of a genuine token names its user', async (t) => {
  const { admit } = withTokens()
  await t.rejects(admit(await signed({ exp: 1 })), { code: 'unauthorized', user: 'ann' })
  await t.rejects(admit(await signed({ sub: 17, nbf: 9e9 })), { code: 'unauthorized', user: '17' })
})

test('a token is verified once, and holds until it expires', async (t) => {
  const clock = stopClock(t)
  const { guard, admit } = withTokens()
  const request = await signed()
  const known = await admit(request)
  t.equal(await admit(request), known)
  t.equal(guard.admit({ ...caller, known }), known, 'a publish on a socket does not wait, and so keeps its order')
  t.equal(guard.isUnchanged(known), true)
  clock.ms += 3_601_000
  t.equal(guard.isUnchanged(known), false)
  await t.rejects(admit({ known }), /expired/)
  t.not(await admit(request), known)
})

test('a reload withdraws revoked tokens, removed API keys, and the tickets of a removed secret', async (t) => {
  const { guard, admit, secrets } = withTokens()
  const [known, backend] = [await admit(await signed()), await admit(bearing(apiKey))]
  const { ticket } = await guard.issueTicket(await admit(await signed({ sub: 'bo' })))
  const byTicket = await admit({ query: `ticket=${ticket}` })
  guard.applyConfig({ ...secrets, revoked: readRevokedTokens('sub ann', 'file') })
  t.equal(guard.isUnchanged(known), false)
  await t.rejects(admit({ known }), /revoked/)
  t.equal(guard.isUnchanged(backend), true)
  await t.resolves(admit({ known: byTicket }))
  guard.applyConfig({ apiKeys: [], secrets: [Buffer.from('other peers')] })
  t.equal(guard.isUnchanged(backend), false)
  await t.rejects(admit({ known: byTicket }), /no longer accepted/)
})

test('only the current source of keys is watched, and its changes and failures are passed on', (t) => {
  const watched = new Map<string, Parameters<Required<KeySource>['watch']>>()
  const createSource = (name: string): KeySource => ({
    ...secretKeys([secret]),
    watch: (...listeners) => watched.set(name, listeners),
    close: () => watched.delete(name),
  })
  const { guard, secrets, reports } = withTokens(createSource('old'))
  let changes = 0
  guard.watch(() => changes++)
  for (const listener of watched.get('old') ?? []) listener('down')
  t.equal(changes, 1)
  t.strictSame(reports, [{ event: 'keys_not_refreshed', detail: { reason: 'down' } }])
  guard.applyConfig({ ...secrets, jwt: createSource('new') })
  t.strictSame([...watched.keys()], ['new'])
  guard.close()
  t.equal(watched.size, 0)
  t.end()
})

for (const outage of [new KeysUnavailable('down'), new NodeError('auth_unavailable', 'down')])
  test(`a key outage defers new clients, and keeps old ones until a reload: ${outage.constructor.name}`, async (t) => {
    const source = secretKeys([secret])
    const { guard, admit, secrets, reports } = withTokens(source)
    const known = await admit(await signed())
    const { ticket } = await guard.issueTicket(known)
    source.keysFor = () => Promise.reject(outage)
    const cookie = `jwt=outdated; jwt=${await signToken({ sub: 'bo' }, secret)}`
    for (const request of [{ query: `ticket=${ticket}` }, { headers: { cookie } }]) {
      await t.rejects(admit(request), { code: 'auth_unavailable' })
      t.equal(reports.length, outage instanceof KeysUnavailable ? 1 : 0)
    }
    await t.rejects(admit(bearing(`${btoa('{"alg":"none"}')}.e30.`)), /algorithm/)
    await t.resolves(async () => guard.confirm(known, 'main'))
    guard.applyConfig(secrets)
    await t.rejects(admit({ known }), { code: 'unauthorized' })
  })

test('a revocation refuses older tokens in its tenant, and the admins of that tenant everywhere', async (t) => {
  const node = new SingleNode()
  const { guard, admit } = withTokens()
  guard.enforce(node.engine.revocations)
  const iat = Math.floor(Date.now() / 1000)
  const old = { iat, tenants: '*', admin: true }
  const known = await admit(await signed(old))
  node.publish(toMessage({ kind: 'tokens', user: 'ann', tenant: 'shop', atMs: 1000 * (iat - 1), untilMs: 9e12 }))
  t.equal(guard.isUnchanged(known), false)
  const ask = async (request: Partial<AuthRequest>, claims = {}) =>
    admit({ ...request, ...(await signed({ ...old, ...claims })) })
  await t.rejects(ask({ tenant: 'shop' }), /revoked/)
  await t.resolves(ask({ tenant: 'shop' }, { iat: iat + 0.001 }))
  await t.resolves(ask({ tenant: 'main' }))
  await t.rejects(ask({ permission: 'admin' }), /revoked/)
  await t.resolves(ask({ permission: 'admin' }, { tenants: 'main' }))
  await t.resolves(ask({ permission: 'admin' }, { admin: false }))
})

test('a cookie is accepted behind a proxy that sends Forwarded, and refused from another origin', async (t) => {
  const cookie = `jwt=${await signToken(ann, secret)}`
  for (const { admit } of [withTokens(), withSessions(({ headers }) => (headers.cookie ? ann : undefined))]) {
    await t.resolves(admit({ headers: { cookie, host: 'site', origin: 'https://site', forwarded: 'proto=https' } }))
    await t.rejects(admit({ headers: { ...foreignPage, cookie } }), /same origin/)
    await t.rejects(admit({ headers: foreignPage }), /token is needed|no valid session/)
  }
})

test('an API key has a name, and a limited one reads patterns only if its line says so', (t) => {
  t.equal(new ApiKey(`${apiKey} admin`).user, 'api-key')
  t.equal(new ApiKey(`${apiKey} name=shop admin`).user, 'api-key:shop')
  t.equal(new ApiKey(`${apiKey} subscribe=*`).readsPatterns, false)
  t.equal(new ApiKey(`${apiKey} subscribe=* patterns`).readsPatterns, true)
  t.end()
})

test('signToken takes a key object and a key id, and explains wrong arguments', async (t) => {
  const token = await signToken(ann, createSecretKey(Buffer.from(secret)), { keyId: '7' })
  t.equal(decodeProtectedHeader(token).kid, '7')
  await t.resolves(withTokens().admit(bearing(token)))
  await t.rejects(signToken(ann, ' \n'), /the secret is empty/)
  await t.rejects(signToken(ann, undefined as never), /the key must be/)
  await t.rejects(signToken(ann, secret, { expiresIn: 0 }), /expiresIn must be/)
  for (const name of ['exp', 'nbf']) await t.rejects(signToken({ [name]: '1h' }, secret), /must be an integer/)
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-384' })
  await t.rejects(signToken(ann, privateKey), /P-256/)
  await t.rejects(signToken(ann, String(privateKey.export({ type: 'pkcs8', format: 'pem' }))), /createPrivateKey/)
})

test('a session has only its own permissions, and is valid only while they stay the same', async (t) => {
  const session = { ...ann }
  const { admit } = withSessions(() => session)
  const known = await admit()
  await t.rejects(admit({ permission: 'purge' }), { code: 'forbidden' })
  const publisher = await admit({ permission: 'publish', known })
  t.throws(() => publisher.checkPublish?.('news', 'main'), { code: 'forbidden' })
  await t.resolves(admit({ known }))
  session.subscribe = 'news'
  await t.rejects(admit({ known }), /permissions of the session have changed/)
})

test('a session outside its time is refused, and one with invalid claims is logged', async (t) => {
  for (const time of [{ exp: 1 }, { nbf: 9e9 }])
    await t.rejects(withSessions(() => ({ ...ann, ...time })).admit(), { code: 'unauthorized' })
  for (const [claims, reason] of [
    [{ sub: 'api-key' }, /reserved/],
    [{ id: 1n }, /the claim id is a BigInt/],
  ] as const) {
    const { admit, reports } = withSessions(() => claims)
    await t.rejects(admit(), { code: 'auth_unavailable' })
    t.match(reports[0], { event: 'authenticate_failed', detail: { reason } })
  }
})

test("authenticate sees a socket's token as a header, unless there is such a header", async (t) => {
  const { admit } = withSessions(({ headers }) => ({ ...ann, info: { seen: headers.authorization ?? null } }))
  const offer = { 'sec-websocket-protocol': `carillon.token.${btoa('abc')}` }
  t.strictSame((await admit()).info, { seen: null })
  t.strictSame((await admit({ headers: offer })).info, { seen: 'Bearer abc' })
  t.strictSame((await admit({ headers: { ...offer, authorization: 'Basic x' } })).info, { seen: 'Basic x' })
})

test('the poll of a session may wait for authCacheTtl, and at least for a second', async (t) => {
  t.equal((await withSessions(() => ann, 30).admit()).maxWaitMs, 30_000)
  t.equal((await withSessions(() => ann, 0).admit()).maxWaitMs, 1000)
})

test('another library verifies what signToken signs with each algorithm', async (t) => {
  const shared = createSecretKey(Buffer.from(secret))
  const pairs = {
    HS256: { privateKey: shared, publicKey: shared },
    RS256: generateKeyPairSync('rsa', { modulusLength: 2048 }),
    ES256: generateKeyPairSync('ec', { namedCurve: 'P-256' }),
  }
  for (const [alg, { privateKey, publicKey }] of Object.entries(pairs)) {
    const verified = await jwtVerify(await signToken({ sub: 'é' }, privateKey, { keyId: 'k' }), publicKey)
    t.has(verified, { payload: { sub: 'é' }, protectedHeader: { alg, typ: 'JWT', kid: 'k' } })
  }
})
