// Other web sites can use a node neither by DNS rebinding nor with the cookies of its users.
import { connect } from 'node:net'
import { join } from 'node:path'
import { test } from 'tap'
import { bearer, mint, secret } from '../../../support/auth-server.js'
import { freePort } from '../../../support/free-port.js'
import { NodeClient } from '../../../support/node-client.js'
import { startNode } from '../../../support/test-nodes.js'
import { overTls } from '../../../support/tls-client.js'

const poll = '{"channels":["a"],"timeout":0}'
const publish = '{"channel":"a","message":{}}'

/** Statuses of all transports for one set of headers. The second poll is read by node:http. */
const statusesFor = async (server: NodeClient, headers: readonly string[]): Promise<readonly number[]> => {
  const post = (path: string, body: string, more: readonly string[] = []): Promise<number> =>
    statusOf(server, `POST /main/bus${path} HTTP/1.1`, [...headers, ...more, 'Content-Type: application/json'], body)
  const upgrade = ['Connection: Upgrade', 'Upgrade: websocket', 'Sec-WebSocket-Version: 13']
  return [
    await post('/poll', poll),
    await post('/poll', poll, ['X-Unusual: 1']),
    await post('/publish', publish),
    // Tryton's poll gets that message immediately.
    await post('', '{"channels":["a"]}'),
    await statusOf(server, 'GET /main/bus/events?channel=a HTTP/1.1', headers),
    await statusOf(server, 'GET /main/bus/socket?channel=a HTTP/1.1', [
      ...headers,
      ...upgrade,
      `Sec-WebSocket-Key: ${Buffer.alloc(16).toString('base64')}`,
    ]),
  ]
}

const statusOf = async (server: NodeClient, line: string, headers: readonly string[], body = ''): Promise<number> => {
  const socket = connect(server.port, '127.0.0.1')
  const length = body === '' ? [] : [`Content-Length: ${body.length}`]
  socket.write([line, ...headers, ...length, '', body].join('\r\n'))
  const [head] = (await new Promise((resolve) => socket.once('data', (data) => resolve([String(data)])))) as string[]
  socket.destroy()
  return Number(/^HTTP\/1.1 (\d+)/.exec(head ?? '')?.[1])
}

const served = [200, 200, 200, 200, 200, 101]
const all = (status: number): readonly number[] => served.map(() => status)

test('without --auth, a request with an unknown Host is refused, which prevents DNS rebinding', async (t) => {
  const port = await freePort()
  const url = `http://public.site.example:${port}`
  const server = new NodeClient(
    t,
    await startNode(t, { listen: `127.0.0.1:${port}`, url, allowHost: ['push.site.example'] }),
  )
  const hosts = ['127.0.0.1', '[::1]:7400', 'localhost', 'a.localhost', 'node-1', 'carillon.default.svc.cluster.local']
  for (const host of [...hosts, 'push.site.example:7400', 'PUSH.site.example', 'public.site.example'])
    t.strictSame(await statusesFor(server, [`Host: ${host}`]), served, host)
  for (const host of ['evil.example', 'site.example', '127.0.0.1.evil.example', 'localhost.evil.example:7400', 'evil.'])
    t.strictSame(await statusesFor(server, [`Host: ${host}`, `Origin: http://${host}`]), all(421), host)
  t.equal(await statusOf(server, 'GET /readyz HTTP/1.1', ['Host: evil.example']), 200, 'health checks may use any name')
})

test('with --auth any Host is accepted, and without it the hosts of --cors-origin are', async (t) => {
  const guarded = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret }))
  const token = bearer(await mint({ publish: ['a'], subscribe: ['a'] }))
  t.strictSame(await statusesFor(guarded, ['Host: any.example', token]), served)
  const open = new NodeClient(t, await startNode(t, { corsOrigin: ['https://app.example'] }))
  t.strictSame(await statusesFor(open, ['Host: app.example']), served)
  t.strictSame(await statusesFor(open, ['Host: other.example']), all(421))
})

test('a cookie counts for pages of the same origin only, scheme included', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      auth: 'jwt',
      jwtSecret: secret,
      corsOrigin: ['*'],
      trustProxy: ['127.0.0.1'],
    }),
  )
  const cookie = `Cookie: carillon=${await mint({ publish: ['a'], subscribe: ['a'] })}`
  const host = 'Host: site.example:7400'
  const own = [
    [],
    ['Origin: http://site.example:7400'],
    ['Origin: https://site.example:7400', 'X-Forwarded-Proto: https'],
    [
      'Origin: https://proxy.example',
      'X-Forwarded-Proto: https',
      'X-Forwarded-Host: proxy.example',
      'X-Forwarded-For: 10.0.0.1',
    ],
    ['Origin: https://proxy.example', 'Sec-Fetch-Site: same-origin'],
  ]
  for (const headers of own) t.strictSame(await statusesFor(server, [host, cookie, ...headers]), served, headers.join())
  const foreign = [
    ['Origin: https://partner.example'],
    ['Origin: http://site.example'],
    ['Origin: https://site.example:7400'],
    ['Origin: http://site.example:7400', 'X-Forwarded-Proto: https'],
    ['Origin: null'],
    ['Sec-Fetch-Site: cross-site'],
    ['Sec-Fetch-Site: same-site'],
  ]
  for (const headers of foreign)
    t.strictSame(await statusesFor(server, [host, cookie, ...headers]), all(401), headers.join())
})

test('the settings of an API key count on all transports', async (t) => {
  const keys = ['publish=a subscribe=a tenants=main', 'publish=a subscribe=a tenants=other', 'publish=b subscribe=b']
  const apiKeyFile = join(t.testdir({ keys: keys.map((rest, i) => `a-key-of-server-${i} ${rest}`).join('\n') }), 'keys')
  const server = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret, apiKeyFile }))
  const statuses = (i: number): Promise<readonly number[]> =>
    statusesFor(server, ['Host: h', bearer(`a-key-of-server-${i}`)])
  t.strictSame(await statuses(0), served)
  t.strictSame(await statuses(1), all(403))
  t.strictSame(await statuses(2), [...all(403).slice(1), 101], 'a WebSocket checks its channels when it is open')
  const socket = server.socket('?channel=a', { headers: { Authorization: 'Bearer a-key-of-server-2' } })
  t.equal((await socket.closed).code, 4403)
})

test('over TLS, a cookie counts for pages of the https:// origin only', async (t) => {
  const server = await overTls(t, { auth: 'jwt', jwtSecret: secret })
  const cookie = `Cookie: carillon=${await mint({ publish: ['a'], subscribe: ['a'] })}`
  const headers = ['Host: site.example:7400', cookie]
  t.strictSame(await statusesFor(server, [...headers, 'Origin: https://site.example:7400']), served)
  t.strictSame(await statusesFor(server, [...headers, 'Origin: http://site.example:7400']), all(401))
})
