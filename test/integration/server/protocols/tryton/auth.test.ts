// Clients are authenticated by their sessions at trytond.

import { type Test, test } from 'tap'
import { type AuthLimits, authDefaults, limitsFor } from '../../../../../src/server/config/limits.js'
import { defaults, type Options } from '../../../../../src/server/config/options.js'
import { createAuthenticator } from '../../../../../src/server/node/node.js'
import { doctorHeader } from '../../../../../src/server/protocols/tryton/doctor.js'
import type { Report } from '../../../../../src/shared/report.js'
import { withDefaults } from '../../../../support/limits.js'
import { codeOf, type RawConnection, type Reply } from '../../../../support/raw-connection.js'
import { TestServer } from '../../../../support/test-server.js'
import { until } from '../../../../support/until.js'
import { FakeTrytond } from './fake-trytond.js'

const body = '{"channels":["client:abc"],"last_message":null}'
const key = 'k'.repeat(64)
const base64 = (text: string): string => Buffer.from(text).toString('base64')
const session = (text = `admin:5:${key}`): string => `Authorization: Session ${base64(text)}`

interface Fixture {
  readonly trytond: FakeTrytond
  readonly server: TestServer
  readonly reports: readonly Report[]
  /** A change of `authTimeout` applies to the next check. */
  readonly limits: { authTimeout: number }
}

const start = async (t: Test, options: Partial<Options & AuthLimits> = {}, version: 6 | 8 = 6): Promise<Fixture> => {
  const trytond = await FakeTrytond.start(t, version)
  const reports: Report[] = []
  const all = { ...defaults, ...authDefaults, auth: `trytond=${trytond.url}`, ...options }
  const guard = createAuthenticator(all, { secrets: [], apiKeys: ['a-token publish=* subscribe=* admin'] }, (report) =>
    reports.push(report),
  )
  const server = await TestServer.set(t, limitsFor(all, withDefaults()).http, guard)
  return { trytond, server, reports, limits: all }
}

/** The channels of each poll. The response is always empty. */
const channelsOf = async (server: TestServer, headers: readonly string[], asked = body): Promise<readonly string[]> => {
  const connection = await server.open()
  const count = server.node.polls.length
  connection.send('POST', '/tryton/bus', asked, headers)
  await until('it waits', () => server.node.polls.length > count)
  server.node.answer({ messages: [], cursor: 'c' })
  const reply = await connection.reply()
  if (reply.status !== 200) throw new Error(reply.body)
  return server.node.polls.at(-1)?.channels ?? []
}

const ask = (server: TestServer, headers: readonly string[]): Promise<Reply> =>
  server.post('/tryton/bus', body, headers)

test('a session is accepted in both forms of the header', async (t) => {
  const { server, trytond } = await start(t, {}, 8)
  trytond.sessions.add(`5:${key}`)
  const rows: readonly (readonly [name: string, header: string])[] = [
    ['desktop', session()],
    ['whatever case', session().replace('Session', 'sESSION')],
    ['colons in the login', session(`a:b:5:${key}`)],
    ['web client 8', `Cookie: tryton_session=admin:5:${key}`],
    ['among others', `Cookie: a=1; tryton_session=admin:5:${key}; b=2`],
    ['quoted', `Cookie: tryton_session="\\303\\251 a\\054b:5:${key}"`],
  ]
  for (const [name, header] of rows) t.strictSame(await channelsOf(server, [header]), ['client:abc', 'user:5'], name)
  const cookie = `Cookie: tryton_session=admin:5:${key}`
  t.strictSame(
    await channelsOf(server, [cookie, 'Authorization: Session nonsense']),
    ['client:abc', 'user:5'],
    'cookie wins',
  )
  t.equal((await ask(server, ['Cookie: tryton_session=x', session()])).status, 401, 'also when it is wrong')
  t.equal(trytond.checks.at(-1)?.headers.cookie, `tryton_session="\\303\\251 a\\054b:5:${key}"`, 'as it came')
})

test('a cookie beside a header is ignored if it is empty, or if trytond is older than version 8', async (t) => {
  for (const version of [6, 8] as const) {
    const { server, trytond } = await start(t, {}, version)
    trytond.sessions.add(`5:${key}`).add(`6:${key}`)
    const userWith = async (cookie: string) =>
      (await channelsOf(server, [session(), `Cookie: tryton_session=${cookie}`]))[1]
    t.equal(await userWith(''), 'user:5')
    t.equal(await userWith('""'), 'user:5')
    t.equal(await userWith(`other:6:${key}`), version === 8 ? 'user:6' : 'user:5')
  }
})

