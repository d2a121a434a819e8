// Which pages may read a node's responses, and what the operator learns about the others.
import { test } from 'tap'
import type { Status } from '../../../../src/core/status.js'
import { AllowedHosts } from '../../../../src/server/http/access/allowed-hosts.js'
import { Cors, isOrigin, isSameOrigin } from '../../../../src/server/http/access/cors.js'
import { NodeError } from '../../../../src/shared/errors.js'
import type { Report } from '../../../../src/shared/report.js'
import { stopClock } from '../../../support/clock.js'

const createCors = (origins: readonly string[], urls: readonly string[] = [], allowsNodes = true) => {
  const reports: Report[] = []
  const node = {
    status: () => ({ members: urls.map((url) => ({ url })) }) as unknown as Status,
    report: (report: Report) => reports.push(report),
  }
  return { cors: new Cors(origins, node, allowsNodes), node, reports }
}

const vary = ['Vary', 'Origin']
const allowing = (origin: string) => [
  'Access-Control-Allow-Origin',
  origin,
  'Access-Control-Expose-Headers',
  'Retry-After',
]

test('a response names an allowed origin, and tells caches if it depends on the origin', (t) => {
  const origin = 'http://app:3000'
  t.strictSame(createCors(['*']).cors.headers({ origin }), allowing('*'))
  t.strictSame(createCors(['http://app:*']).cors.headers({ origin }), [...vary, ...allowing(origin)])
  t.strictSame(createCors(['http://app']).cors.headers({ origin }), vary)
  t.strictSame(createCors([]).cors.headers({ origin }), [])
  t.end()
})

test('a preflight allows each well-formed header once, if the node allows other origins at all', (t) => {
  const asking = { origin: 'http://app', 'access-control-request-headers': 'authorization, x-own, not valid' }
  t.match(createCors(['http://app']).cors.preflight('POST', asking)[5], /^Authorization, .*x-request-id, x-own$/)
  t.strictSame(createCors([]).cors.preflight('POST', asking), ['Allow', 'POST'])
  t.end()
})

test('the pages of nodes are allowed, but not the site of a proxy, and not on the admin port', (t) => {
  const urls = ['http://127.0.0.1:7400', 'https://node:7401', 'https://proxy']
  const origins = [...urls, 'http://localhost:7400', 'https://localhost:7401']
  const { cors } = createCors([], urls)
  t.strictSame(
    origins.filter((origin) => cors.allows(origin)),
    [urls[0], urls[1], 'http://localhost:7400'],
  )
  t.equal(cors.isNodeAt('node:7401'), true)
  t.equal(createCors([], urls, false).cors.allows('https://node:7401'), false)
  t.end()
})

test('a starting node allows no other nodes, and looks again after a second', (t) => {
  const clock = stopClock(t)
  const { cors, node } = createCors([], ['http://node:7400'])
  const { status } = node
  node.status = () => {
    throw new NodeError('not_ready', 'the node is starting')
  }
  t.equal(cors.allows('http://node:7400'), false)
  node.status = status
  t.equal(cors.allows('http://node:7400'), false)
  clock.ms += 1000
  t.equal(cors.allows('http://node:7400'), true)
  t.end()
})

test('a refused origin is logged once with advice, up to a limit, and again after a reload', (t) => {
  const { cors, reports } = createCors([])
  for (const origin of [undefined, 'http://own', 'http://app', 'http://app', 'null'])
    cors.headers({ host: 'own', origin })
  t.equal(reports.length, 2)
  t.match(reports[0], { event: 'origin_refused', detail: { advice: /--cors-origin http:\/\/app;/ } })
  t.match(reports[1], { detail: { advice: /not as a file/ } })
  for (let i = 0; i < 200; i++) cors.headers({ origin: `http://app${i}` })
  t.equal(reports.length, 100)
  cors.applyConfig([])
  cors.headers({ origin: 'http://app' })
  t.equal(reports.length, 101)
  t.end()
})

test('an allowed origin must be written as browsers send it', (t) => {
  const valid = ['*', 'https://app', 'http://localhost:*', 'capacitor://localhost']
  const invalid = ['app', 'https://', 'https://App', 'https://app/', 'https://app:443']
  t.strictSame([...valid, ...invalid].filter(isOrigin), valid)
  t.end()
})

test("a page is the node's own by Host, or by the headers of a trusted proxy", (t) => {
  t.equal(isSameOrigin('https://site', { host: 'SITE.:443' }, false), true)
  for (const [origin, host] of [
    ['site', 'site'],
    ['http://site:1', 'site:2'],
    ['http://[', '['],
  ] as const)
    t.equal(isSameOrigin(origin, { host }, false), false, origin)
  for (const headers of [
    { 'x-forwarded-host': 'site:8443' },
    { forwarded: 'host="site:8443"' },
    { 'x-forwarded-port': '8443' },
  ])
    for (const isTrusted of [true, false])
      t.equal(isSameOrigin('https://site:8443', { host: 'site', ...headers }, isTrusted), isTrusted)
  t.end()
})

test('a node without access control serves only host names that are configured or that no attacker can own', (t) => {
  const own = ['10.0.0.1:7400', '[::ffff:10.0.0.1]', 'push', 'push.internal', 'node.example:7400']
  const all = [...own, 'given.example.', 'app.example', 'evil.example']
  const findAllowed = (allowHost: string[], corsOrigins: string[], hasAccessControl = false): string[] => {
    const hosts = new AllowedHosts({ allowHost, corsOrigins }, (host) => host === 'node.example:7400', hasAccessControl)
    return all.filter((host) => hosts.isAllowed(host))
  }
  t.strictSame(findAllowed([], []), own)
  t.strictSame(findAllowed(['given.example'], ['https://app.example']), all.slice(0, -1))
  t.strictSame(findAllowed(['*'], []), all)
  t.strictSame(findAllowed([], ['*']), all)
  t.strictSame(findAllowed([], [], true), all)
  t.end()
})
