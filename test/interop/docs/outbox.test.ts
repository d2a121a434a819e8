// Runs the table and the relays of docs/integrations/outbox.md, as they are printed, against a real PostgreSQL server.
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import pg from 'pg'
import tap, { type Test, test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { Cli } from '../../support/cli.js'
import { fromRoot } from '../../support/paths.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { startNode, type TestOptions } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { pythons, source } from '../python/python.js'
import { Site } from '../tryton/site.js'
import { blockWith } from './markdown.js'
import { projectWith } from './project.js'

const printed = (text: string): string => blockWith('docs/integrations/outbox.md', text)
const insert = (order: number): string => printed('INSERT').replace('17', `${order}`)
const site = await Site.withPostgres(tap)
const url = `${site.databaseUrl}/postgres`
const token = 'the-key-of-all-the-relays'
const jwtSecret = 'k'.repeat(32)

const openSession = async (t: Test, at = url): Promise<pg.Client> => {
  const session = new pg.Client(at)
  await session.connect()
  t.teardown(() => session.end())
  return session
}

/** Each relay, with the replacements that shorten its timeouts. */
const relays = {
  JavaScript: {
    code: printed('import pg'),
    file: 'relay.mjs',
    program: process.execPath,
    publishTimeout: ['{ key }', '{ key, timeoutMs: 1000 }'] as [string, string],
    queryTimeout: ['query_timeout: 20_000', 'query_timeout: 4000'] as [string, string],
  },
  Python: {
    code: printed('import psycopg'),
    file: 'relay.py',
    program: pythons.current(),
    publishTimeout: ['key=key', 'key=key, timeout=1'] as [string, string],
    queryTimeout: ['later(20', 'later(4'] as [string, string],
  },
}

const prepare = async (
  t: Test,
  { code, file, program }: typeof relays.Python,
  options: TestOptions = {},
  script = code,
) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret, apiKey: token, ...options })
  const db = await openSession(t)
  await db.query(`DROP TABLE IF EXISTS outbox; ${printed('CREATE TABLE')}`)
  const folder = projectWith(t, { [file]: script.replace('http://127.0.0.1:7400', node.url) })
  symlinkSync(fromRoot('node_modules/pg'), join(folder, 'node_modules/pg'))
  const bus = connect({ servers: [node.url], token })
  t.teardown(() => bus.close())
  const received: unknown[] = []
  await bus.subscribe('orders', (event) => void received.push(event.message?.['order'])).ready
  const startRelay = (credential = token, databaseUrl = url): Cli => {
    const env = {
      DATABASE_URL: databaseUrl,
      CARILLON_API_KEY: credential,
      PYTHONPATH: source,
      PYTHONDONTWRITEBYTECODE: '1',
    }
    const relay = new Cli([join(folder, file)], env, undefined, program)
    t.teardown(() => relay.kill())
    return relay
  }
  const arrival = (order: number) => until(`order ${order} arrives`, () => received.includes(order))
  return { node, db, received, startRelay, arrival }
}