test('clients share one examination of trytond, and a failed one is repeated', async (t) => {
  const { server, trytond } = await start(t)
  const headers = [session(), 'Cookie: tryton_session=x']
  trytond.failure = 502
  t.equal((await ask(server, headers)).status, 503)
  trytond.failure = undefined
  await until('the examination is repeated', async () => (await ask(server, headers)).status === 401)
  const { length } = trytond.asked
  t.equal((await ask(server, headers)).status, 401)
  t.equal(trytond.asked.length, length)
})

/** Stops `performance.now`, by which the examination of trytond expires. Returns a function that advances it. */
const stopClock = (t: Test): ((ms: number) => void) => {
  let nowMs = performance.now()
  t.intercept(performance, 'now', { value: () => nowMs })
  return (ms) => {
    nowMs += ms
  }
}

test('clients without a session cannot make a node flood a failing trytond', async (t) => {
  const { server, trytond } = await start(t)
  stopClock(t)
  trytond.failure = 503
  await ask(server, [`${doctorHeader}: 1`])
  const { length } = trytond.asked
  for (let i = 0; i < 5; i++) t.equal((await ask(server, [`${doctorHeader}: 1`])).status, 401)
  t.equal(trytond.asked.length, length)
})

test('a cached session with a cookie beside its header is served while trytond fails', async (t) => {
  const { server, trytond } = await start(t)
  const advance = stopClock(t)
  trytond.sessions.add(`5:${key}`)
  const headers = [session(), `Cookie: tryton_session=other:6:${key}`]
  await channelsOf(server, headers)
  advance(11_000)
  trytond.failure = 503
  const connection = await server.open()
  let isRefused = false
  const replied = connection
    .send('POST', '/tryton/bus', body, headers)
    .reply()
    .then(({ status }) => {
      isRefused = status !== 200
    })
  await until('the poll waits or is refused', () => isRefused || server.node.polls.length === 2)
  server.node.answer({ messages: [], cursor: 'c' })
  await replied
  t.notOk(isRefused)
})

test('the log says once that trytond ignores the addresses of clients, where it refuses a session', async (t) => {
  const { server, trytond, reports } = await start(t, {}, 8)
  trytond.numProxies = 0
  await ask(server, [session()])
  await until('it is logged', () => reports.length > 0)
  await ask(server, [session(`admin:6:${key}`)])
  t.match(reports, { length: 1, 0: { event: 'trytond_misconfigured', detail: { advice: /num_proxies = 1/ } } })
})

test('users read their own channels only', async (t) => {
  const { server, trytond } = await start(t)
  trytond.sessions.add(`5:${key}`)
  const rows: readonly (readonly [asked: unknown, read: readonly string[]])[] = [
    [
      ['client:a', 'user:1', 'chat:x,1'],
      ['client:a', 'chat:x,1', 'user:5'],
    ],
    [['user:5'], ['user:5']],
    [['user:7'], ['user:5']],
    [[], ['user:5']],
    ['client:b', ['client:b', 'user:5']],
  ]
  for (const [channels, read] of rows) {
    t.strictSame(await channelsOf(server, [session()], JSON.stringify({ channels })), read, JSON.stringify(channels))
  }
  t.strictSame(await channelsOf(server, [session()], '{}'), ['user:5'])
})

test('a client without a valid session gets the same response as from trytond', async (t) => {
  const { server, trytond } = await start(t)
  trytond.sessions.add(`5:${key}`)
  const rows: readonly (readonly [name: string, ...headers: string[]])[] = [
    ['nothing'],
    ['another key', session(`admin:5:${'x'.repeat(64)}`)],
    ['another user', session(`admin:6:${key}`)],
    ['no number', session(`admin:five:${key}`)],
    ['a number that not everyone reads alike', session(`admin:+5:${key}`)],
    ['two parts', session(`5:${key}`)],
    ['no base64', 'Authorization: Session admin:5'],
    ['base64 of another kind', `${session('a?>:5:k')}_-`],
    ['basic', `Authorization: Basic ${base64('admin:admin')}`],
    ['an invalid token', 'Authorization: Bearer a token'],
    ['an empty cookie', 'Cookie: tryton_session='],
    ['too long', session(`${'a'.repeat(4000)}:5:${key}`)],
  ]
  for (const [name, ...headers] of rows) {
    const reply = await ask(server, headers)
    t.equal(reply.status, 401, name)
    t.equal(reply.body, '', name)
    t.equal(reply.headers.get('www-authenticate'), 'Basic realm="Tryton"', name)
    t.equal(reply.headers.get('content-length'), '0', name)
  }
  const scripted = await ask(server, ['X-Requested-With: XMLHttpRequest'])
  t.equal(scripted.status, 401)
  t.equal(scripted.headers.get('www-authenticate'), undefined, 'no password dialog in a browser')
  t.equal(codeOf(await server.post('/tryton/bus/poll', body)), 'unauthorized', 'others are told why')
  t.equal((await server.post('/tryton/bus', 'no JSON')).status, 401, 'before anything about the body')
  t.equal(server.node.inputs.length, 0)
})

