// What a node concludes from each response of trytond, or of a proxy before it, when it checks a session.
import { type Test, test } from 'tap'
import { authDefaults, limitsFor } from '../../../../../src/server/config/limits.js'
import { defaults } from '../../../../../src/server/config/options.js'
import { createAuthenticator } from '../../../../../src/server/node/node.js'
import { SessionCheck } from '../../../../../src/server/protocols/tryton/session-check.js'
import { Trytond } from '../../../../../src/server/protocols/tryton/trytond-client.js'
import type { Answered } from '../../../../support/fake-server.js'
import { withDefaults } from '../../../../support/limits.js'
import { TestServer } from '../../../../support/test-server.js'
import { until } from '../../../../support/until.js'
import { allVersions, FakeTrytond, tokenIn, type Version } from './fake-trytond.js'

const key = 'k'.repeat(64)
const session = (text = `admin:5:${key}`): string => `Authorization: Session ${Buffer.from(text).toString('base64')}`
const madeUp = session(`admin:5:${'x'.repeat(64)}`)
const credentials = { login: 'admin', user: 5, key, carrier: 'header' } as const
const body = '{"channels":[],"last_message":null}'

interface Fixture {
  readonly trytond: FakeTrytond
  readonly server: TestServer
}

/** Each request checks its session, unless `authCacheTtl` says otherwise. */
const start = async (t: Test, version: Version = 6, authCacheTtl = 0): Promise<Fixture> => {
  const trytond = await FakeTrytond.start(t, version)
  trytond.sessions.add(`5:${key}`)
  const options = { ...defaults, ...authDefaults, auth: `trytond=${trytond.url}`, authCacheTtl }
  const guard = createAuthenticator(options, { secrets: [], apiKeys: [] }, () => {})
  return { trytond, server: await TestServer.set(t, limitsFor(options, withDefaults()).http, guard) }
}

const statusOf = async ({ server }: Fixture, header: string, database = 'tryton'): Promise<number> => {
  const connection = await server.open()
  const before = server.node.waiting.size
  const reply = connection.send('POST', `/${database}/bus`, body, [header]).reply()
  let isAnswered = false
  void reply.finally(() => {
    isAnswered = true
  })
  await until('it waits or is refused', () => isAnswered || server.node.waiting.size > before)
  if (server.node.waiting.size > before) server.node.answer({ messages: [], cursor: 'c' })
  return (await reply).status
}

const html = (status: number, text: string): Answered => ({
  status,
  headers: { 'Content-Type': 'text/html' },
  body: text,
})

const nginx = (title: string): string =>
  `<html>\r\n<head><title>${title}</title></head>\r\n<body>\r\n<center><h1>${title}</h1></center>\r\n<hr><center>nginx</center>\r\n</body>\r\n</html>\r\n`

/** Responses of proxies, or of a failing trytond. */
const others: { readonly [name: string]: Answered } = {
  'an error as JSON': { body: '{"id":1,"error":["connection to server failed: Connection refused",""]}' },
  'a result': { body: '{"id":1,"result":[]}' },
  'an empty 200': { body: '' },
  'a page to log in': html(200, '<!doctype html><html><body><form action="/login"></form></body></html>'),
  'no content': { status: 204, body: '' },
  'a redirect': { status: 302, headers: { Location: 'https://login.example.org/' }, body: '' },
  'a permanent redirect': { status: 308, headers: { Location: 'https://example.org/tryton/' }, body: '' },
  'a bad request by nginx': html(400, nginx('400 Bad Request')),
  'a bad request by trytond': html(400, '<title>400 Bad Request</title>\n<h1>Bad Request</h1>\n<p>Bad host</p>'),
  'a bad request': { status: 400, body: '' },
  'forbidden by nginx': html(403, nginx('403 Forbidden')),
  'forbidden by Apache': html(
    403,
    '<!DOCTYPE HTML PUBLIC "-//IETF//DTD HTML 2.0//EN">\n<html><head>\n<title>403 Forbidden</title>\n</head><body>\n<h1>Forbidden</h1>\n<p>You</p>\n</body></html>',
  ),
  'forbidden by HAProxy': html(403, '<html><body><h1>403 Forbidden</h1>\nRequest forbidden.\n</body></html>\n'),
  'forbidden by a gateway': { status: 403, body: '{"message":"Forbidden"}' },
  'forbidden without words': { status: 403, body: '' },
  'not found': { status: 404, body: '' },
  'not allowed': { status: 405, body: '' },
  'too many requests': { status: 429, body: '' },
  'an error': { status: 500, body: '' },
  'a bad gateway': html(502, nginx('502 Bad Gateway')),
  unavailable: { status: 503, body: '' },
}

test('only the response that proves a session admits a client, even just after a successful check', async (t) => {
  for (const version of [6, 8] as const) {
    const site = await start(t, version)
    for (const [name, answer] of Object.entries(others)) {
      t.equal(await statusOf(site, session()), 200, `${version}: before`)
      site.trytond.failure = answer
      t.equal(await statusOf(site, session()), 503, `${version}: ${name}`)
      t.equal(await statusOf(site, madeUp), 503, `${version}: ${name}, made up`)
      site.trytond.failure = undefined
    }
  }
})

test('a response that proves nothing is not cached', async (t) => {
  const site = await start(t, 6, 30)
  for (const answer of Object.values(others)) {
    site.trytond.failure = answer
    t.equal(await statusOf(site, madeUp), 503)
  }
  site.trytond.failure = undefined
  t.equal(await statusOf(site, madeUp), 401)
  t.equal(await statusOf(site, session()), 200)
})

