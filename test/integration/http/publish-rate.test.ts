import { type Test, test } from 'tap'
import { anonymous, type Identity } from '../../../src/http/access/authenticator.js'
import { addressKey, TrustedProxies } from '../../../src/http/access/client-address.js'
import { PublishRate } from '../../../src/http/access/publish-rate.js'
import { httpDefaults } from '../../../src/http/limits.js'
import { isNetwork } from '../../../src/runtime/address.js'
import { bearer, mint, startAuthServer } from '../../support/auth-server.js'
import { compare } from '../../support/compare.js'
import { NodeClient } from '../../support/node-client.js'
import { codeOf, jsonOf, type Reply } from '../../support/raw-connection.js'
import { startNode } from '../../support/test-nodes.js'
import { TestServer } from '../../support/test-server.js'

const from = (address: string, forwarded?: string) => ({
  address,
  headers: forwarded === undefined ? {} : { 'x-forwarded-for': forwarded },
})

/** A clock that the test sets. */
const rateOf = (publishRate: number, publishBurst: number, more = {}) => {
  const clock = { ms: 0 }
  const options = { ...httpDefaults, publishRate, publishBurst, ...more }
  const rate = new PublishRate(options, new TrustedProxies(options), () => clock.ms)
  const charge = (messages: number, address = '10.0.0.1', identity: Identity = anonymous): number | undefined => {
    try {
      rate.charge(messages, { identity, principal: identity.user ?? address })
      return undefined
    } catch (error) {
      return (error as { retryAfterSeconds: number }).retryAfterSeconds
    }
  }
  return { rate, clock, charge }
}

test('as much as the bucket holds, and then as fast as it fills', (t) => {
  const { rate, clock, charge } = rateOf(10, 5)
  for (let n = 0; n < 5; n++) t.equal(charge(1), undefined)
  t.equal(charge(1), 1)
  t.equal(charge(1, '10.0.0.2'), undefined, 'others have buckets of their own')
  clock.ms = 99
  t.equal(charge(1), 1)
  clock.ms = 100
  t.equal(charge(1), undefined)
  t.equal(charge(1), 1, 'no more than that')
  clock.ms = 60_000
  for (let n = 0; n < 5; n++) t.equal(charge(1), undefined)
  t.equal(charge(1), 1, 'however long it was quiet')
  t.equal(
    charge(1, '10.0.0.1', { ...anonymous, isServer: true }),
    undefined,
    'servers with the token of the operator are not limited',
  )
  clock.ms = 120_000
  t.equal(charge(45), undefined, 'a batch that no bucket holds is taken from a full one')
  t.equal(charge(1), 5, 'and paid for afterwards')
  clock.ms += 4099
  t.equal(charge(1), 1)
  clock.ms += 1
  t.equal(charge(1), undefined)
  t.equal(rate.clients, 2)
  clock.ms += 1000
  rate.expire()
  t.equal(rate.clients, 0, 'who is like somebody new is forgotten')
  t.end()
})

test('there are so many accounts', (t) => {
  const { rate, charge } = rateOf(1, 1, { publishClients: 2 })
  for (const address of ['10.0.0.1', '10.0.0.2', '10.0.0.3']) t.equal(charge(1, address), undefined)
  t.equal(rate.clients, 2)
  t.equal(charge(1, '10.0.0.3'), 1)
  t.equal(charge(1, '10.0.0.1'), undefined, 'the one that came first is taken for new')
  t.end()
})

test('identifies clients by user, or by address prefix', (t) => {
  const nameFrom = (trustProxy: readonly string[], address: string, forwarded?: string, identity?: Identity) => {
    const proxies = new TrustedProxies({ trustProxy, proxyHops: 0 })
    return identity?.user ? `user ${identity.user}` : addressKey(proxies.clientOf(from(address, forwarded)))
  }
  const proxies = ['127.0.0.1', '10.0.0.0/8', 'fd00::/8']
  const rows: readonly (readonly [address: string, forwarded: string | undefined, name: string])[] = [
    ['192.0.2.1', undefined, '192.0.2.1'],
    ['::ffff:192.0.2.1', undefined, '192.0.2.1'],
    ['192.0.2.1', '203.0.113.9', '192.0.2.1'],
    ['127.0.0.1', undefined, '127.0.0.1'],
    ['127.0.0.1', '203.0.113.9', '203.0.113.9'],
    ['::ffff:127.0.0.1', '203.0.113.9', '203.0.113.9'],
    ['127.0.0.1', '198.51.100.7, 203.0.113.9', '203.0.113.9'],
    ['127.0.0.1', '198.51.100.7, 203.0.113.9, 10.1.2.3', '203.0.113.9'],
    ['127.0.0.1', '10.9.9.9', '10.9.9.9'],
    ['127.0.0.1', '203.0.113.9,', '127.0.0.1'],
    ['127.0.0.1', 'unknown', 'unknown'],
    ['2001:db8:1:2:3:4:5:6', undefined, '2001:db8:1:2'],
    ['2001:DB8:1:2::9', undefined, '2001:db8:1:2'],
    ['2001:db8::1', undefined, '2001:db8:0:0'],
    ['::1', undefined, '0:0:0:0'],
    ['fd00::1', '2001:db8:1:2::9', '2001:db8:1:2'],
  ]
  for (const [address, forwarded, name] of rows) t.equal(nameFrom(proxies, address, forwarded), name)
  const named = { ...anonymous, user: 'ann' }
  t.equal(nameFrom(proxies, '192.0.2.1', undefined, named), 'user ann')
  t.equal(nameFrom([], '127.0.0.1', '203.0.113.9'), '127.0.0.1', 'nobody is believed unless told so')
  for (const good of ['::1', '10.0.0.0/8', 'fd00::/128']) t.ok(isNetwork(good), good)
  for (const bad of ['', 'localhost', '10.0.0.0/33', '10.0.0/8', '::/129', '::/x', '1.2.3.4/8/8', '1.2.3.4/'])
    t.notOk(isNetwork(bad), bad)
  t.end()
})

