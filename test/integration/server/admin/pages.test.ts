// The status page and the example page: their security headers, caching and access.
import { createHash } from 'node:crypto'
import { Script } from 'node:vm'
import { gunzipSync } from 'node:zlib'
import { test } from 'tap'
import { NodeError } from '../../../../src/shared/errors.js'
import { bearer, mint, startAuthServer } from '../../../support/auth-server.js'
import { compare } from '../../../support/compare.js'
import { jsonOf } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

/** The size of the gzipped status page, which includes the whole client library. */
const maxSize = 45_000

const digest = (text: string): string => createHash('sha256').update(text).digest('base64')

const inside = (html: string, tag: string): string => new RegExp(`<${tag}>(.*?)</${tag}>`, 's').exec(html)?.[1] ?? '#'

for (const path of ['/', '/example']) {
  test(`${path} runs its own script and style, and nothing else`, async (t) => {
    const server = await TestServer.set(t)
    const { headers, body } = await server.ask('GET', path)
    const policy = headers.get('content-security-policy') ?? ''
    t.match(policy, /default-src 'none'/)
    t.notMatch(policy, /unsafe/)
    t.ok(policy.includes(`script-src 'sha256-${digest(inside(body, 'script'))}'`))
    t.ok(policy.includes(`style-src 'sha256-${digest(inside(body, 'style'))}'`))
    t.match(policy, /require-trusted-types-for 'script'/)
    t.equal(headers.get('x-content-type-options'), 'nosniff')
    t.doesNotThrow(() => new Script(inside(body, 'script')), 'it is JavaScript')
    t.notMatch(body.replace(/http:\/\/www\.w3\.org\/\S+?'/g, "'"), /(src|href)="(?!#|\.?\/|data:)/, 'all of it is here')
    t.notMatch(body, / (style|on\w+)="/, 'nothing that the policy forbids')
  })
}

test('the status page is small, compressed and cacheable', async (t) => {
  const server = await TestServer.set(t)
  const plain = await server.ask('GET', '/')
  t.equal(plain.headers.get('content-encoding'), undefined)
  const connection = await server.open()
  connection.write('GET / HTTP/1.1\r\nHost: h\r\nAccept-Encoding: br, gzip\r\n\r\n')
  const packed = await until('all of it', () => {
    const [head = '', ...rest] = connection.rest.split('\r\n\r\n')
    const bytes = Buffer.from(rest.join('\r\n\r\n'), 'latin1')
    return bytes.length > 0 && bytes.length === Number(/content-length: (\d+)/i.exec(head)?.[1]) && { head, bytes }
  })
  t.match(packed.head, /content-encoding: gzip/i)
  t.equal(gunzipSync(packed.bytes).toString(), plain.body)
  t.comment(`the page: ${Buffer.byteLength(plain.body)} bytes, ${packed.bytes.length} gzipped`)
  compare(t, packed.bytes.length, '<', maxSize)
  for (const encoding of ['identity', 'gzip;q=0', 'br', 'gzip; q=0.0'])
    t.equal((await server.ask('GET', '/', undefined, [`Accept-Encoding: ${encoding}`])).body, plain.body, encoding)
  const etag = plain.headers.get('etag') ?? ''
  t.match(etag, /^W\/"[\w+/]{22}"$/)
  t.equal(plain.headers.get('cache-control'), 'no-cache')
  for (const tag of [etag, `"x", ${etag}`, etag.slice(2)]) {
    const same = await server.open()
    same.write(`GET / HTTP/1.1\r\nHost: h\r\nIf-None-Match: ${tag}\r\n\r\nGET /livez HTTP/1.1\r\nHost: h\r\n\r\n`)
    await until('both responses', () => same.rest.includes('"status":"ok"'))
    t.match(same.rest, /^HTTP\/1\.1 304 /)
    t.match(same.rest, /\r\n\r\nHTTP\/1\.1 200 /, 'no body, and the connection stays open')
    t.match(same.rest, /etag: /i)
  }
  t.equal((await server.ask('GET', '/', undefined, ['If-None-Match: "x"'])).status, 200)
  const head = await server.open()
  head.write('HEAD / HTTP/1.1\r\nHost: h\r\n\r\n')
  await until('headers', () => head.rest.includes('\r\n\r\n'))
  t.match(head.rest, new RegExp(`content-length: ${Buffer.byteLength(plain.body)}\r\n`, 'i'))
  t.ok(head.rest.endsWith('\r\n\r\n'))
})

const proxied = 'X-Forwarded-For: 10.0.0.1'
const browser = 'Accept: text/html,application/xhtml+xml,*/*;q=0.8'

test('a browser that is refused is shown where to put a token', async (t) => {
  const { server } = await startAuthServer(t)
  const user = bearer(await mint({ subscribe: ['a'] }))
  const none = await server.ask('GET', '/', undefined, [proxied, browser])
  t.equal(none.status, 401)
  t.match(none.headers.get('content-type'), /^text\/html/)
  t.match(none.headers.get('www-authenticate'), /^Bearer/)
  t.equal(none.headers.get('etag'), undefined)
  t.match(none.body, /id="token-form"/)
  const wrong = await server.ask('GET', '/', undefined, [proxied, browser, user])
  t.equal(wrong.status, 403)
  t.match(wrong.body, /id="token-form"/)
  t.equal(server.server.counters()['http_refused'], 2)
  t.equal(
    jsonOf(await server.ask('GET', '/', undefined, [proxied])).error?.code,
    'unauthorized',
    'other clients get JSON',
  )
  const admin = bearer(await mint({ admin: true }))
  t.equal((await server.ask('GET', '/', undefined, [proxied, browser, admin])).status, 200)
})

const member = (url: string, state: 'alive' | 'down' = 'alive'): TestServer['node']['members'][number] => ({
  ...{ id: url as never, name: url, address: '', url, self: false, state, ready: true, in_view: true },
  ...{ lag: 0, subscribers: 0, heard_ms: 0, unheard: [] },
})

test('the status page of one node may send requests to the other nodes', async (t) => {
  const server = await TestServer.set(t)
  server.node.members = [
    member('http://127.0.0.1:7401', 'down'),
    member('http://10.0.0.2:7400/'),
    member('https://example.org'),
    member('nonsense'),
  ]
  const may = async (origin: string, method = 'GET', target = '/cluster'): Promise<string | undefined> => {
    const { headers } = await server.ask(method, target, undefined, [`Origin: ${origin}`])
    t.equal(headers.get('access-control-allow-credentials'), undefined)
    return headers.get('access-control-allow-origin')
  }
  for (const origin of ['http://127.0.0.1:7401', 'http://localhost:7401', 'http://10.0.0.2:7400']) {
    t.equal(await may(origin), origin)
    t.equal(await may(origin, 'GET', '/nowhere'), origin, 'refusals, too')
    t.equal(await may(origin, 'OPTIONS', '/main/bus/publish'), origin)
  }
  const others = [
    'http://127.0.0.1:7402',
    'https://127.0.0.1:7401',
    'http://localhost:7400',
    'https://evil.example',
    'null',
  ]
  for (const origin of [...others, 'https://example.org']) t.equal(await may(origin), undefined, origin)
  const preflight = await server.ask('OPTIONS', '/main/bus/publish', undefined, ['Origin: http://127.0.0.1:7401'])
  t.match(preflight.headers.get('access-control-allow-headers'), /Authorization, Content-Type/)
  const fastPath = await server.post('/main/bus/publish', '{"channel":"a","message":{}}', [
    'Origin: http://127.0.0.1:7401',
  ])
  t.equal(fastPath.headers.get('access-control-allow-origin'), 'http://127.0.0.1:7401')
  t.equal(server.server.counters()['http_fast_path'], 1)
})

test('a starting node allows no origin of another node', async (t) => {
  const server = await TestServer.set(t)
  server.node.status = () => {
    throw new NodeError('not_ready', 'the node is starting')
  }
  const reply = await server.ask('GET', '/livez', undefined, ['Origin: http://127.0.0.1:7401'])
  t.equal(reply.status, 200)
  t.equal(reply.headers.get('access-control-allow-origin'), undefined)
})
