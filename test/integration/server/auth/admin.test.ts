// Who may see the state of a node, at its client port and at `--admin-listen`.
import { readFileSync } from 'node:fs'
import { get } from 'node:http'
import { get as getSecurely } from 'node:https'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { ClientPort } from '../../../../src/server/node/client-port.js'
import { bearer, mint, startAuthServer } from '../../../support/auth-server.js'
import { Authority } from '../../../support/certificates.js'
import { FakeNode } from '../../../support/fake-node.js'
import { freePort } from '../../../support/free-port.js'
import { codeOf, jsonOf } from '../../../support/raw-connection.js'
import { startNode } from '../../../support/test-nodes.js'
import { TestServer } from '../../../support/test-server.js'

const proxied = 'X-Forwarded-For: 10.0.0.1'
const views = ['/', '/metrics', '/cluster'] as const

test('with access control, the state of the node is for admins only, also on its own machine', async (t) => {
  const { server } = await startAuthServer(t, { tokens: ['an-operators-token admin'] })
  const [user, admin] = [await mint({ subscribe: ['a'] }), await mint({ admin: true })]
  for (const view of views) {
    t.equal((await server.ask('GET', view)).status, 401, `${view} from here`)
    t.equal((await server.ask('GET', view, undefined, [proxied])).status, 401, `${view} through a proxy`)
    t.equal((await server.ask('GET', view, undefined, [proxied, bearer(admin)])).status, 200, view)
    t.equal((await server.ask('GET', view, undefined, [proxied, bearer('an-operators-token')])).status, 200, view)
  }
  for (const view of ['/', '/metrics']) {
    const refused = await server.ask('GET', view, undefined, [proxied, bearer(user)])
    t.match([refused.status, codeOf(refused)], [403, 'forbidden'], view)
  }
  const some = jsonOf(await server.ask('GET', '/cluster', undefined, [proxied, bearer(user)]))
  t.strictSame(
    Object.keys(some),
    ['ready', 'observers', 'members', 'view_ids', 'alone'],
    'where the nodes are, and no more',
  )
  for (const view of ['/livez', '/readyz']) {
    t.equal((await server.ask('GET', view, undefined, [proxied])).status, 200, `${view} is for everyone`)
  }
  const forged = await server.post('/main/bus/poll', '{"channels":["a"],"timeout":0}', [bearer(admin)])
  t.equal(forged.status, 403, 'an admin may not read messages')
})

test('without access control, a client behind a proxy sees only where the nodes are', async (t) => {
  const server = await TestServer.set(t)
  t.equal((await server.ask('GET', '/', undefined, [proxied])).status, 403)
  t.strictSame(Object.keys(jsonOf(await server.ask('GET', '/cluster', undefined, [proxied]))), [
    'ready',
    'observers',
    'members',
    'view_ids',
    'alone',
  ])
  t.equal(codeOf(await server.post('/main/bus/ticket', '')), 'not_found')
})

test('a request with an unknown Host is refused, which prevents DNS rebinding', async (t) => {
  const server = await TestServer.set(t)
  const url = 'http://node.example:7400'
  const node = { id: 'n' as never, name: 'n', address: '', url, self: true, state: 'alive', ready: true } as const
  server.node.members = [{ ...node, in_view: true, lag: 0, subscribers: 0, heard_ms: 0, unheard: [] }]
  const sees = async (host: string): Promise<number> => {
    const connection = await server.open()
    const { status } = await connection.write(`GET /metrics HTTP/1.1\r\nHost: ${host}\r\n\r\n`).reply()
    connection.close()
    return status
  }
  const local = ['127.0.0.1:7400', '127.0.0.1', '[::1]:7400', 'localhost:7400', 'node', 'a.localhost:1']
  for (const host of [...local, 'node.example:7400']) t.equal(await sees(host), 200, host)
  const others = [
    'evil.example:7400',
    'evil.example',
    'evil.:7400',
    'localhost.evil.example',
    '127.0.0.1.evil.example:7400',
  ]
  for (const host of [...others, 'node.example', '[::1].evil.example']) t.equal(await sees(host), 421, host)
})

test('--admin-listen serves the state of the node without a token, and nothing else', async (t) => {
  const port = await freePort()
  const node = await startNode(t, { adminListen: `127.0.0.1:${port}`, allowHost: ['node.site.example'] })
  const ask = (path: string, method = 'GET'): Promise<Response> =>
    fetch(`http://127.0.0.1:${port}${path}`, { method, headers: { 'X-Forwarded-For': '10.0.0.1' } })
  for (const view of [...views, '/livez', '/readyz']) t.equal((await ask(view)).status, 200, view)
  t.equal((await ask('/main/bus/poll', 'POST')).status, 404)
  t.equal((await ask('/cluster', 'POST')).status, 405)
  t.equal((await ask('/', 'OPTIONS')).status, 204, 'HAProxy checks so by default')
  const statusFor = (path: string, host: string): Promise<number | undefined> =>
    new Promise((resolve) => get({ port, path, headers: { host } }, ({ statusCode }) => resolve(statusCode)))
  for (const view of views) t.equal(await statusFor(view, 'evil.example'), 421, 'a site with this address')
  t.equal(await statusFor('/metrics', 'node.site.example'), 200, 'of --allow-host')
  t.equal(await statusFor('/livez', 'evil.example'), 200)
  await node.close()
  await t.rejects(ask('/livez'))
})

test('a second port for other machines uses the certificate of the node, also after a reload', async (t) => {
  const authority = new Authority(t.testdir({}), 'ca')
  const { cert, key } = authority.issue('node')
  const port = await freePort()
  const server = new ClientPort({
    node: new FakeNode(),
    options: httpDefaults,
    // Only a loopback address has no TLS. This name of 127.0.0.1 is not recognised as one.
    adminListen: { host: '127.1', port },
    tls: { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') },
  })
  await server.listen(['127.0.0.1'], 0)
  t.teardown(() => server.close(0))
  const statusWith = (ca: string) =>
    new Promise((resolve, reject) => {
      const options = { host: '127.0.0.1', port, path: '/metrics', ca, agent: false } as const
      getSecurely(options, ({ statusCode }) => resolve(statusCode)).on('error', reject)
    })
  t.equal(await statusWith(authority.pem), 200)
  const other = new Authority(t.testdirName, 'other')
  const next = other.issue('next')
  server.applyConfig(httpDefaults, { cert: readFileSync(next.cert, 'utf8'), key: readFileSync(next.key, 'utf8') })
  t.equal(await statusWith(other.pem), 200)
})