const one = '{"channel":"a","message":{}}'
const three = '{"messages":[{"channel":"a","message":{}},{"channel":"a","message":{}},{"channel":"a","message":{}}]}'
/** A rate so low that nothing refills while a test runs. */
const tight = { publishRate: 0.001, publishBurst: 2, publishPauseMs: 0 }

const isTooFast = (t: Test, reply: Reply): void => {
  t.equal(reply.status, 429)
  t.equal(codeOf(reply), 'too_many_requests')
  t.match(reply.headers.get('retry-after'), /^\d+$/)
  t.equal(jsonOf(reply).retry_after, Number(reply.headers.get('retry-after')))
}

test('the limit applies to all routes, and a refused publish changes nothing', async (t) => {
  const routes: readonly (readonly [what: string, path: string, body: string, headers: readonly string[]])[] = [
    ['recognised', 'publish', one, []],
    ['by node:http', 'publish', one, ['X-Odd: 1']],
    ['a batch', 'publish', three, []],
    ['a notification', 'notify', '{"title":"t","user":1}', []],
  ]
  for (const [what, path, body, headers] of routes) {
    const server = await TestServer.set(t, { ...tight, publishBurst: 1 })
    t.equal((await server.post(`/main/bus/${path}`, body, headers)).status, 200, what)
    isTooFast(t, await server.post(`/main/bus/${path}`, body, headers))
    isTooFast(t, await server.post('/other/bus/publish', one))
    t.equal(server.bus.publishes.length, 1)
    t.equal((await server.post('/main/bus/poll', '{"channels":["a"],"timeout":0}')).status, 200, 'reading is free')
    t.equal((await server.post('/main/bus/publish', '{')).status, 400, 'what is wrong is told first')
    t.match(server.server.counters(), { limit_publish_rate: 2, http_refused: 3 })
  }
})

test('without a limit, clients are not tracked', async (t) => {
  const server = await TestServer.set(t, { publishBurst: 1 })
  for (let n = 0; n < 20; n++) t.equal((await server.post('/main/bus/publish', three)).status, 200)
  t.equal(server.server.counters().limit_publish_rate, undefined)
})

test('a user has one bucket, wherever it publishes from; the operator has none', async (t) => {
  const { server } = await startAuthServer(t, { http: tight, tokens: ['the-token-of-a-server'] })
  const publishes = async (headers: readonly string[]): Promise<number> =>
    (await server.post('/main/bus/publish', one, headers)).status
  const of = async (sub: string, more = {}): Promise<readonly string[]> => [
    bearer(await mint({ sub, publish: ['*'], ...more })),
  ]
  const [ann, again, bob] = [await of('ann'), await of('ann', { jti: '2' }), await of('bob')]
  t.equal(await publishes(ann), 200)
  t.equal(await publishes(again), 200)
  t.equal(await publishes(ann), 429)
  t.equal(await publishes(bob), 200)
  t.equal(await publishes(bob), 200)
  t.equal(await publishes(bob), 429)
  for (let n = 0; n < 5; n++) t.equal(await publishes(['Authorization: Bearer the-token-of-a-server']), 200)
})

test('behind a proxy that is trusted everyone has a bucket; a header of one’s own gives none', async (t) => {
  const options = { ...tight, trustProxy: ['127.0.0.0/8'] }
  const server = await TestServer.set(t, options)
  const by = async (forwarded: string): Promise<number> =>
    (await server.post('/main/bus/publish', one, [`X-Forwarded-For: ${forwarded}`])).status
  t.equal(await by('192.0.2.1'), 200)
  t.equal(await by('192.0.2.1'), 200)
  t.equal(await by('192.0.2.1'), 429)
  t.equal(await by('192.0.2.2'), 200)
  t.equal(await by('198.51.100.7, 192.0.2.1'), 429, 'made up by the client')
  const open = await TestServer.set(t, tight)
  for (const [i, status] of [200, 200, 429].entries()) {
    const headers = [`X-Forwarded-For: 192.0.2.${i}`]
    t.equal((await open.post('/main/bus/publish', one, headers)).status, status)
  }
})

