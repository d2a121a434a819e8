// Keys from `--jwks-url`: when they are fetched, and what happens while their server fails.
import { test } from 'tap'
import { RemoteKeys } from '../../../../src/server/auth/keys.js'
import { bearer, ec, mint, startAuthServer } from '../../../support/auth-server.js'
import { compare } from '../../../support/compare.js'
import { type Answered, FakeServer } from '../../../support/fake-server.js'
import { codeOf } from '../../../support/raw-connection.js'
import { waitLimitMs } from '../../../support/until.js'

const body = '{"channels":["a"],"timeout":0}'
const claims = { subscribe: ['*'] }
const [first, second] = [ec(), ec()]
const tokenBy = (pair: typeof first, kid: string, expires = 3600): Promise<string> =>
  mint(claims, { key: pair.privateKey, alg: 'ES256', kid, expires })

const jwk = ({ publicKey }: typeof first, kid: string): object => ({ ...publicKey.export({ format: 'jwk' }), kid })

test('a JWKS is cached, fetched again for an unknown key, and retained while its server is down', async (t) => {
  let keys = [jwk(first, '1')]
  let isUp = true
  const server = await FakeServer.listen(() => (isUp ? { body: JSON.stringify({ keys }) } : { status: 500 }))
  t.teardown(() => server.close())
  const source = new RemoteKeys({ url: `${server.url}/jwks`, timeoutMs: waitLimitMs, cacheMs: 0, pauseMs: 0 })
  const { server: testServer } = await startAuthServer(t, { keys: source })
  const statusOf = async (token: string): Promise<number> =>
    (await testServer.post('/main/bus/poll', body, [bearer(token)])).status
  t.equal(await statusOf(await tokenBy(first, '1')), 200)
  t.equal(await statusOf(await tokenBy(second, '2')), 401, 'not known yet')
  keys = [jwk(first, '1'), jwk(second, '2')]
  t.equal(await statusOf(await tokenBy(second, '2', 3601)), 200, 'a new key is found')
  isUp = false
  t.equal(await statusOf(await tokenBy(first, '1', 3602)), 200, 'the last known keys still apply')
  isUp = true
  keys = [jwk(second, '2')]
  t.equal(await statusOf(await tokenBy(second, '2', 3603)), 200)
})

test('a JWKS is fetched once for many tokens, and not again immediately for an unknown key', async (t) => {
  const server = await FakeServer.listen(() => ({ body: JSON.stringify({ keys: [jwk(first, '1')] }) }))
  t.teardown(() => server.close())
  const source = new RemoteKeys({ url: server.url, timeoutMs: waitLimitMs, cacheMs: 60_000, pauseMs: 60_000 })
  const { server: testServer } = await startAuthServer(t, { keys: source })
  for (let i = 0; i < 5; i++) {
    const [good, unknown] = [await tokenBy(first, '1', 100 + i), await tokenBy(second, `x${i}`)]
    t.equal((await testServer.post('/main/bus/poll', body, [bearer(good)])).status, 200)
    t.equal(
      (await testServer.post('/main/bus/poll', body, [bearer(unknown)])).status,
      503,
      'the node has not looked for it',
    )
  }
  t.equal(server.asked.length, 1)
})

test('without any keys so far, tokens are neither accepted nor refused', async (t) => {
  let isUp = false
  const server = await FakeServer.listen(() =>
    isUp ? { body: JSON.stringify({ keys: [jwk(first, '1')] }) } : { status: 500 },
  )
  t.teardown(() => server.close())
  const source = new RemoteKeys({ url: server.url, timeoutMs: waitLimitMs, cacheMs: 1000, pauseMs: 0 })
  const { server: testServer, reports } = await startAuthServer(t, { keys: source })
  const reply = await testServer.post('/main/bus/poll', body, [bearer(await tokenBy(first, '1'))])
  t.equal(reply.status, 503)
  t.equal(codeOf(reply), 'auth_unavailable')
  t.equal(reply.headers.get('retry-after'), '1')
  t.equal((await testServer.post('/main/bus/poll', body, [bearer(await tokenBy(first, '1', 3601))])).status, 503)
  t.match(reports, [{ event: 'keys_unavailable' }], 'reported once')
  isUp = true
  t.equal((await testServer.post('/main/bus/poll', body, [bearer(await tokenBy(first, '1'))])).status, 200)
  t.match(reports[1], { event: 'keys_available' })
  t.equal(reports.length, 2)
})

test('tokens cause no requests during the pause after a failure', async (t) => {
  const keys = [{ ...ec().publicKey.export({ format: 'jwk' }), kid: '1' }]
  let requests = 0
  const server = await FakeServer.listen(() => ({ body: requests++ === 0 ? JSON.stringify({ keys }) : 'out of order' }))
  t.teardown(() => server.close())
  const source = new RemoteKeys({ url: server.url, timeoutMs: waitLimitMs, cacheMs: 0, pauseMs: 600_000 })
  await source.fetch()
  await t.rejects(source.fetch(), /not a JSON Web Key Set/)
  for (let i = 0; i < 5; i++) {
    t.equal((await source.keysFor({ alg: 'ES256', kid: '1' })).length, 1)
    await t.rejects(async () => source.keysFor({ alg: 'ES256', kid: '2' }), { code: 'auth_unavailable' })
  }
  t.equal(requests, 2)
})

test('a key that was fetched for a token stops counting, although no periodic refresh has seen it', async (t) => {
  let keys = [jwk(first, '1')]
  const server = await FakeServer.listen(() => ({ body: JSON.stringify({ keys }) }))
  t.teardown(() => server.close())
  const source = new RemoteKeys({ url: server.url, timeoutMs: waitLimitMs, cacheMs: 600_000, pauseMs: 0 })
  const { server: testServer } = await startAuthServer(t, { keys: source })
  const statusOf = async (token: string): Promise<number> =>
    (await testServer.post('/main/bus/poll', body, [bearer(token)])).status
  t.equal(await statusOf(await tokenBy(first, '1')), 200)
  keys = [jwk(first, '1'), jwk(second, '2')]
  const token = await tokenBy(second, '2')
  t.equal(await statusOf(token), 200)
  keys = [jwk(first, '1')]
  t.equal(await statusOf(await tokenBy(second, 'unknown')), 401, 'this token causes the next request for the keys')
  t.equal(await statusOf(token), 401, 'the cached token is refused')
})

test('known keys do not wait for a URL that hangs, and a redirect is named', async (t) => {
  let answer: Answered | 'hang' = { body: JSON.stringify({ keys: [jwk(first, '1')] }) }
  const server = await FakeServer.listen(() => answer)
  t.teardown(() => server.close())
  const source = new RemoteKeys({ url: server.url, timeoutMs: waitLimitMs, cacheMs: 0, pauseMs: 0 })
  await source.fetch()
  answer = { status: 301, headers: { location: '/elsewhere' } }
  await t.rejects(source.fetch(), /status 301/)
  answer = 'hang'
  source.fetch().catch(() => {})
  t.equal((await source.keysFor({ alg: 'ES256', kid: '1' })).length, 1)
})

test('a URL that fails from the start is not requested for each token', async (t) => {
  const server = await FakeServer.listen(() => ({ status: 500 }))
  t.teardown(() => server.close())
  const source = new RemoteKeys({ url: server.url, timeoutMs: waitLimitMs, cacheMs: 0, pauseMs: 60_000 })
  for (let i = 0; i < 200; i++)
    await t.rejects(async () => source.keysFor({ alg: 'ES256', kid: '1' }), /--jwks-url fails/)
  compare(t, server.asked.length, '<', 20)
})
