// The access log records who was allowed or refused to do what.
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { bearer, mint, secret } from '../../../support/auth-server.js'
import { advanceClocks } from '../../../support/clock.js'
import { freePort, host } from '../../../support/free-port.js'
import { NodeClient } from '../../../support/node-client.js'
import { expectStatus } from '../../../support/request.js'
import { reload, startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { talk } from '../node/raw-requests.js'

/** Returns a list that receives the details of each event `access`. */
const watchAccess = (t: Test, node: NodeRuntime): readonly unknown[] => {
  const lines: unknown[] = []
  t.capture(node, 'report', ({ event, detail }) => void (event === 'access' && lines.push(detail)))
  return lines
}

test('the log records who did what on which channel, from which address, on all transports', async (t) => {
  const folder = t.testdir({ revoked: '# none' })
  const revokedTokens = join(folder, 'revoked')
  const options = { auth: 'jwt', jwtSecret: secret, revokedTokens, trustProxy: ['127.0.0.1'] } as const
  const server = new NodeClient(t, await startNode(t, options))
  const lines = watchAccess(t, server.node)
  const token = await mint({ sub: 'ann', publish: ['a', 'c'], subscribe: ['a'] })
  const post = (path: string, body: string, by: string, status = 200): Promise<Response> =>
    expectStatus(
      fetch(`${server.node.url}/main/bus/${path}`, {
        method: 'POST',
        headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${by}`, 'X-Forwarded-For': '10.0.0.7' },
        body,
      }),
      status,
    )
  const logged = (...entries: object[]): Promise<true> =>
    until('the lines are there', () => lines.length >= entries.length).then(() => {
      t.match(lines, entries)
      return true
    })
  await post(
    'publish',
    `{"messages":[${['a', 'c', 'a'].map((channel) => `{"channel":"${channel}","message":{}}`)}]}`,
    token,
  )
  await post('publish', '{"channel":"b","message":{}}', token, 403)
  await post('poll', '{"channels":["a"],"timeout":0}', token)
  await post('poll', '{"channels":["a"],"timeout":0}', 'nonsense', 401)
  await server.events('channel=a', [bearer(token)]).events.first(1)
  const socket = server.socket('?channel=a', { headers: { authorization: `Bearer ${token}` } })
  await socket.send({ type: 'publish', id: 1, channel: 'a', message: {} })
  await socket.frames.first(2)
  const ann = { user: 'ann', tenant: 'main', channels: ['a'], allowed: true }
  const entries = [
    { ...ann, action: 'publish', channels: ['a', 'c'], address: '10.0.0.7' },
    { ...ann, action: 'publish', channels: ['b'], allowed: false, reason: /has no permission to publish to "b"/ },
    { ...ann, action: 'subscribe', address: '10.0.0.7' },
    { action: 'subscribe', address: '10.0.0.7', allowed: false },
    { ...ann, action: 'subscribe', address: '127.0.0.1' },
    { ...ann, action: 'subscribe' },
    { ...ann, action: 'publish' },
  ]
  await logged(...entries)

  writeFileSync(revokedTokens, 'sub ann')
  await reload(server.node, options)
  await socket.closed
  await logged(...entries, { user: 'ann', action: 'connected', allowed: false, reason: 'the token was revoked' })
})

test('a refusal names the client if its token is genuine, and always a reason', async (t) => {
  const folder = t.testdir({ revoked: 'sub eve' })
  const revokedTokens = join(folder, 'revoked')
  const { node } = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret, revokedTokens }))
  const lines = watchAccess(t, node)
  const events = '/main/bus/events?channel=a'
  const cases = [
    [events, { sub: 'ann' }, /has no permission to subscribe/, 403],
    [events, { sub: 'ben', subscribe: '*', tenants: 'shop' }, /its claim "tenants"/, 403],
    [events, { sub: 'eve', subscribe: '*' }, /revoked/, 401],
    ['/metrics', { sub: 'ann' }, /not an admin/, 403],
  ] as const
  for (const [path, claims, , status] of cases)
    await expectStatus(fetch(node.url + path, { headers: { Authorization: `Bearer ${await mint(claims)}` } }), status)
  await until('the lines are there', () => lines.length >= cases.length)
  t.match(
    lines,
    cases.map(([, { sub }, reason]) => ({ user: sub, allowed: false, reason })),
  )
})

test('a new token, its expiry and a refused ticket are recorded', async (t) => {
  const key = 'k'.repeat(32)
  const apiKeyFile = join(t.testdir({ keys: `${key} subscribe=*` }), 'keys')
  const server = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret, jwtLeeway: 0, apiKeyFile }))
  const lines = watchAccess(t, server.node)
  await expectStatus(
    fetch(`${server.node.url}/main/bus/ticket`, { method: 'POST', headers: { Authorization: `Bearer ${key}` } }),
    403,
  )
  const claims = { sub: 'ann', subscribe: ['a'] }
  const socket = server.socket('', { headers: { authorization: `Bearer ${await mint(claims)}` } })
  await socket.send({ type: 'authenticate', id: 1, token: await mint(claims, { expires: 10 }) })
  await socket.frames.find(({ id }) => id === 1)
  advanceClocks(10_000)
  await socket.closed
  await until('the lines are there', () => lines.length >= 3)
  t.match(lines, [
    { action: 'ticket', user: 'api-key', allowed: false },
    { action: 'connect', user: 'ann', allowed: true },
    { action: 'connected', user: 'ann', allowed: false, reason: 'the token has expired' },
  ])
})

test('requests for the state of the node at --admin-listen are recorded, and health checks are not', async (t) => {
  const port = await freePort()
  const { node } = new NodeClient(
    t,
    await startNode(t, { auth: 'jwt', jwtSecret: secret, adminListen: `${host}:${port}` }),
  )
  const lines = watchAccess(t, node)
  const get = (path: string, name: string): Promise<unknown> =>
    talk(port, `GET ${path} HTTP/1.1\r\nHost: ${name}\r\nConnection: close\r\n\r\n`)
  await get('/livez', host)
  await get('/cluster', host)
  await get('/cluster', 'other.example.org')
  await until('the lines are there', () => lines.length >= 2)
  const line = { action: 'admin', address: host }
  t.match(lines, [
    { ...line, allowed: true },
    { ...line, allowed: false, reason: /other\.example\.org/ },
  ])
})