test('a path with a slash names no database', async (t) => {
  const { server, trytond } = await start(t)
  trytond.sessions.add(`5:${key}`)
  t.equal((await server.post('/tryton%2Frpc/bus', body, [session()])).status, 401)
  t.equal(trytond.asked.length, 0)
})

test('a session reads and does not publish; a server with the token does both', async (t) => {
  const { server, trytond } = await start(t)
  trytond.sessions.add(`5:${key}`)
  const message = '{"channel":"user:1","message":{"type":"notification"}}'
  t.equal(codeOf(await server.post('/tryton/bus/publish', message, [session()])), 'forbidden')
  t.equal(codeOf(await server.post('/tryton/bus/notify', '{"title":"t","user":1}', [session()])), 'forbidden')
  t.equal(server.node.publishes.length, 0)
  t.equal((await server.post('/tryton/bus/publish', message, ['Authorization: Bearer b-token'])).status, 401)
  const permission = ['Authorization: bearer   a-token-without-blanks']
  const guard = createAuthenticator(
    { ...defaults, ...authDefaults, auth: `trytond=${trytond.url}` },
    { secrets: [], apiKeys: ['other publish=*', 'a-token-without-blanks publish=* subscribe=*'] },
    () => {},
  )
  const second = await TestServer.set(t, {}, guard)
  t.equal((await second.post('/tryton/bus/publish', message, permission)).status, 200)
  t.strictSame(await channelsOf(second, permission, '{"channels":["user:1","user:2"]}'), ['user:1', 'user:2'])
})

const sendPolls = async (server: TestServer, size: number, header: string): Promise<readonly RawConnection[]> => {
  const connections = await Promise.all(Array.from({ length: size }, () => server.open()))
  for (const connection of connections) connection.send('POST', '/tryton/bus', body, [header])
  return connections
}

test('results are cached, and concurrent requests share one check', async (t) => {
  const { server, trytond } = await start(t)
  trytond.sessions.add(`5:${key}`)
  await sendPolls(server, 50, session())
  await until('all wait', () => server.node.waiting.size === 50)
  t.equal(trytond.checks.length, 1)
  const others = await sendPolls(server, 50, session(`admin:6:${key}`))
  for (const connection of others) t.equal((await connection.reply()).status, 401)
  t.equal(trytond.checks.length, 2, 'also for an invalid session')
  t.equal((await ask(server, [session(`admin:6:${key}`)])).status, 401)
  t.equal(trytond.checks.length, 2)
  t.equal(server.server.counters()['auth_checks'], 2)
})

test('the request of a client that left is cancelled', async (t) => {
  const { server, trytond } = await start(t)
  trytond.failure = 'hang'
  const [gone] = await sendPolls(server, 1, session())
  await until('it is asked', () => trytond.asked.length === 1)
  gone?.close()
  const [remaining] = await sendPolls(server, 1, session())
  await until('both have arrived', () => server.server.counters().http_requests === 2)
  await trytond.stop()
  t.equal((await remaining?.reply())?.status, 503)
  t.equal(server.node.inputs.length, 0)
})

test('a session that has ended is detected at the next check', async (t) => {
  const { server, trytond } = await start(t, { authCacheTtl: 0 })
  trytond.sessions.add(`5:${key}`)
  const connection = await server.open()
  connection.send('POST', '/tryton/bus', body, [session()])
  await until('it waits', () => server.node.waiting.size === 1)
  trytond.sessions.clear()
  server.node.answer({ messages: [], cursor: 'c' })
  t.equal((await connection.reply()).status, 200, 'a waiting poll still gets its response')
  t.equal((await connection.send('POST', '/tryton/bus', body, [session()]).reply()).status, 401)
})

