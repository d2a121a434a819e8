// The publish rate limit, at a real client port.
import { type Test, test } from 'tap'
import { bearer, mint, startAuthServer } from '../../../support/auth-server.js'
import { compare } from '../../../support/compare.js'
import { NodeClient } from '../../../support/node-client.js'
import { codeOf, jsonOf, type Reply } from '../../../support/raw-connection.js'
import { startNode } from '../../../support/test-nodes.js'
import { TestServer } from '../../../support/test-server.js'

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
    ['on the fast path', 'publish', one, []],
    ['by node:http', 'publish', one, ['X-Odd: 1']],
    ['a batch', 'publish', three, []],
    ['a notification', 'notify', '{"title":"t","user":1}', []],
  ]
  for (const [what, path, body, headers] of routes) {
    const server = await TestServer.set(t, { ...tight, publishBurst: 1 })
    t.equal((await server.post(`/main/bus/${path}`, body, headers)).status, 200, what)
    isTooFast(t, await server.post(`/main/bus/${path}`, body, headers))
    isTooFast(t, await server.post('/other/bus/publish', one))
    t.equal(server.node.publishes.length, 1)
    t.equal((await server.post('/main/bus/poll', '{"channels":["a"],"timeout":0}')).status, 200, 'reading is free')
    t.equal((await server.post('/main/bus/publish', '{')).status, 400, 'an invalid body is reported first')
    t.match(server.server.counters(), { limit_publish_rate: 2, http_refused: 3 })
  }
})

test('without a limit, clients are not tracked', async (t) => {
  const server = await TestServer.set(t, { publishBurst: 1 })
  for (let n = 0; n < 20; n++) t.equal((await server.post('/main/bus/publish', three)).status, 200)
  t.equal(server.server.counters().limit_publish_rate, undefined)
})

test('a user has one bucket, wherever it publishes from; the operator has none', async (t) => {
  const { server } = await startAuthServer(t, { http: tight, tokens: ['the-token-of-a-server publish=*'] })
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

test('each client behind a trusted proxy has its own bucket, and cannot forge another', async (t) => {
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

test('a refused client that keeps publishing is not read for a while, and others are served', async (t) => {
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
  t.equal(server.node.publishes.length, 1)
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
  t.equal((await server.post('publish', one)).status, 429, 'all transports share one bucket')
  t.equal(await server.count('limit_publish_rate'), 2)
  const metrics = await (await fetch(`${server.node.url}/metrics`)).text()
  t.match(metrics, /^carillon_limits_reached_total\{limit="publish_rate"\} 2$/m)
})