test('a refused client that goes on is not read for a while, and others are served', async (t) => {
  const pauseMs = 50
  const server = await TestServer.set(t, { ...tight, publishBurst: 1, publishPauseMs: pauseMs })
  const other = await server.open()
  t.equal((await server.post('/main/bus/publish', one)).status, 200)
  for (const headers of [[], ['X-Odd: 1']]) {
    const connection = await server.open()
    const since = performance.now()
    for (let n = 0; n < 3; n++) connection.send('POST', '/main/bus/publish', one, headers)
    isTooFast(t, await connection.reply())
    t.equal((await other.send('POST', '/main/bus/poll', '{"channels":["a"],"timeout":0}').reply()).status, 200)
    isTooFast(t, await connection.reply())
    compare(t, performance.now() - since, '>', pauseMs - 10, 'not before')
  }
  t.equal(server.bus.publishes.length, 1)
  const proxied = await TestServer.set(t, {
    ...tight,
    publishBurst: 1,
    publishPauseMs: 60_000,
    trustProxy: ['127.0.0.1'],
  })
  const connection = await proxied.open()
  for (let n = 0; n < 3; n++) connection.send('POST', '/main/bus/publish', one)
  t.equal((await connection.reply()).status, 200)
  t.equal((await connection.reply()).status, 429)
  t.equal((await connection.reply()).status, 429)
})

test('a socket is not read for a while after a refusal', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      publishRate: 1,
      publishBurst: 1,
      limits: { http: { publishPauseMs: 60_000 } },
    }),
  )
  const socket = server.socket()
  const messages = new Array(1000).fill({ channel: 'a', message: {} })
  await socket.send({ type: 'publish', id: 0, messages })
  for (let id = 1; id <= 8; id++) await socket.send({ type: 'publish', id, channel: 'a', message: {} })
  await socket.frames.first(2)
  t.equal(await server.count('limit_publish_rate'), 1)
  t.strictSame(
    socket.frames.items.map(({ type, id }) => `${type} ${id}`),
    ['published 0', 'error 1'],
  )
})

test('sockets and requests share one rate, and refusals are counted', async (t) => {
  const burst = { publishRate: 1, publishBurst: 1, limits: { http: { publishPauseMs: 0 } } }
  const server = new NodeClient(t, await startNode(t, burst))
  const socket = server.socket()
  const messages = new Array(1000).fill({ channel: 'a', message: {} })
  socket.send({ type: 'publish', id: 1, messages })
  socket.send({ type: 'publish', id: 2, channel: 'a', message: {} })
  const [first, second] = await socket.frames.first(2)
  t.match(first, { type: 'published', id: 1 })
  t.match(second, { type: 'error', id: 2, error: { code: 'too_many_requests' } })
  compare(t, Number(second?.retry_after), '>', 600, 'it is a thousand messages ahead')
  t.equal((await server.post('publish', one)).status, 429, 'one bucket for all ways')
  t.equal(await server.count('limit_publish_rate'), 2)
  const metrics = await (await fetch(`${server.node.url}/metrics`)).text()
  t.match(metrics, /^carillon_limits_reached_total\{limit="publish_rate"\} 2$/m)
})

test('large and bad requests cost by their size, but bad ones deepen no debt', (t) => {
  const { rate, charge } = rateOf(1, 1, { publishUnitBytes: 100 })
  rate.charge(1, { identity: anonymous, principal: 'large' }, 500)
  rate.chargeRefused({ principal: 'small and bad' }, 0)
  for (const _ of [1, 2]) rate.chargeRefused({ principal: 'large and bad' }, 300)
  rate.expire()
  t.equal(charge(1, 'large'), 5)
  t.equal(charge(1, 'small and bad'), 1)
  t.equal(charge(1, 'large and bad'), 3)
  t.end()
})

test('without a limit, bad requests are not tracked either', (t) => {
  const { rate } = rateOf(0, 1)
  rate.chargeRefused({ principal: 'ann' }, 0)
  t.equal(rate.clients, 0)
  t.end()
})

test('a refused client is asked to wait for at least a second', (t) => {
  const { charge } = rateOf(1e7, 1)
  charge(1)
  t.equal(charge(1), 1)
  t.end()
})

test('a connection is paused only for its rate, and never that of a proxy', (t) => {
  const { rate } = rateOf(1, 1, { trustProxy: ['10.0.0.9'] })
  t.equal(rate.pauseMs({ limit: 'publish_rate' }, '10.0.0.1'), httpDefaults.publishPauseMs)
  t.equal(rate.pauseMs({ limit: 'publish_rate' }, '10.0.0.9'), 0)
  t.equal(rate.pauseMs({ limit: 'pipeline' }, '10.0.0.1'), 0)
  t.end()
})

test('the prefix of an address may reach beyond its gap, and other text is not shortened', (t) => {
  t.equal(addressKey('1::3:4:5:6:7:8'), '1:0:3:4')
  t.equal(addressKey('not:an:address:at:all'), 'not:an:address:at:all')
  t.end()
})