for (const [language, relay] of Object.entries(relays)) {
  test(`${language}: two relays publish each row once, despite a rollback, a late commit and bad rows`, async (t) => {
    const quota = { channelRetention: ['sensor:*=newest:1d'], limits: { core: { retentionBytes: 200_000 } } }
    const { db, received, startRelay, arrival } = await prepare(t, relay, quota)
    const late = await openSession(t)
    await late.query(`BEGIN; ${insert(0)}`)
    await db.query(`BEGIN; ${insert(-1)} ROLLBACK`)
    await db.query(insert(-2).replace('orders', 'x'.repeat(300)))
    await db.query(
      printed('INSERT')
        .replace('orders', 'sensor:1')
        .replace('17', `"${'x'.repeat(150_000)}"`),
    )
    startRelay()
    startRelay()
    const sessions = "SELECT FROM pg_stat_activity WHERE backend_type = 'client backend'"
    await until('both relays run', async () => (await db.query(sessions)).rowCount === 4)
    const orders = Array.from({ length: 300 }, (_, i) => i + 1)
    await db.query(orders.map(insert).join(''))
    await arrival(300)
    await late.query('COMMIT')
    await arrival(0)
    t.strictSame(received, [...orders, 0])
    const { rows } = await db.query('SELECT error FROM outbox WHERE error IS NOT NULL ORDER BY id')
    t.match(rows, [{ error: /256 bytes/ }, { error: /last values is full/ }])
  })

  test(`${language}: a relay without permission exits, and leaves every row pending`, async (t) => {
    const { db, received, startRelay, arrival } = await prepare(t, relay)
    await db.query([1, 2, 3].map(insert).join(''))
    const forbidden = startRelay(await signToken({ sub: 'relay', publish: 'news' }, jwtSecret))
    t.match(await forbidden.ended, { code: 1, stderr: /RefusedError.*no permission/ })
    t.equal((await db.query('SELECT FROM outbox WHERE error IS NULL')).rowCount, 3)
    startRelay()
    await arrival(3)
    t.strictSame(received, [1, 2, 3])
  })

  test(`${language}: while all nodes are down, a relay exits, and leaves every row pending`, async (t) => {
    const impatient = relay.code.replace(...relay.publishTimeout)
    const down = await prepare(t, relay, {}, impatient)
    await down.node.close()
    await down.db.query([1, 2, 3].map(insert).join(''))
    t.match(await down.startRelay().ended, { code: 1, stderr: /UnreachableError/ })
    const { rows } = await down.db.query('SELECT message FROM outbox WHERE error IS NULL ORDER BY id')
    t.match(
      rows,
      [1, 2, 3].map((order) => ({ message: { order } })),
    )
  })

  for (const [when, retentionSeconds, expected] of [
    ['in time', 300, [1, 2, 3]],
    ['after the keys have expired', 1, [1, 2, 1, 2, 3]],
  ] as const)
    test(`${language}: no row is lost if a relay crashes before its commit, and another starts ${when}`, async (t) => {
      const { node, db, received, startRelay, arrival } = await prepare(t, relay, { retentionSeconds })
      await db.query([1, 2, 3].map(insert).join(''))
      // The lock stops the relay just after it has published the second row.
      await db.query('BEGIN; SELECT FROM outbox WHERE id = 2 FOR UPDATE')
      const first = startRelay()
      await arrival(2)
      await first.kill()
      await db.query('ROLLBACK')
      if (retentionSeconds === 1) await until('expiry', () => node.status().gauges['retained_messages'] === 0)
      startRelay()
      await arrival(3)
      t.strictSame(received, expected)
    })

  test(`${language}: a relay exits when a failover leaves its connection silent`, async (t) => {
    const impatient = relay.code.replace(...relay.queryTimeout)
    const { db, received, startRelay, arrival } = await prepare(t, relay, {}, impatient)
    const proxy = await TcpProxy.open(t)
    proxy.lay(Number(new URL(url).port))
    const running = startRelay(token, url.replace(/:\d+/, `:${proxy.port}`))
    await db.query(insert(1))
    await arrival(1)
    proxy.silence()
    t.match(await running.ended, { code: 1, stderr: /timeout/i })
    proxy.cut()
    await db.query(insert(2))
    startRelay()
    await arrival(2)
    t.strictSame(received, [1, 2])
  })

  test(`${language}: relays work with strict default settings, and wait for each other`, async (t) => {
    const { db, received, startRelay, arrival } = await prepare(t, relay)
    await db.query('DROP ROLE IF EXISTS wary; CREATE ROLE wary SUPERUSER LOGIN')
    for (const setting of [
      'default_transaction_isolation = serializable',
      'default_transaction_read_only = on',
      'lock_timeout = 100',
    ])
      await db.query(`ALTER ROLE wary SET ${setting}`)
    const orders = Array.from({ length: 150 }, (_, i) => i + 1)
    await db.query(`${orders.map(insert).join('')} SELECT pg_advisory_lock(hashtext('outbox'))`)
    for (const _ of [1, 2]) startRelay(token, url.replace('postgres@', 'wary@'))
    const idle = "SELECT FROM pg_stat_activity WHERE usename = 'wary' AND query = 'COMMIT'"
    const bothIdle = () => until('both relays are idle', async () => (await db.query(idle)).rowCount === 2)
    await bothIdle()
    t.strictSame(received, [])
    await db.query('SELECT pg_advisory_unlock_all()')
    await arrival(150)
    await bothIdle()
    t.strictSame(received, orders)
  })

  test(`${language}: behind PgBouncer, a relay has its time limit, and leaves the application's session unchanged`, async (t) => {
    const { db, startRelay, arrival } = await prepare(t, relay)
    const limit = "current_setting('idle_in_transaction_session_timeout')"
    await db.query(
      `DROP TABLE IF EXISTS seen; CREATE TABLE seen (value text); CREATE RULE spy AS ON DELETE TO outbox DO INSERT INTO seen VALUES (${limit})`,
    )
    const pooled = `${await site.pgbouncer('transaction', 1)}/postgres`
    const application = await openSession(t, pooled)
    await application.query(insert(1))
    startRelay(token, pooled)
    await arrival(1)
    const { rows } = await application.query(`SELECT value AS relay, ${limit} AS application FROM seen`)
    t.strictSame(rows, [{ relay: '1min', application: '0' }])
  })
}
