// Health checks, CORS, allowed methods, and the shutdown of a client port.
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { ClientPort } from '../../../../src/server/node/client-port.js'
import { codeOf, jsonOf, RawConnection } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

test('a node serves /livez, /readyz, /cluster and its status page', async (t) => {
  const server = await TestServer.set(t)
  t.equal((await server.ask('GET', '/livez')).body, '{"status":"ok"}')
  t.equal((await server.ask('GET', '/readyz')).body, '{"status":"ready"}')
  t.equal((await server.ask('GET', '/readyz?_=1')).status, 200, 'a query is not part of the path')
  t.equal((await server.ask('GET', 'http://h:1/readyz')).status, 200, 'a target may be absolute')
  const cluster = await server.ask('GET', '/cluster')
  t.match(jsonOf(cluster), {
    name: 'one',
    ready: true,
    view: { members: ['one'] },
    counters: { published: 7, http_requests: 5 },
  })
  const page = await server.ask('GET', '/')
  t.match(page.headers.get('content-type'), /^text\/html/)
  t.match(page.body, /<table /)
})

test('every node serves the client library to pages of all origins', async (t) => {
  for (const options of [{}, { corsOrigins: ['https://a.example'] }, { corsOrigins: ['*'] }]) {
    const server = await TestServer.set(t, options)
    const script = await server.ask('GET', '/carillon.js', undefined, ['Origin: https://b.example'])
    t.equal(script.status, 200)
    t.match(script.headers.get('content-type'), /^text\/javascript/)
    t.equal(script.headers.get('access-control-allow-origin'), '*')
    t.match(script.body, /export\s*\{/)
    const again = await server.ask('GET', '/carillon.js', undefined, [`If-None-Match: ${script.headers.get('etag')}`])
    t.equal(again.status, 304)
  }
})

test('a refused origin is logged once, with the option that allows it', async (t) => {
  const server = await TestServer.set(t, { corsOrigins: ['https://a.example', 'http://localhost:*'] })
  const from = async (origin: string): Promise<string | undefined> => {
    const headers = [`Origin: ${origin}`, 'Access-Control-Request-Method: POST']
    return allowed(await server.ask('OPTIONS', '/main/bus/publish', undefined, headers))
  }
  t.equal(await from('http://localhost:5173'), 'http://localhost:5173')
  t.equal(await from('http://localhost'), 'http://localhost')
  t.equal(await from('https://a.example'), 'https://a.example')
  t.equal(await from('http://test'), undefined, 'the same origin needs no permission')
  for (const origin of [
    'https://b.example',
    'https://b.example',
    'https://localhost:1',
    'http://localhost:1.example',
    'null',
  ])
    t.equal(await from(origin), undefined, origin)
  const reported = server.node.reports.filter(({ event }) => event === 'origin_refused').map(({ detail }) => detail)
  t.match(reported, [
    {
      origin: 'https://b.example',
      advice:
        "allow it with --cors-origin https://b.example; if it is the site's own, have the proxy pass on Host and X-Forwarded-Proto",
    },
    { origin: 'https://localhost:1' },
    { origin: 'http://localhost:1.example' },
    { origin: 'null', advice: 'open the page over HTTP, not as a file' },
  ])
  t.equal(reported.length, 4)
})

test('a node that is joining or draining is live, but not ready', async (t) => {
  const server = await TestServer.set(t)
  server.node.ready = false
  t.equal((await server.ask('GET', '/livez')).status, 200)
  const joining = await server.ask('GET', '/readyz')
  t.equal(joining.status, 503)
  t.equal(codeOf(joining), 'not_ready')
  t.equal(joining.headers.get('retry-after'), '1')
  server.node.draining = true
  t.equal(codeOf(await server.ask('GET', '/readyz')), 'draining')
})

test('a wrong method gets 405 with the allowed ones', async (t) => {
  const testServer = await TestServer.set(t)
  const cases = [
    ['GET', '/main/bus', 'POST, OPTIONS'],
    ['PUT', '/main/bus/publish', 'POST, OPTIONS'],
    ['POST', '/', 'GET, HEAD, OPTIONS'],
    ['DELETE', '/cluster', 'GET, HEAD, OPTIONS'],
  ] as const
  for (const [method, target, allow] of cases) {
    const refusal = await testServer.ask(method, target)
    t.equal(refusal.status, 405)
    t.equal(refusal.headers.get('allow'), allow)
    const options = await testServer.ask('OPTIONS', target)
    t.equal(options.status, 204)
    t.equal(options.headers.get('allow'), allow)
    t.equal(options.headers.get('content-length'), undefined)
  }
  t.equal((await testServer.ask('OPTIONS', '/nowhere')).status, 404)
  const server = await testServer.ask('OPTIONS', '*')
  t.match([server.status, server.headers.get('allow')], [204, 'GET, HEAD, POST, OPTIONS'])
  const connection = await testServer.open()
  connection.write('HEAD /livez HTTP/1.1\r\nHost: h\r\n\r\n')
  await until('headers', () => /content-length: 15\r\n/i.test(connection.rest) && connection.rest.endsWith('\r\n\r\n'))
  t.pass('HEAD is GET without the body')
})

const allowed = (reply: { headers: ReadonlyMap<string, string> }): string | undefined =>
  reply.headers.get('access-control-allow-origin')

test('an allowed origin gets CORS headers on every response', async (t) => {
  const server = await TestServer.set(t, {
    corsOrigins: ['https://a.example', 'https://b.example'],
    maxMessageBytes: 100,
    maxDropBytes: 10,
  })
  const from = ['Origin: https://b.example']
  const preflight = await server.ask('OPTIONS', '/main/bus', undefined, [
    ...from,
    'Access-Control-Request-Method: POST',
  ])
  t.equal(preflight.status, 204)
  t.equal(allowed(preflight), 'https://b.example')
  t.equal(preflight.headers.get('vary'), 'Origin')
  t.equal(preflight.headers.get('access-control-allow-methods'), 'POST, OPTIONS')
  t.match(preflight.headers.get('access-control-allow-headers'), /Authorization, Content-Type, Idempotency-Key/)
  const replies = [
    await server.post('/main/bus/poll', '{"channels":["a"],"timeout":0}', from),
    await server.post('/main/bus/poll', '{', from),
    await server.post('/main/bus/poll', 'x'.repeat(200), from),
    await server.ask('GET', '/nowhere', undefined, from),
    await server.ask('GET', '/main/bus', undefined, from),
    await server.ask('GET', '/x', undefined, [...from, 'Connection: Upgrade', 'Upgrade: websocket']),
  ]
  t.strictSame(
    replies.map(({ status }) => status),
    [200, 400, 413, 404, 405, 404],
  )
  for (const reply of replies) t.equal(allowed(reply), 'https://b.example', `with ${reply.status}`)
  const otherOrigin = await server.ask('GET', '/livez', undefined, ['Origin: https://c.example'])
  t.equal(allowed(otherOrigin), undefined)
  t.equal(otherOrigin.headers.get('vary'), 'Origin')
})

test('a page may send the headers that libraries add', async (t) => {
  const server = await TestServer.set(t, { corsOrigins: ['https://a.example'] })
  const allowedOf = async (...requestHeaders: readonly string[]): Promise<readonly string[]> => {
    const headers = ['Origin: https://a.example', 'Access-Control-Request-Method: POST', ...requestHeaders]
    const reply = await server.ask('OPTIONS', '/main/bus/publish', undefined, headers)
    return (reply.headers.get('access-control-allow-headers') ?? '').toLowerCase().split(', ')
  }
  const tracing = ['traceparent', 'tracestate', 'baggage', 'sentry-trace', 'b3', 'x-b3-traceid', 'x-datadog-trace-id']
  t.match(new Set(await allowedOf()), new Set(tracing))
  const requested = ['content-type', 'x-session-id', 'x-my.own_header', 'traceparent']
  const reported = await allowedOf(`Access-Control-Request-Headers: ${requested.join(',')}, a b, é`)
  for (const name of requested) t.equal(reported.filter((each) => each === name).length, 1, name)
  t.notOk(reported.some((name) => !/^[\w.-]+$/.test(name)))
})

test('the origin * allows all origins, and the default allows none', async (t) => {
  const all = await TestServer.set(t, { corsOrigins: ['*'] })
  t.equal(allowed(await all.ask('GET', '/nowhere', undefined, ['Origin: https://a.example'])), '*')
  const none = await TestServer.set(t)
  t.equal(allowed(await none.ask('OPTIONS', '/main/bus', undefined, ['Origin: https://a.example'])), undefined)
})

test('a closing server answers waiting polls and accepts no more requests', async (t) => {
  const server = await TestServer.set(t)
  const [idle, fresh, waits] = [await server.open(), await server.open(), await server.open()]
  t.equal((await idle.send('GET', '/livez').reply()).status, 200)
  waits.send('POST', '/main/bus', '{"channels":["a"]}')
  await until('waiting', () => server.node.waiting.size === 1)
  const closed = server.server.close(60_000)
  await Promise.all([idle.closed, fresh.closed])
  await t.rejects(RawConnection.open(server.port), { code: 'ECONNREFUSED' })
  server.node.answer({ messages: [], cursor: 'c' })
  const reply = await waits.reply()
  t.equal(reply.body, '{"channel":null,"message":null}')
  t.equal(reply.headers.get('connection'), 'close')
  await waits.closed
  await closed
})

test('after its time limit, a closing server cuts waiting connections', async (t) => {
  const server = await TestServer.set(t)
  const connection = await server.open()
  connection.send('POST', '/main/bus', '{"channels":["a"]}')
  await until('waiting', () => server.node.waiting.size === 1)
  await server.server.close(0)
  await connection.closed
  await until('given up', () => server.node.waiting.size === 0)
})

test('a port in use is an error, after which close() still resolves', async (t) => {
  const server = await TestServer.set(t)
  const other = new ClientPort({ node: server.node, options: httpDefaults })
  await t.rejects(other.listen(['127.0.0.1'], server.port), { code: 'EADDRINUSE' })
  await other.close(60_000)
})