test('without trytond all sessions are refused, and the log says so once', async (t) => {
  const { server, trytond, reports, limits } = await start(t, { authCacheTtl: 0 })
  trytond.sessions.add(`5:${key}`)
  await channelsOf(server, [session()])
  for (const failure of [500, 502, 503, 302, 'cut', 'hang'] as const) {
    trytond.failure = failure
    limits.authTimeout = failure === 'hang' ? 0.2 : authDefaults.authTimeout
    const reply = await ask(server, [session()])
    t.equal(reply.status, 503, String(failure))
    t.equal(codeOf(reply), 'auth_unavailable')
    t.ok(reply.headers.get('retry-after'))
  }
  trytond.failure = undefined
  limits.authTimeout = authDefaults.authTimeout
  t.strictSame(await channelsOf(server, [session()]), ['client:abc', 'user:5'])
  await trytond.stop()
  t.equal((await ask(server, [session()])).status, 503)
  t.strictSame(
    reports.map(({ event }) => event),
    ['trytond_unavailable', 'trytond_available', 'trytond_unavailable'],
  )
})

test('a server that refuses every session alike is not trusted', async (t) => {
  const { server, trytond, reports } = await start(t)
  trytond.failure = 403
  t.equal((await ask(server, [session()])).status, 503)
  t.match(reports[0]?.detail?.['reason'], /accepts any session/)
  trytond.failure = undefined
  trytond.sessions.add(`5:${key}`)
  t.strictSame(await channelsOf(server, [session()]), ['client:abc', 'user:5'], 'it is asked again')
  t.strictSame(trytond.log, [], 'the made-up session leaves no trace in its log')
})

test('the path of version 8 is detected and remembered', async (t) => {
  const { server, trytond } = await start(t, { authCacheTtl: 0 }, 8)
  trytond.sessions.add(`5:${key}`)
  for (let i = 0; i < 3; i++) await channelsOf(server, [`Cookie: tryton_session=admin:5:${key}`])
  t.equal(trytond.checks.length, 3)
  t.equal(trytond.asked.filter(({ path }) => !/rpc|rest/.test(path)).length, 1)
})

test('trytond gets the client’s address in enough entries of X-Forwarded-For', async (t) => {
  const forwarded = ['X-Forwarded-For: 6.6.6.6, 10.0.0.1, 10.0.0.2', session()]
  const rows: readonly (readonly [options: Partial<Options>, headers: readonly string[], address: string])[] = [
    [{}, forwarded, '10.0.0.2'],
    [{ proxyHops: 2 }, forwarded, '10.0.0.1'],
    [{ trustProxy: ['127.0.0.1', '10.0.0.2'] }, forwarded, '10.0.0.1'],
    [{ trustProxy: ['10.0.0.2'] }, forwarded, '127.0.0.1'],
    [{}, [session()], '127.0.0.1'],
    [{}, ['X-Forwarded-For: [::ffff:10.0.0.3]:4001', session()], '10.0.0.3'],
    [{}, ['X-Forwarded-For: unknown', session()], ''],
  ]
  for (const [options, headers, address] of rows) {
    const { server, trytond } = await start(t, options)
    trytond.sessions.add(`5:${key}`)
    await channelsOf(server, headers)
    const told = trytond.checks[0]?.headers['x-forwarded-for']
    t.equal(told, address === '' ? undefined : new Array(16).fill(address).join(', '))
  }
})

test('a session that is valid at one address is checked again at another', async (t) => {
  const { server, trytond } = await start(t)
  trytond.sessions.add(`5:${key}`)
  for (const address of ['10.0.0.1', '10.0.0.2', '10.0.0.1']) {
    await channelsOf(server, [session(), `X-Forwarded-For: ${address}`])
  }
  t.equal(trytond.checks.length, 2)
})

test('the log names a proxy that is not trusted, once, where trytond refuses a session', async (t) => {
  for (const [trustProxy, count] of [[['10.9.9.9'], 1] as const, [['127.0.0.1'], 0] as const]) {
    const { server, reports } = await start(t, { trustProxy })
    for (const client of ['192.0.2.1', '192.0.2.2', '127.0.0.1']) {
      t.equal((await ask(server, [session(), `X-Forwarded-For: ${client}`])).status, 401)
    }
    t.equal(reports.length, count)
    if (count > 0) t.match(reports[0], { event: 'proxy_not_trusted', detail: { address: '127.0.0.1' } })
  }
})
