import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { AuditLog } from '../../src/auth/audit-log.js'
import type { Report } from '../../src/core/protocol.js'
import { talk } from '../node/raw-requests.js'
import { bearer, mint, secret } from '../support/auth-server.js'
import { freePort, host } from '../support/free-port.js'
import { StreamingNode } from '../support/streaming-node.js'
import { reload } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const linesOf = (file: string): readonly object[] =>
  readFileSync(file, 'utf8')
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line))

test('the audit log tells who did what on which channel, from which address, on all transports', async (t) => {
  const folder = t.testdir({ revoked: '# none' })
  const [auditLog, revokedTokens] = [join(folder, 'audit.log'), join(folder, 'revoked')]
  const options = {
    auth: 'jwt',
    jwtSecret: secret,
    limits: { auth: { auditLog } },
    revokedTokens,
    trustProxy: ['127.0.0.1'],
  } as const
  const stage = await StreamingNode.set(t, options)
  const token = await mint({ sub: 'ann', publish: ['a', 'c'], subscribe: ['a'] })
  const post = (path: string, body: string, by: string): Promise<Response> =>
    fetch(`${stage.node.url}/main/bus/${path}`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${by}`, 'X-Forwarded-For': '10.0.0.7' },
      body,
    })
  const logged = (...entries: object[]): Promise<true> =>
    until('the lines are there', () => linesOf(auditLog).length >= entries.length).then(() => {
      t.match(linesOf(auditLog), entries)
      return true
    })
  await post(
    'publish',
    `{"messages":[${['a', 'c', 'a'].map((channel) => `{"channel":"${channel}","message":{}}`)}]}`,
    token,
  )
  await post('publish', '{"channel":"b","message":{}}', token)
  await post('poll', '{"channels":["a"],"timeout":0}', token)
  await post('poll', '{"channels":["a"],"timeout":0}', 'nonsense')
  await stage.events('channel=a', [bearer(token)]).events.first(1)
  const socket = stage.socket('?channel=a', { headers: { authorization: `Bearer ${token}` } })
  await socket.send({ type: 'publish', id: 1, channel: 'a', message: {} })
  await socket.frames.first(2)
  const ann = { subject: 'ann', database: 'main', channels: ['a'], allowed: true }
  const entries = [
    { ...ann, action: 'publish', channels: ['a', 'c'], address: '10.0.0.7', time: /^\d{4}-.*Z$/ },
    { ...ann, action: 'publish', channels: ['b'], allowed: false, reason: /has no right to publish to "b"/ },
    { ...ann, action: 'subscribe', address: '10.0.0.7' },
    { action: 'subscribe', address: '10.0.0.7', allowed: false },
    { ...ann, action: 'subscribe', address: '127.0.0.1' },
    { ...ann, action: 'subscribe' },
    { ...ann, action: 'publish' },
  ]
  await logged(...entries)

  renameSync(auditLog, `${auditLog}.1`)
  writeFileSync(revokedTokens, 'sub ann')
  await reload(stage.node, options)
  await socket.closed
  await logged({ subject: 'ann', action: 'connected', allowed: false, reason: 'the token was revoked' })
  t.equal(linesOf(`${auditLog}.1`).length, entries.length, 'the renamed file gets no more lines')
})

test('a refusal names the client if its token is genuine, and always a reason', async (t) => {
  const folder = t.testdir({ revoked: 'sub eve' })
  const [auditLog, revokedTokens] = [join(folder, 'audit.log'), join(folder, 'revoked')]
  const { node } = await StreamingNode.set(t, {
    auth: 'jwt',
    jwtSecret: secret,
    limits: { auth: { auditLog } },
    revokedTokens,
  })
  const events = '/main/bus/events?channel=a'
  const cases = [
    [events, { sub: 'ann' }, /has no right to subscribe/],
    [events, { sub: 'ben', subscribe: '*', databases: 'shop' }, /other databases/],
    [events, { sub: 'eve', subscribe: '*' }, /revoked/],
    ['/metrics', { sub: 'ann' }, /no admin/],
  ] as const
  for (const [path, claims] of cases)
    await fetch(node.url + path, { headers: { Authorization: `Bearer ${await mint(claims)}` } })
  await until('the lines are there', () => linesOf(auditLog).length >= cases.length)
  t.match(
    linesOf(auditLog),
    cases.map(([, { sub }, reason]) => ({ subject: sub, allowed: false, reason })),
  )
})

test('requests for the state of the node at --admin-listen are recorded, and health checks are not', async (t) => {
  const [auditLog, port] = [join(t.testdir({}), 'audit.log'), await freePort()]
  await StreamingNode.set(t, {
    auth: 'jwt',
    jwtSecret: secret,
    limits: { auth: { auditLog } },
    adminListen: `${host}:${port}`,
  })
  const get = (path: string, name: string): Promise<unknown> =>
    talk(port, `GET ${path} HTTP/1.1\r\nHost: ${name}\r\nConnection: close\r\n\r\n`)
  await get('/livez', host)
  await get('/channels', host)
  await get('/channels', 'other.example.org')
  await until('the lines are there', () => linesOf(auditLog).length >= 2)
  const line = { action: 'admin', address: host }
  t.match(linesOf(auditLog), [
    { ...line, allowed: true },
    { ...line, allowed: false, reason: /other\.example\.org/ },
  ])
})

const addNine = (log: AuditLog): void => {
  for (let i = 0; i < 9; i++) log.add({ subject: `ann-${i}`, address: '10.0.0.1', action: 'ticket', allowed: true })
}

test('the lines that wait are written when the log is closed', async (t) => {
  const file = join(t.testdir({}), 'audit.log')
  const log = new AuditLog(file, 10_000, () => {})
  addNine(log)
  log.close()
  // The first line may still be on its way: a thread of Node.js writes it.
  t.ok(linesOf(file).length >= 8)
  await until('all lines are there', () => linesOf(file).length === 9)
})

test('what does not fit into the buffer is dropped, and counted', async (t) => {
  const file = join(t.testdir({}), 'audit.log')
  const reports: Report[] = []
  const log = new AuditLog(file, 300, (report) => reports.push(report))
  addNine(log)
  await until('it is reported', () => reports.length > 0)
  log.close()
  await until('the other lines are there', () => linesOf(file).length === 3)
  t.match(reports, [{ event: 'audit_lines_dropped', detail: { count: 6 } }])
  t.throws(() => new AuditLog(join(file, 'x'), 300, () => {}), { code: 'ENOTDIR' })
})