test('a proxy that refuses only the client proves no session', async (t) => {
  const site = await start(t)
  const { trytond } = site
  const page = others['forbidden by nginx']
  trytond.refuses = ({ headers }) => (headers['x-forwarded-for'] ? page : undefined)
  t.equal(await statusOf(site, madeUp), 503)
})

test('while PostgreSQL is down, all sessions are refused, in every version', async (t) => {
  for (const version of allVersions) {
    const site = await start(t, version)
    site.trytond.isDatabaseDown = true
    for (const header of [session(), madeUp]) t.equal(await statusOf(site, header), 503, `${version}`)
    site.trytond.isDatabaseDown = false
    t.equal(await statusOf(site, session()), 200)
    site.trytond.isDatabaseDown = true
    for (const database of ['tryton', 'other'])
      t.equal(await statusOf(site, madeUp, database), 503, `${version}: ${database}, after a good check`)
  }
})

test('a database that does not exist gets 401, in every version', async (t) => {
  for (const version of allVersions) {
    const site = await start(t, version)
    site.trytond.databases = new Set(['tryton'])
    for (const database of ['nope', 'ein%20Name', 'x'.repeat(80)])
      t.equal(await statusOf(site, session(), database), 401, `${version}: ${database}`)
    t.strictSame(site.trytond.log, [])
  }
})

test('a database that trytond lists only for another host is served', async (t) => {
  for (const version of allVersions) {
    const site = await start(t, version)
    site.trytond.databases = new Set(['tryton', 'other'])
    site.trytond.hostnames.set('tryton', 'erp.example.org')
    t.equal(await statusOf(site, session(), 'nope'), 401, `${version}`)
    t.equal(await statusOf(site, madeUp), 401, `${version}`)
    t.equal(await statusOf(site, session()), 200, `${version}`)
  }
})

test('trytond 8 is not asked for a session in a database that it does not serve', async (t) => {
  const site = await start(t, 8)
  const { trytond } = site
  trytond.databases = new Set(['tryton'])
  t.equal(await statusOf(site, session(), 'nope'), 401, 'before a good check')
  t.equal(await statusOf(site, session()), 200)
  t.equal(await statusOf(site, madeUp, 'nope'), 401, 'after a good check')
  trytond.isDatabaseDown = true
  t.equal(await statusOf(site, madeUp, 'nope2'), 503)
  t.notOk(trytond.checks.some(({ path }) => path.includes('nope')))
})

test('trytond gets the host that the client requested, if it is a well-formed name', async (t) => {
  const site = await start(t, 8)
  for (const [host, name] of [
    ['erp.example.org:8000', 'erp.example.org'],
    ['a..b', undefined],
  ]) {
    const { trytond } = site
    const query = { database: 'tryton', credentials, address: '127.0.0.1', host }
    const client = new Trytond(trytond.url)
    t.teardown(() => client.close())
    const before = trytond.asked.length
    t.equal(await new SessionCheck(client).check(query, new AbortController().signal), 'valid')
    const inDatabase = trytond.asked.slice(before).filter(({ path }) => path.startsWith('/tryton/'))
    const told = inDatabase.map(({ headers }) => headers['x-forwarded-host']?.toString().split(', ').at(-1))
    t.strictSame(told, [name, name, name])
  }
})

test('a missing database is also detected if the error is in an unknown form', async (t) => {
  const words = 'FATAL:  Datenbank »nope« existiert nicht'
  const answers: readonly Answered[] = [
    { body: JSON.stringify({ id: 1, error: [words, ''] }) },
    ...[404, 500, 503].map((status) => ({ status, body: '' })),
  ]
  for (const answer of answers) {
    const site = await start(t, 7.6)
    site.trytond.databases = new Set(['tryton'])
    site.trytond.unknown = answer
    t.equal(await statusOf(site, session()), 200)
    t.equal(await statusOf(site, madeUp, 'nope'), 401, `${answer.status}`)
    site.trytond.isDatabaseDown = true
    t.equal(await statusOf(site, madeUp, 'other'), 503, 'PostgreSQL may be down')
    t.strictSame(site.trytond.log, [])
  }
})

test('a PostgreSQL database without Tryton counts as missing', async (t) => {
  const site = await start(t)
  site.trytond.databases = new Set(['tryton'])
  for (const error of [
    'relation "ir_module" does not exist\nLINE 1: SELECT',
    'database "template0" is not currently accepting connections',
  ]) {
    site.trytond.unknown = { body: JSON.stringify({ id: 1, error: [error, ''] }) }
    t.equal(await statusOf(site, session(), 'template0'), 401, error)
  }
})

/** Polls that trytond does not respond to, grouped by cause. */
const slowPolls: { readonly [name: string]: (n: number) => readonly [login: string, database: string] } = {
  'a database': (n) => [`slow:${n}:${key}`, 'other'],
  'a user': (n) => [`slow:7:${n}${key.slice(9)}`, 'tryton'],
  'a client with many sessions': (n) => [`slow:${n}:${key}`, 'tryton'],
  'a client that asks for many databases': (n) => [`slow:${n}:${key}`, `db${n % 20}`],
}

test('slow responses of trytond leave connections for other clients', async (t) => {
  for (const [name, poll] of Object.entries(slowPolls)) {
    const site = await start(t)
    const { server, trytond } = site
    trytond.isSlow = (asked) => tokenIn(asked).startsWith('slow')
    for (let n = 100; n < 200; n++) {
      const [login, database] = poll(n)
      ;(await server.open()).send('POST', `/${database}/bus`, body, [session(login)])
    }
    await until('some are asked', () => trytond.asked.length > 0)
    t.equal(await statusOf(site, session()), 200, name)
  }
})
