// Which JSON Web Tokens a client port accepts, and what they permit.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { parseKeyFile, secretKeys } from '../../../../src/server/auth/keys.js'
import { refusedTokens } from '../../../../src/server/auth/token-authenticator.js'
import { NodeError } from '../../../../src/shared/errors.js'
import { bearer, ec, mint, pemOf, rsa, secret, startAuthServer } from '../../../support/auth-server.js'
import { advanceClocks, stopClock } from '../../../support/clock.js'
import { codeOf, jsonOf, type Reply } from '../../../support/raw-connection.js'
import type { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

const pollOf = (...channels: readonly string[]): string => JSON.stringify({ channels, timeout: 0 })
const publishOf = (channel: string): string => JSON.stringify({ channel, message: {} })

const poll = (server: TestServer, token?: string, channel = 'a'): Promise<Reply> =>
  server.post('/main/bus/poll', pollOf(channel), token === undefined ? [] : [bearer(token)])

const challengeOf = (reply: Reply): string | undefined => reply.headers.get('www-authenticate')

test('a token permits exactly what its claims say', async (t) => {
  const { server } = await startAuthServer(t)
  const token = await mint({ subscribe: ['a', 'news.*'], publish: ['orders.*.new'], tenants: ['main'] })
  const rows: readonly (readonly [target: string, body: string, status: number])[] = [
    ['/main/bus/poll', pollOf('a'), 200],
    ['/main/bus/poll', pollOf('a', 'news.uk'), 200],
    ['/main/bus/poll', pollOf('a', 'b'), 403],
    ['/main/bus/poll', pollOf('orders.1.new'), 403],
    ['/other/bus/poll', pollOf('a'), 403],
    ['/main/bus/publish', publishOf('orders.1.new'), 200],
    ['/main/bus/publish', publishOf('orders.1.old'), 403],
    ['/main/bus/publish', publishOf('a'), 403],
    ['/main/bus/publish', `{"messages":[${publishOf('orders.1.new')},${publishOf('a')}]}`, 403],
    ['/main/bus/notify', '{"title":"x","user":1}', 403],
  ]
  for (const [target, body, status] of rows) {
    const reply = await server.post(target, body, [bearer(token)])
    t.equal(reply.status, status, `${target} ${body}: ${reply.body}`)
    if (status !== 403) continue
    t.equal(codeOf(reply), 'forbidden')
    t.match(challengeOf(reply), /^Bearer realm="carillon", error="insufficient_scope", error_description="[ -~]+"$/)
  }
  t.equal(server.node.publishes.length, 1, 'a refused batch changes nothing')
  t.equal(server.node.polls.length, 2)
})

test('a refusal does not reveal whether the channel exists', async (t) => {
  const { server } = await startAuthServer(t)
  const token = await mint({ subscribe: ['a'], publish: ['b'] })
  t.equal((await server.post('/main/bus/publish', publishOf('b'), [bearer(token)])).status, 200)
  const [there, not] = [await poll(server, token, 'b'), await poll(server, token, 'c')]
  t.equal(there.body.replaceAll('"b', '"c').replaceAll('b\\', 'c\\'), not.body)
})

test('a missing or bad token is explained as in RFC 6750', async (t) => {
  const { server, reports } = await startAuthServer(t)
  const bare = await poll(server)
  t.match([bare.status, codeOf(bare), challengeOf(bare)], [401, 'unauthorized', 'Bearer realm="carillon"'])
  t.notMatch(challengeOf(bare), 'error', 'a missing token is not an invalid token')
  const good = { subscribe: ['*'] }
  const { privateKey, publicKey } = rsa()
  const [head = '', claims = ''] = (await mint(good)).split('.')
  const unsigned = `${Buffer.from('{"alg":"none"}').toString('base64url')}.${claims}.`
  const rows: readonly (readonly [name: string, token: string, why: RegExp])[] = [
    ['expired', await mint(good, { expires: -1 }), /has expired/],
    ['without an expiry', await mint(good, { expires: null }), /claim exp/],
    ['not yet', await mint({ ...good, nbf: Math.floor(Date.now() / 1000) + 600 }), /claim nbf/],
    ['another secret', await mint(good, { key: Buffer.from('x'.repeat(32)) }), /signature/],
    [
      'changed',
      `${head}.${Buffer.from('{"subscribe":["*"],"exp":9999999999}').toString('base64url')}.AAAA`,
      /signature/,
    ],
    ['unsigned', unsigned, /algorithm/],
    ['another algorithm', await mint(good, { key: privateKey, alg: 'RS256' }), /algorithm/],
    ['no token', 'nonsense', /malformed/],
    ['claims that make no sense', await mint({ subscribe: [1] }), /claim subscribe/],
  ]
  for (const [name, token, why] of rows) {
    const reply = await poll(server, token)
    t.equal(reply.status, 401, name)
    t.match(jsonOf(reply).error, { code: 'unauthorized', message: why }, name)
    t.match(challengeOf(reply), /^Bearer realm="carillon", error="invalid_token", error_description="[ -~]+"$/, name)
    const words = JSON.stringify([...server.node.reports, ...reports])
    t.notOk(words.includes(token.slice(0, 20)), 'no token is in the log')
  }
  t.equal(server.node.inputs.length, 0)
  const confused = await startAuthServer(t, { keys: parseKeyFile(pemOf(publicKey), 'k') })
  const forged = await mint(good, { key: Buffer.from(pemOf(publicKey)) })
  t.equal((await poll(confused.server, forged)).status, 401, 'a public key is not accepted as an HMAC secret')
})

test('the Authorization header takes precedence over the cookie, whose name is configurable', async (t) => {
  const { server } = await startAuthServer(t, { options: { jwtCookie: 'session' } })
  const token = await mint({ subscribe: ['a'] })
  const bad = await mint({ subscribe: ['a'] }, { expires: -1 })
  const ask = (...headers: readonly string[]): Promise<Reply> => server.post('/main/bus/poll', pollOf('a'), headers)
  t.equal((await ask(`Cookie: x=1; session=${token}; y=2`)).status, 200)
  t.equal((await ask(`Cookie: carillon=${token}`)).status, 401, 'only this cookie')
  t.equal((await ask(`Cookie: session=${token}`, bearer(bad))).status, 401, 'the header counts')
  t.equal((await ask('Authorization: Basic YTpi', `Cookie: session=${token}`)).status, 200)
  const off = await startAuthServer(t, { options: { jwtCookie: '' } })
  t.equal((await off.server.post('/main/bus/poll', pollOf('a'), [`Cookie: =${token}`])).status, 401)
})

test('a token is not accepted as a ticket, even if it is cached', async (t) => {
  const { server } = await startAuthServer(t)
  const token = await mint({ subscribe: ['a'] })
  t.equal((await poll(server, token)).status, 200)
  const connection = await server.open()
  connection.send('GET', `/main/bus/events?channel=a&ticket=${token}`)
  t.equal((await connection.reply()).status, 401)
})

test('a cookie with an expired token does not hide a valid one', async (t) => {
  const { server } = await startAuthServer(t)
  const [token, old] = [await mint({ subscribe: ['a'] }), await mint({ subscribe: ['a'] }, { expires: -1 })]
  const ask = (cookie: string): Promise<Reply> => server.post('/main/bus/poll', pollOf('a'), [`Cookie: ${cookie}`])
  const good = [
    `carillon=${old}; carillon=${token}`,
    `carillon=${token}; carillon=${old}`,
    `carillon=; carillon=${token}`,
    `carillon=signed-out; x=y; carillon=${old}; carillon=${token}`,
    `carillon="${token}"`,
  ]
  for (const cookie of good) t.equal((await ask(cookie)).status, 200, cookie)
  const refused = await ask(`carillon=${old}; carillon=signed-out`)
  t.match([refused.status, jsonOf(refused).error?.message], [401, /has expired/])
})

test('the clock of an issuer may be some seconds off', async (t) => {
  const { server } = await startAuthServer(t, { options: { jwtLeeway: 10 } })
  const now = Math.floor(Date.now() / 1000)
  const rows: readonly (readonly [name: string, token: string, status: number])[] = [
    ['nbf 5 s ahead', await mint({ subscribe: ['a'], nbf: now + 5 }), 200],
    ['iat 5 s ahead', await mint({ subscribe: ['a'], iat: now + 5 }), 200],
    ['nbf 60 s ahead', await mint({ subscribe: ['a'], nbf: now + 60 }), 401],
    ['expired 2 s ago', await mint({ subscribe: ['a'] }, { expires: -2 }), 200],
    ['expired 60 s ago', await mint({ subscribe: ['a'] }, { expires: -60 }), 401],
  ]
  for (const [name, token, status] of rows) t.equal((await poll(server, token)).status, status, name)
})

test('several secrets are valid together, and the issuer and the audience are checked', async (t) => {
  const other = 'o'.repeat(40)
  const two = await startAuthServer(t, { keys: secretKeys([other, secret]) })
  t.equal((await poll(two.server, await mint({ subscribe: '*' }))).status, 200)
  t.equal((await poll(two.server, await mint({ subscribe: '*' }, { key: Buffer.from(other) }))).status, 200)
  const strict = await startAuthServer(t, { options: { jwtIssuer: 'me', jwtAudience: 'bus' } })
  const rows: readonly (readonly [claims: object, status: number])[] = [
    [{ iss: 'me', aud: 'bus' }, 200],
    [{ iss: 'me', aud: ['x', 'bus'] }, 200],
    [{ iss: 'you', aud: 'bus' }, 401],
    [{ iss: 'me', aud: 'x' }, 401],
    [{ iss: 'me' }, 401],
  ]
  for (const [claims, status] of rows) {
    t.equal(
      (await poll(strict.server, await mint({ subscribe: '*', ...claims }))).status,
      status,
      JSON.stringify(claims),
    )
  }
})

test('a checked token is remembered until it expires', async (t) => {
  const { server } = await startAuthServer(t)
  const token = await mint({ subscribe: ['a'] }, { expires: 10 })
  const connection = await server.open()
  const repeat = async (): Promise<number> =>
    (await connection.send('POST', '/main/bus/poll', pollOf('a'), [bearer(token)]).reply()).status
  for (let i = 0; i < 3; i++) {
    t.equal((await poll(server, token)).status, 200)
    t.equal(await repeat(), 200)
  }
  t.match(server.server.counters(), { auth_checks: 1, auth_failures: 0 })
  advanceClocks(10_000)
  t.equal((await poll(server, token)).status, 401)
  t.equal(await repeat(), 401, 'also on a connection that has sent it before')
})

test('a poll ends when its token expires', async (t) => {
  const { server } = await startAuthServer(t)
  const connection = await server.open()
  connection.send('POST', '/main/bus', '{"channels":["a"]}', [
    bearer(await mint({ subscribe: ['a'] }, { expires: 60 })),
  ])
  await until('waiting', () => server.node.polls.length === 1)
  const waitMs = server.node.polls[0]?.waitMs ?? 0
  t.ok(waitMs > 10_000 && waitMs <= 60_000, `${waitMs}`)
})

test('public keys are read from a PEM file or a JWKS file', async (t) => {
  const [rsaPair, ecPair, other] = [rsa(), ec(), ec()]
  const jwk = (key: typeof ecPair, kid: string) => ({ ...key.publicKey.export({ format: 'jwk' }), kid })
  const pem = parseKeyFile(`${pemOf(rsaPair.publicKey)}\n${pemOf(ecPair.publicKey)}`, 'keys.pem')
  const set = parseKeyFile(
    JSON.stringify({ keys: [jwk(rsaPair, '1'), jwk(ecPair, '2'), jwk(other, '3')] }),
    'keys.json',
  )
  const claims = { subscribe: ['*'] }
  for (const keys of [pem, set]) {
    const { server } = await startAuthServer(t, { keys })
    const [byRsa, byEc, withoutKid, byUnknownKey, bySecret] = await Promise.all([
      mint(claims, { key: rsaPair.privateKey, alg: 'RS256', kid: '1' }),
      mint(claims, { key: ecPair.privateKey, alg: 'ES256', kid: '2' }),
      mint(claims, { key: ecPair.privateKey, alg: 'ES256' }),
      mint(claims, { key: ec().privateKey, alg: 'ES256' }),
      mint(claims),
    ])
    t.equal((await poll(server, byRsa)).status, 200)
    t.equal((await poll(server, byEc)).status, 200)
    t.equal((await poll(server, withoutKid)).status, 200, 'all keys are tried for a token that names none')
    t.equal((await poll(server, byUnknownKey)).status, 401)
    t.match(jsonOf(await poll(server, bySecret)).error?.message, /algorithm/)
  }
  t.throws(() => parseKeyFile('nothing', 'f'), /neither PEM nor/)
  t.throws(() => parseKeyFile('{"keys":1}', 'f'), /no JSON Web Key Set/)
  t.throws(() => parseKeyFile(pemOf(ec('P-384').publicKey), 'f'), /neither RSA of 2048 bits at least nor EC P-256/)
  const priv = ecPair.privateKey.export({ type: 'pkcs8', format: 'pem' }).toString()
  t.throws(() => parseKeyFile(priv, 'f'), /nodes need only the public key/)
})

test('a token without the claim tenants is valid for main only, and its refusal names the claim', async (t) => {
  const { server } = await startAuthServer(t)
  const ask = async (claims: object) =>
    server.post('/shop/bus/poll', pollOf('a'), [bearer(await mint({ subscribe: 'a', ...claims }))])
  t.match(await ask({}), { status: 403, body: /add .*shop.* to its claim .*tenants/ })
  t.match([await ask({ tenants: 'shop' }), await ask({ tenants: '*' })], [{ status: 200 }, { status: 200 }])
})

test('a refused token is verified only once, however often it is repeated', async (t) => {
  const { server } = await startAuthServer(t)
  const token = await mint({ subscribe: ['a'] }, { expires: -3600 })
  stopClock(t)
  for (let i = 0; i < 5; i++) t.match(await poll(server, token), { status: 401, body: /has expired/ })
  t.equal(server.server.counters().auth_checks, 1)
  t.notMatch(new NodeError('unauthorized', 'no').stack, '\n', 'and no stack trace is captured')
})

test('a connection that repeats an expired token is refused without a check, until it sends another', async (t) => {
  const { server } = await startAuthServer(t)
  const clock = stopClock(t)
  const connection = await server.open()
  const [expired, valid] = await Promise.all([-3600, 3600].map((expires) => mint({ subscribe: ['a'] }, { expires })))
  const statuses: number[] = []
  for (const token of [expired, expired, valid]) {
    clock.ms += 2 * refusedTokens.ttl
    await sleep(2)
    statuses.push((await connection.send('POST', '/main/bus/poll', pollOf('a'), [bearer(token ?? '')]).reply()).status)
  }
  t.strictSame(statuses, [401, 401, 200])
  t.equal(server.server.counters().auth_checks, 2)
})
